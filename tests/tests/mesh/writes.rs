//! A forwarded write happens once, whatever fails.

use std::fs;
use std::time::Duration;

use cmtp_client::{Answer, PreparedRequest};
use cmtp_spec::{FieldIndex, Status};
use cmtp_tests::clock::Clock;
use cmtp_tests::load::entries;
use cmtp_tests::mesh::{Counter, FORWARDABLE, Flow, Mesh, PERMIT_ALL, channel, shape};
use cmtp_tests::{Node, OutputExt, until};
use data_encoding::HEXLOWER;

const PAID: &str = "origin admit forward admit dispatch serve:200 commit check";

#[tokio::test]
async fn a_retry_gets_the_recorded_response() {
    // [MSH-23] [MSH-24]
    let (mesh, counter) = bank().await;
    let paid = prepare(&mesh, "1").await;
    let first = mesh.channel.send(&paid).await.unwrap();
    let second = mesh.channel.send(&paid).await.unwrap();
    assert_eq!((shape(&first), first.is_recorded()), (PAID.to_owned(), false));
    assert!(second.is_recorded() && second.replay().heads == first.replay().heads);

    // The bank's rejection is final too, although the same bytes would pass now.
    mesh.grant_shop(&format!("read = {FORWARDABLE}"), "");
    mesh.until_status("0xS:echo", Status::FORBIDDEN).await;
    let rejected = prepare(&mesh, "2").await;
    let first = mesh.channel.send(&rejected).await.unwrap();
    assert_eq!(shape(&first), "origin admit forward admit:403 check");
    assert_eq!(effect(&first), None);
    mesh.grant_shop(&format!("read = {FORWARDABLE}\nwrite = {FORWARDABLE}"), PERMIT_ALL);
    mesh.until_status("0xS:echo", Status::OK).await;
    assert!(mesh.channel.send(&rejected).await.unwrap().is_recorded());
    assert_eq!((counter.count("1"), counter.count("2")), (1, 0));
}

#[tokio::test]
async fn a_sole_attempt_over_the_peers_quota_has_no_effect() {
    // [MSH-13] [MSH-24]
    let (mesh, counter) = bank().await;
    let scope = format!("read = {FORWARDABLE}\nwrite = {FORWARDABLE}");
    mesh.grant_shop(&format!("{scope}\njournal-max = 1"), PERMIT_ALL);
    mesh.until_status("0xS:echo", Status::TOO_MANY_REQUESTS).await;
    let direct = channel(&mesh.bank, &mesh.identity).call(super::local("0xS:echo")).await;
    assert!(direct.unwrap().is_success(), "a caller at the shop's address has another quota");
    let request = prepare(&mesh, "1").await;
    let rejected = mesh.channel.send_once(&request).await.unwrap();
    assert_eq!(shape(&rejected), "origin admit forward admit:429 check");
    assert_eq!(effect(&rejected), Some(FieldIndex::NO_EFFECT));
    mesh.grant_shop(&scope, PERMIT_ALL);
    mesh.until_status("0xS:echo", Status::OK).await;
    assert_eq!(shape(&mesh.channel.send(&request).await.unwrap()), PAID);
    assert_eq!(counter.count("1"), 1);
}

#[tokio::test]
async fn the_shop_resumes_after_a_crash_whatever_has_changed() {
    // [MSH-21] [MSH-22] [MSH-25]
    let (mut mesh, counter, clock) = bank_on_a_clock().await;
    let request = prepare(&mesh, "1").await;
    kill_shop_while_the_bank_commits(&mut mesh, &counter, &request).await;

    // The request expires, both nodes replace their keys, and the bank removes the shop.
    clock.set("+2m");
    fs::remove_dir_all(mesh.bank.data().join("peers/shop")).unwrap();
    mesh.bank.kill();
    for node in [&mesh.shop, &mesh.bank] {
        let rotated = node.cmtpd(&["keys", "rotate"]);
        rotated.succeeded();
    }
    mesh.shop.restart();
    mesh.channel = channel(&mesh.shop, &mesh.identity);
    assert_eq!(mesh.channel.send_once(&request).await.unwrap().status(), Status::RUNNING);
    mesh.bank.restart();
    let answer = outcome(&mesh, &request).await;
    assert_eq!((shape(&answer), effect(&answer)), (PAID.to_owned(), None));
    assert_eq!(answer.replay().forwarding().unwrap().vouched, 3..7);
    assert_eq!(counter.count("1"), 1);
    assert_eq!(
        mesh.send(mesh.request("0xS:echo").valid_for(LONG)).await.status(),
        Status::FORBIDDEN
    );
}

#[tokio::test]
async fn a_lost_response_is_fetched_on_a_new_link() {
    // [MSH-21] [MSH-22]
    let (mesh, counter) = bank().await;
    let request = mesh.channel.prepare(mesh.request("0xSW:pay").body("1").valid_for(LONG)).await;
    let request = request.unwrap();
    mesh.relay.set(Flow::ToServer);
    let cutting = async {
        until("the bank executes the write", async || counter.count("1") == 1).await;
        mesh.until_status("0xS:echo", Status::UNAVAILABLE).await;
        mesh.relay.set(Flow::Open);
    };
    let (answer, ()) = tokio::join!(mesh.channel.send_once(&request), cutting);
    assert_eq!((shape(&answer.unwrap()), counter.count("1")), (PAID.to_owned(), 1));
}

