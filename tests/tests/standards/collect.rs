//! The evidence of a customer who has only an API key.

use std::fs;
use std::path::Path;
use std::process::Output;

use cmtp_codec::Unverified;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, assert_has, reserve_port};

use super::scene::{ORDER, Shop, newer_key_list, wait_for_file};
use crate::api::client::Call;
use crate::api::upstream::HOLD;

/// A shop with a listener, timestamps and exports.
pub(super) struct Customer {
    pub(super) shop: Shop,
    pub(super) port: u16,
    pub(super) key: String,
}

impl Customer {
    pub(super) fn new() -> Self {
        let port = reserve_port();
        let listener =
            format!("public = [\"*\"]\n[https]\nlisten = \"127.0.0.1:{port}\"\nplain = true\n");
        let shop = Shop::new(|it| listener + &it.timestamp_table() + &it.export_table("bank"));
        let key = shop.node.cmtpd(&["api-key", "add", "ada", "--for", "shop"]).succeeded().out();
        Self { shop, port, key: key.trim().to_owned() }
    }

    pub(super) fn origin(&self) -> String {
        format!("http://localhost:{}", self.port)
    }

    /// Places an order as curl does. Returns its link, and writes the response to `got`.
    fn order(&self) -> String {
        let call = Call::new("POST /orders?tea=1").header("x-api-key", &self.key).body(ORDER);
        // While the node changes its keys, the listener asks callers to retry.
        let response = until("the listener serves the API", || {
            call.try_to(&format!("127.0.0.1:{}", self.port)).ok().filter(|it| it.status() != 503)
        });
        fs::write(self.shop.path("got"), &response.body).unwrap();
        self.origin() + response.header("cmtp-proof")
    }

    /// Places an order with `cmtp call`, and returns the path of its proof.
    fn saved_order(&self, name: &str) -> String {
        let url = format!("{}/orders", self.origin());
        let file = self.shop.path(name);
        let call = ["call", &url, "--token", &self.key, "--data", ORDER, "--save", &file];
        self.shop.home.cmtp(call).succeeded();
        file
    }

    fn collect(&self, into: &str, arguments: &[&str]) -> Output {
        let own = ["collect", "--token", &self.key, "-o", &self.shop.path(into)];
        self.shop.home.cmtp([&own, arguments].concat())
    }
}

#[test]
fn one_call_through_the_door_or_one_collect_outlasts_a_hostile_operator() {
    // [INL-10] [TSP-7]
    let mut customer = Customer::new();
    let backup = customer.shop.path("backup");
    let tsa = customer.shop.authority.url();
    customer.shop.node.cmtpd(&["backup", &backup]).succeeded();

    let mut command = customer.shop.home.command();
    command.args(["door", &customer.origin(), "--token", &customer.key, "--write", "shop/**"]);
    let door = ApiDoor::spawn(command.args(["--tsa", &tsa, "--export", "shop/**"]));
    let of_door = customer.shop.order(&door);
    wait_for_file(&format!("{of_door}.stamp"));
    wait_for_file(&format!("{of_door}.asice"));
    drop(door);
    let link = customer.order();
    let got = customer.shop.path("got");
    let collected = customer.collect("order", &[&link, "--response", &got, "--tsa", &tsa]);
    assert_has(&collected.succeeded().out(), &[&customer.shop.node.did, "same body", "CN=bank"]);

    let shop = &mut customer.shop;
    shop.restore(&backup);
    shop.declare_stolen();
    let list = newer_key_list(&shop.node, &shop.home);
    shop.node.kill();

    let court = Home::new();
    let roots = shop.authority.file("root.pem");
    let pairs = [
        (of_door.clone(), format!("{of_door}.asice")),
        (shop.path("order/proof.cmtp"), shop.path("order/proof.cmtp.asice")),
    ];
    for (number, (proof, export)) in pairs.iter().enumerate() {
        let trusted = ["--pin", &shop.node.did, "--tsa-roots", &roots, "--response", &got];
        let verify = |more: &[&str]| court.cmtp([&["verify"], more, &trusted].concat());
        assert_has(&verify(&[proof]).succeeded().out(), &["authentic", "api_key/ada"]);
        let accepted = verify(&[proof, "--key-list", &list, "--accept-stamped"]).succeeded().out();
        assert_has(&accepted, &["accepted: ", "before the key that sealed it was declared stolen"]);
        let file = Unverified::from_stored(fs::read(proof).unwrap()).unwrap();
        assert_eq!(cmtp_view::response_body(file.untrusted()).unwrap(), "ok");
        // OpenSSL needs no key list.
        shop.open_container(export, &format!("opened-{number}"));
        let body = fs::read(shop.path(&format!("opened-{number}/response.bin"))).unwrap();
        assert_eq!(body, b"ok");
    }
}

