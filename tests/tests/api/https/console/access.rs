//! Who sees which calls.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::wire::now;
use cmtp_tests::{Home, OutputExt, reserve_port};
use serde_json::{Value, json};

use super::super::super::client::Call;
use super::super::{CONFIG, Public, add_key, authentic, with};
use super::{Console, HOST, column, proof_of, request};

const BILLING: &str =
    "[[route]]\napi = \"billing\"\nto = \"UPSTREAM\"\npublic = [\"billing.test\"]\n";

#[test]
fn a_customer_gets_only_their_own_rows_counts_and_proofs() {
    // [LOK-5]
    let console = Console::new(BILLING);
    console.allow("console", "api_key/shop");
    console.allow("console", "api_key/billing");
    let bob = console.customer("bob");
    let namesake = add_key(&console.scene.node, &["bob", "--for", "billing"]);
    let own = console.call_as(&bob, "GET /own");
    for line in ["GET /secret", "POST /secret", "GET /erased"] {
        console.call_as(&console.key, line);
    }
    console.send(&with(&namesake, "GET /invoice").header("host", "billing.test"));
    console
        .scene
        .node
        .cmtpd(&["erase", "--target", "shop/erased", "--forget", "--yes"])
        .succeeded();
    let all = console.json("/shop/calls?limit=1");
    let others = console.calls("/shop/calls?user=api_key/ada");

    let cursor = all["live"].as_str().unwrap();
    for query in ["limit=1", "text=ok", "status=2xx&path=/", &format!("cursor={cursor}")] {
        let path = format!("/shop/my/calls?{query}");
        assert_eq!(column(&console.calls_as(&bob, &path), "id"), [&own], "{query}");
        assert!(console.json_as(&bob, &path).get("erased").is_none());
    }
    assert_eq!(console.json("/shop/calls")["erased"], 1);
    let usage = console.json_as(&bob, "/shop/my/usage");
    assert_eq!((usage["usage"][0]["calls"].as_u64(), usage["usage"].get(1)), (Some(1), None));
    assert!(usage.get("erased").is_none());
    let list = console.get_as(&bob, "/shop/my/calls?format=csv").text();
    assert_eq!(list.lines().count(), 2, "{list}");
    let name = |call: &Value| call["name"].as_str().unwrap().to_owned();
    let own = name(&console.calls_as(&bob, "/shop/my/calls?")[0]);
    authentic(&console.scene.node.did, console.get_as(&bob, &format!("/shop/my/proofs/{own}")));

    let other = name(&others[0]);
    for (token, path, status) in [
        (&bob, "/shop/calls".to_owned(), 403),
        (&bob, "/shop/usage".to_owned(), 403),
        (&bob, proof_of(&others[0]), 403),
        (&bob, "/shop/my/calls?user=api_key/ada".to_owned(), 403),
        (&bob, format!("/shop/my/proofs/{other}"), 404),
        (&bob, format!("/shop/my/proofs/{other}?user=api_key/ada"), 403),
        (&bob, "/shop/my/../calls".to_owned(), 404),
        (&bob, "/shop/%6dy/calls".to_owned(), 404),
        (&bob, "/billing/my/calls".to_owned(), 403),
        (&bob, "/console/my/calls".to_owned(), 403),
        (&namesake, "/shop/my/calls".to_owned(), 403),
        (&namesake, format!("/billing/my/proofs/{own}"), 404),
        (&console.admin, "/shop/my/calls".to_owned(), 403),
        (&console.admin, format!("/shop/proofs/{other}"), 404),
        (&console.admin, format!("/shop/proofs/{other}?user=api_key/bob"), 404),
        (&console.admin, format!("/billing/proofs/{other}?user=api_key/ada"), 404),
        (&console.admin, "/echo/calls".to_owned(), 404),
    ] {
        assert_eq!(console.get_as(token, &path).status(), status, "{path}");
    }
    let session = console.json_as(&bob, "/session");
    assert_eq!(column(session["apis"].as_array().unwrap(), "base"), ["/shop/my"]);
}

