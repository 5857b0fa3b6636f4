//! Connects with the identity in a home directory, or over HTTPS.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client::https::{HttpsError, HttpsNode, HttpsOptions, HttpsUrl};
use cmtp_client::{Caller, CallerOptions, FromHomeError, Home, text};
use cmtp_codec::fleet::Pin;
use tokio::task::spawn_blocking;

use crate::error::{Error, ErrorKind};
use crate::log::LogGuard;
use crate::native::connections::Connections;
use crate::native::{Local, Transport};
use crate::node::{Node, Shared, node_url};

/// The settings of [`Node::connect`].
#[derive(Default)]
pub struct ConnectOptions {
    /// The node, as `cmtp://[DID@]HOST[:PORT]` or `https://[DID@]HOST[:PORT]`. Default: `CMTP_URL`, which takes only the first.
    pub url: Option<String>,
    /// The directory with the identity, sessions and known nodes. Default: `CMTP_HOME`.
    pub home: Option<PathBuf>,
    /// The persona to act as. Default: `CMTP_PERSONA`, or else the default persona.
    pub persona: Option<String>,
    /// A token to send instead of the session's, or `@FILE`. Default: `CMTP_TOKEN`. Over HTTPS, it is an
    /// API key or a JWT, and has no default.
    pub token: Option<String>,
    /// Whether to open a session if the node requires one. `CMTP_IDENTITY` implies it.
    pub login: bool,
    /// The set that the connection joins.
    pub connections: Connections,
}

impl Node {
    /// Loads the identity, and connects. The node is trusted as in [`Caller::call`].
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] without an identity, [`ErrorKind::Unreachable`] or
    /// [`ErrorKind::Untrusted`].
    pub async fn connect(options: ConnectOptions) -> Result<Self, Error> {
        if options.url.as_deref().is_some_and(HttpsUrl::has_scheme) {
            return Self::connect_https(options).await;
        }
        let missing = "no node given; pass its URL, such as cmtp://127.0.0.1:4433, or set CMTP_URL";
        let url = or_variable(options.url, "CMTP_URL")?.ok_or_else(|| Error::usage(missing))?;
        let url = node_url(&url)?;
        let mut settings = CallerOptions::default();
        settings.home = options.home.map(Home::new);
        settings.persona = or_variable(options.persona, "CMTP_PERSONA")?;
        let has_token = options.token.is_some();
        settings.token = options.token;
        settings.login = options.login;
        // A package has no `tracing` subscriber, and this is where both languages print warnings.
        settings.notify = Some(|notice| drop(writeln!(io::stderr(), "cmtp: {notice}")));
        settings.idle_timeout = Some(IDLE_TIMEOUT);
        // A passphrase takes about a second.
        let caller = spawn_blocking(move || {
            Caller::new(settings).map_err(|error| match error {
                // Their own messages name `CMTP_TOKEN`.
                FromHomeError::TokenFile(it) if has_token => Error::usage(format!("token: {it}")),
                FromHomeError::Token(it) if has_token => Error::usage(format!("token: {it}")),
                error => Error::usage(error),
            })
        });
        let caller = caller.await.map_err(Error::usage)??;
        let channel = caller.channel(&url).await?;
        let caller = Arc::new(caller);
        let local =
            Local::new(caller.home().clone(), Some(Arc::clone(&caller)), options.connections);
        Ok(Self::over(channel, caller.logs(), local).await?.listed())
    }

    async fn connect_https(options: ConnectOptions) -> Result<Self, Error> {
        if options.persona.is_some() {
            return Err(Error::usage(
                "a persona needs a cmtp:// URL; over HTTPS, pass an API key as the token",
            ));
        }
        let text = options.url.unwrap_or_default();
        let (url, pin) = split_pin(&text)?;
        let home = options
            .home
            .map_or_else(Home::from_env, |it| Ok(Home::new(it)))
            .map_err(Error::usage)?;
        let mut settings = HttpsOptions::default();
        settings.token = options.token;
        settings.pin = pin;
        settings.home = Some(home.clone());
        settings.notify = Some(|notice| drop(writeln!(io::stderr(), "cmtp: {notice}")));
        let node = HttpsNode::open(&url, settings).await.map_err(|error| match error {
            HttpsError::Usage(_) => Error::usage(error),
            HttpsError::Unreachable(_) => Error::new(ErrorKind::Unreachable, error),
            _ => Error::new(ErrorKind::Untrusted, error),
        })?;
        let local = Local::new(home, None, options.connections);
        let shared = Shared::new(node.pin(), LogGuard::default(), local);
        Ok(Self { transport: Transport::Https(node), shared }.listed())
    }

    fn listed(self) -> Self {
        self.shared.local.connections.nodes.add(&self.shared);
        self
    }
}

/// Splits `https://[DID@]HOST`.
fn split_pin(text: &str) -> Result<(HttpsUrl, Option<Pin>), Error> {
    let invalid = |cause: &dyn std::fmt::Display| Error::usage(format!("invalid URL: {cause}"));
    let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
    let (pin, host) = rest.split_once('@').map_or((None, rest), |(pin, host)| (Some(pin), host));
    let url: HttpsUrl = format!("{scheme}://{host}").parse().map_err(|it| invalid(&it))?;
    if url.path() != "/" || url.query().is_some() {
        return Err(invalid(&"it must not have a path"));
    }
    Ok((url, pin.map(str::parse).transpose().map_err(|it| invalid(&it))?))
}

fn or_variable(value: Option<String>, name: &'static str) -> Result<Option<String>, Error> {
    match value {
        Some(value) => Ok(Some(value)),
        None => text::variable(name).map_err(Error::usage),
    }
}

/// A killed node sends nothing. After this silence, two thirds of a request's 30 seconds are left
/// to reach another member.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
