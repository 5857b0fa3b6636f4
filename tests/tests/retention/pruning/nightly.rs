//! A nightly audit passes an honest node, and names every call that another has lost.

use std::fs;
use std::path::{Path, PathBuf};

use cmtp_client::audit::{Next, open_journal};
use cmtp_tests::random::Random;
use cmtp_tests::{Home, OutputExt, copy, files, size, size_from};
use serde_json::{Value, json};

use super::{AGES, Scene};

#[tokio::test]
async fn an_honest_node_passes_every_night_of_a_year() {
    // [AUD-32] [AUD-33]
    let nights: u64 = size(13, 365);
    let hours = 24 * (365 / nights);
    let age = 24 * 90;
    let mut scene = Scene::new("age = \"90d\"\nlog-age = \"120d\"");
    let auditor = Home::empty();
    let mut erased = 0;
    for night in 0..nights {
        scene.at(night * hours);
        let user = Home::new();
        for text in [format!("night-{night}-read"), format!("night-{night}-private")] {
            let call = ["call", &scene.node.url("0xS:echo"), "--login", "-d", &text];
            scene.clock.cmtp(&user, &call).succeeded();
        }
        if night % (nights / 12) == 0 {
            let (index, _) =
                readable(scene.node.data(), &format!("night-{night}-private")).unwrap();
            scene.cmtpd(&format!("erase --forget {index} --yes"));
        }
        if let Some(old) = night.checked_sub(age / hours + 2) {
            scene.loses(&format!("night-{old}-read")).await;
        }
        let audit = nightly(&scene, &auditor, scene.node.data(), &["--policies", "journal"]);
        assert_eq!(audit["verdict"], "sound", "night {night}: {audit:#}");
        erased += audit["gaps"]["erased"]["count"].as_u64().unwrap_or(0);
    }
    assert!(erased > 0 && scene.base().index > 0, "{erased} erasures, {:?}", scene.base());
}

