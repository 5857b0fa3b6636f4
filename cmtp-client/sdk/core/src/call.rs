//! Calls to any target.

use std::time::Duration;

use bytes::Bytes;
use cmtp_base::runtime::timeout;
use cmtp_client::{CallTarget, PeerRef};
use cmtp_codec::http::is_secret;
use cmtp_codec::{Field, Name};
use cmtp_spec::limits;
use cmtp_view::field_text;

use crate::error::{Error, ErrorKind};
use crate::node::Node;
use crate::response::Response;

/// A request, in the terms of `cmtp call`.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// A target, a name, or an API with a path. It may start with `@peer/`, and end with `?query`.
    pub target: String,
    /// The body. No body differs from an empty one.
    pub data: Option<Bytes>,
    /// The arguments, as a JSON array.
    pub args: Option<String>,
    /// The method for an HTTP service. Default for an API: POST with a body, and otherwise GET.
    pub method: Option<String>,
    /// The names and values of further fields.
    pub fields: Vec<(String, String)>,
    /// The time to wait, including retries. Default: until the request expires after 30 seconds.
    pub timeout: Option<Duration>,
}

impl Node {
    /// Sends a request, retries it while that is safe, and returns the verified response.
    ///
    /// # Errors
    /// Any [`ErrorKind`]. A status of 400 or more is an error.
    pub async fn call(&self, call: Call) -> Result<Response, Error> {
        let Call { target: text, data, args, method, fields, timeout: limit } = call;
        let (peer, path) = PeerRef::split(&text).map_err(Error::usage)?;
        let invalid = |error| Error::usage(format!("invalid target {text:?}: {error}"));
        let method = method.map(|method| method.to_ascii_uppercase());
        let mut called =
            CallTarget::parse(path, method.as_deref(), data.is_some()).map_err(invalid)?;
        if let Some(args) = args {
            called = called.with_args(&args).map_err(invalid)?;
        }
        let mut request = called.clone().into_request();
        for (name, value) in &fields {
            request = request.field(called.header(field(name, value)?));
        }
        // The caller's own condition shows that a removal is meant.
        let is_conditional =
            fields.iter().any(|(name, _)| name.eq_ignore_ascii_case("if-state-version"));
        if let Some(guard) = called.removal_guard().filter(|_| !is_conditional) {
            request = request.field(guard);
        }
        if let Some(data) = data {
            request = request.body(data);
        }
        if let Some(limit) = limit {
            // A shorter validity would fail whenever the clocks differ.
            request = request.valid_for(limit.clamp(VALIDITY_MIN, VALIDITY_MAX));
        }
        let is_write = called.fqmn().is_write();
        let calling = async {
            let forwarding = match peer {
                // Boxed, because the future is large and rarely needed.
                Some(peer) => Some(Box::pin(self.forwarding(&peer)).await?),
                None => None,
            };
            let node = forwarding.as_ref().unwrap_or(self);
            node.check_open()?;
            node.checked(node.channel()?.call(request).await, is_write)
        };
        let Some(limit) = limit else { return calling.await };
        timeout(limit, calling).await.unwrap_or_else(|_elapsed| {
            let error = Error::new(ErrorKind::Timeout, format!("no response within {limit:?}"));
            Err(error.with_unknown_outcome(is_write))
        })
    }
}

fn field(name: &str, value: &str) -> Result<Field, Error> {
    let name =
        Name::new(name).map_err(|it| Error::usage(format!("invalid field {name:?}: {it}")))?;
    if is_secret(name.as_str(), &[]) {
        return Err(Error::usage(format!(
            "the field {name} would be stored in the journal and in the proof; send secret headers \
             to an API, with an HTTP client"
        )));
    }
    field_text::parse(&name, value).map_err(Error::usage)
}

/// The default validity of a request.
const VALIDITY_MIN: Duration = Duration::from_secs(30);
/// Below the node's limit, to allow for clock skew.
const VALIDITY_MAX: Duration = Duration::from_secs(limits::NOT_AFTER_MAX - 600);
