//! Paths whose content the journal has only as hashes. See `cmtp-spec/spec/42-withheld.md`.

mod other_callers;

use std::fs;
use std::path::Path;

use cmtp_client::audit::{Journal, Next, RecordKeys};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has};
use cmtp_view::Call as Shown;
use serde_json::Value;

use super::{CONFIG, Public};
use crate::api::client::Call;
use crate::api::duplex::scene::pattern;
use crate::api::message::Message;
use crate::erase::grep;

const CARD: &str = "4242424242424242";
const LISTS: &str = "withhold-request = [\"/login\", \"/v1/cards*\"]\n\
                     withhold-response = [\"/login\", \"/statements/*\"]\n";

/// Returns whether any decrypted entry, or any file in `data`, has `text`.
fn has(data: &Path, text: &str) -> bool {
    has_entry(data, text) || !grep(data, text.as_bytes()).is_empty()
}

/// Returns whether any decrypted entry has `text`.
pub(super) fn has_entry(data: &Path, text: &str) -> bool {
    let is_in = |bytes: &[u8]| bytes.windows(text.len()).any(|it| it == text.as_bytes());
    let mut journal = Journal::open(&data.join("journal"), RecordKeys::Beside).unwrap();
    loop {
        match journal.read().unwrap() {
            Next::Commit(commit) => {
                let mut contents = commit.pieces.iter().map(|it| it.hidden.content(&it.entry.seal));
                if contents.any(|it| it.is_some_and(|it| is_in(&it))) {
                    return true;
                }
            }
            Next::End => return false,
            _ => {}
        }
    }
}

impl Public {
    fn withholding(keys: &str) -> Self {
        Self::with_config(&CONFIG.replace("[https]", &format!("{LISTS}{keys}\n[https]")), None)
    }

    /// Returns a call with the card in its query, in a header and in its body.
    fn with_card(&self, path: &str) -> Call {
        let call = self.call(&format!("POST {path}?n={CARD}"));
        call.header("x-pan", CARD)
            .header("destination", &format!("{CARD}/0800"))
            .body(format!("card={CARD}"))
    }

    /// Makes a call to which the API responds with `echo` in a header and in the body.
    fn echoed(&self, call: Call, status: u16, echo: &str) -> Message {
        let headers = [("etag", echo), ("location", echo), ("connection", "close")];
        self.scene.exchange(&self.door, call, |it| it.respond(status, &headers, echo.as_bytes()))
    }

    #[track_caller]
    fn assert_lacks_card(&self) {
        self.assert_log_lacks(CARD);
        assert!(!has(self.scene.node.data(), CARD));
    }

    pub(super) fn audited(&self) -> Value {
        let mut audit = self.scene.home.command();
        audit.args(["audit", "verify", "--json", "--policies", "journal", "--pin"]);
        let output = audit.arg(&self.scene.node.did).arg(self.scene.node.data()).output().unwrap();
        serde_json::from_str(&output.succeeded().out()).unwrap()
    }
}

