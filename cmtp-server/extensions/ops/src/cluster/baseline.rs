//! [CLU-50] The shared settings that this machine's files last matched, which its edits start from.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::files::{Existing, write_whole};
use cmtp_codec::Digest;
use cmtp_policy::Policies;
use cmtp_policy::derived::load_policies;
use cmtp_server_core::config::{CLUSTER, Config, shared_part};
use cmtp_server_node::epoch::{SharedSettings, Standby};
use cmtp_server_node::peer_files::read_peers;
use cmtp_server_node::recovery::NodeNotes;
use cmtp_spec::EntryType;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::cluster::admin::{PARTS, parts_of, peers_text, policy_text};
use crate::cluster::member::MemberState;

/// The files with the digest of each of the [`PARTS`].
#[derive(Clone, Debug)]
pub(super) struct Baseline(PathBuf);

impl Baseline {
    pub(super) fn of(data: &Path) -> Self {
        Self(data.join(CLUSTER))
    }

    /// Records the parts in which `own` equals `current`. Without a record, the next change of that part
    /// is rejected, so a failure is safe.
    pub(super) fn record(&self, current: &[String; 3], own: &[Option<String>; 3]) {
        for ((part, text), own) in PARTS.into_iter().zip(current).zip(own) {
            if own.as_ref() == Some(text) && !self.has(part, text) {
                let digest = Digest::of(text.as_bytes());
                let _rejects_later = write_whole(&self.file(part), &digest.0, Existing::Replace);
            }
        }
    }

    /// Records every part of `current`.
    pub(super) fn record_all(&self, current: &SharedSettings) {
        let parts = parts_of(current);
        self.record(&parts, &parts.clone().map(Some));
    }

    pub(super) fn has(&self, part: &str, text: &str) -> bool {
        fs::read(self.file(part)).is_ok_and(|it| it == Digest::of(text.as_bytes()).0)
    }

    fn file(&self, part: &str) -> PathBuf {
        self.0.join(format!("baseline-{part}"))
    }
}

impl MemberState {
    /// Compares the member's files with each new version of the cluster's settings. Never returns.
    pub(super) async fn keep_baseline(self: &Arc<Self>) {
        let mut compared = None;
        loop {
            let state = Arc::clone(self);
            let compare = move || {
                let notes = NodeNotes::read(state.standby.replica.index()).ok()?;
                let version = Some([Some(notes.config?), notes.policy, notes.peers]);
                if version != compared {
                    // The API keys are not compared, so their names need not be read.
                    let config = state.standby.replica.note(EntryType::CONFIG).ok()??;
                    let config = String::from_utf8_lossy(&config).into_owned();
                    record_own_files(&state.standby, &state.standby.settings_with(config).ok()?);
                }
                version
            };
            compared = spawn_blocking(compare).await.ok().flatten();
            sleep(INTERVAL).await;
        }
    }
}

/// Records the parts in which the member's files equal `current`.
fn record_own_files(standby: &Standby, current: &SharedSettings) {
    let local = &standby.local;
    let baseline = Baseline::of(&local.data);
    let parts = parts_of(current);
    let directory = local.policy_folder();
    let policies = if directory.exists()
        && !baseline.has(PARTS[1], &parts[1])
        && let Ok(in_force) = standby.policies.parse(&current.policy)
    {
        load_policies(&directory, &local.local_apis(), &in_force).ok()
    } else {
        None
    };
    baseline.record(&parts, &own_parts(local, true, policies.as_ref().map(Policies::note)));
}

/// Returns the parts that this machine has valid files for, given the listing of its policies. Without a
/// directory, it has no peers.
pub(super) fn own_parts(
    config: &Config,
    has_config: bool,
    policy: Option<&[u8]>,
) -> [Option<String>; 3] {
    [
        has_config.then(|| shared_part(&config.to_toml())),
        policy.map(policy_text),
        read_peers(&config.data).ok().map(|it| peers_text(&it)),
    ]
}

const INTERVAL: Duration = Duration::from_millis(500);
