//! Comparison of the journals of two peers: `cmtp-spec/spec/20-audit.md`, section Comparison.
//!
//! For each direction, `forwarder` collects a small record of every forwarded call, and `server`
//! then checks the other journal against those records.

mod forwarder;
mod lost;
mod report;
mod server;

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;

use cmtp_codec::journal::{Base, Record, read_links};
use cmtp_codec::mesh::FORWARDED_LAYERS;
use cmtp_codec::{Core, Entry, Layer, Link};
use cmtp_spec::{EntryFlags, EntryType, SECOND, Step, limits};

use crate::compare::forwarder::ForwardedCalls;
pub use crate::compare::report::{
    Comparison, Difference, DifferenceKind, LostCall, ServerResult, UnknownWrite,
};
use crate::compare::server::{Served, ServerCheck, is_write};
use crate::{Audit, AuditError, Journal};

/// Compares the calls that two nodes forwarded to each other.
///
/// Pass audits that have not taken a step. Each journal is audited while it is read. `progress`
/// receives the number of entries read so far, which counts a journal again if the second node
/// forwarded calls, or if calls are lost. The result has the calls from the first node, and then those from the
/// second.
///
/// Time is linear in the size of the journals. Memory grows by about 90 bytes per forwarded call.
///
/// # Errors
/// [`AuditError::Unsound`] if an audit has a finding, [`AuditError::NoRecords`] if the messages of
/// a journal can't be decrypted, [`AuditError::SameNode`], or an error from reading.
pub fn compare(
    first: Audit,
    second: Audit,
    mut progress: impl FnMut(u64),
) -> Result<[Comparison; 2], AuditError> {
    let (a, b) = (first.node(), second.node());
    if a == b {
        return Err(AuditError::SameNode { node: a });
    }
    let has_records =
        |it: &Audit| !it.context.log_only && it.journal.as_ref().is_some_and(Journal::has_keys);
    if let Some(audit) = [&first, &second].into_iter().find(|it| !has_records(it)) {
        return Err(AuditError::NoRecords { folder: folder(audit) });
    }
    let mut total = 0;
    let mut advance = |entries| {
        total += entries;
        progress(total);
    };
    let [first_base, second_base] = [&first, &second].map(|it| PrunedUntil::of(it.auditor.base()));
    let mut from_first = ForwardedCalls::new(a, b, first_base);
    let mut has_served = false;
    let mut erased = [0; 2];
    let mut doubtful_times = read(first.clone(), &mut advance, |index, record| {
        erased[0] += u64::from(is_forgotten_write(index, record));
        from_first.add(index, record);
        has_served = has_served || Served::read(index, record).is_some_and(|it| it.is_from(&b));
    })?;
    let mut at_second = ServerCheck::new(from_first, second_base);
    let mut from_second = ForwardedCalls::new(b, a, second_base);
    doubtful_times += read(second.clone(), &mut advance, |index, record| {
        erased[1] += u64::from(is_forgotten_write(index, record));
        at_second.add(index, record);
        from_second.add(index, record);
    })?;
    let mut forward = at_second.finish();
    let is_used = has_served || !from_second.calls.is_empty();
    let mut at_first = ServerCheck::new(from_second, first_base);
    if is_used {
        read(first.clone(), &mut advance, |index, record| at_first.add(index, record))?;
    }
    let mut back = at_first.finish();
    [back.erased_at_server, forward.erased_at_server] = erased;
    [back.doubtful_times, forward.doubtful_times] = [doubtful_times; 2];
    lost::describe(&mut forward, first, &mut advance)?;
    lost::describe(&mut back, second, &mut advance)?;
    Ok([forward, back])
}

