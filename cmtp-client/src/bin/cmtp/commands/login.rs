//! `cmtp login`, `cmtp logout` and `cmtp sessions`.

mod device;
mod fleet;
mod irma;
mod provider_http;
mod providers;
mod qr;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_client::program::StopSignal;
use cmtp_client::session::{Again, Login as LoginRequest, LoginError, Offer, ScopeTexts, Session};
use cmtp_client::{Answer, Caller, Channel, Connection, KnownNodes, text};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::Pin;
use cmtp_codec::session::Message;
use cmtp_codec::team::{Changed, Invitation};
use cmtp_spec::{Status, limits};
use data_encoding::BASE64URL_NOPAD;
use serde_json::json;

pub(crate) use self::fleet::reached_only_part_of_fleet;
use self::providers::Providers;
use crate::caller::CallerArgs;
use crate::connect::with_channel;
use crate::endpoint::{Endpoint, NodeArg};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal;

/// Open a session at a node.
///
/// The node states its requirements and offers a scope, which you accept or decline. The resulting
/// grant lasts for weeks, or by default for a day if you log in with an identity provider. Calls
/// renew its short-lived tokens automatically. You need only your identity; the operator does not
/// have to act. Your previous session at this node from this machine is closed. At a fleet,
/// one login covers all nodes, unless it needs an identity provider.
///
///   cmtp login cmtp://127.0.0.1
///   cmtp login cmtp://node.example --yes
///   cmtp login cmtp://node.example --read '0xS:**' --always
///   cmtp login cmtp://node.example --invite cmtp-invite-…
///   cmtp login cmtp://node.example --show yivi
///
/// Later calls use the session, unless --token or CMTP_TOKEN is set.
///
/// Exit codes: 0 success, 1 rejected or declined, 2 usage error, 3 connection or trust error, 4 an
/// invalid message from the node or its identity provider.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Login {
    #[command(flatten)]
    node: NodeArg,
    #[command(flatten)]
    caller: CallerArgs,
    /// Limit reads to this pattern (* is one element, ** the rest); may be repeated. Without --read
    /// and --write, the session gets all that the node offers.
    #[arg(long, value_name = "PATTERN")]
    read: Vec<String>,
    /// Limit writes to this pattern; may be repeated.
    #[arg(long, value_name = "PATTERN")]
    write: Vec<String>,
    /// File with a token from an identity provider that the node requires; may be repeated.
    #[arg(long, value_name = "FILE")]
    outside: Vec<String>,
    #[command(flatten)]
    providers: Providers,
    /// Join the node's team with an invitation from its operator; @FILE reads it from a file.
    #[arg(long, value_name = "INVITATION")]
    invite: Option<String>,
    /// Accept the node's offer without prompting.
    #[arg(long)]
    yes: bool,
    /// Open a new session without prompting whenever this one expires.
    #[arg(long)]
    always: bool,
    /// Print the session as JSON.
    #[arg(long)]
    json: bool,
}

/// Close a session at a node, and revoke all of its tokens immediately.
///
///   cmtp logout cmtp://node.example
///   cmtp logout cmtp://node.example --all     # also sessions opened on other machines
///
/// At a fleet, this closes the session at each node that this machine has used. With --all, it then
/// exits 1, because other machines may have used other nodes.
///
/// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error (the
/// local session is still removed).
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Logout {
    #[command(flatten)]
    node: NodeArg,
    #[command(flatten)]
    caller: CallerArgs,
    /// Close all sessions of this identity at the node.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    format: Format,
}

/// List the sessions of your identity.
///
///   cmtp sessions
///   cmtp sessions --json
///   cmtp sessions cmtp://node.example     # includes sessions opened on other machines
///
/// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
#[derive(Args)]
#[command(verbatim_doc_comment, name = "sessions")]
pub(crate) struct ListSessions {
    /// List the sessions that this node knows, instead of the local ones. It does not default to
    /// CMTP_URL.
    #[arg(value_parser = Endpoint::of_node)]
    url: Option<Endpoint>,
    #[command(flatten)]
    caller: CallerArgs,
    /// Print one JSON object per session.
    #[arg(long)]
    json: bool,
}

