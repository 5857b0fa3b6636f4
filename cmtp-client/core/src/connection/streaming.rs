//! Streamed responses.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_base::runtime::{self, AbortOnDropHandle};
use cmtp_codec::session::SessionTarget;
use cmtp_codec::{Digest, Layer};
use cmtp_spec::{Opcode, Status, binding, remedies};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::message::ending::Ending;
use crate::message::error::CallError;
use crate::message::progress::WriteProgress;
use crate::message::request::PreparedRequest;
use crate::message::response::Answer;
use crate::message::verifier::Chunk;
use crate::quic::authentication::Authentication;
use crate::quic::response_reader::{ResponseReader, response_timeout, with_response_timeout};
use crate::session::log_gate::may_precede_log_check;
use crate::session::{self, Authenticator};

/// A response that is read as it arrives, such as a subscription. Dropping it cancels the request.
///
/// Each chunk is yielded twice: immediately as [provisional](crate::ChunkVerdict::Provisional), and
/// again as [sealed](crate::ChunkVerdict::Sealed) once the node has signed it. To act only on
/// verified data, ignore the provisional chunks.
///
/// A session's token is renewed while the stream runs, so the stream can last as long as the
/// session. [`Ending::is_cut`] reports whether it ended early.
///
/// Unsealed bytes are buffered up to `answer_max` of [`crate::ClientConfig`]. Layers are retained
/// only after [`Streaming::keeping`], and `answer_max` then limits the whole response.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example(connection: cmtp_client::Connection) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::Request;
/// use cmtp_codec::Fqmn;
///
/// let target = Fqmn::parse("0xE:orders.created")?;
/// let mut orders = connection.open(Request::new(target)).await?;
/// while let Some(chunk) = orders.next().await? {
///     if chunk.is_sealed() {
///         println!("{} bytes signed by the node", chunk.data.len());
///     }
/// }
/// let ending = orders.finish().await?;
/// println!("{}, {}", ending.status(), if ending.is_cut() { "cut" } else { "complete" });
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Streaming {
    authenticator: Arc<Authenticator>,
    reader: ResponseReader,
    token: TokenForm,
    /// A token rejection, held back while a new or renewed session might resolve it.
    rejection: Option<Ending>,
    ending: Option<Ending>,
    /// Whether the request was sent without the check of the node's log, which is still to be made.
    is_ahead_of_log: bool,
    /// The task that renews the session while segments arrive.
    renewal_task: Option<AbortOnDropHandle<()>>,
}

/// The form in which the AUTH frame carried the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenForm {
    /// Only the digest. The node may request the whole token.
    ByDigest,
    /// The node requested the whole token, which has not been sent yet.
    WholeRequested,
    /// The whole token, or no token.
    Whole,
    /// The response is final: this is a handshake request without a token, or the second attempt.
    Final,
}

impl Streaming {
    /// Sends a request. If `keep` is set, the whole response is retained in memory.
    pub(crate) async fn open(
        authenticator: &Arc<Authenticator>,
        request: &PreparedRequest,
        keep: bool,
    ) -> Result<Self, CallError> {
        let is_unchecked = !authenticator.is_log_checked();
        let is_ahead_of_log = is_unchecked && may_precede_log_check(request);
        // A revocation is safe on any log.
        if is_unchecked && !is_ahead_of_log && request.target() != binding::SESSION_HANGUP {
            authenticator.check_log().await?;
        }
        let authentication = authenticator.current();
        // [QUI-10] Send token and proof on every request until the node's first response. After
        // that a client SHOULD send only the digest.
        let by_digest = authentication.has_token() && authentication.is_token_known();
        let wire = authenticator.wire();
        let mut reader =
            ResponseReader::open(wire, request, &authentication, !by_digest, keep).await?;
        WriteProgress::Sent.report(request, authenticator.write_observer);
        // A retained response has one timeout for all of it instead.
        if !keep {
            reader.begins_within(response_timeout(request));
        }
        let is_handshake = || SessionTarget::of(request.target()).is_some();
        let token = match by_digest {
            true => TokenForm::ByDigest,
            false if !authentication.has_token() && is_handshake() => TokenForm::Final,
            false => TokenForm::Whole,
        };
        let authenticator = Arc::clone(authenticator);
        Ok(Self {
            authenticator,
            reader,
            token,
            rejection: None,
            ending: None,
            is_ahead_of_log,
            renewal_task: None,
        })
    }

