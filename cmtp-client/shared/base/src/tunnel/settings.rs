//! The QUIC settings that differ in a tunnel.

use std::sync::Arc;

use quinn::congestion::CubicConfig;
use quinn::{EndpointConfig, TransportConfig};

use crate::tunnel::framing::DATAGRAM_MAX;

/// Adapts the settings of an endpoint on a [`TunnelSocket`](super::TunnelSocket). Without this, the endpoint drops the
/// peer's first datagram.
pub fn configure_endpoint(endpoint: &mut EndpointConfig) {
    // [TUN-4] An endpoint MUST accept datagrams of `tunnel-datagram-max` bytes from the start.
    let _in_range = endpoint.max_udp_payload_size(MTU);
}

/// Adapts the settings of a connection in a tunnel.
pub fn configure_transport(transport: &mut TransportConfig) {
    // TCP splits datagrams of any size, so there is no MTU to discover.
    transport.initial_mtu(MTU).mtu_discovery_config(None);
    let mut congestion = CubicConfig::default();
    congestion.initial_window(WINDOW);
    transport.congestion_controller_factory(Arc::new(congestion));
}

const MTU: u16 = DATAGRAM_MAX as u16;
const _: () = assert!(1200 <= DATAGRAM_MAX && DATAGRAM_MAX <= 65_527, "QUIC's range");
/// TCP controls the congestion, so a second slow start and a second pacer would only add delay. quinn paces no window
/// above 4 GiB. Flow control still limits the data in flight.
const WINDOW: u64 = 1 << 40;
