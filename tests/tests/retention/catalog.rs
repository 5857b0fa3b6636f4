//! [JRN-26] The catalog saves the work on old segments, and changes no result.

use std::collections::BTreeSet;
use std::fs;
use std::mem::MaybeUninit;

use cmtp_journal::catalog::{self, Row};
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has, files};
use rustix::fs::inotify;

use super::Scene;

impl Scene {
    /// Makes calls that fill about `count` segments.
    fn fill(&self, count: usize) {
        for _ in 0..count * 4 / 3 {
            self.says(&format!("call ~0xS:echo -d {}", "x".repeat(100_000)));
        }
    }

    /// Returns the number of segments that any program opens during `work`.
    fn segments_opened_by(&mut self, work: impl FnOnce(&mut Self)) -> usize {
        let watch = inotify::init(inotify::CreateFlags::NONBLOCK).unwrap();
        inotify::add_watch(&watch, self.journal(), inotify::WatchFlags::OPEN).unwrap();
        work(self);
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&watch, &mut buffer);
        let mut opened = BTreeSet::new();
        while let Ok(event) = events.next() {
            assert!(!event.events().contains(inotify::ReadFlags::QUEUE_OVERFLOW));
            let name = event.file_name().and_then(|it| it.to_str().ok()?.split_once('.'));
            let segment =
                name.filter(|(_, it)| ["entries", "records", "keys", "places"].contains(it));
            opened.extend(segment.map(|(first, _)| first.to_owned()));
        }
        opened.len()
    }

    fn search(&self, options: &str) -> String {
        let search = ["audit", "search", self.node.data().to_str().unwrap(), "--json"];
        let arguments = Vec::from_iter(search.into_iter().chain(options.split(' ')));
        self.clock.cmtp(&self.home, &arguments).succeeded().out()
    }

    /// Returns whether every segment has a row that passes `check`.
    fn has_rows(&self, check: impl Fn(&Row) -> bool) -> Option<()> {
        let rows = catalog::read(&self.journal()).into_values();
        let count = rows.filter(|it| it.is_current(&self.journal()) && check(it)).count();
        (count == files(&self.journal(), &["entries"]).len()).then_some(())
    }
}

#[test]
fn recent_work_opens_few_of_the_old_segments() {
    let mut scene = Scene::new("age = \"3h\"");
    // Logins and replaced keys are no reason to read a segment.
    scene.cmtpd(&format!("member add ada {}", scene.home.did));
    for _ in 0..10 {
        scene.fill(3);
        scene.cmtpd("keys rotate");
        scene.at(0);
    }
    // A start reads the entries of the log's last bundle, which must not be one to a segment.
    while scene.pieces().len() < 256 {
        scene.says("bench ~0xS:echo --seconds 1 --in-flight 1");
    }
    scene.at(4);
    until("all has expired", || scene.has_rows(|it| it.is_swept));
    scene.says("call ~0xS:echo -d recent");
    scene.says("call ~0xS:echo -d unwanted");
    assert!(files(&scene.journal(), &["entries"]).len() >= 30);

    let search = scene.segments_opened_by(|scene| {
        assert_eq!(scene.search("--since 1h --member ada --text recent").lines().count(), 1);
    });
    let erasure = scene.segments_opened_by(|scene| {
        assert_has(&scene.cmtpd("erase --forget --since 1h --text unwanted --yes"), &["forgotten"]);
    });
    scene.stop();
    let start_and_retention = scene.segments_opened_by(|scene| {
        scene.clock.set("+8h");
        scene.node.restart();
        until("the recent call expires", || scene.has_rows(|it| it.is_swept));
    });
    let opened = [search, erasure, start_and_retention];
    assert!(opened.iter().all(|it| (1..=15).contains(it)), "{opened:?}");

    // A repair may give keys back to a message that ends in any later segment.
    scene.stop();
    let repaired = files(&scene.journal(), &["records"]).into_iter().min().unwrap();
    fs::write(&repaired, fs::read(&repaired).unwrap()).unwrap();
    let after_repair = scene.segments_opened_by(|scene| {
        scene.node.restart();
        until("all has expired again", || scene.has_rows(|it| it.is_swept));
    });
    assert!(after_repair >= 29, "{after_repair}");
}

#[test]
fn no_catalog_changes_a_result() {
    let mut scene = Scene::new("");
    scene.fill(2);
    scene.cmtpd(&format!("member add ada {}", scene.home.did));
    scene.fill(2);
    scene.at(2);
    scene.fill(3);
    scene.stop();
    let path = scene.journal().join(catalog::NAME);
    let sound = fs::read(&path).unwrap();
    let changed = |change: fn(&mut Row)| {
        let rows = catalog::read(&scene.journal()).into_values();
        Vec::from_iter(rows.flat_map(|mut row| {
            change(&mut row);
            row.to_bytes()
        }))
    };
    let table = [
        ("sound", sound.clone()),
        ("empty", Vec::new()),
        ("cut", sound[..sound.len() - 9].to_vec()),
        ("shifted", sound[1..].to_vec()),
        ("flipped", Vec::from_iter(sound.iter().map(|it| it ^ 1))),
        ("backdated", changed(|row| row.outline.time = 1)),
        ("stretched", changed(|row| row.outline.entries += 1_000)),
    ];
    for (name, bytes) in table {
        fs::write(&path, bytes).unwrap();
        assert_eq!(scene.search("--since 1h --member ada").lines().count(), 4, "{name}");
    }

    // A segment that was replaced is read again, as are those of a release without a catalog.
    fs::write(&path, &sound[Row::LENGTH..]).unwrap();
    for records in files(&scene.journal(), &["records"]).iter().skip(2) {
        fs::write(records, fs::read(records).unwrap()).unwrap();
    }
    assert_eq!(scene.has_rows(|_| true), None);
    scene.node.restart();
    until("the node has all rows again", || scene.has_rows(|_| true));
}