    /// Sends a request and waits for the whole response.
    pub(crate) async fn call(
        authenticator: &Arc<Authenticator>,
        request: &PreparedRequest,
    ) -> Result<Answer, CallError> {
        let response = pin!(async {
            let ending = Self::open(authenticator, request, true).await?.finish().await?;
            // The layers were retained, so this cannot fail.
            ending.into_answer().ok_or(CallError::Lost)
        });
        with_response_timeout(request, response).await
    }

    /// Sets the timeout for the start of the response, counted from now. The default is the
    /// request's deadline plus a grace period.
    #[must_use]
    pub fn begins_within(mut self, timeout: Duration) -> Self {
        self.reader.begins_within(timeout);
        self
    }

    /// Retains all layers, so that [`Ending::into_answer`] can return the whole [`Answer`]. Call
    /// this before reading.
    #[must_use]
    pub fn keeping(mut self) -> Self {
        self.reader.keep();
        self
    }

    /// Undoes [`Streaming::keeping`] and drops the retained layers. Use this if a response turns
    /// out to be large.
    pub fn forget(&mut self) {
        self.reader.forget();
    }

    /// Encodes the exchange in stored form as it arrives, so that a response of any size can be
    /// saved. Call this before reading, and [`Streaming::take_recorded`] after each sealed chunk.
    ///
    /// The copy of a shared door's call for a user withholds the parts with a password or a token. Only the feature
    /// `view` can find those. Without it, that copy withholds every body, the query and the private headers.
    #[must_use]
    pub fn recording(mut self) -> Self {
        self.reader.record();
        self
    }

    /// Changes from [`Streaming::keeping`] to recording, which starts with the retained layers and withholds nothing.
    /// Use this after a sealed chunk, if a response turns out to be large. It has no effect once the response is over.
    pub fn record_instead(&mut self) {
        self.reader.record_instead();
    }

    /// Returns the next verified bytes of the stored form. Once the response is over, the results
    /// of all calls together are a file that `cmtp verify` accepts.
    pub fn take_recorded(&mut self) -> Bytes {
        self.reader.take_recorded()
    }

    /// Asks the node to end a streamed response. Unlike after a drop, the final seal still arrives,
    /// so continue to read.
    pub fn stop(&self) {
        self.reader.stop();
    }

    /// Returns the secret headers of an HTTP service's response. See [`Answer::secrets`].
    pub fn secrets(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.head().into_iter().flat_map(|layer| self.reader.secrets().of_layer(layer))
    }

    /// Returns the layer with the response's status and fields, once the node has signed it.
    ///
    /// It is available with the first sealed chunk. After the stream has ended, use [`Ending`].
    pub fn deciding(&self) -> Option<&Layer> {
        self.reader.deciding()
    }

    /// Like [`Streaming::deciding`], but also works after the stream has ended.
    pub(crate) fn head(&self) -> Option<&Layer> {
        self.ending.as_ref().map_or_else(|| self.deciding(), Ending::deciding)
    }

    /// Returns whether the response has ended as an error, without any data.
    pub(crate) fn is_rejected(&self) -> bool {
        !self.reader.has_segments()
            && self.ending.as_ref().is_some_and(|it| it.refused_at().is_some())
    }

    /// Returns whether the node has passed the request to a backing service.
    pub(crate) const fn is_dispatched(&self) -> bool {
        self.reader.is_dispatched()
    }

    /// Returns the targets that the node resolved the request's name to, in order. Empty if the
    /// request's target is not a name.
    ///
    /// The list is complete and verified once the first sealed chunk has arrived.
    pub fn resolved(&self) -> &[String] {
        self.reader.resolved()
    }

    /// Returns the request.
    pub const fn request(&self) -> &PreparedRequest {
        self.reader.request()
    }

    /// Returns whether the whole response has arrived. Chunks may still be buffered.
    pub const fn is_over(&self) -> bool {
        self.ending.is_some()
    }