#[test]
fn a_reused_name_has_none_of_the_earlier_calls() {
    // [LOK-5]
    let console = Console::new("");
    console.allow("console/shop/my", "api_key/shop");
    let remove = |more: &[&str]| {
        console.scene.node.cmtpd(&[&["api-key", "remove", "bob"], more].concat()).succeeded();
    };
    console.call_as(&console.customer("bob"), "GET /first");
    remove(&[]);
    let second = add_key(&console.scene.node, &["bob", "--same-user"]);
    let own = console.call_as(&second, "GET /second");
    let next = add_key(&console.scene.node, &["bob", "--next"]);
    remove(&["--old"]);
    assert_eq!(console.get_as(&second, "/shop/my/calls").status(), 401);
    assert_eq!(column(&console.calls_as(&next, "/shop/my/calls?"), "id"), [own]);
    let first = &console.calls("/shop/calls?path=/first")[0];
    let path = format!("/shop/my/proofs/{}", first["name"].as_str().unwrap());
    assert_eq!(console.get_as(&next, &path).status(), 404);
    assert!(console.json_as(&next, "/session")["apis"][0]["since"].is_string());
}

#[test]
fn a_name_that_the_console_has_too_needs_its_api() {
    let console = Console::new("");
    let node = &console.scene.node;
    for command in ["add", "remove"] {
        assert!(
            node.cmtpd(&["api-key", command, "admin"]).err().contains("name the API with --for")
        );
    }
    node.cmtpd(&["api-key", "remove", "admin", "--for", "console"]).succeeded();
    assert_eq!(console.get("/shop/calls").status(), 401);
}

#[test]
fn a_key_for_the_console_has_no_default_group() {
    let console = Console::new("");
    let node = &console.scene.node;
    let help = node.cmtpd(&["api-key", "add", "--help"]).succeeded().out();
    assert!(help.contains("A key for the console needs one"), "{help}");
    let file = console.scene.home.file("console.json").display().to_string();
    for place in [["--for", "console"], ["--file", file.as_str()]] {
        let add = [&["api-key", "add", "clerk"][..], &place[..]].concat();
        let error = node.cmtpd(&add).exited(1).err();
        assert!(error.contains("needs --group"), "{error}");
    }
    for (group, status) in [("desk", 403), ("console", 200)] {
        let first = add_key(node, &[group, "--for", "console", "--group", group]);
        let second = add_key(node, &[group, "--for", "console", "--next"]);
        for key in [first, second] {
            assert_eq!(console.get_as(&key, "/shop/calls").status(), status, "{group}");
        }
    }
}