impl Login {
    pub(crate) fn run(self) -> Outcome {
        let url = self.node.url()?;
        let caller = self.caller.caller().map_err(Failure::usage)?;
        if caller.is_anonymous() {
            return Err(Failure::usage(anyhow!("no identity yet; create one: cmtp id new")));
        }
        let (request, invitation) = (self.request(&caller)?, self.invitation()?);
        with_channel(&caller, &url, self.caller.pin(), async |channel| {
            let Some((connection, mut offer, session)) = self.open(channel, &request).await? else {
                eprintln!("cmtp: no session was opened");
                return Ok(Exit::Rejected);
            };
            let again = self.always.then(|| Again { scope: request.scope.clone() });
            let session = Session { again, ..session };
            let node = connection.node();
            let before = caller.sessions().find(&node).ok().flatten();
            caller.sessions().keep(&node, session.clone()).map_err(Failure::usage)?;
            if let Some(before) = before.filter(|before| before.grant != session.grant) {
                replace(&connection, &before, &session).await;
            }
            if let Some(id) = connection.fleet() {
                fleet::note_login(id, &session);
                fleet::close_sessions(&caller, channel, Some(node), false).await?;
            }
            if let Some(invitation) = &invitation {
                offer.groups.extend(join(&connection, &session, invitation).await?);
            }
            self.print(&offer, &session)?;
            Ok(Exit::Success)
        })
    }

    /// Runs the handshake. Returns `None` if the user declines the offer.
    ///
    /// If the node restarts or fails over while the user decides, the handshake starts again. The
    /// user is asked again only if the offer has changed.
    async fn open(
        &self,
        channel: &Channel,
        request: &LoginRequest,
    ) -> Outcome<Option<(Connection, Offer, Session)>> {
        let mut connection = channel.connect().await.map_err(Failure::no_node)?;
        let (mut accepted, mut attempts) = (None, 1..ATTEMPTS);
        loop {
            let mut request = request.clone();
            request.outside.extend(self.providers.tokens(&connection).await?);
            let offered = connection.begin_login(&request).await.map_err(|it| self.failed(it))?;
            let (offer, terms) = (offered.offer().clone(), shown(offered.offer()));
            if !self.yes
                && accepted.as_ref() != Some(&terms)
                && !confirm_offer(terms.clone()).await?
            {
                return Ok(None);
            }
            accepted = Some(terms);
            match offered.consent().await {
                Ok(session) => return Ok(Some((connection, offer, session))),
                Err(LoginError::Call(lost)) if lost.is_retryable() && attempts.next().is_some() => {
                }
                Err(error) => return Err(self.failed(error)),
            }
            connection = channel.connect_within(RECONNECT).await.map_err(Failure::no_node)?;
        }
    }

    /// [ISS-15] A node does not say why it rejects a provider's token, so refer to its operator.
    fn failed(&self, error: LoginError) -> Failure {
        let is_bad_token =
            matches!(error, LoginError::Refused { status: Status::TOKEN_INVALID, .. });
        if self.outside.is_empty() && self.providers.is_empty() || !is_bad_token {
            return failed(error);
        }
        if self.outside.is_empty() {
            let message = "the node rejected the identity provider's token; its operator can test the setup with \
                           `cmtpd issuer check`, and the node logs the reason, at the latest with RUST_LOG=cmtp_server=debug";
            return Failure::new(Exit::Rejected, anyhow!(message));
        }
        Failure::new(
            Exit::Rejected,
            anyhow!(
                "{error}; if the identity provider's token is at fault, the node's operator can \
                 see why: cmtpd issuer check ISSUER --token FILE"
            ),
        )
    }

    fn invitation(&self) -> Outcome<Option<Invitation>> {
        let Some(typed) = &self.invite else { return Ok(None) };
        let typed = match typed.strip_prefix('@') {
            Some(path) => text::read(Path::new(path), OUTSIDE_MAX).context("--invite")?,
            None => typed.clone(),
        };
        Ok(Some(text::value(&typed).parse().context("--invite")?))
    }

    fn request(&self, caller: &Caller) -> Outcome<LoginRequest> {
        let patterns = |typed: &[String]| {
            typed
                .iter()
                .map(|it| Ok(text::pattern(it).with_context(|| it.clone())?.into_owned()))
                .collect::<anyhow::Result<_>>()
        };
        let scope = ScopeTexts { read: patterns(&self.read)?, write: patterns(&self.write)? };
        let scope = (!self.read.is_empty() || !self.write.is_empty()).then_some(scope);
        if let Some(scope) = &scope {
            scope.parse().context("--read or --write").map_err(Failure::usage)?;
        }
        let read = |path: &String| -> anyhow::Result<String> {
            let text = text::read(Path::new(path), OUTSIDE_MAX).context("--outside")?;
            Ok(text::value(&text).to_owned())
        };
        let outside = self.outside.iter().map(read).collect::<Result<_, _>>()?;
        Ok(LoginRequest { scope, recovery: caller.identity().recovery(), outside })
    }

    fn print(&self, offer: &Offer, session: &Session) -> Outcome<()> {
        if self.json {
            let value = json!({
                "node": offer.node.to_string(), "persona": offer.persona.to_string(),
                "grant": session.grant, "ends": session.ends, "scope": offer.scope,
                "groups": offer.groups, "attributes": offer.attributes,
            });
            return Ok(terminal::write_line(&terminal::Json(&value).to_string())?);
        }
        eprintln!("cmtp: opened a session at {}, until {}", offer.node, date(session.ends));
        if !self.providers.is_empty() {
            let groups =
                if offer.groups.is_empty() { "none".to_owned() } else { offer.groups.join(", ") };
            eprintln!("cmtp: groups: {}", terminal::printable(&groups));
        }
        Ok(())
    }
}