    /// Waits for the next chunk. Returns `None` once the response has ended and is fully verified.
    ///
    /// This method is cancel safe.
    ///
    /// # Errors
    /// [`CallError`]. The stream yields no more chunks after an error.
    pub async fn next(&mut self) -> Result<Option<Chunk>, CallError> {
        loop {
            self.check_log().await?;
            if let Some(chunk) = self.reader.chunk() {
                return Ok(Some(chunk));
            }
            if self.ending.is_some() {
                return Ok(None);
            }
            self.advance().await?;
        }
    }

    async fn wait_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<(), CallError> {
        while self.ending.is_none() && !self.has_streamed_head() && !is_done(self) {
            self.advance().await?;
        }
        self.check_log().await
    }

    /// Returns whether this is a duplex call, and the node has asked for input.
    pub(crate) fn has_credit(&self) -> bool {
        self.request().input.as_ref().is_some_and(|input| input.has_started())
    }

    /// Returns whether this is a request of the session handshake, which needs no token.
    fn is_open_request(&self) -> bool {
        !self.reader.authentication().has_token()
            && SessionTarget::of(self.request().target()).is_some()
    }

    /// [QUI-28] Withholds an admitted response until the node's checkpoint is verified. Cancel safe.
    async fn check_log(&mut self) -> Result<(), CallError> {
        let is_rejection = |it: &Ending| !self.reader.is_admitted() && !it.is_token_rejection();
        if self.is_ahead_of_log && self.ending.as_ref().is_some_and(is_rejection) {
            // A node with another history may have other policies. It has not always accepted the token yet.
            self.authenticator.check_log().await?;
            self.is_ahead_of_log = false;
        }
        if !self.reader.is_admitted() || self.is_open_request() {
            return Ok(());
        }
        self.authenticator.note_admission();
        match self.authenticator.is_log_checked() || self.is_revocation() {
            true => Ok(()),
            false => Box::pin(self.authenticator.await_log(true)).await,
        }
    }

    /// Reads the next part of a response that has not ended, or sends the request again with
    /// another token.
    async fn advance(&mut self) -> Result<(), CallError> {
        if self.rejection.is_some() {
            return Box::pin(self.retry_with_new_session()).await;
        }
        if self.token == TokenForm::WholeRequested {
            Box::pin(self.resend_whole_token()).await?;
        }
        let needs_renewal_task = self.needs_renewal_task();
        tokio::select! {
            biased;
            ending = self.reader.advance() => match ending {
                Ok(Some(ending)) => self.end(ending),
                Ok(None) if self.reader.has_segments() => self.keep_session(),
                Ok(None) => {}
                Err(error) if self.is_ahead_of_log => return Err(self.authenticator.explain(error)),
                Err(error) => return Err(error),
            },
            // Renew the session even if the stream stays silent.
            () = self.authenticator.session_due(), if needs_renewal_task => self.keep_session(),
        }
        Ok(())
    }

