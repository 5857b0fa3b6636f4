//! A connection to one node. See `cmtp-spec/spec/09-quic.md`.

#[cfg_attr(target_arch = "wasm32", path = "connection/carrier_browser.rs")]
#[cfg_attr(
    not(any(feature = "tunnel", target_arch = "wasm32")),
    path = "connection/carrier_disabled.rs"
)]
mod carrier;
pub mod channel;
pub(crate) mod client;
pub(crate) mod dial;
pub(crate) mod failover;
mod fallback;
pub(crate) mod lines;
pub(crate) mod link;
pub mod retry;
pub(crate) mod streaming;
pub(crate) mod tls_sessions;
mod tunnel;

use std::net::SocketAddr;
use std::sync::Arc;

use cmtp_codec::fleet::{Certificate, Pin};
#[cfg(not(target_arch = "wasm32"))]
use cmtp_codec::team::Invitation;
use cmtp_codec::{KeyList, PublicKey, Revocation, Verified};

use crate::connection::streaming::Streaming;
use crate::identity::Identity;
use crate::identity::token::Token;
use crate::message::error::CallError;
use crate::message::request::{PrepareError, PreparedRequest, Request};
use crate::message::response::Answer;
use crate::quic::control::Settings;
use crate::quic::wire::Wire;
use crate::session::{self, Authenticator, Login, LoginError, Offered, Session};
use crate::trust::known_logs::LogSeen;
use crate::trust::known_nodes::{KnownNodes, KnownNodesError};
use crate::trust::{KnownNode, TrustedBy};

/// A connection to an authenticated node.
///
/// Calls run concurrently. The connection closes when its last clone and its last [`Streaming`] are
/// dropped. Use a [`Channel`](crate::Channel) to reconnect and retry automatically.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example(connection: cmtp_client::Connection) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::Request;
/// use cmtp_codec::Fqmn;
///
/// let response = connection.call(Request::new(Fqmn::parse("0xS:echo")?).body("hi")).await?;
/// println!("{}: {:?}", response.status(), response.body());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Connection {
    pub(crate) authenticator: Arc<Authenticator>,
}

impl Connection {
    pub(crate) fn new(authenticator: Authenticator) -> Self {
        Self { authenticator: Arc::new(authenticator) }
    }

    pub(crate) fn wire(&self) -> &Wire {
        self.authenticator.wire()
    }

    /// Sends `token` with all further requests. Requests in flight are not affected.
    pub fn show(&self, token: &Token) {
        self.authenticator.show(token);
    }

    /// Returns the caller's identity.
    pub fn identity(&self) -> &Arc<Identity> {
        self.authenticator.identity()
    }

    /// Returns the node's root key, which identifies it.
    pub fn node(&self) -> PublicKey {
        self.wire().node
    }

    /// Returns the key of the node's fleet, unless the node is in none or was trusted by its own DID.
    pub fn fleet(&self) -> Option<PublicKey> {
        self.wire().fleet
    }

    /// Returns the node's latest key list. It can change during the connection.
    pub fn keys(&self) -> Arc<Verified<KeyList>> {
        self.wire().keys()
    }

    /// Returns the method by which the node was authenticated.
    pub(crate) fn trusted_by(&self) -> TrustedBy {
        self.wire().trusted_by
    }

    /// Returns the node's socket address. Its IP address is 192.0.0.8 if only a proxy or a browser knows the real one.
    pub fn remote_address(&self) -> SocketAddr {
        self.wire().quic.remote_address()
    }

    /// Returns the settings that the node announced.
    pub fn settings(&self) -> &Settings {
        &self.wire().settings
    }

    /// Sends a request and waits for its verified response.
    ///
    /// A response with an error status is returned as `Ok`. To retry with identical bytes after an
    /// error, use [`Connection::prepare`] and [`Connection::send`].
    ///
    /// # Errors
    /// [`CallError`]. If [`CallError::is_outcome_unknown`], a write may have taken effect.
    pub async fn call(&self, request: Request) -> Result<Answer, CallError> {
        self.send(&self.authenticator.prepare(request).await?).await
    }

    /// Builds the origin layer of a request to this node, which fixes the request's bytes.
    ///
    /// # Errors
    /// [`PrepareError`].
    pub fn prepare(&self, request: Request) -> Result<PreparedRequest, PrepareError> {
        self.authenticator.handshake().draft(request)?.sign_now(self.identity())
    }

