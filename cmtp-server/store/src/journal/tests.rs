//! Journal tests, including power loss on a simulated disk.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use cmtp_codec::bit_flip::flip;
use cmtp_codec::journal::{
    Broken, Commit, HEADER, PREFIX, framed, header, repair_commit, scan, scan_and_repair,
};
use cmtp_codec::log::log_origin;
use cmtp_codec::{Digest, Entry};
use cmtp_journal::{WalFile, files};
use cmtp_spec::{EntryFlags, EntryType, JournalMode, Opcode, Status};
use futures::FutureExt;

use super::committer::{CommitError, Committer};
use super::direct::BLOCK;
use super::log_file::LogFile;
use super::messages::PendingRecord;
use super::recovery::RecoveredJournal;
use super::segment::Segment;
use super::signer::CommitSigner;
use super::wal::{Fill, Wal};
use super::{
    Draft, EntryBytes, Journal, JournalConfig, JournalMetrics, JournalOpenError, JournalReport,
    check_journal, hide, last_time,
};
use crate::node_keys::NodeKeys;

/// A disk that buffers writes until they are synced. A power cut loses any amount of the buffered
/// data.
#[derive(Clone)]
struct SimulatedDisk(Arc<Mutex<DiskContents>>, Access);

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Cached,
    Direct,
}

struct DiskContents {
    durable: Vec<u8>,
    pending: Vec<(u64, Vec<u8>)>,
    /// If `false`, a sync reports success without making anything durable.
    syncs: bool,
    fails: bool,
    direct_bytes: usize,
}

impl SimulatedDisk {
    fn new(node: &NodeKeys) -> Self {
        let mut durable = vec![0; 1 << 20];
        durable[..HEADER].copy_from_slice(&header(&node.public(), 0));
        let contents = DiskContents {
            durable,
            pending: Vec::new(),
            syncs: true,
            fails: false,
            direct_bytes: 0,
        };
        Self(Arc::new(Mutex::new(contents)), Access::Cached)
    }

    /// Returns the contents after a power cut, if the disk had written `flushed` of the pending
    /// bytes on its own.
    fn after_power_cut(&self, mut flushed: usize) -> Bytes {
        let contents = self.0.lock().unwrap();
        let mut left = contents.durable.clone();
        for (offset, bytes) in &contents.pending {
            let (at, part) = (*offset as usize, flushed.min(bytes.len()));
            left[at..at + part].copy_from_slice(&bytes[..part]);
            flushed -= part;
        }
        left.into()
    }
}

impl LogFile for SimulatedDisk {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut contents = self.0.lock().unwrap();
        if self.1 == Access::Direct && !bytes.is_empty() {
            let numbers = [offset as usize, bytes.len(), bytes.as_ptr().addr()];
            assert_eq!(numbers.map(|it| it % BLOCK), [0; 3]);
            contents.direct_bytes += bytes.len();
        }
        contents.pending.push((offset, bytes.to_vec()));
        Ok(())
    }

    fn open_direct(&self) -> Option<Self> {
        Some(Self(Arc::clone(&self.0), Access::Direct))
    }

    fn sync(&self) -> io::Result<()> {
        let contents = &mut *self.0.lock().unwrap();
        if contents.fails {
            return Err(io::Error::other("the disk is gone"));
        }
        if contents.syncs {
            for (offset, bytes) in contents.pending.drain(..) {
                let at = offset as usize;
                contents.durable[at..at + bytes.len()].copy_from_slice(&bytes);
            }
        }
        Ok(())
    }
}

fn key() -> Arc<NodeKeys> {
    Arc::new(NodeKeys::from_seed(&[7; 32]).unwrap())
}

fn committer(disk: &SimulatedDisk, key: &Arc<NodeKeys>) -> Committer<SimulatedDisk> {
    Committer {
        wal: Wal::new(disk.clone(), HEADER as u64, 1 << 20),
        next: 0,
        last_time: 0,
        signer: CommitSigner {
            keys: Arc::clone(key),
            log_origin: log_origin(&key.public(), 0),
            merge_delay: 60,
        },
    }
}

