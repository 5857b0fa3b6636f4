//! Detection of follower positions from a diverged history, such as the part that a restore has lost.

use cmtp_codec::{Field, Layer};
use cmtp_server_core::service::fields::text;
use cmtp_server_core::service::{Reply, Segments, lines_reply};
use cmtp_server_store::clock::text_of;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status};
use jiff::Timestamp;

use crate::events::gaps::Gaps;
use crate::events::start_point::FROM;

/// The numbered events of a channel, or the entries of the journal.
pub(super) struct EventHistory<'a> {
    pub(super) journal: &'a Follower,
    /// The newest number.
    pub(super) last: u64,
    pub(super) gaps: Gaps,
    /// Returns the time of a number up to `last`, in microseconds since 1970, or `None` if its event has expired.
    pub(super) times: &'a dyn Fn(u64) -> Result<Option<u64>, Refusal>,
}

/// The fields of a serve layer that say where its stream starts.
pub(super) struct StartFields(Vec<Field>);

/// The value of the field `previous`: the last event that a follower has passed.
pub(super) struct ResumePosition {
    pub(super) sequence: u64,
    pub(super) time: Option<u64>,
}

impl EventHistory<'_> {
    /// Checks a request for a stream that starts at `next`.
    pub(super) fn start(
        &self,
        origin: &Layer,
        previous: Option<ResumePosition>,
        next: u64,
    ) -> Result<StartFields, Refusal> {
        let before = next.saturating_sub(1);
        match previous {
            Some(previous) => self.check(&previous)?,
            // [EVT-7] Only a restore starts a new log. On other nodes a follower may wait for a
            // future number.
            None if self.journal.log() > 0 => {
                self.check(&ResumePosition { sequence: before, time: None })?;
            }
            None => {}
        }
        // [EVT-4] A follower that loses the stream before its first event resumes with these.
        let sequence = before.min(self.last);
        let time = self.time(sequence)?.and_then(text_of);
        let previous = time.map_or_else(|| sequence.to_string(), |it| format!("{sequence} {it}"));
        let first =
            text(origin, FROM)?.is_none().then(|| Field::number(FieldIndex::SEQUENCE, next));
        Ok(StartFields(first.into_iter().chain(Field::new(PREVIOUS, previous).ok()).collect()))
    }

    /// [EVT-6] The event MUST exist, with the same time.
    fn check(&self, &ResumePosition { sequence, time }: &ResumePosition) -> Result<(), Refusal> {
        if sequence > self.last {
            let last = self.last;
            return Err(diverged(&format!(
                "number {sequence} does not exist, the newest is {last}"
            )));
        }
        if self.gaps.may_be_lost(sequence) {
            return Err(diverged(&format!("number {sequence} does not exist")));
        }
        let Some((seen, published)) = time.zip(self.time(sequence)?) else { return Ok(()) };
        if seen == published {
            return Ok(());
        }
        let [ours, seen] = [published, seen].map(|it| text_of(it).unwrap_or_default());
        Err(diverged(&format!("number {sequence} has the time {ours}, not {seen}")))
    }

    fn time(&self, sequence: u64) -> Result<Option<u64>, Refusal> {
        if self.gaps.find(sequence).is_some() { Ok(None) } else { (self.times)(sequence) }
    }
}

impl StartFields {
    pub(super) fn reply(self, lines: Segments) -> Reply {
        let mut reply = lines_reply(lines);
        reply.fields.extend(self.0);
        reply
    }
}

impl ResumePosition {
    pub(super) fn read(origin: &Layer) -> Result<Option<Self>, Refusal> {
        text(origin, PREVIOUS)?.map(Self::parse).transpose()
    }

    fn parse(text: &str) -> Result<Self, Refusal> {
        let micros = |time: &str| time.parse::<Timestamp>().ok()?.as_microsecond().try_into().ok();
        let position = || match text.split_once(' ') {
            Some((sequence, time)) => {
                Some(Self { sequence: sequence.parse().ok()?, time: Some(micros(time)?) })
            }
            None => Some(Self { sequence: text.parse().ok()?, time: None }),
        };
        position().ok_or_else(|| {
            let detail = format!(
                "the field {PREVIOUS} is {text:?}; expected a number and a time, such as 7 2026-12-24T20:00:00Z"
            );
            Refusal::bad_request(detail)
        })
    }
}

fn diverged(evidence: &str) -> Refusal {
    let detail = format!(
        "this position is not in the node's history, as after a restore from a backup: {evidence}"
    );
    Refusal::new(Status::VERSION_CONFLICT, detail)
}

/// The field that names the last event before a stream, in an origin and in a serve layer.
pub(super) const PREVIOUS: &str = "previous";
