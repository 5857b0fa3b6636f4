//! The node whose peers a command changes, and the wait until it has applied the change.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cmtp_client::printable;
use cmtp_codec::Digest;
use cmtp_codec::http::Attribution;
use cmtp_server::{Config, cluster};
use cmtp_server_builtin::operator::NodeStatus;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_node::peer_files::read_peers;
use cmtp_server_store::journal::is_in_use;

use crate::data::Data;
use crate::peer::policies::callers_file_name;
use crate::reload::announce_policy;
use crate::terminal::note;
use crate::{operator, status};

/// The node on a data directory.
pub(crate) struct LocalNode {
    pub(crate) data: PathBuf,
    /// The configuration. Its routes, names, sessions, console and policy directory are those in force, if known.
    pub(crate) config: Config,
    pub(crate) is_member: bool,
    /// The status at the start of the command, if the node runs and responded.
    pub(crate) status: Option<NodeStatus>,
    is_running: bool,
}

/// The state of a change once the files are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Applied,
    /// The node runs, but did not report its status.
    Unconfirmed,
    Stopped,
    Cluster,
}

impl LocalNode {
    pub(crate) fn open(data: &Data) -> anyhow::Result<Self> {
        data.existing_keys()?;
        let mut config = data.config()?;
        let data = config.data.clone();
        let (is_member, journal) = (cluster::is_member(&data), data.join(JOURNAL));
        let is_running = is_in_use(&journal).with_context(|| journal.display().to_string())?;
        let status = is_running.then(|| fetch(&data)).transpose().unwrap_or_else(|error| {
            note(format_args!("can't get the node's status: {error:#}"));
            None
        });
        if let Some(active) = status.as_ref().map(|status| &status.settings) {
            config.console.clone_from(&active.console);
            let active = Config::from_toml(&active.config).context("the node's configuration")?;
            (config.routes, config.session) = (active.routes, active.session);
            config.names.extend(active.names);
            // A cluster's status comes from its leader, which may be another machine.
            if !is_member {
                config.policy = active.policy;
            }
        }
        Ok(Self { data, config, is_member, status, is_running })
    }

    /// Fails if an API names the user `id`, because no policy or block of the node could apply to them.
    pub(crate) fn ensure_authenticates(&self, id: &str) -> anyhow::Result<()> {
        ensure!(
            !Attribution::is_attributed(id) || self.config.apis_with_own_credentials().is_empty(),
            "with auth = \"api\", the node decides on a call before it knows the user {}, so only the API can \
             permit or block them; policies see the user anonymous",
            printable(id)
        );
        Ok(())
    }

    /// Waits until a running single node uses the peers on disk, and the policies for the callers
    /// of the peers in `names`.
    pub(super) fn apply(&self, names: &[&str]) -> anyhow::Result<Effect> {
        let files: Vec<_> = names.iter().map(|name| callers_file_name(name)).collect();
        self.wait_for_files(&files)
    }

    /// Waits until a running single node uses the policy file with this name.
    pub(crate) fn apply_policy(&self, file: &str) -> anyhow::Result<Effect> {
        // If this fails, the node finds the file when it polls.
        let _request =
            (self.status.is_some() && !self.is_member).then(|| announce_policy(&self.data, file));
        self.wait_for_files(&[file.to_owned()])
    }

    fn wait_for_files(&self, policies: &[String]) -> anyhow::Result<Effect> {
        // The node's user must be able to read the new files.
        if self.is_member {
            return Ok(Effect::Cluster);
        }
        let digest = |bytes: &[u8]| Digest::of(bytes).to_string();
        let is_applied = self.wait_until(|status| {
            let active = &status.settings;
            let is_loaded = |file: &String| {
                let stored = fs::read(self.config.policy_folder().join(file)).ok();
                active.policy_files.get(file) == stored.map(|bytes| digest(&bytes)).as_ref()
            };
            // Another command may change the files meanwhile, so they are read each time.
            Ok(active.peers_digest == digest(&read_peers(&self.data)?.to_note())
                && policies.iter().all(is_loaded))
        })?;
        Ok(match (is_applied, self.is_running) {
            (true, _) => Effect::Applied,
            (false, true) => Effect::Unconfirmed,
            (false, false) => Effect::Stopped,
        })
    }

    /// Polls the node's status until `is_done`. Returns false if the node does not report one.
    pub(super) fn wait_until(
        &self,
        is_done: impl Fn(&NodeStatus) -> anyhow::Result<bool>,
    ) -> anyhow::Result<bool> {
        if self.status.is_none() {
            return Ok(false);
        }
        let started = Instant::now();
        let mut pause = FIRST_PAUSE;
        loop {
            sleep(pause);
            pause = POLL_INTERVAL.min(pause * 3);
            let status = fetch(&self.data).context("the files were saved")?;
            if is_done(&status)? {
                return Ok(true);
            }
            if started.elapsed() > TIMEOUT {
                let problems: Vec<_> = status.trouble.into_iter().chain(status.warnings).collect();
                let cause = match problems.is_empty() {
                    true => "check its log".to_owned(),
                    false => format!("it reports: {}", problems.join("; ")),
                };
                let seconds = TIMEOUT.as_secs();
                bail!(
                    "the files were saved, but the node did not apply them within {seconds} s; {cause}"
                );
            }
        }
    }
}

impl Effect {
    pub(crate) fn is_applied(self) -> bool {
        self == Self::Applied
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Applied => "the node has applied the change",
            Self::Unconfirmed => "the node should apply the change within two seconds",
            Self::Stopped => "the change takes effect when the node starts",
            Self::Cluster => "to put the change into effect, run `cmtpd cluster apply`",
        })
    }
}

/// Returns the status of the node that runs on `data`.
pub(super) fn fetch(data: &Path) -> anyhow::Result<NodeStatus> {
    operator::query(data, status::fetch)?.context("the node has stopped")
}

/// Each query is a journal entry, and the node reads the files only twice a second.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Enough for a node to load and journal a few policies.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// A node needs about a second, and more if its disk is busy.
const TIMEOUT: Duration = Duration::from_secs(30);