fn draft(number: u64) -> PendingRecord {
    let seal = Digest::of(&number.to_be_bytes());
    let entry = Entry {
        entry_type: EntryType::EXCHANGE,
        opcode: Opcode::S,
        flags: EntryFlags(0),
        status: Status::OK,
        layers: 3,
        time: 0,
        message_id: [0; 16],
        seal,
    };
    PendingRecord {
        entry,
        begin: None,
        hidden: hide(b"cores", &[number as u8; 100], &seal).unwrap(),
    }
}

/// Writes 20 commits of one to four entries, and returns the acknowledged seals.
fn acknowledge(committer: &mut Committer<SimulatedDisk>, mode: JournalMode) -> Vec<Digest> {
    let mut acknowledged = Vec::new();
    for round in 0..20_u64 {
        let records: Vec<_> = (0..=round % 4).map(|it| draft(round * 10 + it)).collect();
        let seals: Vec<_> = records.iter().map(|record| record.entry.seal).collect();
        let (mut commit, receipts) = committer.prepare(mode, records, 1_000 - round);
        committer.commit(&mut commit).unwrap();
        for (receipt, seal) in receipts.iter().zip(&seals) {
            // [RCP-3] [RCP-14]
            let entry = receipt.entry(Status::OK, 3, *seal);
            receipt.verify(&committer.signer.keys.public(), &entry).unwrap();
        }
        acknowledged.extend(seals);
    }
    acknowledged
}

fn seals(commits: &[(Commit, u64)]) -> Vec<Digest> {
    let pieces = commits.iter().flat_map(|(commit, _)| &commit.pieces);
    pieces.map(|piece| piece.entry.seal).collect()
}

#[test]
fn acknowledged_entries_survive_a_power_cut() {
    // [JRN-1] [JRN-7] [JRN-8]
    let key = key();
    let disk = SimulatedDisk::new(&key);
    let mut committer = committer(&disk, &key);
    let acknowledged = acknowledge(&mut committer, JournalMode::WAL);
    // One more commit is written but not synced. All, part or none of it may survive.
    let (mut commit, _) = committer.prepare(JournalMode::ASYNC, vec![draft(255)], 2_000);
    committer.commit(&mut commit).unwrap();
    for flushed in [0, 1, PREFIX, 100, commit.size() - 20] {
        let scanned = scan(&disk.after_power_cut(flushed), &key.public(), 0).unwrap();
        assert_eq!(seals(&scanned.commits), acknowledged, "flushed {flushed}");
        assert_eq!(scanned.torn, flushed > 0);
    }
    let scanned = scan(&disk.after_power_cut(usize::MAX), &key.public(), 0).unwrap();
    assert_eq!(scanned.commits.len(), 21);
    let times: Vec<_> = scanned.commits.iter().map(|(commit, _)| commit.time).collect();
    assert!(times.is_sorted(), "entry times never decrease: {times:?}");
}

fn large_draft(number: u64, length: usize) -> PendingRecord {
    let small = draft(number);
    let hidden = hide(b"cores", &vec![7; length], &small.entry.seal).unwrap();
    PendingRecord { hidden, ..small }
}

#[test]
fn a_torn_large_commit_damages_no_earlier_one() {
    // [JRN-1] [JRN-7]
    let key = key();
    for is_zeroed in [false, true] {
        let disk = SimulatedDisk::new(&key);
        let mut committer = committer(&disk, &key);
        if is_zeroed {
            committer.wal.set_zeroed();
        }
        let mut acknowledged = Vec::new();
        for (number, length) in (0..).zip([140_001, 100, 131_072, 150_000, 5_000]) {
            let record = large_draft(number, length);
            let seal = record.entry.seal;
            let (mut commit, _) = committer.prepare(JournalMode::WAL, vec![record], 1);
            let at = committer.append(&mut commit).unwrap();
            // The writes may then reach the disk in any order without harm.
            assert!(disk.0.lock().unwrap().pending.iter().all(|(offset, _)| *offset >= at));
            for flushed in [1, length / 2, length] {
                let scanned = scan(&disk.after_power_cut(flushed), &key.public(), 0).unwrap();
                assert_eq!(seals(&scanned.commits), acknowledged, "{flushed} of {length}");
            }
            committer.wal.sync().unwrap();
            acknowledged.push(seal);
        }
        let scanned = scan(&disk.after_power_cut(0), &key.public(), 0).unwrap();
        assert_eq!((seals(&scanned.commits), scanned.torn), (acknowledged, false));
        let direct = disk.0.lock().unwrap().direct_bytes;
        assert!(if is_zeroed { direct == 0 } else { direct > 390_000 }, "{direct}");
    }
}

