//! Events of a node, followed alone or shared in a group. `cmtp-spec/spec/29-events.md`.

mod outage;
mod position;

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use cmtp_codec::{Element, Fqmn};
use cmtp_spec::{FieldIndex, Status, Step};
use data_encoding::BASE64;
use jiff::Timestamp;
use serde_json::Value;

pub(crate) use crate::api::events::outage::Outage;
use crate::api::events::position::{PREVIOUS, Position};
use crate::api::state::StateError;
use crate::connection::channel::{Channel, ChannelError};
use crate::connection::lines::Lines;
use crate::message::ending::Ending;
use crate::message::error::CallError;
use crate::message::request::Request;

/// The events of a channel, or the changes of what a node keeps.
///
/// A stream that breaks is resumed after the last event. If the node has lost that event, because it was restored from a
/// backup, [`Events::next`] fails with [`EventsError::Diverged`].
///
/// ```no_run
/// # async fn example(channel: cmtp_client::Channel) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::{Events, Fqmn, Group};
///
/// // Each event goes to one member of the group billing, and again where nobody says that it is done.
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
    /// The last event before `from`, by which the node recognises another history.
    previous: Option<Position>,
    kind: Kind,
    /// Further fields of each request.
    fields: Vec<(&'static str, String)>,
    lines: Option<Lines>,
    /// Whether the serve layer of `lines` was read.
    is_confirmed: bool,
    outage: Outage,
}

/// Who keeps track of the position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The client.
    Follower,
    /// The node.
    Member,
    /// The client, by number only.
    DeadLetters,
}

/// Where to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Beginning {
    /// With what comes from now on.
    Now,
    /// With the event that has this number; 1 is the first of a channel.
    Event(u64),
    /// With what came at this time or later.
    Since(SystemTime),
}

/// Something that happened.
#[derive(Clone, Debug)]
pub struct Event {
    sequence: u64,
    json: Value,
    expired_before: Option<RangeInclusive<u64>>,
}

