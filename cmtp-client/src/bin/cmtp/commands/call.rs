//! `cmtp call`.

mod entries;
mod exchange;
mod https;
mod pending;
mod secrets;
mod state;

use std::env;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Args, ColorChoice, Command};
use cmtp_client::{CallTarget, Caller, Channel, Pending, Request, text};
use cmtp_codec::{Field, Fqmn, PublicKey};
use cmtp_spec::limits;
use tokio::time::{Instant, timeout};

use crate::caller::{CallerArgs, RETRY_IDLE_TIMEOUT};
use crate::commands::call::exchange::{CallContext, CallResult};
use crate::connect::Patience;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome, catch_signals};
use crate::inclusion::ReceiptLevel;
use crate::input::read_data;
use crate::proof_file::ProofFile;
use crate::rejection::note_open_write;
use crate::terminal::{self, say};
use crate::{connect, peer};
use crate::{header, http, inclusion};

/// Call a target, verify the response and print its body.
///
/// With an https:// URL, the command calls the API behind a node's gateway. It needs no
/// identity, and pins the node at the first use of its domain:
///
///   cmtp call https://api.example.com/v1/orders/7 --token @key --save order.cmtp
///
/// Any other URL is `cmtp://[DID@]HOST[:PORT]/TARGET`. The scheme is optional, and the default
/// port is 4433. With CMTP_URL set, TARGET alone is enough. For an API, the target is its name and a path:
///
///   cmtp call cmtp://node.example/orders/v1/orders/7 --save order.cmtp
///   cmtp call cmtp://node.example/orders/v1/orders --data @order.json
///   cmtp call cmtp://node.example/orders/v1/orders/7 -X DELETE -H "authorization: Bearer $KEY"
///
/// Any other target is an FQMN such as 0xS:echo, or a name such as helloworld.mcom. Words after the
/// URL become its arguments, as a JSON array of strings. For other types, append a colon and a JSON
/// array to the URL.
///
///   cmtp call cmtp://127.0.0.1:4433/helloworld.mcom Dexter
///   cmtp call cmtp://127.0.0.1:4433/0xS:echo --data @- < body.txt
///   cmtp call cmtp://127.0.0.1:4433/0xS:time -v
///   cmtp call cmtp://node.example/0xS:echo --data hi --save response.cmtp
///   cmtp call cmtp://node.example/0xS:echo --pin did:key:z6Mk… --json
///   cmtp call cmtp://node.example/0xSW:orders --data @order --pending order.pending --retry 300
///
/// A target that starts with an address and has no route is a key of State, the node's key-value store:
///
///   cmtp call cmtp://127.0.0.1:4433/0xSW:0x001:color --data blue     store a value
///   cmtp call cmtp://127.0.0.1:4433/0xS:0x001:color                  read it
///   cmtp call cmtp://127.0.0.1:4433/0xSW:0x001:color --delete        remove it
///
/// A target of an HTTP service accepts a query and a method too:
///
///   cmtp call 'cmtp://node.example/0xS:orders?page=2'
///   cmtp call cmtp://node.example/0xSW:orders:7 -X DELETE
///
/// For an HTTP or plain NATS service, credentials such as authorization and cookie are secret headers.
/// Only their names are signed, journalled and stored by --save or --pending. The command makes one
/// extra request to find out which kind of service the target is. For any other target, it
/// rejects authorization, cookie and x-api-key, because the journal stores every field.
///
/// With @NAME/ before the target, the node forwards the request to that peer (see `cmtp ls`):
///
///   cmtp call shop.example/@bank/pay/v1/orders --data @order.json --save paid.cmtp
///   cmtp call shop.example/@bank/hello.mcom:hi
///   cmtp call shop.example/@did:key:z6Mk…/0xS:rates
///
/// On first use, the command asks the node for the peer's DID, prints it and pins it in
/// CMTP_HOME/known_peers. To accept another DID for the name, remove its line there. Secret headers
/// can't be forwarded. If a forwarded write times out, the node keeps trying. With --pending, the
/// same command then fetches the outcome, also after the request has expired.
///
/// A streamed response is printed as the node seals its parts; Ctrl-C cancels it. A stream lasts at
/// most as long as the session (cmtp login) or the token. If it is cut short, the command exits 6.
///
/// The command takes the node's expected DID from the first of these sources that has one: the URL,
/// --pin, CMTP_URL, CMTP_HOME/known_nodes. A node with another DID is rejected. An unknown node on this
/// machine is pinned on first use. For any other unknown node, the command prompts or prints the --pin
/// to use. A certificate from a certificate authority also establishes trust, but cmtpd always
/// self-signs.
///
/// The call uses your identity (cmtp id new). Without one it uses a temporary key and sends no
/// token.
#[derive(Args)]
#[command(verbatim_doc_comment, after_long_help = AFTER)]
pub(crate) struct Call {
    /// Target to call: https://HOST/PATH, cmtp://HOST:PORT/TARGET, or TARGET with CMTP_URL
    #[arg(value_parser = Endpoint::of_call)]
    url: Endpoint,
    /// Arguments of the call, as strings.
    #[arg(value_name = "ARG", allow_negative_numbers = true)]
    words: Vec<String>,
    #[command(flatten)]
    caller: CallerArgs,
    /// Request body: text, @FILE, or @- for standard input.
    #[arg(short, long, value_name = "TEXT", allow_hyphen_values = true)]
    data: Option<String>,
    /// Request body, as it is: @ names no file.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, conflicts_with = "data")]
    data_raw: Option<String>,
    /// Method for an HTTP service, such as PUT or DELETE [default: GET for a read, POST for a
    /// write]
    #[arg(short = 'X', long, value_parser = http::method)]
    method: Option<String>,
    /// Remove the target's value from State, as `-X DELETE` does. Otherwise, a write without a
    /// body removes nothing.
    #[arg(long, conflicts_with_all = ["data", "data_raw"])]
    delete: bool,
    /// Request field, such as 'accept: text/plain' or 'if-state-version: 7'; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", value_parser = header::field)]
    fields: Vec<Field>,
    /// Save the request and response to a file that `cmtp verify` can check offline.
    #[arg(long, value_name = "FILE.cmtp")]
    save: Option<PathBuf>,
    /// Receipt to wait for and to include in --save; exits 4 if it does not arrive. The proof of a
    /// write is then saved without it.
    #[arg(long, value_enum, default_value_t = ReceiptLevel::Promise)]
    receipt: ReceiptLevel,
    /// Witnesses for --receipt witnessed, as a C2SP tlog-policy file.
    #[arg(long = "witnesses", value_name = "FILE", required_if_eq("receipt", "witnessed"))]
    policy: Option<PathBuf>,
    /// Print the whole response as JSON.
    #[arg(long)]
    json: bool,
    /// Print the tree of layers and the response's secret headers to standard error.
    #[arg(short, long)]
    verbose: bool,
    /// Validity of the request, 1s to 1h; exits 3 if no response has started by then.
    #[arg(long, value_name = "TIME", default_value_t = limits::SERVICE_DEADLINE, value_parser = seconds)]
    timeout: u64,
    /// Resend the same request for this long if that is safe, 1s to 1h; also sets its validity.
    #[arg(long, value_name = "TIME", conflicts_with = "timeout", value_parser = seconds)]
    retry: Option<u64>,
    /// Store the request in this file until its final response; if the file exists, resend that
    /// request, which must be the same as this one.
    #[arg(long, value_name = "FILE")]
    pending: Option<PathBuf>,
}

