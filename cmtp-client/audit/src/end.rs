//! The checks at the end of an audit, and its result.

use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_codec::audit::{Auditor, Finding, Summary, What};
use cmtp_codec::log::{Checkpoint, Policy, SignedCheckpoint, VerifierKey, parse_log_origin};

use crate::{Audit, AuditError, AuditReport, Journal, declares_theft};

impl Audit {
    /// Audits the rest, and returns the verdict with its gaps and caveats. `now` is in microseconds since 1970.
    ///
    /// # Errors
    /// [`AuditError`] if a file can't be read.
    pub fn report(mut self, now: u64) -> Result<AuditReport, AuditError> {
        let mut has_more = true;
        while has_more {
            has_more = self.step()?;
            self.findings();
            self.unchecked();
        }
        self.check_end(now)?;
        let keys = self.auditor.keys().cloned();
        let is_witnessed = self.policy.as_ref().is_some_and(Policy::asks_for_witnesses);
        // [AUD-36] The thief of a layer key has the log key too.
        let mut lists = self.thefts.iter().map(|it| &**it).chain(&keys);
        self.context.is_end_stolen = match self.auditor.sealer() {
            Some(key) => lists.any(|it| it.is_marked(&key)),
            None => !is_witnessed && !self.is_log_trusted && lists.any(declares_theft),
        };
        self.context.retention = self.history.longest_retention;
        let (summary, findings) = self.auditor.finish(now);
        self.listed.add_findings(&findings);
        let may_be_forged = self.context.is_end_stolen
            || summary.unattested.iter().any(|it| self.context.may_be_spliced(it));
        Ok(AuditReport {
            node: self.node,
            checkpoint: self.checkpoint,
            keys,
            changes: self.history.changes(summary.period.start),
            summary,
            findings: self.listed.findings,
            time: now,
            is_trusted: self.context.is_node_trusted || self.is_log_trusted,
            is_witnessed,
            may_be_forged,
            skipped: self.listed.skipped,
            context: self.context,
        })
    }

    /// Ends the audit here, and returns the counts and the remaining findings. `now` is in microseconds since 1970.
    ///
    /// An audit without findings may still be incomplete. For the verdict, call [`Audit::report`] instead.
    ///
    /// # Errors
    /// [`AuditError`] if a file can't be read.
    pub fn finish(mut self, now: u64) -> Result<(Summary, Vec<Finding>), AuditError> {
        self.check_end(now)?;
        Ok(self.auditor.finish(now))
    }

    fn check_end(&mut self, now: u64) -> Result<(), AuditError> {
        self.load_tiles(self.auditor.next_index())?;
        if let Some(archive) = self.journal.as_ref().and_then(Journal::archive) {
            archive.each_statement(|statement| self.auditor.accept_erased(statement))?;
            self.auditor.accept_erased_beyond_checkpoint();
        }
        if let Some(checkpoint) = &self.checkpoint {
            // Use the last key list in the log, because the keys may have been rotated.
            let origin = &checkpoint.untrusted().origin;
            let named = self.policy.iter().flat_map(|policy| &policy.logs);
            let mut keys: Vec<_> = self
                .log_key
                .iter()
                .chain(named.filter(|key| key.name() == origin))
                .cloned()
                .collect();
            if keys.is_empty() {
                keys = self.auditor.keys().map_or(Vec::new(), |keys| keys.log_keys(origin));
            }
            check_checkpoint(&mut self.auditor, checkpoint, &keys, self.policy.as_ref());
            check_log_number(&mut self.auditor, checkpoint.untrusted(), self.policy.as_ref());
        } else if self.policy.as_ref().is_some_and(Policy::asks_for_witnesses)
            // [AUD-3] Without commits, nothing else is signed.
            || self.context.log_only && self.entries() > 0
        {
            self.auditor.find(Finding::of_log(What::Checkpoint("missing".to_owned())));
        }
        if let Some(max_age) = self.max_age.filter(|_| self.entries() > 0) {
            check_age(&mut self.auditor, now, max_age);
        }
        let start = self.auditor.period(now).start;
        if let Some(decisions) = &self.decisions {
            self.history.findings(start, &decisions.used).for_each(|it| self.auditor.find(it));
        }
        Ok(())
    }
}

/// [AUD-3] The checkpoint MUST be signed by the log, and by as many witnesses as the policy
/// requires.
fn check_checkpoint(
    auditor: &mut Auditor,
    checkpoint: &SignedCheckpoint,
    keys: &[VerifierKey],
    policy: Option<&Policy>,
) {
    let mut results = keys.iter().map(|key| checkpoint.verify(key).map(drop));
    let fault = match results.next() {
        None => Some("no log key of the node is known to verify it".to_owned()),
        Some(first) => results.fold(first, Result::or).err().map(|error| error.to_string()),
    };
    let unsigned = match policy.map(|policy| policy.judge(checkpoint)) {
        None => None,
        Some(Err(error)) => Some(error.to_string()),
        // [LOG-14] As in the verdict on a proof.
        Some(Ok(cosigned)) if cosigned.is_quorum && !cosigned.is_log => {
            Some(format!("the policy does not list its log, {}", checkpoint.untrusted().origin))
        }
        Some(Ok(cosigned)) if cosigned.is_quorum => None,
        Some(Ok(cosigned)) => Some(format!(
            "cosigned by {} of the policy's witnesses, which is not a quorum",
            cosigned.witnesses.len()
        )),
    };
    for fault in fault.into_iter().chain(unsigned) {
        auditor.find(Finding::of_log(What::Checkpoint(fault)));
    }
}

/// [AUD-25] The checkpoint MUST be of a log that the entries open, and of the last one if witnesses
/// are required.
fn check_log_number(auditor: &mut Auditor, checkpoint: &Checkpoint, policy: Option<&Policy>) {
    let Some((_, number)) = parse_log_origin(&checkpoint.origin) else { return };
    let last = auditor.log_number();
    // A served log has no entry before its first bundle, so it may lack the one that declares a restore.
    let has_restores = auditor.base().index == 0 || auditor.base().signed_by.is_some();
    let fault = if number > last && has_restores && auditor.next_index() >= checkpoint.size {
        format!("it is of log {number}, but no entry declares that restore")
    } else if number < last && policy.is_some_and(Policy::asks_for_witnesses) {
        format!("it is of log {number}, so no witness has cosigned the restore to log {last}")
    } else {
        return;
    };
    auditor.find(Finding::of_log(What::Checkpoint(fault)));
}

/// [AUD-29] The last entry MUST be within `max_age` of `now`. A future time would pass for long.
fn check_age(auditor: &mut Auditor, now: u64, max_age: Duration) {
    let age = Duration::from_micros(now.abs_diff(auditor.last_time()));
    if age > max_age {
        let side = if auditor.last_time() > now { "in the future" } else { "old" };
        let age = format_duration(Duration::from_secs(age.as_secs()));
        let text = format!("is {age} {side}, and the limit is {}", format_duration(max_age));
        auditor.find(Finding::of_log(What::Stale(text)));
    }
}
