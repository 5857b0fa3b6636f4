//! One call in one line, as the person whose things a home keeps.

use std::collections::HashMap;
use std::env;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use cmtp_base::text::TextError;
use cmtp_codec::{Fqmn, FqmnError, PublicKey};

use crate::connection::channel::{Channel, ChannelError};
use crate::connection::client::{Client, ClientConfig};
use crate::home::{Home, HomeError};
use crate::identity::Identity;
use crate::identity::keyring::KeyringError;
use crate::identity::token::{Token, TokenError};
use crate::message::answer::Answer;
use crate::message::request::Request;
use crate::session::Sessions;
use crate::trust::known_keys::KnownKeys;
use crate::trust::known_logs::KnownLogs;
use crate::trust::known_nodes::{KnownNodes, KnownNodesError};
use crate::trust::{Trust, TrustedBy};
use crate::url::{NodeUrl, UrlError};

/// Calls nodes by URL, as `cmtp call` does: as a persona that is kept, with its sessions, and with the nodes that are known.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let answer = cmtp_client::Client::from_home()?.call("cmtp://127.0.0.1:4433/0xS:echo", "hi").await?;
/// println!("{}", answer.status());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Caller {
    home: Home,
    client: Arc<Client>,
    /// One for each node that was called, by the DID that was named and its address.
    channels: Mutex<HashMap<(Option<PublicKey>, String), Channel>>,
}

impl Client {
    /// The default persona of [`Home::from_env`], with the token in `CMTP_TOKEN`, or the sessions that `cmtp login` opened.
    ///
    /// # Errors
    /// [`FromHomeError`] says what is missing, and what makes it.
    pub fn from_home() -> Result<Caller, FromHomeError> {
        let home = Home::from_env()?;
        let identity = Arc::new(Identity::load(&home)?.ok_or(FromHomeError::NoIdentity)?);
        let token = env::var("CMTP_TOKEN").ok().filter(|token| !token.is_empty());
        let config = ClientConfig {
            token: token.as_deref().map(Token::given).transpose()?,
            logs: Arc::new(KnownLogs::in_home(&home, Arc::clone(&identity))),
            sessions: Arc::new(Sessions::in_home(&home, Arc::clone(&identity))),
            ..ClientConfig::new(identity)
        };
        let client = Arc::new(Self::new(config)?);
        Ok(Caller { home, client, channels: Mutex::default() })
    }
}

impl Caller {
    /// Calls what a URL names, and gives the verified answer; an empty body is none. Later calls to the node share a connection.
    ///
    /// The node is the one whose DID stands in the URL, or that answered at this address before. One that is new is taken, and
    /// remembered, on this machine or where authorities vouch for it.
    ///
    /// # Errors
    /// [`CallUrlError`].
    pub async fn call(&self, url: &str, body: impl Into<Bytes>) -> Result<Answer, CallUrlError> {
        let (url, body): (NodeUrl, Bytes) = (url.parse()?, body.into());
        let request = Request::new(Fqmn::from_sugar(&url.path)?);
        let request = if body.is_empty() { request } else { request.body(body) };
        Ok(self.channel(&url).await?.call(request).await?)
    }

    /// Ends all connections, and waits until their nodes were told: call it before the process ends.
    pub async fn close(&self) {
        self.client.close().await;
    }

    async fn channel(&self, url: &NodeUrl) -> Result<Channel, CallUrlError> {
        let key = (url.did, url.authority());
        let channels = || self.channels.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(channel) = channels().get(&key) {
            return Ok(channel.clone());
        }
        let mut known = KnownNodes::load(&self.home)?;
        let before = known.lookup(&url.host, url.port);
        let trust = Trust::of(url.did, before);
        let channel = Channel::new(Arc::clone(&self.client), &url.host, url.port, trust);
        let connection = channel.connect().await.map_err(ChannelError::from)?;
        let is_loopback = connection.remote_address().ip().is_loopback();
        if connection.trusted_by() == TrustedBy::FirstUse && !is_loopback {
            return Err(CallUrlError::Unknown { place: url.authority(), node: connection.node() });
        }
        let is_known = url.did.is_some() || before.is_some();
        match known.remember(&url.host, url.port, &connection) {
            // Who names the node, or knew it before, needs no note.
            Err(error) if is_known && error.is_retryable() => {
                tracing::warn!(%error, "the node is not noted");
            }
            remembered => remembered?,
        }
        if let Err(error) = KnownKeys::in_home(&self.home).keep(&connection.keys()) {
            tracing::warn!(%error, "the node's key list can't be kept");
        }
        Ok(channels().entry(key).or_insert(channel).clone())
    }
}

/// Why nobody can call from a home.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FromHomeError {
    /// There is none.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// Its personas can't be read.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// It has no persona.
    #[error("no identity yet; make one: cmtp id new")]
    NoIdentity,
    /// `CMTP_TOKEN` names a file that can't be read.
    #[error("CMTP_TOKEN: {0}")]
    TokenFile(#[from] TextError),
    /// `CMTP_TOKEN` holds something else.
    #[error("CMTP_TOKEN: {0}")]
    Token(#[from] TokenError),
}

/// Why a URL was not called, or has no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallUrlError {
    /// The URL.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// The target in it.
    #[error("the URL's target: {0}")]
    Target(#[from] FqmnError),
    /// The nodes that are known can't be read or written.
    #[error(transparent)]
    Known(#[from] KnownNodesError),
    /// Nothing says that this is the node that was meant; it was not called.
    #[error(
        "nothing vouches for the node at {place}; if its operator says that {node} is its DID, put it before the host: cmtp://{node}@{place}/…"
    )]
    Unknown {
        /// Where.
        place: String,
        /// Who it says it is.
        node: PublicKey,
    },
    /// No connection, no answer, or none that verifies.
    #[error(transparent)]
    Channel(#[from] ChannelError),
}
