//! Calls by URL, with the identity and sessions of a home directory.

use std::collections::HashMap;
use std::env;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::text::TextError;
use cmtp_codec::{Fqmn, FqmnError, PublicKey};
use cmtp_spec::Status;

use crate::api::peers::PeerLookupError;
use crate::connection::channel::{Channel, ChannelError};
use crate::connection::client::{Client, ClientConfig};
use crate::home::{Home, HomeError};
use crate::identity::Identity;
use crate::identity::keyring::{Keyring, KeyringError, Passphrase};
use crate::identity::token::{Token, TokenError};
use crate::message::request::Request;
use crate::message::response::Answer;
use crate::session::{Login, Sessions};
use crate::trust::known_keys::KnownKeys;
use crate::trust::known_logs::KnownLogs;
use crate::trust::known_nodes::{KnownNodes, KnownNodesError};
use crate::trust::known_peers::KnownPeers;
use crate::trust::{Trust, TrustedBy};
use crate::url::peer::{PeerRef, PeerRefError};
use crate::url::{NodeUrl, UrlError};

/// A client that calls nodes by URL, like `cmtp call`.
///
/// It uses the stored persona, sessions and known nodes. Create one with [`Client::from_home`].
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = cmtp_client::Client::from_home()?;
/// let response = client.call("cmtp://127.0.0.1:4433/0xS:echo", "hi").await?;
/// println!("{}", response.status());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Caller {
    home: Home,
    client: Arc<Client>,
    logs: Arc<KnownLogs>,
    /// One channel per node, keyed by the URL's DID and address.
    channels: Mutex<HashMap<(Option<PublicKey>, String), Channel>>,
}

/// The differences from [`Client::from_home`], for [`Caller::new`].
#[derive(Default)]
#[non_exhaustive]
pub struct CallerOptions {
    /// The home directory. Default: [`Home::from_env`].
    pub home: Option<Home>,
    /// The persona's name. Default: the default persona.
    pub persona: Option<String>,
    /// A token, or `@` and the path of a file with one. Default: `CMTP_TOKEN`.
    pub token: Option<String>,
    /// Whether to open a session if a node requires one. Default: only with `CMTP_IDENTITY`.
    pub login: bool,
    /// A shorter [`ClientConfig::idle_timeout`].
    pub idle_timeout: Option<Duration>,
}

impl Client {
    /// Creates a [`Caller`] for the default persona of [`Home::from_env`].
    ///
    /// The caller sends the token in `CMTP_TOKEN` if that is set. Otherwise it uses the sessions
    /// that `cmtp login` opened. With `CMTP_IDENTITY`, it acts as that
    /// [service account](Keyring::service_account) and logs in automatically.
    ///
    /// # Errors
    /// [`FromHomeError`] if the home directory, the identity or the token can't be loaded.
    pub fn from_home() -> Result<Caller, FromHomeError> {
        Caller::new(CallerOptions::default())
    }

    /// Creates a [`Caller`] for an unattended program, which logs in by itself with `login`. Its
    /// session and the nodes that it knows are stored in `home`.
    ///
    /// # Errors
    /// None at present, because no token is given.
    pub fn for_service(
        home: Home,
        identity: Arc<Identity>,
        login: Login,
    ) -> Result<Caller, TokenError> {
        let config = ClientConfig {
            logs: Arc::new(KnownLogs::in_home(&home, Arc::clone(&identity))),
            sessions: Arc::new(Sessions::of_service_account(Some(&home), Arc::clone(&identity))),
            login: Some(login),
            ..ClientConfig::new(identity)
        };
        let logs = Arc::clone(&config.logs);
        Ok(Caller { home, client: Arc::new(Self::new(config)?), logs, channels: Mutex::default() })
    }
}

impl Caller {
    /// Like [`Client::from_home`], with options.
    ///
    /// # Errors
    /// [`FromHomeError`] if the home directory, the identity or the token can't be loaded.
    pub fn new(options: CallerOptions) -> Result<Self, FromHomeError> {
        let CallerOptions { home, persona, token, login, idle_timeout } = options;
        let home = home.map_or_else(Home::from_env, Ok)?;
        let account = Keyring::service_account()?;
        let is_account = account.is_some();
        let keyring = match account {
            Some(account) => account,
            None => Keyring::load(&home, Passphrase::from_env)?.ok_or(FromHomeError::NoIdentity)?,
        };
        let identity = Arc::new(keyring.identity(persona.as_deref())?);
        let sessions = match is_account {
            true => Sessions::of_service_account(Some(&home), Arc::clone(&identity)),
            false => Sessions::in_home(&home, Arc::clone(&identity)),
        };
        let token = token.or_else(|| env::var("CMTP_TOKEN").ok()).filter(|it| !it.is_empty());
        let (recovery, defaults) = (identity.recovery(), ClientConfig::new(Arc::clone(&identity)));
        let config = ClientConfig {
            token: token.as_deref().map(Token::given).transpose()?,
            logs: Arc::new(KnownLogs::in_home(&home, identity)),
            sessions: Arc::new(sessions),
            // [SES-19] Setting CMTP_IDENTITY is the user's approval of logins.
            login: (login || is_account).then(|| Login { recovery, ..Login::default() }),
            idle_timeout: idle_timeout.unwrap_or(defaults.idle_timeout),
            ..defaults
        };
        let logs = Arc::clone(&config.logs);
        let mut client = Client::new(config)?;
        if let Some(path) = token.as_deref().and_then(|token| token.strip_prefix('@')) {
            client = client.with_token_file(Path::new(path));
        }
        Ok(Self { home, client: Arc::new(client), logs, channels: Mutex::default() })
    }

