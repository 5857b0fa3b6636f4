//! One request stream, from its first byte to its end. `cmtp-spec/spec/09-quic.md`.

use cmtp_spec::{CloseCode, limits};
use quinn::{RecvStream, SendStream, VarInt};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::doors::quic::incoming::Incoming;
use crate::doors::quic::state::Conduct;
use crate::pipeline::budget::Share;
use crate::pipeline::fault::{Fault, code};
use crate::pipeline::outlet::Outlet;
use crate::pipeline::{Arrived, Judged, Pipeline};

/// An accepted request stream.
pub(crate) struct RequestStream {
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
    /// Keeps a draining node waiting until the exchange is over.
    pub(crate) exchange: TaskTrackerToken,
}

/// Serves one request stream. Any error becomes a response or a reset code on the stream.
pub(crate) async fn serve(
    pipeline: &Pipeline,
    conduct: &Conduct,
    RequestStream { mut send, mut recv, exchange }: RequestStream,
) {
    let mut share = pipeline.room.share(&conduct.credentials.account);
    let answered = respond(pipeline, conduct, &mut share, &mut send, &mut recv).await;
    if share.waits {
        conduct.end_wait();
    }
    if let Err(fault) = answered {
        tracing::debug!(%fault, "request stream ended without an answer");
        conduct.stream_failed();
        // [QUI-8] An error on a request stream ends that stream, in both directions, with the code that names it.
        let code = VarInt::from(fault.code());
        // What is closed already needs no closing.
        let _closed = send.reset(code);
        let _closed = recv.stop(code);
        return;
    }
    // The stream was open a moment ago; if the caller closed it since, there is nobody to tell.
    let _closed = send.finish();
    // After an early refusal the rest of the request is not wanted: [QUI-17].
    let _closed = recv.stop(VarInt::from(code(CloseCode::REFUSED)));
    conduct.sent(send, exchange, &pipeline.limits);
}

/// Reads a request, has it judged when its head is there, and answered when all of it is, or is not wanted.
async fn respond<'n>(
    pipeline: &'n Pipeline,
    conduct: &'n Conduct,
    share: &mut Share<'n>,
    send: &mut SendStream,
    recv: &mut RecvStream,
) -> Result<(), Fault> {
    // A request keeps the configuration that was in force when it came.
    let live = pipeline.live();
    let (limits, credentials) = (&pipeline.limits, &conduct.credentials);
    // A block of its own: what it takes to read is not kept while the request is answered.
    let (judged, (origin, late), has_waited) = {
        let mut request = Incoming::new(recv, limits, live.body_max, conduct, share);
        request.read_head().await?;
        let judged = pipeline.judge(&live, credentials, request.head()?);
        if judged.has_token() {
            conduct.widen(limits);
        }
        if matches!(judged, Judged::Handshake { .. }) {
            request.limit_body(limits::SESSION_MESSAGE_MAX);
        }
        let rest = request.read_rest(judged.is_refused()).await?;
        (judged, rest, request.has_waited())
    };
    let only_waits = || conduct.begin_wait(limits);
    let outlet =
        Outlet { stream: send, answer_timeout: limits.answer_timeout, only_waits: &only_waits };
    let origin = origin.layer().ok_or(Fault::Internal)?;
    let arrived = Arrived { judged, origin, late, has_waited };
    pipeline.respond(&live, credentials, share, arrived, outlet).await
}
