//! Comparison of callers' receipts with the log.

use std::collections::BTreeMap;

use crate::audit::finding::{Finding, What};
use crate::hash::Digest;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::log::parse_log_origin;
use crate::message::Replay;
use crate::seal::Seal;
use crate::trust::Verified;

/// Callers' receipts, keyed by log index.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallerReceipts {
    by_index: BTreeMap<u64, Vec<ExpectedEntry>>,
    /// Number of receipts that attest no index.
    pub(crate) without_index: u64,
    /// Number of receipts that match the log.
    pub(crate) matched: u64,
    /// Number of receipts whose merge delay has not passed.
    pub(crate) pending: u64,
}

#[derive(Clone, Debug)]
struct ExpectedEntry {
    name: String,
    leaf: Digest,
    log_number: u32,
    /// Time by which the entry must be in the log, in microseconds since 1970.
    deadline: u64,
}

impl CallerReceipts {
    /// Adds the receipts of a message, which findings refer to as `name`. `node` and `keys` are the
    /// audited node's root key and key list.
    pub(crate) fn add(
        &mut self,
        name: &str,
        message: &Verified<Replay>,
        node: &PublicKey,
        keys: Option<&Verified<KeyList>>,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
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
        for (layers, seal) in seals {
            // [AUD-13] A marked key's receipt proves nothing without a proof under a mark.
            let is_trusted =
                keys.is_none_or(|keys| keys.trusts_seal(&seal.key, seal.proof.as_ref()));
            let Some(receipt) = seal.receipt.as_ref().filter(|_| is_trusted) else {
                self.without_index += 1;
                continue;
            };
            // [AUD-10] Only receipts in mode `wal` have an index.
            let Some(index) = receipt.index() else {
                self.without_index += 1;
                continue;
            };
            let statement = &receipt.statement;
            let own = parse_log_origin(&statement.log_origin).filter(|(it, _)| it == node);
            let Some((_, log_number)) = own else {
                let (receipt, origin) = (name.to_owned(), statement.log_origin.clone());
                findings.push(Finding::of_log(What::OtherLog { receipt, origin }));
                continue;
            };
            let links = message.links.get(..layers as usize).unwrap_or_default();
            let steps: Vec<_> = links.iter().map(crate::StepTaken::from).collect();
            let status = crate::message_status(&steps);
            let leaf = receipt.entry(status, layers, seal.hash).leaf();
            let delay = u64::from(statement.merge_delay).saturating_mul(SECOND);
            let deadline = statement.time.saturating_add(delay);
            let expected = ExpectedEntry { name: name.to_owned(), leaf, log_number, deadline };
            let others = self.by_index.entry(index).or_default();
            let other =
                others.iter().find(|other| other.leaf != leaf && other.log_number == log_number);
            // [AUD-11] Two receipts attest different entries at the same index of one log.
            if let Some(other) = other {
                let (first, second) = (other.name.clone(), name.to_owned());
                findings.push(Finding::at(index, What::Equivocation { first, second }));
            }
            others.push(expected);
        }
        findings
    }

    /// Compares the log's entry at `index` with the receipts for that index.
    pub(crate) fn check(
        &mut self,
        index: u64,
        log_number: u32,
        leaf: impl FnOnce() -> Digest,
    ) -> Vec<Finding> {
        if self.by_index.first_key_value().is_none_or(|(first, _)| *first > index) {
            return Vec::new();
        }
        let leaf = leaf();
        let mut findings = Vec::new();
        for expected in self.by_index.remove(&index).unwrap_or_default() {
            let receipt = expected.name;
            // [AUD-10] The leaf must match. Loss in a restore is an omission, not a split view.
            if expected.leaf == leaf {
                self.matched += 1;
            } else if expected.log_number < log_number {
                findings.push(Finding::at(index, What::Omitted { receipt }));
            } else {
                findings.push(Finding::at(index, What::OtherPromised { receipt }));
            }
        }
        findings
    }

    /// Reports overdue receipts beyond the end of the log. `now` is the auditor's clock, and entries
    /// that were due by `archived` must be in an archive. Both are in microseconds since 1970.
    pub(crate) fn finish(&mut self, now: u64, archived: u64) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (index, entries) in std::mem::take(&mut self.by_index) {
            for expected in entries {
                let receipt = expected.name;
                if expected.deadline < now {
                    findings.push(Finding::at(index, What::Omitted { receipt }));
                } else if expected.deadline < archived {
                    findings.push(Finding::at(index, What::NotArchived { receipt }));
                } else {
                    self.pending += 1;
                }
            }
        }
        findings
    }
}

const SECOND: u64 = 1_000_000;
