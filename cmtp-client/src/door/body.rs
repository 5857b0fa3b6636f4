//! Reading of an HTTP request's body.

use std::error::Error;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use cmtp_spec::limits;
use futures::StreamExt;
use tokio::time::{Instant, timeout_at};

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
    let stalled = |_elapsed| {
        let detail = format!(
            "less than {} KiB of the body arrived within {} s",
            PROGRESS >> 10,
            TIMEOUT.as_secs()
        );
        Problem::new(StatusCode::REQUEST_TIMEOUT, detail)
    };
    let mut body = BytesMut::with_capacity(announced);
    let mut deadline = Instant::now() + TIMEOUT;
    while let Some(part) = timeout_at(deadline, parts.next()).await.map_err(stalled)? {
        let part = part.map_err(|error| unreadable(&error))?;
        let length = body.len() + part.len();
        if length as u64 > max {
            return Err(too_large());
        }
        // The wait for memory is not the client's fault.
        let left = match length / PROGRESS > body.len() / PROGRESS {
            true => TIMEOUT,
            false => deadline - Instant::now(),
        };
        charge.arrived(length).await?;
        deadline = Instant::now() + left;
        body.extend_from_slice(&part);
    }
    Ok((body.freeze(), charge))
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
