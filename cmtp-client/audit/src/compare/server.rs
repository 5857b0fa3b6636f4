//! The check of a server's journal against a forwarder's calls.

use std::collections::{BTreeMap, HashMap, HashSet};

use cmtp_base::clock::Micros;
use cmtp_codec::journal::Record;
use cmtp_codec::mesh::{FORWARDED_LAYERS, ForwardedTarget};
use cmtp_codec::{Core, Entry, PublicKey};
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, Opcode, SECOND, limits};

use crate::compare::forwarder::{Call, Claim, ForwardedCalls, SealState, Unsettled};
use crate::compare::{
    Comparison, Difference, DifferenceKind, Fingerprint, PrunedUntil, ServerResult, UnknownWrite,
    has_flag, layers, opened_log, request_cores,
};

/// Reads a server's records in order, and compares them with the forwarder's calls.
#[derive(Debug)]
pub(super) struct ServerCheck {
    sent: ForwardedCalls,
    /// The served messages that have not ended, by the index of their first entry.
    open: BTreeMap<u64, OpenMessage>,
    /// The callers and message ids of the writes that the server executed.
    executed: HashSet<Fingerprint>,
    /// The server's results of the writes that the forwarder closed as unknown, by call.
    results: HashMap<u32, Settled>,
    /// The ids of those writes, and whether the server has a forgotten write with the same id.
    is_forgotten: HashMap<[u8; 16], bool>,
    log: u32,
    /// The time at which the latest log after a restore was opened.
    restored: Option<u64>,
    entries: u64,
    /// The time of the last entry.
    end: u64,
    pruned: PrunedUntil,
}

/// The request of a served message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Served {
    caller: PublicKey,
    forward: Core,
    /// `None` if the message is redacted.
    forwarder: Option<PublicKey>,
}

#[derive(Clone, Copy, Debug)]
struct OpenMessage {
    served: Served,
    /// The position of the forwarder's call.
    call: Option<u32>,
    /// The log number and index of the first entry.
    begin: (u32, u64),
    /// The latest entry and its index.
    last: (u64, Entry),
    /// Whether the call's `peer-seal` is one of this message's seals or interim seals.
    has_seal: bool,
}

#[derive(Clone, Copy, Debug)]
struct Settled {
    result: ServerResult,
    entry: (u64, u16),
}

impl Served {
    /// Returns the request if `record` is the first of a served message, and not forgotten.
    pub(super) fn read(index: u64, record: &Record) -> Option<Self> {
        let entry = &record.entry;
        let is_first = entry.is_of_message() && record.begin == index;
        let is_long_enough = entry.layers as usize > FORWARDED_LAYERS;
        if !is_first || !is_long_enough || !ForwardedTarget::can_forward(entry.opcode) {
            return None;
        }
        let [origin, forward] = request_cores(record)?;
        let forwarder = layers(index, record).first().and_then(|it| it.key(FieldIndex::AUDIENCE));
        Some(Self { caller: origin.actor, forward, forwarder })
    }

    pub(super) fn is_from(&self, node: &PublicKey) -> bool {
        self.forwarder == Some(*node)
    }
}

impl ServerCheck {
    pub(super) fn new(sent: ForwardedCalls, pruned: PrunedUntil) -> Self {
        Self {
            is_forgotten: sent.unknown.values().map(|it| (it.message_id, false)).collect(),
            sent,
            open: BTreeMap::new(),
            executed: HashSet::new(),
            results: HashMap::new(),
            log: 0,
            restored: None,
            entries: 0,
            end: 0,
            pruned,
        }
    }

