//! One measurement: a load generator runs against servers whose CPU time is counted.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::Deserialize;

use crate::load::{Outcome, histogram};
use crate::process::{Process, output};

/// Load parameters.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) in_flight: u32,
    pub(crate) seconds: u64,
    /// Body size in bytes.
    pub(crate) size: u32,
}

impl Load {
    /// Runs a load generator with these parameters.
    pub(crate) fn generate(self, generator: &mut Command) -> anyhow::Result<Report> {
        generator.arg(format!("--in-flight={}", self.in_flight));
        generator.args([format!("--seconds={}", self.seconds), format!("--size={}", self.size)]);
        let printed = output(generator)?;
        let report: Report = serde_json::from_str(&printed).with_context(|| printed.clone())?;
        ensure!(report.errors.is_empty() && report.requests > 0, "requests failed: {printed}");
        Ok(report)
    }

    /// Repeatedly runs a client that takes the body as its last argument and prints it.
    pub(crate) fn repeat(self, client: &mut Command) -> anyhow::Result<Report> {
        let body = "x".repeat(self.size as usize);
        client.arg(&body);
        let (started, mut latency) = (Instant::now(), histogram()?);
        while latency.is_empty() || started.elapsed().as_secs() < self.seconds {
            let began = Instant::now();
            let printed = output(client)?;
            latency.saturating_record(u64::try_from(began.elapsed().as_micros())?);
            ensure!(printed == body, "expected the request body, got {printed:?}");
        }
        Ok(serde_json::from_value(Outcome { elapsed: started.elapsed(), latency }.to_json())?)
    }

    /// Runs a generator of puts until each of the [`KEYS`] has a value.
    pub(crate) fn fill(self, generator: impl Fn() -> Command) -> anyhow::Result<()> {
        let mut load = Self { in_flight: 64, seconds: 3, ..self };
        // Each run starts at the first key. The margin covers slots that lag behind the others.
        while load.generate(&mut generator())?.requests < KEYS + KEYS / 4 {
            load.seconds *= 2;
        }
        Ok(())
    }
}

/// Output of a load generator.
#[derive(Deserialize)]
pub(crate) struct Report {
    requests: u64,
    errors: serde_json::Map<String, serde_json::Value>,
    requests_per_second: f64,
    p50_us: f64,
    p99_us: f64,
}

/// A row's result in one round.
#[derive(Clone, Copy)]
pub(crate) struct Measure {
    pub(crate) rate: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    /// CPU time of the servers, in microseconds per request. NaN if they had other load too.
    pub(crate) cpu: f64,
}

impl Measure {
    /// Runs `load`, and waits for the work that `servers` have deferred. That work counts as their
    /// CPU time, and does not slow the next row.
    pub(crate) fn take(
        servers: &[&Process],
        load: impl FnOnce() -> anyhow::Result<Report>,
    ) -> anyhow::Result<Self> {
        let before = settle(servers)?;
        let report = load()?;
        let used = settle(servers)?.saturating_sub(before);
        Ok(Self {
            rate: report.requests_per_second,
            p50: report.p50_us,
            p99: report.p99_us,
            cpu: used as f64 / report.requests as f64,
        })
    }
}

/// Waits until `servers` are idle, and returns their CPU time in microseconds.
fn settle(servers: &[&Process]) -> anyhow::Result<u64> {
    let cpu = || servers.iter().map(|server| server.cpu()).sum::<anyhow::Result<u64>>();
    let (started, mut before) = (Instant::now(), cpu()?);
    loop {
        std::thread::sleep(IDLE);
        let now = cpu()?;
        if now == before || started.elapsed() > SETTLE_MAX {
            return Ok(now);
        }
        before = now;
    }
}

/// Number of keys that are read or written in rotation.
pub(crate) const KEYS: u64 = 10_000;
/// Longer than the two ticks in which Linux counts user and system time.
const IDLE: Duration = Duration::from_millis(25);
const SETTLE_MAX: Duration = Duration::from_secs(2);
