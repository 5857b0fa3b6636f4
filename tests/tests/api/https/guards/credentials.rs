//! Credentials and links in the wrong place, and the calls of a user whose access ends.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use cmtp_spec::FieldIndex;
use cmtp_tests::OutputExt;
use cmtp_tests::cluster::succeeds;
use cmtp_tests::door::ApiDoor;
use data_encoding::BASE64_NOPAD;

use super::{basic, signed_token, token};
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public, add_key, with};
use crate::api::message::{Message, PATIENCE};
use crate::api::upstream::HOLD;

#[test]
fn a_removed_user_gets_no_proof() {
    // [TEM-9]
    let public = Public::guarded("", "");
    let ada = token("ada");
    let link = public.link(&with(&ada, "GET /"));
    let status = |query| public.send(&with(&ada, &format!("GET {link}{query}"))).status();
    succeeds(&public.scene.node, &["member", "remove", "corp/ada"]);
    assert_eq!(["", "?partial", "?format=tlog-proof"].map(status), [403; 3]);
    succeeds(&public.scene.node, &["member", "add", "corp/ada"]);
    assert_eq!(status(""), 200);
}

#[test]
fn a_long_poll_ends_with_its_key_its_permit_or_its_token() {
    // [DOR-12]
    let public = Public::guarded("", "");
    let node = &public.scene.node;
    let reader = public.reader();
    let remove_key = || succeeds(node, &["api-key", "remove", "ada"]);
    let remove_permit = || public.allow(&["shop", "--group", "api_key/readers", "--remove"]);
    // With the leeway of a minute, five seconds remain.
    let ending = || signed_token(1, "bob", -55);
    type Case<'a> = (&'a dyn Fn() -> String, &'a dyn Fn(), u16, &'a str);
    let cases: [Case<'_>; 3] = [
        (&|| public.key.clone(), &|| _ = remove_key(), 401, "key was removed"),
        (&|| reader.clone(), &remove_permit, 403, "no longer permit"),
        (&ending, &|| (), 401, "token has expired"),
    ];
    for (credential, end, status, cause) in cases {
        let poll =
            with(&credential(), "GET /poll").header(HOLD, "1").send(&public.door.address).unwrap();
        let held = public.scene.upstream.held();
        end();
        let response = poll.response().unwrap().finish().unwrap();
        assert!(response.status() == status && response.text().contains(cause), "{response}");
        held.assert_closed();
        let saved = public.door.proof(public.scene.upstream.take_one().id());
        let last = public.scene.layers(std::fs::read(saved).unwrap()).pop().unwrap();
        assert!(last.text(FieldIndex::DETAIL).unwrap().contains(cause), "{last:?}");
    }
}

#[test]
fn a_whole_write_gets_its_response_after_its_key_was_removed() {
    // [DOR-12]
    let public = Public::guarded("", "");
    let response = public.scene.exchange(&public.door, public.call("POST /").body("{}"), |held| {
        succeeds(&public.scene.node, &["api-key", "remove", "ada"]);
        assert_eq!(public.send(&public.call("GET /")).status(), 401);
        held.respond(201, &[], b"done");
    });
    assert_eq!((response.status(), &*response.text()), (201, "done"));
}

#[test]
fn an_upload_that_waits_for_the_api_ends_with_its_key() {
    // [DOR-12]
    let api = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = CONFIG.replace("UPSTREAM", &format!("http://{}", api.local_addr().unwrap()));
    let public = Public::with_config(&config, None);
    let mut client = TcpStream::connect(&public.door.address).unwrap();
    let head = format!(
        "PUT / HTTP/1.1\r\nhost: a\r\nx-api-key: {}\r\ncontent-length: 900000000\r\n\r\n",
        public.key
    );
    client.write_all(head.as_bytes()).unwrap();
    let _unread = api.accept().unwrap();
    // The API reads nothing, so all buffers fill.
    client.set_write_timeout(Some(Duration::from_secs(2))).unwrap();
    while client.write_all(&[7; 1 << 16]).is_ok() {}
    succeeds(&public.scene.node, &["api-key", "remove", "ada"]);
    client.set_read_timeout(PATIENCE).unwrap();
    let response = Message::read_head(&mut std::io::BufReader::new(client)).unwrap();
    assert_eq!(response.status(), 401);
}

