//! The request and the response, as commands and pages show them.

use std::fs;
use std::io::Write;

use cmtp_codec::{Digest, Withheld};
use cmtp_tests::{Home, OutputExt, assert_has, binary, python};
use data_encoding::BASE64;
use flate2::{Compression, GzBuilder};

use super::super::super::client::Call;
use super::super::Public;
use super::{ORDER, gzip, masked};
use crate::terminal::ON_A_TERMINAL;

#[test]
fn the_page_and_inspect_show_compressed_bodies_and_events_as_text() {
    let public = Public::with_fast_log();
    let page = |link: &str| {
        public.send(&public.call(&format!("GET {link}")).header("accept", "text/html")).text()
    };
    let inspect = |link: &str| public.scene.home.cmtp(["inspect", &public.save_proof(link)]).out();
    let order = public.read_order();
    assert_has(&page(&order), &["ORD-10441", "Müller", "bytes of gzip", "<dt>x-tenant</dt>"]);
    assert_has(&inspect(&order), &["decoded from gzip", "ORD-10441"]);
    let page_of_order = page(&order);
    let request =
        page_of_order.split("<h2>Request").nth(1).unwrap().split("</section>").next().unwrap();
    assert!(["journal", "door-user", "http-"].iter().all(|it| !request.contains(it)), "{request}");

    let event = |it| serde_json::json!({ "type": "response.output_text.delta", "delta": it });
    let events = ["ORD-", "104", "41"].map(|it| format!("data: {}\n\n", event(it)));
    let stream = public.stream_of("GET /events", &events.each_ref().map(String::as_str), false);
    assert_has(&page(&stream), &["joined from 3 events", "answer:", "ORD-10441"]);
    assert_has(&inspect(&stream), &["joined from 3 events", "ORD-10441"]);
}

#[test]
fn a_request_that_its_headers_decode_is_also_shown_as_it_was_sent() {
    let public = Public::with_fast_log();
    let mut disguised =
        GzBuilder::new().filename("&action=buy&x=").write(Vec::new(), Compression::fast());
    disguised.write_all(b"action=cancel").unwrap();
    for (header, body) in [
        (("content-encoding", "gzip"), disguised.finish().unwrap()),
        (("content-type", "text/plain; charset=utf-16le"), b"action=buy".to_vec()),
    ] {
        let link = public.link(&public.call("POST /orders").headers(&[header]).body(body));
        let page = public.send(&public.call(&format!("GET {link}")).header("accept", "text/html"));
        let request = page.text().split("<h2>Response").next().unwrap().to_owned();
        let shown = public.scene.home.cmtp([
            "audit",
            "show",
            public.scene.node.data().to_str().unwrap(),
            &link,
        ]);
        for view in [request, shown.out()] {
            assert_has(&view, &["action=buy", "the API may have read the bytes as they were sent"]);
        }
    }
}

#[test]
fn the_response_is_compared_as_it_was_signed_and_as_a_client_saves_it() {
    let public = Public::with_fast_log();
    let link = public.read_order();
    let proof = [public.save_proof(&link)];
    let digest = Digest::of(ORDER.as_bytes()).to_string();
    assert_has(&public.verify(&proof, &[]).succeeded().out(), &[&digest]);
    assert_eq!(public.verify_json(&proof, &[])[0]["response"]["decompressed"]["sha256"], digest);
    for (received, exit, text) in [
        (ORDER.as_bytes().to_vec(), 0, "the response's body matches"),
        (gzip(ORDER), 0, "the response's body matches"),
        (ORDER.replace("41", "42").into_bytes(), 4, "the response had a different body"),
        (gzip(ORDER)[..20].to_vec(), 4, "only the start of the response"),
        (ORDER.as_bytes()[..20].to_vec(), 4, "only the start of the response"),
        (Vec::new(), 4, "the response had a different body"),
    ] {
        let output = public.verify(&proof, &["--response", &public.save("got", received)]);
        assert_has(&output.exited(exit).both(), &[text]);
    }
    let hidden = public.logged(&link).withhold(&[Withheld::Body(3)]).untrusted().to_stored();
    let output = public
        .verify(&[public.save("copy.cmtp", hidden)], &["--response", &public.save("got", "")]);
    assert_has(&output.exited(5).out(), &["authentic, but the response was not compared"]);

    let damaged = [gzip("approved"), b"only if".to_vec()].concat();
    let link = public.link_of(public.call("GET /a"), |it| {
        it.respond(200, &[("content-encoding", "gzip")], &damaged)
    });
    let output = public
        .verify(&[public.save_proof(&link)], &["--response", &public.save("got", "approved")]);
    assert_has(&output.exited(5).out(), &["was not compared"]);

    let cut = [public.save_proof(&public.stream_of("GET /events", &["one", "two"], true))];
    let output = public.verify(&cut, &["--response", &public.save("got", "one")]);
    assert_has(&output.succeeded().out(), &["has more before its cut"]);
}

