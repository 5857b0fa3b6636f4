//! Copies of a pruned journal in which the operator, or the thief of a replaced key, has shortened the recorded retention.

use std::fs;
use std::path::Path;

use cmtp_client::audit::{Next, open_journal};
use cmtp_codec::journal::{Base, Commit, KeptSegment, header};
use cmtp_codec::log::Levels;
use cmtp_codec::{KeyList, ListedKey, Mark, SigningKey};
use cmtp_journal::files::{self, ENTRIES, KEYS, RECORDS};
use cmtp_spec::{EntryType, KeyUse, SECOND, Status};
use cmtp_tests::archive::{Archive, Maker, Plan};
use cmtp_tests::{Home, copy};
use serde_json::json;

use super::{DATA, arg, verify};

/// The indexes of the `config` entries. The rotation follows the second one.
const BEFORE_EDGE: u64 = 4;
const AFTER_EDGE: u64 = 520;
const BASE: u64 = 530;
/// A day after all entries but the last.
const SINCE: &str = "2026-09-25";

#[derive(Clone, Copy, Debug)]
enum Author {
    /// The node, which records a long retention at this index.
    Node { long: Option<u64> },
    /// The thief, who replaces that entry, but can't change the mark.
    Thief { replaced: Option<u64>, mark: Mark },
}

fn key(number: u8) -> SigningKey {
    SigningKey::from_seed(&[100 + number; 32]).unwrap()
}

/// Replaces the layer key in `rows` by the key `number`, and records that list.
fn rotate(maker: &mut Maker, rows: &mut Vec<ListedKey>, number: u8, mark: Option<Mark>) {
    let end = maker.time + 2 * SECOND;
    for row in rows.iter_mut().filter(|it| it.key_use == KeyUse::LAYER) {
        row.not_after = row.not_after.min(end);
    }
    rows.push(ListedKey {
        key_use: KeyUse::LAYER,
        key: key(number).public(),
        not_before: 0,
        not_after: KeyList::NO_END,
    });
    rows.extend(mark.map(|it| KeyList::mark(it, end)));
    let list = KeyList::sign(maker.node(), u64::from(number) + 1, rows.clone());
    maker.seal_with(key(number));
    maker.note(EntryType::KEYS, &list.to_bytes());
}

/// Generates a whole journal with one entry in each commit. Key 1 is stolen, and key 2 replaces it.
fn journal(folder: &Path, author: Author) -> (Archive, Mark) {
    let mut maker = Maker::new(folder, Plan { file_entries: BASE, ..DATA });
    let mut rows = maker.key_list().keys.clone();
    let configure_at = |maker: &mut Maker, index: u64| {
        while maker.next_index() < index {
            maker.read(Status::OK);
            maker.commit();
        }
        if matches!(author, Author::Thief { replaced, .. } if replaced == Some(index)) {
            maker.seal_with(key(1));
        }
        let is_long = matches!(author, Author::Node { long } if long == Some(index));
        let age = if is_long { "50y" } else { "2h" };
        maker.note(EntryType::CONFIG, format!("[retention]\nage = \"{age}\"\n").as_bytes());
    };
    rotate(&mut maker, &mut rows, 1, None);
    configure_at(&mut maker, BEFORE_EDGE);
    configure_at(&mut maker, AFTER_EDGE);
    let mark = match author {
        Author::Node { .. } => maker.mark(),
        Author::Thief { mark, .. } => mark,
    };
    rotate(&mut maker, &mut rows, 2, Some(mark));
    configure_at(&mut maker, BASE);
    maker.seal_with(key(2));
    maker.read(Status::OK);
    maker.commit();
    maker.wait(10 * 24 * 3_600);
    maker.read(Status::OK);
    (maker.finish(), mark)
}

fn commits_before_base(archive: &Archive) -> Vec<Commit> {
    let mut journal = open_journal(&archive.folder, None).unwrap();
    let mut commits = Vec::new();
    while let Next::Commit(commit) = journal.read().unwrap() {
        commits.push(*commit);
    }
    commits.retain(|it| it.first < BASE);
    commits
}

/// Returns the base that the node signs for its own journal.
fn base_of(archive: &Archive, log_start: u64) -> Base {
    let commits = commits_before_base(archive);
    let tail = Base::edge_size(BASE);
    let mut edge = Levels::default();
    for commit in commits.iter().filter(|it| it.first < tail) {
        edge.push(commit.pieces[0].entry.leaf(), |_, _| {});
    }
    // Entry 2 is the generator's own configuration, which has no retention.
    let kept = [0..2, 3..BEFORE_EDGE + 1, tail..BASE];
    Base {
        index: BASE,
        log_start,
        edge,
        logs: vec![(0, 0)],
        times: vec![(BASE, commits.last().unwrap().time)],
        segments: vec![KeptSegment::new(0, kept).unwrap()],
        signed_by: None,
    }
}

