//! How a node is, taken together: what it says, what it counted, and what its data directory shows.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use cmtp_server::{JOURNAL, NodeKeys, NodeStatus};
use serde::Serialize;

use crate::address_file;
use crate::operator::KEYS;
use crate::status::samples::Samples;

/// Times are in seconds since 1970, sizes in bytes. What the node can't say is `null`.
#[derive(Debug, Serialize)]
pub(crate) struct Reading {
    /// What keeps the node from serving requests, if anything does.
    pub(crate) trouble: Option<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) did: String,
    pub(crate) address: String,
    pub(crate) version: String,
    pub(crate) started: u64,
    pub(crate) now: u64,
    pub(crate) connections: u64,
    pub(crate) requests: Requests,
    pub(crate) journal: Journal,
    /// `None` where it does not answer.
    pub(crate) disk: Option<Disk>,
    pub(crate) log: Log,
    pub(crate) keys: Keys,
    /// `None` where the node has no bus.
    pub(crate) bus: Option<Bus>,
}

/// Since the node's start, and during the last second.
#[derive(Debug, Serialize)]
pub(crate) struct Requests {
    pub(crate) in_flight: u64,
    pub(crate) total: u64,
    /// By the first digit of their status: `2xx`.
    pub(crate) by_status: BTreeMap<String, u64>,
    pub(crate) per_second: f64,
    pub(crate) per_second_now: f64,
    /// Seconds that half of them took at most.
    pub(crate) p50: Option<f64>,
    pub(crate) p99: Option<f64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Journal {
    pub(crate) entries: u64,
    /// Of all its files, with the room that is set aside.
    pub(crate) size: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Disk {
    pub(crate) free: u64,
    pub(crate) size: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct Log {
    pub(crate) entries: u64,
    /// Entries that no checkpoint is over yet.
    pub(crate) behind: u64,
    /// Whether each cosigned the last checkpoint.
    pub(crate) witnesses: BTreeMap<String, bool>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Keys {
    /// Of the key list.
    pub(crate) list: u64,
    /// When keys were replaced last, or made.
    pub(crate) changed: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Bus {
    pub(crate) connections: u64,
    pub(crate) connected: bool,
}

impl Reading {
    /// `before` is what the node had counted so long ago, when it was asked first.
    pub(crate) fn new(
        data: &Path,
        status: NodeStatus,
        before: (&Samples<'_>, Duration),
    ) -> anyhow::Result<Self> {
        let samples = Samples::read(&status.metrics);
        let count = |name: &str| samples.count(name).unwrap_or_default();
        let (started, now) = (count("cmtpd_start_time_seconds"), seconds(UNIX_EPOCH.elapsed()));
        let keys = NodeKeys::load_or_create(data)?;
        let changed = fs::metadata(data.join(KEYS)).and_then(|file| file.modified());
        let version = samples.by("cmtpd_build_info", "version").into_keys().next();
        let cosigned = samples.by("cmtpd_log_cosigned", "witness").into_iter();
        Ok(Self {
            did: keys.public().to_string(),
            address: address_file::read(data)?.to_string(),
            version: version.unwrap_or_default(),
            started,
            now,
            // Without the one that asks.
            connections: count("cmtpd_connections").saturating_sub(1),
            requests: Requests::new(&samples, before, now.saturating_sub(started)),
            journal: Journal {
                entries: count("cmtpd_journal_length"),
                size: size(&data.join(JOURNAL)),
            },
            disk: samples
                .count("cmtpd_disk_free_bytes")
                .map(|free| Disk { free, size: count("cmtpd_disk_size_bytes") }),
            log: Log {
                entries: count("cmtpd_log_length"),
                behind: count("cmtpd_log_lag"),
                witnesses: cosigned.map(|(witness, value)| (witness, value == 1)).collect(),
            },
            keys: Keys {
                list: keys.list().number,
                changed: changed.ok().map(|time| seconds(time.duration_since(UNIX_EPOCH))),
            },
            bus: samples.count("cmtpd_bus_connections").map(|connections| Bus {
                connections,
                connected: count("cmtpd_bus_connected") == 1,
            }),
            trouble: status.trouble,
            warnings: status.warnings,
        })
    }
}

impl Requests {
    fn new(samples: &Samples<'_>, (before, took): (&Samples<'_>, Duration), up: u64) -> Self {
        let by_status = samples.by("cmtpd_requests_total", "status");
        let total = by_status.values().sum();
        let counted: u64 = before.by("cmtpd_requests_total", "status").values().sum();
        // The first of the two questions was counted before the second.
        let new = u64::saturating_sub(total, counted + 1);
        Self {
            // Without the question.
            in_flight: samples
                .count("cmtpd_requests_in_flight")
                .map_or(0, |all| all.saturating_sub(1)),
            total,
            by_status,
            per_second: rate(total, Duration::from_secs(up)),
            per_second_now: rate(new, took),
            p50: samples.quantile("cmtpd_request_seconds", 0.5),
            p99: samples.quantile("cmtpd_request_seconds", 0.99),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "nobody reads 16 digits of a rate")]
fn rate(count: u64, time: Duration) -> f64 {
    // Within its first second it is as if a second was over.
    count as f64 / time.as_secs_f64().max(1.0)
}

fn seconds<E>(since: Result<Duration, E>) -> u64 {
    since.map_or(0, |since| since.as_secs())
}

/// Bytes of a folder's files; one that was moved meanwhile is not counted.
fn size(folder: &Path) -> u64 {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}
