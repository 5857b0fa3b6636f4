//! A command never hides a write, and never reports one that it did not send.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::{Child, Output, Stdio};

use cmtp_harness::upstream::{Held, Upstream};
use cmtp_tests::{OutputExt, assert_has, signal};

use super::{User, error};

/// A user of the API `shop`, and its service.
struct Shop {
    user: User,
    upstream: Upstream,
}

impl Shop {
    fn new() -> Self {
        let upstream = Upstream::start();
        let user =
            User::with_config(&format!("[[route]]\napi = 'shop'\nto = '{}'", upstream.url()));
        Self { user, upstream }
    }

    /// Starts `cmtp LINE`, and waits until the service has its request.
    fn hold(&self, line: &str) -> (Child, Held) {
        let mut command = self.user.command(&format!("{line} -H x-hold:1"));
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let held = self.upstream.held();
        self.upstream.take_one();
        (child, held)
    }

    fn run_with_full_output(&self, line: &str) -> Output {
        self.user.command(line).stdout(File::create("/dev/full").unwrap()).output().unwrap()
    }
}

#[test]
fn a_path_of_any_length_calls_the_default_node() {
    let Shop { user, upstream } = Shop::new();
    for (line, expected) in [
        ("shop/create -d tea", "POST /create "),
        ("shop/create -X POST", "POST /create "),
        ("shop/create --delete", "DELETE /create "),
        ("shop/list?open=1", "GET /list?open=1 "),
        ("shop/openapi.json", "GET /openapi.json "),
        ("shop/items:search", "GET /items:search "),
        ("shop/files/a.mcom", "GET /files/a.mcom "),
        ("shop/", "GET / "),
    ] {
        user.run(&format!("call {line}")).succeeded();
        assert!(upstream.take_one().line.starts_with(expected), "{line}");
    }
}

#[test]
fn pending_resends_only_the_same_request() {
    let shop = Shop::new();
    let line =
        "call shop/orders/a?id=1 -X PUT -d tea -H x-a:1 -H cookie:c --timeout 10m --pending p";
    let (child, held) = shop.hold(line);
    held.respond(200, &[], b"done");
    child.wait_with_output().unwrap().succeeded();

    let (mut child, held) = shop.hold(line);
    child.kill().unwrap();
    child.wait().unwrap();
    held.respond(200, &[], b"first");
    let line = format!("{line} -H x-hold:1");
    for (from, to, part) in [
        ("tea", "milk", "its body"),
        (" -d tea", "", "its body"),
        ("PUT", "DELETE", "its method"),
        ("id=1", "id=2", "its query"),
        ("?id=1", "", "its query"),
        ("/a?", "/%61?", "its path"),
        ("/a?", "/b?", "another target"),
        ("x-a:1", "x-a:2", "the field x-a"),
        (" -H x-a:1", "", "the field x-a"),
        ("x-a:1", "x-a:1 -H x-a:1", "the field x-a"),
        ("x-a:1", "x-a:1 -H authorization:b", "the field authorization"),
        (" -H cookie:c", "", "secret header cookie"),
        ("cookie:c", "cookie:d", "another value in a secret header"),
        ("--pending p", "--pending p --save ./p", "pass two files"),
    ] {
        assert_has(&error(&shop.user.run(&line.replace(from, to)), 2), &[part]);
    }
    let reordered =
        line.replace("-H x-a:1 -H cookie:c --timeout 10m", "-H cookie:c --retry 1m") + " -H x-a:1";
    let output = shop.user.run(&reordered);
    assert_eq!(output.succeeded().out(), "first");
    assert_eq!(output.err(), "cmtp: sending the request that p holds\n");
    assert!(shop.upstream.take().is_empty() && !shop.user.home.file("p").exists());
}

