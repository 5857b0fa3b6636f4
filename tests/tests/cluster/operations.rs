//! Settings, full disks, backups and the loss of a majority.

use std::fs;
use std::time::Duration;

use cmtp_client::Status;
use cmtp_tests::cluster::{Cluster, fails, succeeds, write_policies};
use cmtp_tests::notes::notes;
use cmtp_tests::witness::until;
use cmtp_tests::{Node, OutputExt, Volume, http, reserve_port, text};
use serde_json::Value;
use tokio::task::block_in_place;
use tokio::time::timeout;

use crate::cluster::{CONFIG, User, on_volumes, send};

const ALL: &str = "permit (principal, action, resource);";
const NO_COLOR: &str = "forbid (principal, action, resource in Fqmn::\"0xS:0x001\");";

#[test]
fn settings_come_from_the_journal() {
    // [CLU-25] [CLU-22]
    let mut cluster = Cluster::start(CONFIG, 3);
    let (user, config) = (User::new(cluster.any()), cluster.file("new.toml"));
    fs::write(&config, format!("{CONFIG}[names]\nrepeat = \"0xS:echo\"\n")).unwrap();
    write_policies(&cluster[1], &format!("{ALL}\n{NO_COLOR}"));
    let apply = ["cluster", "apply", "--config", config.to_str().unwrap()];
    let diff = cluster.command(&[&apply[..], &["--dry-run"]].concat());
    assert!(diff.contains("+repeat") && diff.contains(&format!("+{NO_COLOR}")), "{diff}");
    user.body(&cluster.url("0xSW:0x001:color"), &["--data", "blue"]);
    cluster.command(&[&apply[..], &["--yes"]].concat());

    // A member with stale files leads under the cluster's settings, and records nothing about its own.
    let port = reserve_port();
    write_policies(&cluster[2], ALL);
    fs::write(
        cluster[2].data().join("cmtpd.toml"),
        format!("{CONFIG}[http]\nlisten = \"127.0.0.1:{port}\"\n"),
    )
    .unwrap();
    cluster.command(&["cluster", "check"]);
    let settings = |member: &Node| {
        [cmtp_spec::EntryType::CONFIG, cmtp_spec::EntryType::POLICY].map(|it| notes(member, it))
    };
    cluster.stop(2);
    let before = settings(&cluster[2]);
    cluster[2].restart();
    cluster.command(&["cluster", "transfer", "2"]);
    let denied = user.call(&cluster.url("0xS:0x001:color"), &[]);
    assert!(denied.err().contains("403"), "{denied:?}");
    assert!(cluster.command(&["cluster", "upgrade"]).contains("format level 6"));
    let metrics = text(&http::get(port, "/metrics").unwrap().1);
    assert!(metrics.contains("\ncmtpd_cluster_voters 3\n"), "{metrics}");

    // Without a majority, a member is unhealthy and rejects clients.
    cluster.stop(1);
    cluster.stop(3);
    until("the member is unhealthy", || {
        http::get(port, "/healthz").unwrap().0.contains(" 503 ").then_some(())
    });
    // It is unhealthy a moment before it gives up the leadership.
    until("the member knows no leader", || {
        cluster[2].cmtpd(&["cluster", "status"]).err().contains("no leader").then_some(())
    });
    fails(&cluster[2], &["cluster", "status"]);
    cluster.stop(2);
    assert_eq!(settings(&cluster[2]), before);
}

