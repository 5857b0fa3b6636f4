//! APIs that check their own credentials.

mod address;
mod erasure;
mod limits;
mod links;
mod paths;

use std::fs;
use std::net::IpAddr;
use std::process::Command;

use cmtp_tests::cluster::succeeds;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, Running, binary, reserve_port};
use serde_json::Value;

use super::{CONFIG, Public, with};
use crate::api::client::Call;
use crate::api::message::Message;
use crate::api::upstream::Upstream;

const AUTH_API: &str = "auth = \"api\"\n[https]";

impl Public {
    /// Starts a node whose API checks its own credentials. `more` follows the keys of `[https]`.
    fn open(more: &str) -> Self {
        let config = CONFIG.replace("[https]", AUTH_API);
        let config =
            if more.contains("rate =") { config.replace("rate = 100000\n", "") } else { config };
        Self::with_config(&format!("{config}{more}"), None)
    }

    /// Makes a call to which the API responds with `headers`.
    fn exchange(&self, call: Call, headers: &[(&str, &str)]) -> Message {
        self.scene.exchange(&self.door, call, |held| {
            held.respond(200, &[headers, &[("connection", "close")]].concat(), b"ok");
        })
    }

    fn named(&self, call: Call, user: &str) -> Message {
        self.exchange(call, &[("cmtp-user", user)])
    }

    /// Runs `cmtp audit search`, and returns its rows and its notes.
    fn search(&self, filters: &[&str]) -> (Vec<Value>, String) {
        let mut search = self.scene.home.command();
        search.args(["audit", "search", "--json"]).arg(self.scene.node.data()).args(filters);
        let output = search.output().unwrap();
        let rows = output.succeeded().out();
        (rows.lines().map(|line| serde_json::from_str(line).unwrap()).collect(), output.err())
    }

    /// Returns the user of each call to the API, by its path.
    fn users(&self) -> Vec<(String, String)> {
        let text = |it: &Value| it.as_str().unwrap_or_default().to_owned();
        let (rows, _) = self.search(&["--target", "shop/**"]);
        rows.iter().map(|row| (text(&row["path"]), text(&row["user"]))).collect()
    }

    fn user_of(&self, path: &str) -> String {
        self.users().into_iter().find(|(own, _)| own == path).unwrap().1
    }

    /// Downloads the proof of `response` with `token`, and returns its file.
    fn download(&self, response: &Message, token: &str) -> String {
        let download = self.send(&with(token, &format!("GET {}", response.header("cmtp-proof"))));
        assert_eq!(download.status(), 200, "{download}");
        let file = self.scene.home.file(&format!("{}.cmtp", response.id()));
        fs::write(&file, download.body).unwrap();
        file.display().to_string()
    }

    fn verdict(&self, file: &str) -> String {
        let verify = ["verify", file, "--pin", &self.scene.node.did];
        self.scene.home.cmtp(verify).succeeded().out()
    }
}

#[test]
fn the_flag_is_all_that_an_api_with_its_own_tokens_needs() {
    let (upstream, home, port) = (Upstream::start(), Home::new(), reserve_port());
    let mut serve = Command::new(binary("cmtpd"));
    serve
        .args(["serve", "--listen", "127.0.0.1:0", "--auth", "api", "--data"])
        .arg(home.file("data"));
    serve.args([
        "--api",
        &format!("shop={}", upstream.url()),
        "--https",
        &format!("localhost:{port}"),
    ]);
    let _node = Running::start(&mut serve);
    let headers = until("the listener serves", || {
        let mut curl = Command::new("curl");
        curl.args(["-fsi", "--noproxy", "*", "-H", "Authorization: Bearer own", "--cacert"]);
        curl.arg(home.file("data/certificates/localhost.pem"));
        let output = curl
            .args(["-H", "Idempotency-Key: 7", "-d", "", &format!("https://localhost:{port}/")])
            .output();
        output.ok().filter(|it| it.status.success()).map(|it| it.out())
    });
    assert!(headers.contains("cmtp-proof"), "{headers}");
    let request = upstream.take_one();
    assert_eq!(
        [request.header("authorization"), request.header("idempotency-key")],
        ["Bearer own", "7"]
    );
    // [HTP-39]
    assert!(request.header("x-forwarded-for").parse::<IpAddr>().unwrap().is_loopback());
}

