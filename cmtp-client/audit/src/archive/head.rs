//! [ARC-20] The head of a part: what a reader needs in order to skip the other parts.

use std::ops::Range;

use cmtp_codec::Digest;
use cmtp_codec::journal::{Commit, HEADER, Record};
use cmtp_codec::log::{Levels, Tile};
use cmtp_codec::team::Naming;
use cmtp_spec::EntryType;
use serde::{Deserialize, Serialize};

use crate::archive::part::Part;

/// The positions and hashes of a part's entries. It has nothing personal, so an erasure leaves it alone.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PartHead {
    first: u64,
    end: u64,
    last_leaf: Hash,
    /// The number of entries and of bytes in each commit.
    commits: Vec<[u32; 2]>,
    /// Each entry that continues a message, and that message's first entry.
    continued: Vec<[u64; 2]>,
    /// The notes before the part that are still in force.
    earlier_notes: Vec<Note>,
    own_notes: Vec<Note>,
    /// The log's tiles that the part completes.
    tiles: Vec<FullTile>,
    /// The log's partial tiles after the part, the lowest level first.
    edge: Vec<Vec<Hash>>,
}

/// The position of a commit in the records of a merged part.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct CommitPlace {
    pub(super) part: Range<u64>,
    pub(super) entries: Range<u64>,
    pub(super) bytes: Range<u64>,
}