#[test]
fn a_terminal_gets_the_call_on_one_line_and_a_cut_has_the_status_of_the_api() {
    let public = Public::with_fast_log();
    let on_terminal = |link: &str, options: &[&str]| {
        let mut command = python();
        command
            .args(["-c", ON_A_TERMINAL])
            .arg(binary("cmtp"))
            .env("CMTP_HOME", public.scene.home.file(""));
        command.args(["verify", &public.save_proof(link), "--pin", &public.scene.node.did]);
        command.args(options).output().unwrap().succeeded().out()
    };
    let made = public.link_of(public.call("POST /v1/orders"), |it| it.respond(201, &[], b"made"));
    let brief = on_terminal(&made, &[]);
    assert!(brief.contains("ada POST /v1/orders 201 (API shop)"), "{brief}");
    assert!(!brief.contains("0xS:") && !brief.contains("0xSW:"), "{brief}");
    assert_has(&on_terminal(&made, &["-v"]), &["target 0xSW:shop:v1:orders", "0 origin: "]);

    let cut = public.stream_of("POST /chat", &["data: 1\n\n"], true);
    assert_has(&on_terminal(&cut, &[]), &["ada POST /chat 502 cut after 200 OK"]);
    assert_eq!(public.verify_json(&[public.save_proof(&cut)], &[])[0]["api_status"], 200);
}

#[test]
fn a_frame_that_the_api_must_ignore_is_marked() {
    // [DUP-24]
    let public = Public::with_fast_log();
    let (hello, close) = (masked(0x81, b"hello"), masked(0x88, b""));
    for (frames, mark) in [
        ([&hello[..], b"\x81\x06cancel"], "not masked"),
        ([&close[..], &masked(0x81, b"cancel")], "follows a Close frame"),
    ] {
        let proof = public.save_proof(&public.chat(&frames));
        let messages = public.scene.home.cmtp(["inspect", &proof, "--messages"]).out();
        assert_has(&messages, &[&format!("caller   text, 6 bytes, invalid ({mark})  \"cancel\"")]);
    }
}

#[test]
fn a_partial_proof_with_its_key_list_is_tied_to_the_node() {
    // [STO-12]
    let public = Public::with_fast_log();
    let (mut stream, link) = public.stream(public.call("GET /events"));
    stream.pass("data: 1\n\n");
    let did = &public.scene.node.did;
    let said = |query: &str, name: &str, pins: &[&str]| {
        let file = public.save(name, public.get(&format!("{link}?{query}")).body);
        Home::empty().cmtp([&["verify", &file], pins].concat()).exited(5).out()
    };
    let (signed, other) = (format!("are signed by {did}"), Home::new().did);
    for pins in
        [&["--pin", did][..], &["--pin", &other, "--pin", did], &["--pin", did, "--pin", &other]]
    {
        assert_has(&said("partial=keys", "it.cmtp.part", pins), &[&signed, "GET shop/events"]);
    }
    assert_has(&said("partial=keys", "it.cmtp", &["--pin", did]), &[&signed]);
    assert_has(&said("partial=keys", "it.cmtp.part", &["--pin", &other]), &["not tied to a node"]);
    assert_has(&said("partial", "it.cmtp.part", &["--pin", did]), &["not tied to a node"]);
}

#[test]
fn a_copy_without_the_body_has_no_etag() {
    let public = Public::with_fast_log();
    let (proof, copy) = (public.save_proof(&public.read_order()), public.save("copy.cmtp", ""));
    let has_etag = |options: &[&str]| {
        let disclose = ["disclose", &proof, "-o", &copy, "--pin", &public.scene.node.did];
        public.scene.home.cmtp([&disclose, options].concat()).succeeded();
        fs::read(&copy).unwrap().windows(6).any(|it| it == b"\"5d41\"")
    };
    assert_eq!([has_etag(&[]), has_etag(&["--field", "etag"])], [false, true]);
}

#[test]
fn a_file_that_is_no_proof_is_not_called_damaged() {
    let public = Public::with_fast_log();
    let link = public.read_order();
    let proof = public.get(&link).body;
    let page = public.send(&public.call(&format!("GET {link}")).header("accept", "text/html")).body;
    for file in [
        public.send(&Call::new(&format!("GET {link}"))).body,
        Vec::new(),
        BASE64.encode(&proof).into_bytes(),
        String::from_utf8_lossy(&proof).into_owned().into_bytes(),
        page,
        [b"HTTP/2 200\r\n\r\n", &proof[..]].concat(),
        gzip(ORDER),
    ] {
        let file = [public.save("it.cmtp", file)];
        let said = public.verify(&file, &[]).exited(4).err();
        assert!(said.contains("curl -f") && !said.contains("damaged"), "{said}");
        assert_eq!(public.verify_json(&file, &[])[0]["cause"], "not-a-proof");
    }
}
