//! The server side of the member port.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_server_store::cluster::message::encode_response;
use cmtp_server_store::cluster::{MemberId, NOT_A_MEMBER};
use futures::future::BoxFuture;
use quinn::{Connection, RecvStream, SendStream, VarInt};
use tokio::io::AsyncReadExt;
use tokio::time::{interval, timeout};

use crate::quic::member::strangers::{Slot, Strangers};
use crate::quic::member::tls::{STRANGER_WINDOW, peer_key};
use crate::quic::member::{
    MESSAGE_MAX, MemberPort, StreamKind, exporter, read_message, write_message,
};
use crate::quic::relay::RelayHub;

/// The member behind a port.
pub(crate) trait MemberHandler: Send + Sync {
    /// Returns the id of the current member that has `key`.
    fn member(&self, key: &str) -> Option<MemberId>;

    fn respond(self: Arc<Self>, request: MemberRequest) -> BoxFuture<'static, Bytes>;

    /// Returns the error for a consensus request from a key that is not a member's.
    fn reject_stranger(&self, request: Bytes) -> &'static str;

    fn relay_hub(&self) -> &RelayHub;
}

/// A request on the member port.
pub(crate) enum MemberRequest {
    Consensus {
        from: MemberId,
        message: Bytes,
    },
    Control(Bytes),
    /// A request from a `key` that is not a member's, on a connection with this `exporter`.
    Join {
        key: String,
        exporter: [u8; 32],
        message: Bytes,
    },
}

impl MemberPort {
    /// Serves connections until the port is closed.
    pub(crate) async fn serve(self, handler: Arc<dyn MemberHandler>) {
        let strangers = Strangers::default();
        while let Some(incoming) = self.endpoint.accept().await {
            // A forged address must not take a slot.
            if !incoming.remote_address_validated() {
                let _invalid = incoming.retry();
                continue;
            }
            let Some(slot) = strangers.admit(incoming.remote_address().ip()) else {
                incoming.refuse();
                continue;
            };
            let handler = Arc::clone(&handler);
            tokio::spawn(async move {
                if let Ok(Ok(connection)) = timeout(STRANGER_TIMEOUT, incoming).await {
                    serve_connection(connection, handler, slot).await;
                }
            });
        }
    }
}

async fn serve_connection(connection: Connection, handler: Arc<dyn MemberHandler>, slot: Slot) {
    let Some(key) = peer_key(&connection) else { return };
    let Some(id) = handler.member(&key) else {
        let served = timeout(STRANGER_TIMEOUT, serve_stranger(&connection, key, handler)).await;
        tracing::debug!(?served, from = %connection.remote_address(), "connection from an unknown member key");
        return;
    };
    slot.trust();
    connection.set_max_concurrent_bi_streams(MEMBER_STREAMS.into());
    connection.set_receive_window(VarInt::MAX);
    let mut checks = interval(MEMBERSHIP_CHECK);
    loop {
        let streams = tokio::select! {
            accepted = connection.accept_bi() => match accepted {
                Ok(streams) => Some(streams),
                Err(_closed) => return,
            },
            _ = checks.tick() => None,
        };
        // [CLU-20] A removed member's key ends with the removal.
        if handler.member(&key).is_none() {
            return connection.close(0_u32.into(), NOT_A_MEMBER.as_bytes());
        }
        let Some((send, recv)) = streams else { continue };
        let serving = serve_member(id, send, recv, Arc::clone(&handler));
        tokio::spawn(async {
            serving.await.inspect_err(|error| tracing::trace!(%error, "member stream failed"))
        });
    }
}

async fn serve_member(
    id: MemberId,
    mut send: SendStream,
    mut recv: RecvStream,
    handler: Arc<dyn MemberHandler>,
) -> io::Result<()> {
    let request = match recv.read_u8().await? {
        kind if kind == StreamKind::Consensus as u8 => MemberRequest::Consensus {
            from: id,
            message: read_message(&mut recv, MESSAGE_MAX).await?,
        },
        kind if kind == StreamKind::Control as u8 => {
            MemberRequest::Control(read_message(&mut recv, MESSAGE_MAX).await?)
        }
        kind if kind == StreamKind::Relay as u8 => {
            return handler.relay_hub().serve(id, send, recv).await;
        }
        _ => return Err(io::ErrorKind::Unsupported.into()),
    };
    write_message(&mut send, &[], handler.respond(request).await).await
}

/// [CLU-3] Serves one request from an unknown key, which can only ask to join.
async fn serve_stranger(
    connection: &Connection,
    key: String,
    handler: Arc<dyn MemberHandler>,
) -> io::Result<()> {
    let (mut send, mut recv) = connection.accept_bi().await?;
    let response = if recv.read_u8().await? == StreamKind::Join as u8 {
        let message = read_message(&mut recv, STRANGER_WINDOW).await?;
        handler.respond(MemberRequest::Join { key, exporter: exporter(connection)?, message }).await
    } else {
        let request = read_message(&mut recv, STRANGER_WINDOW).await.unwrap_or_default();
        encode_response::<()>(Err(handler.reject_stranger(request)))
    };
    write_message(&mut send, &[], response).await?;
    // Closing the connection earlier could lose the response.
    send.stopped().await?;
    Ok(())
}

/// Time for the handshake, and again for a request to join, which waits for two commits.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough for the pings and appends that pile up behind a slow disk.
const MEMBER_STREAMS: u32 = 256;
const MEMBERSHIP_CHECK: Duration = Duration::from_secs(1);
