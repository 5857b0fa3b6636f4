//! The requests of an MCP session that have the same `id` take turns.
//!
//! Servers route a response by its `id` alone. A caller could otherwise get one tool's result into the
//! proof of another tool's call. A session outlasts the node's process, so each turn is also reserved in the
//! journal, or in a fleet's archive.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, LazyLock};

use cmtp_codec::Digest;
use cmtp_server_core::service::Reply;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::task_creators::{NotReserved, TaskCreators};
use cmtp_spec::Status;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::mcp::has_events;

/// The right to send a request with one `id`. If it is dropped early, the server may still respond to that.
pub(super) struct Turn {
    key: Digest,
    /// The result of [`normalized`].
    id: String,
    is_answered: bool,
    table: Arc<TaskCreators>,
}

impl Turn {
    /// [MCP-12] Waits until `session` has no other request with `id`, which is JSON text.
    pub(super) async fn wait(
        session: Digest,
        id: &str,
        table: &Arc<TaskCreators>,
    ) -> Result<Self, Refusal> {
        let id = normalized(id);
        let key = Digest::of(&[&session.0, id.as_bytes()].concat());
        while let Some(running) = begin(key) {
            running.cancelled().await;
        }
        let turn = Self { key, id, is_answered: false, table: Arc::clone(table) };
        table.reserve(key).await.map_err(|cause| match cause {
            NotReserved::Taken => Refusal::not_found(UNANSWERED).without_effect(),
            NotReserved::Storage(error) => {
                tracing::warn!(%error, "cannot reserve the id of an MCP request");
                Refusal::unavailable(NO_STORAGE).without_effect().after(1)
            }
        })?;
        Ok(turn)
    }

    /// Ends the turn with the whole of `reply`. Only the JSON-RPC response frees the ID: a server may end
    /// its stream earlier, and a proxy may give up.
    pub(super) fn end_with(mut self, reply: &mut Result<Reply, Refusal>) {
        let reply = match reply {
            Ok(reply) if reply.status == ACCEPTED => return,
            Ok(reply) => reply,
            Err(error) => {
                let is_rejected = error.status.0 < 500 && !GAVE_UP.contains(&error.status.0);
                self.is_answered =
                    error.no_effect || error.service_response.is_some() && is_rejected;
                return;
            }
        };
        let mut events = has_events(reply).then(EventTail::default);
        if let Some((events, body)) = events.as_mut().zip(reply.body.as_ref()) {
            events.push(body);
        }
        let Some(rest) = reply.segments.take() else { return self.finish(events.as_ref()) };
        let start = (rest, Some(self), events);
        let watched = stream::unfold(start, |(mut rest, turn, mut events)| async move {
            let Some(part) = rest.next().await else {
                turn?.finish(events.as_ref());
                return None;
            };
            if let Some((events, bytes)) = events.as_mut().zip(part.as_ref().ok()) {
                events.push(bytes);
            }
            let turn = turn.filter(|_| part.is_ok());
            Some((part, (rest, turn, events)))
        });
        reply.segments = Some(watched.fuse().boxed());
    }

    /// Ends the turn after a whole response, which has `events` if it is an event stream.
    fn finish(mut self, events: Option<&EventTail>) {
        self.is_answered =
            events.is_none_or(|it| it.response_id().is_some_and(|id| normalized(&id) == self.id));
    }
}

/// The last bytes of an event stream.
#[derive(Default)]
struct EventTail(Vec<u8>);

impl EventTail {
    fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]);
        if self.0.len() > 2 * TAIL_BYTES {
            self.0.drain(..self.0.len() - TAIL_BYTES);
        }
    }

    /// Returns the JSON text of the ID, if the last message is a response that the tail has on one line.
    fn response_id(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Message {
            id: serde_json::Value,
            method: Option<IgnoredAny>,
        }
        let lines = self.0.rsplit(|byte| b"\r\n".contains(byte));
        let mut data = lines.filter_map(|line| line.strip_prefix(b"data:"));
        let message: Message =
            serde_json::from_slice(data.find(|it| !it.trim_ascii().is_empty())?).ok()?;
        message.method.is_none().then(|| message.id.to_string())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let key = self.key;
        if self.is_answered
            && let Ok(runtime) = Handle::try_current()
        {
            let table = Arc::clone(&self.table);
            runtime.spawn(async move {
                table.release(key).await;
                end(key);
            });
        } else {
            end(key);
        }
    }
}

/// Begins the turn with this key, or returns the token of the running one.
fn begin(key: Digest) -> Option<CancellationToken> {
    match RUNNING.lock().entry(key) {
        Entry::Occupied(running) => Some(running.get().clone()),
        Entry::Vacant(free) => {
            free.insert(CancellationToken::new());
            None
        }
    }
}

/// Ends the turn with this key, and wakes the requests that wait for it.
fn end(key: Digest) {
    let token = RUNNING.lock().remove(&key);
    if let Some(token) = token {
        token.cancel();
    }
}

/// Returns the same text for the IDs that some server takes for the same, such as `7`, `7.0` and `"7"`.
fn normalized(id: &str) -> String {
    let text = serde_json::from_str(id).unwrap_or_else(|_number| id.to_owned());
    // Adding zero turns -0 into 0.
    let number = text.parse::<f64>().ok().filter(|it| it.is_finite());
    number.map_or(text, |number| (number + 0.0).to_string())
}

/// The running turns. It is shared by all routes, so that it outlasts a reload.
static RUNNING: LazyLock<Mutex<HashMap<Digest, CancellationToken>>> = LazyLock::new(Mutex::default);
const ACCEPTED: Status = Status(202);
/// The statuses below 500 with which a proxy ends a request that the server may still process.
const GAVE_UP: [u16; 2] = [408, 499];
/// After a longer response, only a client that repeats an ID notices, which MCP forbids.
const TAIL_BYTES: usize = 32 << 10;
const UNANSWERED: &str = "the server may still respond to an earlier request with this id; use another id, or start a new session";
const NO_STORAGE: &str = "the node cannot store this request's id; try again";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_that_a_server_may_confuse_are_the_same() {
        for same in [["7", "7.0", "\"7\"", "0.7e1"], ["0", "-0", "\"\\u0030\"", "0.0"]] {
            assert!(same.iter().all(|it| normalized(it) == normalized(same[0])), "{same:?}");
        }
        assert_eq!(normalized("\"\\u0061\""), normalized("\"a\""));
        assert_ne!(normalized("7"), normalized("8"));
        assert_ne!(normalized("\"12e45678\""), normalized("\"98e76543\""));
    }
}
