//! The session lifecycle, from the command line and from the library.

mod external_key;

use std::cell::Cell;
use std::fs;
use std::process::Output;
use std::sync::Arc;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use cmtp_client::session::{Login, Sessions};
use cmtp_client::{Client, ClientConfig, Connection, Identity, Request, Trust, outside_nonce};
use cmtp_codec::{Fqmn, PublicKey, SigningKey};
use cmtp_spec::Status;
use cmtp_tests::cluster::write_policies;
use cmtp_tests::load::entries;
use cmtp_tests::wire::now;
use cmtp_tests::{Home, Node, OutputExt, until};
use data_encoding::BASE64URL_NOPAD;
use futures::future::join_all;
use serde_json::{Value, json};

fn out(output: &Output) -> String {
    output.out().trim().to_owned()
}

/// Runs `cmtp` and returns its exit code and output.
fn run(home: &Home, arguments: &[&str]) -> (i32, String) {
    let output = home.cmtp(arguments);
    let said = output.err();
    (output.status.code().unwrap(), out(&output) + &said)
}

fn good(home: &Home, arguments: &[&str]) -> String {
    let (code, said) = run(home, arguments);
    assert_eq!(code, 0, "{arguments:?}: {said}");
    said
}

async fn connect(node: &Node, config: ClientConfig) -> (Client, Connection) {
    let client = Client::new(config).unwrap();
    let trust = Trust::Pinned(node.did.parse().unwrap());
    let connection = client.connect(node.address.parse().unwrap(), "localhost", trust).await;
    (client, connection.unwrap())
}

fn persona(seed: u8) -> Arc<Identity> {
    Arc::new(Identity::from_seed(&[seed; 32]).unwrap())
}

fn call(target: &str) -> Request {
    Request::new(Fqmn::parse(target).unwrap()).body("hi")
}

#[test]
fn first_response_takes_three_commands() {
    // [SES-5] [SES-15] [SES-19]
    let (node, home) = (Node::start(""), Home::empty());
    let (url, echo) = (format!("cmtp://{}", node.address), node.url("0xS:echo"));
    good(&home, &["id", "new", "--no-passphrase"]);
    // There is no user to confirm.
    let (code, said) = run(&home, &["login", &url]);
    assert!(code == 2 && said.contains("--yes"), "{said}");
    assert_eq!(run(&home, &["call", &echo]).0, 1);
    let said = good(&home, &["login", &url, "--yes"]);
    assert!(said.contains(&format!("a session at {}", node.did)), "{said}");
    assert_eq!(out(&home.cmtp(["call", &echo, "--data", "hi"])), "hi");
    // A request that no policy permits is denied, even if the scope covers it.
    let (code, said) = run(&home, &["call", &node.url("0xSW:a:b"), "--data", "x"]);
    assert!(code == 1 && said.contains("403 forbidden: no policy of this node permits"), "{said}");

    // A new login replaces the previous session, so only one remains.
    good(&home, &["login", &url, "--yes"]);
    let there = good(&home, &["sessions", &url, "--json"]);
    assert_eq!(there.lines().count(), 1, "{there}");

    let here = good(&home, &["sessions", "--json"]);
    let here: Value = serde_json::from_str(&here).unwrap();
    let there = good(&home, &["sessions", &url, "--json"]);
    let there: Value = serde_json::from_str(&there).unwrap();
    assert_eq!((&here["grant"], &here["ends"]), (&there["grant"], &there["ends"]));
    let token = fs::read_dir(home.file("sessions")).unwrap().next().unwrap().unwrap().path();
    let token: Value = serde_json::from_str(&fs::read_to_string(token).unwrap()).unwrap();
    let token = token["token"].as_str().unwrap();
    good(&home, &["call", &echo, "--token", token]);
    good(&home, &["logout", &url]);
    let (code, said) = run(&home, &["call", &echo, "--token", token]);
    assert!(code == 1 && said.contains("401 token-invalid"), "{said}");
    assert_eq!(good(&home, &["sessions"]), "");
    // Automatic login requires `--login`.
    assert_eq!(run(&home, &["call", &echo]).0, 1);
    assert_eq!(out(&home.cmtp(["call", &echo, "--data", "again", "--login"])), "again");
}

