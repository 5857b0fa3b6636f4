//! The response reader for one attempt of a request. See `cmtp-spec/spec/09-quic.md`.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::clock;
use cmtp_base::runtime::{self, Instant};
use cmtp_codec::http::Secrets;
use cmtp_codec::{Layer, Link, Part, PublicKey};
use cmtp_spec::{KeyUse, LayerFlags, Status, Step, limits};

use crate::message::ending::Ending;
use crate::message::error::CallError;
use crate::message::request::PreparedRequest;
use crate::message::response::Answer;
use crate::message::verifier::{Chunk, ResponseVerifier};
use crate::quic::authentication::Authentication;
use crate::quic::exchange::Exchange;
use crate::quic::wire::Wire;

/// Reads and verifies one response. It never retries, and treats a rejection like any other
/// response.
#[derive(Debug)]
pub(crate) struct ResponseReader {
    wire: Arc<Wire>,
    request: PreparedRequest,
    authentication: Arc<Authentication>,
    /// Boxed, like the verifier, because a streamed response is moved several times.
    exchange: Box<Exchange>,
    verifier: Box<ResponseVerifier>,
    /// Deadline for the first layer.
    first_layer_deadline: Option<Instant>,
    /// A part whose key is not in the key list yet, and the deadline for a newer list.
    held: Option<(Part, Instant)>,
    is_admitted: bool,
    has_segments: bool,
    /// The segment that marks the stream as complete or cut.
    last_segment: Option<Layer>,
    secrets: Secrets,
}

impl ResponseReader {
    /// Opens a stream for `request`. If `keep` is set, the whole response is retained in memory.
    pub(crate) async fn open(
        wire: &Arc<Wire>,
        request: &PreparedRequest,
        authentication: &Arc<Authentication>,
        whole_token: bool,
        keep: bool,
    ) -> Result<Self, CallError> {
        let exchange = Box::new(wire.exchange(request, authentication, whole_token).await?);
        let expected = Arc::clone(&authentication.expected);
        Ok(Self {
            wire: Arc::clone(wire),
            request: request.clone(),
            authentication: Arc::clone(authentication),
            exchange,
            verifier: Box::new(ResponseVerifier::new(expected, wire.keys(), request, keep)),
            first_layer_deadline: None,
            held: None,
            is_admitted: false,
            has_segments: false,
            last_segment: None,
            secrets: Secrets::default(),
        })
    }

    /// Sends `request` once and waits for the whole response.
    pub(crate) async fn call(
        wire: &Arc<Wire>,
        request: &PreparedRequest,
        authentication: &Arc<Authentication>,
    ) -> Result<Answer, CallError> {
        let response = pin!(async {
            let mut reader = Self::open(wire, request, authentication, true, true).await?;
            loop {
                if let Some(ending) = reader.advance().await? {
                    // The layers were retained, so this cannot fail.
                    return ending.into_answer().ok_or(CallError::Lost);
                }
            }
        });
        with_response_timeout(request, response).await
    }

    /// Sets the timeout for the start of the response, counted from now.
    pub(crate) fn begins_within(&mut self, timeout: Duration) {
        self.first_layer_deadline = Instant::now().checked_add(timeout);
    }

    /// Retains all layers. Must be called before reading.
    pub(crate) fn keep(&mut self) {
        let expected = Arc::clone(&self.authentication.expected);
        let records = self.records();
        *self.verifier = ResponseVerifier::new(expected, self.wire.keys(), &self.request, true);
        if records {
            self.record();
        }
    }

    /// Encodes the exchange in stored form as it arrives. Must be called before reading.
    pub(crate) fn record(&mut self) {
        self.verifier.record(&self.request);
    }

    /// Changes from retaining to recording, unless the response is over.
    pub(crate) fn record_instead(&mut self) {
        self.verifier.record_instead();
    }

    pub(crate) const fn records(&self) -> bool {
        self.verifier.records()
    }

    /// Limits the bytes of input that the stored form has.
    pub(crate) fn limit_recorded_input(&mut self, bytes: u64) {
        self.verifier.input_allowance = Some(bytes);
    }