#[test]
fn no_spelling_and_no_outcome_of_a_listed_path_stores_the_request() {
    // [WHD-1] [WHD-2] [WHD-3]
    let public = Public::withholding("");
    let paths = ["/v1/cards", "/V1/Cards/", "/v1%2Fcards/7", "/v1//cards.json", "/%6cogin;a"];
    for path in paths {
        for (status, echo) in [(201, "stored"), (301, CARD), (422, CARD), (500, CARD)] {
            let response = public.echoed(public.with_card(path), status, echo);
            assert_eq!((response.status(), &*response.text()), (status, echo), "{path}");
            let arrived = public.scene.upstream.take_one();
            assert_eq!(arrived.line, format!("POST {path}?n={CARD} HTTP/1.1"));
            assert!(arrived.header("x-pan") == CARD && arrived.text() == format!("card={CARD}"));
            let proof = public.proof(response.header("cmtp-proof"));
            let shown = Shown::of(&proof.message.links);
            assert_eq!(shown.to_string(), format!("ada POST {path} {status}"));
            assert!(shown.withheld().contains(&"the body of the request is withheld"));
            let is_whole = status == 201 && !path.contains("ogin");
            assert_eq!(shown.response_body().whole().is_some(), is_whole, "{path} {status}");
        }
    }
    let overridden = public.with_card("/v1/cards").header("x-original-url", "/a");
    public.scene.rejects(&public.door, &overridden, 400);
    public.scene.rejects(&public.door, &public.with_card("/a/%2e%2e/login"), 400);

    public.scene.add_policy(r#"forbid (principal, action, resource in Fqmn::"0xS:shop:v1");"#);
    public.scene.node.reload();
    for path in &paths[..2] {
        let denied = until("the policy applies", || {
            Some(public.send(&public.with_card(path))).filter(|it| it.status() == 403)
        });
        public.proof(denied.header("cmtp-proof"));
    }
    public.assert_lacks_card();
    let audit = public.audited();
    assert_eq!(audit["counts"]["decisions-not-checked"], 0, "{audit}");

    let has_size = |line: &&str| line.contains("POST") && line.contains("request_bytes");
    assert_eq!(public.log().lines().find(has_size), None);
    public.link(&public.with_card("/orders"));
    until("the call is logged", || public.log().contains("request_bytes=21").then_some(()));
    assert!(has(public.scene.node.data(), CARD));
}

#[test]
fn a_browser_does_not_repeat_a_listed_query_into_the_journal() {
    // [WHD-3]
    let public = Public::withholding("");
    for page in ["https://shop.test/login", "/V1/cards/7", "https://shop test/"] {
        let call = public.call("GET /logo").header("referer", &format!("{page}?n={CARD}"));
        public.proof(&public.link(&call));
    }
    public.assert_lacks_card();
    assert_eq!(public.audited()["verdict"], "sound");
    public.link(&public.call("GET /logo").header("referer", &format!("/orders?n={CARD}")));
    assert!(has(public.scene.node.data(), CARD));
}

#[test]
fn a_listed_response_is_withheld_in_each_segment() {
    // [WHD-3]
    let public = Public::withholding("");
    let large = [CARD.as_bytes(), &pattern(3 << 20), CARD.as_bytes()].concat();
    let tags = ["if", "if-match", "if-none-match", "if-range"].map(|name| (name, CARD));
    let call = public.call("GET /statements/7?month=may").headers(&tags);
    let response = public.scene.exchange(&public.door, call, |it| it.respond(200, &[], &large));
    assert!(response.body == large);
    let proof = public.proof(response.header("cmtp-proof"));
    let shown = Shown::of(&proof.message.links);
    assert_eq!(shown.to_string(), "ada GET /statements/7?month=may 200");
    assert!(shown.response_body().is_withheld() && shown.response_body().is_empty());

    let (mut stream, link) = public.stream(public.with_card("/login"));
    stream.pass(&format!("data: {CARD}\n\n"));
    stream.upstream.chunk("");
    stream.client.finish().unwrap();
    public.proof(&link);
    public.assert_lacks_card();
    public.scene.audit();
}

#[test]
fn a_caller_with_an_inline_proof_proves_what_they_sent() {
    let public = Public::withholding("");
    let mut command = public.scene.home.command();
    let origin = format!("http://localhost:{}", public.door.port());
    command.args(["door", &origin, "--token", &public.key, "--write", "shop/**"]);
    let door = ApiDoor::spawn(&mut command);
    let call = Call::new("POST /login").body(CARD);
    let response = public.scene.exchange(&door, call, |it| it.respond(200, &[], CARD.as_bytes()));
    let own = door.proof(response.id());
    let sent = public.scene.home.file("sent");
    until("the proof is stored", || own.exists().then_some(()));
    fs::write(&sent, CARD).unwrap();
    let mut verify = public.scene.home.command();
    verify.args(["verify", "--pin", &public.scene.node.did, "--body"]).arg(sent).arg(own);
    let verdict = verify.output().unwrap().succeeded().out();
    assert!(verdict.starts_with("authentic") && !verdict.contains("withheld"), "{verdict}");
    public.assert_lacks_card();
}

#[test]
fn a_search_names_the_withheld_calls_and_an_erasure_finds_their_user() {
    let public = Public::withholding("auth = \"api\"");
    let named = [("cmtp-user", "acme"), ("x-token-hint", CARD), ("connection", "close")];
    for headers in [&named[..], &named[1..]] {
        let call = Call::new(&format!("GET /login?password={CARD}"));
        public.scene.exchange(&public.door, call, |it| it.respond(204, headers, b""));
    }
    let search = |filter: &[&str]| {
        let mut search = public.scene.home.command();
        search.args(["audit", "search", "--target", "shop/**"]).args(filter);
        search.arg(public.scene.node.data()).output().unwrap()
    };
    let found = search(&["--text", CARD]).both();
    assert_has(&found, &["unsearched", "query or header was not recorded"]);
    for user in ["api/acme", "anonymous"] {
        assert_eq!(search(&["--user", user]).succeeded().out().matches(":login").count(), 1);
    }
    let erased = public.scene.node.cmtpd(&["erase", "--forget", "--text", CARD, "--yes"]).both();
    assert!(erased.contains("no message matches") && !erased.contains("searched"), "{erased}");
    for user in ["api/acme", "anonymous"] {
        public.scene.node.cmtpd(&["erase", "--forget", "--user", user, "--yes"]).succeeded();
    }
    assert!(!search(&[]).out().contains(":login"));
}

#[test]
fn values_stay_and_a_reload_applies_to_later_calls() {
    // [WHD-3]
    let public = Public::withholding("values = [\"/brand\"]");
    let body = format!(r#"{{"brand":"visa","number":"{CARD}"}}"#);
    let json = [("content-type", "application/json")];
    let call = public.call("GET /statements/7");
    public.scene.exchange(&public.door, call, |it| it.respond(200, &json, body.as_bytes()));
    assert!(has(public.scene.node.data(), "/brand=\"visa\""));

    public.link(&public.call("POST /pins").body("pin=earlier"));
    public.reload(|config| config.replace("\"/v1/cards*\"", "\"/pins\""));
    public.link(&public.with_card("/pins"));
    public.assert_lacks_card();
    assert!(has(public.scene.node.data(), "pin=earlier"));
}

#[test]
fn another_route_for_a_listed_path_stores_nothing() {
    // [WHD-2]
    for (to, status) in [("UPSTREAM", 403), ("local:state", 404)] {
        let earlier = format!("[[route]]\ntarget = \"0xSW:shop:v1:cards:old\"\nto = \"{to}\"\n");
        let config = earlier + &CONFIG.replace("[https]", &format!("{LISTS}[https]"));
        let public = Public::with_config(&config, None);
        public.scene.rejects(&public.door, &public.with_card("/v1/cards/old"), status);
        public.assert_lacks_card();
    }
}

#[test]
fn no_view_takes_a_withheld_query_for_none() {
    let config = CONFIG.replace("[https]", "withhold-request = [\"/pay\"]\n[https]");
    let public = Public::with_config(&config, None);
    let link = public.link(&public.call("GET /pay?card=4242"));
    let crate::api::scene::Scene { home, node, .. } = &public.scene;
    let data = node.data().display().to_string();
    let file = home.file("a.cmtp").display().to_string();
    for options in [&["--save", &file][..], &["--json"]] {
        let shown =
            home.cmtp([&["audit", "show", &data, &link, "--pin", &node.did], options].concat());
        assert!(shown.succeeded().out().contains("a query may be withheld"), "{options:?}");
    }
    let compared =
        home.cmtp(["verify", &file, "--pin", &node.did, "--asked", "shop/pay?card=4242"]);
    assert!(compared.exited(4).both().contains("not compared with this request"));
}
