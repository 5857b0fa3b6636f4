//! `cmtp verify --peer`: checks the peer's part of a forwarded exchange.

use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use cmtp_client::audit::read_key_list;
use cmtp_codec::{KeyList, PublicKey, Replay, Verified};
use cmtp_view::{Attestation, PeerEvidence};
use serde_json::{Value, json};

use crate::commands::verify::known_keys;
use crate::did_web;

/// The options that describe the expected peer.
#[derive(Args)]
pub(super) struct ExpectedPeer {
    /// DID of the peer that must have served a forwarded request; exits 5 without its valid seal.
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin)]
    pub(super) peer: Option<PublicKey>,
    /// The peer's latest key list [default: the last one that the peer sent you, if you have
    /// called it]
    #[arg(long, value_name = "FILE", requires = "peer")]
    peer_key_list: Option<PathBuf>,
}

impl ExpectedPeer {
    /// Reads `--peer-key-list`.
    pub(super) fn key_list(&self) -> anyhow::Result<Option<Verified<KeyList>>> {
        let Some(path) = &self.peer_key_list else { return Ok(None) };
        let list = read_key_list(path)?;
        ensure!(
            self.peer == Some(list.root),
            "--peer-key-list: {} is the key list of {}; pass that of the node in --peer",
            path.display(),
            list.root
        );
        Ok(Some(list))
    }

    /// Returns the reason that an authentic message does not prove a response of `--peer`.
    pub(super) fn missing(&self, attestation: Option<&Attestation<'_>>) -> Option<String> {
        Attestation::missing_peer(attestation, self.peer?)
    }
}

/// [RCP-17] Evaluates a forwarded message under `given` and under the peer's stored key list.
pub(crate) fn attestation<'a>(
    replay: &'a Replay,
    given: Option<&Verified<KeyList>>,
) -> Option<Attestation<'a>> {
    let attestation = Attestation::of(replay)?;
    let server = attestation.forwarding().server;
    let stored = server.and_then(|server| known_keys(&server));
    let lists = given.into_iter().chain(stored.as_deref()).filter(|it| Some(it.root) == server);
    Some(lists.fold(attestation, Attestation::under))
}

/// Like [`cmtp_client::json`], which knows only the key list in the message, but with the result of
/// [`attestation`].
pub(crate) fn json(replay: &Replay, attestation: Option<&Attestation<'_>>) -> Value {
    let mut view = cmtp_client::json(replay);
    if let Some(revoked) = attestation.filter(|it| it.evidence() == PeerEvidence::Revoked) {
        view["forwarding"]["evidence"] = json!(revoked.evidence().as_str());
        view["forwarding"]["vouched_by_peer"] = json!([]);
        for (number, layer) in view["layers"].as_array_mut().into_iter().flatten().enumerate() {
            layer["grade"] = json!(revoked.grade_label(number));
        }
    }
    view
}