#[test]
fn credentials_origins_and_cache_headers_pass_unchanged() {
    // [DOR-32]
    let public = Public::open("cors = [\"https://listed.test\"]\n");
    let foreign = [("origin", "https://other.test"), ("sec-fetch-site", "cross-site")];
    let of_api = [
        ("access-control-allow-origin", "https://other.test"),
        ("cache-control", "public, max-age=60"),
        ("cdn-cache-control", "max-age=600"),
        ("idempotency-key", "7"),
        ("vary", "accept"),
        ("www-authenticate", "Basic realm=\"shop\""),
    ];
    for (line, own) in [
        ("GET /", ("accept", "*/*")),
        ("GET /", ("authorization", "Bearer sk_1")),
        ("GET /", ("authorization", "Bearer cmtp_of_another_node")),
        ("GET /", ("authorization", "Basic YTpi")),
        ("GET /", ("x-api-key", "1")),
        ("POST /", ("cookie", "session=1")),
        ("POST /", ("idempotency-key", "7")),
        ("OPTIONS /", ("access-control-request-method", "PUT")),
    ] {
        let sent = [&foreign[..], &[own]].concat();
        let response = public.exchange(Call::new(line).headers(&sent), &of_api);
        let request = public.scene.upstream.take_one();
        for (message, headers) in [(&request, &sent[..]), (&response, &of_api)] {
            for (name, value) in headers {
                // [INL-3] The listener adds this line to `vary`.
                let values = message.values(name).into_iter().filter(|it| *it != "cmtp-proof");
                assert_eq!(Vec::from_iter(values), [*value], "{own:?}: {message}");
            }
        }
    }
    public.scene.audit();
}

#[test]
fn only_a_forbid_or_a_key_of_the_node_rejects_a_call() {
    // [DOR-11] [DOR-32]
    let public = Public::open("");
    let error = public.scene.rejects(&public.door, &public.call("GET /"), 401).text();
    assert!(error.contains("checks its own credentials"), "{error}");
    public.scene.add_policy(
        r#"forbid (principal, action, resource in Fqmn::"0xS:shop:admin") when { principal.hasTag("door-user") };"#,
    );
    succeeds(&public.scene.node, &["policy", "allow", "shop", "--group", "unused"]);
    until("the policy is in force", || {
        (public.send(&Call::new("GET /admin")).status() == 403).then_some(())
    });
    public.scene.upstream.take();
    let denied = public.scene.rejects(&public.door, &Call::new("GET /admin"), 403);
    assert!(denied.values("www-authenticate").is_empty(), "{denied}");
    public.scene.passes(&public.door, &Call::new("DELETE /orders/7"));
    public.scene.audit();
}

