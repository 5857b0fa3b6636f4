//! Single calls from a shell: a program starts, connects, sends a request and exits.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::cell::{Load, Measure, quantile};
use crate::process::{Process, output};

/// Repeatedly runs `command`, which must print the request body.
pub(crate) fn measure(
    command: &mut Command,
    load: Load,
    server: &Process,
) -> anyhow::Result<Measure> {
    let (cpu, begun) = (server.cpu()?, Instant::now());
    let mut took = Vec::new();
    while begun.elapsed() < Duration::from_secs(load.seconds) {
        let began = Instant::now();
        let printed = output(command)?;
        took.push(began.elapsed().as_secs_f64() * 1e6);
        ensure!(printed == load.body(), "it printed {printed:?}");
    }
    took.sort_by(f64::total_cmp);
    Ok(Measure {
        rate: took.len() as f64 / begun.elapsed().as_secs_f64(),
        p50: quantile(&took, 0.5),
        p99: quantile(&took, 0.99),
        cpu: (server.cpu()? - cpu) as f64 / took.len() as f64,
    })
}
