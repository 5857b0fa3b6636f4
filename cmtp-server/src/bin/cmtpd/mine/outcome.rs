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
use serde_json::{Value, json};
use uuid::Uuid;

use crate::mine::events;
use crate::mine::place::{Place, now};
use crate::mine::send::{Response, Sender};
use crate::mine::source::{Line, Source};
use crate::operator::Access;

/// What a line came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Answered,
    Refused,
    /// No request.
    Wrong,
    /// It had its outcome already.
    Before,
    /// Empty, or a heading.
    Nothing,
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

/// The request that a line is.
#[derive(Debug, PartialEq, Eq)]
struct Asked {
    /// What its author calls it.
    name: String,
    target: Fqmn,
    body: Option<String>,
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
        source: &Source,
        place: &Place,
    ) -> anyhow::Result<Self> {
        let (name, id) = (source.name(), Uuid::now_v7());
        let begins = json!({"begins": name.as_deref().unwrap_or("-")});
        // What can't be read again has no requests that are known again.
        let queue = name.unwrap_or_else(|| id.to_string()).into();
        let (done, last_event) = (Rc::default(), Rc::default());
        let mut miner = Self { access, sender, queue, outcomes, done, last_event };
        miner.publish(&begins, id).await?;
        if let Some(first) = place.begun().iter().map(|span| span.event).min() {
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

    /// Gives a line its outcome; `time` is that of its id, in milliseconds since 1970.
    pub(super) async fn mine(self, line: Line, time: u64) -> anyhow::Result<Outcome> {
        let id = line.position.id(&self.queue, time);
        if self.done.contains(&id.to_string()) {
            return Ok(Outcome::Before);
        }
        let mut event = json!({"line": line.position.line + 1, "message_id": id.to_string()});
        let (said, outcome) = match read(&line) {
            Ok(None) => return Ok(Outcome::Nothing),
            Ok(Some(asked)) => {
                event["id"] = json!(asked.name);
                self.ask(asked, id, is_late(time)).await?
            }
            Err(reason) => {
                let text: String =
                    String::from_utf8_lossy(&line.text).chars().take(SHOWN).collect();
                (json!({"wrong": reason, "text": text.trim_end()}), Outcome::Wrong)
            }
        };
        if let (Value::Object(event), Value::Object(said)) = (&mut event, said) {
            event.extend(said);
        }
        // An id of its own: of the same time, as long as the node knows it again.
        let of_event =
            if is_late(time) { Uuid::now_v7() } else { Uuid::from_u128(id.as_u128() ^ 1) };
        self.publish(&event, of_event).await?;
        Ok(outcome)
    }

    /// Sends a request, and says what came of it.
    async fn ask(&self, asked: Asked, id: Uuid, is_late: bool) -> anyhow::Result<(Value, Outcome)> {
        let Asked { target, body, .. } = asked;
        let (name, is_write) = (target.to_string(), target.is_write());
        // A wide --write covers this channel too, and the event would pass for one of the miner's.
        if target.target() == self.outcomes.published.target() {
            let detail = "a line cannot publish on the channel of outcomes";
            let event = json!({"request": name, "status": Status::FORBIDDEN.0, "detail": detail});
            return Ok((event, Outcome::Refused));
        }
        if is_late && is_write {
            let detail = "the miner stood still for so long that nobody knows whether this was done; look first";
            let event = json!({"request": name, "outcome_unknown": true, "detail": detail});
            return Ok((event, Outcome::Refused));
        }
        let request = Request::new(target).valid_for(KNOWN);
        let request = if let Some(body) = body { request.body(body) } else { request };
        let request = if is_late { request } else { request.repeatable(id) };
        let response = match self.sender.send(request, is_write).await {
            Ok(Some(response)) => response,
            Ok(None) => {
                let detail = "no response within --timeout";
                let event = json!({"request": name, "timed_out": true, "outcome_unknown": false, "detail": detail});
                return Ok((event, Outcome::Refused));
            }
            // There is no node: the next start goes on here.
            Err(error @ ChannelError::Connect { .. }) => return Err(error.into()),
            Err(error) => {
                let unknown = is_write && error.is_outcome_unknown();
                let event = json!({"request": name, "outcome_unknown": unknown, "detail": format!("{:#}", anyhow::Error::from(error))});
                return Ok((event, Outcome::Refused));
            }
        };
        let Response { status, detail, is_outcome_unknown, is_stream } = response;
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
        Ok((event, if status < Status::BAD_REQUEST { Outcome::Answered } else { Outcome::Refused }))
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

/// The request that a line is; nothing where it is empty or a heading.
fn read(line: &Line) -> Result<Option<Asked>, String> {
    if line.text.len() as u64 > LINE_MAX {
        return Err(format!("a line has {LINE_MAX} bytes at most"));
    }
    let text = std::str::from_utf8(&line.text).map_err(|_other| "no UTF-8")?;
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() {
        return Ok(None);
    }
    let separator = text.chars().find(|it| [';', '\t', ','].contains(it));
    let Some((separator, (name, rest))) =
        separator.and_then(|separator| Some((separator, text.split_once(separator)?)))
    else {
        return Err("expected ID;TARGET, such as 17;0xS:hello:[\"Ada\"]".to_owned());
    };
    let (target, body) = cells(rest, separator);
    let (name, target, body) = (unquoted(name), unquoted(target), body.map(unquoted));
    if line.position.line == 0 && !target.starts_with("0x") {
        return Ok(None);
    }
    let parsed = Fqmn::parse(&target).map_err(|error| format!("{target:?} is no target: {error}"));
    parsed.map(|target| Some(Asked { name, target, body }))
}

/// The cell with the target, and the one with the body where there is one. Arguments may have separators in them.
fn cells(rest: &str, separator: char) -> (&str, Option<&str>) {
    let mut is_quoted = false;
    let mut depth = 0_u32;
    let end = rest.find(|letter: char| {
        match letter {
            '"' => is_quoted = !is_quoted,
            '[' | '{' if !is_quoted => depth += 1,
            ']' | '}' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        letter == separator && !is_quoted && depth == 0
    });
    end.map_or((rest, None), |end| {
        let (target, body) = rest.split_at(end);
        (target, body.strip_prefix(separator))
    })
}

/// As spreadsheets write what has quotes itself.
fn unquoted(cell: &str) -> String {
    let cell = cell.trim();
    let inner = cell.strip_prefix('"').and_then(|cell| cell.strip_suffix('"'));
    inner.map_or_else(|| cell.to_owned(), |cell| cell.replace("\"\"", "\""))
}

/// Bytes of a line: the longest target with the longest arguments, and a name.
pub(super) const LINE_MAX: u64 = 64 * 1024;
/// How long a node knows a request again; less than its window, for clocks that are off.
pub(super) const KNOWN: Duration = Duration::from_secs(limits::ID_WINDOW / 6 * 5);
/// Characters of a line that is no request.
const SHOWN: usize = 200;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::mine::source::Position;

    fn at(line: u64, text: &str) -> Result<Option<(String, String, Option<String>)>, String> {
        let position = Position { line, ..Position::default() };
        let read = read(&Line { position, text: text.as_bytes().to_vec() })?;
        Ok(read.map(|it| (it.name, it.target.to_string(), it.body)))
    }

    #[test]
    fn lines_are_read_as_people_write_them() {
        for text in [
            "7;0xS:hello:[\"Ada\"]\n",
            "\u{feff}7;0xS:hello:[\"Ada\"]\r\n",
            "  7 ; 0xS:hello:[\"Ada\"]  ",
            "7\t0xS:hello:[\"Ada\"]",
            "7,0xS:hello:[\"Ada\"]",
            "7;\"0xS:hello:[\"\"Ada\"\"]\"\n",
        ] {
            let expected = ("7".to_owned(), "0xS:hello:[\"Ada\"]".to_owned(), None);
            assert_eq!(at(0, text), Ok(Some(expected)), "{text:?}");
        }
        for (text, target, body) in [
            ("7;0xSW:0x001:color;blue", "0xSW:0x001:color", Some("blue")),
            ("7;0xSW:0x001:color;a;b,c\n", "0xSW:0x001:color", Some("a;b,c")),
            ("7;0xSW:a:[\"x;y]\",1];{}", "0xSW:a:[\"x;y]\",1]", Some("{}")),
            ("7,0xSW:a:[1,2],\"1,5\"", "0xSW:a:[1,2]", Some("1,5")),
        ] {
            let expected = ("7".to_owned(), target.to_owned(), body.map(str::to_owned));
            assert_eq!(at(0, text), Ok(Some(expected)), "{text:?}");
        }
        assert_eq!((at(3, " \r\n"), at(0, "id;fqmn\n")), (Ok(None), Ok(None)));
        for (text, says) in [
            ("id;fqmn", "is no target"),
            ("0xS:hello", "ID;TARGET"),
            ("7;0xS:hello:[", "is no target"),
        ] {
            assert!(at(1, text).unwrap_err().contains(says), "{text}");
        }
        let long = at(1, &"a".repeat(70_000)).unwrap_err();
        assert!(long.contains("65536"), "{long}");
    }
}
