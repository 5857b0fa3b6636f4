//! Expired entries leave the disk, if `retention.log-age` is set. `cmtp-spec/spec/17-journal.md`, section Pruning.

mod audits;
mod cluster;
mod faults;
mod model;
mod nightly;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use cmtp_codec::journal::{Base, Hidden, Record};
use cmtp_spec::{EntryType, Opcode};
use cmtp_tests::witness::Witness;
use cmtp_tests::{Home, Node, OutputExt, binary, files, until};
use serde_json::Value;

use super::Scene;
use crate::events::program::Program;

const AGES: &str = "age = \"3h\"\nlog-age = \"2d\"";

impl Scene {
    /// Makes calls until the log has grown by `count` entries.
    fn add_entries(&self, count: u64) {
        let end = self.length() + count;
        let url = self.node.url("0xS:echo");
        while self.length() < end {
            self.run(&format!("bench {url} --seconds 1 --in-flight 8 --token {}", self.token))
                .succeeded();
        }
    }

    /// Restarts the node with other keys in `[retention]`.
    fn configure(&mut self, retention: &str) {
        self.stop();
        fs::write(self.node.data().join("cmtpd.toml"), Self::config(retention)).unwrap();
        self.node.restart();
    }

    fn prove(&self, file: &Path) -> Output {
        self.run(&format!("prove {} {} --token {}", file.display(), self.node.url(""), self.token))
    }

    fn command(&self) -> Command {
        let mut command = Command::new("env");
        command
            .args(self.clock.variables())
            .arg(binary("cmtp"))
            .env("CMTP_HOME", self.home.file(""));
        command
    }

    fn base(&self) -> Base {
        base_in(self.node.data())
    }

    fn length(&self) -> u64 {
        self.status()["journal"]["entries"].as_u64().unwrap()
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.cmtpd("status --json")).unwrap()
    }

    /// Sets the clock to `hours` after the start, and waits until all entries so far are before the base.
    async fn prune_at(&mut self, hours: u64) {
        let end = self.expire_at(hours - 4).await;
        self.at(hours);
        self.is_pruned_until(end).await;
    }

    /// Sets the clock, and waits until retention has closed the file with the entries so far. Returns their number.
    /// That file may end with a new entry, so it leaves only after another `age`.
    async fn expire_at(&mut self, hours: u64) -> u64 {
        let end = self.length();
        self.at(hours);
        let first_of =
            |path: PathBuf| path.file_stem().unwrap().to_str().unwrap().parse::<u64>().unwrap();
        let newest = || files(&self.journal(), &["wal"]).into_iter().map(first_of).max();
        until("the file is closed", async || newest() >= Some(end)).await;
        end
    }

    async fn is_pruned_until(&self, end: u64) {
        until("the base has moved", async || self.base().index >= end).await;
        until("the old files are gone", async || strays(self.node.data()).is_empty()).await;
    }

    /// Saves the proof of a call, and returns its file.
    fn save(&self, name: &str) -> PathBuf {
        let file = self.home.file(name);
        self.says(&format!("call ~0xS:echo -d {name} --save {}", file.display()));
        file
    }

    /// Runs `cmtp` without a token. `~` expands to the data directory.
    fn run(&self, line: &str) -> Output {
        let line = line.replace('~', self.node.data().to_str().unwrap());
        self.clock.cmtp(&self.home, &Vec::from_iter(line.split(' ')))
    }

    /// Checks the stopped node's journal like [`Scene::is_sound`], as a new auditor.
    fn is_sound_lately(&mut self) {
        self.is_sound_lately_with(&[]);
    }

    fn is_sound_lately_with(&mut self, more: &[&str]) {
        self.stop();
        // The caller's checkpoints may be older than `log-age`.
        self.home = Home::new();
        let audit = self.audit(self.node.data(), &[&["--policies", "journal"], more].concat());
        assert_eq!(audit["verdict"], "sound", "{audit}");
        assert_eq!(audit["pruned"]["index"], self.base().index);
        self.cmtpd("journal check");
        self.node.read_by_peer();
    }
}

fn base_in(data: &Path) -> Base {
    fs::read(data.join("journal/base"))
        .map_or_else(|_| Base::default(), |it| Base::read(&it).unwrap())
}

