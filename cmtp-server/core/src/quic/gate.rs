//! Connection admission: `cmtp-spec/spec/15-limits.md`.
//!
//! An unvalidated source address may be forged. Only a few such handshakes run at a time. Further
//! peers must prove their address with a QUIC Retry, which costs the node no state.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use cmtp_server_store::clock;
use cmtp_server_store::share::networks::address_key;
use parking_lot::Mutex;
use quinn::{Connecting, Incoming, ServerConfig};

use crate::limits::Limits;
use crate::pipeline::unauthenticated::Unauthenticated;
use crate::pipeline::unauthenticated::refusals::Reason;

/// Counts a node's connections and handshakes.
#[derive(Debug)]
pub struct Gate {
    limits: Limits,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    connections: u64,
    handshakes: u64,
    unvalidated: u64,
    by_address: HashMap<IpAddr, u64>,
    /// The time of the last warning about rejected connections, in microseconds since 1970.
    warned_at: u64,
}

/// A connection's slot, released on drop.
#[derive(Debug)]
pub struct ConnectionSlot {
    gate: Arc<Gate>,
    address: IpAddr,
    handshake: Option<Handshake>,
    /// Whether the address has so many connections that their initial streams would exceed its
    /// limit.
    is_crowded: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Handshake {
    is_validated: bool,
}

/// The decision on an incoming connection.
#[derive(Debug)]
enum GateDecision {
    Accept(ConnectionSlot),
    Retry,
    /// The key of the limit that was reached.
    Reject(&'static str),
}

impl Gate {
    pub fn new(limits: Limits) -> Self {
        Self { limits, counts: Mutex::default() }
    }

    /// Accepts an incoming connection, or rejects it or sends Retry.
    pub fn admit(
        self: &Arc<Self>,
        incoming: Incoming,
        crowded: &Arc<ServerConfig>,
        unauthenticated: &Unauthenticated,
    ) -> Option<(ConnectionSlot, Connecting)> {
        let address = incoming.remote_address().ip();
        match self.reserve(address, incoming.remote_address_validated(), unauthenticated) {
            Ok(slot) => {
                let accepted = if slot.is_crowded {
                    incoming.accept_with(Arc::clone(crowded))
                } else {
                    incoming.accept()
                };
                match accepted {
                    Ok(connecting) => return Some((slot, connecting)),
                    Err(error) => {
                        tracing::debug!(%error, "invalid handshake");
                        unauthenticated.refusals.count(Reason::Handshake);
                    }
                }
            }
            // This fails only for a validated address. Dropping the attempt then rejects it.
            Err(Reason::AddressNotValidated) => drop(incoming.retry()),
            Err(_limit) => incoming.refuse(),
        }
        None
    }

    /// Takes a slot for a connection from `address`. An error is the reason that it has counted.
    pub fn reserve(
        self: &Arc<Self>,
        address: IpAddr,
        is_validated: bool,
        unauthenticated: &Unauthenticated,
    ) -> Result<ConnectionSlot, Reason> {
        // [QUI-29] The node MUST reject an address until it has `bad-tokens-max` attempts again.
        let bad_max = self.limits.bad_tokens_max;
        if !unauthenticated.addresses.allows_bad_tokens(address, bad_max, clock::now()) {
            unauthenticated.refusals.count(Reason::BadAddress);
            return Err(Reason::BadAddress);
        }
        let reason = match self.evaluate(address, is_validated) {
            GateDecision::Accept(slot) => return Ok(slot),
            GateDecision::Retry => Reason::AddressNotValidated,
            GateDecision::Reject(limit) => {
                self.warn(address, limit, clock::now());
                Reason::NoPlace
            }
        };
        unauthenticated.refusals.count(reason);
        Err(reason)
    }

    fn evaluate(self: &Arc<Self>, address: IpAddr, is_validated: bool) -> GateDecision {
        let address = address_key(address);
        let mut counts = self.counts.lock();
        let from_address = counts.by_address.get(&address).copied().unwrap_or_default();
        // [LIM-6] Limits on connections, in total and per address, and on handshakes.
        let counted = [
            ("connections-max", counts.connections, self.limits.connections_max),
            ("handshakes-max", counts.handshakes, self.limits.handshakes_max),
            (PER_ADDRESS, from_address, self.limits.connections_per_address_max),
        ];
        if let Some((limit, ..)) = counted.into_iter().find(|(_, count, max)| count >= max) {
            return GateDecision::Reject(limit);
        }
        // [LIM-7] With `handshakes-retry` unvalidated handshakes in progress, further ones get
        // Retry.
        if !is_validated && counts.unvalidated >= self.limits.handshakes_retry {
            return GateDecision::Retry;
        }
        counts.connections += 1;
        counts.handshakes += 1;
        counts.unvalidated += u64::from(!is_validated);
        *counts.by_address.entry(address).or_default() += 1;
        drop(counts);
        let handshake = Some(Handshake { is_validated });
        // [LIM-13]
        let is_crowded = from_address * self.limits.stranger_streams >= self.limits.request_streams;
        GateDecision::Accept(ConnectionSlot {
            gate: Arc::clone(self),
            address,
            handshake,
            is_crowded,
        })
    }