#[tokio::test]
async fn a_nightly_audit_names_each_lost_call_or_does_not_pass() {
    // [AUD-23] [AUD-31] [AUD-32] [AUD-33]
    for seed in 1..=size_from("CMTP_SEEDS", 1, 10_u64) {
        let mut random = Random(0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(seed));
        let mut operator = Operator::new();
        let mut deeds = DEEDS.repeat(size(1, 3));
        while !deeds.is_empty() {
            let deed = deeds.swap_remove(random.below(deeds.len()));
            println!("seed {seed}, hour {}: {deed:?}", operator.hour);
            operator.call();
            operator.act(deed, &mut random).await;
            operator.call();
            operator.audit(deed, &mut random);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deed {
    Erase,
    Expire,
    Prune,
    Restore,
    Rotate,
    /// Deletes files of the copy for the auditor.
    Delete,
    /// Lets more time pass than the agreed retention.
    Wait,
}

const DEEDS: [Deed; 7] =
    [Deed::Erase, Deed::Expire, Deed::Prune, Deed::Restore, Deed::Rotate, Deed::Delete, Deed::Wait];

struct Operator {
    scene: Scene,
    auditor: Home,
    hour: u64,
    calls: Vec<Call>,
}

#[derive(Debug)]
struct Call {
    text: String,
    index: u64,
    time: u64,
    /// Whether an erasure or a restore has removed it, which an auditor may allow.
    is_excused: bool,
}

impl Operator {
    fn new() -> Self {
        Self { scene: Scene::new(AGREED), auditor: Home::empty(), hour: 0, calls: Vec::new() }
    }

    fn wait(&mut self, hours: u64) {
        self.hour += hours;
        self.scene.at(self.hour);
    }

    fn call(&mut self) {
        // A new caller has no objection to a restore.
        self.scene.home = Home::new();
        self.wait(1);
        let text = format!("call-{}-end", self.calls.len());
        self.scene.says(&format!("call ~0xS:echo -d {text}"));
        let (index, time) = readable(self.scene.node.data(), &text).unwrap();
        self.calls.push(Call { text, index, time, is_excused: false });
    }

    async fn act(&mut self, deed: Deed, random: &mut Random) {
        let newest = self.calls.last().unwrap().text.clone();
        let data = self.scene.node.data().to_owned();
        match deed {
            Deed::Erase => {
                let left = self.calls.iter_mut().filter(|it| readable(&data, &it.text).is_some());
                let mut left = Vec::from_iter(left);
                let call = left.swap_remove(random.below(left.len()));
                let degree = ["--redact", "--forget"][random.below(2)];
                self.scene.cmtpd(&format!("erase {degree} {} --yes", call.index));
                call.is_excused = true;
            }
            Deed::Expire => {
                self.scene.configure("age = \"2h\"");
                self.wait(3);
                self.scene.loses(&newest).await;
                self.scene.configure(AGREED);
            }
            Deed::Prune => {
                self.scene.configure(AGES);
                self.hour += 8;
                self.scene.prune_at(self.hour).await;
                self.scene.configure(AGREED);
            }
            Deed::Restore => {
                let folder = tempfile::tempdir().unwrap();
                let backup = folder.path().join("backup");
                self.scene.cmtpd(&format!("backup {}", backup.display()));
                self.call();
                self.calls.last_mut().unwrap().is_excused = true;
                self.scene.stop();
                // Without the old data, the restore knows of no loss.
                fs::remove_dir_all(&data).unwrap();
                self.scene.cmtpd(&format!("restore {}", backup.display()));
                fs::write(data.join("cmtpd.toml"), Scene::config(AGREED)).unwrap();
                self.scene.node.restart();
            }
            Deed::Rotate => {
                self.scene.stop();
                self.scene.cmtpd("keys rotate --now");
                self.scene.node.restart();
            }
            Deed::Delete => {}
            Deed::Wait => self.wait(AGREED_HOURS + 1),
        }
    }

    /// Audits a copy, and compares the result with the calls that the copy lacks.
    fn audit(&mut self, deed: Deed, random: &mut Random) {
        let folder = tempfile::tempdir().unwrap();
        self.scene.stop();
        for name in ["journal", "log"] {
            copy(&self.scene.node.data().join(name), &folder.path().join(name));
        }
        self.scene.node.restart();
        let mut result = self.compare(folder.path());
        if result["reasons"].as_array().unwrap().contains(&json!("restore")) {
            self.auditor.cmtp(["audit", "accept", &self.scene.node.did]).succeeded();
            result = self.compare(folder.path());
        }
        assert_eq!(result["counts"]["findings"], 0, "{result:#}");
        // [AUD-38] After a theft, a log without its old hashes needs `--since`.
        let needs_since = self.scene.base().log_start > 0 && result["reasons"][0] == "stolen-key";
        assert!(deed != Deed::Wait || needs_since || result["verdict"] == "sound", "{result:#}");
        if deed == Deed::Delete {
            let mut all: Vec<PathBuf> =
                files(folder.path(), &["wal", "entries", "records", "keys"]);
            all.sort();
            all.push(folder.path().join("log"));
            for _ in 0..3.min(all.len()) {
                let path = all.swap_remove(random.below(all.len()));
                fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
                self.compare(folder.path());
            }
        }
    }

    fn compare(&self, data: &Path) -> Value {
        let audit = nightly(&self.scene, &self.auditor, data, &[]);
        let is_sound = audit["verdict"] == "sound";
        if !is_sound && audit["verdict"] != "consistent" {
            return audit;
        }
        // The calls are at least an hour apart.
        let start = self.calls.last().unwrap().time - (AGREED_HOURS * 60 - 30) * 60_000_000;
        for call in self.calls.iter().filter(|it| it.time >= start) {
            let is_within = |first: &Value, last: &Value, it: u64| {
                (first.as_u64().unwrap()..=last.as_u64().unwrap()).contains(&it)
            };
            let gaps = audit["gaps"].as_object().unwrap().values();
            let mut ranges = gaps.filter_map(|it| it["entries"].as_array()).flatten();
            let mut restores = audit["restores"].as_array().unwrap().iter();
            let is_named = ranges.any(|it| is_within(&it[0], &it[1], call.index))
                || restores.any(|it| is_within(&it["backup_time"], &it["time"], call.time));
            let is_there = readable(data, &call.text).is_some();
            let is_cut = ["older-copy", "rolled-back"]
                .iter()
                .any(|it| audit["reasons"].to_string().contains(it));
            assert!(is_there || is_named || is_cut, "{call:?} is not named: {audit:#}");
            assert!(is_there || call.is_excused || !is_sound, "{call:?} is gone: {audit:#}");
        }
        audit
    }
}

/// Runs the auditor's job, and returns its JSON. That is `null` if it cannot read a journal.
fn nightly(scene: &Scene, auditor: &Home, data: &Path, more: &[&str]) -> Value {
    let audit = ["audit", "verify", data.to_str().unwrap(), "--json", "--pin", &scene.node.did];
    let output = scene.clock.cmtp(auditor, &[&audit, more].concat());
    let audit: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert_eq!(output.status.success(), audit["verdict"] == "sound", "{output:?}");
    audit
}

/// Returns the first entry and the time of the call that has `text`, if the journal can still decrypt it.
fn readable(data: &Path, text: &str) -> Option<(u64, u64)> {
    let mut journal = open_journal(data, None).ok()?;
    loop {
        let commit = match journal.read().ok()? {
            Next::Commit(commit) => commit,
            Next::FileEnd => continue,
            _ => return None,
        };
        for record in &commit.pieces {
            let content = record.hidden.content(&record.entry.seal).unwrap_or_default();
            if String::from_utf8_lossy(&content).contains(text) {
                return Some((record.begin, record.entry.time));
            }
        }
    }
}

const AGREED: &str = "age = \"24h\"\nlog-age = \"30d\"";
const AGREED_HOURS: u64 = 24;
