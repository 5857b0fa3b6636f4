//! Sockets to an upstream.

mod endpoint;
mod server_close;

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};

pub(super) use self::endpoint::Endpoint;
use self::server_close::ServerClose;
use crate::upload::BodyEnd;

/// Connects to the first address of `endpoint` that responds, or else of `host`. Each gets a share of the
/// time until `deadline`, so that one that drops packets does not hide the others.
pub(super) async fn connect(
    host: &str,
    port: u16,
    endpoint: Option<&Endpoint>,
    deadline: Instant,
) -> io::Result<TcpStream> {
    let addresses = match endpoint {
        Some(endpoint) => endpoint.in_order(),
        None => lookup_host((host, port)).await?.collect(),
    };
    let mut last = no_address();
    for (address, left) in addresses.iter().zip((1..=addresses.len() as u32).rev()) {
        let share = deadline.saturating_duration_since(Instant::now()) / left;
        match timeout(share, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => {
                // A closed port costs no time, and its server may only be restarting.
                if let Some(endpoint) = endpoint
                    && last.kind() != ErrorKind::ConnectionRefused
                {
                    endpoint.prefer(*address);
                }
                configure(&stream)?;
                return Ok(stream);
            }
            Ok(Err(error)) => last = error,
            Err(elapsed) => last = elapsed.into(),
        }
    }
    Err(last)
}

/// Sets the options of a new connection.
pub(super) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // A quiet stream would otherwise outlive a host that has vanished.
    let probes = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    SockRef::from(stream).set_tcp_keepalive(&probes.with_retries(KEEPALIVE_PROBES))
}

fn no_address() -> io::Error {
    io::Error::new(ErrorKind::NotFound, "the name has no address")
}

/// A socket that reports a broken connection only after the bytes that have arrived on it.
///
/// A server may reject an upload from its head and close. hyper stops at the failed write, and
/// would not read that response (RFC 9112 section 9.5).
pub(super) struct ReadAfterReset<S> {
    socket: S,
    write_error: Option<ErrorKind>,
    reset: Option<Reset<S>>,
    server_close: Option<ServerClose>,
}

/// The reset that ends the socket of an incomplete upload.
struct Reset<S> {
    unless: BodyEnd,
    cancel: fn(&S) -> io::Result<()>,
}

impl ReadAfterReset<TcpStream> {
    /// [DUP-8] Wraps the socket of an upload. Some servers pass a body that ends early in an orderly
    /// way to their application as if it were whole, but not one that ends with a reset.
    pub(super) fn ending_with_reset(socket: TcpStream, unless: BodyEnd) -> io::Result<Self> {
        socket.set_zero_linger()?;
        let cancel = |socket: &TcpStream| SockRef::from(socket).set_linger(None);
        Ok(Self { reset: Some(Reset { unless, cancel }), ..Self::new(socket) })
    }
}

impl<S> ReadAfterReset<S> {
    pub(super) const fn new(socket: S) -> Self {
        Self { socket, write_error: None, reset: None, server_close: None }
    }

    /// Wraps the socket of a request with `connection: close`.
    pub(super) fn closed_by_server(socket: S) -> Self {
        Self { server_close: Some(ServerClose::default()), ..Self::new(socket) }
    }

    /// Discards `length` bytes if the peer has closed the connection.
    fn written(&mut self, result: io::Result<usize>, length: usize) -> io::Result<usize> {
        match result.as_ref().map_err(io::Error::kind) {
            Err(kind @ (ErrorKind::BrokenPipe | ErrorKind::ConnectionReset)) => {
                self.write_error = Some(kind);
                Ok(length)
            }
            _ => result,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAfterReset<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let space = buffer.remaining();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        if let Some(close) = &mut self.server_close {
            close.note_read();
        }
        // An orderly end would make a truncated response without a length look complete.
        let is_end = space > 0 && buffer.remaining() == space;
        Poll::Ready(match self.write_error {
            Some(kind) if is_end => Err(kind.into()),
            _ => Ok(()),
        })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ReadAfterReset<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.socket).poll_write_vectored(context, slices));
        Poll::Ready(self.written(result, slices.iter().map(|it| it.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(reset) = &self.reset {
            if !reset.unless.is_reached() {
                return Poll::Ready(Ok(()));
            }
            // A reset would discard the bytes that the service has not received yet.
            (reset.cancel)(&self.socket)?;
        }
        let Self { socket, server_close, .. } = &mut *self;
        if let Some(close) = server_close {
            ready!(close.poll(socket, context));
            *server_close = None;
        }
        Pin::new(socket).poll_shutdown(context)
    }
}

/// Silence before the first TCP keepalive probe, and between probes, as in Go. A dead host is
/// noticed after a minute.
const KEEPALIVE: Duration = Duration::from_secs(15);
const KEEPALIVE_PROBES: u32 = 3;
