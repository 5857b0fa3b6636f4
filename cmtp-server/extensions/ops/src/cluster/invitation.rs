//! Invitations, with which a new machine joins a cluster.

use std::io;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use cmtp_base::entropy;
use cmtp_server_store::cluster::{MemberId, Origin, Peer};
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use crate::cluster::error::ClusterError;

/// An invitation. It is worth all of the node's online keys and data.
#[derive(Serialize, Deserialize)]
pub(super) struct Invitation {
    /// The address and the member key of the leader that issued it.
    address: String,
    key: String,
    secret: String,
}

/// The request to join.
#[derive(Serialize, Deserialize)]
pub(super) struct JoinRequest {
    pub(super) address: String,
    /// The HMAC of the connection's exporter under the invitation's secret.
    pub(super) proof: Vec<u8>,
    /// The highest format level that the joiner supports.
    pub(super) level: u32,
}

/// The response to a [`JoinRequest`].
#[derive(Serialize, Deserialize)]
pub(super) struct Welcome {
    pub(super) id: MemberId,
    pub(super) origin: Origin,
    /// The content of the online keys file.
    pub(super) keys: String,
}

/// The open invitations of one epoch. They exist only in the leader's memory.
#[derive(Default)]
pub(super) struct Invitations(Vec<(hmac::Key, Instant)>);

impl Invitation {
    pub(super) fn parse(text: &str) -> Result<Self, ClusterError> {
        let encoded = cmtp_base::text::value(text).strip_prefix(PREFIX);
        let json = encoded.and_then(|encoded| BASE64URL_NOPAD.decode(encoded.as_bytes()).ok());
        json.and_then(|json| serde_json::from_slice(&json).ok()).ok_or(ClusterError::Invitation)
    }

    pub(super) fn leader(&self) -> Peer {
        Peer { id: 0, address: self.address.clone(), key: self.key.clone() }
    }

    /// [CLU-19] Proves the secret on the connection that has `exporter`.
    pub(super) fn prove(&self, exporter: &[u8]) -> Vec<u8> {
        hmac::sign(&self.hmac_key(), exporter).as_ref().to_vec()
    }

    fn hmac_key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes())
    }
}

impl Invitations {
    /// Creates an invitation to `leader`, and returns its text.
    pub(super) fn issue(&mut self, Peer { address, key, .. }: Peer) -> io::Result<String> {
        let mut secret = [0; 32];
        entropy::fill(&mut secret).map_err(io::Error::other)?;
        let invitation = Invitation { address, key, secret: BASE64URL_NOPAD.encode(&secret) };
        self.drop_expired();
        self.0.push((invitation.hmac_key(), Instant::now()));
        Ok(format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&serde_json::to_vec(&invitation)?)))
    }

    /// Uses up the invitation that `proof` belongs to. Returns whether there was one.
    pub(super) fn redeem(&mut self, exporter: &[u8], proof: &[u8]) -> bool {
        self.drop_expired();
        let found = self.0.iter().position(|(key, _)| hmac::verify(key, exporter, proof).is_ok());
        found.map(|place| self.0.swap_remove(place)).is_some()
    }

    fn drop_expired(&mut self) {
        self.0.retain(|(_, issued)| issued.elapsed() < LIFETIME);
    }
}

const PREFIX: &str = "cmtp-invitation-";
const LIFETIME: Duration = Duration::from_secs(600);
