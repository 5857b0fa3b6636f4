//! Passwords and tokens in the journal's copy. See `cmtp-spec/spec/42-withheld.md`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cmtp_codec::journal::MaskedDigest;
use cmtp_codec::{Layer, Link, Unverified};
use cmtp_spec::Step;
use cmtp_tests::http::gzip;
use cmtp_tests::load::Caller;
use cmtp_tests::mesh::Mesh;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, assert_has};
use serde_json::{Value, json};

use super::withheld::has_entry;
use super::{CONFIG, Public};
use crate::api::duplex::scene::{Duplex, bytes_of};
use crate::api::scene::{PERMIT_ALL, SHOP, Scene, request, response_body};
use crate::api::upstream::Upstream;

const ORDER: &str = r#"{"ref": "order-4711", "password": "hunter2-typed"}"#;
const TOKEN: &str = r#"{"auth": {"client_token": "hunter2-issued", "lease": "long-4711"}}"#;
const CLOSE: (&str, &str) = ("connection", "close");

fn data(node: &Node) -> &str {
    node.data().to_str().unwrap()
}

/// Returns the entries of the calls that a search for `text` finds.
fn search(home: &Home, node: &Node, text: &str) -> Vec<String> {
    let found = home.cmtp(["audit", "search", data(node), "--json", "--text", text]).out();
    found
        .lines()
        .map(|it| serde_json::from_str::<Value>(it).unwrap()["index"].to_string())
        .collect()
}

/// Asserts that the journal is sound and has no secret, and returns the number of its masked calls.
#[track_caller]
fn masked_calls(home: &Home, node: &Node) -> Value {
    assert!(!has_entry(node.data(), "hunter2"));
    let audit =
        ["audit", "verify", "--json", "--policies", "journal", "--pin", &node.did, data(node)];
    let report = home.cmtp(audit).succeeded().json();
    assert!(report["verdict"] == "sound" && report["gaps"]["unexplained"].is_null(), "{report:#}");
    report["gaps"]["masked"]["count"].clone()
}

#[track_caller]
fn verified(home: &Home, node: &Node, file: &Path) -> Vec<Layer> {
    home.cmtp(["verify", "--pin", &node.did, file.to_str().unwrap()]).succeeded();
    let message = Unverified::from_stored(fs::read(file).unwrap()).unwrap().into_untrusted();
    message.links.iter().filter_map(Link::layer).cloned().collect()
}

/// Returns the layers of the whole proof of `entry`, after it has checked the journal's proof.
#[track_caller]
fn unmasked(home: &Home, node: &Node, entry: &str) -> Vec<Layer> {
    let file = home.file("call.cmtp");
    let path = file.to_str().unwrap();
    let shown = home.cmtp(["audit", "show", data(node), entry, "--pin", &node.did, "--save", path]);
    assert!(!shown.succeeded().out().contains("hunter2"));
    assert!(!verified(home, node, &file).iter().all(Layer::is_complete));
    // [WHD-12]
    node.cmtpd(&["unmask", entry, "--save", path]).succeeded();
    let layers = verified(home, node, &file);
    assert!(layers.iter().all(Layer::is_complete));
    layers
}

