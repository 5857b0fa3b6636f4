//! Interactive and scripted use of `cmtp id`.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Output, Stdio};

use cmtp_codec::{RecoveryCommitment, Revocation};
use cmtp_tests::{Home, Node, OutputExt};
use serde_json::Value;

fn run(home: &Home, arguments: &[&str]) -> String {
    home.cmtp(arguments).succeeded().out()
}

fn with_passphrase(home: &Home, passphrase: &str, arguments: &[&str]) -> Output {
    home.command().args(arguments).env("CMTP_PASSPHRASE", passphrase).output().unwrap()
}

/// Runs a command with `input` on standard input.
fn typed(home: &Home, input: &str, arguments: &[&str]) -> Output {
    let mut command = home.command();
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

/// Runs a command on a terminal and types `answers`. The passphrase is prompted for each time.
fn on_a_terminal(home: &Home, answers: &[&str], arguments: &[&str]) -> Output {
    home.typing(answers).args(arguments).env("CMTP_UNLOCKED_FOR", "0").output().unwrap()
}

fn is_encrypted(file: &Path) -> bool {
    fs::read(file).unwrap().starts_with(b"-----BEGIN AGE ENCRYPTED FILE-----\n")
}

#[test]
fn a_lost_device_costs_nothing_but_names() {
    let (old, new) = (Home::new(), Home::empty());
    let work = run(&old, &["id", "persona", "add", "work"]);
    let play = run(&old, &["id", "persona", "add", "play"]);
    let all = [&format!("{}\n", old.did), &work, &play].map(String::as_str).concat();
    // Use the words as printed, with and without numbers.
    for arguments in [&["id", "backup"][..], &["id", "backup", "--plain"]] {
        let words = run(&old, arguments);
        let restore = ["id", "restore", "--personas", "3", "--force"];
        assert_eq!(typed(&new, &words, &restore).succeeded().out(), all);
    }
    assert_eq!(run(&new, &["id", "show", "persona-2"]), play);
    assert_eq!(run(&new, &["id", "show"]).trim(), old.did);
    let listed: Value = serde_json::from_str(&run(&new, &["id", "list", "--json"])).unwrap();
    let names: Vec<_> = listed.as_array().unwrap().iter().map(|it| &it["name"]).collect();
    assert_eq!(names, ["main", "persona-1", "persona-2"]);
    assert_eq!(listed[0]["default"], true);
    assert_eq!((&listed[2]["origin"], &listed[2]["number"]), (&"derived".into(), &2.into()));
    assert_eq!(run(&new, &["id", "list"]).lines().count(), 3);
}

#[test]
fn a_persona_is_chosen_for_each_call() {
    let (node, home) = (Node::start(""), Home::new());
    let work = run(&home, &["id", "persona", "add", "work"]);
    let token = node.grant(work.trim(), &["--read", "0xS:**"]);
    let url = node.url("0xS:echo");
    let call = ["call", &url, "--token", &token, "--data", "hi"];
    let refused = home.cmtp(call);
    let refused = refused.exited(1).err();
    assert!(refused.contains(work.trim()) && refused.contains("--as"), "{refused}");
    assert_eq!(run(&home, &[&call[..], &["--as", "work"]].concat()), "hi");
    let chosen = home.command().args(call).env("CMTP_PERSONA", "work").output().unwrap();
    assert_eq!(chosen.succeeded().out(), "hi");
    let shown = home.command().args(["id", "show"]).env("CMTP_PERSONA", "work").output().unwrap();
    assert_eq!(shown.succeeded().out(), work);
    run(&home, &["id", "persona", "default", "work"]);
    assert_eq!(run(&home, &call), "hi");
    assert_eq!(run(&home, &["id", "show"]), work);
    let bench = ["bench", &url, "--token", &token, "--seconds", "1", "--in-flight", "1"];
    run(&home, &[&bench[..], &["--as", "work"]].concat());
}

#[test]
fn an_old_identity_works_until_something_changes() {
    let home = Home::empty();
    let (file, old) = (home.file("identity"), format!("cmtp-identity-v0 {}\n", "11".repeat(32)));
    cmtp_client::write_whole(&file, old.as_bytes(), cmtp_client::Existing::Keep).unwrap();
    let did = run(&home, &["id", "show"]);
    assert_eq!(run(&home, &["id", "show", "default"]), did);
    assert!(run(&home, &["id", "list"]).contains("imported, default"));
    assert_eq!(fs::read_to_string(&file).unwrap(), old);
    // The old identity has no root. A new identity imports it.
    let new = Home::new();
    let arguments = ["id", "import", file.to_str().unwrap(), "--as", "old"];
    assert_eq!(run(&new, &arguments), did);
    assert_eq!(run(&new, &["id", "show", "old"]), did);
    assert_eq!(run(&new, &["id", "show"]).trim(), new.did);
    assert_eq!(fs::read_to_string(&file).unwrap(), old);
}

#[test]
fn a_passphrase_can_be_set_removed_and_changed() {
    let (home, other) = (Home::empty(), Home::empty());
    let file = home.file("identity");
    let did = with_passphrase(&home, "one", &["id", "new"]).succeeded().out();
    assert!(is_encrypted(&file));
    assert_eq!(with_passphrase(&home, "one", &["id", "show"]).succeeded().out(), did);
    let change = home
        .command()
        .args(["id", "passphrase"])
        .env("CMTP_PASSPHRASE", "one")
        .env("CMTP_NEW_PASSPHRASE", "two")
        .output()
        .unwrap();
    change.succeeded();
    assert!(!with_passphrase(&home, "one", &["id", "show"]).status.success());
    let work = with_passphrase(&home, "two", &["id", "persona", "add", "work"]).succeeded().out();
    assert!(is_encrypted(&file), "it stays encrypted");

    let exported = home.file("work.persona");
    let export = ["id", "export", "work", "-o", exported.to_str().unwrap()];
    with_passphrase(&home, "two", &export).succeeded();
    assert!(is_encrypted(&exported));
    let import = ["id", "import", exported.to_str().unwrap()];
    assert_eq!(with_passphrase(&other, "two", &import).succeeded().out(), work);
    assert!(is_encrypted(&other.file("identity")));
    let plain = Home::new();
    let imported = with_passphrase(&plain, "two", &import);
    assert_eq!(imported.succeeded().out(), work);
    assert!(!is_encrypted(&plain.file("identity")));
    assert!(imported.err().contains(", not encrypted"));

    with_passphrase(&home, "two", &["id", "passphrase", "--no-passphrase"]).succeeded();
    assert!(!is_encrypted(&file));
    assert_eq!(run(&home, &["id", "show"]), did);
    fs::remove_file(&exported).unwrap();
    with_passphrase(&home, "two", &[&export[..], &["--no-passphrase"]].concat()).succeeded();
    assert!(fs::read_to_string(&exported).unwrap().starts_with("cmtp-persona-v1\nimported "));
}

#[test]
fn a_revocation_statement_is_signed_by_the_committed_key() {
    let home = Home::new();
    let file = home.file("main.revocation");
    run(&home, &["id", "revoke", "main", "--file", file.to_str().unwrap()]);
    let shown: Value = serde_json::from_str(&run(&home, &["id", "show", "--json"])).unwrap();
    let commitment = shown["recovery_commitment"].as_str().unwrap();
    let commitment = data_encoding::HEXLOWER.decode(commitment.as_bytes()).unwrap();
    // [IDY-5] [IDY-6]
    let text = fs::read_to_string(&file).unwrap();
    let statement = Revocation::from_json(&text).unwrap();
    let believed = statement.verify(&RecoveryCommitment(commitment.try_into().unwrap())).unwrap();
    assert_eq!(believed.persona.to_string(), home.did);
    assert!(believed.not_before <= cmtp_tests::wire::now());
}

#[test]
fn a_passphrase_is_prompted_for_and_never_echoed() {
    let home = Home::empty();
    let file = home.file("identity");
    // After a typo, nothing is written.
    let slip = on_a_terminal(&home, &["sesame", "sesane"], &["id", "new"]);
    slip.exited(2);
    assert!(slip.out().contains("do not match"));
    assert!(!file.exists());

    let shown = on_a_terminal(&home, &["sesame", "sesame"], &["id", "new"]).succeeded().out();
    assert!(shown.contains("encrypted with the passphrase") && shown.contains("did:key:z6Mk"));
    assert!(!shown.contains("sesame"), "{shown}");
    assert!(is_encrypted(&file));
    let shown = on_a_terminal(&home, &["sesame"], &["id", "show"]).succeeded().out();
    assert!(shown.contains("Passphrase of") && !shown.contains("sesame"), "{shown}");
    let wrong = on_a_terminal(&home, &["barley"], &["id", "show"]);
    wrong.exited(2);
    assert!(wrong.out().contains("wrong passphrase"));

    on_a_terminal(&home, &["sesame", "", ""], &["id", "passphrase"]).succeeded();
    assert!(!is_encrypted(&file), "Enter means none");
    let words = run(&home, &["id", "backup", "--plain"]);
    let new = Home::empty();
    let shown = on_a_terminal(&new, &[words.trim(), "", ""], &["id", "restore"]).succeeded().out();
    assert!(shown.contains(run(&home, &["id", "show"]).trim()), "{shown}");
}