    /// Adds the server's next record.
    pub(super) fn add(&mut self, index: u64, record: &Record) {
        let entry = record.entry;
        (self.entries, self.end) = (index + 1, entry.time);
        if let Some(log) = opened_log(index, &entry) {
            (self.log, self.restored) = (log, Some(entry.time));
        }
        if !entry.is_of_message() {
            return;
        }
        // [AUD-20] F is in the entry, so erased and expired messages match, too.
        let sealed = self.sent.by_seal.get(&self.sent.fingerprints.of(&entry.seal.0)).copied();
        if let Some(call) = self.call(sealed).filter(|call| call.seal == SealState::Awaited) {
            call.seal = SealState::Found;
        }
        if !record.hidden.keys.has_cores() && is_write(entry.opcode) {
            self.is_forgotten.entry(entry.message_id).and_modify(|it| *it = true);
        }
        let open = self.open.remove(&record.begin).or_else(|| self.begin(index, record));
        let Some(mut open) = open else { return };
        open.last = (index, entry);
        open.has_seal |= sealed.is_some() && sealed == open.call;
        if entry.ends_message() {
            self.compare(&open);
        } else {
            self.open.insert(record.begin, open);
        }
    }

    fn begin(&self, index: u64, record: &Record) -> Option<OpenMessage> {
        let served = Served::read(index, record)?;
        let forward = self.sent.fingerprints.of(&served.forward.hash().0);
        let call = self.sent.by_forward.get(&forward).copied();
        let (begin, last) = ((self.log, index), (index, record.entry));
        (call.is_some() || served.is_from(&self.sent.result.forwarder)).then_some(OpenMessage {
            served,
            call,
            begin,
            last,
            has_seal: false,
        })
    }

    /// Compares a served message that has ended, or is open at the end of the journal.
    fn compare(&mut self, message: &OpenMessage) {
        let (index, entry) = message.last;
        if !is_write(entry.opcode) {
            let is_lacking = message.call.is_none() && !self.is_forgotten_by_forwarder(&entry);
            self.sent.result.reads_at_server_only += u64::from(is_lacking);
            return;
        }
        let Some(result) = result_of(&entry) else { return };
        if let Some(position) = message.call.filter(|it| self.sent.unknown.contains_key(it)) {
            let settled = Settled { result, entry: (index, entry.status.0) };
            let known = self.results.entry(position).or_insert(settled);
            if known.result == ServerResult::NotDone {
                *known = settled;
            }
        }
        if result == ServerResult::NotDone {
            return;
        }
        let Some(kind) = self.contradiction(message, result) else { return };
        let call = self.call(message.call);
        let forwarder_index = call.map(|call| {
            call.seal = SealState::Contradicted;
            call.index
        });
        let message_id = Some(entry.message_id);
        self.sent.result.find(Difference {
            kind,
            forwarder_index,
            server_index: index,
            message_id,
        });
    }

    /// [AUD-21] Returns how the forwarder's journal contradicts a write that reached a service.
    fn contradiction(
        &mut self,
        message: &OpenMessage,
        result: ServerResult,
    ) -> Option<DifferenceKind> {
        let (_, entry) = message.last;
        let id = [&message.served.caller.0[..], &entry.message_id].concat();
        if !self.executed.insert(self.sent.fingerprints.of(&id)) {
            return Some(DifferenceKind::ExecutedTwice);
        }
        let Some(Call { claim, seal, .. }) = self.call(message.call).copied() else {
            let is_due = self.is_intent_due(message);
            if let Some(&is_denied) =
                self.sent.forgotten.get(&self.sent.fingerprints.of(&entry.message_id))
            {
                // A retry may follow the end of the forwarder's journal.
                let is_done = result == ServerResult::Done;
                return (is_denied && is_done && is_due).then_some(DifferenceKind::EffectDenied);
            }
            if message.served.forward.time < self.sent.pruned.time {
                self.sent.result.erased += 1;
                return None;
            }
            self.sent.result.pending += u64::from(!is_due);
            return is_due.then_some(DifferenceKind::ForwarderLacks);
        };
        // A server that does not know the outcome itself contradicts nothing.
        if result != ServerResult::Done {
            return None;
        }
        match (claim, seal) {
            (Claim::NoEffect, _) => Some(DifferenceKind::EffectDenied),
            (Claim::Ended, SealState::Awaited | SealState::Found) if !message.has_seal => {
                Some(DifferenceKind::OtherResponse)
            }
            _ => None,
        }
    }

    /// Returns whether the forwarder's journal reaches beyond the intent of a served write.
    fn is_intent_due(&self, message: &OpenMessage) -> bool {
        // [MSH-21] The intent precedes the server's entry, and so every later receipt.
        let has_later_receipt = self.sent.newest_receipt.is_some_and(|it| it >= message.begin);
        // [AUD-21] Otherwise only the forward layer's time bounds it.
        let latest = message.served.forward.time.saturating_add(limits::CLOCK_SKEW_MAX * SECOND);
        has_later_receipt || self.sent.end > latest
    }