    /// Waits for the verified end of the response. Unread chunks are discarded.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn finish(mut self) -> Result<Ending, CallError> {
        while self.next().await?.is_some() {}
        self.ending.take().ok_or(CallError::Lost)
    }

    /// Handles the end of a response, which may be a token rejection that can be retried.
    fn end(&mut self, ending: Ending) {
        if let Some(progress) = WriteProgress::of(&ending) {
            progress.report(self.request(), self.authenticator.write_observer);
        }
        // [QUI-11] The client then resends the same origin bytes with AUTH form 1, exactly once.
        let wants_whole_token =
            ending.is_token_rejection() && ending.remedy() == Some(remedies::RESEND_TOKEN.0);
        let wants_new_token = ending.is_token_rejection() || self.has_lapsed_in_queue(&ending);
        match self.token {
            TokenForm::ByDigest if wants_whole_token => self.token = TokenForm::WholeRequested,
            TokenForm::ByDigest | TokenForm::Whole if wants_new_token && !self.is_revocation() => {
                self.rejection = Some(ending);
            }
            _ => self.ending = Some(ending),
        }
    }

    /// [STT-3] Returns whether the token expired or was revoked between the admission of a write
    /// and its turn.
    fn has_lapsed_in_queue(&self, ending: &Ending) -> bool {
        let is_queued = [Opcode::SW, Opcode::EW, Opcode::AW, Opcode::RW]
            .contains(&Opcode::of_target(self.request().target()));
        // [QUI-11] A 401 after a dispatch layer is a service's.
        is_queued
            && !self.is_dispatched()
            && ending.status() == Status::TOKEN_INVALID
            && ending.remedy() == Some(remedies::RENEW_TOKEN.0)
    }

    async fn resend_whole_token(&mut self) -> Result<(), CallError> {
        let authentication = Arc::clone(self.reader.authentication());
        self.send_again(&authentication).await?;
        self.token = TokenForm::Whole;
        Ok(())
    }

    /// [SES-19] Opens a session if the user allowed that, and resends the request.
    async fn retry_with_new_session(&mut self) -> Result<(), CallError> {
        // Leave the rejection in place until the end, for cancel safety.
        let Some(rejection) = &self.rejection else { return Ok(()) };
        let before = self.reader.authentication().token();
        let is_opened = self.authenticator.recover_from(rejection, before).await;
        self.token = TokenForm::Final;
        if !is_opened {
            self.ending = self.rejection.take();
            return Ok(());
        }
        let checked = self.authenticator.check_log().await;
        let authentication = self.authenticator.current();
        let sent = match checked {
            Ok(()) => self.send_again(&authentication).await,
            failed => failed,
        };
        self.rejection = None;
        sent
    }

    /// [IDM-6] Resends the same origin bytes.
    async fn send_again(&mut self, authentication: &Arc<Authentication>) -> Result<(), CallError> {
        let (wire, request) = (self.authenticator.wire(), self.reader.request());
        let (keep, records) = (self.reader.keeps(), self.reader.records());
        self.reader = ResponseReader::open(wire, request, authentication, true, keep).await?;
        WriteProgress::Sent.report(self.request(), self.authenticator.write_observer);
        if records {
            self.reader.record();
        }
        Ok(())
    }

    /// Returns whether the request revokes a session. Such a request never triggers a login.
    fn is_revocation(&self) -> bool {
        self.request().target() == binding::SESSION_HANGUP
    }

    /// Returns whether the stream uses a renewable token and has no renewal task yet.
    fn needs_renewal_task(&self) -> bool {
        self.renewal_task.is_none()
            && self.reader.authentication().token() != Digest::ZERO
            && self.authenticator.is_renewable()
    }

    fn keep_session(&mut self) {
        if self.needs_renewal_task() {
            let keeping = keep_session(Arc::clone(&self.authenticator));
            self.renewal_task = Some(AbortOnDropHandle::new(runtime::spawn(keeping)));
        }
    }
}

#[doc(hidden)]
impl Streaming {
    /// Returns whether the node may have the whole request. Until then a drop has no effect.
    pub const fn is_sent(&self) -> bool {
        self.reader.is_sent()
    }

    /// Like [`Streaming::next`], but returns only sealed bytes. They are empty if there is nothing new
    /// but recorded bytes to take.
    pub async fn next_sealed(&mut self) -> Result<Option<Bytes>, CallError> {
        loop {
            self.check_log().await?;
            match self.reader.chunk() {
                Some(chunk) if chunk.is_sealed() => return Ok(Some(chunk.data)),
                Some(_) => {}
                None if self.ending.is_some() => return Ok(None),
                None if self.reader.has_recorded() => return Ok(Some(Bytes::new())),
                None => self.advance().await?,
            }
        }
    }

    /// Waits until `Streaming::head` is final, without consuming a chunk. Cancel safe.
    pub async fn wait_for_head(&mut self) -> Result<(), CallError> {
        self.wait_until(|_| false).await
    }

    /// Like [`Streaming::wait_for_head`], but also returns once the node has asked for input.
    pub async fn wait_for_credit(&mut self) -> Result<(), CallError> {
        self.wait_until(Self::has_credit).await
    }

    /// Like [`Streaming::wait_for_head`], but also returns once there are recorded bytes to take.
    pub async fn wait_for_recorded(&mut self) -> Result<(), CallError> {
        self.wait_until(|this| this.reader.has_recorded()).await
    }

    /// Returns whether the response is a stream, and a seal covers its head.
    pub fn has_streamed_head(&self) -> bool {
        self.reader.has_segments() && self.deciding().is_some()
    }

