//! The spelling of the headers in a WebSocket handshake.
//!
//! Header names have no case, but some WebSocket libraries accept only the spelling of RFC 6455.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::sync::LazyLock;

use axum::body::Body;
use axum::http::{Extensions, Request, Response};
use futures::FutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io;
use tokio::task::unconstrained;

/// Makes hyper write the headers of the HTTP/1.1 message with these `extensions` as RFC 6455 spells them.
pub fn spell_handshake(extensions: &mut Extensions) {
    static SPELLING: LazyLock<Extensions> = LazyLock::new(parse_example);
    extensions.extend(SPELLING.clone());
}

/// hyper has no constructor for a spelling. It only passes on the one of a message that it has parsed.
fn parse_example() -> Extensions {
    let parsed = Cell::new(Extensions::new());
    let service = service_fn(|request: Request<Incoming>| {
        parsed.set(request.into_parts().0.extensions);
        pending::<Result<Response<Body>, Infallible>>()
    });
    let stream = TokioIo::new(io::join(EXAMPLE, io::sink()));
    let mut http = http1::Builder::new();
    http.preserve_header_case(true).header_read_timeout(None);
    // The whole head is there, so one poll calls the service.
    let _unanswered = unconstrained(http.serve_connection(stream, service)).now_or_never();
    parsed.take()
}

/// In HTTP/1.1, `Upgrade` would add an extension that belongs to the example's connection.
const EXAMPLE: &[u8] = b"GET / HTTP/1.0\r\nHost:\r\nOrigin:\r\nConnection:\r\nUpgrade:\r\n\
    Sec-WebSocket-Key:\r\nSec-WebSocket-Version:\r\nSec-WebSocket-Protocol:\r\nSec-WebSocket-Accept:\r\n\r\n";
