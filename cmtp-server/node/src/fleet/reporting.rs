//! [FLT-14] When a node writes its report, and what that says.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use cmtp_client_audit::archive::ArchiveError;
use cmtp_codec::{Digest, Entry, PolicyFiles};
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::config::{Config, user_ids, withheld_items};
use cmtp_server_store::api_keys::ApiKey;
use cmtp_server_store::clock;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::SECOND;

use crate::Node;
use crate::fleet::{Membership, NodeReport, Pace, ReportObject};
use crate::own_thread::on_own_thread;
use crate::upload::UploadError;

/// The reason for writing a report.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// The node is about to serve.
    Start,
    /// The last report may have changed, or be due.
    Update,
    /// The node has archived everything, and exits.
    Stop,
}

/// The reports of this run. No lock is held during a request, so that a hung one delays no other.
#[derive(Default)]
pub(super) struct Reported {
    /// The last one that was written, and its time.
    last: Option<(NodeReport, Instant)>,
    /// The number of those that were begun.
    begun: u64,
    /// Whether that of the stop is among them.
    is_stopping: bool,
}

/// A report to write.
struct Draft {
    report: NodeReport,
    occasion: Occasion,
    /// Whether the node waited for its fleet when this was made.
    is_waiting: bool,
    pace: Pace,
    keys: Arc<NodeKeys>,
}

impl Node {
    /// Writes the node's report, if it has changed or is due.
    pub(crate) async fn report_to_fleet(
        &self,
        fleet: &Arc<Membership>,
        occasion: Occasion,
    ) -> Result<(), UploadError> {
        let fleet = Arc::clone(fleet);
        let live = self.pipeline.live();
        let journal = self.pipeline.ledger.journal.follow();
        let log = self.pipeline.ledger.journal.log_number();
        let archived = self.monitor.archived.load(Ordering::Relaxed);
        let keys = self.pipeline.iam.keys.get();
        let is_waiting = self.is_waiting_for_fleet();
        let policies = policy_digest(self.pipeline.iam.policies.get().policies().note());
        let removed = if self.is_certified() { Vec::new() } else { self.removed_keys() };
        on_own_thread(move || {
            let api_keys = api_key_digests(&live.config).collect();
            let is_behind =
                is_behind(&journal, if archived > 0 { archived } else { fleet.archived_before });
            let state = fleet.state.lock();
            // The previous run's report has the erasures that it did.
            if !state.is_resumed {
                return Ok(());
            }
            let erased = state.erased.iter().filter(|(_, done)| done.entries <= archived);
            let unsearched = erased.clone().filter(|(_, done)| !done.unsearched.is_empty());
            // [FLT-17] Until the node knows its fleet's silence, only the shortest lease is safe.
            let pace = state.known.as_ref().map_or(Pace::SHORTEST, |it| it.standing.silence);
            let troubles = [&state.upload_trouble, &state.erasure_trouble, &state.swept.warning];
            let report = NodeReport {
                name: fleet.name.clone(),
                log,
                stopped_at: (occasion == Occasion::Stop).then_some(archived),
                api_keys,
                policies,
                withheld: Some(withheld_digest(&live.config)),
                erased: erased.map(|(id, done)| (id.clone(), done.messages)).collect(),
                trouble: troubles.into_iter().find_map(Clone::clone),
                is_behind,
                silence: pace,
                blocks: state.blocks.map(|it| it.to_string()),
                user_ids: (occasion == Occasion::Start || !is_waiting)
                    .then(|| user_ids::of(&live.config)),
                removed,
                unsearched: unsearched
                    .map(|(id, it)| (id.clone(), it.unsearched.clone()))
                    .collect(),
                keys_checked: state.swept.checked.filter(|_| state.upload_trouble.is_none()),
            };
            drop(state);
            Draft { report, occasion, is_waiting, pace, keys }.send(&fleet)
        })
        .await
    }

    fn removed_keys(&self) -> Vec<String> {
        self.pipeline.iam.sessions.with_team(|team| {
            let keys = team.after(None).map(|(key, _)| key);
            keys.filter(|key| team.is_removed(key)).map(ToString::to_string).collect()
        })
    }
}