    /// Limits the bytes of input that [`Streaming::recording`] stores. It has hashes of the rest.
    pub fn limit_recorded_input(&mut self, bytes: u64) {
        self.reader.limit_recorded_input(bytes);
    }
}

/// Renews the session of a running stream and sends each new token to the node. Runs until it is
/// aborted.
///
/// [QUI-26] A stream ends once its connection has no valid token.
///
/// Boxed to break the recursion: its own requests are read by a [`Streaming`].
fn keep_session(authenticator: Arc<Authenticator>) -> BoxFuture<'static, ()> {
    let keeping = async move {
        loop {
            runtime::sleep(authenticator.time_left()).await;
            authenticator.renew_if_due().await;
            // Another request may have sent the new token already.
            if !authenticator.current().is_token_known()
                && let Err(error) = send_token(&authenticator).await
            {
                tracing::debug!(%error, "failed to send the renewed token");
                runtime::sleep(RESEND_DELAY).await;
            }
        }
    };
    keeping.boxed()
}

/// [SES-5] Sends the current token with a session list request, which needs no scope.
async fn send_token(authenticator: &Arc<Authenticator>) -> Result<Answer, CallError> {
    let request = authenticator.prepare(session::list_request()?).await?;
    Streaming::call(authenticator, &request).await
}

