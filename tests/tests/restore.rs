//! Restores from a backup, as the operator, callers, peers, witnesses and auditors see them.

mod access;
mod auditors;
mod erasures;
mod first_checkpoint;
mod model;
mod rollback;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use cmtp_client::{Events, Fqmn, Group};
use cmtp_spec::Status;
use cmtp_tests::cluster::Cluster;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::load::Caller;
use cmtp_tests::mesh::{Counter, Mesh};
use cmtp_tests::witness::until;
use cmtp_tests::{Fixture, Home, Node, OutputExt, copy, stdout_of};

const FAST_LOG: &str = "[log]\ninterval-ms = 20\n";

/// Posts `body` through a door, and returns the status.
pub(crate) fn post(door: &ApiDoor, body: &str) -> u16 {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "--data", body]);
    stdout_of(curl.arg(door.url("/pay"))).parse().unwrap()
}

fn path(file: &Path) -> &str {
    file.to_str().unwrap()
}

fn back_up(node: &Node, home: &Home, name: &str) -> PathBuf {
    let backup = home.file(name);
    node.cmtpd(&["backup", path(&backup)]).succeeded();
    backup
}

/// Stops a node so that its clients notice at once.
fn stop(node: &mut Node) {
    node.signal("TERM");
    node.wait();
}

fn restore(node: &mut Node, backup: &Path) -> Output {
    stop(node);
    let output = node.cmtpd(&["restore", path(backup)]);
    output.succeeded();
    node.restart();
    output
}

/// Replaces the data of a stopped node with a copy of `backup`, without `cmtpd restore`.
fn copy_back(node: &Node, backup: &Path) {
    fs::remove_dir_all(node.data()).unwrap();
    copy(backup, node.data());
}

/// Rotates the keys of a stopped node, and continues with a new token.
fn rotate(fixture: &mut Fixture, options: &[&str]) {
    stop(&mut fixture.node);
    fixture.node.cmtpd(&[&["keys", "rotate"], options].concat()).succeeded();
    fixture.node.restart();
    renew(fixture);
}

