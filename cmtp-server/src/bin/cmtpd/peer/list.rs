//! `cmtpd peer list`.

use clap::Args;
use cmtp_client::program::table;
use cmtp_client::{PrintableJson, printable};
use cmtp_codec::Digest;
use cmtp_codec::mesh::PeerSettings;
use cmtp_server_core::upstream::peer::{LinkStatus, PeerStatus};
use cmtp_server_node::peer_files::read_peers;
use serde_json::{Value, json};

use crate::data::Data;
use crate::output::Output;
use crate::peer::apply::LocalNode;
use crate::terminal::{note, print_line};

/// List the peers, with the state of each link.
///
/// LINK is connecting, up, down or forked for a peer that this node calls. KEYS is the number of the
/// peer's newest known key list. OPEN counts the forwarded writes that have no outcome yet. These
/// three need a running node.
///
///   cmtpd peer list
///   cmtpd peer list --json | jq -r 'select(.link == "down").name'
///
/// --json prints one object per line, with all settings. An unknown value is null.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(super) struct List {
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

/// One peer. In a cluster, this machine may lack its settings, or the cluster may lack the peer.
struct Row<'a> {
    name: &'a str,
    did: String,
    settings: Option<&'a PeerSettings>,
    status: Option<&'a PeerStatus>,
}

impl List {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let node = LocalNode::open(&self.data)?;
        let peers = read_peers(&node.data)?;
        let active = node.status.as_ref().map_or(&[][..], |status| &status.peers);
        let rows = rows(peers.peers(), active);
        if self.output.is_json() {
            rows.iter().try_for_each(|row| print_line(PrintableJson(&row.to_json())))?;
        } else if rows.is_empty() {
            print_line("no peers; add one with `cmtpd peer add`")?;
        } else {
            let header = ["NAME", "LINK", "KEYS", "OPEN", "ADDRESS", "DID", "RIGHTS"];
            let cells = [header.map(str::to_owned)].into_iter().chain(rows.iter().map(Row::cells));
            print_line(table(cells).trim_end())?;
            for peer in active {
                peer.trouble
                    .iter()
                    .for_each(|it| note(format_args!("{}: {}", peer.name, printable(it))));
            }
        }
        let stored = Digest::of(&peers.to_note()).to_string();
        let settings = node.status.as_ref().map(|status| &status.settings);
        if settings.is_some_and(|settings| settings.peers_digest != stored) {
            note(match node.is_member {
                true => {
                    "the cluster's peers differ from this machine's files; see `cmtpd cluster apply --dry-run`"
                }
                false => "the node has not applied these settings; see `cmtpd status`",
            });
        }
        Ok(())
    }
}

fn rows<'a>(stored: &'a [PeerSettings], active: &'a [PeerStatus]) -> Vec<Row<'a>> {
    let row = |peer: &'a PeerSettings| {
        let did = peer.did.to_string();
        let status = active.iter().find(|status| status.did == did);
        Row { name: &peer.name, did, settings: Some(peer), status }
    };
    let mut rows: Vec<_> = stored.iter().map(row).collect();
    for status in active {
        if rows.iter().all(|row| row.did != status.did) {
            let did = status.did.clone();
            rows.push(Row { name: &status.name, did, settings: None, status: Some(status) });
        }
    }
    rows.sort_by_key(|row| row.name);
    rows
}

impl Row<'_> {
    fn address(&self) -> Option<&str> {
        self.settings?.address.as_deref()
    }

    fn cells(&self) -> [String; 7] {
        let or_dash = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
        [
            self.name.to_owned(),
            or_dash(self.status.and_then(link).map(str::to_owned)),
            or_dash(self.status.and_then(|it| it.key_list).map(|number| number.to_string())),
            or_dash(self.status.map(|it| it.open_forwards.to_string())),
            or_dash(self.address().map(printable)),
            self.did.clone(),
            or_dash(self.settings.map(rights).filter(|rights| !rights.is_empty())),
        ]
    }

    fn to_json(&self) -> Value {
        let Self { name, did, settings, status } = self;
        json!({
            "name": name,
            "did": did,
            "address": self.address(),
            "callers": settings.map(|it| &it.callers),
            "vouch": settings.map(|it| &it.vouch),
            "vouch_attributes": settings.map(|it| &it.vouch_attributes),
            "read": settings.map(|it| &it.read),
            "write": settings.map(|it| &it.write),
            "journal_max": settings.and_then(|it| it.journal_max),
            "policies": settings.map(|it| Vec::from_iter(it.policies.keys())),
            "link": status.and_then(link),
            "trouble": status.and_then(|it| it.trouble.as_ref()),
            "key_list": status.and_then(|it| it.key_list),
            "open_forwards": status.map(|it| it.open_forwards),
        })
    }
}

/// Returns the state of the link, or `None` if this node does not call the peer.
pub(crate) const fn link(peer: &PeerStatus) -> Option<&'static str> {
    match peer.link {
        LinkStatus::None => None,
        LinkStatus::Connecting => Some("connecting"),
        LinkStatus::Up => Some("up"),
        LinkStatus::Forked => Some("forked"),
        _ => Some("down"),
    }
}

fn rights(peer: &PeerSettings) -> String {
    let callers = Vec::from_iter(peer.callers.iter().cloned());
    let lists = [("callers", &callers), ("read", &peer.read), ("write", &peer.write)];
    let lists = lists.into_iter().filter(|(_, list)| !list.is_empty());
    let texts: Vec<_> = lists.map(|(name, list)| format!("{name} {}", list.join(","))).collect();
    printable(&texts.join("; "))
}
