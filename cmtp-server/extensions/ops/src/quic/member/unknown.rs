//! Connections to an address whose member key is not known in advance.

use std::io;

use bytes::Bytes;

use crate::quic::member::tls::peer_key;
use crate::quic::member::{MemberPort, StreamKind, exporter, read_message, write_message};

impl MemberPort {
    /// Returns the key that the process at `address` proves in a new handshake, as a DID.
    pub(crate) async fn key_at(&self, address: &str) -> io::Result<String> {
        peer_key(&self.handshake(address).await?).ok_or_else(|| io::Error::other("it has no key"))
    }

    /// Sends a request to join to any key at `address`. Returns the connection's exporter and the
    /// response, which the caller must authenticate.
    pub(crate) async fn join_any(
        &self,
        address: &str,
        request: impl FnOnce(&[u8]) -> Bytes,
    ) -> io::Result<([u8; 32], Bytes)> {
        let connection = self.handshake(address).await?;
        let exporter = exporter(&connection)?;
        let (mut send, mut recv) = connection.open_bi().await?;
        write_message(&mut send, &[StreamKind::Join as u8], request(&exporter)).await?;
        Ok((exporter, read_message(&mut recv, RESPONSE_MAX).await?))
    }
}

/// Maximum size of a response from an unknown key, in bytes: many times a roster and a key list.
const RESPONSE_MAX: u32 = 4 << 20;
