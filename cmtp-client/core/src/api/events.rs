//! Event subscriptions, individual or in a consumer group. See `cmtp-spec/spec/29-events.md`.

mod outage;
mod position;

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use cmtp_base::runtime;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Element, Fqmn};
use cmtp_spec::{FieldIndex, Status, Step};
use data_encoding::BASE64;
use jiff::Timestamp;
use serde_json::Value;
use uuid::Uuid;

pub(crate) use crate::api::events::outage::Outage;
use crate::api::events::position::{EventPosition, PREVIOUS};
use crate::api::state::StateError;
use crate::connection::channel::{Channel, ChannelError};
use crate::connection::lines::Lines;
use crate::connection::streaming::Streaming;
use crate::message::ending::Ending;
use crate::message::error::CallError;
use crate::message::request::Request;

/// A subscription to an event channel or to a change feed.
///
/// A stream that breaks is resumed after the last event. If the node has lost that event, because
/// it was restored from a backup, [`Events::next`] fails with [`EventsError::Diverged`].
///
/// ```no_run
/// # mod cmtp_client { pub use {cmtp_codec::Fqmn, cmtp_client_core::*}; }
/// # async fn example(channel: cmtp_client::Channel) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::{Events, Fqmn, Group};
///
/// // Each event goes to one member of the group, and is redelivered unless it is acknowledged.
/// let orders = Fqmn::parse("0xE:orders")?;
/// let billing = Group::new(channel.clone(), &orders, "billing")?;
/// let mut events = Events::shared(channel, orders, "billing", 10);
/// while let Some(order) = events.next().await? {
///     println!("{} is to be billed", String::from_utf8_lossy(&order.data()));
///     billing.ack(&[order.sequence()]).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Events {
    channel: Channel,
    target: Fqmn,
    from: Beginning,
    /// The last event before `from`. The node uses it to detect a diverged history.
    previous: Option<EventPosition>,
    kind: SubscriptionKind,
    /// Extra fields for each request.
    fields: Vec<(&'static str, String)>,
    lines: Option<Lines>,
    /// Whether the serve layer of `lines` was read.
    is_confirmed: bool,
    is_from_service: bool,
    outage: Outage,
}

/// The kind of subscription, which determines the side that tracks the position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SubscriptionKind {
    /// The client tracks the position.
    Follower,
    /// The node tracks the position.
    Member,
    /// The client tracks the position, by number only.
    DeadLetters,
}

/// The start position of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Beginning {
    /// Only new events.
    Now,
    /// The event with this number. A channel's first event is 1.
    Event(u64),
    /// The first event at or after this time.
    Since(SystemTime),
}

/// A published event or a change, received from [`Events`].
#[derive(Clone, Debug)]
pub struct Event {
    sequence: u64,
    json: Value,
    expired_before: Option<RangeInclusive<u64>>,
}

/// An error that ends a subscription.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EventsError {
    /// The node is unreachable, or its response failed verification.
    #[error(transparent)]
    Channel(#[from] ChannelError),
    /// The node rejected the subscription.
    #[error("{}", .0.detail().unwrap_or("the node rejected the subscription"))]
    Refused(Box<Ending>),
    /// The position is not in the node's history (412), usually because the node was restored from
    /// a backup.
    ///
    /// Some events that were received may no longer exist. Rebuild what was
    /// derived from them, and follow again from a time or from the start.
    #[error("{}", .0.detail().unwrap_or("this position is not in the node's history"))]
    Diverged(Box<Ending>),
    /// A [`Watch`](crate::Watch) could not read a key.
    #[error(transparent)]
    State(#[from] StateError),
    /// The node sent a malformed event.
    #[error("malformed event: {0}")]
    Malformed(String),
    /// The target is the node's stream of journal entries, whose lines are not events.
    #[error(
        "{AUDIT} is the node's stream of journal entries, not a channel; follow it with `cmtp call URL/{AUDIT}`, or choose another channel name"
    )]
    AuditStream,
}

impl Events {
    /// Subscribes to `target`, starting at `from`.
    pub const fn new(channel: Channel, target: Fqmn, from: Beginning) -> Self {
        Self {
            channel,
            target,
            from,
            previous: None,
            kind: SubscriptionKind::Follower,
            fields: Vec::new(),
            lines: None,
            is_confirmed: false,
            is_from_service: false,
            outage: Outage::new(),
        }
    }