impl Logout {
    pub(crate) fn run(self) -> Outcome {
        let url = self.node.url()?;
        let caller = self.caller.caller().map_err(Failure::usage)?;
        let ended = with_channel(&caller, &url, self.caller.pin(), async |channel| {
            if let Some(id) = channel.fleet() {
                return self.leave_fleet(&caller, channel, id).await;
            }
            let connection = channel.connect().await.map_err(Failure::no_node)?;
            let (persona, node) = (caller.identity().did(), connection.node());
            let found = caller.sessions().find(&node).map_err(Failure::usage)?;
            let Some(session) = found else {
                return Err(Failure::usage(anyhow!(
                    "there is no session at {node}; to close sessions from other machines: cmtp \
                     login {0}, then cmtp logout {0} --all",
                    *url
                )));
            };
            let (did, grant) = (persona.to_string(), session.grant.to_string());
            let what = if self.all { &did } else { &grant };
            let ended = connection.hang_up(Some(what)).await;
            // Remove the local session whatever the node responds.
            caller.sessions().forget(&node).map_err(Failure::usage)?;
            let ended = ended.map_err(Failure::no_node)?;
            if ended.is_success() {
                let what = if self.all { "all sessions" } else { "the session" };
                eprintln!("cmtp: {what} at {node} ended");
                let result =
                    json!({ "node": node.to_string(), "grant": session.grant, "all": self.all });
                self.format.print_if_json(&result)?;
                return Ok(Exit::Success);
            }
            Ok(rejected(&ended))
        });
        if ended.as_ref().is_err_and(|failure| failure.exit() == Exit::NoNode) {
            self.forget(&caller, &url)?;
        }
        ended
    }

    /// Removes the local sessions of an unreachable node or fleet, identified by its pinned or known ID.
    fn forget(&self, caller: &Caller, url: &Endpoint) -> Outcome<()> {
        let known = caller.storage().map(KnownNodes::load).transpose();
        let known = known.map_err(Failure::no_node)?;
        let known = known.and_then(|known| known.pin_at(&url.host, url.port));
        let sessions = match url.required_pin(self.caller.pin()).or(known) {
            Some(Pin::Fleet(id)) => caller.sessions().in_fleet(id),
            Some(Pin::Node(node)) => {
                caller.sessions().find(&node).map(|it| Vec::from_iter(it.map(|it| (node, it))))
            }
            None => return Ok(()),
        };
        for (node, session) in sessions.map_err(Failure::usage)? {
            caller.sessions().forget(&node).map_err(Failure::usage)?;
            note_untold(node, &session);
        }
        Ok(())
    }
}

fn note_untold(node: PublicKey, session: &Session) {
    let ends = date(session.ends);
    eprintln!(
        "cmtp: removed the local session at {node}; the node was not told, and accepts it until \
         {ends}"
    );
}

impl ListSessions {
    pub(crate) fn run(self) -> Outcome {
        let caller = self.caller.caller().map_err(Failure::usage)?;
        let Some(url) = &self.url else { return self.print_local(&caller) };
        with_channel(&caller, url, self.caller.pin(), async |channel| {
            let connection = channel.connect().await.map_err(Failure::no_node)?;
            self.print_remote(&connection).await
        })
    }

    fn print_local(&self, caller: &Caller) -> Outcome {
        let kept = caller.sessions().all().map_err(Failure::usage)?;
        for (node, session) in kept {
            let is_over = session.is_over();
            let over = if is_over { ", over" } else { "" };
            let text = format!("{node}  {}  until {}{over}", session.grant, date(session.ends));
            let item = json!({
                "node": node.to_string(), "grant": session.grant, "ends": session.ends,
                "over": is_over,
            });
            Format { json: self.json }.print_item(&text, &item)?;
        }
        Ok(Exit::Success)
    }

    async fn print_remote(&self, connection: &Connection) -> Outcome {
        let response = connection.sessions().await.map_err(Failure::no_node)?;
        if !response.is_success() {
            return Ok(rejected(&response));
        }
        let body = response.body().unwrap_or_default();
        let list: serde_json::Value =
            serde_json::from_slice(&body).context("the node's list is invalid")?;
        for grant in list["grants"].as_array().into_iter().flatten() {
            let name = terminal::printable(grant["grant"].as_str().unwrap_or_default());
            let time = |key: &str| date(grant[key].as_u64().unwrap_or_default());
            let text = format!("{name}  from {} until {}", time("begun"), time("ends"));
            Format { json: self.json }.print_item(&text, grant)?;
        }
        Ok(Exit::Success)
    }
}