    pub(crate) fn has_recorded(&self) -> bool {
        self.verifier.has_recorded()
    }

    pub(crate) fn take_recorded(&mut self) -> Bytes {
        self.verifier.take_recorded()
    }

    /// Returns the contents of the response's SECRETS frame.
    pub(crate) const fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// [QUI-30] Asks the node to end the response and seal it.
    pub(crate) fn stop(&self) {
        self.wire.stop(self.exchange.id());
    }

    pub(crate) const fn is_sent(&self) -> bool {
        self.exchange.is_sent()
    }

    pub(crate) const fn keeps(&self) -> bool {
        self.verifier.keeps()
    }

    /// Drops the retained layers and stops retaining.
    pub(crate) fn forget(&mut self) {
        self.verifier.forget();
    }

    /// Returns the latest layer that set the status, once a seal covers it.
    pub(crate) fn deciding(&self) -> Option<&Layer> {
        self.verifier.deciding()
    }

    /// Returns whether the node has passed the request to a backing service.
    pub(crate) const fn is_dispatched(&self) -> bool {
        self.verifier.is_dispatched()
    }

    /// Returns the targets that names have resolved to so far.
    pub(crate) fn resolved(&self) -> &[String] {
        self.verifier.resolved()
    }

    pub(crate) const fn request(&self) -> &PreparedRequest {
        &self.request
    }

    pub(crate) const fn authentication(&self) -> &Arc<Authentication> {
        &self.authentication
    }

    /// Returns whether a layer has arrived that does not reject the request.
    pub(crate) const fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Returns whether a segment has arrived. More can follow for as long as the caller is
    /// admitted.
    pub(crate) const fn has_segments(&self) -> bool {
        self.has_segments
    }

    /// Returns the next buffered chunk.
    pub(crate) fn chunk(&mut self) -> Option<Chunk> {
        self.verifier.chunk()
    }

    /// Reads and verifies the next part. Returns the [`Ending`] after the last one. Cancel safe.
    pub(crate) async fn advance(&mut self) -> Result<Option<Ending>, CallError> {
        if self.held.is_none() {
            let part = self.part().await?;
            let keys = self.wire.keys();
            if node_key(&part).is_none_or(|key| keys.lists(KeyUse::LAYER, &key)) {
                self.verifier.renew(&keys);
                return self.take(part).inspect_err(|error| self.fail(error));
            }
            self.held = Some((part, Instant::now() + KEYS_WAIT));
        }
        Box::pin(self.await_keys()).await;
        let Some((part, _)) = self.held.take() else { return Ok(None) };
        self.take(part).inspect_err(|error| self.fail(error))
    }

    async fn part(&mut self) -> Result<Part, CallError> {
        let id = self.exchange.id();
        let late = async |first_layer_deadline: Option<Instant>| match first_layer_deadline {
            Some(until) => runtime::sleep_until(until).await,
            None => std::future::pending().await,
        };
        let error = tokio::select! {
            biased;
            part = self.exchange.next() => match part {
                Ok(part) => return Ok(part),
                // [QUI-22] Requests on streams from that id on were not processed, however they
                // ended.
                Err(_) if self.wire.is_unprocessed(id) => CallError::GoingAway,
                Err(error) => error,
            },
            () = self.wire.not_processed(id) => CallError::GoingAway,
            () = late(self.first_layer_deadline) => CallError::TimedOut,
        };
        self.fail(&error);
        Err(error)
    }

    /// [NKY-9] Waits for a key list that contains the key of the held part.
    async fn await_keys(&mut self) {
        let Some((part, until)) = &self.held else { return };
        if let Some(key) = node_key(part) {
            let listed = self.wire.keys_with(key);
            // On timeout, the part is verified against the current list.
            let _elapsed = runtime::timeout_at(*until, listed).await;
        }
        self.verifier.renew(&self.wire.keys());
    }

