//! API keys that expire.

use std::fs;

use cmtp_codec::Digest;
use cmtp_tests::OutputExt;
use cmtp_tests::cluster::{fails, succeeds};
use cmtp_tests::wire::now;
use cmtp_tests::witness::until;
use serde_json::Value;

use super::{config, cut_because, key_file, listed, set_plan, start, write_keys};
use crate::api::client::Call;
use crate::api::https::{Public, add_key, with};
use crate::api::upstream::HOLD;

const CONSOLE: &str = "console.test";

fn with_console(https: &str) -> Public {
    let public =
        Public::with_config(&format!("console = \"{CONSOLE}\"\n{}", config("", https)), None);
    succeeds(
        &public.scene.node,
        &["policy", "allow", "console/shop/my", "--group", "api_key/shop"],
    );
    public
}

/// Appends `suffix` to the hash of the key of `ada`.
fn edit_hash(public: &Public, suffix: &str) {
    let hash = Digest::of(public.key.as_bytes()).to_string();
    let text = fs::read_to_string(key_file(&public.scene.node)).unwrap();
    write_keys(&public.scene.node, &text.replace(&hash, &format!("{hash}{suffix}")));
    until("the file is read", || {
        (public.send(&public.call("GET /")).status() != 200).then_some(())
    });
    public.scene.upstream.take();
}

#[test]
fn every_idle_call_of_a_key_ends_with_its_expiry() {
    // [DOR-12] [DOR-41] [LOK-7]
    let public = with_console("");
    let node = &public.scene.node;
    let address = &public.door.address;
    let key = add_key(node, &["acme", "--expires", "10s"]);
    let staff =
        add_key(node, &["desk", "--for", "console", "--group", "console", "--expires", "10s"]);
    let streams = ["GET /events", "POST /events"].map(|line| public.stream(with(&key, line)));
    let poll = with(&key, "GET /poll").header(HOLD, "1").send(address).unwrap();
    let polled = public.scene.upstream.held();
    let write = with(&key, "POST /pay").header(HOLD, "1").send(address).unwrap();
    let written = public.scene.upstream.held();
    let lives = [(&key, "/shop/my/calls"), (&staff, "/shop/calls")].map(|(key, path)| {
        let call = with(key, &format!("GET {path}?live=true")).header("host", CONSOLE);
        let live = call.send(address).unwrap().response().unwrap();
        assert_eq!(live.head.status(), 200, "{path}");
        live
    });
    let next = add_key(node, &["acme", "--next", "--expires", "never"]);
    let (mut other, _) = public.stream(with(&next, "GET /events"));

    let response = poll.response().unwrap().finish().unwrap();
    assert!(response.status() == 401 && response.text().contains("has expired"), "{response}");
    polled.assert_closed();
    for (stream, link) in streams {
        stream.client.assert_broken();
        stream.upstream.assert_closed();
        assert!(cut_because(&public, &next, &link).contains("the API key has expired"));
    }
    for mut live in lives {
        while let Ok(part) = live.part() {
            assert!(!part.is_empty(), "the console's stream has ended normally");
        }
    }
    // The client of a whole write could not learn its outcome otherwise.
    written.respond(201, &[], b"paid");
    assert_eq!(write.response().unwrap().head.status(), 201);
    other.pass("data: 1\n\n");
    assert_eq!(public.send(&with(&key, "GET /")).status(), 401);
    public.scene.audit();
}

#[test]
fn an_expired_key_opens_nothing_and_reaches_no_api() {
    // [DOR-11] [DOR-41]
    let public = with_console("anonymous = true\n");
    let node = &public.scene.node;
    succeeds(node, &["policy", "allow", "shop", "--user", "anonymous"]);
    let link = public.link(&public.call("GET /"));
    edit_hash(&public, "@1");
    let key = &public.key;
    let download = public.call(&format!("GET {link}"));
    for call in [
        public.call("GET /"),
        Call::new("GET /").header("x-api-key", key),
        download.clone(),
        public.call("GET /session").header("host", CONSOLE),
        public.call("GET /shop/my/calls").header("host", CONSOLE),
    ] {
        let response = public.scene.rejects(&public.door, &call, 401);
        assert!(response.text().contains("the API key has expired"), "{response}");
    }
    public.scene.rejects(&public.door, &Call::new(&format!("GET /?key={key}")), 401);
    let is_named = |it: &str| it.contains("key-expired") && it.contains("user=\"api_key/ada\"");
    until("the user is logged", || public.log().lines().any(is_named).then_some(()));
    set_plan(node, "ada", "gold");
    public.scene.rejects(&public.door, &public.call("GET /"), 401);
    assert!(succeeds(node, &["api-key", "list"]).contains("1970-01-01 00:00:01 UTC (expired)"));
    assert_eq!(listed(node, "ada")[0]["expired"], true);

    public.reload(|config| config.replace("[https]", "auth = \"api\"\n[https]"));
    for call in [public.call("GET /"), download] {
        public.scene.rejects(&public.door, &call, 401);
    }
    assert!(!public.scene.journal_has(&key[5..]));
}

#[test]
fn a_key_with_an_unreadable_expiry_admits_nobody() {
    // [DOR-41]
    let public = start("", "");
    edit_hash(&public, "@90d");
    public.scene.rejects(&public.door, &public.call("GET /"), 401);
    let error = listed(&public.scene.node, "ada")[0]["error"].to_string();
    assert!(error.contains("invalid sha256"), "{error}");
}

#[test]
fn the_expiry_is_stored_in_the_hash_and_no_command_drops_it() {
    // [DOR-41]
    let public = start("", "");
    let node = &public.scene.node;
    let key = add_key(node, &["acme", "--expires", "2200-01-01"]);
    assert!(fails(node, &["api-key", "add", "acme", "--next"]).contains("--expires"));
    for typed in ["90", "2001-01-01", "soon"] {
        node.cmtpd(&["api-key", "add", "acme", "--next", "--expires", typed]).exited(2);
    }
    let earliest = now() / 1_000_000 + 90 * 86_400;
    let next = add_key(node, &["acme", "--next", "--expires", "90d"]);
    let latest = now() / 1_000_000 + 90 * 86_400;
    set_plan(node, "acme", "gold");

    let stored = fs::read_to_string(key_file(node)).unwrap();
    assert!(stored.contains(&format!("\"{}@7258118400\"", Digest::of(key.as_bytes()))), "{stored}");
    let [first, second] = <[Value; 2]>::try_from(listed(node, "acme")).unwrap();
    assert!(first["expires"] == 7_258_118_400_u64 && first["expired"] == false, "{first}");
    assert!((earliest..=latest).contains(&second["expires"].as_u64().unwrap()), "{second}");
    assert!(listed(node, "ada")[0]["expires"].is_null());
    let table = succeeds(node, &["api-key", "list"]);
    assert!(table.contains("2200-01-01 00:00:00 UTC ") && table.contains(" never "), "{table}");
    for key in [&key, &next] {
        public.link(&with(key, "GET /"));
    }
}
