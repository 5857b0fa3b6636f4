//! The join secret, and the request and the response that prove it.

use std::io;

use aws_lc_rs::hmac;
use serde::{Deserialize, Serialize};

use crate::cluster::error::ClusterError;
use crate::cluster::invitation::Welcome;
use crate::cluster::member_config::MemberList;

/// The secret that the machines of one cluster share. It is worth all online keys and all data.
#[derive(Clone, Debug)]
pub struct JoinSecret(hmac::Key);

/// A request for the state of a listed machine, or to join through it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SecretRequest {
    pub(super) secret_proof: Vec<u8>,
    pub(super) join: Option<Applicant>,
}

/// A machine that asks to be added.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Applicant {
    pub(super) address: String,
    /// Its member key, as a DID. The request comes from another key, which stays a stranger's, so
    /// it can be repeated after a lost response.
    pub(super) key: String,
    /// The highest format level that it supports.
    pub(super) level: u32,
}

/// The response to a [`SecretRequest`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SecretResponse {
    pub(super) secret_proof: Vec<u8>,
    /// The responder's own address, and its list.
    pub(super) address: String,
    pub(super) members: Vec<String>,
    pub(super) state: MachineState,
}

/// The state of the machine that responds.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum MachineState {
    /// It is not a member yet.
    Waiting,
    /// It is a member of the node with this DID, and its leader has this address.
    Member { node: String, leader: Option<String> },
    /// It leads, and has added the applicant.
    Added(Welcome),
}

/// The direction of a proof. With one label for both, a stranger could send a proof back.
#[derive(Clone, Copy)]
pub(super) enum Direction {
    Request,
    Response,
}

impl JoinSecret {
    /// Parses a secret. A byte-order mark, and whitespace or quotes around it, are ignored.
    ///
    /// # Errors
    /// [`ClusterError::ShortSecret`] if it has fewer than 32 characters.
    pub fn new(text: &str) -> Result<Self, ClusterError> {
        let text = cmtp_base::text::value(text);
        // [CLU-40] Whoever receives a proof can test guesses offline.
        match text.chars().count() {
            length @ ..SECRET_MIN => Err(ClusterError::ShortSecret(length)),
            _ => Ok(Self(hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes()))),
        }
    }

    /// [CLU-40] Proves the secret on the connection that has `exporter`.
    pub(super) fn prove(&self, direction: Direction, exporter: &[u8]) -> Vec<u8> {
        hmac::sign(&self.0, &direction.message(exporter)).as_ref().to_vec()
    }

    pub(super) fn verify(
        &self,
        direction: Direction,
        exporter: &[u8],
        proof: &[u8],
    ) -> io::Result<()> {
        hmac::verify(&self.0, &direction.message(exporter), proof)
            .map_err(|_mismatch| io::Error::other(OTHER_SECRET))
    }
}

impl MemberList {
    /// [CLU-40] Verifies `request`, and only then evaluates `state` for the response.
    pub(super) async fn respond(
        &self,
        own_address: &str,
        exporter: &[u8],
        request: &SecretRequest,
        state: impl Future<Output = io::Result<MachineState>>,
    ) -> io::Result<SecretResponse> {
        self.secret.verify(Direction::Request, exporter, &request.secret_proof)?;
        Ok(SecretResponse {
            secret_proof: self.secret.prove(Direction::Response, exporter),
            address: own_address.to_owned(),
            members: self.addresses.clone(),
            state: state.await?,
        })
    }
}

impl Direction {
    fn message(self, exporter: &[u8]) -> Vec<u8> {
        let label: &[u8] = match self {
            Self::Request => b"cmtp/0 join request",
            Self::Response => b"cmtp/0 join response",
        };
        [label, exporter].concat()
    }
}

/// Minimum length in characters: 128 bits in hexadecimal.
pub(super) const SECRET_MIN: usize = 32;
const OTHER_SECRET: &str = "the join secrets differ; give every machine the same one";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_valid_for_one_secret_connection_and_direction() {
        // [CLU-40]
        let secret = JoinSecret::new(&"a".repeat(32)).unwrap();
        let other = JoinSecret::new(&"b".repeat(32)).unwrap();
        let proof = secret.prove(Direction::Request, &[1; 32]);
        assert!(secret.verify(Direction::Request, &[1; 32], &proof).is_ok());
        assert!(secret.verify(Direction::Response, &[1; 32], &proof).is_err());
        assert!(secret.verify(Direction::Request, &[2; 32], &proof).is_err());
        assert!(other.verify(Direction::Request, &[1; 32], &proof).is_err());
    }
}
