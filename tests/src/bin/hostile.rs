//! Measures how much hostile modules delay another caller's writes to State.
//!
//! It prints the p99 write latency as a multiple of its normal value. One caller deploys all
//! modules, so it does not cover several hostile callers at once.

use std::time::{Duration, Instant};

use cmtp_tests::Node;
use cmtp_tests::contracts::{Callers, send_hostile};
use cmtp_tests::modules::{compile_bombs, hostile};
use tokio::time::sleep;

fn main() {
    // A compile bomb takes ten times as long as all other modules together, so also measure without
    // compile bombs.
    for (modules, rounds) in [([hostile(), compile_bombs()].concat(), 3), (hostile(), 7)] {
        for writers in [1, 8, 64] {
            let round = |_| {
                let (node, load) = (Node::start(""), (writers, Duration::from_millis(1)));
                let callers = Callers::new(&node);
                // Warm up: one-time work on a new node would inflate the baseline.
                callers.beside((1, Duration::ZERO), async |_| sleep(Duration::from_secs(2)).await);
                // Alternate turns of equal length, so that log moves, flushes and disk stalls
                // affect both samples equally.
                let (mut alone, mut hostile) = (Vec::new(), Vec::new());
                for (first, some) in (0..).step_by(TURN).zip(modules.chunks(TURN)) {
                    let mut took = Duration::ZERO;
                    hostile.extend(callers.beside(load, async |eve| {
                        let begun = Instant::now();
                        send_hostile(eve, first, some).await;
                        took = begun.elapsed();
                    }));
                    alone.extend(callers.beside(load, async |_| sleep(took).await));
                }
                let [quiet, busy] = [alone, hostile].map(|mut took| {
                    took.sort();
                    took[took.len() * 99 / 100]
                });
                (busy.div_duration_f64(quiet), busy, quiet)
            };
            let mut rounds: Vec<_> = (0..rounds).map(round).collect();
            rounds.sort_by(|a, b| a.0.total_cmp(&b.0));
            let (least, most) = (rounds[0].0, rounds[rounds.len() - 1].0);
            let ((ratio, busy, quiet), modules) = (rounds[rounds.len() / 2], modules.len());
            println!(
                "{modules} modules, {writers} writers: p99 {busy:.1?}, alone {quiet:.1?}: {ratio:.2} ({least:.2} to {most:.2})"
            );
        }
    }
}

/// Number of modules sent between two baseline measurements.
const TURN: usize = 20;
