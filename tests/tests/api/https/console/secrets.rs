//! Passwords and tokens in bodies and queries.

use std::process::Command;

use cmtp_tests::http::gzip;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, Running, assert_has, binary, reserve_port};
use serde_json::Value;

use super::{CONFIG, Console, Public, proof_of};
use crate::api::client::Call;
use crate::api::upstream::Upstream;

const TOKEN: &[u8] = br#"{"access_token": "issued-4711"}"#;

fn notices(public: &Public) -> Vec<String> {
    let status = public.scene.node.cmtpd(&["status", "--json"]).succeeded().json();
    let all = status["warnings"].as_array().unwrap().iter().filter_map(Value::as_str);
    all.filter(|it| it.contains("secrets")).map(str::to_owned).collect()
}

#[test]
fn doing_what_the_notices_say_leaves_no_secret() {
    // [WHD-6]
    let console = Console::new("");
    let calls = || {
        console.call_with(
            console.call("POST /users/7/login").body("user=a&password=typed-4711"),
            200,
            &[],
            b"",
        );
        console.call_with(console.call("GET /files/7?access_token=query-4711"), 403, &[], b"");
        console.call_with(console.call("POST /"), 200, &[], TOKEN);
        let echo = console.call("GET /whoami").header("x-vault-token", "repeated-4711");
        console.call_with(echo, 200, &[], b"you are repeated-4711");
        console.call_with(console.call("POST /files/7/orders").body("order-7"), 200, &[], b"{}");
    };
    calls();
    calls();
    let found = notices(&console);
    let quoted = |notice: &str, at| notice.rsplit('\'').nth(at).unwrap().to_owned();
    let paths = Vec::from_iter(found.iter().map(|it| it.split(' ').next().unwrap()));
    assert_eq!(paths, ["/", "/files/*/", "/users/*/login", "/whoami"]);
    assert_eq!(console.log().matches("stores secrets").count(), 4);
    assert_eq!(console.json("/session")["apis"][0]["notices"], Value::from(found.clone()));
    console.allow("console/shop/my", "api_key/shop");
    assert!(console.json_as(&console.key, "/session")["apis"][0]["notices"].is_null());
    assert_eq!(console.send(&Call::new("GET /.cmtp/healthz")).status(), 200);

    let lists = format!("withhold-request = {paths:?}\nwithhold-response = {paths:?}\n[https]");
    console.reload(|config| config.replace("[https]", &lists));
    for notice in &found {
        console
            .scene
            .node
            .cmtpd(&["erase", "--redact", "--yes", "--target", &quoted(notice, 1)])
            .succeeded();
    }
    assert!(console.scene.journal_has("order-7"));
    calls();
    assert!(
        !["typed", "query", "issued", "repeated"]
            .iter()
            .any(|it| console.scene.journal_has(&format!("{it}-4711")))
    );
    assert!(notices(&console).is_empty());
}

#[test]
fn notices_are_bounded() {
    let public = Public::new("");
    for letter in 'a'..='z' {
        public.link(&public.call(&format!("GET /{letter}?pwd=1").replace("/a", "/7")));
    }
    let found = notices(&public);
    assert!(found[0].starts_with("/*/") && !found[0].contains("erase"), "{}", found[0]);
    assert!(found.len() == 21 && found[20].starts_with("further paths"), "{found:?}");
}

#[test]
fn the_console_masks_them_and_says_where_they_still_are() {
    let console = Console::new("");
    let call = console
        .call("POST /login?pwd=query-4711")
        .body(r#"{"user": "clerk", "password": "typed-4711"}"#);
    console.call_with(call, 200, &[("content-encoding", "gzip")], &gzip(TOKEN));
    let listed = &console.calls("/shop/calls?text=typed-4711")[0];
    assert_eq!(
        (&listed["path"], &listed["masked"]),
        (&"/login?pwd=**********".into(), &true.into())
    );
    let secrets = ["query-4711", "typed-4711", "issued-4711"];
    let has_secret = |text: &str| secrets.iter().any(|it| text.contains(it));
    let csv = console.get("/shop/calls?format=csv").text();
    assert!(!has_secret(&csv) && csv.contains("the proof and a search still have it"), "{csv}");
    let page = console.json(&format!("{}&format=page&search=clerk", proof_of(listed)));
    let html = format!("{}{}", page["article"], page["matches"]);
    assert_has(&html, &["clerk", "access_token", "***********"]);
    assert!(page["masked"] == true && !has_secret(&html), "{html}");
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
