//! The command and the library as clients of an API, over QUIC and HTTPS.

use std::fs::File;

use cmtp_client::{Caller, CallerOptions, Home};
use cmtp_tests::{NatsServer, Node, OutputExt, assert_has};

use super::Shop;
use super::service::Service;

#[test]
fn every_client_shows_the_code_and_the_text_of_an_error() {
    // [NAT-4]
    let server = NatsServer::start();
    let shop = Shop::start(&server, Service::on_nats(&server, "acme.>"), "");
    for (code, expected) in [
        (
            "CARD_DECLINED",
            "500 Internal Server Error (from the service): CARD_DECLINED: invalid card\n",
        ),
        ("402", "402 Payment Required (from the service): invalid card\n"),
    ] {
        let options = ["-d", "card", "-H", &format!("x-fail: {code}")];
        let url = format!("{}/pay", shop.public.origin());
        for output in [shop.call("shop/pay", &options), shop.public.cmtp_call(&url, &options)] {
            assert_has(&output.exited(1).err(), &[expected]);
        }
    }
}

#[test]
fn a_write_over_https_has_its_proof_if_printing_fails() {
    let server = NatsServer::start();
    let shop = Shop::start(&server, Service::on_http(), "");
    let home = &shop.public.scene.home;
    let file = shop.public.path("a.cmtp");
    let mut call = home.command();
    call.args(["call", &format!("{}/pay", shop.public.origin()), "--token", &shop.public.key]);
    call.args(["-d", "tea", "--save", &file]).stdout(File::create("/dev/full").unwrap());
    assert_has(&call.output().unwrap().exited(7).err(), &["No space left", "has run"]);
    home.cmtp(["verify", &file, "--pin", &shop.public.scene.node.did]).succeeded();
}

#[test]
fn the_library_removes_no_value_by_a_call_without_a_body() {
    let node = Node::start("");
    let home = cmtp_tests::Home::new();
    let mut options = CallerOptions::default();
    options.home = Some(Home::new(home.file("")));
    options.token = Some(node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]));
    let caller = Caller::new(options).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let url = node.url("0xSW:0x001:color");
        assert!(caller.call(&url, "blue").await.unwrap().is_success());
        assert_eq!(caller.call(&url, "").await.unwrap().status().0, 412);
        let read = caller.call(&node.url("0xS:0x001:color"), "").await.unwrap();
        assert_eq!(read.body().unwrap(), "blue");
    });
}

#[test]
fn the_library_calls_a_path_and_soon_gives_up_on_a_misspelled_one() {
    let server = NatsServer::start();
    let shop = Shop::start(&server, Service::on_nats(&server, "acme.shop.create"), "");
    let scene = &shop.public.scene;
    let mut options = CallerOptions::default();
    options.home = Some(Home::new(scene.home.file("")));
    options.token = Some(shop.token.clone());
    let caller = Caller::new(options).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let created = caller.call(&scene.node.url("shop/create"), "tea").await.unwrap();
        assert_eq!(created.body().unwrap(), "tea");
        let url = scene.node.url("shop/creat");
        let absent = caller.call(&url, "tea").await.unwrap();
        assert_eq!(
            (absent.status().0, absent.is_outcome_unknown(), absent.service_error()),
            (503, false, None)
        );
        assert_eq!(caller.channel(&url.parse().unwrap()).await.unwrap().resent(), 2);
    });
}
