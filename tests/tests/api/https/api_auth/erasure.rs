//! Search and erasure by the users that an API names.

use std::process::{Command, Output, Stdio};

use cmtp_tests::{OutputExt, binary};

use super::AUTH_API;
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public, with};
use crate::api::upstream::{DROP, HOLD};

impl Public {
    /// Returns a node with one call for each way in which it may know a caller. A path says who called.
    fn with_customers() -> Self {
        let public = Self::open("");
        // This precedes the first call with a name.
        assert_eq!(public.send(&with("sk_1", "POST /acme/lost").header(DROP, "1")).status(), 500);
        for method in ["GET", "POST"] {
            for (token, user) in
                [("sk_1", "acme"), ("sk_2", "globex"), ("app", "acme"), ("app", "globex")]
            {
                public.named(with(token, &format!("{method} /{user}/{token}")).body("text"), user);
            }
            for user in ["acme", "globex"] {
                public.named(
                    Call::new(&format!("{method} /{user}/cookie")).header("cookie", user),
                    user,
                );
            }
            for (token, user) in
                [("sk_1", "acme"), ("sk_2", "globex"), ("app", "shared"), ("junk", "stranger")]
            {
                public.fail(with(token, &format!("{method} /{user}/unnamed")).body("text"));
            }
            public.exchange(Call::new(&format!("{method} /anonymous/x")), &[]);
        }
        public
    }

    /// Makes a call that fails before the API has identified its user.
    fn fail(&self, call: Call) {
        self.scene
            .exchange(&self.door, call, |it| it.respond(500, &[("connection", "close")], b""));
    }

    fn erase(&self, filters: &[&str]) -> Output {
        self.scene.node.cmtpd(&[&["erase", "--forget", "--yes"], filters].concat())
    }

    /// Returns the number of calls that are left of each of [`CALLERS`].
    fn left(&self) -> [usize; 5] {
        let calls = self.users();
        CALLERS
            .map(|it| calls.iter().filter(|(path, _)| path.starts_with(&format!("/{it}/"))).count())
    }
}

const CALLERS: [&str; 5] = ["acme", "globex", "shared", "stranger", "anonymous"];

#[test]
fn search_and_erasure_tell_customers_apart() {
    // [DOR-38]
    let public = Public::with_customers();
    assert_eq!(public.left(), [9, 8, 2, 2, 2]);
    let (rows, notes) = public.search(&["--user", "api/acme"]);
    assert!(
        rows.len() == 6 && rows.iter().all(|it| it["path"].as_str().unwrap().starts_with("/acme/"))
    );
    assert!(notes.contains(&format!("--user {}\n", public.user_of("/acme/lost"))), "{notes}");
    assert_eq!(public.search(&["--user", "api/acme", "--text", "text", "--writes"]).0.len(), 2);
    for typed in ["acme", "corp/acme", "api/Acme"] {
        let (rows, notes) = public.search(&["--user", typed]);
        assert!(rows.is_empty() && notes.contains("did you mean --user api/acme?"), "{notes}");
    }
    assert!(!notes.contains("did you mean"), "{notes}");

    public.erase(&["--user", "api/acme", "--for", "other"]);
    public
        .erase(&["--user", "api/acme", "--for", "shop", "--text", "text", "--writes"])
        .succeeded();
    assert_eq!(public.left(), [6, 8, 2, 2, 2]);
    public.erase(&["--user", "anonymous"]).succeeded();
    assert_eq!(public.left(), [6, 8, 2, 2, 0]);
    public.erase(&["--user", &public.user_of("/stranger/unnamed")]).succeeded();
    assert_eq!(public.left(), [6, 8, 2, 0, 0]);
    public.scene.audit();
}

#[test]
fn an_erasure_takes_the_unnamed_calls_of_a_credential_that_nobody_shares() {
    // [DOR-38]
    let public = Public::with_customers();
    public.erase(&["--user", "api/acme"]).succeeded();
    assert_eq!(public.left(), [0, 8, 2, 2, 2]);
}