#[test]
fn only_small_commits_ask_for_a_zeroed_spare() {
    let key = key();
    let mut committer = committer(&SimulatedDisk::new(&key), &key);
    let mut requests = |length: usize| {
        let commit = |number: u64| {
            let records = vec![large_draft(number, length)];
            let (mut commit, _) = committer.prepare(JournalMode::WAL, records, 1);
            committer.commit(&mut commit).unwrap();
            committer.wal.request_spare(commit.mode)
        };
        Vec::from_iter((0..4).filter_map(commit))
    };
    assert_eq!(requests(200_000), [Fill::Blank]);
    assert_eq!(requests(100), [Fill::Zeros]);
}

#[tokio::test]
async fn large_and_small_commits_are_moved_and_read_beside_the_writer() {
    let dir = tempfile::tempdir().unwrap();
    let config = JournalConfig { segment_bytes: 2 << 20, ..config(dir.path()) };
    let (journal, _) = Journal::open(&config, key(), |_| {}).unwrap();
    let mut recorded = Vec::new();
    for (number, length) in (0..12).zip([1_100_001, 100, 300_000].repeat(4)) {
        let note = Draft::note(EntryType::CONFIG, &vec![number; length]).unwrap();
        recorded.push(note.seal);
        journal.record(note).await.unwrap();
        // This also caches the zeros that the next direct write replaces.
        let first = *journal.store.files_from(0).last().unwrap();
        let scanned = WalFile::read(dir.path(), &key().public(), first).unwrap().scanned.unwrap();
        assert_eq!(seals(&scanned.commits), recorded[first as usize..]);
    }
    drop(journal);
    let (_journal, report, seals) = open(dir.path());
    assert_eq!((seals, report.torn), (recorded, false));
}

#[test]
fn a_power_cut_loses_unsynced_entries() {
    let key = key();
    let disk = SimulatedDisk::new(&key);
    disk.0.lock().unwrap().syncs = false;
    let acknowledged = acknowledge(&mut committer(&disk, &key), JournalMode::WAL);
    let scanned = scan(&disk.after_power_cut(0), &key.public(), 0).unwrap();
    assert!(!acknowledged.is_empty() && scanned.commits.is_empty());
}

#[test]
fn a_failed_sync_acknowledges_nothing() {
    let key = key();
    let disk = SimulatedDisk::new(&key);
    disk.0.lock().unwrap().fails = true;
    let mut committer = committer(&disk, &key);
    let (mut commit, _) = committer.prepare(JournalMode::WAL, vec![draft(1)], 1);
    assert!(matches!(committer.commit(&mut commit), Err(CommitError::Sync(_))));
}

#[test]
fn damage_to_durable_commits_is_not_treated_as_a_torn_tail() {
    let key = key();
    let disk = SimulatedDisk::new(&key);
    acknowledge(&mut committer(&disk, &key), JournalMode::WAL);
    let good = disk.after_power_cut(0);
    let scanned = scan(&good, &key.public(), 0).unwrap();
    let (_, last) = scanned.commits[19];
    for (number, (_, at)) in scanned.commits.iter().enumerate() {
        let mut bad = good.to_vec();
        bad[*at as usize + PREFIX + 40] ^= 1;
        let found = scan(&bad.into(), &key.public(), 0);
        if *at == last {
            // No later commit records that this one was durable, so it looks like a torn write.
            assert_eq!(found.unwrap().commits.len(), 19);
        } else {
            let damage = found.unwrap_err();
            assert_eq!((damage.offset, damage.what), (*at, Broken::Commit), "commit {number}");
        }
    }
}

#[test]
fn a_truncated_wal_is_read_up_to_its_last_complete_commit() {
    let key = key();
    let disk = SimulatedDisk::new(&key);
    acknowledge(&mut committer(&disk, &key), JournalMode::WAL);
    let good = disk.after_power_cut(0);
    let scanned = scan(&good, &key.public(), 0).unwrap();
    for cut in HEADER..scanned.end as usize {
        let whole = scanned.commits.iter().filter(|(_, at)| *at < cut as u64).count();
        let found = scan(&good.slice(..cut), &key.public(), 0).unwrap().commits.len();
        // The last commit counts as complete even without its padding.
        assert!(found == whole || found + 1 == whole, "cut at {cut}: {found} of {whole}");
    }
}

