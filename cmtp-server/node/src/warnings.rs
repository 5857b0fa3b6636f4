//! Warnings about a node that still serves. Each is logged once, and listed in `/healthz` while it
//! lasts.

use std::collections::BTreeMap;

use cmtp_view::value::time_in_seconds;
use parking_lot::Mutex;

use crate::Node;
use crate::epoch::Standby;

/// The active warnings, at most one per subject.
#[derive(Debug, Default)]
pub(crate) struct Warnings {
    active: Mutex<BTreeMap<WarningSubject, String>>,
}

/// The state of the HTTPS listener, one sentence for each fault.
#[derive(Clone, Debug, Default)]
pub struct ListenerReport {
    /// The files and settings that the listener has not accepted.
    pub rejected: Vec<String>,
    /// All other faults.
    pub warnings: Vec<String>,
}

impl ListenerReport {
    /// Returns the one warning of the node that has all these faults.
    pub fn as_warning(&self) -> Option<String> {
        let all = [&self.rejected[..], &self.warnings].concat();
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// Publishes this state of the HTTPS listener of `node`.
    pub fn publish(&self, node: &Node) {
        node.set_warning(WarningSubject::Https, self.as_warning());
    }
}

/// The subject of a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WarningSubject {
    /// The archive in S3.
    Archive,
    /// The machine's clock.
    Clock,
    /// The configuration file.
    Configuration,
    /// A damaged file of the journal.
    Damage,
    /// Erased keys that have come back in the archive.
    ErasedKeys,
    /// A fleet's erasure that the node cannot finish.
    Erasure,
    /// A cluster's format level.
    FormatLevel,
    /// Objects of the archive in a cold storage class.
    FrozenObjects,
    /// The HTTPS listener.
    Https,
    /// The keys in the data directory.
    Keys,
    /// The pruned entries that the archive had lost when this member led.
    LostEntries,
    /// The session that the node opens with itself.
    OwnSession,
    /// The directory of peers.
    Peers,
    /// Anything that keeps expired entries on the disk.
    Pruning,
    /// Anything that delays retention.
    Retention,
    /// The free space of the journal's disk.
    Space,
    /// The timestamp authority.
    Timestamps,
}

impl Node {
    /// Sets the warning that the node has no session of its own, with the cause. `None` clears it.
    pub fn warn_of_own_session(&self, why: Option<&dyn std::error::Error>) {
        let warning = |why| format!("the node cannot open its own session: {why}");
        self.set_warning(WarningSubject::OwnSession, why.map(warning));
    }

    /// Sets the warning that the configuration file cannot be applied, without logging it. `None`
    /// clears it.
    pub fn warn_of_configuration(&self, why: Option<&str>) {
        let warning =
            |why| format!("the old configuration stays in force, and a restart would fail: {why}");
        self.monitor.warnings.set(WarningSubject::Configuration, why.map(warning));
    }

    /// Sets or clears the warning for `subject`, and logs when it appears or disappears.
    pub(crate) fn set_warning(&self, subject: WarningSubject, warning: Option<String>) {
        self.monitor.warnings.set_and_log(subject, warning);
    }

    /// Returns the active warnings, one sentence each.
    pub fn warnings(&self) -> Vec<String> {
        self.monitor.warnings()
    }
}

impl Standby {
    /// Like `Node::set_warning`, for a warning that lasts whether the member leads or follows.
    pub fn set_warning(&self, subject: WarningSubject, warning: Option<String>) {
        self.counters.member_warnings.set_and_log(subject, warning);
    }
}

impl Warnings {
    fn set_and_log(&self, subject: WarningSubject, warning: Option<String>) {
        match (self.set(subject, warning.clone()), warning) {
            (None, Some(warning)) => tracing::warn!("{warning}"),
            (Some(before), None) => tracing::info!("resolved: {before}"),
            _ => {}
        }
    }

    /// Sets or clears the warning for `subject`, and returns the previous one.
    fn set(&self, subject: WarningSubject, warning: Option<String>) -> Option<String> {
        match warning {
            Some(warning) => self.active.lock().insert(subject, warning),
            None => self.active.lock().remove(&subject),
        }
    }

    pub(super) fn has(&self, subject: WarningSubject) -> bool {
        self.active.lock().contains_key(&subject)
    }

    /// Returns the warnings, one sentence each.
    pub(super) fn lines(&self) -> Vec<String> {
        self.active.lock().values().cloned().collect()
    }
}

/// Formats the warning that the clock is earlier than the journal's last entry. Both times are in
/// microseconds since 1970.
pub(crate) fn clock_behind(now: u64, last: u64) -> String {
    format!(
        "the system clock ({}) is earlier than the journal's last entry ({}); correct the clock. \
         If it is correct, it was ahead earlier, and new entries use the last entry's time until \
         the clock catches up, so retention removes them late",
        time_in_seconds(now),
        time_in_seconds(last)
    )
}

/// Logs that new keys were loaded after the old layer key had expired.
pub(super) fn warn_late_keys(ended: u64, last: u64) {
    tracing::warn!(
        "the new keys were loaded late: the old layer key expired at {} but sealed responses until {}; callers' saved \
         responses from that period no longer verify, but the journal has them",
        time_in_seconds(ended),
        time_in_seconds(last)
    );
}
