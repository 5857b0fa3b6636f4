//! Files that are unfinished, edited, replaced or rotated.

use std::fs::{self, File};
use std::io::Write;
use std::ops::RangeInclusive;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::{Duration, SystemTime};

use cmtp_client::Events;
use cmtp_codec::Digest;
use cmtp_tests::{Running, binary, signal, until};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use super::{Scene, append, next_with};

/// Writes to one key, so that their outcomes are in order.
fn lines(ids: RangeInclusive<u32>) -> String {
    ids.map(|id| format!("{id};0xSW:0x001:a;value {id}\n")).collect()
}

async fn expect(events: &mut Events, ids: RangeInclusive<u32>) {
    for id in ids {
        assert_eq!(next_with(events, "line").await["id"], id.to_string());
    }
}

fn backdate(file: &File) {
    file.set_modified(SystemTime::now() - Duration::from_secs(3600)).unwrap();
}

#[test]
fn a_last_line_without_a_newline_waits_for_its_writer() {
    let scene = Scene::new("");
    let mut writer = File::options().append(true).open(&scene.queue).unwrap();
    writer.write_all(b"1;0xSW:0x001:price;12").unwrap();
    // A buffering writer may pause inside a line for a long time.
    backdate(&writer);
    assert!(scene.drain().contains("line 1 was not sent"));
    writer.write_all(b"500\n2;0xSW:0x001:size;4").unwrap();
    // As if it had just been written, however slow the test is.
    writer.set_modified(SystemTime::now() + Duration::from_secs(3600)).unwrap();
    drop(writer);
    assert!(scene.drain().contains("line 2 was not sent"));
    assert_eq!(scene.cmtp("get", "0x001:price", &[]), "12500");
    // An editor's file, or that of a writer that has crashed.
    backdate(&File::open(&scene.queue).unwrap());
    assert!(scene.drain().contains("line 2 was not sent"));
    scene.run(&["--complete"]);
    assert_eq!(scene.mined(), "1 2");
    append(&scene.queue, "2\n3;0xS:echo\n");
    assert!(scene.drain().contains("line 2: text was appended"));
    assert!(scene.outcomes().iter().any(|it| it["line"] == 3 && it["id"] == "3"));
    append(&scene.queue, "4;0xS:echo");
    backdate(&File::open(&scene.queue).unwrap());
    assert!(scene.drain().contains("1 request succeeded"));
}

#[tokio::test]
async fn no_line_is_begun_during_a_backup() {
    let scene = Scene::new(&lines(1..=1));
    let (_miner, mut events) = (scene.follow(&[]), scene.watch());
    expect(&mut events, 1..=1).await;
    // The backup stops after it has copied the positions.
    let mut backup = Command::new("strace");
    backup.args(["-D", "-f", "-o", "/dev/null", "-e", "inject=mkdir,mkdirat:signal=STOP:when=1"]);
    let copy = scene.home.file("backup");
    let journal = copy.join("unfinished").join("journal");
    backup.arg("-P").arg(&journal).arg(binary("cmtpd")).arg("backup").arg(&copy);
    let mut backup = Running::start(backup.arg("--data").arg(scene.node.data()));
    until("the backup has the positions", async || journal.exists()).await;
    append(&scene.queue, &lines(2..=2));
    until("the miner waits", async || scene.log().contains("waiting for a backup")).await;
    assert_eq!(scene.mined(), "1");
    until("the backup ends", async || {
        signal(backup.id(), "CONT");
        backup.try_wait().unwrap().is_some()
    })
    .await;
    assert!(backup.wait().unwrap().success());
    expect(&mut events, 2..=2).await;
}

#[test]
fn an_edited_file_stops_the_miner() {
    // The first line is long, so that a change at its start is far before the position.
    let text = format!("1;0xSV:0x001:b;{}\n{}", "x".repeat(10_000), lines(2..=3));
    let scene = Scene::new(&text);
    scene.drain();
    for edited in [
        text.replace("0xSV", "0xSW"),
        text.replace("value 3", "another"),
        text.replace('\n', "\r\n"),
        lines(3..=4),
    ] {
        fs::write(&scene.queue, edited).unwrap();
        let (code, said) = scene.run(&[]);
        assert!(code == Some(1) && said.contains("--from LINE: 4"), "{said}");
    }
    assert_eq!(scene.run(&["--from", "2"]).0, Some(0));
    assert!(scene.drain().contains("0 requests succeeded"));
    assert_eq!(scene.outcomes().len(), 4);
}

