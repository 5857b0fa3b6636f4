//! One HTTP/2 stream: `100 Continue` and the response.

use std::future::poll_fn;
use std::pin::pin;

use axum::Router;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http_body_util::BodyExt;
use hyper::body::Body;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::server::http2::body::RequestBody;
use crate::server::http2::discard::{DiscardOnDrop, Discards};
use crate::server::http2::frames::Frames;
use crate::server::http2::sizes::STREAM_WINDOW;

/// Passes a request to the router and sends the response. A reset drops the handler.
pub(super) fn respond(
    router: &Router,
    reading: &CancellationToken,
    discards: &Discards,
    request: Request<Frames>,
    mut sender: SendResponse<Bytes>,
) -> impl Future<Output = Result<(), h2::Error>> + use<> {
    let (mut head, frames) = request.into_parts();
    let text = |name| head.headers.get(name).and_then(|it: &HeaderValue| it.to_str().ok());
    let expects = text(header::EXPECT).is_some_and(|it| it.eq_ignore_ascii_case("100-continue"));
    let (wanted, want) = oneshot::channel();
    let remaining: Option<u64> = text(header::CONTENT_LENGTH).and_then(|it| it.parse().ok());
    let wanted = (expects && !frames.is_end_stream()).then_some(wanted);
    let reading = (!frames.is_end_stream()).then(|| reading.clone());
    if !frames.is_end_stream() && remaining.is_none_or(|it| it > u64::from(STREAM_WINDOW)) {
        frames.offer_wide_window(&mut head.extensions);
    }
    let body = RequestBody { frames, remaining, wanted, reading };
    let (body, upload) = DiscardOnDrop::new(body, discards);
    let handling = TowerToHyperService::new(router.clone()).call(Request::from_parts(head, body));
    async move {
        let mut handling = pin!(async {
            let Ok(response) = handling.await;
            upload.ready_for(response.status()).await;
            response
        });
        let mut want = want.fuse();
        loop {
            tokio::select! {
                biased;
                response = &mut handling => return send(response, sender).await,
                Ok(()) = &mut want => {
                    let mut interim = Response::new(());
                    *interim.status_mut() = StatusCode::CONTINUE;
                    sender.send_informational(interim)?;
                }
                reset = poll_fn(|context| sender.poll_reset(context)) => return reset.map(drop),
            }
        }
    }
}

async fn send(response: Response, mut sender: SendResponse<Bytes>) -> Result<(), h2::Error> {
    let (mut head, mut body) = response.into_parts();
    complete_headers(&mut head.headers, &body);
    let mut is_over = body.is_end_stream();
    let mut stream = sender.send_response(Response::from_parts(head, ()), is_over)?;
    while !is_over {
        let frame = tokio::select! {
            biased;
            reset = poll_fn(|context| stream.poll_reset(context)) => return reset.map(drop),
            frame = body.frame() => frame,
        };
        let Some(frame) = frame else { return stream.send_data(Bytes::new(), true) };
        let Ok(frame) = frame else {
            stream.send_reset(Reason::INTERNAL_ERROR);
            break;
        };
        match frame.into_data() {
            Ok(data) => {
                is_over = body.is_end_stream();
                send_data(&mut stream, data, is_over).await?;
            }
            Err(frame) => return stream.send_trailers(frame.into_trailers().unwrap_or_default()),
        }
    }
    Ok(())
}

/// Queues `data` once the client's window is open, which bounds what h2 buffers.
async fn send_data(
    stream: &mut SendStream<Bytes>,
    data: Bytes,
    is_last: bool,
) -> Result<(), h2::Error> {
    if !data.is_empty() {
        stream.reserve_capacity(1);
        while stream.capacity() == 0 {
            poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::CANCEL)??;
        }
    }
    stream.send_data(data, is_last)
}

/// Adds the date and the length, and removes the headers that RFC 9113 section 8.2.2 forbids.
fn complete_headers(headers: &mut HeaderMap, body: &impl Body) {
    for name in FOR_CONNECTION {
        headers.remove(name);
    }
    if let Some(length) = body.size_hint().exact()
        && !body.is_end_stream()
    {
        headers.entry(header::CONTENT_LENGTH).or_insert(length.into());
    }
    if !headers.contains_key(header::DATE)
        && let Ok(date) = DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now())
    {
        headers.extend(HeaderValue::try_from(date).ok().map(|date| (header::DATE, date)));
    }
}

const FOR_CONNECTION: [HeaderName; 6] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];
