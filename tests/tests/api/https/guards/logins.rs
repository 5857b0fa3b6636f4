//! Clients that log in only when they are told to, and people who follow a link.

use cmtp_tests::issuer::{KeyServer, keys_of};
use cmtp_tests::witness::until;
use serde_json::{Value, json};

use super::{Public, basic, signed_token, token};
use crate::api::client::Call;
use crate::api::https::with;

const METADATA: &str = "/.well-known/oauth-protected-resource";

#[test]
fn a_denied_request_without_credentials_gets_a_challenge_that_names_the_metadata() {
    // [DOR-31]
    for https in ["", "anonymous = true"] {
        let public = Public::guarded("", https);
        let url = format!("http://{}{METADATA}", public.door.address);
        let password = "Basic realm=\"API key\"";
        let plain = |path| format!("Bearer resource_metadata=\"{url}{path}\"");
        for (line, path) in [("POST /mcp?a=1", "/mcp"), ("GET /", ""), ("GET /a\"b", "")] {
            let rejected = public.send(&Call::new(line));
            assert_eq!(rejected.values("www-authenticate"), [password, &plain(path)], "{rejected}");
        }
        let expired = public.rejects(&with(&signed_token(1, "ada", -3600), "POST /mcp"), 401);
        let expected = format!("Bearer error=\"invalid_token\", resource_metadata=\"{url}/mcp\"");
        assert_eq!(expired.values("www-authenticate"), [expected]);
        public.rejects(&with(&public.nobody(), "GET /"), 403);
        public.rejects(&with("of-the-api", "GET /"), if https.is_empty() { 401 } else { 403 });
    }
}

#[test]
fn everyone_gets_the_metadata_unless_they_can_get_the_apis_own() {
    // [DOR-31]
    let public = Public::guarded("", "anonymous = true");
    let assert_ours = |response: crate::api::message::Message, path: &str| {
        let metadata: Value = serde_json::from_slice(&response.body).unwrap();
        assert_eq!(
            metadata["resource"],
            format!("http://{}{path}", public.door.address),
            "{response}"
        );
        assert_eq!(metadata["authorization_servers"], json!(["https://login.example"]));
    };
    let call = |path: &str| Call::new(&format!("GET {METADATA}{path}"));
    for path in ["", "/mcp"] {
        assert_ours(public.send(&call(path)), path);
    }
    public.rejects(&call("x"), 401);
    public.rejects(&Call::new(&format!("POST {METADATA}")), 401);
    public.passes(&with(&token("ada"), &format!("GET {METADATA}")));
    public.allow(&["shop/.well-known", "--user", "anonymous"]);
    let from_api = |status, kind| {
        let headers = [("content-type", kind), ("connection", "close")];
        public.scene.exchange(&public.door, call(""), |it| it.respond(status, &headers, b"{}"))
    };
    assert_eq!(from_api(200, "application/json").body, b"{}");
    for (status, kind) in [(200, "text/html"), (404, "application/json"), (405, "text/plain")] {
        assert_ours(from_api(status, kind), "");
    }
    public.reload(|config| config.replace("anonymous = true", ""));
    assert_ours(public.send(&call("/mcp")), "/mcp");
}

#[test]
fn another_sites_link_leads_to_a_page_from_which_a_person_can_continue() {
    // [DOR-20]
    let public = Public::new("");
    let password = basic(&public.key);
    let from = |site, dest, line: &str| {
        let fetch =
            [("sec-fetch-site", site), ("sec-fetch-mode", "navigate"), ("sec-fetch-dest", dest)];
        Call::new(line).headers(&fetch).header("authorization", &password)
    };
    for (target, href) in
        [("/orders/7?a=1&b", "/./orders/7?a=1&amp;b"), ("//other.test/\"", "/.//other.test/%22")]
    {
        let page = public.send(&from("cross-site", "document", &format!("GET {target}")));
        assert!(
            page.status() == 403 && page.text().contains(&format!("<a href=\"{href}\">")),
            "{page}"
        );
        assert!(page.header("content-security-policy").contains("frame-ancestors 'none'"));
    }
    for (dest, line) in [("iframe", "GET /"), ("document", "POST /")] {
        public.rejects(&from("cross-site", dest, line), 403).problem();
    }
    public.passes(&from("same-origin", "document", "GET /orders/7"));
}

#[test]
fn a_reload_drops_a_key_that_the_provider_has_withdrawn() {
    // [ISS-28]
    let public = Public::guarded("", "");
    let server = KeyServer::new(keys_of(1));
    let file = public.scene.home.file("jwks");
    public.reload(|config| config.replace(file.to_str().unwrap(), &server.url));
    let call = with(&token("ada"), "GET /");
    until("the key is fetched", || (public.send(&call).status() == 200).then_some(()));
    server.set(Some(keys_of(2)));
    public.reload(|config| config);
    until("the key is dropped", || (public.send(&call).status() == 401).then_some(()));
}