    /// Sends or resends a prepared request and waits for its verified response.
    ///
    /// # Errors
    /// As [`Connection::call`].
    pub async fn send(&self, request: &PreparedRequest) -> Result<Answer, CallError> {
        self.authenticator.renew_if_due().await;
        let response = Streaming::call(&self.authenticator, request).await?;
        Ok(response.with_unknown_attempt(request.may_have_been_sent()))
    }

    /// Sends a request and returns its response as a stream. Use this for long or unbounded
    /// responses.
    ///
    /// # Errors
    /// [`CallError`]. A response with an error status is not an error.
    pub async fn open(&self, request: Request) -> Result<Streaming, CallError> {
        self.open_prepared(&self.authenticator.prepare(request).await?).await
    }

    /// Like [`Connection::open`], for a prepared request.
    ///
    /// # Errors
    /// As [`Connection::open`].
    pub async fn open_prepared(&self, request: &PreparedRequest) -> Result<Streaming, CallError> {
        self.authenticator.renew_if_due().await;
        Streaming::open(&self.authenticator, request, false).await
    }

    /// Asks the node which credentials it accepts, and how to obtain them from its identity
    /// providers. This changes nothing at the node.
    ///
    /// # Errors
    /// [`LoginError`].
    pub async fn login_options(&self) -> Result<session::LoginOptions, LoginError> {
        self.authenticator.handshake().options().await
    }

    /// Uses an invitation to make this identity a member of the node's team. It needs a session.
    ///
    /// The body of a successful response is a [`cmtp_codec::team::Changed`].
    ///
    /// # Errors
    /// [`CallError`].
    #[cfg(not(target_arch = "wasm32"))]
    pub async fn join(&self, invitation: &Invitation) -> Result<Answer, CallError> {
        let join = invitation.accept(&self.node(), &self.authenticator.identity().did());
        self.call(session::join_request(&join)?).await
    }

    /// Starts a login with the credentials in `login` and returns the node's offer.
    ///
    /// # Errors
    /// [`LoginError`].
    pub async fn begin_login(&self, login: &Login) -> Result<Offered, LoginError> {
        self.authenticator.handshake().begin(login).await
    }

    /// Obtains a new token for a grant that has not expired. Any connection to the grant's node
    /// works.
    ///
    /// # Errors
    /// [`LoginError`].
    pub async fn renew(&self, session: &Session) -> Result<Session, LoginError> {
        self.authenticator.handshake().renew(session).await
    }

    /// Revokes one or all sessions of this identity.
    ///
    /// `what` is the `jti` of a token, or the identity's DID for all sessions. `None` means the
    /// current session. Check the status of the response for the result.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn hang_up(&self, what: Option<&str>) -> Result<Answer, CallError> {
        self.call(session::hangup_request(what)?).await
    }

    /// Submits a revocation signed by a recovery key. The node then rejects that persona.
    ///
    /// Any caller can submit a revocation.
    ///
    /// # Errors
    /// [`LoginError`].
    pub async fn revoke(&self, statement: &Revocation) -> Result<(), LoginError> {
        self.authenticator.handshake().revoke(statement).await
    }

    /// Lists this identity's sessions at the node. The response body is JSON.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn sessions(&self) -> Result<Answer, CallError> {
        self.call(session::list_request()?).await
    }

    /// Lists the targets that this caller can call. The response body is JSON.
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn targets(&self) -> Result<Answer, CallError> {
        self.call(session::targets_request()?).await
    }

    /// Waits for the node's log checkpoint and returns the result of verifying it. Returns `None`
    /// if the connection closes first.
    ///
    /// A node must send a checkpoint once it has accepted a token (`[QUI-27]`). This method has no
    /// timeout.
    pub async fn log_seen(&self) -> Option<LogSeen> {
        self.wire().log_seen().await
    }

    /// Returns whether the connection can still send requests, as far as the client knows.
    pub fn is_open(&self) -> bool {
        self.wire().is_open()
    }

    /// Waits until the node sends GOAWAY or the connection closes.
    pub async fn going_away(&self) {
        self.wire().going_away().await;
    }

    /// Closes the connection. Calls in flight fail.
    pub fn close(&self) {
        self.wire().close();
    }
}

