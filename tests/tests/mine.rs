//! `cmtpd mine`: queues of requests, each with exactly one outcome.

mod files;
mod formats;
mod model;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cmtp_client::{Beginning, Events};
use cmtp_codec::Fqmn;
use cmtp_tests::clock::Clock;
use cmtp_tests::load::{Caller, entries};
use cmtp_tests::{Home, Node, OutputExt, Running, binary, size_from, until};
use serde_json::Value;

struct Scene {
    node: Node,
    home: Home,
    queue: PathBuf,
}

fn append(path: &Path, text: &str) {
    let mut file = OpenOptions::new().create(true).append(true).open(path).unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

/// Returns the next outcome event that has `member`.
async fn next_with(events: &mut Events, member: &str) -> Value {
    loop {
        let event = events.next().await.unwrap().unwrap();
        let event: Value = serde_json::from_slice(&event.data()).unwrap();
        if event.get(member).is_some() {
            return event;
        }
    }
}

impl Scene {
    fn new(queue: &str) -> Self {
        let (node, home) = (Node::start(""), Home::new());
        let path = home.file("requests.txt");
        fs::write(&path, queue).unwrap();
        Self { node, home, queue: path }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary("cmtpd"));
        command.arg("mine").args(["--write", "0xS:0x001:**", "--data"]).arg(self.node.data());
        command.args(arguments);
        command
    }

    /// Drains the file and returns the final report.
    fn drain(&self) -> String {
        self.command(&[self.queue.to_str().unwrap()]).output().unwrap().succeeded().err()
    }

    /// Mines the file to its end, and returns the exit code and standard error.
    fn run(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let output = self.command(arguments).arg(&self.queue).output().unwrap();
        (output.status.code(), output.err())
    }

    /// Follows the file. Standard error goes to the file `log`.
    fn follow(&self, arguments: &[&str]) -> Running {
        let log = fs::File::create(self.home.file("log")).unwrap();
        let mut command = self.command(arguments);
        Running::start(command.arg(&self.queue).arg("--follow").stderr(log))
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.file("log")).unwrap()
    }

    /// The path of the queue with a suffix.
    fn rotated(&self, suffix: &str) -> PathBuf {
        self.home.file(&format!("requests.txt{suffix}"))
    }

    /// Follows the outcome channel from its first event.
    fn watch(&self) -> Events {
        let channel = Caller::allowed(&self.node, &["--read", "0xE:mined"]).channel();
        Events::new(channel, Fqmn::parse("0xE:mined").unwrap(), Beginning::Event(1))
    }

    /// The file with the saved position.
    fn place(&self) -> PathBuf {
        let files = fs::read_dir(self.node.data().join("mined")).unwrap();
        let mut files = files.map(|file| file.unwrap().path());
        files.find(|file| file.extension().is_some_and(|it| it == "json")).unwrap()
    }

    fn start(&self, arguments: &[&str]) -> Child {
        self.command(arguments).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
    }

    fn cmtp(&self, command: &str, target: &str, arguments: &[&str]) -> String {
        let token = self.node.grant(&self.home.did, &["--read", "0xS:**", "--read", "0xE:**"]);
        let url = self.node.url(target);
        let output = self.home.cmtp([&[command, &url, "--token", &token], arguments].concat());
        output.succeeded().out()
    }

    /// All outcomes so far.
    fn outcomes(&self) -> Vec<Value> {
        let token = self.node.grant(&self.home.did, &["--write", "0xE:mined"]);
        // This event marks the end of the channel.
        let last = self.home.cmtp(["pub", &self.node.url("mined"), "{}", "--token", &token]);
        let last = last.out();
        let events = self.cmtp("sub", "mined", &["--from", "1", "--count", last.trim()]);
        let events = events.lines().map(|line| serde_json::from_str(line).unwrap());
        events.filter(|event: &Value| event["line"].is_u64()).collect()
    }

    /// Returns the names of the requests that have an outcome, in order.
    fn mined(&self) -> String {
        let outcomes = self.outcomes();
        let names: Vec<_> = outcomes.iter().map(|it| it["id"].as_str().unwrap()).collect();
        names.join(" ")
    }
}

