//! Active health checks of an upstream.

use std::sync::Weak;
use std::time::Duration;

use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Uri};
use tokio::time::{sleep, timeout};

use crate::failure::HttpFailure;
use crate::pool::Upstream;
use crate::protocol::Protocol;
use crate::server::{HttpRequest, NewConnection, Server};

/// [HTP-38] A request that tells whether an upstream works.
#[derive(Clone)]
pub(super) struct Check {
    /// The route's `health`. Without it, the check is `OPTIONS *`, and any reaction passes.
    pub(super) path: Option<PathAndQuery>,
    pub(super) protocol: Protocol,
}

impl Check {
    /// Checks `upstream` for as long as its route uses it. Without a path, the first pass ends it.
    pub(super) async fn repeat(self, upstream: Weak<Upstream>) {
        while let Some(upstream) = upstream.upgrade().filter(|it| !it.is_retired()) {
            let protocol = upstream.server.fallback.narrow(self.protocol);
            let result = self.send(&upstream.server).await;
            // [HTP-57] The server may pass the check over HTTP/1.1.
            if upstream.server.fallback.narrow(self.protocol) != protocol {
                continue;
            }
            let is_last = result.is_ok() && self.path.is_none();
            let pause = if result.is_ok() { INTERVAL } else { INTERVAL_WHILE_DOWN };
            upstream.checked(result, is_last);
            if is_last {
                return;
            }
            drop(upstream);
            sleep(pause).await;
        }
    }

    /// Sends the request on a new connection, and returns the cause of a failure.
    async fn send(&self, server: &Server) -> Result<(), String> {
        let connected = server.connect(self.protocol, TIMEOUT).await;
        let NewConnection { mut sender, is_unconfirmed } =
            connected.map_err(|error| HttpFailure::describe_connect(&error))?;
        let mut request = HttpRequest::default();
        (*request.method_mut(), *request.uri_mut()) = match self.path.clone() {
            Some(path) => (Method::GET, path.into()),
            None => (Method::OPTIONS, Uri::from_static("*")),
        };
        request.headers_mut().insert(HOST, server.host.clone());
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static("cmtpd-health-check"));
        let silent = |_elapsed| format!("no response within {} s", TIMEOUT.as_secs());
        let sent = timeout(TIMEOUT, sender.send(request)).await.map_err(silent)?;
        match sent {
            _ if self.path.is_none() => Ok(()),
            Ok(response) if response.status().as_u16() < 400 => Ok(()),
            Ok(response) => Err(format!("status {}", response.status())),
            Err(error) => {
                Err(sender.failure(error.into_error(), is_unconfirmed).refusal(false).detail)
            }
        }
    }
}

const INTERVAL: Duration = Duration::from_secs(5);
const INTERVAL_WHILE_DOWN: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
