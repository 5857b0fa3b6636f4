//! The `tls` key of a route to an HTTP service.

use std::path::PathBuf;

use cmtp_base::pem;
use cmtp_base::text;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};

use super::HttpRouteError;

/// The TLS settings for a route's upstreams.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct TlsSettings {
    /// The certificates to trust instead of the system's.
    ca: Option<PathBuf>,
    /// The name to request and verify instead of the URL's host.
    server_name: Option<String>,
    /// The client certificate, followed by its intermediates.
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
}

/// The contents of the files of `TlsSettings`.
pub struct TlsFiles {
    pub trusted: Option<Vec<CertificateDer<'static>>>,
    pub client: Option<CertifiedKey>,
}

impl TlsSettings {
    /// Validates the settings, without reading their files.
    pub(super) fn checked(mut self) -> Result<Self, HttpRouteError> {
        let invalid = |key, expected| Err(HttpRouteError::ApiKey { key, expected });
        if self.cert.is_some() != self.key.is_some() {
            return invalid("tls", "a client certificate needs both cert and key");
        }
        if self.server_name.as_deref().is_some_and(|name| ServerName::try_from(name).is_err()) {
            return invalid("tls.server-name", "expected a host name such as \"orders.internal\"");
        }
        for file in self.files() {
            let bad = |error| HttpRouteError::Path { key: "tls".to_owned(), error };
            *file = text::path(file).map_err(bad)?;
        }
        Ok(self)
    }

    pub(super) const fn has_client_certificate(&self) -> bool {
        self.cert.is_some()
    }

    pub fn server_name(&self) -> Option<&str> {
        self.server_name.as_deref()
    }

    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.ca, &mut self.cert, &mut self.key].into_iter().flatten()
    }

    pub fn read(&self) -> Result<TlsFiles, HttpRouteError> {
        let trusted = self.ca.as_deref().map(|ca| pem::trusted(ca, pem::read));
        let client = self.cert.as_deref().zip(self.key.as_deref());
        let client = client.map(|(chain, key)| pem::client_key(chain, key, pem::read));
        Ok(TlsFiles { trusted: trusted.transpose()?, client: client.transpose()? })
    }
}
