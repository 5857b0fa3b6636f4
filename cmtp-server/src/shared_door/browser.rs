//! Headers for browsers and caches: CORS and `Cache-Control`.

use axum::extract::Request;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use cmtp_client::door::Problem;
use jiff::fmt::rfc2822::DateTimeParser;

use crate::clock;
use crate::config::WebOrigin;

/// The CORS headers that the response to one request needs.
#[derive(Debug)]
pub(super) enum Cors {
    /// The door has no origins, so the service's own headers pass.
    Off,
    SameOrigin,
    /// The value of `Access-Control-Allow-Origin`.
    Allowed(HeaderValue),
    Forbidden,
    /// The request is from another site's page, and the route leaves that to the service.
    LeftToApi,
}

impl Cors {
    pub(super) fn of(headers: &HeaderMap, is_https: bool, origins: &[WebOrigin]) -> Self {
        let scheme: &[u8] = if is_https { b"https://" } else { b"http://" };
        let is_same_origin = headers.get("sec-fetch-site").is_some_and(|it| it == "same-origin");
        let is_own = |origin: &&HeaderValue| {
            let hosts = origin.as_bytes().strip_prefix(scheme).zip(headers.get(header::HOST));
            // A page with `Referrer-Policy: no-referrer` hides its origin even from its own site.
            is_same_origin && *origin == "null"
                || hosts.is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host.as_bytes()))
        };
        let is_listed =
            |origin: &[u8]| origins.iter().any(|listed| listed.as_str().as_bytes() == origin);
        match headers.get(header::ORIGIN).filter(|origin| !is_own(origin)) {
            None if origins.is_empty() => Self::Off,
            None => Self::SameOrigin,
            Some(origin) if is_listed(origin.as_bytes()) => Self::Allowed(origin.clone()),
            Some(_) if is_listed(ANY.as_bytes()) => Self::Allowed(HeaderValue::from_static(ANY)),
            Some(_) => Self::Forbidden,
        }
    }

    pub(super) const fn is_cross_origin(&self) -> bool {
        !matches!(self, Self::Off | Self::SameOrigin)
    }

    /// Returns whether the request's origin passes without being listed.
    pub(super) fn allows_any_origin(&self) -> bool {
        matches!(self, Self::Allowed(origin) if origin == ANY) || matches!(self, Self::LeftToApi)
    }

    /// Rejects a request from a foreign page, and returns the response to a preflight.
    pub(super) fn check(&self, request: &Request) -> Result<Option<Response>, Problem> {
        match (self, preflight_method(request)) {
            (Self::Forbidden, _) => Err(Problem::new(StatusCode::FORBIDDEN, FOREIGN_PAGE)),
            (Self::Allowed(_), Some(method)) => {
                let mut headers = HeaderMap::new();
                headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, method.clone());
                headers.insert(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS.into());
                for names in request.headers().get_all(header::ACCESS_CONTROL_REQUEST_HEADERS) {
                    headers.append(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
                }
                Ok(Some((StatusCode::NO_CONTENT, headers).into_response()))
            }
            _ => Ok(None),
        }
    }

    /// Returns the treatment of a foreign page's request if the route leaves that to the service.
    ///
    /// A preflight has no credentials, so it reaches the service only as the anonymous user's.
    /// Otherwise the door permits a request without cookies, and the service decides on its response.
    pub(super) fn left_to_api(request: &Request, allows_anonymous: bool) -> Self {
        match preflight_method(request).is_some() && !allows_anonymous {
            true => Self::Allowed(HeaderValue::from_static(ANY)),
            false => Self::LeftToApi,
        }
    }

    /// Removes the CORS headers from a service's response, if the door sets its own.
    pub(super) fn remove_from(&self, headers: &mut HeaderMap) {
        if !matches!(self, Self::Off | Self::LeftToApi) {
            remove_all(headers, |name| name.starts_with("access-control-"));
        }
    }

    /// Adds the door's CORS headers.
    pub(super) fn add_to(self, headers: &mut HeaderMap) {
        if matches!(self, Self::Off | Self::LeftToApi) {
            return;
        }
        headers.append(header::VARY, HeaderValue::from_static("origin"));
        let Self::Allowed(origin) = self else { return };
        // `*` is no wildcard in a request with cookies.
        let names = headers.keys().map(HeaderName::as_str);
        let names = names.filter(|name| !name.starts_with("access-control-"));
        if let Ok(names) = HeaderValue::try_from(names.collect::<Vec<_>>().join(", ")) {
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, names);
        }
        if origin != ANY {
            headers
                .insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

/// Returns whether a browser says that another site has caused the request. It sends no `Origin` for
/// a script, an image or a link.
pub(super) fn is_cross_site(headers: &HeaderMap) -> bool {
    headers.get("sec-fetch-site").is_some_and(|it| it != "same-origin" && it != "none")
}

fn preflight_method(request: &Request) -> Option<&HeaderValue> {
    let method = request.headers().get(header::ACCESS_CONTROL_REQUEST_METHOD);
    method.filter(|_| request.method() == Method::OPTIONS)
}

/// Tells caches that the response depends on the door's credentials, which the service may never see.
pub(super) fn vary_by_user(headers: &mut HeaderMap) {
    let names = HeaderValue::from_static("authorization, proxy-authorization, x-api-key");
    headers.append(header::VARY, names);
}

/// Returns whether the service asks shared caches to store a response.
pub(super) fn is_for_shared_caches(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(header::CACHE_CONTROL).iter().filter_map(|it| it.to_str().ok());
    let directives: Vec<_> =
        lines.flat_map(|line| line.split(',')).map(|it| it.trim().to_ascii_lowercase()).collect();
    let has = |names: &[&str]| {
        directives.iter().any(|it| names.contains(&it.split('=').next().unwrap_or_default()))
    };
    let is_fresh = match directives.iter().find_map(|it| it.strip_prefix("max-age=")) {
        Some(seconds) => seconds.bytes().any(|digit| matches!(digit, b'1'..=b'9')),
        None => headers.get(header::EXPIRES).is_some_and(is_in_future),
    };
    let may_be_stale = (has(&["max-age"]) || headers.contains_key(header::EXPIRES))
        && has(&["stale-while-revalidate", "stale-if-error"]);
    let may_be_reused = has(&["public", "s-maxage"])
        || may_be_stale
        || is_fresh && !directives.iter().any(|it| it == "no-cache");
    let has_own_header = headers.keys().any(|name| is_for_cdn(name.as_str()));
    has_own_header || may_be_reused && !has(&["private", "no-store"])
}

/// An invalid date counts as a past one (RFC 9111, section 5.3).
fn is_in_future(date: &HeaderValue) -> bool {
    let time = DateTimeParser::new().parse_timestamp(date.as_bytes());
    time.is_ok_and(|it| i128::from(it.as_microsecond()) > i128::from(clock::now()))
}

/// Returns whether a header takes precedence over `Cache-Control` in a CDN or in nginx.
fn is_for_cdn(name: &str) -> bool {
    name.ends_with("-cache-control") || ["surrogate-control", "x-accel-expires"].contains(&name)
}

/// Keeps shared caches from storing a response, which they could give to a caller that no policy
/// permits. The service's rules for private caches stay.
pub(super) fn make_private(headers: &mut HeaderMap) {
    let lines = headers.get_all(header::CACHE_CONTROL).iter().filter_map(|it| it.to_str().ok());
    let is_for_all_caches = |directive: &&str| {
        let name = directive.split('=').next().unwrap_or_default().to_ascii_lowercase();
        !["", "public", "private", "s-maxage"].contains(&name.as_str())
    };
    let kept = lines.flat_map(|line| line.split(',')).map(str::trim).filter(is_for_all_caches);
    let kept: String = kept.flat_map(|directive| [", ", directive]).collect();
    let value = (!kept.is_empty()).then(|| HeaderValue::try_from(format!("private{kept}")).ok());
    remove_all(headers, is_for_cdn);
    headers.insert(
        header::CACHE_CONTROL,
        value.flatten().unwrap_or(HeaderValue::from_static("private")),
    );
}

fn remove_all(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let names: Vec<_> = headers.keys().filter(|name| is_unwanted(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

const ANY: &str = WebOrigin::ANY;
const PREFLIGHT_SECONDS: u32 = 600;
const FOREIGN_PAGE: &str = "pages of this origin may not call the API; the operator can allow them with --cors or https.cors, or with cors = true in the route";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_response_without_a_lifetime_is_not_for_shared_caches() {
        // [DOR-13]
        let past = "Fri, 01 Jan 1980 00:00:00 GMT";
        let future = "Fri, 01 Jan 2100 00:00:00 GMT";
        for (control, expires, expected) in [
            ("no-cache, max-age=0, must-revalidate", past, false),
            ("No-Cache, max-age=60", future, false),
            ("max-age=0", future, false),
            ("", "Tue, 01 Jan 1980 00:00:00 GMT", false),
            ("", "0", false),
            ("public, no-store", future, false),
            ("", future, true),
            ("max-age=60", past, true),
            ("public, max-age=0", past, true),
            ("max-age=0, s-maxage=60", past, true),
            ("max-age=0, stale-while-revalidate=60", past, true),
        ] {
            let lines = [(header::CACHE_CONTROL, control), (header::EXPIRES, expires)];
            let headers = lines.map(|(name, value)| (name, HeaderValue::from_static(value)));
            assert_eq!(
                is_for_shared_caches(&HeaderMap::from_iter(headers)),
                expected,
                "{control}; {expires}"
            );
        }
        let only_stale = [(header::CACHE_CONTROL, HeaderValue::from_static("stale-if-error=60"))];
        assert!(!is_for_shared_caches(&HeaderMap::from_iter(only_stale)));
    }

    #[test]
    fn only_private_caches_may_store_a_response() {
        let mut headers = HeaderMap::new();
        headers.insert("cache-control", "Public, max-age=60, s-maxage=600".parse().unwrap());
        headers.insert("cdn-cache-control", "max-age=600".parse().unwrap());
        make_private(&mut headers);
        assert_eq!(headers.len(), 1);
        assert_eq!(headers["cache-control"], "private, max-age=60");
    }
}
