//! What becomes of a line: its request is sent, and the outcome published.

use std::cell::Cell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use cmtp_client::{ChannelError, Request};
use cmtp_codec::Fqmn;
use cmtp_spec::{FieldIndex, Opcode, Status, limits};
use data_encoding::BASE64;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::mine::events;
use crate::mine::parse::Command;
use crate::mine::saved_position::{Begun, Place, now};
use crate::mine::records::Record;
use crate::mine::send::{Response, Sender};
use crate::operator::Access;

/// What a line came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Answered,
    /// With the reason.
    Refused(String),
    /// Not a request, for this reason.
    Invalid(String),
    /// It had its outcome already.
    Before,
}

impl Outcome {
    /// The outcome that an event describes.
    fn of(event: &Value) -> Self {
        let detail = event["detail"].as_str().unwrap_or_default();
        match event["status"].as_u64() {
            Some(status) if status < Status::BAD_REQUEST.0.into() => Self::Answered,
            Some(status) => Self::Refused(format!("{status} {detail}")),
            None => Self::Refused(detail.to_owned()),
        }
    }
}

/// The channel that has them, as it is followed and as it is written to.
#[derive(Clone)]
pub(super) struct Outcomes {
    pub(super) followed: Fqmn,
    pub(super) published: Fqmn,
}

impl Outcomes {
    pub(super) fn on(channel: &str) -> anyhow::Result<Self> {
        let target = |opcode| {
            Fqmn::parse_target(&format!("{opcode}:{channel}"))
                .with_context(|| format!("--outcomes {channel} is no channel, such as mined"))
        };
        Ok(Self { followed: target(Opcode::E)?, published: target(Opcode::EW)? })
    }
}

/// Asks the node, in its own name. Clones share all that they have.
#[derive(Clone)]
pub(super) struct Miner {
    /// The miner's own token, for the queue and the outcomes.
    access: Arc<Access>,
    /// Sends the lines, with a token of their own.
    sender: Rc<Sender>,
    queue: Rc<str>,
    outcomes: Outcomes,
    /// The ids that have an outcome.
    done: Rc<HashSet<String>>,
    /// Of the outcomes' channel.
    last_event: Rc<Cell<u64>>,
}

impl Miner {
    /// Says on the channel that it begins, and reads there what had its outcome before.
    pub(super) async fn begin(
        access: Arc<Access>,
        sender: Rc<Sender>,
        outcomes: Outcomes,
        queue: &str,
        place: &Place,
    ) -> anyhow::Result<Self> {
        let (done, last_event) = (Rc::default(), Rc::default());
        let mut miner = Self { access, sender, queue: queue.into(), outcomes, done, last_event };
        miner.publish(&json!({"begins": queue}), Uuid::now_v7()).await?;
        let interrupted = place.unfinished().into_iter().filter(|span| !span.is_paused);
        if let Some(first) = interrupted.map(|span| span.event).min() {
            let told = first + 1..=miner.last_event();
            let done = events::outcomes(&miner.access, &miner.outcomes.followed, told).await?;
            miner.done = Rc::new(done);
        }
        Ok(miner)
    }

    /// The last event that the channel of outcomes is known to have.
    pub(super) fn last_event(&self) -> u64 {
        self.last_event.get()
    }

    /// Publishes that lines are or may be lost.
    pub(super) async fn report_gap(&self, gap: &str) -> anyhow::Result<()> {
        self.publish(&json!({"queue": *self.queue, "gap": gap}), Uuid::now_v7()).await
    }

    /// Gives a record its outcome.
    pub(super) async fn mine(self, record: Record, begun: &Begun) -> anyhow::Result<Outcome> {
        let id = record.position.id(&begun.queue, begun.time);
        if self.done.contains(&id.to_string()) {
            return Ok(Outcome::Before);
        }
        let mut event = json!({"line": record.position.line + 1, "message_id": id.to_string()});
        let (said, outcome) = match record.command {
            Ok(command) => {
                event["id"] = json!(command.id);
                let said = self.ask(command, id, begun).await?;
                let outcome = Outcome::of(&said);
                (said, outcome)
            }
            Err(reason) => {
                let text: String = record.text.chars().take(SHOWN).collect();
                (json!({"wrong": reason, "text": text.trim_end()}), Outcome::Invalid(reason))
            }
        };
        if let (Value::Object(event), Value::Object(said)) = (&mut event, said) {
            event.extend(said);
        }
        // An id of its own: of the same time, as long as the node knows it again.
        let of_event =
            if is_late(begun.time) { Uuid::now_v7() } else { Uuid::from_u128(id.as_u128() ^ 1) };
        if let Err(error) = self.publish(&event, of_event).await {
            // With the body, the event may be larger than the node accepts.
            if !remove_body(&mut event) {
                return Err(error);
            }
            self.publish(&event, of_event).await?;
        }
        Ok(outcome)
    }

    /// Sends a request, and says what came of it.
    async fn ask(&self, command: Command, id: Uuid, begun: &Begun) -> anyhow::Result<Value> {
        let (Command { target, body, .. }, is_late) = (command, is_late(begun.time));
        let (name, is_write) = (target.to_string(), target.is_write());
        // A wide --write covers this channel too, and the event would pass for one of the miner's.
        if target.target() == self.outcomes.published.target() {
            let detail = "a line cannot publish on the channel of outcomes";
            let event = json!({"request": name, "status": Status::FORBIDDEN.0, "detail": detail});
            return Ok(event);
        }
        if is_late && is_write && begun.is_replay {
            let detail = "the miner stood still for so long that nobody knows whether this was done; look first";
            let event = json!({"request": name, "outcome_unknown": true, "detail": detail});
            return Ok(event);
        }
        let request = Request::new(target).valid_for(KNOWN);
        let request = if let Some(body) = body { request.body(body) } else { request };
        let request = if is_late { request } else { request.repeatable(id) };
        let response = match self.sender.send(request, is_write).await {
            Ok(Some(response)) => response,
            Ok(None) => {
                let detail = "no response within --timeout";
                let event = json!({"request": name, "timed_out": true, "outcome_unknown": false, "detail": detail});
                return Ok(event);
            }
            // There is no node: the next start goes on here.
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
        let request = request.valid_for(KNOWN);
        let answer = self.access.call(request).await.context("an outcome can't be published")?;
        // A miner that was killed published it just before.
        if !answer.is_success() && answer.status() != Status::ID_REUSED {
            bail!("an outcome can't be published: {}", answer.detail().unwrap_or_default());
        }
        self.last_event
            .set(self.last_event().max(answer.number(FieldIndex::SEQUENCE).unwrap_or(0)));
        Ok(())
    }
}

/// Whether a node may not know a request again that was begun then, in milliseconds since 1970.
fn is_late(time: u64) -> bool {
    now().saturating_sub(time) > u64::try_from(KNOWN.as_millis()).unwrap_or(u64::MAX)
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

/// How long a node knows a request again; less than its window, for clocks that are off.
pub(super) const KNOWN: Duration = Duration::from_secs(limits::ID_WINDOW / 6 * 5);
/// Characters of a line that is no request.
const SHOWN: usize = 200;
/// Bytes of a response body in an outcome.
const BODY_MAX: usize = 16 * 1024;
