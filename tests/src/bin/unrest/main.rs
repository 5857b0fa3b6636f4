//! Injects faults, one at a time, around a node under load: `unrest [--seconds N] [--seed N]`. Run
//! as root, with `CMTP_BIN` and `CMTP_VENV` as for tests.
//!
//! NATS, the clock, the disk, the log reader and an identity provider fail and recover. Each fault
//! takes [`PACE`] seconds, and the seed determines the order. Exits 1 unless the node survives, no
//! acknowledged write is lost, `/healthz` always reports exactly the current faults, and every
//! rejection names its cause.

mod callers;
mod health;
mod world;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_tests::load::check;
use cmtp_tests::{Home, until};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::callers::Callers;
use crate::health::Health;
use crate::world::{Disturbance, World};

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> ExitCode {
    // A panic in any task or thread stops the whole run and its child processes.
    let (hook, failed) = (std::panic::take_hook(), Arc::new(Notify::new()));
    let fails = Arc::clone(&failed);
    std::panic::set_hook(Box::new(move |panic| {
        hook(panic);
        fails.notify_one();
    }));
    let (mut seconds, mut seed) = (3600, 14);
    let mut arguments = std::env::args().skip(1);
    while let Some(name) = arguments.next() {
        let number = arguments.next().and_then(|it| it.parse().ok()).expect("a number");
        match name.as_str() {
            "--seconds" => seconds = number,
            "--seed" => seed = number,
            _ => panic!("unrest [--seconds N] [--seed N]"),
        }
    }
    tokio::select! {
        () = disturb(seconds / PACE, seed) => ExitCode::SUCCESS,
        () = failed.notified() => ExitCode::FAILURE,
    }
}

async fn disturb(count: u64, seed: u64) {
    let mut world = World::new().await;
    let health = Arc::new(Health::watch(world.http));
    let callers = Callers::begin(&world, &health).await;
    let mut dice = Dice(seed);
    let begun = Instant::now();
    println!("{count} disturbances by seed {seed}");
    for number in 0..count {
        // Run every kind once before repeating any.
        let kinds = Disturbance::ALL.len() as u64;
        if number % kinds == 0 {
            world.shuffle(&mut dice);
        }
        let disturbance = world.next(number % kinds);
        let hold = Duration::from_millis(2_000 + dice.below(7_000));
        if number % RENEWAL == RENEWAL - 1 {
            callers.renew(&world.node);
        }
        callers.during(disturbance);
        println!("{:>6.0?} {number:>3} {disturbance:?} for {hold:.1?}", begun.elapsed());
        let answered = callers.answered();
        world.disturb(disturbance, hold, &health, &mut dice).await;
        // All callers are served again.
        let served = callers.answered();
        let all = async || served.iter().zip(callers.answered()).all(|(&before, now)| now > before);
        until(&format!("all callers are served again after {disturbance:?}"), all).await;
        assert!(answered.iter().sum::<u64>() < callers.answered().iter().sum(), "{disturbance:?}");
        let next = Duration::from_secs(PACE * (number + 1));
        sleep(next.saturating_sub(begun.elapsed())).await;
    }
    callers.during(Disturbance::Calm);
    until("nothing stays wrong", async || health.is_well()).await;
    let received = callers.end().await;
    let is_truthful = health.end();
    for ((disturbance, words), count) in &received.refused {
        println!("{count:>7} refused, {disturbance:?}: {words}");
    }
    for refusal in &received.unnamed {
        println!("refused without its cause, {refusal}");
    }
    println!("{} writes were acknowledged by State", received.state.len());
    world.node.signal("TERM");
    assert_eq!(world.node.wait().code(), Some(0), "it stops as it is told to");
    check(&world.node, &received.state, 0);
    let data = world.node.data().to_str().expect("a path is text");
    let audit = Home::new().cmtp(["audit", "verify", data, "--pin", &world.node.did]);
    let said = String::from_utf8_lossy(&[&audit.stdout[..], &audit.stderr].concat()).into_owned();
    println!("{said}");
    assert!(audit.status.success(), "the journal is sound");
    assert!(is_truthful, "/healthz says what is the case");
    assert!(received.unnamed.is_empty(), "every refusal names its cause");
}

/// A seeded pseudorandom number generator.
#[derive(Debug)]
pub(crate) struct Dice(u64);

impl Dice {
    /// A number below `end`.
    pub(crate) fn below(&mut self, end: u64) -> u64 {
        // SplitMix64.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

/// Seconds from one disturbance to the next.
const PACE: u64 = 18;
/// Number of disturbances between token renewals. They take less than a token's lifetime.
const RENEWAL: u64 = 25;