    /// Returns the home directory.
    pub const fn home(&self) -> &Home {
        &self.home
    }

    /// Returns the checkpoints with which the nodes' logs are compared.
    pub fn logs(&self) -> &KnownLogs {
        &self.logs
    }

    /// Returns the caller's identity.
    pub fn identity(&self) -> &Identity {
        self.client.identity()
    }

    /// Calls the target of `url` and returns the verified response.
    ///
    /// An empty `body` sends no body. Calls to the same node share a connection.
    ///
    /// A target that starts with `@peer/` is forwarded to that peer of the node. Its key is
    /// [pinned on first use](KnownPeers::resolve).
    ///
    /// The node must match the DID in the URL, or else the node known at this address. An unknown
    /// node is accepted only on a loopback address, where it is then remembered, or if a
    /// certificate authority attests it.
    ///
    /// # Errors
    /// [`CallUrlError`].
    pub async fn call(&self, url: &str, body: impl Into<Bytes>) -> Result<Answer, CallUrlError> {
        let (url, body): (NodeUrl, Bytes) = (url.parse()?, body.into());
        let (peer, target) = PeerRef::split(&url.path)?;
        let request = Request::new(Fqmn::from_sugar(target)?);
        let request = if body.is_empty() { request } else { request.body(body) };
        let mut channel = self.channel(&url).await?;
        if let Some(peer) = peer {
            let known = KnownPeers::in_home(&self.home);
            let key = known.resolve(&channel, &peer, |message| tracing::info!("{message}")).await?;
            channel = channel.forwarding_to(key);
        }
        Ok(channel.call(request).await?)
    }

    /// Closes all connections and waits until the close frames are sent. Call this before exiting.
    pub async fn close(&self) {
        self.client.close().await;
    }

    /// Returns the status and message with which a node rejected the latest automatic login.
    pub fn login_rejection(&self) -> Option<(Status, String)> {
        self.client.sessions().login_rejection()
    }

    /// Returns the channel to the node of `url`, which is trusted as for [`Caller::call`].
    ///
    /// # Errors
    /// [`CallUrlError`] if the first connection fails.
    pub async fn channel(&self, url: &NodeUrl) -> Result<Channel, CallUrlError> {
        let key = (url.did, url.authority());
        let channels = || self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels().get(&key) {
            return Ok(channel.clone());
        }
        let mut known = KnownNodes::load(&self.home)?;
        let previous = known.lookup(&url.host, url.port);
        let trust = Trust::of(url.did, previous);
        let channel = Channel::new(Arc::clone(&self.client), &url.host, url.port, trust);
        let connection = channel.connect().await.map_err(ChannelError::from)?;
        let is_loopback = connection.remote_address().ip().is_loopback();
        if connection.trusted_by() == TrustedBy::FirstUse && !is_loopback {
            return Err(CallUrlError::Unknown { place: url.authority(), node: connection.node() });
        }
        let is_known = url.did.is_some() || previous.is_some();
        match known.remember(&url.host, url.port, &connection) {
            // The failure is harmless if the URL pins the node or the node was already known.
            Err(error) if is_known && error.is_retryable() => {
                tracing::warn!(%error, "failed to store the node in known_nodes");
            }
            remembered => remembered?,
        }
        if let Err(error) = KnownKeys::in_home(&self.home).keep(&connection.keys()) {
            tracing::warn!(%error, "failed to store the node's key list");
        }
        Ok(channels().entry(key).or_insert(channel).clone())
    }
}

/// An error from [`Client::from_home`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FromHomeError {
    /// The home directory can't be determined.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// The keyring can't be loaded.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// The home directory has no identity.
    #[error("no identity found; create one: cmtp id new")]
    NoIdentity,
    /// `CMTP_TOKEN` names a file that can't be read.
    #[error("CMTP_TOKEN: {0}")]
    TokenFile(#[from] TextError),
    /// `CMTP_TOKEN` is not a valid token.
    #[error("CMTP_TOKEN: {0}")]
    Token(#[from] TokenError),
}

/// An error from [`Caller::call`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallUrlError {
    /// The URL is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// The URL's target is invalid.
    #[error("invalid target in the URL: {0}")]
    Target(#[from] FqmnError),
    /// The URL's `@peer/` is invalid.
    #[error(transparent)]
    Peer(#[from] PeerRefError),
    /// The key of the URL's peer is unknown. The request was not sent.
    #[error(transparent)]
    PeerLookup(#[from] PeerLookupError),
    /// The known nodes can't be read or written.
    #[error(transparent)]
    Known(#[from] KnownNodesError),
    /// The node is unknown and could not be authenticated. The request was not sent.
    #[error(
        "unknown node at {place}; if its operator confirms that its DID is {node}, pin it in the URL: cmtp://{node}@{place}/…"
    )]
    Unknown {
        /// The node's `host:port`.
        place: String,
        /// The DID that the node presented.
        node: PublicKey,
    },
    /// The call produced no verified response.
    #[error(transparent)]
    Channel(#[from] ChannelError),
}
