//! `0xE:audit`: a stream of journal entries as they become durable. See
//! `cmtp-spec/spec/19-audit-stream.md`.

use std::fmt::Write as _;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::Entry;
use cmtp_server_core::service::{Call, Reply, Segments, Service, arguments, lines_reply, number};
use cmtp_server_store::journal::{EntryBytes, Follower};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{EntryType, Opcode, Status, limits};
use data_encoding::BASE64;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep_until};

/// Streams one line per entry. The optional argument is the index of the first entry. By default,
/// only new entries are sent.
#[derive(Clone, Debug)]
pub struct Audit(Follower);

impl Audit {
    pub const fn new(follower: Follower) -> Self {
        Self(follower)
    }

    fn lines(&self, args: Option<&str>) -> Result<Segments, Refusal> {
        let durable = self.0.durable();
        let from = number(&arguments(args)?, 0)?.unwrap_or(durable);
        if from > durable {
            let detail = format!("entry {from} not found; the next entry is {durable}");
            return Err(Refusal::not_found(detail));
        }
        check_complete(&self.0, from)?;
        let tail = AuditTail {
            follower: self.0.clone(),
            next: from,
            due: from,
            seen: from,
            // The first poll does not wait.
            polled_at: Instant::now().checked_sub(INTERVAL).unwrap_or_else(Instant::now),
        };
        Ok(futures::stream::unfold(tail, AuditTail::lines).boxed())
    }
}

impl Service for Audit {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let reply = self.lines(call.args()).map(lines_reply);
        async { reply }.boxed()
    }

    fn about(&self) -> &str {
        "streams the journal's entries; argument: the first index"
    }
}

/// The position of a stream, with `next` ≤ `due` ≤ `seen`.
struct AuditTail {
    follower: Follower,
    /// The entry that is sent next.
    next: u64,
    /// Entries below this index are sent immediately.
    due: u64,
    /// Entries below this index have been examined. Those that are not due are segments of event
    /// streams.
    seen: u64,
    polled_at: Instant,
}

impl AuditTail {
    /// Returns the next lines, or `None` once the journal is closed.
    async fn lines(mut self) -> Option<(Result<Bytes, Refusal>, Self)> {
        while self.next >= self.due {
            if let Err(error) = self.poll().await? {
                return Some((Err(unreadable(&error)), self));
            }
        }
        if let Err(gone) = check_complete(&self.follower, self.next) {
            return Some((Err(gone), self));
        }
        match read(&self.follower, self.next, self.due).await {
            Ok(entries) => {
                let text = text(self.next, &entries);
                self.next += entries.len() as u64;
                Some((Ok(text.into()), self))
            }
            Err(error) => Some((Err(unreadable(&error)), self)),
        }
    }

    /// Waits for new entries, and marks them as due if any of them justifies a segment.
    async fn poll(&mut self) -> Option<io::Result<()>> {
        self.follower.beyond(self.seen).await?;
        // [AUS-8] Poll at most once per `audit-interval-ms`.
        sleep_until(self.polled_at + INTERVAL).await;
        self.polled_at = Instant::now();
        // [AUS-6] Send only durable entries.
        let durable = self.follower.durable();
        while self.seen < durable {
            match read(&self.follower, self.seen, durable).await {
                // [AUS-7] `segment` entries with opcode 0xE or 0xP do not trigger a segment. They are sent
                // with the next entry of another kind.
                Ok(entries) if entries.iter().any(|entry| !is_event_segment(entry)) => {
                    (self.due, self.seen) = (durable, durable);
                }
                Ok(entries) => self.seen += entries.len() as u64,
                Err(error) => return Some(Err(error)),
            }
        }
        Some(Ok(()))
    }
}

/// [PRU-6] Fails unless the journal has every entry from `from` on.
fn check_complete(follower: &Follower, from: u64) -> Result<(), Refusal> {
    let first = follower.base().index;
    if from >= first {
        return Ok(());
    }
    let detail =
        format!("entry {from} is before the pruned journal's base; the first entry is {first}");
    Err(Refusal::new(Status::ERASED, detail))
}

/// Reads at least one entry from the start of `from..end`.
async fn read(follower: &Follower, from: u64, end: u64) -> io::Result<Vec<EntryBytes>> {
    let max = usize::try_from(end - from).unwrap_or(LINES).min(LINES);
    let entries = follower.read(from, max).await?;
    // An empty result would make the caller spin.
    if entries.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(entries) }
}

/// Whether an entry is a segment of an event stream, such as the audit stream itself, or of a
/// forwarded stream, which may be a peer's audit stream.
fn is_event_segment(entry: &EntryBytes) -> bool {
    Entry::from_bytes(entry).is_some_and(|it| {
        it.entry_type == EntryType::SEGMENT && matches!(it.opcode, Opcode::E | Opcode::P)
    })
}

fn text(first: u64, entries: &[EntryBytes]) -> String {
    let mut text = String::with_capacity(entries.len() * LINE);
    for (index, entry) in (first..).zip(entries) {
        // Writing to a string does not fail.
        let _written = writeln!(text, "{index} {}", BASE64.encode_display(entry));
    }
    text
}

fn unreadable(error: &io::Error) -> Refusal {
    tracing::error!(%error, "cannot read the journal for an audit stream");
    Refusal::internal("cannot read the journal")
}

/// Maximum number of lines per read: about one segment.
const LINES: usize = 512;
/// Maximum length of a line in bytes: 20 digits, a space, 68 bytes in base64, and a line feed.
const LINE: usize = 114;
const INTERVAL: Duration = Duration::from_millis(limits::AUDIT_INTERVAL_MS);
