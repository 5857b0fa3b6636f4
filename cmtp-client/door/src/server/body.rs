//! Reading of an HTTP request's body.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{iter, mem};

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use cmtp_spec::limits;
use futures::stream::{self, BoxStream, StreamExt};
use http_body_util::BodyStream;
use hyper::body::Frame;
use tokio::time::{Instant, timeout, timeout_at};

use crate::memory::{Charge, Memory};
use crate::problem::Problem;

/// A request body that is read into memory, because an origin is signed as a whole.
pub(crate) struct BodyReader {
    parts: BodyStream<Body>,
    length: Option<u64>,
    read: BytesMut,
    /// The part after `read`, until it fits.
    pending: Bytes,
    charge: Option<Charge>,
}

/// The reason that a body is not in memory.
pub(crate) enum Unread {
    /// It is too large or too slow, but a duplex call could pass it.
    Open(Problem),
    Broken(Problem),
}

/// Reads a body of at most `max` bytes.
pub(crate) async fn read_body(
    body: Body,
    max: u64,
    memory: &Arc<Memory>,
) -> Result<(Bytes, Option<Charge>), Problem> {
    let mut reader = BodyReader::new(body);
    match reader.read(max, memory, |_| None).await {
        Ok(()) => Ok(reader.into_whole()),
        Err(Unread::Open(problem) | Unread::Broken(problem)) => Err(problem),
    }
}

impl BodyReader {
    pub(crate) fn new(body: Body) -> Self {
        let length = body.size_hint().exact();
        let (read, pending) = Default::default();
        Self { parts: BodyStream::new(body), length, read, pending, charge: None }
    }

    /// Reads up to `max` bytes. `patience` gets the bytes so far, and returns the time at which to stop
    /// waiting for more.
    pub(crate) async fn read(
        &mut self,
        max: u64,
        memory: &Arc<Memory>,
        mut patience: impl FnMut(&[u8]) -> Option<Instant>,
    ) -> Result<(), Unread> {
        let announced = Some(self.length.unwrap_or_default()).filter(|length| *length <= max);
        let announced = announced.and_then(|it| usize::try_from(it).ok());
        let announced = announced.ok_or_else(|| too_large(max))?;
        let charge = self.charge.insert(memory.reserve(announced).await.map_err(Unread::Open)?);
        self.read.reserve(announced);
        let mut pace = Pace::default();
        loop {
            let next = pace.wait(self.parts.next(), memory);
            let part = match patience(&self.read) {
                Some(until) => {
                    timeout_at(until, next).await.unwrap_or_else(|_late| Err(still_open()))
                }
                None => next.await,
            };
            let Some(part) = part.map_err(Unread::Open)? else { return Ok(()) };
            self.pending = data_of(part).map_err(Unread::Broken)?;
            let length = self.read.len() + self.pending.len();
            if length as u64 > max {
                return Err(too_large(max));
            }
            if length / PROGRESS > self.read.len() / PROGRESS {
                pace.since_progress = Duration::ZERO;
            }
            charge.arrived(length).await.map_err(Unread::Open)?;
            if length > GROWTH_MAX && length > self.read.capacity() {
                let largest = max.min(limits::BODY_CEILING) as usize;
                self.read.reserve(largest.saturating_sub(self.read.len()));
            }
            self.read.extend_from_slice(&mem::take(&mut self.pending));
        }
    }

    /// Returns a body that has been read to its end.
    pub(crate) fn into_whole(self) -> (Bytes, Option<Charge>) {
        (self.read.freeze(), self.charge)
    }

    /// Returns the length that the client has announced.
    pub(crate) const fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns all parts of the body, from its start. The memory of those that were read is released
    /// once they have passed.
    pub(crate) fn into_parts(self) -> BoxStream<'static, Result<Bytes, Problem>> {
        let read = match self.charge {
            Some(charge) => charge.attach(self.read.freeze()),
            None => Bytes::new(),
        };
        let rest = self.parts.map(data_of);
        stream::iter([read, self.pending]).map(Ok).chain(rest).boxed()
    }
}

/// [HTP-54] Returns the bytes of a frame. The API would not get a trailer, such as a checksum that it must verify.
fn data_of(frame: Result<Frame<Bytes>, axum::Error>) -> Result<Bytes, Problem> {
    let frame = frame.map_err(|error| unreadable(&error))?;
    if frame.trailers_ref().is_some_and(|it| !it.is_empty()) {
        return Err(Problem::bad_request("a request's trailers cannot pass; send them as headers"));
    }
    Ok(frame.into_data().unwrap_or_default())
}

