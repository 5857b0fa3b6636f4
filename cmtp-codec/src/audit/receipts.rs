//! Comparison of callers' receipts with the log.
//!
//! The findings wait for the end of the audit. A later entry can declare the restore that lost a
//! receipt's entry, or the theft of the key that signed it.

use std::collections::BTreeMap;

use cmtp_spec::SECOND;

use crate::audit::finding::{Finding, What};
use crate::audit::summary::{DestroyedCall, Summary};
use crate::audit::unchecked::{UncheckedReceipt, UncheckedReceiptReason};
use crate::hash::Digest;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::log::parse_log_origin;
use crate::message::Replay;
use crate::seal::Seal;
use crate::trust::Verified;

/// Callers' receipts, and what the log has shown of each so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallerReceipts {
    all: Vec<CallerReceipt>,
    /// Positions in `all`, by the attested index.
    by_index: BTreeMap<u64, Vec<usize>>,
    /// Positions in `all` of the receipts that attest no index, by leaf hash.
    by_leaf: BTreeMap<Digest, Vec<usize>>,
}

#[derive(Clone, Debug)]
struct CallerReceipt {
    name: String,
    seal: Seal,
    /// Whether the seal ends its message, and so covers all earlier ones.
    is_last: bool,
    is_stolen: bool,
    /// The log's number, or `None` if the receipt is of no log of this node.
    log_number: Option<u32>,
    leaf: Option<Digest>,
    state: Match,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Match {
    Unseen,
    /// The log has its leaf at this index.
    Found(u64),
    /// The same log has another entry at the index.
    Differs,
    /// A restore has given the index to another entry.
    Lost,
}

/// The end of the audited entries. Times are in microseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    /// The auditor's clock.
    pub(crate) now: u64,
    /// Entries that were due by this time must be in the log.
    pub(crate) logged_until: u64,
    /// Entries that were due by this time must be in an archive.
    pub(crate) archived_until: u64,
    /// Whether damage ended the audit early.
    pub(crate) is_broken: bool,
    /// The index before which entries may be pruned.
    pub(crate) base: u64,
    /// A time that no pruned entry exceeds.
    pub(crate) pruned_until: u64,
    /// The number of the last log.
    pub(crate) log_number: u32,
}

impl CallerReceipts {
    /// Adds the receipts of a message, which findings refer to as `name`. `node` is the audited
    /// node's root key.
    pub(crate) fn add(&mut self, name: &str, message: &Verified<Replay>, node: &PublicKey) {
        // [AUD-10] The check layer of a forwarded message carries the server's receipt.
        let forwarding = message.forwarding().filter(|it| !it.is_served);
        let served = forwarding.and_then(|it| it.seal).filter(|seal| seal.keys.root == *node);
        let message = &message.message;
        let interims = message.interims.iter().map(|(layers, seal)| (*layers, seal));
        let layers = u32::try_from(message.links.len()).unwrap_or(u32::MAX);
        let served = served.map(|it| {
            let layers = layers.saturating_sub(1 + u32::from(it.is_interim()));
            (layers, Seal { receipt: Some(it.receipt), ..Seal::new(it.key, it.hash) })
        });
        let seals: Vec<_> = match &served {
            Some((layers, seal)) => vec![(*layers, seal)],
            None => interims.chain([(layers, &message.seal)]).collect(),
        };
        let end = self.all.len() + seals.len();
        for (layers, seal) in seals {
            let links = message.links.get(..layers as usize).unwrap_or_default();
            let steps: Vec<_> = links.iter().map(crate::StepTaken::from).collect();
            let status = crate::message_status(&steps);
            let receipt = seal.receipt.as_ref();
            let origin = receipt.and_then(|it| parse_log_origin(&it.statement.log_origin));
            let added = CallerReceipt {
                name: name.to_owned(),
                seal: seal.clone(),
                is_last: self.all.len() + 1 == end,
                is_stolen: false,
                log_number: origin.filter(|(root, _)| root == node).map(|(_, number)| number),
                leaf: receipt.map(|it| it.entry(status, layers, seal.hash).leaf()),
                state: Match::Unseen,
            };
            // [AUD-10] Only receipts in mode `wal` have an index.
            match (added.log_number.and(added.leaf), added.index()) {
                (Some(_), Some(at)) => self.by_index.entry(at).or_default().push(self.all.len()),
                (Some(leaf), None) => self.by_leaf.entry(leaf).or_default().push(self.all.len()),
                (None, _) => {}
            }
            self.all.push(added);
        }
    }

    /// [AUD-13] Notes the receipts that `keys` no longer trusts: those of a marked key, without a
    /// proof under a mark.
    pub(crate) fn apply_marks(&mut self, keys: &Verified<KeyList>) {
        for CallerReceipt { seal, is_stolen, .. } in &mut self.all {
            *is_stolen = !keys.trusts_seal(&seal.key, seal.proof.as_ref());
        }
    }

    /// Compares the log's entry at `index` with the receipts.
    pub(crate) fn check(&mut self, index: u64, log_number: u32, leaf: Digest) {
        let positions = self.by_index.get(&index).into_iter().chain(self.by_leaf.get(&leaf));
        for &position in positions.flatten() {
            let Some(receipt) = self.all.get_mut(position) else { continue };
            // [AUD-10] The leaf must match. Loss in a restore is an omission, not a split view.
            receipt.state = if receipt.leaf == Some(leaf) {
                Match::Found(index)
            } else if receipt.log_number < Some(log_number) {
                Match::Lost
            } else {
                Match::Differs
            };
        }
    }

