//! The twin of `native.rs` for a web page, which has a key of the browser's, and no files.

use std::sync::Arc;

use cmtp_client::session::{Login, Sessions};
use cmtp_client::{
    Channel, ChannelError, Client, ClientConfig, Home, Identity, KnownFleets, KnownLogs,
};
use cmtp_codec::PublicKey;
use cmtp_spec::{Status, limits};

use crate::error::Error;
use crate::js::{Arguments, Handle, Invoked, Methods, unknown};
use crate::node::{Node, node_url};

/// The settings of [`Node::connect`].
pub struct ConnectOptions {
    /// The node, as `cmtp://DID@HOST[:PORT]`.
    pub url: String,
    /// The caller.
    pub identity: Identity,
    /// A token to send instead of the session's.
    pub token: Option<String>,
    /// Whether to open a session if the node requires one.
    pub login: bool,
    /// Shows a notice, such as that the node was restored.
    pub notify: fn(&str),
}

/// The way to the node.
#[derive(Clone, Debug)]
pub(crate) struct Transport(Channel);

/// The caller's side of a connection.
#[derive(Debug)]
pub(crate) struct Local {
    pub(crate) home: Home,
    client: Arc<Client>,
    sessions: Arc<Sessions>,
}

/// Rejects every method.
struct Contracts;

impl Node {
    /// Connects through a tunnel, with the sessions and checkpoints in the page's storage.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`](crate::ErrorKind::Usage) without a DID or storage, and otherwise those
    /// of a read.
    pub async fn connect(options: ConnectOptions) -> Result<Self, Error> {
        let ConnectOptions { url, identity, token, login, notify } = options;
        let url = node_url(&url)?;
        let Some(pin) = url.pin() else {
            return Err(Error::usage(format!(
                "a page must name the node's DID; get it from the operator, and connect to \
                 cmtp://DID@{}",
                url.authority()
            )));
        };
        let home = Home::from_env().map_err(Error::usage)?;
        let identity = Arc::new(identity);
        let logs = Arc::new(KnownLogs::in_home(&home, Arc::clone(&identity)).notifying(notify));
        let sessions = Arc::new(Sessions::in_home(&home, Arc::clone(&identity)));
        // The idle timeout stays long: timers run late in a page, and a WebSocket reports its end.
        let config = ClientConfig {
            token,
            body_max: limits::BODY_CEILING,
            answer_max: 2 * limits::BODY_CEILING,
            logs: Arc::clone(&logs),
            sessions: Arc::clone(&sessions),
            fleets: Arc::new(KnownFleets::in_home(&home)),
            // [SES-19] The option is the approval of logins.
            login: login.then(Login::default),
            ..ClientConfig::new(identity)
        };
        let client = Client::new(config).map_err(|it| Error::usage(format!("token: {it}")))?;
        let client = Arc::new(client);
        let channel = Channel::new(Arc::clone(&client), url.host, url.port, pin.into());
        channel.connect().await.map_err(|it| Error::of_channel(&ChannelError::from(it), false))?;
        Self::over(channel, &logs, Local { home, client, sessions }).await
    }

    /// Sets the stored checkpoints of the node with this DID aside, so that the next connection accepts its log.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`](crate::ErrorKind::Usage) for an invalid DID, or without storage.
    pub fn accept_log(did: &str) -> Result<(), Error> {
        let node: PublicKey = did.parse().map_err(Error::usage)?;
        let home = Home::from_env().map_err(Error::usage)?;
        KnownLogs::accept(&home, &node).map(drop).map_err(Error::usage)
    }
}

impl Transport {
    pub(crate) const fn channel(&self) -> Result<&Channel, Error> {
        Ok(&self.0)
    }
}

impl Local {
    pub(crate) fn did(&self) -> Option<PublicKey> {
        Some(self.client.identity().did())
    }

    pub(crate) fn login_rejection(&self) -> Option<(Status, String)> {
        self.sessions.login_rejection()
    }

    /// Only APIs store proofs, and a page has none.
    pub(crate) async fn store_proofs(&self) {}

    pub(crate) async fn disconnect(&self) {
        self.client.close().await;
    }
}

impl From<Channel> for Transport {
    fn from(channel: Channel) -> Self {
        Self(channel)
    }
}

impl Methods for Contracts {
    fn invoke(&self, _method: &str, _: &mut Arguments) -> Result<Invoked, Error> {
        Err(Error::usage("contracts are not available in a browser; use them from Node.js"))
    }
}

/// Runs a method of a node that depends on the platform.
pub(crate) fn invoke(_: &Node, method: &str, _: &mut Arguments) -> Result<Invoked, Error> {
    match method {
        "contracts" => Ok(Invoked::value(Handle::new(Contracts))),
        _ => Err(unknown(method)),
    }
}

pub(crate) const LOGIN_ADVICE: &str = "to open a session, connect with the option `login`";
