//! Joins the text that a stream of server-sent events, JSON values or WebSocket messages delivers in parts.
//!
//! Two events need not belong together, so a view shows only the texts of [known APIs](super::shapes).
//! A search must miss nothing, so it also joins all strings that have the same place in their events.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};

use crate::body_text::CUT;
use crate::body_text::shapes::{JoinedEvents, KnownTexts};

/// The content of a stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Events {
    /// The texts to show.
    pub(super) joined: JoinedEvents,
    /// The strings of each place. Nobody may have sent them as one text, so they are only searched.
    pub(super) guessed: Vec<Guess>,
    /// Whether a limit left parts out.
    pub(super) is_partial: bool,
}

/// The strings of one place, joined.
#[derive(Clone, Debug)]
pub(super) struct Guess {
    pub(super) text: String,
    first_length: usize,
    /// Whether each event has the same string, such as the stream's ID.
    is_constant: bool,
}

/// Collects the texts of a stream, one event at a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Joiner {
    known: KnownTexts,
    guessed: Vec<Guess>,
    /// The position in `guessed` for the hash of each place. A place consists of the event name, the
    /// JSON pointer and the enclosing `index` or `…_index` members.
    positions: HashMap<u64, usize>,
    is_partial: bool,
}

impl Events {
    /// Parses a stream as in section 9.2.6 of the HTML standard, but keeps an unfinished last event.
    pub(super) fn of(stream: &str) -> Self {
        let mut joiner = Joiner::default();
        let mut name = "";
        let mut data = String::new();
        let lines = stream.trim_start_matches('\u{feff}').lines().flat_map(|it| it.split('\r'));
        for line in lines.chain([""]) {
            let (field, value) = line.split_once(':').unwrap_or((line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value);
            match field {
                "event" => name = value,
                "data" => data.extend([value, "\n"]),
                _ if line.is_empty() => {
                    if let Some(data) = data.strip_suffix('\n') {
                        joiner.add_event(Some(name), data);
                    }
                    name = "";
                    data.clear();
                }
                _ => {}
            }
        }
        joiner.finish()
    }

    /// Returns whether a body begins like a sequence of JSON values: one on each line, or Gemini's array.
    pub(super) fn is_sequence(body: &[u8]) -> bool {
        let start = body.iter().take(64).filter(|byte| !byte.is_ascii_whitespace());
        let is_object =
            |line: &[u8]| matches!(line.trim_ascii(), [b'{', .., b'}'] | [RECORD, b'{', .., b'}']);
        // Formatted JSON has no whole object on its first line.
        let has_lines = || {
            let end = memchr::memchr(b'\n', &body[..body.len().min(EVENT_MAX)]);
            end.is_some_and(|at| {
                is_object(&body[..at]) && !body[at..].trim_ascii_start().is_empty()
            })
        };
        start.take(ARRAY_START.len()).eq(ARRAY_START) || has_lines()
    }

    /// Parses such a sequence, which may be cut. It may also be a list of responses, so nothing is shown.
    pub(super) fn of_sequence(text: &str) -> Self {
        let mut joiner = Joiner::default();
        let mut rest = text.trim_start().strip_prefix('[').unwrap_or(text);
        loop {
            rest = rest.trim_start_matches(|it: char| {
                it.is_whitespace() || it == ',' || it == RECORD.into()
            });
            let mut items = Deserializer::from_str(rest).into_iter::<&RawValue>();
            let Some(Ok(item)) = items.next() else { break };
            joiner.add_event(Some(""), item.get());
            rest = &rest[items.byte_offset()..];
        }
        Self { joined: JoinedEvents::default(), ..joiner.finish() }
    }
}

impl Guess {
    fn new(part: &str) -> Self {
        Self { text: part.to_owned(), first_length: part.len(), is_constant: true }
    }

    fn push(&mut self, part: &str) {
        self.is_constant &= self.text.get(..self.first_length) == Some(part);
        self.text.push_str(part);
    }

