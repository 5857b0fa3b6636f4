//! The control and request streams of one connection: `cmtp-spec/spec/09-quic.md`.

use std::convert::Infallible;
use std::future::poll_fn;
use std::iter;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use bytes::BytesMut;
use cmtp_base::{Silence, StreamTypeError, read_stream_type};
use cmtp_codec::log::Growth;
use cmtp_codec::{Frame, FrameReader};
use cmtp_server_store::log::LogError;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{CloseCode, SettingId, StreamType};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quinn::{Connection, RecvStream, SendStream, VarInt};
use tokio::sync::{oneshot, watch};
use tokio::time::{MissedTickBehavior, timeout};

use crate::pipeline::Pipeline;
use crate::pipeline::fault::code;
use crate::pipeline::stops::Stops;
use crate::quic::fair_queue::FairQueue;
use crate::quic::link::{InboundLink, is_link};
use crate::quic::request::{self, RequestStream};
use crate::quic::state::ConnectionState;
use crate::service::boxed;
use crate::transport::Transport;

/// Serves a connection whose handshake has ended, until it closes.
///
/// `control` has SETTINGS and KEYS, and `keys` reports the changes since. The stream stays open as long as the
/// connection: a client that sees it end must close.
pub async fn serve(
    pipeline: Arc<Pipeline>,
    connection: Connection,
    transport: Transport,
    queue: Arc<FairQueue>,
    mut control: SendStream,
    mut keys: watch::Receiver<Arc<NodeKeys>>,
) {
    let mut link = None;
    if is_link(&connection) {
        link = Box::pin(InboundLink::accept(&pipeline, &connection)).await;
        if link.is_none() {
            return;
        }
    }
    let peer = link.as_ref().map(|link| link.peer);
    let Pipeline { limits, budget, .. } = &*pipeline;
    let state = ConnectionState::new(connection.clone(), transport, peer, limits, budget, queue);
    let Some(state) = state else {
        close(&connection, CloseCode::INTERNAL);
        return;
    };
    pipeline.metrics.count_connections(transport, 1);
    let (sizes, log_size) = oneshot::channel();
    let stops = Arc::clone(&state.stops);
    let unidirectional = match link {
        Some(link) => {
            state.raise_limits(limits, budget);
            // This function holds the receiver, so the send cannot fail.
            // The checkpoint tells the peer that its link is accepted.
            let _never_closed = sizes.send(link.log_size);
            tokio::spawn(link.watch(pipeline.clone(), connection.clone()))
        }
        None => {
            tokio::spawn(accept_unidirectional(pipeline.clone(), connection.clone(), sizes, stops))
        }
    };
    // Boxed: most connections wait only for this future.
    let mut checkpoint = Box::pin(checkpoint(&pipeline, &state, log_size));
    let mut is_checkpoint_sent = false;
    let mut streams = StreamIds::default();
    let mut exchanges = FuturesUnordered::new();
    // An idle connection runs no timer.
    let mut is_busy = false;
    let mut silence = Silence::default();
    let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let first = tokio::select! {
            biased;
            () = pipeline.traffic.draining(), if !streams.are_ending() => {
                sweeps.reset_immediately();
                if !send_control(&mut control, Frame::Goaway(streams.end()), &mut exchanges).await {
                    break;
                }
                continue;
            }
            // The node owns the sender, so the channel cannot close.
            _never_closed = keys.changed() => {
                // [QUI-6] A later KEYS announces a newer list.
                let list = keys.borrow_and_update().key_list();
                if !send_control(&mut control, Frame::Keys(list), &mut exchanges).await {
                    break;
                }
                continue;
            }
            growth = &mut checkpoint, if !is_checkpoint_sent => {
                is_checkpoint_sent = true;
                let Some(growth) = growth else { continue };
                let growth = Frame::Checkpoint(Box::new(growth));
                if !send_control(&mut control, growth, &mut exchanges).await {
                    break;
                }
                continue;
            }
            // Before accepting more streams, because a busy client always has more.
            _ = sweeps.tick(), if is_busy => {
                is_busy = state.sweep(&pipeline.limits);
                if let Some(code) = state.close_code(&pipeline.limits) {
                    close(&connection, code);
                }
                // A draining node is waiting for these responses.
                let Some(id) = streams.first_rejected.filter(|_| is_busy) else { continue };
                sweeps.reset_after(SWEEP_INTERVAL_DRAINING);
                let Some(rounds) = silence.check(&connection) else { continue };
                // [QUI-32] A live client acknowledges each GOAWAY, even if it reads no response.
                if rounds > Silence::rounds_max(!exchanges.is_empty()) {
                    pipeline.traffic.has_dropped_peer.store(true, Ordering::Release);
                    close(&connection, CloseCode::NO_ERROR);
                }
                // [QUI-24] The same id each time.
                if !send_control(&mut control, Frame::Goaway(id), &mut exchanges).await {
                    break;
                }
                continue;
            }
            accepted = connection.accept_bi() => match accepted {
                Ok(streams) => streams,
                Err(_over) => break,
            },
            // After accepting all pending streams, so that the ready ones are journalled together.
            never = advance(&mut exchanges) => match never {},
        };
        is_busy = true;
        let mut left = if pipeline.metrics.connections.get() > 1 { SHARED_TURN } else { TURN };
        let more = iter::from_fn(|| connection.accept_bi().now_or_never()?.ok());
        for (send, recv) in iter::once(first).chain(more).take(left) {
            left -= 1;
            if streams.take(u64::from(VarInt::from(send.id()))) {
                state.stream_opened(&pipeline.limits);
                let stream =
                    RequestStream { send, recv, exchange: pipeline.traffic.exchanges.token() };
                let exchange = boxed(|| exchange(&pipeline, &state, &connection, stream));
                exchanges.push(AssertUnwindSafe(exchange).catch_unwind());
            } else {
                reject_stream(send, recv);
            }
        }
        if left == 0 {
            // Let responses leave and other connections run before accepting more.
            tokio::select! {
                biased;
                never = advance(&mut exchanges) => match never {},
                () = tokio::task::yield_now() => {}
            }
        }
    }
    drop(checkpoint);
    unidirectional.abort();
    pipeline.metrics.count_connections(transport, -1);
    drop(control);
    // [JRN-2] Started exchanges run to completion, even if the caller has left.
    while exchanges.next().await.is_some() {}
}