const RESEND_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::Arc;

    use cmtp_codec::{Fault, Fqmn, Place, Seal, Unverified, Verdict};
    use cmtp_spec::{CloseCode, Status};
    use quinn::SendStream;

    use super::*;
    use crate::connection::Connection;
    use crate::connection::client::{Client, ClientConfig};
    use crate::identity::Identity;
    use crate::message::request::Request;
    use crate::message::response::BadAnswer;
    use crate::message::verifier::ChunkVerdict::{self, Provisional, Sealed};
    use crate::quic;
    use crate::session::Login;
    use crate::testing::{FakeConnection, FakeNode, NODE, Sample, Streamed, signing_key};
    use crate::trust::Trust;

    async fn connect() -> (Client, Connection, FakeConnection, SendStream) {
        connect_with(|config| config).await
    }

    async fn connect_with(
        change: impl FnOnce(ClientConfig) -> ClientConfig,
    ) -> (Client, Connection, FakeConnection, SendStream) {
        let node = FakeNode::listen(NODE, binding::ALPN);
        let identity = Arc::new(Identity::from_seed(&[2; 32]).unwrap());
        let client = Client::new(change(ClientConfig::new(identity))).unwrap();
        let connecting = client.connect(node.address(), "localhost", Trust::FirstUse);
        let (connection, (peer, control)) = tokio::join!(connecting, node.greet());
        (client, connection.unwrap(), peer, control)
    }

    fn ticks() -> Request {
        Request::new(Fqmn::parse("0xS:time:ticks").unwrap())
    }

    fn text(chunk: Option<Chunk>) -> Option<(String, ChunkVerdict)> {
        let chunk = chunk?;
        Some((String::from_utf8(chunk.data.to_vec()).unwrap(), chunk.standing))
    }

    /// Opens a stream, reads its first segment, and returns both sides.
    async fn opened(connection: &Connection, peer: &FakeConnection) -> (Streaming, Streamed) {
        let mut streaming = connection.open(ticks()).await.unwrap();
        let script = async {
            let mut streamed = Streamed::begin(peer.request().await, peer).await;
            streamed.segment("one ", false).await;
            streamed
        };
        let (chunk, streamed) = tokio::join!(streaming.next(), script);
        assert_eq!(text(chunk.unwrap()), Some(("one ".to_owned(), Provisional)));
        (streaming, streamed)
    }

    #[tokio::test]
    async fn bytes_are_provisional_until_sealed() {
        // [HSH-5] [RCP-14] [QUI-20]
        let (_client, connection, peer, _control) = connect().await;
        let (mut streaming, mut streamed) = opened(&connection, &peer).await;
        streamed.interim(|_| {}).await;
        let (sealed, ()) = tokio::join!(streaming.next(), streamed.segment("two", true));
        assert_eq!(text(sealed.unwrap()), Some(("one ".to_owned(), Sealed)));
        let chunk = streaming.next().await.unwrap();
        assert_eq!(text(chunk), Some(("two".to_owned(), Provisional)));
        let (sealed, ()) = tokio::join!(streaming.next(), streamed.seal(|_| {}));
        assert_eq!(text(sealed.unwrap()), Some(("two".to_owned(), Sealed)));
        assert_eq!(streaming.next().await.unwrap(), None);
        let ending = streaming.finish().await.unwrap();
        assert_eq!((ending.status(), ending.verdict()), (Status::OK, Verdict::Authentic));
        assert_eq!(ending.layers(), 5);
        // No layers were retained.
        assert!(ending.into_answer().is_none());
    }

    #[tokio::test]
    async fn call_collects_a_streamed_response() {
        let (_client, connection, peer, _control) = connect().await;
        let script = async {
            let mut streamed = Streamed::begin(peer.request().await, &peer).await;
            streamed.segment("one ", false).await;
            streamed.interim(|_| {}).await;
            streamed.segment("two", true).await;
            streamed.seal(|_| {}).await;
        };
        let (response, ()) = tokio::join!(connection.call(ticks()), script);
        let response = response.unwrap();
        assert_eq!(response.body().as_deref(), Some(&b"one two"[..]));
        assert_eq!(response.replay().message.interims.len(), 1);
        let file = response.to_saved().to_stored();
        let root = connection.node();
        let read = Unverified::from_stored(file).unwrap().verify(Some(&root)).unwrap();
        assert_eq!(read.verdict, Verdict::Authentic);
    }

    #[tokio::test]
    async fn a_recording_equals_the_stored_form() {
        // [STO-5]
        let (_client, connection, peer, _control) = connect().await;
        let mut streaming = connection.open(ticks()).await.unwrap().recording().keeping();
        let script = async {
            let mut streamed = Streamed::begin(peer.request().await, &peer).await;
            streamed.segment("one ", false).await;
            streamed.interim(|_| {}).await;
            streamed.segment("two", true).await;
            streamed.seal(|_| {}).await;
        };
        let read = async {
            let mut recorded = Vec::new();
            while let Some(chunk) = streaming.next().await.unwrap() {
                let bytes = streaming.take_recorded();
                assert_eq!(bytes.is_empty(), !chunk.is_sealed());
                recorded.extend(bytes);
            }
            recorded
        };
        let (recorded, ()) = tokio::join!(read, script);
        let response = streaming.finish().await.unwrap().into_answer().unwrap();
        assert_eq!(recorded, response.to_saved().to_stored());
    }

    #[tokio::test]
    async fn a_forged_interim_seals_nothing() {
        // [HSH-5] [RCP-5] [RCP-8]
        let (node, stranger) = (signing_key(NODE), signing_key(9));
        type Forge = fn(&mut Seal);
        let table: [(_, Forge, _); 3] = [
            (&node, |seal| seal.hash = Digest([1; 32]), Some(Fault::OtherSeal)),
            // A signature that is not the node's.
            (&node, |seal| seal.receipt.as_mut().unwrap().signature.0[0] ^= 1, None),
            // A valid seal by a key that is not in the node's list.
            (&stranger, |_| {}, Some(Fault::ForeignKey)),
        ];
        for (key, forge, fault) in table {
            let (_client, connection, peer, _control) = connect().await;
            let (mut streaming, mut streamed) = opened(&connection, &peer).await;
            streamed.interim_by(key, forge).await;
            let error = streaming.next().await.unwrap_err();
            let CallError::Bad(BadAnswer::Invalid(invalid)) = error else {
                unreachable!("{error}")
            };
            assert_eq!(invalid.place, Place::Interim(4), "{invalid}");
            match fault {
                Some(fault) => assert_eq!(invalid.fault, fault),
                None => assert!(matches!(invalid.fault, Fault::Receipt(_)), "{invalid}"),
            }
            // The client stops the stream and yields nothing more.
            let stopped = streamed.send.stopped().await.unwrap();
            assert_eq!(stopped, Some(quic::varint(CloseCode::BAD_CHAIN)));
            streaming.next().await.unwrap_err();
        }
    }

    #[tokio::test]
    async fn interim_from_another_connection_seals_nothing_unless_recorded() {
        // [QUI-21]
        for recorded in [true, false] {
            let (_client, connection, peer, _control) = connect().await;
            let (_other_client, _other, elsewhere, _other_control) = connect().await;
            let mut streaming = connection.open(ticks()).await.unwrap();
            let script = async {
                let mut streamed = Streamed::begin(peer.request().await, &elsewhere).await;
                streamed.segment("one ", false).await;
                streamed.interim(|_| {}).await;
                streamed.segment("two", true).await;
                streamed.seal(|seal| seal.recorded = recorded).await;
            };
            let read = async {
                let first = streaming.next().await.unwrap();
                let second = streaming.next().await.unwrap();
                (first, second, streaming.next().await)
            };
            let ((first, second, third), ()) = tokio::join!(read, script);
            assert!(!first.unwrap().is_sealed() && !second.unwrap().is_sealed());
            match third {
                Ok(third) => assert!(recorded && third.unwrap().is_sealed()),
                Err(error) => {
                    assert!(!recorded, "{error}");
                    assert!(matches!(error, CallError::Bad(BadAnswer::OtherConnection)));
                }
            }
        }
    }

    #[tokio::test]
    async fn next_is_cancel_safe_during_login() {
        // [SES-19]
        let login = |config| ClientConfig { login: Some(Login::default()), ..config };
        let (_client, connection, peer, _control) = connect_with(login).await;
        let mut streaming = connection.open(ticks()).await.unwrap();
        let rejection = |status| Sample { status, refused: true, unlogged: true, ..peer.answer() };
        let script = async {
            peer.request().await.answer(&rejection(Status::IDENTITY_REQUIRED)).await;
            peer.request().await
        };
        let _hello = tokio::select! {
            next = streaming.next() => unreachable!("{next:?}"),
            hello = script => hello,
        };
        let script = async {
            peer.request().await.answer(&rejection(Status::FORBIDDEN)).await;
        };
        let (next, ()) = tokio::join!(streaming.next(), script);
        assert_eq!(next.unwrap(), None);
        assert_eq!(streaming.finish().await.unwrap().status(), Status::IDENTITY_REQUIRED);
    }

    #[tokio::test]
    async fn a_stream_that_is_dropped_is_cancelled() {
        // [QUI-8]
        let (_client, connection, peer, _control) = connect().await;
        let (streaming, streamed) = opened(&connection, &peer).await;
        drop(streaming);
        let code = streamed.send.stopped().await.unwrap();
        assert_eq!(code, Some(quic::varint(CloseCode::CANCELLED)));
    }

    #[tokio::test]
    async fn a_stream_outlives_the_connection_that_was_dropped() {
        let (_client, connection, peer, _control) = connect().await;
        let (mut streaming, mut streamed) = opened(&connection, &peer).await;
        drop(connection);
        let (chunk, ()) = tokio::join!(streaming.next(), streamed.segment("two", true));
        assert_eq!(text(chunk.unwrap()), Some(("two".to_owned(), Provisional)));
        drop(streaming);
        assert_eq!(peer.close_code().await, CloseCode::NO_ERROR);
    }

    #[tokio::test]
    async fn only_unsealed_bytes_count_against_the_limit() {
        // [LIM-1]
        let small = |config| ClientConfig { answer_max: 2_000, ..config };
        let (_client, connection, peer, _control) = connect_with(small).await;
        let (mut streaming, mut streamed) = opened(&connection, &peer).await;
        let script = async {
            for _ in 0..20 {
                streamed.interim(|_| {}).await;
                streamed.segment("more", false).await;
            }
            // Twice the limit was sealed so far. Now exceed it with unsealed data.
            for _ in 0..60 {
                streamed.segment("more", false).await;
            }
        };
        let read = async {
            let mut sealed = 0;
            loop {
                match streaming.next().await {
                    Ok(chunk) => sealed += usize::from(chunk.unwrap().is_sealed()),
                    Err(error) => return (sealed, error),
                }
            }
        };
        let ((sealed, error), ()) = tokio::join!(read, script);
        assert!(matches!(error, CallError::TooLarge { max: 2_000 }), "{error}");
        assert_eq!(sealed, 20);
    }
}