/// Returns the files with entries or keys that are no part of the journal.
fn strays(data: &Path) -> Vec<PathBuf> {
    let base = base_in(data);
    let mut all = files(&data.join("journal"), &["entries", "records", "keys", "places"]);
    all.retain(|path| {
        let stem = path.file_stem().unwrap().to_str().unwrap();
        match stem.strip_prefix("kept-") {
            Some(number) => base.segments.iter().all(|it| it.number.to_string() != number),
            None => stem.parse::<u64>().unwrap() < base.index,
        }
    });
    all
}

#[test]
fn log_age_must_be_at_least_age() {
    for table in
        ["log-age = \"1y\"", "age = \"2d\"\nlog-age = \"1d\"", "age = \"2d\"\nlog-age = \"long\""]
    {
        let data = tempfile::tempdir().unwrap();
        let config = data.path().join("cmtpd.toml");
        fs::write(&config, Scene::config(table)).unwrap();
        let output =
            Node::stopped(data.path()).cmtpd(&["serve", "--config", config.to_str().unwrap()]);
        assert!(output.err().contains("at least retention.age"), "{table}: {output:?}");
    }
}

#[tokio::test]
async fn without_log_age_no_entry_leaves() {
    // [PRU-2]
    let mut scene = Scene::new("age = \"3h\"");
    scene.says("call ~0xS:echo -d old-echo");
    scene.add_entries(300);
    scene.at(24 * 400);
    scene.loses("old-echo").await;
    scene.is_sound(&[]);
    assert!(!scene.journal().join("base").exists());
    assert!(scene.pieces().len() > 300);
    assert!(!fs::read_to_string(scene.node.data().join("online.keys")).unwrap().contains("pruned"));
}

#[tokio::test]
async fn expired_entries_leave_and_the_state_stays() {
    // [PRU-2] [PRU-3] [PRU-5]
    let mut scene = Scene::new(AGES);
    for line in [
        "put ~0x001:color old-blue",
        "put ~0x001:color red",
        "put ~0x001:secret old-secret",
        "put ~0x001:gone x",
        "del ~0x001:gone",
        "name register ~hello.mcom 0xS:echo",
        "pub ~orders old-order",
    ] {
        scene.says(line);
    }
    scene.cmtpd("erase --forget --of 0xS:0x001:secret --yes");
    scene.add_entries(300);
    scene.prune_at(8).await;
    assert!(scene.pieces().len() < 400, "{}", scene.pieces().len());
    assert!(scene.warns_of("expired entries are gone up to") && scene.warns_of("kept commits"));
    assert!(scene.status()["usage"]["added_per_day"].as_u64().unwrap() > 0);
    // A watch passes the pruned writes.
    let watched = scene.says("sub ~0xS:0x001 --from 0 --count 1 --json");
    assert!(watched.contains("\"version\":2"), "{watched}");
    scene.rebuilds_the_same_index();
    for (line, said) in [
        ("get ~0x001:color", "red"),
        ("get ~0x001:color --version 1", "404"),
        ("get ~0x001:secret", "410"),
        ("put ~0x001:gone y --if-absent", "version 3"),
        ("call ~hello.mcom -d hi", "hi"),
        ("pub ~orders young", "2"),
        ("sub ~orders --from 1 --count 1", "young"),
    ] {
        assert_eq!(scene.says(line), said, "{line}");
    }
    // A watch reads the kept writes.
    let watched = scene.says("sub ~0xS:0x001:color --from 0 --count 1 --json");
    assert!(watched.contains("\"version\":2"), "{watched}");
    // An erasure reaches a kept commit, and a later run removes that.
    let before = scene.base().segments;
    scene.cmtpd("erase --forget --of 0xS:0x001:color --yes");
    assert_eq!(scene.says("get ~0x001:color"), "410");
    scene.add_entries(300);
    scene.prune_at(16).await;
    assert_ne!(scene.base().segments[0], before[0]);
    scene.is_sound_lately();
}

