//! `cmtp verify --peer`: checks the peer's part of a forwarded exchange.

use std::path::PathBuf;

use anyhow::ensure;
use clap::Args;
use cmtp_client::audit::read_key_list;
use cmtp_codec::{KeyList, PublicKey, Verified};

use crate::did_web;

/// The options that describe the expected peer.
#[derive(Args)]
pub(super) struct ExpectedPeer {
    /// DID of the peer that must have served a forwarded request; exits 5 without its valid seal.
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin)]
    pub(super) peer: Option<PublicKey>,
    /// A key list of the peer. It applies in addition to the lists that the peer sent you.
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
}