#[test]
fn collect_keeps_what_it_gets_and_adds_the_rest_later() {
    let mut customer = Customer::new();
    let origin = customer.origin();
    let tsa = customer.shop.authority.url();
    let proof = customer.saved_order("order.cmtp");
    customer.shop.node.kill();
    let offline = customer.collect("order", &[&proof, &origin, "--tsa", &tsa]).exited(1).out();
    assert_has(&offline, &["existed by", "the node's evidence: MISSING"]);
    customer.shop.verify_stamp(&customer.shop.path("order/proof.cmtp")).succeeded();
    customer.shop.node.restart();
    let report = customer.collect("order", &[&proof, &origin, "--json"]).succeeded().json();
    assert_eq!(
        (&report["complete"], &report["pin"]),
        (&true.into(), &(&*customer.shop.node.did).into())
    );

    // The node's log still vouches for the proof.
    customer.shop.declare_stolen();
    customer.collect("order", &[&proof, &origin]).succeeded();
    customer.shop.verify_stamp(&customer.shop.path("order/proof.cmtp")).succeeded();

    // No other call and no other response gets into that directory.
    let link = customer.order();
    assert_has(&customer.collect("order", &[&link]).exited(2).err(), &["another call"]);
    let got = customer.shop.path("got");
    fs::write(&got, "cancelled").unwrap();
    customer.collect("other", &[&link, "--response", &got, "--tsa", &tsa]).exited(4);
    customer.shop.verify_stamp(&customer.shop.path("other/proof.cmtp")).succeeded();
    let bare = customer.collect("bare", &[&link]).exited(1).out();
    assert_has(&bare, &["pass --tsa", "stolen", "pass --response"]);
}

#[test]
fn the_callers_copy_outlasts_an_erasure_and_a_restore() {
    let mut customer = Customer::new();
    let origin = customer.origin();
    let tsa = customer.shop.authority.url();
    let erased = customer.saved_order("erased.cmtp");
    let link = customer.order();
    customer.shop.node.cmtpd(&["erase", "--forget", "--text", "two pounds", "--yes"]).succeeded();
    assert_has(&customer.collect("late", &[&link]).exited(3).err(), &["410"]);
    customer.collect("erased", &[&erased, &origin, "--tsa", &tsa]).succeeded();
    customer.shop.open_container(&customer.shop.path("erased/proof.cmtp.asice"), "opened");
    let inside = cmtp_tests::files(Path::new(&customer.shop.path("opened")), &["cmtp"]);
    assert_has(&cmtp_tests::text(&fs::read(&inside[0]).unwrap()), &["two pounds"]);

    let backup = customer.shop.path("backup");
    customer.shop.node.cmtpd(&["backup", &backup]).succeeded();
    let lost = customer.saved_order("lost.cmtp");
    customer.shop.restore(&backup);
    let report = customer.collect("lost", &[&lost, &origin, "--tsa", &tsa, "--timeout", "5s"]);
    assert_has(&report.exited(1).out(), &["inclusion proof: MISSING", "promised to log"]);
    assert!(!Path::new(&customer.shop.path("lost/proof.cmtp.asice")).exists());
    customer.shop.verify_stamp(&customer.shop.path("lost/proof.cmtp")).succeeded();
}