    /// Returns the text, unless it only repeats one string.
    pub(super) fn continued(&self) -> Option<&str> {
        (!self.is_constant).then_some(self.text.as_str())
    }
}

impl Joiner {
    /// Adds a message of a WebSocket.
    pub(crate) fn add_message(&mut self, data: &str) {
        // Socket.IO has digits before its JSON.
        let array = data.trim_start_matches(|it: char| it.is_ascii_digit());
        self.add_event(None, if array.starts_with("[\"") { array } else { data });
    }

    /// Returns each text, which a search may shorten, and whether it is of a known API.
    pub(crate) fn texts_mut(&mut self) -> impl Iterator<Item = (&mut String, bool)> {
        let guessed = self.guessed.iter_mut().map(|it| (&mut it.text, false));
        self.known.texts_mut().map(|it| (it, true)).chain(guessed)
    }

    /// Returns the string of each place that only repeats it, until a search shortens that text.
    pub(crate) fn repeated(&self) -> impl Iterator<Item = &str> {
        let is_whole = |it: &&Guess| !it.text.starts_with(char::from(CUT));
        let all =
            self.guessed.iter().filter(|it| it.is_constant && it.text.len() > it.first_length);
        all.filter(is_whole).filter_map(|it| it.text.get(..it.first_length))
    }

    /// Returns whether a limit left parts out.
    pub(crate) const fn is_partial(&self) -> bool {
        self.is_partial || self.known.is_partial
    }

    /// Without `name`, the member `type` names the event.
    fn add_event(&mut self, name: Option<&str>, data: &str) {
        let is_structured = data.trim_start().starts_with(['{', '[']);
        if is_structured && data.len() > EVENT_MAX {
            self.is_partial |= data.contains("delta") || data.contains("text\"");
            return;
        }
        let value = serde_json::from_str::<Value>(data).ok();
        if !is_structured || value.is_none() {
            self.add_part(data, PLAIN);
        }
        if let Some(value) = value {
            self.known.add(&value);
            let mut place = DefaultHasher::new();
            name.or(value["type"].as_str()).hash(&mut place);
            self.add_value(&value, "", place);
        }
    }

    /// Adds the strings in the member `name`. serde_json limits the depth to 128.
    fn add_value(&mut self, value: &Value, name: &str, mut place: DefaultHasher) {
        match value {
            Value::String(part) if !part.is_empty() => self.add_part(part, place.finish()),
            Value::Array(items) => {
                for (position, item) in items.iter().enumerate() {
                    let mut place = place.clone();
                    // Such an item may have another position in each event.
                    match name {
                        _ if item.get("index").is_some() => {}
                        "parts" => (item["thought"] == true).hash(&mut place),
                        "partialArgs" => item["jsonPath"].as_str().hash(&mut place),
                        _ => position.hash(&mut place),
                    }
                    self.add_value(item, "", place);
                }
            }
            Value::Object(members) => {
                for (name, index) in members {
                    // Protobuf's JSON omits a zero.
                    if (name == "index" || name.ends_with("_index")) && *index != 0 {
                        (name, index.as_u64()).hash(&mut place);
                    }
                }
                for (name, member) in members {
                    let mut place = place.clone();
                    name.hash(&mut place);
                    self.add_value(member, name, place);
                }
            }
            _ => {}
        }
    }

    fn add_part(&mut self, part: &str, place: u64) {
        if let Some(position) = self.positions.get(&place) {
            self.guessed[*position].push(part);
        } else if self.guessed.len() < PLACES_MAX {
            self.positions.insert(place, self.guessed.len());
            self.guessed.push(Guess::new(part));
        } else {
            self.is_partial = true;
        }
    }

    fn finish(self) -> Events {
        let is_partial = self.is_partial();
        Events { joined: self.known.finish(), guessed: self.guessed, is_partial }
    }
}

/// The longest event that is parsed. Its JSON values can take a hundred times its size.
pub(crate) const EVENT_MAX: usize = 512 << 10;
const PLACES_MAX: usize = 100_000;
/// The place of all data that is no JSON object or array.
const PLAIN: u64 = 0;
/// The separator of RFC 7464.
const RECORD: u8 = 0x1e;
const ARRAY_START: &[u8] = br#"[{"candidates":"#;