#[test]
fn an_unusable_save_is_found_before_sending() {
    let Shop { user, upstream } = Shop::new();
    fs::create_dir(user.home.file("proofs")).unwrap();
    symlink("absent/a.cmtp", user.home.file("link")).unwrap();
    let long = "a".repeat(300);
    let over_https = format!("call https://{}/a -d tea", upstream.address);
    for path in ["proofs", "proofs/", "absent/", "absent/a.cmtp", "link", &long, "-"] {
        for command in ["call shop/v1/create -d tea", "contract call greeter greet", &over_https] {
            assert_has(&error(&user.run(&format!("{command} --save {path}")), 2), &["--save"]);
        }
    }
    assert!(upstream.take().is_empty());
}

#[test]
fn a_local_error_after_a_write_exits_7_and_loses_no_proof() {
    let shop = Shop::new();
    let user = &shop.user;
    fs::write(user.home.file("lines"), "put a 1").unwrap();
    for line in [
        "call shop/v1/create -d tea",
        "call shop/v1/create -d tea --save 1.cmtp",
        "call shop/v1/create -d tea --save 2.cmtp --json",
        "call shop/v1/create -d tea --save 3.cmtp --retry 1m",
        "call shop/v1/create -d tea --save 4.cmtp --pending p",
        "put 0x001:color blue",
        "del 0x001:color",
        "batch 0x001 lines",
        "pub news hello",
        "group seek news readers 1 --json",
        "name register shop.mcom 0xS:echo",
    ] {
        let output = shop.run_with_full_output(line);
        assert_has(&output.exited(7).err(), &["No space left", "has run"]);
    }
    // The stored request fetches the response that was not printed.
    assert_eq!(user.run("call shop/v1/create -d tea --pending p").succeeded().out(), "ok");
    assert_eq!(shop.upstream.take().len(), 5);
    assert_has(
        &user.run("call shop/v1/create -d tea --save /dev/full").exited(7).err(),
        &["not saved", "has run"],
    );

    // Reads and their logins are safe to repeat.
    shop.run_with_full_output("call shop/v1/list --save 5.cmtp").exited(2);
    shop.run_with_full_output("call 0xS:echo -d hi --login --token=").exited(2);
    assert_has(
        &shop.run_with_full_output("call 0xSW:0x001:absent --delete --json").exited(1).err(),
        &["was rejected"],
    );
    user.run("verify 1.cmtp 2.cmtp 3.cmtp 4.cmtp 5.cmtp").succeeded();
}

#[test]
fn a_write_has_its_proof_without_the_receipt() {
    let Shop { user, .. } = Shop::new();
    fs::write(user.home.file("policy"), "quorum none\n").unwrap();
    let output = user.run(
        "call shop/v1/create -d tea --save a.cmtp --receipt witnessed --witnesses policy --timeout 3",
    );
    assert_has(&output.exited(4).err(), &["has run"]);
    user.run("verify a.cmtp").succeeded();
}

#[test]
fn a_signal_reports_a_write_in_flight() {
    let shop = Shop::new();
    for (line, name, code, is_write) in [
        ("call shop/v1/create -d tea", "INT", 130, true),
        ("call shop/v1/create -d tea --retry 1m", "TERM", 143, true),
        ("call shop/v1/list", "INT", 130, false),
    ] {
        let (child, _held) = shop.hold(line);
        signal(child.id(), name);
        let message = error(&child.wait_with_output().unwrap(), code);
        assert_eq!(
            message.contains("may or may not have taken effect"),
            is_write,
            "{line}: {message}"
        );
    }
}

#[test]
fn an_unknown_outcome_never_advises_a_new_call() {
    // [IDM-10]
    let shop = Shop::new();
    for status in [400, 401, 408, 429, 500, 503] {
        let (child, held) = shop.hold("call shop/v1/create -d tea");
        held.respond(status, &[("retry-after", "1")], b"");
        let message = error(&child.wait_with_output().unwrap(), 1);
        assert_has(&message, &["may or may not have taken effect"]);
        for advice in ["then call again", "try again", "fix the request"] {
            assert!(!message.contains(advice), "{message}");
        }
    }
}
