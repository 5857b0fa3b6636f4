//! Calls by URL, with the identity and sessions of a home directory.

mod first_use;

use std::collections::HashMap;
use std::env;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::text::TextError;
use cmtp_codec::fleet::Pin;
use cmtp_codec::{FqmnError, PublicKey};
use cmtp_spec::{Status, limits};

use crate::api::peers::PeerLookupError;
use crate::connection::channel::{Channel, ChannelError};
use crate::connection::client::{Client, ClientConfig};
use crate::home::{Home, HomeError};
use crate::identity::Identity;
use crate::identity::keyring::{Keyring, KeyringError, Passphrase};
use crate::identity::token::{Token, TokenError};
use crate::message::progress::WriteObserver;
use crate::message::request::Request;
use crate::message::response::Answer;
use crate::message::target::{CallTarget, CallTargetError};
use crate::session::{Login, Sessions};
use crate::trust::known_fleets::KnownFleets;
use crate::trust::known_logs::KnownLogs;
use crate::trust::known_nodes::KnownNodesError;
use crate::trust::known_peers::KnownPeers;
use crate::url::peer::{PeerRef, PeerRefError};
use crate::url::{NodeUrl, UrlError};

/// A client that calls nodes by URL, like `cmtp call`.
///
/// It uses the stored persona, sessions and known nodes. Create one with [`Client::from_home`].
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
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
    /// `false` only with [`CallerOptions::allows_anonymous`], in which case `home` is a placeholder.
    has_home: bool,
    is_anonymous: bool,
    config: ClientConfig,
    token_file: Option<PathBuf>,
    client: Arc<Client>,
    confirm_node: Option<ConfirmNode>,
    notify: Option<fn(&str)>,
    inform: Option<fn(&str)>,
    /// One channel per node, keyed by the URL without its target.
    channels: Mutex<HashMap<String, Channel>>,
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
    /// Loads a persona from a home directory, and may ask for its passphrase. Default: the
    /// passphrase is in `CMTP_PASSPHRASE`.
    pub load_identity: Option<LoadIdentity>,
    /// Whether to use an ephemeral identity if none is stored, and to work without a home directory.
    pub allows_anonymous: bool,
    /// Whether to act as if no identity were stored.
    pub ignores_identity: bool,
    /// Asks the user whether to trust an unknown node. Default: it is not trusted.
    pub confirm_node: Option<ConfirmNode>,
    /// Shows a notice, such as that a node was restored. Default: it is logged with `tracing`.
    pub notify: Option<fn(&str)>,
    /// Shows routine information, such as that a node was pinned. Default: it is logged with `tracing`.
    pub inform: Option<fn(&str)>,
    /// Follows the progress of each write.
    pub write_observer: Option<WriteObserver>,
}

/// Loads the named or the default persona, or returns `None` if the home directory has no identity.
pub type LoadIdentity =
    fn(&Home, Option<&str>) -> Result<Option<Identity>, Box<dyn Error + Send + Sync>>;

/// Returns whether to trust the node with this address and root key, or `None` if nobody can be asked.
pub type ConfirmNode = fn(&str, &PublicKey) -> Option<bool>;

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
            fleets: Arc::new(KnownFleets::in_home(&home)),
            ..ClientConfig::for_any_node(identity)
        };
        Ok(Caller {
            home,
            has_home: true,
            is_anonymous: false,
            client: Arc::new(Self::new(config.clone())?),
            config,
            token_file: None,
            confirm_node: None,
            notify: None,
            inform: None,
            channels: Mutex::default(),
        })
    }
}

impl ClientConfig {
    /// Returns the defaults, with limits for any body that a node's operator can allow.
    fn for_any_node(identity: Arc<Identity>) -> Self {
        Self {
            body_max: limits::BODY_CEILING,
            answer_max: 2 * limits::BODY_CEILING,
            ..Self::new(identity)
        }
    }
}

