//! One member with a restored, cloned or damaged disk, or a wrong clock.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_tests::clock::Clock;
use cmtp_tests::cluster::{Cluster, fails, succeeds};
use cmtp_tests::load::entries;
use cmtp_tests::witness::until;
use cmtp_tests::{Node, OutputExt, copy, files, stdout_of, text};
use futures::future::try_join_all;
use tokio::task::block_in_place;

use crate::cluster::{CONFIG, User, Watched, assert_sound, await_status, move_member_port};
use crate::erase::grep;

const COLOR: &str = "0xS:0x001:color";

fn write_color(user: &User, cluster: &Cluster, color: &str) {
    user.body(&cluster.url("0xSW:0x001:color"), &["--data", color]);
}

/// Copies the data directory of a running member, as a snapshot of its disk would.
fn snapshot(cluster: &Cluster, id: u64) -> PathBuf {
    let snapshot = cluster.file("snapshot");
    cluster[id].signal("STOP");
    copy(cluster[id].data(), &snapshot);
    cluster[id].signal("CONT");
    snapshot
}

fn restore(member: &Node, snapshot: &Path) {
    fs::remove_dir_all(member.data()).unwrap();
    fs::rename(snapshot, member.data()).unwrap();
}

#[test]
fn a_leader_from_an_older_disk_does_not_overrule_the_others() {
    // [CLU-32]
    let mut cluster = Cluster::start(CONFIG, 3);
    let (user, leader, followers) =
        (User::new(cluster.any()), cluster.leader(), cluster.followers());
    write_color(&user, &cluster, "old");
    let older = snapshot(&cluster, leader);
    for color in ["red", "green", "blue", "white", "black", "new"] {
        write_color(&user, &cluster, color);
    }
    cluster.command(&["cluster", "check"]);
    cluster.ids().into_iter().for_each(|id| cluster[id].kill());
    restore(&cluster[leader], &older);
    [leader].iter().chain(&followers).for_each(|id| cluster[*id].restart());
    assert_eq!(user.body(&cluster.url(COLOR), &[]), "new");
    cluster.command(&["cluster", "check"]);
    assert_sound(&cluster, &[]);
}

#[test]
fn a_clone_of_the_leader_stops_itself() {
    // [CLU-34]
    let cluster = Cluster::start(CONFIG, 3);
    let (user, data) = (User::new(cluster.any()), snapshot(&cluster, cluster.leader()));
    move_member_port(&data);
    let clone = Node::launch_in(&data, CONFIG, &[]);
    clone.await_log("another process runs as member");
    write_color(&user, &cluster, "blue");
    cluster.command(&["cluster", "check"]);
}

#[test]
fn a_member_with_another_history_stops_and_keeps_its_data() {
    // [CLU-33] [CLU-35] Member 3 forgets a write while its only other copy, on member 1, is down.
    let mut cluster = Cluster::start(CONFIG, 3);
    let user = User::new(cluster.any());
    write_color(&user, &cluster, "old");
    cluster.command(&["cluster", "transfer", "1"]);
    cluster.command(&["cluster", "check"]);
    let older = snapshot(&cluster, 3);
    cluster[2].kill();
    write_color(&user, &cluster, "precious");
    cluster.command(&["cluster", "transfer", "1"]);
    // A member saves its position when it is asked to purge, or within a second.
    let length = entries(&cluster[1]).len();
    until("member 1 has saved its position", || {
        let mark = fs::read(cluster[1].data().join("cluster/raft/applied")).unwrap();
        let next = text(&mark).split("\"next\":").nth(1)?.split(',').next()?.parse::<usize>();
        (next.ok()? >= length).then_some(())
    });
    [1, 3].into_iter().for_each(|id| cluster[id].kill());
    restore(&cluster[3], &older);
    [2, 3].into_iter().for_each(|id| cluster[id].restart());
    // The first user has seen the lost entries.
    let other = User::new(&cluster[2]);
    assert_eq!(other.body(&cluster.url(COLOR), &[]), "old");

    Watched::restart(&mut cluster, 1, &[]);
    // Either the leader's entries or the comparison of the journals shows the conflict first.
    cluster[1].await_log("To continue with the majority's history, replace this member");
    assert_eq!(cluster[1].wait().code(), Some(1));
    cluster[1].kill();
    let error = fails(&cluster[1], &["serve", "--listen", "127.0.0.1:0"]);
    assert!(error.contains("Keep this data directory") && !error.contains("empty"), "{error}");
    assert!(entries(&cluster[1]).len() >= length);
    write_color(&other, &cluster, "green");
}

