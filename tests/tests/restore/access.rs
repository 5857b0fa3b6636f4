//! The policies, peers, members and sessions of a restored node.

use std::fs;
use std::path::{Path, PathBuf};

use cmtp_tests::mesh::Mesh;
use cmtp_tests::{Home, Node, OutputExt};

use super::{back_up, path, restore, stop};

#[test]
fn a_removed_permit_stays_removed() {
    // [LOG-32]
    let losses: [fn(&Path); 3] = [
        |_| {},
        |data| fs::remove_dir_all(data.join("journal")).unwrap(),
        |data| fs::remove_dir_all(data.join("policies")).unwrap(),
    ];
    for lose in losses {
        let home = Home::new();
        let mut node = with_permit();
        let backup = back_up(&node, &home, "backup");
        remove_permit(&mut node);
        stop(&mut node);
        lose(node.data());
        // The second restore replaces the result of the first.
        for _ in 0..2 {
            node.cmtpd(&["restore", path(&backup)]).succeeded();
            assert!(!permit(&node).exists() && node.data().join("policies/default.cedar").exists());
        }
        node.restart();
    }
}

#[test]
fn the_policies_of_an_older_backup_do_not_replace_those_of_a_newer_one() {
    // [LOG-32]
    let home = Home::new();
    let mut node = with_permit();
    let older = back_up(&node, &home, "older");
    remove_permit(&mut node);
    let newer = back_up(&node, &home, "newer");
    stop(&mut node);
    fs::remove_dir_all(node.data()).unwrap();
    node.cmtpd(&["restore", path(&older), "--keep-api-keys"]).succeeded();
    node.restart();
    assert!(permit(&node).exists());
    restore(&mut node, &newer);
    assert!(!permit(&node).exists());
}

#[test]
fn a_backup_with_members_does_not_start_without_a_restore() {
    // [LOG-30]
    let mut node = Node::start("");
    let ada = Home::new();
    node.cmtpd(&["member", "add", "ada", &ada.did, "--group", "editors"]).succeeded();
    let backup = back_up(&node, &ada, "backup");
    let copy = Node::stopped(&backup);
    let error = copy.cmtpd(&["serve", "--listen", "127.0.0.1:0"]).exited(1).err();
    assert!(error.contains("pass it to `cmtpd restore`"), "{error}");
    stop(&mut node);
    node.cmtpd(&["restore", path(&backup)]).succeeded();
    node.restart();
}

#[test]
fn access_that_may_have_been_removed_returns_only_by_choice() {
    // [LOG-30]
    // What is lost, the choice, the member's state, and whether the node has the backup's secrets.
    for (lost, choice, state, has_secrets) in [
        ("", "--drop-api-keys", "removed", false),
        ("", "--keep-api-keys", "active", true),
        ("journal", "--drop-api-keys", "removed", true),
    ] {
        let (mut node, ada, bob) = (Node::start(""), Home::new(), Home::new());
        node.cmtpd(&["member", "add", "ada", &ada.did, "--group", "editors"]).succeeded();
        node.cmtpd(&["member", "invite", "carl"]).succeeded();
        bob.cmtp(["login", &format!("cmtp://{}@{}", node.did, node.address), "--yes"]).succeeded();
        let token = node.grant(&bob.did, &["--read", "0xS:**"]);
        let backup = back_up(&node, &ada, "backup");
        stop(&mut node);
        let secret = |node: &Node| {
            let keys = fs::read_to_string(node.data().join("online.keys")).unwrap();
            keys.lines().find(|line| line.starts_with("secret ")).unwrap().to_owned()
        };
        let before = secret(&node);
        fs::remove_dir_all(node.data().join(lost)).unwrap();
        fs::create_dir(node.data().join(lost)).unwrap();
        let error = node.cmtpd(&["restore", path(&backup)]).exited(1).err();
        assert!(error.contains(choice), "{error}");
        node.cmtpd(&["restore", path(&backup), choice]).succeeded();
        node.restart();

        // The invitation would be a second line.
        assert_eq!(node.cmtpd(&["member", "list", "--json"]).succeeded().json()["state"], state);
        assert!(!node.cmtpd(&["sessions", "--json"]).succeeded().out().contains(&bob.did));
        assert_eq!(secret(&node) == before, has_secrets, "{lost} {choice}");
        let call = bob.cmtp(["call", &node.url("0xS:echo"), "--token", &token]);
        assert_eq!(call.status.success(), has_secrets, "{call:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_peer_stays_removed() {
    // [LOG-32]
    let mut mesh = Mesh::start().await;
    let backup = back_up(&mesh.bank, &mesh.ada, "backup");
    stop(&mut mesh.bank);
    let peers = mesh.bank.data().join("peers");
    let peer = fs::read_dir(peers).unwrap().next().unwrap().unwrap().path();
    fs::remove_dir_all(&peer).unwrap();
    mesh.bank.cmtpd(&["restore", path(&backup)]).succeeded();
    assert!(!peer.exists());
}

/// Starts a node whose journal has a further permit.
fn with_permit() -> Node {
    let mut node = Node::start("");
    stop(&mut node);
    fs::write(permit(&node), "permit (principal, action, resource);\n").unwrap();
    node.restart();
    node
}

fn remove_permit(node: &mut Node) {
    stop(node);
    fs::remove_file(permit(node)).unwrap();
    node.restart();
}

fn permit(node: &Node) -> PathBuf {
    node.data().join("policies/desk.cedar")
}
