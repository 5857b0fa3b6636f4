//! The calls that a forwarder's journal records for one server.

use std::collections::{BTreeMap, HashMap};

use cmtp_base::clock::Micros;
use cmtp_codec::journal::Record;
use cmtp_codec::log::parse_log_origin;
use cmtp_codec::mesh::{ForwardedTarget, PeerSeal};
use cmtp_codec::{Entry, PublicKey};
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, Opcode, SECOND, Status, Step, limits};

use crate::compare::{
    Comparison, Fingerprint, Fingerprints, PrunedUntil, has_flag, layers, request_cores,
};

/// A record of each call, with the indexes that the server's entries are looked up in.
#[derive(Debug)]
pub(super) struct ForwardedCalls {
    pub(super) result: Comparison,
    pub(super) calls: Vec<Call>,
    pub(super) fingerprints: Fingerprints,
    /// Positions in `calls`, by the hash of the forward layer.
    pub(super) by_forward: HashMap<Fingerprint, u32>,
    /// Positions in `calls`, by `peer-seal`.
    pub(super) by_seal: HashMap<Fingerprint, u32>,
    /// The writes with `outcome-unknown`, by their position in `calls`.
    pub(super) unknown: BTreeMap<u32, Unsettled>,
    /// The ids of messages of which only the entries remain, and whether all of them ended without
    /// effect.
    pub(super) forgotten: HashMap<Fingerprint, bool>,
    /// The numbers of the server's logs that receipts name.
    pub(super) logs: Vec<u32>,
    /// The highest log number and index in a receipt of the server.
    pub(super) newest_receipt: Option<(u32, u64)>,
    /// The time of the last entry.
    pub(super) end: u64,
    pub(super) pruned: PrunedUntil,
    /// The messages that have not ended, by the index of their first entry.
    open: HashMap<u64, OpenCall>,
}

/// One forwarded call. There may be many millions, so it has 24 bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    /// Index of its latest entry in the forwarder's journal.
    pub(super) index: u64,
    /// The index, the position in [`ForwardedCalls::logs`] and the time in seconds of the server's
    /// receipt, if the seal is awaited.
    pub(super) server_index: u64,
    pub(super) log: u16,
    pub(super) seconds: u32,
    pub(super) claim: Claim,
    pub(super) seal: SealState,
}

/// The forwarder's statement about a call's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    Open,
    Ended,
    NoEffect,
    Unknown,
}

/// The state of the search for a call's `peer-seal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SealState {
    /// The call has no seal whose receipt names an index.
    Absent,
    /// The forwarder redacted the call, so its seal and even its server are unknown.
    Redacted,
    Awaited,
    Found,
    /// The call has a finding.
    Contradicted,
}

/// A write whose outcome the forwarder does not know.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unsettled {
    pub(super) message_id: [u8; 16],
    /// The time of the intent.
    pub(super) sent: u64,
    /// The latest time at which the server can have journalled its execution.
    pub(super) deadline: u64,
}

#[derive(Clone, Copy, Debug)]
struct OpenCall {
    position: u32,
    sent: u64,
    not_after: u64,
}

impl ForwardedCalls {
    pub(super) fn new(forwarder: PublicKey, server: PublicKey, pruned: PrunedUntil) -> Self {
        Self {
            result: Comparison::new(forwarder, server),
            calls: Vec::new(),
            fingerprints: Fingerprints::default(),
            by_forward: HashMap::new(),
            by_seal: HashMap::new(),
            unknown: BTreeMap::new(),
            forgotten: HashMap::new(),
            logs: Vec::new(),
            newest_receipt: None,
            end: 0,
            pruned,
            open: HashMap::new(),
        }
    }

