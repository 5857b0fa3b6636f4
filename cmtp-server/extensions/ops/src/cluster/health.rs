//! A member's health, as `/healthz`, `/metrics` and its log report it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cmtp_server_core::config::{Config, LOG, with_shared, withheld_items};
use cmtp_server_node::archive::ArchiveState;
use cmtp_server_node::listeners::monitoring::Pages;
use cmtp_server_node::warnings::WarningSubject;
use cmtp_server_store::cluster::{LEVEL, ProblemKind, REMOVED, Role, member_warning};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::cluster::member::MemberState;

impl MemberState {
    /// Returns a warning if another leader would store content that this member's own file withholds.
    fn withholding_warning(&self) -> Option<String> {
        let own = Some(withheld_items(&self.standby.local)).filter(|it| !it.is_empty())?;
        let entry = self.standby.replica.note(EntryType::CONFIG).ok().flatten()?;
        let shared = with_shared(&Config::default(), &String::from_utf8_lossy(&entry)).ok()?;
        (!own.is_subset(&withheld_items(&shared))).then(|| NOT_WITHHELD.to_owned())
    }

    /// Returns the reason why a member that does not serve has no leader to relay to, if any.
    pub(super) fn leaderless_trouble(&self) -> Option<String> {
        let role = self.consensus.role().borrow().clone();
        match role {
            Role::Leader => self.lead_error.lock().clone(),
            Role::Leaderless(since) if since.elapsed() >= LEADER_WAIT => Some(NO_LEADER.to_owned()),
            _ => None,
        }
    }

    /// [CLU-38] Returns the reason why clients should use another member than this one, which does not
    /// serve.
    fn standby_trouble(&self) -> Option<String> {
        let status = self.consensus.status();
        if status.removed {
            return Some(REMOVED.to_owned());
        }
        let is_serious = |kind| matches!(kind, ProblemKind::Stalled | ProblemKind::Conflict);
        let problem = self.consensus.problem().filter(|it| is_serious(it.kind));
        let problem = problem.or_else(|| self.consensus.relay_problem());
        let problem = problem.map(|it| format!("this member {}", it.detail));
        // Otherwise a rolling restart would stop the next member too early, and lose the majority.
        let own = status.members.iter().find(|member| member.id == status.reporter);
        let behind = own.is_none_or(|own| own.catching_up).then(|| CATCHING_UP.to_owned());
        let troubles = [problem.or_else(|| self.leaderless_trouble()), behind];
        troubles.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
    }

    /// Keeps the warnings up to date that a change of leader must not end. Never returns.
    pub(super) async fn keep_warnings(&self) {
        loop {
            let status = self.consensus.status();
            let older = status.members.iter().find(|it| it.level.is_some_and(|it| it < LEVEL));
            let older = older.filter(|_| status.level < LEVEL).map(|it| {
                format!("the cluster masks no passwords until member {} runs this release", it.id)
            });
            self.standby.set_warning(WarningSubject::FormatLevel, older);
            // [PRU-11] Only the member that has seen the loss knows of it. As the leader, it checks the archive.
            let file = ArchiveState::of(&self.standby.local.data).lost_entries_file();
            let is_leading = self.leading().is_some();
            let read = move || {
                (!is_leading && file.metadata().is_ok_and(|it| it.len() > 0)).then(|| {
                    format!(
                        "when this member led, the archive had lost the pruned entries in {}; restore the objects, and delete that file",
                        file.display()
                    )
                })
            };
            if let Ok(lost) = spawn_blocking(read).await {
                self.standby.set_warning(WarningSubject::LostEntries, lost);
            }
            sleep(LOG_INTERVAL).await;
        }
    }

    /// [CLU-38] Logs each problem of a member when it starts and when it ends. Never returns.
    pub(super) async fn keep_logging_problems(&self) {
        let mut seen = BTreeMap::new();
        let mut logged = BTreeMap::new();
        loop {
            sleep(LOG_INTERVAL).await;
            let status = self.consensus.status();
            if status.removed {
                tracing::error!("{REMOVED}; stop it, and destroy its data directory");
                return std::future::pending().await;
            }
            for member in &status.members {
                let problem = status.problem(member);
                let kind = problem.as_ref().map(|it| it.kind);
                // One failed ping, as during a member's start, is not worth a line.
                let is_new = seen.insert(member.id, kind) != Some(kind);
                if is_new || logged.insert(member.id, kind).flatten() == kind {
                    continue;
                }
                match problem {
                    Some(problem) => tracing::warn!("{}", member_warning(member, &problem)),
                    None => tracing::info!(member = member.id, "the member's problem has ended"),
                }
            }
        }
    }
}

impl Pages for MemberState {
    fn trouble(&self) -> Option<String> {
        match self.leading() {
            _ if self.stopping.is_cancelled() => Some("the member is shutting down".to_owned()),
            Some(leading) => leading.node.monitor().trouble(),
            None => self.standby_trouble(),
        }
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = match self.leading() {
            Some(leading) => leading.node.warnings(),
            None => self
                .standby
                .warnings(&self.consensus)
                .into_iter()
                .chain(self.archive_warning())
                .collect(),
        };
        warnings.extend(self.withholding_warning());
        warnings
    }

    fn metrics_text(&self) -> String {
        match self.leading() {
            Some(leading) => leading.node.monitor().metrics_text(),
            None => self.standby.metrics_text(&self.consensus, self.trouble().is_none()),
        }
    }

    fn keys(&self) -> Arc<NodeKeys> {
        self.standby.replica.journal().signing()
    }

    fn log_root(&self) -> Option<PathBuf> {
        Some(self.standby.local.data.join(LOG))
    }
}

const NOT_WITHHELD: &str = "the cluster's configuration lacks paths that this member's file withheld at its start; run `cmtpd cluster apply`, or restart the member if you have removed them";
const CATCHING_UP: &str = "this member has not caught up with a leader since its start";
const NO_LEADER: &str = "this member knows no leader: a majority of the voters is down, or the others \
                         cannot reach its address";
/// Time without a leader after which a member rejects clients. An election takes under two seconds.
pub(super) const LEADER_WAIT: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(1);