#[test]
fn no_command_promises_a_decision_on_a_user_that_the_api_names() {
    let public = Public::open("");
    let cmtpd = |line: &str| public.scene.node.cmtpd(&Vec::from_iter(line.split(' ')));
    for line in [
        "member remove api/eve",
        "member remove credential/00",
        "policy allow shop --user api/eve",
        "policy explain --user api/eve --target shop/orders",
    ] {
        let error = cmtpd(line).exited(1).err();
        assert!(error.contains("only the API can"), "{line}: {error}");
    }
    public.scene.add_policy(r#"forbid (principal == Persona::"anonymous", action, resource in Fqmn::"0xS:shop:admin");"#);
    cmtpd("policy explain --user anonymous --target shop/orders --write").succeeded();
    cmtpd("policy explain --user anonymous --target shop/admin").exited(1);
}

#[test]
fn each_call_is_attributed_as_far_as_the_node_knows() {
    // [DOR-33] [DOR-34] [DOR-35]
    let public = Public::open("");
    let token = "sk_1_of_acme";
    let says = "recorded by the node, which says that";
    let named = public.named(with(token, "GET /named"), "acme");
    let written = public.named(with(token, "POST /written"), "Zoë B");
    let unnamed = public.exchange(with(token, "GET /unnamed"), &[]);
    let anonymous = public.exchange(Call::new("POST /anonymous"), &[]);
    public.exchange(with("sk_2", "GET /other"), &[]);
    public.exchange(Call::new("GET /key").header("x-api-key", token), &[]);
    public.scene.exchange(&public.door, with(token, "POST /failed"), |held| {
        held.respond(402, &[("cmtp-user", "acme"), ("connection", "close")], b"");
    });
    assert!(named.values("cmtp-user").is_empty(), "{named}");
    let credential = public.user_of("/unnamed");
    assert_eq!(credential.strip_prefix("credential/").map(str::len), Some(32));
    for (response, user, sentence) in [
        (&named, "api/acme", "the API identified api/acme".to_owned()),
        (&written, "api/Zo%C3%AB%20B", "the API identified api/Zo%C3%AB%20B".to_owned()),
        (&unnamed, &credential, format!("the request had {credential}, which it did not check")),
        (&anonymous, "anonymous", "anonymous asked".to_owned()),
    ] {
        let file = public.download(response, token);
        let verdict = public.verdict(&file);
        assert!(verdict.contains("the node checked no credentials"), "{verdict}");
        assert!(verdict.contains(&format!("{says} {sentence}")), "{verdict}");
        let (rows, _) = public.search(&["--user", user, "--id", response.id()]);
        assert_eq!(rows.len(), 1, "{user}");
        let logged = format!("user=\"{user}\"");
        until("the access log has the user", || public.log().contains(&logged).then_some(()));
    }
    assert_eq!(public.user_of("/failed"), "api/acme");
    let others = ["/other", "/key"].map(|path| public.user_of(path));
    assert!(others.iter().all(|it| it.starts_with("credential/") && *it != credential));
    assert!(!public.scene.journal_has(token));
    public.assert_log_lacks(token);
    public.scene.audit();
}

#[test]
fn a_name_that_is_repeated_malformed_or_anonymous_is_ignored_with_a_warning() {
    // [DOR-34]
    let public = Public::open("");
    let long = "a".repeat(1100);
    let cases: [&[&str]; 6] = [&["a", "b"], &["a, b"], &[""], &["anonymous"], &["a\tb"], &[&long]];
    for names in cases {
        let headers = Vec::from_iter(names.iter().map(|name| ("cmtp-user", *name)));
        assert_eq!(public.exchange(Call::new("GET /a"), &headers).status(), 200);
    }
    assert_eq!(public.users(), vec![("/a".to_owned(), "anonymous".to_owned()); cases.len()]);
    let warnings = || public.log().matches("ignored the header cmtp-user").count();
    until("each has its warning", || (warnings() == cases.len()).then_some(()));
}

#[test]
fn no_other_caller_or_route_gets_a_name_from_the_api() {
    // [DOR-35]
    let public = Public::open("");
    succeeds(&public.scene.node, &["policy", "allow", "shop", "--user", "api_key/ada"]);
    public.named(Call::new("GET /chosen").header("cmtp-user", "boss"), "acme");
    assert_eq!(public.scene.upstream.take_one().values("cmtp-user"), ["anonymous"]);
    public.scene.add_policy("permit (principal, action, resource);");
    let door = ApiDoor::start(&public.scene.node, &public.scene.home, "shop", &[]);
    until("the door is permitted", || (Call::new("GET /").to(&door).status() == 200).then_some(()));
    public.scene.upstream.take();
    public.scene.exchange(&door, Call::new("GET /door").header("idempotency-key", "7"), |held| {
        held.respond(200, &[("cmtp-user", "intruder"), ("connection", "close")], b"");
    });
    assert_ne!(public.scene.upstream.take_one().header("idempotency-key"), "7");
    public.reload(|config| config.replace("auth = \"api\"", "auth = \"node\""));
    public.named(public.call("GET /key"), "intruder");
    assert_eq!(public.user_of("/key"), "api_key/ada");
    assert!(!public.scene.journal_has("intruder"));
    for call in
        [Call::new("GET /"), with("sk_1", "GET /"), Call::new("GET /").header("x-api-key", "1")]
    {
        let rejected = public.send(&call);
        assert!(rejected.status() == 401 && rejected.text().contains("--auth api"), "{rejected}");
    }
}

#[test]
fn a_copy_that_withholds_the_caller_does_not_say_anonymous() {
    // [DOR-35]
    let public = Public::open("");
    let file = public.download(&public.named(with("sk_1", "GET /"), "acme"), "sk_1");
    let copy = format!("{file}.copy");
    for (shown, says) in [
        (&["door-credential", "door-user"][..], "the request had credential/"),
        (&["cmtp-user", "door-user"], "the API identified api/acme"),
        (&["door-user"], "this file does not name the user"),
    ] {
        let fields = shown.iter().flat_map(|name| ["--field", name]);
        let disclose = ["disclose", &file, "--output", &copy].into_iter().chain(fields);
        public.scene.home.cmtp(Vec::from_iter(disclose)).succeeded();
        let verdict = public.verdict(&copy);
        assert!(verdict.contains(says), "{verdict}");
    }
}

#[test]
fn a_claim_says_whether_its_responses_went_to_one_customer() {
    // [DOR-35] [CLM-11]
    let route = format!("amounts = [\"/balance\"]\n{AUTH_API}");
    let public = Public::with_config(&CONFIG.replace("[https]", &route), None);
    let proof = |path: &str, user: Option<&str>| {
        let response =
            public.scene.exchange(&public.door, with("app", &format!("GET {path}")), |held| {
                let headers = [("content-type", "application/json"), ("connection", "close")];
                let headers =
                    Vec::from_iter(headers.into_iter().chain(user.map(|it| ("cmtp-user", it))));
                held.respond(200, &headers, br#"{"balance": 5}"#);
            });
        public.download(&response, "app")
    };
    let (home, file) = (&public.scene.home, public.scene.home.file("claim").display().to_string());
    for (users, caveat) in [
        ([Some("ann"), Some("ann")], None),
        ([Some("ann"), Some("bob")], Some("went to different callers")),
        ([None, None], Some("may have gone to different callers")),
    ] {
        let [first, second] = [proof("/a", users[0]), proof("/b", users[1])];
        let pin = ["--for", "bank", "--pin", &public.scene.node.did];
        let claim = ["claim", &first, &second, "--sum", "/balance", "--at-least", "9", "-o", &file];
        home.cmtp([&claim[..], &pin[..2]].concat()).succeeded();
        let verdict = home.cmtp([&["verify", &file][..], &pin].concat()).succeeded().out();
        assert!(
            caveat.map_or(!verdict.contains("different callers"), |it| verdict.contains(it)),
            "{verdict}"
        );
    }
}

#[test]
fn settings_that_would_let_strangers_in_or_mix_up_users_are_rejected() {
    let home = Home::new();
    let (config, secret) = (home.file("cmtpd.toml"), home.file("secret"));
    fs::write(&secret, "secret").unwrap();
    let send = |name: &str| format!("send = {{ {name} = {{ file = {secret:?} }} }}\n");
    let issuer =
        cmtp_tests::issuer::issuer("https://login.test/jwks").replace("\"corp\"", "\"api\"");
    for (route, tables, says) in [
        (send("Authorization"), "", "every stranger"),
        (send("x-goog-api-key") + "external = true\n", "", "every stranger"),
        (send("Private-Token"), "", "every stranger"),
        ("not-secret = [\"x-api-key\"]\n".to_owned(), "", "always secret"),
        (String::new(), &issuer, "rename that table"),
    ] {
        let text = CONFIG.replace("UPSTREAM", "http://127.0.0.1:1").replace("PORT", "1");
        fs::write(&config, text.replace("[https]", &format!("{route}{AUTH_API}")) + tables)
            .unwrap();
        let output =
            Command::new(binary("cmtpd")).arg("check-config").arg(&config).output().unwrap();
        assert!(!output.status.success() && output.both().contains(says), "{}", output.both());
    }
}

#[test]
fn the_audit_repeats_the_decision_for_a_named_user() {
    let public = Public::open("");
    public.download(&public.named(with("sk_1", "POST /"), "acme"), "sk_1");
    let node = &public.scene.node;
    let data = node.data().to_str().unwrap();
    let audit = ["audit", "verify", data, "--pin", &node.did, "--policies", "journal"];
    let report = public.scene.home.cmtp(audit).succeeded().out();
    assert!(report.starts_with("sound"), "{report}");
}