/// Sends a control frame, and returns `false` if the connection is closed.
///
/// The exchanges keep running, because the client can stall the control stream.
async fn send_control(
    control: &mut SendStream,
    frame: Frame,
    exchanges: &mut FuturesUnordered<impl Future>,
) -> bool {
    let mut encoded = BytesMut::new();
    frame.encode(&mut encoded);
    tokio::select! {
        biased;
        sent = control.write_all(&encoded) => sent.is_ok(),
        never = advance(exchanges) => match never {},
    }
}

/// Polls a connection's exchanges as far as they can go in one turn of its task. Never returns.
async fn advance(exchanges: &mut FuturesUnordered<impl Future>) -> Infallible {
    poll_fn(|context| {
        while let Poll::Ready(Some(_over)) = exchanges.poll_next_unpin(context) {}
        Poll::Pending
    })
    .await
}

/// Serves one request stream, and closes the connection if that stream exceeded a limit.
async fn exchange(
    pipeline: &Pipeline,
    state: &ConnectionState,
    connection: &Connection,
    stream: RequestStream,
) {
    request::serve(pipeline, state, stream).await;
    if let Some(code) = state.close_code(&pipeline.limits) {
        close(connection, code);
    }
}

/// The range of request stream ids that a connection processes.
#[derive(Default)]
struct StreamIds {
    /// The id after the last processed stream.
    next: u64,
    /// The first id that is not processed, once the node is draining.
    first_rejected: Option<u64>,
}

impl StreamIds {
    /// Whether the stream with this id is processed.
    fn take(&mut self, id: u64) -> bool {
        if self.first_rejected.is_some_and(|first| id >= first) {
            return false;
        }
        // Request streams are client-initiated and bidirectional, so their ids are four apart.
        self.next = id + REQUEST_ID_STEP;
        true
    }

    /// [QUI-22] Stops accepting streams, and returns the first id that will not be processed.
    fn end(&mut self) -> u64 {
        *self.first_rejected.insert(self.next)
    }

    const fn are_ending(&self) -> bool {
        self.first_rejected.is_some()
    }
}

/// [QUI-27] Returns the checkpoint to send, once the client has reported its log size and a token
/// is accepted.
///
/// Returns `None` if the client reports no size, or the node is a rehearsal.
async fn checkpoint(
    pipeline: &Pipeline,
    state: &ConnectionState,
    log_size: oneshot::Receiver<u64>,
) -> Option<Growth> {
    let known = log_size.await.ok()?;
    state.accepted().await;
    pipeline.live().check_gives_evidence().ok()?;
    let log = Arc::clone(&pipeline.log);
    let tree = log.beyond(0).await?;
    log.report_seen_size(known);
    let before = known.min(tree.size);
    let prove = move || match log.growth(&tree, before) {
        // [PRU-8] The client then knows why it gets no proof.
        Err(LogError::Pruned { .. }) => log.growth(&tree, 0),
        growth => growth,
    };
    let growth = tokio::task::spawn_blocking(prove).await.ok()?;
    growth.inspect_err(|error| tracing::warn!(%error, "cannot send the log's checkpoint")).ok()
}

