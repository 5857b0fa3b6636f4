//! The TLS settings and the proxy of our HTTP clients.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use reqwest::{Client, ClientBuilder, Proxy, Url, redirect, retry};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;

use crate::ProxyUse;
use crate::tls::{self, Trusted};

/// Starts a client for HTTP/1.1 that trusts `roots`, or else the system's. It follows no redirect, and repeats no
/// request.
///
/// Call [`ProxyUse::proxy_for`] before each request, and send none after an error. The library can't report that
/// error, and would connect directly.
///
/// # Errors
/// If the crypto library supports no safe version of TLS.
pub fn client_builder(
    program: &str,
    proxy: ProxyUse,
    roots: Option<Vec<CertificateDer<'static>>>,
) -> Result<ClientBuilder, rustls::Error> {
    let tls = match roots {
        Some(roots) => tls::client(roots)?,
        None => trusting_system()?,
    };
    let mut tls = tls.with_no_client_auth();
    // A resumed session would outlast the server's certificate.
    tls.resumption = rustls::client::Resumption::disabled();
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let choose =
        move |url: &Url| Some(proxy.proxy_for(url.as_str()).ok()??.secret_url().to_owned());
    Ok(Client::builder()
        .tls_backend_preconfigured(tls)
        .proxy(Proxy::custom(choose))
        // Some firewalls reject a request without one.
        .user_agent(format!("{program}/{}", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .retry(retry::never())
        .http1_only()
        .pool_idle_timeout(IDLE_TIMEOUT))
}

/// Loads the system's roots in the first handshake, because that is slow and many clients need none.
fn trusting_system() -> Result<tls::ClientBuilder, rustls::Error> {
    let loaded = OnceLock::new();
    tls::client_with(move || {
        if let Some(trusted) = loaded.get() {
            return Ok(Arc::clone(trusted));
        }
        let roots = tls::system_roots();
        // The next handshake tries again, as the process may only have run out of descriptors.
        if roots.is_empty() {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(Arc::clone(loaded.get_or_init(|| Arc::new(Trusted::new(roots)))))
    })
}

/// Shorter than that of most servers, so that a write rarely meets a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
