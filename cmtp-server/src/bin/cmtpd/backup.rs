//! `cmtpd backup`.

use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use cmtp_client::policy::Policies;
use cmtp_server_node::backup::BackedUp;
use cmtp_server_ops::cluster::backup::back_up;
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_server_store::journal::REPAIR_ADVICE;
use serde_json::json;

use crate::data::Data;
use crate::keys::time;
use crate::output::Output;
use crate::owner;
use crate::terminal::note;

/// Back up the data directory of a running or stopped node.
///
/// The backup is complete: keys, journal, transparency log, policies and all other data. Anyone who
/// has it can impersonate the node, so protect it like the node's own disk. To give an auditor a
/// copy without keys, use `cmtp audit export`.
///
/// To restore it, run `cmtpd restore`. To move a node, stop it before the backup, and pass the backup
/// to --data. The copy then continues the same log.
///
/// On a running cluster member, the backup has every entry that the leader had when the command
/// started. The command fails if the member reaches no leader, or does not catch up within ten
/// seconds. A stopped member is backed up as it is, unless it has never finished copying the journal.
/// The command then exits 1, because the cluster may have later entries.
///
///   cmtpd backup /mnt/backup/2026-12-18
///   cmtpd backup /mnt/backup/node --config /etc/cmtpd.toml
///
/// Exit codes: 0 on success; 1 on failure, which leaves no partial copy, or if the finished backup has a
/// damaged journal or is of a stopped member; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Backup {
    /// Directory to create. If it exists, it must be empty.
    #[arg(value_name = "DIR")]
    to: PathBuf,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Backup {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        // Fails if there is no node, instead of creating one.
        self.data.journal()?;
        let directory = self.data.directory()?;
        let config = self.data.config()?;
        let policies = config.policy_folder();
        let is_provided =
            owner::provide(&self.to).with_context(|| self.to.display().to_string())?;
        let backed_up = back_up(&directory, &owner::reach(&self.to));
        if backed_up.is_err() && is_provided {
            let _not_empty = owner::as_operator(|| std::fs::remove_dir(&self.to));
        }
        let BackedUp {
            node,
            entries,
            last_entry,
            logged,
            bytes,
            is_running,
            may_be_behind,
            left_out,
            damaged,
            ..
        } = backed_up?;
        if let Err(error) = ApiKeyFile::all_in_node(&directory) {
            note(format_args!("warning: the backup has no usable copy of some API keys: {error}"));
        }
        if policies.starts_with(&directory)
            && policies.is_dir()
            && let Err(error) = owner::in_policy_folder(&config, || Policies::load(&policies))
        {
            note(format_args!("warning: the backup has invalid policies: {error}"));
        }
        let megabytes = bytes.div_ceil(1_000_000);
        let mut lines = vec![
            format!("{}: {node}", self.to.display()),
            format!(
                "  {entries} entries, {logged} covered by the log's checkpoint; {megabytes} MB"
            ),
            "  includes the node's keys: anyone who has this directory can impersonate the node"
                .to_owned(),
        ];
        if is_running {
            lines.push(COPIED_WHILE_RUNNING.to_owned());
        }
        lines.extend(left_out.iter().map(|path| format!("  not copied: {}", path.display())));
        let external_policies = (!policies.starts_with(&directory) && policies.is_dir())
            .then(|| policies.display().to_string());
        if let Some(policies) = &external_policies {
            lines.push(format!(
                "  not copied: the policies in {policies}, outside the data directory"
            ));
        }
        let not_copied: Vec<_> = left_out.iter().map(|path| path.display().to_string()).collect();
        let json = json!({
            "directory": self.to.display().to_string(), "did": node.to_string(),
            "entries": entries, "logged": logged, "bytes": bytes, "running": is_running,
            "last_entry": last_entry, "may_be_behind": may_be_behind,
            "not_copied": not_copied, "external_policies": external_policies,
            "damaged": damaged,
        });
        self.output.print(&json, lines.join("\n"))?;
        let mut faults = Vec::new();
        // [CLU-47] A scheduled job would otherwise copy the same old entries every day.
        if may_be_behind {
            faults.push(format!(
                "this member is stopped, so it may be behind its cluster; the backup has {entries} entries, \
                 and nothing after {}. If another member runs, back up that one",
                time(last_entry)
            ));
        }
        if !damaged.is_empty() {
            faults.push(format!(
                "it has the journal's damage: {}. Keep your older backups, {REPAIR_ADVICE}",
                damaged.join("; ")
            ));
        }
        ensure!(faults.is_empty(), "the backup was made, but {}", faults.join(". Also, "));
        Ok(())
    }
}

const COPIED_WHILE_RUNNING: &str =
    "  the node was running: a node that starts from this backup starts a new log";