#[tokio::test]
async fn queue_is_drained_once_despite_repeated_kills() {
    let least: usize = size_from("CMTP_REQUESTS", 1_500, 3_000);
    let scene = Scene::new("");
    let channel = Caller::allowed(&scene.node, &["--read", "0xE:mined"]).channel();
    let mined = Fqmn::parse("0xE:mined").unwrap();
    let (mut lines, mut hits, mut next) = (0, 0, 1);
    // Each round adds lines, and kills the miner once a fifth of them is done. A kill that comes too late does not count.
    while hits < KILLS {
        let (first, added) = (lines, least.div_ceil(KILLS));
        lines += added;
        let mut text = String::new();
        for number in first..lines {
            writeln!(text, "{number};0xSW:0x001:key{number};{number}").unwrap();
        }
        let mut queue = OpenOptions::new().append(true).open(&scene.queue).unwrap();
        queue.write_all(text.as_bytes()).unwrap();
        let mut outcomes = Events::new(channel.clone(), mined.clone(), Beginning::Event(next));
        let mut miner = scene.start(&[scene.queue.to_str().unwrap()]);
        loop {
            let event = outcomes.next().await.unwrap().unwrap();
            next = event.sequence() + 1;
            let outcome: Value = serde_json::from_slice(&event.data()).unwrap();
            if outcome["line"].as_u64() > Some((first + added / 5) as u64) {
                break;
            }
        }
        miner.kill().unwrap();
        let status = miner.wait().unwrap();
        assert!(status.success() || status.signal() == Some(9), "{status}");
        hits += usize::from(!status.success());
    }
    scene.drain();
    let mut seen = BTreeMap::<u64, usize>::new();
    for outcome in scene.outcomes() {
        assert_eq!(outcome["status"], 201, "{outcome}");
        *seen.entry(outcome["id"].as_str().unwrap().parse().unwrap()).or_default() += 1;
    }
    assert!(seen.len() == lines && seen.values().all(|&count| count == 1), "{seen:?}");
    // A repeated write would have created another version.
    for number in (0..lines).step_by(211) {
        let history = scene.cmtp("history", &format!("0x001:key{number}"), &["--json"]);
        let history: Value = serde_json::from_str(&history).unwrap();
        assert_eq!(history.as_array().unwrap().len(), 1, "{history}");
    }
}

#[tokio::test]
async fn followed_file_may_grow_and_rotate() {
    let scene = Scene::new("\u{feff}id;fqmn\r\n1;0xS:echo\r\n\r\n");
    let path = scene.queue.to_str().unwrap();
    let add = |name: &str, text: &str| append(&scene.home.file(name), text);
    let mined = async |names: &str| until(names, async || scene.mined() == names).await;
    let mut miner = scene.start(&[path, "--follow", "--concurrency", "1"]);
    mined("1").await;
    // A line counts only once its newline is written.
    add("requests.txt", "2;0xS:ec");
    tokio::time::sleep(Duration::from_millis(500)).await;
    add("requests.txt", "ho\n3;0xS:echo\n");
    mined("1 2 3").await;
    fs::rename(&scene.queue, scene.home.file("requests.txt.1")).unwrap();
    add("requests.txt", "4;0xS:echo\n");
    mined("1 2 3 4").await;
    add("requests.txt", "5;0xS:echo\n");
    mined("1 2 3 4 5").await;
    miner.kill().unwrap();
    miner.wait().unwrap();
    // Lines written before an unobserved rotation are mined too. A copy is not.
    add("requests.txt", "6;0xS:echo\n");
    fs::copy(&scene.queue, scene.home.file("requests.txt.bak")).unwrap();
    fs::rename(&scene.queue, scene.home.file("requests.txt.1")).unwrap();
    add("requests.txt", "7;0xS:echo");
    assert_eq!(scene.run(&["--complete", "--concurrency", "1"]).0, Some(0));
    assert_eq!(scene.mined(), "1 2 3 4 5 6 7");
    assert!(scene.drain().contains("0 requests succeeded"));
}

#[tokio::test]
async fn write_is_not_reported_done_after_too_long_a_pause() {
    let scene = Scene::new("1;0xSW:0x001:a;x\n");
    scene.drain();
    let mut miner = scene.start(&[scene.queue.to_str().unwrap(), "--follow"]);
    let begins = || scene.cmtp("sub", "mined", &["--from", "3", "--count", "1"]);
    assert!(begins().contains("begins"));
    scene.node.signal("STOP");
    let mut queue = OpenOptions::new().append(true).open(&scene.queue).unwrap();
    queue.write_all(b"2;0xSW:0x001:b;x\n3;0xS:echo\n").unwrap();
    let place = scene.place();
    let kept = || -> Value { serde_json::from_slice(&fs::read(&place).unwrap()).unwrap() };
    until("both are begun", async || kept()[0]["left"] == 2).await;
    miner.kill().unwrap();
    miner.wait().unwrap();
    scene.node.signal("CONT");
    // Simulate a pause of two hours.
    let mut old = kept();
    old[0]["time"] = (old[0]["time"].as_u64().unwrap() - 7_200_000).into();
    fs::write(&place, old.to_string()).unwrap();
    scene.drain();
    let mut outcomes = scene.outcomes();
    outcomes.sort_by_key(|outcome| outcome["line"].as_u64());
    assert_eq!(outcomes.len(), 3, "{outcomes:?}");
    assert_eq!(outcomes[1]["outcome_unknown"], true, "{outcomes:?}");
    assert_eq!(outcomes[2]["status"], 200, "{outcomes:?}");
}

