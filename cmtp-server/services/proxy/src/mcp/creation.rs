//! [MCP-14] The search for the message that creates a task, in a response that arrives in parts.

use std::mem;

use memchr::memmem;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::mcp::events::{EventEnds, message};

/// A reader of a JSON body or of server-sent events.
pub(super) struct CreationReader {
    has_events: bool,
    /// The first bytes of the body, or of the current event.
    text: Vec<u8>,
    ends: EventEnds,
}

/// A task that a message creates.
pub(super) struct Creation {
    pub(super) id: String,
    /// Whether the message also has a tool's output, which its caller may have chosen.
    pub(super) has_content: bool,
}

#[derive(Deserialize)]
struct Response {
    result: Outcome,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outcome {
    task: Option<Task>,
    result_type: Option<String>,
    task_id: Option<String>,
    #[serde(rename = "_meta")]
    meta: Option<Meta>,
    content: Option<IgnoredAny>,
}

/// FastMCP 2 names a task here.
#[derive(Deserialize)]
struct Meta {
    #[serde(rename = "modelcontextprotocol.io/task")]
    task: Option<Task>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Task {
    task_id: String,
}

impl CreationReader {
    pub(super) fn new(has_events: bool) -> Self {
        Self { has_events, text: Vec::new(), ends: EventEnds::default() }
    }

    /// Returns a task if `bytes` end the message that creates it.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Option<Creation> {
        if !self.has_events {
            let may_end = self.text.len() < TEXT_MAX && bytes.trim_ascii_end().ends_with(b"}");
            append(&mut self.text, bytes);
            return may_end.then(|| created(&self.text))?;
        }
        self.ends.split(bytes).find_map(|(part, ends_event)| {
            append(&mut self.text, part);
            ends_event.then(|| created(&message(&mem::take(&mut self.text))))?
        })
    }
}

fn append(text: &mut Vec<u8>, bytes: &[u8]) {
    text.extend_from_slice(&bytes[..bytes.len().min(TEXT_MAX - text.len())]);
}

fn created(message: &[u8]) -> Option<Creation> {
    memmem::find(message, b"\"taskId\"")?;
    let Response { result } = serde_json::from_slice(message).ok()?;
    let nested = result.task.or_else(|| result.meta?.task).map(|it| it.task_id);
    let flat = result.task_id.filter(|_| result.result_type.is_some_and(|it| it == "task"));
    Some(Creation { id: nested.or(flat)?, has_content: result.content.is_some() })
}

/// Such a message has no result of the tool yet, and so fits in 64 KiB. The rest is for an event's other lines.
const TEXT_MAX: usize = 80 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_is_found_however_its_response_is_split() {
        let creation = r#"{"id":7,"result":{"task":{"taskId":"t1"}}}"#;
        let output = r#"{"id":7,"result":{"structuredContent":{"taskId":"t1"}}}"#;
        let status = r#"{"method":"notifications/tasks/status","params":{"taskId":"t0"}}"#;
        let long = format!(r#"{{"params":"{}"}}"#, "a".repeat(TEXT_MAX));
        for (has_events, text, is_created) in [
            (false, creation.to_owned(), true),
            (false, r#"{"result":{"resultType":"task","taskId":"t1"}}"#.to_owned() + "\n", true),
            (false, output.to_owned(), false),
            (false, r#"{"result":{"taskId":"t1"}}"#.to_owned(), false),
            (true, format!("event: message\r\ndata: {creation}\r\n\r\n"), true),
            (true, format!("id: 1\ndata:\n\ndata: {status}\n\ndata:{creation}\n\n"), true),
            (true, format!("data: {status}\r\rdata: {creation}\r\r"), true),
            (true, format!("data: {long}\n\ndata: {creation}\n\n"), true),
            (true, format!("data: {}\n\n", creation.replace(',', ",\ndata: ")), true),
            (true, format!("data: {output}\n\n: {creation}\n\n"), false),
        ] {
            for size in [1, 2, 7, 40, usize::MAX] {
                let mut reader = CreationReader::new(has_events);
                let id = text.as_bytes().chunks(size).find_map(|part| Some(reader.push(part)?.id));
                assert_eq!(id.as_deref(), is_created.then_some("t1"), "{size}: {text:.200}");
            }
        }
    }
}
