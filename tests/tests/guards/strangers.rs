//! Strangers can create keys for free, so they must not exhaust resources that later callers need.

use std::fs::File;
use std::io::Write;
use std::net::IpAddr;
use std::path::Path;

use cmtp_codec::session::{Answer as Wanted, Message, Random};
use cmtp_codec::{Field, Layer, RecoveryCommitment, Revocation, SigningKey};
use cmtp_spec::{FieldIndex, JournalMode, Status, binding, limits};
use cmtp_tests::load::entries;
use cmtp_tests::session::{Persona, Said};
use cmtp_tests::wire::{Answer, Forge, Wire, now, salt, signed};
use cmtp_tests::{Home, Node, OutputExt, Volume, assert_has};
use tokio::net::TcpListener;

fn key(seed: u8) -> SigningKey {
    SigningKey::from_seed(&[seed; 32]).unwrap()
}

/// Connects from a loopback address. Each `network` has its own prefix.
async fn from(node: &Node, network: u8) -> Wire {
    Wire::connect_from(IpAddr::from([127, network, 0, 1]), node).await
}

/// Writes to State with a token granted by the operator.
async fn write(node: &Node, wire: &Wire, key: &SigningKey, body: &str) -> Answer {
    write_to(node, wire, key, ("0xSW:0x001:color", body)).await
}

async fn write_to(
    node: &Node,
    wire: &Wire,
    key: &SigningKey,
    (target, body): (&str, &str),
) -> Answer {
    let token = Forge::new(node, key.public()).token();
    let origin = wire.origin(key, target).with_body(salt(), body.to_owned());
    wire.exchange(&[wire.auth(&token, key)], &signed(origin, key)).await.answer()
}

/// Starts a write to a service that never responds, and returns whether the node forwarded it. The
/// write stays in flight even if its caller stops waiting.
async fn begin(node: &Node, wire: &Wire, key: &SigningKey, silent: &TcpListener) -> bool {
    tokio::select! {
        refused = write_to(node, wire, key, ("0xSW:silent:order", "red")) => {
            assert_eq!(refused.status(), Status::UNAVAILABLE);
            false
        }
        taken = silent.accept() => {
            // Leave the connection open for as long as the node waits.
            std::mem::forget(taken.unwrap());
            true
        }
    }
}