    /// Resumes a subscription after an earlier event, given its [`Event::sequence`] and
    /// [`Event::time`].
    ///
    /// Store both with the result of each event. With the time, the node also detects a disk snapshot
    /// that was put back without a restore. Without it, the node only checks that the number exists.
    pub fn resume(channel: Channel, target: Fqmn, sequence: u64, time: Option<SystemTime>) -> Self {
        let from = Beginning::Event(sequence.saturating_add(1));
        Self {
            previous: Some(EventPosition::new(sequence, time)),
            ..Self::new(channel, target, from)
        }
    }

    /// Subscribes as a member of `group`, with up to `at_once` events in flight.
    ///
    /// Report the outcome of each event with [`Group`](crate::Group).
    pub fn shared(channel: Channel, target: Fqmn, group: &str, at_once: u16) -> Self {
        Self {
            kind: SubscriptionKind::Member,
            fields: member_fields(group, at_once),
            ..Self::new(channel, target, Beginning::Now)
        }
    }

    /// Reads the current dead letters of `group`, then ends. Each has a `reason`.
    pub fn dead_letters(channel: Channel, target: Fqmn, group: &str) -> Self {
        let fields = vec![("group", group.to_owned()), ("verb", "dead".to_owned())];
        Self {
            kind: SubscriptionKind::DeadLetters,
            fields,
            ..Self::new(channel, target, Beginning::Now)
        }
    }

    /// [EVT-8] Requests erasure notices on a change feed.
    pub(crate) fn with_erasures(mut self) -> Self {
        self.fields.push(("notify", "erasures".to_owned()));
        self
    }

    /// [EVT-10] Requests small values with the changes of a feed.
    pub(crate) fn with_values(mut self) -> Self {
        self.fields.push(("include", "values".to_owned()));
        self
    }

    /// Waits until the node has confirmed the subscription. [`Events::next`] does this too, if
    /// needed.
    ///
    /// Call it to be sure that [`Beginning::Now`] is before an event that you are about to cause.
    /// This method is cancel safe.
    ///
    /// # Errors
    /// [`EventsError`].
    pub async fn subscribe(&mut self) -> Result<(), EventsError> {
        while !self.is_confirmed {
            let lines = match &mut self.lines {
                Some(lines) => lines,
                None => {
                    let streaming = self.channel.open(self.request()?).await?;
                    self.lines.insert(Lines::new(streaming))
                }
            };
            let head = lines.streaming().wait_for_head().await;
            self.is_from_service = lines.streaming().is_dispatched();
            let is_rejected = lines.streaming().is_rejected();
            match head {
                Ok(()) if is_rejected => match self.finish().await? {
                    true => runtime::sleep(RETRY_DELAY).await,
                    false => return Ok(()),
                },
                Ok(()) => {
                    check_source(&self.target, lines.streaming())?;
                    self.confirm();
                }
                Err(error) => self.recover(error).await?,
            }
        }
        Ok(())
    }

    /// Waits for the next event. Returns `None` if the stream has ended permanently.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// [`EventsError`].
    pub async fn next(&mut self) -> Result<Option<Event>, EventsError> {
        loop {
            self.subscribe().await?;
            let Some(lines) = &mut self.lines else { return Ok(None) };
            match lines.next().await {
                Ok(Some(line)) => return Ok(Some(self.advance_past(Event::read(&line)?))),
                Ok(None) => match self.finish().await? {
                    true => runtime::sleep(RETRY_DELAY).await,
                    false => return Ok(None),
                },
                Err(error) => self.recover(error).await?,
            }
        }
    }

    /// Returns whether the next event is already buffered.
    pub fn is_at_hand(&self) -> bool {
        self.lines.as_ref().is_some_and(Lines::is_buffered)
    }

    /// Returns whether the node routed the subscription to a service instead of its event store.
    ///
    /// This is known once [`Events::subscribe`] has returned.
    pub const fn is_from_service(&self) -> bool {
        self.is_from_service
    }

