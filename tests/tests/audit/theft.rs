//! Copies in which the thief of a replaced key has put commits between the node's own.

use std::fs;
use std::path::Path;

use cmtp_codec::{KeyList, ListedKey, SigningKey};
use cmtp_spec::{EntryType, KeyUse, SECOND, Status};
use cmtp_tests::archive::{Archive, Maker, Plan};
use cmtp_tests::{Home, OutputExt};
use serde_json::json;

use super::{DATA, arg, verify};

/// Generates a journal whose key 1 is stolen. List 2 marks that key and adds key 2, and list 3 adds key 3.
///
/// The words of `script` are what follows the mark: `keyN` signs from then on, `listN` records that list,
/// `call` adds a call, `copiesN` adds a summary and that many copies of its commit, and `hour` waits. With
/// `changed`, the entries are not those of the mark.
fn journal(folder: &Path, is_archive: bool, script: &str) -> Archive {
    let mut maker = Maker::new(folder, Plan { is_archive, ..DATA });
    let key = |number: u8| SigningKey::from_seed(&[100 + number; 32]).unwrap();
    let mut rows = maker.key_list().keys.clone();
    let mut rotate = |maker: &Maker, number: u8, overlap: u64, mark: Option<ListedKey>| {
        let is_current =
            |it: &&mut ListedKey| it.key_use == KeyUse::LAYER && it.not_after == KeyList::NO_END;
        rows.iter_mut().filter(is_current).for_each(|it| it.not_after = maker.time + overlap);
        let key = key(number).public();
        rows.push(ListedKey {
            key_use: KeyUse::LAYER,
            key,
            not_before: 0,
            not_after: KeyList::NO_END,
        });
        rows.extend(mark);
        KeyList::sign(maker.node(), u64::from(number) + 1, rows.clone()).to_bytes()
    };
    let first = rotate(&maker, 1, SECOND, None);
    maker.seal_with(key(1));
    maker.note(EntryType::KEYS, &first);
    maker.read(Status::OK);
    let mut mark = maker.mark();
    mark.root.0[0] ^= u8::from(script.starts_with("changed"));
    let second = rotate(&maker, 2, 2 * SECOND, Some(KeyList::mark(mark, maker.time + 2 * SECOND)));
    let lists = [first, second, rotate(&maker, 3, 7_200 * SECOND, None)];
    for word in script.split(' ') {
        match word {
            "changed" => {}
            "call" => maker.read(Status::OK),
            "hour" => maker.wait(3_600),
            _ => {
                let (verb, number) = word.split_at(word.len() - 1);
                let number: u8 = number.parse().unwrap();
                match verb {
                    "copies" => maker.summary(number),
                    "key" => maker.seal_with(key(number)),
                    _ => maker.note(EntryType::KEYS, &lists[usize::from(number) - 1]),
                }
            }
        }
        maker.commit();
    }
    maker.seal_with(key(3));
    maker.note(EntryType::KEYS, &lists[2]);
    if is_archive {
        fs::write(folder.join("key-list"), &lists[2]).unwrap();
    }
    maker.finish()
}

#[test]
fn commits_of_a_stolen_key_are_sound_only_under_a_mark_or_as_a_gap_of_the_rotation() {
    // [AUD-37]
    let mut wrong = Vec::new();
    for (script, code, gap) in [
        // An idle node and a busy one.
        ("key2 list2 call hour", 0, None),
        ("call key2 list2 call hour", 0, Some(1)),
        // The thief records the old list again, backdates its commit, or replaces the first rotation too.
        ("key2 list2 key1 list1 hour call", 5, Some(2)),
        ("key2 list2 key1 call hour key2 call", 5, Some(1)),
        ("call call hour", 5, Some(2)),
        // The node writes the same summary twice, or the thief repeats its commit in the place of calls.
        ("key2 list2 copies0 copies0 call hour", 0, None),
        ("key2 list2 copies2 call hour", 5, Some(2)),
    ] {
        for (is_archive, has_keys) in [(false, true), (true, true), (true, false)] {
            let home = Home::empty();
            let copy = journal(&home.file("copy"), is_archive, script);
            let did = copy.node.to_string();
            let mut arguments = vec![arg(&copy.folder), "--pin", &did];
            if !has_keys {
                arguments.push("--log-only");
            } else if is_archive {
                arguments.extend(["--keys", arg(&copy.keys)]);
            }
            let (exit, view) = verify(&home, &arguments);
            if (exit, view["gaps"]["stolen-key"]["count"].as_u64()) != (Some(code), gap) {
                wrong.push(format!("{script}, {arguments:?}: {exit:?} {}", view["caveats"]));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_first_audit_of_a_data_directory_compares_the_mark() {
    // [AUD-37] [AUD-13]
    let home = Home::empty();
    let copy = journal(&home.file("copy"), false, "changed key2 list2 call hour");
    let arguments = [arg(&copy.folder), "--pin", &copy.node.to_string()];
    assert_eq!(verify(&home, &arguments).1["reasons"], json!(["stolen-key"]));
    // The second audit knows the mark from its start.
    assert_eq!(verify(&home, &arguments).0, Some(4));
}

#[test]
fn late_keys_can_be_accepted_and_a_doubtful_copy_is_no_baseline() {
    // [AUD-37]
    let home = Home::empty();
    let forged = journal(&home.file("forged"), false, "key2 list2 key1 call hour");
    let late = journal(&home.file("late"), false, "call hour call key2 list2");
    let did = late.node.to_string();
    let audit = |copy: &Archive| verify(&home, &[arg(&copy.folder), "--pin", &did]);
    for copy in [&forged, &late] {
        assert_eq!(audit(copy).1["reasons"], json!(["stolen-key"]));
    }
    home.cmtp(["audit", "accept", &did]).succeeded();
    let (exit, view) = audit(&late);
    assert_eq!((exit, &view["gaps"]["stolen-key"]["count"]), (Some(0), &json!(2)), "{view:#}");
    assert_eq!(audit(&forged).1["reasons"][0], "stolen-key");
}