    /// Adds the forwarder's next record.
    pub(super) fn add(&mut self, index: u64, record: &Record) {
        let entry = &record.entry;
        self.end = entry.time;
        if !entry.is_of_message() || !ForwardedTarget::is_opcode(entry.opcode) {
            return;
        }
        // [AUD-21] The entry's flags survive an erasure.
        if !record.hidden.keys.has_cores() && entry.ends_message() {
            let is_denied =
                entry.entry_type == EntryType::REFUSAL || Claim::of(entry) == Claim::NoEffect;
            *self.forgotten.entry(self.fingerprints.of(&entry.message_id)).or_insert(true) &=
                is_denied;
        }
        let open = match record.begin == index {
            true => self.begin(index, record),
            false => self.open.remove(&record.begin),
        };
        match open {
            Some(open) if entry.ends_message() => self.close(index, record, open),
            Some(open) => drop(self.open.insert(record.begin, open)),
            None => {}
        }
    }

    /// Returns `None` if the call is forgotten, was never sent, or is for another server.
    fn begin(&mut self, index: u64, record: &Record) -> Option<OpenCall> {
        let entry = &record.entry;
        if !record.hidden.keys.has_cores() {
            self.result.erased += 1;
            return None;
        }
        let [_, forward] = request_cores(record).filter(|[_, it]| it.status == Status::NONE)?;
        let layers = layers(index, record);
        let origin = layers.first().filter(|layer| layer.step == Step::ORIGIN);
        let seal = match origin {
            Some(origin) if ForwardedTarget::of(origin)?.peer != self.result.server => return None,
            Some(_) => SealState::Absent,
            None => SealState::Redacted,
        };
        let position = u32::try_from(self.calls.len()).ok()?;
        self.calls.push(Call {
            index,
            server_index: 0,
            log: 0,
            seconds: 0,
            claim: Claim::Open,
            seal,
        });
        self.by_forward.insert(self.fingerprints.of(&forward.hash().0), position);
        let latest = entry.time.saturating_add(limits::NOT_AFTER_MAX * SECOND);
        let not_after = origin.and_then(|it| it.number(FieldIndex::NOT_AFTER)).unwrap_or(latest);
        Some(OpenCall { position, sent: entry.time, not_after })
    }

    fn close(&mut self, index: u64, record: &Record, open: OpenCall) {
        let Some(call) = self.calls.get_mut(open.position as usize) else { return };
        (call.index, call.claim) = (index, Claim::of(&record.entry));
        if call.claim == Claim::Unknown {
            let deadline = open.not_after.saturating_add(limits::CLOCK_SKEW_MAX * SECOND);
            let message_id = record.entry.message_id;
            self.unknown.insert(open.position, Unsettled { message_id, sent: open.sent, deadline });
        }
        let Some(check) = layers(index, record).pop().filter(|it| it.step == Step::CHECK) else {
            call.seal = SealState::Redacted;
            return;
        };
        let Ok(Some(PeerSeal { hash, receipt, .. })) = PeerSeal::read(&check) else { return };
        // [MSH-17] A rejection may have a receipt that promises no entry.
        let Some(server_index) = receipt.index() else { return };
        let log = parse_log_origin(&receipt.statement.log_origin).map_or(0, |(_, log)| log);
        (call.seal, call.server_index) = (SealState::Awaited, server_index);
        if self.logs.last() != Some(&log) && self.logs.len() <= usize::from(u16::MAX) {
            self.logs.push(log);
        }
        call.log = u16::try_from(self.logs.len() - 1).unwrap_or(u16::MAX);
        call.seconds = u32::try_from(Micros(receipt.statement.time).seconds()).unwrap_or(u32::MAX);
        self.by_seal.insert(self.fingerprints.of(&hash.0), open.position);
        self.newest_receipt = self.newest_receipt.max(Some((log, server_index)));
    }
}

impl Claim {
    fn of(end: &Entry) -> Self {
        match end.opcode {
            Opcode::PW if has_flag(end, EntryFlags::OUTCOME_UNKNOWN) => Self::Unknown,
            Opcode::PW if has_flag(end, EntryFlags::NO_EFFECT) => Self::NoEffect,
            _ => Self::Ended,
        }
    }
}
