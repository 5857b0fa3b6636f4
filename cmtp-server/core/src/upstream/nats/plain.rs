//! Plain services, which receive a body and reply with a body.

mod api;
mod caller;
mod error;
mod headers;
mod listing;
mod responders;
mod stream;

use std::time::Duration;

use async_nats::Message;
use bytes::Bytes;
use cmtp_codec::Field;
use cmtp_codec::http::{ApiName, Headers};
use cmtp_server_store::refusal::{CallEnd, Refusal, headers_too_large};
use cmtp_spec::{BusAuth, Status};
use hyper::header::{CONTENT_LENGTH, HeaderMap};
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) use self::caller::CallerSigner;
use self::caller::groups_header;
pub(super) use self::error::ReplyError;
use crate::config::{
    Config, Destination, NamedSubjects, NatsPrefix, RouteConfig, nats_prefixes, nats_subject,
};
use crate::service::adapter::subject_of;
use crate::service::fields::{check_not_expected, reject_url_fields};
use crate::service::plan::{
    Announced, CheckedHead, Context, Discovered, Extras, Handling, Head, Needs, Outcome, Plan,
    PlanRequest, Planner, Running, Work,
};
use crate::service::{Call, Reply, boxed, check_reply};
use crate::telemetry::ClientSpan;
use crate::upstream::api::{SkippedValues, client_address};
use crate::upstream::caller::CallerHeaders;
use crate::upstream::fields::bad;
use crate::upstream::meters::CallMeters;
use crate::upstream::nats::Bus;
use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::link::{Outgoing, StreamRequest, may_answer};
use crate::upstream::nats::plain::api::NatsApi;
use crate::upstream::nats::plain::headers::NatsHeaders;
use crate::upstream::nats::plain::responders::Responders;
use crate::upstream::nats::plain::stream::stated_length;
use crate::upstream::nats::requester::Requester;
use crate::upstream::service_error::ErrorResponse;
use crate::upstream::trace::name_span;

/// The handler of a route to a plain service.
pub struct Plain {
    /// One for each prefix of an API, in the same order. A target route has one.
    upstreams: Vec<Upstream>,
    /// The subject that a target route names.
    subject: Option<String>,
    /// Set for an API route.
    api: Option<NatsApi>,
    /// The subjects that belong to other routes.
    of_others: Vec<NamedSubjects>,
    headers: NatsHeaders,
    /// Whether the node signs the caller headers.
    signs: bool,
    /// [NAT-53] Whether the route lists `cmtp-groups`.
    passes_groups: bool,
    refusals_have_no_effect: bool,
    body_max: u64,
    timeout: Duration,
}

/// The service behind one prefix, or behind a target route. One that works must not hide one that fails.
struct Upstream {
    requester: Requester,
    /// Only an API tracks them.
    responders: Mutex<Responders>,
    /// Set for an API.
    meters: Option<CallMeters>,
}

/// A caller's request, checked but not yet published.
struct NatsRequest<'a> {
    service: &'a Plain,
    upstream: &'a Upstream,
    subject: String,
    headers: HeaderMap,
    payload: Bytes,
    /// The field that names the caller's headers that the service does not get.
    replaced: Option<Field>,
    door_user: Option<String>,
    is_of_listener: bool,
    is_stream: bool,
    /// Set while the request for a stream awaits its first reply.
    stream: Option<Box<StreamRequest>>,
    /// [NAT-50] The node's own headers that only some requests have. Their values are one line of ASCII.
    further: Vec<(&'static str, String)>,
}

