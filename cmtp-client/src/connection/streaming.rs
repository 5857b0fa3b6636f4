//! Answers that are read while they come.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::session::SessionTarget;
use cmtp_codec::{Digest, Layer};
use cmtp_spec::{binding, remedies};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::task::AbortOnDropHandle;

use crate::message::answer::Answer;
use crate::message::ending::Ending;
use crate::message::error::CallError;
use crate::message::request::PreparedRequest;
use crate::message::verifier::Chunk;
use crate::quic::authentication::Authentication;
use crate::quic::reading::{Reading, in_time, patience};
use crate::session::{self, Authenticator};

/// An answer while it comes, such as a subscription's. Dropping it cancels the request.
///
/// Each run of bytes comes twice: at once, as [provisional](crate::ChunkVerdict::Provisional), and once more when the node has
/// signed for it, as [sealed](crate::ChunkVerdict::Sealed). Who acts on nothing that is not proved looks at the sealed ones only.
///
/// A session's token is renewed while the answer comes: a stream goes on as long as the session. One that was cut before its
/// end says so at its end: [`Ending::is_cut`].
///
/// In memory are the bytes that are not sealed yet, up to `answer_max` of [`crate::ClientConfig`]; layers are kept, all
/// together up to `answer_max`, only after [`Streaming::keeping`].
///
/// ```no_run
/// # async fn example(connection: cmtp_client::Connection) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::Request;
/// use cmtp_codec::Fqmn;
///
/// let target = Fqmn::parse("0xE:orders.created")?;
/// let mut orders = connection.open(Request::new(target)).await?;
/// while let Some(chunk) = orders.next().await? {
///     if chunk.is_sealed() {
///         println!("{} bytes that the node stands for", chunk.data.len());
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
    reading: Reading,
    token: TokenShown,
    /// What the node answered, as long as another session may make it another.
    refused: Option<Ending>,
    ending: Option<Ending>,
    /// Keeps the session alive while segments come.
    keeper: Option<AbortOnDropHandle<()>>,
}

/// How the token was shown. Closed: AUTH has these forms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenShown {
    /// By its digest alone; the node may ask for the whole.
    ByDigest,
    /// The node asked for the whole, which is not sent yet.
    Asked,
    /// Whole, or there is none.
    Whole,
    /// Not at all, in a handshake, or for the second time: what the node answers is the answer.
    Settled,
}

impl Streaming {
    /// Sends a request; with `keep` the whole answer stays in memory.
    pub(crate) async fn open(
        authenticator: &Arc<Authenticator>,
        request: &PreparedRequest,
        keep: bool,
    ) -> Result<Self, CallError> {
        let authentication = authenticator.current();
        // [QUI-10] AUTH with token and proof on every request stream until the node's first answer; from then on it SHOULD
        // send the digest alone.
        let by_digest = authentication.has_token() && authentication.was_answered();
        let wire = authenticator.wire();
        let mut reading = Reading::open(wire, request, &authentication, !by_digest, keep).await?;
        // What is kept as a whole is waited for as a whole.
        if !keep {
            reading.begins_within(patience(request));
        }
        let is_handshake = || SessionTarget::of(request.target()).is_some();
        let token = match by_digest {
            true => TokenShown::ByDigest,
            false if !authentication.has_token() && is_handshake() => TokenShown::Settled,
            false => TokenShown::Whole,
        };
        let authenticator = Arc::clone(authenticator);
        Ok(Self { authenticator, reading, token, refused: None, ending: None, keeper: None })
    }

    /// Sends a request and waits for its whole answer.
    pub(crate) async fn answer(
        authenticator: &Arc<Authenticator>,
        request: &PreparedRequest,
    ) -> Result<Answer, CallError> {
        let answer = pin!(async {
            let ending = Self::open(authenticator, request, true).await?.finish().await?;
            // It was opened to be kept, so it is there.
            ending.into_answer().ok_or(CallError::Lost)
        });
        in_time(request, answer).await
    }

    /// Sets within what time from now the answer has to begin, in place of the request's not-after and some more.
    #[must_use]
    pub fn begins_within(mut self, patience: Duration) -> Self {
        self.reading.begins_within(patience);
        self
    }

    /// Keeps all layers, so that the end holds a whole [`Answer`]; to be called before anything is read.
    #[must_use]
    pub fn keeping(mut self) -> Self {
        self.reading.keep();
        self
    }

    /// Drops the layers that [`Streaming::keeping`] kept, and keeps no more: for an answer that turns out to be long.
    pub fn forget(&mut self) {
        self.reading.forget();
    }

    /// The layer with the status and the fields of the answer, once the node signed for it: with the first sealed chunk it is
    /// there. After the end [`Ending`] has them.
    pub fn deciding(&self) -> Option<&Layer> {
        self.reading.deciding()
    }

