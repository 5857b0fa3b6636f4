//! A streamed response from an HTTPS listener.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use cmtp_client_core::https::ProvedResponse;
use cmtp_codec::{Layer, Link};
use cmtp_spec::Step;
use tokio_util::sync::CancellationToken;

/// Its body and its proof, as far as they are sealed.
pub(crate) struct HttpsStream {
    pub(crate) response: ProvedResponse,
    /// HTTP can't ask for a final seal, so this only ends the reading.
    pub(crate) stop: CancellationToken,
    pub(crate) last_segment: Option<Layer>,
    /// The pieces of the body that have not been read.
    bodies: VecDeque<Bytes>,
    recorded: BytesMut,
}

impl HttpsStream {
    pub(crate) fn new(response: ProvedResponse) -> Self {
        Self {
            response,
            stop: CancellationToken::new(),
            last_segment: None,
            bodies: VecDeque::new(),
            recorded: BytesMut::new(),
        }
    }

    /// Returns the next sealed bytes, or `None` after the final seal. Cancel safe.
    ///
    /// Each seal first gives an empty piece, so that its proof is recorded before its bytes are released.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, String> {
        if let Some(body) = self.bodies.pop_front() {
            return Ok(Some(body));
        }
        let part = self
            .stop
            .run_until_cancelled(self.response.next())
            .await
            .ok_or("the door has stopped reading")?;
        let Some(part) = part.map_err(|error| error.to_string())? else { return Ok(None) };
        self.recorded.extend_from_slice(&part.stored);
        self.bodies.extend(part.bodies().cloned());
        let last = part.links.iter().filter_map(Link::layer).rfind(|it| it.step == Step::SEGMENT);
        self.last_segment = last.cloned().or(self.last_segment.take());
        Ok(Some(Bytes::new()))
    }

    pub(crate) fn take_recorded(&mut self) -> Bytes {
        std::mem::take(&mut self.recorded).freeze()
    }
}