impl Plain {
    /// `meters` returns the metrics for the labels `api` and `upstream`.
    pub fn new(
        bus: &Bus,
        route: &RouteConfig,
        config: &Config,
        skipped: &SkippedValues,
        meters: impl Fn(&str, &str) -> CallMeters,
    ) -> Self {
        let upstream = |prefix: Option<&str>| Upstream {
            requester: Requester::new(bus, route, prefix),
            responders: Mutex::default(),
            meters: route
                .api()
                .zip(prefix)
                .map(|(api, it)| meters(api.as_str(), &format!("nats:{it}"))),
        };
        let upstreams = match nats_prefixes(route) {
            [] => vec![upstream(None)],
            all => all.iter().map(|it| upstream(Some(it.subject.as_str()))).collect(),
        };
        let is_groups = |name: &String| name.eq_ignore_ascii_case(cmtp_spec::headers::GROUPS);
        Self {
            upstreams,
            subject: nats_subject(route).map(str::to_owned),
            api: NatsApi::of(route, skipped),
            of_others: config.subjects_of_others(route),
            headers: NatsHeaders::new(route),
            signs: route.signs,
            passes_groups: route.headers.iter().any(is_groups),
            refusals_have_no_effect: matches!(route.service(), Destination::PlainNats(it) if it.refusals_have_no_effect),
            body_max: config.body_max,
            timeout: route.timeout,
        }
    }

    pub const fn is_api(&self) -> bool {
        self.api.is_some()
    }

    /// Returns a warning for each prefix of an API whose service is missing.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let missing = self.prefixes().filter(|(.., it)| it.responders.lock().are_missing());
        missing.map(|(api, NatsPrefix { path, .. }, _)| {
            let at = if path.is_empty() { "" } else { " at " };
            format!("no upstream of the API {api} responds{at}{path}")
        })
    }

    /// Takes over what is known about the responders of each prefix that `old` had before a reload.
    pub fn inherit(&self, old: &Self) {
        for (api, prefix, new) in self.prefixes() {
            if let Some((.., before)) = old.prefixes().find(|it| it.0 == api && it.1 == prefix) {
                let known = before.responders.lock().clone();
                *new.responders.lock() = known;
            }
        }
    }

    fn prefixes(&self) -> impl Iterator<Item = (&ApiName, &NatsPrefix, &Upstream)> {
        self.api.iter().flat_map(move |nats| {
            let all = nats.prefixes.iter().zip(&self.upstreams);
            all.map(move |(prefix, upstream)| (&nats.api.settings.name, prefix, upstream))
        })
    }
}

impl Planner for Plain {
    fn plan(&self, request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        let Call { target, origin, .. } = *request.call;
        check_not_expected(target, origin)?;
        let payload = payload_of(request.call)?;
        let mut headers = self.headers.request(origin, request.secrets)?;
        let mut needs = Needs::default();
        let mut further = Vec::new();
        let mut is_stream = false;
        let (upstream, subject, handling) = match &self.api {
            Some(nats) => {
                let mapped =
                    nats.map(&Head { target, origin, length: payload.len() as u64 }, &headers)?;
                nats.api.add_headers(&mut headers, request, client_address(request)?)?;
                needs.readings = Some(mapped.readings);
                further = mapped.further;
                is_stream = mapped.is_stream;
                (&self.upstreams[mapped.prefix], mapped.subject, mapped.handling)
            }
            None => {
                reject_url_fields(origin)?;
                let subject = subject_of(self.subject.as_deref(), target)?;
                let dispatch = Some((subject.clone(), BusAuth::PLAIN));
                let has_secret_fields = self.headers.has_secret_fields(origin);
                let handling = Handling { dispatch, has_secret_fields, ..Handling::default() };
                (&self.upstreams[0], subject, handling)
            }
        };
        // [NAT-42] A caller could otherwise evade the other route's policies and withheld paths.
        if self.of_others.iter().any(|it| it.has(&subject)) {
            let detail = format!("the subject {subject} belongs to another route; call that route");
            return Err(Refusal::not_found(detail).without_effect());
        }
        if self.passes_groups {
            further.push((cmtp_spec::headers::GROUPS, groups_header(request.groups)));
        }
        let work = NatsRequest {
            service: self,
            upstream,
            subject,
            replaced: self.headers.remove_unlisted(&mut headers)?,
            headers,
            payload,
            door_user: request.door_user.map(str::to_owned),
            is_of_listener: request.is_in_node,
            is_stream,
            stream: None,
            further,
        };
        Ok(Plan { needs, ..Plan::new(work, handling) })
    }

    fn check_head(&self, head: &Head<'_>) -> Result<CheckedHead, Refusal> {
        let Some(nats) = &self.api else { return Ok(CheckedHead::default()) };
        let readings = nats.map(head, &self.headers.filter.head(head.origin)?)?.readings;
        Ok(CheckedHead { readings: Some(readings), upload_max: nats.api.settings.upload_max })
    }

