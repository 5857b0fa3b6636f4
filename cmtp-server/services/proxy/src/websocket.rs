//! A WebSocket to a service (RFC 6455). Its frames pass as bytes.

use std::io::{self, ErrorKind};

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use bytes::BytesMut;
use cmtp_codec::http::Headers;
use cmtp_server_core::service::input::Input;
use cmtp_server_core::service::plan::Extras;
use cmtp_server_core::service::{Reply, check_reply};
use cmtp_server_core::upstream::fields::bad;
use cmtp_server_core::upstream::headers::HeaderFilter;
use cmtp_server_store::refusal::{Refusal, headers_too_large};
use cmtp_spec::{Status, limits};
use data_encoding::BASE64;
use futures::{StreamExt, TryStreamExt, stream};
use hyper::header::{
    CONNECTION, HeaderMap, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_EXTENSIONS,
    SEC_WEBSOCKET_KEY, UPGRADE,
};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_util::task::AbortOnDropHandle;

use crate::connections::HttpExchange;
use crate::failure::HttpFailure;

/// A handshake that has not been answered.
pub(super) struct Handshake {
    /// The value of `sec-websocket-accept` that shows that the service has understood it.
    accept: String,
}

impl Handshake {
    /// Checks the caller's headers, and removes those that do not pass.
    pub(super) fn new(headers: &mut HeaderMap) -> Result<Self, Refusal> {
        // [DUP-18] A node MUST drop the extensions, so that the evidence is not compressed.
        headers.remove(SEC_WEBSOCKET_EXTENSIONS);
        let [key] = headers.get_all(SEC_WEBSOCKET_KEY).iter().collect::<Vec<_>>()[..] else {
            return Err(bad("a WebSocket handshake needs one Sec-WebSocket-Key"));
        };
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), GUID].concat());
        Ok(Self { accept: BASE64.encode(hash.as_ref()) })
    }

    /// Adds the headers that belong to the connection.
    pub(super) fn add_headers(headers: &mut HeaderMap) {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    }

    /// Checks a response with status 101, and connects `input` and the reply's stream to the service.
    pub(super) async fn open(
        &self,
        HttpExchange { mut response, lease }: HttpExchange,
        input: Input,
        filter: &HeaderFilter,
        extras: &mut Extras,
    ) -> Result<Reply, Refusal> {
        let headers = response.headers();
        let is_websocket = |it: &HeaderValue| it.as_bytes().eq_ignore_ascii_case(b"websocket");
        // [DUP-17] Otherwise the input could be a second request, which no policy has seen.
        if !headers.get(UPGRADE).is_some_and(is_websocket)
            || headers.get(SEC_WEBSOCKET_ACCEPT).is_none_or(|it| *it != self.accept)
        {
            let detail =
                "the service's 101 lacks `Upgrade: websocket` or the right Sec-WebSocket-Accept";
            return Err(Refusal::bad_response(detail));
        }
        let passed = filter.response(headers, true).map_err(|_header| headers_too_large())?;
        let upgraded = hyper::upgrade::on(&mut response).await;
        let upgraded = upgraded.map_err(|_closed| HttpFailure::Lost.refusal(false))?;
        let (reader, writer) = tokio::io::split(TokioIo::new(upgraded));
        let writing = AbortOnDropHandle::new(tokio::spawn(write(writer, input)));
        let read = |(mut reader, size, held): (tokio::io::ReadHalf<_>, usize, _)| async move {
            let mut part = BytesMut::with_capacity(size);
            match reader.read_buf(&mut part).await {
                Ok(0) => Ok(None),
                // Many servers close TLS without `close_notify`, and their Close frame has marked the end.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
                Ok(length) => {
                    let size = (2 * length).clamp(READ_MIN, limits::SEGMENT_BYTES_MAX as usize);
                    Ok(Some((part.freeze(), (reader, size, held))))
                }
                Err(_reset) => Err(Refusal::bad_response("the connection to the service broke")),
            }
        };
        let segments = stream::try_unfold((reader, READ_MIN, (writing, lease)), read).boxed();
        let Headers { mut fields, secrets, .. } = passed;
        fields.extend((!secrets.is_empty()).then(|| secrets.field()));
        extras.secrets = secrets;
        let reply = Reply { fields, segments: Some(segments), ..Reply::empty(Status::OK) };
        Ok(Reply { status: Status::SWITCHING_PROTOCOLS, ..check_reply(reply)? })
    }
}

/// Sends the input, and closes this direction after its last piece.
async fn write(mut writer: impl AsyncWrite + Unpin, mut input: Input) -> io::Result<()> {
    while let Some(bytes) = input.try_next().await? {
        writer.write_all(&bytes).await?;
        writer.flush().await?;
    }
    writer.shutdown().await
}

/// RFC 6455 section 1.3.
const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The buffer of an idle WebSocket.
const READ_MIN: usize = 2 << 10;