#[tokio::test]
async fn a_session_outlives_its_pruned_renewals() {
    // [RET-3] [PRU-2]
    for (ages, kept) in [(AGES, 1), ("age = \"3h\"", 2)] {
        let mut scene = Scene::new(ages);
        let user = Home::new();
        let call = |scene: &Scene| {
            scene
                .clock
                .cmtp(&user, &["call", &scene.node.url("0xS:echo"), "-d", "old-echo"])
                .succeeded();
        };
        scene.add_entries(1);
        let start = scene.length();
        scene.clock.cmtp(&user, &["login", &scene.node.url(""), "--yes"]).succeeded();
        scene.at(1);
        call(&scene);
        let writes = |scene: &Scene| {
            let is_write = |it: &Record| it.entry.opcode == Opcode::IW && it.begin >= start;
            scene.pieces().into_iter().filter(is_write).map(|it| it.hidden.keys.has_content())
        };
        assert_eq!(writes(&scene).count(), 2);
        scene.add_entries(600);
        match kept {
            1 => scene.prune_at(9).await,
            _ => {
                scene.at(9);
                scene.loses("old-echo").await;
            }
        }
        until("the renewal is gone", async || writes(&scene).count() == kept).await;
        assert!(writes(&scene).all(|has_content| has_content));
        scene.stop();
        fs::remove_file(scene.node.data().join("index")).unwrap();
        scene.node.restart();
        call(&scene);
        scene.stop();
        let audit = scene.audit(scene.node.data(), &["--since", "2h"]);
        assert_eq!(audit["verdict"], "sound", "{audit}");
    }
}

#[tokio::test]
async fn the_log_proves_an_entry_until_log_age() {
    // [PRU-7] [PRU-8]
    let mut scene = Scene::new(AGES);
    let [early, late] = ["early", "late"].map(|it| scene.save(it));
    let absent = Home::new();
    let call_of_absent = |scene: &Scene| {
        let token = scene.cmtpd(&format!("grant --to {} --read 0xS:**", absent.did));
        scene.clock.cmtp(&absent, &["call", &scene.node.url("0xS:echo"), "--token", &token])
    };
    call_of_absent(&scene).succeeded();
    scene.add_entries(600);
    scene.prune_at(8).await;
    let tiles = scene.node.data().join("log/0/tile");
    until("the bundles are gone", async || !tiles.join("entries/000").exists()).await;
    scene.prove(&early).succeeded();
    assert!(scene.run(&format!("verify {}", early.display())).succeeded().out().contains("proved"));
    let audit = format!("call {} --token {}", scene.node.url("0xE:audit:[1]"), scene.token);
    let first = format!("the first entry is {}", scene.base().index);
    let gone = scene.run(&audit).exited(1).err();
    assert!(gone.starts_with("410") && gone.contains(&first), "[PRU-6] {gone}");

    scene.at(24 * 4);
    until("the hashes are gone", async || !tiles.join("0/000").exists()).await;
    assert!(scene.prove(&late).err().contains("retention.log-age"));
    // A saved proof needs nothing from the node.
    for file in [early, late] {
        scene.run(&format!("verify {}", file.display())).succeeded();
    }
    let rejected = call_of_absent(&scene).exited(4).err();
    assert!(rejected.contains("log-age") && rejected.contains("cmtp audit accept"), "{rejected}");
    absent.cmtp(["audit", "accept", &scene.node.did]).succeeded();
    call_of_absent(&scene).succeeded();
    scene.prove(&scene.save("new")).succeeded();
    scene.is_sound_lately();
}

#[tokio::test]
async fn a_witness_that_was_away_for_longer_than_log_age_catches_up() {
    // [PRU-7]
    let mut scene = Scene::new(AGES);
    let mut witness = Witness::start(&scene.cmtpd("did --log 0"));
    scene.configure(&format!("{AGES}\n{}", witness.table()));
    let origin = scene.node.checkpoint().untrusted().origin.clone();
    scene.add_entries(300);
    let has_all = |witness: &Witness, scene: &Scene| {
        witness.seen(&origin).is_some_and(|it| it.untrusted().size >= scene.length())
    };
    until("the witness has cosigned", async || has_all(&witness, &scene)).await;
    witness.kill();
    let seen = scene.length();
    scene.add_entries(1_200);
    scene.prune_at(8).await;
    scene.at(24 * 4);
    let next_tile = scene.node.data().join(format!("log/0/tile/0/{:03}", seen / 256 + 1));
    until("the hashes are gone", async || !next_tile.exists()).await;
    witness.restart();
    until("the witness has caught up", async || has_all(&witness, &scene)).await;
}

