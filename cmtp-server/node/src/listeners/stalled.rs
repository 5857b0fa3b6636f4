//! The stop of a connection that is too full for a GOAWAY, whose client therefore cannot be probed with one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cmtp_base::Silence;
use cmtp_server_core::pipeline::Pipeline;
use cmtp_server_core::pipeline::fault::code;
use cmtp_spec::CloseCode;
use quinn::{Connection, VarInt};
use tokio::time::sleep;

/// [QUI-32] Once the node drains, closes the connection if its client leaves QUIC's retransmissions unanswered.
///
/// A live client that only withholds credit gets none, and so keeps its connection.
pub(super) async fn close_if_silent(pipeline: Arc<Pipeline>, connection: Connection) {
    pipeline.traffic.draining().await;
    let mut silence = Silence::default();
    let mut sent = 0;
    // The silent rounds since the node has sent something.
    let mut unanswered = 0;
    while connection.close_reason().is_none() {
        if let Some(rounds) = silence.check(&connection) {
            let now_sent = connection.stats().udp_tx.datagrams;
            // Until the first silent round ends, the node may send an acknowledgment, which gets no reply.
            if rounds == 1 {
                sent = now_sent;
            }
            unanswered = if now_sent == sent { 0 } else { unanswered + 1 };
            if rounds > Silence::rounds_max(true) && unanswered > Silence::rounds_max(false) {
                pipeline.traffic.has_dropped_peer.store(true, Ordering::Release);
                connection.close(VarInt::from(code(CloseCode::NO_ERROR)), b"the node is stopping");
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