fn too_large(max: u64) -> Unread {
    let detail = format!(
        "the body exceeds the node's limit of {max} bytes; upload it in parts, or ask the node's \
         operator to raise body-max"
    );
    Unread::Open(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail))
}

fn still_open() -> Problem {
    Problem::new(StatusCode::REQUEST_TIMEOUT, "the request is still open")
}

/// The time for which a body has waited for its client. A wait for memory is not the client's fault.
#[derive(Default)]
struct Pace {
    total: Duration,
    since_progress: Duration,
}

impl Pace {
    /// Awaits the next part of a body, unless the client is too slow. It never drops a part, because the
    /// body may continue as a duplex call.
    async fn wait<T>(
        &mut self,
        part: impl Future<Output = T>,
        memory: &Memory,
    ) -> Result<T, Problem> {
        let mut part = pin!(part);
        loop {
            self.check(memory)?;
            let start = Instant::now();
            let arrived = timeout(CHECK_INTERVAL, &mut part).await;
            self.total += start.elapsed();
            self.since_progress += start.elapsed();
            if let Ok(part) = arrived {
                return Ok(part);
            }
        }
    }

    fn check(&self, memory: &Memory) -> Result<(), Problem> {
        let seconds = TIMEOUT.as_secs();
        let detail = if self.since_progress > TIMEOUT {
            format!("less than {} KiB of the body arrived within {seconds} s", PROGRESS >> 10)
        } else if self.total > TIMEOUT && memory.is_scarce() {
            // A few slow clients must not hold all of the door's memory.
            format!("the body did not arrive within {seconds} s, and others need its memory")
        } else {
            return Ok(());
        };
        Err(Problem::new(StatusCode::REQUEST_TIMEOUT, detail))
    }
}

/// Returns the problem with which the listener ended the body, or else reports a broken one.
fn unreadable(error: &(dyn Error + 'static)) -> Problem {
    let causes = || iter::successors(Some(error), |&error| error.source());
    let own = causes().find_map(|cause| cause.downcast_ref().cloned());
    let cause = causes().last().unwrap_or(error);
    own.unwrap_or_else(|| Problem::bad_request(format!("can't read the body: {cause}")))
}

/// Above this size, a body without a length gets room for the largest one. Untouched pages cost nothing,
/// whereas the allocator keeps each buffer that a body has outgrown.
const GROWTH_MAX: usize = 1 << 20;
/// The bytes that must arrive within [`TIMEOUT`]. Both are the node's own limits (LIM-3).
const PROGRESS: usize = limits::SEGMENT_BYTES_MAX as usize;
const TIMEOUT: Duration = Duration::from_secs(limits::BODY_TIMEOUT);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Returns a body with a part of `bytes` every 30 seconds.
    fn slow(bytes: usize) -> Body {
        Body::from_stream(stream::iter(0..8).then(move |_| async move {
            sleep(TIMEOUT / 2).await;
            Ok::<_, Problem>(vec![0; bytes])
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_is_not_read_whole_keeps_every_part() {
        let numbers = || (0..400_u16).map(|number| number.to_be_bytes().to_vec());
        for (pause, max, patience) in [(200, 999, 999), (1300, 999, 999), (1, 51, 999), (7, 999, 1)]
        {
            let parts = stream::iter(numbers()).then(move |part| async move {
                sleep(Duration::from_millis(pause)).await;
                Ok::<_, Problem>(part)
            });
            let mut reader = BodyReader::new(Body::from_stream(parts));
            let until = Instant::now() + Duration::from_secs(patience);
            let read = reader.read(max, &Arc::default(), |_| Some(until)).await;
            assert!(matches!(read, Err(Unread::Open(_))));
            let parts: Vec<_> = reader.into_parts().map(Result::unwrap).collect().await;
            assert_eq!(parts.concat(), numbers().flatten().collect::<Vec<_>>());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_body_needs_progress_and_memory_that_nobody_waits_for() {
        let door = Arc::<Memory>::default();
        let read =
            async |body| read_body(body, u64::MAX, &door.child(None)).await.map(|it| it.0.len());
        assert_eq!(read(slow(PROGRESS)).await.unwrap(), 8 * PROGRESS);
        assert!(read(slow(100)).await.unwrap_err().to_string().contains("less than 64 KiB"));

        let mut holders = Vec::new();
        for _ in 0..2 {
            let mut charge = door.child(None).reserve(300 << 20).await.unwrap();
            holders.push(tokio::spawn(
                async move { charge.arrived(300 << 20).await.map(|()| charge) },
            ));
        }
        assert!(read(slow(PROGRESS)).await.unwrap_err().to_string().contains("others need"));
    }
}
