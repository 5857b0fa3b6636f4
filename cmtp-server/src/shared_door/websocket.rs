//! The credentials of a browser's WebSocket: `cmtp-spec/spec/35-duplex.md`.

use axum::http::StatusCode;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::response::Response;
use cmtp_client::door::Problem;
use cmtp_spec::binding;

use crate::shared_door::browser::Cors;

/// The subprotocol that the response must name, because the client has offered no other.
pub(super) struct OnlyProtocol(Option<HeaderValue>);

/// [DUP-20] Rejects the handshake of a page that is allowed only as any origin is, if the browser may have
/// added credentials. CORS would keep such a page from reading a response, but not from a WebSocket.
pub(super) fn check_origin(headers: &HeaderMap, cors: &Cors) -> Result<(), Problem> {
    let is_password =
        |it: &HeaderValue| !it.as_bytes().to_ascii_lowercase().starts_with(b"bearer ");
    let has_credentials = headers.contains_key(header::COOKIE)
        || headers.get_all(header::AUTHORIZATION).iter().any(is_password);
    if cors.allows_any_origin() && has_credentials {
        let detail = "a WebSocket with cookies needs its page's origin in --cors or https.cors; * and cors = true do not cover it";
        return Err(Problem::new(StatusCode::FORBIDDEN, detail));
    }
    Ok(())
}

/// [DUP-21] Moves a credential from the subprotocols to the header that only the door reads.
pub(super) fn take_credential(headers: &mut HeaderMap) -> OnlyProtocol {
    let lines = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let offered = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let (credentials, others): (Vec<_>, Vec<_>) = offered
        .map(|it| it.trim_ascii().to_vec())
        .partition(|it| it.starts_with(binding::BEARER_PROTOCOL.as_bytes()));
    let Some(first) = credentials.first() else { return OnlyProtocol(None) };
    // Each part is from a header value, and so is one itself.
    let value = |bytes: &[u8]| HeaderValue::from_bytes(bytes).ok();
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    let rest = value(&others.join(&b", "[..])).filter(|_| !others.is_empty());
    headers.extend(rest.map(|rest| (header::SEC_WEBSOCKET_PROTOCOL, rest)));
    for credential in &credentials {
        if let Some(bearer) =
            value(&[b"Bearer ", &credential[binding::BEARER_PROTOCOL.len()..]].concat())
        {
            headers.append(header::PROXY_AUTHORIZATION, bearer);
        }
    }
    OnlyProtocol(value(first).filter(|_| others.is_empty()))
}

impl OnlyProtocol {
    /// Names the subprotocol in a 101. A browser fails a handshake that selects none of its offers.
    pub(super) fn add_to(self, response: &mut Response) {
        if let Some(protocol) =
            self.0.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS)
        {
            response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
        }
    }
}
