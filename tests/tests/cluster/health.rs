//! Status, `/healthz`, metrics and logs when a member has a problem.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixListener;

use cmtp_tests::clock::Clock;
use cmtp_tests::cluster::{Cluster, fails};
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, Running, http};

use crate::cluster::{CONFIG, User, Watched, await_status, move_member_port, on_volumes};

#[test]
fn hung_disks_are_named() {
    // [CLU-38]
    let (volumes, mut cluster) = on_volumes();
    let user = User::new(cluster.any());
    let [leader, follower] = [1, 2].map(|id| Watched::restart(&mut cluster, id, &[]));
    cluster.command(&["cluster", "check"]);
    cluster.command(&["cluster", "transfer", "1"]);
    let _first = volumes[0].freeze();
    user.body(&cluster.url("0xSW:0x001:color"), &["--data", "blue"]);
    await_status(&cluster[1], "  stalled\n");
    follower.shows("/healthz", &[" 503 ", "this member has a disk that hangs"]);
    leader.shows("/metrics", &["voters_reachable 2\n", "member_problem{member=\"2\"} 1\n"]);
    cluster[1].await_log("has a disk that hangs");

    let _second = volumes[1].freeze();
    let _waiting = Running::start(&mut user.command(&["call", &cluster.url("0xS:echo")]));
    let status = await_status(&cluster[1], "1 of 3 voters are reachable");
    status.exited(1);
    leader.shows("/healthz", &[" 503 ", "only 1 of 3 voters work"]);
}

#[test]
fn a_warning_outlasts_a_change_of_leader() {
    // [PRU-11]
    let clock = Clock::new();
    let config = format!("{CONFIG}[retention]\nage = \"3h\"\nlog-age = \"2d\"\n");
    let mut cluster = Cluster::with_clock(&config, 3, &clock);
    let ports = cluster.restart_with_ports(&format!("{config}[http]\nlisten = \"127.0.0.1:PORT\""));
    let member =
        |id: u64| Watched { port: ports[&id].rsplit(':').next().unwrap().parse().unwrap() };
    cluster.command(&["cluster", "transfer", "1"]);
    let lost = cluster[1].data().join("s3/lost-entries");
    fs::create_dir_all(lost.parent().unwrap()).unwrap();
    fs::write(&lost, "0-9\n").unwrap();
    clock.set("+48h");
    member(1).shows("/healthz", &["pruning is late"]);

    cluster.command(&["cluster", "transfer", "2"]);
    member(1).shows("/healthz", &["pruning is late", "had lost the pruned entries"]);
    member(1).shows("/metrics", &["cmtpd_warnings 2\n"]);
    member(2).shows("/healthz", &["pruning is late"]);
    fs::remove_file(lost).unwrap();
    member(1).shows("/metrics", &["cmtpd_warnings 1\n"]);
}

#[test]
fn a_member_is_not_ready_until_it_has_caught_up() {
    // [CLU-38]
    let mut cluster = Cluster::start(CONFIG, 3);
    (1..=3).for_each(|id| cluster[id].kill());
    let member = Watched::restart(&mut cluster, 3, &[]);
    member.shows("/healthz", &[" 503 ", "has not caught up with a leader"]);
    (1..=2).for_each(|id| cluster[id].restart());
    member.shows("/healthz", &[" 200 "]);
}

#[test]
fn a_member_that_cannot_relay_is_not_ready() {
    // [CLU-38] The leader reaches the learner, but is no longer at its own address.
    let mut cluster = Cluster::start(CONFIG, 1);
    let id = cluster.add(&cluster.file("learner"));
    cluster.command(&["cluster", "check"]);
    cluster[1].kill();
    move_member_port(cluster[1].data());
    cluster[1].restart();
    let learner = Watched::restart(&mut cluster, id, &[]);
    learner.shows("/healthz", &[" 503 ", "cannot relay its clients to the leader at 127.0.0.1:"]);
    cluster[id].await_log("cannot relay its clients to the leader at 127.0.0.1:");
    await_status(&cluster[1], "  cannot relay\n");
    await_status(&cluster[1], "note: the learner does not vote: the number of voters must be odd");
}

#[test]
fn a_member_says_why_it_cannot_reach_the_others() {
    // [CLU-38]
    let mut cluster = Cluster::start(CONFIG, 3);
    [2, 3].into_iter().for_each(|id| cluster[id].kill());
    Watched::restart(&mut cluster, 1, &[]);
    await_status(&cluster[1], "is not reachable: no response");
    cluster[1].await_log("is not reachable: no response");
}

#[test]
fn a_learner_that_was_away_catches_up_and_a_removed_member_is_told() {
    // [CLU-3] [CLU-20]
    let mut cluster = Cluster::start(CONFIG, 3);
    let spare = cluster.add(&cluster.file("spare"));
    cluster.command(&["cluster", "check"]);
    cluster[spare].kill();
    let removed = cluster.remove(3);
    let new = cluster.add(&cluster.file("new"));
    cluster.command(&["cluster", "transfer", &new.to_string()]);
    cluster[spare].restart();
    cluster.command(&["cluster", "check"]);
    await_status(&removed, "member 3 was removed");
    assert!(fails(&removed, &["cluster", "status"]).contains("was removed from the cluster"));
}

#[test]
fn the_status_says_why_a_replacement_does_not_vote() {
    // [CLU-38] Two of five voters have failed, and one of them is replaced.
    let mut cluster = Cluster::start(CONFIG, 5);
    [4, 5].into_iter().for_each(|id| cluster[id].kill());
    cluster.remove(5);
    let new = cluster.add(&cluster.file("new"));
    await_status(&cluster[1], "does not vote until member 4 works again or is removed");
    cluster[4].restart();
    until("the new member votes", || {
        let status = cluster.status();
        status["members"]
            .as_array()?
            .iter()
            .find(|it| it["id"] == new && it["role"] != "learner")
            .map(drop)
    });
}

#[test]
fn a_leader_that_alone_cannot_reach_a_service_hands_over() {
    // [CLU-37]
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let listener = UnixListener::bind(&socket).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            if stream.read(&mut [0; 4_096]).is_ok_and(|length| length > 0) {
                let _gone = stream.write_all(
                    b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\nhi",
                );
            }
        }
    });
    let routes = http::routes("web:**", &format!("unix:{}", socket.display()), "");
    let mut cluster = Cluster::start(&format!("{CONFIG}{routes}"), 3);
    let user = User::new(cluster.any());
    let hide = "mount -t tmpfs none \"$0\" && exec \"$@\"";
    let wrapper = ["unshare", "--mount", "sh", "-c", hide, directory.path().to_str().unwrap()];
    Watched::restart(&mut cluster, 1, &wrapper);
    cluster.command(&["cluster", "transfer", "1"]);
    until("the service responds", || {
        let output = user.command(&["call", &cluster.url("0xS:web:page")]).output().unwrap();
        (output.out().trim_end() == "hi").then_some(())
    });
    cluster[1].await_log("cannot reach the service of 0xS:web");
}