impl KnownNodes {
    /// Stores the node of `connection`, or its fleet, as known at `host` and `port`.
    ///
    /// A node that a certificate authority attests is not stored, so the CA check runs on every
    /// connection.
    ///
    /// # Errors
    /// [`KnownNodesError::Io`].
    #[cfg_attr(not(feature = "keyring"), expect(dead_code, reason = "only `Caller` uses it"))]
    pub(crate) fn remember(
        &mut self,
        host: &str,
        port: u16,
        connection: &Connection,
    ) -> Result<(), KnownNodesError> {
        let node = KnownNode { root: connection.node(), number: connection.keys().number };
        if connection.trusted_by() == TrustedBy::Authorities {
            return Ok(());
        }
        if let Some(fleet) = connection.fleet() {
            return self.pin_fleet(host, port, fleet);
        }
        let certifier = || Certificate::of(&connection.keys()).map(|it| it.fleet);
        match self.pin_at(host, port) {
            _ if self.lookup(host, port) == Some(node) => Ok(()),
            // The user has picked one node of the known fleet.
            Some(Pin::Fleet(fleet)) if certifier() == Some(fleet) => Ok(()),
            // A different node is accepted only if the user pinned it.
            Some(before) if before != Pin::Node(node.root) => self.replace(host, port, node),
            _ => self.pin(host, port, node),
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use bytes::Bytes;
    use cmtp_codec::{Auth, DecodeErrorKind, Digest, Field, Fqmn, Frame};
    use cmtp_spec::{CloseCode, FieldIndex, KeyUse, LayerFlags, Status, binding, remedies};

    use super::*;
    use crate::connection::client::{Client, ClientConfig};
    use crate::message::response::BadAnswer;
    use crate::quic;
    use crate::quic::error::ConnectError;
    use crate::testing::{
        FakeConnection, FakeNode, NODE, Sample, keys, send, settings, signing_key,
    };
    use crate::trust::{Trust, Untrusted};

    fn client(token: Option<&str>) -> Client {
        let identity = Arc::new(Identity::from_seed(&[2; 32]).unwrap());
        let token = token.map(str::to_owned);
        Client::new(ClientConfig { token, ..ClientConfig::new(identity) }).unwrap()
    }

    async fn connect(client: &Client, node: &FakeNode) -> Result<Connection, ConnectError> {
        client.connect(node.address(), "localhost", Trust::FirstUse).await
    }

    fn listen() -> FakeNode {
        FakeNode::listen(NODE, binding::ALPN)
    }

    fn request() -> Request {
        Request::new(Fqmn::parse("0xS:echo").unwrap()).body("hello")
    }

    /// Responds to the next request with `sample`, after `bytes` has modified its encoding.
    async fn respond(
        node: &FakeConnection,
        sample: &Sample,
        bytes: impl FnOnce(Bytes) -> Bytes,
    ) -> Option<Auth> {
        let mut request = node.request().await;
        request.send.write_all(&bytes(sample.frames(&request.origin))).await.unwrap();
        request.send.finish().unwrap();
        request.auth
    }

    #[tokio::test]
    async fn a_call_is_one_stream_and_needs_no_token() {
        // [QUI-4] [QUI-6] [QUI-9]
        let (client, node) = (client(None), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (connection, (peer, _control)) = (connection.unwrap(), greeted);
        assert_eq!(connection.node(), signing_key(NODE).public());
        assert_eq!(connection.trusted_by(), TrustedBy::FirstUse);
        let sample = peer.answer();
        let (called, auth) =
            tokio::join!(connection.call(request()), respond(&peer, &sample, |bytes| bytes));
        assert_eq!(auth, None);
        assert_eq!(called.unwrap().body().as_deref(), Some(&b"hello"[..]));
        drop(connection);
        assert_eq!(peer.close_code().await, CloseCode::NO_ERROR);
    }

    #[tokio::test]
    async fn sends_whole_token_until_first_response_and_once_on_request() {
        // [QUI-10] [QUI-11] [IDM-6]
        let (client, node) = (client(Some("t")), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (connection, (peer, _control)) = (connection.unwrap(), greeted);
        let token = Digest::of(b"t");
        let good = Sample { token, ..peer.answer() };
        let resend = Sample {
            refused: true,
            status: Status::TOKEN_INVALID,
            remedy: remedies::RESEND_TOKEN.0,
            unlogged: true,
            ..good.clone()
        };
        let (first, auth) =
            tokio::join!(connection.call(request()), respond(&peer, &good, |bytes| bytes));
        assert!(first.unwrap().is_success());
        assert!(matches!(auth, Some(Auth::Shown { .. })));

        let script = async {
            let mut seen = Vec::new();
            for sample in [&resend, &good] {
                let mut request = peer.request().await;
                request.send.write_all(&sample.frames(&request.origin)).await.unwrap();
                request.send.finish().unwrap();
                seen.push((request.auth, request.origin));
            }
            seen
        };
        let (second, seen) = tokio::join!(connection.call(request()), script);
        assert!(second.unwrap().is_success());
        assert_eq!(seen[0].0, Some(Auth::Known(token)));
        assert!(matches!(seen[1].0, Some(Auth::Shown { .. })));
        assert_eq!(seen[0].1, seen[1].1);

        let script = async {
            respond(&peer, &resend, |bytes| bytes).await;
            respond(&peer, &resend, |bytes| bytes).await;
        };
        let (third, ()) = tokio::join!(connection.call(request()), script);
        assert_eq!(third.unwrap().status(), Status::TOKEN_INVALID);
    }

    #[tokio::test]
    async fn control_stream_violation_closes_the_connection() {
        // [QUI-6] [QUI-7] [QUI-8]
        let table = [
            (vec![keys()], CloseCode::SETTINGS),
            (vec![settings(), settings()], CloseCode::SETTINGS),
            (vec![settings(), Frame::Goaway(0)], CloseCode::UNEXPECTED),
            (vec![settings(), keys(), settings()], CloseCode::SETTINGS),
        ];
        let (client, node) = (client(None), listen());
        for (frames, code) in table {
            let script = async {
                let peer = node.accept().await;
                let _control = peer.control(&frames).await;
                peer.close_code().await
            };
            let connect = async {
                // Hold the connection until it closes, so that the close code does not come from
                // the drop.
                let connection = connect(&client, &node).await;
                if let Ok(connection) = &connection {
                    connection.wire().quic.closed().await;
                }
            };
            let ((), code_sent) = tokio::join!(connect, script);
            assert_eq!(code_sent, code, "{frames:?}");
        }
    }

    #[tokio::test]
    async fn lost_connection_preserves_its_close_reason() {
        let (client, node) = (client(None), listen());
        // The control stream task races with this check, so repeat it.
        for _ in 0..32 {
            let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
            let (connection, (peer, _control)) = (connection.unwrap(), greeted);
            peer.quic.close(quic::varint(CloseCode::TIMEOUT), b"");
            // Wait until the control stream task has exited.
            connection.going_away().await;
            let reason = connection.wire().quic.close_reason().unwrap();
            assert!(matches!(reason, quinn::ConnectionError::ApplicationClosed(_)), "{reason}");
        }
    }

    #[tokio::test]
    async fn closed_or_second_control_stream_closes_the_connection() {
        // [QUI-5] [QUI-7]
        let (client, node) = (client(None), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (_connection, (peer, mut control)) = (connection.unwrap(), greeted);
        control.finish().unwrap();
        assert_eq!(peer.close_code().await, CloseCode::CLOSED_CRITICAL_STREAM);

        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (_connection, (peer, _control)) = (connection.unwrap(), greeted);
        let mut unknown = peer.quic.open_uni().await.unwrap();
        unknown.write_all(&[0x21]).await.unwrap();
        assert!(unknown.stopped().await.unwrap().is_some());
        assert!(peer.quic.close_reason().is_none());
        let _second = peer.control(&[settings()]).await;
        assert_eq!(peer.close_code().await, CloseCode::STREAM_CREATION);
    }

    #[tokio::test]
    async fn foreign_certificate_closes_with_untrusted() {
        // [QUI-3]
        let (client, node) = (client(None), FakeNode::listen(9, binding::ALPN));
        let script = async {
            let (peer, _control) = node.greet().await;
            peer.close_code().await
        };
        let (connection, code_sent) = tokio::join!(connect(&client, &node), script);
        let foreign = Untrusted::ForeignCertificate { node: signing_key(NODE).public() };
        assert!(matches!(connection, Err(ConnectError::Untrusted(error)) if error == foreign));
        assert_eq!(code_sent, CloseCode::UNTRUSTED);
    }

    #[tokio::test]
    async fn wrong_alpn_fails_to_connect() {
        // [QUI-1]
        let (client, node) = (client(None), FakeNode::listen(NODE, "h3"));
        let (connection, ()) = tokio::join!(connect(&client, &node), node.fail());
        let error = connection.unwrap_err();
        assert!(matches!(error, ConnectError::Connection(_)), "{error}");
    }

    #[tokio::test]
    async fn invalid_response_is_an_error() {
        // [QUI-18] [QUI-19] [QUI-20]
        let (client, node) = (client(None), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (connection, (peer, _control)) = (connection.unwrap(), greeted);
        let good = peer.answer();
        let cut = |bytes: Bytes| bytes.slice(..bytes.len() - 1);
        let (lost, _) = tokio::join!(connection.call(request()), respond(&peer, &good, cut));
        let lost = lost.unwrap_err();
        assert!(matches!(lost, CallError::Lost) && lost.is_retryable(), "{lost}");
        // [QUI-23]
        assert!(lost.is_outcome_unknown());

        let twice = |bytes: Bytes| [&bytes[..], &bytes[..]].concat().into();
        let (more, _) = tokio::join!(connection.call(request()), respond(&peer, &good, twice));
        let Err(CallError::Malformed { error, .. }) = more else { unreachable!("{more:?}") };
        assert_eq!(error.kind, DecodeErrorKind::AfterSeal);

        let flip = |bytes: Bytes| {
            let mut bytes = bytes.to_vec();
            let at = bytes.windows(5).position(|window| window == b"hello").unwrap();
            bytes[at] = b'j';
            bytes.into()
        };
        let (changed, _) = tokio::join!(connection.call(request()), respond(&peer, &good, flip));
        assert!(matches!(changed, Err(CallError::Bad(BadAnswer::Invalid(_)))), "{changed:?}");
    }

    #[tokio::test]
    async fn response_may_arrive_before_the_body_is_sent() {
        // [QUI-17]
        let (client, node) = (client(None), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (connection, (peer, _control)) = (connection.unwrap(), greeted);
        let target = Fqmn::parse("0xS:echo").unwrap();
        let prepared = connection.prepare(Request::new(target).body(vec![7; 8_000_000])).unwrap();
        let script = async {
            let (mut send, mut recv) = peer.streams().await;
            recv.stop(quic::varint(CloseCode::REFUSED)).unwrap();
            let rejection = Sample {
                refused: true,
                status: Status::BODY_TOO_LARGE,
                unread: true,
                ..peer.answer()
            };
            send.write_all(&rejection.frames(prepared.origin())).await.unwrap();
            send.finish().unwrap();
        };
        let (refused, ()) = tokio::join!(connection.send(&prepared), script);
        let refused = refused.unwrap();
        assert_eq!(refused.status(), Status::BODY_TOO_LARGE);
        assert!(refused.replay().message.origin().unwrap().has(LayerFlags::BODY_UNREAD));
    }

    #[tokio::test]
    async fn a_call_that_is_dropped_is_cancelled() {
        // [QUI-8]
        let (client, node) = (client(None), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (connection, (peer, _control)) = (connection.unwrap(), greeted);
        let arrived = async {
            let (send, mut recv) = peer.streams().await;
            recv.read_to_end(1_000_000).await.unwrap();
            send
        };
        let send = tokio::select! {
            called = connection.call(request()) => unreachable!("{called:?}"),
            send = arrived => send,
        };
        assert_eq!(send.stopped().await.unwrap(), Some(quic::varint(CloseCode::CANCELLED)));
    }

    #[tokio::test]
    async fn after_goaway_no_request_is_sent() {
        // [QUI-22]
        let (client, node) = (client(None), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (connection, (_peer, mut control)) = (connection.unwrap(), greeted);
        send(&mut control, &[Frame::Goaway(0)]).await;
        connection.going_away().await;
        let error = connection.call(request()).await.unwrap_err();
        assert!(matches!(error, CallError::GoingAway) && !error.is_outcome_unknown());
    }

    #[tokio::test]
    async fn goaway_id_may_not_increase() {
        // [QUI-24]
        let (client, node) = (client(None), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (connection, (peer, mut control)) = (connection.unwrap(), greeted);
        send(&mut control, &[Frame::Goaway(8), Frame::Goaway(8), Frame::Goaway(4)]).await;
        connection.going_away().await;
        assert!(peer.quic.close_reason().is_none());
        send(&mut control, &[Frame::Goaway(8)]).await;
        assert_eq!(peer.close_code().await, CloseCode::UNEXPECTED);
    }

    #[tokio::test]
    async fn a_key_list_number_never_falls_for_one_client() {
        // [RCP-2]
        let (client, node) = (client(None), listen());
        let root = signing_key(NODE);
        let newer = KeyList::sign(&root, 1, KeyList::sign_single(&root).keys);
        let script = async {
            let peer = node.accept().await;
            (peer.control(&[settings(), Frame::Keys(newer)]).await, peer)
        };
        let (connection, _first) = tokio::join!(connect(&client, &node), script);
        assert_eq!(connection.unwrap().keys().number, 1);
        let (older, _second) = tokio::join!(connect(&client, &node), node.greet());
        let error = older.unwrap_err();
        assert!(
            matches!(error, ConnectError::Untrusted(Untrusted::OldKeys { seen: 1, shown: 0 })),
            "{error}"
        );
    }

    #[tokio::test]
    async fn response_waits_for_the_key_list_with_its_key() {
        // [NKY-7] [NKY-9]
        let (client, node) = (client(None), listen());
        let (root, layer) = (signing_key(NODE), signing_key(5));
        let list = |number, key| {
            let mut keys = KeyList::sign_single(&root).keys;
            for listed in keys.iter_mut().filter(|listed| listed.key_use == KeyUse::LAYER) {
                listed.key = key;
            }
            KeyList::sign(&root, number, keys)
        };
        let old = Frame::Keys(list(1, layer.public()));
        let script = async {
            let peer = node.accept().await;
            (peer.control(&[settings(), old.clone()]).await, peer)
        };
        let (connection, (mut control, peer)) = tokio::join!(connect(&client, &node), script);
        let connection = connection.unwrap();
        let script = async {
            // Seal with a key that the client does not know yet, then send its list.
            respond(&peer, &peer.answer(), |bytes| bytes).await;
            tokio::task::yield_now().await;
            send(&mut control, &[Frame::Keys(list(2, root.public()))]).await;
        };
        let (called, ()) = tokio::join!(connection.call(request()), script);
        let saved = called.unwrap().to_saved();
        assert_eq!(saved.seal.keys.unwrap().number, 2);
        assert_eq!(connection.keys().number, 2);
        // An older list is rejected.
        send(&mut control, &[old]).await;
        assert_eq!(peer.close_code().await, CloseCode::UNTRUSTED);
    }

    #[tokio::test]
    async fn invalid_key_list_closes_the_connection() {
        // [NKY-7]
        let (client, node) = (client(None), listen());
        let stranger = signing_key(9);
        let mut forged = KeyList::sign_single(&stranger);
        forged.root = signing_key(NODE).public();
        for list in [KeyList::sign_single(&stranger), forged] {
            let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
            let (connection, (peer, mut control)) = (connection.unwrap(), greeted);
            send(&mut control, &[Frame::Keys(list)]).await;
            assert_eq!(peer.close_code().await, CloseCode::UNTRUSTED);
            assert_eq!(connection.keys().root, signing_key(NODE).public());
        }
    }

    #[tokio::test]
    async fn an_unknown_status_counts_by_its_class() {
        // [STA-4]
        let (client, node) = (client(None), listen());
        let (connection, greeted) = tokio::join!(connect(&client, &node), node.greet());
        let (connection, (peer, _control)) = (connection.unwrap(), greeted);
        for (status, success) in [(Status(299), true), (Status(499), false), (Status(599), false)] {
            let refused = !success;
            let sample = Sample { status, refused, ..peer.answer() };
            let request = request().field(Field::bytes(FieldIndex::ACCEPT, "*/*"));
            let (called, _) =
                tokio::join!(connection.call(request), respond(&peer, &sample, |bytes| bytes));
            assert_eq!(called.unwrap().is_success(), success, "{status}");
        }
    }
}
