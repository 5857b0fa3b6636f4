//! A channel of the node, followed for the page: `cmtp-spec/spec/29-events.md`.

use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cmtp_client::{Lines, Request};
use cmtp_codec::{Field, Fqmn};
use futures::stream;
use serde_json::{Value, json};

use crate::channels::printable_event;
use crate::commands::door::page::{Page, PageError, bad_gateway};
use crate::rejection::Rejection;

/// A stream on its way to the browser.
struct EventStream {
    page: Arc<Page>,
    target: Fqmn,
    lines: Lines,
}

/// Events from a number on, or with 0 those that come from now on: each as a line of JSON, once the node signed for it. Where the
/// node refuses, the last line says so.
pub(super) async fn follow(
    State(page): State<Arc<Page>>,
    Path((channel, from)): Path<(String, u64)>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.access.check(&headers)?;
    let target = Fqmn::parse_target(&format!("0xE:{channel}"));
    let target = target.map_err(|error| {
        (StatusCode::BAD_REQUEST, format!("{channel} is no name of a channel: {error}"))
    })?;
    let mut request = Request::new(target.clone());
    if from > 0 {
        request = request.field(Field::new("from", from.to_string()).map_err(bad_gateway)?);
    }
    let lines = Lines::new(page.channel.open(request).await.map_err(bad_gateway)?);
    let events = EventStream { page, target, lines };
    let lines = stream::try_unfold(Some(events), |events| async move {
        match events {
            Some(events) => events.next().await,
            None => Ok(None),
        }
    });
    let media_type = [(header::CONTENT_TYPE, "application/x-ndjson")];
    Ok((media_type, Body::from_stream(lines)).into_response())
}

impl EventStream {
    async fn next(mut self) -> io::Result<Option<(Bytes, Option<Self>)>> {
        if let Some(line) = self.lines.next().await.map_err(io::Error::other)? {
            return Ok(Some((shortened(&line)?, Some(self))));
        }
        let ending = self.lines.finish().await.map_err(io::Error::other)?;
        let rejection = Rejection::of_ending(&ending).filter(|_| !ending.is_cut());
        Ok(rejection.map(|rejection| {
            let message = rejection.page_text(&self.page.caller, &self.target);
            (format!("{}\n", json!({ "refused": message })).into(), None)
        }))
    }
}

/// An event as the page shows it: a line, too.
fn shortened(line: &[u8]) -> io::Result<Bytes> {
    let event: Value = serde_json::from_slice(line)?;
    let (text, mut shown) = (printable_event(&event), String::new());
    shown.extend(text.chars().take(SHOWN));
    let rest = text.len() - shown.len();
    let (sequence, time, from) = (&event["sequence"], &event["time"], &event["from"]);
    let line =
        json!({ "sequence": sequence, "time": time, "from": from, "text": shown, "rest": rest });
    Ok(format!("{line}\n").into())
}

/// Characters of an event that are shown: a page of text.
const SHOWN: usize = 2_000;
