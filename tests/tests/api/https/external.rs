//! Routes to somebody else's API.

mod proxy;
mod settings;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use cmtp_tests::door::ApiDoor;
use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::mesh::Mesh;
use cmtp_tests::wire::now;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, assert_has};
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::{CONFIG, Public};
use crate::api::client::Call;
use crate::api::duplex::scene::{ACCEPT, handshake};
use crate::api::message::Message;
use crate::api::scene::{SHOP, Scene};
use crate::api::upstream::{DROP, HOLD, Upstream};

impl Public {
    /// Serves the API as `shop.example`, with further `keys` in its route.
    fn hosted(keys: &str) -> Self {
        Self::with_config(&hosted(keys), None)
    }

    fn hosted_call(&self, line: &str) -> Call {
        self.call(line).header("host", HOST)
    }

    /// Saves the proof of a response, once the node serves it.
    fn saved(&self, response: &Message) -> PathBuf {
        let call = self.hosted_call(&format!("GET {}", response.header("cmtp-proof")));
        let download =
            until("the call has ended", || Some(self.send(&call)).filter(|it| it.status() == 200));
        let file = self.scene.home.file("external.cmtp");
        fs::write(&file, download.body).unwrap();
        file
    }
}

fn hosted(keys: &str) -> String {
    CONFIG.replace("public = [\"*\"]", &format!("public = [\"{HOST}\"]\n{keys}"))
}

/// Returns the text and the JSON of `cmtp verify`.
fn verified(scene: &Scene, file: &Path) -> (String, Value) {
    let verify = |options: &[&str]| {
        let mut command = scene.home.command();
        command.args(["verify", "--pin", &scene.node.did]).args(options).arg(file);
        command.output().unwrap().succeeded().out()
    };
    (verify(&[]), serde_json::from_str(&verify(&["--json"])).unwrap())
}

const HOST: &str = "shop.example";

#[test]
fn an_sdk_sends_the_nodes_key_in_the_header_of_its_provider() {
    // [DOR-44]
    let public = Public::hosted("external = true");
    let key = public.key.as_str();
    let unknown = format!("cmtp_{}", "a".repeat(key.len() - 5));
    let with_key = |name, key| Call::new("GET /").header("host", HOST).header(name, key);
    for name in ["x-goog-api-key", "api-key", "apikey", "x-auth-token", "x_api_key"] {
        // Azure's SDK may send the key twice.
        for call in [with_key(name, key), public.hosted_call("GET /").header(name, key)] {
            let response = public.send(&call);
            assert!(
                response.status() == 200 && response.values("vary").contains(&name),
                "{response}"
            );
            assert!(!public.scene.upstream.take_one().to_string().contains(key), "{name}");
        }
        let response = public.send(&with_key(name, &unknown));
        assert!(
            response.status() == 401 && response.text().contains("does not know"),
            "{response}"
        );
        // The provider may be another node.
        assert_eq!(public.send(&public.hosted_call("GET /").header(name, &unknown)).status(), 200);
        assert_eq!(public.scene.upstream.take_one().header(name), unknown);
    }
    let other = super::add_key(&public.scene.node, &["bob"]);
    let inline = format!("inline; nonce={}", "0".repeat(32));
    for call in [
        with_key("x-csrf-token", key),
        with_key("x-note", key),
        with_key("api-key", key).header("x-api-key", &other),
        with_key("api-key", key).header("cmtp-proof", &inline),
    ] {
        assert_eq!(public.send(&call).status(), 401, "{}", call.0);
    }
    assert!(public.scene.upstream.take().is_empty() && !public.scene.journal_has(key));
}