    fn discover(&self, announced: &Announced) -> Vec<Discovered> {
        let mut found = Vec::new();
        let Some(api) = &self.api else { return found };
        for prefix in &api.prefixes {
            let own = announced.iter().filter_map(|(subject, about)| {
                let (pattern, is_write) = self.target_of(api, prefix, subject)?;
                Some(Discovered { pattern, is_write, about: about.clone() })
            });
            found.extend(own.take(cmtp_spec::limits::TARGETS_LISTED_MAX as usize));
        }
        found
    }
}

impl Work for NatsRequest<'_> {
    fn run<'a>(
        mut self: Box<Self>,
        Context { call, budget, span, via, .. }: Context<'a, '_>,
    ) -> Running<'a>
    where
        Self: 'a,
    {
        boxed(move || async move {
            let span = ClientSpan::start(span, "dispatch", call.origin, Some(call.time_left));
            // A target route passes the caller's value unchanged.
            if self.service.api.is_some() {
                name_span(&mut self.headers, "", &span);
            }
            if let Some(via) = via {
                self.further.push((cmtp_spec::headers::VIA, via.to_owned()));
                // The service could not make its inner calls.
                if !Box::pin(self.upstream.requester.bus.takes_inner_calls(call.time_left / 2))
                    .await
                {
                    let cause = "the node cannot take inner calls on NATS; its operator finds the cause in `cmtpd status`";
                    let refusal = CallEnd::Undelivered.refusal(cause, call.target.is_write());
                    span.end(Some(&refusal));
                    return Ok(Err(refusal).into());
                }
            }
            let mut extras = Extras::default();
            let metered = self.upstream.meters.as_ref().map(CallMeters::start);
            if self.is_stream {
                self.expect_stream(budget);
            }
            let published = self.publish(call).await;
            let has_reply = published.is_ok();
            let reply = match published {
                Ok(first) if self.is_stream => {
                    Box::pin(self.read_stream(first, call, budget, &mut extras)).await
                }
                published => published.and_then(|it| self.convert(it, call, &mut extras)),
            };
            if let Some(metered) = metered {
                let status = reply.as_ref().map_or_else(|it| it.status, |it| it.status);
                metered.end(has_reply.then_some(status.0));
            }
            span.end(reply.as_ref().err());
            Ok(Outcome { reply, extras })
        })
    }
}

