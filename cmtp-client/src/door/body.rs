//! Reading of an HTTP request's body.

use std::error::Error;
use std::iter;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use cmtp_spec::limits;
use futures::StreamExt;
use tokio::time::{Instant, timeout};

use crate::door::memory::{Charge, Memory};
use crate::door::problem::Problem;

/// Reads a body of at most `max` bytes. The request is signed as a whole, so it cannot be streamed.
pub(super) async fn read_body(
    body: Body,
    max: u64,
    memory: &Arc<Memory>,
) -> Result<(Bytes, Charge), Problem> {
    let too_large = || {
        let detail = format!(
            "the body exceeds the node's limit of {max} bytes; upload it in parts, or ask the \
             node's operator to raise body-max"
        );
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
    };
    let announced = Some(body.size_hint().lower()).filter(|length| *length <= max);
    let announced = announced.and_then(|it| usize::try_from(it).ok()).ok_or_else(too_large)?;
    let mut charge = memory.reserve(announced).await?;
    let mut parts = body.into_data_stream();
    let mut body = BytesMut::with_capacity(announced);
    let mut pace = Pace::default();
    while let Some(part) = pace.wait(parts.next(), memory).await? {
        let part = part.map_err(|error| unreadable(&error))?;
        let length = body.len() + part.len();
        if length as u64 > max {
            return Err(too_large());
        }
        if length / PROGRESS > body.len() / PROGRESS {
            pace.since_progress = Duration::ZERO;
        }
        charge.arrived(length).await?;
        body.extend_from_slice(&part);
    }
    Ok((body.freeze(), charge))
}

/// The time for which a body has waited for its client. A wait for memory is not the client's fault.
#[derive(Default)]
struct Pace {
    total: Duration,
    since_progress: Duration,
}

impl Pace {
    /// Awaits the next part of a body, unless the client is too slow.
    async fn wait<T>(
        &mut self,
        part: impl Future<Output = T>,
        memory: &Memory,
    ) -> Result<T, Problem> {
        let mut part = pin!(part);
        loop {
            let start = Instant::now();
            let arrived = timeout(CHECK_INTERVAL, &mut part).await;
            self.total += start.elapsed();
            self.since_progress += start.elapsed();
            let seconds = TIMEOUT.as_secs();
            let detail = match arrived {
                _ if self.since_progress > TIMEOUT => {
                    format!(
                        "less than {} KiB of the body arrived within {seconds} s",
                        PROGRESS >> 10
                    )
                }
                // A few slow clients must not hold all of the door's memory.
                _ if self.total > TIMEOUT && memory.is_scarce() => {
                    format!(
                        "the body did not arrive within {seconds} s, and others need its memory"
                    )
                }
                Ok(part) => return Ok(part),
                Err(_elapsed) => continue,
            };
            return Err(Problem::new(StatusCode::REQUEST_TIMEOUT, detail));
        }
    }
}

/// Returns the problem with which the listener ended the body, or else reports a broken one.
fn unreadable(error: &(dyn Error + 'static)) -> Problem {
    let mut causes = iter::successors(Some(error), |&error| error.source());
    let own = causes.find_map(|cause| cause.downcast_ref().cloned());
    own.unwrap_or_else(|| Problem::bad_request(format!("can't read the body: {error}")))
}

/// The bytes that must arrive within [`TIMEOUT`]. Both are the node's own limits (LIM-3).
const PROGRESS: usize = limits::SEGMENT_BYTES_MAX as usize;
const TIMEOUT: Duration = Duration::from_secs(limits::BODY_TIMEOUT);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use futures::stream;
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
    async fn a_slow_body_needs_progress_and_memory_that_nobody_waits_for() {
        let door = Arc::<Memory>::default();
        let read = async |body| read_body(body, u64::MAX, &door.child()).await.map(|it| it.0.len());
        assert_eq!(read(slow(PROGRESS)).await.unwrap(), 8 * PROGRESS);
        assert!(read(slow(100)).await.unwrap_err().to_string().contains("less than 64 KiB"));

        let mut holders = Vec::new();
        for _ in 0..2 {
            let mut charge = door.child().reserve(300 << 20).await.unwrap();
            holders.push(tokio::spawn(
                async move { charge.arrived(300 << 20).await.map(|()| charge) },
            ));
        }
        assert!(read(slow(PROGRESS)).await.unwrap_err().to_string().contains("others need"));
    }
}
