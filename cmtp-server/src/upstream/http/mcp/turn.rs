//! The requests of an MCP session that have the same `id` take turns.
//!
//! Servers route a response by its `id` alone. A caller could otherwise get one tool's result into the
//! proof of another tool's call. The nodes of a fleet share their sessions, so they also reserve each turn in
//! the archive.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cmtp_codec::Digest;
use cmtp_spec::{Status, limits};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::refusal::Refusal;
use crate::service::Reply;
use crate::storage::task_creators::{NotReserved, Reservation, TaskCreators};
use crate::upstream::http::mcp::has_events;

/// The right to send a request with one `id`. If it is dropped early, the server may still respond to that.
pub(super) struct Turn {
    key: Digest,
    /// The result of [`normalized`].
    id: String,
    is_answered: bool,
    /// Set in a fleet.
    reservation: Option<Reservation>,
}

enum Holder {
    /// The token is cancelled when the turn ends.
    Running(CancellationToken),
    /// The request's response has not arrived, and may do so until this time.
    Abandoned(Instant),
}

impl Turn {
    /// [MCP-12] Waits until `session` has no other request with `id`, which is JSON text.
    pub(super) async fn wait(
        session: Digest,
        id: &str,
        table: &TaskCreators,
    ) -> Result<Self, Refusal> {
        let mut turn = Self::wait_in_node(session, id).await?;
        // [MCP-23]
        turn.reservation = table.reserve(turn.key).await.map_err(|cause| match cause {
            NotReserved::Taken => Refusal::not_found(UNANSWERED).without_effect(),
            NotReserved::Storage(error) => {
                tracing::warn!(%error, "cannot reserve the id of an MCP request in the archive");
                Refusal::unavailable(NO_STORAGE).without_effect().after(1)
            }
        })?;
        turn.is_answered = false;
        Ok(turn)
    }

    /// Returns a turn whose ID is free again if it is dropped.
    async fn wait_in_node(session: Digest, id: &str) -> Result<Self, Refusal> {
        let id = normalized(id);
        let key = Digest::of(&[&session.0, id.as_bytes()].concat());
        loop {
            let running = {
                let mut holders = HOLDERS.lock();
                match holders.get(&key) {
                    Some(Holder::Running(token)) => token.clone(),
                    Some(Holder::Abandoned(until)) if Instant::now() < *until => {
                        return Err(Refusal::not_found(UNANSWERED).without_effect());
                    }
                    _ => {
                        make_room(&mut holders);
                        holders.insert(key, Holder::Running(CancellationToken::new()));
                        return Ok(Self { key, id, is_answered: true, reservation: None });
                    }
                }
            };
            running.cancelled().await;
        }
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
            && let Some(reservation) = self.reservation.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                reservation.release().await;
                end(key, true);
            });
        } else {
            end(key, self.is_answered);
        }
    }
}

/// Ends the turn with this key, and wakes the requests that wait for it.
fn end(key: Digest, is_answered: bool) {
    let mut holders = HOLDERS.lock();
    let own = match is_answered {
        true => holders.remove(&key),
        false => holders.insert(key, Holder::Abandoned(Instant::now() + ABANDONED_FOR)),
    };
    if let Some(Holder::Running(token)) = own {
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

/// Frees old entries before the table would grow.
fn make_room(holders: &mut HashMap<Digest, Holder>) {
    if holders.len() < holders.capacity() {
        return;
    }
    let is_full = holders.len() >= HOLDERS_MAX;
    let now = Instant::now();
    holders.retain(|_, it| !matches!(it, Holder::Abandoned(until) if is_full || *until <= now));
    // The next pass must not follow at once.
    holders.reserve(holders.len());
}

/// It is shared by all routes, so that it outlasts a reload.
static HOLDERS: LazyLock<Mutex<HashMap<Digest, Holder>>> = LazyLock::new(Mutex::default);
/// At 48 bytes each, the table stays below 30 MB.
const HOLDERS_MAX: usize = 200_000;
const ACCEPTED: Status = Status(202);
/// The statuses below 500 with which a proxy ends a request that the server may still process.
const GAVE_UP: [u16; 2] = [408, 499];
/// After a longer response, only a client that repeats an ID notices, which MCP forbids.
const TAIL_BYTES: usize = 32 << 10;
const ABANDONED_FOR: Duration = Duration::from_secs(limits::WRITE_STREAM_MAX);
const UNANSWERED: &str = "the server may still respond to an earlier request with this id; use another id, or start a new session";
const NO_STORAGE: &str =
    "the node cannot reach its fleet's storage to check this request's id; try again";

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
