//! [WHD-6] The strings in a stream of JSON that are parts of longer texts, as a language model sends them.
//!
//! serde_json reports no places, and cannot stop within a value.

use std::ops::Range;

use memchr::memchr2;

use crate::body_text::json_escape;
use crate::secret_fields::joined::{Findings, Joined, Part};

/// A reader of events in JSON, and the texts of their strings.
#[derive(Clone, Debug, Default)]
pub(super) struct Deltas {
    /// The objects and arrays that are open.
    levels: Vec<Level>,
    /// The bytes of the event or line that precede any object.
    column: usize,
    string: Option<Role>,
    /// The start of an escape in that string.
    escape: Vec<u8>,
    /// The end of the last name, in lower case.
    name: Vec<u8>,
    /// The role of that name's value. `None` if a name or an item comes next.
    member: Option<Role>,
    /// The parts of the open event. An `index` may still follow them.
    pending: Vec<Pending>,
    /// From the one that has waited longest for a part.
    texts: Vec<Text>,
}

#[derive(Clone, Copy, Debug)]
struct Level {
    /// The hash of the names that lead here.
    path: u64,
    is_in_delta: bool,
    /// The number of the current item, if it is an array.
    item: Option<u64>,
    /// The hash of its members that identify a text. Protobuf's JSON omits a zero, so zeros leave it zero.
    index: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Name,
    Part,
    Index,
    Other,
}

#[derive(Clone, Debug)]
struct Pending {
    path: u64,
    /// The hash of the indexes of the levels that have closed around it.
    index: u64,
    /// The number of open levels that it is in.
    depth: usize,
    part: Part,
    /// Copies of the texts that it may continue, if a piece has ended within its event. The last one is new.
    trials: Vec<Text>,
}

#[derive(Clone, Debug)]
struct Text {
    path: u64,
    index: u64,
    joined: Joined,
}

impl Deltas {
    /// Reads the bytes of `piece` at `data`.
    pub(super) fn read(&mut self, piece: &[u8], data: Range<usize>, found: &mut Findings<'_>) {
        let piece = &piece[..data.end];
        let mut at = data.start;
        while at < piece.len() {
            at = match self.string {
                Some(role) if self.escape.is_empty() => self.read_string(piece, at, role, found),
                Some(role) => self.read_escape(piece, at, role),
                None => {
                    self.read_structure(piece[at], found);
                    at + 1
                }
            };
        }
    }

    /// Adds the parts of the event to their texts, even if it is no valid JSON.
    pub(super) fn end_event(&mut self, found: &mut Findings<'_>) {
        self.levels.clear();
        self.escape.clear();
        self.column = 0;
        self.string = None;
        self.member = None;
        self.settle(found);
    }

    /// Searches all that has arrived.
    pub(super) fn cut(&mut self, found: &mut Findings<'_>) {
        self.texts.iter_mut().for_each(|it| it.joined.search(found));
        for pending in self.pending.iter_mut().filter(|it| !it.part.bytes().is_empty()) {
            let path = pending.path;
            if pending.trials.is_empty() {
                let known = self.texts.iter().rev().filter(|it| it.path == path).take(TRIALS_MAX);
                let new = Text { path, index: 0, joined: Joined::default() };
                pending.trials = known.cloned().chain([new]).collect();
            }
            let part = std::mem::take(&mut pending.part);
            for Text { joined, .. } in &mut pending.trials {
                joined.add(&part, found);
                joined.search(found);
            }
        }
    }

    /// Returns about how many bytes it holds.
    pub(super) fn buffered(&self) -> usize {
        let trials = self.pending.iter().flat_map(|it| &it.trials);
        self.texts.iter().chain(trials).map(|it| it.joined.buffered()).sum()
    }