#[test]
fn a_stream_that_the_customer_closes_is_evidence_like_any_other() {
    // [STO-12]
    let mut customer = Customer::new();
    let tsa = customer.shop.authority.url();
    let origin = customer.origin();
    let mut command = customer.shop.home.command();
    command.args(["door", &origin, "--token", &customer.key, "--tsa", &tsa, "--export", "shop/**"]);
    let door = ApiDoor::spawn(&mut command);
    let sent = Call::new("GET /feed").header(HOLD, "1").send(&door.address).unwrap();
    let mut api = customer.shop.upstream.held();
    api.begin_events(&[]);
    let mut client = sent.response().unwrap();
    api.chunk("data: price\n\n");
    client.part().unwrap();
    let base = door.proof(client.head.id()).display().to_string();
    drop(client);
    let part = format!("{base}.part");
    wait_for_file(&format!("{part}.stamp"));
    wait_for_file(&format!("{base}.asice"));
    drop(door);

    let court = Home::new();
    let did = customer.shop.node.did.clone();
    let roots = customer.shop.authority.file("root.pem");
    let verify = |file: &str, more: &[&str]| {
        court.cmtp([&["verify", file, "--pin", &did, "--tsa-roots", &roots], more].concat())
    };
    let signed = format!("layers are signed by {did}");
    assert_has(
        &verify(&part, &[]).exited(5).out(),
        &["incomplete", &signed, "GET shop/feed", "existed by"],
    );
    assert_has(
        &verify(&format!("{base}.asice"), &[]).succeeded().out(),
        &["GET shop/feed", "was cut"],
    );
    customer.shop.stamp(&[&part]).succeeded();
    customer.shop.stamp(&[&part, "--pin", &court.did]).exited(4);
    let data = customer.shop.node.data().display().to_string();
    let audit =
        customer.shop.home.cmtp(["audit", "verify", &data, "--pin", &did, "--receipt", &part]);
    assert_has(&audit.succeeded().out(), &["found in the log"]);
    assert_has(
        &customer.shop.home.cmtp(["prove", &part, &origin]).exited(5).err(),
        &["incomplete", "cmtp collect"],
    );
    assert_has(
        &customer.shop.home.cmtp(["proofs", "--text", "price", "--until", "0s"]).succeeded().out(),
        &["/feed"],
    );
    customer.shop.home.cmtp(["proofs", "--text", "other"]).exited(1);
    customer.shop.home.cmtp(["proofs", "--until", "1h"]).exited(1);

    let said = customer.collect("whole", &[&part, &origin, "--tsa", &tsa]).succeeded().out();
    assert_has(&said, &["authentic", "GET /feed", "was cut"]);
    customer.shop.declare_stolen();
    let list = newer_key_list(&customer.shop.node, &customer.shop.home);
    customer.shop.node.kill();
    let said = customer.collect("start", &[&part, &origin]).exited(1).out();
    assert_has(&said, &["the ended call: MISSING", "proof.cmtp.asice", "incomplete"]);
    let copy = customer.shop.path("start/proof.cmtp.part");
    assert_has(
        &verify(&copy, &["--key-list", &list]).exited(5).out(),
        &["before the key that sealed it was declared stolen"],
    );
}

#[test]
fn collect_copies_the_doors_export_and_names_the_call() {
    let mut customer = Customer::new();
    let origin = customer.origin();
    let mut command = customer.shop.home.command();
    command.args([
        "door",
        &origin,
        "--token",
        &customer.key,
        "--write",
        "shop/**",
        "--export",
        "shop/**",
    ]);
    let door = ApiDoor::spawn(&mut command);
    let proof = customer.shop.order(&door);
    wait_for_file(&format!("{proof}.asice"));
    customer.shop.node.kill();
    let said = customer.collect("order", &[&proof, &origin]).exited(1).out();
    assert_has(&said, &["export: ", "POST /orders?tea=1 200"]);
    assert_eq!(
        fs::read(customer.shop.path("order/proof.cmtp.asice")).unwrap(),
        fs::read(format!("{proof}.asice")).unwrap()
    );
}
