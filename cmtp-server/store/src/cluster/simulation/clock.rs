//! A machine's clocks, which follow the paused clock of the runtime.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::clock::micros;
use crate::cluster::platform::Uptime;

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
        (START + micros(self.origin.elapsed())).saturating_add_signed(*self.skew.lock() * 1_000_000)
    }

    pub(super) fn is_right(&self) -> bool {
        *self.skew.lock() == 0
    }

    pub(super) fn set_skew(&self, seconds: i64) {
        *self.skew.lock() = seconds;
    }

    /// Lets `time` pass in a suspend, which `Instant` does not count.
    pub(super) fn suspend(&self, time: Duration) {
        *self.suspended.lock() += time;
    }
}

impl Default for SimulatedClock {
    fn default() -> Self {
        Self::new(Instant::now())
    }
}

impl Uptime for SimulatedClock {
    fn now(&self) -> Duration {
        self.origin.elapsed() + *self.suspended.lock()
    }
}

/// The right time at the start of the simulation.
pub(super) const START: u64 = 1_800_000_000_000_000;
