//! Mapping of a call to an API to a NATS subject.

use std::borrow::Cow;

use cmtp_codec::{Fqmn, Layer, check_subject};
use cmtp_policy::Readings;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{BusAuth, FieldIndex, Status, binding, remedies};
use hyper::header::HeaderMap;
use parking_lot::Mutex;

use crate::config::{ApiSettings, NatsRoute};
use crate::service::plan::{Handling, Head};
use crate::upstream::api::{Api, SkippedValues};
use crate::upstream::fields::{bad, literal};
use crate::upstream::nats::plain::responders::Responders;

/// An API whose service is on NATS.
pub(super) struct NatsApi {
    pub(super) api: Api,
    prefix: String,
    pub(super) responders: Mutex<Responders>,
}

/// A request in NATS terms, and the targets that it needs.
pub(super) struct Mapped {
    pub(super) subject: String,
    pub(super) handling: Handling,
    pub(super) readings: Readings,
}

impl NatsApi {
    pub(super) fn new(settings: &ApiSettings, prefix: &str, skipped: &SkippedValues) -> Self {
        Self {
            api: Api::new(settings, skipped),
            prefix: prefix.to_owned(),
            responders: Mutex::default(),
        }
    }

    /// Maps a request, or rejects it if any part can't be passed on.
    pub(super) fn map(
        &self,
        &Head { target, origin, length }: &Head<'_>,
        headers: &HeaderMap,
    ) -> Result<Mapped, Refusal> {
        let ApiSettings { name, reads, .. } = &self.api.settings;
        let path = path_of(target, origin)?;
        let checked = self.api.check(target, origin, &path, headers)?;
        // [NAT-31] A node MUST reject a query, and a state version.
        if literal(origin, binding::HTTP_QUERY)?.is_some() {
            return Err(bad("this API is on NATS and takes no query; send the values in the body"));
        }
        if origin.number(FieldIndex::IF_STATE_VERSION).is_some_and(|version| version != 0) {
            return Err(bad("this API has no state-version; use if-match"));
        }
        let subject = format!("{}{}", self.prefix, path.trim_end_matches('/').replace('/', "."));
        // Only its length can be invalid.
        check_subject(&subject).map_err(|error| {
            Refusal::new(Status::TARGET_TOO_LONG, error.to_string()).without_effect()
        })?;
        let method = method_of(target, origin, checked.path.is_listed_read(reads))?;
        self.api.check_length(length)?;
        let handling = Handling {
            // [NAT-34]
            dispatch: Some((format!("{} {method} {path}", name.below()), BusAuth::PLAIN)),
            nats_subject: Some(subject.clone()),
            ..self.api.handling(target.is_write(), method == "GET")
        };
        Ok(Mapped { subject, handling, readings: self.api.readings(target, origin, &checked)? })
    }
}

/// [NAT-31] Returns the request's path, if each of its segments is one token of a subject. A caller could
/// otherwise pass a `forbid` for `a:b` with `a.b`.
fn path_of(target: &Fqmn, origin: &Layer) -> Result<String, Refusal> {
    let segments: Vec<Cow<'_, str>> = match literal(origin, binding::HTTP_PATH)? {
        Some("/") => Vec::new(),
        Some(path) => {
            let rest = path.strip_prefix('/').ok_or_else(|| bad("http-path must begin with /"))?;
            rest.split('/').map(Cow::from).collect()
        }
        None => target.elements().skip(2).map(|it| it.decoded()).collect(),
    };
    match segments.iter().find(|it| !NatsRoute::is_token(it)) {
        None => Ok(format!("/{}", segments.join("/"))),
        Some(empty) if empty.is_empty() => {
            Err(bad("this API is on NATS, so a path cannot have // or end with /"))
        }
        Some(segment) => Err(bad(format!(
            "{segment:?} cannot be a token of a NATS subject; use letters, digits, - and _, and separate tokens \
             with / in a path or : in a target"
        ))),
    }
}

/// [NAT-32] Returns the method, if it fits the target's form. NATS has no methods, so only the route can say
/// that a subject is a read.
fn method_of<'a>(
    target: &Fqmn,
    origin: &'a Layer,
    is_listed_read: bool,
) -> Result<&'a str, Refusal> {
    let is_write = target.is_write();
    let default = if is_write { "POST" } else { "GET" };
    let method = literal(origin, binding::HTTP_METHOD)?.unwrap_or(default);
    let reject =
        |detail: String| Refusal::new(Status::WRITE_FORM_REQUIRED, detail).without_effect();
    if method != "POST" && method != default {
        let detail =
            format!("this API is on NATS and accepts only POST, or GET for a read, not {method:?}");
        return Err(reject(detail).with_remedy(remedies::FIX_REQUEST));
    }
    if !is_write && !is_listed_read {
        return Err(reject(format!(
            "this subject is a write, because the route does not list it under `reads`; send a POST, or call {}",
            target.target().replacen("0xS:", "0xSW:", 1)
        )));
    }
    Ok(method)
}
