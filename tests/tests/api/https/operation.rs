//! Clients that leave, full disks, expiry, health, the access log and restarts.

mod health;
mod lost_keys;

use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, Running, Volume, binary, reserve_port, signal};

use super::super::client::Call;
use super::super::upstream::HOLD;
use super::{CONFIG, Public, with};

#[test]
fn a_write_whose_client_leaves_is_cancelled_and_journalled() {
    // [HTP-37]
    let public = Public::new("");
    let sent = public.call("POST /").header(HOLD, "1").send(&public.door.address).unwrap();
    let held = public.scene.upstream.held();
    let id = public.scene.upstream.take_one().header("cmtp-message-id").to_owned();
    drop(sent);
    held.assert_closed();
    assert_eq!(until("the write has an outcome", || public.scene.outcome(&id))["status"], 499);
    until("the access log has it", || public.log().contains("status=499").then_some(()));
    assert!(public.log().replace('-', "").contains(&format!("id={id}")), "{}", public.log());
}

#[test]
fn the_api_gets_nothing_while_the_disk_is_full() {
    // [JRN-4]
    let volume = Volume::new(24);
    let public = Public::with_config(
        &format!("{CONFIG}[journal]\nsegment-bytes = 1048576\n"),
        Some(volume.path()),
    );
    let leaked = super::add_key(&public.scene.node, &["leaked"]);
    let (link, ballast) = (public.link(&public.call("GET /")), volume.fill());
    let write = public.call("POST /").body(vec![7; 100_000]);
    assert!((0..1000).any(|_| public.send(&write).status() == 507));
    public.scene.upstream.take();
    for line in ["GET /", "POST /"] {
        assert_eq!(public.send(&public.call(line)).status(), 507);
    }
    assert!(public.scene.upstream.take().is_empty());
    assert_eq!(public.send(&Call::new("GET /.cmtp/healthz")).status(), 503);
    public.proof(&link);
    public.scene.node.cmtpd(&["api-key", "remove", "leaked"]).succeeded();
    assert_eq!(public.send(&super::with(&leaked, "GET /")).status(), 401);
    drop(ballast);
    until("the node recovers", || {
        (public.send(&public.call("GET /")).status() == 200).then_some(())
    });
}

#[test]
fn health_and_the_access_log_say_what_happened() {
    let port = reserve_port();
    let mut public = Public::new(&format!("[http]\nlisten = \"127.0.0.1:{port}\"\n"));
    let response = public.send(&public.call("POST /orders/7?pin=1234"));
    let link = response.header("cmtp-proof");
    public.get(link);
    public.send(&Call::new(&format!("GET /{}", public.key)));
    let fields = r#"user="api_key/ada" from=127.0.0.1 method="POST" host="ADDRESS" path="/orders/7" status=200 bytes=2"#;
    let line = format!("id={} {}", response.id(), fields.replace("ADDRESS", &public.door.address));
    until("all are logged", || {
        (public.log().matches("answered").count() >= 3 && public.log().contains("status=401"))
            .then_some(())
    });
    let log = public.log();
    assert!(log.contains(&line), "{log}");
    for secret in ["pin=", &link[link.len() - 32..], &public.key] {
        public.assert_log_lacks(secret);
    }

    let warns = |text| {
        let health =
            || Call::new("GET /healthz").try_to(&format!("127.0.0.1:{port}")).unwrap().text();
        until(text, || health().contains(text).then_some(()));
    };
    public.scene.upstream.stop();
    assert_eq!(public.send(&public.call("GET /")).status(), 503);
    warns("no upstream of the API shop responds");
    // The upstream is due for another attempt after a second. The warning stays.
    std::thread::sleep(std::time::Duration::from_millis(1100));
    warns("no upstream of the API shop responds");
    assert_eq!(public.send(&Call::new("GET /.cmtp/healthz")).status(), 200);
    fs::write(public.scene.node.data().join("doors/shop/api-keys.json"), "[{").unwrap();
    assert_eq!(public.send(&Call::new("GET /.cmtp/healthz")).status(), 503);
    warns("all API keys are rejected");
}

#[test]
fn an_inherited_socket_carries_calls_across_restarts() {
    let mut public = Public::new("");
    public.scene.node.kill();
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, data) = (&socket.local_addr().unwrap().to_string(), public.scene.node.data());
    let start = || {
        let mut serve = Command::new("sh");
        serve
            .args(["-c", "exec 3<&0 </dev/null; LISTEN_FDS=1 LISTEN_PID=$$ exec \"$@\"", "sh"])
            .arg(binary("cmtpd"));
        serve.args(["serve", "--listen", "127.0.0.1:0", "--config"]).arg(data.join("cmtpd.toml"));
        Running::start(
            serve.arg("--data").arg(data).stdin(OwnedFd::from(socket.try_clone().unwrap())),
        )
    };
    let (calls, restarts, key) = (&AtomicUsize::new(0), &AtomicUsize::new(0), &public.key);
    let mut node = start();
    thread::scope(|scope| {
        let clients = ["GET /", "POST /"].map(|line| {
            scope.spawn(move || {
                while restarts.load(Ordering::Relaxed) < 3 {
                    let response = with(key, line).try_to(address).unwrap();
                    assert_eq!(response.status(), 200, "{response}");
                    calls.fetch_add(1, Ordering::Relaxed);
                }
            })
        });
        for _ in 0..3 {
            let wanted = calls.load(Ordering::Relaxed) + 20;
            let has_failed = || clients.iter().any(|it| it.is_finished());
            until("there is load", || {
                (calls.load(Ordering::Relaxed) > wanted || has_failed()).then_some(())
            });
            assert!(node.interrupt().success());
            node = start();
            restarts.fetch_add(1, Ordering::Relaxed);
        }
    });
    assert_eq!(public.scene.upstream.take().len(), calls.load(Ordering::Relaxed));
}

#[test]
fn reads_are_served_while_a_stop_waits_for_a_write() {
    // [QUI-31]
    let mut public = Public::new("");
    let sent = public.call("POST /").header(HOLD, "1").send(&public.door.address).unwrap();
    let held = public.scene.upstream.held();
    signal(public.scene.node.id(), "TERM");
    until("the node stops", || {
        (public.send(&Call::new("GET /.cmtp/healthz")).status() == 503).then_some(())
    });
    public.link(&public.call("GET /"));
    held.respond(201, &[], b"done");
    let response = sent.response().unwrap().finish().unwrap();
    assert!(response.status() == 201 && public.scene.node.wait().success());
    public.scene.node.restart();
    public.proof(response.header("cmtp-proof"));
}
