//! Detection of a QUIC peer that has stopped sending.

use std::mem;
use std::time::Duration;

use quinn::Connection;

use crate::clock::Instant;

/// Counts the rounds in which a connection has received nothing.
///
/// A round lasts a round trip, but 250 to 500 ms, because the peer controls the estimate. A live peer may have nothing
/// to send, so send it something after each silent round.
#[derive(Debug, Default)]
pub struct Silence {
    round_ends: Option<Instant>,
    /// The datagrams that had arrived when this round began.
    received: u64,
    rounds: u32,
}

impl Silence {
    /// Returns the number of consecutive silent rounds, if one has just ended. The first call begins a round.
    pub fn check(&mut self, connection: &Connection) -> Option<u32> {
        let stats = connection.stats();
        self.observe(Instant::now(), stats.udp_rx.datagrams, stats.path.rtt)
    }

    /// Returns the silent rounds that a peer is allowed: about a second, or five so that a call survives an outage.
    pub const fn rounds_max(is_in_call: bool) -> u32 {
        if is_in_call { 20 } else { 4 }
    }

    fn observe(&mut self, now: Instant, received: u64, round_trip: Duration) -> Option<u32> {
        if self.round_ends.is_some_and(|end| now < end) {
            return None;
        }
        // A late call counts as one round, because this side may not have read its socket meanwhile.
        self.round_ends = Some(now + round_trip.clamp(ROUND_MIN, ROUND_MAX));
        let is_silent = mem::replace(&mut self.received, received) == received;
        self.rounds = if is_silent { self.rounds + 1 } else { 0 };
        is_silent.then_some(self.rounds)
    }
}

const ROUND_MIN: Duration = Duration::from_millis(250);
const ROUND_MAX: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_cannot_lengthen_a_round_and_any_datagram_resets_the_count() {
        let start = Instant::now();
        let mut silence = Silence::default();
        // The time in milliseconds, the datagrams so far, the round trip in seconds, and the result.
        for (time, received, round_trip, expected) in [
            (0, 5, 0, None),
            (249, 5, 0, None),
            (250, 5, 15, Some(1)),
            (749, 5, 15, None),
            (750, 5, 15, Some(2)),
            (9_000, 5, 0, Some(3)),
            (9_250, 6, 0, None),
            (9_500, 6, 0, Some(1)),
        ] {
            let now = start + Duration::from_millis(time);
            let found = silence.observe(now, received, Duration::from_secs(round_trip));
            assert_eq!(found, expected, "{time}");
        }
    }
}