#[test]
fn reopened_session_is_no_wider_and_logout_opens_none() {
    // [SES-19] [SES-8] [SES-18]
    let node = Node::start("[session]\nrequire-recovery = true\n");
    let home = Home::empty();
    let (url, echo) = (format!("cmtp://{}", node.address), node.url("0xS:echo"));
    good(&home, &["id", "new", "--no-passphrase"]);
    let did = good(&home, &["id", "show"]);
    good(&home, &["login", &url, "--yes", "--always", "--read", "0xS:echo"]);
    assert!(node.cmtpd(&["revoke", &did]).status.success());
    // The new session includes the recovery key, which this node requires.
    good(&home, &["call", &echo]);
    let listed: Value = serde_json::from_str(&good(&home, &["sessions", &url, "--json"])).unwrap();
    assert_eq!(listed["scope"], json!({ "read": ["0xS:echo"], "write": [] }));
    assert!(node.cmtpd(&["revoke", &did]).status.success());
    let grants = || entries(&node).iter().filter(|entry| entry["opcode"] == "0xIW").count();
    let before = grants();
    assert!(before >= 3, "the node's own, and two of the persona's");
    assert_eq!(run(&home, &["logout", &url]).0, 1);
    assert_eq!(grants(), before, "no consent was given for a logout");
    assert_eq!(good(&home, &["sessions"]), "");
}

#[test]
fn operator_and_recovery_key_revoke_sessions() {
    // [SES-16] [SES-18]
    let (node, home) = (Node::start(""), Home::empty());
    let (url, echo) = (format!("cmtp://{}", node.address), node.url("0xS:echo"));
    good(&home, &["id", "new", "--no-passphrase"]);
    let did = good(&home, &["id", "show"]);
    good(&home, &["login", &url, "--yes", "--always"]);
    let hung_up = node.cmtpd(&["revoke", &did]);
    hung_up.succeeded();
    // A new session is opened, as the user allowed.
    good(&home, &["call", &echo]);
    let grant: Value = serde_json::from_str(&good(&home, &["sessions", "--json"])).unwrap();
    let hung_up = node.cmtpd(&["revoke", grant["grant"].as_str().unwrap()]);
    hung_up.succeeded();
    good(&home, &["call", &echo]);
    let unknown = node.cmtpd(&["revoke", "not a name"]);
    unknown.exited(2);

    let file = home.file("main.revocation");
    let file = file.to_str().unwrap();
    good(&home, &["id", "revoke", "main", "--file", file, "--at", &url]);
    let (code, said) = run(&home, &["call", &echo]);
    assert!(code == 1 && said.contains("401"), "{said}");
    let (code, said) = run(&home, &["login", &url, "--yes"]);
    assert!(code == 1 && said.contains("401"), "{said}");
    // Repeating it changes nothing. It is rejected for an identity that committed to no recovery
    // key.
    good(&home, &["id", "revoke", "main", "--at", &url]);
    good(&home, &["id", "persona", "add", "other"]);
    assert_eq!(run(&home, &["id", "revoke", "other", "--at", &url]).0, 1);
    let mut node = node;
    node.kill();
    node.restart();
    assert_eq!(run(&home, &["login", &url, "--yes"]).0, 1);
    good(&home, &["login", &url, "--yes", "--as", "other"]);
    let revoked = entries(&node).iter().filter(|entry| entry["type"] == "revoked").count();
    assert_eq!(revoked, 3, "two hangups, one statement");
}

