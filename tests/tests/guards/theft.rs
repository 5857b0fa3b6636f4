//! A stolen copy of the node's files is useless after the operator replaces the keys.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use cmtp_codec::session::{Granted, Message as _, ScopeTexts, Transcript};
use cmtp_codec::{
    Body, Chain, Digest, Link, Message, PublicKey, Signature, SigningKey, Unverified,
};
use cmtp_spec::Status;
use cmtp_tests::session::{Heard, Persona};
use cmtp_tests::wire::{Wire, now, online_seed};
use cmtp_tests::{Home, Node, OutputExt, binary, copy, until, witness};

fn rotate(node: &Node) {
    node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
}

/// Derives a key for `purpose` from the node's secret, as the node does.
fn derived(secret: &[u8; 32], purpose: &str) -> [u8; 32] {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let made = hmac::sign(&key, format!("cmtpd/0 {purpose}").as_bytes());
    made.as_ref().try_into().unwrap()
}

/// Forges a confirm for the attacker's own connection, using the stolen secret.
fn forged(persona: &Persona<'_>, secret: &[u8; 32], granted: &Granted) -> Heard {
    let key = UnboundKey::new(&AES_256_GCM, &derived(secret, "session cookies")).unwrap();
    let (hash, made) = (Digest([9; 32]), now().to_be_bytes());
    let rest = granted.to_bytes();
    let mut text = [&[4][..], &made, &persona.key.public().0, &hash.0, &rest].concat();
    let aad = Aad::from(persona.exporter());
    let nonce = Nonce::assume_unique_for_key([1; 12]);
    LessSafeKey::new(key).seal_in_place_append_tag(nonce, aad, &mut text).unwrap();
    let transcript = Transcript::resumed(4, hash);
    let cookie = [&[1; 12][..], &text].concat();
    Heard {
        transcript,
        before: transcript,
        body: Vec::new(),
        signature: Signature([0; 64]),
        cookie,
    }
}

#[tokio::test]
async fn stolen_files_do_not_allow_forging_a_grant() {
    // [SES-10] [NKY-13]
    let node = Node::start("");
    let secret = online_seed(&node, "secret");
    let (wire, thief) = (Wire::connect(&node).await, SigningKey::from_seed(&[66; 32]).unwrap());
    let persona = Persona { wire: &wire, key: &thief };
    let begun = now() / 1_000_000;
    let everything = vec!["0xI:**".to_owned(), "0xS:**".to_owned()];
    let granted = Granted {
        persona: thief.public(),
        scope: ScopeTexts { read: everything.clone(), write: everything },
        groups: vec!["corp/admins".to_owned()],
        attributes: Default::default(),
        recovery: None,
        begun,
        ends: begun + 3600,
        token_seconds: 900,
    };
    let consent = persona.consent(&forged(&persona, &secret, &granted));
    assert_eq!(persona.send(&consent).await.answer().status(), Status::TOKEN_INVALID);
    // Control: a real confirm is accepted.
    let confirm = persona.confirmed().await;
    assert_eq!(persona.send(&persona.consent(&confirm)).await.answer().status(), Status::OK);
}

#[tokio::test]
async fn the_nodes_own_persona_is_replaced_with_its_secret() {
    // [NKY-13]
    let node = Node::start("");
    let secret = online_seed(&node, "secret");
    let own = SigningKey::from_seed(&derived(&secret, "own persona")).unwrap();
    let hello = async || {
        // An older connection would verify against the older keys.
        let wire = Wire::connect(&node).await;
        let persona = Persona { wire: &wire, key: &own };
        persona.send(&persona.hello()).await.answer().status()
    };
    assert_eq!(hello().await, Status::OK);
    rotate(&node);
    assert_ne!(online_seed(&node, "secret"), secret);
    until("it is rejected", async || hello().await == Status::TOKEN_INVALID).await;
    // Keys derived from the old secret still identify erased data after the rotation.
    let text = fs::read_to_string(node.data().join("online.keys")).unwrap();
    assert!(text.contains("erased State") && text.contains("erased writes"), "{text}");
}

#[tokio::test]
async fn a_scope_that_is_no_longer_offered_is_not_granted() {
    // [SES-8]
    let node = Node::start("");
    let (wire, key) = (Wire::connect(&node).await, SigningKey::from_seed(&[5; 32]).unwrap());
    let persona = Persona { wire: &wire, key: &key };
    let confirm = persona.confirmed().await;
    let narrow = "[session]\nread = [\"0xS:echo\"]\nwrite = []\n";
    fs::write(node.data().join("cmtpd.toml"), narrow).unwrap();
    node.signal("HUP");
    let is_narrow = |heard: &Heard| !String::from_utf8_lossy(&heard.body).contains("0xI:**");
    until("the scope is narrowed", async || is_narrow(&persona.confirmed().await)).await;
    let consent = persona.consent(&confirm);
    assert_eq!(persona.send(&consent).await.answer().status(), Status::TOKEN_INVALID);
}

