//! Data directories from nodes that ran earlier editions of the rules. `make.sh` in each archive
//! lists its contents.

use std::fs;
use std::process::Command;

use cmtp_tests::{CONTRACT_PRIORITY, Home, Node, Verdict, copy, root, stdout_of};

use super::scene::{ALL, Shell, has, printed};

fn unpack(name: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let archive = root().join(format!("tests/compat/{name}.tar.gz"));
    stdout_of(Command::new("tar").arg("xzf").arg(archive).current_dir(&folder));
    folder
}

#[test]
fn old_calls_replay_and_old_contracts_work_until_their_upgrade() {
    // [CON-18] [CON-19] [STT-10]
    let folder = unpack("edition-1");
    let home = Home::empty();
    copy(&folder.path().join("home"), &home.file(""));
    let mut node = Node::start_in(&folder.path().join("node"), "", &CONTRACT_PRIORITY);
    let owner = stdout_of(home.command().args(["id", "show"]));
    let token = node.grant(owner.trim(), &Vec::from_iter(ALL.split(' ')));
    let url = node.url("");
    let cmtp = |line: &str| {
        let line = line.replace('~', &url);
        printed(home.command().args(line.split(' ')).env("CMTP_TOKEN", &token).current_dir(&folder))
    };

    has(&cmtp("get ~0x001:size"), "0: large");
    let read = r#"contract call ~probe {"do":[["state","0x001:color"]]}"#;
    has(&cmtp(read), "0: red");
    let info = cmtp("contract info ~probe");
    has(&info, "reads     not declared");
    has(&info, "warning: this contract does not declare its reads");
    // The old contract still accepts several members, and each is authorized as a method.
    let several = r#"{"do":[["get","absent"]],"other":0}"#;
    has(&cmtp(&format!("contract call ~probe {several}")), "0: none");
    let narrow =
        node.grant(owner.trim(), &["--write", "0xA:probe:_", "--write", "0xA:probe:other"]);
    let denied = cmtp(&format!("contract call ~probe {several} --token {narrow}"));
    has(&denied, "also needs permission for 0xAW:probe:do");
    let upgrade = "contract upgrade ~probe probe.wasm --version 2.0.0";
    has(&cmtp(upgrade), "probe has not declared its reads yet");
    let upgraded = cmtp(&format!("{upgrade} --no-reads"));
    has(&cmtp(&format!("contract call ~probe {several}")), "several members");
    assert!(upgraded.ends_with("reads     nothing"), "{upgraded}");
    has(&cmtp(read), "probe has not declared that it reads 0xS:0x001:color");
    has(&cmtp("contract upgrade ~probe probe.wasm --version 3.0.0 --reads 0xS:0x001:*"), "0: ");
    has(&cmtp(read), "0: red");
    node.stop();

    for saved in ["two-members", "sends-two-members", "array", "reads-state", "behind-state"] {
        let line = format!("audit replay {saved}.cmtp --execute --archive node --pin {}", node.did);
        has(&cmtp(&line), "0: executed again");
    }
    let audit = Verdict::of(node.data(), &node.did, "--decide --policies journal --execute");
    audit.assert_sound();
    assert_eq!((audit.count("executed"), audit.unchecked()), (20, Vec::new()));
}

#[test]
fn second_edition_calls_replay_and_the_names_of_that_release_stay() {
    // [CON-19] [CON-20] [NAM-7]
    let (folder, data) = (unpack("edition-2"), tempfile::tempdir().unwrap());
    let mut home = Home::empty();
    copy(&folder.path().join("node"), data.path());
    copy(&folder.path().join("home"), &home.file(""));
    home.did = stdout_of(home.command().args(["id", "show"])).trim().to_owned();
    // The names in the archive expire after a year.
    let made: i64 = fs::read_to_string(folder.path().join("made")).unwrap().trim().parse().unwrap();
    let now = i64::try_from(cmtp_tests::wire::now() / 1_000_000).unwrap();
    let mut shell = Shell::open(data, home, "", made + 60 - now);

    let probe = folder.path().join("probe.wasm");
    shell.ok(&format!("cmtp contract upgrade $NODE/probe {} --version 4.0.0", probe.display()));
    let log = shell.ok(r#"cmtp contract query $NODE/probe '{"do":[["get","migrations"]]}'"#);
    assert_eq!(log, "log none none", "only the two old upgrades ran migrate");
    shell.ok(r#"cmtp contract call $NODE/future '{"do":[["put","a","1"]]}'"#);
    for name in ["coöp.mcom", "соӧр.mcom"] {
        shell.ok(&format!("cmtp name register $NODE/{name} 0xS:echo"));
        assert_eq!(shell.ok(&format!("cmtp call $NODE/{name} --data hi")), "hi");
    }
    has(&shell.run("cmtp name register $NODE/paypa1.mcom 0xS:echo"), "name paypal.mcom");
    shell.node.stop();

    let audit = Verdict::of(shell.node.data(), &shell.node.did, "--decide --execute");
    audit.assert_sound();
    assert_eq!((audit.count("executed"), audit.unchecked()), (12, Vec::new()));
}