impl Caller {
    /// Like [`Client::from_home`], with options.
    ///
    /// # Errors
    /// [`FromHomeError`] if the home directory, the identity or the token can't be loaded.
    pub fn new(options: CallerOptions) -> Result<Self, FromHomeError> {
        let home = match options.home.clone().map_or_else(Home::from_env, Ok) {
            Err(HomeError::Nowhere) if options.allows_anonymous => None,
            home => Some(home?),
        };
        let account = if options.ignores_identity { None } else { Keyring::service_account()? };
        let stored = match (&account, &home) {
            _ if options.ignores_identity => None,
            (Some(account), _) => Some(account.identity(options.persona.as_deref())?),
            (None, Some(home)) => load_identity(home, &options)?,
            (None, None) => None,
        };
        let is_anonymous = stored.is_none();
        let identity = Arc::new(match stored {
            Some(identity) => identity,
            None if options.allows_anonymous => {
                let mut identity =
                    Identity::ephemeral().map_err(|it| FromHomeError::Identity(it.into()))?;
                identity.is_temporary = true;
                identity
            }
            None => return Err(FromHomeError::NoIdentity),
        });
        let CallerOptions {
            token,
            login,
            idle_timeout,
            confirm_node,
            notify,
            inform,
            write_observer,
            ..
        } = options;
        let given = token.or_else(|| env::var("CMTP_TOKEN").ok()).filter(|it| !it.is_empty());
        let token = given.as_deref().map(Token::given).transpose()?;
        if let Some(notify) = notify
            && is_anonymous
            && token.is_some()
        {
            notify("no identity, so the token can't be used; create one: cmtp id new");
        }
        // An ephemeral identity has no token and can't resume a session, so nothing is stored.
        let store = if is_anonymous { None } else { home.as_ref() };
        let sessions = match (store, &account) {
            _ if is_anonymous => Sessions::default(),
            (Some(home), None) => Sessions::in_home(home, Arc::clone(&identity)),
            _ => Sessions::of_service_account(store, Arc::clone(&identity)),
        };
        let logs =
            store.map(|home| KnownLogs::in_home(home, Arc::clone(&identity))).unwrap_or_default();
        let recovery = identity.recovery();
        let logs = match notify {
            Some(notify) => logs.notifying(notify),
            None => logs,
        };
        let defaults = ClientConfig::for_any_node(identity);
        let config = ClientConfig {
            token: if is_anonymous { None } else { token },
            logs: Arc::new(logs),
            sessions: Arc::new(sessions),
            // [SES-19] Setting CMTP_IDENTITY is the user's approval of logins.
            login: (login || account.is_some()).then(|| Login { recovery, ..Login::default() }),
            idle_timeout: idle_timeout.unwrap_or(defaults.idle_timeout),
            fleets: Arc::new(home.as_ref().map(KnownFleets::in_home).unwrap_or_default()),
            ..defaults
        };
        let token_file = match given {
            Some(given) if !is_anonymous => given.strip_prefix('@').map(PathBuf::from),
            _ => None,
        };
        Ok(Self {
            has_home: home.is_some(),
            home: home.unwrap_or_else(|| Home::new(PathBuf::new())),
            is_anonymous,
            client: client(&config, token_file.as_deref(), write_observer)?,
            config,
            token_file,
            confirm_node,
            notify,
            inform,
            channels: Mutex::default(),
        })
    }

    /// Returns a caller with the same identity, sessions and known nodes, but its own connections.
    /// `idle_timeout` replaces [`CallerOptions::idle_timeout`].
    ///
    /// # Errors
    /// None at present, because the token was checked before.
    pub fn reopen(&self, idle_timeout: Option<Duration>) -> Result<Self, TokenError> {
        let idle_timeout = idle_timeout.unwrap_or(self.config.idle_timeout);
        let config = ClientConfig { idle_timeout, ..self.config.clone() };
        Ok(Self {
            home: self.home.clone(),
            client: client(&config, self.token_file.as_deref(), self.client.write_observer)?,
            config,
            token_file: self.token_file.clone(),
            channels: Mutex::default(),
            ..*self
        })
    }

    /// Returns the home directory. With [`CallerOptions::allows_anonymous`], use
    /// [`Caller::storage`] instead.
    pub const fn home(&self) -> &Home {
        &self.home
    }

    /// Returns the home directory, if there is one.
    pub const fn storage(&self) -> Option<&Home> {
        if self.has_home { Some(&self.home) } else { None }
    }

    /// Returns whether the identity is ephemeral.
    pub const fn is_anonymous(&self) -> bool {
        self.is_anonymous
    }

    /// Returns the token that replaces sessions, if one was given. A token file is read again.
    pub fn token(&self) -> Option<String> {
        // Reading a pipe again could block.
        let file = self.token_file.as_ref().filter(|path| path.is_file());
        let newest = file.and_then(|path| Token::given(&format!("@{}", path.display())).ok());
        newest.or_else(|| self.config.token.clone())
    }

    /// Returns this identity's sessions.
    pub fn sessions(&self) -> &Sessions {
        &self.config.sessions
    }

    /// Returns the checkpoints with which the nodes' logs are compared.
    pub fn logs(&self) -> &KnownLogs {
        &self.config.logs
    }

    /// Returns the caller's identity.
    pub fn identity(&self) -> &Identity {
        self.client.identity()
    }

