//! Proofs that arrive as the response. See `cmtp-spec/spec/40-inline-proofs.md`.

mod checks;
mod hosts;
mod listener;
mod mcp;
mod proxy;
mod streams;
mod tampering;

use std::fs;
use std::process::Output;

use cmtp_spec::FieldIndex;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::{Home, OutputExt, assert_has};

use super::super::client::Call;
use super::super::duplex::scene::{handshake, pattern};
use super::super::large_proofs::{assert_saved_without_a_copy, binary_body};
use super::super::scene::response_body;
use super::{CONFIG, Public};

impl Public {
    /// Returns the listener's URL, with a host name that can be pinned.
    pub(super) fn origin(&self) -> String {
        format!("http://localhost:{}", self.door.port())
    }

    /// Starts a customer's door to `origin`, which may write.
    fn door_to(&self, origin: &str) -> ApiDoor {
        let mut command = self.scene.home.command();
        ApiDoor::spawn(command.args(["door", origin, "--token", &self.key, "--write", "shop/**"]))
    }

    fn own_door(&self) -> ApiDoor {
        self.door_to(&self.origin())
    }

    /// Runs `cmtp call` with the key.
    pub(super) fn cmtp_call(&self, url: &str, options: &[&str]) -> Output {
        self.scene.home.cmtp([&["call", url, "--token", &self.key], options].concat())
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.scene.home.file(name).display().to_string()
    }
}

#[tokio::test]
async fn a_program_gets_the_response_that_the_stored_proof_has() {
    // [INL-3] [INL-5]
    let public = Public::new("");
    let door = public.own_door();
    assert_has(&door.log(), &["pinned did:web:localhost", &public.scene.node.did, "without --tsa"]);
    let large = pattern(3 << 20);
    let rows: [(&str, &[u8], u16, &[u8]); 9] = [
        ("GET /orders/7?a=1&b=%20", b"", 200, b"shipped"),
        ("GET /orders/8", b"", 404, b"no such order"),
        ("GET /orders/7", b"", 304, b""),
        ("HEAD /orders/7", b"", 200, b""),
        ("GET /large", b"", 200, &large),
        ("POST /orders", b"two pounds", 201, b"made"),
        ("POST /orders", b"", 500, b"broken"),
        ("PUT /files/a%20b", &large, 200, b"stored"),
        ("DELETE /orders/7", b"", 204, b""),
    ];
    let mut files = Vec::new();
    for (line, sent, status, body) in rows {
        let call = Call::new(line).header("x-tenant", "oak");
        let call = if sent.is_empty() { call } else { call.body(sent) };
        let response = public
            .scene
            .exchange(&door, call, |held| held.respond(status, &[("etag", "\"1\"")], body));
        assert_eq!((response.status(), response.header("etag")), (status, "\"1\""), "{line}");
        assert!(response.body == body, "{line}: {response}");
        let arrived = public.scene.upstream.take_one();
        assert_eq!(arrived.line, format!("{line} HTTP/1.1"));
        assert!(arrived.body == sent && arrived.header("x-tenant") == "oak", "{arrived}");
        assert!(arrived.values("cmtp-proof").is_empty() && !arrived.to_string().contains("cmtp_"));
        let layers = public.scene.proof(&door, response.id()).await;
        assert!(response_body(&layers) == body, "{line}");
        assert!(layers[0].data().map_or(&[][..], |it| it) == sent, "{line}");
        // [INL-2] The door names the file by the ID that it has computed.
        let id = layers[0].fixed(FieldIndex::MESSAGE_ID).map(u128::from_be_bytes).unwrap();
        assert_eq!(format!("{id:032x}"), response.id().replace('-', ""));
        files.push(door.proof(response.id()));
    }
    public.scene.verify(files);
    assert!(!door.log().contains("has added"), "{}", door.log());
    public.scene.audit();
}

