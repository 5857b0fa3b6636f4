//! `cmtpd peer keys`, and the delivery of a new key list to peers.

use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use cmtp_client::text;
use cmtp_codec::{KeyList, Verified};
use cmtp_policy::Policies;
use cmtp_server::cluster;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_core::upstream::peer::{LinkStatus, PeerStatus};
use cmtp_server_node::peer_files::{read_peers, write_peer};
use cmtp_server_store::journal::is_in_use;
use data_encoding::BASE64;
use serde_json::json;

use crate::data::Data;
use crate::output::Output;
use crate::owner;
use crate::peer::apply::{self, LocalNode, POLL_INTERVAL};

/// Print this node's key list, or import a peer's.
///
/// Nodes exchange key lists whenever they connect. If a node has replaced a stolen key and can't reach
/// a peer, that peer still accepts the old key. Deliver the new list by hand then. The list is public,
/// and signed by the node's root key, so any channel will do.
///
///   cmtpd peer keys >shop.keylist    # at the shop, after `cmtpd keys rotate --now`
///   cmtpd peer keys shop.keylist     # at the bank
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Keys {
    /// File with a peer's key list [default: print this node's list]
    file: Option<PathBuf>,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Keys {
    pub(super) fn run(self) -> anyhow::Result<()> {
        if let Some(file) = &self.file {
            return self.import(file);
        }
        let keys = self.data.existing_keys()?;
        let (list, text) = (keys.list(), BASE64.encode(&keys.list().to_bytes()));
        let result = json!({ "did": list.root.to_string(), "number": list.number, "keys": text });
        self.output.print(&result, &text)
    }

    fn import(&self, file: &Path) -> anyhow::Result<()> {
        let list = read_list(file)?;
        let (node, did, number) =
            (LocalNode::open(&self.data)?, list.root.to_string(), list.number);
        let mut peer = read_peers(&node.data)?.find(&list.root).cloned().with_context(|| {
            format!("the list is from {did}, which is not a peer; see `cmtpd peer list`")
        })?;
        let active = node.status.iter().flat_map(|status| &status.peers).find(|it| it.did == did);
        let known = peer.key_list()?.map(|list| list.number).max(active.and_then(|it| it.key_list));
        let (name, known) = (peer.name.clone(), known.unwrap_or_default());
        // [MSH-3] A node MUST reject a key list with a lower number than the newest.
        ensure!(
            number >= known,
            "this is key list {number} of {name}, but the node already has list {known}; ask its operator for the current one"
        );
        // Root may have read a file through a link, and must copy nothing but policies.
        Policies::of(&peer.policy_files()?)?;
        peer.keys = Some(BASE64.encode(&list.to_bytes()));
        write_peer(&node.data, &peer)?;
        let effect = node.apply(&[])?;
        self.output.print(
            &json!({ "name": name, "did": did, "number": number, "applied": effect.is_applied() }),
            format_args!("imported key list {number} of {name}; {effect}"),
        )
    }
}

fn read_list(file: &Path) -> anyhow::Result<Verified<KeyList>> {
    // Mail programs wrap long lines.
    let file = text::path(file)?;
    let text: String =
        owner::as_operator(|| text::read(&file, FILE_MAX))?.split_whitespace().collect();
    let list = BASE64.decode(text.as_bytes()).ok().and_then(|it| KeyList::from_bytes(it).ok());
    list.and_then(|list| list.verify().ok()).with_context(|| {
        let file = file.display();
        format!("{file} is not a validly signed key list; expected the output of `cmtpd peer keys` at the peer")
    })
}

/// Waits briefly for the peers to receive key list `number`, and returns the names of those that may
/// not have it.
pub(crate) fn not_reached(data: &Path, number: u64) -> anyhow::Result<Vec<String>> {
    let stored = read_peers(data)?;
    let mut names: Vec<_> = stored.peers().iter().map(|peer| peer.name.clone()).collect();
    // A member may lack the files of its cluster's peers.
    if (names.is_empty() && !cluster::is_member(data)) || !is_in_use(&data.join(JOURNAL))? {
        return Ok(names);
    }
    let started = Instant::now();
    while started.elapsed() < DELIVERY_WAIT {
        // A query fails while the node switches keys.
        if let Ok(status) = apply::fetch(data) {
            let lacks = |peer: &PeerStatus| peer.announced_key_list < Some(number);
            let lacking: Vec<_> = status.peers.into_iter().filter(lacks).collect();
            names = lacking.iter().map(|peer| peer.name.clone()).collect();
            // Only a peer that this node calls can confirm the list.
            if lacking.iter().all(|peer| peer.link == LinkStatus::None) {
                break;
            }
        }
        sleep(POLL_INTERVAL);
    }
    Ok(names)
}

/// Far more than the longest list in base64.
const FILE_MAX: u64 = 1 << 20;
/// A node loads new keys within a second, and then needs one handshake for each peer.
const DELIVERY_WAIT: Duration = Duration::from_secs(5);