    fn read_structure(&mut self, byte: u8, found: &mut Findings<'_>) {
        let Some(level) = self.levels.last_mut() else {
            self.column += 1;
            match byte {
                b'{' => self.open(None, found),
                // LangServe's data is a string, and a line of Vercel's AI SDK has one after `0:`.
                b'"' if self.column <= STRING_COLUMN_MAX => self.begin_part(0),
                b'\n' => self.column = 0,
                _ => {}
            }
            return;
        };
        match (byte, self.member) {
            (b'{', _) => self.open(None, found),
            (b'[', _) => self.open(Some(0), found),
            (b'}' | b']', _) => self.close(found),
            (b',', _) => {
                level.item = level.item.map(|it| it + 1);
                self.member = None;
            }
            (b'"', None) if level.item.is_none() => {
                self.name.clear();
                self.string = Some(Role::Name);
            }
            (b'"', Some(Role::Part)) => {
                let path = hash(level.path, &self.name);
                self.begin_part(path);
            }
            (b'"', role) => self.string = role.or(Some(Role::Other)),
            (b':', _) => self.member = Some(Role::of(&self.name, level.is_in_delta)),
            (b'0'..=b'9', Some(Role::Index)) => level.add_index(&[byte - b'0']),
            (b'\t' | b'\n' | b'\r', _) => {}
            // Amazon's framing is binary, and may have a brace by chance.
            (..b' ', _) => self.end_event(found),
            _ => {}
        }
    }

    /// Reads a string up to its end or its next escape, and returns the place after that byte.
    fn read_string(
        &mut self,
        piece: &[u8],
        at: usize,
        role: Role,
        found: &mut Findings<'_>,
    ) -> usize {
        let rest = &piece[at..];
        let text = &rest[..memchr2(b'"', b'\\', rest).unwrap_or(rest.len())];
        let end = at + text.len();
        // A string of JSON has no control character. Reading on from one finds the next event.
        if let Some(length) = text.iter().position(|it| *it < b' ') {
            self.end_event(found);
            return at + length + 1;
        }
        self.add(role, text, at..end);
        match piece.get(end) {
            Some(b'"') if self.levels.is_empty() => {
                self.end_event(found);
                self.column = STRING_COLUMN_MAX;
            }
            Some(b'"') => self.string = None,
            Some(_) => return self.read_escape(piece, end, role),
            None => return end,
        }
        end + 1
    }

    fn read_escape(&mut self, piece: &[u8], start: usize, role: Role) -> usize {
        for (end, byte) in (start + 1..).zip(&piece[start..]) {
            self.escape.push(*byte);
            if self.escape.len() == if self.escape.starts_with(br"\u") { 6 } else { 2 } {
                let character = json_escape(&self.escape).map_or('\u{fffd}', |it| it.0);
                self.add(role, character.encode_utf8(&mut [0; 4]).as_bytes(), start..end);
                self.escape.clear();
                return end;
            }
        }
        piece.len()
    }

    fn add(&mut self, role: Role, text: &[u8], source: Range<usize>) {
        let is_escape = !self.escape.is_empty();
        match (role, self.levels.last_mut(), self.pending.last_mut()) {
            _ if text.is_empty() => {}
            (Role::Name, ..) => {
                let end = &text[text.len().saturating_sub(NAME_MAX)..];
                self.name.extend(end.iter().map(u8::to_ascii_lowercase));
                self.name.drain(..self.name.len().saturating_sub(NAME_MAX));
            }
            (Role::Index, Some(level), _) => level.add_index(text),
            (Role::Part, _, Some(pending)) if is_escape => pending.part.push_encoded(text, source),
            (Role::Part, _, Some(pending)) => pending.part.push(text, source),
            _ => {}
        }
    }

    fn open(&mut self, item: Option<u64>, found: &mut Findings<'_>) {
        if self.levels.len() == DEPTH_MAX {
            self.end_event(found);
        }
        let name = if self.member.take().is_some() { &self.name[..] } else { &[] };
        let parent = self.levels.last();
        let path = hash(parent.map_or(1, |it| it.path), name);
        let is_in_delta = parent.is_some_and(|it| it.is_in_delta) || name.ends_with(b"delta");
        self.levels.push(Level { path, is_in_delta, item, index: None });
    }