    /// The same layer, also after the end.
    pub(crate) fn head(&self) -> Option<&Layer> {
        self.ending.as_ref().map_or_else(|| self.deciding(), Ending::deciding)
    }

    /// Whether the response has ended as an error, without any data.
    pub(crate) fn is_rejected(&self) -> bool {
        !self.reading.has_segments()
            && self.ending.as_ref().is_some_and(|it| it.refused_at().is_some())
    }

    /// The targets that the node resolved the request's name to, in order. Empty if the request's target is not a name.
    ///
    /// The list is complete and verified once the first sealed chunk has arrived.
    pub fn resolved(&self) -> &[String] {
        self.reading.resolved()
    }

    /// The request that is answered.
    pub const fn request(&self) -> &PreparedRequest {
        self.reading.request()
    }

    /// Whether all of the answer came; chunks of it may still be there to be taken.
    pub const fn is_over(&self) -> bool {
        self.ending.is_some()
    }

    /// Waits for the next chunk; `None` once the answer ended and all of it was verified. May be dropped and called again.
    ///
    /// # Errors
    /// [`CallError`]; nothing comes after one.
    pub async fn next(&mut self) -> Result<Option<Chunk>, CallError> {
        loop {
            if let Some(chunk) = self.reading.chunk() {
                return Ok(Some(chunk));
            }
            if self.ending.is_some() {
                return Ok(None);
            }
            self.advance().await?;
        }
    }

    /// Waits until [`Streaming::head`] is final, and takes no chunk. May be dropped and called again.
    pub(crate) async fn wait_for_head(&mut self) -> Result<(), CallError> {
        while self.ending.is_none() && !(self.reading.has_segments() && self.deciding().is_some()) {
            self.advance().await?;
        }
        Ok(())
    }

    /// Reads the next part of a response that has not ended, or sends the request again with another token.
    async fn advance(&mut self) -> Result<(), CallError> {
        if self.refused.is_some() {
            return Box::pin(self.show_another()).await;
        }
        if self.token == TokenShown::Asked {
            Box::pin(self.show_token()).await?;
        }
        let needs_keeper = self.needs_keeper();
        tokio::select! {
            biased;
            ending = self.reading.advance() => match ending? {
                Some(ending) => self.end(ending),
                None if self.reading.has_segments() => self.keep_session(),
                None => {}
            },
            // A stream on which nothing comes for long.
            () = self.authenticator.session_due(), if needs_keeper => self.keep_session(),
        }
        Ok(())
    }

    /// Waits for the end, verified. Chunks that were not taken before are lost.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn finish(mut self) -> Result<Ending, CallError> {
        while self.next().await?.is_some() {}
        self.ending.take().ok_or(CallError::Lost)
    }

    /// Takes the end of what was read, which may be a refusal that another token changes.
    fn end(&mut self, ending: Ending) {
        // [QUI-11] A client sends form 1 and the same origin bytes once more then, and only once.
        let asked = ending.is_about_token() && ending.remedy() == Some(remedies::RESEND_TOKEN.0);
        match self.token {
            TokenShown::ByDigest if asked => self.token = TokenShown::Asked,
            TokenShown::ByDigest | TokenShown::Whole
                if ending.is_about_token() && !self.ends_session() =>
            {
                self.refused = Some(ending);
            }
            _ => self.ending = Some(ending),
        }
    }

    async fn show_token(&mut self) -> Result<(), CallError> {
        let authentication = Arc::clone(self.reading.authentication());
        self.send_again(&authentication).await?;
        self.token = TokenShown::Whole;
        Ok(())
    }

    /// [SES-19] Where the user allowed it, opens a session that the node asks for, and sends the request again.
    async fn show_another(&mut self) -> Result<(), CallError> {
        // It stays until this is done, because whoever waits may stop and begin again.
        let Some(refused) = &self.refused else { return Ok(()) };
        let before = self.reading.authentication().token();
        // Boxed: it is large, and seldom needed.
        let is_opened = self.authenticator.opens_for(refused, before).boxed().await;
        self.token = TokenShown::Settled;
        if !is_opened {
            self.ending = self.refused.take();
            return Ok(());
        }
        let authentication = self.authenticator.current();
        let sent = self.send_again(&authentication).await;
        self.refused = None;
        sent
    }

    /// [IDM-6] Sends the same origin bytes once more.
    async fn send_again(&mut self, authentication: &Arc<Authentication>) -> Result<(), CallError> {
        let (wire, request) = (self.authenticator.wire(), self.reading.request());
        let keep = self.reading.keeps();
        self.reading = Reading::open(wire, request, authentication, true, keep).await?;
        Ok(())
    }

    /// A hangup is nothing that a session is opened for.
    fn ends_session(&self) -> bool {
        self.request().target() == binding::SESSION_HANGUP
    }

    /// Whether the stream would end with a token that nobody renews yet.
    fn needs_keeper(&self) -> bool {
        self.keeper.is_none()
            && self.reading.authentication().token() != Digest::ZERO
            && self.authenticator.has_session()
    }

    fn keep_session(&mut self) {
        if self.needs_keeper() {
            let keeping = keep_session(Arc::clone(&self.authenticator));
            self.keeper = Some(AbortOnDropHandle::new(tokio::spawn(keeping)));
        }
    }
}

