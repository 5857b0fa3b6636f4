//! Encoded lines of stored events. Each line is built once and shared. A long line is charged to
//! every address that holds it.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_codec::journal::Record;
use cmtp_server_core::service::Segments;
use cmtp_server_core::service::fields::text;
use cmtp_server_core::service::order::unreadable;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::{Account, Portion};
use cmtp_server_store::weak_map::WeakMap;
use cmtp_spec::limits;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use serde_json::Value;
use tokio::sync::{Mutex, OnceCell};

use crate::events::line::{self, EventLine};
use crate::events::publication::published;
use crate::events::recent::{Decoded, Recent};

/// Builds and shares the lines of all channels.
pub(super) struct Lines {
    recent: Recent<Stored>,
    /// Long lines that are being sent, by entry and [`Follower::erasures`].
    sending: WeakMap<(u64, u64), OnceCell<Bytes>>,
    /// The charge of each address for each of those entries.
    charges: WeakMap<(IpAddr, u64), OnceCell<Portion<'static>>>,
    /// Held while building a line that is too long for the cache. That takes two more copies of the
    /// body, which no charge covers.
    encoding: Arc<Mutex<()>>,
}

/// An event that a follower is about to get. It holds no more than a segment of memory.
pub(super) struct Event {
    pub(super) sequence: u64,
    /// A digest of the event's `key`, which may be long.
    pub(super) key: Option<Digest>,
    text: Text,
    /// Members that only this follower's line has.
    more: Option<Value>,
}

enum Text {
    Short(Bytes),
    /// A line that is fetched once `size` bytes are reserved for it.
    Long {
        entry: u64,
        size: usize,
    },
}

/// The cached form of an event's entry.
#[derive(Clone)]
enum Stored {
    Erased {
        time: u64,
    },
    /// `line` is `None` if it is too long for the cache.
    Event {
        key: Option<Digest>,
        size: usize,
        line: Option<Bytes>,
    },
}

/// Keeps a long line shared and charged until its last slice is dropped.
struct Charged {
    line: Arc<OnceCell<Bytes>>,
    _charge: Arc<OnceCell<Portion<'static>>>,
}

impl Lines {
    pub(super) fn new(journal: Follower) -> Self {
        let (sending, charges, encoding) = Default::default();
        Self { recent: Recent::new(journal), sending, charges, encoding }
    }

