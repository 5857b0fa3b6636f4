//! Plain services, which receive a body and reply with a body.

mod caller;

use async_nats::Message;
use async_nats::header::{HeaderMap, HeaderName, HeaderValue};
use bytes::Bytes;
use cmtp_codec::Field;
use cmtp_spec::{BusAuth, Status};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::config::{RouteConfig, is_passable};
use crate::refusal::Refusal;
use crate::service::{Call, Reply, Service, is_for_service};
use crate::upstream::caller::CallerHeaders;
use crate::upstream::nats::{Bus, ERROR_CODE, ERROR_TEXT, RequestFailure};

/// The handler of a route to a plain service.
pub(crate) struct Plain {
    bus: Bus,
    headers: Vec<String>,
    /// Whether the node signs the caller headers.
    signs: bool,
    body_max: u64,
}

impl Plain {
    pub(crate) fn new(bus: Bus, route: &RouteConfig, body_max: u64) -> Self {
        Self { bus, headers: route.headers.clone(), signs: route.signs, body_max }
    }

    async fn request(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let payload = match (call.origin.data(), call.args()) {
            (Some(_), Some(_)) => {
                let detail = "this service takes a body or arguments, not both";
                return Err(Refusal::bad_request(detail).without_effect());
            }
            (Some(body), None) => body.clone(),
            (None, Some(args)) => Bytes::copy_from_slice(args.as_bytes()),
            (None, None) => Bytes::new(),
        };
        let mut headers = self.forwarded_headers(call)?;
        self.add_caller_headers(call, &payload, &mut headers);
        match self.bus.request(call.subject, headers, payload).await {
            Ok(message) => self.convert_reply(message),
            Err(failure) => {
                let has_no_responders = matches!(failure, RequestFailure::NoResponders);
                let mut refusal = failure.refusal(call.target.is_write());
                if has_no_responders {
                    // Name the subject, since a wrong one looks like a service that is down. The
                    // dispatch layer reveals it anyway.
                    refusal.detail += &format!("; its subject is {}", call.subject);
                }
                Err(refusal)
            }
        }
    }

    /// [NAT-3] Converts the fields on the route's allowlist to headers.
    fn forwarded_headers(&self, call: &Call<'_>) -> Result<HeaderMap, Refusal> {
        let mut headers = HeaderMap::new();
        for field in call.origin.fields() {
            let name = field.name.as_str();
            if !self.headers.iter().any(|allowed| allowed == name) || !is_passable(name) {
                continue;
            }
            // A value with CR, LF or NUL must not pass. In a request, it causes a 400.
            let bad = || {
                let detail =
                    format!("field {name}: a value for this service must be one line of text");
                Refusal::bad_request(detail).without_effect()
            };
            let value = header_text(&field.value).ok_or_else(bad)?;
            headers.append(name, value);
        }
        Ok(headers)
    }

    /// [NAT-23] Adds the headers that identify the caller and the target.
    fn add_caller_headers(&self, call: &Call<'_>, payload: &[u8], headers: &mut HeaderMap) {
        let keys = self.bus.keys.current_keys();
        let caller_headers = CallerHeaders::new(keys.public(), call);
        caller_headers.insert_into(
            headers,
            call.subject,
            payload,
            None,
            self.signs.then_some(keys.as_ref()),
        );
    }

    fn convert_reply(&self, message: Message) -> Result<Reply, Refusal> {
        let headers = message.headers.unwrap_or_default();
        // [NAT-4] A reply with the header `Nats-Service-Error-Code` is an error.
        if let Some(code) = headers.get(ERROR_CODE) {
            let status = code.as_str().parse().ok().filter(|status| (400..600).contains(status));
            let status = status.map_or(Status::BAD_SERVICE_ANSWER, Status);
            let detail = headers.get(ERROR_TEXT).map(HeaderValue::as_str).unwrap_or_default();
            return Err(Refusal::new(status, detail));
        }
        // [NAT-5] A reply above the node's body limit is 502.
        if message.payload.len() as u64 > self.body_max {
            let detail = "the service's response exceeds this node's size limit";
            return Err(Refusal::bad_response(detail));
        }
        let fields = headers.iter().flat_map(|(name, values)| {
            values.iter().filter_map(move |value| self.field(name, value))
        });
        Ok(Reply {
            fields: fields.collect(),
            body: Some(message.payload),
            ..Reply::empty(Status::OK)
        })
    }

    /// [NAT-3] Converts a reply header on the same allowlist to a field. Drops headers that must
    /// not pass, and fields that a service may not set.
    fn field(&self, name: &HeaderName, value: &HeaderValue) -> Option<Field> {
        let name = AsRef::<str>::as_ref(name).to_ascii_lowercase();
        let allowed = self.headers.contains(&name) && is_passable(&name);
        let value = header_text(value.as_str().as_bytes())?;
        let field = allowed.then(|| Field::new(&name, value.to_owned()).ok())??;
        is_for_service(&field).then_some(field)
    }
}

impl Service for Plain {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        self.request(call).boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::PLAIN
    }
}

/// Returns the value as a string if it is valid in a NATS header: a single line of text.
fn header_text(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(value).ok().filter(|text| !text.contains(['\r', '\n', '\0']))
}
