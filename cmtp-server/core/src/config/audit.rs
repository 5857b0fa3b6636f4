//! The `[audit]` table.

use serde::{Deserialize, Serialize};

use crate::config::ConfigError;

/// Settings of the audit stream: `cmtp-spec/spec/19-audit-stream.md`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditSettings {
    /// Whether journal entries are published to JetStream, over the node's NATS connection.
    pub stream: bool,
    /// Maximum size in bytes of a stream that the node creates. `None` means no limit.
    pub stream_max_bytes: Option<u64>,
    /// Maximum age in days of a message in that stream. `None` means no limit.
    pub stream_max_days: Option<u64>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct AuditTable {
    stream: Option<bool>,
    stream_max_bytes: Option<u64>,
    stream_max_days: Option<u64>,
}

impl AuditTable {
    pub(super) const fn of(settings: &AuditSettings) -> Self {
        let AuditSettings { stream, stream_max_bytes, stream_max_days } = *settings;
        Self { stream: Some(stream), stream_max_bytes, stream_max_days }
    }

    pub(super) fn settings(self) -> Result<AuditSettings, ConfigError> {
        for (key, value, least) in [
            ("stream-max-bytes", self.stream_max_bytes, STREAM_BYTES_MIN),
            ("stream-max-days", self.stream_max_days, 1),
        ] {
            if let Some(value) = value.filter(|value| *value < least) {
                return Err(ConfigError::AuditLimit { key, value, least });
            }
        }
        Ok(AuditSettings {
            stream: self.stream.unwrap_or_default(),
            stream_max_bytes: self.stream_max_bytes,
            stream_max_days: self.stream_max_days,
        })
    }
}

/// Enough for 30 of the largest messages.
const STREAM_BYTES_MIN: u64 = 1 << 20;