#[tokio::test]
async fn a_stream_that_spans_the_base_is_whole_and_can_be_erased() {
    // [PRU-2] [PRU-4]
    let mut scene = Scene::new(AGES);
    let mut command = scene.command();
    let mut watch = Program::start(command.args([
        "call",
        &scene.node.url("0xE:0xS:0x001"),
        "-H",
        "from:0",
        "--token",
        &scene.token,
    ]));
    scene.says("put ~0x001:first x");
    assert!(watch.line().contains("first"));
    let begin =
        scene.pieces().iter().position(|it| it.entry.entry_type == EntryType::SEGMENT).unwrap();
    scene.add_entries(600);
    // The token ends, so the stream gets a young last piece.
    scene.at(4);
    assert_eq!(watch.wait().0, Some(6));
    scene.is_pruned_until(begin as u64 + 300).await;
    assert!(!scene.base().is_pruned(begin as u64) && scene.base().is_pruned(begin as u64 + 50));
    scene.node.kill();
    fs::remove_file(scene.node.data().join("index")).unwrap();
    scene.node.restart();
    let file = scene.home.file("stream");
    scene.run(&format!("audit show ~ {begin} --save {}", file.display())).succeeded();
    let verified = scene.run(&format!("verify {} --json", file.display()));
    let verified: Value = serde_json::from_slice(&verified.stdout).unwrap();
    assert_eq!(verified["verdict"], "authentic", "{verified}");
    let pieces = |scene: &Scene| {
        Vec::from_iter(scene.pieces().into_iter().filter(|it| it.begin == begin as u64))
    };
    assert!(pieces(&scene).len() >= 2);
    scene.cmtpd(&format!("erase --forget {begin} --yes"));
    assert!(pieces(&scene).iter().all(|it| it.hidden.keys == Hidden::EMPTIED.keys));
    scene.is_sound_lately();
}

#[tokio::test]
async fn a_backup_restores_with_the_old_hashes() {
    // [PRU-1] [PRU-7]
    let mut scene = Scene::new(AGES);
    let proofs = ["first", "second"].map(|it| scene.save(it));
    scene.says("put ~0x001:color red");
    scene.add_entries(600);
    scene.prune_at(8).await;
    let signer = scene.base().signed_by;
    scene.cmtpd("keys rotate --now");
    until("the new key has signed", async || scene.base().signed_by != signer).await;
    // The second round has a backup with two logs.
    for (round, proof) in proofs.iter().enumerate() {
        let backup = scene.home.file(&format!("backup-{round}"));
        scene.cmtpd(&format!("backup {}", backup.display()));
        scene.node.kill();
        scene.cmtpd(&format!("restore {}", backup.display()));
        scene.node.restart();
        scene.at(8);
        assert_eq!(scene.says("get ~0x001:color"), "red");
        scene.prove(proof).succeeded();
    }
    scene.add_entries(300);
    scene.prune_at(24 * 4).await;
    let logs = scene.node.data().join("log");
    let has_first_tile =
        || fs::read_dir(&logs).unwrap().any(|it| it.unwrap().path().join("tile/0/000").exists());
    until("no log has the old hashes", async || !has_first_tile()).await;
    scene.home = Home::new();
    scene.at(24 * 4);
    assert_eq!(scene.says("get ~0x001:color"), "red");
    scene.is_sound_lately_with(&["--since", "2h"]);
    // [AUD-38] Only the stolen key attests the retention now.
    assert_eq!(scene.audit(scene.node.data(), &[])["reasons"][0], "stolen-key");
}

#[tokio::test]
async fn a_jump_of_the_clock_prunes_no_hash() {
    // [PRU-2] [RET-6]
    let mut scene = Scene::new(AGES);
    scene.add_entries(600);
    scene.prune_at(8).await;
    scene.configure(&format!("{AGES}\nclock-wait = \"1h\""));
    scene.at(24 * 400);
    until("the node warns", async || scene.warns_of("the clock jumped ahead")).await;
    // A run follows each erasure.
    scene.says("put ~0x001:color red");
    scene.cmtpd("erase --forget --of 0xS:0x001:color --yes");
    scene.stop();
    assert_eq!(scene.base().log_start, 0);
    assert!(scene.node.data().join("log/0/tile/0/000").exists());
}
