//! Message expiry on a node whose clock the test controls. `cmtp-spec/spec/17-journal.md`, section
//! Retention.

mod catalog;
mod clock;
mod damage;
mod faults;
mod followers;
mod groups;
mod pruning;
mod search;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cmtp_client::hold_records;
use cmtp_codec::journal::{Hidden, Record};
use cmtp_spec::{EntryType, Opcode};
use cmtp_tests::clock::Clock;
use cmtp_tests::{Home, Node, OutputExt, Volume, assert_has, binary, load, until};
use serde_json::Value;

struct Scene {
    node: Node,
    clock: Clock,
    home: Home,
    token: String,
    _data: Option<tempfile::TempDir>,
}

impl Scene {
    fn new(retention: &str) -> Self {
        let data = tempfile::tempdir().unwrap();
        let scene = Self::in_folder(data.path(), retention);
        Self { _data: Some(data), ..scene }
    }

    fn in_folder(data: &Path, retention: &str) -> Self {
        let clock = Clock::new();
        let node = clock.start(data, &Self::config(retention)).unwrap();
        let mut scene = Self { node, clock, home: Home::new(), token: String::new(), _data: None };
        scene.at(0);
        scene
    }

    fn config(retention: &str) -> String {
        // Unless a test says otherwise, retention follows the test's clock at once.
        let wait = if retention.contains("clock-wait") { "" } else { "clock-wait = \"0s\"\n" };
        format!(
            "[journal]\nsegment-bytes = 262144\n[log]\ninterval-ms = 100\n[retention]\n{wait}{retention}"
        )
    }

    /// Sets the clock to `hours` after the start.
    fn at(&mut self, hours: u64) {
        self.clock.set(&format!("+{hours}h"));
        let all = ["0xS:**", "0xE:**", "0xR:**"].map(|it| format!("--read {it} --write {it}"));
        self.token = self.cmtpd(&format!("grant --to {} {}", self.home.did, all.join(" ")));
    }