impl Call {
    pub(crate) fn run(mut self, color: ColorChoice) -> Outcome {
        self.check_json_option()?;
        if let Some(url) = self.url.https() {
            return self.call_https(url, color);
        }
        let target = self.target()?;
        self.fields = self.fields.into_iter().map(|field| target.header(field)).collect();
        let is_api = target.is_api();
        self.check_pending_path()?;
        let file = ProofFile::new(self.save.as_deref())?;
        let called = target.fqmn().clone();
        let state_request = self.state_request(&called).map_err(Failure::usage)?;
        let caller = self.caller.caller().map_err(Failure::usage)?;
        if self.url.peer().is_some() {
            secrets::check_forwardable(&self.fields)?;
        }
        let policy = self.policy.as_deref().map(inclusion::read_policy).transpose()?;
        let request = self.request(target).map_err(Failure::usage)?;
        let pending = self.load_pending(&request, &caller)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("can't start the runtime")?;
        let outcome = runtime.block_on(async {
            let started = Instant::now();
            let connecting = self.connect(&caller);
            let mut shutdown = catch_signals()?;
            let channel = match shutdown.or(connecting).await {
                Ok(channel) => channel,
                Err(signal) => return Ok(Exit::stopped_by(signal)),
            };
            let (channel, peer) = channel.inspect_err(|_| {
                if pending.is_some() {
                    self.report_pending();
                }
            })?;
            let (request, sent) = match self.address(peer, request, &called, pending.as_ref()) {
                Ok(addressed) => addressed,
                Err(error) => {
                    channel.close().await;
                    return Err(error.into());
                }
            };
            let style = terminal::style(&io::stderr(), color);
            let span = Duration::from_secs(self.timeout);
            // If a trust prompt used up the whole timeout, start it again.
            let left = span.checked_sub(started.elapsed()).unwrap_or(span);
            let (policy, until) = (policy.as_ref(), Instant::now() + left);
            let context = CallContext {
                channel: &channel,
                state_request: &state_request,
                style,
                policy,
                until,
                file: &file,
            };
            let exchange = self.exchange(&context, request, pending);
            // Dropping the exchange cancels it, and `close` waits until the node has been told.
            let outcome = shutdown.or(exchange).await;
            self.report_pending();
            let node = channel.node().await;
            channel.close().await;
            match outcome {
                Ok(Ok(CallResult::Complete)) => Ok(Exit::Success),
                Ok(Ok(CallResult::Cut(why))) => {
                    say!("cmtp: the stream was cut before its end: {why}");
                    if caller.token().is_some() {
                        say!("{TOKEN_LIFETIME_HINT}");
                    }
                    Ok(Exit::Cut)
                }
                Ok(Ok(CallResult::Rejected(rejection))) => {
                    let missing_body_hint = state_request.missing_body_hint(&rejection);
                    match state_request.guard_message(&rejection) {
                        Some(saved) => say!("{saved}"),
                        None => {
                            let path = (is_api && peer.is_none())
                                .then(|| http::split_query(&self.url.path).0);
                            rejection.for_path(path).show(&caller, &sent, node);
                        }
                    }
                    if let Some(missing_body_hint) = missing_body_hint {
                        say!("{missing_body_hint}");
                    }
                    Ok(Exit::Rejected)
                }
                Ok(Err(failure)) if peer.is_some() && sent.is_write() && self.pending.is_none() => {
                    Err(note_open_write(failure))
                }
                Ok(Err(failure)) => Err(failure),
                Err(signal) => Ok(Exit::stopped_by(signal)),
            }
        });
        file.finish(outcome)
    }