#[test]
fn a_replaced_file_stops_the_miner_however_much_has_changed() {
    let scene = Scene::new(&lines(1..=40));
    // An earlier rotation explains nothing.
    backdate(&File::create(scene.rotated(".1.gz")).unwrap());
    scene.drain();
    for replaced in [lines(1..=40).replace(';', ","), lines(17..=24), String::new()] {
        fs::write(scene.home.file("new"), replaced).unwrap();
        backdate(&File::open(scene.home.file("new")).unwrap());
        fs::rename(scene.home.file("new"), &scene.queue).unwrap();
        let (code, said) = scene.run(&[]);
        assert!(code == Some(1) && said.contains("emptied or replaced after line 40"), "{said}");
    }
    assert_eq!(scene.outcomes().len(), 40);
    fs::write(&scene.queue, lines(41..=42)).unwrap();
    assert_eq!(scene.run(&["--from", "1"]).0, Some(0));
    assert_eq!(scene.outcomes().len(), 42);
}

#[test]
fn lines_between_a_copy_and_its_truncation_do_not_stop_the_miner() {
    let scene = Scene::new(&lines(1..=2));
    scene.drain();
    fs::copy(&scene.queue, scene.rotated(".1")).unwrap();
    append(&scene.queue, &lines(3..=3));
    scene.drain();
    fs::write(&scene.queue, lines(4..=4)).unwrap();
    scene.drain();
    assert_eq!(scene.mined(), "1 2 3 4");
    // The copy explains only that one truncation.
    append(&scene.queue, &lines(5..=7));
    scene.drain();
    fs::write(&scene.queue, lines(8..=8)).unwrap();
    let (code, said) = scene.run(&[]);
    assert!(code == Some(1) && said.contains("emptied or replaced after line 4"), "{said}");
}

#[test]
fn every_path_to_a_file_shares_its_position() {
    let scene = Scene::new(&lines(1..=2));
    scene.drain();
    fs::create_dir(scene.home.file("sub")).unwrap();
    symlink(&scene.queue, scene.home.file("link")).unwrap();
    for name in ["sub/../requests.txt", "link"] {
        assert!(scene.command(&[]).arg(scene.home.file(name)).status().unwrap().success());
    }
    assert_eq!(scene.mined(), "1 2");
}

#[tokio::test]
async fn a_followed_file_is_replaced_rewritten_and_rotated() {
    let scene = Scene::new(&lines(1..=2));
    let (mut miner, mut events) = (scene.follow(&[]), scene.watch());
    expect(&mut events, 1..=2).await;
    // As `sed -i` does.
    fs::write(scene.home.file("new"), lines(1..=3)).unwrap();
    fs::rename(scene.home.file("new"), &scene.queue).unwrap();
    expect(&mut events, 3..=3).await;
    // `copytruncate` with unread lines, beside other queues.
    signal(miner.id(), "STOP");
    append(&scene.queue, &lines(4..=5));
    fs::copy(&scene.queue, scene.rotated(".1")).unwrap();
    fs::write(&scene.queue, lines(6..=12)).unwrap();
    for other in ["2", "-2"] {
        fs::write(scene.rotated(other), "other;0xS:echo\n").unwrap();
    }
    signal(miner.id(), "CONT");
    expect(&mut events, 4..=12).await;
    // The producer writes to the renamed file until it is told to reopen.
    let mut writer = File::options().append(true).open(&scene.queue).unwrap();
    fs::rename(scene.rotated(".1"), scene.rotated(".2")).unwrap();
    fs::rename(&scene.queue, scene.rotated(".1")).unwrap();
    fs::write(&scene.queue, lines(15..=15)).unwrap();
    for id in 13..=14 {
        writer.write_all(lines(id..=id).as_bytes()).unwrap();
        expect(&mut events, id..=id).await;
    }
    drop(writer);
    expect(&mut events, 15..=15).await;
    assert!(!scene.log().contains("warning"), "{}", scene.log());

    append(&scene.rotated(".1"), "late;0xS:echo\n");
    assert!(next_with(&mut events, "gap").await["gap"].as_str().unwrap().contains("grew"));
    // As `producer >queue` does.
    fs::write(&scene.queue, lines(16..=20)).unwrap();
    until("the miner stops", async || miner.try_wait().unwrap().is_some()).await;
    assert!(scene.log().contains("emptied or replaced after line 1"), "{}", scene.log());
    assert_eq!(scene.run(&["--from", "1"]).0, Some(0));
    expect(&mut events, 16..=20).await;
}

