//! A damaged file of the journal costs only its own commits, until a repair from a copy.
//!
//! `CMTP_ROUNDS` sets the number of random damages for each kind of file, and `CMTP_SEED` selects them.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use cmtp_client::audit::{Journal, Next, RecordKeys};
use cmtp_codec::Entry;
use cmtp_codec::journal::{Commit, EncryptionKeys, HEADER, Record};
use cmtp_spec::{EntryType, Opcode};
use cmtp_tests::random::Random;
use cmtp_tests::{Home, Node, OutputExt, assert_has, binary, copy, files, until};
use serde_json::Value;

use super::Scene;
use crate::api::upstream::Upstream;

/// A stopped node with three hours of reads, writes, an erasure and a revocation in several segments.
struct Damaged {
    scene: Scene,
    /// A caller whose token is revoked, and that token.
    blocked: (Home, String),
    /// The intact directories, and a backup that still has the keys of the erased call.
    saved: Home,
    commits: Vec<Commit>,
    _upstream: Upstream,
}

/// Bytes of one file that are overwritten.
#[derive(Debug)]
struct Damage {
    first: u64,
    extension: &'static str,
    bytes: Range<usize>,
    has_zeros: bool,
}

impl Damaged {
    fn new() -> Self {
        let upstream = Upstream::start();
        let route = format!("[[route]]\ntarget = \"0xSW:orders\"\nto = \"{}\"", upstream.url());
        let mut scene = Scene::new(&format!("age = \"24h\"\n{route}"));
        let call = |scene: &Scene, number: usize| {
            let target = ["0xS:echo", "0xSW:orders"][number % 2];
            scene.says(&format!("call ~{target} -d call-{number:02}{}", "x".repeat(40_000)));
        };
        (0..6).for_each(|number| call(&scene, number));
        scene.says("put ~0x001:color old");
        scene.says("put ~0x001:color new-color");
        (6..14).for_each(|number| call(&scene, number));
        scene.at(3);
        let home = Home::new();
        let token = scene.cmtpd(&format!("grant --to {} --read 0xS:echo", home.did));
        scene.cmtpd(&format!("revoke {}", home.did));
        let keys = files(&scene.journal(), &["keys"]).into_iter();
        let keys = Vec::from_iter(keys.map(|it| (fs::read(&it).unwrap(), it)));
        // The second erasure moves the first one's entry and the revocation to a segment.
        for number in [0, 14] {
            call(&scene, number + 14);
            scene.cmtpd(&format!(
                "erase --forget --yes --within-words --text call-{:02}",
                number / 14 * 28
            ));
        }
        scene.says("call ~0xS:echo -d last");
        scene.stop();
        let saved = Home::empty();
        scene.cmtpd(&format!("backup {}", saved.file("backup").display()));
        for (bytes, path) in keys {
            fs::write(saved.file("backup/journal").join(path.file_name().unwrap()), bytes).unwrap();
        }
        let commits = commits(&scene.journal());
        let this = Self { scene, blocked: (home, token), saved, commits, _upstream: upstream };
        this.directories().iter().for_each(|(own, saved)| copy(own, saved));
        assert!(this.firsts("records").len() >= 3);
        this
    }

    fn directories(&self) -> [(PathBuf, PathBuf); 3] {
        let own =
            [self.scene.node.data().into(), self.scene.home.file(""), self.blocked.0.file("")];
        let mut names = ["data", "home", "blocked"].into_iter();
        own.map(|it| (it, self.saved.file(names.next().unwrap())))
    }

    fn firsts(&self, extension: &str) -> Vec<u64> {
        let files = files(&self.saved.file("data/journal"), &[extension]);
        let first = |it: &PathBuf| it.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        Vec::from_iter(BTreeSet::from_iter(files.iter().map(first)))
    }

