//! Raw quinn with reused streams. Measures what busy callers would gain if the protocol allowed
//! that.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use quinn::{Connection, Endpoint, RecvStream, SendStream};

use crate::keys::Keys;
use crate::load::Call;
use crate::quic;

/// Echoes the messages on each stream in order.
pub(crate) async fn serve(keys: &Keys) -> anyhow::Result<()> {
    quic::serve_streams(keys, echo).await
}

async fn echo(mut send: SendStream, mut receive: RecvStream) -> anyhow::Result<()> {
    while let Some(body) = read(&mut receive).await? {
        write(&mut send, &body).await?;
    }
    Ok(())
}

/// A stream of its own for each clone.
pub(crate) struct Lane {
    connection: Connection,
    stream: Option<(SendStream, RecvStream)>,
    /// Keeps the socket open.
    endpoint: Endpoint,
}

impl Lane {
    pub(crate) async fn connect(address: SocketAddr, keys: &Keys) -> anyhow::Result<Self> {
        let (endpoint, connection) = quic::connect(address, keys, quic::ALPN).await?;
        Ok(Self { connection, stream: None, endpoint })
    }
}

impl Clone for Lane {
    fn clone(&self) -> Self {
        let (connection, endpoint) = (self.connection.clone(), self.endpoint.clone());
        Self { connection, stream: None, endpoint }
    }
}

impl Call for Lane {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        if self.stream.is_none() {
            self.stream = Some(self.connection.open_bi().await?);
        }
        let (send, receive) = self.stream.as_mut().context("it was opened")?;
        write(send, &body).await?;
        Ok(read(receive).await?.context("an answer")?.len())
    }
}

/// Writes a length-prefixed message in a single write.
async fn write(stream: &mut SendStream, body: &[u8]) -> anyhow::Result<()> {
    let mut bytes = BytesMut::with_capacity(4 + body.len());
    bytes.put_u32(u32::try_from(body.len())?);
    bytes.put_slice(body);
    Ok(stream.write_chunk(bytes.freeze()).await?)
}

/// Reads the next message. Returns `None` at the end of the stream.
async fn read(stream: &mut RecvStream) -> anyhow::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    match stream.read_exact(&mut length).await {
        Ok(()) => {}
        Err(quinn::ReadExactError::FinishedEarly(0)) => return Ok(None),
        Err(error) => return Err(error.into()),
    }
    let length = usize::try_from(u32::from_be_bytes(length))?;
    ensure!(length <= quic::BODY_MAX, "{length} bytes");
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(Some(body))
}
