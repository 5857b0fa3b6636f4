//! Scope and policies apply to every name, for the whole duration of a request.

use std::fs;
use std::time::Duration;

use bytes::BytesMut;
use cmtp_codec::SigningKey;
use cmtp_spec::{Status, Step, binding};
use cmtp_tests::wire::{Forge, Wire, now, salt, signed};
use cmtp_tests::{NatsServer, Node, round_trip, until};
use futures::StreamExt;
use serde_json::json;

fn key() -> SigningKey {
    SigningKey::from_seed(&[5; 32]).unwrap()
}

/// Returns a token that permits `reads` and is valid for `seconds`.
fn token(node: &Node, id: &str, reads: &[&str], seconds: u64) -> String {
    let mut forge = Forge::new(node, key().public());
    let now = now() / 1_000_000;
    forge.claims["jti"] = json!(id);
    forge.claims["exp"] = json!(now + seconds);
    forge.claims["scope"] = json!({ "read": reads, "write": [] });
    forge.token()
}

async fn call(wire: &Wire, token: &str, target: &str) -> (Status, String) {
    let origin = wire.origin(&key(), target);
    let answer = wire.exchange(&[wire.auth(token, &key())], &origin).await.answer();
    let body = answer.last().data().map(|body| String::from_utf8_lossy(body).into_owned());
    (answer.status(), body.unwrap_or_default())
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_that_need_no_scope_are_served_only_by_the_node() {
    // [LOG-10] [SES-5] [POL-2]
    let server = NatsServer::start();
    let node = Node::start(&format!(
        "bus = \"nats={}\"\n[[route]]\ntarget = \"0xI:**\"\nto = \"nats:operator\"\n",
        server.url
    ));
    let client = async_nats::connect(&server.url).await.unwrap();
    let mut requests = client.subscribe("operator").await.unwrap();
    round_trip(&client).await;
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            client.publish(request.reply.unwrap(), "for the operator".into()).await.unwrap();
        }
    });
    let wire = Wire::connect(&node).await;
    let narrow = token(&node, "op.narrow", &["0xS:echo"], 60);
    for target in
        ["0xI:users:list", "0xI:log:users", "0xI:session:users", "0xI:session:admin:users"]
    {
        assert_eq!(call(&wire, &narrow, target).await.0, Status::FORBIDDEN, "{target}");
    }
    // The node responds itself, although the route covers these targets too.
    let (status, text) = call(&wire, &narrow, binding::LOG_CHECKPOINT).await;
    assert_eq!(status, Status::OK);
    assert!(text.starts_with("old 0\n"), "{text}");
    let (status, text) = call(&wire, &narrow, binding::SESSION_LIST).await;
    assert_eq!((status, text.as_str()), (Status::OK, r#"{"grants":[]}"#));
    let wide = token(&node, "op.wide", &["0xI:**"], 60);
    assert_eq!(call(&wire, &wide, "0xI:log:users").await, (Status::OK, "for the operator".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_with_the_last_token_that_admits_it() {
    // [QUI-26]
    let node = Node::start("");
    let wire = Wire::connect(&node).await;
    // The caller's other token stays valid, but covers a different target.
    let other = token(&node, "op.other", &["0xS:echo"], 120);
    assert_eq!(call(&wire, &other, "0xS:echo").await.0, Status::OK);
    // On a busy machine, a token can expire before the node sees it.
    for seconds in [2, 4, 8, 16] {
        let short = token(&node, "op.short", &["0xS:time:*"], seconds);
        let origin = wire.origin(&key(), "0xS:time:ticks");
        let stream = async { wire.exchange(&[wire.auth(&short, &key())], &origin).await.answer() };
        let ended = tokio::time::timeout(Duration::from_secs(seconds + 30), stream).await;
        let ended = ended.expect("the stream outlives the token that let it in");
        if ended.status() == Status::TOKEN_INVALID && ended.last().step != Step::SEGMENT {
            continue;
        }
        assert_eq!(ended.last().step, Step::SEGMENT);
        assert_eq!(call(&wire, &other, "0xS:echo").await.0, Status::OK);
        return;
    }
    panic!("no token admitted the stream");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_body_buys_no_time_under_older_policies() {
    // [POL-8]
    let data = tempfile::tempdir().unwrap();
    fs::create_dir(data.path().join("policies")).unwrap();
    let file = data.path().join("policies/a.cedar");
    fs::write(&file, "permit (principal, action, resource);").unwrap();
    let node = Node::start_in(data.path(), "", &[]);
    let wire = Wire::connect(&node).await;
    let token = Forge::new(&node, key().public()).token();
    let target = "0xSW:0x001:color";
    let write = || signed(wire.origin(&key(), target).with_body(salt(), "blue"), &key());

    let origin = write();
    let (mut bytes, mut head) = (BytesMut::new(), BytesMut::new());
    wire.auth(&token, &key()).encode(&mut bytes);
    let shown = bytes.len();
    origin.encode(&mut bytes);
    origin.encode_head(&mut head);
    let (mut send, recv) = wire.open().await;
    send.write_all(&bytes[..shown + head.len()]).await.unwrap();
    fs::write(&file, r#"permit (principal, action == Action::"read", resource);"#).unwrap();
    let auth = || wire.auth(&token, &key());
    until("the policy applies", async || {
        wire.exchange(&[auth()], &write()).await.answer().status() == Status::FORBIDDEN
    })
    .await;
    send.write_all(&bytes[shown + head.len()..]).await.unwrap();
    send.finish().unwrap();
    let answer = wire.read_answer(recv, &origin).await.answer();
    assert_eq!((answer.status(), answer.last().step), (Status::FORBIDDEN, Step::ADMIT));
}