/// Runs `cmtp`, and panics with its output if it fails.
fn good(home: &Home, arguments: &[&str]) -> String {
    let output = home.cmtp(arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    output.out().trim().to_owned()
}

/// A home with two personas, `main` and `other`, that each have a session at the node.
fn owner(node: &Node) -> Home {
    let home = Home::empty();
    let url = format!("cmtp://{}", node.address);
    good(&home, &["id", "new", "--no-passphrase"]);
    good(&home, &["id", "persona", "add", "other"]);
    good(&home, &["login", &url, "--yes"]);
    good(&home, &["login", &url, "--yes", "--as", "other"]);
    home
}

/// Erases a message, as the operator does.
fn erase(node: &Node, written: &Answer) {
    let seal = written.replay.message.seal.hash.to_string();
    node.cmtpd(&["erase", "--redact", &seal, "--yes"]).succeeded();
}

#[tokio::test]
async fn writes_of_a_few_strangers_do_not_block_writes_or_revocation() {
    // [IDM-4] [IDM-7]
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = format!("http://{}", silent.local_addr().unwrap());
    let route = format!("[[route]]\ntarget = \"0xSW:silent:*\"\nto = \"{to}\"\n");
    let node = Node::start(&format!("{route}[limits]\nwrites-max = 64\n"));
    let (home, url) = (owner(&node), format!("cmtp://{}", node.address));
    let wire = from(&node, 10).await;
    let written = write(&node, &wire, &key(1), "blue").await;
    // Four personas put as many writes in flight as they can.
    for seed in 2..6 {
        while begin(&node, &wire, &key(seed), &silent).await {}
    }
    assert_eq!(write(&node, &wire, &key(6), "red").await.status(), Status::UNAVAILABLE);
    let newcomer = write(&node, &from(&node, 11).await, &key(7), "green").await;
    assert_eq!(newcomer.status(), Status::OK);
    // Writes from many networks reach the global limit.
    let mut network = 12;
    while begin(&node, &from(&node, network).await, &key(network), &silent).await {
        network += 1;
    }
    // Idempotent operations still succeed.
    erase(&node, &written);
    let did = good(&home, &["id", "show"]);
    let hung_up = node.cmtpd(&["revoke", &did]);
    hung_up.succeeded();
    good(&home, &["login", &url, "--yes"]);
    good(&home, &["logout", &url]);
    good(&home, &["id", "revoke", "main", "--at", &url]);
    let refused = home.cmtp(["login", &url, "--yes"]);
    assert_eq!(refused.status.code(), Some(1), "the persona is revoked: {refused:?}");
}

#[tokio::test]
async fn a_full_disk_does_not_block_revocation_or_erasure() {
    // [JRN-4] [JRN-20]
    let volume = Volume::new(24);
    let mut node = Node::start_in(volume.path(), "[journal]\nsegment-bytes = 1048576\n", &[]);
    let (home, url) = (owner(&node), format!("cmtp://{}", node.address));
    let wire = from(&node, 10).await;
    let written = write(&node, &wire, &key(1), "a canary").await;
    let later = write(&node, &wire, &key(1), "another canary").await;
    let ballast = volume.path().join("ballast");
    fill(&ballast);
    let large = "x".repeat(20_000);
    while write(&node, &wire, &key(2), &large).await.status() == Status::OK {}
    while write(&node, &wire, &key(2), "x").await.status() == Status::OK {}
    assert_eq!(write(&node, &wire, &key(3), "x").await.status(), Status::STORAGE_FULL);

    good(&home, &["logout", &url]);
    good(&home, &["id", "revoke", "main", "--at", &url]);
    erase(&node, &written);
    // The reserved space was only for those operations.
    assert_eq!(write(&node, &wire, &key(3), "x").await.status(), Status::STORAGE_FULL);

    node.kill();
    node.restart();
    let wire = from(&node, 10).await;
    assert_eq!(write(&node, &wire, &key(3), "x").await.status(), Status::STORAGE_FULL);
    good(&home, &["id", "revoke", "other", "--at", &url]);
    erase(&node, &later);
    let revoked = |node: &Node| {
        let of_type = |entry: &&serde_json::Value| entry["type"] == "revoked";
        entries(node).iter().filter(of_type).count()
    };
    assert_eq!(revoked(&node), 3, "a logout and two statements");

    std::fs::remove_file(&ballast).unwrap();
    let resumed = write(&node, &wire, &key(3), &large).await;
    assert_eq!(resumed.status(), Status::OK);
    node.kill();
    node.restart();
    assert_eq!(revoked(&node), 3);
    for persona in ["main", "other"] {
        let refused = home.cmtp(["login", &url, "--yes", "--as", persona]);
        assert_eq!(refused.status.code(), Some(1), "{persona} is revoked: {refused:?}");
    }
}

/// Opens a session that commits to this recovery key, and returns the response to the consent.
async fn commit(persona: &Persona<'_>, recovery: &SigningKey) -> Answer {
    let recovery = Some(Random(RecoveryCommitment::to(&recovery.public()).0));
    let wanted = Wanted { recovery, ..Wanted::default() };
    let confirm = persona.confirmed_with(&wanted.to_bytes()).await;
    persona.send(&persona.consent(&confirm)).await.answer()
}

/// Sends a revocation statement signed by this recovery key.
async fn revoke(persona: &Persona<'_>, recovery: &SigningKey) -> Status {
    let statement = Revocation::sign(persona.key.public(), now(), recovery).unwrap();
    let said = Said::new(binding::SESSION_REVOKE, statement.to_json());
    persona.send(&said).await.answer().status()
}

#[tokio::test]
async fn sessions_of_strangers_do_not_lock_out_others() {
    // [SES-14]
    let node = Node::start("[limits]\ngrants-max = 32\npersonas-max = 4\n");
    // Personas that log in and out leave no state.
    let wire = from(&node, 10).await;
    for seed in 1..11 {
        let persona = Persona { wire: &wire, key: &key(seed) };
        let token = persona.session().await.token;
        assert_eq!(persona.hang_up(&token, None).await.answer().status(), Status::OK);
    }
    // Personas that stay leave capacity for others, however many there are.
    let mut seed = 11;
    loop {
        let persona = Persona { wire: &wire, key: &key(seed) };
        let confirm = persona.confirmed().await;
        match persona.send(&persona.consent(&confirm)).await.answer().status() {
            Status::OK => seed += 1,
            refused => break assert_eq!(refused, Status::UNAVAILABLE),
        }
    }
    assert!((21..=27).contains(&seed), "{seed}");
    let wire = from(&node, 11).await;
    let newcomer = Persona { wire: &wire, key: &key(99) };
    assert_eq!(commit(&newcomer, &key(98)).await.status(), Status::OK);
}

#[tokio::test]
async fn a_first_commitment_survives_erasure_and_restart() {
    // [SES-16] [SES-18]
    let mut node = Node::start("[journal]\nsegment-bytes = 65536\n");
    let (owner, lost, recovery, thief) = (key(1), key(2), key(3), key(4));
    let wire = from(&node, 10).await;
    let persona = Persona { wire: &wire, key: &owner };
    assert_eq!(commit(&persona, &recovery).await.status(), Status::OK);
    assert_eq!(commit(&persona, &thief).await.status(), Status::OK);
    assert_eq!(revoke(&persona, &thief).await, Status::TOKEN_INVALID);
    // The consent is erased, but its commitment is not.
    let erased = Persona { wire: &wire, key: &lost };
    erase(&node, &commit(&erased, &recovery).await);
    assert_eq!(commit(&erased, &thief).await.status(), Status::OK);
    assert_eq!(revoke(&erased, &thief).await, Status::TOKEN_INVALID);
    assert_eq!(revoke(&erased, &recovery).await, Status::OK);
    // Move the log and restart the node.
    for _ in 0..8 {
        write(&node, &wire, &owner, &"x".repeat(20_000)).await;
    }
    node.kill();
    node.restart();
    let wire = from(&node, 10).await;
    let persona = Persona { wire: &wire, key: &owner };
    assert_eq!(revoke(&persona, &thief).await, Status::TOKEN_INVALID);
    assert_eq!(revoke(&persona, &recovery).await, Status::OK);
    let hello = persona.send(&persona.hello()).await.answer();
    assert_eq!(hello.status(), Status::TOKEN_INVALID, "it is revoked");
}

#[tokio::test]
async fn journal_growth_from_a_stranger_is_bounded() {
    // [JRN-21]
    let node = Node::start("[limits]\naddress-journal-max = 200000\n");
    let (wire, stranger) = (from(&node, 10).await, key(1));
    let persona = Persona { wire: &wire, key: &stranger };
    let issued = persona.session().await;
    let echo = async || {
        let origin = wire.origin(&stranger, "0xS:echo").with_body(salt(), "x".repeat(20_000));
        wire.exchange(&[wire.auth(&issued.token, &stranger)], &origin).await.answer()
    };
    let mut echoed = 0;
    let refused = loop {
        let answer = echo().await;
        if answer.status() != Status::OK {
            break answer;
        }
        echoed += 1;
        assert!(echoed < 100, "there is no end to it");
    };
    assert_eq!(echoed, 5, "each has its body twice");
    assert_eq!(refused.status(), Status::TOO_MANY_REQUESTS);
    let layer = refused.last();
    assert!(layer.text(FieldIndex::DETAIL).unwrap().contains("address-journal-max under [limits]"));
    assert!(layer.number(FieldIndex::RETRY_AFTER).is_some());
    // The rejections are not journalled, regardless of what the request specifies.
    let journalled = || entries(&node).iter().filter(|entry| entry["opcode"] == "0xS").count();
    let before = journalled();
    for _ in 0..5 {
        assert_eq!(echo().await.status(), Status::TOO_MANY_REQUESTS);
    }
    assert_eq!(journalled(), before);
    // Other callers are unaffected, and so are renewal, logout and revocation.
    let elsewhere = write(&node, &from(&node, 11).await, &key(2), "blue").await;
    assert_eq!(elsewhere.status(), Status::CREATED);
    let renewed = persona.send(&persona.renew(issued.grant)).await.answer();
    assert_eq!(renewed.status(), Status::OK);
    assert_eq!(commit(&persona, &key(3)).await.status(), Status::OK);
    assert_eq!(persona.hang_up(&issued.token, None).await.answer().status(), Status::OK);
    assert_eq!(revoke(&persona, &key(3)).await, Status::OK);
}

#[tokio::test]
async fn guests_have_small_limits_that_stop_nobody_else() {
    // [JRN-27]
    let node = Node::start("");
    let (guest, named, banned) = (key(1), key(2), key(3));
    let policy = |effect: &str, key: &SigningKey| {
        let did = key.public();
        format!(
            "{effect} (principal == Persona::\"{did}\", action, resource in Fqmn::\"0xS:0x001\");"
        )
    };
    let policies = policy("permit", &named) + &policy("forbid", &banned);
    std::fs::write(node.data().join("policies/named.cedar"), policies).unwrap();
    node.reload();
    let call = async |wire: &Wire, key: &SigningKey, token: &str, target: &str, bytes: usize| {
        let mut origin = wire.origin(key, target);
        if bytes > 0 {
            origin = origin.with_body(salt(), vec![7; bytes]);
        }
        wire.exchange(&[wire.auth(token, key)], &signed(origin, key)).await.answer().status()
    };
    let max = limits::GUEST_BODY_MAX as usize;
    let (wire, elsewhere) = (from(&node, 10).await, from(&node, 11).await);
    let persona = Persona { wire: &wire, key: &guest };
    let issued = persona.session().await;
    let token = issued.token.as_str();
    assert_eq!(call(&wire, &guest, token, "0xS:echo", max + 1).await, Status::BODY_TOO_LARGE);
    let mut echoed = 0;
    while call(&wire, &guest, token, "0xS:echo", max).await == Status::OK {
        echoed += 1;
        assert!(echoed * max as u64 <= limits::GUEST_JOURNAL_MAX, "there is no end to it");
    }
    assert!(echoed > 200, "{echoed}");

    // Each case logs in after the quota is used up.
    let over = Status::TOO_MANY_REQUESTS;
    for (wire, key, target, bytes, status) in [
        (&wire, &key(4), "0xS:echo", 0, over),
        (&wire, &key(4), "0xS:0x001:denied", 0, over),
        (&wire, &key(4), binding::SESSION_TARGETS, 0, over),
        (&wire, &banned, "0xS:echo", 0, over),
        (&wire, &named, "0xS:echo", max + 1, Status::OK),
        (&wire, &named, "0xS:0x002:denied", 0, Status::FORBIDDEN),
        (&wire, &named, binding::SESSION_TARGETS, 0, Status::OK),
        (&elsewhere, &key(5), "0xS:echo", 0, Status::OK),
        (&elsewhere, &key(5), binding::SESSION_TARGETS, 0, Status::OK),
    ] {
        let token = Persona { wire, key }.session().await.token;
        assert_eq!(call(wire, key, &token, target, bytes).await, status, "{target}");
    }
    let granted = Forge::new(&node, guest.public()).token();
    assert_eq!(call(&wire, &guest, &granted, "0xS:echo", max + 1).await, Status::OK);
    assert_eq!(persona.send(&persona.renew(issued.grant)).await.answer().status(), Status::OK);
    // A failed revocation is journalled too, so a guest cannot repeat it without end.
    let foreign = format!("[\"{}\"]", named.public());
    let mut rejected = 0;
    while persona.hang_up(token, Some(&foreign)).await.answer().status() == Status::FORBIDDEN {
        rejected += 1;
        assert!(rejected < 2 * limits::GRANT_BURST, "there is no end to it");
    }
    assert!(rejected >= limits::GRANT_BURST, "{rejected}");
}

#[tokio::test]
async fn padded_messages_of_a_login_count_against_the_quota_of_guests() {
    // [JRN-27]
    let node = Node::start("");
    let (guest, named, recovery) = (key(1), key(2), key(3));
    node.cmtpd(&["member", "add", "ada", &named.public().to_string(), "--group", "staff"])
        .succeeded();
    let padded = |persona: &Persona<'_>, said: &Said| {
        let pad = |origin: Layer, name| {
            origin.with_private(salt(), Field::new(name, vec![b'x'; 16_000]).unwrap())
        };
        signed(["x-a", "x-b", "x-c"].into_iter().fold(persona.origin(said), pad), persona.key)
    };
    let log_in = async |persona: &Persona<'_>| {
        let consent = padded(persona, &persona.consent(&persona.confirmed().await));
        persona.wire.exchange(&[], &consent).await.answer().status()
    };
    // Others use up the shared quota, so that only the share of an address is left.
    let elsewhere = from(&node, 11).await;
    let token = Persona { wire: &elsewhere, key: &guest }.session().await.token;
    let echo = || elsewhere.origin(&guest, "0xS:echo").with_body(salt(), vec![7; 65_536]);
    let auth = || elsewhere.auth(&token, &guest);
    while elsewhere.exchange(&[auth()], &echo()).await.answer().status() == Status::OK {}

    let wire = from(&node, 10).await;
    let persona = Persona { wire: &wire, key: &guest };
    let mut logins = 0;
    while log_in(&persona).await == Status::OK {
        logins += 1;
        assert!(logins * 48_000 < limits::GUEST_ADDRESS_MAX + 48_000, "there is no end to it");
    }
    assert!(logins > 15, "{logins}");
    assert_eq!(log_in(&Persona { wire: &wire, key: &named }).await, Status::OK);

    // Each message passes only in its usual size.
    let over = Status::TOO_MANY_REQUESTS;
    let owner = Persona { wire: &wire, key: &key(4) };
    let issued = cmtp_tests::session::issued(&commit(&owner, &recovery).await);
    let statement = Revocation::sign(owner.key.public(), now(), &recovery).unwrap();
    let statement = Said::new(binding::SESSION_REVOKE, statement.to_json());
    let hang_up = padded(&owner, &Said::new(binding::SESSION_HANGUP, ""));
    let auth = wire.auth(&issued.token, owner.key);
    assert_eq!(wire.exchange(&[auth], &hang_up).await.answer().status(), over);
    for said in [&owner.renew(issued.grant), &statement] {
        assert_eq!(wire.exchange(&[], &padded(&owner, said)).await.answer().status(), over);
        assert_eq!(owner.send(said).await.answer().status(), Status::OK);
    }
    assert_eq!(owner.send(&statement).await.answer().status(), over, "it is already revoked");
}