/// [QUI-22] Requests on streams from GOAWAY's id on were not processed and may be sent again
/// freely.
fn reject_stream(mut send: SendStream, mut recv: RecvStream) {
    let code = VarInt::from(code(CloseCode::NOT_PROCESSED));
    // Either direction may be closed already.
    let _closed = send.reset(code);
    let _closed = recv.stop(code);
}

async fn accept_unidirectional(
    pipeline: Arc<Pipeline>,
    connection: Connection,
    log_size: oneshot::Sender<u64>,
    stops: Arc<Stops>,
) {
    // Taken by the one control stream.
    let mut log_size = Some(log_size);
    while let Ok(mut recv) = connection.accept_uni().await {
        match timeout(pipeline.limits.header_timeout, read_stream_type(&mut recv)).await {
            Ok(Ok(StreamType::CONTROL)) => {
                let Some(log_size) = log_size.take() else {
                    // [QUI-7] A second control stream ends the connection.
                    close(&connection, CloseCode::STREAM_CREATION);
                    return;
                };
                let connection = connection.clone();
                let stops = Arc::clone(&stops);
                tokio::spawn(async move {
                    if let Err(code) = read_control(recv, log_size, &stops).await {
                        close(&connection, code);
                    }
                });
            }
            // [QUI-5] A type that is malformed MUST end the connection.
            Ok(Err(StreamTypeError::Malformed(kind))) => {
                close(&connection, kind.close_code());
                return;
            }
            // [QUI-5] Stop reading a stream whose type is unknown or never arrives.
            _ => {
                let _closed = recv.stop(VarInt::from(code(CloseCode::STREAM_CREATION)));
            }
        }
    }
}

/// Reads a client's control stream. An error is the code to close the connection with.
async fn read_control(
    mut recv: RecvStream,
    log_size: oneshot::Sender<u64>,
    stops: &Stops,
) -> Result<(), CloseCode> {
    let mut reader = FrameReader::default();
    let mut has_settings = false;
    let mut log_size = Some(log_size);
    loop {
        let frame = reader.next_frame().map_err(|error| error.kind.close_code())?;
        match (frame, has_settings) {
            (Some(Frame::Settings(settings)), false) => {
                has_settings = true;
                let known = settings.into_iter().find(|(id, _)| *id == SettingId::LOG_SIZE);
                if let (Some((_, known)), Some(log_size)) = (known, log_size.take()) {
                    // The receiver is gone if the connection has closed.
                    let _over = log_size.send(known);
                }
            }
            // [QUI-7] SETTINGS must be the first frame, and must not repeat.
            (Some(Frame::Settings(_)), true) | (Some(_), false) => {
                return Err(CloseCode::SETTINGS);
            }
            (Some(Frame::Stop(stream)), true) => stops.stop(stream),
            // [QUI-6] A client sends no KEYS, no GOAWAY and no CHECKPOINT.
            (Some(_), true) => return Err(CloseCode::UNEXPECTED),
            (None, _) => match recv.read_chunk(CONTROL_READ_MAX, true).await {
                Ok(Some(chunk)) => reader.push_bytes(chunk.bytes),
                // [QUI-7] The control stream must not end.
                Ok(None) | Err(quinn::ReadError::Reset(_)) => {
                    return Err(CloseCode::CLOSED_CRITICAL_STREAM);
                }
                Err(_connection_lost) => return Ok(()),
            },
        }
    }
}

fn close(connection: &Connection, reason: CloseCode) {
    let phrase = reason.name().unwrap_or_default();
    connection.close(VarInt::from(code(reason)), phrase.as_bytes());
}

/// Maximum requests that a connection starts in one turn of its task: as many as share a signature.
const TURN: usize = 32;
/// The same maximum if there are other connections, which then wait for about 0.2 ms.
const SHARED_TURN: usize = 8;
const CONTROL_READ_MAX: usize = 4096;
/// Interval at which an active connection is checked for unread responses.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The same interval while the node drains.
const SWEEP_INTERVAL_DRAINING: Duration = Duration::from_millis(5);
/// RFC 9000 section 2.1: the two low bits of a stream id give its kind, and are 0 for requests.
const REQUEST_ID_STEP: u64 = 4;
