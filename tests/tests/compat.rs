//! Data that earlier releases stored still opens: one archive for each format in `tests/compat`.

use std::fs;
use std::process::Command;

use cmtp_client::audit::{Next, open_journal};
use cmtp_codec::journal::Masked;
use cmtp_spec::EntryType;
use cmtp_tests::cluster::{fails, succeeds};
use cmtp_tests::mesh::write_peer;
use cmtp_tests::network::Network;
use cmtp_tests::notes::notes;
use cmtp_tests::wire::now;
use cmtp_tests::witness::until;
use cmtp_tests::{CONTRACT_PRIORITY, Home, Node, OutputExt, binary, root, stdout_of};

#[test]
fn format_1_opens() {
    assert!(checks_passed(1) >= 64);
}

#[test]
fn format_2_opens() {
    // The archive's session and names expire in 2027, and some checks end with them.
    let least = if now() / 1_000_000 < 1_800_840_000 { 275 } else { 250 };
    assert!(checks_passed(2) >= least);
}

#[test]
fn format_3_opens() {
    // The archive's peers, doors and members have fixed addresses.
    let Some(_network) = Network::enter() else { return };
    assert!(checks_passed(3) >= 23);
}

#[test]
fn format_4_opens() {
    // The archive's nodes, API and S3 server have fixed addresses.
    let Some(_network) = Network::enter() else { return };
    assert!(checks_passed(4) >= 28);
}

#[test]
fn format_5_opens() {
    // The archive's node, APIs, door and S3 server have fixed addresses.
    let Some(_network) = Network::enter() else { return };
    assert!(checks_passed(5) >= 93);
}

#[test]
fn format_6_opens() {
    // The archive's nodes have fixed addresses.
    let Some(_network) = Network::enter() else { return };
    assert!(checks_passed(6) >= 55);
}

#[test]
fn format_7_opens() {
    // The archive's node has fixed addresses.
    let Some(_network) = Network::enter() else { return };
    assert!(checks_passed(7) >= 79);
}

#[test]
fn cluster_format_1_opens() {
    // The members' addresses are fixed, so they need a network of their own.
    let Some(_network) = Network::enter() else { return };
    let (folder, archive) =
        (tempfile::tempdir().unwrap(), root().join("tests/compat/cluster-1.tar.gz"));
    stdout_of(Command::new("tar").arg("xzf").arg(archive).current_dir(folder.path()));
    let folder = folder.path().join("cluster-1");
    let config = fs::read_to_string(folder.join("cmtpd.toml")).unwrap();
    let nats = cmtp_tests::NatsServer::start();
    let bus = format!("CMTPD_BUS={}", nats.url);
    let start = |id: &str| Node::start_in(&folder.join(id), &config, &["env", &bus]);
    // All three were killed: member 3 before the last write, and the leader, member 1, after it.
    let (members, home) = ([start("3"), start("2")], Home::new());
    let token = members[0].grant(&home.did, &["--read", "0xS:**"]);
    let get = ["call", &members[0].url("0xS:0x001:color"), "--token", &token, "--retry", "2m"];
    assert_eq!(stdout_of(home.command().args(get)).trim_end(), "green");
    let member = &members[0];
    // An election can interrupt any command.
    let passes = |arguments: &[&str]| {
        until(&arguments.join(" "), || {
            let output = member.cmtpd(arguments);
            eprint!("{}", output.err());
            output.status.success().then_some(())
        });
    };
    let needs_upgrade = |arguments: &[&str]| {
        until("the command asks for an upgrade", || {
            let error = fails(member, arguments);
            eprint!("{error}");
            error.contains("needs level 5; run this release").then_some(())
        });
    };
    let level = || {
        until("the status has a level", || {
            let status = member.cmtpd(&["cluster", "status", "--json"]).stdout;
            serde_json::from_slice::<serde_json::Value>(&status).ok()?["level"].as_u64()
        })
    };
    // [CLU-31] The release of member 1 is unknown.
    let root = folder.join("1/node.key");
    let add = ["member", "add", "ada", &home.did, "--root", root.to_str().unwrap()];
    needs_upgrade(&add);
    let file = folder.join("nats.toml");
    fs::write(&file, format!("{config}\n[[route]]\napi = 'tea'\nto = 'nats:tea'\n")).unwrap();
    let apply_route = ["cluster", "apply", "--yes", "--force", "--config", file.to_str().unwrap()];
    needs_upgrade(&apply_route);
    write_peer(member.data(), "bank", &home.did, "", "");
    let apply = ["cluster", "apply", "--yes"];
    needs_upgrade(&apply);
    assert!(level() < 5);
    // [WHD-13] A write without a route is masked too.
    let writer = member.grant(&home.did, &["--write", "0xS:**"]);
    let is_masked = |mark: &str| {
        let url = member.url("0xSW:nowhere:login");
        let body = format!("{mark}&pwd=hunter2");
        until("the journal has the call", || {
            home.cmtp(["call", url.as_str(), "--token", writer.as_str(), "--data", body.as_str()]);
            is_masked_in(member, mark)
        })
    };
    assert!(!is_masked("before-the-upgrade"));
    // [CLU-22]
    let _first = start("1");
    until("the leader raises the level", || (level() == 6).then_some(()));
    passes(&["cluster", "check"]);
    assert!(is_masked("after-the-upgrade"));
    passes(&add);
    passes(&apply);
    passes(&apply_route);
    // [NKY-17]
    let backup = folder.join("backup");
    passes(&["backup", backup.to_str().unwrap()]);
    let keys = fs::read_to_string(backup.join("online.keys")).unwrap();
    assert!(keys.starts_with("cmtp-member-online-keys-v1\n"));
}