fn rejected(response: &Answer) -> Exit {
    let (status, detail) = (response.status(), response.detail().unwrap_or_default());
    let status = cmtp_view::StatusText::cmtp(status, response.remedy());
    eprintln!("{status}: {}", terminal::printable(detail));
    Exit::Rejected
}

/// Joins the node's team, and returns the member's groups.
async fn join(
    connection: &Connection,
    session: &Session,
    invitation: &Invitation,
) -> Outcome<Vec<String>> {
    connection.show(&session.token);
    let response = connection.join(invitation).await.map_err(Failure::no_node)?;
    if !response.is_success() {
        let detail = terminal::printable(response.detail().unwrap_or_default());
        let error = anyhow!("opened a session, but the invitation was not accepted: {detail}");
        return Err(Failure::new(Exit::Rejected, error));
    }
    let changed = Changed::from_bytes(&response.body().unwrap_or_default());
    let groups = Vec::from_iter(changed.map_err(|it| Failure::new(Exit::Invalid, it))?.groups);
    let listed = if groups.is_empty() { "no group".to_owned() } else { groups.join(", ") };
    eprintln!("cmtp: joined the node's team, in {}", terminal::printable(&listed));
    Ok(groups)
}

/// Returns the claims of a JWT without verifying it, or `null` if it is malformed.
fn unverified_claims(jwt: &str) -> serde_json::Value {
    let claims = BASE64URL_NOPAD.decode(jwt.split('.').nth(1).unwrap_or_default().as_bytes());
    serde_json::from_slice(&claims.unwrap_or_default()).unwrap_or_default()
}

fn stopped(signal: StopSignal) -> Failure {
    Failure::new(Exit::stopped_by(signal), anyhow!("no session was opened"))
}

/// Revokes the previous session, which is no longer stored locally.
async fn replace(connection: &Connection, before: &Session, session: &Session) {
    connection.show(&session.token);
    let ended = connection.hang_up(Some(&before.grant.to_string())).await;
    // 403 means that the session has already ended.
    let is_over = ended.is_ok_and(|it| it.is_success() || it.status() == Status::FORBIDDEN);
    if !is_over {
        eprintln!("cmtp: the previous session, {}, may still be open", before.grant);
    }
}

/// Prompts the user to accept the offer, while the connection stays alive.
async fn confirm_offer(prompt: String) -> Outcome<bool> {
    let answer = tokio::task::spawn_blocking(move || terminal::confirm(&prompt)).await;
    answer.ok().flatten().ok_or_else(|| {
        Failure::usage(anyhow!("no terminal to confirm the node's offer; accept it with --yes"))
    })
}

fn shown(offer: &Offer) -> String {
    let printable = |texts: &[String]| match texts {
        [] => "nothing".to_owned(),
        texts => texts.iter().map(|it| terminal::printable(it)).collect::<Vec<_>>().join(", "),
    };
    let asked: Vec<_> = offer.asked.iter().map(|(what, _)| what.clone()).collect();
    let attributes = offer.attributes.iter().map(|(name, value)| format!("{name} = {value}"));
    let lifetime = match offer.grant_seconds {
        seconds if seconds > DAY => format!("{} days", seconds.div_ceil(DAY)),
        seconds => text::format_duration(Duration::from_secs(seconds)),
    };
    format!(
        "The node {}\nasks for   {}\noffers to  {}\n  read     {}\n  write    {}\n  groups   {}\n \
         known    {}\nsubject to its policies, for {lifetime}. Tokens last {} s and renew \
         automatically.\nOpen a session?",
        offer.node,
        printable(&asked),
        offer.persona,
        printable(&offer.scope.read),
        printable(&offer.scope.write),
        printable(&offer.groups),
        printable(&attributes.collect::<Vec<_>>()),
        offer.token_seconds,
    )
}

pub(crate) fn failed(error: LoginError) -> Failure {
    let exit = match &error {
        LoginError::Refused { .. } | LoginError::Required { .. } => Exit::Rejected,
        LoginError::Signature | LoginError::Foreign | LoginError::Malformed(_) => Exit::Invalid,
        _ => Exit::NoNode,
    };
    Failure::new(exit, error)
}

fn date(seconds: u64) -> String {
    cmtp_view::value::time_in_seconds(seconds.saturating_mul(cmtp_spec::SECOND))
}

const ATTEMPTS: u32 = 3;
const RECONNECT: Duration = Duration::from_secs(30);
const DAY: u64 = 86_400;
/// The token must fit in a handshake message.
const OUTSIDE_MAX: u64 = limits::SESSION_MESSAGE_MAX;