#[test]
fn a_guest_on_another_machine_does_not_learn_which_targets_exist() {
    // [POL-1]
    let node = Node::start("[names]\n\"known.mcom\" = \"0xS:0x001:a\"");
    let home = Home::new();
    for (is_remote, target, status) in [
        (false, "0xR:known.mcom", "403"),
        (false, "0xR:unknown.mcom", "404"),
        (true, "0xR:known.mcom", "403"),
        (true, "0xR:unknown.mcom", "403"),
    ] {
        let mut call = home.command();
        call.args(["call", &node.url(target), "--login"]);
        if is_remote {
            // The client then binds its mark where the node does not look.
            call.env("CMTP_TEST_PORTABLE", "1");
        }
        assert_has(&call.output().unwrap().err(), &[status]);
    }
}

#[tokio::test]
async fn a_guest_gets_checkpoints_and_proofs_after_a_stranger_has_used_up_the_quota() {
    // [JRN-27]
    let node = Node::start("[log]\ninterval-ms = 50");
    let home = Home::new();
    let (proof, checkpoint) = (home.file("call.cmtp"), home.file("checkpoint.cmtp"));
    let (proof, checkpoint) = (proof.to_str().unwrap(), checkpoint.to_str().unwrap());
    home.cmtp(["call", &node.url("0xS:echo"), "--login", "--save", proof]).succeeded();

    // A neighbor also uses up the share of the guest's network.
    let wire = Wire::connect_from(IpAddr::from([127, 0, 0, 2]), &node).await;
    let stranger = key(1);
    let token = Persona { wire: &wire, key: &stranger }.session().await.token;
    let send = async |origin: Layer| {
        let auth = wire.auth(token.as_str(), &stranger);
        wire.exchange(&[auth], &signed(origin, &stranger)).await.answer()
    };
    let origin = |target: &str| wire.origin(&stranger, target);
    let max = limits::GUEST_BODY_MAX;
    let echo = || origin("0xS:echo").with_body(salt(), vec![7; max as usize]);
    let mut echoed = 0;
    while send(echo()).await.status() == Status::OK {
        echoed += max;
        assert!(echoed <= limits::GUEST_JOURNAL_MAX, "there is no end to it");
    }
    assert_has(&home.cmtp(["call", &node.url("0xS:echo")]).err(), &["daily journal quota"]);

    // The first command is a mirror's poll.
    let url = node.url("0xI:log:checkpoint:[]");
    home.cmtp(["call", &url, "--login", "--save", checkpoint]).succeeded();
    home.cmtp(["prove", proof, node.url("").trim_end_matches('/')]).succeeded();

    // None of these requests can fill the disk.
    let durable = Field::octet(FieldIndex::JOURNAL, JournalMode::WAL.0);
    for (origin, status) in [
        (origin(binding::LOG_CHECKPOINT), Status::OK),
        (origin(binding::LOG_PROOF), Status::BAD_REQUEST),
        (origin(binding::LOG_CHECKPOINT).with_public(durable), Status::TOO_MANY_REQUESTS),
        (origin(binding::LOG_PROOF).with_body(salt(), vec![7; 9]), Status::TOO_MANY_REQUESTS),
    ] {
        let answer = send(origin).await;
        let mode = answer.replay.message.seal.receipt.as_ref().map(|it| it.statement.mode);
        assert_eq!((answer.status(), mode), (status, Some(JournalMode::NONE)));
    }
}

/// Fills all remaining disk space.
fn fill(path: &Path) {
    let mut file = File::create(path).unwrap();
    for size in [1 << 20, 1 << 12] {
        let block = vec![1; size];
        while file.write_all(&block).and_then(|()| file.sync_data()).is_ok() {}
    }
}