/// Why no more events come.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EventsError {
    /// The node can't be reached, or its answer does not verify.
    #[error(transparent)]
    Channel(#[from] ChannelError),
    /// The node refuses.
    #[error("{}", .0.detail().unwrap_or("the node refuses"))]
    Refused(Box<Ending>),
    /// The position is not in the node's history (412), usually because the node was restored from a backup.
    ///
    /// Some events that were received may no longer exist, and their numbers are reused. Rebuild what was derived from them,
    /// and follow again from a time or from the start.
    #[error("{}", .0.detail().unwrap_or("this position is not in the node's history"))]
    Diverged(Box<Ending>),
    /// A [`Watch`](crate::Watch) could not read a key.
    #[error(transparent)]
    State(#[from] StateError),
    /// What came is no event.
    #[error("an event can't be read: {0}")]
    Malformed(String),
}

impl Events {
    /// Follows a target.
    pub const fn new(channel: Channel, target: Fqmn, from: Beginning) -> Self {
        Self {
            channel,
            target,
            from,
            previous: None,
            kind: Kind::Follower,
            fields: Vec::new(),
            lines: None,
            is_confirmed: false,
            outage: Outage::new(),
        }
    }

    /// Follows a target from after an event that was received earlier, given its [`Event::sequence`] and [`Event::time`].
    ///
    /// Store both with the result of each event. With the time, the node detects that a restore has given the number to
    /// another event. Without it, the node only checks that the number exists. Older nodes check neither.
    pub fn resume(channel: Channel, target: Fqmn, sequence: u64, time: Option<SystemTime>) -> Self {
        let from = Beginning::Event(sequence.saturating_add(1));
        Self { previous: Some(Position::new(sequence, time)), ..Self::new(channel, target, from) }
    }

    /// Shares the events of a channel with the other members of a group, and takes so many at once. What became of each is to be
    /// said by [`Group`](crate::Group).
    pub fn shared(channel: Channel, target: Fqmn, group: &str, at_once: u16) -> Self {
        let fields = vec![("group", group.to_owned()), ("at-once", at_once.to_string())];
        Self { kind: Kind::Member, fields, ..Self::new(channel, target, Beginning::Now) }
    }

    /// The dead letters of a group, up to the last that there is; each has a `reason`.
    pub fn dead_letters(channel: Channel, target: Fqmn, group: &str) -> Self {
        let fields = vec![("group", group.to_owned()), ("verb", "dead".to_owned())];
        Self { kind: Kind::DeadLetters, fields, ..Self::new(channel, target, Beginning::Now) }
    }

    /// [EVT-8] Asks a change feed for erasure notices.
    pub(crate) fn with_erasures(mut self) -> Self {
        self.fields.push(("notify", "erasures".to_owned()));
        self
    }

    /// Waits until the node has confirmed the subscription. [`Events::next`] does this too, if needed.
    ///
    /// Call it to be sure that [`Beginning::Now`] is before an event that you are about to cause. Older nodes confirm only
    /// with the first event. May be dropped and called again.
    ///
    /// # Errors
    /// [`EventsError`].
    pub async fn subscribe(&mut self) -> Result<(), EventsError> {
        while !self.is_confirmed {
            let lines = match &mut self.lines {
                Some(lines) => lines,
                None => {
                    let streaming = self.channel.open(self.request()?).await?;
                    // Older nodes send nothing before the first event. QUIC's idle timeout detects a dead node.
                    self.lines.insert(Lines::new(streaming.begins_within(Duration::MAX)))
                }
            };
            let head = lines.streaming().wait_for_head().await;
            let is_rejected = lines.streaming().is_rejected();
            match head {
                Ok(()) if is_rejected => match self.finish().await? {
                    true => tokio::time::sleep(PAUSE).await,
                    false => return Ok(()),
                },
                Ok(()) => self.confirm(),
                Err(error) => self.recover(error).await?,
            }
        }
        Ok(())
    }

    /// Waits for the next event; `None` where the node has no more, ever. May be dropped and called again.
    ///
    /// # Errors
    /// [`EventsError`].
    pub async fn next(&mut self) -> Result<Option<Event>, EventsError> {
        loop {
            self.subscribe().await?;
            let Some(lines) = &mut self.lines else { return Ok(None) };
            match lines.next().await {
                Ok(Some(line)) => return Ok(Some(self.pass(Event::read(&line)?))),
                Ok(None) => match self.finish().await? {
                    true => tokio::time::sleep(PAUSE).await,
                    false => return Ok(None),
                },
                Err(error) => self.recover(error).await?,
            }
        }
    }

    /// Whether the next event is there already.
    pub fn is_at_hand(&self) -> bool {
        self.lines.as_ref().is_some_and(Lines::is_at_hand)
    }

    /// The number of the last event before the next one: the last that was received, or else the one that the node named when
    /// it [confirmed](Events::subscribe) the subscription. `None` if it is not known, and in a group.
    ///
    /// It is 0 on an empty channel. If [`Beginning::Event`] is in the future, it is the number of the newest event.
    pub fn previous(&self) -> Option<u64> {
        self.previous.map(|previous| previous.sequence)
    }

    fn request(&self) -> Result<Request, ChannelError> {
        let from = self.from.text().map(|from| ("from", from));
        let previous = self.previous.map(|previous| (PREVIOUS, previous.to_string()));
        let fields = self.fields.iter().cloned().chain(from).chain(previous);
        Request::new(self.target.clone()).saying(fields).map_err(ChannelError::Prepare)
    }

    /// [EVT-4] Notes where the stream begins. If it breaks before its first event it must resume there, not at a later "now".
    fn confirm(&mut self) {
        self.is_confirmed = true;
        let Some(head) = self.lines.as_mut().and_then(|it| it.streaming().head()) else { return };
        if let (Beginning::Now, Some(first)) = (self.from, head.number(FieldIndex::SEQUENCE)) {
            self.from = Beginning::Event(first);
        }
        // A start time is valid in any history.
        let is_numbered = self.kind == Kind::Follower && matches!(self.from, Beginning::Event(_));
        if is_numbered && self.previous.is_none_or(|previous| previous.time.is_none()) {
            self.previous = head.literal(PREVIOUS).and_then(Position::parse).or(self.previous);
        }
    }

    /// Moves the position past an event.
    fn pass(&mut self, mut event: Event) -> Event {
        if self.kind == Kind::Follower {
            let is_feed = matches!(self.target.elements().nth(1), Some(Element::Opcode(_)));
            // [EVT-1] [RET-4] Only retention leaves a gap in the numbers of a channel.
            if let (Beginning::Event(next), false) = (self.from, is_feed) {
                let gap = next.max(1)..=event.sequence.saturating_sub(1);
                event.expired_before = Some(gap).filter(|gap| !gap.is_empty());
            }
            self.previous = Some(Position::new(event.sequence, event.time()));
        }
        if self.kind != Kind::Member {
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
            (Some(_), _) if self.outage.may_retry(&ending) => Ok(true),
            (Some(_), _) => Err(EventsError::Refused(Box::new(ending))),
        }
    }

    /// Drops a stream whose connection was lost, so that the next request reconnects. Other errors are final.
    async fn recover(&mut self, error: CallError) -> Result<(), EventsError> {
        if !error.is_of_connection() {
            return Err(ChannelError::from(error).into());
        }
        (self.lines, self.is_confirmed) = (None, false);
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }
}

impl Beginning {
    /// As a field has it.
    pub(crate) fn text(self) -> Option<String> {
        match self {
            Self::Now => None,
            Self::Event(number) => Some(number.to_string()),
            // What no calendar has is before all.
            Self::Since(time) => {
                Some(Timestamp::try_from(time).unwrap_or(Timestamp::UNIX_EPOCH).to_string())
            }
        }
    }
}

impl Event {
    pub(crate) fn read(line: &[u8]) -> Result<Self, EventsError> {
        let malformed = |why: String| EventsError::Malformed(why);
        let json: Value = serde_json::from_slice(line).map_err(|it| malformed(it.to_string()))?;
        let sequence =
            json["sequence"].as_u64().ok_or_else(|| malformed("no number".to_owned()))?;
        Ok(Self { sequence, json, expired_before: None })
    }

    /// Its number. Those of a channel have no gaps; changes have the numbers of the journal's entries.
    pub const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// When the node recorded it.
    pub fn time(&self) -> Option<SystemTime> {
        self.json["time"].as_str()?.parse::<Timestamp>().ok()?.try_into().ok()
    }

    /// The events that the follower missed just before this one, because the node's retention had removed them.
    ///
    /// Always `None` for changes, whose numbers have gaps anyway, and in a group.
    pub fn expired_before(&self) -> Option<RangeInclusive<u64>> {
        self.expired_before.clone()
    }

    /// What was published; empty where that was erased, and for changes.
    pub fn data(&self) -> Vec<u8> {
        let text = |name: &str| self.json[name].as_str();
        let bytes = || BASE64.decode(text("base64")?.as_bytes()).ok();
        text("data").map(|it| it.as_bytes().to_vec()).or_else(bytes).unwrap_or_default()
    }

    /// In a group: 1, and how often it was handed back before.
    pub fn tries(&self) -> u64 {
        self.json["tries"].as_u64().unwrap_or_default()
    }

    /// In a group: how often it was given to members that left without a word of it, as far as the node knows. They may have had
    /// many at once, and not begun with it.
    pub fn lost(&self) -> u64 {
        self.json["lost"].as_u64().unwrap_or_default()
    }

    /// Whether its publisher's words were erased.
    pub fn is_erased(&self) -> bool {
        self.json["erased"].as_bool().unwrap_or_default()
    }

    /// All that the node says of it.
    pub const fn json(&self) -> &Value {
        &self.json
    }
}

/// Before a stream that was cut is asked for again.
const PAUSE: Duration = Duration::from_millis(200);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::Arc;

    use cmtp_spec::binding;

    use super::*;
    use crate::Client;
    use crate::ClientConfig;
    use crate::Identity;
    use crate::Trust;
    use crate::quic::reading;
    use crate::testing::{FakeNode, NODE, Sample};

    #[tokio::test]
    async fn a_follower_outwaits_an_older_node_that_sends_nothing_at_first() {
        // [EVT-4]
        let node = FakeNode::listen(NODE, binding::ALPN);
        let identity = Arc::new(Identity::ephemeral().unwrap());
        let client = Client::new(ClientConfig::new(identity)).unwrap();
        let channel = Channel::new(client, "127.0.0.1", node.address().port(), Trust::FirstUse);
        let (connected, (peer, _control)) = tokio::join!(channel.connect(), node.greet());
        connected.unwrap();
        let mut events =
            Events::new(channel.clone(), Fqmn::parse("0xE:quiet").unwrap(), Beginning::Now);
        let patience =
            reading::patience(&channel.prepare(events.request().unwrap()).await.unwrap());
        let late = async {
            let request = peer.request().await;
            tokio::time::sleep(patience + Duration::from_secs(1)).await;
            let status = Status::FORBIDDEN;
            request.answer(&Sample { status, refused: true, ..peer.answer() }).await;
        };
        let (next, ()) = tokio::join!(events.next(), late);
        assert!(matches!(next, Err(EventsError::Refused(_))), "{next:?}");
    }

    #[test]
    fn an_event_is_what_its_line_says() {
        let event = Event::read(br#"{"sequence":7,"tries":2,"base64":"/w=="}"#).unwrap();
        assert_eq!((event.sequence(), event.tries(), event.data()), (7, 2, vec![255]));
        let event = Event::read(br#"{"sequence":8,"erased":true}"#).unwrap();
        assert!(event.is_erased() && event.data().is_empty());
        assert!(Event::read(b"{}").is_err() && Event::read(b"7").is_err());
    }
}