fn config(dir: &Path) -> JournalConfig {
    JournalConfig {
        folder: dir.to_owned(),
        segment_bytes: 64 << 10,
        merge_delay: 60,
        metrics: JournalMetrics::default(),
        index: Arc::default(),
        derive_rows: |_, _, _| Ok(Vec::new()),
    }
}

fn open(dir: &Path) -> (Journal, JournalReport, Vec<Digest>) {
    let mut seals = Vec::new();
    let (journal, report) = Journal::open(&config(dir), key(), |commit| {
        seals.extend(commit.pieces.iter().map(|piece| piece.entry.seal));
    })
    .unwrap();
    (journal, report, seals)
}

async fn fill(journal: &Journal, count: u64) -> Vec<Digest> {
    let mut recorded = Vec::new();
    for number in 0..count {
        let text = vec![number as u8; 3_000];
        let note = Draft::note(EntryType::CONFIG, &text).unwrap();
        recorded.push(note.seal);
        let index = journal.record(note).await.unwrap().index;
        assert!(index >= number);
    }
    recorded
}

#[test]
fn every_flipped_bit_of_a_commit_is_repaired_and_no_torn_write() {
    // [JRN-7]
    let key = key();
    let disk = SimulatedDisk::new(&key);
    acknowledge(&mut committer(&disk, &key), JournalMode::WAL);
    let (commit, _) = scan(&disk.after_power_cut(0), &key.public(), 0).unwrap().commits.remove(0);
    let mut good = Vec::new();
    commit.encode(&mut good);
    let end = framed(&good, 0).unwrap().end;
    let repaired = |tail: &[u8]| {
        let mut tail = tail.to_vec();
        repair_commit(&mut tail).map(|byte| (byte, tail))
    };
    for bit in 0..end * 8 {
        let mut tail = good.clone();
        flip(&mut tail, bit);
        assert_eq!(repaired(&tail), Some((bit / 8, good.clone())), "bit {bit}");
    }
    for cut in 0..end {
        let mut tail = good.clone();
        tail[cut..].fill(0);
        assert!(repaired(&tail).is_none_or(|it| it.1 == good), "zeros from {cut}");
        assert_eq!(repaired(&good[..cut]), None, "cut at {cut}");
    }
    // The checksum matches after the flip, but the records do not decrypt.
    let mut unreadable = commit;
    unreadable.pieces[0].hidden.keys.0[0] ^= 1;
    unreadable.encode(&mut good);
    flip(&mut good, PREFIX * 8);
    assert_eq!(repaired(&good), None);
}

#[tokio::test]
async fn a_last_commit_with_a_flipped_bit_survives_a_restart() {
    // [JRN-7]
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let recorded = fill(&journal, 3).await;
    drop(journal);
    let path = files::path(dir.path(), 0, "wal");
    let good = std::fs::read(&path).unwrap();
    let end = scan(&good.clone().into(), &key().public(), 0).unwrap().end as usize;
    for (mask, kept) in [(0b01, 3), (0b11, 2)] {
        let mut bad = good.clone();
        bad[end - 200] ^= mask;
        std::fs::write(&path, bad).unwrap();
        let (_journal, report, seals) = open(dir.path());
        assert_eq!((&seals[..], report.torn), (&recorded[..kept], kept == 2));
        assert_eq!(report.flipped_bits, u64::from(kept == 3));
        assert_eq!(std::fs::read(&path).unwrap().starts_with(&good[..end]), kept == 3);
    }
}

#[test]
fn repairable_commits_show_that_an_earlier_one_was_durable() {
    // [JRN-7]
    let key = key();
    let disk = SimulatedDisk::new(&key);
    acknowledge(&mut committer(&disk, &key), JournalMode::WAL);
    let good = disk.after_power_cut(0);
    let starts =
        Vec::from_iter(scan(&good, &key.public(), 0).unwrap().commits.iter().map(|it| it.1));
    for &worst in &starts[..starts.len() - 1] {
        let mut bad = good.to_vec();
        for &start in &starts {
            bad[start as usize + PREFIX + 40] ^= if start == worst { 0b11 } else { 0b01 };
        }
        let damage = scan_and_repair(&mut bad.into(), &key.public(), 0).unwrap_err();
        assert_eq!((damage.offset, damage.what), (worst, Broken::Commit));
    }
}

