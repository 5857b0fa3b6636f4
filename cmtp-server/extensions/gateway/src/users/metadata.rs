//! [DOR-31] The metadata from which a client of OAuth learns where to log in (RFC 9728).

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;

/// The URL of a request. It shares the request's bytes, because few responses need it.
pub(crate) struct Resource {
    host: HeaderValue,
    uri: Uri,
    is_https: bool,
    is_read: bool,
}

impl Resource {
    /// Returns `None` if the request has no `Host`, or an overlong one.
    pub(crate) fn of(request: &Request, is_https: bool) -> Option<Self> {
        let host = request.headers().get(header::HOST).filter(|it| it.len() <= HOST_MAX)?;
        Some(Self {
            host: host.clone(),
            uri: request.uri().clone(),
            is_https,
            is_read: [Method::GET, Method::HEAD].contains(request.method()),
        })
    }

    /// Returns the metadata, if the request is for that. `issuers` are the URLs of the identity providers,
    /// and `audience` is that of the route.
    pub(crate) fn metadata(&self, issuers: &[&str], audience: Option<&str>) -> Option<Response> {
        if !self.is_read {
            return None;
        }
        let rest = self.uri.path().strip_prefix(WELL_KNOWN)?;
        if !rest.is_empty() && !rest.starts_with('/') {
            return None;
        }
        // A client asks for a token for this value. Some providers turn it into an audience of another form.
        let origin = self.origin()?;
        let own = audience.filter(|it| it.starts_with("https://") || it.starts_with("http://"));
        let metadata = json!({
            "resource": own.map_or_else(|| format!("{origin}{rest}"), str::to_owned),
            "authorization_servers": issuers,
            "bearer_methods_supported": ["header"],
        });
        Some(([(header::CONTENT_TYPE, "application/json")], metadata.to_string()).into_response())
    }

    /// Names the metadata in the `Bearer` challenge of a 401.
    pub(crate) fn add_to_challenge(&self, headers: &mut HeaderMap) {
        let Some(origin) = self.origin() else { return };
        let path = self.uri.path();
        // Such a path would end the quoted string, or make the header too long for a proxy.
        let is_fit = path.len() <= PATH_MAX && path.is_ascii() && !path.contains(['"', '\\']);
        let url = format!("{origin}{WELL_KNOWN}{}", if is_fit && path != "/" { path } else { "" });
        let header::Entry::Occupied(mut challenges) = headers.entry(header::WWW_AUTHENTICATE)
        else {
            return;
        };
        for challenge in challenges.iter_mut() {
            let Some(bearer) = challenge.to_str().ok().filter(|it| it.starts_with("Bearer")) else {
                continue;
            };
            let comma = if bearer.contains('=') { "," } else { "" };
            if let Ok(value) = format!("{bearer}{comma} resource_metadata=\"{url}\"").try_into() {
                *challenge = value;
            }
        }
    }

    /// Returns `None` if the request's `Host` is invalid.
    fn origin(&self) -> Option<String> {
        let host = Authority::try_from(self.host.as_bytes()).ok()?;
        Some(format!("{}://{host}", if self.is_https { "https" } else { "http" }))
    }
}

const WELL_KNOWN: &str = "/.well-known/oauth-protected-resource";
const PATH_MAX: usize = 512;
/// The longest domain name, and a port.
const HOST_MAX: usize = 260;
