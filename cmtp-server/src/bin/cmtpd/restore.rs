//! `cmtpd restore`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use cmtp_base::BucketUrl;
use cmtp_server::{ArchiveSettings, NodeKeys, RootKey};
use cmtp_server_node::archive::ArchiveState;
use cmtp_server_ops::cluster::restore::{
    RestoreError, RestoreOptions, Restored, restore_from_archive, restore_with,
};
use serde_json::json;

use crate::amounts::count;
use crate::data::Data;
use crate::keys::time;
use crate::output::Output;
use crate::owner;
use crate::root::Root;
use crate::terminal::note;

/// Restore a node or a cluster from a backup or an archive.
///
/// Stop the node, or all members, first. The backup is copied into the data directory, whose old
/// content moves to a subdirectory. Everything since the backup is lost, but the policies, peers,
/// removals, revocations and erasures of the old content stay in force. Saved proofs stay valid, and
/// clients, peers and auditors learn of the restore from the node's new log.
///
/// If --config has an archive in S3, the journal is continued from there, and only the entries that
/// were not uploaded are lost. The backup then provides the keys and the settings.
///
/// With s3://BUCKET/PREFIX in place of a backup, everything comes from the archive, and the settings are
/// written to restored.toml in the data directory. The command fails while the node still reports to
/// its archive. After a crash, it waits up to a minute to confirm that the reports have stopped.
///
/// The command signs a new key list, so it needs the root key. The backup of a cluster member becomes
/// a single node: start it, run `cmtpd cluster init`, and join new members.
///
///   cmtpd restore /mnt/backup/2026-12-18
///   cmtpd restore /mnt/backup/node --config /etc/cmtpd.toml --root /media/stick/root.key
///   cmtpd restore s3://evidence/prod --root /media/stick/root.key
///   cmtpd restore s3://evidence/prod --root /media/stick/root.key --test --data /tmp/rehearsal
///
/// Exit codes: 0 on success; 1 on failure, after which it can be run again; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Restore {
    /// Directory that `cmtpd backup` made, or the URL of an archive. It is not changed.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// Keep the backup's API keys, members and secrets even if they may have been removed since.
    ///
    /// Without it, they work only if the old content or the archive confirms them. If there is neither,
    /// a backup with API keys or members needs this option or --drop-api-keys. Known removals and changes of
    /// groups stay in force.
    #[arg(long)]
    keep_api_keys: bool,
    /// Drop the API keys, block the members and replace the secrets that nothing confirms.
    #[arg(long, conflicts_with = "keep_api_keys")]
    drop_api_keys: bool,
    /// Rehearse the restore in an empty directory, while the node may run.
    ///
    /// The result never writes to an archive, and uses no witness, peer or audit stream.
    #[arg(long)]
    test: bool,
    #[command(flatten)]
    root: Root,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Restore {
    /// Returns the archive of `--config`. Without it, the node would lose entries that are safe.
    fn archive(&self) -> anyhow::Result<Option<ArchiveSettings>> {
        let (config, url) = (self.data.foreign_config(), ArchiveState::of(&self.backup).url());
        match url {
            Some(url) if !self.data.has_config() => {
                bail!("this node has later entries in {url}; pass its configuration with --config")
            }
            Some(_) => Ok(config?.archive),
            // With --data, nothing else is needed from the file.
            None => Ok(config.ok().and_then(|config| config.archive)),
        }
    }

    pub(crate) fn run(self) -> anyhow::Result<()> {
        let mut options = RestoreOptions::default();
        options.keeps_api_keys = self.keep_api_keys;
        options.drops_api_keys = self.drop_api_keys;
        options.is_test = self.test;
        options.on_wait = Some(announce_wait);
        match self.backup.to_str().filter(|it| it.starts_with(BucketUrl::SCHEME)) {
            Some(url) => self.restore_archive(&url.parse()?, options),
            None => self.restore_backup(options),
        }
    }

    fn restore_archive(&self, url: &BucketUrl, mut options: RestoreOptions) -> anyhow::Result<()> {
        options.archive = self.data.foreign_config().ok().and_then(|config| config.archive);
        let directory = self.data.directory()?;
        let root = self.root.key(&directory).context("the restore needs the node's root key")?;
        let restored = restore_from_archive(url, &directory, &root, &options)?;
        self.print(&restored, &directory, Some(url))
    }

    fn restore_backup(&self, mut options: RestoreOptions) -> anyhow::Result<()> {
        if NodeKeys::is_in(&self.backup) {
            owner::inherit(&self.data.path()?, &self.backup)?;
        }
        options.archive = self.archive()?;
        let directory = self.data.directory()?;
        let backup = &owner::reach(&self.backup);
        match std::fs::read_dir(backup) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => bail!(
                "the owner of {0} can't read the backup; run: chown -R --reference={0} {1}",
                directory.display(),
                self.backup.display()
            ),
            listed => listed.with_context(|| self.backup.display().to_string())?,
        };
        ensure!(NodeKeys::is_in(backup), RestoreError::NoBackup(self.backup.clone()));
        let root =
            self.root.key(backup).or_else(|error| RootKey::in_data(&directory).or(Err(error)))?;
        let restored = match restore_with(backup, &directory, &root, &options) {
            Err(error @ RestoreError::Archive(_)) => {
                bail!("{error}; to restore only the backup, use a configuration without [archive]")
            }
            restored => restored?,
        };
        self.print(&restored, &directory, options.archive.as_ref().map(|it| &it.url))
    }

    fn print(
        &self,
        restored: &Restored,
        directory: &Path,
        archive: Option<&BucketUrl>,
    ) -> anyhow::Result<()> {
        let Restored { node, last_entry, key_list, was_member, is_test, .. } = *restored;
        let Restored { replaced, removed_api_keys, from_archive, config, .. } = restored;
        let since = time(last_entry);
        let mut lines = vec![format!("{}: restored {node} as of {since}", directory.display())];
        if !is_test {
            lines.push("  the restored node has lost any call after that time".to_owned());
        }
        lines.extend(
            archive.map(|url| {
                format!("  {} came from {url}", count(*from_archive, "entry", "entries"))
            }),
        );
        lines.extend(restored.warnings.iter().map(|warning| format!("  warning: {warning}")));
        lines.extend(replaced.iter().map(|replaced| {
            format!(
                "  the replaced data is in {}; delete it once you no longer need it",
                replaced.display()
            )
        }));
        let flag =
            config.as_ref().map(|it| format!(" --config {}", it.display())).unwrap_or_default();
        lines.push(match (is_test, was_member) {
            (true, _) => format!("  this is a test copy, which never uploads, gives no proofs and listens only on this machine: start it with `cmtpd serve{flag}` on other ports, and then delete it"),
            (false, true) => format!("  it is a single node now: start it with `cmtpd serve{flag}`, then run `cmtpd cluster init`"),
            (false, false) if config.is_none() => "  start the node with `cmtpd serve` and your usual options".to_owned(),
            (false, false) => format!("  start the node with `cmtpd serve{flag}`"),
        });
        if !is_test {
            lines.extend(later_changes(restored));
        }
        let text = |path: &Option<PathBuf>| path.as_ref().map(|it| it.display().to_string());
        let json = json!({
            "did": node.to_string(), "last_entry": last_entry, "key_list": key_list,
            "from_archive": from_archive, "removed_api_keys": removed_api_keys, "knows_removals": restored.knows_removals,
            "api_keys": restored.api_keys, "api_keys_until": restored.api_keys_until, "unconfirmed_api_keys": restored.unconfirmed_api_keys,
            "dropped_api_keys": restored.dropped_api_keys, "config": text(config), "test": is_test,
            "regrouped_api_keys": restored.regrouped_api_keys,
            "warnings": restored.warnings, "was_member": was_member, "replaced": text(replaced),
        });
        self.output.print(&json, owner::with_named_paths(lines.join("\n")))?;
        // It comes last, and also reaches the operator of a script that discards the result.
        if !is_test && !restored.unconfirmed_api_keys.is_empty() {
            note(format_args!(
                "warning: {} may have been removed, but will work. Before you start the node, check `cmtpd api-key list`, and repeat each later `cmtpd api-key remove` and `set`",
                count(restored.unconfirmed_api_keys.len(), "API key", "API keys")
            ));
        }
        Ok(())
    }
}

