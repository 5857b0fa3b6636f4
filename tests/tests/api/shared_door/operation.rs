//! Certificates, browsers, monitoring, stops and clusters.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use cmtp_tests::cluster::{Cluster, write_policies};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::{OutputExt, reserve_port, signal, stdout_of, until};

use super::super::client::Call;
use super::super::scene::{SHOP, Scene};
use super::super::upstream::{HOLD, Upstream};
use super::{Shared, with};

/// Returns curl with the door's current certificate as its only authority.
fn curl(state: &DoorState, door: &ApiDoor, key: &str) -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--noproxy", "*", "--oauth2-bearer", key, "--cacert"]);
    curl.arg(state.file("cert.pem")).arg(format!("https://localhost:{}/a", door.port()));
    curl
}

#[tokio::test]
async fn the_first_start_needs_only_a_certificate_and_follows_its_renewal() {
    let (scene, state) = (Scene::new(SHOP), DoorState::new("shop"));
    let door = state.start_process(&scene.node, &[]);
    // A service manager stores the output, so the door creates no key.
    assert!(!state.file("shop/api-keys.json").exists());
    door.await_log("cmtpd api-key add NAME --for shop --state ");
    let key = state.add_key("ada", &[]);
    for (flag, line) in [("--http1.1", "HTTP/1.1 200"), ("--http2", "HTTP/2 200")] {
        let cookies = [flag, "--header", "cookie: a=1", "--header", "cookie: b=2"];
        let response = stdout_of(curl(&state, &door, &key).args(cookies));
        assert!(response.starts_with(line), "{response}");
        let arrived = scene.upstream.take_one();
        assert_eq!(arrived.header("x-forwarded-proto"), "https");
        assert_eq!(arrived.values("cookie").join("; "), "a=1; b=2");
    }

    fs::write(state.file("key.pem"), "half a renewal").unwrap();
    until("the door warns", async || door.log().contains("previous certificate stays")).await;
    stdout_of(&mut curl(&state, &door, &key));
    state.renew_certificate();
    // One file may have both, also without a line break between them.
    let [cert, key_pem] =
        ["cert.pem", "key.pem"].map(|it| fs::read_to_string(state.file(it)).unwrap());
    fs::write(state.file("key.pem"), cert.trim_end().to_owned() + &key_pem).unwrap();
    let is_renewed = async || curl(&state, &door, &key).output().unwrap().status.success();
    until("the door uses the new certificate", is_renewed).await;
}

#[test]
fn an_unusable_certificate_stops_the_start_and_names_the_cause() {
    let (state, other) = (DoorState::new("shop"), DoorState::new("shop"));
    fs::write(state.file("locked.pem"), "-----BEGIN ENCRYPTED PRIVATE KEY-----\n").unwrap();
    for (cert, key, cause) in [
        (state.file("cert.pem"), other.file("key.pem"), "not the key of the first certificate"),
        (state.file("key.pem"), state.file("cert.pem"), "no certificate in it"),
        (state.file("cert.pem"), state.file("locked.pem"), "the key is encrypted"),
    ] {
        let mut command = state.command(&["--listen", "127.0.0.1:0"]);
        let output = command.arg("--cert").arg(cert).arg("--key").arg(key).output().unwrap();
        let error = output.err();
        assert!(output.status.code() == Some(1) && error.contains(cause), "{error}");
    }
}

#[test]
fn only_listed_pages_may_call() {
    const APP: &str = "https://app.example";
    let shared = Shared::new("", &["--cors", APP]);
    let asks = [
        ("access-control-request-method", "PUT"),
        ("access-control-request-headers", "authorization"),
    ];
    let preflight = Call::new("OPTIONS /a").headers(&asks).header("origin", APP).to(&shared.door);
    assert_eq!((preflight.status(), preflight.header("access-control-allow-origin")), (204, APP));
    assert_eq!(preflight.header("access-control-allow-headers"), "authorization");
    let own = [("access-control-allow-origin", "*"), ("cache-control", "public, max-age=5")];
    let call = shared.call("GET /a").header("origin", APP);
    let response = shared.scene.exchange(&shared.door, call, |held| held.respond(200, &own, b""));
    shared.scene.upstream.take_one();
    assert_eq!(response.values("access-control-allow-origin"), [APP]);
    assert!(response.header("access-control-expose-headers").contains("cmtp-proof"));
    assert_eq!(response.header("cache-control"), "private, max-age=5");
    // A page can read why it was rejected.
    let rejected = Call::new("GET /a").header("origin", APP).to(&shared.door);
    assert_eq!((rejected.status(), rejected.header("access-control-allow-origin")), (401, APP));
    shared.rejects(&shared.call("POST /a").header("origin", "https://evil.example"), 403);
    shared.passes(&shared.call("POST /a").header("origin", &shared.door.url("")));
}

#[tokio::test]
async fn health_and_metrics_follow_the_node() {
    let monitoring = format!("127.0.0.1:{}", reserve_port());
    let mut shared = Shared::process("", &["--http", &monitoring]);
    let page = |path: &str| Call::new(&format!("GET {path}")).try_to(&monitoring).unwrap();
    shared.passes(&shared.call("GET /"));
    shared.rejects(&Call::new("GET /"), 401);
    let metrics = page("/metrics").text();
    for line in ["requests_total{status=\"200\"} 1", "requests_total{status=\"401\"} 1", "ready 1"]
    {
        assert!(metrics.contains(&format!("\ncmtp_door_{line}\n")), "{metrics}");
    }
    assert_eq!(Call::new("GET /.cmtp/healthz").to(&shared.door).status(), 200);
    shared.scene.node.signal("TERM");
    shared.scene.node.wait();
    until("the door is unhealthy", async || page("/healthz").status() == 503).await;
    assert_eq!(Call::new("GET /.cmtp/healthz").to(&shared.door).status(), 503);
    shared.scene.node.restart();
    until("the door is healthy", async || page("/healthz").status() == 200).await;
    shared.passes(&shared.call("POST /"));
}

#[tokio::test]
async fn a_stop_finishes_the_writes_in_flight() {
    let mut shared = Shared::process("", &[]);
    let sent = shared.call("POST /").header(HOLD, "1").send(&shared.door.address).unwrap();
    let held = shared.scene.upstream.held();
    signal(shared.door.id(), "TERM");
    until("the port is closed", async || TcpStream::connect(&shared.door.address).is_err()).await;
    held.respond(201, &[], b"done");
    let response = sent.response().unwrap().finish().unwrap();
    assert_eq!((response.status(), response.text()), (201, "done".to_owned()));
    assert!(shared.door.wait().success());
    shared.scene.verify([shared.door.proof(response.id())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_door_serves_a_cluster_through_a_change_of_leader() {
    let (upstream, state) = (Upstream::start(), DoorState::new("shop"));
    let mut cluster = Cluster::start(&SHOP.replace("UPSTREAM", &upstream.url()), 3);
    let key = state.add_key("ada", &[]);
    let door = state.start_process(cluster.any(), &["--plain", "--node", &cluster.url("")]);
    let policy = stdout_of(&mut state.command(&["policy"]));
    door.await_log(&policy);
    let status = || with(&key, "POST /").to(&door).status();
    assert_eq!(status(), 403);
    write_policies(cluster.any(), &policy);
    cluster.command(&["cluster", "apply", "--yes"]);
    until("the cluster accepts the door", async || status() == 200).await;
    cluster.stop(cluster.leader());
    until("the next leader serves the door", async || status() == 200).await;
}
