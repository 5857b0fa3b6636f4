//! A node's status, combined from its health report, its metrics and its data directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use cmtp_server::NodeKeys;
use cmtp_server_builtin::operator::NodeStatus;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_core::upstream::peer::PeerStatus;
use cmtp_spec::SECOND;
use serde::Serialize;

use crate::address_file;
use crate::operator::KEYS;
use crate::status::samples::Samples;
use crate::status::usage::Usage;

/// The output of `cmtpd status --json`.
///
/// Times are in seconds since 1970, and sizes in bytes. Unknown values are `null`.
#[derive(Debug, Serialize)]
pub(crate) struct Snapshot {
    /// The reason why the node can't serve requests, if any.
    pub(crate) trouble: Option<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) did: String,
    pub(crate) address: String,
    pub(crate) version: String,
    pub(crate) started: u64,
    pub(crate) now: u64,
    pub(crate) connections: u64,
    pub(crate) requests: Requests,
    /// The routes that `keepalive = true` would speed up, each with the percentage of its calls that it would affect.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) unshared: BTreeMap<String, u64>,
    pub(crate) journal: JournalStatus,
    pub(crate) usage: Usage,
    /// `None` if the disk does not respond.
    pub(crate) disk: Option<Disk>,
    pub(crate) log: LogStatus,
    pub(crate) keys: KeyStatus,
    /// `None` if the node does not use NATS.
    pub(crate) bus: Option<Bus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) peers: Vec<PeerStatus>,
}

/// Request statistics since the node started, and the current rate.
#[derive(Debug, Serialize)]
pub(crate) struct Requests {
    pub(crate) in_flight: u64,
    pub(crate) total: u64,
    /// Counts by status class, such as `2xx`.
    pub(crate) by_status: BTreeMap<String, u64>,
    pub(crate) per_second: f64,
    pub(crate) per_second_now: Option<f64>,
    /// Median latency in seconds.
    pub(crate) p50: Option<f64>,
    pub(crate) p99: Option<f64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct JournalStatus {
    pub(crate) entries: u64,
    /// Total size of its files, including preallocated space.
    pub(crate) size: u64,
    /// The age at which calls expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) retention: Option<u64>,
    /// The age at which the log loses the hash of an expired entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) log_age: Option<u64>,
    /// The time up to which expired entries have left the disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pruned_until: Option<u64>,
    /// The number of entries that lack Bloom filters, if the node has a console.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) filter_lag: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Disk {
    pub(crate) free: u64,
    pub(crate) size: u64,
}

#[derive(Debug, Serialize)]
pub(crate) struct LogStatus {
    pub(crate) entries: u64,
    /// Number of entries that no checkpoint covers yet.
    pub(crate) behind: u64,
    /// Whether each witness cosigned the latest checkpoint.
    pub(crate) witnesses: BTreeMap<String, bool>,
}

#[derive(Debug, Serialize)]
pub(crate) struct KeyStatus {
    /// Number of the key list.
    pub(crate) list: u64,
    /// Time at which the keys were created or last rotated.
    pub(crate) changed: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Bus {
    pub(crate) connections: u64,
    pub(crate) connected: bool,
}

impl Snapshot {
    pub(crate) fn new(data: &Path, status: NodeStatus) -> anyhow::Result<Self> {
        let samples = Samples::read(&status.metrics);
        let count = |name: &str| samples.count(name).unwrap_or_default();
        let (started, now) = (count("cmtpd_start_time_seconds"), seconds(UNIX_EPOCH.elapsed()));
        let keys = NodeKeys::load_or_create(data)?;
        let changed = fs::metadata(data.join(KEYS)).and_then(|file| file.modified());
        let version = samples.by("cmtpd_build_info", "version").into_keys().next();
        let cosigned = samples.by("cmtpd_log_cosigned", "witness").into_iter();
        let base =
            cmtp_journal::base::read(&data.join(JOURNAL)).map(|it| it.base).unwrap_or_default();
        let usage = Usage::new(data, &base, &samples, now.saturating_sub(started));
        Ok(Self {
            did: keys.public().to_string(),
            address: address_file::read(data)?.to_string(),
            version: version.unwrap_or_default(),
            started,
            now,
            // Exclude this command's own connection.
            connections: count("cmtpd_connections").saturating_sub(1),
            requests: Requests::new(
                &samples,
                status.requests_per_minute,
                now.saturating_sub(started),
            ),
            unshared: unshared(&samples),
            journal: JournalStatus {
                entries: count("cmtpd_journal_length"),
                size: usage.journal + usage.kept,
                retention: status.settings.retention_age,
                log_age: status.settings.retention_log_age,
                pruned_until: (base.index > 0).then(|| base.time() / SECOND),
                filter_lag: samples.count("cmtpd_filter_lag"),
            },
            usage,
            disk: samples
                .count("cmtpd_disk_free_bytes")
                .map(|free| Disk { free, size: count("cmtpd_disk_size_bytes") }),
            log: LogStatus {
                entries: count("cmtpd_log_length"),
                behind: count("cmtpd_log_lag"),
                witnesses: cosigned.map(|(witness, value)| (witness, value == 1)).collect(),
            },
            keys: KeyStatus {
                list: keys.list().number,
                changed: changed.ok().map(|time| seconds(time.duration_since(UNIX_EPOCH))),
            },
            bus: samples.count("cmtpd_bus_connections").map(|connections| Bus {
                connections,
                connected: count("cmtpd_bus_connected") == 1,
            }),
            trouble: status.trouble,
            warnings: status.warnings,
            peers: status.peers,
        })
    }
}

fn unshared(samples: &Samples<'_>) -> BTreeMap<String, u64> {
    let calls = samples.by("cmtpd_upstream_requests_total", "api");
    let counts = samples.by("cmtpd_upstream_unshared_total", "api").into_iter();
    let percentages =
        counts.filter(|(_, count)| *count >= UNSHARED_CALLS).filter_map(|(api, count)| {
            let percent = (100 * count).checked_div(*calls.get(&api)?)?.min(100);
            (percent >= UNSHARED_PERCENT).then_some((api, percent))
        });
    percentages.collect()
}

impl Requests {
    fn new(samples: &Samples<'_>, per_minute: Option<u64>, uptime: u64) -> Self {
        let by_status = samples.by("cmtpd_requests_total", "status");
        let total = by_status.values().sum();
        Self {
            // Exclude the query itself.
            in_flight: samples
                .count("cmtpd_requests_in_flight")
                .map_or(0, |all| all.saturating_sub(1)),
            total,
            by_status,
            per_second: rate(total, Duration::from_secs(uptime)),
            per_second_now: per_minute.map(|count| rate(count, Duration::from_secs(60))),
            p50: samples.quantile("cmtpd_request_seconds", 0.5),
            p99: samples.quantile("cmtpd_request_seconds", 0.99),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "a rate does not need 16 digits")]
fn rate(count: u64, time: Duration) -> f64 {
    // Round the time up to one second for a node that has just started.
    count as f64 / time.as_secs_f64().max(1.0)
}

fn seconds<E>(since: Result<Duration, E>) -> u64 {
    since.map_or(0, |since| since.as_secs())
}

/// Fewer new connections are not worth a hint.
const UNSHARED_CALLS: u64 = 20;
const UNSHARED_PERCENT: u64 = 10;
