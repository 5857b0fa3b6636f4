//! The wait for a server to close a connection first.
//!
//! A server does that after a request with `connection: close` (RFC 9112 section 9.6). If the node were quicker,
//! it could not use the port for a minute, and would run out of ports at about 470 connections a second.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Sleep, sleep};

#[derive(Default)]
pub(super) struct ServerClose {
    has_read: bool,
    discarded: usize,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl ServerClose {
    pub(super) const fn note_read(&mut self) {
        self.has_read = true;
    }

    /// Waits until the server has closed `socket`, or seems not to be about to.
    pub(super) fn poll(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<()> {
        // A server that is silent or still sending must learn that the caller has left.
        while self.has_read && self.discarded < DISCARDED_MAX {
            let mut bytes = [0; DISCARDED_MAX];
            let mut buffer = ReadBuf::new(&mut bytes);
            match Pin::new(&mut *socket).poll_read(context, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    self.discarded += buffer.filled().len()
                }
                Poll::Ready(_) => break,
                Poll::Pending => {
                    return self
                        .deadline
                        .get_or_insert_with(|| Box::pin(sleep(WAIT)))
                        .as_mut()
                        .poll(context);
                }
            }
        }
        Poll::Ready(())
    }
}

/// Enough for the alert with which TLS ends.
const DISCARDED_MAX: usize = 256;
const WAIT: Duration = Duration::from_millis(100);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::Instant;

    use super::*;
    use crate::socket::ReadAfterReset;

    #[tokio::test(start_paused = true)]
    async fn the_node_waits_only_for_a_server_that_has_ended_its_response() {
        let soon = WAIT / 4;
        for (response, rest, closes_after, expected) in [
            (1, 0, soon, soon),
            (1, 24, soon, soon),
            (1, 0, 4 * WAIT, WAIT),
            (1, DISCARDED_MAX, soon, Duration::ZERO),
            (0, 0, soon, Duration::ZERO),
        ] {
            let (socket, mut server) = duplex(1024);
            let mut socket = ReadAfterReset::closed_by_server(socket);
            server.write_all(&vec![0; response + rest]).await.unwrap();
            socket.read_exact(&mut vec![0; response]).await.unwrap();
            tokio::spawn(async move {
                sleep(closes_after).await;
                drop(server);
            });
            let started = Instant::now();
            socket.shutdown().await.unwrap();
            assert_eq!(started.elapsed(), expected, "{response} {rest} {closes_after:?}");
        }
    }
}