/// Renews the session while a stream runs that it admitted, and shows the node each new token; never ends by itself.
///
/// [QUI-26] A stream ends once this connection has shown no valid token any more.
///
/// Boxed: what is sent here is read as a stream is.
fn keep_session(authenticator: Arc<Authenticator>) -> BoxFuture<'static, ()> {
    let keeping = async move {
        loop {
            tokio::time::sleep(authenticator.time_left()).await;
            authenticator.renew_in_time().await;
            // Other requests may have shown it by then.
            if !authenticator.current().was_answered()
                && let Err(error) = show_now(&authenticator).await
            {
                tracing::debug!(%error, "the renewed token is not shown");
                tokio::time::sleep(SHOW_AGAIN).await;
            }
        }
    };
    keeping.boxed()
}

/// [SES-5] The list needs a token and no scope.
async fn show_now(authenticator: &Arc<Authenticator>) -> Result<Answer, CallError> {
    let request = authenticator.prepare(session::list_request()?)?;
    Streaming::answer(authenticator, &request).await
}

const SHOW_AGAIN: Duration = Duration::from_secs(1);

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
    use crate::message::answer::BadAnswer;
    use crate::message::request::Request;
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

    /// Opens a stream whose first segment is there, and lets the node go on with it.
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
    async fn bytes_are_provisional_until_the_node_signed_for_them() {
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
        // Nothing was kept.
        assert!(ending.into_answer().is_none());
    }

    #[tokio::test]
    async fn a_stream_that_is_kept_ends_as_a_call_does() {
        let (_client, connection, peer, _control) = connect().await;
        let script = async {
            let mut streamed = Streamed::begin(peer.request().await, &peer).await;
            streamed.segment("one ", false).await;
            streamed.interim(|_| {}).await;
            streamed.segment("two", true).await;
            streamed.seal(|_| {}).await;
        };
        let (answer, ()) = tokio::join!(connection.call(ticks()), script);
        let answer = answer.unwrap();
        assert_eq!(answer.body().as_deref(), Some(&b"one two"[..]));
        assert_eq!(answer.replay().message.interims.len(), 1);
        let file = answer.to_saved().to_stored();
        let root = connection.node();
        let read = Unverified::from_stored(file).unwrap().verify(Some(&root)).unwrap();
        assert_eq!(read.verdict, Verdict::Authentic);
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
            // A key that is not in the node's list, and all else as it must be.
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
            // The node is told, and nothing comes after.
            let stopped = streamed.send.stopped().await.unwrap();
            assert_eq!(stopped, Some(quic::varint(CloseCode::BAD_CHAIN)));
            streaming.next().await.unwrap_err();
        }
    }

    #[tokio::test]
    async fn an_interim_of_another_connection_seals_nothing_unless_the_answer_is_recorded() {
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
    async fn who_stops_waiting_while_a_session_is_opened_can_begin_again() {
        // [SES-19]
        let login = |config| ClientConfig { login: Some(Login::default()), ..config };
        let (_client, connection, peer, _control) = connect_with(login).await;
        let mut streaming = connection.open(ticks()).await.unwrap();
        let refusal = |status| Sample { status, refused: true, unlogged: true, ..peer.answer() };
        let script = async {
            peer.request().await.answer(&refusal(Status::IDENTITY_REQUIRED)).await;
            peer.request().await
        };
        let _hello = tokio::select! {
            next = streaming.next() => unreachable!("{next:?}"),
            hello = script => hello,
        };
        let script = async {
            peer.request().await.answer(&refusal(Status::FORBIDDEN)).await;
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
    async fn only_what_is_not_sealed_counts_against_the_limit() {
        // [LIM-1]
        let small = |config| ClientConfig { answer_max: 2_000, ..config };
        let (_client, connection, peer, _control) = connect_with(small).await;
        let (mut streaming, mut streamed) = opened(&connection, &peer).await;
        let script = async {
            for _ in 0..20 {
                streamed.interim(|_| {}).await;
                streamed.segment("more", false).await;
            }
            // Twice the limit was sealed; now it is too much.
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
