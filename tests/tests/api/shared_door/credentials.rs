//! API keys, bearer tokens and anonymous callers.

use cmtp_tests::issuer::sign;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::stdout_of;

use super::super::client::Call;
use super::{STAFF, Shared, claims, token, with};

#[test]
fn an_api_key_names_its_user_and_goes_no_further() {
    // [DOR-7] [DOR-11]
    let shared = Shared::new("", &[]);
    let key = &shared.key;
    let own =
        [("x-api-key", &**key), ("authorization", "Basic c2VydmljZQ=="), ("cmtp-user", "x/y")];
    for call in [
        shared.call("POST /orders").header("door-user", "forged"),
        Call::new("GET /").header("proxy-authorization", &format!("bearer {key}")),
        Call::new("GET /").headers(&own),
    ] {
        let arrived = shared.passes(&call);
        assert_eq!(arrived.values("cmtp-user"), ["api_key/ada"]);
        assert!(!arrived.to_string().contains(key), "{arrived}");
        assert_eq!(arrived.values("door-user"), call.0.values("door-user"));
    }
    let basic = format!("Basic {}", data_encoding::BASE64.encode(format!("{key}:x").as_bytes()));
    for call in [
        Call::new(&format!("GET /?key={key}")),
        Call::new("GET /").header("authorization", &basic),
        shared.call("GET /").header("x-note", &format!("Token {key}")),
    ] {
        assert!(shared.rejects(&call, 401).contains("send the API key only as"));
    }
    assert!(!shared.scene.journal_has(key));
    shared.door.assert_log_lacks(key);
    assert!(
        !std::fs::read_to_string(shared.state.file("shop/api-keys.json")).unwrap().contains(key)
    );
}

#[test]
fn bad_credentials_get_401_before_the_body_and_never_reach_the_node() {
    // [DOR-10]
    let shared = Shared::new(STAFF, &[]);
    let changed = |claim: &str, value: serde_json::Value| {
        let mut claims = claims("ada", &["staff"]);
        claims[claim] = value;
        sign(1, &claims)
    };
    for (credential, cause) in [
        ("cmtp_0000".to_owned(), "does not know the API key"),
        ("opaque".to_owned(), "neither an API key nor a JWT"),
        (sign(2, &claims("ada", &["staff"])), "invalid token"),
        (changed("iss", "https://other.example".into()), "neither an API key nor a JWT"),
        (changed("aud", "other".into()), "aud is"),
        (changed("exp", 1.into()), "invalid token"),
        (changed("sub", "".into()), "sub is missing"),
    ] {
        // The body is announced, but never sent.
        let call = with(&credential, "POST /marked").header("content-length", "10");
        let text = shared.rejects(&call, 401);
        assert!(text.contains(cause), "{text}");
    }
    let response = Call::new("GET /marked").to(&shared.door);
    assert_eq!(response.status(), 401);
    assert!(response.values("www-authenticate")[1].starts_with("Bearer resource_metadata="));
    assert!(!shared.scene.journal_has("marked"));
    let good = token("ada lovelace", &["staff"]);
    shared.rejects(&with(&good, "GET /").header("authorization", "Bearer other"), 401);
    let arrived = shared.passes(&with(&good, "GET /marked"));
    assert_eq!(arrived.header("cmtp-user"), "corp/ada%20lovelace");
    assert_eq!(arrived.header("authorization"), format!("Bearer {good}"));
    assert!(shared.scene.journal_has("marked") && !shared.scene.journal_has(&good));
}

#[test]
fn anonymous_callers_need_the_flag_and_a_policy() {
    // [DOR-10]
    let policy =
        r#"permit (principal == Persona::"anonymous", action, resource in Fqmn::"0xS:shop:open");"#;
    let shared = Shared::new(policy, &["--anonymous"]);
    let arrived = shared.passes(&with("the service's own", "GET /open"));
    assert_eq!(arrived.header("cmtp-user"), "anonymous");
    assert_eq!(arrived.header("authorization"), "Bearer the service's own");
    // [HTP-24] Behind a separate door, the node cannot tell whose request would follow this body.
    let arrived = shared.passes(&Call::new("POST /open").body("{}"));
    assert_eq!(arrived.values("connection") == ["close"], !shared.door.is_in_node());
    shared.rejects(&Call::new("GET /closed"), 401);
    shared.rejects(&with("the service's own", "GET /closed"), 403);
    shared.rejects(&with("cmtp_0000", "GET /open"), 401);
    shared.rejects(&with(&sign(2, &claims("ada", &[])), "GET /open"), 401);
    let mut long = claims("ada", &[]);
    long["padding"] = "a".repeat(30_000).into();
    shared.rejects(&with(&sign(1, &long), "GET /open"), 401);
    let link = Call::new("GET /open").to(&shared.door).header("cmtp-proof").to_owned();
    assert_eq!(Call::new(&format!("GET {link}")).to(&shared.door).status(), 200);
}

#[test]
fn a_removed_key_or_a_lost_group_stops_the_next_call_and_ends_streams() {
    // [DOR-12]
    let shared = Shared::new(STAFF, &[]);
    shared.passes(&with(&token("ada", &["staff"]), "GET /"));
    shared.rejects(&with(&token("ada", &[]), "GET /"), 403);

    let other = shared.state.add_key("bob", &[]);
    let (mut removed, mut kept) = (shared.stream(&shared.key), shared.stream(&other));
    removed.pass("data: 1\n\n");
    stdout_of(&mut shared.state.cmtpd(&["api-key", "remove", "ada"]));
    shared.rejects(&shared.call("GET /"), 401);
    removed.client.assert_broken();
    removed.upstream.assert_closed();
    kept.pass("data: 2\n\n");
    // A new key of the same name does not revive the old one.
    let new = shared.state.add_key("ada", &["--same-user"]);
    shared.passes(&with(&new, "GET /"));
    shared.rejects(&shared.call("GET /"), 401);
}

#[test]
fn a_stream_ends_with_its_token() {
    // [DOR-12]
    let shared = Shared::new(STAFF, &[]);
    let mut claims = claims("ada", &["staff"]);
    // With the leeway of a minute, ten seconds remain.
    claims["exp"] = (claims["iat"].as_u64().unwrap() - 50).into();
    let token = sign(1, &claims);
    let stream = shared.stream(&token);
    stream.client.assert_broken();
    stream.upstream.assert_closed();
    shared.rejects(&with(&token, "GET /"), 401);
}

#[test]
fn an_idempotency_key_belongs_to_its_user_at_every_door() {
    // [DOR-7]
    let shared = Shared::new(STAFF, &[]);
    let state = DoorState::new("shop");
    let config = shared.state.file("door.toml");
    let second =
        state.start_process(&shared.scene.node, &["--plain", "--config", config.to_str().unwrap()]);
    let seen = |user, door| {
        let call = with(&token(user, &["staff"]), "POST /pay").header("idempotency-key", "1");
        shared.scene.passes(door, &call).header("idempotency-key").to_owned()
    };
    assert_eq!(seen("ada", &shared.door), seen("ada", &second));
    assert_ne!(seen("ada", &shared.door), seen("bob", &shared.door));
    // API keys belong to one door.
    shared.scene.rejects(&second, &shared.call("GET /"), 401);
}