fn prune(archive: &Archive, base: &Base) {
    let id = files::id_of(&base.segments[0]);
    let mut records = header(&archive.node, id).to_vec();
    let mut entries = Vec::new();
    let mut keys = Vec::new();
    for commit in commits_before_base(archive).iter().filter(|it| !base.is_pruned(it.first)) {
        let mut record = Vec::new();
        commit.encode_record(&mut record);
        records.extend(record);
        entries.extend(commit.pieces[0].entry.to_bytes());
        keys.extend(commit.pieces[0].hidden.keys.0);
    }
    let folder = archive.folder.join("journal");
    for (extension, bytes) in [(RECORDS, records), (ENTRIES, entries), (KEYS, keys)] {
        fs::write(files::path(&folder, id, extension), bytes).unwrap();
        fs::remove_file(files::path(&folder, 0, extension)).unwrap();
    }
    for path in [folder.join("base"), cmtp_journal::base::copy_path(&folder)] {
        fs::write(path, base.sign(&archive.node, &key(2))).unwrap();
    }
}

#[test]
fn a_thief_cannot_shorten_the_period() {
    // [AUD-37] [AUD-38]
    let stolen = json!(["stolen-key"]);
    let pruned = json!(["stolen-key", "pruned"]);
    let mut wrong = Vec::new();
    for (replaced, log_start, has_nodes_log, code, reasons, code_with_since) in [
        // An unchanged copy, with and without the oldest hashes.
        (None, 0, true, 0, Some(&json!([])), 0),
        (None, 256, true, 5, Some(&pruned), 0),
        // Nothing shows this change.
        (Some(BEFORE_EDGE), 256, true, 5, Some(&pruned), 0),
        // The node's tiles show it, and the base shows the thief's tiles.
        (Some(BEFORE_EDGE), 0, true, 4, None, 4),
        (Some(BEFORE_EDGE), 0, false, 4, None, 4),
        (Some(BEFORE_EDGE), 256, false, 4, None, 4),
        // The base covers neither entry, and both are before the shortened period.
        (Some(AFTER_EDGE), 0, false, 5, Some(&stolen), 0),
        (Some(BASE), 0, false, 5, Some(&stolen), 0),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let (own, mark) = journal(&folder.path().join("own"), Author::Node { long: replaced });
        let (copy, _) = journal(&folder.path().join("copy"), Author::Thief { replaced, mark });
        prune(&copy, &base_of(&own, log_start));
        if has_nodes_log {
            fs::remove_dir_all(copy.folder.join("log")).unwrap();
            fs::rename(own.folder.join("log"), copy.folder.join("log")).unwrap();
        }
        // Each audit is a first one, without a stored checkpoint or key list.
        let did = copy.node.to_string();
        let (exit, view) = verify(&Home::empty(), &[arg(&copy.folder), "--pin", &did]);
        let (exit_with_since, view_with_since) =
            verify(&Home::empty(), &[arg(&copy.folder), "--pin", &did, "--since", SINCE]);
        let is_named = view_with_since["caveats"].to_string().contains("could have changed them");
        if (exit, exit_with_since) != (Some(code), Some(code_with_since))
            || reasons.is_some_and(|it| *it != view["reasons"])
            || is_named != (log_start > 0)
        {
            wrong.push(format!("{replaced:?}, {log_start}: {view} {view_with_since}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_operator_cannot_prune_a_retention_that_an_audit_has_seen() {
    // [AUD-39]
    for (long, code) in [(None, 0), (Some(BEFORE_EDGE), 5)] {
        let folder = tempfile::tempdir().unwrap();
        let (own, _) = journal(folder.path(), Author::Node { long });
        let did = own.node.to_string();
        let audit = |home: &Home, more: &[&str]| {
            verify(home, &[&[arg(&own.folder), "--pin", &did], more].concat())
        };
        // The generator's own configuration has no retention, so the first audit gets a pruned journal too.
        let mut base = base_of(&own, 0);
        let whole = tempfile::tempdir().unwrap();
        copy(&own.folder.join("journal"), &whole.path().join("journal"));
        prune(&own, &base);
        let auditor = Home::empty();
        assert_eq!(audit(&auditor, &[]).0, Some(code));

        fs::remove_dir_all(own.folder.join("journal")).unwrap();
        fs::rename(whole.path().join("journal"), own.folder.join("journal")).unwrap();
        let kept = [0..2, 3..BEFORE_EDGE, Base::edge_size(BASE)..BASE];
        base.segments = vec![KeptSegment::new(0, kept).unwrap()];
        prune(&own, &base);
        let (exit, view) = audit(&auditor, &[]);
        assert_eq!(exit, Some(code), "{view}");
        assert!(!view["caveats"].to_string().contains("first audit"), "{view}");
        assert_eq!(audit(&auditor, &["--since", SINCE]).0, Some(0));
        let (exit, view) = audit(&Home::empty(), &[]);
        assert_eq!(exit, Some(0), "{view}");
        assert!(view["caveats"].to_string().contains("pruned a longer retention"), "{view}");
    }
}
