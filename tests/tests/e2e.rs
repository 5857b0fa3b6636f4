//! The CLI, and a Python client written from the specification alone, against a real node.

use std::fs;

use cmtp_codec::{Chain, Entry, Link, SigningKey, Unverified};
use cmtp_spec::Status;
use cmtp_tests::{Fixture, Home, OutputExt, python, root};

const CONFIG: &str = r#"
    [names]
    "helloworld.mcom" = "0xS:0x001:hello_world"
    [[route]]
    target = "0xS:0x001:hello_world"
    to = "local:hello"
"#;

/// Long enough not to occur in a hash or salt by chance.
const BODY: &str = "hi, auditor";

/// Starts a node with a user who may only read.
fn start() -> Fixture {
    Fixture::with_grant(CONFIG, &["--read", "0xS:**", "--read", "0xR:**"])
}

/// Returns a saved echo response.
fn saved(fixture: &Fixture) -> (String, Vec<u8>) {
    let path = fixture.home.file("saved.cmtp");
    let name = path.to_str().unwrap().to_owned();
    let output = fixture.call("0xS:echo", &["--data", BODY, "--save", &name]);
    output.succeeded();
    (name, fs::read(path).unwrap())
}

#[test]
fn calls_succeed_and_are_verified() {
    let fixture = start();
    let output = fixture.call("0xS:echo", &["--data", "hello"]);
    output.succeeded();
    assert_eq!(output.out(), "hello");
    // On loopback, the node is pinned on first use, with a notice on stderr.
    assert!(output.err().contains(&fixture.node.did), "{}", output.err());
    let output = fixture.call("helloworld.mcom", &["Dexter"]);
    output.succeeded();
    assert_eq!((output.out().as_str(), output.err().as_str()), ("Hello, Dexter!", ""));
    let output = fixture.call("0xS:time", &[]);
    assert!(output.out().ends_with('Z'), "{}", output.out());
    // The DID in the URL.
    let url = format!("cmtp://{}@{}/0xS:echo", fixture.node.did, fixture.node.address);
    let output = fixture.home.cmtp(["call", &url, "--token", &fixture.token, "--data", "x"]);
    output.succeeded();
    // The older spelling, and arguments in the URL.
    let output = fixture.call(r#"0Sx:0x001:hello_world:["Ada"]"#, &[]);
    assert_eq!(output.out(), "Hello, Ada!");
}

#[test]
fn json_has_the_shape_of_a_cmesh_message() {
    let fixture = start();
    let output = fixture.call("0xS:echo", &["--data", "hi", "-H", "accept: text/plain", "--json"]);
    let json = output.succeeded().json();
    assert_eq!(json["headers"]["version"], "CMTP/0");
    assert_eq!(json["headers"]["status"], 200);
    assert_eq!(json["headers"]["request"]["accept"], "text/plain");
    assert!(json["headers"]["response"].is_object());
    assert!(!json["headers"]["transferred"].is_null());
    assert_eq!(json["body"], "hi");
}

#[test]
fn errors_say_what_to_do() {
    let fixture = start();
    let url = fixture.node.url("0xS:echo");
    // [STA-2]
    for home in [&fixture.home, &Home::empty()] {
        let output = home.cmtp(["call", &url]);
        output.exited(1);
        assert!(output.err().contains("identity-required"), "{}", output.err());
        assert!(output.err().contains("cmtp id new"), "{}", output.err());
    }
    let output = fixture.call("0xS:nowhere", &[]);
    output.exited(1);
    assert!(output.err().contains("not-found"), "{}", output.err());
    let output = fixture.call("0xE:orders", &[]);
    output.exited(1);
    assert!(output.err().contains("forbidden"), "{}", output.err());
    // Another user's token.
    let other = Home::new();
    let output = other.cmtp(["call", &url, "--token", &fixture.token]);
    assert_ne!(output.status.code(), Some(0));
    assert!(output.err().contains(&fixture.home.did), "{}", output.err());
}

#[test]
fn trust_is_decided_before_anything_is_sent() {
    let fixture = start();
    let other = Home::new().did;
    let output = fixture.call("0xS:echo", &["--pin", &other]);
    output.exited(3);
    assert!(output.err().contains(&fixture.node.did), "{}", output.err());
    // A node that is pinned under another DID is rejected.
    fixture.call("0xS:echo", &[]).succeeded();
    let known = fixture.home.file("known_nodes");
    let text = fs::read_to_string(&known).unwrap();
    fs::write(&known, text.replace(&fixture.node.did, &other)).unwrap();
    let output = fixture.call("0xS:echo", &[]);
    output.exited(3);
    assert!(output.err().contains(&other), "{}", output.err());
    // Nothing listens on this port.
    let output =
        fixture.home.cmtp(["call", "cmtp://127.0.0.1:9/0xS:echo", "--token", &fixture.token]);
    output.exited(3);
}

#[test]
fn usage_errors_exit_with_2() {
    let home = Home::empty();
    for arguments in [&["call"][..], &["call", "http://x/y"], &["call", "cmtp://127.0.0.1/0xS:a b"]]
    {
        home.cmtp(arguments).exited(2);
    }
}

#[test]
fn a_saved_response_is_verified_offline() {
    let fixture = start();
    let (name, file) = saved(&fixture);
    let pin = ["--pin", &fixture.node.did];
    let verify =
        |home: &Home, arguments: &[&str]| home.cmtp(["verify", &name].iter().chain(arguments));
    verify(&fixture.home, &pin).succeeded();
    // The call pinned the node.
    verify(&fixture.home, &[]).succeeded();
    // No node is trusted.
    let output = verify(&Home::empty(), &[]);
    output.exited(5);
    // Another node's DID.
    verify(&fixture.home, &["--pin", &Home::new().did]).exited(4);
    // An unlogged rejection proves nothing, regardless of which node is trusted.
    let refused = fixture.home.file("refused.cmtp");
    let refused = refused.to_str().unwrap();
    let url = fixture.node.url("0xS:echo");
    fixture.home.cmtp(["call", &url, "--save", refused]).exited(1);
    fixture.home.cmtp(["verify", refused, "--pin", &fixture.node.did]).exited(5);

    // Change one byte of the response body.
    let place = file.windows(BODY.len()).rposition(|bytes| bytes == BODY.as_bytes()).unwrap();
    let mut changed = file.clone();
    changed[place] ^= 1;
    fs::write(&name, &changed).unwrap();
    let output = verify(&fixture.home, &pin);
    output.exited(4);
    assert!(output.err().contains("layer 2"), "{}", output.err());

    fs::write(&name, rehashed(&file)).unwrap();
    verify(&fixture.home, &pin).exited(4);
    verify(&Home::empty(), &[]).exited(5);
}

/// Changes the response and recomputes all hashes, which anyone can do with any key.
fn rehashed(file: &[u8]) -> Vec<u8> {
    let mut message = Unverified::from_stored(file.to_vec()).unwrap().into_untrusted();
    let forger = SigningKey::from_seed(&[66; 32]).unwrap();
    if let Some(Link::Layer(last)) = message.links.last_mut() {
        *last = last.clone().with_body(last.public_salt, "forged");
    }
    let mut chain = Chain::default();
    let heads = message.links.iter().map(|link| chain.push(link).unwrap()).collect();
    message.seal.heads = Some(heads);
    message.seal.key = forger.public();
    message.seal.hash = chain.seal(&forger.public());
    let receipt = message.seal.receipt.as_mut().unwrap();
    let entry: Entry = receipt.entry(Status::OK, chain.length(), message.seal.hash);
    receipt.statement.root = entry.leaf();
    receipt.signature = receipt.statement.sign(&forger);
    // Nothing ties it to the real node. Omit the key list, which would expose the forgery.
    message.seal.keys = None;
    message.to_stored().to_vec()
}

#[test]
fn every_changed_byte_of_a_saved_response_is_detected() {
    let fixture = start();
    let (_, file) = saved(&fixture);
    let pin = fixture.node.did.parse().unwrap();
    let verify = |file: Vec<u8>| {
        let message = Unverified::from_stored(file).map_err(|error| format!("{error}"))?;
        message.verify(Some(&pin)).map_err(|error| format!("{error}"))
    };
    assert!(verify(file.clone()).is_ok());
    for place in 0..file.len() {
        let mut changed = file.clone();
        changed[place] ^= 1 << (place % 8);
        let error = verify(changed).expect_err("a change goes unnoticed");
        let named = ["layer ", "seal", "header"].iter().any(|part| error.contains(part));
        assert!(named, "byte {place}: {error}");
    }
}

#[test]
fn inspect_shows_the_contents_and_locates_damage() {
    let fixture = start();
    let (name, file) = saved(&fixture);
    let output = fixture.home.cmtp(["inspect", &name]);
    output.succeeded();
    for shown in ["origin", "admit", "serve", "signed by caller", "vouched by node", "authentic"] {
        assert!(output.out().contains(shown), "{shown}: {}", output.out());
    }
    let hex: String = file.iter().map(|byte| format!("{byte:02x}")).collect();
    fixture.home.cmtp(["inspect", &hex]).succeeded();
    fs::write(&name, &file[..file.len() / 2]).unwrap();
    let output = fixture.home.cmtp(["inspect", &name]);
    let said = output.exited(4).out() + &output.err();
    assert!(said.contains("origin") && said.contains("byte "), "{said}");
}

#[test]
fn a_peer_written_from_the_specification_alone() {
    let fixture = start();
    let (host, port) = fixture.node.address.split_once(':').unwrap();
    let seed = "2a".repeat(32);
    let did = SigningKey::from_seed(&[42; 32]).unwrap().public().to_string();
    let token = fixture.node.grant(&did, &["--read", "0xS:**"]);
    let saved = fixture.home.file("peer.cmtp");
    let saved = saved.to_str().unwrap();
    let call = |arguments: &[&str]| {
        let fixed = ["call", host, port, "--pin", &fixture.node.did, "--seed", &seed];
        let script = root().join("tests/peer/client.py");
        python().arg(script).args(fixed).args(arguments).output().unwrap()
    };
    let output = call(&["--token", &token, "0xS:echo", "--data", "ahoy", "--save", saved]);
    output.succeeded();
    assert_eq!(output.out().trim_end(), "ahoy");
    assert!(output.err().contains("authentic"), "{}", output.err());
    // Our own tools verify the file that the peer saved.
    fixture.home.cmtp(["verify", saved, "--pin", &fixture.node.did]).succeeded();
    // Each file is verified, and the worst result counts.
    let mut bytes = std::fs::read(saved).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let changed = format!("{saved}.changed");
    std::fs::write(&changed, bytes).unwrap();
    let output = fixture.home.cmtp(["verify", &changed, saved, "--pin", &fixture.node.did]);
    output.exited(4);
    assert!(output.out().contains(&format!("{saved}:\nauthentic")), "{}", output.out());
    assert!(output.err().contains(&changed), "{}", output.err());
    // [QUI-10] A second request on the same connection names the token by its digest.
    call(&["--token", &token, "0xS:time", "--twice"]).succeeded();
    let large = "x".repeat(100_000);
    call(&["--token", &token, "0xS:echo", "--data", &large]).succeeded();
    call(&["0xS:echo"]).exited(1);
}
