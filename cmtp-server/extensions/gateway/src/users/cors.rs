//! Requests from the pages of other origins (CORS).

use axum::extract::Request;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use cmtp_client_core::in_process::ErrorWord;
use cmtp_client_door::{Problem, is_same_origin, is_websocket};
use cmtp_server_core::config::{ANY_ORIGIN, WebOrigin, origin_text};

use crate::users::headers::remove_all;

/// The CORS headers that the response to one request needs.
#[derive(Debug)]
pub(crate) enum Cors {
    /// The door has no origins, so the service's own headers pass.
    Off,
    SameOrigin,
    /// The value of `Access-Control-Allow-Origin`.
    Allowed(HeaderValue),
    Forbidden,
    /// The request is from another site's page, and the route leaves that to the service.
    LeftToApi,
    /// The API checks its own credentials, and so all origins too.
    Unchecked,
}

impl Cors {
    pub(crate) fn of(headers: &HeaderMap, is_https: bool, origins: &[WebOrigin]) -> Self {
        let is_same_site = headers.get("sec-fetch-site").is_some_and(|it| it == "same-origin");
        let is_own = |origin: &&HeaderValue| {
            let scheme = if is_https { "https" } else { "http" };
            let own = |host| format!("{scheme}://{}", text_of(host));
            // A page with `Referrer-Policy: no-referrer` hides its origin even from its own site.
            is_same_site && *origin == "null"
                // [DOR-29] Origins MUST compare by scheme, host and effective port.
                || headers.get(header::HOST).is_some_and(|host| is_same_origin(text_of(origin), &own(host)))
        };
        let is_listed =
            |origin| origins.iter().any(|listed| is_same_origin(origin_text(listed), origin));
        match headers.get(header::ORIGIN).filter(|origin| !is_own(origin)) {
            None if origins.is_empty() => Self::Off,
            None => Self::SameOrigin,
            Some(origin) if is_listed(text_of(origin)) => Self::Allowed(origin.clone()),
            Some(_) if origins.iter().any(|it| origin_text(it) == ANY_ORIGIN) => {
                Self::Allowed(HeaderValue::from_static(ANY_ORIGIN))
            }
            Some(_) => Self::Forbidden,
        }
    }

    pub(crate) const fn is_cross_origin(&self) -> bool {
        !matches!(self, Self::Off | Self::SameOrigin)
    }

    /// Rejects a request from a foreign page, and returns the response to a preflight.
    pub(crate) fn check(&self, request: &Request) -> Result<Option<Response>, Problem> {
        self.check_credentials(request)?;
        match (self, preflight_method(request)) {
            (Self::Forbidden, _) => Err(foreign_page(request.headers())),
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

    /// [DOR-29] [DUP-20] Rejects credentials that a browser may have added for a page that is allowed only as any
    /// origin is. CORS would hide the response from that page, but the API would act. An API that decides on
    /// CORS gets them, except in a WebSocket, to which CORS does not apply.
    fn check_credentials(&self, request: &Request) -> Result<(), Problem> {
        let is_unlisted = match self {
            Self::Allowed(origin) => origin == ANY_ORIGIN,
            Self::LeftToApi => is_websocket(request.extensions()),
            Self::Off | Self::SameOrigin | Self::Forbidden | Self::Unchecked => false,
        };
        let is_automatic = |value: &HeaderValue| {
            let scheme = value.as_bytes().split(u8::is_ascii_whitespace).next().unwrap_or_default();
            BROWSER_SCHEMES.iter().any(|it| scheme.eq_ignore_ascii_case(it.as_bytes()))
        };
        let headers = request.headers();
        if is_unlisted
            && (headers.contains_key(header::COOKIE)
                || headers.get_all(header::AUTHORIZATION).iter().any(is_automatic))
        {
            let detail = "a request with cookies or a password needs its page's origin in --cors or https.cors; * does not cover it, nor does cors = true cover a WebSocket";
            return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_word(ErrorWord::Origin));
        }
        Ok(())
    }

    /// Returns the treatment of a foreign page's request if the route leaves that to the service.
    ///
    /// A preflight has no credentials, so it reaches the service only as the anonymous user's.
    /// Otherwise the door permits a request without cookies, and the service decides on its response.
    pub(crate) fn left_to_api(request: &Request, allows_anonymous: bool) -> Self {
        match preflight_method(request).is_some() && !allows_anonymous {
            true => Self::Allowed(HeaderValue::from_static(ANY_ORIGIN)),
            false => Self::LeftToApi,
        }
    }

    /// Removes the CORS headers from a service's response, if the door sets its own.
    pub(crate) fn remove_from(&self, headers: &mut HeaderMap) {
        if !matches!(self, Self::Off | Self::LeftToApi) {
            remove_all(headers, |name| name.starts_with("access-control-"));
        }
    }

    /// Adds the door's CORS headers.
    pub(crate) fn add_to(self, headers: &mut HeaderMap) {
        if matches!(self, Self::Off | Self::LeftToApi | Self::Unchecked) {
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
        if origin != ANY_ORIGIN {
            headers
                .insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
}

/// Returns whether a browser says that another site has caused the request. It sends no `Origin` for
/// a script, an image or a link.
pub(crate) fn is_cross_site(headers: &HeaderMap) -> bool {
    headers.get("sec-fetch-site").is_some_and(|it| it != "same-origin" && it != "none")
}

fn foreign_page(headers: &HeaderMap) -> Problem {
    let origin = headers.get(header::ORIGIN).map_or("", text_of);
    let detail = format!(
        "pages of the origin {:?} may not call the API; the operator can allow them with --cors or https.cors, or leave origins to the API with cors = true or auth = \"api\" in the route",
        &origin[..origin.len().min(SHOWN_MAX)]
    );
    Problem::new(StatusCode::FORBIDDEN, detail).with_word(ErrorWord::Origin)
}

/// Returns a value, or nothing if it is not ASCII.
fn text_of(value: &HeaderValue) -> &str {
    value.to_str().unwrap_or_default()
}

fn preflight_method(request: &Request) -> Option<&HeaderValue> {
    if request.method() != Method::OPTIONS {
        return None;
    }
    request.headers().get(header::ACCESS_CONTROL_REQUEST_METHOD)
}

const PREFLIGHT_SECONDS: u32 = 600;
/// The schemes of `Authorization` that a browser adds by itself.
const BROWSER_SCHEMES: [&str; 4] = ["basic", "digest", "negotiate", "ntlm"];
/// Maximum bytes of an origin in an error.
const SHOWN_MAX: usize = 200;
