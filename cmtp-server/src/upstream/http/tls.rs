//! TLS to an upstream: trust, the client certificate, and the causes of failed handshakes.

use std::error::Error;
use std::io;
use std::sync::Arc;

use cmtp_base::tls;
use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;
use rustls::{AlertDescription, CertificateError, ClientConfig};
use tokio_rustls::TlsConnector;

use crate::config::TlsFiles;
use crate::upstream::http::tickets::Tickets;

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

/// Returns a connector with the same settings, and an empty store of sessions.
pub(super) fn with_new_tickets(connector: &TlsConnector) -> TlsConnector {
    let mut config = ClientConfig::clone(connector.config());
    config.resumption = Resumption::store(Arc::new(Tickets::default()));
    TlsConnector::from(Arc::new(config))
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
        rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol) => OTHER_PROTOCOL,
        _ => client_rejection(error).unwrap_or("it rejects the handshake"),
    })
}

/// Returns the cause if the server has rejected the node's certificate. In TLS 1.3 the node learns
/// that only after it has sent a request, which the server discards.
pub(super) fn late_handshake_failure(error: &(dyn Error + 'static)) -> Option<&'static str> {
    client_rejection(tls::cause(error)?)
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

pub(super) const OTHER_PROTOCOL: &str =
    "it does not offer this version of HTTP; gRPC and a route with http2 need HTTP/2";