/// Returns the lines about the changes after the backup, which the operator may have to repeat.
fn later_changes(restored: &Restored) -> Vec<String> {
    let mut lines = Vec::from_iter(api_keys_line(restored));
    if !restored.removed_api_keys.is_empty() {
        lines.push(format!(
            "  these API keys stay removed: {}",
            restored.removed_api_keys.join(", ")
        ));
    }
    if !restored.regrouped_api_keys.is_empty() {
        let names = restored.regrouped_api_keys.join(", ");
        lines.push(format!("  these API keys keep their later groups: {names}"));
    }
    lines.push(match restored.knows_removals {
        true => "  later revocations, erasures and removals of members still apply, and so do the last peers and policies",
        false if restored.has_archived_removals => "  the archive has the revocations, erasures, removals of members and changes of peers and policies until then; repeat later ones",
        false => "  the replaced data is missing or damaged, so repeat each later erasure, block and change of members, peers, policies or API keys",
    }.to_owned());
    if restored.config.is_some() {
        lines.push("  compare those settings with your own file before the start: they lack later changes, such as a withheld path".to_owned());
    }
    if !restored.has_later_keys {
        lines.push("  if you replaced stolen keys since then, run `cmtpd keys rotate --now` before the start".to_owned());
    }
    lines
}

/// [ARC-15] Names the API keys that work, and the time after which a removal may be missing.
fn api_keys_line(restored: &Restored) -> Option<String> {
    let keys = restored.api_keys.as_ref().filter(|it| !it.is_empty())?;
    let mut names = keys[..keys.len().min(NAMES_MAX)].join(", ");
    if keys.len() > NAMES_MAX {
        names = format!("{names} and {} more in `cmtpd api-key list`", keys.len() - NAMES_MAX);
    }
    let advice = match restored.api_keys_until {
        _ if restored.knows_removals => String::new(),
        Some(until) => format!("; repeat each removal since {}", time(until)),
        None => "; check that you have removed none of them".to_owned(),
    };
    Some(format!("  these API keys work: {names}{advice}"))
}

fn announce_wait(time: Duration) {
    note(format_args!(
        "the node has reported no stop; waiting {} seconds to see whether it still runs",
        time.as_secs()
    ));
}

const NAMES_MAX: usize = 20;
