//! The streams whose events are known to be parts of one text: OpenAI's chat completions, completions
//! and responses, Anthropic's messages, and Gemini. The result of an MCP tool has whole texts in one event.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::Value;

/// The texts that a known kind of stream delivered in parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinedEvents {
    /// The number of events that have a part.
    pub events: usize,
    /// The texts, in the order in which they began.
    pub texts: Vec<JoinedText>,
}

/// One text of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinedText {
    /// Its purpose, such as `answer` or `choice 1, reasoning`.
    pub label: String,
    /// The text. It is not escaped for a terminal.
    pub text: String,
}

/// Collects [`JoinedEvents`].
#[derive(Clone, Debug, Default)]
pub(super) struct KnownTexts {
    events: usize,
    /// Each text with its choice.
    texts: Vec<(u64, JoinedText)>,
    /// The position in `texts` for the hash of each text's identity.
    positions: HashMap<u64, usize>,
    /// The number of Anthropic's messages that have begun.
    messages: u64,
    /// The hash of the members that identify the current event's response or block.
    scope: DefaultHasher,
    has_part: bool,
    /// Whether a limit left texts out.
    pub(super) is_partial: bool,
}

/// The text that a part belongs to, within the scope of its event.
#[derive(Clone, Copy, Hash)]
struct Slot<'a> {
    label: &'static str,
    choice: u64,
    /// The member that has the part.
    member: &'a str,
    tool_call: Option<u64>,
}

impl JoinedEvents {
    /// Returns each text below its label, and indented so that it can't imitate a label. It is not
    /// escaped for a terminal.
    pub fn labelled(&self) -> String {
        let text = |it: &JoinedText| format!("{}:\n  {}", it.label, it.text.replace('\n', "\n  "));
        Vec::from_iter(self.texts.iter().map(text)).join("\n")
    }
}

impl KnownTexts {
    /// Adds the parts of an event, if it has a known shape.
    pub(super) fn add(&mut self, event: &Value) {
        self.messages += u64::from(event["type"] == "message_start");
        self.scope = DefaultHasher::new();
        self.messages.hash(&mut self.scope);
        for name in SCOPE {
            (event[name].as_str(), event[name].as_u64()).hash(&mut self.scope);
        }
        for choice in items(&event["choices"]) {
            self.add_choice(choice);
        }
        for candidate in items(&event["candidates"]) {
            let choice = candidate["index"].as_u64().unwrap_or(0);
            for part in items(&candidate["content"]["parts"]) {
                let label = if part["thought"] == true { REASONING } else { ANSWER };
                self.add_part(part, Slot { label, choice, member: "text", tool_call: None });
            }
        }
        if let Some((parent, label, member)) = typed_part(event) {
            self.add_part(parent, Slot { label, choice: 0, member, tool_call: None });
        }
        if event["jsonrpc"] == "2.0" {
            self.add_tool_result(&event["result"]);
        }
        self.events += usize::from(std::mem::take(&mut self.has_part));
    }

    pub(super) fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.texts.iter_mut().map(|(_, it)| &mut it.text)
    }

    pub(super) fn finish(self) -> JoinedEvents {
        let has_choices = self.texts.iter().any(|(choice, _)| *choice > 0);
        let texts = self.texts.into_iter().map(|(choice, mut text)| {
            if has_choices {
                text.label = format!("choice {choice}, {}", text.label);
            }
            text
        });
        JoinedEvents { events: self.events, texts: texts.collect() }
    }

    fn add_choice(&mut self, item: &Value) {
        let Some(choice) = item["index"].as_u64() else { return };
        let slot = |label, member| Slot { label, choice, member, tool_call: None };
        let delta = &item["delta"];
        self.add_part(delta, slot(REASONING, "reasoning_content"));
        self.add_part(delta, slot(REASONING, "reasoning"));
        self.add_part(delta, slot(ANSWER, "content"));
        self.add_part(delta, slot(REFUSAL, "refusal"));
        self.add_part(&delta["function_call"], slot(ARGUMENTS, "arguments"));
        for call in items(&delta["tool_calls"]) {
            if let tool_call @ Some(_) = call["index"].as_u64() {
                let slot = Slot { tool_call, ..slot(ARGUMENTS, "arguments") };
                self.add_part(&call["function"], slot);
            }
        }
        // A poll has choices with a text too.
        if delta.is_null() && item.get("finish_reason").is_some() {
            self.add_part(item, slot(ANSWER, "text"));
        }
    }

    fn add_tool_result(&mut self, result: &Value) {
        // The texts of two results are never parts of one, even with the same ID.
        self.events.hash(&mut self.scope);
        let label = if result["isError"] == true { "tool error" } else { "tool result" };
        for (position, item) in (0..).zip(items(&result["content"])) {
            if item["type"] == "text" {
                self.add_part(
                    item,
                    Slot { label, choice: 0, member: "text", tool_call: Some(position) },
                );
            }
        }
    }

    fn add_part(&mut self, parent: &Value, slot: Slot<'_>) {
        let Some(part) = parent[slot.member].as_str().filter(|it| !it.is_empty()) else { return };
        let mut identity = self.scope.clone();
        slot.hash(&mut identity);
        if let Some(position) = self.positions.get(&identity.finish()) {
            self.texts[*position].1.text.push_str(part);
        } else if self.texts.len() < TEXTS_MAX {
            self.positions.insert(identity.finish(), self.texts.len());
            let text = JoinedText { label: slot.label.to_owned(), text: part.to_owned() };
            self.texts.push((slot.choice, text));
        } else {
            self.is_partial = true;
            return;
        }
        self.has_part = true;
    }
}

/// Returns the object, the label and the member of the part in an event of OpenAI's responses or of
/// Anthropic.
fn typed_part(event: &Value) -> Option<(&Value, &'static str, &'static str)> {
    let delta = &event["delta"];
    Some(match (event["type"].as_str()?, delta["type"].as_str()) {
        ("response.output_text.delta", _) => (event, ANSWER, "delta"),
        ("response.refusal.delta", _) => (event, REFUSAL, "delta"),
        ("response.reasoning_text.delta", _) => (event, REASONING, "delta"),
        ("response.reasoning_summary_text.delta", _) => (event, "reasoning summary", "delta"),
        ("response.function_call_arguments.delta", _) => (event, ARGUMENTS, "delta"),
        ("content_block_delta", Some("text_delta")) => (delta, ANSWER, "text"),
        ("content_block_delta", Some("thinking_delta")) => (delta, REASONING, "thinking"),
        ("content_block_delta", Some("input_json_delta")) => (delta, ARGUMENTS, "partial_json"),
        _ => return None,
    })
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

const ANSWER: &str = "answer";
const ARGUMENTS: &str = "tool arguments";
const REASONING: &str = "reasoning";
const REFUSAL: &str = "refusal";
/// The members that identify an event's response or block.
const SCOPE: [&str; 7] =
    ["id", "responseId", "item_id", "index", "output_index", "content_index", "summary_index"];
const TEXTS_MAX: usize = 10_000;
