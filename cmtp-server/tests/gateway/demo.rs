//! Without a nats-server, the default demo fits one screen, and its console has the calls.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use cmtp_harness::message::PATIENCE;
use cmtp_harness::{OutputExt, assert_has};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::scene::command;

#[test]
fn the_demo_fits_one_screen() {
    let home = tempfile::tempdir().unwrap();
    let printed = cmtpd(home.path()).arg("demo").output().unwrap().succeeded().both();
    assert_has(
        &printed,
        &["nats-server is not on PATH", "   511 ", "--login\n", "   3 serve  200"],
    );
    assert_has(&printed, &["   authentic\n", "   invalid: ", "cmtpd demo --console"]);
    assert_eq!(printed.matches(r#""status": "accepted""#).count(), 2, "{printed}");
    assert!(printed.lines().count() <= 32, "{printed}");
    assert!(printed.lines().all(|line| line.chars().count() <= 100), "{printed}");
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0);
}

#[test]
fn the_demos_console_has_the_call_until_a_signal() {
    let home = tempfile::tempdir().unwrap();
    let mut command = cmtpd(home.path());
    command.args(["demo", "--console"]).stdout(Stdio::piped());
    let mut demo = Running(command.spawn().unwrap());
    let mut lines = BufReader::new(demo.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let reopen = lines.find(|line| line.starts_with("   cmtpd console ")).unwrap();
    assert_link_shows_call(&lines.next().unwrap());

    let arguments = reopen.trim().splitn(4, ' ').skip(1);
    let reopened = cmtpd(home.path()).args(arguments).output().unwrap();
    assert_link_shows_call(reopened.succeeded().out().trim());

    kill_process(Pid::from_child(&demo.0), Signal::TERM).unwrap();
    assert!(demo.0.wait().unwrap().success());
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0);
}

/// A process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _has_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns a command that has its temporary files in `home`, and finds no browser and no nats-server.
fn cmtpd(home: &Path) -> Command {
    let mut command = command("cmtpd", home);
    command.env("TMPDIR", home).env("PATH", home);
    command
}

/// Logs in with the link and lists the calls, as the page does.
fn assert_link_shows_call(link: &str) {
    let (address, code) = link.strip_prefix("http://").unwrap().split_once("/#code=").unwrap();
    let login: Value = serde_json::from_str(&fetch(address, "POST /login", code)).unwrap();
    let calls = fetch(address, "GET /shop/calls", login["token"].as_str().unwrap());
    assert_has(&calls, &["/orders/create", "api_key/billing", "did:key:"]);
}

/// Returns the body of a successful response. HTTP/1.0 has no chunks.
fn fetch(address: &str, request: &str, token: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(PATIENCE).unwrap();
    let head =
        format!("{request} HTTP/1.0\r\nhost: {address}\r\nauthorization: Bearer {token}\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert_eq!(response.split(' ').nth(1), Some("200"), "{response}");
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}
