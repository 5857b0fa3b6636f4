//! `cmtp call`.

mod entries;
mod exchange;
mod http;
mod state;

use std::env;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::{Args, ColorChoice, Command};
use cmtp_client::{Channel, Client, Pending, Request, text};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::limits;
use tokio::time::{Instant, timeout};

use crate::caller::{Caller, CallerArgs, RETRY_IDLE_TIMEOUT};
use crate::commands::call::exchange::{CallContext, CallResult};
use crate::connect;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome, catch_signals};
use crate::inclusion::ReceiptLevel;
use crate::terminal::{self, say};
use crate::{header, inclusion};

/// Call a target of a node, verify the answer, and print its body.
///
/// The URL is cmtp://host:port/target; cmtp:// may be left out, without a port it is 4433, and the
/// node's DID may stand before the host, as in cmtp://did:key:z6Mk…@host/target. A target is an FQMN
/// such as 0xS:echo, or a name such as helloworld.mcom. Words after the URL become its arguments, a
/// JSON array of strings; other arguments stand at the end of the URL as a JSON array, after a colon.
///
///   cmtp call cmtp://127.0.0.1:4433/helloworld.mcom Dexter
///   cmtp call cmtp://127.0.0.1:4433/0xS:echo --data @- < body.txt
///   cmtp call cmtp://127.0.0.1:4433/0xS:time -v
///   cmtp call cmtp://node.example/0xS:echo --data hi --save answer.cmtp
///   cmtp call cmtp://node.example/0xS:echo --pin did:key:z6Mk… --json
///   cmtp call cmtp://node.example/0xSW:orders --data @order --pending order.pending --retry 300
///
/// What no service takes the node keeps itself, in its State:
///
///   cmtp call cmtp://127.0.0.1:4433/0xSW:0x001:color --data blue     keeps a value at an address and a key
///   cmtp call cmtp://127.0.0.1:4433/0xS:0x001:color                  reads it
///   cmtp call cmtp://127.0.0.1:4433/0xSW:0x001:color --delete        removes it
///
/// A service that speaks HTTP is asked by method and query:
///
///   cmtp call 'cmtp://node.example/0xS:orders?page=2'
///   cmtp call cmtp://node.example/0xSW:orders:7 -X DELETE
///
/// A streamed answer is printed as the node seals its parts; Ctrl-C cancels it. It goes on for as long as the session (cmtp
/// login), or for as long as the token that is shown. One that ends before its service had said all ends the call with 6.
///
/// A node is trusted, in this order: by the DID in the URL; by --pin; because it is known (file
/// known_nodes in CMTP_HOME); because certificate authorities vouch for it. An unknown node on this
/// machine is pinned on first use; elsewhere you are asked, or get the exact --pin to use. A node whose
/// DID changed is refused.
///
/// The call is signed with your identity (cmtp id new). Without one it is signed with a key made for
/// this call, and no token is shown.
#[derive(Args)]
#[command(verbatim_doc_comment, after_long_help = AFTER)]
pub(crate) struct Call {
    /// Where and what to call: cmtp://host:port/target
    url: Endpoint,
    /// Words that become the arguments.
    #[arg(value_name = "ARG", allow_negative_numbers = true)]
    words: Vec<String>,
    #[command(flatten)]
    caller: CallerArgs,
    /// The request's body: text, @file, or @- for standard input.
    #[arg(short, long, value_name = "TEXT", allow_hyphen_values = true)]
    data: Option<String>,
    /// The method for a service that speaks HTTP, such as PUT or DELETE [default: GET for a read, POST for a write]
    #[arg(short = 'X', long, value_parser = http::method)]
    method: Option<String>,
    /// Remove what the node's State keeps at the target, as a write without a body does; without this nothing is removed.
    #[arg(long, conflicts_with = "data")]
    delete: bool,
    /// A field of the request, such as 'accept: text/plain' or 'if-state-version: 7'; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", value_parser = header::field)]
    fields: Vec<Field>,
    /// Keep request and answer in a file that `cmtp verify` judges offline.
    #[arg(long, value_name = "FILE.cmtp")]
    save: Option<PathBuf>,
    /// The receipt to wait for, and to keep with --save; without it the call ends with 4.
    #[arg(long, value_enum, default_value_t = ReceiptLevel::Promise)]
    receipt: ReceiptLevel,
    /// Whose word is asked for with --receipt witnessed: a C2SP tlog-policy file.
    #[arg(long, value_name = "FILE", required_if_eq("receipt", "witnessed"))]
    policy: Option<PathBuf>,
    /// Print the whole answer as JSON.
    #[arg(long)]
    json: bool,
    /// Print the tree of layers to stderr.
    #[arg(short, long)]
    verbose: bool,
    /// How long the request is valid, 1s to 1h; without an answer by then the call ends with 3.
    #[arg(long, value_name = "TIME", default_value_t = limits::SERVICE_DEADLINE, value_parser = seconds)]
    timeout: u64,
    /// Send the same request again where that is safe, for this long (1s to 1h). It stays valid as long.
    #[arg(long, value_name = "TIME", conflicts_with = "timeout", value_parser = seconds)]
    retry: Option<u64>,
    /// Keep the request in a file until it has its final answer; if the file is there, send what is in it, and nothing new.
    #[arg(long, value_name = "FILE")]
    pending: Option<PathBuf>,
}