    /// Returns the events in `entries`, numbered from `first`: at least one, and up to about one
    /// segment.
    pub(super) async fn events(
        &self,
        first: u64,
        entries: &[u64],
        account: &Arc<Account>,
    ) -> Result<Vec<Event>, Refusal> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        let stored = self.recent.read_for(entries, account).await?;
        for ((sequence, &entry), stored) in (first..).zip(entries).zip(stored) {
            let event = match stored {
                Stored::Erased { time } => Event::erased(sequence, time),
                Stored::Event { key, size, line } => {
                    let short = line.filter(|_| size <= SEGMENT).map(Text::Short);
                    let text = short.unwrap_or(Text::Long { entry, size });
                    Event { sequence, key, text, more: None }
                }
            };
            bytes += event.size();
            if bytes > SEGMENT && !events.is_empty() {
                break;
            }
            events.push(event);
        }
        Ok(events)
    }

    /// Turns batches of events into the bytes of a stream. Long lines are charged to the address of
    /// `budget`.
    pub(super) fn send(
        self: &Arc<Self>,
        batches: impl Stream<Item = Result<Vec<Event>, Refusal>> + Send + 'static,
        budget: &Portion<'_>,
    ) -> Segments {
        let shared = (Arc::clone(self), Arc::new(budget.sibling()));
        let events = batches.map_ok(|events| stream::iter(events).map(Ok)).try_flatten();
        let lines = events.and_then(move |Event { sequence, text, more, .. }| {
            let (lines, budget) = shared.clone();
            async move {
                let line = match text {
                    Text::Short(line) => line,
                    Text::Long { entry, size } => {
                        Box::pin(lines.long(sequence, entry, size, &budget)).await?
                    }
                };
                let parts = more.map(|more| line::with_members(&line, &more));
                // An empty chunk would mark a pause.
                let count = if parts.is_some() { 2 } else { 1 };
                Ok(stream::iter(parts.unwrap_or([line, Bytes::new()])).take(count).map(Ok))
            }
        });
        lines.try_flatten().boxed()
    }

    /// [LIM-10] Reserves `size` bytes for a long line, unless the address holds it already, and
    /// only then fetches it.
    async fn long(
        &self,
        sequence: u64,
        entry: u64,
        size: usize,
        budget: &Portion<'_>,
    ) -> Result<Bytes, Refusal> {
        let holder = (budget.account().address(), entry);
        let charge = self.charges.get_or_insert_with(holder, OnceCell::new);
        let reserving = async {
            let mut charge = budget.sibling();
            charge.reserve(size).await;
            charge
        };
        charge.get_or_init(|| reserving).await;
        let journal = self.recent.journal();
        // [ERA-6] A line that another follower fetched before an erasure is not shared after it.
        let line = self.sending.get_or_insert_with((entry, journal.erasures()), OnceCell::new);
        let fetching = async {
            let stored = match size <= CACHED {
                true => self.recent.read_for(&[entry], budget.account()).await?.pop(),
                false => {
                    let encoding = Arc::clone(&self.encoding).lock_owned().await;
                    let stored = journal.decode(entry, None, move |piece| {
                        let _encoding = encoding;
                        Stored::new(piece, usize::MAX)
                    });
                    Some(stored.await.map_err(|error| unreadable(&error))?)
                }
            };
            Ok::<_, Refusal>(match stored {
                Some(Stored::Event { line: Some(line), .. }) => line,
                Some(Stored::Erased { time }) => line::erased(sequence, time),
                _ => return Err(unreadable(&std::io::ErrorKind::InvalidData.into())),
            })
        };
        line.get_or_try_init(|| fetching).await?;
        Ok(Bytes::from_owner(Charged { line, _charge: charge }))
    }
}

impl Event {
    /// Returns the placeholder for an erased event that was published at `time`.
    pub(super) fn erased(sequence: u64, time: u64) -> Self {
        Self { sequence, key: None, text: Text::Short(line::erased(sequence, time)), more: None }
    }

    /// Returns the mark after which a member can get nothing until it answers. It has no line.
    pub(super) const fn pause() -> Self {
        Self { sequence: 0, key: None, text: Text::Short(Bytes::new()), more: None }
    }

    /// Adds the members of a JSON object to the event's line.
    pub(super) fn with(self, more: Value) -> Self {
        Self { more: Some(more), ..self }
    }

    /// Returns the approximate size of the line in bytes.
    pub(super) fn size(&self) -> usize {
        match &self.text {
            Text::Short(line) => line.len(),
            Text::Long { size, .. } => *size,
        }
    }
}

impl Stored {
    /// Decodes an entry, and encodes its line if that has at most `max` bytes.
    fn new(piece: &Record, max: usize) -> Self {
        let time = piece.entry.time;
        let Some((_, sequence, origin)) = published(piece) else { return Self::Erased { time } };
        // A key that is not text counts as none, so that it can't stop every follower.
        let key = text(&origin, KEY).ok().flatten();
        let line = EventLine { sequence, time, origin: &origin, key };
        let (size, key) = (line.size(), key.map(|key| Digest::of(key.as_bytes())));
        Self::Event { key, size, line: (size <= max).then(|| line.encode(size)) }
    }
}

impl Decoded for Stored {
    fn decode(piece: &Record) -> Self {
        Self::new(piece, CACHED)
    }

    fn weight(&self) -> usize {
        match self {
            Self::Event { size, line: Some(_), .. } => *size,
            _ => 0,
        }
    }
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        self.line.get().map_or(&[], |line| line)
    }
}

/// The longest line that a follower holds without a charge.
pub(super) const SEGMENT: usize = limits::SEGMENT_BYTES_MAX as usize;
/// The longest line that is cached. A longer one is read twice: once for its size, and again after
/// that size is reserved.
const CACHED: usize = 1 << 20;
/// Origin field with the ordering key. A group processes events with the same key in order.
const KEY: &str = "key";