impl Membership {
    /// Estimates the time by the storage's clock, from the node's own last report. Blocks.
    pub fn storage_time(&self) -> Result<u64, ArchiveError> {
        let modified = ReportObject::read(&self.own)?.modified();
        let age = self.reported.lock().last.as_ref().map(|it| it.1.elapsed());
        Ok(modified.zip(age).map_or_else(clock::now, |(time, age)| time + clock::micros(age)))
    }
}

impl Draft {
    /// Writes it, unless it is an update that is not needed. Blocks.
    fn send(&self, fleet: &Membership) -> Result<(), UploadError> {
        let mut reported = fleet.reported.lock();
        let is_current = |(last, time): &(NodeReport, Instant)| {
            *last == self.report && time.elapsed() < self.pace.interval() && !fleet.lease.is_over()
        };
        if self.occasion == Occasion::Update && reported.last.as_ref().is_some_and(is_current) {
            return Ok(());
        }
        reported.begun += 1;
        reported.is_stopping |= self.occasion == Occasion::Stop;
        let number = reported.begun;
        drop(reported);
        let mut attempts = 1;
        loop {
            match self.attempt(fleet, number) {
                // An earlier report of this run may have arrived late.
                Err(UploadError::Storage(ArchiveError::Conflict { .. })) if attempts < ATTEMPTS => {
                    attempts += 1;
                }
                result => return result,
            }
        }
    }

    fn attempt(&self, fleet: &Membership, number: u64) -> Result<(), UploadError> {
        let object = ReportObject::read_to_replace(&fleet.own)?;
        if object.is_countersigned(&fleet.id) {
            return Err(UploadError::Retired("no longer active"));
        }
        // If a newer report is written after this check, the condition of this one's write fails.
        let Reported { begun, is_stopping, .. } = *fleet.reported.lock();
        let is_unwanted = match self.occasion {
            Occasion::Start => is_stopping,
            Occasion::Update => {
                let is_of_stop =
                    || object.report().is_some_and(|it| it.report.stopped_at.is_some());
                // A node that waits serves no call, so the report of its last stop stays true.
                is_stopping || begun > number || self.is_waiting && is_of_stop()
            }
            Occasion::Stop => false,
        };
        if !is_unwanted {
            let mut report = self.report.clone();
            // A node that waits may have settings with which it must not serve.
            report.user_ids = report.user_ids.or_else(|| object.report()?.report.user_ids);
            fleet.lease.renew(self.pace.lease(), || object.write(&report, &self.keys))?;
            fleet.reported.lock().last = Some((self.report.clone(), Instant::now()));
        }
        Ok(())
    }
}

/// Returns whether the first entry after the `archived` ones is overdue. Blocks.
fn is_behind(journal: &Follower, archived: u64) -> bool {
    let next = journal.entries(archived, 1).ok().and_then(|it| Entry::from_bytes(it.first()?));
    next.is_some_and(|it| clock::now().saturating_sub(it.time) > OVERDUE)
}

/// Returns the name of each API, with the digest of its keys. Blocks.
fn api_key_digests(config: &Config) -> impl Iterator<Item = (String, String)> {
    config.listener_apis().map(|api| {
        let digest = config.api_key_file(api).entries().map(|it| ApiKey::digest_of(&it));
        (api.to_string(), digest.unwrap_or_else(|_| NodeReport::INVALID_KEYS.to_owned()))
    })
}

/// Returns the digest of the policy files in `listing`, without the one that names the node's own listener.
fn policy_digest(listing: &[u8]) -> Option<String> {
    let files = PolicyFiles::from_listing(listing).ok()?;
    let shared = files.iter().filter(|(name, _)| *name != ListenerPolicy::FILE);
    let lines =
        String::from_iter(shared.map(|(name, text)| format!("{name} {}\n", Digest::of(text))));
    Some(Digest::of(lines.as_bytes()).to_string())
}

fn withheld_digest(config: &Config) -> String {
    Digest::of(Vec::from_iter(withheld_items(config)).join("\n").as_bytes()).to_string()
}

const ATTEMPTS: usize = 3;
/// Several times the longest interval between uploads, in microseconds.
const OVERDUE: u64 = 30 * SECOND;
