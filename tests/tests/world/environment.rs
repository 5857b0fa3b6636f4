//! Behaviour in the environments that shells and service managers provide.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use cmtp_tests::{Home, Node, binary, signal, stdout_of, until};

#[test]
fn an_empty_variable_counts_as_unset() {
    let home = Home::new();
    let mut cmtpd = Command::new(binary("cmtpd"));
    cmtpd.env("XDG_DATA_HOME", home.file("share"));
    for name in ["CMTPD_DATA", "CMTPD_BUS", "CMTPD_INTERPRET", "RUST_LOG", "NOTIFY_SOCKET"] {
        cmtpd.env(name, "");
    }
    cmtpd.args(["serve", "--listen", "127.0.0.1:0"]).stdout(Stdio::piped());
    let mut node = cmtpd.spawn().unwrap();
    let line = BufReader::new(node.stdout.take().unwrap()).lines().next();
    node.kill().unwrap();
    node.wait().unwrap();
    assert!(line.unwrap().unwrap().contains("listens on"));
    assert!(home.file("share/cmtpd/journal").exists());

    let cmtp = |arguments: &[&str]| {
        let mut cmtp = home.command();
        for name in
            ["CMTP_PERSONA", "CMTP_TOKEN", "CMTP_BUS", "CMTP_UNLOCKED_FOR", "CMTP_PASSPHRASE"]
        {
            cmtp.env(name, "");
        }
        cmtp.args(arguments).output().unwrap()
    };
    assert_eq!(cmtp(&["id", "show"]).stdout.trim_ascii(), home.did.as_bytes());
    assert_eq!(cmtp(&["services"]).stderr, home.cmtp(["services"]).stderr);
}

#[test]
fn command_exits_on_sighup_unless_it_runs_under_nohup() {
    let (node, home) = (Node::start(""), Home::new());
    let token = node.grant(&home.did, &["--read", "0xS:**", "--read", "0xE:**"]);
    for (trap, code) in [("--default-signal=HUP", 129), ("--ignore-signal=HUP", 143)] {
        let mut watch = Command::new("env");
        watch.arg(trap).arg(binary("cmtp")).args(["watch", &node.url("0x001"), "--token", &token]);
        let mut watch =
            watch.env("CMTP_HOME", home.file("")).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "caught-up");
        signal(watch.id(), "HUP");
        if code == 143 {
            signal(watch.id(), "TERM");
        }
        assert_eq!(watch.wait().unwrap().code(), Some(code));
    }
}

#[tokio::test]
async fn sigterm_stops_a_command_that_is_blocked_on_a_full_pipe() {
    let (node, home) = (Node::start(""), Home::new());
    let token = node.grant(&home.did, &["--read", "0xE:**", "--write", "0xE:**"]);
    let event = home.file("event");
    fs::write(&event, "x".repeat(1 << 20)).unwrap();
    let cmtp = |command: &str| {
        let mut cmtp = home.command();
        cmtp.args([command, &node.url("large"), "--token", &token]);
        cmtp
    };
    stdout_of(cmtp("pub").arg("@-").stdin(fs::File::open(event).unwrap()));
    let mut sub = cmtp("sub").args(["--from", "1"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(sub.stdout.take().unwrap());
    assert!(!output.fill_buf().unwrap().is_empty());
    signal(sub.id(), "TERM");
    until("it exits", async || sub.try_wait().unwrap().is_some()).await;
    assert_eq!(sub.wait().unwrap().code(), Some(143));
}