fn renew(fixture: &mut Fixture) {
    fixture.token =
        fixture.node.grant(&fixture.home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
}

/// Saves a response once a checkpoint covers it.
fn save(fixture: &Fixture, name: &str) -> PathBuf {
    let file = fixture.home.file(name);
    fixture.succeeds("call", "0xS:echo", &["--data", name, "--save", path(&file)]);
    fixture.succeeds("call", "0xS:echo", &["--receipt", "proof"]);
    file
}

fn verify(fixture: &Fixture, file: &Path) -> Output {
    fixture.home.cmtp(["verify", path(file)])
}

fn prove(fixture: &Fixture, file: &Path) -> Output {
    fixture.home.cmtp(["prove", path(file), &fixture.node.url(""), "--token", &fixture.token])
}

#[test]
fn a_proof_by_a_key_that_the_restore_lost_stays_authentic() {
    // [RCP-17] [NKY-18]
    let mut fixture = Fixture::start(FAST_LOG);
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    rotate(&mut fixture, &[]);
    let paid = save(&fixture, "paid");
    stop(&mut fixture.node);
    copy_back(&fixture.node, &backup);
    fixture.node.restart();
    // One rotation passes the lost list's number.
    rotate(&mut fixture, &[]);
    fixture.succeeds("call", "0xS:echo", &[]);
    let shown = verify(&fixture, &paid).succeeded().out();
    assert!(shown.contains("lacks the sealing key, as after a restore"), "{shown}");
}

#[test]
fn a_restore_keeps_the_later_keys_and_their_marks() {
    // [NKY-18] [LOG-8]
    let mut fixture = Fixture::start(FAST_LOG);
    let kept = save(&fixture, "kept");
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    save(&fixture, "lost");
    rotate(&mut fixture, &["--now"]);
    let later = save(&fixture, "later");
    restore(&mut fixture.node, &backup);
    renew(&mut fixture);
    fixture.succeeds("call", "0xS:echo", &[]);
    assert!(!verify(&fixture, &later).succeeded().out().contains("lacks"));
    verify(&fixture, &kept).exited(5);
    prove(&fixture, &kept).succeeded();
    Home::empty().cmtp(["verify", path(&kept), "--pin", &fixture.node.did]).succeeded();
}

#[test]
fn the_right_backup_after_a_wrong_one_keeps_the_keys_and_marks_of_both() {
    // [NKY-18]
    let mut fixture = Fixture::start(FAST_LOG);
    let stolen = save(&fixture, "stolen");
    let wrong = back_up(&fixture.node, &fixture.home, "wrong");
    rotate(&mut fixture, &["--now"]);
    let right_proof = save(&fixture, "right.cmtp");
    let right = back_up(&fixture.node, &fixture.home, "right");
    stop(&mut fixture.node);
    fs::remove_dir_all(fixture.node.data()).unwrap();
    fixture.node.cmtpd(&["restore", path(&wrong), "--keep-api-keys"]).succeeded();
    fixture.node.restart();
    renew(&mut fixture);
    let wrong_proof = save(&fixture, "wrong.cmtp");
    restore(&mut fixture.node, &right);
    // This user knows only the newest key list.
    let _files = std::mem::replace(&mut fixture.home, Home::new());
    renew(&mut fixture);
    fixture.succeeds("call", "0xS:echo", &[]);
    verify(&fixture, &stolen).exited(5);
    for proof in [right_proof, wrong_proof] {
        assert!(!verify(&fixture, &proof).succeeded().out().contains("lacks"));
    }
}

#[test]
fn a_restore_revives_no_revoked_token_and_no_rights_of_members() {
    // [LOG-30]
    let mut fixture = Fixture::start("");
    let (ada, bob, eve) = (Home::new(), Home::new(), Home::new());
    let member =
        |node: &Node, args: &[&str]| node.cmtpd(&[&["member"], args].concat()).succeeded().out();
    member(&fixture.node, &["add", "ada", &ada.did, "--group", "editors"]);
    member(&fixture.node, &["add", "bob", &bob.did, "--group", "editors", "--group", "admins"]);
    member(&fixture.node, &["invite", "carl", "--group", "editors"]);
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    member(&fixture.node, &["remove", "ada"]);
    member(&fixture.node, &["add", "bob", "--group", "editors", "--group", "owners"]);
    member(&fixture.node, &["remove", "carl"]);
    member(&fixture.node, &["add", "eve", &eve.did, "--group", "admins"]);
    fixture.node.cmtpd(&["revoke", &fixture.home.did]).succeeded();
    restore(&mut fixture.node, &backup);
    let call = ["call", &fixture.node.url("0xS:echo"), "--token", &fixture.token];
    assert!(fixture.home.cmtp(call).exited(1).err().contains("401"));
    let listed = member(&fixture.node, &["list", "--json"]);
    let listed =
        listed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let mut listed = Vec::from_iter(listed.map(|it| format!("{} {}", it["state"], it["groups"])));
    listed.sort();
    assert_eq!(listed, [r#""active" ["editors"]"#, r#""removed" []"#]);
}

#[test]
fn no_erasure_succeeds_beside_replaced_data() {
    // [ERA-13]
    let mut fixture = Fixture::start("");
    for key in ["0x001:first", "0x001:second"] {
        fixture.succeeds("put", key, &["private"]);
    }
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    fixture.succeeds("put", "0x001:lost", &["private"]);
    stop(&mut fixture.node);
    let restored = fixture.node.cmtpd(&["restore", path(&backup), "--json"]).succeeded().json();
    fixture.node.restart();
    let erase = |target: &str| fixture.node.cmtpd(&["erase", "--forget", "--yes", "--of", target]);
    for target in ["0xS:0x001:first", "0xS:0x001:lost"] {
        let error = erase(target).exited(1).err();
        let (_, cause) = error.split_once("the erasure is incomplete").expect(&error);
        assert!(cause.contains("before-restore-"), "{error}");
    }
    // The node's own copy is erased all the same.
    let get = ["get", &fixture.node.url("0x001:first"), "--token", &fixture.token];
    assert!(fixture.home.cmtp(get).exited(1).err().contains("410"));
    fs::remove_dir_all(restored["replaced"].as_str().unwrap()).unwrap();
    erase("0xS:0x001:second").succeeded();
}

#[test]
fn a_backup_warns_of_invalid_policies() {
    let (node, home) = (Node::start(""), Home::new());
    let warning_of = |name: &str| node.cmtpd(&["backup", path(&home.file(name))]).succeeded().err();
    assert!(!warning_of("sound").contains("invalid policies"));
    let policies = node.data().join("policies");
    fs::create_dir_all(&policies).unwrap();
    fs::write(policies.join("broken.cedar"), "permit(").unwrap();
    let warning = warning_of("broken");
    assert!(warning.contains("invalid policies") && warning.contains("broken.cedar"), "{warning}");
}

#[test]
fn prove_works_across_a_restore() {
    // [LOG-8] [LOG-11]
    let mut fixture = Fixture::start(FAST_LOG);
    let kept = save(&fixture, "kept");
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    let lost = save(&fixture, "lost");
    stop(&mut fixture.node);
    copy_back(&fixture.node, &backup);
    fixture.node.restart();
    let proved = prove(&fixture, &kept).succeeded().out();
    assert!(proved.contains("(R1)"), "{proved}");
    let (before, error) = (fs::read(&lost).unwrap(), prove(&fixture, &lost).exited(4).err());
    assert!(!error.contains("invalid") && fs::read(&lost).unwrap() == before, "{error}");
    // The mark is in the new log.
    rotate(&mut fixture, &["--now"]);
    prove(&fixture, &kept).succeeded();
    verify(&fixture, &kept).succeeded();
}

#[test]
fn a_running_door_posts_right_after_a_restore() {
    // [IDM-12] [FRM-23] [QUI-28]
    let counter = Counter::start();
    let (mut node, home) = (Node::start(&counter.api("shop")), Home::new());
    let backup = back_up(&node, &home, "backup");
    let door = ApiDoor::start(&node, &home, "shop", &[]);
    assert_eq!(post(&door, "before"), 200);
    let logs =
        || fs::read_dir(home.file("logs")).ok()?.flatten().find(|it| it.file_name().len() == 32);
    until("the door has stored a checkpoint", logs);
    stop(&mut node);
    copy_back(&node, &backup);
    node.restart();
    assert_eq!((post(&door, "after"), counter.count("after")), (200, 1));
    assert!(door.log().contains("restored from a backup"), "{}", door.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_cannot_acknowledge_a_new_event_with_the_number_of_a_lost_one() {
    // [IDM-12]
    let mut fixture = Fixture::start(FAST_LOG);
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    let caller = Caller::allowed(&fixture.node, &["--read", "0xE:**", "--write", "0xE:**"]);
    let (channel, orders) = (caller.channel(), Fqmn::parse("0xE:orders").unwrap());
    let group = Group::new(channel.clone(), &orders, "billing").unwrap();
    fixture.succeeds("pub", "orders", &["lost"]);
    let mut events = Events::shared(channel, orders, "billing", 1);
    let lost = events.next().await.unwrap().unwrap().sequence();
    drop(events);
    restore(&mut fixture.node, &backup);
    fixture.succeeds("pub", "orders", &["new"]);
    assert_eq!(group.ack(&[lost]).await.unwrap().status(), Status::UNAVAILABLE);
    // A program that starts after the restore works at once.
    let shown = fixture.succeeds("sub", "orders", &["--group", "billing", "--count", "1"]);
    assert!(shown.contains("new"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_carries_new_writes_but_no_lost_ones_after_its_server_is_restored() {
    // [IDM-12] [NKY-18]
    let counter = Counter::start();
    let mut mesh = Mesh::with_bank(&counter.routes("peers = true\n")).await;
    let backup = back_up(&mesh.bank, &mesh.ada, "backup");
    stop(&mut mesh.bank);
    mesh.bank.cmtpd(&["keys", "rotate"]).succeeded();
    mesh.bank.restart();
    mesh.until_status("0xS:echo", Status::OK).await;
    restore(&mut mesh.bank, &backup);
    mesh.until_status("0xS:echo", Status::OK).await;
    let paid = mesh.send(mesh.request("0xSW:pay").body("after")).await;
    assert_eq!((paid.status(), counter.count("after")), (Status::OK, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_to_a_peer_with_a_conflicting_key_list_is_down() {
    // [MSH-3]
    let mut mesh = Mesh::start().await;
    let keys = mesh.bank.data().join("online.keys");
    let first = fs::read(&keys).unwrap();
    let rotate_from_first = |bank: &mut Node| {
        stop(bank);
        fs::write(&keys, &first).unwrap();
        bank.cmtpd(&["keys", "rotate"]).succeeded();
        bank.restart();
    };
    rotate_from_first(&mut mesh.bank);
    mesh.until_status("0xS:echo", Status::OK).await;
    rotate_from_first(&mut mesh.bank);
    let list = || mesh.shop.cmtpd(&["peer", "list"]).both();
    until("the link names the conflict", || {
        list().contains("two different key lists").then_some(())
    });
    mesh.bank.cmtpd(&["keys", "rotate"]).succeeded();
    mesh.until_status("0xS:echo", Status::OK).await;
}

#[test]
fn the_backup_of_a_cluster_becomes_a_single_node() {
    let (cluster, home) = (Cluster::start("", 1), Home::new());
    let token = cluster.any().grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    home.cmtp([
        "call",
        &cluster.url("0xSW:0x001:color"),
        "--token",
        &token,
        "--data",
        "red",
        "--retry",
        "1m",
    ])
    .succeeded();
    let (backup, data) = (back_up(cluster.any(), &home, "backup"), home.file("data"));
    let output = Node::stopped(&data).cmtpd(&[
        "restore",
        path(&backup),
        "--keep-api-keys",
        "--root",
        &cluster.root(),
    ]);
    assert!(output.succeeded().out().contains("cmtpd cluster init"));
    let node = Node::start_in(&data, "", &[]);
    home.cmtp(["put", &node.url("0x001:shape"), "round", "--token", &token]).succeeded();
    assert_eq!(
        home.cmtp(["get", &node.url("0x001:color"), "--token", &token]).succeeded().out().trim(),
        "red"
    );
}

#[test]
fn a_restore_loses_no_files_and_can_be_repeated() {
    let (mut fixture, other) = (Fixture::start(""), Node::start(""));
    let [backup, foreign] = [(&fixture.node, "backup"), (&other, "foreign")]
        .map(|(node, name)| back_up(node, &fixture.home, name));
    let error = |node: &Node, from: &Path| node.cmtpd(&["restore", path(from)]).exited(1).err();
    assert!(error(&fixture.node, &backup).contains("stop it first"));
    stop(&mut fixture.node);
    let data = fixture.node.data().to_owned();
    for (from, text) in
        [(&foreign, "belongs to"), (&data, "inside the data"), (&data.join("log"), "not a backup")]
    {
        assert!(error(&fixture.node, from).contains(text), "{text}");
    }
    std::os::unix::fs::symlink(&foreign, data.join("restoring")).unwrap();
    assert!(error(&fixture.node, &backup).contains("not a directory"));
    assert!(foreign.join("journal").is_dir());
    fs::remove_file(data.join("restoring")).unwrap();
    // An interruption leaves this directory, and may leave the data without its journal.
    fs::create_dir(data.join("restoring")).unwrap();
    fs::write(data.join("notes"), "mine").unwrap();
    let refused = fixture.node.cmtpd(&["serve", "--listen", "127.0.0.1:0"]).exited(1).err();
    assert!(refused.contains("run cmtpd restore again"), "{refused}");
    let restored = fixture.node.cmtpd(&["restore", path(&backup), "--json"]).succeeded().json();
    let replaced = Path::new(restored["replaced"].as_str().unwrap());
    assert!(
        replaced.join("notes").exists()
            && replaced.join("journal").is_dir()
            && !replaced.join("index").exists()
    );
    assert!(data.join("node.key").exists() && !replaced.join("node.key").exists());
    fixture.node.restart();
    fixture.succeeds("put", "0x001:color", &["blue"]);
}

#[test]
fn a_restore_rejects_other_directories_and_leaves_the_root_key_offline() {
    let mut fixture = Fixture::start(FAST_LOG);
    save(&fixture, "any");
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    stop(&mut fixture.node);
    let [other, partial, root] = ["other", "partial", "root.key"].map(|it| fixture.home.file(it));
    fs::create_dir(&other).unwrap();
    fs::write(other.join("index"), "mine").unwrap();
    let error = Node::stopped(&other).cmtpd(&["restore", path(&backup)]).exited(1).err();
    assert!(error.contains("check --data") && other.join("index").exists(), "{error}");

    copy(&backup, &partial);
    fs::remove_file(partial.join("online.keys")).unwrap();
    let error = fixture.node.cmtpd(&["restore", path(&partial)]).exited(1).err();
    assert!(error.contains("damaged"), "{error}");

    let data = fixture.node.data();
    let mut export = Command::new(cmtp_tests::binary("cmtpd"));
    export.args(["keys", "export-root", path(&root), "--data", path(data)]);
    stdout_of(export.env("CMTP_PASSPHRASE", "a long passphrase"));
    fs::write(data.join("online.keys"), "damaged").unwrap();
    fs::write(data.join("later.toml"), "").unwrap();
    fixture.node.cmtpd(&["restore", path(&backup)]).succeeded();
    let has = ["node.key", "node.key.offline", "later.toml"].map(|it| data.join(it).exists());
    assert_eq!(has, [false, true, true]);
}
