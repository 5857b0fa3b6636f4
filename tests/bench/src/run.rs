//! The runner: all rows in turn, several times.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, ensure};
use clap::{Args, value_parser};
use tokio::signal::unix::{SignalKind, signal};

use crate::cmtp::Build;
use crate::measure::{Load, Measure};
use crate::results::{Results, Series};
use crate::row::{Row, Setup, rows};
use crate::stage::{Programs, Stage};
use crate::table;

/// Measure CMTP and its peers in turn, and print the results.
#[derive(Args)]
#[command(args_override_self = true)]
pub(crate) struct Run {
    /// Seconds for which each row is loaded in each round.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of times each row is measured.
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Size of each body.
    #[arg(long, value_name = "BYTES", default_value_t = 256)]
    size: u32,
    /// Run only rows whose key starts with one of these.
    #[arg(long, value_name = "KEY,…", value_delimiter = ',')]
    only: Vec<String>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    /// Directory of the cmtp and cmtpd to measure [default: this program's directory].
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Also measure the cmtp and cmtpd in this directory, and compare the two builds.
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// The nats-server to use.
    #[arg(long, value_name = "FILE", default_value = "nats-server")]
    nats_server: PathBuf,
    /// The etcd to use.
    #[arg(long, value_name = "FILE", default_value = "etcd")]
    etcd: PathBuf,
    /// The nginx to use.
    #[arg(long, value_name = "FILE", default_value = "nginx")]
    nginx: PathBuf,
}

impl Run {
    /// Runs the benchmark. A signal stops it between rows, so that no server is left running.
    #[tokio::main(flavor = "current_thread")]
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let (mut terminate, mut interrupt) =
            (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            STOP.store(true, Ordering::Relaxed);
        });
        tokio::task::spawn_blocking(move || self.report()).await?
    }

    fn report(&self) -> anyhow::Result<()> {
        let mut results = self.select()?;
        // Removing it takes a while, so that happens after the report.
        let folder = tempfile::tempdir()?;
        self.measure(&mut results, folder.path())?;
        if self.json {
            println!("{:#}", table::to_json(&results));
        } else {
            let Self { size, seconds, rounds, .. } = self;
            println!("Body: {size} bytes. Rounds: {rounds}, with {seconds} s for each row.\n");
            print!("{}", table::to_markdown(&results));
        }
        Ok(())
    }

    fn select(&self) -> anyhow::Result<Results> {
        let mut rows = rows();
        let keys: Vec<_> = rows.iter().map(|row| row.key).collect();
        for prefix in &self.only {
            let is_known = keys.iter().any(|key| key.starts_with(prefix));
            ensure!(is_known, "no key starts with '{prefix}'; choose from: {}", keys.join(", "));
        }
        if !self.only.is_empty() {
            rows.retain(|row| self.only.iter().any(|prefix| row.key.starts_with(prefix)));
        }
        let series = |row| Series { row, tested: Vec::new(), baseline: Vec::new() };
        Ok(Results { series: rows.into_iter().map(series).collect() })
    }

    fn measure(&self, results: &mut Results, folder: &Path) -> anyhow::Result<()> {
        let bench = std::env::current_exe().context("can't find this program's path")?;
        let own = bench.parent().context("this program has no directory")?.to_owned();
        let programs = Programs {
            bench,
            etcd: self.etcd.clone(),
            nginx: self.nginx.clone(),
            nats_server: self.nats_server.clone(),
        };
        let stage = Stage::new(programs, folder)?;
        let build = |programs: &PathBuf, name| Build::new(programs, folder.join(name));
        let mut tested = build(self.programs.as_ref().unwrap_or(&own), "tested")?;
        let mut baseline = self.baseline.as_ref().map(|it| build(it, "baseline")).transpose()?;

        let mut turns = Vec::new();
        for (index, series) in results.series.iter().enumerate() {
            turns.push(Turn { index, is_baseline: false });
            if baseline.is_some() && matches!(series.row.setup, Setup::Cmtp(..)) {
                turns.push(Turn { index, is_baseline: true });
            }
        }
        let disk = File::open(folder)?;
        for round in 1..=self.rounds {
            for turn in &turns {
                ensure!(!STOP.load(Ordering::Relaxed), "stopped by a signal");
                let series = &mut results.series[turn.index];
                let (build, measures, suffix) = match &mut baseline {
                    Some(build) if turn.is_baseline => (build, &mut series.baseline, " (baseline)"),
                    _ => (&mut tested, &mut series.tested, ""),
                };
                let name = format!("{}{suffix}", series.row.key);
                // Otherwise this row's syncs would wait for the unsynced writes of earlier rows.
                rustix::fs::syncfs(&disk)?;
                let measure = self.measure_row(&series.row, build, &stage);
                let measure = measure.with_context(|| format!("can't measure {name}"))?;
                eprintln!("{round}/{} {name:<24} {:>7.0}/s", self.rounds, measure.rate);
                measures.push(measure);
            }
            // Drift then affects all rows equally.
            turns.reverse();
        }
        Ok(())
    }

    fn measure_row(&self, row: &Row, build: &mut Build, stage: &Stage) -> anyhow::Result<Measure> {
        let load = Load { in_flight: row.in_flight, seconds: self.seconds, size: self.size };
        match row.setup {
            Setup::Peer(peer) => stage.measure(peer, load),
            Setup::Curl => stage.measure_curl(load),
            Setup::Cmtp(service, journal, caller) => {
                build.node(service, journal, load, stage)?.measure(caller, load, stage)
            }
        }
    }
}

/// One measurement of a round.
struct Turn {
    /// Index of the row.
    index: usize,
    is_baseline: bool,
}

/// Set by a signal.
static STOP: AtomicBool = AtomicBool::new(false);
