//! Notes that record the erasure of a message (`cmtp-spec/spec/17-journal.md`, section Erasure).

use std::fmt::Write;

use cmtp_spec::EntryType;

use crate::hash::Digest;
use crate::journal::record::Record;

/// The extent of an erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Degree {
    /// Erases the content: fields, bodies and salts.
    Redact,
    /// Erases content and cores. Only the entries remain.
    Forget,
}

impl Degree {
    /// Returns the degree that a note of this type records, or `None` for other entry types.
    pub const fn of(entry_type: EntryType) -> Option<Self> {
        match entry_type {
            EntryType::REDACTED => Some(Self::Redact),
            EntryType::FORGOTTEN => Some(Self::Forget),
            _ => None,
        }
    }

    /// Returns the entry type of the note.
    pub const fn entry_type(self) -> EntryType {
        match self {
            Self::Redact => EntryType::REDACTED,
            Self::Forget => EntryType::FORGOTTEN,
        }
    }
}

/// The content of a `redacted` or `forgotten` entry: the facts about an erased message that the
/// node still needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erasure {
    /// Indexes of the message's entries, ascending.
    pub pieces: Vec<u64>,
    /// For a write that may still be retried: a keyed hash of caller and message ID, and one that
    /// also covers L_0.
    pub write: Option<(Digest, Digest)>,
    /// For a write to State: the keyed hash and new version of each key that it wrote.
    pub state: Vec<(Digest, u64)>,
    /// For a write to a name: the entries of earlier writes, which must not take effect again.
    pub void: Vec<u64>,
    /// For a consumer group's write: a keyed hash of the group, the time until which released
    /// events are delayed, and the response, which contains only numbers.
    pub group: Option<(Digest, u64, String)>,
}

impl Erasure {
    /// Decrypts and parses an erasure note. Returns `None` if it is unreadable or malformed.
    pub fn read(note: &Record) -> Option<Self> {
        let content = note.hidden.content(&note.entry.seal)?;
        Self::from_text(std::str::from_utf8(&content).ok()?)
    }

    /// Formats the note as text.
    pub fn to_text(&self) -> String {
        // Writing to a string does not fail.
        let mut text = "pieces".to_owned();
        for index in &self.pieces {
            let _infallible = write!(text, " {index}");
        }
        text.push('\n');
        if let Some((id, bytes)) = &self.write {
            let _infallible = writeln!(text, "write {id} {bytes}");
        }
        for (key, version) in &self.state {
            let _infallible = writeln!(text, "state {key} {version}");
        }
        for index in &self.void {
            let _infallible = writeln!(text, "void {index}");
        }
        if let Some((group, not_before, response)) = &self.group {
            let _infallible = writeln!(text, "group {group} {not_before} {response}");
        }
        text
    }

    /// Parses the note's text. Returns `None` if a line is malformed or `pieces` is not first.
    pub fn from_text(text: &str) -> Option<Self> {
        let mut lines = text.strip_suffix('\n')?.split('\n');
        let pieces = lines.next()?.strip_prefix("pieces ")?.split(' ');
        let pieces = pieces.map(|index| index.parse().ok()).collect::<Option<_>>()?;
        let mut erasure = Self { pieces, ..Self::default() };
        for line in lines {
            if let Some(index) = line.strip_prefix("void ") {
                erasure.void.push(index.parse().ok()?);
                continue;
            }
            let mut words = line.split(' ');
            match (words.next()?, words.next()?, words.next()?, words.next()) {
                ("write", id, bytes, None) => erasure.write = Some((digest(id)?, digest(bytes)?)),
                ("state", key, version, None) => {
                    erasure.state.push((digest(key)?, version.parse().ok()?));
                }
                ("group", group, time, Some(response)) if words.next().is_none() => {
                    erasure.group = Some((digest(group)?, time.parse().ok()?, response.to_owned()));
                }
                _ => return None,
            }
        }
        Some(erasure)
    }
}

pub(super) fn digest(hex: &str) -> Option<Digest> {
    let mut digest = [0; 32];
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if hex.len() != 2 * digest.len() || !hex.bytes().all(is_digit) {
        return None;
    }
    for (byte, at) in digest.iter_mut().zip((0..).step_by(2)) {
        *byte = u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()?;
    }
    Some(Digest(digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erasure_round_trips() {
        let write = Some((Digest([1; 32]), Digest([2; 32])));
        let state = [(Digest([3; 32]), 9), (Digest([4; 32]), 1)];
        for (write, state) in
            [(None, &state[..0]), (write, &state[..0]), (None, &state[..1]), (write, &state[..])]
        {
            let erasure = Erasure {
                pieces: vec![3, 17],
                write,
                state: state.to_vec(),
                void: vec![2; state.len()],
                group: write.map(|(it, _)| (it, 7, r#"{"position":3}"#.to_owned())),
            };
            assert_eq!(Erasure::from_text(&erasure.to_text()), Some(erasure));
        }
        for text in [
            "",
            "pieces",
            "pieces 1",
            "pieces x\n",
            "pieces 1\nstate 00 1\n",
            "pieces 1\nother a b\n",
        ] {
            assert_eq!(Erasure::from_text(text), None, "{text:?}");
        }
    }
}
