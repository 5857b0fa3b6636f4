//! A flow control window that grows with its path: `cmtp-spec/spec/15-limits.md`.

use std::time::{Duration, Instant};

use cmtp_spec::limits;

use crate::share::pool::Portion;

/// The size of one direction's window on a connection, and the memory that its growth is charged.
///
/// QUIC takes back neither credit nor buffered bytes. A window that shrinks therefore stays charged
/// until [`Window::release`].
#[derive(Debug)]
pub struct Window {
    /// The size that needs no charge, in bytes.
    base: u64,
    /// The bytes above `base`, a multiple of [`STEP`].
    growth: u64,
    /// The bytes above the size that the connection may still hold.
    excess: u64,
    /// One portion for each [`STEP`] of `growth` and `excess`.
    charges: Vec<Portion<'static>>,
    /// An empty portion of the pool and address to charge.
    payer: Portion<'static>,
    /// The growth that the last sample asks for.
    for_path: u64,
    /// The last time at which all of `growth` was needed.
    needed_at: Instant,
    /// The start of the current sample.
    sample: Sample,
    /// The bytes counted since the last measurement.
    unmeasured: u64,
}

/// The total bytes that a connection has carried in one direction at some time.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub bytes: u64,
    pub at: Instant,
}

impl Window {
    pub fn new(base: u64, payer: &Portion<'_>, sample: Sample) -> Self {
        Self {
            base,
            growth: 0,
            excess: 0,
            charges: Vec::new(),
            payer: payer.sibling(),
            for_path: 0,
            needed_at: sample.at,
            sample,
            unmeasured: 0,
        }
    }

    /// Counts bytes of a stream, and returns whether it is time for [`Window::measure`].
    pub const fn count(&mut self, bytes: u64) -> bool {
        self.unmeasured += bytes;
        self.unmeasured >= MEASURE_BYTES
    }

    /// Ends the current sample if it covers a round trip.
    pub fn measure(&mut self, sample: Sample, round_trip: Duration) {
        self.unmeasured = 0;
        let elapsed = sample.at.saturating_duration_since(self.sample.at);
        if elapsed < round_trip.max(SAMPLE_MIN) {
            return;
        }
        let bytes = sample.bytes.saturating_sub(self.sample.bytes);
        let per_round_trip = (bytes as f64 * round_trip.div_duration_f64(elapsed)) as u64;
        let size = per_round_trip.saturating_mul(HEADROOM).min(PATH_MAX);
        self.for_path = size.saturating_sub(self.base);
        self.sample = sample;
    }

    /// [LIM-20] Grows the window as far as it is needed and memory is free, or shrinks it if a part
    /// has long been unneeded. `more` bytes are needed besides those for the path. Returns the size if
    /// it has changed.
    pub fn resize(&mut self, now: Instant, more: u64) -> Option<u64> {
        let before = self.growth;
        let needed = (self.for_path + more).next_multiple_of(STEP);
        if needed >= self.growth {
            self.needed_at = now;
        } else if now.saturating_duration_since(self.needed_at) >= LINGER {
            self.excess += self.growth - needed;
            self.growth = needed;
        }
        while self.growth < needed {
            let mut charge = self.payer.sibling();
            if charge.take(STEP).is_err() {
                break;
            }
            self.charges.push(charge);
            self.growth += STEP;
        }
        (self.growth != before).then_some(self.base + self.growth)
    }

    /// Gives up all growth, because the connection is idle. Returns the size if it has changed.
    pub fn reset(&mut self) -> Option<u64> {
        self.for_path = 0;
        let growth = std::mem::take(&mut self.growth);
        self.excess += growth;
        (growth > 0).then_some(self.base)
    }

    /// Records that the connection holds `bytes` less above the window, and frees their memory.
    pub fn release(&mut self, bytes: u64) {
        self.excess = self.excess.saturating_sub(bytes);
        self.charges.truncate((self.growth + self.excess).div_ceil(STEP) as usize);
    }
}

/// The unit of growth, in bytes.
const STEP: u64 = 1 << 20;
/// A sender in slow start doubles its rate in each round trip, and a new size takes effect up to two
/// round trips after its sample.
const HEADROOM: u64 = 4;
/// The largest size that a path gets: two streams at full speed.
const PATH_MAX: u64 = 2 * limits::STREAM_WINDOW;
/// Small calls read neither the clock nor the connection's counters.
const MEASURE_BYTES: u64 = 64 << 10;
/// On a short path, a sample of one round trip would measure a single burst.
const SAMPLE_MIN: Duration = Duration::from_millis(10);
/// Time for which unneeded growth is kept, so that a pause in a transfer costs no round trips.
const LINGER: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use super::*;
    use crate::share::pool::{Account, Kind, ResourcePool};

    const FAR: Duration = Duration::from_millis(50);

    fn window(memory: u64) -> Window {
        let account = Arc::new(Account::new(Ipv4Addr::LOCALHOST.into(), Arc::default()));
        let pool = ResourcePool::new(Kind::Service, memory);
        Window::new(STEP, &pool.portion(&account), Sample { bytes: 0, at: Instant::now() })
    }

    /// Carries `bytes` in the time `elapsed`, and returns the new size.
    fn carry(window: &mut Window, bytes: u64, elapsed: Duration, path: Duration) -> Option<u64> {
        let sample = Sample { bytes: window.sample.bytes + bytes, at: window.sample.at + elapsed };
        window.measure(sample, path);
        window.resize(sample.at, 0)
    }

    #[test]
    fn a_window_grows_with_the_bytes_of_a_round_trip_and_the_free_memory() {
        // [LIM-20]
        let near = Duration::from_micros(100);
        let table = [
            ((64 * STEP, 16 * STEP, near), None),
            ((64 * STEP, STEP / 4, FAR), None),
            ((64 * STEP, STEP, FAR), Some(4 * STEP)),
            ((64 * STEP, 16 * STEP, FAR), Some(PATH_MAX)),
            // An address gets half of the memory.
            ((4 * STEP, 16 * STEP, FAR), Some(3 * STEP)),
            ((0, 16 * STEP, FAR), None),
        ];
        for ((memory, bytes, path), size) in table {
            assert_eq!(carry(&mut window(memory), bytes, FAR, path), size, "{memory}, {bytes}");
        }
    }

    #[test]
    fn credit_stays_charged_until_it_is_used() {
        // [LIM-20]
        let mut window = window(64 * STEP);
        carry(&mut window, STEP, FAR, FAR);
        assert_eq!(carry(&mut window, 0, FAR, FAR), None);
        assert_eq!(carry(&mut window, 0, LINGER, FAR), Some(STEP));
        assert_eq!(window.charges.len(), 3);
        // QUIC adds new credit to the unused one.
        assert_eq!(carry(&mut window, STEP, FAR, FAR), Some(4 * STEP));
        assert_eq!(window.charges.len(), 6);
        assert_eq!(window.reset(), Some(STEP));
        window.release(6 * STEP - 1);
        assert_eq!(window.charges.len(), 1);
        window.release(1);
        assert!(window.charges.is_empty());
    }
}