    /// [AUD-26] Records that the entries from `first` on may belong to the restore that opens log
    /// `number`.
    pub(crate) fn opened(&mut self, first: u64, number: u32) {
        for receipt in &mut self.all {
            let is_replaced = receipt.index() >= Some(first) && receipt.log_number < Some(number);
            if receipt.state == Match::Differs && is_replaced {
                receipt.state = Match::Lost;
            }
        }
    }

    /// Counts every receipt in `summary`, or returns a finding for it.
    pub(crate) fn finish(&self, end: End, summary: &mut Summary) -> Vec<Finding> {
        let mut findings = self.equivocations();
        for receipt in &self.all {
            let reason = match receipt.result(end) {
                ReceiptResult::Found => {
                    summary.receipts += 1;
                    continue;
                }
                ReceiptResult::Finding(finding) => {
                    findings.push(finding);
                    continue;
                }
                ReceiptResult::Unchecked(reason) => reason,
            };
            match reason {
                UncheckedReceiptReason::NoIndex | UncheckedReceiptReason::StolenKey => {
                    summary.receipts_without_index += 1;
                }
                _ => summary.receipts_pending += 1,
            }
            // [AUD-27] An auditor MUST name each message that it neither found nor reported.
            if receipt.is_last {
                let name = receipt.name.clone();
                summary.unchecked_receipts.push(UncheckedReceipt { name, reason });
            }
        }
        findings
    }

    /// [AUD-27] Returns the found messages for whose last entry and seal `is_destroyed` holds.
    pub(crate) fn destroyed(
        &self,
        is_destroyed: impl Fn(u64, &Digest) -> bool,
    ) -> Vec<DestroyedCall> {
        let call = |it: &CallerReceipt| {
            let Match::Found(index) = it.state else { return None };
            let time = it.seal.receipt.as_ref()?.statement.time;
            is_destroyed(index, &it.seal.hash).then(|| DestroyedCall {
                name: it.name.clone(),
                index,
                time,
            })
        };
        self.all.iter().filter(|it| it.is_last).filter_map(call).collect()
    }

    /// [AUD-11] Reports receipts that attest different entries at the same index of one log.
    fn equivocations(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (&index, positions) in &self.by_index {
            let mut earlier: Vec<&CallerReceipt> = Vec::new();
            let receipts = positions.iter().filter_map(|position| self.all.get(*position));
            for receipt in receipts.filter(|it| !it.is_stolen) {
                let other = earlier
                    .iter()
                    .find(|it| it.leaf != receipt.leaf && it.log_number == receipt.log_number);
                if let Some(other) = other {
                    let first = other.name.clone();
                    let second = receipt.name.clone();
                    findings.push(Finding::at(index, What::Equivocation { first, second }));
                }
                earlier.push(receipt);
            }
        }
        findings
    }
}

enum ReceiptResult {
    Found,
    Finding(Finding),
    Unchecked(UncheckedReceiptReason),
}

impl CallerReceipt {
    fn index(&self) -> Option<u64> {
        self.seal.receipt.as_ref()?.index()
    }

    fn result(&self, end: End) -> ReceiptResult {
        if matches!(self.state, Match::Found(_)) {
            return ReceiptResult::Found;
        }
        if self.is_stolen {
            return ReceiptResult::Unchecked(UncheckedReceiptReason::StolenKey);
        }
        let Some((index, signed)) = self.index().zip(self.seal.receipt.as_ref()) else {
            return ReceiptResult::Unchecked(UncheckedReceiptReason::NoIndex);
        };
        let receipt = self.name.clone();
        if self.log_number.is_none() {
            let origin = signed.statement.log_origin.clone();
            return ReceiptResult::Finding(Finding::of_log(What::OtherLog { receipt, origin }));
        }
        let delay = u64::from(signed.statement.merge_delay).saturating_mul(SECOND);
        let deadline = signed.statement.time.saturating_add(delay);
        let what = match self.state {
            // [AUD-26] A kept note of the restore may have that index.
            Match::Differs if index < end.base && self.log_number < Some(end.log_number) => {
                What::Omitted { receipt }
            }
            Match::Differs => What::OtherPromised { receipt },
            Match::Lost => What::Omitted { receipt },
            _ if end.is_broken => {
                return ReceiptResult::Unchecked(UncheckedReceiptReason::AfterDamage);
            }
            _ if index < end.base && signed.statement.time <= end.pruned_until => {
                return ReceiptResult::Unchecked(UncheckedReceiptReason::Pruned);
            }
            // [AUD-31] Times do not decrease, so the pruned entry at that index was another one.
            _ if index < end.base && self.log_number == Some(end.log_number) => {
                What::OtherPromised { receipt }
            }
            _ if index < end.base => What::Omitted { receipt },
            _ if deadline < end.logged_until => What::Omitted { receipt },
            _ if deadline < end.archived_until => What::NotArchived { receipt },
            _ if deadline.saturating_add(COPY_TIME) < end.now => {
                return ReceiptResult::Unchecked(UncheckedReceiptReason::AfterEnd);
            }
            _ => return ReceiptResult::Unchecked(UncheckedReceiptReason::NotDue),
        };
        ReceiptResult::Finding(Finding::at(index, what))
    }
}

/// [AUD-27] The time that an entry may take to reach a copy, in microseconds.
const COPY_TIME: u64 = 15 * 60 * SECOND;
