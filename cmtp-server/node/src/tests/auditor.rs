//! Audits of a journal that its node changes meanwhile.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use cmtp_client_audit as audit;
use cmtp_client_audit::{Next, RecordKeys};
use cmtp_codec::journal::{PREFIX, scan};
use cmtp_journal::files;
use cmtp_server_store::journal::{Draft, Journal, JournalConfig, JournalMetrics, RecoveredJournal};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;

fn keys() -> Arc<NodeKeys> {
    Arc::new(NodeKeys::from_seed(&[7; 32]).unwrap())
}

fn open(dir: &Path) -> Journal {
    let config = JournalConfig {
        folder: dir.to_owned(),
        segment_bytes: 64 << 10,
        merge_delay: 60,
        metrics: JournalMetrics::default(),
        index: Arc::default(),
        derive_rows: |_, _, _| Ok(Vec::new()),
    };
    let keys = keys();
    let found = RecoveredJournal::recover(dir, config.segment_bytes, &keys).unwrap();
    Journal::start(&config, keys, found).unwrap()
}

async fn fill(journal: &Journal, count: u8) {
    for number in 0..count {
        journal.record(Draft::note(EntryType::CONFIG, &[number; 3_000]).unwrap()).await.unwrap();
    }
}

#[tokio::test]
async fn an_auditor_misses_nothing_when_the_wal_rotates() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path());
    fill(&journal, 1).await;
    let mut auditor = audit::Journal::open(dir.path(), RecordKeys::Beside).unwrap();
    assert!(matches!(auditor.read(), Ok(Next::Commit(_))));
    fill(&journal, 40).await;
    assert!(matches!(auditor.read(), Ok(Next::FileEnd)));
    assert!(matches!(auditor.clone().read(), Ok(Next::End)));
}

#[tokio::test]
async fn an_auditor_reads_commits_with_a_flipped_bit() {
    // [JRN-7]
    for is_moved in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let journal = open(dir.path());
        fill(&journal, 5).await;
        let path = files::path(dir.path(), 0, "wal");
        let good = bytes::Bytes::from(fs::read(&path).unwrap());
        let commits = scan(&good, &keys().public(), 0).unwrap().commits;
        let file = File::options().write(true).open(&path).unwrap();
        // The magic number, the checksum, the length and the body.
        for ((_, start), offset) in commits[1..].iter().zip([0, 8, PREFIX as u64 - 2, 200]) {
            let at = start + offset;
            file.write_all_at(&[good[at as usize] ^ 4], at).unwrap();
        }
        // This audit has the damaged file in memory when the node moves it.
        let mut auditor = audit::Journal::open(dir.path(), RecordKeys::Beside).unwrap();
        assert!(matches!(auditor.read().unwrap(), Next::Commit(_)));
        if is_moved {
            fill(&journal, 40).await;
        }
        drop(journal);
        while let Next::Commit(_) = auditor.read().unwrap() {}
        assert_eq!(auditor.next_index(), 5);
        assert_eq!(path.exists(), !is_moved);
    }
}
