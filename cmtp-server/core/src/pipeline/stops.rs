//! STOP frames, by which a client ends a streamed response or cancels a write: `cmtp-spec/spec/09-quic.md`.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The streamed responses of one connection, by stream id.
#[derive(Debug, Default)]
pub(crate) struct Stops(Mutex<HashMap<u64, CancellationToken>>);

/// A streamed response's entry in [`Stops`], removed on drop.
pub(crate) struct StopSignal<'a> {
    /// The table and the stream id, unless the caller is in this process.
    entry: Option<(&'a Stops, u64)>,
    token: CancellationToken,
}

impl Stops {
    /// Registers the response on `stream`.
    pub(crate) fn watch(&self, stream: u64) -> StopSignal<'_> {
        let token = CancellationToken::new();
        self.0.lock().insert(stream, token.clone());
        StopSignal { entry: Some((self, stream)), token }
    }

    /// [QUI-30] Ends the response on `stream`. Any other stream id is ignored.
    pub(crate) fn stop(&self, stream: u64) {
        if let Some(token) = self.0.lock().get(&stream) {
            token.cancel();
        }
    }
}

impl StopSignal<'_> {
    /// Creates a signal that has no entry, and is received once `token` is cancelled.
    pub(crate) const fn new(token: CancellationToken) -> Self {
        Self { entry: None, token }
    }

    pub(crate) fn is_received(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Waits until the client sends STOP.
    pub(crate) async fn received(&self) {
        self.token.cancelled().await;
    }
}

impl Drop for StopSignal<'_> {
    fn drop(&mut self) {
        if let Some((stops, stream)) = self.entry {
            stops.0.lock().remove(&stream);
        }
    }
}
