//! What is wrong with a node that serves all the same: said in its log once, and in `/healthz` as long as it lasts.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::clock::on_calendar;
use crate::node::Node;
use crate::storage::lock;

/// The warnings that hold now, one of a subject at most.
#[derive(Debug, Default)]
pub(crate) struct Warnings(Mutex<BTreeMap<WarningSubject, String>>);

/// What a warning is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WarningSubject {
    /// The machine's clock.
    Clock,
    /// The configuration file.
    Configuration,
    /// The keys in the data directory.
    Keys,
    /// The session that the node opens at itself.
    OwnSession,
    /// A jump of the clock that retention does not follow yet.
    Retention,
}

impl Node {
    /// Warns from now on that the node has no session of its own, and why; `None` ends the warning.
    pub fn warn_of_own_session(&self, why: Option<&dyn std::error::Error>) {
        let warning = |why| format!("the node has no session of its own for now: {why}");
        self.set_warning(WarningSubject::OwnSession, why.map(warning));
    }

    /// Warns from now on, but not in the log, that the configuration file can't be taken over, and why; `None` ends the warning.
    pub fn warn_of_configuration(&self, why: Option<&str>) {
        let warning =
            |why| format!("the old configuration stays in force, and a start would fail: {why}");
        self.monitor.warnings.set(WarningSubject::Configuration, why.map(warning));
    }

    /// Warns of a subject from now on; `None` ends the warning.
    pub(crate) fn set_warning(&self, subject: WarningSubject, warning: Option<String>) {
        let before = self.monitor.warnings.set(subject, warning.clone());
        match (before, warning) {
            (None, Some(warning)) => tracing::warn!("{warning}"),
            (Some(before), None) => tracing::info!("no more: {before}"),
            _ => {}
        }
    }

    /// The warnings that hold now, each a sentence for who runs the node.
    pub fn warnings(&self) -> Vec<String> {
        self.monitor.warnings()
    }
}

impl Warnings {
    /// Puts a warning in the place of the one before, which is given back.
    fn set(&self, subject: WarningSubject, warning: Option<String>) -> Option<String> {
        let mut warnings = lock(&self.0);
        match warning {
            Some(warning) => warnings.insert(subject, warning),
            None => warnings.remove(&subject),
        }
    }

    /// Each a sentence.
    pub(super) fn lines(&self) -> Vec<String> {
        lock(&self.0).values().cloned().collect()
    }
}

/// That the clock is behind the journal's last entry; both in microseconds since 1970.
pub(crate) fn clock_behind(now: u64, last: u64) -> String {
    format!(
        "this machine's clock says {}, and the journal's last entry is of {}: set the clock; if it is right it was ahead before, and \
         entries keep that time until it is reached",
        time(now),
        time(last)
    )
}

/// Says that the keys of a new list came after the end of those that they replace.
pub(super) fn warn_late_keys(ended: u64, last: u64) {
    tracing::warn!(
        "the new keys came late: the layer key of before ended at {}, and sealed until {}. What callers saved of the time between \
         does not verify any more; the journal has it",
        time(ended),
        time(last)
    );
}

/// A time for people.
fn time(micros: u64) -> String {
    on_calendar(micros)
        .map_or_else(|| "a time that no clock has".to_owned(), |time| format!("{time:.0}"))
}