    /// Returns the number of the event that precedes the next one.
    ///
    /// This is the last event received, or else the one that the node named when it
    /// [confirmed](Events::subscribe) the subscription. Returns `None` if it is unknown, and in a
    /// group.
    ///
    /// It is 0 on an empty channel. If [`Beginning::Event`] is in the future, it is the number of
    /// the newest event.
    pub fn previous(&self) -> Option<u64> {
        self.previous.map(|previous| previous.sequence)
    }

    fn request(&self) -> Result<Request, ChannelError> {
        let from = self.from.text().map(|from| ("from", from));
        let previous = self.previous.map(|previous| (PREVIOUS, previous.to_string()));
        let fields = self.fields.iter().cloned().chain(from).chain(previous);
        Request::new(self.target.clone()).text_fields(fields).map_err(ChannelError::Prepare)
    }

    /// [EVT-4] Records where the stream starts. If it breaks before its first event, it must resume
    /// there and not at a later "now".
    fn confirm(&mut self) {
        self.is_confirmed = true;
        let Some(head) = self.lines.as_mut().and_then(|it| it.streaming().head()) else { return };
        if let (Beginning::Now, Some(first)) = (self.from, head.number(FieldIndex::SEQUENCE)) {
            self.from = Beginning::Event(first);
        }
        // A start time is valid in any history.
        let is_numbered =
            self.kind == SubscriptionKind::Follower && matches!(self.from, Beginning::Event(_));
        if is_numbered && self.previous.is_none_or(|previous| previous.time.is_none()) {
            self.previous = head.literal(PREVIOUS).and_then(EventPosition::parse).or(self.previous);
        }
    }

    /// Moves the position past an event.
    fn advance_past(&mut self, mut event: Event) -> Event {
        if self.kind == SubscriptionKind::Follower {
            // `0xP` and the peer's key precede a forwarded target.
            let skipped = if ForwardedTarget::is_opcode(self.target.opcode()) { 2 } else { 0 };
            let is_feed =
                matches!(self.target.elements().nth(skipped + 1), Some(Element::Opcode(_)));
            // [EVT-1] [RET-4] The missing numbers up to the previous event have expired.
            if let (Beginning::Event(next), false) = (self.from, is_feed) {
                let previous = event.json[PREVIOUS].as_u64();
                let gap = next.max(1)..=previous.unwrap_or(event.sequence.saturating_sub(1));
                event.expired_before = Some(gap).filter(|gap| !gap.is_empty());
            }
            self.previous = Some(EventPosition::new(event.sequence, event.time()));
        }
        if self.kind != SubscriptionKind::Member {
            self.from = Beginning::Event(event.sequence.saturating_add(1));
        }
        event
    }

    /// Closes a stream that has ended, and returns whether to open another.
    async fn finish(&mut self) -> Result<bool, EventsError> {
        self.is_confirmed = false;
        let Some(lines) = self.lines.take() else { return Ok(true) };
        let ending = lines.finish().await.map_err(ChannelError::from)?;
        match (ending.refused_at(), ending.status()) {
            (None, _) => Ok(ending.is_cut()),
            // [EVT-6] [EVT-7]
            (Some(Step::SERVE), Status::VERSION_CONFLICT) => {
                Err(EventsError::Diverged(Box::new(ending)))
            }
            (Some(step), _) if self.outage.may_retry(&ending) => {
                if step == Step::FORWARD {
                    // Each attempt costs the node an entry, and it reconnects only once a second.
                    runtime::sleep(PEER_RETRY_DELAY).await;
                }
                Ok(true)
            }
            (Some(_), _) => Err(EventsError::Refused(Box::new(ending))),
        }
    }

    /// Drops a stream whose connection was lost, so that the next request reconnects. Other errors
    /// are final.
    async fn recover(&mut self, error: CallError) -> Result<(), EventsError> {
        if !error.is_of_connection() {
            return Err(ChannelError::from(error).into());
        }
        (self.lines, self.is_confirmed) = (None, false);
        runtime::sleep(RETRY_DELAY).await;
        Ok(())
    }
}