#[tokio::test]
async fn a_flipped_bit_in_each_of_several_commits_loses_nothing() {
    // [JRN-7]
    for is_moved in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (journal, ..) = open(dir.path());
        let mut recorded = fill(&journal, 5).await;
        let path = files::path(dir.path(), 0, "wal");
        let good = Bytes::from(std::fs::read(&path).unwrap());
        let commits = scan(&good, &key().public(), 0).unwrap().commits;
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        // The magic number, the checksum, the length and the body.
        for ((_, start), offset) in commits[1..].iter().zip([0, 8, PREFIX as u64 - 2, 200]) {
            let at = start + offset;
            file.write_all_at(&[good[at as usize] ^ 4], at).unwrap();
        }
        assert_eq!(last_time(dir.path(), &key().public()).unwrap(), commits[4].0.time);
        if is_moved {
            recorded.extend(fill(&journal, 40).await);
        }
        drop(journal);
        assert_eq!(path.exists(), !is_moved);
        let (_journal, report, seals) = open(dir.path());
        assert_eq!((seals, report.flipped_bits), (recorded, if is_moved { 0 } else { 4 }));
    }
}

#[tokio::test]
async fn moved_entries_are_readable_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, report, before) = open(dir.path());
    assert_eq!((report, before.len()), (JournalReport::default(), 0));
    // 100 notes of 3 KB in WAL files of 64 KiB. Most are moved while more arrive.
    let recorded = fill(&journal, 100).await;
    drop(journal);
    let extension = |extension: &str| {
        let files = std::fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().path());
        files.filter(|path| path.extension().is_some_and(|it| it == extension)).count()
    };
    assert!(extension("entries") >= 4 && extension("wal") == 1, "{} moved", extension("entries"));
    assert_eq!(
        (extension("records"), extension("keys")),
        (extension("entries"), extension("entries"))
    );
    let (again, report, seals) = open(dir.path());
    assert_eq!((seals, report.entries, report.torn), (recorded, 100, false));
    for index in [0, 50, 99] {
        let commit = again.store.read(index).unwrap();
        let piece = &commit.pieces[(index - commit.first) as usize];
        let content = piece.hidden.content(&piece.entry.seal).unwrap();
        assert_eq!(content, vec![index as u8; 3_000]);
    }
    assert!(again.store.read(100).is_err());
}

#[tokio::test]
async fn a_preallocated_wal_is_replaced_once_by_a_zeroed_one() {
    let dir = tempfile::tempdir().unwrap();
    let config = JournalConfig { segment_bytes: 4 << 20, ..config(dir.path()) };
    let (journal, _) = Journal::open(&config, key(), |_| {}).unwrap();
    let note = || journal.record(Draft::note(EntryType::CONFIG, b"short").unwrap());
    while journal.store.files_from(0).len() == 1 {
        // A WAL file fits 13,000 of these.
        assert!(note().await.unwrap().index < 12_000);
    }
    for _ in 0..1_500 {
        note().await.unwrap();
    }
    let (files, written) = (journal.store.files_from(0), journal.store.written());
    assert!(matches!(files[..], [0, (512..)]), "{files:?}");
    drop(journal);
    assert_eq!(open(dir.path()).2.len() as u64, written);
}