    /// Returns whether an option other than `--save` needs the whole response.
    fn needs_layers(&self) -> bool {
        self.json || self.verbose || self.receipt != ReceiptLevel::Promise
    }

    fn target(&self) -> anyhow::Result<CallTarget> {
        let path = &self.url.path;
        let parse =
            |method| CallTarget::parse(path, method, self.has_body()).with_context(|| path.clone());
        let mut target = parse(self.method.as_deref())?;
        match &self.method {
            Some(method) if !target.is_api() => http::check_form(method, target.fqmn())?,
            None if self.delete && target.is_api() => target = parse(Some("DELETE"))?,
            _ => {}
        }
        if self.words.is_empty() {
            return Ok(target);
        }
        ensure!(
            target.fqmn().args().is_none(),
            "the URL has arguments already; give them there or as words, not both"
        );
        Ok(target.with_args(&serde_json::to_string(&self.words)?)?)
    }

    /// Returns the request and its target as they are sent, once the peer's key is known.
    fn address(
        &self,
        peer: Option<PublicKey>,
        request: Request,
        target: &Fqmn,
        pending: Option<&Pending>,
    ) -> anyhow::Result<(Request, Fqmn)> {
        let sent = peer::target_at(peer, target)?;
        let Some(peer) = peer else { return Ok((request, sent)) };
        if let Some(pending) = pending {
            self.check_pending_target(pending.request(), sent.target())?;
        }
        Ok((request.forwarded_to(peer)?, sent))
    }

    /// Connects and looks up the URL's peer, within `--retry` or `--timeout`.
    async fn connect(&self, caller: &Caller) -> Outcome<(Channel, Option<PublicKey>)> {
        let retry_for = self.retry.map(Duration::from_secs);
        let patience = Patience { retry_for, idle_timeout: retry_for.map(|_| RETRY_IDLE_TIMEOUT) };
        let connecting = async {
            let channel = loop {
                match connect::connect(caller, &self.url, self.caller.pin(), patience).await {
                    // The node has replied, so only `--timeout` ends the attempts.
                    Err(failure) if retry_for.is_none() && connect::has_stalled(&failure) => {}
                    connected => break connected?,
                }
            };
            let peer = peer::resolve(caller, &channel, self.url.peer()).await;
            if peer.is_err() {
                channel.close().await;
            }
            Ok((channel, peer?))
        };
        if retry_for.is_some() {
            return connecting.await;
        }
        let connected = timeout(Duration::from_secs(self.timeout), connecting).await;
        connected.unwrap_or_else(|_elapsed| {
            let (address, seconds) = (self.url.authority(), self.timeout);
            Err(Failure::no_node(anyhow!(
                "{address}: no response within {seconds} s; check that the node runs and that its \
                 UDP port is open"
            )))
        })
    }

