//! Passwords and tokens in bodies and queries.

use std::fs;
use std::process::Command;

use cmtp_codec::{Layer, Link};
use cmtp_tests::http::gzip;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, Running, assert_has, binary, reserve_port};

use super::downloads::unzip;
use super::{CONFIG, Console, HOST, Public, add_key, proof_of, request};
use crate::api::client::Call;
use crate::api::upstream::Upstream;

const TOKEN: &[u8] = br#"{"access_token": "issued-4711"}"#;

#[test]
fn the_console_has_the_text_and_no_secret() {
    // [WHD-11]
    let console = Console::new("");
    let call = console
        .call("POST /login?pwd=query-4711")
        .body(r#"{"user": "clerk", "password": "typed-4711"}"#);
    console.call_with(call, 200, &[("content-encoding", "gzip")], &gzip(TOKEN));
    assert!(console.calls("/shop/calls?text=typed-4711").is_empty());
    for (query, has_note) in [("text=typed-4711", true), ("search=clerk", true), ("limit=9", false)]
    {
        let notes = console.json(&format!("/shop/calls?{query}"))["notes"].to_string();
        assert_eq!(notes.contains("masked passwords"), has_note, "{query}");
    }
    let listed = &console.calls("/shop/calls?text=clerk")[0];
    assert_eq!(listed["path"], "/login?pwd=**********");
    let has_secret =
        |text: &str| ["query-4711", "typed-4711", "issued-4711"].iter().any(|it| text.contains(it));
    assert!(!has_secret(&console.get("/shop/calls?format=csv").text()));
    let page = console.json(&format!("{}&format=page&search=clerk", proof_of(listed)));
    let html = format!("{}{}", page["article"], page["matches"]);
    assert_has(&html, &["clerk", "access_token", "***********"]);
    assert!(page["masked"] == true && page["fault"].is_null() && !has_secret(&html), "{html}");
    let saved = console.get(&format!("{}&body=response", proof_of(listed))).text();
    assert_eq!(saved, r#"{"access_token": "***********"}"#);
    let file = console.scene.home.file("console.cmtp");
    let base64 = page["file"]["base64"].as_str().unwrap();
    fs::write(&file, data_encoding::BASE64.decode(base64.as_bytes()).unwrap()).unwrap();
    console.scene.verify([file]);
    super::super::authentic(&console.scene.node.did, console.get(&proof_of(listed)));
}

/// Returns a console whose journal has the secrets of `/vault` in clear, like those of an earlier release.
fn with_vault() -> Console {
    let config = CONFIG.replace("[https]", "keep-secrets = ['/vault']\n[https]");
    let public = Public::with_config(&format!("console = \"{HOST}\"\n{config}"), None);
    let admin = add_key(&public.scene.node, &["admin", "--for", "console", "--group", "console"]);
    Console { public, admin }
}

#[test]
fn a_download_has_no_secret_that_the_page_masks() {
    // [LOK-23]
    let console = with_vault();
    let did = &console.scene.node.did;
    let has_secret = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        ["query-4711", "typed-4711", "issued-4711"].iter().any(|it| text.contains(it))
    };
    let login = r#"{"password": "typed-4711"}"#;
    let stars = r#"{"access_token": "***********"}"#;
    let coded = [("content-encoding", "gzip")];
    // The last column says whether a proof has the bodies of the request and of the response.
    for (line, sent, headers, received, saved, has_bodies) in [
        ("POST /vault", "tea", &[][..], b"{}".to_vec(), "{}", [true, true]),
        ("POST /vault?pwd=query-4711", "tea", &[], b"{}".to_vec(), "{}", [true, true]),
        ("POST /vault", login, &[], b"{}".to_vec(), "{}", [false, true]),
        ("POST /vault", login, &[], b"typed-4711?".to_vec(), "**********?", [false, false]),
        ("POST /vault", "tea", &[], TOKEN.to_vec(), stars, [true, false]),
        ("POST /vault", "tea", &coded[..], gzip(TOKEN), stars, [true, false]),
        ("POST /login", login, &[], TOKEN.to_vec(), stars, [false, false]),
    ] {
        let id = console.call_with(console.call(line).body(sent), 200, headers, &received);
        let path = proof_of(&console.calls(&format!("/shop/calls?id={id}"))[0]);
        let case = format!("{line} {sent} {saved}");

        let page = console.json(&format!("{path}&format=page"));
        assert_eq!(page["masked"], line.contains('?') || has_bodies.contains(&false), "{case}");
        let base64 = page["file"]["base64"].as_str().unwrap();
        assert!(!has_secret(&data_encoding::BASE64.decode(base64.as_bytes()).unwrap()), "{case}");
        assert!(!has_secret(page["article"].as_str().unwrap().as_bytes()), "{case}");
        let replay_page = request(&console.admin, &path).header("accept", "text/html");
        assert!(!has_secret(&console.send(&replay_page).body), "{case}");
        assert!(!has_secret(&console.get(&format!("{path}&body=request")).body), "{case}");
        assert_eq!(console.get(&format!("{path}&body=response")).text(), saved, "{case}");

        let proof = console.get(&path);
        assert!(!has_secret(&proof.body), "{case}");
        let replay = super::super::authentic(did, proof);
        let has_data = |link: &Link| link.layer().and_then(Layer::data).is_some();
        let (origin, later) = replay.message.links.split_first().unwrap();
        assert_eq!([has_data(origin), later.iter().any(has_data)], has_bodies, "{case}");
    }
    let (proofs, _) = unzip(&console, "/shop/proofs");
    assert_eq!(proofs.len(), 7);
    assert!(!proofs.iter().any(|it| has_secret(&fs::read(it).unwrap())));
    console.scene.verify(proofs);

    // The caller's own link has what the journal has.
    let link = console.link(&console.call("POST /vault").body(login));
    assert!(has_secret(&console.public.get(&link).body));
}

#[test]
fn audit_show_says_whether_the_saved_proof_has_the_secret() {
    // [WHD-11]
    let console = with_vault();
    let data = console.scene.node.data().to_str().unwrap();
    let file = console.scene.home.file("saved.cmtp");
    for (path, is_clear) in [("/vault", true), ("/login", false)] {
        let call = console.call(&format!("POST {path}")).body(r#"{"password": "typed-4711"}"#);
        console.call_with(call, 200, &[], b"{}");
        let listed = &console.calls(&format!("/shop/calls?path={path}"))[0];
        let id = listed["id"].as_str().unwrap();
        let shown =
            console.scene.home.cmtp(["audit", "show", data, id, "--save", file.to_str().unwrap()]);
        let shown = shown.succeeded();
        assert!(!shown.out().contains("typed-4711"));
        let saved = String::from_utf8_lossy(&fs::read(&file).unwrap()).contains("typed-4711");
        let said = [shown.out(), shown.err()].map(|it| it.contains("in clear"));
        assert_eq!((saved, said), (is_clear, [is_clear; 2]), "{path}");
    }
}

#[test]
fn a_link_to_a_secret_needs_a_credential() {
    // [DOR-36]
    let config = CONFIG.replace("[https]", "auth = 'api'\nwithhold-request = ['/hidden']\n[https]");
    let public = Public::with_config(&config, None);
    let own = [("authorization", "Bearer own")];
    for (line, headers, sent, received, has_link) in [
        ("POST /orders", &[][..], "tea", &b"{}"[..], true),
        ("POST /login", &[], "password=a", b"{}", false),
        ("POST /login?pwd=a", &[], "", b"{}", false),
        ("POST /token", &[], "code=1", TOKEN, false),
        ("POST /token", &own, "password=a", TOKEN, true),
        ("POST /hidden", &[], "password=a", b"{}", true),
        ("POST /hidden", &[], "password=a", TOKEN, false),
    ] {
        let call = Call::new(line).headers(headers).body(sent);
        let response = public.scene.exchange(&public.door, call, |it| {
            it.respond(200, &[("connection", "close")], received)
        });
        assert_eq!(response.values("cmtp-proof").len(), usize::from(has_link), "{line} {sent}");
    }
}

#[test]
fn a_flag_withholds_a_path() {
    let upstream = Upstream::start();
    let home = Home::new();
    let port = reserve_port();
    let data = home.file("data").display().to_string();
    let serve = |path: &str| {
        let mut serve = Command::new(binary("cmtpd"));
        serve.args([
            "serve",
            "--listen",
            "127.0.0.1:0",
            "--auth",
            "api",
            "--data",
            &data,
            "--withhold",
            path,
        ]);
        serve.args([
            "--api",
            &format!("shop={}", upstream.url()),
            "--https",
            &format!("localhost:{port}"),
        ]);
        serve
    };
    assert_has(&serve("/users/{id}").output().unwrap().err(), &["--withhold", "expected paths"]);
    let _node = Running::start(&mut serve("/login"));
    for (path, is_stored) in [("login", false), ("orders", true)] {
        until("the listener serves", || {
            let mut curl = Command::new("curl");
            curl.args(["-fs", "--noproxy", "*", "-d", "typed-4711", "--cacert"]);
            curl.args([
                format!("{data}/certificates/localhost.pem"),
                format!("https://localhost:{port}/{path}"),
            ]);
            curl.output().ok().filter(|it| it.status.success())
        });
        assert_eq!(
            home.cmtp(["audit", "search", &data, "--text", "typed-4711"]).out().contains("POST"),
            is_stored
        );
    }
}