#[test]
fn a_file_that_was_compressed_between_runs_is_reported() {
    let scene = Scene::new(&lines(1..=1));
    scene.drain();
    append(&scene.queue, &lines(2..=2));
    fs::remove_file(&scene.queue).unwrap();
    fs::write(scene.rotated(".1.gz"), b"\x1f\x8b").unwrap();
    fs::write(&scene.queue, lines(3..=3)).unwrap();
    let (code, said) = scene.run(&["--strict"]);
    assert!(code == Some(4) && said.contains("compressed after line 1"), "{said}");
    assert_eq!(scene.run(&["--strict"]).0, Some(0));
    assert_eq!(scene.mined(), "1 3");
}

#[test]
fn a_position_of_an_earlier_release_is_honoured() {
    let mut scene = Scene::new(&lines(1..=4));
    fs::create_dir(scene.home.file("sub")).unwrap();
    scene.queue = scene.home.file("sub/../requests.txt");
    let hash = |text: &str| HEXLOWER.encode(&Digest::of(text.as_bytes()).0);
    let at = |line| json!({"file": 0, "at": lines(1..=line).len(), "line": line});
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000;
    // Lines 1 and 2 are done, and line 3 was started.
    let saved = json!([{
        "from": at(2), "to": at(3), "before": [hash(&lines(1..=2)), hash(&lines(1..=3))],
        "time": now, "event": 0, "left": 1,
    }]);
    let folder = scene.node.data().join("mined");
    fs::create_dir(&folder).unwrap();
    let name = format!("{}.json", hash(scene.queue.to_str().unwrap()));
    fs::write(folder.join(name), saved.to_string()).unwrap();
    scene.drain();
    assert_eq!(scene.mined(), "3 4");
}

#[tokio::test]
async fn after_sigterm_unsent_writes_are_sent_however_late() {
    let scene = Scene::new(&lines(1..=100));
    let (mut miner, mut events) = (scene.follow(&[]), scene.watch());
    expect(&mut events, 1..=1).await;
    signal(miner.id(), "TERM");
    until("the miner exits", async || miner.try_wait().unwrap().is_some()).await;
    assert_eq!(miner.wait().unwrap().code(), Some(143), "{}", scene.log());
    // As if it had been stopped for two hours.
    let mut saved: Value = serde_json::from_slice(&fs::read(scene.place()).unwrap()).unwrap();
    saved[0]["time"] = (saved[0]["time"].as_u64().unwrap() - 7_200_000).into();
    fs::write(scene.place(), saved.to_string()).unwrap();
    scene.drain();
    let outcomes = scene.outcomes();
    assert_eq!(outcomes.len(), 100);
    assert!(outcomes.iter().all(|outcome| outcome["status"].as_u64() < Some(300)));
    assert!(outcomes.iter().all(|outcome| outcome.get("outcome_unknown").is_none()));
}

#[test]
fn a_clock_that_was_ahead_hides_no_rotated_file() {
    for runs_between in [true, false] {
        let scene = Scene::new(&lines(1..=1));
        scene.drain();
        // As if that run had been a day ahead.
        let mut saved: Value = serde_json::from_slice(&fs::read(scene.place()).unwrap()).unwrap();
        let horizon = &mut saved[0]["files"]["history"]["horizon"];
        *horizon = (horizon.as_u64().unwrap() + 86_400_000_000_000).into();
        fs::write(scene.place(), saved.to_string()).unwrap();
        if runs_between {
            scene.drain();
        }
        fs::rename(&scene.queue, scene.rotated(".2")).unwrap();
        fs::write(scene.rotated(".1"), lines(2..=2)).unwrap();
        fs::write(&scene.queue, lines(3..=3)).unwrap();
        let said = scene.drain();
        assert_eq!(said.contains("the clock was set back"), !runs_between, "{said}");
        assert_eq!(scene.mined(), if runs_between { "1 2 3" } else { "1 3" });
        assert_eq!(scene.run(&["--strict"]).0, Some(0));
    }
}
