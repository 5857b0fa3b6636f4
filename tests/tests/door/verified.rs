//! Verification of door responses without the node, the door or a network.

use std::fs;
use std::process::{Command, Output};

use cmtp_tests::{Node, OutputExt, binary};

use super::scene::{Door, uuid};

/// Runs `cmtp verify` in an empty network namespace, where even loopback is down.
fn verify(door: &Door, arguments: &[&str]) -> Output {
    let mut command = Command::new("unshare");
    command.args(["--user", "--net"]).arg(binary("cmtp")).arg("verify").args(arguments);
    command.env("CMTP_HOME", door.home.file("")).output().expect("unshare is there")
}

#[test]
fn only_the_response_to_this_request_verifies() {
    let node = Node::start("");
    let (door, other) = (Door::open(&node, &[]), Door::open(&node, &[]));
    let save = |door: &Door, name: &str, id: &str, url: &str, body: &str| {
        let key = format!("idempotency-key: {id}");
        let accept = "accept: application/cmtp";
        let file = door.curl(&[url, "-d", body, "-H", &key, "-H", accept]);
        let path = door.home.file(name);
        fs::write(&path, file).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let (echo, id, before) = ("http://d/0xS:echo", uuid(), uuid());
    let good = save(&door, "good.cmtp", &id, echo, "coffee");
    let yesterday = save(&door, "yesterday.cmtp", &before, echo, "coffee");
    let theirs = save(&other, "theirs.cmtp", &id, echo, "coffee");
    let body = save(&door, "body.cmtp", &uuid(), echo, "toffee");
    let query = save(&door, "query.cmtp", &uuid(), "http://d/0xS:echo?page=2", "coffee");
    let changed = door.home.file("changed.cmtp").to_str().unwrap().to_owned();
    let mut bytes = fs::read(&good).unwrap();
    let at = bytes.windows(6).rposition(|it| it == b"coffee").unwrap();
    bytes[at] ^= 1;
    fs::write(&changed, bytes).unwrap();

    let asked = ["--pin", &node.did, "--asked", "0xS:echo", "--data", "coffee"];
    let with_id = [&asked[..], &["--id", &id]].concat();
    let page = [&asked[..], &["-H", "http-query: page=2"]].concat();
    let time = ["--pin", &node.did, "--asked", "0xS:time"];
    let by = [&asked[..], &["--by", &other.home.did]].concat();
    for (file, question, exit, says) in [
        (&good, &asked[..], 0, "authentic"),
        (&good, &with_id, 0, "authentic"),
        (&yesterday, &with_id, 4, "responds to a different request"),
        (&theirs, &with_id, 4, &other.home.did),
        (&theirs, &by, 0, "authentic"),
        (&changed, &with_id, 4, "invalid"),
        (&body, &asked, 4, "a different body"),
        (&good, &time, 4, "was for 0xS:echo"),
        (&query, &asked, 4, "page=2"),
        (&query, &page, 0, "authentic"),
        (&good, &page, 4, "http-query"),
    ] {
        let output = verify(&door, &[&[file.as_str()], question].concat());
        let said = [&output.stdout[..], &output.stderr].concat();
        let said = String::from_utf8_lossy(&said);
        assert_eq!(output.status.code(), Some(exit), "{file} {question:?}: {said}");
        assert!(said.contains(says), "{file} {question:?}: {said}");
    }
}

#[test]
fn every_field_of_the_request_is_compared() {
    let node = Node::start("");
    let door = Door::open(&node, &["--write", "0xS:**"]);
    let file = door.home.file("saved.cmtp");
    let file = file.to_str().unwrap();
    let call = |line: &str| {
        let line = format!("call {} --token {} --save {file}", node.url(line), door.token);
        let output = door.home.cmtp(line.split(' '));
        output.succeeded();
    };
    let check = |asked: &str, exit: i32, says: &str| {
        let line = format!("{file} --pin {} --asked {asked}", node.did);
        let output = verify(&door, &Vec::from_iter(line.split(' ')));
        let said = output.both();
        assert!(output.status.code() == Some(exit) && said.contains(says), "{asked}: {said}");
    };
    call("0xSW:0x001:k -d 1000 -H if-state-version:0");
    check("0xSW:0x001:k -d 1000", 4, "-H 'if-state-version: 0'");
    check("0xSW:0x001:k -d 1000 -H if-state-version:0", 0, "authentic");
    call("0xS:0x001:k -H version:1 -H accept:text/plain");
    check("0xS:0x001:k", 4, "-H 'version: 1'");
    check("0xS:0x001:k -H version:1", 0, "authentic");
    check("0xS:0x001:k -H version:1 -H accept:text/html", 4, "accept");
    // A service may read the second of two fields with one name.
    call("0xS:echo -H x-account:mine -H x-account:theirs");
    check("0xS:echo -H x-account:mine", 4, "x-account");
    check("0xS:echo -H x-account:theirs -H x-account:mine", 4, "x-account");
    check("0xS:echo -H x-account:mine -H x-account:theirs", 0, "authentic");
    for withheld in ["0xS:echo other words", "0xS:echo -H x-account:other"] {
        call(withheld);
        assert!(door.home.cmtp(["disclose", file, "--body", "-o", file]).status.success());
        check("0xS:echo", 4, "withholds a field");
    }

    let curl = |line: &str| {
        let options = ["-H", "accept: application/cmtp", "-o", file];
        door.curl(&Vec::from_iter(line.split(' ').chain(options)));
    };
    curl("http://d/0xSW:0x001:k -d 0 -H content-type:application/json");
    check("0xSW:0x001:k -d 0", 4, "-H 'content-type: application/json'");
    curl("http://d/0xS:0x001:k");
    check("0xS:0x001:k", 0, "authentic");
    curl("http://d/0xSW:0x001:k -X DELETE");
    check("0xSW:0x001:k", 4, "-H 'http-method: DELETE'");
}