#[test]
fn a_leader_that_lacks_the_file_of_a_route_says_so() {
    // [CLU-25]
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "0123456789abcdef0123456789abcdef").unwrap();
    let route =
        format!("api = \"shop\"\nto = \"http://127.0.0.1:1\"\nsecret.file = {:?}", secret.path());
    let cluster = Cluster::start(&format!("{CONFIG}[[route]]\n{route}"), 3);
    let user = User::new(cluster.any());
    drop(secret);
    cluster.command(&["cluster", "transfer", "2"]);
    user.body(&cluster.url("0xS:echo"), &[]);
    let call = ["call", &cluster.url("0xS:shop:a"), "-H", "http-path: /a"];
    let rejected = user.command(&call).output().unwrap();
    assert!(rejected.err().contains("cannot open this route"), "{rejected:?}");
    let status = cluster[2].cmtpd(&["status"]).out();
    assert!(status.contains("rejects the requests of a route"), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_commits_while_two_disks_are_full() {
    // [CLU-21]
    let (volumes, cluster) = block_in_place(on_volumes);
    let (caller, revoked) = (cluster.caller(), cluster.caller());
    let ballast = volumes.each_ref().map(Volume::fill);
    // A leader that does not know of the full disks accepts writes, which could block the revocation.
    cmtp_tests::until("the leader knows that two disks are full", async || {
        let status = cluster.status();
        let is_full = |member: &&Value| member["room"].as_u64().is_some_and(|room| room < 1 << 20);
        status["members"].as_array().unwrap().iter().filter(is_full).count() == 2
    })
    .await;
    assert_eq!(send(&caller, "0xSW:0x001:big", "x").await.status(), Status::STORAGE_FULL);
    cluster.command(&["revoke", &revoked.did().to_string(), "--root", &cluster.root()]);
    drop(ballast);
    cmtp_tests::until("writes resume", async || {
        send(&caller, "0xSW:0x001:big", "y").await.is_success()
    })
    .await;
    assert_eq!(send(&revoked, "0xS:echo", "").await.status(), Status::TOKEN_INVALID);
    cluster.command(&["cluster", "check"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_resume_after_their_disks_fill_between_two_writes() {
    // [CLU-21]
    let (volumes, cluster) = block_in_place(on_volumes);
    let caller = cluster.caller();
    let ballast = volumes.each_ref().map(Volume::fill);
    // Too large for the current Raft file. It is rejected or it waits, depending on what the leader knows.
    let body = "x".repeat(200_000);
    let _either = timeout(Duration::from_secs(3), send(&caller, "0xSW:0x001:big", &body)).await;
    drop(ballast);
    cmtp_tests::until("writes resume", async || {
        send(&caller, "0xSW:0x001:big", "y").await.is_success()
    })
    .await;
    cluster.command(&["cluster", "check"]);
}

#[test]
fn old_copies_of_a_member_cannot_return() {
    // [CLU-3] [CLU-20] [CLU-24]
    let mut cluster = Cluster::start(CONFIG, 3);
    let (user, root, backup) = (User::new(cluster.any()), cluster.root(), cluster.file("backup"));
    user.body(&cluster.url("0xSW:0x001:color"), &["--data", "blue"]);
    write_policies(&cluster[1], &format!("{ALL}\n{}", NO_COLOR.replace("0x001", "0x002")));
    cluster.command(&["cluster", "apply", "--yes"]);
    cluster.command(&["cluster", "check"]);
    succeeds(&cluster[2], &["backup", backup.to_str().unwrap()]);
    let error = fails(&Node::stopped(&backup), &["cluster", "invite"]);
    assert!(error.contains("member"), "{error}");
    // [LOG-30] Only a restore ends the backup's access.
    let recover = ["cluster", "recover", "--yes", "--root", &root];
    for command in [&recover[..], &["serve", "--listen", "127.0.0.1:0"]] {
        let error = fails(&Node::stopped(&backup), command);
        assert!(error.contains("backup to `cmtpd restore`"), "{error}");
    }
    let data = cluster.file("restored");
    succeeds(&Node::stopped(&data), &["restore", backup.to_str().unwrap(), "--root", &root]);
    let restored =
        Node::start_in(&data, &fs::read_to_string(data.join("recovered.toml")).unwrap(), &[]);
    let reader = User::new(&restored);
    assert_eq!(reader.body(&restored.url("0xS:0x001:color"), &[]), "blue");
    let denied = reader.call(&restored.url("0xS:0x002:color"), &[]);
    assert!(denied.err().contains("403"), "{denied:?}");

    let invitation = cluster.command(&["cluster", "invite"]);
    let mut removed = cluster.remove(3);
    fails(&removed, &["cluster", "invite"]);
    let join = ["cluster", "join", invitation.trim(), "--address", "127.0.0.1:1"];
    let error = fails(&Node::stopped(&cluster.file("late")), &join);
    assert!(error.contains("invitation"), "{error}");

    // [CLU-16] Without its Raft files, a member does not start.
    removed.kill();
    fs::remove_dir_all(removed.data().join("cluster/raft")).unwrap();
    let error = fails(&removed, &["serve", "--listen", "127.0.0.1:0"]);
    assert!(error.contains("Raft files are missing"), "{error}");

    // Member 1 is recovered although the other two are alive.
    cluster.grow(3);
    cluster.command(&["cluster", "check"]);
    cluster.stop(1);
    succeeds(&cluster[1], &recover);
    // A recovery that was interrupted before its last step can be repeated.
    fs::create_dir(cluster[1].data().join("cluster")).unwrap();
    succeeds(&cluster[1], &recover);
    cluster[1].restart();
    assert_eq!(user.body(&cluster[1].url("0xS:0x001:color"), &[]), "blue");
    let old = format!("cmtp://{}@{}/0xS:0x001:color", cluster.did, cluster[2].address);
    assert_eq!(User::new(&cluster[2]).body(&old, &[]), "blue");
    let rejected = user.call(&old, &[]);
    rejected.exited(4);
}

#[test]
fn a_member_with_a_wrong_address_names_the_cause() {
    let cluster = Cluster::start(CONFIG, 1);
    let data = cluster.file("new");
    let [public, listen] = [(); 2].map(|()| format!("127.0.0.1:{}", reserve_port()));
    let invitation = cluster.command(&["cluster", "invite"]);
    let join = ["cluster", "join", invitation.trim(), "--address", &public, "--listen", &listen];
    succeeds(&Node::stopped(&data), &join);
    let member = Node::start_in(&data, CONFIG, &[]);
    let error = fails(&member, &["cluster", "status"]);
    assert!(error.contains("can send UDP packets to its address"), "{error}");
    let status = cluster.command(&["cluster", "status"]);
    assert!(status.contains(&format!("member 2 at {public} is not reachable")), "{status}");
}
