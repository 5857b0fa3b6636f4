//! TLS for ureq with our verifier. The library's own connector accepts no other.

use std::io::{self, Read, Write};
use std::sync::{Arc, OnceLock};
use std::{error, fmt};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::Error;
use ureq::tls::{RootCerts, TlsConfig};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport,
    TransportAdapter,
};

use crate::tls;

/// Adds TLS to the connections that need it, and trusts the roots in the agent's configuration.
#[derive(Debug, Default)]
pub(super) struct TlsConnector(OnceLock<Result<Arc<ClientConfig>, rustls::Error>>);

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails,
        chained: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        let Some(transport) = chained else { return Ok(None) };
        if !details.needs_tls() || transport.is_tls() {
            return Ok(Some(Either::A(transport)));
        }
        let config = self.0.get_or_init(|| client_config(details.config.tls_config()));
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(invalid_input)?;
        // The first write makes the handshake, within that write's timeout.
        let stream = StreamOwned::new(
            ClientConnection::new(config.clone()?, name)?,
            TransportAdapter::new(Box::new(transport) as _, Arc::clone(&details.current_time)),
        );
        let buffers = LazyBuffers::new(
            details.config.input_buffer_size(),
            details.config.output_buffer_size(),
        );
        Ok(Some(Either::B(TlsTransport { buffers, stream })))
    }
}

pub(super) struct TlsTransport {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter>,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.buffers.output()[..amount])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsTransport").finish_non_exhaustive()
    }
}

fn client_config(settings: &TlsConfig) -> Result<Arc<ClientConfig>, rustls::Error> {
    let roots = match settings.root_certs() {
        RootCerts::Specific(roots) => roots.iter().map(|it| it.der().to_vec().into()).collect(),
        _ => tls::system_roots(),
    };
    Ok(Arc::new(tls::client(roots)?.with_no_client_auth()))
}

fn invalid_input(error: impl error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, error)
}