#[test]
fn the_provider_learns_nothing_about_the_caller() {
    // [HTP-47]
    let public = Public::hosted("external = true\nidempotency-key = \"pass\"");
    public.scene.add_policy(r#"permit (principal, action, resource in Fqmn::"0xS:shop");"#);
    let own = public.scene.door(&[]);
    let kept =
        [("idempotency-key", "order-7"), ("authorization", "Bearer sk-1"), ("x-goog-api-key", "a")];
    let dropped = [
        ("cookie", "id=7"),
        ("x-forwarded-for", "192.0.2.1"),
        ("cmtp-user", "x/y"),
        ("cf-access-jwt-assertion", "a"),
        ("x-amzn-oidc-data", "a"),
        ("x-goog-iap-jwt-assertion", "a"),
        ("x_envoy_external_address", "a"),
        ("cdn-loop", "a"),
        ("x-userinfo", "a"),
        ("teleport-jwt-assertion", "a"),
    ];
    for line in ["GET /a", "POST /a"] {
        let call = Call::new(line).headers(&kept).headers(&dropped);
        let listener = call.clone().header("host", HOST).header("x-api-key", &public.key);
        until("the policy applies", || (call.to(&own).status() == 200).then_some(()));
        public.scene.upstream.take();
        for (door, call) in [(&own, &call), (&public.door, &listener)] {
            let mut arrived = public.scene.passes(door, call).headers;
            arrived.retain(|(name, _)| !["content-length", "connection"].contains(&&**name));
            arrived.sort();
            let added = [("host", &*public.scene.upstream.address), ("via", "CMTP/0 cmtpd")];
            let expected = kept.iter().chain(&added).map(|it| (it.0.to_owned(), it.1.to_owned()));
            let mut expected = Vec::from_iter(expected);
            expected.sort();
            assert_eq!(arrived, expected);
        }
    }
    let response = public.scene.exchange(&public.door, public.hosted_call("GET /"), |held| {
        held.respond(200, &[("strict-transport-security", "max-age=9; preload")], b"");
    });
    assert!(response.values("strict-transport-security").is_empty(), "{response}");
    public.scene.audit();
}

#[test]
fn the_provider_gets_no_credential_that_is_meant_for_the_node() {
    // [HTP-47]
    let files = Home::empty();
    let (jwks, key) = (files.file("jwks"), files.file("provider.key"));
    fs::write(&jwks, keys_of(1)).unwrap();
    fs::write(&key, "sk-node\n").unwrap();
    let time = now() / 1_000_000;
    let token = |iss: &str| {
        let claims = json!({ "iss": iss, "aud": "cmtp-node-1", "iat": time, "exp": time + 3600, "sub": "bob" });
        sign(1, &claims)
    };
    let (ours, foreign) = (token("https://login.example"), token("https://provider.example"));
    for sends in [false, true] {
        let send = if sends {
            format!("send = {{ x-api-key = {{ file = {key:?} }} }}")
        } else {
            String::new()
        };
        let config = hosted(&format!("external = true\n{send}"));
        let config = format!("{config}issuers = [\"corp\"]\n{}", issuer(jwks.to_str().unwrap()));
        let public =
            Public::with_config(&(config + "\n[names]\n\"shop.mcom\" = \"0xS:shop:a\"\n"), None);
        public.scene.node.cmtpd(&["policy", "allow", "shop", "--user", "corp/bob"]).succeeded();
        let with =
            |value: &str| Call::new("GET /").header("host", HOST).header("authorization", value);
        let with_key = |value: &str| with(value).header("x-api-key", &public.key);
        for (call, is_for_provider) in [
            (with(&format!("Bearer {ours}")), false),
            (with(&format!("Bearer {}", public.key)), false),
            (with_key(&format!("bearer  {ours}")), false),
            (with_key(&format!("Token value=\"{ours}\"")), false),
            (
                with_key(&format!("Basic {}", BASE64.encode(format!("bob:{ours}").as_bytes()))),
                false,
            ),
            (with_key(&format!("Bearer {foreign}")), true),
            (with_key("Bearer sk-own"), true),
        ] {
            let arrived = public.scene.passes(&public.door, &call);
            let expected = (is_for_provider && !sends).then(|| call.0.header("authorization"));
            assert_eq!(arrived.values("authorization"), Vec::from_iter(expected), "{}", call.0);
            assert_eq!(arrived.values("x-api-key"), Vec::from_iter(sends.then_some("sk-node")));
        }
        let bob = || with(&format!("Bearer {ours}"));
        for name in ["api-key", "x-goog-api-key", "cf-access-jwt-assertion"] {
            let arrived = public.scene.passes(&public.door, &bob().header(name, &ours));
            assert!(!arrived.to_string().contains(&ours), "{arrived}");
        }
        for call in [
            bob().header("x-user", &ours),
            bob().header("x-user", &format!("Basic {}", BASE64.encode(ours.as_bytes()))),
            public.hosted_call(&format!("GET /?key={ours}")),
            public.hosted_call(&format!("POST /?next=%2F%3Fkey%3D{ours}")),
            public.hosted_call(&format!("GET /keys/{ours}")),
            public.hosted_call(&format!("GET /?key=v1.{ours}.json")),
            public.hosted_call(&format!("GET /keys/{}", ours.replace('.', "%2E"))),
            public.hosted_call(&format!(
                "GET /keys/{}",
                ours.replace('e', "%65").replace('.', "%2e")
            )),
            public.hosted_call(&format!("GET /?next=%2F%3Fkey%3D{}", ours.replace('.', "%252E"))),
            bob().header("x-user", &ours.replace('.', "%2E").replace('e', "%65")),
        ] {
            public.scene.rejects(&public.door, &call, 400);
        }
        let home = &public.scene.home;
        let rights = ["--read", "0xR:shop.mcom", "--read", "0xS:shop:**"];
        let grant = public.scene.node.grant(&home.did, &rights);
        for target in [format!("0xR:shop.mcom?key={ours}"), format!("0xS:shop:keys:{ours}")] {
            let url = public.scene.node.url(&target);
            assert_has(
                &home.cmtp(["call", &url, "--token", &grant]).both(),
                &["the provider would get your token"],
            );
        }
        let signature = ours.rsplit('.').next().unwrap();
        public.assert_log_lacks(signature);
        // The journal has a write before its response is sent, and keeps the order of calls.
        public.scene.passes(&public.door, &public.hosted_call("POST /last"));
        assert!(public.scene.journal_has("/last") && !public.scene.journal_has(signature));
        assert!(!public.scene.journal_has("sk-node") && !public.scene.journal_has("sk-own"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_in_a_forwarded_call_is_neither_sent_nor_stored() {
    // [HTP-47] [MSH-6]
    forward_token(false, "the provider would get your token").await;
    forward_token(true, "the peer would get your token").await;
}

async fn forward_token(is_known_to_forwarder: bool, error: &str) {
    let (files, upstream) = (Home::empty(), Upstream::start());
    let jwks = files.file("jwks");
    fs::write(&jwks, keys_of(1)).unwrap();
    let issuer = issuer(jwks.to_str().unwrap());
    let route = SHOP.replace("UPSTREAM", &upstream.url()) + "peers = true\nexternal = true\n";
    let forwarder = Node::start(if is_known_to_forwarder { &issuer } else { "" });
    let mesh = Mesh::of(forwarder, Node::start(&(route + &issuer))).await;
    let mut command = mesh.ada.command();
    command.args(["door", &mesh.shop.url(""), "--token", &mesh.token, "--for", "@bank/shop"]);
    command.args(["--write", "0xS:shop:**"]);
    let door = ApiDoor::spawn(&mut command);
    let token = sign(1, &json!({ "iss": "https://login.example", "sub": "bob" }));
    for method in ["GET", "POST"] {
        let response = Call::new(&format!("{method} /?note={token}")).to(&door);
        assert_eq!(response.status(), 400, "{response}");
        assert_has(&response.to_string(), &[error]);
    }
    assert_eq!(Call::new("POST /last").to(&door).status(), 200);
    upstream.take_one();
    // A forwarder that does not know the provider stores the call, and masks the token.
    for node in [&mesh.shop, &mesh.bank] {
        let data = node.data().to_str().unwrap();
        let is_stored = |text| {
            !mesh.ada.cmtp(["audit", "entries", data, &format!("--text={text}")]).stdout.is_empty()
        };
        assert!(is_stored("/last") && !is_stored(&token));
        mesh.ada.cmtp(["audit", "verify", data, "--pin", &node.did]).succeeded();
    }
}

#[test]
fn every_response_of_the_provider_names_it_as_the_nodes_statement() {
    // [HTP-48]
    let public = Public::hosted("external = true");
    let (scene, origin) = (&public.scene, public.scene.upstream.url());
    let says = format!("node says that {origin} answered");
    let forged = [("cmtp-upstream", "https://bank.example")];
    let respond = |status| {
        let call = public.hosted_call("POST /chat");
        scene.exchange(&public.door, call, |it| it.respond(status, &forged, b"text"))
    };
    let (mut stream, _) = public.stream(public.hosted_call("POST /chat"));
    stream.upstream.chunk("");
    let streamed = stream.client.finish().unwrap();
    let sent = handshake(public.hosted_call("GET /chat")).header(HOLD, "1");
    let sent = sent.send(&public.door.address).unwrap();
    let mut held = scene.upstream.held();
    write!(held.0, "{ACCEPT}\r\n").unwrap();
    let upgraded = sent.response().unwrap().head;
    drop(held);
    assert_eq!(upgraded.status(), 101);
    for response in [respond(200), respond(429), streamed, upgraded] {
        assert!(response.values("cmtp-upstream").is_empty(), "{response}");
        let (text, json) = verified(scene, &public.saved(&response));
        assert_has(&text, &["authentic", &says, "belongs to another party"]);
        assert_eq!(json["upstream"], origin);
        let link = response.header("cmtp-proof");
        let page = public.hosted_call(&format!("GET {link}")).header("accept", "text/html");
        assert_has(&public.send(&page).text(), &[&says]);
        let shown = scene.home.cmtp(["audit", "show", scene.node.data().to_str().unwrap(), link]);
        assert_has(&shown.succeeded().out(), &[&format!("upstream {origin}")]);
    }

    // The node's own error is no response of the provider.
    let lost = public.send(&public.hosted_call("POST /chat").header(DROP, "1"));
    let body = scene.home.file("error.json");
    fs::write(&body, &lost.body).unwrap();
    let mut compare = scene.home.command();
    compare
        .args(["verify", "--pin", &scene.node.did, "--response"])
        .arg(body)
        .arg(public.saved(&lost));
    assert_has(&compare.output().unwrap().exited(5).both(), &["the node's own error"]);
    let (text, json) = verified(scene, &public.saved(&lost));
    assert!(!text.contains("answered") && json["upstream"].is_null(), "{text}");
    scene.audit();
}

#[test]
fn a_proof_names_each_of_its_headers_that_the_api_did_not_get() {
    // [HTP-51]
    let files = Home::empty();
    let account = files.file("account");
    fs::write(&account, "real").unwrap();
    let send = format!("send = {{ x-account = {{ file = {account:?} }} }}");
    let sent = [("x_account", "forged"), ("x-original-amount", "5"), ("x-other", "1")];
    for (keys, names) in [
        (String::new(), json!(null)),
        (send.clone(), json!(["x_account"])),
        (format!("{send}\nexternal = true"), json!(["x-original-amount", "x_account"])),
    ] {
        let public = Public::hosted(&keys);
        if keys.contains("external") {
            let padded =
                public.hosted_call("POST /").header(&format!("akamai-{}", "a".repeat(50)), "1");
            let pad =
                |call: Call, n: u8| call.header(&format!("akamai-{n}{}", "a".repeat(50)), "1");
            public.scene.rejects(&public.door, &(0..20).fold(padded, pad), 400);
        }
        for status in [200, 402] {
            let call = public.hosted_call("POST /").headers(&sent);
            let forged = [("cmtp-replaced", "x-other"), ("connection", "close")];
            let response =
                public.scene.exchange(&public.door, call, |it| it.respond(status, &forged, b""));
            let (text, json) = verified(&public.scene, &public.saved(&response));
            assert_eq!(json["replaced_headers"], names);
            assert_eq!(
                text.contains("replaced or removed these headers"),
                !names.is_null(),
                "{text}"
            );
        }
    }
}

#[test]
fn a_providers_echo_of_its_key_reaches_neither_the_caller_nor_the_journal() {
    // [HTP-50]
    const KEY: &str = "sk-0123456789/a";
    let files = Home::empty();
    let file = files.file("key");
    fs::write(&file, format!("Bearer {KEY}")).unwrap();
    let send = format!("external = true\nsend = {{ authorization = {{ file = {file:?} }} }}");
    let public = Public::hosted(&send);
    let location = format!("https://files.example/?key={}", KEY.replace('/', "%2F"));
    let headers = [("x-goog-api-key", KEY), ("location", &location), ("connection", "close")];
    for (status, body, passes) in [
        (302, "moved".to_owned(), true),
        (302, format!("moved to {location}"), false),
        (403, "suspended".to_owned(), true),
        (403, format!("{KEY} is suspended"), false),
        (401, format!("\"{}\"", KEY.replace('/', "\\/")), false),
    ] {
        let response = public.scene.exchange(&public.door, public.hosted_call("POST /"), |held| {
            held.respond(status, &headers, body.as_bytes());
        });
        assert_eq!((response.status(), response.text() == body), (status, passes), "{response}");
        assert!(!response.to_string().contains("0123456789"), "{response}");
    }
    assert!(!public.scene.journal_has("sk-0123456789"));
}

#[test]
fn a_successful_response_with_the_routes_credential_fails_on_every_route() {
    // [HTP-50]
    const KEY: &str = "sk-0123456789/a";
    let files = Home::empty();
    let file = files.file("key");
    fs::write(&file, format!("Bearer {KEY}")).unwrap();
    let coding = files.file("coding");
    fs::write(&coding, "gzip").unwrap();
    let own_coding = format!(", accept-encoding = {{ file = {coding:?} }}");
    for (kind, more, compressed) in [("", "", 502), ("external = true", &*own_coding, 200)] {
        let send = format!("send = {{ authorization = {{ file = {file:?} }}{more} }}");
        let public = Public::hosted(&format!("{kind}\n{send}"));
        let call = public.hosted_call("GET /").header(crate::api::upstream::HOLD, "1");
        let sent = call.send(&public.door.address).unwrap();
        let mut held = public.scene.upstream.held();
        held.begin_events(&[("content-encoding", "gzip")]);
        assert_eq!(sent.response().unwrap().head.status(), compressed);
        let headers = [("x-echo", KEY), ("connection", "close")];
        for (body, status) in [("fine".to_owned(), 200), (format!("you sent {KEY}"), 502)] {
            let response =
                public.scene.exchange(&public.door, public.hosted_call("GET /"), |held| {
                    held.respond(200, &headers, body.as_bytes());
                });
            assert_eq!(response.status(), status, "{response}");
            assert!(!response.to_string().contains("0123456789"), "{response}");
        }
        let (mut stream, _link) = public.stream(public.hosted_call("GET /events"));
        stream.pass("data: sk");
        stream.pass("y\n\n");
        for part in [&KEY[..13], &KEY[13..]] {
            stream.upstream.chunk(part);
        }
        stream.client.assert_broken();
        assert!(!public.scene.journal_has("sk-0123456789"));
    }
}

#[test]
fn only_an_external_route_names_a_provider() {
    // [HTP-48] [CLM-3]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let forged = ("cmtp-upstream", "https://bank.example");
    let call = Call::new("GET /a").headers(&[forged]);
    let by_api = scene.exchange(&door, call, |it| it.respond(200, &[forged], b""));
    let by_caller = scene.home.file("echo.cmtp");
    let mut echo = scene.home.command();
    echo.args(["call", &scene.node.url("0xS:echo"), "--login", "--save"]).arg(&by_caller);
    echo.args(["-H", "cmtp-upstream: https://bank.example"]).output().unwrap().succeeded();
    let stored = door.proof(by_api.id());
    until("the proof is stored", || stored.exists().then_some(()));
    for file in [stored, by_caller] {
        let (text, json) = verified(&scene, &file);
        assert!(!text.contains("answered") && json["upstream"].is_null(), "{text}");
    }
}

#[test]
fn a_providers_url_in_any_header_leads_to_the_node() {
    let public = Public::hosted("external = true");
    let own = public.scene.upstream.url();
    let upload = format!("{own}/upload?id=7");
    let other = "https://files.example/7";
    let headers = [
        ("x-goog-upload-url", &*upload),
        ("operation-location", other),
        ("access-control-allow-origin", &own),
    ];
    let call = public.hosted_call("POST /files").header("baggage", "user=ada");
    let response = public.scene.exchange(&public.door, call, |it| it.respond(200, &headers, b""));
    assert_eq!(
        [response.header("x-goog-upload-url"), response.header("operation-location")],
        ["http://shop.example/upload?id=7", other]
    );
    assert!(!response.values("access-control-allow-origin").concat().contains(HOST));
    assert!(public.scene.upstream.take_one().values("baggage").is_empty());
}

#[test]
fn an_echo_is_found_in_every_form_of_a_credential() {
    // [HTP-50]
    const KEY: &str = "sk-0123456789";
    let public = Public::hosted("");
    let files = Home::empty();
    let file = files.file("key");
    let config = fs::read_to_string(public.scene.node.data().join("cmtpd.toml")).unwrap();
    let basic = |pair: String| format!("Basic {}", BASE64.encode(pair.as_bytes()));
    for (header, value) in [
        ("authorization", basic(format!("{KEY}:"))),
        ("authorization", basic(format!("api:{KEY}"))),
        ("authorization", format!("Token token=\"{KEY}\"")),
        ("x-pin", KEY.to_owned()),
    ] {
        fs::write(&file, &value).unwrap();
        let send =
            format!("secrets = ['x-pin']\nsend = {{ {header} = {{ file = {file:?} }} }}\n[https]");
        public.reload(|_| config.replace("[https]", &format!("external = true\n{send}")));
        let response = public.scene.exchange(&public.door, public.hosted_call("POST /"), |held| {
            held.respond(403, &[("connection", "close")], format!("{KEY} is suspended").as_bytes());
        });
        assert!(response.status() == 403 && !response.text().contains(KEY), "{value}");
        // Every stranger would call with that credential.
        fs::write(
            files.file("open.toml"),
            config.replace("[https]", &format!("auth = 'api'\n{send}")),
        )
        .unwrap();
        Command::new(cmtp_tests::binary("cmtpd"))
            .arg("check-config")
            .arg(files.file("open.toml"))
            .output()
            .unwrap()
            .exited(1);
    }
}