#[test]
fn a_route_with_an_audience_takes_only_its_own_tokens() {
    // [DOR-10] [DOR-31]
    const OWN: &str = "https://shop.example/mcp";
    let public = Public::guarded("", "");
    let now = cmtp_tests::wire::now() / 1_000_000;
    let claims = json!({
        "iss": "https://login.example", "aud": OWN, "iat": now, "exp": now + 600,
        "sub": "ada", "realm_access": { "roles": ["staff"] },
    });
    let own = with(&cmtp_tests::issuer::sign(1, &claims), "GET /");
    let other = with(&token("ada"), "GET /");
    public.passes(&other);
    public.rejects(&own, 401);
    public.reload(|config| config.replace("[https]", &format!("audience = '{OWN}'\n[https]")));
    public.passes(&own);
    public.rejects(&other, 401);
    let metadata = public.send(&Call::new(&format!("GET {METADATA}/mcp")));
    assert_eq!(serde_json::from_slice::<Value>(&metadata.body).unwrap()["resource"], OWN);
}

#[test]
fn a_token_for_an_mcp_route_opens_no_other_route() {
    // [DOR-10]
    const WIKI: &str = "http://wiki.test/mcp";
    let public = Public::guarded("", "");
    let upstream = public.scene.upstream.url();
    let routes = ["wiki", "pay"].map(|name| {
        format!(
            "[[route]]\napi = '{name}'\nto = '{upstream}'\npublic = ['{name}.test']\nmcp = '/mcp'\n"
        )
    });
    public.reload(|config| config.replace("cmtp-node-1", WIKI) + &routes.concat());
    for api in ["wiki", "pay"] {
        public.allow(&[api, "--group", "corp/staff"]);
    }
    let now = cmtp_tests::wire::now() / 1_000_000;
    let at_port = format!("http://pay.test:{}/mcp", public.door.port());
    for (audience, expected) in [
        (WIKI, [200, 401, 401]),
        ("https://pay.test/mcp", [401, 200, 401]),
        (at_port.as_str(), [401, 200, 401]),
        ("http://pay.test:1/mcp", [401; 3]),
        ("http://other.test/mcp", [401; 3]),
    ] {
        let claims = json!({
            "iss": "https://login.example", "aud": audience, "iat": now, "exp": now + 600,
            "sub": "ada", "realm_access": { "roles": ["staff"] },
        });
        let token = cmtp_tests::issuer::sign(1, &claims);
        let status = |host| public.send(&with(&token, "GET /mcp").header("host", host)).status();
        assert_eq!(["wiki.test", "pay.test:1", "other.test"].map(status), expected, "{audience}");
    }
}

#[test]
fn an_mcp_route_for_any_host_never_shares_the_issuers_audience() {
    // [DOR-10]
    let now = cmtp_tests::wire::now() / 1_000_000;
    for (of_mcp, of_other, audience, expected) in [
        ("", "", "cmtp-node-1", [401, 200]),
        ("", "audience = 'pay'", "cmtp-node-1", [200, 401]),
        ("audience = 'tools'", "", "tools", [200, 401]),
    ] {
        let public = Public::guarded(&format!("mcp = '/mcp'\n{of_mcp}"), "");
        let upstream = public.scene.upstream.url();
        let other = format!(
            "[[route]]\napi = 'pay'\nto = '{upstream}'\npublic = ['pay.test']\n{of_other}\n"
        );
        public.reload(|config| format!("{config}\n{other}"));
        public.allow(&["pay", "--group", "corp/staff"]);
        let claims = json!({
            "iss": "https://login.example", "aud": audience, "iat": now, "exp": now + 600,
            "sub": "ada", "realm_access": { "roles": ["staff"] },
        });
        let token = cmtp_tests::issuer::sign(1, &claims);
        let status = |(host, line)| public.send(&with(&token, line).header("host", host)).status();
        let calls = [("tools.test", "GET /mcp"), ("pay.test", "GET /pay")];
        assert_eq!(calls.map(status), expected, "{of_mcp}{of_other}");
        assert_eq!(public.send(&with(&public.key, "GET /mcp")).status(), 200);
    }
}

#[test]
fn the_check_warns_of_shared_tokens_and_of_a_user_with_two_names() {
    let home = cmtp_tests::Home::empty();
    std::fs::write(home.file("jwks"), cmtp_tests::issuer::keys_of(1)).unwrap();
    let issuer = cmtp_tests::issuer::issuer(home.file("jwks").to_str().unwrap());
    let route = |name: &str, port: u16| {
        format!(
            "[[route]]\napi = '{name}'\nto = 'http://127.0.0.1:{port}'\npublic = ['{name}.test']\nmcp = '/mcp'\n"
        )
    };
    for (of_route, of_issuer, expected) in [
        ("", "", [true, false]),
        ("audience = 'pay'", "console-client = 'page'", [false, true]),
        ("audience = 'pay'", "console-client = 'page'\nuser = 'oid'", [false, false]),
    ] {
        let wiki = route("wiki", 1).replace("wiki.test", "*");
        let pay = route("pay", 2).replace("mcp = '/mcp'\n", "");
        let config = format!(
            "[https]\nplain = true\nlisten = '127.0.0.1:1'\nissuers = ['corp']\n{wiki}{pay}{of_route}\n{issuer}{of_issuer}"
        );
        std::fs::write(home.file("node.toml"), config).unwrap();
        let mut check = std::process::Command::new(cmtp_tests::binary("cmtpd"));
        let output = check.arg("check-config").arg(home.file("node.toml")).output().unwrap();
        let said = cmtp_tests::OutputExt::err(&output);
        assert!(output.status.success(), "{said}");
        assert_eq!(["accepts no token", "\"oid\""].map(|it| said.contains(it)), expected, "{said}");
    }
}
