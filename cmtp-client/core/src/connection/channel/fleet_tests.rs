//! A channel to a fleet of two fake nodes.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::pin::pin;
use std::sync::Arc;

use cmtp_codec::fleet::Certificate;
use cmtp_codec::{Fqmn, Frame, KeyList, Layer};
use cmtp_spec::{CloseCode, FieldIndex, Status, binding};
use quinn::SendStream;
use tokio::sync::mpsc;
use uuid::Builder;

use crate::connection::channel::{Channel, ChannelError};
use crate::connection::client::{Client, ClientConfig};
use crate::identity::Identity;
use crate::message::request::{PrepareError, Request};
use crate::quic;
use crate::testing::{
    FakeConnection, FakeNode, FakeRequest, NODE, Sample, send, settings, signing_key,
};
use crate::trust::Trust;

/// The first address is that of [`NODE`]. A node accepts connections only once the test lets it.
struct Fleet {
    first: FakeNode,
    second: FakeNode,
    channel: Channel,
}

impl Fleet {
    fn new() -> Self {
        let first = FakeNode::listen(NODE, binding::ALPN);
        let second = FakeNode::listen(SECOND, binding::ALPN);
        let identity = Arc::new(Identity::from_seed(&[2; 32]).unwrap());
        let client = Client::new(ClientConfig::new(identity)).unwrap();
        let hosts = format!("{},{}", first.address(), second.address());
        let channel = Channel::new(client, hosts, 0, Trust::Fleet(signing_key(FLEET).public()));
        Self { first, second, channel }
    }
}

/// How the first attempt of a request ends.
#[derive(Clone, Copy, Debug)]
enum Attempt {
    Cut,
    Reset(CloseCode),
    AboveGoaway,
    Rejected,
}

impl Attempt {
    /// Ends `request`, and its connection for further requests.
    async fn end(self, peer: &FakeConnection, control: &mut SendStream, mut request: FakeRequest) {
        let unprocessed = request.id() + if matches!(self, Self::AboveGoaway) { 0 } else { 4 };
        send(control, &[Frame::Goaway(unprocessed)]).await;
        match self {
            Self::Cut => peer.quic.close(quic::varint(CloseCode::INTERNAL), b""),
            Self::Reset(code) => request.send.reset(quic::varint(code)).unwrap(),
            // A drop would end the stream, and that could overtake GOAWAY.
            Self::AboveGoaway => drop(request.send.stopped().await),
            Self::Rejected => {
                let status = Status::UNAVAILABLE;
                request.answer(&Sample { status, refused: true, ..peer.answer() }).await;
            }
        }
    }
}

fn greeting(seed: u8) -> [Frame; 2] {
    let root = signing_key(seed);
    let mut rows = KeyList::sign_single(&root).keys;
    rows.extend(Certificate::sign(&signing_key(FLEET), &root.public(), seed.into()).rows());
    [settings(), Frame::Keys(KeyList::sign(&root, 0, rows))]
}

/// Accepts every connection from now on, and returns their requests.
fn serve(node: FakeNode, seed: u8) -> mpsc::UnboundedReceiver<(FakeRequest, Sample)> {
    let (sender, requests) = mpsc::unbounded_channel();
    tokio::spawn(node.accept_all(move |peer| {
        let sender = sender.clone();
        async move {
            let _control = peer.control(&greeting(seed)).await;
            loop {
                tokio::select! {
                    biased;
                    _ = peer.quic.closed() => return,
                    request = peer.request() => drop(sender.send((request, peer.answer()))),
                }
            }
        }
    }));
    requests
}

fn request(target: &str) -> Request {
    Request::new(Fqmn::parse(target).unwrap()).body("hello")
}

/// Receives the first attempt of a request, and returns its origin with the connection.
async fn receive(node: &FakeNode, attempt: Attempt) -> (Layer, FakeConnection, SendStream) {
    let peer = node.accept().await;
    let mut control = peer.control(&greeting(NODE)).await;
    let request = peer.request().await;
    let origin = request.origin.clone();
    attempt.end(&peer, &mut control, request).await;
    (origin, peer, control)
}

