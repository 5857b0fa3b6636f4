//! A member's progress, for commands that read its data directory from another process.

use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{io, thread};

use cmtp_server_node::lag::LagError;
use cmtp_server_store::cluster::{
    CONFIRM_TIMEOUT, ClusterStatus, MemberId, MemberProblem, Origin, ProblemKind, saved_mark,
};
use serde::de::IgnoredAny;
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep, timeout_at};

use crate::cluster::admin::Admin;
use crate::cluster::control::{Control, LeaderCommand};
use crate::cluster::error::{ClusterError, at};
use crate::cluster::identity::{MemberFile, has_started, raft_directory};

/// Waits until the running member in `data` has every entry that its leader has now, and returns
/// their number. Blocks for at most ten seconds.
///
/// # Errors
/// [`LagError`] names the cause.
pub(crate) fn wait_for_catch_up(data: &Path) -> Result<u64, LagError> {
    let id = MemberFile::load(data).map_err(no_status)?.id;
    Admin::blocking(data, async |admin| Ok(admin.catch_up(id).await)).map_err(no_status)?
}

/// [CLU-48] Returns the members that have not completed the erasures up to entry `note`. Blocks
/// while one of them is reachable, for at most 20 seconds.
///
/// # Errors
/// [`ClusterError`] if the member in `data` is not running, or has no leader.
pub(crate) fn unconfirmed_members(data: &Path, note: u64) -> Result<Vec<u64>, ClusterError> {
    Admin::blocking(data, async |admin| {
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        loop {
            let status = admin.status().await?;
            let is_late = Instant::now() >= deadline;
            if status.is_from_leader()
                && let Some(members) = status.unconfirmed(note, is_late)
            {
                return Ok(members);
            }
            if is_late {
                return Err(ClusterError::NoLeader);
            }
            sleep(POLL_INTERVAL).await;
        }
    })
}

/// [ERA-13] Asks each other member for its data from before a restore.
///
/// # Errors
/// [`ClusterError`] if the member in `data` is not running.
pub(crate) fn replaced_data_of_others(data: &Path) -> Result<Vec<Replaced>, ClusterError> {
    Admin::blocking(data, async |admin| {
        let mut all = admin.ask_all(&Control::ReplacedData).await?;
        all.retain(|(id, _)| *id != admin.own.id);
        Ok(all)
    })
}

/// A member, and its response.
type Replaced = (MemberId, io::Result<Vec<PathBuf>>);

/// [CLU-47] Returns whether `data` belongs to a member that joined, and has not finished its first
/// copy of the journal. The snapshot that ends the copy is its first applied record.
///
/// Damaged or lost files do not count, because the journal beside them may be the last one left.
pub(super) fn lacks_first_copy(data: &Path) -> bool {
    if !MemberFile::load(data).is_ok_and(|file| file.origin != Origin::First) {
        return false;
    }
    match saved_mark(&raft_directory(data)) {
        Ok(Some(mark)) => mark.applied.is_none(),
        Ok(None) | Err(_) => !has_started(data),
    }
}