impl NatsRequest<'_> {
    /// Publishes the request, and waits for its reply.
    async fn publish(&self, call: &Call<'_>) -> Result<Message, Refusal> {
        let Self { service, upstream, subject, .. } = self;
        let is_write = call.target.is_write();
        let deadline = Instant::now() + call.time_left;
        let mut result = upstream.requester.request(self.outgoing(call)?, deadline).await;
        // [NAT-27] A read is sent once more. If NATS is down, the loss remains the cause.
        if !is_write && matches!(result, Err(RequestFailure::ConnectionLost)) {
            let time_left = deadline.saturating_duration_since(Instant::now());
            let request = self.outgoing(&Call { time_left, ..*call })?;
            match Box::pin(upstream.requester.request(request, deadline)).await {
                Err(RequestFailure::Down | RequestFailure::Stalled) => {}
                second => result = second,
            }
        }
        match (&service.api, &result) {
            (Some(_), Ok(_)) => upstream.responders.lock().found(subject),
            (Some(_), Err(RequestFailure::NoResponders)) => {
                upstream.responders.lock().missed(subject)
            }
            _ => {}
        }
        result.map_err(|failure| failure.refusal(subject, is_write))
    }

    /// Returns the request with the headers that name the caller.
    fn outgoing(&self, call: &Call<'_>) -> Result<Outgoing<'_>, Refusal> {
        let Self { service, subject, payload, .. } = self;
        let mut headers = service.headers.to_nats(&self.headers)?;
        for (name, value) in &self.further {
            headers.insert(*name, value.as_str());
        }
        let signer = self.upstream.requester.bus.keys.signer();
        // [NAT-23] [NAT-24]
        CallerHeaders::new(signer.keys.public(), call).insert_into(
            &mut headers,
            subject,
            payload,
            self.door_user.as_deref(),
            service.signs.then_some(signer.as_ref()),
        );
        Ok(Outgoing {
            subject,
            headers,
            payload: payload.clone(),
            is_write: call.target.is_write(),
            stream: self.stream.as_deref(),
        })
    }

    /// Converts the service's reply, which may be its own error.
    fn convert(
        &self,
        message: Message,
        call: &Call<'_>,
        extras: &mut Extras,
    ) -> Result<Reply, Refusal> {
        let service = self.service;
        let error = ReplyError::of(&message);
        let received = message.headers.unwrap_or_default();
        let fits = message.payload.len() as u64 <= service.body_max;
        let headers = service.headers.of_service(&received, &self.headers);
        let Some(error) = error else {
            let length = message.payload.len() as u64;
            // [NAT-5] A reply above the node's body limit is 502.
            if !fits {
                return Err(too_large());
            }
            // [NAT-61] An empty reply may state the length of what it describes, as after `HEAD`.
            let is_short = stated_length(&headers).is_some_and(|stated| length < stated);
            if length > 0 && (is_short || message.reply.is_some_and(|it| may_answer(&it))) {
                return Err(Refusal::bad_response(
                    "the service's reply is shorter than its Content-Length, or asks for flow control; \
                     if it has several messages, the operator must list the path under `streams`",
                ));
            }
            return self.success(&headers, Some(message.payload), call, extras);
        };
        let mut fields = self.fields(self.passed(&headers, call)?, &headers, extras);
        let is_write = call.target.is_write();
        // [NAT-4] The server sets status lines too, so the operator's guarantee does not cover them.
        let is_harmless = service.refusals_have_no_effect && !error.has_status_line;
        let error = error.record(service.api.is_some(), &mut fields);
        let body = if fits {
            Ok(message.payload)
        } else {
            Err(format!("exceeds {} bytes", service.body_max))
        };
        Err(error.with_response(ErrorResponse {
            headers: &headers,
            fields,
            body,
            is_write,
            is_harmless,
        })?)
    }

    /// Returns the reply that has the service's `headers`. A stream has no `body`.
    fn success(
        &self,
        headers: &HeaderMap,
        body: Option<Bytes>,
        call: &Call<'_>,
        extras: &mut Extras,
    ) -> Result<Reply, Refusal> {
        let mut passed = self.passed(headers, call)?;
        if let Some(NatsApi { api, .. }) = &self.service.api {
            api.add_values(Status::OK, headers, body.as_deref(), &mut passed);
        }
        if body.is_none()
            && let Some(length) = stated_length(headers)
        {
            let pushed = passed.push(CONTENT_LENGTH.as_str(), length.to_string().as_bytes());
            pushed.map_err(|_header| headers_too_large())?;
        }
        let fields = self.fields(passed, headers, extras);
        check_reply(Reply { fields, body, ..Reply::empty(Status::OK) })
    }

    fn passed(&self, headers: &HeaderMap, call: &Call<'_>) -> Result<Headers, Refusal> {
        self.service.headers.reply(headers, call.origin).map_err(|_header| headers_too_large())
    }

    /// Returns the fields of a reply, and moves its secrets to `extras`.
    fn fields(&self, passed: Headers, headers: &HeaderMap, extras: &mut Extras) -> Vec<Field> {
        let Headers { mut fields, secrets, .. } = passed;
        if let Some(NatsApi { api, .. }) = &self.service.api {
            fields.extend(api.named_user(headers, self.is_of_listener));
        }
        fields.extend(self.replaced.clone());
        fields.extend((!secrets.is_empty()).then(|| secrets.field()));
        extras.secrets = secrets;
        fields
    }
}

fn too_large() -> Refusal {
    Refusal::bad_response("the service's response exceeds this node's size limit")
}

fn payload_of(call: &Call<'_>) -> Result<Bytes, Refusal> {
    match (call.origin.data(), call.args()) {
        (Some(_), Some(_)) => Err(bad("this service takes a body or arguments, not both")),
        (Some(body), None) => Ok(body.clone()),
        (None, args) => Ok(Bytes::copy_from_slice(args.unwrap_or_default().as_bytes())),
    }
}
