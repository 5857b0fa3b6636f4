//! The disk space of a node's data, by its use.

use std::fs;
use std::path::Path;

use cmtp_client_audit::summary::DIRECTORY;
use cmtp_codec::journal::{Base, KeptSegment};
use cmtp_journal::files;
use cmtp_server_core::config::JOURNAL;
use serde::Serialize;

use crate::status::samples::Samples;

/// Sizes in bytes.
#[derive(Debug, Serialize)]
pub(crate) struct Usage {
    /// All files of the journal except the kept commits, including preallocated space.
    pub(crate) journal: u64,
    /// The commits before the base.
    pub(crate) kept: u64,
    /// An estimate, because the log may have millions of files.
    pub(crate) log: u64,
    pub(crate) index: u64,
    pub(crate) summaries: u64,
    /// The bytes that new entries have added to the journal and the log each day, on average since the start.
    pub(crate) added_per_day: u64,
}

impl Usage {
    /// Measures the data directory `data` of a node that has run for `uptime` seconds.
    pub(crate) fn new(data: &Path, base: &Base, samples: &Samples<'_>, uptime: u64) -> Self {
        let count = |name: &str| samples.count(name).unwrap_or_default();
        let is_kept = |name: &str| files::id_in(name) >= Some(KeptSegment::NUMBER_END);
        let leaves = count("cmtpd_log_length");
        let added = count("cmtpd_journal_written_bytes_total")
            + count("cmtpd_journal_entries_total") * (HASH + BUNDLED_ENTRY);
        let per_day = u128::from(added) * DAY / u128::from(uptime.max(1));
        Self {
            journal: size(&data.join(JOURNAL), |name| !is_kept(name)),
            kept: size(&data.join(JOURNAL), is_kept),
            log: leaves.saturating_sub(base.log_start) * HASH
                + leaves.saturating_sub(base.edge.size()) * BUNDLED_ENTRY,
            index: size(data, |name| name == "index"),
            summaries: size(&data.join(DIRECTORY), |_| true),
            added_per_day: u64::try_from(per_day).unwrap_or(u64::MAX),
        }
    }
}

/// Returns the total size of some files of a directory. Skips files that disappear meanwhile.
fn size(directory: &Path, is_counted: impl Fn(&str) -> bool) -> u64 {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let counted = files.filter(|file| is_counted(&file.file_name().to_string_lossy()));
    counted.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// The bytes of an entry in the log's tiles, and in its bundles.
const HASH: u64 = 32;
const BUNDLED_ENTRY: u64 = 70;
/// In seconds.
const DAY: u128 = 86_400;
