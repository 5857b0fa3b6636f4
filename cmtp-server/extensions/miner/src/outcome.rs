//! Sends the request of a line and publishes its outcome.

use std::cell::Cell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use cmtp_client_core::{CallTarget, ChannelError, Request};
use cmtp_codec::Fqmn;
use cmtp_spec::{FieldIndex, Opcode, Status, limits};
use data_encoding::BASE64;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::access::Access;
use crate::events;
use crate::parse::Command;
use crate::records::Record;
use crate::saved_position::{SavedPosition, StartedSpan, now};
use crate::send::{Response, Sender};

/// The result of processing a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Succeeded,
    /// The request failed, for this reason.
    Failed(String),
    /// The line is not a request, for this reason.
    Invalid(String),
    /// An earlier run published the outcome.
    AlreadyDone,
}

impl Outcome {
    /// The outcome that an event describes.
    fn of(event: &Value) -> Self {
        let detail = event["detail"].as_str().unwrap_or_default();
        match event["status"].as_u64() {
            Some(status) if status < u64::from(Status::BAD_REQUEST.0) => Self::Succeeded,
            Some(status) => Self::Failed(format!("{status} {detail}")),
            None => Self::Failed(detail.to_owned()),
        }
    }
}

/// The outcomes channel, as the targets for subscribing and for publishing.
#[derive(Clone)]
pub(super) struct Outcomes {
    pub(super) followed: Fqmn,
    pub(super) published: Fqmn,
}

impl Outcomes {
    pub(super) fn on(channel: &str) -> anyhow::Result<Self> {
        let target = |opcode| {
            Fqmn::parse_target(&format!("{opcode}:{channel}")).with_context(|| {
                format!("invalid channel in --outcomes {channel} (example: mined)")
            })
        };
        Ok(Self { followed: target(Opcode::E)?, published: target(Opcode::EW)? })
    }
}

/// A processor of records that calls the node as its own persona. Clones share their state.
#[derive(Clone)]
pub(super) struct Miner {
    /// The miner's own token, for the queue and the outcomes.
    access: Arc<Access>,
    /// Sends the lines, with a token of their own.
    sender: Rc<Sender>,
    queue: Rc<str>,
    outcomes: Outcomes,
    /// The message IDs that already have an outcome.
    done: Rc<HashSet<String>>,
    /// The sequence number of the last known event on the outcomes channel.
    last_event: Rc<Cell<u64>>,
}

impl Miner {
    /// Publishes a start event, and reads the outcomes that an interrupted run has published.
    pub(super) async fn begin(
        access: Arc<Access>,
        sender: Rc<Sender>,
        outcomes: Outcomes,
        queue: &str,
        saved: &SavedPosition,
    ) -> anyhow::Result<Self> {
        let (done, last_event) = (Rc::default(), Rc::default());
        let mut miner = Self { access, sender, queue: queue.into(), outcomes, done, last_event };
        miner.publish(&json!({"begins": queue}), Uuid::now_v7()).await?;
        let interrupted = saved.unfinished().into_iter().filter(|span| !span.is_paused);
        if let Some(first) = interrupted.map(|span| span.event).min() {
            let range = first + 1..=miner.last_event();
            let done = events::outcomes(&miner.access, &miner.outcomes.followed, range).await?;
            miner.done = Rc::new(done);
        }
        Ok(miner)
    }

    /// Returns the last known event on the outcomes channel.
    pub(super) fn last_event(&self) -> u64 {
        self.last_event.get()
    }

    /// Publishes that lines are or may be lost.
    pub(super) async fn report_gap(&self, gap: &str) -> anyhow::Result<()> {
        self.publish(&json!({"queue": *self.queue, "gap": gap}), Uuid::now_v7()).await
    }

    /// Sends a record's request and publishes its outcome.
    pub(super) async fn mine(
        self,
        record: Record,
        started: &StartedSpan,
    ) -> anyhow::Result<Outcome> {
        let id = record.position.id(&started.queue, started.time);
        if self.done.contains(&id.to_string()) {
            return Ok(Outcome::AlreadyDone);
        }
        let mut event = json!({"line": record.position.line + 1, "message_id": id.to_string()});
        let (fields, outcome) = match record.command {
            Ok(command) => {
                event["id"] = json!(command.id);
                let fields = self.send(command, id, started).await?;
                let outcome = Outcome::of(&fields);
                (fields, outcome)
            }
            Err(reason) => {
                let text: String = record.text.chars().take(INVALID_TEXT_MAX).collect();
                (json!({"wrong": reason, "text": text.trim_end()}), Outcome::Invalid(reason))
            }
        };
        if let (Value::Object(event), Value::Object(fields)) = (&mut event, fields) {
            event.extend(fields);
        }
        // The event's ID derives from the request's, while the node can still detect a repeat.
        let event_id =
            if is_late(started.time) { Uuid::now_v7() } else { Uuid::from_u128(id.as_u128() ^ 1) };
        if let Err(error) = self.publish(&event, event_id).await {
            // With the body, the event may be larger than the node accepts.
            if !remove_body(&mut event) {
                return Err(error);
            }
            self.publish(&event, event_id).await?;
        }
        Ok(outcome)
    }

