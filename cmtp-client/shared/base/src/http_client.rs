//! Blocking HTTP clients for witnesses, logs, identity providers and DID documents.

mod connector;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use ureq::Agent;
use ureq::config::Config;
use ureq::http::header::{HeaderMap, RETRY_AFTER};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};

use self::connector::TlsConnector;
use crate::{clock, tls};

/// The options of a blocking HTTP client. None has a default, so that each caller decides.
#[derive(Clone, Copy, Debug)]
pub struct HttpClientOptions<'a> {
    /// The program's name, for the `User-Agent` header.
    pub program: &'a str,
    /// Timeout of a whole request.
    pub timeout: Option<Duration>,
    /// Whether redirects are followed. If not, they are returned as responses.
    pub follows_redirects: bool,
    /// Whether proxy variables such as `HTTPS_PROXY` apply. [`proxy_for`](crate::proxy_for) decides that.
    pub uses_proxy: bool,
    /// Whether to load the root certificates of [`system_tls`], which `https` URLs need.
    pub uses_tls: bool,
}

impl HttpClientOptions<'_> {
    /// Builds a client that returns a response for every status.
    pub fn agent(self) -> Agent {
        let mut config = Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(self.timeout)
            .user_agent(format!("{}/{}", self.program, env!("CARGO_PKG_VERSION")));
        if !self.follows_redirects {
            config = config.max_redirects(0);
        }
        if !self.uses_proxy {
            config = config.proxy(None);
        }
        if self.uses_tls {
            config = config.tls_config(system_tls());
        }
        http_agent(config.build())
    }
}

/// Builds a client that verifies servers as all outgoing connections do. Of the TLS settings in
/// `config`, it uses only the roots.
pub fn http_agent(config: Config) -> Agent {
    let tcp = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    Agent::with_parts(config, tcp.chain(TlsConnector::default()), DefaultResolver::default())
}

/// Returns the pause that a response asks for.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    // RFC 9110 section 10.2.3: the value is a number of seconds, or a date.
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || {
        let date = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(date.as_secs().saturating_sub(clock::now_seconds()))
    };
    value.parse().ok().or_else(until_date).map(Duration::from_secs)
}

/// Returns a TLS configuration that trusts the system's root certificates, or those in
/// `SSL_CERT_FILE`.
pub fn system_tls() -> TlsConfig {
    tls_trusting(&tls::system_roots())
}

/// Returns a TLS configuration that trusts `roots`.
pub fn tls_trusting(roots: &[CertificateDer<'_>]) -> TlsConfig {
    let roots: Vec<_> = roots.iter().map(|root| Certificate::from_der(root).to_owned()).collect();
    TlsConfig::builder()
        .root_certs(RootCerts::Specific(Arc::new(roots)))
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .build()
}
