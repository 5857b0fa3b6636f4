//! [NAT-3] [NAT-33] The headers between a caller and a plain service.

use std::borrow::Cow;

use cmtp_client_core::in_process::ErrorLog;
use cmtp_codec::http::{Headers, HeadersTooLarge, Secrets, header_name};
use cmtp_codec::{Field, Layer};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::binding;
use hyper::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue};

use crate::config::{RouteConfig, api_of};
use crate::service::is_for_service;
use crate::upstream::fields::bad;
use crate::upstream::headers::{HeaderFilter, replaced_field};

/// The headers that one route passes: those of the same kind of HTTP route, with the differences of NATS.
pub(super) struct NatsHeaders {
    pub(super) filter: HeaderFilter,
    /// The route's `headers`, as the service spells them.
    listed: Vec<String>,
    /// Those of a target route. They pass even if HTTP reserves their names, and so do not go through `filter`.
    verbatim: Vec<HeaderName>,
    passes_all_secrets: bool,
    route: String,
    warnings: ErrorLog,
}

impl NatsHeaders {
    pub(super) fn new(route: &RouteConfig) -> Self {
        let api = api_of(route);
        let mut names = route.lower_case_headers();
        names.sort();
        names.dedup();
        let (filter, verbatim) = match api {
            Some(api) => (HeaderFilter::of_api(api, names, false), Vec::new()),
            None => (HeaderFilter::Target { listed: Vec::new() }, names),
        };
        Self {
            filter,
            listed: route.headers.clone(),
            verbatim: verbatim.into_iter().flat_map(HeaderName::try_from).collect(),
            passes_all_secrets: api.is_some_and(|api| api.checks_credentials),
            route: route.target.to_string(),
            warnings: ErrorLog::new(|line| tracing::warn!("{line}")),
        }
    }

    /// Converts a request's fields and secrets to headers.
    pub(super) fn request(&self, origin: &Layer, secrets: &Secrets) -> Result<HeaderMap, Refusal> {
        self.warn_of_stored_secret(origin);
        let mut headers = self.filter.request(origin, secrets)?;
        // No route vouches for the caller's value.
        headers.remove(HOST);
        for name in &self.verbatim {
            headers.remove(name);
            let sent =
                origin.fields().map(|it| (it.name.as_str(), &it.value)).chain(secrets.iter());
            for (_, value) in sent.filter(|(other, _)| name == other) {
                headers.append(
                    name,
                    HeaderValue::from_bytes(value).map_err(|_control| not_text(name))?,
                );
            }
        }
        Ok(headers)
    }

    /// Removes the headers that pass only if the route lists them, and returns the field that names them.
    ///
    /// Every subscriber and every stream would get a secret. Some versions of nats-py discard all headers,
    /// including the caller's, if one value is not ASCII.
    pub(super) fn remove_unlisted(
        &self,
        headers: &mut HeaderMap,
    ) -> Result<Option<Field>, Refusal> {
        let needs_listing = |(name, value): &(&HeaderName, &HeaderValue)| {
            !self.passes_all_secrets && self.filter.is_secret(name.as_str())
                || !value.as_bytes().is_ascii()
        };
        let names = headers.iter().filter(needs_listing).map(|(name, _)| name);
        let unlisted = Vec::from_iter(names.filter(|it| self.spelling(it).is_none()).cloned());
        for name in &unlisted {
            headers.remove(name);
        }
        replaced_field(unlisted.iter().map(HeaderName::as_str))
    }

    /// Spells the names of a request's headers, which are case-sensitive on NATS.
    pub(super) fn to_nats(&self, headers: &HeaderMap) -> Result<async_nats::HeaderMap, Refusal> {
        let mut spelled = async_nats::HeaderMap::new();
        for (name, value) in headers {
            let usual = if name == CONTENT_TYPE { "Content-Type" } else { name.as_str() };
            let text = str::from_utf8(value.as_bytes()).map_err(|_binary| not_text(name))?;
            spelled.append(self.spelling(name).unwrap_or(usual), text);
        }
        Ok(spelled)
    }

    /// Returns the headers that the service has set in its reply to a request with `sent`, in lower case.
    ///
    /// [NAT-36] `Msg.respond` of nats-py copies all headers of the request, including the node's. A caller could
    /// thus write the signed response, and a withheld header would be stored.
    pub(super) fn of_service(
        &self,
        received: &async_nats::HeaderMap,
        sent: &HeaderMap,
    ) -> HeaderMap {
        let is_copy = received.get(cmtp_spec::headers::MESSAGE_ID).is_some();
        let is_foreign = |name: &HeaderName, value: &str| {
            let is_same =
                |it: &HeaderValue| String::from_utf8_lossy(it.as_bytes()).trim() == value.trim();
            is_copy && sent.get_all(name).iter().any(is_same)
                || [binding::SERVICE_ERROR_CODE, binding::SERVICE_ERROR_TEXT]
                    .contains(&name.as_str())
        };
        let mut headers = HeaderMap::new();
        for (name, values) in received.iter() {
            let Ok(name) = HeaderName::try_from(AsRef::<str>::as_ref(name)) else { continue };
            let values = values.iter().map(|it| it.as_str());
            let own = values.filter(|it| self.verbatim.contains(&name) || !is_foreign(&name, it));
            for value in own.map(str::as_bytes).flat_map(HeaderValue::from_bytes) {
                // A full map has far more headers than a layer can hold.
                let _full = headers.try_append(&name, value);
            }
        }
        headers
    }

    /// Converts the headers of the reply to `origin`.
    pub(super) fn reply(
        &self,
        headers: &HeaderMap,
        origin: &Layer,
    ) -> Result<Headers, HeadersTooLarge> {
        let hides_secrets = self.filter.hides_secrets(origin);
        let mut others = Cow::Borrowed(headers);
        for name in self.verbatim.iter().filter(|it| headers.contains_key(*it)) {
            others.to_mut().remove(name);
        }
        let mut passed = self.filter.response(&others, hides_secrets)?;
        for (name, value) in headers.iter().filter(|(name, _)| self.verbatim.contains(name)) {
            if hides_secrets && self.filter.is_secret(name.as_str()) {
                passed.push_secret(name.as_str(), value.as_bytes())?;
            } else {
                let field = Field::new(name.as_str(), value.as_bytes().to_vec());
                passed.fields.extend(field.ok().filter(is_for_service));
            }
        }
        Ok(passed)
    }

    /// [HTP-52] Returns whether the reply to `origin` may have a listed secret header as a field.
    pub(super) fn has_secret_fields(&self, origin: &Layer) -> bool {
        !self.filter.hides_secrets(origin)
            && self.verbatim.iter().any(|it| self.filter.is_secret(it.as_str()))
    }

    fn warn_of_stored_secret(&self, origin: &Layer) {
        if let Some(name) =
            origin.fields().filter_map(header_name).find(|it| self.filter.is_secret(it))
        {
            self.warnings.log(|| {
                format!(
                    "a call to {} has the secret header {name} as a field, so the journal may store its value; \
                     use a route with `api`, and a current client",
                    self.route
                )
            });
        }
    }

    fn spelling(&self, name: &HeaderName) -> Option<&str> {
        self.listed.iter().map(String::as_str).find(|it| it.eq_ignore_ascii_case(name.as_str()))
    }
}

fn not_text(name: &HeaderName) -> Refusal {
    bad(format!("field {name}: a value for this service must be one line of text"))
}