#[test]
fn every_proof_of_a_login_verifies_and_only_the_root_key_opens_it() {
    // [WHD-6] [WHD-9] [WHD-11] [AUD-33]
    let public = Public::new("");
    let Scene { home, node, .. } = &public.scene;
    let late = format!("{}{TOKEN}", " ".repeat(20_000));
    let call = public.call("POST /login?access_token=hunter2-query").body(gzip(ORDER.as_bytes()));
    let headers = [("etag", "hunter2-digest"), ("x-typed", "hunter2-typed"), CLOSE];
    let response =
        public.scene.exchange(&public.door, call.header("content-encoding", "gzip"), |it| {
            it.respond(200, &headers, late.as_bytes())
        });
    assert!(response.text() == late && response.values("cmtp-masked").is_empty());
    let linked = public.proof(response.header("cmtp-proof"));
    assert!(linked.message.links[0].layer().unwrap().data().is_none());
    let echo = public.call("GET /whoami").header("x-vault-token", "hunter2-in-header");
    public
        .scene
        .exchange(&public.door, echo, |it| it.respond(403, &[CLOSE], b"bad hunter2-in-header"));
    let page = public
        .link(&public.call("POST /page?token=eyJwYWdlIjoyfQ").body(r#"{"secret_santa": "ada"}"#));
    let page = public.proof(&page);
    let mut layers = page.message.links.iter().filter_map(Link::layer);
    assert!(layers.all(|it| it.is_complete() && MaskedDigest::field_in(it).is_none()));

    assert_eq!(masked_calls(home, node), 2);
    assert!(search(home, node, "hunter2").is_empty());
    let found = search(home, node, "order-4711");
    assert_eq!((found.len(), &found), (1, &search(home, node, "long-4711")));
    let body = home.cmtp(["audit", "show", data(node), &found[0], "--body", "request"]);
    assert_eq!(body.succeeded().out().trim_end(), ORDER.replace("hunter2-typed", "*************"));
    let whole = unmasked(home, node, &found[0]);
    assert!(
        *whole[0].data().unwrap() == gzip(ORDER.as_bytes())
            && response_body(&whole) == late.as_bytes()
    );

    // An erasure finds the text, and destroys it with the box.
    node.cmtpd(&["erase", "--redact", "--yes", "--text", "order-4711"]).succeeded();
    assert!(!has_entry(node.data(), "4711"));
    let unmask =
        node.cmtpd(&["unmask", &found[0], "--save", home.file("erased").to_str().unwrap()]);
    assert_has(&unmask.err(), &["erased"]);
    assert_eq!(masked_calls(home, node), 1);
}

#[test]
fn the_logins_of_common_frameworks_leave_no_secret() {
    // [WHD-6]
    let public = Public::new("");
    let Scene { home, node, .. } = &public.scene;
    let logins = [
        ("password1=hunter2&password2=hunter2", "{}"),
        ("j_username=ada&j_password=hunter2", "no user with hunter2"),
        (r#"{"role_id": "a", "secret_id": "hunter2-0123456789"}"#, "{}"),
        ("ctl00%24txtPassword=hunter2", r#"<a href="/a?b=1&amp;access_token=hunter2">"#),
        ("user=ada", r#"{"token": "hunter2-0123456789"}"#),
        ("user=ada", r#"{"access": "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhZGEifQ.hunter2"}"#),
        ("user=ada", r#"{"text": "{\"password\": \"a, hunter2\"}"}"#),
        ("<Login><Password>hunter2</Password></Login>", "<SessionToken>hunter2-x</SessionToken>"),
        (r#"{"query": "mutation { login(password: \"hunter2\") }"}"#, "{}"),
        ("next=%2F%3Faccess_token%3Dhunter2", r#"{"form": {"pwd": ["hunter2-x"]}}"#),
        ("m: 'password: ''#hunter2''\n\n  '\n", r#"{"github_token": "hunter2-0123456789"}"#),
    ];
    for (sent, received) in logins {
        public.scene.exchange(&public.door, public.call("POST /login").body(sent), |it| {
            it.respond(200, &[CLOSE], received.as_bytes())
        });
    }
    let short = public.call("GET /whoami").header("x-vault-token", "hunter2");
    public.scene.exchange(&public.door, short, |it| it.respond(403, &[CLOSE], b"bad hunter2"));
    // The node decodes no more than 16 MiB.
    let late = [gzip(vec![b' '; 1 << 20]).repeat(16), gzip(ORDER)].concat();
    public.link(&public.call("POST /late").header("content-encoding", "gzip").body(late));
    assert_eq!(masked_calls(home, node), logins.len() + 2);
    // An erasure must find the person whom a JWT names.
    assert_eq!(search(home, node, r#""sub":"ada""#).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_small_request_stores_no_large_text() {
    // [WHD-6]
    let scene = Scene::with_policy(SHOP, PERMIT_ALL, &[]);
    // With these digits, only the largest padding expands a body more than 16 times.
    let digits = String::from_iter((0..200_u32).map(|it| (it * it * 7919).to_string()));
    let digits = &digits[..1000];
    let cases = [
        ("nowhere", "short-rejected", 100, true),
        ("nowhere", "long-rejected", 3000, false),
        ("shop", "long-passed", 3000, true),
        ("shop", "huge-passed", 1_000_000, false),
    ];
    for (api, name, padding, _) in cases {
        let body = gzip(format!("pwd=hunter2&ref={name}&n={digits}&{}", " ".repeat(padding)));
        let order = request(&format!("0xSW:{api}:pay"), &[("content-encoding", "gzip")]).body(body);
        let caller = Caller::allowed(&scene.node, &["--write", "0xS:**"]).connect().await;
        assert_eq!(caller.call(order).await.unwrap().is_success(), api == "shop", "{name}");
    }
    for (_, name, _, has_text) in cases {
        assert_eq!(has_entry(scene.node.data(), name), has_text, "{name}");
    }
    assert_eq!(masked_calls(&scene.home, &scene.node), 4);
}

#[test]
fn an_erasure_lists_a_call_that_only_a_box_has() {
    // [WHD-11] [ERA-10]
    let public = Public::new("");
    let node = &public.scene.node;
    for (name, padding, code) in [("order-short", 100, 0), ("order-huge", 1_000_000, 1)] {
        let body = gzip(format!("pwd=hunter2&ref={name}&n={}", " ".repeat(padding)));
        public.link(&public.call("POST /pay").header("content-encoding", "gzip").body(body));
        let erased = node.cmtpd(&["erase", "--redact", "--yes", "--text", name]);
        let output = erased.both();
        assert_eq!(erased.status.code(), Some(code), "{output}");
        assert_eq!(output.contains("stored only encrypted"), code == 1, "{output}");
    }
}

#[test]
fn an_erasure_by_text_counts_the_kept_calls_that_have_a_mask() {
    // [WHD-11] [ERA-10]
    const MAIL: &str = "ann@example.com";
    let public = Public::new("");
    let Scene { home, node, .. } = &public.scene;
    for (line, body, times) in [
        ("POST /login", r#"{"user": "covered", "password": "ann@example.com"}"#, 12),
        ("POST /orders", r#"{"mail": "ann@example.com", "password": "hunter2"}"#, 1),
        ("POST /orders", r#"{"mail": "ann@example.com"}"#, 1),
        ("POST /orders", r#"{"mail": "bob@example.com"}"#, 1),
    ] {
        for _ in 0..times {
            public.link(&public.call(line).body(body));
        }
    }
    let erase = |options: &[&str]| node.cmtpd(&[&["erase", "--redact"], options].concat());
    let plan =
        |options: &[&str]| erase(&[&["--dry-run", "--json"], options].concat()).succeeded().json();
    let length = |list: &Value| list.as_array().unwrap().len();
    for (options, erased, masked) in [
        (&["--text", MAIL][..], 2, 12),
        (&["--text", "nobody@example.com"], 0, 13),
        (&["--text", MAIL, "--target", "shop:login"], 0, 12),
        (&["--text", MAIL, "--target", "shop:orders"], 2, 0),
        (&["--text", MAIL, "--status", "5xx"], 0, 0),
        (&["--of", "0xS:shop:orders", "--mentions"], 3, 12),
        (&["--of", "0xS:shop:orders"], 3, 0),
        (&["--target", "shop:orders"], 3, 0),
    ] {
        let plan = plan(options);
        let lengths = ["messages", "masked", "warnings"].map(|it| length(&plan[it]));
        assert_eq!(lengths, [erased, masked, usize::from(masked > 0)], "{options:?}: {plan}");
    }

    // The warning is one line, and no failure.
    let by_text = ["--text", MAIL, "--yes"];
    let warning = ["masked parts of 12 kept calls were not searched", "…", "cmtpd unmask"];
    let said = erase(&by_text).succeeded().err();
    assert_has(said.lines().find(|it| it.starts_with("warning: ")).unwrap(), &warning);
    assert_has(&erase(&by_text).exited(1).err(), &["no message matches", warning[0]]);
    for command in ["search", "entries"] {
        let found = home.cmtp(["audit", command, data(node), "--text", MAIL]);
        assert_has(&found.succeeded().err(), &["masked passwords and tokens were not searched"]);
    }

    // Its advice works.
    let entry = plan(&["--text", MAIL])["masked"][0].to_string();
    let origin = unmasked(home, node, &entry).remove(0);
    assert_has(&String::from_utf8_lossy(origin.data().unwrap()), &[MAIL]);
    erase(&[entry.as_str(), "--yes"]).succeeded();
    assert_eq!(length(&plan(&["--text", MAIL])["masked"]), 11);
}

#[test]
fn a_route_keeps_secrets_and_withholding_stores_no_box() {
    // [WHD-6] [WHD-11] [AUD-35]
    let lists =
        "keep-secrets = ['/vault*']\nwithhold-request = ['/login', '/vault/login']\n[https]";
    let public = Public::with_config(&CONFIG.replace("[https]", lists), None);
    let Scene { home, node, .. } = &public.scene;
    for path in ["/login", "/vault/login"] {
        public.link(&public.call(&format!("POST {path}")).body(ORDER));
    }
    assert!(masked_calls(home, node).is_null() && !has_entry(node.data(), "4711"));
    public.link(&public.call("POST /vault/db").body(ORDER));
    assert!(has_entry(node.data(), ORDER) && search(home, node, "hunter2").is_empty());
    assert_has(&public.audited()["changes"].to_string(), &["keep-secrets of shop"]);
    node.cmtpd(&["erase", "--redact", "--yes", "--text", "hunter2-typed"]).succeeded();
    assert!(!has_entry(node.data(), "hunter2"));
}

/// Returns the entry of the masked stream that has `text`, once it has ended.
fn ended_stream(home: &Home, node: &Node, text: &str) -> String {
    until("the stream has ended", || {
        let entry = search(home, node, text).pop()?;
        let file = home.file("ended");
        node.cmtpd(&["unmask", &entry, "--save", file.to_str().unwrap()])
            .status
            .success()
            .then_some(entry)
    })
}

#[test]
fn a_value_is_masked_across_pieces() {
    // [WHD-6]
    let public = Public::new("");
    let Scene { home, node, .. } = &public.scene;
    let (mut stream, _) = public.stream(public.call("GET /events"));
    let pieces = [
        "data: {\"ref\": \"order-4711\", \"pass",
        "word\": \"hunter2",
        "hunter2\"}\n\n",
        "data: 2\n\n",
    ];
    pieces.iter().for_each(|piece| stream.pass(piece));
    drop(stream);
    let entry = ended_stream(home, node, "order-4711");
    assert_eq!(masked_calls(home, node), 1);
    assert_eq!(response_body(&unmasked(home, node, &entry)), pieces.concat().as_bytes());
}

#[test]
fn a_value_is_masked_in_the_deltas_of_a_tool_call() {
    // [WHD-6]
    let public = Public::new("");
    let Scene { home, node, .. } = &public.scene;
    let (mut stream, _) = public.stream(public.call("GET /events"));
    let parts =
        [r#"{"pass"#, r#"word": ""#, "hunter2", "hunter2", r#"", "ref": "ord"#, r#"er-4711"}"#];
    let events = parts.map(|part| {
        let call = json!({"index": 0, "function": {"arguments": part}});
        format!("data: {}\n\n", json!({"choices": [{"index": 0, "delta": {"tool_calls": [call]}}]}))
    });
    events.iter().for_each(|event| stream.pass(event));
    drop(stream);
    let entry = ended_stream(home, node, "order-4711");
    assert_eq!(masked_calls(home, node), 1);
    assert_eq!(response_body(&unmasked(home, node, &entry)), events.concat().as_bytes());
}

#[test]
fn a_value_is_masked_across_frames_also_if_the_node_crashes() {
    // [WHD-6] [WHD-9]
    let mut duplex = Duplex::new("store-max = \"all\"");
    let frame = |first: u8, content: &str| {
        let key = [1, 2, 3, 4];
        let content = content.bytes().zip(key.into_iter().cycle()).map(|(byte, key)| byte ^ key);
        let content = Vec::from_iter(content);
        [&[first, 0x80 | content.len() as u8][..], &key, &content].concat()
    };
    let frames = [frame(0x01, &ORDER[..38]), frame(0x80, &ORDER[38..])];
    let mut conversation = duplex.api.converse(&duplex.listener());
    for frame in &frames {
        conversation.client.write(frame);
        assert_eq!(conversation.api.read(frame.len()), *frame);
    }
    duplex.node.kill();
    duplex.node.restart();
    let home = Home::new();
    assert_eq!(masked_calls(&home, &duplex.node), 1);
    let entry = search(&home, &duplex.node, "order-4711").pop().unwrap();
    let shown = home.cmtp(["audit", "show", data(&duplex.node), &entry]).succeeded().out();
    assert_has(&shown, &["\"*************\""]);
    assert_eq!(bytes_of(&unmasked(&home, &duplex.node, &entry), Step::INPUT), frames.concat());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_signed_order_with_a_password_is_provable_and_runs_once() {
    // [WHD-4] [WHD-6]
    let mut scene = Scene::with_policy(SHOP, PERMIT_ALL, &[]);
    let stranger = Caller::allowed(&scene.node, &["--read", "0xS:**"]).connect().await;
    let denied = stranger.call(request("0xSW:shop:pay", &[]).body("pwd=hunter2")).await.unwrap();
    assert_eq!(denied.status().0, 403);
    let caller = Caller::allowed(&scene.node, &["--write", "0xS:**"]);
    let connection = caller.connect().await;
    let prepare = |request: cmtp_client::Request| {
        connection.prepare(request.valid_for(Duration::from_secs(900))).unwrap()
    };
    let order = prepare(request("0xSW:shop:pay", &[]).body(ORDER));
    let login = prepare(request("0xSW:shop:login", &[(crate::api::upstream::HOLD, "1")]));
    assert!(connection.send(&order).await.unwrap().is_success());
    let upstream = &scene.upstream;
    let sending =
        tokio::spawn(async move { (connection.send(&login).await.unwrap(), connection, login) });
    upstream.held().respond(200, &[CLOSE], TOKEN.as_bytes());
    let (first, connection, login) = sending.await.unwrap();
    let retry = connection.send(&login).await.unwrap();
    assert!(
        retry.is_recorded()
            && [first.body(), retry.body()] == [Some(TOKEN.into()), Some(TOKEN.into())]
    );

    scene.node.kill();
    scene.node.restart();
    let connection = caller.connect().await;
    assert!(connection.send(&order).await.unwrap().is_recorded());
    let retry = connection.send(&login).await.unwrap();
    assert_eq!((retry.status().0, retry.remedy()), (422, Some("look-before-retry")));
    assert_eq!(scene.upstream.take().len(), 2);
    let Scene { home, node, .. } = &scene;
    assert!(masked_calls(home, node).as_u64() >= Some(2));
    let origin = unmasked(home, node, &search(home, node, "order-4711")[0]).remove(0);
    assert!(origin.signature.is_some() && origin.data().unwrap() == ORDER);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_nodes_mask_a_forwarded_write_and_none_sends_it_again() {
    // [WHD-9] [WHD-13]
    let upstream = Upstream::start();
    let route = SHOP.replace("UPSTREAM", &upstream.url());
    let mut mesh = Mesh::with_bank(&format!("{route}peers = true\n")).await;
    let hold = cmtp_codec::Field::new(crate::api::upstream::HOLD, "1").unwrap();
    let write = mesh.request("0xSW:shop:login").field(hold).body(ORDER);
    let send = |write| {
        let channel = mesh.channel.clone();
        tokio::spawn(async move { channel.call(write).await })
    };
    let sending = send(write.clone());
    upstream.held().respond(200, &[CLOSE], TOKEN.as_bytes());
    assert_eq!(sending.await.unwrap().unwrap().body(), Some(TOKEN.into()));
    let home = Home::new();
    for node in [&mesh.shop, &mesh.bank] {
        assert_eq!(masked_calls(&home, node), 1);
        assert_eq!(
            response_body(&unmasked(&home, node, &search(&home, node, "long-4711")[0])),
            TOKEN.as_bytes()
        );
    }

    let sending = send(write);
    let _held = upstream.held();
    sending.abort();
    mesh.shop.kill();
    mesh.shop.restart();
    let found =
        home.cmtp(["audit", "search", data(&mesh.shop), "--json", "--text", "order-4711"]).out();
    let outcomes =
        found.lines().map(|it| serde_json::from_str::<Value>(it).unwrap()["outcome"].clone());
    assert_eq!(Value::from_iter(outcomes), json!([null, "outcome-unknown"]));
    assert_eq!((masked_calls(&home, &mesh.shop), upstream.take().len()), (json!(2), 2));
}
