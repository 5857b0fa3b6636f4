//! The QUIC settings that nodes and clients share.

use quinn::TransportConfig;

/// Returns the settings from which every connection starts.
pub fn quic_transport() -> TransportConfig {
    let mut transport = TransportConfig::default();
    // A packet is lost only once it is an eighth of a round trip late (RFC 9002 section 6.1.2). By default, it is also
    // lost if three others overtake it, and each such false alarm shrinks the congestion window.
    transport.packet_threshold(u32::MAX);
    transport
}