    fn state_request<'a>(&self, target: &'a Fqmn) -> anyhow::Result<state::StateRequest<'a>> {
        if self.delete && !target.is_write() {
            bail!(
                "--delete is for writes, and {} is a read; call its write form, such as 0xSW for 0xS",
                target.target()
            );
        }
        let is_conditional = self.fields.iter().any(state::is_version);
        let deletes = self.delete || is_conditional || self.method.as_deref() == Some("DELETE");
        let has_body = self.has_body();
        let is_forwarded = self.url.peer().is_some();
        Ok(state::StateRequest { target, has_body, deletes, is_forwarded })
    }

    /// Sets the validity to slightly less than `left`, so that the node's own timeout error
    /// arrives.
    fn with_validity(&self, request: Request, left: Duration) -> Request {
        let margin = if self.url.peer().is_some() { FORWARDED_MARGIN } else { RESPONSE_MARGIN };
        match self.retry {
            Some(seconds) => request.valid_for(Duration::from_secs(seconds)),
            None => request.valid_for(left - (left / 10).min(margin)),
        }
    }

    /// Builds the request without the `-H` fields, whose form depends on the route.
    fn request(&self, target: CallTarget) -> anyhow::Result<Request> {
        // Only an API takes a request with a path.
        let guard = self.state_request(target.fqmn())?.guard().filter(|_| !target.is_api());
        let request = guard.into_iter().fold(target.into_request(), Request::field);
        Ok(match self.body()? {
            Some(body) => request.body(body),
            None => request,
        })
    }

    const fn has_body(&self) -> bool {
        self.data.is_some() || self.data_raw.is_some()
    }

    /// Reads the value of `--data` or `--data-raw`.
    fn body(&self) -> anyhow::Result<Option<Vec<u8>>> {
        let Some(data) = &self.data else { return Ok(self.data_raw.clone().map(Vec::from)) };
        if is_option(data) {
            bail!(
                "--data has no text: {data} is an option; to send it as text, write --data={data}"
            );
        }
        read_data(data, BODY_MAX).map(Some)
    }

    /// Rejects curl's `--json BODY`, whose body would become an argument.
    fn check_json_option(&self) -> anyhow::Result<()> {
        let mut after = env::args_os().skip_while(|it| it != "--json").skip(1);
        let word =
            after.next().and_then(|next| self.words.iter().find(|word| next == word.as_str()));
        ensure!(
            !word.is_some_and(|word| word.trim_start().starts_with(['{', '[', '@'])),
            "--json prints the response as JSON, and takes no value; to send a body, pass --data BODY \
             -H 'content-type: application/json'; to send an argument, put --json after it"
        );
        Ok(())
    }
}

/// Whether the value of `--data` is really the next option, because the user forgot the text.
fn is_option(text: &str) -> bool {
    // With `--data=TEXT` there is no doubt.
    let is_separate = || env::args_os().any(|it| it == "--data" || it == "-d");
    let command = Call::augment_args(Command::new("call"));
    let is_it = |option: &clap::Arg| {
        option.get_long().is_some_and(|long| text.strip_prefix("--") == Some(long))
            || option.get_short().is_some_and(|short| text == format!("-{short}"))
    };
    text.starts_with('-') && is_separate() && command.get_arguments().any(is_it)
}

/// Parses a duration of at most the longest validity that a node accepts.
fn seconds(typed: &str) -> Result<u64, text::BadDuration> {
    text::seconds(typed, limits::NOT_AFTER_MAX)
}

const AFTER: &str = "\
The body goes to standard output, everything else to standard error.

Environment:
  CMTP_URL    Default node, for a target without a URL
  CMTP_TOKEN  Token, unless --token is given
  CMTP_HOME   Directory of identities, sessions and known nodes [default: ~/.config/cmtp]

Exit codes:
  0    Verified response with a status below 400
  1    Verified response with a status of 400 or more; standard error has advice
  2    Invalid command line, or a problem with a file that it names; no write was sent
  3    The node is unreachable, or is not the expected one
  4    Verification failed, the receipt is unavailable, or the node's log is inconsistent
  6    The stream was cut before its end; standard error has the cause
  7    Printing or saving failed after a write was sent; the write has run or may have
  130  Stopped by Ctrl-C";

const TOKEN_LIFETIME_HINT: &str =
    "a token lasts 15 minutes at most; a session (cmtp login URL) is renewed while a stream runs";
/// Time for the node's timeout error to reach the client.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

/// The same for a forwarded request, where the node first waits for the peer's timeout error.
const FORWARDED_MARGIN: Duration = Duration::from_secs(3);
/// Maximum body size to read into memory. The node enforces its own limit.
const BODY_MAX: u64 = 16 * limits::BODY_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_accept_units() {
        for (text, expected) in [("10", 10), ("10s", 10), ("5m", 300), ("1h", 3600)] {
            assert_eq!(seconds(text), Ok(expected), "{text}");
        }
        for text in ["0", "3601", "2h", "10 x", "-1", "s", "", "1.5"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
