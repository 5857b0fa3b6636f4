//! What a client makes of a genuine proof with a wrong date, an old key or another request.

use std::fs;
use std::path::Path;

use cmtp_client::https::{HttpsError, HttpsNode, HttpsOptions, HttpsRequest, Method};
use cmtp_tests::clock::Clock;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has};

use super::proxy::Proxy;
use super::{Call, Public};

#[test]
fn a_false_date_gets_a_warning() {
    // [INL-12]
    let public = Public::new("");
    let clock = Clock::new();
    let url = format!("{}/orders/7", public.origin());
    for (offset, is_warned) in [("+0", false), ("+10d", true), ("-10d", true)] {
        clock.set(offset);
        let output = clock.cmtp(&public.scene.home, &["call", &url, "--token", &public.key]);
        assert_eq!(output.succeeded().err().contains("the proof is dated"), is_warned, "{offset}");
    }
    let mut command = public.scene.home.command();
    command.envs(clock.variables().iter().map(|it| it.split_once('=').unwrap()));
    let door = ApiDoor::spawn(command.args(["door", &public.origin(), "--token", &public.key]));
    for _ in 0..2 {
        assert_eq!(Call::new("GET /a").to(&door).status(), 200);
    }
    assert_eq!(door.await_log("the proof is dated").matches("the proof is dated").count(), 1);
}

#[test]
fn after_a_snapshot_one_write_runs_and_keeps_its_proof() {
    // [INL-11]
    let mut public = Public::new("");
    let data = public.scene.node.data().to_owned();
    let snapshot = public.scene.home.file("snapshot");
    let door = public.own_door();
    let pay = || Call::new("POST /pay").body("one").to(&door);
    let restart = |public: &mut Public, change: &dyn Fn(&Public)| {
        public.scene.node.kill();
        change(public);
        public.scene.node.restart();
        until("it serves", || {
            Call::new("GET /.cmtp/healthz")
                .try_to(&public.door.address)
                .ok()
                .filter(|it| it.status() == 200)
        });
    };
    let rotate = |public: &Public| {
        public.scene.node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    };
    assert_eq!(pay().status(), 200);
    restart(&mut public, &|public| {
        cmtp_tests::copy(&data, &snapshot);
        rotate(public);
    });
    assert_eq!(pay().status(), 200);
    door.await_log("has declared a signing key stolen");
    restart(&mut public, &|_| {
        fs::remove_dir_all(&data).unwrap();
        fs::rename(&snapshot, &data).unwrap();
    });
    public.scene.upstream.take();

    let first = pay();
    let second = pay();
    assert_eq!(
        (first.status(), second.status(), public.scene.upstream.take().len()),
        (500, 503, 1)
    );
    assert_has(&first.text(), &["older key list", "outcome-unknown"]);
    assert_has(&second.text(), &["not sent", "keys rotate"]);
    assert!(door.proof(first.id()).exists());
    let file = public.path("paid.cmtp");
    let output =
        public.cmtp_call(&format!("{}/pay", public.origin()), &["-d", "two", "--save", &file]);
    assert_has(&output.exited(4).err(), &["older key list"]);
    assert!(output.out().is_empty() && Path::new(&file).exists());

    restart(&mut public, &rotate);
    assert_eq!(pay().status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_library_returns_the_response_to_another_request_only_as_evidence() {
    // [INL-5]
    let public = Public::new("");
    let proxy = Proxy::to(&public.door.address);
    proxy.set(|mut request, forward| {
        request.line = request.line.replace("/orders/7", "/orders/8");
        forward(request)
    });
    let url = format!("{}/orders/7", proxy.origin()).parse().unwrap();
    let mut options = HttpsOptions::default();
    (options.token, options.pin) = (Some(public.key.clone()), public.scene.node.did.parse().ok());
    let node = HttpsNode::open(&url, options).await.unwrap();
    let mut request = HttpsRequest::new(Method::GET, url);
    let result = node.call(request.clone()).await;
    let Err(HttpsError::Unusable { mut evidence, .. }) = result else { panic!("{result:?}") };
    assert_has(&cmtp_tests::text(&evidence.next().await.unwrap().unwrap().stored), &["/orders/8"]);

    // A call that is not recorded copies nothing, and is compared all the same.
    request.is_recorded = false;
    let result = node.call(request).await;
    let Err(HttpsError::Unusable { mut evidence, .. }) = result else { panic!("{result:?}") };
    assert!(evidence.next().await.unwrap().unwrap().stored.is_empty());
}

#[test]
fn asked_accepts_what_was_called() {
    let public = Public::new("");
    let url = format!("{}/people?name=O'Brien", public.origin());
    let file = public.path("it.cmtp");
    public.cmtp_call(&url, &["--save", &file]).succeeded();
    for (asked, exit) in [
        (url.as_str(), 0),
        ("shop/people?name=O'Brien", 0),
        ("shop/people?name=O%27Brien", 0),
        ("shop/people?name=OBrien", 4),
        ("other/people?name=O'Brien", 4),
        (&url.replace("Brien", "Neill"), 4),
        (&url.replace("localhost", "127.0.0.1"), 4),
    ] {
        let output = public.scene.home.cmtp([
            "verify",
            &file,
            "--pin",
            &public.scene.node.did,
            "--asked",
            asked,
        ]);
        assert_eq!(output.status.code(), Some(exit), "{asked}: {}", output.both());
    }
    let own = ["--asked", &url, "--by", &public.scene.home.did];
    public
        .scene
        .home
        .cmtp([&["verify", &file, "--pin", &public.scene.node.did][..], &own].concat())
        .exited(4);

    fs::write(&file, "\n").unwrap();
    let empty = public.scene.home.cmtp(["call", &url, "--token", &format!("@{file}")]);
    assert_has(&empty.exited(2).err(), &["it.cmtp is empty"]);
}
