//! The purpose and the lifetime of tokens, and the settings that an operator changes later.

use std::fs;

use cmtp_tests::OutputExt;
use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::witness::until;
use serde_json::{Value, json};

use super::super::client::Call;
use super::super::scene::{SHOP, Scene};
use super::{DoorState, OPERATOR, STAFF, Shared, claims, token, with};

/// Returns a request of `corp/ada` whose token also has the claims `more`.
fn call_with(more: Value) -> Call {
    let mut all = claims("ada", &["staff"]);
    all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    with(&sign(1, &all), "GET /")
}

/// Appends a line to the provider's table, and waits until `call` gets `status`.
fn configure(shared: &Shared, line: &str, call: &Call, status: u16) {
    let file = shared.state.file("door.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap() + line + "\n").unwrap();
    shared.reload();
    until("the door reloads", || (call.to(&shared.door).status() == status).then_some(()));
    shared.scene.upstream.take();
}

#[test]
fn a_login_token_is_no_password() {
    // [DOR-17]
    let shared = Shared::new(STAFF, &[]);
    for marker in [
        json!({ "nonce": "n" }),
        json!({ "typ": "ID" }),
        json!({ "at_hash": "h", "azp": "cmtp-node-1" }),
    ] {
        assert!(shared.rejects(&call_with(marker), 401).contains("door = true"));
    }
    // Older versions of Keycloak copy the nonce into an application's access token.
    let of_application = call_with(json!({ "nonce": "n", "azp": "web" }));
    shared.passes(&of_application);
    configure(&shared, "bind = \"none\"", &call_with(json!({})), 401);
    configure(&shared, "door = true", &call_with(json!({ "nonce": "n" })), 200);
    configure(&shared, "clients = [\"mobile\"]", &of_application, 401);
}

#[test]
fn a_token_without_its_groups_escapes_no_exclusion() {
    // [ISS-29] [POL-21]
    let policy = r#"permit (principal == Persona::"corp/ada", action, resource)
        when { resource in [Fqmn::"0xS:shop:orders", Fqmn::"0xS:shop:pay"] };
        forbid (principal in Group::"corp/contractors", action, resource in Fqmn::"0xS:shop:pay");
        permit (principal, action, resource)
        when { resource in [Fqmn::"0xS:shop:unless", Fqmn::"0xS:shop:orders"] }
        unless { principal in Group::"corp/contractors" };
        permit (principal, action, resource in Fqmn::"0xS:shop:not")
        when { !(principal in Group::"corp/contractors") };
        permit (principal, action, resource in Fqmn::"0xS:shop:both")
        unless { principal in Group::"corp/a" && principal in Group::"corp/b" };
        permit (principal, action, resource in Fqmn::"0xS:shop:other")
        unless { principal in Group::"school/students" };"#;
    let shared = Shared::new(policy, &[]);
    let mut all = claims("ada", &[]);
    let excluding = ["GET /pay", "GET /unless", "GET /not", "GET /both"];
    for line in excluding {
        shared.passes(&with(&sign(1, &all), line));
    }
    all.as_object_mut().unwrap().remove("realm_access");
    shared.passes(&with(&sign(1, &all), "GET /orders"));
    shared.passes(&with(&sign(1, &all), "GET /other"));
    for line in excluding {
        let detail = shared.rejects(&with(&sign(1, &all), line), 403);
        assert!(detail.contains("does not list its groups"), "{line}: {detail}");
    }
    let pay = with(&sign(1, &all), "GET /pay");
    configure(&shared, "require-groups = false", &pay, 200);
    shared.scene.audit();
}

#[test]
fn an_access_token_lasts_until_it_expires() {
    // [DOR-10]
    let shared = Shared::new(STAFF, &[]);
    let now = claims("", &[])["iat"].as_u64().unwrap();
    let old = call_with(json!({ "iat": now - 7200 }));
    shared.passes(&old);
    configure(&shared, "max-age = 3600", &old, 401);
    let rejected = old.to(&shared.door);
    let challenge = rejected.values("www-authenticate")[0];
    assert!(challenge.starts_with("Bearer error=\"invalid_token\", "), "{challenge}");
}

#[test]
fn groups_in_one_text_escape_no_forbid_and_gain_no_permit() {
    // [ISS-30]
    let policy = r#"permit (principal == Persona::"corp/ada", action, resource);
        permit (principal in Group::"corp/staff", action, resource);
        forbid (principal, action, resource)
        when { principal in [Group::"corp/contractors", Group::"corp/Night Shift", Group::"corp/CN=a,DC=b"] };"#;
    let shared = Shared::new(policy, &[]);
    let call = |user: &str, roles: Value| {
        call_with(json!({ "sub": user, "realm_access": { "roles": roles } }))
    };
    for text in ["staff contractors", "contractors|staff", "a Night Shift b", "CN=c,DC=b;CN=a,DC=b"]
    {
        shared.rejects(&call("ada", json!(text)), 403);
    }
    for roles in [json!("Domain Users"), json!("all subcontractors"), json!(["former contractors"])]
    {
        shared.passes(&call("ada", roles));
    }
    shared.rejects(&call("bob", json!("former staff")), 403);
    shared.scene.audit();
}

#[test]
fn a_removed_provider_ends_its_tokens_and_streams() {
    let shared = Shared::new(STAFF, &[]);
    let ada = token("ada", &["staff"]);
    let stream = shared.stream(&ada);
    let file = shared.state.file("door.toml");
    fs::write(&file, "[[issuer").unwrap();
    shared.reload();
    let warning = if shared.door.is_in_node() { "is still active" } else { "stay in use" };
    until("the door reports the file", || shared.door.log().contains(warning).then_some(()));
    shared.passes(&with(&ada, "GET /"));
    fs::write(&file, "").unwrap();
    shared.reload();
    stream.client.assert_broken();
    shared.rejects(&with(&ada, "GET /"), 401);
}

#[test]
fn the_forms_of_cognito_and_zitadel_are_accepted() {
    // [ISS-7] [ISS-10] [ISS-13]
    let shared = Shared::new(STAFF, &[]);
    let mut keys: Value = serde_json::from_str(&keys_of(1)).unwrap();
    keys["keys"][0]["x"] = format!("{}=", keys["keys"][0]["x"].as_str().unwrap()).into();
    fs::write(shared.state.file("corp.jwks"), keys.to_string()).unwrap();
    let with_role =
        |value: Value| call_with(json!({ "realm_access": { "roles": { "staff": value } } }));
    assert!(shared.rejects(&with_role(json!({ "17": "example.com" })), 403).contains("corp/ada"));
    for value in [json!(false), json!({}), json!({ "roles": ["a"] })] {
        shared.rejects(&with_role(value), 401);
    }
    let without_aud = |client: &str| {
        let mut all = claims("ada", &["staff"]);
        all.as_object_mut().unwrap().remove("aud");
        all["client_id"] = client.into();
        with(&sign(1, &all), "GET /")
    };
    shared.rejects(&without_aud("cmtp-node-1"), 401);
    configure(&shared, "audience-claim = \"client_id\"", &without_aud("cmtp-node-1"), 200);
    shared.rejects(&without_aud("other"), 401);
    shared.rejects(&call_with(json!({ "aud": "other", "client_id": "cmtp-node-1" })), 401);
}

#[test]
fn a_user_cannot_pass_as_anonymous_with_their_token() {
    // [DOR-18]
    let shared = Shared::new(
        r#"permit (principal == Persona::"anonymous", action, resource);"#,
        &["--anonymous"],
    );
    let mallory = token("mallory", &[]);
    for first in ["x", "Bearer x"] {
        let call = with(&mallory, "GET /").header("proxy-authorization", first);
        assert!(shared.rejects(&call, 403).contains("corp/mallory"));
    }
    let basic = data_encoding::BASE64.encode(format!("x:{mallory}").as_bytes());
    for value in [
        format!("JWT {mallory}"),
        format!("Bearer \"{mallory}\""),
        format!("Bearer_{mallory}"),
        format!("basic {basic}"),
    ] {
        shared.rejects(&Call::new("GET /").header("authorization", &value), 401);
    }
    shared.passes(&with("a token of the API", "GET /"));
}

#[test]
fn a_token_that_is_bound_to_a_key_is_no_bearer_token() {
    // [ISS-31]
    let shared = Shared::new(STAFF, &[]);
    for method in ["jkt", "x5t#S256"] {
        let bound = call_with(json!({ "cnf": { method: "thumbprint" } }));
        assert!(shared.rejects(&bound, 401).contains("cnf binds the token"));
    }
}

#[test]
fn a_removed_user_is_rejected_until_added_again() {
    // [TEM-9]
    let shared = Shared::new(&format!("{STAFF}{OPERATOR}"), &[]);
    let ada = token("ada", &["staff"]);
    let stream = shared.stream(&ada);
    shared.scene.node.cmtpd(&["member", "remove", "corp/ada"]).succeeded();
    stream.client.assert_broken();
    assert!(shared.rejects(&with(&ada, "GET /"), 403).contains("removed"));
    let explain = [
        "policy",
        "explain",
        "--user",
        "corp/ada",
        "--group",
        "corp/staff",
        "--target",
        "0xS:shop",
    ];
    assert!(shared.scene.node.cmtpd(&explain).exited(1).out().contains("removed"));
    shared.passes(&with(&token("bob", &["staff"]), "GET /"));
    shared.scene.node.cmtpd(&["member", "add", "corp/ada"]).succeeded();
    shared.passes(&with(&ada, "GET /"));
    shared.scene.audit();
}

#[test]
fn a_removed_user_gets_no_earlier_proof() {
    // [DOR-51]
    let mut shared = Shared::process(&format!("{STAFF}{OPERATOR}"), &[]);
    let downloads = ["ada", "bob", "cy"].map(|user| {
        let token = token(user, &["staff"]);
        let response = with(&token, "GET /").to(&shared.door);
        with(&token, &format!("GET {}", response.header("cmtp-proof")))
    });
    let statuses = || downloads.each_ref().map(|it| it.to(&shared.door).status());
    for (command, user, expected) in [
        ("remove", "corp/ada", [403, 200, 200]),
        ("remove", "corp/bob", [403, 403, 200]),
        ("add", "corp/ada", [200, 403, 200]),
    ] {
        shared.scene.node.cmtpd(&["member", command, user]).succeeded();
        until("the door knows of the change", || (statuses() == expected).then_some(()));
    }
    let url = shared.scene.node.url(r#"0xI:session:targets:["removed",""]"#);
    shared.scene.home.cmtp(["login", &shared.scene.node.url(""), "--yes"]).succeeded();
    let listed = shared.scene.home.cmtp(["call", &url]);
    assert!(listed.err().contains("only a door"), "{listed:?}");
    shared.scene.audit();
    shared.scene.node.kill();
    assert_eq!(statuses(), [200, 403, 200]);
}

#[test]
fn the_api_gets_the_user_of_a_login_too() {
    // [ISS-26]
    let state = DoorState::new("shop");
    let [jwks, file] = ["jwks", "token"].map(|it| state.file(it).to_str().unwrap().to_owned());
    fs::write(&jwks, keys_of(1)).unwrap();
    fs::write(&file, token("ada", &["staff"])).unwrap();
    let scene =
        Scene::with_policy(&format!("{}bind = \"none\"\n{SHOP}", issuer(&jwks)), STAFF, &[]);
    scene.home.cmtp(["login", &scene.node.url(""), "--yes", "--outside", &file]).succeeded();
    scene.home.cmtp(["call", &scene.node.url("0xS:shop")]).succeeded();
    assert_eq!(scene.upstream.take_one().header("cmtp-user"), "corp/ada");
}

#[test]
fn a_key_for_an_unknown_api_is_rejected() {
    let state = DoorState::new("shop");
    state.add_key("ada", &[]);
    let mut add = std::process::Command::new(cmtp_tests::binary("cmtpd"));
    add.args(["api-key", "add", "bob", "--for", "shpo", "--state"]).arg(state.file(""));
    assert!(add.output().unwrap().exited(1).err().contains("only for shop"));
    assert!(!state.file("shpo").exists());
}

#[test]
fn an_expired_certificate_is_reported() {
    let (scene, state) = (Scene::new(SHOP), DoorState::new("shop"));
    let mut parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
    parameters.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    let pem = |label, der: &[u8]| {
        format!(
            "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
            data_encoding::BASE64.encode(der)
        )
    };
    fs::write(
        state.file("cert.pem"),
        pem("CERTIFICATE", parameters.self_signed(&key).unwrap().der()),
    )
    .unwrap();
    fs::write(state.file("key.pem"), pem("PRIVATE KEY", &key.serialize_der())).unwrap();
    let address = format!("127.0.0.1:{}", cmtp_tests::reserve_port());
    let door = state.start(&scene.node, &["--http", &address]);
    until("the door warns", || door.log().contains("expired at 2020-01-01").then_some(()));
    let page = |path| Call::new(path).try_to(&address).unwrap().text();
    until("the health check says so", || page("GET /healthz").contains("expired at").then_some(()));
    let metrics = page("GET /metrics");
    assert!(
        metrics.contains("certificate_current 0\n")
            && metrics.contains("door_ready 0")
            && metrics.contains("timestamp_seconds 1577836800"),
        "{metrics}"
    );
}

#[test]
fn the_door_and_the_node_name_users_alike() {
    // [DOR-19]
    let shared = Shared::process(STAFF, &[]);
    let table = fs::read_to_string(shared.state.file("door.toml")).unwrap();
    let config = shared.scene.node.data().join("cmtpd.toml");
    let own = fs::read_to_string(&config).unwrap() + &table + "user = \"login\"\n";
    fs::write(&config, own).unwrap();
    shared.scene.node.signal("HUP");
    let call = call_with(json!({ "login": "lovelace" }));
    configure(&shared, "", &call, 403);
    assert!(shared.rejects(&call, 403).contains("must set user = "));
    configure(&shared, "user = \"login\"", &call, 200);
    assert_eq!(shared.passes(&call).header("cmtp-user"), "corp/lovelace");

    let check = |claims: serde_json::Value| {
        let mut all = super::claims("ada", &[]);
        all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        let file = shared.state.file("token");
        fs::write(&file, sign(1, &all)).unwrap();
        let mut check = std::process::Command::new(cmtp_tests::binary("cmtpd"));
        check.args(["issuer", "check", "corp", "--config"]).arg(&config);
        check.arg("--token").arg(file).output().unwrap()
    };
    assert!(check(json!({})).exited(1).err().contains("login is missing"));
    assert!(check(json!({ "login": "l" })).succeeded().out().contains("user corp/l"));
    assert!(check(json!({ "login": "l", "azp": "web" })).exited(1).err().contains("door accepts"));
}

#[test]
fn a_doors_name_for_a_provider_lifts_no_removal() {
    // [ISS-33] Only the door has this provider.
    let shared = Shared::process("permit (principal, action, resource);", &[]);
    let file = shared.state.file("door.toml");
    let table = fs::read_to_string(&file).unwrap();
    let renamed = table.replace("\"corp\"", "\"acme\"");
    let call = call_with(json!({}));
    shared.passes(&call);
    shared.scene.node.cmtpd(&["member", "remove", "corp/ada"]).succeeded();
    fs::write(&file, &renamed).unwrap();
    let cure = "removals-cover = \"acme/sub\"";
    until("the door rejects the table", || shared.door.log().contains(cure).then_some(()));
    shared.rejects(&call, 403);
    configure(&shared, cure, &call, 200);

    // [DOR-19] The node has it under another name.
    let config = shared.scene.node.data().join("cmtpd.toml");
    let own = fs::read_to_string(&config).unwrap() + &table + "removals-cover = \"corp/sub\"\n";
    fs::write(&config, own).unwrap();
    shared.scene.node.cmtpd(&["reload"]).succeeded();
    assert!(shared.rejects(&call, 403).contains("must set name = "));
}