impl Call {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        let target = self.target().map_err(Failure::usage)?;
        for (option, path) in [("--save", &self.save), ("--pending", &self.pending)] {
            path.as_deref().map_or(Ok(()), |path| terminal::check_parent_dir(option, path))?;
        }
        let called = target.clone();
        let state_request = self.state_request(&called).map_err(Failure::usage)?;
        let caller = self.caller.caller().map_err(Failure::usage)?;
        let pending = self.load_pending(&target, &caller).map_err(Failure::usage)?;
        let policy = self.policy.as_deref().map(inclusion::read_policy).transpose()?;
        let request = self.request(target).map_err(Failure::usage)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("no runtime")?;
        runtime.block_on(async {
            let client = caller.client(self.retry.map(|_| RETRY_IDLE_TIMEOUT))?;
            let started = Instant::now();
            let connecting = self.connect(client, &caller);
            let mut shutdown = catch_signals()?;
            let channel = match shutdown.or(connecting).await {
                Ok(channel) => channel,
                Err(signal) => return Ok(Exit::stopped_by(signal)),
            };
            let channel = channel.inspect_err(|_| {
                if pending.is_some() {
                    self.report_pending();
                }
            })?;
            let style = terminal::style(&io::stderr(), color);
            let knows_log = caller.knows_log(channel.node().await);
            let span = Duration::from_secs(self.timeout);
            // Where a person was asked about the node, that time does not count.
            let left = span.checked_sub(started.elapsed()).unwrap_or(span);
            let (request, policy) = (self.with_validity(request, left), policy.as_ref());
            let until = Instant::now() + left;
            let context = CallContext {
                channel: &channel,
                state_request: &state_request,
                style,
                policy,
                until,
            };
            let exchange = self.exchange(&context, request, pending);
            // What is dropped is cancelled, and closing waits until the node was told.
            let outcome = shutdown.or(exchange).await;
            let node = channel.node().await;
            let checked = match &outcome {
                // Whoever broke the connection off did it, perhaps, because of what the node showed.
                Ok(Err(_)) => inclusion::check_log(&channel, false).await,
                Ok(Ok(CallResult::Rejected(rejection))) if rejection.is_unauthenticated() => Ok(()),
                Ok(Ok(_)) => inclusion::check_log(&channel, knows_log).await,
                Err(_) => Ok(()),
            };
            channel.close().await;
            checked?;
            match outcome {
                Ok(Ok(CallResult::Complete)) => Ok(Exit::Success),
                Ok(Ok(CallResult::Cut(why))) => {
                    say!("cmtp: the stream was cut before its end: {why}");
                    if caller.has_token() {
                        say!("{TOKEN_LIFETIME_HINT}");
                    }
                    Ok(Exit::Cut)
                }
                Ok(Ok(CallResult::Rejected(rejection))) => {
                    match state_request.guard_message(&rejection) {
                        Some(saved) => say!("{saved}"),
                        None => rejection.show(&caller, &called, node),
                    }
                    if let Some(missing_body_hint) = state_request.missing_body_hint(&rejection) {
                        say!("{missing_body_hint}");
                    }
                    Ok(Exit::Rejected)
                }
                Ok(Err(failure)) => Err(failure),
                Err(signal) => Ok(Exit::stopped_by(signal)),
            }
        })
    }

    fn target(&self) -> anyhow::Result<Fqmn> {
        let (path, _) = http::split_query(&self.url.path);
        let target = Fqmn::from_sugar(path).with_context(|| path.to_owned())?;
        if let Some(method) = &self.method {
            http::check_form(method, &target)?;
        }
        if self.words.is_empty() {
            return Ok(target);
        }
        if target.args().is_some() {
            bail!("the URL has arguments already; give them there or as words, not both");
        }
        Ok(target.with_words(self.words.iter().map(String::as_str))?)
    }

    /// Connects, for as long as the options say.
    async fn connect(&self, client: Client, caller: &Caller) -> Outcome<Channel> {
        let (pin, home) = (self.caller.pin, caller.home.as_ref());
        let retry_for = self.retry.map(Duration::from_secs);
        let connecting = connect::connect(client, &self.url, pin, home, retry_for);
        if retry_for.is_some() {
            return connecting.await;
        }
        let connected = timeout(Duration::from_secs(self.timeout), connecting).await;
        connected.unwrap_or_else(|_elapsed| {
            let (address, seconds) = (self.url.authority(), self.timeout);
            Err(Failure::no_node(anyhow!(
                "{address}: nobody answered within {seconds} s; check that the node runs and that its UDP port is open"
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
        let has_body = self.data.is_some();
        Ok(state::StateRequest { target, has_body, deletes })
    }

    /// The request, good for a little less than the time that is `left`: what its service did not do by then the node still says.
    fn with_validity(&self, request: Request, left: Duration) -> Request {
        match self.retry {
            Some(seconds) => request.valid_for(Duration::from_secs(seconds)),
            None => request.valid_for(left - (left / 10).min(RESPONSE_MARGIN)),
        }
    }

    fn request(&self, target: Fqmn) -> anyhow::Result<Request> {
        let guard = self.state_request(&target)?.guard();
        let mut request = Request::new(target);
        if let Some(guard) = guard {
            request = request.field(guard);
        }
        let (_, query) = http::split_query(&self.url.path);
        for field in http::fields(self.method.as_deref(), query)? {
            request = request.field(field);
        }
        if let Some(data) = &self.data {
            if is_option(data) {
                bail!(
                    "--data has no text: {data} is an option; if it is the text, write --data={data}"
                );
            }
            request = request.body(match data.strip_prefix('@') {
                Some("-") => terminal::read_in(BODY_MAX)?,
                Some(path) => terminal::read_file(path, BODY_MAX)?,
                None => data.clone().into_bytes(),
            });
        }
        Ok(self.fields.iter().cloned().fold(request, Request::field))
    }

    /// The request that was kept, which has to be for what the command line names.
    fn load_pending(&self, target: &Fqmn, caller: &Caller) -> anyhow::Result<Option<Pending>> {
        let Some(path) = &self.pending else { return Ok(None) };
        if !caller.is_stored {
            bail!("a request that is kept needs an identity that is kept; make one: cmtp id new");
        }
        let named = || path.display().to_string();
        let pending = Pending::load(path, &caller.identity).with_context(named)?;
        let Some(pending) = pending else { return Ok(None) };
        let saved = pending.request();
        if saved.is_over() {
            bail!(
                "the request that {} holds is too old to be sent, and whether it had its effect is not known: look, \
                 then remove the file",
                named()
            );
        }
        if (saved.target(), saved.args()) != (target.target(), target.args()) {
            let args = saved.args().map(|args| format!(":{args}")).unwrap_or_default();
            bail!("{} holds a request to another target: {}{args}", named(), saved.target());
        }
        say!("cmtp: sending the request that {} holds", named());
        Ok(Some(pending))
    }
}

/// Whether it is an option that stands where the text of `--data` was forgotten.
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

/// Nodes take nothing that is good for longer.
fn seconds(typed: &str) -> Result<u64, text::BadDuration> {
    text::seconds(typed, limits::NOT_AFTER_MAX)
}

const AFTER: &str = "\
The body goes to standard output, everything else to standard error.

Environment:
  CMTP_TOKEN   the token, if --token does not give it
  CMTP_HOME    directory of identity and known nodes [default: ~/.config/cmtp]

Exit codes:
  0  an answer with a status below 400, verified
  1  a verified answer with a status of 400 or more; what to do about it stands on stderr
  2  the command line, or a file that it names
  3  no connection, or not the node that was meant
  4  the answer does not verify, the receipt that is wanted can't be had, or the node's log is not what it was
  6  a stream that ended before its service had said all; why stands on stderr
  130  stopped by Ctrl-C";

const TOKEN_LIFETIME_HINT: &str =
    "a token lasts 15 minutes at most; a session (cmtp login URL) is renewed while a stream runs";
/// For the node's own word that the time is over, on its way.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

/// A node says by itself what it takes; this is what is read into memory.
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
