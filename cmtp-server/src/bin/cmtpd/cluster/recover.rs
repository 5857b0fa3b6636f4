//! `cmtpd cluster recover`.

use anyhow::ensure;
use clap::Args;
use cmtp_server::cluster::{Recovered, Survivor};
use serde_json::json;

use crate::data::Data;
use crate::keys::time;
use crate::output::Output;
use crate::root::Root;
use crate::terminal::confirm;

/// Continue from one member after a majority is lost for good.
///
/// Stop all members. Run this with --dry-run on each survivor, and recover the one with the greatest
/// position. It becomes a single node with new keys. Its next start opens a new transparency log.
/// Then run `cmtpd cluster init` there, and join new members.
///
/// Acknowledged writes, revocations, erasures and team changes that the survivor lacks are lost. So
/// is its last commit, unless it knows that a majority had it.
///
/// Members that were only cut off may still serve,
/// but clients that have seen the new keys reject them. For a backup, use `cmtpd restore`.
///
/// The cluster's policies and peers replace the directories `policies` and `peers`, and its
/// configuration is written to recovered.toml in the data directory.
///
///   cmtpd cluster recover --dry-run
///   cmtpd cluster recover --root /media/stick/root.key
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Recover {
    /// Only print the member's position in the Raft log.
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    root: Root,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Recover {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let directory = self.data.directory()?;
        let survivor = Survivor::open(&directory)?;
        if self.dry_run {
            let position @ [term, leader, index] = survivor.position();
            let text = format!(
                "position {term}.{leader}.{index} (compare the numbers from left to right)"
            );
            return self.output.print(&json!({ "position": position }), text);
        }
        let root = self.root.key(&directory)?;
        ensure!(self.yes || confirm("leave the cluster for good")?, "nothing was changed");
        let Recovered { node, entries, last_entry, key_list, .. } = survivor.recover(&root)?;
        self.output.print(
            &json!({ "did": node.to_string(), "entries": entries, "last_entry": last_entry, "key_list": key_list }),
            format_args!(
                "recovered {entries} entries as a single node; start it with `cmtpd serve`, and repeat any \
                 revocation or erasure since {}",
                time(last_entry)
            ),
        )
    }
}
