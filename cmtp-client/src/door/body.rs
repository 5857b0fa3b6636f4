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
use tokio::time::timeout;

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
    let read = async {
        let mut body = BytesMut::with_capacity(announced);
        while let Some(part) = parts.next().await {
            let part = part.map_err(|error| unreadable(&error))?;
            let length = body.len() + part.len();
            if length as u64 > max {
                return Err(too_large());
            }
            charge.arrived(length).await?;
            body.extend_from_slice(&part);
        }
        Ok(body.freeze())
    };
    let body = timeout(TIMEOUT, read).await.unwrap_or_else(|_elapsed| {
        let detail = format!("the body did not arrive within {} s", TIMEOUT.as_secs());
        Err(Problem::new(StatusCode::REQUEST_TIMEOUT, detail))
    })?;
    Ok((body, charge))
}

/// Returns the problem with which the listener ended the body, or else reports a broken one.
fn unreadable(error: &(dyn Error + 'static)) -> Problem {
    let mut causes = iter::successors(Some(error), |&error| error.source());
    let own = causes.find_map(|cause| cause.downcast_ref().cloned());
    own.unwrap_or_else(|| Problem::bad_request(format!("can't read the body: {error}")))
}

/// Equal to the node's own timeout for a request body.
const TIMEOUT: Duration = Duration::from_secs(limits::BODY_TIMEOUT);