/// Returns whether the first record with `text` has a MASKED frame, once there is such a record.
fn is_masked_in(node: &Node, text: &str) -> Option<bool> {
    let mut journal = open_journal(node.data(), None).ok()?;
    loop {
        let commit = match journal.read().ok()? {
            Next::Commit(commit) => commit,
            Next::FileEnd => continue,
            _ => return None,
        };
        for content in commit.pieces.iter().filter_map(|it| it.hidden.content(&it.entry.seal)) {
            if content.windows(text.len()).any(|it| it == text.as_bytes()) {
                return Some(!Masked::split(content).ok()?.0.is_empty());
            }
        }
    }
}

#[test]
fn a_directory_of_a_higher_format_is_rejected() {
    // [NKY-17]
    let mut node = Node::start("");
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    let backup = backup.to_str().unwrap();
    succeeds(&node, &["backup", backup]);
    node.kill();
    let file = node.data().join("format");
    assert_eq!(fs::read_to_string(&file).unwrap(), "7\n");

    fs::write(&file, "8\n").unwrap();
    let other = folder.path().join("other");
    for command in [
        &["serve", "--listen", "127.0.0.1:0"][..],
        &["journal", "check"],
        &["keys", "rotate"],
        &["backup", other.to_str().unwrap()],
    ] {
        let error = fails(&node, command);
        assert!(error.contains("has format 8") && error.contains("newer release"), "{error}");
    }
    fs::write(&file, "seven").unwrap();
    assert!(fails(&node, &["journal", "check"]).contains("not a format number"));

    fs::write(&file, "8\n").unwrap();
    succeeds(&node, &["restore", backup]);
    fs::remove_file(&file).unwrap();
    node.restart();
    assert_eq!(fs::read_to_string(&file).unwrap(), "7\n");
}

#[test]
fn a_start_gives_the_keys_the_current_header() {
    // [NKY-17]
    let mut node = Node::start("");
    node.kill();
    let file = node.data().join("online.keys");
    let current = fs::read_to_string(&file).unwrap();
    let rest = current.strip_prefix("cmtp-online-keys-v1\n").unwrap();
    fs::write(&file, format!("cmtp-duplex-online-keys-v0\n{rest}")).unwrap();
    node.restart();
    assert_eq!(fs::read_to_string(&file).unwrap(), current);
}

#[test]
fn an_export_with_a_short_statement_verifies() {
    // [EXP-7]
    let folder = tempfile::tempdir().unwrap();
    let archive = root().join("tests/compat/format-4.tar.gz");
    stdout_of(Command::new("tar").arg("xzf").arg(archive).current_dir(folder.path()));
    let folder = folder.path().join("compat-4");
    let did =
        stdout_of(Command::new(binary("cmtpd")).args(["did", "--data"]).arg(folder.join("shop")));
    let home = Home::empty();
    let text = stdout_of(
        home.command().args(["verify", "--pin", did.trim()]).arg(folder.join("read.asice")),
    );
    assert!(text.starts_with("authentic") && text.contains("CN=bank"), "{text}");
}

