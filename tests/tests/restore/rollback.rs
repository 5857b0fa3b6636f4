//! A node that starts from an older copy without declaring a restore.

use std::fs;

use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Fixture, Home, Node, OutputExt, copy, mesh};

use super::{FAST_LOG, copy_back, post, stop};

#[test]
fn no_command_uses_a_rolled_back_node() {
    // [QUI-28]
    let mut fixture = Fixture::start(FAST_LOG);
    fixture.succeeds("put", "0x001:balance", &["100"]);
    fixture.succeeds("pub", "orders", &["one"]);
    let older = fixture.home.file("older");
    stop(&mut fixture.node);
    copy(fixture.node.data(), &older);
    fixture.node.restart();
    fixture.succeeds("call", "0xSW:0x001:balance", &["--data", "0", "--receipt", "proof"]);
    fixture.succeeds("get", "0x001:balance", &[]);
    stop(&mut fixture.node);
    copy_back(&fixture.node, &older);
    fixture.node.restart();
    let commands: [(_, _, &[&str]); 4] = [
        ("get", "0x001:balance", &[]),
        // The node rejects this read at admission.
        ("call", "0xA:counter:count", &[]),
        ("put", "0x001:balance", &["50"]),
        ("sub", "orders", &["--from", "1", "--count", "1"]),
    ];
    for (command, target, arguments) in commands {
        let output = fixture.run(command, target, arguments);
        let error = output.exited(4).err();
        assert!(
            output.stdout.is_empty() && error.contains("cmtp audit accept"),
            "{command}: {error}"
        );
    }
    // The write was not sent.
    fixture.switch_user(Home::new());
    assert_eq!(fixture.succeeds("get", "0x001:balance", &[]), "100");
}

#[test]
fn the_comparison_adds_no_entry_to_the_journal() {
    // [LOG-27]
    let fixture = Fixture::start(FAST_LOG);
    let index =
        || fixture.call("0xS:echo", &["--json"]).succeeded().json()["seal"]["r0"]["index"].as_u64();
    fixture.succeeds("call", "0xS:echo", &["--receipt", "proof"]);
    assert_eq!(index().map(|first| first + 1), index());
}

#[test]
fn a_door_that_stays_connected_notices_a_rollback() {
    // [QUI-28]
    let counter = mesh::Counter::start();
    let (mut node, home) =
        (Node::start(&(FAST_LOG.to_owned() + &counter.api("shop"))), Home::new());
    let door = ApiDoor::start(&node, &home, "shop", &[]);
    assert_eq!(post(&door, "first"), 200);
    let older = super::back_up(&node, &home, "older");
    fs::remove_file(older.join("copied-while-running")).unwrap();
    assert_eq!(post(&door, "lost"), 200);
    let size = || cmtp_tests::Verdict::of(node.data(), &node.did, "--log-only").count("entries");
    let (size, directory) = (size().to_string(), home.file("logs"));
    until("the door has stored a checkpoint with that call", || {
        let mut notes = fs::read_dir(&directory)
            .ok()?
            .filter_map(|it| fs::read_to_string(it.ok()?.path()).ok());
        notes.any(|note| note.lines().nth(1) == Some(&size)).then_some(())
    });
    stop(&mut node);
    copy_back(&node, &older);
    node.restart();
    assert_eq!([post(&door, "later"), post(&door, "later")], [502; 2]);
    assert_eq!(counter.count("later"), 0);
}
