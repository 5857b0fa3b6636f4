//! TLS to NATS servers, with the PEM reader and the verifier of all outgoing connections.

use std::sync::Arc;

use cmtp_base::pem;
use cmtp_base::tls::{self, Trusted};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, OtherError, SignatureScheme};

use crate::files::{self, FileError};
use crate::url::ParsedUrl;

impl ParsedUrl {
    /// Builds a configuration that reads the files in each handshake, because the NATS client uses
    /// the same one for all reconnects.
    pub(super) fn tls_config(self: &Arc<Self>) -> Result<ClientConfig, rustls::Error> {
        let url = Arc::clone(self);
        let builder = tls::client_with(move || {
            // `ClientFiles` cannot return an error, so it is reported from here.
            let trusted = url.client_key().and_then(|_usable| url.trusted());
            let trusted = trusted.map_err(|error| OtherError(Arc::new(error)))?;
            Ok(Arc::new(Trusted::new(trusted.unwrap_or_else(tls::system_roots))))
        })?;
        let mut config = builder.with_client_cert_resolver(Arc::new(ClientFiles(Arc::clone(self))));
        // A resumed session would go on with the certificates from before a renewal.
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// Reads the certificates to trust instead of the system's.
    pub(super) fn trusted(&self) -> Result<Option<Vec<CertificateDer<'static>>>, FileError> {
        let Some(ca) = &self.ca else { return Ok(None) };
        let trusted = pem::trusted(&files::expand("ca", ca)?, files::read);
        trusted.map(Some).map_err(|error| FileError::Pem { option: "ca", error })
    }

    /// Reads the client certificate and its key.
    pub(super) fn client_key(&self) -> Result<Option<CertifiedKey>, FileError> {
        let Some((chain, key)) = &self.certificate else { return Ok(None) };
        let chain = files::expand("cert", chain)?;
        let key = pem::client_key(&chain, &files::expand("key", key)?, files::read);
        key.map(Some).map_err(|error| FileError::Pem { option: "cert or key", error })
    }
}

/// The client certificate of a URL.
#[derive(Debug)]
struct ClientFiles(Arc<ParsedUrl>);

impl ResolvesClientCert for ClientFiles {
    fn resolve(&self, _issuers: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.0.client_key().ok().flatten().map(Arc::new)
    }

    fn has_certs(&self) -> bool {
        self.0.certificate.is_some()
    }
}
