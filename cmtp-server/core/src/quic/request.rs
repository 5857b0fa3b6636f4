//! The life cycle of one request stream: `cmtp-spec/spec/09-quic.md`.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use cmtp_client_core::in_process::input_channel;
use cmtp_codec::http::Secrets;
use cmtp_codec::input::is_duplex;
use cmtp_codec::{FrameReader, Link};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::CloseCode;
use quinn::{RecvStream, SendStream, VarInt};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::pipeline::budget::RequestBudget;
use crate::pipeline::fault::{Fault, code};
use crate::pipeline::outlet::{Outlet, Recipient};
use crate::pipeline::screen::SMALL_BODY_MAX;
use crate::pipeline::{HeadVerdict, Pipeline, ReceivedRequest};
use crate::quic::incoming::Incoming;
use crate::quic::input::InputReader;
use crate::quic::state::ConnectionState;

/// An accepted request stream.
pub(crate) struct RequestStream {
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
    /// Keeps a draining node waiting until the exchange is over.
    pub(crate) exchange: TaskTrackerToken,
}

/// The parts of a request that outlive its reader.
struct RequestParts {
    verdict: HeadVerdict,
    origin: Box<Link>,
    /// A rejection that arose while the body was read.
    late_refusal: Option<Refusal>,
    secrets: Secrets,
    has_waited: bool,
    is_first_attempt: bool,
    /// The reader for the input of a duplex call.
    frames: Option<FrameReader>,
}

/// Serves one request stream. Any error becomes a response or a reset code on the stream.
pub(crate) async fn serve(
    pipeline: &Pipeline,
    state: &ConnectionState,
    RequestStream { mut send, mut recv, exchange }: RequestStream,
) {
    let mut share = pipeline.budget.share(&state.credentials.account);
    let opened = Instant::now();
    let result = respond(pipeline, state, &mut share, &mut send, &mut recv).await;
    if share.is_waiting {
        state.end_wait();
    }
    if let Err(fault) = result {
        tracing::debug!(%fault, "request stream closed without a response");
        // [LIM-8] A caller that waited before it gave up causes no more work than any other.
        match fault {
            Fault::Gone if opened.elapsed() >= ORDINARY_WAIT => state.stream_ended(),
            Fault::Stopping | Fault::Interrupted => state.stream_ended(),
            _ => state.stream_failed(),
        }
        // [QUI-8] An error closes the request stream in both directions, with the error's code.
        let code = VarInt::from(fault.code());
        // Either direction may be closed already.
        let _closed = send.reset(code);
        let _closed = recv.stop(code);
        return;
    }
    // The caller may have closed the stream in the meantime.
    let _closed = send.finish();
    // [QUI-17] After an early rejection, the rest of the request is not needed.
    let _closed = recv.stop(VarInt::from(code(CloseCode::REFUSED)));
    state.sent(send, exchange, &pipeline.limits);
}

/// Reads and evaluates the head, reads the rest unless it is rejected, and responds.
async fn respond<'n>(
    pipeline: &'n Pipeline,
    state: &'n ConnectionState,
    share: &mut RequestBudget<'n>,
    send: &mut SendStream,
    recv: &mut RecvStream,
) -> Result<(), Fault> {
    // A request uses the configuration that was in force when it arrived.
    let mut live = pipeline.live();
    let arrived = Instant::now();
    let limits = &pipeline.limits;
    let credentials = &state.credentials;
    let on_wait = || state.begin_wait(limits);
    let outlet = Outlet {
        caller: Recipient::Quic(send, &state.stops, &state.windows),
        answer_timeout: limits.answer_timeout,
        on_wait: &on_wait,
    };
    if credentials.peer.is_some() {
        if pipeline.traffic.is_draining() {
            return Err(Fault::Stopping);
        }
        // Boxed, so that this path does not enlarge every request's future.
        return Box::pin(async {
            let mut request = Incoming::new(recv, limits, live.body_max, state, share);
            request.read_head().await?;
            if request.has_body_above(SMALL_BODY_MAX).await?
                && let Some(route) =
                    pipeline.outside_route(&live, credentials, request.head()?.origin)
            {
                request.share.count_body_for(&route);
            }
            let (layers, is_first) = request.read_forwarded().await?;
            let live = if arrived.elapsed() > limits.body_timeout { pipeline.live() } else { live };
            pipeline.respond_to_peer(&live, credentials, share, &layers, is_first, outlet).await
        })
        .await;
    }
    // The block drops the reader's state before the response is built.
    let RequestParts {
        verdict,
        origin,
        late_refusal,
        secrets,
        has_waited,
        is_first_attempt,
        frames,
    } = {
        let mut request = Incoming::new(recv, limits, live.body_max, state, share);
        request.read_head().await?;
        let mut verdict = pipeline.evaluate(&live, credentials, request.head()?);
        if verdict.has_token() {
            state.raise_limits(limits, &pipeline.budget);
        }
        // Only a request with a token waits for the services. They need the node's own session,
        // which starts without one.
        let is_early = verdict.has_token() && !pipeline.traffic.serves();
        if is_early {
            Box::pin(pipeline.traffic.await_services()).await;
        }
        // [QUI-31] A write that begins now might not finish in time.
        if verdict.is_write() && pipeline.traffic.is_draining() {
            return Err(Fault::Stopping);
        }
        let is_open = !verdict.is_rejected() && verdict.body_max().is_none();
        if is_open && request.has_body_above(SMALL_BODY_MAX).await? {
            pipeline.evaluate_large(&live, credentials, request.head()?.origin, &mut verdict);
            if let Some(route) = pipeline.outside_route(&live, credentials, request.head()?.origin)
            {
                request.share.count_body_for(&route);
            }
        }
        if let Some(body_max) = verdict.body_max() {
            request.limit_body(body_max);
        }
        let (origin, late_refusal) = request.read_rest(verdict.is_rejected()).await?;
        let frames = origin.layer().is_some_and(is_duplex).then(|| request.take_frames());
        RequestParts {
            verdict,
            origin,
            late_refusal,
            secrets: request.take_secrets(),
            has_waited: request.has_waited() || is_early,
            is_first_attempt: request.is_first_attempt(),
            frames,
        }
    };
    // [NKY-6] The keys from before a slow upload may have expired.
    if has_waited && arrived.elapsed() > limits.body_timeout {
        live = pipeline.live();
    }
    let origin = origin.layer().ok_or(Fault::Internal)?;
    let received = ReceivedRequest {
        verdict,
        origin,
        secrets: &secrets,
        late_refusal,
        has_waited,
        is_first_attempt,
        own_chain: None,
        input: None,
    };
    let Some(frames) = frames else {
        return pipeline.respond(&live, credentials, share, received, outlet).await;
    };
    // Boxed, so that this path does not enlarge every request's future.
    Box::pin(async {
        let (sender, input) = input_channel();
        let received = ReceivedRequest { input: Some(&input), ..received };
        let extra_stream = OnceLock::new();
        let on_wait = || {
            extra_stream.get_or_init(|| state.add_stream());
            on_wait();
        };
        let outlet = Outlet { on_wait: &on_wait, ..outlet };
        tokio::select! {
            biased;
            never = InputReader { recv, frames }.run(origin, sender) => match never {},
            result = pipeline.respond(&live, credentials, share, received, outlet) => result,
        }
    })
    .await
}

/// The age of a stream from which its cancellation is taken for a client's timeout.
const ORDINARY_WAIT: Duration = Duration::from_millis(100);
