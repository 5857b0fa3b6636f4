//! `cmtp audit export`.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use cmtp_client::audit::export;
use cmtp_view::value::count;
use serde_json::json;

use crate::commands::audit::progress::{bar, moved_entries, ticking};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal::say;

/// Export a node's journal and log to an archive for offline audits.
///
/// Copies the entries under the node's last checkpoint, or all entries if it has no log. Messages
/// stay encrypted. --with-keys writes their keys to a separate file; store it apart from the
/// archive. The archive then also has any later erasure. The node may keep running and is not
/// changed. All files are durable when the command exits.
///
/// Erasure does not reach an export: anyone with the archive and its keys can read a message that
/// the node later redacts or expires. Protect the keys like the messages, and delete them when the
/// messages must be deleted.
///
///   cmtp audit export ~/.local/share/cmtpd archive
///   cmtp audit export ~/.local/share/cmtpd archive --with-keys archive.keys
///   cmtp audit verify archive --keys archive.keys --pin did:key:z6Mk…
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Export {
    /// The node's data directory.
    #[arg(value_name = "DATA-DIR", env = "CMTPD_DATA")]
    data: PathBuf,
    /// Directory to create; it must not exist.
    archive: Option<PathBuf>,
    /// Write the keys of all records to this new file; they decrypt messages even after an erasure.
    #[arg(long, value_name = "FILE")]
    with_keys: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

impl Export {
    pub(crate) fn run(self) -> Outcome {
        let (data, archive) = match (self.archive, super::omitted_data(&self.data)) {
            (Some(archive), _) => (self.data, archive),
            (None, Some(data)) => (data, self.data),
            (None, None) => {
                return Err(anyhow!(
                    "name the directory to create: cmtp audit export DATA-DIR ARCHIVE"
                )
                .into());
            }
        };
        let progress = bar(&data);
        let tick = || {
            let copied = moved_entries(&archive);
            progress.update(copied, || format!("{copied} entries"));
        };
        let exported = ticking(tick, || export(&data, &archive, self.with_keys.as_deref()));
        drop(progress);
        let exported = exported.map_err(Failure::usage)?;
        let log = match exported.logged {
            0 => "no checkpoint".to_owned(),
            logged => format!("{logged} covered by the checkpoint"),
        };
        let (archive, entries) = (archive.display().to_string(), exported.entries);
        let result = json!({ "archive": archive, "entries": entries, "logged": exported.logged, "omitted": exported.omitted });
        self.format.print(&format!("{entries} entries, {log}: {archive}"), &result)?;
        if exported.omitted > 0 {
            say!(
                "cmtp: the archive omits the last {}, which no checkpoint covers yet; a running node signs one within seconds",
                count(exported.omitted, "entry", "entries")
            );
        }
        Ok(Exit::Success)
    }
}
