//! Followers of a node that is restored from a backup.

use std::fs;
use std::path::Path;

use cmtp_client::{Beginning, Events, EventsError, State};
use cmtp_codec::Fqmn;
use cmtp_tests::load::Caller;
use cmtp_tests::{Home, Node, copy};

use super::program::Program;
use super::{ALL, follow, write};

fn restore(node: &mut Node, backup: &Path) {
    node.stop();
    let config = node.data().join("cmtpd.toml");
    fs::remove_dir_all(node.data()).unwrap();
    fs::rename(backup, node.data()).unwrap();
    fs::write(config, "").unwrap();
    node.restart();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_is_checked_even_after_its_number_was_reused() {
    // [EVT-4] [EVT-6]
    // A caller that had seen a checkpoint of the lost entries would reject the node before it sent a position.
    let mut node = Node::start("[log]\ninterval-ms = 600000\nmerge-delay = 1200\n");
    let folder = tempfile::tempdir().unwrap();
    let caller = Caller::allowed(&node, &ALL);
    let channel = caller.channel();
    write(&channel, "0xEW:orders", "kept").await;
    // A node that starts from a plain copy does not know that it was restored, and accepts writes at once.
    // This node is only paused, because the first checkpoint after a restart may cover entries that the copy lacks.
    node.signal("STOP");
    copy(node.data(), &folder.path().join("copy"));
    node.signal("CONT");
    write(&channel, "0xEW:orders", "lost").await;
    write(&channel, "0xSW:0x001:color", "lost").await;
    let mut reader = follow(&caller, "0xE:orders", Beginning::Event(1));
    let (kept, lost) =
        (reader.next().await.unwrap().unwrap(), reader.next().await.unwrap().unwrap());
    let mut followers = vec![reader];
    for (target, from) in [
        ("0xE:orders", Beginning::Now),
        ("0xE:orders", Beginning::Event(3)),
        ("0xE:0xS:0x001", Beginning::Now),
    ] {
        let mut quiet = follow(&caller, target, from);
        quiet.subscribe().await.unwrap();
        followers.push(quiet);
    }
    let mut watch = State::new(caller.channel()).watch("0x002").await.unwrap();
    watch.next().await.unwrap();
    restore(&mut node, &folder.path().join("copy"));

    let resume = |sequence, time| {
        Events::resume(caller.channel(), Fqmn::parse("0xE:orders").unwrap(), sequence, time)
    };
    assert!(matches!(resume(2, None).next().await, Err(EventsError::Diverged(_))));
    let channel = caller.channel();
    for _ in 0..10 {
        for target in ["0xEW:orders", "0xSW:0x001:color", "0xSW:0x002:size"] {
            write(&channel, target, "new").await;
        }
    }
    followers.push(resume(2, lost.time()));
    for (number, follower) in followers.iter_mut().enumerate() {
        let next = follower.next().await;
        assert!(matches!(next, Err(EventsError::Diverged(_))), "follower {number}: {next:?}");
    }
    assert!(matches!(watch.next().await, Err(EventsError::Diverged(_))));
    // A position from before the backup is still valid.
    let next = resume(1, kept.time()).next().await.unwrap().unwrap();
    assert_eq!((next.sequence(), next.data()), (2, b"new".to_vec()));
}

#[test]
fn sub_and_watch_exit_and_name_the_restore() {
    // [EVT-6] [EVT-7]
    let (mut node, home) = (Node::start(""), Home::new());
    let (token, url) = (node.grant(&home.did, &ALL), node.url(""));
    let start = |line: &str| {
        let line = line.replace('~', &url);
        Program::start(home.command().args(line.split(' ')).args(["--token", &token]))
    };
    assert_eq!(start("pub ~orders kept").wait().0, Some(0));
    let backup = home.file("backup");
    assert!(node.cmtpd(&["backup", backup.to_str().unwrap()]).status.success());
    assert_eq!(start("pub ~orders lost").wait().0, Some(0));
    // Before a restore, a follower may wait for a future number.
    let mut early = start("sub ~orders --from 9");
    early.warns("--from 9 is in the future: the newest number is 2");
    let (mut sub, mut watch) = (start("sub ~orders --from 2"), start("watch ~0x001"));
    assert_eq!([sub.line(), watch.line()], ["lost", "caught-up"]);
    restore(&mut node, &backup);
    for mut follower in [sub, watch, early, start("sub ~orders --from 3")] {
        let (code, said) = follower.wait();
        assert!(
            code == Some(1) && said.contains("412") && said.contains("restore from a backup"),
            "{code:?} {said}"
        );
    }
    assert_eq!(start("sub ~orders --from 1").line(), "kept");
}