#[tokio::test]
async fn the_callers_copy_has_what_the_journal_withholds() {
    let config = CONFIG.replace("[https]", "journal-body-max = 1024\n[https]");
    let public = Public::with_config(&config, None);
    let door = public.own_door();
    let body = "a page of the catalogue\n".repeat(100);
    let call = Call::new("GET /catalogue");
    let response =
        public.scene.exchange(&door, call, |held| held.respond(200, &[], body.as_bytes()));
    assert_eq!(response_body(&public.scene.proof(&door, response.id()).await), body.as_bytes());
    assert!(!public.scene.journal_has("a page of"));
}

#[test]
fn a_large_stream_is_saved_without_a_copy_in_memory() {
    let public = Public::new("");
    let line = format!("{}/large --token {}", public.origin(), public.key);
    assert_saved_without_a_copy(&public.scene, &line, &binary_body(20 << 20));
}

#[test]
fn secrets_reach_the_program_and_stay_out_of_the_proof() {
    // [INL-4]
    let config = CONFIG.replace("[https]", "auth = \"api\"\n[https]");
    let public = Public::with_config(&config, None);
    let mut command = public.scene.home.command();
    let door = ApiDoor::spawn(command.args(["door", &public.origin()]));
    let sent = [("authorization", "Bearer sk-own"), ("cookie", "id=sk-cookie")];
    let cookies = [("set-cookie", "a=sk-first"), ("set-cookie", "b=sk-second")];
    let call = Call::new("GET /me").headers(&sent);
    let response = public.scene.exchange(&door, call, |held| held.respond(200, &cookies, b"ok"));
    assert_eq!(response.values("set-cookie"), cookies.map(|it| it.1));
    let arrived = public.scene.upstream.take_one();
    assert_eq!(sent.map(|it| arrived.header(it.0)), sent.map(|it| it.1));
    let proof = door.proof(response.id());
    let stored = cmtp_tests::text(&fs::read(&proof).unwrap());
    for secret in ["sk-own", "sk-cookie", "sk-first", "sk-second"] {
        assert!(!stored.contains(secret), "{secret}");
    }
    public.scene.verify([proof]);
}

#[test]
fn the_key_leaves_room_for_the_programs_own_credentials() {
    let public = Public::new("");
    let door = public.own_door();
    let own = [("authorization", "Bearer sk-1"), ("x-api-key", "sk-2")];
    for sent in [&own[..1], &own[1..], &own[..]] {
        let arrived = public.scene.passes(&door, &Call::new("GET /a").headers(sent));
        assert!(sent.iter().all(|it| arrived.header(it.0) == it.1), "{arrived}");
        assert!(!arrived.to_string().contains("cmtp_"), "{arrived}");
    }
}

#[test]
fn the_door_sends_nothing_outside_its_scope_and_nothing_that_cannot_be_proved() {
    // [INL-1]
    let public = Public::new("");
    let mut command = public.scene.home.command();
    command.args(["door", &public.origin(), "--token", &public.key, "--read", "shop/open/**"]);
    let door = ApiDoor::spawn(&mut command);
    public.scene.passes(&door, &Call::new("GET /open/a"));
    for line in ["POST /open/a", "GET /closed", "GET /open/../closed", "GET /open/%2e%2e/closed"] {
        let response = Call::new(line).to(&door);
        assert!([400, 403].contains(&response.status()), "{line}: {response}");
    }
    let door = public.own_door();
    public.scene.rejects(&door, &Call::new("GET /.cmtp/did.json"), 404);
    public.scene.rejects(&door, &handshake(Call::new("GET /chat")), 501);
    public.scene.rejects(&door, &Call::new("PUT /a").header("content-length", "99000000"), 413);
}

