//! The upgrade of an HTTP connection to a tunnel: `cmtp-spec/spec/44-tunnel.md`.

mod origin;

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cmtp_base::tunnel::websocket_accept;
use cmtp_client_door::{Problem, is_websocket};
use cmtp_server_core::config::has_tunnel;
use cmtp_server_core::telemetry::AccessRecord;
use cmtp_server_node::listeners::tunnel::{Tunnel, TunnelRejection};
use cmtp_spec::binding;
use data_encoding::BASE64;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::in_process::Current;
use crate::users::forwarded::ClientInfo;

/// The place in which a request leaves its tunnel, for the task that has the connection's stream.
#[derive(Clone, Default)]
pub(super) struct Handover(Arc<Mutex<Option<Opened>>>);

struct Opened {
    tunnel: Tunnel,
    /// Written when the tunnel closes.
    _record: AccessRecord,
}

/// A stream with or without TLS. One type for both, because each would compile the tunnel again.
pub(super) trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> ByteStream for T {}

impl Handover {
    /// Stores a tunnel whose 101 is about to be sent.
    pub(super) fn put(&self, tunnel: Tunnel, mut record: AccessRecord) {
        if let Some(facts) = record.facts() {
            // Each call in the tunnel has a record with its own sizes.
            facts.request_bytes = None;
            facts.bytes = None;
            facts.log("opened");
        }
        *self.0.lock() = Some(Opened { tunnel, _record: record });
    }

    /// Serves the tunnel on `stream`, if the last request has opened one. `in_listener` makes the listener's stop
    /// wait for the connection.
    pub(super) async fn serve(
        &self,
        stream: &mut dyn ByteStream,
        in_listener: &mut Option<TaskTrackerToken>,
    ) {
        let Some(Opened { tunnel, _record }) = self.0.lock().take() else { return };
        // [TUN-16] The node closes its tunnels after its own drain.
        *in_listener = None;
        // Boxed, because few connections need it.
        Box::pin(tunnel.serve(stream)).await;
    }
}

/// Checks a request for a tunnel, and returns its 101. The response has no body, so HTTP leaves the stream after it.
pub(super) fn upgrade(
    request: &Request,
    client: ClientInfo,
    current: &Current,
) -> Result<(Response, Tunnel), Problem> {
    let config = &current.live.config;
    // [TUN-10]
    if !has_tunnel(config) {
        return Err(no_tunnel());
    }
    origin::check(request.headers(), client.is_https, config)?;
    let accept = accept_value(request)?;
    // [TUN-12] Cookies and `authorization` are not read.
    let tunnel = Tunnel::admit(&current.node, client.ip).map_err(problem)?;
    let headers = [
        (header::CONNECTION, "Upgrade"),
        (header::UPGRADE, "websocket"),
        (header::SEC_WEBSOCKET_ACCEPT, accept.as_str()),
        (header::SEC_WEBSOCKET_PROTOCOL, binding::TUNNEL_SUBPROTOCOL),
    ];
    Ok(((StatusCode::SWITCHING_PROTOCOLS, headers).into_response(), tunnel))
}

/// Returns the error of a listener or a host name that has no tunnel.
pub fn no_tunnel() -> Problem {
    problem(TunnelRejection::Off)
}

/// [TUN-1] Checks the handshake of RFC 6455 section 4.2.1, and returns `Sec-WebSocket-Accept`.
fn accept_value(request: &Request) -> Result<String, Problem> {
    let headers = request.headers();
    let offers = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let mut offers = offers.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let is_tunnel = is_websocket(request.extensions())
        && headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|it| it == VERSION)
        && offers.any(|it| it.trim_ascii() == binding::TUNNEL_SUBPROTOCOL.as_bytes());
    let key = headers.get(header::SEC_WEBSOCKET_KEY).map(HeaderValue::as_bytes).unwrap_or_default();
    if !is_tunnel || !BASE64.decode(key).is_ok_and(|it| it.len() == KEY_LENGTH) {
        let detail = format!(
            "expected a WebSocket over HTTP/1.1 with the subprotocol {}; a proxy must pass Upgrade and Connection on",
            binding::TUNNEL_SUBPROTOCOL
        );
        return Err(Problem::new(StatusCode::BAD_REQUEST, detail)
            .with_header(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static(VERSION)));
    }
    Ok(websocket_accept(key))
}

fn problem(rejection: TunnelRejection) -> Problem {
    let detail = rejection.to_string();
    match rejection {
        TunnelRejection::Off => Problem::new(StatusCode::NOT_FOUND, detail),
        TunnelRejection::BadTokens => Problem::new(StatusCode::TOO_MANY_REQUESTS, detail).after(1),
        TunnelRejection::Stopping
        | TunnelRejection::NoLease
        | TunnelRejection::Full
        | TunnelRejection::Tls => Problem::unavailable(detail),
    }
}

const VERSION: &str = "13";
const KEY_LENGTH: usize = 16;