    /// Returns the commits of a file, each with the bytes that it has there.
    fn layout(&self, first: u64, extension: &str) -> Vec<(&Commit, Range<usize>)> {
        let all = [self.firsts("entries"), self.firsts("wal")].concat();
        let end = all.into_iter().find(|it| *it > first).unwrap_or(u64::MAX);
        let mut at = if matches!(extension, "records" | "wal") { HEADER } else { 0 };
        let mut layout = Vec::new();
        for commit in self.commits.iter().filter(|it| (first..end).contains(&it.first)) {
            let mut encoded = Vec::new();
            match extension {
                "records" => commit.encode_record(&mut encoded),
                "wal" => commit.encode(&mut encoded),
                "entries" => encoded.resize(commit.pieces.len() * Entry::LENGTH, 0),
                "keys" => encoded.resize(commit.pieces.len() * EncryptionKeys::LENGTH, 0),
                _ => continue,
            }
            layout.push((commit, at..at + encoded.len()));
            at += encoded.len();
        }
        layout
    }

    fn random(&self, extension: &'static str, random: &mut Random) -> Damage {
        let firsts = self.firsts(extension);
        let first = firsts[random.below(firsts.len())];
        let size = self.layout(first, extension).last().map_or(64, |(_, bytes)| bytes.end);
        let longest = [16, 200, size / 4][random.below(3)];
        let length = (16 + random.below(longest)).min(size);
        let start = random.below(size - length + 1);
        Damage { first, extension, bytes: start..start + length, has_zeros: random.below(2) == 0 }
    }

    /// Returns the damage to all bytes that the first commit with such a record has in a file.
    fn of(&self, extension: &'static str, is_wanted: impl Fn(&Record) -> bool) -> Damage {
        let mut damages = self.firsts(extension).into_iter().filter_map(|first| {
            let mut layout = self.layout(first, extension).into_iter();
            let (_, bytes) = layout.find(|(commit, _)| commit.pieces.iter().any(&is_wanted))?;
            Some(Damage { first, extension, bytes, has_zeros: true })
        });
        damages.next().unwrap()
    }

    /// Returns to the intact state, and applies `damage`. Returns the records that it touches.
    fn apply(&mut self, damage: &Damage) -> Vec<Record> {
        eprintln!("{damage:?}");
        for (own, saved) in self.directories() {
            fs::remove_dir_all(&own).unwrap();
            copy(&saved, &own);
        }
        self.scene.at(3);
        let path = self.scene.journal().join(format!("{}.{}", damage.stem(), damage.extension));
        let mut bytes = fs::read(&path).unwrap();
        let part = &mut bytes[damage.bytes.clone()];
        // A few zeros in place of ciphertext could be one flipped bit, which is corrected.
        match damage.has_zeros && part.iter().filter(|it| **it != 0).count() > 4 {
            true => part.fill(0),
            false => part.iter_mut().for_each(|it| *it ^= 0x5a),
        }
        fs::write(path, bytes).unwrap();
        let touches =
            |it: &Range<usize>| it.start < damage.bytes.end && damage.bytes.start < it.end;
        let layout = self.layout(damage.first, damage.extension).into_iter();
        layout.filter(|(_, bytes)| touches(bytes)).flat_map(|(it, _)| it.pieces.clone()).collect()
    }

    /// Returns the first entry and the name of each call that has no `touched` record, and is not erased.
    fn other_calls(&self, touched: &[Record]) -> Vec<(u64, String)> {
        let records = self.commits.iter().flat_map(|it| (it.first..).zip(&it.pieces));
        let firsts = records.filter(|(at, _)| touched.iter().all(|it| it.begin != *at));
        firsts.filter_map(|(at, it)| Some((at, name_of(it).filter(|_| it.begin == at)?))).collect()
    }

    fn cmtpd(&self, line: &str) -> Output {
        let mut command = Command::new("env");
        command.args(self.scene.clock.variables()).arg(binary("cmtpd")).args(line.split(' '));
        command.arg("--data").arg(self.scene.node.data()).output().unwrap()
    }