#[test]
fn a_rejection_by_a_policy_is_signed_and_one_of_a_key_is_not() {
    // [INL-8]
    let public = Public::new("");
    public.scene.add_policy(r#"forbid (principal, action, resource in Fqmn::"0xS:shop:closed");"#);
    public.scene.node.reload();
    let door = public.own_door();
    let denied = cmtp_tests::witness::until("the policy applies", || {
        Some(Call::new("GET /closed").to(&door)).filter(|it| it.status() == 403)
    });
    public.scene.verify([door.proof(denied.id())]);
    public.scene.upstream.take();

    public.scene.node.cmtpd(&["api-key", "remove", "ada"]).succeeded();
    public.scene.node.reload();
    let unknown = public.scene.rejects(&door, &Call::new("POST /a"), 401);
    let own = Vec::from_iter(unknown.headers.iter().filter(|it| it.0.starts_with("cmtp-")));
    assert_eq!(own, [&("cmtp-proof".to_owned(), "none".to_owned())]);
    let output = public.cmtp_call(&format!("{}/a", public.origin()), &[]);
    assert_has(&output.exited(1).err(), &["401", "this response has no proof"]);
}

#[test]
fn call_saves_a_proof_of_its_request() {
    let public = Public::new("[log]\ninterval-ms = 100\n");
    let url = format!("{}/orders?tea=1", public.origin());
    let file = public.path("order.cmtp");
    let request = ["--data", "two pounds", "-H", "content-type: text/plain"];
    let output = public.cmtp_call(&url, &[&request[..], &["--save", &file]].concat());
    assert_eq!(output.succeeded().out().trim_end(), "ok");
    assert_eq!(public.scene.upstream.take_one().line, "POST /orders?tea=1 HTTP/1.1");
    let asked = ["verify", &file, "--pin", &public.scene.node.did, "--asked", "shop/orders?tea=1"];
    let verify = || Home::empty().cmtp([&asked[..], &["-X", "POST"], &request].concat());
    assert_has(&verify().succeeded().out(), &["authentic", "api_key/ada", "recorded by the node"]);

    // [INL-10]
    let before = fs::read(&file).unwrap();
    public.scene.home.cmtp(["prove", &file, &public.origin(), "--token", &public.key]).succeeded();
    assert!(fs::read(&file).unwrap().len() > before.len());
    verify().succeeded();
}

#[test]
fn call_sends_nothing_with_an_option_that_needs_quic() {
    // [INL-8]
    let public = Public::new("");
    let url = format!("{}/a", public.origin());
    let pending = public.path("pending");
    for option in [&["--retry", "9"][..], &["--pending", &pending], &["--login"], &["--as", "a"]] {
        assert_has(&public.cmtp_call(&url, option).exited(2).err(), &["cmtp://"]);
    }
    assert_has(&public.cmtp_call("http://shop.invalid/a", &[]).exited(2).err(), &["https://"]);
    let mut command = public.scene.home.command();
    let output = command
        .args(["call", &url, "--data", "--token=a"])
        .env("CMTP_TOKEN", &public.key)
        .output()
        .unwrap();
    assert_has(&output.exited(1).err(), &["401"]);
    assert!(public.scene.upstream.take().is_empty());
}

#[test]
fn no_call_goes_to_a_server_that_is_not_the_pinned_node() {
    // [INL-9]
    let public = Public::new("");
    let other = Public::new("");
    let proxy = proxy::Proxy::to(&public.door.address);
    let url = format!("{}/a", proxy.origin());
    public.cmtp_call(&url, &[]).succeeded();
    proxy.lead_to(&other.door.address);
    let dids = [&*public.scene.node.did, &other.scene.node.did];
    assert_has(&public.cmtp_call(&url, &[]).exited(3).err(), &dids);
    // A shared door has no document either.
    proxy.lead_to(&other.scene.upstream.address);
    assert_has(&public.cmtp_call(&url, &[]).exited(3).err(), &["does not send proofs"]);
    assert_eq!(proxy.take_calls(), 1);

    let by_address = public.door.url("/a");
    assert_has(&public.cmtp_call(&by_address, &[]).exited(3).err(), &["--pin", dids[0]]);
    public.cmtp_call(&by_address, &["--pin", dids[1]]).exited(3);
    public.cmtp_call(&by_address, &["--pin", dids[0]]).succeeded();
    assert_eq!(public.scene.upstream.take().len(), 2);
}
