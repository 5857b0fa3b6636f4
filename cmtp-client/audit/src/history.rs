//! The changes of a node's settings and policies, and their comparison with the agreed policies.

use std::collections::BTreeSet;
use std::time::Duration;

use cmtp_codec::audit::{Auditor, Finding, What};
use cmtp_codec::journal::{Commit, Record};
use cmtp_codec::{Digest, PolicyFiles};
use cmtp_policy::derived::is_derived;
use cmtp_spec::{EntryType, Opcode};

use crate::settings::{Settings, file_changes};

/// A change of the policies, or of a setting that decides what the journal keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SettingChange {
    /// The index of its entry.
    pub index: u64,
    /// The time of its entry, in microseconds since 1970.
    pub time: u64,
    /// The type of its entry: `config` or `policy`, also for a difference.
    pub entry_type: EntryType,
    /// The settings or files that changed.
    pub text: String,
}

/// The changes so far.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    settings: Settings,
    changes: Vec<SettingChange>,
    /// The longest recorded retention, with `Duration::MAX` for none.
    pub(super) longest_retention: Option<Duration>,
    /// The sets that the auditor has agreed to. Without any, nothing is compared.
    agreed: Vec<PolicyFiles>,
    /// The differences between each recorded set and the closest agreed one.
    differences: Spans,
    /// The text of the files that the node has added to each set.
    own_files: Spans,
    /// The first entry that is or may have been a call, other than one to IAM, such as the listener's login.
    first_call: Option<u64>,
    /// The index and the digest of each earlier set.
    early_sets: Vec<(u64, Digest)>,
    /// The index after the last commit.
    next: u64,
}

/// Texts that each apply from an entry until the next one.
#[derive(Clone, Debug, Default)]
struct Spans(Vec<Span>);

#[derive(Clone, Debug)]
struct Span {
    index: u64,
    time: u64,
    text: String,
}

impl History {
    pub(super) fn new(agreed: Vec<PolicyFiles>) -> Self {
        Self { agreed, ..Self::default() }
    }

    /// Reads a commit that `auditor` checks next.
    pub(super) fn read(&mut self, commit: &Commit, auditor: &mut Auditor) {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            self.follow_start(index, record);
            let entry_type = record.entry.setting().unwrap_or(record.entry.entry_type);
            let time = record.entry.time;
            // Before its first `policy` entry, a node has no policies.
            if record.entry.is_of_message() && self.differences.0.is_empty() {
                self.compare(index, time);
            }
            let Some(changes) = self.settings.read(record) else {
                // An unreadable set differs from nothing. The missing keys decide the verdict.
                if entry_type == EntryType::POLICY {
                    self.differences.push(Span { index, time, text: String::new() });
                }
                // [JRN-28] A node must not hide a change in a difference that fits no version.
                if record.entry.is_difference()
                    && record.hidden.content(&record.entry.seal).is_some()
                {
                    let text = "a difference that can't be applied".to_owned();
                    self.changes.push(SettingChange { index, time, entry_type, text });
                }
                continue;
            };
            match entry_type {
                EntryType::CONFIG => {
                    let age = self.settings.recorded.age.unwrap_or(Duration::MAX);
                    self.longest_retention = self.longest_retention.max(Some(age));
                    auditor.configure(time, &self.settings.recorded);
                }
                _ => self.compare(index, time),
            }
            if !changes.is_empty() {
                let text = changes.join(", ");
                self.changes.push(SettingChange { index, time, entry_type, text });
            }
        }
    }

    /// [POL-20] Returns a finding for each set that was in force from `start` on, and is no agreed one.
    ///
    /// `used` has the digests that admit layers name. A call can be recorded after its set was replaced.
    pub(super) fn findings(
        &self,
        start: u64,
        used: &BTreeSet<Digest>,
    ) -> impl Iterator<Item = Finding> {
        let spans = self.differences.since(start).filter(move |it| !self.is_unused(it, used));
        spans.map(|it| Finding::at(it.index, What::OtherPolicies(it.text.clone())))
    }

    /// Returns the changes from `start` on, and the files that [`Self::findings`] has not compared.
    pub(super) fn changes(&self, start: u64) -> Vec<SettingChange> {
        let own = self.own_files.since(start).map(|Span { index, time, text }| SettingChange {
            index: *index,
            time: *time,
            entry_type: EntryType::POLICY,
            text: format!("not compared, because the node has added it: {text}"),
        });
        let mut changes =
            Vec::from_iter(self.changes.iter().filter(|it| it.time >= start).cloned());
        changes.extend(own);
        changes.sort_by_key(|it| it.index);
        changes
    }

    fn follow_start(&mut self, index: u64, record: &Record) {
        let entry = &record.entry;
        if self.first_call.is_some() {
            return;
        }
        let is_call = entry.is_of_message() && !matches!(entry.opcode, Opcode::I | Opcode::IW);
        // Pruned entries may have been calls.
        if is_call || index > self.next {
            self.first_call = Some(self.next);
        } else if entry.setting() == Some(EntryType::POLICY) {
            self.early_sets.push((index, record.setting_digest()));
        }
        self.next = index.saturating_add(1);
    }

    /// Returns whether the sets of `span` were replaced before the first call, and have decided nothing.
    fn is_unused(&self, span: &Span, used: &BTreeSet<Digest>) -> bool {
        let all = &self.differences.0;
        let Some(next) = all.get(all.partition_point(|it| it.index <= span.index)) else {
            return false;
        };
        let mut sets =
            self.early_sets.iter().filter(|(at, _)| (span.index..next.index).contains(at));
        self.first_call.is_none_or(|first| next.index < first)
            && !sets.any(|(_, it)| used.contains(it))
    }

    fn compare(&mut self, index: u64, time: u64) {
        let recorded = &self.settings.policies;
        let all = self
            .agreed
            .iter()
            .map(|it| file_changes(it, recorded, "lacks", |name, text| !is_derived(name, text)));
        let Some(closest) = all.min_by_key(Vec::len) else { return };
        self.differences.push(Span { index, time, text: closest.join(", ") });
        let own =
            recorded.iter().filter(|(name, text)| is_derived(name, text)).map(|(name, text)| {
                let text = String::from_utf8_lossy(text);
                format!("{name}: {}", Vec::from_iter(text.split_whitespace()).join(" "))
            });
        self.own_files.push(Span { index, time, text: Vec::from_iter(own).join(" ") });
    }
}

impl Spans {
    fn push(&mut self, span: Span) {
        if self.0.last().is_none_or(|last| last.text != span.text) {
            self.0.push(span);
        }
    }

    /// Returns the texts that apply at `start` or later, unless they are empty.
    fn since(&self, start: u64) -> impl Iterator<Item = &Span> {
        let first = self.0.partition_point(|it| it.time < start).saturating_sub(1);
        self.0[first..].iter().filter(|it| !it.text.is_empty())
    }
}