/// Starts a cluster with a large value, and flips a bit of it on member 2, in a file of this kind.
fn with_damage(extension: &str) -> (Cluster, User, String) {
    let mut cluster = Cluster::start(CONFIG, 3);
    let (user, file, value) =
        (User::new(cluster.any()), cluster.file("value"), "x".repeat(400_000));
    fs::write(&file, &value).unwrap();
    for key in ["color", "second", "third", "fourth"] {
        let target = cluster.url(&format!("0xSW:0x001:{key}"));
        user.body(&target, &["--data", &format!("@{}", file.display())]);
    }
    let segment = cluster[2].data().join(format!("journal/{:020}.entries", 0));
    until("the first file is a segment", || segment.exists().then_some(()));
    cluster.command(&["cluster", "check"]);
    cluster.stop(2);
    let is_write = |it: &serde_json::Value| it["executed_write"] == true && it["opcode"] == "0xSW";
    let entry = entries(&cluster[2]).iter().position(is_write).unwrap();
    let path = files(cluster[2].data(), &[extension]).into_iter().min().unwrap();
    let mut bytes = fs::read(&path).unwrap();
    bytes[if extension == "keys" { 64 * entry } else { 200_000 }] ^= 1;
    fs::write(path, bytes).unwrap();
    cluster[2].restart();
    (cluster, user, value)
}

#[test]
fn the_check_finds_a_damaged_record() {
    // [CLU-37]
    let (mut cluster, ..) = with_damage("records");
    until("the check names the member", || {
        let output = cluster[1].cmtpd(&["cluster", "check"]);
        assert!(!output.status.success(), "{output:?}");
        output.out().contains("member 2: its journal is damaged").then_some(())
    });
    // A restart does not hide it.
    let damaged = Watched::restart(&mut cluster, 2, &[]);
    damaged.shows("/healthz", &["has a damaged journal"]);
    await_status(&cluster[1], "  damaged\n");
    assert!(fails(&cluster[1], &["cluster", "transfer", "2"]).contains("fit to lead"));
    // [CLU-47]
    let error = fails(&cluster[2], &["backup", cluster.file("backup").to_str().unwrap()]);
    assert!(error.contains("journal is damaged"), "{error}");
}

#[test]
fn an_erasure_does_not_skip_a_message_that_only_this_member_cannot_read() {
    // [CLU-48]
    let (cluster, user, _) = with_damage("keys");
    let root = cluster.root();
    let erase = |of| ["erase", "--forget", "--yes", "--root", &root, "--of", of];
    for of in ["0xS:0x001:second", COLOR] {
        let error = fails(&cluster[2], &erase(of));
        assert!(error.contains("run this command on another member"), "{of}: {error}");
    }
    assert!(succeeds(&cluster[1], &erase(COLOR)).contains("forgotten"));
    for target in ["0xS:0x001:second", COLOR] {
        let output = user.command(&["get", &cluster.url(target)]).output().unwrap();
        assert!(!output.status.success() && output.stdout.len() < 1000, "{target}");
    }
}

#[test]
fn a_leader_that_cannot_decrypt_a_value_hands_over() {
    // [CLU-37] No checksum covers a key.
    let (cluster, user, value) = with_damage("keys");
    cluster.command(&["cluster", "transfer", "2"]);
    assert!(user.body(&cluster.url(COLOR), &[]) == value);
    assert_ne!(cluster.leader(), 2);
}

#[test]
fn a_damaged_key_is_not_copied_to_a_new_member() {
    // [CLU-37]
    let (mut cluster, user, value) = with_damage("keys");
    cluster.command(&["cluster", "transfer", "2"]);
    cluster.remove(3);
    let new = cluster.add(&cluster.file("new"));
    cluster.command(&["cluster", "transfer", &new.to_string()]);
    assert!(user.body(&cluster.url(COLOR), &[]) == value);
    succeeds(&cluster[new], &["journal", "check"]);
}