#[tokio::test]
async fn replay_skips_earlier_commits() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let mut recorded = fill(&journal, 7).await;
    let opened = Draft::opened(3, b"third").unwrap();
    recorded.push(opened.seal);
    journal.record(opened).await.unwrap();
    recorded.extend(fill(&journal, 60).await);
    drop(journal);
    // Journals of older releases have no offsets file. A scan finds the same offsets.
    let stored = files::path(dir.path(), 0, "places");
    let segment = Segment::new(dir.path(), 0);
    let offsets = segment.offsets().unwrap();
    assert_eq!(offsets.opened, [(7, 3)]);
    for other in [&b""[..], &std::fs::read(&stored).unwrap()[8..]] {
        std::fs::write(&stored, other).unwrap();
        assert_eq!(segment.offsets().unwrap(), offsets);
    }
    std::fs::remove_file(&stored).unwrap();
    assert_eq!(segment.offsets().unwrap(), offsets);
    let records = files::path(dir.path(), 0, "records");
    let mut damaged = std::fs::read(&records).unwrap();
    damaged[HEADER..].fill(0);
    std::fs::write(records, damaged).unwrap();
    let found = RecoveredJournal::recover(dir.path(), 64 << 10, &key()).unwrap();
    let seals = found.seals();
    let last = recorded.len() as u64 - 1;
    for index in [0, 30, last] {
        assert_eq!(seals(index).unwrap(), Some(recorded[index as usize]));
    }
    assert_eq!(seals(last + 1).unwrap(), None);
    let history = found.history();
    let read = |from| {
        let mut visited = Vec::new();
        history.read(from, |item| {
            let commit = item.into_commit().map_err(|it| history.error(it))?;
            visited.extend(commit.pieces.iter().map(|it| it.entry.seal));
            Ok::<_, JournalOpenError>(())
        })?;
        Ok::<_, JournalOpenError>(visited)
    };
    assert_eq!(read(40).unwrap(), recorded[40..]);
    assert!(read(0).is_err());
}

#[tokio::test]
async fn startup_does_not_read_every_commit_offset() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let recorded = fill(&journal, 60).await;
    let moved = journal.store.files_from(0);
    drop(journal);
    // Use the second segment: startup has to read the offsets of one that opens a transparency log.
    let stored = files::path(dir.path(), moved[1], "places");
    let offsets = std::fs::read(&stored).unwrap();
    let mut damaged = offsets.clone();
    damaged[40..48].fill(1);
    std::fs::write(&stored, &damaged).unwrap();
    let found = RecoveredJournal::recover(dir.path(), 64 << 10, &key()).unwrap();
    assert_eq!((found.report().entries, std::fs::read(&stored).unwrap()), (60, damaged));
    // Reads still find every commit, and repair the file.
    for (index, seal) in (0..).zip(recorded) {
        assert_eq!(found.history().piece(index).unwrap().entry.seal, seal);
    }
    assert_eq!(std::fs::read(&stored).unwrap(), offsets);
}

#[tokio::test]
async fn an_interrupted_move_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let recorded = fill(&journal, 60).await;
    drop(journal);
    // Remove the first segment's entries file, as if the node had crashed before renaming it.
    let (first, at) = (0, files::path(dir.path(), 0, "entries"));
    let mut reader = Segment::new(dir.path(), first).reader_from(first, 0).unwrap();
    let (mut log, mut commit) = (header(&key().public(), first).to_vec(), Vec::new());
    while let Some(item) = reader.read().unwrap() {
        item.into_commit().unwrap().encode(&mut commit);
        log.extend_from_slice(&commit);
    }
    std::fs::remove_file(at).unwrap();
    std::fs::write(files::path(dir.path(), first, "wal"), log).unwrap();
    std::fs::write(dir.path().join("00000000000000000000.records-unfinished"), "x").unwrap();
    let (again, report, seals) = open(dir.path());
    assert_eq!((seals, report.torn), (recorded, false));
    again.close();
    assert!(files::path(dir.path(), 0, "entries").exists());
}

#[tokio::test]
async fn open_rejects_a_locked_foreign_or_incomplete_journal() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let second = Journal::open(&config(dir.path()), key(), |_| {});
    assert!(matches!(second, Err(JournalOpenError::InUse { .. })));
    fill(&journal, 60).await;
    journal.close();
    drop(journal);
    let other = Arc::new(NodeKeys::from_seed(&[8; 32]).unwrap());
    let foreign = Journal::open(&config(dir.path()), other, |_| {}).err().unwrap();
    assert!(matches!(foreign, JournalOpenError::Io { .. } | JournalOpenError::Damaged { .. }));
    std::fs::remove_file(files::path(dir.path(), 0, "entries")).unwrap();
    let missing = Journal::open(&config(dir.path()), key(), |_| {}).err().unwrap();
    assert!(matches!(missing, JournalOpenError::Missing { next: 0, .. }), "{missing}");
}

