//! Lookup of messages by seal, entry or message id, for erasure.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::{fmt, io};

use cmtp_codec::journal::Degree;
use cmtp_codec::{Digest, Entry};
use cmtp_spec::EntryType;

use crate::journal::Journal;

/// An identifier of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Named {
    /// The hash F of its seal.
    Seal(Digest),
    /// The index of one of its entries.
    Entry(u64),
    /// Its message id. Another caller's message may have the same id.
    Id([u8; 16]),
}

/// A finished message in the journal.
#[derive(Clone, Debug)]
pub struct FoundMessage {
    /// Its entry indexes, in ascending order.
    pub pieces: Vec<u64>,
    /// Its last entry.
    pub last: Entry,
    /// The index and degree of each of its erasure notes.
    pub noted: Vec<(u64, Degree)>,
}

impl FoundMessage {
    /// The message's first entry.
    pub fn first(&self) -> u64 {
        self.pieces.first().copied().unwrap_or_default()
    }
}

/// A message's entries so far, by index.
type IndexedEntries = Vec<(u64, Entry)>;

impl Named {
    /// Parses user input. 64 hexadecimal digits are a seal, 32 (with or without hyphens) are a
    /// message id, and a decimal number is an entry index.
    pub fn parse(text: &str) -> Option<Self> {
        let hex = |text: &str| {
            data_encoding::HEXLOWER_PERMISSIVE.decode(text.replace('-', "").as_bytes()).ok()
        };
        match text.replace('-', "").len() {
            64 => Some(Self::Seal(Digest(hex(text)?.try_into().ok()?))),
            32 => Some(Self::Id(hex(text)?.try_into().ok()?)),
            _ => text.parse().ok().map(Self::Entry),
        }
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seal(seal) => write!(f, "seal {seal}"),
            Self::Entry(index) => write!(f, "entry {index}"),
            Self::Id(id) => write!(f, "message id {}", data_encoding::HEXLOWER.encode(id)),
        }
    }
}

impl Journal {
    /// Finds messages, with one result for each name. Reads the entries from the oldest of them on twice,
    /// however many names there are. For a message id, that is all entries.
    pub fn find_messages(
        &self,
        names: &[Named],
    ) -> io::Result<Vec<Result<FoundMessage, FindError>>> {
        let candidates = self.candidates(&names.iter().copied().collect())?;
        Ok(names.iter().map(|&named| candidates.find(named)).collect())
    }

    /// Collects every message that shares its id with a named one.
    fn candidates(&self, names: &HashSet<Named>) -> io::Result<Candidates> {
        // [CLU-51] A mistyped index must not destroy the name of a key that is in use.
        let is_erasable = |entry: &Entry| {
            entry.is_of_message() || entry.is_key_name() && names.contains(&Named::Seal(entry.seal))
        };
        let mut found = Candidates::default();
        let mut named = BTreeMap::new();
        // Any older message may have the same id, so an id stays here.
        let mut left = names.clone();
        let mut end = u64::MAX;
        for first in self.store.files_from(0).into_iter().rev() {
            self.each_entry(first..std::mem::replace(&mut end, first), |index, entry| {
                let is_named = names_of(index, &entry).iter().any(|name| names.contains(name));
                if is_named && is_erasable(&entry) {
                    named.insert(index, entry.message_id);
                    left.remove(&Named::Seal(entry.seal));
                }
                if is_named && left.remove(&Named::Entry(index)) && !entry.is_of_message() {
                    found.own.insert(index);
                }
            })?;
            if left.is_empty() {
                break;
            }
        }
        let mut from = u64::MAX;
        self.each_piece(&Vec::from_iter(named.keys().copied()), |_, it| from = from.min(it.begin))?;
        let ids: HashSet<_> = named.into_values().collect();
        let mut entries = Vec::new();
        self.each_entry(from..u64::MAX, |index, entry| {
            if !ids.contains(&entry.message_id) {
                return;
            }
            if is_erasable(&entry) {
                entries.push(index);
            } else if let Some(degree) = Degree::of(entry.entry_type) {
                found.notes.entry(entry.seal).or_default().push((index, degree));
            }
        })?;
        self.each_piece(&entries, |index, piece| {
            found.messages.entry(piece.begin).or_default().push((index, piece.entry));
            for name in names_of(index, &piece.entry).into_iter().filter(|it| names.contains(it)) {
                found.begins.entry(name).or_default().insert(piece.begin);
            }
        })?;
        Ok(found)
    }
}

/// The part of the journal that a lookup needs.
#[derive(Default)]
struct Candidates {
    /// The entries of each message, by its first entry.
    messages: BTreeMap<u64, IndexedEntries>,
    /// The first entries of the messages that each name matches.
    begins: HashMap<Named, BTreeSet<u64>>,
    /// Erasure notes, by the seal of the erased message.
    notes: HashMap<Digest, Vec<(u64, Degree)>>,
    /// Named entries that are the node's own notes.
    own: HashSet<u64>,
}

impl Candidates {
    fn find(&self, named: Named) -> Result<FoundMessage, FindError> {
        // [ERA-4] A node MUST NOT erase a note of its own.
        if let Named::Entry(index) = named
            && self.own.contains(&index)
        {
            return Err(FindError::Note(index));
        }
        let begins = self.begins.get(&named).into_iter().flatten();
        let messages: Vec<_> = begins.filter_map(|begin| self.messages.get(begin)).collect();
        let ends: IndexedEntries =
            messages.iter().filter_map(|pieces| pieces.last().copied()).collect();
        match (&messages[..], &ends[..]) {
            ([], _) => Err(FindError::Missing(named)),
            // [ERA-4] … nor a message that has not ended.
            (_, [(index, last)]) if !last.ends_message() => Err(FindError::Open(*index)),
            ([pieces], [(_, last)]) => Ok(FoundMessage {
                pieces: pieces.iter().map(|(index, _)| *index).collect(),
                last: *last,
                noted: self.notes.get(&last.seal).cloned().unwrap_or_default(),
            }),
            _ => Err(FindError::Ambiguous { named, ends }),
        }
    }
}

/// The names that match the message of this entry.
const fn names_of(index: u64, entry: &Entry) -> [Named; 3] {
    [Named::Entry(index), Named::Seal(entry.seal), Named::Id(entry.message_id)]
}

/// An error finding a message to erase.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FindError {
    #[error("the journal has no message with {0}; find it with `cmtp audit search`")]
    Missing(Named),
    #[error("entry {0} is a note of the node's own, which can't be erased")]
    Note(u64),
    #[error("the message of entry {0} has not ended yet; erase it when it has")]
    Open(u64),
    #[error("{} messages have {named}; name one by its seal: {}", ends.len(), candidates(ends))]
    Ambiguous { named: Named, ends: IndexedEntries },
    #[error("{0}")]
    Io(#[from] io::Error),
}

fn candidates(pieces: &IndexedEntries) -> String {
    let named = |(index, entry): &(u64, Entry)| {
        let kind = EntryType::name(entry.entry_type).unwrap_or("unknown");
        format!("{} (entry {index}, {kind}, status {})", entry.seal, entry.status.0)
    };
    let named: Vec<_> = pieces.iter().take(CANDIDATES).map(named).collect();
    let more = pieces.len().saturating_sub(CANDIDATES);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    named.join(", ") + &more
}

/// Maximum number of messages listed in an error. About 12 kB, which fits in a response's detail.
const CANDIDATES: usize = 100;
