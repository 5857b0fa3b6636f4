//! A machine's clocks, which follow the paused clock of the runtime.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::clock::micros;
use crate::storage::cluster::platform::Uptime;
use crate::storage::lock;

pub(super) struct SimulatedClock {
    /// The start of the simulation.
    origin: Instant,
    /// Seconds by which the wall clock is ahead.
    skew: Mutex<i64>,
    suspended: Mutex<Duration>,
}

impl SimulatedClock {
    pub(super) fn new(origin: Instant) -> Self {
        Self { origin, skew: Mutex::default(), suspended: Mutex::default() }
    }

    /// Returns microseconds since 1970.
    pub(super) fn wall(&self) -> u64 {
        (START + micros(self.origin.elapsed())).saturating_add_signed(*lock(&self.skew) * 1_000_000)
    }

    pub(super) fn is_right(&self) -> bool {
        *lock(&self.skew) == 0
    }

    pub(super) fn set_skew(&self, seconds: i64) {
        *lock(&self.skew) = seconds;
    }

    /// Lets `time` pass in a suspend, which `Instant` does not count.
    pub(super) fn suspend(&self, time: Duration) {
        *lock(&self.suspended) += time;
    }
}

impl Default for SimulatedClock {
    fn default() -> Self {
        Self::new(Instant::now())
    }
}

impl Uptime for SimulatedClock {
    fn now(&self) -> Duration {
        self.origin.elapsed() + *lock(&self.suspended)
    }
}

/// The right time at the start of the simulation.
pub(super) const START: u64 = 1_800_000_000_000_000;