#[tokio::test]
async fn concurrent_entries_share_commits() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let journal = Arc::new(journal);
    let commits = AtomicUsize::new(0);
    let record = |number: u64| {
        let journal = Arc::clone(&journal);
        let commits = &commits;
        async move {
            let note = Draft::note(EntryType::CONFIG, &number.to_be_bytes()).unwrap();
            let recorded = journal.record(note).await.unwrap();
            commits.fetch_max(recorded.receipt.statement.count as usize, Ordering::Relaxed);
            assert_eq!(recorded.receipt.index(), Some(recorded.index));
            recorded.index
        }
    };
    let mut indexes = futures::future::join_all((0..200).map(record)).await;
    indexes.sort_unstable();
    assert_eq!(indexes, (0..200).collect::<Vec<_>>());
    assert!(commits.into_inner() > 1, "200 concurrent entries need fewer than 200 commits");
}

#[tokio::test]
async fn close_writes_all_entries_that_were_signed_ahead() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let mut acknowledged = Vec::new();
    for round in 0..40_u64 {
        // With WAL files of 64 KiB, rotations and entries signed by the writer are interleaved.
        let exchanges = (0..8_u64).map(|number| {
            let text = [round, number].map(u64::to_be_bytes).concat().repeat(30);
            let note = Draft::note(EntryType::CONFIG, &text).unwrap();
            let mode = if number == round % 8 { JournalMode::WAL } else { JournalMode::ASYNC };
            acknowledged.push(note.seal);
            journal.receipt(Draft { mode, is_urgent: false, ..note })
        });
        for receipt in futures::future::join_all(exchanges).await {
            receipt.unwrap();
        }
    }
    drop(journal);
    let (again, _, mut seals) = open(dir.path());
    acknowledged.sort_unstable();
    seals.sort_unstable();
    assert_eq!(seals, acknowledged);
    again.close();
    let check = check_journal(dir.path(), &key().public(), |_| {}).unwrap();
    assert!(check.faults.is_empty(), "{:?}", check.faults.first());
}

#[tokio::test]
async fn a_follower_sees_every_durable_entry_once() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let mut follower = journal.follow();
    let recorded = fill(&journal, 60).await;
    let count = recorded.len() as u64;
    assert!(follower.beyond(count - 1).await.is_some());
    let live = follower.entries(0, usize::MAX).unwrap();
    assert_eq!(live.len() as u64, count);
    assert_eq!(follower.entries(7, 3).unwrap(), live[7..10]);
    assert_eq!(follower.entries(count, 3).unwrap(), Vec::<EntryBytes>::new());
    // The newest entries need no other thread.
    assert_eq!(follower.read(7, 3).now_or_never().unwrap().unwrap(), live[7..10]);
    journal.close();
    assert_eq!(follower.beyond(count).await, None);
    drop(journal);
    // Read again from the files, some of which are now segments.
    let (journal, ..) = open(dir.path());
    let follower = journal.follow();
    assert_eq!(follower.durable(), count);
    assert_eq!(follower.entries(0, usize::MAX).unwrap(), live);
    assert_eq!(follower.entries(7, 3).unwrap(), live[7..10]);
}

#[tokio::test]
async fn each_commit_belongs_to_the_last_opened_log() {
    // [LOG-19]
    let dir = tempfile::tempdir().unwrap();
    let (journal, ..) = open(dir.path());
    let record = async |journal: &Journal, draft: Draft| {
        let recorded = journal.record(draft).await.unwrap();
        recorded.receipt.statement.log_origin
    };
    let note = || Draft::note(EntryType::CONFIG, b"a = 1").unwrap();
    let origin = |number| log_origin(&key().public(), number);
    assert_eq!(record(&journal, Draft::opened(0, b"first").unwrap()).await, origin(0));
    assert_eq!(record(&journal, note()).await, origin(0));
    assert_eq!(record(&journal, Draft::opened(3, b"third").unwrap()).await, origin(3));
    assert_eq!(record(&journal, note()).await, origin(3));
    assert_eq!(journal.log_number(), 3);
    journal.close();
    drop(journal);
    let (journal, ..) = open(dir.path());
    assert_eq!(journal.log_number(), 3);
    assert_eq!(record(&journal, note()).await, origin(3));
    journal.close();
    let check = check_journal(dir.path(), &key().public(), |_| {}).unwrap();
    assert!(check.faults.is_empty(), "{:?}", check.faults);
    assert_eq!(check.report.entries, 5);
}
