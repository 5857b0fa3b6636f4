//! Plain services, which receive a body and reply with a body.

mod api;
mod caller;
mod headers;
mod responders;

use std::sync::Arc;

use async_nats::Message;
use bytes::Bytes;
use cmtp_codec::Field;
use cmtp_codec::http::Headers;
use cmtp_spec::{BusAuth, Status, binding};
use cmtp_view::StatusText;
use hyper::header::HeaderMap;

pub(super) use self::caller::CallerSigner;
use crate::config::{ApiSettings, Destination, RouteConfig, api_of};
use crate::refusal::{Refusal, headers_too_large, shortened};
use crate::service::adapter::subject_of;
use crate::service::fields::{check_not_expected, reject_url_fields};
use crate::service::plan::{
    CheckedHead, Context, Extras, Handling, Head, Needs, Outcome, Plan, Planner, Request, Running,
    Work,
};
use crate::service::{Call, Reply};
use crate::telemetry::ClientSpan;
use crate::upstream::api::{SkippedValues, client_address};
use crate::upstream::caller::CallerHeaders;
use crate::upstream::fields::bad;
use crate::upstream::headers::is_own;
use crate::upstream::nats::plain::api::NatsApi;
use crate::upstream::nats::plain::headers::NatsHeaders;
use crate::upstream::nats::{Bus, ERROR_CODE, ERROR_TEXT, RequestFailure};
use crate::upstream::service_error::{ErrorResponse, ServiceError};
use crate::upstream::trace::name_span;

/// The handler of a route to a plain service.
pub(crate) struct Plain {
    bus: Bus,
    /// The subject that a target route names, or the prefix of an API's subjects.
    subject: Option<String>,
    /// Set for an API route.
    api: Option<NatsApi>,
    headers: NatsHeaders,
    /// Whether the node signs the caller headers.
    signs: bool,
    refusals_have_no_effect: bool,
    body_max: u64,
}

/// A caller's request, checked but not yet published.
struct NatsRequest<'a> {
    service: &'a Plain,
    subject: String,
    headers: HeaderMap,
    payload: Bytes,
    /// The field that names the caller's headers that the service does not get.
    replaced: Option<Field>,
    door_user: Option<String>,
    is_of_listener: bool,
}

impl Plain {
    pub(crate) fn new(
        bus: Bus,
        route: &RouteConfig,
        body_max: u64,
        skipped: &SkippedValues,
    ) -> Self {
        Self {
            bus,
            subject: route.subject().map(str::to_owned),
            api: api_of(route)
                .zip(route.subject())
                .map(|(settings, prefix)| NatsApi::new(settings, prefix, skipped)),
            headers: NatsHeaders::new(route),
            signs: route.signs,
            refusals_have_no_effect: matches!(route.service(), Destination::PlainNats(it) if it.refusals_have_no_effect),
            body_max,
        }
    }

    /// Returns the route's API if its service is missing.
    pub(crate) fn failing_api(&self) -> Option<&ApiSettings> {
        self.api.as_ref().filter(|it| it.responders.lock().are_missing()).map(|it| &it.api.settings)
    }

    /// Takes over what is known about the responders, if `old` is the same API before a reload.
    pub(crate) fn inherit(&self, old: &Self) {
        if let (Some(new), Some(before)) = (&self.api, &old.api)
            && new.api.settings.name == before.api.settings.name
            && self.subject == old.subject
        {
            let known = before.responders.lock().clone();
            *new.responders.lock() = known;
        }
    }
}

impl Planner for Arc<Plain> {
    fn plan(&self, request: &Request<'_>) -> Result<Plan<'_>, Refusal> {
        let Call { target, origin, .. } = *request.call;
        check_not_expected(target, origin)?;
        let payload = payload_of(request.call)?;
        let mut headers = self.headers.request(origin, request.secrets)?;
        let mut needs = Needs::default();
        let (subject, handling) = match &self.api {
            Some(nats) => {
                let mapped =
                    nats.map(&Head { target, origin, length: payload.len() as u64 }, &headers)?;
                nats.api.add_headers(&mut headers, request, client_address(request)?)?;
                needs.readings = Some(mapped.readings);
                (mapped.subject, mapped.handling)
            }
            None => {
                reject_url_fields(origin)?;
                let subject = subject_of(self.subject.as_deref(), target)?;
                let dispatch = Some((subject.clone(), BusAuth::PLAIN));
                let has_secret_fields = self.headers.has_secret_fields(origin);
                (subject, Handling { dispatch, has_secret_fields, ..Handling::default() })
            }
        };
        let work = NatsRequest {
            service: self,
            subject,
            replaced: self.headers.remove_unlisted(&mut headers)?,
            headers,
            payload,
            door_user: request.door_user.map(str::to_owned),
            is_of_listener: request.is_in_node,
        };
        Ok(Plan { needs, ..Plan::new(work, handling) })
    }

    fn check_head(&self, head: &Head<'_>) -> Result<CheckedHead, Refusal> {
        let Some(nats) = &self.api else { return Ok(CheckedHead::default()) };
        let readings = nats.map(head, &self.headers.filter.head(head.origin)?)?.readings;
        Ok(CheckedHead { readings: Some(readings), upload_max: nats.api.settings.upload_max })
    }
}

impl Work for NatsRequest<'_> {
    fn run<'a>(mut self: Box<Self>, Context { call, span, .. }: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a,
    {
        Box::pin(async move {
            let span = ClientSpan::start(span, "dispatch", call.origin, Some(call.time_left));
            // A target route passes the caller's value unchanged.
            if self.service.api.is_some() {
                name_span(&mut self.headers, "", &span);
            }
            let mut extras = Extras::default();
            let reply = self.publish(call).await.and_then(|it| self.convert(it, call, &mut extras));
            span.end(reply.as_ref().err());
            Ok(Outcome { reply, extras })
        })
    }
}