#[test]
fn calls_under_another_key_of_the_fingerprints_are_listed() {
    // [DOR-38]
    let mut public = Public::open("");
    public.fail(with("sk_1", "GET /acme/before"));
    public.named(with("sk_2", "GET /globex/before"), "globex");
    public.scene.node.stop();
    public.scene.node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    public.scene.node.restart();
    public.named(with("sk_1", "GET /acme/named"), "acme");
    public.fail(with("sk_1", "GET /acme/after"));
    let [before, after] = ["/acme/before", "/acme/after"].map(|path| public.user_of(path));
    for user in [after.as_str(), "api/acme"] {
        let (_, notes) = public.search(&["--user", user]);
        assert!(notes.contains(&format!("this user's too: {before}\n")), "{notes}");
        public.erase(&["--user", user, "--writes", "--dry-run"]).succeeded();
        let listed = public.erase(&["--user", user]).exited(1).both();
        assert!(listed.contains(&format!("{before} is a fingerprint under another")), "{listed}");
    }
    assert_eq!(public.left(), [1, 1, 0, 0, 0]);
    public.erase(&["--user", &before]).succeeded();
}

#[test]
fn an_erasure_takes_the_calls_that_end_while_it_makes_its_plan() {
    let public = Public::open("");
    let call = |path: &str, size: usize| {
        public.named(with("sk_1", &format!("POST {path}")).body("x".repeat(size)), "acme");
    };
    (0..10).for_each(|_| call("/early", 200_000));
    let mut erase = Command::new(binary("cmtpd"));
    erase.args(["erase", "--forget", "--yes", "--user", "api/acme", "--writes", "--data"]);
    erase.arg(public.scene.node.data()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut count = 0;
    let notes = loop {
        let mut running = erase.spawn().unwrap();
        while running.try_wait().unwrap().is_none() {
            call(&format!("/{count}"), 1);
            count += 1;
        }
        let notes = running.wait_with_output().unwrap().err();
        // [DOR-38] If one call lasts for a whole plan, the command erases nothing and must be repeated.
        if !notes.contains("has no response yet, so nothing was erased") {
            break notes;
        }
    };
    // Only the calls after its last selection are left.
    let left = Vec::from_iter(public.users().into_iter().map(|(path, _)| path));
    let last = Vec::from_iter((count - left.len().min(count)..count).map(|it| format!("/{it}")));
    assert_eq!(left, last, "{count} calls: {notes}");
}

#[test]
fn a_credential_stays_shared_when_the_call_that_showed_it_is_gone() {
    // [DOR-38]
    for earlier in [["--user", "api/globex"], ["--target", "shop/globex/**"]] {
        let public = Public::open("");
        public.named(with("app", "GET /globex/page"), "globex");
        public.named(with("app", "GET /acme/page"), "acme");
        public.fail(with("app", "POST /shared/failed"));
        let credential = public.user_of("/shared/failed");
        public.erase(&earlier).succeeded();
        let said = public.erase(&["--user", "api/acme"]).succeeded().err();
        assert!(said.contains(&credential), "{said}");
        assert_eq!(public.left(), [0, 0, 1, 0, 0]);
        public.erase(&["--user", &credential]).succeeded();
        assert_eq!(public.left(), [0; 5]);
    }
}

#[test]
fn an_erasure_names_every_credential_whose_calls_it_keeps() {
    // [DOR-38]
    let public = Public::open("");
    public.exchange(Call::new("GET /anonymous/x"), &[]);
    public.erase(&["--user", "anonymous"]).succeeded();
    for token in (0..8).map(|number| format!("rotated-{number}")) {
        public.named(with(&token, "GET /acme/page"), "acme");
        public.fail(with(&token, "POST /shared/failed"));
    }
    let said = public.erase(&["--user", "api/acme"]).succeeded().err();
    let kept = public.users();
    assert!(kept.len() == 8 && kept.iter().all(|(_, user)| said.contains(user)), "{said}");
}

#[test]
fn an_erasure_names_the_open_calls_of_its_user_and_ends_no_others() {
    // [DOR-38] [ERA-4]
    let public = Public::open("");
    let sent = Call::new("POST /acme/events").headers(&[(HOLD, "1"), ("cookie", "acme")]);
    let sent = sent.send(&public.door.address).unwrap();
    let mut upstream = public.scene.upstream.held();
    upstream.begin_events(&[("cmtp-user", "acme"), ("connection", "close")]);
    let mut client = sent.response().unwrap();
    public.exchange(Call::new("GET /anonymous/x"), &[]);
    public.erase(&["--user", "anonymous"]).succeeded();
    let error = public.erase(&["--user", "api/acme"]).exited(1).err();
    assert!(error.contains("1 call is still open"), "{error}");
    upstream.chunk("data: 1\n\n");
    assert_eq!(client.part().unwrap(), b"data: 1\n\n");
    upstream.chunk("");
    client.finish().unwrap();
    public.erase(&["--user", "api/acme"]).succeeded();
    assert_eq!(public.left(), [0; 5]);
}

#[test]
fn an_erasure_keeps_and_reports_the_calls_that_may_be_somebody_elses() {
    // [DOR-38]
    let public = Public::open("");
    public.named(with("public", "POST /acme/login"), "acme");
    public.exchange(with("public", "POST /stranger/sign-up"), &[]);
    public.named(with("app", "GET /acme/page").header("cookie", "acme"), "acme");
    public.fail(with("app", "POST /shared/failed").header("cookie", "other"));
    public.named(Call::new("GET /acme/session").header("cookie", "acme"), "acme");
    public.fail(Call::new("POST /anonymous/failed").header("cookie", "acme"));
    let doubts = ["/stranger/sign-up", "/shared/failed"].map(|path| public.user_of(path));
    let (_, notes) = public.search(&["--user", "api/acme"]);
    for said in [notes, public.erase(&["--user", "api/acme"]).succeeded().err()] {
        assert!(doubts.iter().all(|it| said.contains(it)) && said.contains("user's: 1;"), "{said}");
    }
    assert_eq!(public.left(), [0, 0, 1, 1, 1]);
}

#[test]
fn an_erasure_waits_for_a_call_that_it_could_not_find_again() {
    // [DOR-38]
    let public = Public::open("");
    public.named(with("sk_1", "GET /acme/named"), "acme");
    let sent = with("sk_1", "POST /acme/hanging").header(HOLD, "1").send(&public.door.address);
    let held = public.scene.upstream.held();
    let error = public.erase(&["--user", "api/acme"]).exited(1).err();
    assert!(error.contains("nothing was erased"), "{error}");
    drop(held);
    sent.unwrap().response().unwrap();
    assert_eq!(public.left()[0], 2);
    public.erase(&["--user", "api/acme"]).succeeded();
    assert_eq!(public.left(), [0; 5]);
}

#[test]
fn one_name_at_two_apis_may_be_two_people() {
    // [DOR-38]
    let clinic = "[[route]]\napi = \"clinic\"\nto = \"UPSTREAM\"\npublic = [\"clinic.test\"]\nauth = \"api\"\n";
    let public = Public::with_config(&(CONFIG.replace("[https]", AUTH_API) + clinic), None);
    public.named(Call::new("GET /acme/order"), "42");
    public.named(Call::new("GET /patient").header("host", "clinic.test"), "42");
    assert!(public.search(&["--user", "api/42"]).1.contains("different people"));
    let error = public.erase(&["--user", "api/42"]).exited(1).err();
    assert!(error.contains("--for: clinic, shop"), "{error}");
    public.erase(&["--user", "api/42", "--for", "clinic"]).succeeded();
    assert_eq!((public.left()[0], public.search(&["--user", "api/42"]).0.len()), (1, 1));
}