    /// Returns the first entries of the calls that a search finds.
    fn readable(&self, damage: &Damage) -> BTreeSet<u64> {
        let data = self.scene.node.data().to_str().unwrap();
        let search = ["audit", "search", data, "--text", "call-", "--json"];
        let output = self.scene.clock.cmtp(&self.scene.home, &search);
        if !output.status.success() {
            assert_has(&output.exited(4).err(), &[&damage.stem()]);
        }
        let begin = |line| serde_json::from_str::<Value>(line).unwrap()["begin"].as_u64().unwrap();
        output.out().lines().map(begin).collect()
    }

    /// Starts the node. If it starts, it must serve neither the blocked caller nor an old value.
    fn start(&mut self, damage: &Damage) -> bool {
        let data = self.scene.node.data().to_owned();
        let config = fs::read_to_string(data.join("cmtpd.toml")).unwrap();
        let variables = self.scene.clock.variables();
        let wrapper = Vec::from_iter(["env"].into_iter().chain(variables.iter().map(|it| &**it)));
        let node = Node::launch_in(&data, &config, &wrapper);
        if !node.is_started() {
            // [JRN-7] The log's checkpoint shows that the last commits are missing.
            let is_tail = damage.extension == "wal" && node.log().contains("last checkpoint");
            assert!(is_tail || node.log().contains(&damage.stem()), "{}", node.log());
            return false;
        }
        self.scene.node = node;
        let (home, token) = &self.blocked;
        let call = ["call", &self.scene.node.url("0xS:echo"), "--token", token];
        assert_has(
            &self.scene.clock.cmtp(home, &call).both(),
            &["401", "the token is not accepted"],
        );
        let value = self.scene.says("get ~0x001:color");
        assert!(["new-color", "500"].contains(&&*value), "{value}");
        true
    }

    /// [JRN-25] Repairs the journal, and returns the calls that can then be read.
    fn repair(&mut self, damage: &Damage) -> BTreeSet<u64> {
        let repair = format!("journal check --repair {}", self.saved.file("backup").display());
        self.cmtpd(&repair).succeeded();
        let audit = self.scene.audit(self.scene.node.data(), &[]);
        assert_eq!(audit["verdict"], "sound", "{audit}");
        self.readable(damage)
    }

    /// Checks that the other calls can be read and erased, and then expire or outlast a rebuild of the index.
    async fn check(&mut self, damage: &Damage, does_expire: bool) {
        let touched = self.apply(damage);
        let mut others = self.other_calls(&touched);
        let calls = BTreeSet::from_iter(self.other_calls(&[]).into_iter().map(|it| it.0));
        let mut expected = calls.clone();
        let readable = self.readable(damage);
        assert!(others.iter().all(|(begin, _)| readable.contains(begin)), "{readable:?}");
        if !matches!(damage.extension, "places" | "wal") {
            let _none = fs::remove_dir_all(self.saved.file("later"));
            let backup = format!("backup {}", self.saved.file("later").display());
            assert_has(&self.cmtpd("journal check").exited(1).err(), &[&damage.stem()]);
            // A backup completes recent erasures, and so has no garbage in place of their keys.
            if damage.extension != "keys" || touched.iter().any(|it| it.hidden.keys.has_content()) {
                assert_has(&self.cmtpd(&backup).exited(1).err(), &[&damage.stem()]);
            }
        }
        let is_hidden = |it: &Record| {
            let content = it.hidden.content(&it.entry.seal);
            touched.iter().any(|own| own.entry == it.entry && own.hidden.keys.has_content())
                && it.entry.is_of_message()
                && content.is_none()
        };
        let hides_call = match damage.extension {
            "keys" => {
                commits(&self.scene.journal()).iter().flat_map(|it| &it.pieces).any(is_hidden)
            }
            _ => touched.iter().any(|it| it.entry.is_of_message()),
        };
        if self.start(damage) {
            let (begin, name) = others.swap_remove(others.len() / 2);
            let erased = self.cmtpd(&format!("erase --forget --yes --within-words --text {name}"));
            assert!(!hides_call || erased.err().contains(&damage.stem()), "{erased:?}");
            assert!(!self.readable(damage).contains(&begin), "{erased:?}");
            expected.remove(&begin);
            if does_expire {
                self.scene.at(30);
                let is_gone = async || {
                    let readable = self.readable(damage);
                    others.iter().all(|(begin, _)| !readable.contains(begin))
                };
                until("the other calls expire", is_gone).await;
            }
            self.scene.stop();
        } else {
            let has_login = touched.iter().any(|it| it.entry.opcode == Opcode::IW);
            assert!(damage.extension == "wal" || has_login);
        }
        if !does_expire {
            let _none = fs::remove_file(self.scene.node.data().join("index"));
            let is_call = |it: &Record| calls.contains(&it.begin);
            let is_harmless =
                matches!(damage.extension, "records" | "keys") && touched.iter().all(is_call);
            match self.start(damage) {
                true => self.scene.stop(),
                false => assert!(!is_harmless),
            }
        }
        let repaired = self.repair(damage);
        assert!(
            repaired.is_subset(&expected) && (does_expire || repaired == expected),
            "{repaired:?}"
        );
        if does_expire {
            self.scene.at(30);
            self.scene.node.restart();
            until("all calls expire", async || self.readable(damage).is_empty()).await;
        } else {
            assert!(self.start(damage));
        }
        assert_eq!(self.scene.says("get ~0x001:color"), "new-color");
        self.scene.stop();
    }
}