#[test]
fn the_key_of_one_api_reaches_no_other() {
    // [DOR-11]
    let public =
        Public::new("[[route]]\napi = \"bank\"\nto = \"UPSTREAM\"\npublic = [\"bank.test\"]\n");
    let other = add_key(&public.scene.node, &["bob", "--for", "bank"]);
    for key in [&other, &public.key] {
        let unpadded = format!("Basic {}", BASE64_NOPAD.encode(format!("{key}:x").as_bytes()));
        let own = |line: &str| Call::new(line).header("x-api-key", &public.key);
        for call in [
            own(&format!("GET /?key={key}")),
            own(&format!("GET /?key={}", key.replace('_', "%5F"))),
            own("GET /").header("x-note", key),
            own("GET /").header("x-note", &basic(key)),
            own("GET /").header("authorization", &unpadded),
            own("GET /").header(key, "1"),
        ] {
            public.rejects(&call, 401);
        }
    }
    // The key of another node is only a header, but no log may have it.
    let foreign = format!("cmtp_{}", "7".repeat(48));
    public.passes(&public.call("GET /").header(&foreign, "1"));
    public.rejects(&public.call(&format!("{foreign} /")), 501);
    let log = public.scene.node.await_log("status=501");
    assert!(log.contains("cmtp_… was not forwarded"), "{log}");
    for key in [&other, &public.key, &foreign] {
        assert!(!public.scene.journal_has(&key[5..]));
        public.assert_log_lacks(&key[5..]);
    }
}

#[test]
fn a_token_in_any_secret_header_is_not_anonymous() {
    // [DOR-18]
    let public = Public::guarded("", "anonymous = true");
    public.allow(&["shop", "--user", "anonymous"]);
    let ada = token("ada");
    let unpadded =
        |name| format!("Basic {}", BASE64_NOPAD.encode(format!("{name}:{ada}").as_bytes()));
    for value in [ada.clone(), format!("v1.{ada}"), unpadded("a"), unpadded("ab"), unpadded("abc")]
    {
        for name in ["x-api-key", "x-auth-token", "x_session", "authorization"] {
            public.rejects(&Call::new("GET /").header(name, &value), 401);
        }
    }
    public.passes(&Call::new("GET /").header("cookie", &format!("id_token={ada}")));
}

#[test]
fn a_link_in_a_wrong_path_is_in_no_journal_or_log() {
    // [DOR-26]
    let public = Public::guarded("", "");
    let own = public.scene.door(&[]);
    let link = public.link(&public.call("GET /"));
    public.scene.upstream.take();
    let (name, secret) = (&link["/.cmtp/".len()..], &link[link.len() - 32..]);
    let nobody = public.nobody();
    let doors: [(&ApiDoor, &str); 3] =
        [(&public.door, &public.key), (&public.door, &nobody), (&own, "")];
    for path in [
        format!("/v1{link}"),
        format!("/{link}"),
        format!("/.cmpt/{name}"),
        format!("/v1%2F.cmtp%2F{name}"),
    ] {
        for (door, key) in doors {
            public.scene.rejects(door, &with(key, &format!("GET {path}")), 400);
        }
    }
    public.scene.rejects(&own, &Call::new(&format!("GET {link}")), 400);
    let url = public.scene.node.url(&format!("0xS:shop:.cmtp:{name}"));
    let token = public.scene.node.grant(&public.scene.home.did, &["--read", "0xS:shop:**"]);
    public.scene.home.cmtp(["call", &url, "--token", &token]).exited(1);
    public.passes(&public.call("GET /favicon.ico").header("referer", &public.door.url(&link)));
    assert!(!public.scene.journal_has(secret));
    public.assert_log_lacks(secret);
    own.assert_log_lacks(secret);
    assert!(cmtp_tests::files(&own.proofs, &["cmtp"]).is_empty());
}

#[test]
fn a_reload_keeps_the_bytes_that_a_user_has_used() {
    let public = Public::guarded("", "rate = 1000\ndaily-bytes = 1000000");
    let upload = public.call("POST /").body(vec![7; 100_000]);
    assert!((0..20).any(|_| public.send(&upload).status() == 429));
    for (old, new) in
        [("rate = 1000", "rate = 2000"), ("daily-bytes = 1000000", "daily-bytes = 900000")]
    {
        public.reload(|config| config.replace(old, new));
        assert!((0..2).any(|_| public.send(&upload).status() == 429), "{new}");
    }
    public.reload(|config| config.replace("daily-bytes = 900000", "daily-bytes = 9000000"));
    assert_eq!(public.send(&upload).status(), 200);
}