/// Returns a saved exchange with altered content, sealed by a stolen key and dated `time`.
fn rewritten(file: &Path, key: &SigningKey, time: u64) -> Vec<u8> {
    let message = Unverified::from_stored(fs::read(file).unwrap()).unwrap().into_untrusted();
    let Message { mut links, mut seal, .. } = message;
    if let Some(Link::Layer(layer)) = links.last_mut() {
        (layer.actor, layer.time) = (key.public(), time);
        let Body::Present { data, .. } = &mut layer.body else { panic!("an answer with a body") };
        *data = "never said".into();
    }
    let mut chain = Chain::default();
    for link in &links {
        chain.push(link).unwrap();
    }
    (seal.key, seal.hash) = (key.public(), chain.seal(&key.public()));
    let mut receipt = seal.receipt.take().unwrap();
    receipt.statement.first_index = receipt.index();
    (receipt.statement.count, receipt.offset, receipt.path) = (1, 0, Vec::new());
    receipt.statement.time = time;
    receipt.statement.root = receipt.entry(Status::OK, chain.length(), seal.hash).leaf();
    receipt.signature = receipt.statement.sign(key);
    (seal.receipt, seal.heads, seal.proof) = (Some(receipt), None, None);
    Message { links, interims: Vec::new(), seal }.to_stored().to_vec()
}

#[test]
fn a_stolen_layer_key_cannot_forge_evidence_after_rotation() {
    // [NKY-12] [RCP-16] [RCP-17] [AUD-13]
    let node = Node::start("");
    let home = Home::new();
    // Use the current token key. Older tokens are invalid once it is replaced.
    let token = || node.grant(&home.did, &["--read", "0xS:**"]);
    let call = |file: &str| {
        let (url, file) = (node.url("0xS:echo"), home.file(file));
        // A running node loads new keys shortly after they are created.
        let is_answered = || {
            let token = token();
            let arguments =
                ["call", &url, "--token", &token, "--pin", &node.did, "--data", "hello"];
            let save = ["--save", file.to_str().unwrap()];
            home.cmtp(arguments.into_iter().chain(save)).status.success()
        };
        witness::until("the call succeeds", || is_answered().then_some(()));
        file
    };
    let verify = |file: &Path| {
        let output = home.cmtp(["verify", file.to_str().unwrap(), "--pin", &node.did]);
        (output.status.code().unwrap(), output.both())
    };
    let (saved, before) = (call("saved.cmtp"), now());
    assert_eq!(verify(&saved).0, 0);
    let stolen = SigningKey::from_seed(&online_seed(&node, "layer")).unwrap();
    let forged = home.file("forged.cmtp");
    fs::write(&forged, rewritten(&saved, &stolen, before)).unwrap();
    assert_eq!(verify(&forged).0, 0, "until it is replaced such a key is the node's");
    let audit = || {
        let (archive, receipt) = (home.file("archive"), forged.to_str().unwrap());
        let archive = archive.to_str().unwrap();
        let export = home.cmtp(["audit", "export", node.data().to_str().unwrap(), archive]);
        export.succeeded();
        let arguments = ["audit", "verify", archive, "--pin", &node.did, "--receipt", receipt];
        let output = home.cmtp(arguments);
        fs::remove_dir_all(archive).unwrap();
        (output.status.code().unwrap(), output.both())
    };
    // Retry until a checkpoint covers the entry, because an archive ends at a checkpoint.
    let until = |expected: i32| {
        witness::until(&format!("the audit exits with {expected}"), || {
            let (code, said) = audit();
            println!("{code}: {said}");
            (code == expected).then_some(())
        });
    };
    until(4);

    rotate(&node);
    // A caller learns from its next call that the key was replaced.
    let sealer = |file: &Path| -> PublicKey {
        let saved = Unverified::from_stored(fs::read(file).unwrap()).unwrap();
        saved.untrusted().seal.key
    };
    witness::until("a new key seals", || {
        (sealer(&call("later.cmtp")) != stolen.public()).then_some(())
    });
    assert_eq!(verify(&home.file("later.cmtp")).0, 0);
    for file in [&saved, &forged] {
        let (code, said) = verify(file);
        assert_eq!(code, 5, "{said}");
        assert!(said.contains("cmtp prove"), "{said}");
    }
    // The forgery no longer counts as evidence against the node, but the audit names it.
    // [AUD-13] [AUD-27]
    until(5);
    let data = node.data().to_str().unwrap();
    let arguments = ["audit", "verify", data, "--receipt", forged.to_str().unwrap()];
    for said in [audit().1, home.cmtp(arguments).exited(5).out()] {
        assert!(said.contains("forged.cmtp") && said.contains("key stolen"), "{said}");
    }
    // The log has the genuine call, whoever could have signed its proof.
    home.cmtp(["audit", "verify", data, "--receipt", saved.to_str().unwrap()]).succeeded();
    fs::write(&forged, rewritten(&saved, &stolen, now() + 5_000_000)).unwrap();
    assert_eq!(verify(&forged).0, 5, "nothing is sealed by it for a time after that");

    // The node proves only the responses that it really sent.
    let prove = |file: &Path| {
        let (file, url) = (file.to_str().unwrap(), node.url(""));
        let url = url.trim_end_matches('/');
        home.cmtp(["prove", file, url, "--token", &token(), "--pin", &node.did])
    };
    let output = prove(&saved);
    output.succeeded();
    assert_eq!(verify(&saved).0, 0);
    fs::write(&forged, rewritten(&saved, &stolen, before)).unwrap();
    assert!(!prove(&forged).status.success());
    assert_eq!(verify(&forged).0, 5);
}