    fn cmtpd(&self, line: &str) -> String {
        let mut command = Command::new("env");
        command.args(self.clock.variables()).arg(binary("cmtpd")).args(line.split(' '));
        let output = command.arg("--data").arg(self.node.data()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        output.out().trim().to_owned()
    }

    /// Returns the output of `cmtp`, or the status on an error. `~` expands to the node's URL.
    fn says(&self, line: &str) -> String {
        let line = format!("{line} --token {}", self.token).replace('~', &self.node.url(""));
        let output = self.clock.cmtp(&self.home, &line.split(' ').collect::<Vec<_>>());
        match output.status.code() {
            Some(0) => output.out().trim().to_owned(),
            Some(1) => String::from_utf8_lossy(&output.stderr[..3]).into_owned(),
            _ => panic!("{line}: {output:?}"),
        }
    }

    /// Checks that the journal gives the same index as the running node has, and starts the node again.
    fn rebuilds_the_same_index(&mut self) {
        let live = self.index();
        fs::remove_file(self.node.data().join("index")).unwrap();
        self.node.restart();
        assert_eq!(self.index(), live);
        self.node.restart();
    }

    fn warns_of(&self, text: &str) -> bool {
        Vec::from_iter(self.cmtpd("status").split_whitespace()).join(" ").contains(text)
    }

    fn versions(&self, key: &str) -> Vec<u64> {
        let history: Vec<Value> =
            serde_json::from_str(&self.says(&format!("history ~0x001:{key} --json"))).unwrap();
        history.iter().map(|row| row["version"].as_u64().unwrap()).collect()
    }

    fn pieces(&self) -> Vec<Record> {
        load::pieces(&self.node)
    }

    /// Returns whether anything that the node can decrypt contains `text`.
    fn has(&self, text: &str) -> bool {
        let mut contents =
            self.pieces().into_iter().filter_map(|it| it.hidden.content(&it.entry.seal));
        contents.any(|content| String::from_utf8_lossy(&content).contains(text))
    }

    async fn loses(&self, text: &str) {
        let is_gone = async || {
            // Nothing expires while the journal is read.
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
            !self.has(text)
        };
        until(text, is_gone).await;
    }

    /// Writes 900 keys that last a minute, and waits until the index file has their names.
    async fn put_patients(&self) {
        let batch = self.home.file("batch");
        let lines = (0..900).map(|number| format!("put patient-{number} x --ttl 60\n"));
        fs::write(&batch, lines.collect::<Vec<_>>().concat()).unwrap();
        self.says(&format!("batch ~0x001 {}", batch.display()));
        until("the index has them", async || self.index_has("patient-") == Some(true)).await;
    }

    /// Returns whether the index file contains `text`, or `None` if there is no file.
    fn index_has(&self, text: &str) -> Option<bool> {
        let bytes = fs::read(self.node.data().join("index")).ok()?;
        Some(String::from_utf8_lossy(&bytes).contains(text))
    }

    fn journal(&self) -> PathBuf {
        self.node.data().join("journal")
    }

    fn audit(&self, folder: &Path, more: &[&str]) -> Value {
        let arguments = [
            "audit",
            "verify",
            folder.to_str().unwrap(),
            "--json",
            "--decide",
            "--pin",
            &self.node.did,
        ];
        let output = self.clock.cmtp(&self.home, &[&arguments, more].concat());
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }

    fn stop(&mut self) {
        self.node.stop();
    }

    /// [RET-5] Checks the journal with the auditor, the node's own check and the independent
    /// reader.
    fn is_sound(&mut self, more: &[&str]) {
        self.stop();
        let audit = self.audit(self.node.data(), more);
        assert_eq!(audit["verdict"], "sound", "{audit}");
        self.cmtpd("journal check");
        // Some may be pending, because the node can be stopped mid-sweep.
        assert!(self.node.read_by_peer()["erased"].as_u64().unwrap() > 0);
    }

    /// Stops the node and reads the rows that its services store.
    fn index(&mut self) -> Vec<(Vec<u8>, u64, Vec<u8>)> {
        use redb::{ReadableDatabase, ReadableTable, TableDefinition};
        self.stop();
        let index = redb::Database::open(self.node.data().join("index")).unwrap();
        let rows = TableDefinition::<&[u8], (u64, &[u8])>::new("rows 2");
        let rows = index.begin_read().unwrap().open_table(rows).unwrap();
        let rows = rows.iter().unwrap().map(Result::unwrap);
        let rows =
            rows.map(|(key, row)| (key.value().to_vec(), row.value().0, row.value().1.to_vec()));
        rows.filter(|(key, ..)| b"sevwpmrno".contains(&key[0])).collect()
    }
}

#[tokio::test]
async fn old_messages_expire_and_live_state_survives() {
    // [RET-1] [RET-3] [RET-4]
    let mut scene = Scene::new("age = \"3h\"");
    let batch = scene.home.file("batch");
    fs::write(&batch, "put left stays\nput right with-it\n").unwrap();
    scene.says(&format!("batch ~0x001 {}", batch.display()));
    for line in [
        "put ~0x001:color old-blue",
        "put ~0x001:color red",
        "del ~0x001:right",
        "put ~0x001:old-key x",
        "del ~0x001:old-key",
        "put ~0x001:lease old-lease --ttl 60",
        "put ~0x001:secret old-secret",
        "name register ~hello.mcom 0xS:echo",
        "call ~0xS:echo -d old-echo",
        "pub ~quiet old-news",
    ] {
        assert!(!scene.says(line).starts_with('4'), "{line}");
    }
    (1..=2).for_each(|it| assert_eq!(scene.says("pub ~orders old-order"), it.to_string()));
    (3..=5).for_each(|it| assert_eq!(scene.says("pub ~orders needed"), it.to_string()));
    // The first write is retained for its dead letter and leaves events 1 and 2 pending. The
    // second, which acknowledges them, expires.
    for said in ["bury -H events:3", "ack -H events:1-2", "ack -H events:4"] {
        assert!(
            scene.says(&format!("call ~0xEW:orders:billing -H verb:{said}")).contains("position")
        );
    }
    assert_eq!(scene.says("sub ~orders --from 1 --count 1"), "old-order");
    scene.cmtpd("erase --redact --of 0xS:0x001:secret --yes");
    scene.at(2);
    assert_eq!(scene.says("pub ~orders young"), "6");
    // [STT-9] These reads are recent, but their journal entries contain no copy of the value.
    assert_eq!(scene.says("get ~0x001:color --version 1"), "old-blue");
    assert_eq!(scene.says("sub ~quiet --from 1 --count 1"), "old-news");
    scene.at(4);
    scene.loses("old-order").await;
    for text in ["old-key", "old-blue", "old-lease", "old-echo", "old-news"] {
        scene.loses(text).await;
    }
    // An expired message can still be erased.
    let emptied = scene.pieces().iter().position(|it| it.hidden == Hidden::EMPTIED).unwrap();
    scene.cmtpd(&format!("erase --forget {emptied} --yes"));
    scene.rebuilds_the_same_index();
    for (line, said) in [
        ("get ~0x001:color", "red"),
        ("get ~0x001:color --version 1", "404"),
        ("get ~0x001:left", "stays"),
        ("get ~0x001:right", "404"),
        ("get ~0x001:lease", "404"),
        ("get ~0x001:secret", "410"),
        ("put ~0x001:old-key y --if-absent", "version 3"),
        ("put ~0x001:lease z", "version 2"),
        ("call ~hello.mcom -d hi", "hi"),
        ("pub ~quiet news", "2"),
        ("sub ~orders --from 1 --count 1", "needed"),
        ("group list ~orders", "billing: 2 events left, 0 of them with members, 1 dead letters"),
        ("sub ~orders --group billing --count 1", "needed"),
        ("sub ~orders --group new --count 1", "needed"),
    ] {
        assert_eq!(scene.says(line), said, "{line}");
    }
    assert!(!scene.says("list ~0x001").contains("right"));
    scene.is_sound(&[]);
}

#[tokio::test]
async fn an_audit_is_not_sound_for_a_period_in_which_a_message_has_expired() {
    // [AUD-32]
    let mut scene = Scene::new("age = \"5h\"");
    for (hour, text) in [(0, "first-call"), (3, "second-call"), (6, "third-call")] {
        scene.at(hour);
        scene.says(&format!("call ~0xS:echo -d {text}"));
    }
    scene.loses("first-call").await;
    scene.at(9);
    scene.loses("second-call").await;
    scene.says("put ~0x001:secret on-request");
    scene.cmtpd("erase --forget --of 0xS:0x001:secret --yes");
    scene.stop();
    let search = ["audit", "search", scene.node.data().to_str().unwrap(), "--json"];
    let rows = scene.clock.cmtp(&scene.home, &search).succeeded().out();
    let rows = rows.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let expired = Vec::from_iter(rows.filter(|row| row["content"] == "expired"));
    assert_eq!(expired.len(), 2, "{expired:?}");

    let (archive, keys) = (scene.home.file("archive"), scene.home.file("keys"));
    let [data, to, keys] = [scene.node.data(), &archive, &keys].map(|it| it.to_str().unwrap());
    scene.clock.cmtp(&scene.home, &["audit", "export", data, to, "--with-keys", keys]).succeeded();
    for (folder, options) in [(scene.node.data(), &[][..]), (&archive, &["--keys", keys])] {
        for (since, first) in [
            (&[][..], None),
            (&["--since", "5h"], None),
            (&["--since", "7h"], Some(&expired[1])),
            (&["--since", "10h"], Some(&expired[0])),
        ] {
            let audit = scene.audit(folder, &[options, since].concat());
            let verdict = if first.is_some() { "consistent" } else { "sound" };
            assert_eq!(audit["verdict"], verdict, "{since:?}: {audit}");
            assert_eq!(&audit["expired"], first.map_or(&Value::Null, |row| &row["begin"]));
            assert_eq!(audit["gaps"]["erased"]["count"], 1, "{audit}");
            assert_eq!(audit["shortest_expiry_seconds"].as_u64().unwrap() / 3600, 6, "{audit}");
        }
    }
    let report = scene.home.file("report");
    for (options, expiry) in [
        (&["--keys", keys, "--since", "7h"][..], expired[1]["begin"].to_string()),
        (&["--keys", keys, "--since", "5h"], "none".to_owned()),
        (&["--since", "7h"], "not checked".to_owned()),
    ] {
        let audit = ["audit", "verify", to, "--report", report.to_str().unwrap()];
        scene.clock.cmtp(&scene.home, &[&audit, options].concat());
        let lines = format!("\nexpired {expiry}\nerasures 1\n");
        assert_has(&fs::read_to_string(&report).unwrap(), &["\nsince 1", &lines]);
    }
    let keyless = ["audit", "verify", to, "--pin", &scene.node.did, "--since", "7h"];
    let keyless = scene.clock.cmtp(&scene.home, &keyless).exited(5).out();
    assert_has(&keyless, &["an expiry does not count; pass the keys"]);

    // A shorter retention hides nothing.
    fs::write(scene.node.data().join("cmtpd.toml"), Scene::config("age = \"2h\"")).unwrap();
    scene.node.restart();
    scene.loses("third-call").await;
    scene.stop();
    let audit = scene.audit(scene.node.data(), &[]);
    assert_eq!(audit["reasons"].to_string(), r#"["expired"]"#, "{audit}");
    assert_has(&audit["changes"].to_string(), &[r#"retention.age = \"2h\" (was \"5h\")"#]);
}

#[tokio::test]
async fn group_progress_survives_erasure_of_any_of_its_writes() {
    // [GRP-5]
    let mut scene = Scene::new("age = \"3h\"");
    (1..=6).for_each(|it| drop(scene.says(&format!("pub ~orders order-{it}"))));
    let say = |scene: &Scene, group: &str, said: &str| {
        assert!(
            scene.says(&format!("call ~0xEW:orders:{group} -H verb:{said}")).contains("position")
        );
        scene.pieces().iter().rposition(|it| it.entry.opcode == Opcode::EW).unwrap()
    };
    // The first write leaves events 1 and 2 pending, and the next two finish one each. The third
    // leaves no row, so it expires.
    let said =
        ["ack -H events:3", "ack -H events:1", "ack -H events:2 -d old-ack", "bury -H events:5"];
    let [first, second, ..] = said.map(|it| say(&scene, "billing", it));
    say(&scene, "ada", "ack -H events:1-5");
    for erased in [first.to_string(), second.to_string(), "--of 0xE:orders:ada".to_owned()] {
        scene.cmtpd(&format!("erase --forget {erased} --yes"));
    }
    let rebuild = |scene: &mut Scene| {
        let live = scene.index();
        assert!(live.iter().all(|(.., value)| value != b"ada"));
        fs::remove_file(scene.node.data().join("index")).unwrap();
        scene.node.restart();
        assert_eq!(scene.index(), live);
        scene.node.restart();
    };
    rebuild(&mut scene);
    let listed = "billing: 2 events left, 0 of them with members, 1 dead letters";
    assert_eq!(scene.says("group list ~orders"), listed);
    assert_eq!(scene.says("sub ~orders --group ada --count 1"), "order-6");
    scene.cmtpd("erase --redact --of 0xE:orders:ada --yes");
    scene.at(4);
    scene.loses("old-ack").await;
    rebuild(&mut scene);
    scene.is_sound(&[]);
}

#[tokio::test]
async fn excess_versions_expire_after_the_retry_window() {
    // [RET-2]
    let mut scene = Scene::new("versions = 2");
    scene.says("call ~0xS:echo -d stays");
    (1..=3).for_each(|it| drop(scene.says(&format!("put ~0x001:early early-{it}"))));
    scene.at(2);
    (1..=3).for_each(|it| drop(scene.says(&format!("put ~0x001:late late-{it}"))));
    scene.at(3);
    scene.loses("early-1").await;
    assert_eq!((scene.versions("early"), scene.versions("late")), (vec![3, 2], vec![3, 2, 1]));
    scene.says("put ~0x001:early early-4");
    scene.at(5);
    scene.loses("late-1").await;
    assert_eq!((scene.versions("early"), scene.versions("late")), (vec![4, 3], vec![3, 2]));
    assert!(scene.has("stays"));
    scene.is_sound(&[]);
}

fn restart_from_a_backup(scene: &mut Scene) {
    let backup = scene.home.file("backup");
    scene.cmtpd(&format!("backup {}", backup.display()));
    scene.stop();
    fs::copy(scene.node.data().join("cmtpd.toml"), backup.join("cmtpd.toml")).unwrap();
    fs::remove_dir_all(scene.node.data()).unwrap();
    cmtp_tests::copy(&backup, scene.node.data());
    scene.node.restart();
}

#[tokio::test]
async fn an_expired_position_from_before_a_restore_is_not_lost() {
    // [EVT-6]
    let mut scene = Scene::new("age = \"2h\"");
    scene.says("pub ~news before-restore");
    restart_from_a_backup(&mut scene);
    scene.says("pub ~news after-restore");
    scene.at(3);
    scene.loses("after-restore").await;
    scene.says("pub ~news latest");
    assert_eq!(scene.says("sub ~news --from 2 --count 1"), "latest");
}

#[tokio::test]
async fn the_numbers_that_a_restore_skips_do_not_count_as_versions() {
    // [LOG-33]
    let mut scene = Scene::new("versions = 2");
    (1..=2).for_each(|it| drop(scene.says(&format!("put ~0x001:key value-{it}"))));
    restart_from_a_backup(&mut scene);
    scene.says("put ~0x001:key value-3");
    scene.at(3);
    scene.loses("value-1").await;
    assert!(matches!(scene.versions("key")[..], [4..=u64::MAX, 2]), "{:?}", scene.versions("key"));
}

#[tokio::test]
async fn crash_after_the_note_is_recovered_and_key_loss_without_a_note_is_detected() {
    // [RET-1] [RET-5]
    let mut scene = Scene::new("age = \"2h\"");
    for line in ["put ~0x001:key old", "del ~0x001:key", "pub ~news old-news"] {
        scene.says(line);
    }
    let file = |ending: &str| format!("journal/{:020}.{ending}", 0);
    let (data, before) = (scene.node.data().to_owned(), scene.home.file("before"));
    let held = hold_records(&scene.journal()).unwrap();
    scene.at(3);
    until("the log is moved", async || !data.join(file("wal")).exists()).await;
    scene.stop();
    assert!(scene.has("old-news"), "nothing expires while somebody reads");
    cmtp_tests::copy(&data, &before);
    drop(held);
    scene.node.restart();
    scene.loses("old-news").await;
    scene.node.kill();
    for ending in ["keys", "records"] {
        let [now, then] = [&data, &before].map(|it| it.join(file(ending)));
        let emptied = fs::read(&now).unwrap();
        fs::copy(&then, now).unwrap();
        fs::write(then, emptied).unwrap();
    }
    let silent = scene.audit(&before, &[]).to_string();
    assert!(silent.contains("forgotten-silently"), "{silent}");
    assert!(scene.has("old-news"));
    assert_eq!(scene.audit(&data, &[])["verdict"], "sound");
    scene.node.restart();
    scene.loses("old-news").await;
    assert_eq!(
        (scene.says("put ~0x001:key new"), scene.says("pub ~news new")),
        ("version 3".into(), "2".into())
    );
    scene.is_sound(&[]);
}

#[tokio::test]
async fn a_node_that_writes_for_ten_times_its_age_stays_within_its_bound() {
    let mut scene = Scene::new("age = \"2h\"");
    let receipt = scene.home.file("first.cmtp").display().to_string();
    scene.says(&format!("call ~0xS:echo -d first --save {receipt}"));
    let filler = "x".repeat(100_000);
    for hour in 0..=20 {
        scene.at(hour);
        scene.says(&format!("put ~0x001:key hour-{hour}-{filler}"));
        scene.says(&format!("pub ~news hour-{hour}-{filler}"));
        if hour % 4 == 3 {
            scene.node.kill();
            scene.node.restart();
        }
        if let Some(over) = hour.checked_sub(3) {
            scene.loses(&format!("hour-{over}-")).await;
        }
        // The bound from docs/operations/monitoring.md: the messages of `age` plus one hour, those
        // that never expire, a third more, and 380 bytes per entry.
        let pieces = scene.pieces();
        let stay =
            pieces.iter().filter(|it| !it.entry.is_of_message() || it.entry.opcode == Opcode::IW);
        let bound =
            3 * 2 * 102_000 * 4 / 3 + stay.map(Record::size).sum::<usize>() + 380 * pieces.len();
        let files = fs::read_dir(scene.journal()).unwrap().map(|it| it.unwrap().path());
        let moved = files.filter(|it| {
            ["records", "entries", "keys", "places"]
                .iter()
                .any(|ending| it.extension().is_some_and(|it| it == *ending))
        });
        let size: u64 = moved.map(|it| it.metadata().unwrap().len()).sum();
        assert!(size <= bound as u64, "{size} bytes after {hour} hours, and {bound} may be");
    }
    assert!(
        scene.pieces().iter().filter(|it| it.entry.entry_type == EntryType::EXPIRED).count() > 8
    );
    let (archive, keys) =
        (scene.home.file("archive"), scene.home.file("keys").display().to_string());
    let (from, to) = (scene.node.data().to_str().unwrap(), archive.to_str().unwrap());
    assert!(scene.home.cmtp(["audit", "export", from, to, "--with-keys", &keys]).status.success());
    assert_eq!(scene.audit(&archive, &["--keys", &keys])["verdict"], "sound");
    // [AUD-28] The number of expired messages is in encrypted notes.
    assert_eq!(scene.audit(&archive, &[])["counts"].get("forgotten"), Some(&Value::Null));
    let copy = scene.home.file("copy");
    scene.cmtpd(&format!("backup {}", copy.display()));
    assert_eq!(scene.audit(&copy, &[])["verdict"], "sound");
    scene.is_sound(&["--receipt", &receipt]);
}

#[tokio::test]
async fn expiry_frees_space_on_a_full_disk() {
    // [JRN-20]
    let volume = Volume::new(32);
    let mut scene = Scene::in_folder(volume.path(), "age = \"2h\"");
    let put = format!("call ~0xSW:0x001:key -d {}", "x".repeat(100_000));
    (0..80).for_each(|_| assert_eq!(scene.says(&put), ""));
    // Moving the log frees some space, so fill the disk again.
    let (_ballast, mut refused) = (volume.fill(), 0);
    while refused < 3 {
        std::mem::forget(volume.fill());
        refused = if scene.says(&put) == "507" { refused + 1 } else { 0 };
    }
    // [JRN-21] On that day the caller added more than expiry will free.
    scene.at(25);
    until("it expired", async || scene.says("get ~0x001:key --version 1") == "404").await;
    for _ in 0..5 {
        let mut said = String::new();
        until("there is room", async || {
            said = scene.says(&put);
            !["507", "429"].contains(&said.as_str())
        })
        .await;
        assert_eq!(said, "");
    }
    scene.is_sound(&[]);
}

#[tokio::test]
async fn expired_names_leave_the_index_file() {
    // [ERA-9]
    let mut scene = Scene::new("age = \"2h\"");
    scene.put_patients().await;
    scene.at(4);
    scene.loses("patient-").await;
    until("the index has no name", async || scene.index_has("patient-") == Some(false)).await;
}

#[tokio::test]
async fn expired_names_leave_the_index_on_a_full_disk() {
    // [ERA-9]
    let volume = Volume::new(32);
    let mut scene = Scene::in_folder(volume.path(), "age = \"2h\"");
    scene.says("put ~0x001:kept value");
    scene.put_patients().await;
    // An erasure moves the log, for which the full disk will have no space.
    scene.says("put ~0x001:erased value");
    scene.cmtpd("erase --forget --of 0xS:0x001:erased --yes");
    until("the index was rewritten", async || scene.index_has("0x001:erased") == Some(false)).await;
    let ballast = volume.fill();
    scene.at(4);
    scene.loses("patient-").await;
    // The keys are destroyed, so a crash from now on must not leave the names.
    assert_ne!(scene.index_has("patient-"), Some(true));
    drop(ballast);
    until("the index is back", async || scene.index_has("0x001:kept") == Some(true)).await;
    assert_eq!(scene.index_has("patient-"), Some(false));
    until("the node answers", async || scene.says("get ~0x001:kept") == "value").await;
    scene.node.kill();
    scene.node.restart();
    assert_eq!(scene.says("list ~0x001 --json").matches("0xS:0x001:").count(), 1);
    scene.is_sound(&[]);
}

#[test]
fn a_name_past_its_grace_period_can_be_erased() {
    // [NAM-5]
    let mut scene = Scene::new("");
    scene.says("name register ~lapsed.mcom 0xS:echo");
    scene.stop();
    for (day, is_erased) in [(394, false), (396, true)] {
        scene.clock.set(&format!("+{day}d"));
        let mut erase = Command::new("env");
        erase.args(scene.clock.variables()).arg(binary("cmtpd"));
        erase.args(["erase", "--forget", "--of", "0xR:lapsed.mcom", "--yes", "--data"]);
        let output = erase.arg(scene.node.data()).output().unwrap();
        assert_eq!(output.status.success(), is_erased, "day {day}: {output:?}");
        assert_eq!(scene.has("lapsed.mcom"), !is_erased, "day {day}");
    }
}