#[tokio::test]
async fn library_opens_a_session_if_allowed() {
    // [SES-19] [SES-12]
    let node = Node::start("[session]\ntoken-seconds = 20\n");
    let sessions = Arc::new(Sessions::default());
    let config = ClientConfig { sessions: Arc::clone(&sessions), ..ClientConfig::new(persona(1)) };
    let (_client, earlier) = connect(&node, config).await;
    let refused = earlier.call(call("0xS:echo")).await.unwrap();
    assert_eq!(refused.status(), Status::IDENTITY_REQUIRED);

    let login = Some(Login::default());
    let config =
        ClientConfig { sessions: Arc::clone(&sessions), login, ..ClientConfig::new(persona(1)) };
    let (client, connection) = connect(&node, config).await;
    // Sixteen concurrent calls share one session.
    let calls = (0..16).map(|_| connection.call(call("0xS:echo")));
    for answer in join_all(calls).await {
        assert_eq!(answer.unwrap().status(), Status::OK);
    }
    // So does a connection that is older than the session.
    assert_eq!(earlier.call(call("0xS:echo")).await.unwrap().status(), Status::OK);
    let did: PublicKey = node.did.parse().unwrap();
    let first = sessions.find(&did).unwrap().unwrap();
    let listed = connection.sessions().await.unwrap();
    let listed: Value = serde_json::from_slice(&listed.body().unwrap()).unwrap();
    assert_eq!(listed["grants"].as_array().unwrap().len(), 1);
    // A stream also starts on a connection that has not yet seen the token.
    drop((client, connection, earlier));
    let config = ClientConfig { login: Some(Login::default()), ..ClientConfig::new(persona(2)) };
    let (_client, connection) = connect(&node, config).await;
    let request = Request::new(Fqmn::parse("0xS:time:ticks:[1]").unwrap());
    let streaming = connection.open(request).await.unwrap();
    assert_eq!(streaming.finish().await.unwrap().status(), Status::OK);

    // After half of the token's lifetime, calls continue with a new token of the same grant.
    let config = ClientConfig { sessions: Arc::clone(&sessions), ..ClientConfig::new(persona(1)) };
    let (_client, connection) = connect(&node, config).await;
    let session = || sessions.find(&did).unwrap().unwrap();
    until("the token is renewed", async || {
        assert_eq!(connection.call(call("0xS:echo")).await.unwrap().status(), Status::OK);
        session().token != first.token
    })
    .await;
    assert_eq!(session().grant, first.grant);
}

#[tokio::test]
async fn a_write_whose_session_ends_in_the_queue_is_sent_again() {
    // [STT-3] [QUI-11] [IDM-5]
    const WRITERS: usize = 32;
    let mut node = Node::start("");
    node.kill();
    write_policies(&node, "permit (principal, action, resource);");
    node.restart();
    let config = ClientConfig { login: Some(Login::default()), ..ClientConfig::new(persona(1)) };
    let (_client, connection) = connect(&node, config).await;
    for (opcode, target) in [("0xSW", "0xSW:0x001:color"), ("0xEW", "0xEW:jobs")] {
        let written = Cell::new(0);
        let count = |is_wanted: fn(u64) -> bool| {
            let of_opcode = entries(&node).into_iter().filter(|it| it["opcode"] == opcode);
            of_opcode.filter(|it| is_wanted(it["status"].as_u64().unwrap())).count()
        };
        // A 401 at admission is not journalled, so each 401 in the journal is from the queue.
        until("a session ends while a write is queued", async || {
            let (before, has_ended) = (written.get(), Cell::new(false));
            let write = async |_| {
                while !has_ended.get() {
                    let answer = connection.call(call(target)).await.unwrap();
                    assert!(answer.is_success(), "{:?}", answer.detail());
                    written.set(written.get() + 1);
                }
            };
            let end_session = async {
                until("the writers are busy", async || written.get() > before + 2 * WRITERS).await;
                assert!(connection.hang_up(None).await.unwrap().is_success());
                has_ended.set(true);
            };
            tokio::join!(join_all((0..WRITERS).map(write)), end_session);
            count(|status| status == 401) > 0
        })
        .await;
        assert_eq!(count(|status| status < 400), written.get(), "{target}");
    }
}