impl Damage {
    fn stem(&self) -> String {
        format!("{:020}", self.first)
    }
}

fn commits(journal: &Path) -> Vec<Commit> {
    let mut journal = Journal::open(journal, RecordKeys::Beside).unwrap();
    let mut commits = Vec::new();
    loop {
        match journal.read().unwrap() {
            Next::Commit(commit) => commits.push(*commit),
            Next::FileEnd => {}
            _ => return commits,
        }
    }
}

/// Returns `call-07` for a record of that call.
fn name_of(record: &Record) -> Option<String> {
    let content = record.hidden.content(&record.entry.seal)?;
    let name = content.windows(8).find(|it| it.starts_with(b"call-") && it[7] == b'x')?;
    Some(String::from_utf8_lossy(&name[..7]).into_owned())
}

async fn check_random_damage(extensions: &[&'static str], does_expire: bool) {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let mut random = Random(number("CMTP_SEED", 0x5eed_1060) + u64::from(does_expire));
    let mut damaged = Damaged::new();
    for _ in 0..number("CMTP_ROUNDS", 1).min(20) {
        for extension in extensions {
            let damage = damaged.random(extension, &mut random);
            damaged.check(&damage, does_expire).await;
        }
    }
}

#[tokio::test]
async fn all_other_calls_outlast_random_damage_and_a_rebuild() {
    // [JRN-24] [JRN-25]
    check_random_damage(&["records", "entries", "keys", "wal"], false).await;
}

#[tokio::test]
async fn all_other_calls_expire_despite_random_damage() {
    // [RET-7]
    check_random_damage(&["records", "entries", "keys", "places"], true).await;
}

#[test]
fn a_rebuild_waits_for_the_repair_of_whatever_may_be_a_revocation_or_an_erasure() {
    // [JRN-22]
    let mut damaged = Damaged::new();
    let expected = BTreeSet::from_iter(damaged.other_calls(&[]).into_iter().map(|it| it.0));
    for (kind, extension) in [
        (EntryType::REVOKED, "records"),
        (EntryType::REVOKED, "entries"),
        (EntryType::FORGOTTEN, "keys"),
    ] {
        let damage = damaged.of(extension, |it| it.entry.entry_type == kind);
        damaged.apply(&damage);
        fs::remove_file(damaged.scene.node.data().join("index")).unwrap();
        assert!(!damaged.start(&damage));
        // The log has its own copy of the entries.
        let without_copy = damaged.cmtpd("journal check --repair");
        assert_eq!(without_copy.status.success(), extension == "entries", "{without_copy:?}");
        assert_eq!(damaged.repair(&damage), expected);
        assert!(damaged.start(&damage));
        assert_has(&damaged.cmtpd("journal check --repair").exited(1).err(), &["stop it"]);
        damaged.scene.stop();
    }
}

#[tokio::test]
async fn a_node_starts_from_the_backup_of_a_damaged_write_and_that_write_expires() {
    // [JRN-24] [RET-7]
    let mut damaged = Damaged::new();
    let is_outcome = |it: &Record| it.entry.entry_type == EntryType::OUTCOME;
    let damage =
        damaged.of("records", |it| is_outcome(it) && it.entry.opcode.name() == Some("0xSW"));
    let begin = damaged.apply(&damage)[0].begin;
    let later = damaged.saved.file("later");
    let said = damaged.cmtpd(&format!("backup {}", later.display())).exited(1).err();
    assert_has(&said, &["the backup was made", &damage.stem()]);
    let said = damaged.cmtpd(&format!("restore {}", later.display())).succeeded().both();
    assert_has(&said, &[&damage.stem(), "--repair"]);
    damaged.scene.node.restart();
    until("the node names the file", async || damaged.scene.warns_of(&damage.stem())).await;
    assert!(damaged.readable(&damage).contains(&begin));
    damaged.scene.at(30);
    until("all calls expire", async || damaged.readable(&damage).is_empty()).await;
    damaged.scene.stop();
    // The node has not taken the write for unfinished, and closed it again.
    assert!(damaged.repair(&damage).is_empty());
}

#[tokio::test]
async fn the_warning_about_damage_outlasts_a_restart_until_the_repair() {
    // [JRN-24]
    let mut damaged = Damaged::new();
    let damage = damaged.of("records", |it| {
        let content = it.hidden.content(&it.entry.seal).unwrap_or_default();
        content.windows(9).any(|it| it == b"new-color")
    });
    damaged.apply(&damage);
    assert!(damaged.start(&damage));
    for _ in 0..2 {
        until("the node names the file", async || damaged.scene.warns_of(&damage.stem())).await;
        damaged.scene.stop();
        damaged.scene.node.restart();
    }
    damaged.scene.stop();
    damaged.repair(&damage);
    damaged.scene.node.restart();
    let file = damaged.scene.node.data().join("unreadable");
    until("the node has read the entry", async || !file.exists()).await;
    assert!(!damaged.scene.warns_of(&damage.stem()));
}

#[tokio::test]
async fn a_zeroed_key_does_not_pass_for_an_erased_one() {
    // [JRN-24] [RET-7]
    let mut damaged = Damaged::new();
    let data = damaged.scene.node.data().to_str().unwrap().to_owned();
    let is_read = |it: &Record| it.entry.entry_type == EntryType::EXCHANGE && name_of(it).is_some();
    let damage = damaged.of("keys", is_read);
    let file = format!("{}.keys is damaged", damage.stem());
    let begin = damaged.apply(&damage)[0].begin.to_string();
    let audit = |arguments: &[&str]| {
        damaged.scene.clock.cmtp(&damaged.scene.home, &[&["audit"], arguments].concat())
    };
    let search = audit(&["search", &data, "--json"]);
    assert_has(&search.exited(4).err(), &[&file]);
    let contents = |output: &Output, content| output.out().matches(content).count();
    assert_eq!([r#""damaged""#, r#""forgotten""#].map(|it| contents(&search, it)), [1, 2]);
    assert_has(&audit(&["show", &data, &begin]).exited(4).err(), &[&file]);
    let erase = damaged.cmtpd("erase --forget --dry-run --text call-");
    assert_has(&erase.exited(1).err(), &["a damaged message may also match", &damage.stem()]);

    // Retention must not remove the ciphertext, which is all that tells the call from an expired one.
    damaged.scene.at(30);
    damaged.scene.node.restart();
    until("the node names the file", async || damaged.scene.warns_of(&file)).await;
    damaged.scene.stop();
    let records = commits(&damaged.scene.journal()).into_iter().flat_map(|it| it.pieces);
    let mut own = records.filter(|it| it.begin.to_string() == begin);
    assert!(!own.next().unwrap().hidden.content.is_empty());

    let is_value = |it: &Record| {
        let content = it.hidden.content(&it.entry.seal).unwrap_or_default();
        it.entry.entry_type == EntryType::OUTCOME && content.windows(9).any(|it| it == b"new-color")
    };
    let damage = damaged.of("keys", is_value);
    damaged.apply(&damage);
    damaged.scene.node.restart();
    assert_eq!(damaged.scene.says("get ~0x001:color"), "500");
}

#[test]
fn a_missing_file_costs_only_the_calls_of_its_segment() {
    // [JRN-24] [JRN-25]
    let mut damaged = Damaged::new();
    let all = BTreeSet::from_iter(damaged.other_calls(&[]).into_iter().map(|it| it.0));
    let [_, first, end, ..] = damaged.firsts("records")[..] else { unreachable!() };
    for extension in ["keys", "records"] {
        let damage = Damage { first, extension, bytes: 0..0, has_zeros: true };
        damaged.apply(&damage);
        let name = format!("{}.{extension}", damage.stem());
        fs::remove_file(damaged.scene.journal().join(&name)).unwrap();
        let readable = damaged.readable(&damage);
        assert!(all.range(end..).count() > 0 && all.range(end..).all(|it| readable.contains(it)));
        assert_has(&damaged.cmtpd("journal check").exited(1).err(), &[&name]);
        let has_started = damaged.start(&damage);
        assert_eq!(has_started, extension == "keys");
        if has_started {
            damaged.scene.stop();
        }
        assert_eq!(damaged.repair(&damage), all);
    }
}

#[test]
fn a_repair_replaces_missing_files_and_whole_segments() {
    // [JRN-25]
    let mut damaged = Damaged::new();
    let all = BTreeSet::from_iter(damaged.other_calls(&[]).into_iter().map(|it| it.0));
    let second = damaged.firsts("records")[1];
    let whole = ["entries", "records", "keys", "places"];
    // The backup has the keys of an erased call in the first segment.
    for (first, lost) in [(second, &whole[..1]), (second, &whole[..2]), (0, &whole[..])] {
        let damage = Damage { first, extension: "entries", bytes: 0..0, has_zeros: true };
        damaged.apply(&damage);
        let journal = damaged.scene.journal();
        let path = |extension: &str| journal.join(format!("{}.{extension}", damage.stem()));
        lost.iter().for_each(|it| fs::remove_file(path(it)).unwrap());
        // The log has its own copy of the entries. A repair that fails leaves no file.
        let without_copy = damaged.cmtpd("journal check --repair");
        assert_eq!(without_copy.status.success(), lost == ["entries"], "{without_copy:?}");
        assert_eq!(path("entries").exists(), lost == ["entries"]);
        assert_eq!(damaged.repair(&damage), all);
        assert!(damaged.start(&damage));
        damaged.scene.stop();
    }
}

#[test]
fn a_repair_restores_no_key_while_the_end_of_the_journal_is_missing() {
    // [JRN-25]
    let mut damaged = Damaged::new();
    // Without the erasure's entry, a search finds a key of zeros that nothing explains.
    let damage = Damage { first: 0, extension: "keys", bytes: 0..0, has_zeros: true };
    let (begin, name) = damaged.other_calls(&[]).remove(0);
    damaged.scene.node.restart();
    damaged.cmtpd(&format!("erase --forget --yes --within-words --text {name}")).succeeded();
    damaged.scene.stop();
    // The erasure's entry is in this file, and in no backup.
    let wal = files(&damaged.scene.journal(), &["wal"]).remove(0);
    fs::File::options().write(true).open(wal).unwrap().set_len(HEADER as u64).unwrap();
    damaged
        .cmtpd(&format!("journal check --repair {}", damaged.saved.file("backup").display()))
        .exited(1);
    assert!(!damaged.readable(&damage).contains(&begin));
}