#[tokio::test]
async fn a_request_without_effect_moves_to_another_node() {
    // [FLT-27]
    let table = [
        (READ, Attempt::Cut),
        (WRITE, Attempt::AboveGoaway),
        (WRITE, Attempt::Reset(CloseCode::NOT_PROCESSED)),
        (WRITE, Attempt::Rejected),
    ];
    for (target, attempt) in table {
        let Fleet { first, second, channel } = Fleet::new();
        let script = async {
            let (old, _peer, _control) = receive(&first, attempt).await;
            (old, serve(second, SECOND).recv().await.unwrap().0.origin)
        };
        let (old, new) = tokio::select! {
            called = channel.call(request(target)) => unreachable!("{attempt:?}: {called:?}"),
            origins = script => origins,
        };
        assert_eq!(new.key(FieldIndex::AUDIENCE), Some(signing_key(SECOND).public()));
        for field in [FieldIndex::MESSAGE_ID, FieldIndex::NOT_AFTER, FieldIndex::TARGET] {
            assert_eq!(new.value(field), old.value(field), "{attempt:?}");
        }
        assert_eq!(new.data(), old.data());
    }
}

#[tokio::test]
async fn a_write_that_may_run_at_one_node_waits_for_it_and_delays_no_other_call() {
    // [FLT-27] The caller may have stored a prepared write, so that never moves.
    let table = [
        (Attempt::Cut, false),
        (Attempt::Reset(CloseCode::INTERNAL), false),
        (Attempt::AboveGoaway, true),
    ];
    for (attempt, is_prepared) in table {
        let Fleet { first, second, channel } = Fleet::new();
        let write = async {
            match is_prepared {
                true => channel.send(&channel.prepare(request(WRITE)).await?).await,
                false => channel.call(request(WRITE)).await,
            }
        };
        let script = async {
            let (old, peer, _control) = receive(&first, attempt).await;
            let mut at_second = serve(second, SECOND);
            if let Some(ending) = channel.open_connection() {
                ending.going_away().await;
            }
            let mut read = pin!(channel.call(request(READ)));
            let (other, _) = tokio::select! {
                called = &mut read => unreachable!("{called:?}"),
                other = at_second.recv() => other.unwrap(),
            };
            assert_eq!(other.origin.text(FieldIndex::TARGET), Some(READ));
            let mut at_first = serve(first, NODE);
            let (again, answer) = at_first.recv().await.unwrap();
            assert_eq!(again.origin, old, "{attempt:?}");
            again.answer(&Sample { status: Status::FORBIDDEN, refused: true, ..answer }).await;
            (at_second, at_first, peer)
        };
        let (response, (mut at_second, ..)) = tokio::join!(write, script);
        assert_eq!(response.unwrap().is_outcome_unknown(), !is_prepared, "{attempt:?}");
        while let Ok((other, _)) = at_second.try_recv() {
            assert_ne!(other.origin.text(FieldIndex::TARGET), Some(WRITE));
        }
    }
}

#[tokio::test]
async fn a_write_with_the_id_of_its_user_is_not_sent() {
    // [FLT-29]
    let Fleet { first, channel, .. } = Fleet::new();
    let _requests = serve(first, NODE);
    let id = Builder::from_unix_timestamp_millis(1, &[7; 10]).into_uuid();
    let repeatable = |target| request(target).repeatable(id);
    let error = channel.call(repeatable(WRITE)).await.unwrap_err();
    assert!(matches!(error, ChannelError::Prepare(PrepareError::RepeatableInFleet)), "{error}");
    let connection = channel.connect().await.unwrap();
    assert_eq!(connection.prepare(repeatable(WRITE)).unwrap_err(), PrepareError::RepeatableInFleet);
    connection.prepare(repeatable(READ)).unwrap();
}

const SECOND: u8 = 9;
const FLEET: u8 = 8;
const READ: &str = "0xS:echo";
const WRITE: &str = "0xSW:echo";