#[test]
fn team_format_1_opens() {
    let (folder, archive) =
        (tempfile::tempdir().unwrap(), root().join("tests/compat/team-1.tar.gz"));
    stdout_of(Command::new("tar").arg("xzf").arg(archive).current_dir(folder.path()));
    let folder = folder.path().join("team-1");
    let node = Node::start_in(&folder.join("data"), "", &[]);
    let list = succeeds(&node, &["member", "list"]);
    let rows: Vec<_> = list.lines().skip(1).filter_map(|it| it.split(' ').next()).collect();
    assert_eq!(rows, ["-", "editor", "leaver"], "{list}");
    let get = |persona: &str| {
        let identity = format!("@{}", folder.join(persona).display());
        let url = format!("cmtp://{}@{}/0xS:0x001:color", node.did, node.address);
        Home::empty()
            .command()
            .args(["call", &url])
            .env("CMTP_IDENTITY", identity)
            .output()
            .unwrap()
    };
    assert_eq!(get("editor.persona").stdout.trim_ascii(), b"blue");
    assert!(get("leaver.persona").err().contains("has removed this persona"));
}

#[test]
fn mesh_format_1_opens() {
    // The data of a server. Its peer `shop` has forwarded each write, and one of them was rejected.
    let (folder, archive) =
        (tempfile::tempdir().unwrap(), root().join("tests/compat/mesh-1.tar.gz"));
    stdout_of(Command::new("tar").arg("xzf").arg(archive).current_dir(folder.path()));
    let (mut node, home) = (Node::start_in(&folder.path().join("mesh-1"), "", &[]), Home::new());
    let token = node.grant(&home.did, &["--read", "0xS:**", "--read", "0xE:**"]);
    let cmtp = |node: &Node, command: &str, target: &str, more: &[&str]| {
        let output = home.cmtp([&[command, &node.url(target), "--token", &token], more].concat());
        String::from_utf8(if output.status.success() { output.stdout } else { output.stderr })
            .unwrap()
    };
    for is_rebuilt in [false, true] {
        if is_rebuilt {
            node.kill();
            fs::remove_file(node.data().join("index")).unwrap();
            node.restart();
        }
        assert_eq!(cmtp(&node, "call", "0xS:0x001:color", &[]).trim_end(), "green");
        assert!(cmtp(&node, "call", "0xS:0x001:erased", &[]).starts_with("410"));
        assert!(cmtp(&node, "sub", "orders", &["--from", "1", "--count", "1"]).contains("first"));
    }
    node.kill();
    succeeds(&node, &["journal", "check"]);
    // The directory of peers still means what its entry says, so no second one was journalled.
    assert_eq!(notes(&node, EntryType::PEERS).len(), 1);
}

#[test]
fn duplex_format_1_opens() {
    // The node had completed an upload above `store-max` and a WebSocket, and was killed during another
    // of each.
    let (folder, archive) =
        (tempfile::tempdir().unwrap(), root().join("tests/compat/duplex-1.tar.gz"));
    stdout_of(Command::new("tar").arg("xzf").arg(archive).current_dir(folder.path()));
    let (folder, home) = (folder.path().join("duplex-1"), Home::new());
    let mut node = Node::start_in(&folder.join("data"), "", &[]);
    let did = node.did.clone();
    let cmtp = |line: &str| {
        stdout_of(home.command().args(line.replace("DID", &did).split(' ')).current_dir(&folder))
    };
    assert!(cmtp("verify upload.cmtp --pin DID --body upload.txt").contains("authentic"));
    assert!(cmtp("inspect chat.cmtp").contains("hello from the client"));
    for is_rebuilt in [false, true] {
        if is_rebuilt {
            node.kill();
            fs::remove_file(node.data().join("index")).unwrap();
            node.restart();
        }
        let report = cmtp("audit verify data --pin DID --policies journal");
        assert!(report.contains("  open 0\n") && report.contains("  findings 0\n"), "{report}");
        assert_eq!(cmtp("audit search data --json --text unfinished").lines().count(), 2);
    }
    node.kill();
    succeeds(&node, &["journal", "check"]);
}

#[test]
fn every_archive_has_a_test() {
    let files = fs::read_dir(root().join("tests/compat")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let is_archive = |name: &String| {
        ["format-", "cluster-", "team-", "mesh-", "duplex-"].iter().any(|it| name.starts_with(it))
    };
    assert_eq!(names.filter(is_archive).count(), 11);
}

fn checks_passed(format: u32) -> u32 {
    let mut check = Command::new("env");
    check.args(CONTRACT_PRIORITY).arg(root().join("tests/compat/check"));
    let report = stdout_of(check.arg(binary("cmtp").parent().unwrap()).arg(format.to_string()));
    let count = report.lines().find_map(|line| line.strip_prefix("as it was: "));
    count.unwrap().trim_end_matches(" checks").parse().unwrap()
}
