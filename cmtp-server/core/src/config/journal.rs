//! The `[journal]` table.

use cmtp_spec::JournalMode;
use serde::{Deserialize, Serialize};

use crate::config::ConfigError;

/// Journal settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalSettings {
    /// The default mode, used unless a route or the caller requests another.
    pub mode: JournalMode,
    /// Size of a write-ahead log file in bytes. It is preallocated, and moved to a segment as a
    /// whole.
    pub segment_bytes: u64,
}

impl Default for JournalSettings {
    fn default() -> Self {
        Self { mode: JournalMode::WAL, segment_bytes: SEGMENT_BYTES }
    }
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct JournalTable {
    pub(super) mode: Option<String>,
    pub(super) segment_bytes: Option<u64>,
}

impl JournalTable {
    pub(super) fn settings(self) -> Result<JournalSettings, ConfigError> {
        let mut settings = JournalSettings::default();
        if let Some(mode) = self.mode {
            settings.mode = journal_mode(&mode)?;
        }
        if let Some(bytes) = self.segment_bytes {
            if bytes < SEGMENT_BYTES_MIN {
                return Err(ConfigError::SegmentBytes { bytes });
            }
            settings.segment_bytes = bytes;
        }
        Ok(settings)
    }
}

pub(super) fn journal_mode(name: &str) -> Result<JournalMode, ConfigError> {
    JournalMode::from_name(name)
        .filter(|mode| *mode != JournalMode::NONE)
        .ok_or_else(|| ConfigError::JournalMode { mode: name.to_owned() })
}

/// 64 MiB holds tens of thousands of exchanges, and takes a tenth of a second to move.
pub(super) const SEGMENT_BYTES: u64 = 64 << 20;
/// Enough for a few commits.
pub(super) const SEGMENT_BYTES_MIN: u64 = 64 << 10;