#[test]
fn a_member_with_older_or_damaged_online_keys_does_not_use_them() {
    // [CLU-39]
    let mut cluster = Cluster::start(CONFIG, 3);
    let [file, other] = [2, 1].map(|id| cluster[id].data().join("online.keys"));
    let older = fs::read(&file).unwrap();
    cluster.command(&["keys", "rotate", "--root", &cluster.root()]);
    cluster.command(&["cluster", "check"]);
    // The Raft log has the new keys until it is purged.
    until("the rotation is complete", || {
        grep(&cluster[2].data().join("cluster"), b"online-keys-v0").is_empty().then_some(())
    });
    cluster.stop(2);
    fs::write(&file, older).unwrap();
    Watched::restart(&mut cluster, 2, &[]);
    write_color(&User::new(&cluster[1]), &cluster, "blue");
    cluster[2].await_log("online.keys has key list 1, but the cluster uses list 2");

    // No signature covers the secret.
    let current = fs::read_to_string(&other).unwrap();
    let mut damaged = current.clone().into_bytes();
    let digit = &mut damaged[current.find("\nsecret ").unwrap() + 20];
    *digit = if *digit == b'2' { b'3' } else { b'2' };
    cluster[2].kill();
    fs::write(&file, damaged).unwrap();
    cluster[2].restart();
    await_status(&cluster[1], "has a damaged file online.keys");
    assert!(fails(&cluster[1], &["cluster", "transfer", "2"]).contains("fit to lead"));

    cluster.stop(2);
    fs::write(&file, current).unwrap();
    cluster[2].restart();
    cluster.command(&["cluster", "check"]);
    assert_sound(&cluster, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_tiles_are_rewritten_and_give_no_wrong_proof() {
    // [CLU-37] Two tiles fill up, so that the first is not part of the tree's edge.
    let cluster = block_in_place(|| Cluster::start(CONFIG, 1));
    let (user, saved) = (User::new(cluster.any()), cluster.file("saved"));
    user.body(&cluster.url("0xS:echo"), &["--save", saved.to_str().unwrap()]);
    let connection = cluster.caller().connect().await;
    let echo = || connection.call(Request::new(Fqmn::parse("0xS:0x001:color").unwrap()));
    for _ in 0..20 {
        try_join_all((0..30).map(|_| echo())).await.unwrap();
    }
    user.body(&cluster.url("0xS:echo"), &["--receipt", "proof"]);
    let damage = |name: &str| {
        let path = cluster[1].data().join("log/0/tile").join(name);
        let intact = fs::read(&path).unwrap();
        fs::write(&path, [&intact[..5_000], &[!intact[5_000]], &intact[5_001..]].concat()).unwrap();
        move || fs::read(&path).unwrap() == intact
    };
    let is_intact = damage("0/000");
    stdout_of(&mut user.command(&["prove", saved.to_str().unwrap(), &cluster.url("")]));
    assert!(is_intact());
    let is_intact = damage("entries/001");
    cluster.command(&["cluster", "check"]);
    assert!(is_intact());
}

#[test]
fn a_wrong_clock_dates_no_entry() {
    // [CLU-23]
    let (mut cluster, clock) = (Cluster::start(CONFIG, 3), Clock::new());
    let (user, variables) = (User::new(cluster.any()), clock.variables());
    let wrapper: Vec<&str> =
        ["env"].into_iter().chain(variables.iter().map(String::as_str)).collect();
    Watched::restart(&mut cluster, 3, &wrapper);
    cluster.command(&["cluster", "transfer", "3"]);
    // It jumps on the leader.
    clock.set("+1d");
    write_color(&user, &cluster, "blue");
    cluster[3].await_log("has a clock that differs from the majority's");

    // It stays wrong on one of two survivors.
    cluster.command(&["cluster", "transfer", "1"]);
    await_status(&cluster[2], "  wrong clock\n");
    cluster[1].kill();
    write_color(&user, &cluster, "green");
    assert_eq!(cluster.leader(), 2);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros();
    let last = entries(&cluster[2]).last().unwrap()["time"].as_u64().unwrap();
    assert!(u128::from(last) < now + 3_600_000_000, "{last}");
}

#[test]
fn members_warn_of_entries_from_the_future() {
    // [CLU-23] Nothing contradicts the clock of a sole member.
    let (mut cluster, clock) = (Cluster::start(CONFIG, 1), Clock::new());
    let variables = clock.variables();
    let wrapper: Vec<&str> =
        ["env"].into_iter().chain(variables.iter().map(String::as_str)).collect();
    clock.set("+1h");
    let member = Watched::restart(&mut cluster, 1, &wrapper);
    cluster.command(&["cluster", "check"]);
    clock.set("+0");
    member.shows("/healthz", &["earlier than the journal's last entry"]);
}
