//! A home directory that cannot be written: it is checked against, and nothing is stored.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, binary, copy, stdout_of};

use crate::api::client::Call;
use crate::api::scene::{PERMIT_ALL, SHOP, Scene};

/// The reason that a home is read-only.
#[derive(Clone, Copy, Debug)]
enum Cause {
    Mount,
    Permissions,
}

#[test]
fn commands_that_only_read_work_without_warnings() {
    let node = Node::start("");
    let (url, data) = (node.url("0xS:echo"), node.data().to_str().unwrap());
    let call = ["call", &url, "--pin", &node.did, "--login", "--data", "hello"];
    for (cause, is_used) in
        [(Cause::Mount, false), (Cause::Mount, true), (Cause::Permissions, true)]
    {
        let home = Home::new();
        let proof = Home::empty();
        let proof = proof.file("call.cmtp");
        let proof = proof.to_str().unwrap();
        if is_used {
            home.cmtp(call).succeeded();
        }
        let before = content(&home);
        for arguments in [
            &call[..],
            &[&call[..], &["--save", proof]].concat(),
            &["verify", proof, "--pin", &node.did],
            &["id", "show"],
            &["sessions"],
        ] {
            let error = run(&home, cause, arguments).succeeded().err();
            let complains =
                ["can't", "failed", "warn", "os error"].iter().any(|it| error.contains(it));
            assert!(!complains, "{cause:?} {arguments:?}: {error}");
        }
        node.checkpoint();
        let audit = run(&home, cause, &["audit", "verify", data, "--pin", &node.did]);
        assert!(
            audit.succeeded().err().contains("home directory is read-only"),
            "{}",
            audit.both()
        );
        // A login is of no use unless it is stored.
        run(&home, cause, &["login", &node.url(""), "--pin", &node.did, "--yes"]).exited(2);
        assert_eq!(content(&home), before, "{cause:?}");
    }
}

#[test]
fn a_log_that_was_rolled_back_is_still_detected() {
    // [QUI-28]
    let mut node = Node::start("");
    let (home, older) = (Home::new(), Home::empty());
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    let did = node.did.clone();
    let stop = |node: &mut Node| {
        node.signal("TERM");
        node.wait();
    };
    stop(&mut node);
    copy(node.data(), &older.file(""));
    node.restart();
    let url = node.url("0xS:echo");
    for _ in 0..10 {
        home.cmtp(["call", &url, "--pin", &did, "--token", &token]).succeeded();
    }
    stop(&mut node);
    node.restart();
    home.cmtp(["call", &url, "--pin", &did, "--token", &token]).succeeded();
    let rolled_back = Node::start_in(&older.file(""), "", &[]);
    for cause in [Cause::Mount, Cause::Permissions] {
        let output = run(
            &home,
            cause,
            &["call", &rolled_back.url("0xS:echo"), "--pin", &did, "--token", &token],
        );
        assert!(
            !output.status.success() && output.err().contains("log is inconsistent"),
            "{}",
            output.both()
        );
    }
}

#[test]
fn a_writable_home_with_a_foreign_lock_still_gets_a_warning() {
    let (node, home) = (Node::start(""), Home::new());
    fs::set_permissions(home.file("lock"), fs::Permissions::from_mode(0o400)).unwrap();
    let mut command = Command::new("setpriv");
    command.args(UNPRIVILEGED).arg(binary("cmtp")).env("CMTP_HOME", home.file(""));
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    command.args(["call", &node.url("0xS:echo"), "--pin", &node.did, "--token", &token]);
    until("it warns", || {
        command.output().unwrap().succeeded().err().contains("can't check").then_some(())
    });
}

#[test]
fn a_door_keeps_its_session_in_memory() {
    let Scene { mut node, home, upstream: _upstream } =
        Scene::with_policy(&format!("{SHOP}[session]\nread = [\"0xS:**\"]\n"), PERMIT_ALL, &[]);
    let proofs = Home::empty();
    let mut door =
        command(&home, Cause::Mount, &["door", &node.url(""), "--pin", &node.did, "--login"]);
    let door = ApiDoor::spawn(door.args(["--for", "shop", "--keep"]).arg(proofs.file("proofs")));
    assert_eq!(Call::new("GET /").to(&door).status(), 200);
    node.signal("TERM");
    node.wait();
    node.restart();
    until("the door reconnects", || (Call::new("GET /").to(&door).status() == 200).then_some(()));
    let sessions = node.cmtpd(&["sessions", "--json"]).succeeded().out();
    assert_eq!(sessions.matches(&home.did).count(), 1, "{sessions}");
}

fn run(home: &Home, cause: Cause, arguments: &[&str]) -> Output {
    command(home, cause, arguments).output().unwrap()
}

fn command(home: &Home, cause: Cause, arguments: &[&str]) -> Command {
    let (program, options, script) = match cause {
        Cause::Mount => (
            "unshare",
            &["--mount"][..],
            "mount --bind \"$0\" \"$0\"; mount -o remount,ro,bind \"$0\"",
        ),
        Cause::Permissions => ("setpriv", &UNPRIVILEGED[..], "chmod -R a-w \"$0\""),
    };
    let mut command = Command::new(program);
    command.args(options).args(["sh", "-ec", &format!("{script}; exec \"$@\"")]).arg(home.file(""));
    command.arg(binary("cmtp")).args(arguments).env("CMTP_HOME", home.file(""));
    command.stdin(Stdio::null());
    command
}

/// Returns the name and the hash of each file.
fn content(home: &Home) -> String {
    stdout_of(Command::new("find").arg(home.file("")).args([
        "-type",
        "f",
        "-exec",
        "sha256sum",
        "{}",
        "+",
    ]))
}

/// Without capabilities, permissions also apply to root.
const UNPRIVILEGED: [&str; 2] = ["--inh-caps=-all", "--bounding-set=-all"];
