//! [ARC-22] The comparison of an archive's heads with its entries, for an audit.

use std::collections::{HashMap, HashSet, VecDeque};

use cmtp_codec::Digest;
use cmtp_codec::journal::Commit;

use crate::archive::error::ArchiveError;
use crate::archive::head::{CommitPlace, HeadBuilder, PartHead, is_note};
use crate::archive::node::NodeArchive;
use crate::archive::part::Part;

/// One pass over the commits of an archive, from its first.
#[derive(Debug)]
pub struct HeadCheck {
    archive: NodeArchive,
    builder: HeadBuilder,
    /// The listed heads that have not been compared.
    listed: VecDeque<Part>,
    /// The end of the last listed head, unless no later one exists.
    listed_until: Option<u64>,
    /// Whether the audit has just finished an object.
    is_between_parts: bool,
    /// The time at which the next head's part starts, if the audit has started an object there.
    first_time: Option<u64>,
    /// The digests of the commits with notes, by their first entries.
    notes: HashMap<u64, Digest>,
    checked_places: HashSet<CommitPlace>,
    /// The index after the last commit.
    next: u64,
    /// Whether the archive lacks pruned entries, on which all later heads depend.
    has_gap: bool,
    /// The first head that differs, or the error that has ended the comparison.
    result: Result<Option<Part>, ArchiveError>,
}

impl HeadCheck {
    /// Prepares the comparison.
    pub fn new(archive: NodeArchive) -> Self {
        Self {
            archive,
            builder: HeadBuilder::default(),
            listed: VecDeque::new(),
            listed_until: Some(0),
            is_between_parts: true,
            first_time: None,
            notes: HashMap::new(),
            checked_places: HashSet::new(),
            next: 0,
            has_gap: false,
            result: Ok(None),
        }
    }

    /// Reads the next commit.
    pub fn push(&mut self, commit: &Commit) {
        self.has_gap |= commit.first > self.next;
        self.next = commit.first.saturating_add(commit.pieces.len() as u64);
        if matches!(self.result, Ok(None)) && !self.has_gap {
            self.result = self.compare(commit);
        }
    }

    /// Notes that the last commit has ended an object.
    pub const fn end_part(&mut self) {
        self.is_between_parts = true;
    }

    /// Returns the first part whose head could mislead a reader.
    pub fn finish(mut self) -> Result<Option<Part>, ArchiveError> {
        if !matches!(self.result, Ok(None)) || self.has_gap {
            return self.result;
        }
        // A head beyond the end is right only if the node has merged its part meanwhile.
        self.next_listed()?;
        let archive = self.archive.clone().without_keys();
        for part in self.listed.into_iter().filter(|it| it.first < self.builder.next_index()) {
            if self.archive.head(part)?.is_some() && !matches!(archive.read(part), Ok(Some(_))) {
                return Ok(Some(part));
            }
        }
        Ok(None)
    }

    fn compare(&mut self, commit: &Commit) -> Result<Option<Part>, ArchiveError> {
        let is_first = std::mem::take(&mut self.is_between_parts);
        let Some(next) = self.next_listed()? else { return Ok(None) };
        if commit.first <= next.first {
            self.builder.start_part();
            self.first_time = is_first.then_some(commit.time);
        }
        self.builder.push(commit);
        if is_note(commit) {
            self.notes.insert(commit.first, digest(commit));
        }
        while let Some(part) = self.next_listed()?.filter(|it| it.end <= self.builder.next_index())
        {
            self.listed.pop_front();
            let correct = self.builder.finish_part();
            let head = self.archive.head(part)?;
            if head
                .is_some_and(|head| !head.covers(&correct) || !self.leads_to_audited_parts(&head))
            {
                return Ok(Some(part));
            }
        }
        Ok(None)
    }

    /// Repeats a reader's requests, because they may reach a stray object that the audit has passed over.
    fn leads_to_audited_parts(&mut self, head: &PartHead) -> bool {
        let Self { archive, notes, checked_places, first_time, .. } = self;
        let is_audited = |commit: Commit| {
            notes.get(&commit.first).map_or(!is_note(&commit), |it| *it == digest(&commit))
        };
        let mut places =
            head.note_places().filter(|it| checked_places.insert(CommitPlace::clone(it)));
        first_time.is_some_and(|time| archive.first_time(head.part()).is_none_or(|it| it == time))
            && places.all(|place| archive.read_commit(place).is_none_or(is_audited))
    }

    fn next_listed(&mut self) -> Result<Option<Part>, ArchiveError> {
        if let Some(index) = self.listed_until.filter(|_| self.listed.is_empty()) {
            self.listed = self.archive.heads(index, NodeArchive::PAGE)?.into();
            let is_full = self.listed.len() == NodeArchive::PAGE;
            self.listed_until = self.listed.back().filter(|_| is_full).map(|it| it.end);
        }
        Ok(self.listed.front().copied())
    }
}

fn digest(commit: &Commit) -> Digest {
    let mut encoded = Vec::new();
    commit.encode(&mut encoded);
    Digest::of(&encoded)
}