    fn is_forgotten_by_forwarder(&self, entry: &Entry) -> bool {
        self.sent.forgotten.contains_key(&self.sent.fingerprints.of(&entry.message_id))
    }

    fn call(&mut self, position: Option<u32>) -> Option<&mut Call> {
        self.sent.calls.get_mut(position? as usize)
    }

    /// Counts the forwarder's calls, and reports those that the server's journal lacks.
    pub(super) fn finish(mut self) -> Comparison {
        for message in std::mem::take(&mut self.open).values() {
            self.compare(message);
        }
        for (position, call) in (0..).zip(std::mem::take(&mut self.sent.calls)) {
            let is_lacking = call.seal == SealState::Awaited && self.is_entry_due(&call);
            // A redacted call that this server does not know may have gone to another peer.
            let is_ours = call.seal != SealState::Redacted || self.results.contains_key(&position);
            let unknown = self.sent.unknown.get(&position).filter(|_| is_ours);
            let unknown = unknown.map(|write| self.settle(position, &call, write));
            let result = &mut self.sent.result;
            match (call.seal, unknown) {
                (SealState::Contradicted, _) => {}
                _ if is_lacking && call.server_index < self.pruned.index => result.erased += 1,
                _ if is_lacking => result.find(Difference {
                    kind: DifferenceKind::ServerLacks,
                    forwarder_index: Some(call.index),
                    server_index: call.server_index,
                    message_id: None,
                }),
                (_, Some(unknown)) => result.unknown.push(unknown),
                (SealState::Found, _) => result.matched += 1,
                (SealState::Redacted, _) => result.erased += 1,
                (SealState::Absent, _) if call.claim != Claim::Open => result.unanswered += 1,
                (SealState::Absent | SealState::Awaited, _) => result.pending += 1,
            }
        }
        Comparison { server_restored: self.restored, ..self.sent.result }
    }

    /// [AUD-20] Returns whether the server's journal reaches the entry that a receipt names.
    fn is_entry_due(&self, call: &Call) -> bool {
        let log = self.sent.logs.get(usize::from(call.log)).copied().unwrap_or_default();
        let has_index = log == self.log && call.server_index < self.entries;
        has_index || log < self.log || u64::from(call.seconds) < Micros(self.end).seconds()
    }

    /// [AUD-22] Returns the server's result of a write that the forwarder closed as unknown.
    fn settle(&self, position: u32, call: &Call, write: &Unsettled) -> UnknownWrite {
        let settled = self.results.get(&position);
        let skew = limits::CLOCK_SKEW_MAX * SECOND;
        let may_be_lost = self.restored.is_some_and(|at| at.saturating_add(skew) >= write.sent)
            || write.sent < self.pruned.time
            || self.is_forgotten.get(&write.message_id) == Some(&true);
        let result = match settled {
            Some(settled) => settled.result,
            None if self.end > write.deadline && !may_be_lost => ServerResult::NotDone,
            None => ServerResult::Undetermined,
        };
        UnknownWrite {
            message_id: write.message_id,
            forwarder_index: call.index,
            result,
            server_entry: settled.map(|it| it.entry),
        }
    }
}

pub(super) const fn is_write(inner: Opcode) -> bool {
    matches!(inner, Opcode::SW | Opcode::EW | Opcode::AW | Opcode::RW)
}

/// Returns the result that a write's latest entry states, or `None` if a retry may still succeed.
fn result_of(entry: &Entry) -> Option<ServerResult> {
    if !entry.ends_message() || entry.claims_id() && has_flag(entry, EntryFlags::OUTCOME_UNKNOWN) {
        Some(ServerResult::Undetermined)
    } else if entry.entry_type == EntryType::OUTCOME && !has_flag(entry, EntryFlags::NO_EFFECT) {
        Some(ServerResult::Done)
    } else {
        entry.claims_id().then_some(ServerResult::NotDone)
    }
}
