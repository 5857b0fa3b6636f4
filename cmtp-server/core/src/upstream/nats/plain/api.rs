//! Mapping of a call to an API to a NATS subject.

use std::borrow::Cow;

use cmtp_codec::{Fqmn, Layer, check_subject};
use cmtp_policy::Readings;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{BusAuth, FieldIndex, Status, binding, headers, remedies};
use hyper::header::HeaderMap;

use crate::config::{
    ApiSettings, Destination, NatsPrefix, NatsRoute, RouteConfig, api_of, nats_prefixes,
};
use crate::service::plan::{Handling, Head};
use crate::upstream::api::{Api, SkippedValues};
use crate::upstream::fields::{bad, literal, query};

/// An API whose service is on NATS.
pub(super) struct NatsApi {
    pub(super) api: Api,
    pub(super) prefixes: Vec<NatsPrefix>,
    methods: Option<Vec<String>>,
    /// The text of the pattern for the targets below the API's root.
    below: String,
}

/// A request in NATS terms, and the targets that it needs.
pub(super) struct Mapped {
    /// The index of the subject's prefix.
    pub(super) prefix: usize,
    pub(super) subject: String,
    /// [NAT-50] The headers with the method and the query.
    pub(super) further: Vec<(&'static str, String)>,
    pub(super) handling: Handling,
    pub(super) readings: Readings,
    /// [NAT-62] Whether the path is under `streams`.
    pub(super) is_stream: bool,
}

impl NatsApi {
    /// Returns `None` for a target route.
    pub(super) fn of(route: &RouteConfig, skipped: &SkippedValues) -> Option<Self> {
        let Destination::PlainNats(nats) = route.service() else { return None };
        let api = api_of(route)?;
        Some(Self {
            api: Api::new(api, skipped),
            below: api.name.below().to_string(),
            prefixes: nats_prefixes(route).to_vec(),
            methods: nats.methods.clone(),
        })
    }

    /// Maps a request, or rejects it if any part can't be passed on.
    pub(super) fn map(
        &self,
        &Head { target, origin, length }: &Head<'_>,
        sent: &HeaderMap,
    ) -> Result<Mapped, Refusal> {
        let ApiSettings { name, reads, streams, .. } = &self.api.settings;
        let path = path_of(target, origin)?;
        let checked = self.api.check(target, origin, &path, sent)?;
        let query = query(origin)?.filter(|it| !it.is_empty());
        // [NAT-31] A node MUST reject a state version.
        if origin.number(FieldIndex::IF_STATE_VERSION).is_some_and(|version| version != 0) {
            return Err(bad("this API has no state-version; use if-match"));
        }
        let mut prefixes = self.prefixes.iter().enumerate();
        // [NAT-51] The error lists no paths, because the caller may have a permit for only some.
        let Some((prefix, subject)) =
            prefixes.find_map(|(at, it)| Some((at, it.subject_of(&path)?)))
        else {
            let detail = format!("the API {name} has no service at this path");
            return Err(Refusal::not_found(detail).without_effect());
        };
        // Only its length can be invalid.
        check_subject(&subject).map_err(|error| {
            Refusal::new(Status::TARGET_TOO_LONG, error.to_string()).without_effect()
        })?;
        let listed = self.methods.as_deref();
        let method = method_of(target, origin, listed, checked.path.is_listed_read(reads))?;
        self.api.check_length(length)?;
        let mut further = Vec::new();
        further.extend(listed.map(|_| (headers::METHOD, method.to_owned())));
        further.extend(query.map(|it| (headers::QUERY, it.to_owned())));
        let is_stream = !streams.is_empty() && checked.path.is_listed_read(streams);
        let handling = Handling {
            // [NAT-34]
            dispatch: Some((
                [self.below.as_str(), method, path.as_str()].join(" "),
                BusAuth::PLAIN,
            )),
            nats_subject: Some(subject.clone()),
            streams_writes: is_stream,
            reads_ahead: is_stream,
            ..self.api.handling(target.is_write(), method == "GET")
        };
        let readings = self.api.readings(target, origin, &checked)?;
        Ok(Mapped { prefix, subject, further, handling, readings, is_stream })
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
        None => Ok(["/", segments.join("/").as_str()].concat()),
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
    listed: Option<&[String]>,
    is_listed_read: bool,
) -> Result<&'a str, Refusal> {
    let is_write = target.is_write();
    let default = if is_write { "POST" } else { "GET" };
    let method = literal(origin, binding::HTTP_METHOD)?.unwrap_or(default);
    let reject = |detail: String| {
        let all =
            listed.map_or(vec!["GET", "POST"], |all| all.iter().map(String::as_str).collect());
        let allowed = Vec::from_iter(all.into_iter().filter(|it| *it != "GET" || is_listed_read));
        let refusal = Refusal::new(Status::WRITE_FORM_REQUIRED, detail).without_effect();
        Refusal { allow: Some(allowed.join(", ")), ..refusal }
    };
    let fits = method == "POST" || (method == "GET") != is_write;
    let wrong_method = match listed {
        // [NAT-52]
        Some(all) if !all.iter().any(|it| it == method) => {
            Some(format!("this API accepts only {}, not {method:?}", all.join(", ")))
        }
        Some(_) if !fits && is_write => Some("GET is a read; call the 0xS form".to_owned()),
        Some(_) if !fits => Some(format!("{method} is a write; call the 0xSW form")),
        None if method != "POST" && method != default => Some(format!(
            "this API is on NATS and accepts only POST, or GET for a read, not {method:?}; its route lists no `methods`"
        )),
        _ => None,
    };
    if let Some(detail) = wrong_method {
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