impl Beginning {
    /// Returns the value of the `from` or `to` field.
    pub(crate) fn text(self) -> Option<String> {
        match self {
            Self::Now => None,
            Self::Event(number) => Some(number.to_string()),
            // A time that is out of range counts as before all events.
            Self::Since(time) => {
                Some(Timestamp::try_from(time).unwrap_or(Timestamp::UNIX_EPOCH).to_string())
            }
        }
    }
}

impl Event {
    pub(crate) fn read(line: &[u8]) -> Result<Self, EventsError> {
        let malformed = |reason: String| EventsError::Malformed(reason);
        let json: Value = serde_json::from_slice(line).map_err(|it| malformed(it.to_string()))?;
        let sequence = json["sequence"]
            .as_u64()
            .ok_or_else(|| malformed("missing sequence number".to_owned()))?;
        Ok(Self { sequence, json, expired_before: None })
    }

    /// Returns the sequence number. A channel's numbers are consecutive, and a change has the number
    /// of its journal entry. After a restore, both jump above all numbers that were lost.
    pub const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns the time at which the node recorded the event.
    pub fn time(&self) -> Option<SystemTime> {
        self.json["time"].as_str()?.parse::<Timestamp>().ok()?.try_into().ok()
    }

    /// Returns the events just before this one that were missed because retention had removed them.
    ///
    /// Always `None` for changes, whose numbers have gaps anyway, and in a group.
    pub fn expired_before(&self) -> Option<RangeInclusive<u64>> {
        self.expired_before.clone()
    }

    /// Returns the payload. It is empty for an erased event and for a change.
    pub fn data(&self) -> Vec<u8> {
        data_of(&self.json).unwrap_or_default()
    }

    /// In a group, returns 1 plus the number of times that the event was handed back.
    pub fn tries(&self) -> u64 {
        self.json["tries"].as_u64().unwrap_or_default()
    }

    /// In a group, returns the number of deliveries to members that left without reporting an
    /// outcome, as far as the node knows.
    ///
    /// Such a member may have had many events in flight and never started this one.
    pub fn lost(&self) -> u64 {
        self.json["lost"].as_u64().unwrap_or_default()
    }

    /// Returns whether the payload was erased.
    pub fn is_erased(&self) -> bool {
        self.json["erased"].as_bool().unwrap_or_default()
    }

    /// Returns the whole event as the node sent it.
    pub const fn json(&self) -> &Value {
        &self.json
    }
}

/// Returns the bytes in the member `data` or `base64` of an event or a change.
pub(super) fn data_of(json: &Value) -> Option<Vec<u8>> {
    let bytes = || BASE64.decode(json["base64"].as_str()?.as_bytes()).ok();
    json["data"].as_str().map(|it| it.as_bytes().to_vec()).or_else(bytes)
}

/// [GRP-14] Returns the fields with which a new member joins its group, now and after each reconnect.
pub(super) fn member_fields(group: &str, at_once: u16) -> Vec<(&'static str, String)> {
    let id = Uuid::now_v7().to_string();
    vec![("group", group.to_owned()), ("at-once", at_once.to_string()), ("member", id)]
}

/// Fails if the node's audit stream responded to a subscription to `target`.
pub(super) fn check_source(target: &Fqmn, response: &Streaming) -> Result<(), EventsError> {
    let target = response.resolved().last().map_or(target.target(), String::as_str);
    let is_audit = target == AUDIT
        || target.ends_with(AUDIT)
            && ForwardedTarget::parse(target).is_ok_and(|it| it.inner.target() == AUDIT);
    // A route may pass this target to a service that does send events.
    if is_audit && !response.is_dispatched() { Err(EventsError::AuditStream) } else { Ok(()) }
}

const AUDIT: &str = "0xE:audit";
/// Delay before resubscribing after a stream was cut.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The same after a node has reported that it has no link to the peer.
const PEER_RETRY_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn parses_event_lines() {
        let event = Event::read(br#"{"sequence":7,"tries":2,"base64":"/w=="}"#).unwrap();
        assert_eq!((event.sequence(), event.tries(), event.data()), (7, 2, vec![255]));
        let event = Event::read(br#"{"sequence":8,"erased":true}"#).unwrap();
        assert!(event.is_erased() && event.data().is_empty());
        assert!(Event::read(b"{}").is_err() && Event::read(b"7").is_err());
    }
}
