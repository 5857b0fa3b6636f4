//! Followers of a node that is restored from a backup.

use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use cmtp_client::{Beginning, Events, EventsError, State};
use cmtp_codec::Fqmn;
use cmtp_tests::load::Caller;
use cmtp_tests::{Home, Node, OutputExt, copy};
use serde_json::{Value, json};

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

#[test]
fn a_restore_reuses_no_number() {
    // [LOG-33] [EVT-1] [EVT-7] [AUD-14]
    let mut node = Node::start("");
    let home = Home::new();
    let token = node.grant(&home.did, &ALL);
    let url = node.url("");
    let run = |line: &str| home.cmtp(line.replace('~', &url).split(' ').chain(["--token", &token]));
    let says = |line: &str| {
        let output = run(line);
        assert!(output.status.success() && !output.err().contains("expired"), "{line}: {output:?}");
        output.out().trim().to_owned()
    };
    let json = |line: &str| serde_json::from_str::<Value>(&says(line)).unwrap();
    let number = |line: &str| says(line).rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    // Returns the numbers of an event, a version and a change.
    let write = |value: &str| {
        let event = number(&format!("pub ~orders {value}"));
        let version = number(&format!("put ~0x001:{value} x"));
        let change = json(&format!("sub ~0xE:0xS:0x001:{value} --from 1 --count 1 --json"));
        [event, version, change["sequence"].as_u64().unwrap()]
    };
    write("kept");
    let backup = home.file("backup");
    assert!(node.cmtpd(&["backup", backup.to_str().unwrap()]).status.success());
    let mut used = vec![write("lost")];
    // The second restore knows nothing of the first.
    for value in ["lost", "new"] {
        copy(&backup, &home.file("copy"));
        restore(&mut node, &home.file("copy"));
        let numbers = write(value);
        let is_higher = |(new, old): (u64, u64)| old < new && new < 1 << 53;
        assert!(
            numbers.into_iter().zip(used[used.len() - 1]).all(is_higher),
            "{numbers:?} {used:?}"
        );
        used.push(numbers);
        // [LOG-19] A new log's number is the time in seconds, so the next restore needs a later one.
        thread::sleep(Duration::from_secs(1));
    }
    let [event, ..] = used.pop().unwrap();
    assert_eq!(number("pub ~orders newer"), event + 1);
    for [event, version, change] in used {
        for line in [
            format!("sub ~orders --count 1 --from {}", event + 1),
            format!("sub ~0xE:0xS:0x001 --count 1 --from {}", change + 1),
            format!("put ~0x001:new y --if-version {version}"),
        ] {
            assert!(run(&line).err().contains("412"), "{line}");
        }
    }
    says("put ~0x001:kept y --if-version 1");
    for (from, events) in [
        ("1", "kept\nnew\nnewer"),
        ("1h", "kept\nnew\nnewer"),
        ("2", "new\nnewer"),
        (&(event - 20).to_string(), "new\nnewer"),
        (&event.to_string(), "new\nnewer"),
    ] {
        let count = events.lines().count();
        assert_eq!(says(&format!("sub ~orders --from {from} --count {count}")), events);
    }

    // [EVT-6] A watch starts from a receipt.
    let watch = ["watch", &node.url("0x002"), "--token", &token];
    let mut watch = Program::start(home.command().args(watch));
    assert_eq!(watch.line(), "caught-up");
    says("put ~0x002:size large");
    assert!(watch.line().contains("0x002:size"));
    drop(watch);

    // A group passes the gap, here with the first event unfinished.
    let job = "--run=[\t$CMTP_EVENT\t!=\t1\t]";
    says(&format!("sub ~orders --group billing {job} --concurrency 3 --count 2"));
    let left = || json("group list ~orders --json")["groups"][0]["left"].clone();
    assert_eq!(left(), json!(2));
    node.stop();
    fs::remove_file(node.data().join("index")).unwrap();
    node.restart();
    assert_eq!(left(), json!(2));
    says("group seek ~orders billing 1");
    assert_eq!(left(), json!(3));
    assert_eq!(says("sub ~orders --group billing --count 3"), "kept\nnew\nnewer");
    assert_eq!(left(), json!(0));

    node.stop();
    let data = node.data().to_str().unwrap();
    let audit = home.cmtp(["audit", "verify", data, "--json", "--decide", "--pin", &node.did]);
    assert!(audit.out().contains("restore") && !audit.out().contains("other-write"), "{audit:?}");

    // Erased events keep their numbers on both sides of the gap.
    node.restart();
    node.cmtpd(&["erase", "--forget", "--of", "0xE:orders", "--yes"]).succeeded();
    let lines = says("sub ~orders --from 1 --count 3 --json");
    let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let erased = lines.filter(|line| line["erased"] == true).map(|line| line["sequence"].clone());
    assert_eq!(erased.collect::<Vec<_>>(), [1, event, event + 1]);
}