/// Runs an audit to its end, and passes each record to `add`. Returns the number of messages with a doubtful time.
fn read(
    mut audit: Audit,
    advance: &mut impl FnMut(u64),
    mut add: impl FnMut(u64, &Record),
) -> Result<u64, AuditError> {
    let folder = folder(&audit);
    // The comparison names the calls that a restore has lost.
    audit.auditor.accept_losses(u32::MAX);
    // [AUD-20] A difference proves nothing if one of the journals is invalid.
    let check = |findings: Vec<_>| match findings.into_iter().next() {
        Some(finding) => {
            Err(AuditError::Unsound { folder: folder.clone(), finding: Box::new(finding) })
        }
        None => Ok(()),
    };
    loop {
        let before = audit.entries();
        let has_more = audit.step_with(|commit, _| {
            (commit.first..).zip(&commit.pieces).for_each(|(index, record)| add(index, record));
        })?;
        check(audit.findings())?;
        advance(audit.entries() - before);
        if !has_more {
            // Only callers' receipts depend on the auditor's clock.
            let (summary, findings) = audit.finish(0)?;
            return check(findings).map(|()| summary.clock_behind);
        }
    }
}

fn folder(audit: &Audit) -> PathBuf {
    let parent = audit.journal.as_ref().and_then(|journal| journal.folder().parent());
    parent.map(PathBuf::from).unwrap_or_default()
}

/// Returns the cores of the origin and the forward layer, from a message's first record. They
/// survive a redaction.
fn request_cores(record: &Record) -> Option<[Core; 2]> {
    let links = read_links(record.hidden.cores(&record.entry.seal)?, 0).ok()?;
    match (links.first()?, links.get(FORWARDED_LAYERS - 1)?) {
        (Link::Core(origin), Link::Core(forward)) if forward.core.step == Step::FORWARD => {
            Some([origin.core, forward.core])
        }
        _ => None,
    }
}

/// Returns the layers of the record at `index`, or none if its content is erased.
fn layers(index: u64, record: &Record) -> Vec<Layer> {
    let content = record.hidden.content(&record.entry.seal);
    let links = content.and_then(|it| read_links(it, u32::from(record.begin != index)).ok());
    let layer = |link| match link {
        Link::Layer(layer) => Some(layer),
        Link::Core(_) => None,
    };
    links.into_iter().flatten().filter_map(layer).collect()
}

/// [AUD-24] Returns whether `record` begins a write that may have been served for a peer, and whose
/// origin is unknown.
fn is_forgotten_write(index: u64, record: &Record) -> bool {
    let entry = &record.entry;
    entry.is_of_message()
        && record.begin == index
        // A served write has an admit layer, and then reaches a service.
        && entry.layers as usize > FORWARDED_LAYERS + 1
        && is_write(entry.opcode)
        && !record.hidden.keys.has_cores()
}

const fn has_flag(entry: &Entry, flag: EntryFlags) -> bool {
    entry.flags.0 & flag.0 != 0
}

/// Returns the log number that `entry` opens, if it is the start of a later log.
fn opened_log(index: u64, entry: &Entry) -> Option<u32> {
    (entry.entry_type == EntryType::OPENED && index > 0).then_some(entry.layers)
}

/// [AUD-31] The end of the part of a journal in which a missing call proves nothing.
#[derive(Clone, Copy, Debug)]
struct PrunedUntil {
    index: u64,
    /// By either node's clock, in microseconds since 1970, or 0 if nothing is pruned.
    time: u64,
}

impl PrunedUntil {
    fn of(base: &Base) -> Self {
        let skew = if base.index > 0 { limits::CLOCK_SKEW_MAX * SECOND } else { 0 };
        Self { index: base.index, time: base.time().saturating_add(skew) }
    }
}

/// A 96-bit hash. Its key is random, so neither node can produce collisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Fingerprint([u32; 3]);

#[derive(Debug, Default)]
struct Fingerprints(RandomState);

impl Fingerprints {
    fn of(&self, bytes: &[u8]) -> Fingerprint {
        Fingerprint([0_u8, 1, 2].map(|part| self.0.hash_one((part, bytes)) as u32))
    }
}
