//! TLS to an upstream: trust, the client certificate, and the causes of failed handshakes.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cmtp_base::tls;
use cmtp_pki::Certificate;
use cmtp_server_core::config::TlsFiles;
use cmtp_server_store::clock::{Micros, now_seconds};
use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::SingleCertAndKey;
use rustls::{AlertDescription, CertificateError, ClientConfig, HandshakeKind};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::tickets::Tickets;

/// A connector that resumes sessions until a certificate of theirs expires. A resumed handshake verifies
/// none, and gets new tickets.
#[derive(Clone)]
pub(super) struct ResumingConnector(Arc<Mutex<Arc<Sessions>>>);

/// One store of sessions. It is replaced as a whole, because open connections may still add tickets.
struct Sessions {
    connector: TlsConnector,
    /// The last second since 1970 in which all certificates of these sessions are valid.
    valid_until: AtomicU64,
}

impl ResumingConnector {
    pub(super) fn new(settings: &TlsConnector) -> Self {
        Self(Arc::new(Mutex::new(Sessions::new(settings))))
    }

    /// Returns a connector with the same settings, and an empty store of sessions.
    pub(super) fn with_new_tickets(&self) -> Self {
        Self::new(&self.0.lock().connector)
    }

    pub(super) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        name: ServerName<'static>,
        alpn: Vec<Vec<u8>>,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let now = now_seconds();
        let sessions = self.sessions_at(now);
        let stream = sessions.connector.with_alpn(alpn).connect(name, stream).await?;
        let connection = stream.get_ref().1;
        if connection.handshake_kind() != Some(HandshakeKind::Resumed) {
            let chain = connection.peer_certificates().unwrap_or_default();
            sessions.valid_until.fetch_min(last_valid_second(chain, now), Ordering::Relaxed);
        }
        Ok(stream)
    }

    fn sessions_at(&self, now: u64) -> Arc<Sessions> {
        let mut current = self.0.lock();
        if now > current.valid_until.load(Ordering::Relaxed) {
            *current = Sessions::new(&current.connector);
        }
        Arc::clone(&current)
    }
}

impl Sessions {
    fn new(settings: &TlsConnector) -> Arc<Self> {
        let mut config = ClientConfig::clone(settings.config());
        config.resumption = Resumption::store(Arc::new(Tickets::default()));
        let connector = TlsConnector::from(Arc::new(config));
        Arc::new(Self { connector, valid_until: AtomicU64::new(u64::MAX) })
    }
}

/// Builds a connector that trusts the route's certificates, or else the system's or those in
/// `SSL_CERT_FILE`.
pub(super) fn connector(files: TlsFiles) -> Result<TlsConnector, rustls::Error> {
    let builder = tls::client(files.trusted.unwrap_or_else(tls::system_roots))?;
    let config = match files.client {
        Some(client) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client))),
        None => builder.with_no_client_auth(),
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Returns the end of a chain that was verified in the second `now`, or 0 if that is unknown.
fn last_valid_second(chain: &[CertificateDer<'_>], now: u64) -> u64 {
    let ends = chain
        .iter()
        .map(|der| Some(Micros(Certificate::from_der(der).ok()?.not_after()).seconds()));
    // Some servers also send an expired certificate, which the verification has not used.
    ends.filter(|end| end.is_none_or(|it| it >= now)).min().flatten().unwrap_or(0)
}

/// Returns the cause and the fix of a handshake that failed with `error`. They name no host, so a
/// caller may see them.
pub(super) fn handshake_failure(error: &io::Error) -> Option<&'static str> {
    use CertificateError as Own;
    let error = tls::cause(error)?;
    Some(match error {
        rustls::Error::InvalidCertificate(error) => match error {
            Own::UnknownIssuer => {
                "its certificate is not trusted; name it or its authority in tls.ca"
            }
            Own::Expired | Own::ExpiredContext { .. } => "its certificate has expired",
            Own::NotValidYet | Own::NotValidYetContext { .. } => "its certificate is not valid yet",
            Own::NotValidForName | Own::NotValidForNameContext { .. } => {
                "its certificate is for another name; set tls.server-name to one of its subjectAltName"
            }
            _ => "its certificate is invalid",
        },
        rustls::Error::InvalidMessage(_) => "it does not speak TLS; use http:// in the route",
        rustls::Error::NoApplicationProtocol
        | rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol) => OTHER_PROTOCOL,
        _ => client_rejection(error).unwrap_or("it rejects the handshake"),
    })
}

/// Returns the cause if the server has rejected the node's certificate. In TLS 1.3 the node learns
/// that only after it has sent a request, which the server discards.
pub(super) fn late_handshake_failure(error: &(dyn Error + 'static)) -> Option<&'static str> {
    if let Some(cause) = tls::cause(error) {
        return client_rejection(cause);
    }
    // h2 keeps only the text of an I/O error.
    let text = error.source()?.downcast_ref::<io::Error>()?.to_string();
    let mut alerts = (0..=u8::MAX).map(|code| rustls::Error::AlertReceived(code.into()));
    client_rejection(&alerts.find(|alert| alert.to_string() == text)?)
}

fn client_rejection(error: &rustls::Error) -> Option<&'static str> {
    use AlertDescription as Alert;
    match error {
        rustls::Error::AlertReceived(Alert::CertificateRequired) => {
            Some("it requires a client certificate; set tls.cert and tls.key")
        }
        rustls::Error::AlertReceived(Alert::HandshakeFailure) => Some(
            "it rejects the handshake; if it requires a client certificate, set tls.cert and tls.key",
        ),
        rustls::Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate,
        ) => Some("it rejects the node's client certificate; check tls.cert"),
        _ => None,
    }
}

pub(super) const OTHER_PROTOCOL: &str = "it does not offer this version of HTTP; gRPC and http2 = true need HTTP/2, and a server without HTTP/1.1 needs http2 = true";
