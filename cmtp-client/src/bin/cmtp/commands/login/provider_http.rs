//! HTTP requests to an identity provider that a node named.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use cmtp_base::{HttpClient, HttpLimits, HttpRequest, ProxyUse};
use cmtp_client::printable;
use cmtp_codec::http::is_loopback_host;
use http::Uri;
use serde_json::Value;

use crate::exit::{Failure, Outcome};

/// An HTTP client that treats every URL as untrusted.
#[derive(Clone, Copy)]
pub(super) struct ProviderHttp {
    /// Whether the node is on a loopback address. Only then may a provider be there too.
    pub(super) is_node_local: bool,
}

/// A response with a status other than a redirect.
pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: String,
}

impl ProviderHttp {
    pub(super) async fn get(self, url: &str) -> Outcome<Response> {
        self.send(url, HttpRequest::get(url)).await
    }

    pub(super) async fn post(
        self,
        url: &str,
        content_type: &'static str,
        body: String,
    ) -> Outcome<Response> {
        self.send(url, HttpRequest::post(url, content_type, body)).await
    }

    pub(super) async fn delete(self, url: &str) -> Outcome<Response> {
        self.send(url, HttpRequest::delete(url)).await
    }

    /// [ISS-18] Parses a URL that MUST use TLS, unless provider and node are both on loopback.
    pub(super) fn check(self, url: &str) -> anyhow::Result<Uri> {
        let uri: Uri = url.parse().with_context(|| format!("invalid URL {}", printable(url)))?;
        let is_allowed = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => self.is_node_local && uri.host().is_some_and(is_loopback_host),
            _ => false,
        };
        ensure!(
            is_allowed && uri.authority().is_some_and(|it| !it.as_str().contains('@')),
            "the identity provider's address {} is not a plain HTTPS URL; HTTP is allowed only if \
             provider and node are both on this machine",
            printable(url)
        );
        Ok(uri)
    }

    async fn send(self, url: &str, request: HttpRequest) -> Outcome<Response> {
        let uri = self.check(url).map_err(Failure::no_node)?;
        // A path may have a session's secret token, so errors name only the host.
        let host = uri.authority().map(ToString::to_string).unwrap_or_default();
        let response = exchange(request).await;
        response.with_context(|| format!("identity provider at {host}")).map_err(Failure::no_node)
    }
}

impl Response {
    /// Parses the body, which counts as `null` if it is not JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// Returns the body of a successful response. `step` names the request in an error.
    pub(super) fn success(self, step: &str) -> Outcome<Self> {
        if self.status == 200 {
            return Ok(self);
        }
        let json = self.json();
        let parts = ["error", "error_description", "description"].map(|it| json[it].as_str());
        let reason: String = parts.into_iter().flatten().map(|it| format!(": {it}")).collect();
        let reason = printable(&reason.chars().take(REASON_MAX).collect::<String>());
        Err(Failure::no_node(anyhow!(
            "the identity provider responded to {step} with {}{reason}",
            self.status
        )))
    }
}

async fn exchange(request: HttpRequest) -> anyhow::Result<Response> {
    let limits = HttpLimits { timeout: TIMEOUT, body_max: BODY_MAX };
    let response = HttpClient::new("cmtp", ProxyUse::AnyScheme).send(request, limits).await?;
    // [ISS-18] A client MUST NOT follow redirects.
    ensure!(
        !response.status().is_redirection(),
        "it responded with a redirect, which is not followed"
    );
    let status = response.status().as_u16();
    Ok(Response { status, body: String::from_utf8_lossy(&response.into_body()?).into_owned() })
}

const TIMEOUT: Duration = Duration::from_secs(20);
/// Several times the size of a discovery document or a token.
const BODY_MAX: u64 = 256 * 1024;
const REASON_MAX: usize = 300;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_needs_a_local_node_and_a_local_provider() {
        // [ISS-18]
        for (url, with_local_node, with_remote_node) in [
            ("https://irma.example/x", true, true),
            ("http://127.0.0.1:8088", true, false),
            ("http://[::1]:8088", true, false),
            ("http://irma.example", false, false),
            ("http://127.0.0.1.example", false, false),
            ("https://user@irma.example", false, false),
            ("file:///etc/passwd", false, false),
            ("irma.example", false, false),
        ] {
            let found = [true, false]
                .map(|is_node_local| ProviderHttp { is_node_local }.check(url).is_ok());
            assert_eq!(found, [with_local_node, with_remote_node], "{url}");
        }
    }
}