    /// Sends a request and returns the fields of its outcome.
    async fn send(
        &self,
        command: Command,
        id: Uuid,
        started: &StartedSpan,
    ) -> anyhow::Result<Value> {
        let (Command { target, body, .. }, is_late) = (command, is_late(started.time));
        let (name, is_write) = (target.to_string(), target.is_write());
        // A wide --write covers this channel too, and the event would pass for one of the miner's.
        if target.target() == self.outcomes.published.target() {
            let detail = "a request cannot publish to the outcomes channel";
            let event = json!({"request": name, "status": Status::FORBIDDEN.0, "detail": detail});
            return Ok(event);
        }
        if is_late && is_write && started.is_replay {
            let detail = "the miner was stopped too long to retry this write safely; check whether it took \
                 effect before sending it again";
            let event = json!({"request": name, "outcome_unknown": true, "detail": detail});
            return Ok(event);
        }
        // The write may be for a service that needs no body. State honors the condition.
        let target = CallTarget::new(target, body.is_some());
        let guard = target.removal_guard().filter(|_| !self.sender.allows_deletes);
        let is_guarded = guard.is_some();
        let request = target.into_request().valid_for(REPLAY_WINDOW);
        let request = guard.into_iter().fold(request, Request::field);
        let request = if let Some(body) = body { request.body(body) } else { request };
        let request = if is_late { request } else { request.repeatable(id) };
        let response = match self.sender.send(request, is_write).await {
            Ok(Some(response)) => response,
            Ok(None) => {
                let detail = "no response within --timeout";
                let event = json!({"request": name, "timed_out": true, "outcome_unknown": false, "detail": detail});
                return Ok(event);
            }
            // The node is unreachable. The next run resumes at this line.
            Err(error @ ChannelError::Connect { .. }) => return Err(error.into()),
            Err(error) => {
                let unknown = is_write && error.is_outcome_unknown();
                let event = json!({"request": name, "outcome_unknown": unknown, "detail": format!("{:#}", anyhow::Error::from(error))});
                return Ok(event);
            }
        };
        let Response { status, detail, is_outcome_unknown, is_stream, body } = response;
        let mut event = json!({"request": name, "status": status.0});
        if let Some(detail) = detail {
            let is_delete = is_guarded && status == Status::VERSION_CONFLICT;
            let detail = if is_delete { NO_DELETES } else { &detail };
            event["detail"] = json!(detail);
        }
        if is_outcome_unknown {
            event["outcome_unknown"] = json!(true);
        }
        if is_stream {
            event["stream_closed"] = json!(true);
        }
        if let Some(body) = body {
            add_body(&mut event, &body);
        }
        Ok(event)
    }

    async fn publish(&self, event: &Value, id: Uuid) -> anyhow::Result<()> {
        let request =
            Request::new(self.outcomes.published.clone()).body(event.to_string()).repeatable(id);
        let request = request.valid_for(REPLAY_WINDOW);
        let response = self.access.call(request).await.context("can't publish an outcome")?;
        // `ID_REUSED` means that an earlier miner published it just before it was killed.
        if !response.is_success() && response.status() != Status::ID_REUSED {
            bail!("can't publish an outcome: {}", response.detail().unwrap_or_default());
        }
        self.last_event
            .set(self.last_event().max(response.number(FieldIndex::SEQUENCE).unwrap_or(0)));
        Ok(())
    }
}

/// Returns whether `time`, in milliseconds since 1970, is older than [`REPLAY_WINDOW`].
fn is_late(time: u64) -> bool {
    now().saturating_sub(time) > u64::try_from(REPLAY_WINDOW.as_millis()).unwrap_or(u64::MAX)
}

/// Adds the start of a response body to an outcome.
fn add_body(event: &mut Value, body: &[u8]) {
    let start = &body[..body.len().min(BODY_MAX)];
    let text = match str::from_utf8(start) {
        // The limit is inside a character.
        Err(error) if error.error_len().is_none() && body.len() > BODY_MAX => {
            str::from_utf8(&start[..error.valid_up_to()])
        }
        text => text,
    };
    match text {
        Ok(text) => event["body"] = json!(text),
        Err(_binary) => event["body_base64"] = json!(BASE64.encode(start)),
    }
    if body.len() > BODY_MAX {
        event["body_truncated"] = json!(true);
    }
}

/// Removes the response body from an outcome. Returns whether it had one.
fn remove_body(event: &mut Value) -> bool {
    let Some(members) = event.as_object_mut() else { return false };
    let had_body = members.remove("body").or_else(|| members.remove("body_base64")).is_some();
    if had_body {
        event["body_truncated"] = json!(true);
    }
    had_body
}

/// Time for which a node detects a repeated request, less a margin for clock skew.
pub(super) const REPLAY_WINDOW: Duration = Duration::from_secs(limits::ID_WINDOW / 6 * 5);
const NO_DELETES: &str =
    "a write without a body would delete the key; add a body, or pass --deletes";
/// Maximum characters of an invalid line in an outcome.
const INVALID_TEXT_MAX: usize = 200;
/// Maximum bytes of a response body in an outcome.
const BODY_MAX: usize = 16 * 1024;
