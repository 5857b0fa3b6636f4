//! [MCP-17] The check of a resumed stream for a caller who has never called a tool.
//!
//! Some servers replay the events of other sessions. A tool's result in this stream can only be another user's.

use std::mem;

use bytes::Bytes;
use cmtp_server_core::service::Reply;
use cmtp_server_store::refusal::Refusal;
use futures::{StreamExt, TryStreamExt, future, stream};
use memchr::memmem;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::mcp::events::{EventEnds, message};

/// A reader that holds each event back until it has checked it.
#[derive(Default)]
struct EventCheck {
    ends: EventEnds,
    held: Vec<u8>,
    /// Whether the start of the current event has passed already.
    is_passing: bool,
}

#[derive(Deserialize)]
struct Message {
    result: Option<Outcome>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Outcome {
    content: Option<IgnoredAny>,
    structured_content: Option<IgnoredAny>,
}

/// Makes the event stream in `reply` fail before the first result of a tool.
pub(super) fn stop_at_tool_result(mut reply: Reply) -> Result<Reply, Refusal> {
    let mut encodings = reply.fields.iter().filter(|it| it.name.as_str() == "content-encoding");
    if encodings.any(|it| !it.value.eq_ignore_ascii_case(b"identity")) {
        return Err(Refusal::bad_response(COMPRESSED));
    }
    let mut check = EventCheck::default();
    if let Some(body) = &mut reply.body {
        *body = check.push(body)?;
    }
    let Some(rest) = reply.segments.take() else { return check.finish_body(reply) };
    let parts = rest.map(Some).chain(stream::iter([None]));
    let checked = parts.map(move |part| match part {
        Some(part) => check.push(&part?),
        None => check.release().map(Bytes::from),
    });
    reply.segments = Some(checked.try_filter(|it| future::ready(!it.is_empty())).fuse().boxed());
    Ok(reply)
}

impl EventCheck {
    /// Takes the next bytes, and returns those that may pass now.
    fn push(&mut self, bytes: &[u8]) -> Result<Bytes, Refusal> {
        let mut passed = Vec::new();
        for (part, ends_event) in Vec::from_iter(self.ends.split(bytes)) {
            self.held.extend_from_slice(part);
            if ends_event || self.is_passing || self.held.len() > HELD_MAX {
                passed.append(&mut self.release()?);
                self.is_passing = !ends_event;
            }
        }
        Ok(passed.into())
    }

    fn release(&mut self) -> Result<Vec<u8>, Refusal> {
        if !self.is_passing && has_tool_result(&self.held) {
            tracing::warn!("{SHARED_STORE}");
            return Err(Refusal::bad_response(NOT_YOURS));
        }
        Ok(mem::take(&mut self.held))
    }

    /// Adds an unfinished last event to a response that is not streamed.
    fn finish_body(mut self, mut reply: Reply) -> Result<Reply, Refusal> {
        let last = self.release()?;
        reply.body = reply.body.map(|body| [&body[..], &last].concat().into());
        Ok(reply)
    }
}

fn has_tool_result(event: &[u8]) -> bool {
    let text = message(event);
    // An array would be read as the fields of a message, in their order.
    if text.trim_ascii_start().starts_with(b"{")
        && let Ok(Message { result }) = serde_json::from_slice(&text)
    {
        return result.is_some_and(|it| it.content.or(it.structured_content).is_some());
    }
    // The messages of a prompt have `content` too.
    let start = &event[..memmem::find(event, b"\"messages\":").unwrap_or(event.len())];
    RESULT_KEYS.iter().any(|key| memmem::find(start, key).is_some())
}

const RESULT_KEYS: [&[u8]; 2] = [b"\"content\":", b"\"structuredContent\":"];
/// The start of a longer event decides.
const HELD_MAX: usize = 256 << 10;
const COMPRESSED: &str =
    "the MCP server compressed a resumed stream, although the node asked it not to";
const NOT_YOURS: &str = "the MCP server replayed the result of a tool that you have not called";
const SHARED_STORE: &str = "an MCP server replayed a tool's result to a user who has called no tool, so the stream was cut; \
                            give each session its own event store, or remove mcp-resume from the route";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_result_of_a_tool_is_stopped_however_the_stream_is_split() {
        let long = "a".repeat(2 * HELD_MAX);
        let own = "id: 1\ndata: {\"id\":2,\"result\":{}}\n\n";
        let event = |json: &str| format!("event: message\r\ndata: {json}\r\n\r\n");
        let result = r#"{"id":2,"result":{"content":[{"text":"secret"}]}}"#;
        for (text, may_pass) in [
            (": ping\n\nid: 2\ndata:\n\n".to_owned(), true),
            (event(r#"{"result":{"messages":[{"content":{}}]}}"#), true),
            (event(r#"{"method":"notifications/message","params":{"content":1}}"#), true),
            (event(&format!(r#"{{"result":{{"contents":["\"content\":{long}"]}}}}"#)), true),
            (event(&format!(r#"{{"result":{{"messages":[{{"content":"{long}"}}]}}}}"#)), true),
            (event(result), false),
            (event(&result.replace("content", "structuredContent")), false),
            (event(&result.replace(',', ",\ndata: ")), false),
            (event(&result.replace("secret", &format!("secret{long}"))), false),
            (event(&format!("[{result}]")), false),
            (event(&format!("\"{long}\"")) + &event(result), false),
            (format!("\u{feff}data: {result}\n\n"), false),
            (format!(": {long}\r\rid: 2\rdata: {result}\r\r"), false),
            (format!("data: {}", &result[..45]), false),
        ] {
            let text = format!("{own}{text}");
            for size in [1, 7, 5000, usize::MAX] {
                let mut check = EventCheck::default();
                let mut passed = Vec::new();
                let mut parts = text.as_bytes().chunks(size);
                let pushed = parts.try_for_each(|it| check.push(it).map(|it| passed.extend(it)));
                let ended = pushed.and_then(|()| check.release().map(|it| passed.extend(it)));
                assert_eq!(ended.is_ok(), may_pass, "{size}: {text:.200}");
                assert_eq!(passed == text.as_bytes(), may_pass, "{size}: {text:.200}");
                assert_eq!(memmem::find(&passed, b"secret"), None, "{size}: {text:.200}");
            }
        }
    }
}