#[test]
fn only_a_permit_that_names_the_console_shows_calls() {
    // [LOK-2] [LOK-3] [LOK-4]
    let console = Console::new("");
    let clerk = add_key(&console.scene.node, &["clerk", "--for", "console", "--group", "desk"]);
    console.call_as(&console.key, "GET /a");
    let policies = console.scene.node.data().join("policies");
    let is_explained_as_allowed = || {
        let explain =
            ["policy", "explain", "--user", "api_key/clerk", "--target", "console/shop/calls"];
        console.scene.node.cmtpd(&explain).status.success()
    };
    for rest in
        [r#" in Fqmn::"0xS")"#, r#") unless { resource in Fqmn::"0xS:console:console" }"#, ")"]
    {
        let permit =
            format!(r#"permit (principal in Group::"api_key/desk", action, resource{rest};"#);
        fs::write(policies.join("all.cedar"), permit).unwrap();
        console.scene.node.reload();
        assert_eq!(console.json_as(&clerk, "/session")["apis"], json!([]), "{rest}");
        assert!(!is_explained_as_allowed(), "{rest}");
    }
    let denied = console.get_as(&clerk, "/shop/calls");
    assert!(denied.status() == 403 && denied.text().contains("names the console"), "{denied}");

    console.allow("console/shop/calls", "api_key/desk");
    assert!(is_explained_as_allowed());
    let call = &console.calls_as(&clerk, "/shop/calls?path=/a")[0];
    for path in ["/shop/calls?text=ok", "/shop/usage", "/shop/proofs", &proof_of(call)] {
        assert_eq!(console.get_as(&clerk, path).status(), 403, "{path}");
    }
    let token = console.scene.node.grant(&console.scene.home.did, &["--read", "0xS:**"]);
    let url = console.scene.node.url("0xS:console:shop:calls");
    let direct = console.scene.home.cmtp(["call", &url, "--token", &token]).err();
    assert!(direct.contains("only the node's console"), "{direct}");

    let looks = console.calls("/console/calls?user=api_key/clerk");
    let seen: Vec<_> =
        looks.iter().map(|it| (it["path"].as_str().unwrap(), &it["status"])).collect();
    let expected = [
        (&*proof_of(call), &json!(403)),
        ("/shop/proofs", &json!(403)),
        ("/shop/usage", &json!(403)),
        ("/shop/proofs/calls?text=ok", &json!(403)),
        ("/shop/calls?path=/a", &json!(204)),
        ("/shop/calls", &json!(403)),
    ];
    assert_eq!(seen, expected);
    let look = proof_of(&looks[4]).replacen("/shop", "/console", 1);
    authentic(&console.scene.node.did, console.get(&look));
    console.scene.audit();
}

#[test]
fn no_credential_works_both_for_an_api_and_for_all_calls() {
    // [LOK-5]
    let home = Home::new();
    fs::write(home.file("jwks.json"), keys_of(1)).unwrap();
    let provider = issuer(home.file("jwks.json").to_str().unwrap());
    let own_login = BILLING.replace("public", "auth = \"api\"\npublic");
    let console = Console::new(&format!(
        "anonymous = true\nissuers = [\"corp\"]\n{provider}console-client = \"page\"\n{own_login}[retention]\nage = \"30d\"\n"
    ));
    console.allow("shop", "corp/staff");
    console.allow("console", "corp/staff");
    let token = |more: Value| {
        let now = now() / 1_000_000;
        let mut claims = json!({
            "iss": "https://login.example", "iat": now, "exp": now + 3600, "sub": "eve",
            "realm_access": { "roles": ["staff"] },
        });
        claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        sign(1, &claims)
    };
    // The statuses at the API, for all calls, and for the user's own.
    for (credential, statuses) in [
        (token(json!({ "aud": "cmtp-node-1" })), [200, 403, 200]),
        (token(json!({ "aud": ["cmtp-node-1", "page"] })), [200, 403, 200]),
        (token(json!({ "aud": ["cmtp-node-1", "page"], "azp": "shop" })), [200, 403, 200]),
        (token(json!({ "aud": "page", "azp": "shop" })), [401, 401, 401]),
        (token(json!({ "aud": "page", "nonce": "n" })), [401, 200, 200]),
        (token(json!({ "aud": ["cmtp-node-1", "page"], "azp": "page" })), [401, 200, 200]),
        (token(json!({ "aud": "cmtp-node-1", "azp": "page" })), [401, 401, 401]),
        (token(json!({ "aud": "page", "exp": 1 })), [401, 401, 401]),
        (console.admin.clone(), [401, 200, 403]),
    ] {
        let calls = [
            with(&credential, "GET /"),
            request(&credential, "/shop/calls"),
            request(&credential, "/shop/my/calls"),
        ];
        assert_eq!(calls.map(|call| console.send(&call).status()), statuses, "{credential}");
    }
    // [LOK-8]
    let own = |query: &str| {
        console.get_as(&token(json!({ "aud": "page" })), &format!("/shop/my/calls?{query}")).text()
    };
    assert!(
        own("format=csv").contains("may have expired") && own("limit=1").contains("expired_before")
    );
    assert!(!own("since=1h").contains("expired"));
    console.scene.upstream.take();
    let unchecked = with(&console.admin, "GET /").header("host", "billing.test");
    assert_eq!(console.send(&unchecked).status(), 401);
    assert!(console.scene.upstream.take().is_empty());

    let basic =
        format!("Basic {}", data_encoding::BASE64.encode(format!(":{}", console.admin).as_bytes()));
    for headers in [&[][..], &[("x-api-key", &*console.admin)], &[("authorization", &*basic)]] {
        let response =
            console.send(&Call::new("GET /shop/calls").header("host", HOST).headers(headers));
        assert_eq!((response.status(), response.header("www-authenticate")), (401, "Bearer"));
    }
    console.reload(|config| config.replace("issuers = [\"corp\"]\n", ""));
    assert_eq!(
        console.get_as(&token(json!({ "aud": "cmtp-node-1" })), "/shop/my/calls").status(),
        401
    );
    assert_eq!(console.get_as(&token(json!({ "aud": "page" })), "/shop/calls").status(), 200);
}

#[test]
fn no_secret_in_a_query_reaches_the_journal() {
    // [DOR-11] [DOR-26]
    let console = Console::new("");
    let link = console.link(&console.call("GET /a"));
    let found = console.calls(&format!("/shop/calls?id=https://shop.test{link}"));
    assert_eq!(column(&found, "path"), ["/a"]);
    for (query, status) in [(format!("text={link}"), 400), (format!("text={}", console.key), 401)] {
        assert_eq!(console.get(&format!("/shop/calls?{query}")).status(), status);
    }
    for secret in [&link[link.len() - 32..], &console.key, &console.admin] {
        assert!(!console.scene.journal_has(secret));
    }
}

#[test]
fn the_link_of_the_local_console_works_once() {
    // [LOK-6]
    let address = format!("127.0.0.1:{}", reserve_port());
    let mut public = Public::with_config(&format!("console = \"{address}\"\n{CONFIG}"), None);
    let file = public.scene.node.data().join("console.html");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let open = |public: &Public| {
        let mut command = std::process::Command::new(cmtp_tests::binary("cmtpd"));
        command.args(["console", "--data"]).arg(public.scene.node.data()).env("PATH", "");
        command.output().unwrap()
    };
    let code = |public: &Public| {
        let link = open(public).succeeded().out();
        link.trim().strip_prefix(&format!("http://{address}/#code=")).unwrap().to_owned()
    };
    let send = |call: Call| call.try_to(&address).unwrap();
    let local = |token: &str, line: &str| send(with(token, line).header("host", &address));
    let first = code(&public);
    assert_eq!(local(&first, "GET /shop/calls").status(), 401);
    let login: Value = serde_json::from_slice(&local(&first, "POST /login").body).unwrap();
    let token = login["token"].as_str().unwrap();
    assert_eq!(local(&first, "POST /login").status(), 403);
    assert_ne!(code(&public), first);
    assert_eq!(local(token, "GET /shop/calls").status(), 200);
    assert!(local(token, "GET /console/calls").text().contains("console/owner"));
    assert_eq!(send(with(token, "GET /shop/calls").header("host", "rebound.test")).status(), 421);
    assert_eq!(public.send(&with(token, "GET /")).status(), 401);
    let page = send(Call::new("GET /").header("host", &address).header("origin", "https://a.test"));
    let policy = page.header("content-security-policy");
    assert!(policy.contains("script-src 'self';") && policy.contains("frame-ancestors 'none'"));
    assert!(page.values("access-control-allow-origin").is_empty());
    public.assert_log_lacks(&first);
    public.assert_log_lacks(token);

    let backup = public.scene.home.file("backup");
    public.scene.node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    assert!(!backup.join("console.html").exists());
    public.scene.node.kill();
    assert!(open(&public).exited(1).err().contains("no node is running"));
    public.scene.node.restart();
    assert_eq!(local(token, "GET /shop/calls").status(), 401);
}
