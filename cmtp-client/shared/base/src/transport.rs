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

/// Makes a socket's buffers large enough to absorb a burst.
#[cfg(unix)]
pub fn enlarge_buffers(socket: &std::net::UdpSocket) {
    use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_send_buffer_size};

    let wanted = cmtp_spec::limits::SOCKET_BUFFER as usize;
    // The system may grant less (Linux: net.core.rmem_max), which only costs speed.
    let _or_less = set_socket_recv_buffer_size(socket, wanted);
    let _or_less = set_socket_send_buffer_size(socket, wanted);
}
