//! `cmtpd peer`.

mod add;
mod advice;
pub(crate) mod apply;
pub(crate) mod keys;
pub(crate) mod list;
pub(crate) mod policies;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use cmtp_client::text;
use cmtp_codec::mesh::{PeerError, PeerList, PeerSettings};
use cmtp_server_core::upstream::peer::LinkStatus;
use cmtp_server_core::upstream::peer::logs::accept_peer_log;
use cmtp_server_node::peer_files::{PEERS, read_peers, remove_peer};
use serde_json::json;

use crate::data::Data;
use crate::output::Output;
use crate::owner;
use crate::peer::apply::LocalNode;

/// Manage peers: other organizations' nodes that this node calls, or is called by.
///
/// A caller with a session at one node calls a service at its peer, and gets a response that both
/// nodes have signed. Each operator adds the other node by the DID that `cmtpd did` prints:
///
///   cmtpd peer add bank cmtp://did:key:z6MkB…@bank.example --callers buyers    # at the shop
///   cmtpd peer add shop did:key:z6MkA… --write 'pay/**'                        # at the bank
///   cmtp call shop.example/@bank/pay/v1/payments -d 7 --save paid.cmtp         # a buyer
///
/// The settings are files in DATA/peers. A running node applies a change before the command returns.
/// In a cluster, follow a change with `cmtpd cluster apply`.
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Peer {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Add(Box<add::Add>),
    Set(Box<add::Set>),
    List(list::List),
    Remove(Remove),
    Keys(keys::Keys),
    Accept(Accept),
}

/// Remove a peer, with its policies.
///
/// The node rejects new calls to and from the peer, and ends their streams. For another hour, the
/// peer can fetch the outcomes of its earlier writes. This node's open writes to the peer end with
/// an unknown outcome, so check `cmtpd peer list` first.
///
///   cmtpd peer remove shop
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct Remove {
    /// Name of the peer.
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

/// Accept a peer's log after a fork, and resume forwarding.
///
/// The node stops calling a peer whose log contradicts a checkpoint that the peer signed earlier.
/// That peer has lost or rewritten entries, so get an explanation from its operator first.
///
///   cmtpd peer accept bank
#[derive(Args)]
#[command(verbatim_doc_comment)]
struct Accept {
    /// Name of the peer.
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Peer {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Add(add) => add.run(),
            Command::Set(set) => set.run(),
            Command::List(list) => list.run(),
            Command::Remove(remove) => remove.run(),
            Command::Keys(keys) => keys.run(),
            Command::Accept(accept) => accept.run(),
        }
    }
}

impl Remove {
    fn run(self) -> anyhow::Result<()> {
        let (node, name) = (LocalNode::open(&self.data)?, &self.name);
        // The settings are not parsed, so that a peer with invalid files can be removed.
        ensure!(node.data.join(PEERS).join(name).is_dir(), "{}", no_such_peer(name));
        owner::in_policy_folder(&node.config, || {
            policies::remove_callers_file(&node.config.policy_folder(), name)
        })?;
        remove_peer(&node.data, name)?;
        let effect = node.apply(&[name])?;
        self.output.print(
            &json!({ "name": name, "applied": effect.is_applied() }),
            format_args!("removed {name}; {effect}"),
        )
    }
}

impl Accept {
    fn run(self) -> anyhow::Result<()> {
        let node = LocalNode::open(&self.data)?;
        let peers = read_peers(&node.data)?;
        let PeerSettings { name, did, address, .. } = find(&peers, &self.name)?;
        ensure!(address.is_some(), "this node does not call {name}, so it does not check its log");
        let is_accepted = accept_peer_log(&node.data, did)
            .with_context(|| format!("can't reset the known log of {name}"))?;
        ensure!(is_accepted, "this node has seen no fork in the log of {name}");
        node.wait_until(|status| {
            Ok(!status
                .peers
                .iter()
                .any(|peer| peer.name == *name && peer.link == LinkStatus::Forked))
        })?;
        self.output.print(
            &json!({ "name": name, "did": did.to_string() }),
            format_args!("accepted the current log of {name}"),
        )
    }
}

fn find<'a>(peers: &'a PeerList, name: &str) -> anyhow::Result<&'a PeerSettings> {
    peers.peers().iter().find(|peer| peer.name == name).with_context(|| no_such_peer(name))
}

fn no_such_peer(name: &str) -> String {
    format!("no peer is named {name}; see `cmtpd peer list`")
}

fn name(typed: &str) -> Result<String, PeerError> {
    let name = text::value(typed);
    PeerSettings::check_name(name).map(|()| name.to_owned())
}
