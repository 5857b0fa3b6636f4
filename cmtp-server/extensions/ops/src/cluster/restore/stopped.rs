//! [ARC-14] Checks that a node no longer reports, because its restored copy would stop it for good.

use std::thread::sleep;
use std::time::{Duration, Instant};

use cmtp_client_audit::AuditError;
use cmtp_client_audit::archive::NodeArchive;
use cmtp_server_node::archive::SingleReport;
use cmtp_server_node::fleet::ReportObject;
use cmtp_server_store::clock::{self, Micros};

use crate::cluster::restore::RestoreError;

/// A node that was seen not to report.
pub(super) struct Stopped<'a> {
    node: &'a NodeArchive,
    /// The time of its last report.
    time: Option<u64>,
    /// The time of the last entry that can follow that report, unless the node runs without reporting.
    until: u64,
}

/// The facts of a report, whether or not the node is in a fleet.
struct Report {
    time: u64,
    /// The time that must pass without another report. It is zero after a stop.
    silence: Duration,
    /// The time by which a running node would have reported again.
    until: u64,
}

impl<'a> Stopped<'a> {
    /// Waits until the node would have reported again, and tells `on_wait` how long that takes.
    pub(super) fn watch(
        node: &'a NodeArchive,
        on_wait: Option<fn(Duration)>,
    ) -> Result<Self, RestoreError> {
        let report = Report::last(node)?;
        let until = report.as_ref().map_or(0, |it| it.until);
        let stopped = Self { node, time: report.as_ref().map(|it| it.time), until };
        let silence = report.map_or(Duration::ZERO, |it| it.silence);
        if let Some(on_wait) = on_wait.filter(|_| !silence.is_zero()) {
            on_wait(silence);
        }
        let started = Instant::now();
        while started.elapsed() < silence {
            sleep(POLL_INTERVAL);
            stopped.check()?;
        }
        Ok(stopped)
    }

    /// Returns a warning if the node has not reported for `last_entry`, as after a return to an earlier release.
    pub(super) fn warning(&self, last_entry: u64) -> Option<String> {
        (last_entry > self.until).then(|| NO_REPORT.to_owned())
    }

    /// Fails if the node has reported since.
    pub(super) fn check(&self) -> Result<(), RestoreError> {
        if Report::last(self.node)?.map(|it| it.time) > self.time {
            return Err(RestoreError::Reporting(self.node.did));
        }
        Ok(())
    }
}

impl Report {
    fn last(node: &NodeArchive) -> Result<Option<Self>, AuditError> {
        let now = clock::now();
        let report = |time, silence: Duration, has_stopped: bool, age: Duration| {
            let is_over = has_stopped || age > CLOCK_ERROR_MAX;
            let silence = if is_over { Duration::ZERO } else { silence.min(SILENCE_MAX) };
            Self { time, silence, until: u64::MAX }
        };
        let single = SingleReport::read(node)?.map(|(it, stored)| {
            let age = Micros(now).since(stored);
            Self { until: it.until(), ..report(it.time, it.silence(), it.stopped, age) }
        });
        let object = ReportObject::read(node)?;
        let of_fleet = object.report().map(|it| {
            // [FLT-14] Two reports, with the time for their requests.
            let silence = it.report.silence.interval() * 5 / 2;
            report(it.time, silence, it.report.stopped_at.is_some(), object.age(now))
        });
        Ok(single.into_iter().chain(of_fleet).max_by_key(|it| it.time))
    }
}

/// The silence at the longest interval between uploads.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const NO_REPORT: &str = "the archive has no report that shows whether the node still runs; check that it has stopped, because this copy would stop it for good";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// S3 rejects a request from a clock that is off by more than 15 minutes.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(20 * 60);
