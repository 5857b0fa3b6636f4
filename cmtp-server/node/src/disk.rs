//! Warnings about the journal's disk: damage that a read has met, and low space.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::files::{Existing, write_whole};
use cmtp_server_store::journal::{Disk, Journal, REPAIR_ADVICE, UnreadableEntry};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::Node;
use crate::warnings::WarningSubject;

impl Node {
    /// Keeps these warnings up to date. Never returns.
    pub(super) async fn keep_disk(&self) {
        // A cluster's status has both, for each member.
        if self.backends.local.shared.consensus.is_some() {
            return std::future::pending().await;
        }
        loop {
            let journal = Arc::clone(&self.pipeline.ledger.journal);
            let file = self.data.join(DAMAGE);
            let look =
                spawn_blocking(move || (unreadable(&journal, &file), journal.reserve().disk()));
            if let Ok((unreadable, disk)) = look.await {
                // [JRN-24]
                let damage = unreadable.map(|it| {
                    format!("the journal can't be read in full: {}; {REPAIR_ADVICE}", it.cause)
                });
                self.set_warning(WarningSubject::Damage, damage);
                self.set_warning(WarningSubject::Space, disk.and_then(low_space));
            }
            sleep(INTERVAL).await;
        }
    }
}

/// Returns an entry that is still unreadable. `file` keeps it across restarts, because no read may meet it again.
fn unreadable(journal: &Journal, file: &Path) -> Option<UnreadableEntry> {
    let stored = fs::read_to_string(file).ok();
    let found = journal.unreadable().or_else(|| {
        let (index, cause) = stored.as_ref()?.split_once(' ')?;
        journal.recall_unreadable(index.parse().ok()?, cause);
        journal.unreadable()
    });
    let _or_next_time = match found.as_ref().map(|it| format!("{} {}", it.index, it.cause)) {
        text if text == stored => Ok(()),
        Some(text) => write_whole(file, text.as_bytes(), Existing::Replace),
        None => fs::remove_file(file),
    };
    found
}

fn low_space(Disk { free, size, free_inodes, inodes }: Disk) -> Option<String> {
    if free < (size / LOW_SHARE).min(LOW_BYTES) {
        return Some(format!(
            "the journal's disk has only {} free; enlarge it, or set a shorter retention.age. \
             Only retention.log-age removes expired calls completely; the node then can't prove that \
             an older call is in its log",
            bytesize::ByteSize(free).display().si()
        ));
    }
    // Some file systems have no fixed number, and report 0 for both.
    (free_inodes < (inodes / LOW_SHARE).min(LOW_INODES)).then(|| {
        format!(
            "the journal's disk has only {free_inodes} inodes free; enlarge it, or raise journal.segment-bytes"
        )
    })
}

/// The file with the number of an unreadable entry, and the cause.
const DAMAGE: &str = "unreadable";
const INTERVAL: Duration = Duration::from_secs(5);
/// Space is low below a tenth of the disk. On a large disk that would be months early, so there are absolute limits too.
const LOW_SHARE: u64 = 10;
const LOW_BYTES: u64 = 5_000_000_000;
const LOW_INODES: u64 = 50_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_low_if_both_the_share_and_the_amount_are_small() {
        const GB: u64 = 1_000_000_000;
        for (free, size, free_inodes, inodes, expected) in [
            (GB, 20 * GB, 0, 0, Some("1.0 GB free")),
            (3 * GB, 20 * GB, 0, 0, None),
            (4 * GB, 1_000 * GB, 0, 0, Some("4.0 GB free")),
            (6 * GB, 1_000 * GB, 0, 0, None),
            (GB, GB, 99, 1_000, Some("99 inodes free")),
            (GB, GB, 100, 1_000, None),
            (GB, GB, 60_000, 9_000_000, None),
        ] {
            let warning = low_space(Disk { free, size, free_inodes, inodes });
            assert_eq!(warning.is_some(), expected.is_some(), "{free} {free_inodes}: {warning:?}");
            assert!(warning.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }
}