impl NatsRequest<'_> {
    /// Publishes the request, and waits for its reply.
    async fn publish(&self, call: &Call<'_>) -> Result<Message, Refusal> {
        let Self { service, subject, payload, .. } = self;
        let mut headers = service.headers.to_nats(&self.headers)?;
        let signer = service.bus.keys.signer();
        // [NAT-23] [NAT-24]
        CallerHeaders::new(signer.keys.public(), call).insert_into(
            &mut headers,
            subject,
            payload,
            self.door_user.as_deref(),
            service.signs.then_some(signer.as_ref()),
        );
        let result =
            service.bus.request(subject, headers, payload.clone(), call.target.is_write()).await;
        let has_no_responders = matches!(result, Err(RequestFailure::NoResponders));
        match &service.api {
            Some(nats) if result.is_ok() => nats.responders.lock().found(subject),
            Some(nats) if has_no_responders => nats.responders.lock().missed(subject),
            _ => {}
        }
        result.map_err(|failure| {
            let mut refusal = failure.refusal(call.target.is_write());
            if has_no_responders {
                // Name the subject, since a wrong one looks like a service that is down. The
                // dispatch layer reveals it anyway.
                refusal.detail += &format!("; its subject is {subject}");
            }
            refusal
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
        let received = message.headers.unwrap_or_default();
        // [NAT-4] A reply with the header `Nats-Service-Error-Code` is an error.
        let code = received.get(ERROR_CODE).map(|it| it.as_str());
        let text = received.get(ERROR_TEXT).map(|it| it.as_str()).unwrap_or_default();
        let code = code.or((service.api.is_some() && !text.is_empty()).then_some(""));
        let fits = message.payload.len() as u64 <= service.body_max;
        // [NAT-5] A reply above the node's body limit is 502.
        if !fits && code.is_none() {
            return Err(Refusal::bad_response(
                "the service's response exceeds this node's size limit",
            ));
        }
        let headers = service.headers.of_service(&received, &self.headers);
        let passed = service.headers.reply(&headers, call.origin);
        let mut passed = passed.map_err(|_header| headers_too_large())?;
        if let Some(NatsApi { api, .. }) = &service.api {
            if code.is_none() {
                api.add_values(Status::OK, &headers, Some(&message.payload), &mut passed);
            }
            passed.fields.extend(api.named_user(&headers, self.is_of_listener));
        }
        let Headers { mut fields, secrets, .. } = passed;
        fields.extend(self.replaced.clone());
        fields.extend((!secrets.is_empty()).then(|| secrets.field()));
        extras.secrets = secrets;
        let Some(code) = code else {
            return Reply { fields, body: Some(message.payload), ..Reply::empty(Status::OK) }
                .checked();
        };
        let error = self.record_error(code, text, &mut fields);
        let body = if fits {
            Ok(message.payload)
        } else {
            Err(format!("exceeds {} bytes", service.body_max))
        };
        let is_harmless = call.target.is_write() && service.refusals_have_no_effect;
        Err(error.with_response(ErrorResponse { headers: &headers, fields, body, is_harmless })?)
    }

    /// [NAT-4] Adds the code and the text of a micro error to `fields`, and returns its status.
    fn record_error(&self, code: &str, text: &str, fields: &mut Vec<Field>) -> ServiceError {
        let names = [binding::SERVICE_ERROR_CODE, binding::SERVICE_ERROR_TEXT];
        // A target route may list one of CMTP's own fields, which the node sets in a rejection.
        fields.retain(|field| !names.iter().any(|name| field.name.is(name)) && !is_own(field));
        let code_field = Field::new(binding::SERVICE_ERROR_CODE, shortened(code)).ok();
        let text_field = Field::new(binding::SERVICE_ERROR_TEXT, shortened(text)).ok();
        let stated = code.parse().ok().filter(|status| (400..600).contains(status)).map(Status);
        // Not 502, after which many HTTP clients repeat a write.
        let status = stated.unwrap_or(Status::INTERNAL_ERROR);
        if self.service.api.is_none() {
            fields.extend(text_field);
            return ServiceError { status, text: text.to_owned(), public_code: code_field };
        }
        // `detail` is public, so an API could not withhold a request that the text quotes.
        fields.extend(code_field.into_iter().chain(text_field));
        let text = match stated {
            Some(status) => StatusText::http(status).to_string(),
            None => "with an error whose code is not from 400 to 599".to_owned(),
        };
        ServiceError::new(status, text)
    }
}

fn payload_of(call: &Call<'_>) -> Result<Bytes, Refusal> {
    match (call.origin.data(), call.args()) {
        (Some(_), Some(_)) => Err(bad("this service takes a body or arguments, not both")),
        (Some(body), None) => Ok(body.clone()),
        (None, args) => Ok(Bytes::copy_from_slice(args.unwrap_or_default().as_bytes())),
    }
}
