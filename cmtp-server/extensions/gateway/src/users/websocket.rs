//! The credentials of a browser's WebSocket: `cmtp-spec/spec/35-duplex.md`.

use axum::http::StatusCode;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::response::Response;
use cmtp_client_door::Problem;
use cmtp_spec::binding;
use memchr::memmem;

/// The subprotocol that the response must name, because the client has offered no other.
pub(crate) struct OnlyProtocol(Option<HeaderValue>);

/// Returns whether a subprotocol of the request may have a credential.
fn offers_credential(headers: &HeaderMap) -> bool {
    let mut lines = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    lines.any(|line| memmem::find(line.as_bytes(), binding::BEARER_PROTOCOL.as_bytes()).is_some())
}

/// [DUP-21] Moves a credential from the subprotocols to the header that only the door reads.
pub(crate) fn take_credential(headers: &mut HeaderMap) -> Result<OnlyProtocol, Problem> {
    if !offers_credential(headers) {
        return Ok(OnlyProtocol(None));
    }
    let lines: Vec<_> = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter().cloned().collect();
    let offered = lines.iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    if offered.clone().nth(PROTOCOLS_MAX).is_some() {
        let detail = format!("the request offers more than {PROTOCOLS_MAX} subprotocols");
        return Err(Problem::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail));
    }
    let (credentials, others): (Vec<_>, Vec<_>) = offered
        .map(<[u8]>::trim_ascii)
        .partition(|it| it.starts_with(binding::BEARER_PROTOCOL.as_bytes()));
    let Some(first) = credentials.first() else { return Ok(OnlyProtocol(None)) };
    // Each part is from a header value, and so is one itself.
    let value = |bytes: &[u8]| HeaderValue::from_bytes(bytes).ok();
    headers.remove(header::SEC_WEBSOCKET_PROTOCOL);
    let rest = if others.is_empty() { None } else { value(&others.join(&b", "[..])) };
    headers.extend(rest.map(|rest| (header::SEC_WEBSOCKET_PROTOCOL, rest)));
    // A second one is an error, so further ones change nothing.
    for credential in credentials.iter().take(2) {
        if let Some(bearer) =
            value(&[b"Bearer ", &credential[binding::BEARER_PROTOCOL.len()..]].concat())
        {
            headers.append(header::PROXY_AUTHORIZATION, bearer);
        }
    }
    Ok(OnlyProtocol(if others.is_empty() { value(first) } else { None }))
}

impl OnlyProtocol {
    /// Names the subprotocol in a 101. A browser fails a handshake that selects none of its offers.
    pub(crate) fn add_to(self, response: &mut Response) {
        if let Some(protocol) = self.0
            && response.status() == StatusCode::SWITCHING_PROTOCOLS
        {
            response.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
        }
    }
}

/// Clients offer a few.
const PROTOCOLS_MAX: usize = 128;
