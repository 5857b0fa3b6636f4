//! Line-by-line reading of a streamed response.

use bytes::{Bytes, BytesMut};

use crate::connection::streaming::Streaming;
use crate::message::ending::Ending;
use crate::message::error::CallError;

/// A reader for the lines of a streamed response. It yields only data that the node has signed.
#[derive(Debug)]
pub struct Lines {
    streaming: Streaming,
    /// Sealed bytes after the last line returned.
    buffer: BytesMut,
    /// Length of the buffer's prefix that is known to contain no line feed.
    searched: usize,
}

impl Lines {
    /// Wraps a stream that has not been read yet.
    pub fn new(streaming: Streaming) -> Self {
        Self { streaming, buffer: BytesMut::new(), searched: 0 }
    }

    /// Returns the next line, including its line feed, or `None` at the end of the stream. An
    /// unterminated last line is discarded.
    ///
    /// # Errors
    /// As [`Streaming::next`].
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        loop {
            if let Some(end) = self.line_end() {
                self.searched = 0;
                return Ok(Some(self.buffer.split_to(end + 1).freeze()));
            }
            self.searched = self.buffer.len();
            match self.streaming.next().await? {
                Some(chunk) if chunk.is_sealed() => self.buffer.extend_from_slice(&chunk.data),
                Some(_) => {}
                None => return Ok(None),
            }
        }
    }

    /// Returns whether the next line is already buffered.
    pub(crate) fn is_buffered(&self) -> bool {
        self.line_end().is_some()
    }

    /// Returns the underlying stream.
    pub(crate) const fn streaming(&mut self) -> &mut Streaming {
        &mut self.streaming
    }

    fn line_end(&self) -> Option<usize> {
        let offset = self.buffer[self.searched..].iter().position(|&byte| byte == b'\n')?;
        Some(self.searched + offset)
    }

    /// Waits for the end of the stream and returns its outcome.
    ///
    /// # Errors
    /// As [`Streaming::finish`].
    pub async fn finish(self) -> Result<Ending, CallError> {
        self.streaming.finish().await
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use cmtp_codec::Fqmn;
    use cmtp_spec::binding;
    use tokio::time::timeout;

    use super::*;
    use crate::connection::client::{Client, ClientConfig};
    use crate::identity::Identity;
    use crate::message::request::Request;
    use crate::testing::{FakeNode, NODE, Streamed};
    use crate::trust::Trust;

    #[tokio::test]
    async fn the_start_of_a_long_line_is_searched_only_once() {
        let node = FakeNode::listen(NODE, binding::ALPN);
        let client =
            Client::new(ClientConfig::new(Arc::new(Identity::ephemeral().unwrap()))).unwrap();
        let connecting = client.connect(node.address(), "localhost", Trust::FirstUse);
        let (connection, (peer, _control)) = tokio::join!(connecting, node.greet());
        let request = Request::new(Fqmn::parse("0xS:time:ticks").unwrap());
        let mut lines = Lines::new(connection.unwrap().open(request).await.unwrap());
        let node_side = async {
            let mut streamed = Streamed::begin(peer.request().await, &peer).await;
            streamed.segment("one ", false).await;
            streamed.interim(|_| {}).await;
            streamed
        };
        let reading = async {
            while lines.buffer.is_empty() {
                assert!(timeout(Duration::from_millis(10), lines.next()).await.is_err());
            }
        };
        let (mut streamed, ()) = tokio::join!(node_side, reading);
        // A second search would find this line feed.
        lines.buffer[0] = b'\n';
        streamed.segment("two\n", false).await;
        streamed.interim(|_| {}).await;
        assert_eq!(lines.next().await.unwrap().unwrap(), "\nne two\n");
    }
}
