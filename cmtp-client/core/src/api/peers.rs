//! Looks up the peers of a node by name. See `cmtp-spec/spec/34-mesh.md`.

use cmtp_codec::PublicKey;
use cmtp_codec::display::printable;
use serde_json::Value;

use crate::connection::channel::{Channel, ChannelError};
use crate::message::response::Answer;
use crate::session::targets_request;
use crate::trust::known_peers::{KnownPeers, KnownPeersError};
use crate::url::peer::PeerRef;

/// A peer that a node lets the caller call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedPeer {
    /// The node's name for the peer.
    pub name: String,
    /// The peer's root key.
    pub did: PublicKey,
}

impl ListedPeer {
    /// Returns the valid peers in a response to [`Connection::targets`](crate::Connection::targets).
    pub fn all_in(response: &Answer) -> Vec<Self> {
        let body = serde_json::from_slice::<Value>(&response.body().unwrap_or_default());
        let read = |peer: &Value| match peer["name"].as_str()?.parse().ok()? {
            PeerRef::Name(name) => Some(Self { name, did: peer["did"].as_str()?.parse().ok()? }),
            PeerRef::Key(_) => None,
        };
        let body = body.unwrap_or_default();
        body["peers"].as_array().into_iter().flatten().filter_map(read).collect()
    }
}

impl KnownPeers {
    /// Returns the key of a peer of the node at `channel`.
    ///
    /// The node is asked only for a name that is not pinned yet. Its key is then pinned, and
    /// `notify` gets a message that the user should see.
    ///
    /// ```no_run
    /// # use cmtp_client_core as cmtp_client;
    /// # async fn example(channel: cmtp_client::Channel, home: cmtp_client::Home) -> Result<(), Box<dyn std::error::Error>> {
    /// use cmtp_client::{KnownPeers, State};
    ///
    /// let (peers, name) = (KnownPeers::in_home(&home), "bank".parse()?);
    /// let bank = peers.resolve(&channel, &name, |message| eprintln!("{message}")).await?;
    /// let rate = State::new(channel.forwarding_to(bank)).get("rates:eur").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`PeerLookupError`].
    pub async fn resolve(
        &self,
        channel: &Channel,
        peer: &PeerRef,
        notify: impl FnOnce(&str),
    ) -> Result<PublicKey, PeerLookupError> {
        let name = match peer {
            PeerRef::Name(name) => name,
            PeerRef::Key(key) => return Ok(*key),
        };
        let node = match channel.node().await {
            Some(node) => node,
            None => channel.connect().await.map_err(ChannelError::from)?.node(),
        };
        if let Some(key) = self.lookup(&node, name)? {
            return Ok(key);
        }
        let request = targets_request().map_err(ChannelError::from)?;
        // Boxed, because the future is large and rarely needed.
        let response = Box::pin(channel.direct().call(request)).await?;
        if !response.is_success() {
            return Err(PeerLookupError::Rejected(Box::new(response)));
        }
        let listed = ListedPeer::all_in(&response);
        let Some(found) = listed.iter().find(|peer| peer.name == *name) else {
            let offered = listed.into_iter().map(|peer| peer.name).collect();
            return Err(PeerLookupError::NotListed { name: name.clone(), offered });
        };
        let key = self.pin(&node, name, found.did)?;
        notify(&match self.path() {
            Some(path) => {
                let path = printable(&path.display().to_string());
                format!("pinned the peer {name} as {key}; to replace it, remove its line in {path}")
            }
            None => format!("the peer {name} is {key}"),
        });
        Ok(key)
    }
}

/// An error from [`KnownPeers::resolve`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PeerLookupError {
    /// The known peers can't be read or written.
    #[error(transparent)]
    Known(#[from] KnownPeersError),
    /// The node is unreachable, or its response failed verification.
    #[error("can't list the node's peers: {0}")]
    Channel(#[from] ChannelError),
    /// The node rejected the request for its peers.
    #[error("the node does not list its peers: {}", printable(.0.detail().unwrap_or_default()))]
    Rejected(Box<Answer>),
    /// The node has no such peer, or the caller may not call it.
    #[error(
        "the node offers you no peer {name}{}; its operator must add the peer, with you or your \
         group among its callers (cmtpd peer add {name} URL --callers GROUP)",
        if offered.is_empty() { String::new() } else { format!(", only {}", offered.join(", ")) }
    )]
    NotListed {
        /// The requested peer.
        name: String,
        /// The peers that the caller may call.
        offered: Vec<String>,
    },
}
