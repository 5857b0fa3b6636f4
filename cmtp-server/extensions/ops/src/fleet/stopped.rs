//! [FLT-19] The retirement of nodes that have been stopped for long.

use std::collections::BTreeMap;
use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_codec::fleet::NodeState;
use cmtp_server_node::fleet::StandingOrder;
use cmtp_server_store::clock::{self, micros};
use serde::{Deserialize, Serialize};

use crate::fleet::{Fleet, FleetError, FleetKey};

/// The job's last attempt to retire each node, by that node's number. The operator's retirement removes it.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Attempts(BTreeMap<u32, Attempt>);

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Attempt {
    /// The time in the report of the stop.
    stop: u64,
    /// The storage's time, in microseconds since 1970.
    time: u64,
}

impl Attempts {
    pub(super) const OBJECT: &'static str = "fleet/retirements";

    /// Returns whether the job has tried to retire a node after the stop with this time.
    pub(super) fn has(&self, number: u32, stop: u64) -> bool {
        self.0.get(&number).is_some_and(|it| it.stop == stop)
    }

    /// Returns the storage's time of the attempt for a node.
    pub(super) fn time(&self, number: u32) -> Option<u64> {
        self.0.get(&number).map(|it| it.time)
    }

    /// Returns whether there was one for this node.
    pub(super) fn remove(&mut self, number: u32) -> bool {
        self.0.remove(&number).is_some()
    }
}

impl Fleet {
    /// Retires at most one node that stopped cleanly at least `after` ago, and has not tried to start since.
    /// While no node runs, it retires none. Returns a sentence about the change.
    ///
    /// # Errors
    /// As for [`Self::retire`]. The next attempt for that node is a day later.
    pub fn retire_stopped(
        &self,
        key: &FleetKey,
        after: Duration,
    ) -> Result<Option<String>, FleetError> {
        self.check_key(key)?;
        let roster = self.roster()?;
        let silence = StandingOrder::read(&self.archive, &roster)?.silence.silence();
        let after = after.max(silence);
        let mut stopped = Vec::new();
        let mut others = Vec::new();
        for listed in roster.nodes.iter().filter(|it| it.state == NodeState::Active) {
            let object = self.report_object(&listed.did)?;
            match object.report() {
                Some(stored) if stored.report.stopped_at.is_none() => others.push(object),
                // One wrong clock must not retire a node.
                Some(stored) if clock::now().saturating_sub(stored.time) >= micros(after) => {
                    stopped.push((listed, stored.time, object));
                }
                _ => {}
            }
        }
        if stopped.is_empty() {
            return Ok(None);
        }
        let now = self.storage_time()?;
        if others.iter().all(|object| object.age(now) >= silence) {
            return Ok(None);
        }
        let mut attempts: Attempts = self.read_state(Attempts::OBJECT)?;
        for (listed, stop, object) in stopped {
            let number = listed.certificate.number;
            let is_recent = |it: &Attempt| it.stop == stop && now < it.time + micros(RETRY_TIME);
            if object.age(now) < after
                || attempts.0.get(&number).is_some_and(is_recent)
                || object.has_start_mark()?
            {
                continue;
            }
            // The audit may outlast the job, and must not delay every later run.
            attempts.0.insert(number, Attempt { stop, time: now });
            self.write_state(key, Attempts::OBJECT, &attempts)?;
            self.retire_after_stop(key, &number.to_string(), stop)?;
            return Ok(Some(format!(
                "retired {} (node {number}), which was stopped for {}; delete its data directory, which erasure and retention no longer reach",
                listed.name,
                format_duration(after)
            )));
        }
        Ok(None)
    }
}

const RETRY_TIME: Duration = Duration::from_secs(24 * 3600);
