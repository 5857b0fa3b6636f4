//! The fixes for failed connections, in the terms of a URL.

use std::error::Error;

use async_nats::{ConnectError, ConnectErrorKind};
use cmtp_base::tls;
use rustls::{AlertDescription, CertificateError};

use crate::url::ParsedUrl;

/// Adds the likely fix to an error, if one is known.
pub(super) fn with_hint(error: ConnectError, url: &ParsedUrl) -> ConnectError {
    let Some(hint) = hint(&error, url) else { return error };
    let text = match error.source() {
        Some(cause) => format!("{cause}; {hint}"),
        None => hint.to_owned(),
    };
    ConnectError::with_source(error.kind(), text)
}

fn hint(error: &ConnectError, url: &ParsedUrl) -> Option<&'static str> {
    if let Some(error) = tls::cause(error) {
        return tls_hint(error, url);
    }
    // A server with `handshake_first` sends no greeting. It closes the connection after its own
    // timeout, for which the library has no kind of error.
    let is_silent =
        error.kind() == ConnectErrorKind::TimedOut || error.to_string().contains("expected INFO");
    if is_silent && !url.is_tls_first {
        return Some("if the server has handshake_first, add tls=first to the URL");
    }
    (error.kind() == ConnectErrorKind::AuthorizationViolation && url.has_encoded_login).then_some(
        "the password was percent-decoded; if it has a literal %, percent-encode that as %25",
    )
}

fn tls_hint(error: &rustls::Error, url: &ParsedUrl) -> Option<&'static str> {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            Some("name the server's certificate or its authority in the URL's ca=FILE")
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
            Some("add cert=FILE&key=FILE to the URL")
        }
        rustls::Error::InvalidMessage(_) if url.is_tls_first => {
            Some("unless the server has handshake_first, remove tls=first from the URL")
        }
        _ => None,
    }
}
