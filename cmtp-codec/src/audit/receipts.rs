//! What callers were promised, against what the log holds.

use std::collections::BTreeMap;

use crate::audit::finding::{Finding, What};
use crate::hash::Digest;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::log::parse_log_origin;
use crate::message::Replay;
use crate::trust::Verified;

/// Receipts of callers, by the index that each names.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallerReceipts {
    by_index: BTreeMap<u64, Vec<ExpectedEntry>>,
    /// Receipts of modes that promise no index.
    pub(crate) without_index: u64,
    /// Receipts that hold.
    pub(crate) matched: u64,
    /// Receipts whose merge delay is not over.
    pub(crate) pending: u64,
}

#[derive(Clone, Debug)]
struct ExpectedEntry {
    name: String,
    leaf: Digest,
    log_number: u32,
    /// Microseconds since 1970 at which the entry has to be there.
    deadline: u64,
}

impl CallerReceipts {
    /// Adds what a message's receipts promise; `name` is what findings call it, `node` whose log it is, by its key list.
    pub(crate) fn add(
        &mut self,
        name: &str,
        message: &Verified<Replay>,
        node: &PublicKey,
        keys: Option<&Verified<KeyList>>,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        let message = &message.message;
        let interims = message.interims.iter().map(|(layers, seal)| (*layers, seal));
        let layers = u32::try_from(message.links.len()).unwrap_or(u32::MAX);
        for (layers, seal) in interims.chain([(layers, &message.seal)]) {
            // [AUD-13] One by a marked key without a proof under a mark MUST prove nothing against the node.
            let is_trusted =
                keys.is_none_or(|keys| keys.trusts_seal(&seal.key, seal.proof.as_ref()));
            let Some(receipt) = seal.receipt.as_ref().filter(|_| is_trusted) else {
                self.without_index += 1;
                continue;
            };
            // [AUD-10] Receipts of mode `wal` alone name an index.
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
            // [AUD-11] Two promises of different entries at one index of one log.
            if let Some(other) = other {
                let (first, second) = (other.name.clone(), name.to_owned());
                findings.push(Finding::at(index, What::Equivocation { first, second }));
            }
            others.push(expected);
        }
        findings
    }

    /// The log's entry at an index.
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
            // [AUD-10] That leaf has to be there; what a restored backup lost is an omission, and no second story.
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

    /// What the log does not reach; `now` is the auditor's clock, microseconds since 1970.
    pub(crate) fn finish(&mut self, now: u64) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (index, entries) in std::mem::take(&mut self.by_index) {
            for expected in entries {
                if expected.deadline < now {
                    let receipt = expected.name;
                    findings.push(Finding::at(index, What::Omitted { receipt }));
                } else {
                    self.pending += 1;
                }
            }
        }
        findings
    }
}

const SECOND: u64 = 1_000_000;