    /// Logs the limit that causes rejections, at most once a minute.
    fn warn(&self, address: IpAddr, limit: &'static str, now: u64) {
        let mut counts = self.counts.lock();
        // If the clock was set back, warn at once.
        if now.abs_diff(counts.warned_at) < WARN_INTERVAL {
            return;
        }
        counts.warned_at = now;
        drop(counts);
        tracing::warn!(%address, "rejecting connections: limits.{limit} is reached");
    }
}

impl ConnectionSlot {
    /// [LIM-13] Whether the connection must start with one request stream.
    pub const fn is_crowded(&self) -> bool {
        self.is_crowded
    }

    /// Records that the handshake has finished.
    pub fn end_handshake(&mut self) {
        if let Some(Handshake { is_validated }) = self.handshake.take() {
            let mut counts = self.gate.counts.lock();
            counts.handshakes = counts.handshakes.saturating_sub(1);
            counts.unvalidated = counts.unvalidated.saturating_sub(u64::from(!is_validated));
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.end_handshake();
        let mut counts = self.gate.counts.lock();
        counts.connections = counts.connections.saturating_sub(1);
        if let Some(count) = counts.by_address.get_mut(&self.address) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.by_address.remove(&self.address);
            }
        }
    }
}

const PER_ADDRESS: &str = "connections-per-address-max";
/// Microseconds.
const WARN_INTERVAL: u64 = 60_000_000;

#[cfg(test)]
#[expect(clippy::panic, reason = "a test fails by panicking")]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;

    fn gate(limits: Limits) -> Arc<Gate> {
        Arc::new(Gate::new(limits))
    }

    fn enter(gate: &Arc<Gate>, address: &str, is_validated: bool) -> ConnectionSlot {
        match gate.evaluate(ip(address), is_validated) {
            GateDecision::Accept(slot) => slot,
            other => panic!("{other:?}"),
        }
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED))
    }

    #[test]
    fn slots_are_counted_by_address_and_released() {
        let limits =
            Limits { connections_max: 3, connections_per_address_max: 2, ..Limits::default() };
        let gate = gate(limits);
        // [LIM-6] IPv6 is counted by /64. An IPv4 address is the same in both notations.
        let first = enter(&gate, "2001:db8::1", true);
        let _second = enter(&gate, "2001:db8::ffff:1", true);
        assert!(matches!(
            gate.evaluate(ip("2001:db8::2"), true),
            GateDecision::Reject(PER_ADDRESS)
        ));
        let _third = enter(&gate, "::ffff:192.0.2.1", true);
        assert!(matches!(gate.evaluate(ip("192.0.2.2"), true), GateDecision::Reject(_)));
        drop(first);
        let _fourth = enter(&gate, "192.0.2.1", true);
        assert!(matches!(gate.evaluate(ip("192.0.2.1"), true), GateDecision::Reject(_)));
    }

    #[test]
    fn further_connections_of_an_address_are_crowded() {
        // [LIM-13]
        let gate = gate(Limits { request_streams: 32, stranger_streams: 16, ..Limits::default() });
        let slots: Vec<_> = (0..4).map(|_| enter(&gate, "192.0.2.1", true)).collect();
        let crowded: Vec<_> = slots.iter().map(|slot| slot.is_crowded).collect();
        assert_eq!(crowded, [false, false, true, true]);
        assert!(!enter(&gate, "192.0.2.2", true).is_crowded);
    }

    #[test]
    fn excess_unvalidated_handshakes_get_retry() {
        let limits = Limits { handshakes_retry: 1, handshakes_max: 2, ..Limits::default() };
        let gate = gate(limits);
        let mut first = enter(&gate, "192.0.2.1", false);
        // [LIM-7]
        assert!(matches!(gate.evaluate(ip("192.0.2.2"), false), GateDecision::Retry));
        let _second = enter(&gate, "192.0.2.2", true);
        // [LIM-6]
        assert!(matches!(gate.evaluate(ip("192.0.2.3"), true), GateDecision::Reject(_)));
        first.end_handshake();
        let _third = enter(&gate, "192.0.2.3", false);
        drop(first);
        assert_eq!(gate.counts.lock().connections, 2);
    }
}