    fn take(&mut self, part: Part) -> Result<Option<Ending>, CallError> {
        self.first_layer_deadline = None;
        match part {
            Part::Link(link) => {
                if !rejects_token(&link) {
                    self.authentication.mark_token_known();
                }
                self.is_admitted |= link.status() < Status::BAD_REQUEST;
                if link.step() == Step::SEGMENT {
                    self.has_segments = true;
                    let is_last =
                        |it: &&Layer| it.has(LayerFlags::CUT) || it.has(LayerFlags::COMPLETE);
                    self.last_segment = link.layer().filter(is_last).cloned();
                }
                let sent = (link.step() == Step::INPUT).then(|| self.exchange.take_sent());
                self.verifier.link_with(*link, sent.flatten())?;
            }
            Part::Interim(seal) => {
                let released = self.verifier.interim(*seal)?;
                if released && !self.verifier.keeps() {
                    self.exchange.reset_budget();
                }
            }
            Part::Seal(seal) => {
                let ending = self.verifier.seal(*seal)?.with_last_segment(self.last_segment.take());
                // [IDM-12] The node did not look at the write, as when it asks for a login.
                if ending.is_token_rejection() {
                    self.request.attempts.cancel();
                }
                return Ok(Some(ending.with_secrets(self.secrets.clone())));
            }
            Part::Secrets(secrets) => self.secrets = secrets,
            Part::Credit(size) => {
                // Only an admitted request gets credit.
                self.is_admitted = true;
                self.request.input.as_ref().ok_or(CallError::Lost)?.grant(size);
            }
            // The assembler rejects AUTH from a node.
            _ => {}
        }
        Ok(None)
    }

    /// Resets the stream and discards the buffered chunks.
    fn fail(&mut self, error: &CallError) {
        self.exchange.reset(error.close_code());
        self.verifier.discard_chunks();
    }
}

/// Awaits `response`, with the timeout of `request`.
///
/// The future is passed pinned, because it is large and would otherwise be copied.
pub(crate) async fn with_response_timeout<T>(
    request: &PreparedRequest,
    response: Pin<&mut impl Future<Output = Result<T, CallError>>>,
) -> Result<T, CallError> {
    // Dropping the exchange cancels the request at the node.
    let result = runtime::timeout(response_timeout(request), response).await;
    result.unwrap_or(Err(CallError::TimedOut))
}

/// Returns the time left to wait for the response to `request`.
pub(crate) fn response_timeout(request: &PreparedRequest) -> Duration {
    let left = request.not_after().saturating_sub(clock::now());
    Duration::from_micros(left).saturating_add(GRACE)
}

/// Returns the key that signed a part. [RCP-8] Only the keys of seals are checked against the list.
fn node_key(part: &Part) -> Option<PublicKey> {
    match part {
        Part::Interim(seal) | Part::Seal(seal) => Some(seal.key),
        _ => None,
    }
}

/// Returns whether `link` rejects the token. [QUI-10] The whole token is sent until the first
/// response other than 401.
fn rejects_token(link: &Link) -> bool {
    link.step() == Step::ADMIT && link.status() == Status::TOKEN_INVALID
}

/// Grace period for a response after the request's not-after. A node allows a client the same time
/// for its origin.
const GRACE: Duration = Duration::from_secs(limits::HEADER_TIMEOUT);
/// Timeout for a newer key list. KEYS travels on another stream than the response.
const KEYS_WAIT: Duration = Duration::from_secs(limits::KEYS_WAIT);

#[cfg(test)]
mod tests {
    use cmtp_codec::{Digest, Salt, Seal};

    use super::*;
    use crate::testing::{NODE, signing_key};

    #[test]
    fn only_the_keys_of_seals_are_waited_for() {
        // [NKY-9] [RCP-8]
        let node = signing_key(NODE).public();
        let admit = Layer::new(Step::ADMIT, signing_key(9).public(), 1, Salt([1; 16]));
        assert_eq!(node_key(&Part::Link(Box::new(Link::Layer(admit)))), None);
        let seal = Box::new(Seal::new(node, Digest::ZERO));
        assert_eq!(node_key(&Part::Interim(seal.clone())), Some(node));
        assert_eq!(node_key(&Part::Seal(seal)), Some(node));
    }
}