    /// Calls the target of `url` and returns the verified response.
    ///
    /// An empty `body` sends no body. An API with a path, such as `shop/create`, gets a POST if there
    /// is a body, and otherwise a GET. State rejects a write without a body; remove a value with
    /// [`State`](crate::State). Calls to the same node share a connection.
    ///
    /// A target that starts with `@peer/` is forwarded to that peer of the node. Its key is
    /// [pinned on first use](KnownPeers::resolve).
    ///
    /// The node must match the DID or the fleet in the URL, or else the one known at this address. An unknown
    /// node is accepted only on a loopback address, where it is then remembered, or if a
    /// certificate authority attests it.
    ///
    /// # Errors
    /// [`CallUrlError`].
    pub async fn call(&self, url: &str, body: impl Into<Bytes>) -> Result<Answer, CallUrlError> {
        let url: NodeUrl = url.parse()?;
        let body: Bytes = body.into();
        let (peer, target) = PeerRef::split(&url.path)?;
        let target = CallTarget::parse(target, None, !body.is_empty())?;
        let guard = target.removal_guard();
        let request = guard.into_iter().fold(target.into_request(), Request::field);
        let request = if body.is_empty() { request } else { request.body(body) };
        let mut channel = self.channel(&url).await?;
        if let Some(peer) = peer {
            let known = self.storage().map(KnownPeers::in_home).unwrap_or_default();
            let key = known.resolve(&channel, &peer, |message| self.inform(message)).await?;
            channel = channel.forwarding_to(key);
        }
        Ok(channel.call(request).await?)
    }

    /// Closes all connections and waits until the close frames are sent. Call this before exiting.
    pub async fn close(&self) {
        let channels = self.channels.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for channel in channels.values() {
            channel.store_first_checkpoint().await;
        }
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
        let key = NodeUrl { path: String::new(), ..url.clone() }.to_string();
        let channels = || self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels().get(&key) {
            return Ok(channel.clone());
        }
        let channel = self.connect(url, None).await?;
        Ok(channels().entry(key).or_insert(channel).clone())
    }

    fn inform(&self, message: &str) {
        self.inform.unwrap_or(|message| tracing::info!("{message}"))(message);
    }

    fn warn(&self, message: &str) {
        self.notify.unwrap_or(|message| tracing::warn!("{message}"))(message);
    }
}

fn load_identity(home: &Home, options: &CallerOptions) -> Result<Option<Identity>, FromHomeError> {
    let persona = options.persona.as_deref();
    match options.load_identity {
        Some(load) => load(home, persona).map_err(FromHomeError::Identity),
        None => Ok(Keyring::load(home, Passphrase::from_env)?
            .map(|it| it.identity(persona))
            .transpose()?),
    }
}

fn client(
    config: &ClientConfig,
    token_file: Option<&Path>,
    write_observer: Option<WriteObserver>,
) -> Result<Arc<Client>, TokenError> {
    let mut client = Client::new(config.clone())?;
    client.write_observer = write_observer;
    if let Some(file) = token_file {
        client = client.with_token_file(file);
    }
    Ok(Arc::new(client))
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
    /// [`CallerOptions::load_identity`] failed.
    #[error(transparent)]
    Identity(Box<dyn Error + Send + Sync>),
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
    /// The URL's path or query is invalid.
    #[error("invalid target in the URL: {0}")]
    Path(#[source] CallTargetError),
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
    /// The node is in a fleet that is unknown. The request was not sent.
    #[error(
        "unknown fleet at {place}; if its operator confirms that its ID is {fleet}, pin it in the URL: cmtp://{fleet}@{place}/…"
    )]
    UnknownFleet {
        /// The fleet's `host:port`.
        place: String,
        /// The fleet whose certificate the node presented.
        fleet: Pin,
    },
    /// The user did not trust the node at this `host:port`. The request was not sent.
    #[error("the node at {0} is not trusted")]
    Declined(String),
    /// The node can't be remembered, because the home directory is read-only.
    #[error("{source}; pin the node in the URL, so that it need not be recorded: cmtp://{node}@…")]
    ReadOnly {
        /// The error from the known nodes.
        source: KnownNodesError,
        /// The DID that the node presented.
        node: PublicKey,
    },
    /// The call produced no verified response.
    #[error(transparent)]
    Channel(#[from] ChannelError),
}

impl From<CallTargetError> for CallUrlError {
    fn from(error: CallTargetError) -> Self {
        match error {
            CallTargetError::Fqmn(error) => Self::Target(error),
            error => Self::Path(error),
        }
    }
}