#[test]
fn an_auditor_who_knows_of_a_theft_does_not_follow_the_stolen_copy() {
    // [AUD-36]
    let config = "[log]\ninterval-ms = 20\n";
    let mut node = Node::start(config);
    let auditor = Home::empty();
    let (did, stolen) = (node.did.clone(), auditor.file("stolen"));
    let audit = |source: &Path, options: &[&str]| {
        let arguments = ["audit", "verify", source.to_str().unwrap(), "--pin", &did, "--json"];
        auditor.cmtp([&arguments[..], options].concat())
    };
    let export = |node: &Node, name: &str| {
        let archive = auditor.file(name);
        let paths = [node.data(), archive.as_path()].map(|it| it.to_str().unwrap());
        auditor.cmtp(["audit", "export", paths[0], paths[1]]).succeeded();
        archive
    };
    node.stop();
    copy(node.data(), &stolen);
    node.restart();
    rotate(&node);
    witness::until("the node has new keys", || node.log().contains("new key list").then_some(()));
    node.stop();
    audit(node.data(), &[]).succeeded();

    // The copy continues with the old keys, beyond the end of the node's log.
    let mut other = Node::start_in(&stolen, config, &[]);
    let caller = Home::new();
    let token = other.grant(&caller.did, &["--read", "0xS:**"]);
    for _ in 0..4 {
        caller.cmtp(["call", &other.url("0xS:echo"), "--token", &token]).succeeded();
    }
    other.stop();
    let forged = export(&other, "forged");
    let log_only = &["--log-only"][..];
    for (source, options) in [(&stolen, &[][..]), (&stolen, log_only), (&forged, log_only)] {
        // An auditor who has only the key list, and no checkpoint that conflicts with the copy.
        auditor.cmtp(["audit", "accept", &did]);
        let output = audit(source, options);
        assert_eq!(output.exited(5).json()["reasons"][0], "stolen-key");
        audit(node.data(), &[]).succeeded();
    }
    audit(&export(&node, "genuine"), log_only).succeeded();
}

#[test]
fn keys_that_reach_the_node_late_leave_its_log_in_order() {
    // [AUD-2] [NKY-5]
    let mut node = Node::start("");
    let home = Home::new();
    let call = || {
        let (url, file) = (node.url("0xS:echo"), home.file("saved.cmtp"));
        let token = node.grant(&home.did, &["--read", "0xS:**"]);
        let arguments = ["call", &url, "--token", &token, "--pin", &node.did, "--data", "hello"];
        let output = home.cmtp(arguments.into_iter().chain(["--save", file.to_str().unwrap()]));
        // A token from a moment ago may be signed by a key that was just replaced.
        output
            .status
            .success()
            .then(|| Unverified::from_stored(fs::read(file).unwrap()).unwrap().untrusted().seal.key)
    };
    let replaced = call().unwrap();
    // The operator creates the new keys elsewhere. They reach the node after the old ones expire.
    let elsewhere = home.file("elsewhere");
    copy(node.data(), &elsewhere);
    let rotate = ["keys", "rotate", "--now", "--data", elsewhere.to_str().unwrap()];
    assert!(Command::new(binary("cmtpd")).args(rotate).status().unwrap().success());
    std::thread::sleep(Duration::from_millis(2_100));
    assert_eq!(call().unwrap(), replaced);
    fs::rename(elsewhere.join("online.keys"), node.data().join("online.keys")).unwrap();
    witness::until("a new key seals", || call().filter(|sealer| *sealer != replaced));
    // The last checkpoint then covers the new keys.
    node.stop();

    let archive = home.file("archive");
    let archive = archive.to_str().unwrap();
    let export = home.cmtp(["audit", "export", node.data().to_str().unwrap(), archive]);
    export.succeeded();
    home.cmtp(["audit", "verify", archive, "--pin", &node.did, "--log-only"]).succeeded();
}