#[tokio::test]
async fn a_channel_is_drained_for_longer_than_a_token_lives() {
    let (clock, data) = (Clock::new(), tempfile::tempdir().unwrap());
    let node = clock.start(data.path(), "").unwrap();
    let home = Home::new();
    let scene = Scene { node, queue: home.file("none"), home };
    let start = |arguments: &[&str]| {
        let mut command = Command::new("env");
        command.args(clock.variables()).arg(binary("cmtpd")).args(arguments);
        command.args(["--data", data.path().to_str().unwrap()]);
        command.stdin(Stdio::piped()).spawn().unwrap()
    };
    let mut miner = start(&["mine", "0xE:asked", "--write", "0xS:0x001:**"]);
    for (before, time) in ["+0", "+20m", "+40m"].into_iter().enumerate() {
        clock.set(time);
        // Make the node recheck which followers are still authorized.
        let mut rotating = start(&["keys", "rotate", "--use", "layer"]);
        assert!(rotating.wait().unwrap().success());
        let mut publisher = start(&["mine", "-", "--write", "0xE:asked"]);
        let line = format!("1;0xEW:asked;{before};0xSW:0x001:a;{before}\n");
        publisher.stdin.take().unwrap().write_all(line.as_bytes()).unwrap();
        assert!(publisher.wait().unwrap().success());
        let is_written = |entry: &Value| entry["opcode"] == "0xSW" && entry["type"] == "outcome";
        until(time, async || {
            assert!(miner.try_wait().unwrap().is_none(), "{time}: the miner ended");
            entries(&scene.node).into_iter().filter(is_written).count() == before + 1
        })
        .await;
        // Otherwise the next clock jump expires a key that the node still seals with.
        let lists = || entries(&scene.node).iter().filter(|it| it["type"] == "keys").count();
        until("the node has the new keys", async || lists() == before + 2).await;
    }
    miner.kill().unwrap();
    miner.wait().unwrap();
}

#[tokio::test]
async fn requests_come_from_a_pipe_and_from_a_channel_too() {
    let scene = Scene::new("");
    let mut miner = scene.start(&["-"]);
    // Slow input is processed without waiting for more lines.
    let mut pipe = miner.stdin.take().unwrap();
    pipe.write_all(b"1;0xS:echo\n").unwrap();
    until("the first", async || scene.mined() == "1").await;
    pipe.write_all(b"2;0xS:nothing\nnothing").unwrap();
    drop(pipe);
    assert!(miner.wait().unwrap().success());
    let mut outcomes = scene.outcomes();
    outcomes.sort_by_key(|outcome| outcome["line"].as_u64());
    assert_eq!((&outcomes[0]["status"], &outcomes[1]["status"]), (&200.into(), &404.into()));
    assert!(outcomes[2]["wrong"].as_str().unwrap().contains("ID;TARGET"), "{outcomes:?}");

    let token = scene.node.grant(&scene.home.did, &["--write", "0xE:asked"]);
    let publish = |text: &str| {
        let url = scene.node.url("asked");
        let output = scene.home.cmtp(["pub", &url, text, "--token", &token]);
        output.succeeded();
    };
    let answered = async |name: &str| {
        until(name, async || scene.outcomes().iter().any(|it| it["id"] == name)).await;
    };
    publish("a;0xSW:0x001:a;x");
    for name in ["a", "b"] {
        let mut miner = scene.start(&["0xE:asked"]);
        answered(name).await;
        miner.kill().unwrap();
        miner.wait().unwrap();
        publish("b;0xSW:0x001:b;x");
    }
    let names: Vec<_> = scene.outcomes().iter().map(|it| it["id"].clone()).collect();
    assert_eq!(names.iter().filter(|name| *name == "a").count(), 1, "{names:?}");
    // Mining the outcome channel would loop endlessly.
    let output = scene.command(&["0xE:mined"]).output().unwrap();
    let said = output.err();
    assert!(!output.status.success() && said.contains("--outcomes"), "{said}");
}