    fn close(&mut self, found: &mut Findings<'_>) {
        let own = self.levels.pop().and_then(|it| it.index);
        // An item with an index may have another position in each event.
        let index = own.or_else(|| self.levels.last()?.item).unwrap_or(0);
        let depth = self.levels.len();
        for pending in self.pending.iter_mut().rev().take_while(|it| it.depth > depth) {
            pending.index = hash(pending.index, &index.to_le_bytes());
            pending.depth = depth;
        }
        self.member = None;
        if depth == 0 {
            self.end_event(found);
        }
    }

    fn begin_part(&mut self, path: u64) {
        // So many parts are a document, and none of the further ones continues a text.
        if self.pending.len() == PARTS_MAX {
            self.string = Some(Role::Other);
            return;
        }
        let depth = self.levels.len();
        let part = Part::default();
        self.pending.push(Pending { path, index: 0, depth, part, trials: Vec::new() });
        self.string = Some(Role::Part);
    }

    /// Adds the pending parts to their texts.
    fn settle(&mut self, found: &mut Findings<'_>) {
        for Pending { path, index, part, mut trials, .. } in self.pending.drain(..) {
            if part.bytes().is_empty() && trials.is_empty() {
                continue;
            }
            let is_same = |it: &Text| it.path == path && it.index == index;
            let mut known = self.texts.iter().rposition(is_same).map(|at| self.texts.remove(at));
            if !trials.is_empty() {
                known.iter_mut().for_each(|it| it.joined.search(found));
                let at = trials.iter().position(is_same).unwrap_or(trials.len() - 1);
                known = Some(trials.swap_remove(at));
            }
            let mut joined = known.map(|it| it.joined).unwrap_or_default();
            joined.add(&part, found);
            if self.texts.len() == TEXTS_MAX {
                self.texts.remove(0).joined.search(found);
            }
            self.texts.push(Text { path, index, joined });
        }
    }
}

impl Level {
    fn add_index(&mut self, bytes: &[u8]) {
        self.index = Some(hash(self.index.unwrap_or(0), bytes));
    }
}

impl Role {
    /// Returns the role of the value of a member.
    fn of(name: &[u8], is_in_delta: bool) -> Self {
        let has_end = |ends: &[&str]| ends.iter().any(|it| name.ends_with(it.as_bytes()));
        if has_end(&INDEXES) {
            Self::Index
        } else if is_in_delta && name != b"type" || name == b"v" || has_end(&PARTS) {
            Self::Part
        } else {
            Self::Other
        }
    }
}

/// FNV-1a, which can stop and resume at any byte. A collision only joins two texts of one service.
fn hash(start: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(start, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// The ends of the names under which services send the parts of a text. ChatGPT's own is `v`.
const PARTS: [&str; 15] = [
    "answer",
    "args",
    "arguments",
    "chunk",
    "completion",
    "content",
    "delta",
    "output",
    "reasoning",
    "response",
    "text",
    "thinking",
    "token",
    "transcript",
    "transcription",
];
/// The ends of the names that tell apart the texts of one stream.
const INDEXES: [&str; 3] = ["index", "item_id", "toolcallid"];
/// Bytes, more than any of those names has.
const NAME_MAX: usize = 24;
/// The column of the quote in `0:"`.
const STRING_COLUMN_MAX: usize = 3;
const DEPTH_MAX: usize = 64;
/// Strings of one event. OpenAI's `top_logprobs` has 20.
const PARTS_MAX: usize = 32;
/// Texts that a stream continues in turn. Each holds a tail.
const TEXTS_MAX: usize = 64;
/// Of those, the texts of one path. Each costs a pass over an event that is cut.
const TRIALS_MAX: usize = 8;