#[tokio::test]
async fn identity_provider_token_assigns_groups_for_policies() {
    // [SES-13] [ISS-1] [POL-13]
    let folder = tempfile::tempdir().unwrap();
    let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
    let x = BASE64URL_NOPAD.encode(key.public_key().as_ref());
    let keys = json!({ "keys": [{ "kid": "k", "kty": "OKP", "crv": "Ed25519", "x": x }] });
    let jwks = folder.path().join("jwks.json");
    fs::write(&jwks, keys.to_string()).unwrap();
    let policies = folder.path().join("policies");
    fs::create_dir(&policies).unwrap();
    let rule = "@id(\"editors\") permit (principal in Group::\"corp/editors\", action, resource in Fqmn::\"0xS:0x001\");";
    fs::write(policies.join("editors.cedar"), rule).unwrap();
    let config = format!(
        "[policy]\nfolder = {policies:?}\n[[issuer]]\nname = \"corp\"\niss = \"https://login.example\"\naudience = \"node\"\n\
         algorithms = [\"EdDSA\"]\njwks = {jwks:?}\ngroups = \"roles\"\n"
    );
    let node = Node::start(&config);
    let token = |persona: &PublicKey| {
        let now = now() / 1_000_000;
        let claims = json!({
            "iss": "https://login.example", "aud": "node", "iat": now, "exp": now + 300,
            "nonce": outside_nonce(persona), "roles": ["editors"],
        });
        let part = |part: &Value| BASE64URL_NOPAD.encode(part.to_string().as_bytes());
        let signed = format!("{}.{}", part(&json!({ "alg": "EdDSA", "kid": "k" })), part(&claims));
        let signature = BASE64URL_NOPAD.encode(key.sign(signed.as_bytes()).as_ref());
        format!("{signed}.{signature}")
    };
    let write = || call("0xSW:0x001:color");
    // A caller without a provider token is in no group, and cannot use another caller's token.
    let (_client, connection) = connect(&node, ClientConfig::new(persona(1))).await;
    let offered = connection.begin_login(&Login::default()).await.unwrap();
    assert!(offered.offer().asked.contains(&("issuer:corp".to_owned(), false)));
    assert!(offered.offer().groups.is_empty());
    connection.show(&offered.consent().await.unwrap().token);
    let denied = connection.call(write()).await.unwrap();
    assert_eq!(denied.status(), Status::FORBIDDEN);
    let stolen = token(&SigningKey::from_seed(&[9; 32]).unwrap().public());
    let login = Login { outside: vec![stolen], ..Login::default() };
    assert!(connection.begin_login(&login).await.is_err());
    let login = Login { outside: vec![token(&persona(1).did())], ..Login::default() };
    let offered = connection.begin_login(&login).await.unwrap();
    assert_eq!(offered.offer().groups, ["corp/editors"]);
    let session = offered.consent().await.unwrap();
    connection.show(&session.token);
    assert_eq!(connection.call(write()).await.unwrap().status(), Status::CREATED);
    // The group belongs to the grant, so it survives token renewal and a restart.
    let renewed = connection.renew(&session).await.unwrap();
    let mut node = node;
    node.kill();
    node.restart();
    let (_client, connection) = connect(&node, ClientConfig::new(persona(1))).await;
    connection.show(&renewed.token);
    assert_eq!(connection.call(write()).await.unwrap().status(), Status::OK);

    node.kill();
    let verified = Home::empty().cmtp([
        "audit",
        "verify",
        node.data().to_str().unwrap(),
        "--pin",
        &node.did,
        "--policies",
        "journal",
        "--json",
    ]);
    let view = verified.json();
    assert_eq!(view["verdict"], "sound", "{view:#}");
    assert!(view["counts"]["decisions"].as_u64() >= Some(3), "{view:#}");
}