#[tokio::test]
async fn the_shop_repeats_the_banks_unknown_outcome() {
    // [MSH-24]
    let (mut mesh, counter) = bank().await;
    let (request, channel) = (prepare(&mesh, "1").await, mesh.channel.clone());
    counter.hold(true);
    let crashing = async {
        until("the service has the write", async || counter.count("1") == 1).await;
        mesh.bank.kill();
        mesh.bank.restart();
    };
    let (answer, ()) = tokio::join!(channel.send(&request), crashing);
    let answer = answer.unwrap();
    assert_eq!(shape(&answer), "origin admit forward admit dispatch serve:500 check");
    assert_eq!((effect(&answer), counter.count("1")), (Some(FieldIndex::OUTCOME_UNKNOWN), 1));
}

#[tokio::test]
async fn a_bank_that_stays_down_or_was_restored_leaves_the_outcome_unknown() {
    // [MSH-19] [MSH-22] [MSH-24]
    for is_restored in [false, true] {
        let (mut mesh, counter, clock) = bank_on_a_clock().await;
        let backup = mesh.ada.file("backup");
        let saved = mesh.bank.cmtpd(&["backup", backup.to_str().unwrap()]);
        saved.succeeded();
        let request = prepare(&mesh, "1").await;
        kill_shop_while_the_bank_commits(&mut mesh, &counter, &request).await;
        mesh.bank.kill();
        clock.set("+2m");
        if is_restored {
            fs::remove_dir_all(mesh.bank.data()).unwrap();
            fs::rename(&backup, mesh.bank.data()).unwrap();
            fs::write(mesh.bank.data().join("cmtpd.toml"), counter.routes("peers = true")).unwrap();
            mesh.bank.restart();
        }
        mesh.shop.restart();
        mesh.channel = channel(&mesh.shop, &mesh.identity);
        if is_restored {
            let echo = async || mesh.send(mesh.request("0xS:echo").valid_for(LONG)).await;
            until("the shop accepts the new log", async || echo().await.is_success()).await;
        }
        assert_eq!(mesh.channel.send_once(&request).await.unwrap().status(), Status::RUNNING);
        clock.set("+12m");
        let answer = outcome(&mesh, &request).await;
        assert_eq!(shape(&answer), "origin admit forward admit:502 check:502");
        assert_eq!((effect(&answer), counter.count("1")), (Some(FieldIndex::OUTCOME_UNKNOWN), 1));
    }
}

#[tokio::test]
async fn a_restored_shop_does_not_send_an_open_write_again() {
    // [MSH-21]
    let (mut mesh, counter) = bank().await;
    let (request, backup) = (prepare(&mesh, "1").await, mesh.ada.file("backup"));
    mesh.relay.set(Flow::Cut);
    let has_intent = async || has_entry(&mesh.shop, "intent", &request);
    tokio::select! {
    answer = mesh.channel.send_once(&request) => panic!("the link is cut: {answer:?}"),
    () = until("the write is open", has_intent) => {}
    }
    let saved = mesh.shop.cmtpd(&["backup", backup.to_str().unwrap()]);
    saved.succeeded();
    mesh.shop.kill();
    mesh.relay.set(Flow::Open);
    mesh.shop = Node::start_in(&backup, "", &[]);
    assert!(has_entry(&mesh.shop, "outcome", &request), "it is closed at the start");
    mesh.channel = channel(&mesh.shop, &mesh.identity);
    mesh.until_status("0xS:echo", Status::OK).await;
    assert_eq!(counter.count("1"), 0);
}

/// Whether the node's journal has an entry of this type for the request.
fn has_entry(node: &Node, kind: &str, request: &PreparedRequest) -> bool {
    let id = HEXLOWER.encode(&request.message_id());
    entries(node).iter().any(|entry| entry["type"] == kind && entry["message_id"] == id)
}

/// A lifetime that outlasts a test, and the two minutes by which a test moves the nodes' clock.
const LONG: Duration = Duration::from_secs(240);

async fn bank() -> (Mesh, Counter) {
    let counter = Counter::start();
    (Mesh::with_bank(&counter.routes("peers = true")).await, counter)
}

async fn bank_on_a_clock() -> (Mesh, Counter, Clock) {
    let (counter, clock) = (Counter::start(), Clock::new());
    let variables = clock.variables();
    let wrapper: Vec<_> = ["env"].into_iter().chain(variables.iter().map(String::as_str)).collect();
    let [shop, bank] =
        ["", &counter.routes("peers = true")].map(|it| Node::start_wrapped(it, &wrapper));
    (Mesh::of(shop, bank).await, counter, clock)
}

async fn prepare(mesh: &Mesh, body: &'static str) -> PreparedRequest {
    let request = mesh.request("0xSW:pay").body(body).valid_for(Duration::from_secs(90));
    mesh.channel.prepare(request).await.unwrap()
}

/// Leaves the write committed at the bank, and open in the journal of the stopped shop.
async fn kill_shop_while_the_bank_commits(
    mesh: &mut Mesh,
    counter: &Counter,
    request: &PreparedRequest,
) {
    counter.hold(true);
    let channel = mesh.channel.clone();
    tokio::select! {
        answer = channel.send_once(request) => panic!("the service has not responded: {answer:?}"),
        () = until("the service has the write", async || counter.count("1") == 1) => {}
    }
    mesh.shop.kill();
    counter.hold(false);
    until("the bank commits", async || has_entry(&mesh.bank, "outcome", request)).await;
}

/// Sends a write again until it is no longer open.
async fn outcome(mesh: &Mesh, request: &PreparedRequest) -> Answer {
    let send = async || mesh.channel.send_once(request).await.unwrap();
    until("the write has an outcome", async || send().await.status() != Status::RUNNING).await;
    send().await
}

/// Returns the field in which the last layer reports a write's effect.
fn effect(answer: &Answer) -> Option<FieldIndex> {
    let last = answer.replay().message.links.last()?.layer()?;
    [FieldIndex::NO_EFFECT, FieldIndex::OUTCOME_UNKNOWN]
        .into_iter()
        .find(|it| last.value(*it).is_some())
}
