//! Tests of the transparency log over a real journal.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::log::{Checkpoint, Growth};
use cmtp_codec::{Digest, Entry};
use cmtp_spec::{EntryType, JournalMode};

use super::*;
use crate::journal::{Draft, Journal, JournalConfig, JournalMetrics};
use crate::node_keys::NodeKeys;

fn key() -> Arc<NodeKeys> {
    Arc::new(NodeKeys::from_seed(&[7; 32]).unwrap())
}

fn journal(dir: &Path) -> Journal {
    let config = JournalConfig {
        folder: dir.join("journal"),
        segment_bytes: 64 << 10,
        merge_delay: 60,
        metrics: JournalMetrics::default(),
        index: Arc::default(),
        derive_rows: |_, _, _| Ok(Vec::new()),
    };
    Journal::open(&config, key(), |_| {}).unwrap().0
}

fn open(dir: &Path, journal: &Journal) -> Result<TransparencyLog, LogError> {
    let interval = Duration::from_millis(10);
    let past = KnownCheckpoints::default();
    let config = LogConfig { number: 0, folder: &dir.join("log"), interval, past: &past };
    TransparencyLog::open(
        &config,
        key().log_signer(0).unwrap(),
        journal.follow(),
        Cosigners::default(),
    )
}

async fn record(journal: &Journal, count: u32, mode: JournalMode) {
    let record = |number: u32| async move {
        let note = Draft::note(EntryType::SUMMARY, &number.to_be_bytes()).unwrap();
        journal.record(Draft { mode, ..note }).await.unwrap();
    };
    futures::future::join_all((0..count).map(record)).await;
}

fn growth(log: &TransparencyLog, before: u64) -> Growth {
    log.growth(&log.checkpoint(), before).unwrap()
}

#[tokio::test]
async fn checkpoints_are_consistent_across_restarts() {
    // [LOG-5] [LOG-7]
    let dir = tempfile::tempdir().unwrap();
    let public = key().log_signer(0).unwrap().public().clone();
    let mut known: Vec<Checkpoint> = Vec::new();
    for round in 0..4 {
        let journal = journal(dir.path());
        let log = open(dir.path(), &journal).unwrap();
        for count in [1, 7, 250, 300] {
            let before = log.checkpoint().size;
            record(&journal, count, JournalMode::WAL).await;
            log.beyond(before + u64::from(count) - 1).await.unwrap();
            let checkpoint = growth(&log, 0).verify(None, &public).unwrap().into_inner();
            for earlier in &known {
                growth(&log, earlier.size).verify(Some(earlier), &public).unwrap();
            }
            known.push(checkpoint);
        }
        if round == 1 {
            // Lost tiles are rebuilt from the journal.
            std::fs::remove_dir_all(dir.path().join("log/tile")).unwrap();
        }
    }
}

#[tokio::test]
async fn every_entry_has_an_inclusion_proof() {
    // [LOG-9]
    let dir = tempfile::tempdir().unwrap();
    let journal = journal(dir.path());
    let log = open(dir.path(), &journal).unwrap();
    let signer = key().log_signer(0).unwrap();
    record(&journal, 600, JournalMode::WAL).await;
    let tree = log.beyond(599).await.unwrap();
    let entries = journal.follow().entries(0, 600).unwrap();
    for (index, bytes) in (0..).zip(&entries) {
        let entry = Entry::from_bytes(bytes).unwrap();
        assert_eq!(log.find(&entry.seal), Some(index), "the newest are found by F");
        let proof = log.proof_in_prefix(&tree, &tree, index).unwrap();
        assert_eq!(proof.index, index);
        proof.verify(entry.leaf(), signer.public()).unwrap();
    }
    assert_eq!(log.find(&Digest::ZERO), None);
}

#[tokio::test]
async fn checkpoints_cover_only_durable_entries() {
    // [LOG-2]
    let dir = tempfile::tempdir().unwrap();
    let journal = journal(dir.path());
    let log = open(dir.path(), &journal).unwrap();
    record(&journal, 1, JournalMode::ASYNC).await;
    // Read the checkpoint first, so that the durable count can only have grown since.
    for _ in 0..100 {
        let size = log.checkpoint().size;
        assert!(size <= journal.follow().durable());
        tokio::task::yield_now().await;
    }
    assert!(log.beyond(0).await.is_some(), "a checkpoint covers the entry once it is durable");
}

#[tokio::test]
async fn open_rejects_a_journal_that_does_not_match_the_checkpoint() {
    // [LOG-5]
    let dir = tempfile::tempdir().unwrap();
    let old_journal = journal(dir.path());
    record(&old_journal, 3, JournalMode::WAL).await;
    drop(old_journal);
    let backup = tempfile::tempdir().unwrap();
    let copy = |from: &Path, to: &Path| {
        std::fs::create_dir_all(to).unwrap();
        for file in std::fs::read_dir(from).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    };
    copy(&dir.path().join("journal"), &backup.path().join("journal"));
    {
        let journal = journal(dir.path());
        let log = open(dir.path(), &journal).unwrap();
        record(&journal, 5, JournalMode::WAL).await;
        log.beyond(7).await.unwrap();
    }
    std::fs::remove_dir_all(dir.path().join("journal")).unwrap();
    copy(&backup.path().join("journal"), &dir.path().join("journal"));
    let restored = journal(dir.path());
    let error = open(dir.path(), &restored).err().unwrap();
    assert!(matches!(error, LogError::Smaller { size: 8, entries: 3 }), "{error}");
    record(&restored, 9, JournalMode::WAL).await;
    let error = open(dir.path(), &restored).err().unwrap();
    assert!(matches!(error, LogError::Other { size: 8 }), "{error}");
}
