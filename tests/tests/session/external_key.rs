//! An identity whose key signs asynchronously, and differently each time, as WebCrypto does in Safari.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_lc_rs::digest::{SHA512, digest};
use cmtp_client::session::Login;
use cmtp_client::{Channel, Client, ClientConfig, PrepareError, Trust};
use cmtp_client_core::external_identity;
use cmtp_codec::{PublicKey, Signature, signed_bytes};
use cmtp_spec::{Status, uses};
use cmtp_tests::Node;
use cmtp_tests::cluster::write_policies;
use cmtp_tests::load::entries;
use cmtp_tests::wire::now;
use curve25519_dalek::{EdwardsPoint, Scalar};
use futures::future::join_all;

use super::call;

#[derive(Default)]
struct Key {
    messages: Mutex<Vec<Vec<u8>>>,
    /// The number of the request for a signature that fails, from 1.
    fails_at: AtomicUsize,
}

impl Key {
    fn public() -> PublicKey {
        PublicKey(EdwardsPoint::mul_base(&hash(b"secret")).compress().0)
    }

    /// RFC 8032 section 5.1.6, with a nonce that differs for each signature.
    async fn sign(self: Arc<Self>, message: Vec<u8>) -> Option<Signature> {
        tokio::task::yield_now().await;
        let mut messages = self.messages.lock().unwrap();
        messages.push(message.clone());
        let nonce = hash(&messages.len().to_be_bytes());
        let point = EdwardsPoint::mul_base(&nonce).compress().0;
        let challenge = hash(&[&point[..], &Self::public().0, &message].concat());
        let signature = [point, (nonce + challenge * hash(b"secret")).to_bytes()].concat();
        (messages.len() != self.fails_at.load(Ordering::Relaxed))
            .then(|| Signature(signature.try_into().unwrap()))
    }

    fn count(&self, usage: &str) -> usize {
        let prefix = signed_bytes(usage, b"");
        self.messages.lock().unwrap().iter().filter(|it| it.starts_with(&prefix)).count()
    }

    fn channel(self: &Arc<Self>, node: &Node) -> Channel {
        let key = Arc::clone(self);
        let identity = external_identity(Self::public(), &[1; 32], move |it| key.clone().sign(it));
        let config =
            ClientConfig { login: Some(Login::default()), ..ClientConfig::new(identity.into()) };
        let (host, port) = node.address.rsplit_once(':').unwrap();
        let trust = Trust::Pinned(node.did.parse().unwrap());
        Channel::new(Client::new(config).unwrap(), host, port.parse().unwrap(), trust)
    }
}

fn hash(bytes: &[u8]) -> Scalar {
    Scalar::from_bytes_mod_order_wide(digest(&SHA512, bytes).as_ref().try_into().unwrap())
}

fn open_node() -> Node {
    let mut node = Node::start("");
    node.kill();
    write_policies(&node, "permit (principal, action, resource);");
    node.restart();
    node
}

fn writes(node: &Node) -> usize {
    entries(node).iter().filter(|it| it["opcode"] == "0xSW" && it["executed_write"] == true).count()
}

#[tokio::test]
async fn each_message_is_signed_once_over_a_login_and_retries() {
    // [IDM-6]
    let mut node = open_node();
    let key = Arc::new(Key::default());
    let channel = key.channel(&node);
    // The write is rejected without a token, and sent again after the login.
    let write = channel
        .prepare(call("0xSW:0x001:color").valid_for(Duration::from_secs(240)))
        .await
        .unwrap();
    let first = channel.send(&write).await.unwrap();
    assert_eq!(first.status(), Status::CREATED);
    let used = [uses::SESSION_ANSWER, uses::SESSION_CONSENT, uses::AUTH].map(|it| key.count(it));
    assert_eq!(used, [1, 1, 1]);

    channel.connect().await.unwrap().close();
    node.kill();
    node.restart();
    // All of them wait for the one AUTH of the new connection.
    for again in join_all((0..8).map(|_| channel.send(&write))).await {
        let again = again.unwrap();
        assert!(again.is_recorded());
        assert_eq!(again.to_saved().links[0], first.to_saved().links[0]);
    }
    assert_eq!((key.count(uses::AUTH), writes(&node)), (2, 1));
    let streaming = channel.open(call("0xS:time:ticks:[1]")).await.unwrap();
    assert_eq!(streaming.finish().await.unwrap().status(), Status::OK);
    let messages = key.messages.lock().unwrap().clone();
    assert_eq!(BTreeSet::from_iter(&messages).len(), messages.len());
}

#[tokio::test]
async fn a_repeatable_write_with_another_signature_runs_once() {
    // [IDM-8]
    let node = open_node();
    let channel = Arc::new(Key::default()).channel(&node);
    let id = format!("{:012x}7{:03x}8{:015x}", now() / 1_000, 0, 1).parse().unwrap();
    let request = call("0xSW:0x001:color").repeatable(id);
    let one = channel.prepare(request.clone()).await.unwrap();
    let other = channel.prepare(request).await.unwrap();
    assert_eq!(one.head(), other.head());
    assert_ne!(one.origin().signature, other.origin().signature);
    assert!(!channel.send(&one).await.unwrap().is_recorded());
    assert!(channel.send(&other).await.unwrap().is_recorded());
    assert_eq!(writes(&node), 1);
}

#[tokio::test]
async fn a_write_fails_without_effect_if_any_signature_fails() {
    let node = open_node();
    // The origin; the origins and transcripts of hello, answer and consent; AUTH.
    for fails_at in 1..=7 {
        let key = Arc::new(Key { fails_at: fails_at.into(), ..Key::default() });
        let channel = key.channel(&node);
        let before = writes(&node);
        match channel.call(call("0xSW:0x001:color")).await {
            Ok(answer) => assert_eq!(answer.status(), Status::IDENTITY_REQUIRED, "{fails_at}"),
            Err(error) => {
                assert!(error.to_string().contains("failed to sign"), "{fails_at}: {error}");
                assert!(!error.is_outcome_unknown(), "{fails_at}");
            }
        }
        assert_eq!(writes(&node), before, "{fails_at}");
        assert!(channel.call(call("0xSW:0x001:color")).await.unwrap().is_success(), "{fails_at}");
        let connection = channel.connect().await.unwrap();
        assert_eq!(connection.prepare(call("0xS:echo")).unwrap_err(), PrepareError::Signer);
    }
}