/// A commit with an entry that a reader needs for later messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Note {
    kind: NoteKind,
    place: CommitPlace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum NoteKind {
    Opened,
    Keys,
    Peers,
    /// The only kind that does not replace the earlier ones.
    Team,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct FullTile {
    level: u8,
    number: u64,
    hashes: Vec<Hash>,
}

type Hash = [u8; 32];

/// Makes the heads of consecutive parts.
#[derive(Debug, Default)]
pub struct HeadBuilder {
    head: PartHead,
    levels: Levels,
    /// The bytes of the part's commits so far.
    length: u64,
    encoded: Vec<u8>,
}

impl PartHead {
    /// Returns its part.
    pub const fn part(&self) -> Part {
        Part { first: self.first, end: self.end, is_recent: false }
    }

    /// Returns the log's leaf for the part's last entry.
    pub const fn last_leaf(&self) -> Digest {
        Digest(self.last_leaf)
    }

    /// Returns the content of its object.
    pub fn encode(&self) -> Vec<u8> {
        let body = postcard::to_extend(self, MAGIC.to_vec()).unwrap_or_default();
        [&body[..], &Digest::of(&body).0].concat()
    }

    /// Returns `None` for a damaged object, and for another version's.
    pub(super) fn decode(bytes: &[u8], part: Part) -> Option<Self> {
        let (body, checksum) = bytes.split_last_chunk()?;
        let body = body.strip_prefix(MAGIC).filter(|_| Digest::of(body).0 == *checksum)?;
        postcard::from_bytes::<Self>(body)
            .ok()
            .filter(|head| head.part() == part && head.has_ordered_notes())
    }

    /// Returns whether a reader gets the notes in the order of the journal. A false one is then harmless.
    fn has_ordered_notes(&self) -> bool {
        let is_within = |notes: &[Note], all: Range<u64>| {
            let entries = || notes.iter().map(|it| &it.place.entries);
            entries().all(|it| all.start <= it.start && it.start < it.end && it.end <= all.end)
                && entries().is_sorted_by(|left, right| left == right || left.end <= right.start)
        };
        is_within(&self.earlier_notes, 0..self.first)
            && is_within(&self.own_notes, self.first..self.end)
    }

    /// Returns the places of all its notes.
    pub(super) fn note_places(&self) -> impl Iterator<Item = &CommitPlace> {
        self.earlier_notes.iter().chain(&self.own_notes).map(|it| &it.place)
    }

    /// Returns the place of the commit with entry `index`.
    pub(super) fn place_of(&self, index: u64) -> Option<CommitPlace> {
        let mut entries = self.first..self.first;
        let mut bytes = 0..HEADER as u64;
        for &[count, length] in &self.commits {
            entries = entries.end..entries.end + u64::from(count);
            bytes = bytes.end..bytes.end + u64::from(length);
            if entries.contains(&index) {
                return Some(CommitPlace { part: self.first..self.end, entries, bytes });
            }
        }
        None
    }

    /// Returns the first entry from `index` on that continues the message `begin`, or that is in a note's
    /// commit. Without one, it returns the part's end.
    pub(super) fn next_of(&self, begin: u64, index: u64) -> u64 {
        let own = self.continued.iter().filter(|it| it[1] == begin).map(|it| it[0]);
        let notes = self.own_notes.iter().map(|it| it.place.entries.start);
        own.chain(notes).filter(|it| *it >= index).fold(self.end, u64::min)
    }

    /// Returns the commits that a reader must see before entry `index`, in order.
    pub(super) fn notes_before(&self, index: u64) -> Vec<CommitPlace> {
        let mut notes = self.earlier_notes.clone();
        let own = self.own_notes.iter().filter(|it| it.place.entries.end <= index);
        own.for_each(|note| add_note(&mut notes, note.clone()));
        let mut places = Vec::from_iter(notes.into_iter().map(|it| it.place));
        places.dedup_by_key(|it| it.entries.start);
        places
    }

    /// Returns the hashes of a full tile that the part completes.
    pub(super) fn tile(&self, tile: Tile) -> Option<Vec<Digest>> {
        let found =
            self.tiles.iter().find(|it| it.level == tile.level && it.number == tile.number)?;
        Some(found.hashes.iter().copied().map(Digest).collect())
    }

    /// Returns the log's tree after the part.
    pub(super) fn levels(&self) -> Option<Levels> {
        let level = |hashes: &Vec<Hash>| hashes.iter().copied().map(Digest).collect();
        Levels::restore(self.end, self.edge.iter().map(level).collect())
    }

    /// Returns whether a reader misses nothing with this head in place of the correct one. Wrong offsets
    /// and hashes only slow it down, and `correct` lacks the notes that have been erased.
    pub(super) fn covers(&self, correct: &Self) -> bool {
        let has_all = |own: &[Note], all: &[Note]| {
            let mut own = own.iter();
            all.iter().all(|note| {
                own.any(|it| it.kind == note.kind && it.place.entries == note.place.entries)
            })
        };
        // A false note would replace a real one.
        let count = |head: &Self| {
            let notes = head.earlier_notes.iter().chain(&head.own_notes);
            notes.filter(|it| it.kind != NoteKind::Team).count()
        };
        self.part() == correct.part()
            && self.continued == correct.continued
            && count(self) == count(correct)
            && has_all(&self.earlier_notes, &correct.earlier_notes)
            && has_all(&self.own_notes, &correct.own_notes)
    }
}

impl HeadBuilder {
    /// Starts with the part after that of `head`, unless that is invalid.
    pub fn after(head: PartHead) -> Option<Self> {
        let mut builder = Self { levels: head.levels()?, head, ..Self::default() };
        builder.start_part();
        Some(builder)
    }

    /// Returns the entry that the next commit must start with.
    pub const fn next_index(&self) -> u64 {
        self.levels.size()
    }

    /// Adds the next commit to the part.
    pub fn push(&mut self, commit: &Commit) {
        let Self { head, levels, length, encoded } = self;
        let size: usize = commit.encode_vectored(encoded).iter().map(|it| it.len()).sum();
        let start = HEADER as u64 + *length;
        *length += size as u64;
        head.end += commit.pieces.len() as u64;
        head.commits.push([commit.pieces.len(), size].map(|it| it.try_into().unwrap_or(u32::MAX)));
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            if record.entry.is_of_message() && record.begin != index {
                head.continued.push([index, record.begin]);
            }
            head.own_notes.extend(NoteKind::of(index, record).map(|kind| {
                let bytes = start..start + size as u64;
                Note {
                    kind,
                    place: CommitPlace { part: 0..0, entries: commit.first..head.end, bytes },
                }
            }));
            head.last_leaf = record.entry.leaf().0;
            levels.push(Digest(head.last_leaf), |Tile { level, number, .. }, hashes| {
                head.tiles.push(FullTile {
                    level,
                    number,
                    hashes: hashes.iter().map(|it| it.0).collect(),
                });
            });
        }
    }

    /// Returns the head of the commits since the last call, and starts the next part.
    pub fn finish_part(&mut self) -> PartHead {
        for note in &mut self.head.own_notes {
            note.place.part = self.head.first..self.head.end;
        }
        let mut head = self.head.clone();
        for (tile, hashes) in self.levels.partial() {
            head.edge.resize(tile.level.into(), Vec::new());
            head.edge.push(hashes.iter().map(|it| it.0).collect());
        }
        self.start_part();
        head
    }

    /// Starts the next part, and drops the head of this one.
    pub(super) fn start_part(&mut self) {
        let PartHead { end, mut earlier_notes, own_notes, .. } = std::mem::take(&mut self.head);
        own_notes.into_iter().for_each(|note| add_note(&mut earlier_notes, note));
        self.head = PartHead { first: end, end, earlier_notes, ..PartHead::default() };
        self.length = 0;
    }
}

impl NoteKind {
    fn of(index: u64, record: &Record) -> Option<Self> {
        match record.entry.entry_type {
            EntryType::OPENED => Some(Self::Opened),
            EntryType::KEYS => Some(Self::Keys),
            EntryType::PEERS => Some(Self::Peers),
            EntryType::TEAM => Some(Self::Team),
            _ => Naming::read(index, record).map(|_| Self::Team),
        }
    }
}

/// Returns whether a head lists `commit`.
pub(super) fn is_note(commit: &Commit) -> bool {
    (commit.first..)
        .zip(&commit.pieces)
        .any(|(index, record)| NoteKind::of(index, record).is_some())
}

fn add_note(notes: &mut Vec<Note>, note: Note) {
    if note.kind != NoteKind::Team {
        notes.retain(|it| it.kind != note.kind);
    }
    notes.push(note);
}

const MAGIC: &[u8] = b"cmtp-head/0\n";
