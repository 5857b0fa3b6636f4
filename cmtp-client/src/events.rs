//! Events of a node, followed alone or shared in a group. `cmtp-spec/spec/29-events.md`.

use std::time::{Duration, SystemTime};

use cmtp_codec::Fqmn;
use data_encoding::BASE64;
use jiff::Timestamp;
use serde_json::Value;

use crate::channel::{Channel, ChannelError};
use crate::ending::Ending;
use crate::lines::Lines;
use crate::request::Request;

/// The events of a channel, or the changes of what a node keeps. Where the stream is cut it goes on behind the last event.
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
    /// What is said of a group.
    group: Vec<(&'static str, String)>,
    lines: Option<Lines>,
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
    /// What came is no event.
    #[error("an event can't be read: {0}")]
    Malformed(String),
}

impl Events {
    /// Follows a target.
    pub const fn new(channel: Channel, target: Fqmn, from: Beginning) -> Self {
        Self { channel, target, from, group: Vec::new(), lines: None }
    }

    /// Shares the events of a channel with the other members of a group, and takes so many at once. What became of each is to be
    /// said by [`Group`](crate::Group).
    pub fn shared(channel: Channel, target: Fqmn, group: &str, at_once: u16) -> Self {
        let group = vec![("group", group.to_owned()), ("at-once", at_once.to_string())];
        Self { group, ..Self::new(channel, target, Beginning::Now) }
    }

    /// The dead letters of a group, up to the last that there is; each has a `reason`.
    pub fn dead_letters(channel: Channel, target: Fqmn, group: &str) -> Self {
        let group = vec![("group", group.to_owned()), ("verb", "dead".to_owned())];
        Self { group, ..Self::new(channel, target, Beginning::Now) }
    }

    /// Waits for the next event; `None` where the node has no more, ever. May be dropped and called again.
    ///
    /// # Errors
    /// [`EventsError`].
    pub async fn next(&mut self) -> Result<Option<Event>, EventsError> {
        loop {
            let lines = match &mut self.lines {
                Some(lines) => lines,
                none => {
                    let from = self.from.text().map(|from| ("from", from));
                    let said = self.group.iter().cloned().chain(from);
                    let request = Request::new(self.target.clone()).saying(said);
                    let request = request.map_err(ChannelError::Prepare)?;
                    none.insert(Lines::new(self.channel.open(request).await?))
                }
            };
            let line = lines.next().await;
            // [EVT-4] A stream that breaks before its first event must resume where it began, not at a later "now".
            if let (Beginning::Now, Some(first)) = (self.from, lines.first_sequence()) {
                self.from = Beginning::Event(first);
            }
            match line {
                Ok(Some(line)) => {
                    let event = Event::read(&line)?;
                    self.from = Beginning::Event(event.sequence + 1);
                    return Ok(Some(event));
                }
                Ok(None) => {
                    let Some(lines) = self.lines.take() else { continue };
                    let ending = lines.finish().await.map_err(ChannelError::from)?;
                    if ending.refused_at().is_some() {
                        return Err(EventsError::Refused(Box::new(ending)));
                    }
                    if !ending.is_cut() {
                        return Ok(None);
                    }
                }
                // The channel looks for the node again, for a while.
                Err(error) if error.is_of_connection() => self.lines = None,
                Err(error) => return Err(ChannelError::from(error).into()),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Whether the next event is there already.
    pub fn is_at_hand(&self) -> bool {
        self.lines.as_ref().is_some_and(Lines::is_at_hand)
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
    fn read(line: &[u8]) -> Result<Self, EventsError> {
        let malformed = |why: String| EventsError::Malformed(why);
        let json: Value = serde_json::from_slice(line).map_err(|it| malformed(it.to_string()))?;
        let sequence =
            json["sequence"].as_u64().ok_or_else(|| malformed("no number".to_owned()))?;
        Ok(Self { sequence, json })
    }

    /// Its number. Those of a channel have no gaps; changes have the numbers of the journal's entries.
    pub const fn sequence(&self) -> u64 {
        self.sequence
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
    use super::*;

    #[test]
    fn an_event_is_what_its_line_says() {
        let event = Event::read(br#"{"sequence":7,"tries":2,"base64":"/w=="}"#).unwrap();
        assert_eq!((event.sequence(), event.tries(), event.data()), (7, 2, vec![255]));
        let event = Event::read(br#"{"sequence":8,"erased":true}"#).unwrap();
        assert!(event.is_erased() && event.data().is_empty());
        assert!(Event::read(b"{}").is_err() && Event::read(b"7").is_err());
    }
}