#[tokio::test]
async fn a_position_from_another_history_of_the_channel_stops_the_miner() {
    let mut scene = Scene::new("1;0xEW:asked;a;0xS:echo\n");
    assert_eq!(scene.run(&["--write", "0xE:asked", "--outcomes", "published"]).0, Some(0));
    fs::remove_file(scene.place()).unwrap();
    scene.queue = "0xE:asked".into();
    let (mut miner, mut events) = (scene.follow(&[]), scene.watch());
    next_with(&mut events, "line").await;
    cmtp_tests::signal(miner.id(), "TERM");
    miner.wait().unwrap();
    // After a restore, the event with the saved number has another time.
    let mut saved: Value = serde_json::from_slice(&fs::read(scene.place()).unwrap()).unwrap();
    saved[0]["event_time"]["secs_since_epoch"] = 1_700_000_000.into();
    fs::write(scene.place(), saved.to_string()).unwrap();
    let mut miner = scene.follow(&[]);
    until("the miner stops", async || miner.try_wait().unwrap().is_some()).await;
    assert!(scene.log().contains("with --from"), "{}", scene.log());
    let _miner = scene.follow(&["--from", "1"]);
    assert_eq!(next_with(&mut events, "line").await["id"], "a");
}

#[test]
fn lines_have_none_of_the_miners_rights() {
    let scene = Scene::new("1;0xEW:mined;{\"line\":9,\"id\":\"forged\"}\n2;0xE:mined\n");
    scene.drain();
    let statuses: Vec<_> = scene.outcomes().iter().map(|it| it["status"].clone()).collect();
    assert_eq!(statuses, [403, 403]);
    // A line cannot publish an outcome, even with a pattern that covers the channel.
    let queue = scene.home.file("wide.txt");
    fs::write(&queue, "3;0xEW:mined;{\"line\":9,\"id\":\"forged\"}\n4;0xEW:other;x\n").unwrap();
    let wide = [queue.to_str().unwrap(), "--write", "0xE:**", "--concurrency", "1"];
    assert!(scene.command(&wide).output().unwrap().status.success());
    let statuses: Vec<_> = scene.outcomes().iter().map(|it| it["status"].clone()).collect();
    assert_eq!(statuses, [403, 403, 403, 201]);
}

#[test]
fn endless_request_gets_an_outcome() {
    let scene = Scene::new("1;0xS:time:ticks\n2;0xS:time\n");
    let drained = scene.command(&[scene.queue.to_str().unwrap(), "--concurrency", "1"]).status();
    assert!(drained.unwrap().success());
    // Nothing is ever published on this channel.
    let queue = scene.home.file("quiet.txt");
    fs::write(&queue, "3;0xE:quiet\n").unwrap();
    let quiet = [queue.to_str().unwrap(), "--read", "0xE:quiet", "--timeout", "1"];
    assert!(scene.command(&quiet).status().unwrap().success());
    let outcomes = scene.outcomes();
    let [stream, whole, quiet] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert!(stream["status"] == 200 && stream["stream_closed"] == true, "{stream}");
    assert!(whole["status"] == 200 && whole["stream_closed"].is_null(), "{whole}");
    assert!(quiet["timed_out"] == true && quiet["outcome_unknown"] == false, "{quiet}");
}

const KILLS: usize = 5;

#[tokio::test]
async fn a_restore_during_a_save_is_named() {
    let scene = Scene::new("1;0xS:echo\n");
    scene.drain();
    append(&scene.queue, "2;0xS:echo\n");
    // The miner stops at the sync of its next position, before it renames that file.
    let mine = scene.command(&[scene.queue.to_str().unwrap()]);
    let mut strace = Command::new("strace");
    strace.args(["-D", "-o", "/dev/null", "-e", "inject=fsync:signal=STOP:when=1"]);
    let log = scene.home.file("log");
    strace.arg(mine.get_program()).args(mine.get_args()).stderr(fs::File::create(&log).unwrap());
    let mut miner = Running::from(strace.spawn().unwrap());
    let positions = scene.node.data().join("mined");
    until("the miner saves", async || {
        let mut names = fs::read_dir(&positions).unwrap().map(|it| it.unwrap().file_name());
        names.any(|it| it.to_string_lossy().starts_with(".cmtp-"))
    })
    .await;
    fs::rename(&positions, scene.node.data().join("replaced")).unwrap();
    until("the miner exits", async || {
        cmtp_tests::signal(miner.id(), "CONT");
        miner.try_wait().unwrap().is_some()
    })
    .await;
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("as by a restore"), "{log}");
}