impl Admin {
    /// Runs `command` with the key of the member in `data`, and blocks until it is done.
    pub(super) fn blocking<T: Send>(
        data: &Path,
        command: impl AsyncFnOnce(&Self) -> Result<T, ClusterError> + Send,
    ) -> Result<T, ClusterError> {
        let run = || {
            Builder::new_current_thread().enable_all().build().map_err(at(data))?.block_on(async {
                let admin = Self::open(data)?;
                let result = command(&admin).await;
                admin.close().await;
                result
            })
        };
        // The caller's thread may have a runtime of its own.
        thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| resume_unwind(panic))
    }

    async fn catch_up(&self, id: MemberId) -> Result<u64, LagError> {
        let deadline = Instant::now() + CATCH_UP_WAIT;
        let mut target = None;
        let mut error = LagError::NoLeader;
        while let Ok(status) = timeout_at(deadline, self.serving_status()).await {
            match status.and_then(|it| compare(&it, id, &mut target)) {
                Ok(entries) => return Ok(entries),
                Err(latest) => error = latest,
            }
            if Instant::now() >= deadline {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(error)
    }

    /// Returns the status of a leader that serves. One that was only just elected may not have
    /// applied its predecessor's last writes.
    async fn serving_status(&self) -> Result<ClusterStatus, LagError> {
        let before = self.status().await.map_err(no_status)?;
        let serves = before.is_from_leader()
            && self.command::<IgnoredAny>(LeaderCommand::Settings).await.is_ok();
        let status = self.status().await.map_err(no_status)?;
        if serves && status.term == before.term { Ok(status) } else { Err(LagError::NoLeader) }
    }
}

/// Compares the journal of member `id` with `target`, which the leader's first report sets. Under
/// load, a follower never has the leader's current length.
fn compare(
    status: &ClusterStatus,
    id: MemberId,
    target: &mut Option<u64>,
) -> Result<u64, LagError> {
    let member = |id| status.members.iter().find(|member| member.id == id);
    let leader = member(status.reporter).filter(|_| status.is_from_leader());
    let leader = *target.get_or_insert(leader.and_then(|it| it.entries).ok_or(LagError::NoLeader)?);
    // A conflict also makes copies fail, and the status then shows only that.
    let is_disputed =
        |it: &MemberProblem| matches!(it.kind, ProblemKind::Conflict | ProblemKind::CopyFailed);
    let own = member(id).filter(|it| it.reachable && !it.rolled_back);
    let own = own.filter(|it| !it.problem.as_ref().is_some_and(is_disputed));
    let entries = own.and_then(|it| it.entries).ok_or(LagError::Unconfirmed)?;
    if entries < leader { Err(LagError::Behind { entries, leader }) } else { Ok(leader) }
}

fn no_status(error: ClusterError) -> LagError {
    let cause = match error {
        // Its advice is to start the member, which is running.
        ClusterError::NotRunning(cause) => cause.to_string(),
        error => error.to_string(),
    };
    LagError::NoStatus { cause }
}

/// Enough for a hand-over and a repeated election.
const CATCH_UP_WAIT: Duration = Duration::from_secs(10);
/// Members report to their leader at this interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the report of leader 1, with the lengths of its journal and of member 2's.
    fn status(leader: u64, follower: u64) -> ClusterStatus {
        let member = |id: u64, role: &str, entries: u64| {
            json!({
                "id": id, "role": role, "address": "", "key": "", "reachable": true,
                "rolled_back": false, "erasing": false, "entries": entries,
            })
        };
        let members = [member(1, "leader", leader), member(2, "follower", follower)];
        let status =
            json!({ "reporter": 1, "leader": 1, "term": 1, "level": 1, "members": members });
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn a_follower_needs_only_the_entries_of_the_first_report() {
        // [CLU-47]
        let mut target = None;
        let behind = Err(LagError::Behind { entries: 8, leader: 10 });
        assert_eq!(compare(&status(10, 8), 2, &mut target), behind);
        assert_eq!(compare(&status(20, 8), 2, &mut target), behind);
        assert_eq!(compare(&status(30, 28), 2, &mut target), Ok(10));
    }

    #[test]
    fn only_a_current_report_of_the_leader_counts() {
        // [CLU-47]
        let check = |change: fn(&mut ClusterStatus)| {
            let mut status = status(10, 10);
            change(&mut status);
            compare(&status, 2, &mut None)
        };
        assert_eq!(check(|it| it.reporter = 2), Err(LagError::NoLeader));
        assert_eq!(check(|it| it.members.truncate(1)), Err(LagError::Unconfirmed));
        assert_eq!(check(|it| it.members[1].reachable = false), Err(LagError::Unconfirmed));
        assert_eq!(check(|it| it.members[1].rolled_back = true), Err(LagError::Unconfirmed));
        for kind in [ProblemKind::Conflict, ProblemKind::CopyFailed] {
            let mut status = status(10, 10);
            let problem = json!({ "kind": kind, "detail": "" });
            status.members[1].problem = Some(serde_json::from_value(problem).unwrap());
            assert_eq!(compare(&status, 2, &mut None), Err(LagError::Unconfirmed));
        }
    }
}
