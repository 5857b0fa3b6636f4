//! The INPUT frames of a duplex call. See `cmtp-spec/spec/35-duplex.md`.

use std::sync::Arc;

use bytes::BytesMut;
use cmtp_base::runtime::{self, AbortOnDropHandle};
use cmtp_codec::Body;
use cmtp_spec::limits;
use quinn::SendStream;
use tokio::sync::mpsc;

use crate::message::input::InputReceiver;

/// The task that writes a call's pieces. Dropping it ends the request stream.
#[derive(Debug)]
pub(crate) struct PieceWriter {
    sent: mpsc::Receiver<Body>,
    _task: AbortOnDropHandle<()>,
}

impl PieceWriter {
    /// Takes over `stream`, on which the origin has been sent.
    pub(crate) fn start(mut stream: SendStream, input: Arc<InputReceiver>) -> Self {
        // A node that grants credit without returning the layers must not fill the memory.
        let (bodies, sent) = mpsc::channel(limits::CREDITS_MAX as usize);
        let writing = async move {
            while let Ok(place) = bodies.reserve().await
                && let Ok(signed) = input.next().await
            {
                place.send(signed.body());
                let mut head = BytesMut::new();
                signed.piece().encode_head(&mut head);
                let mut frame = [head.freeze(), signed.piece().data.clone()];
                if stream.write_all_chunks(&mut frame).await.is_err() || signed.is_last() {
                    break;
                }
            }
            // [DUP-8] An end before the last piece aborts the input. The response gives the outcome.
            let _stopped = stream.finish();
        };
        Self { sent, _task: AbortOnDropHandle::new(runtime::spawn(writing)) }
    }

    /// Returns the body of the oldest piece whose layer has not come back.
    pub(crate) fn take_sent(&mut self) -> Option<Body> {
        self.sent.try_recv().ok()
    }
}
