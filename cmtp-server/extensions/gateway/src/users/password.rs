//! API keys as passwords of `Basic` authentication, which a browser remembers and adds by itself.

use axum::extract::Request;
use axum::http::header::{self, HeaderMap, HeaderValue};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use cmtp_client_core::in_process::ErrorWord;
use cmtp_client_door::Problem;
use cmtp_server_store::api_keys::ApiKey;
use cmtp_view::basic_credentials;
use memchr::memmem;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::users::cors::{Cors, is_cross_site};
use crate::users::credentials::{X_API_KEY, has_bearer};
use crate::users::headers::remove_values;
use crate::users::key_headers::provider_keys;
use crate::users::proof_request::{is_followed_link, requested_proof};

/// The paths for which a browser sends a password that it was given at one of them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Realm {
    Api,
    /// [DOR-27] A key that opens a proof must not go to the API.
    Proofs,
}

impl Realm {
    /// [DOR-20] Returns the realm to offer in a 401. A browser hides such a 401 from the page, and asks
    /// for a password instead.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let headers = request.headers();
        let is_key = |value: &HeaderValue| value.as_bytes().starts_with(ApiKey::PREFIX.as_bytes());
        let has_key = headers.get_all(X_API_KEY).iter().any(is_key)
            || provider_keys(headers).next().is_some();
        if has_bearer(headers) || has_key {
            return None;
        }
        let is_from_page = headers.get(SEC_FETCH_MODE).is_some_and(|mode| mode != "navigate");
        match requested_proof(request) {
            Some(_) => (!is_from_page).then_some(Self::Proofs),
            // A page that was opened with a password needs the challenge for paths outside its folder.
            None => (!is_from_page || is_marked(headers)).then_some(Self::Api),
        }
    }

    const fn challenge(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Api => "Basic realm=\"API key\"",
            Self::Proofs => "Basic realm=\"API key for proofs\"",
        })
    }

    /// Adds the challenge without which git and browsers send no password.
    pub(crate) fn offer(self, headers: &mut HeaderMap) {
        // Clients of container registries try only the first challenge. Those of OAuth look there for
        // the fault of their token.
        let second = match headers.get(header::WWW_AUTHENTICATE).is_some_and(|it| it == "Bearer") {
            true => headers.insert(header::WWW_AUTHENTICATE, self.challenge()),
            false => Some(self.challenge()),
        };
        headers.extend(second.map(|value| (header::WWW_AUTHENTICATE, value)));
    }
}

/// Notes in a response that its browser has sent a valid key as its password for the API's paths. The
/// cookie lasts as long as that password, and is valid at every node.
pub(crate) fn mark_browser(headers: &mut HeaderMap) {
    let cookie = "cmtp-password=used; Path=/; HttpOnly; SameSite=Strict";
    headers.append(header::SET_COOKIE, HeaderValue::from_static(cookie));
}

pub(crate) fn is_marked(headers: &HeaderMap) -> bool {
    let has_mark = |it: &HeaderValue| memmem::find(it.as_bytes(), b"cmtp-password=used").is_some();
    headers.get_all(header::COOKIE).iter().any(has_mark)
}

/// [DOR-20] [DOR-27] Rejects a key as a password if a browser may have added it without its user's intent.
/// Returns whether a page of the API has one.
pub(crate) fn check_password(request: &Request, cors: &Cors) -> Result<bool, Problem> {
    let headers = request.headers();
    let is_foreign = cors.is_cross_origin() || is_cross_site(headers);
    let is_from_browser = is_foreign || headers.contains_key(SEC_FETCH_SITE);
    if !is_from_browser
        || is_followed_link(request)
        || headers.get_all(header::AUTHORIZATION).iter().all(|it| basic_key(it).is_none())
    {
        return Ok(false);
    }
    let detail = match (is_foreign, requested_proof(request)) {
        (true, _) => {
            "another site's page cannot send the API key as a password; send it as `Authorization: Bearer …`"
        }
        (false, Some(_)) => {
            "a page cannot fetch a proof with a password; open the link, or send the API key as `Authorization: Bearer …`"
        }
        (false, None) => return Ok(true),
    };
    Err(Problem::new(StatusCode::FORBIDDEN, detail).with_word(ErrorWord::Origin))
}

/// Returns a page with a link to the same URL, if a person has followed another site's link to it. That
/// site can't click on the page, so a password in the next request has its user's intent.
pub(crate) fn confirmation_page(request: &Request) -> Option<Response> {
    let is_followed = request.method() == Method::GET
        && request.headers().get("sec-fetch-dest").is_some_and(|it| it == "document");
    if !is_followed {
        return None;
    }
    let target = request.uri().path_and_query()?;
    let target = utf8_percent_encode(target.as_str(), UNSAFE_IN_PAGE).to_string();
    let target = target.replace('&', "&amp;");
    // The dot keeps a path with two slashes from naming another host.
    let page = format!(
        "<!doctype html><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>Continue?</title><p>Another site has linked to this page, which opens with your API key.\
         <p><a href=\"/.{target}\">Continue to {target}</a>\n"
    );
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Some((StatusCode::FORBIDDEN, headers, page).into_response())
}

/// [DOR-27] Removes an API's challenges that name the realm of the proofs, to which a browser would
/// respond with its user's key.
pub(crate) fn remove_proof_realm(headers: &mut HeaderMap) {
    let names_realm = |value: &HeaderValue| {
        let plain = value.as_bytes().iter().filter(|it| it.is_ascii_alphabetic());
        let plain: Vec<u8> = plain.map(u8::to_ascii_lowercase).collect();
        memmem::find(&plain, b"apikeyforproofs").is_some()
    };
    remove_values(headers, &header::WWW_AUTHENTICATE, names_realm);
}

/// [DOR-20] Returns the API key that is the password of `Basic` authentication, or the name of one
/// without a password.
pub(crate) fn basic_key(value: &HeaderValue) -> Option<Vec<u8>> {
    let credentials = basic_credentials(value)?;
    let (name, rest) = credentials.split_at(memchr::memchr(b':', &credentials)?);
    let key = if rest.len() > 1 { &rest[1..] } else { name };
    key.starts_with(ApiKey::PREFIX.as_bytes()).then(|| key.to_vec())
}

const UNSAFE_IN_PAGE: &AsciiSet = &CONTROLS.add(b'"').add(b'<').add(b'>').add(b'\\');
const SEC_FETCH_MODE: &str = "sec-fetch-mode";
const SEC_FETCH_SITE: &str = "sec-fetch-site";
