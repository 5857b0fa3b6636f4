//! Reads the INPUT frames of a duplex call: `cmtp-spec/spec/35-duplex.md`.

use std::convert::Infallible;
use std::future::pending;

use cmtp_client_core::in_process::InputSender;
use cmtp_codec::input::{InputChain, InputLength};
use cmtp_codec::{Digest, Frame, FrameReader, Layer};
use cmtp_spec::{FrameType, limits};
use quinn::RecvStream;

/// The rest of a request stream, after the origin of a duplex call.
pub(super) struct InputReader<'a> {
    pub(super) recv: &'a mut RecvStream,
    pub(super) frames: FrameReader,
}

impl InputReader<'_> {
    /// Verifies pieces and passes them to `sender`, also while the response waits. Never returns.
    ///
    /// [DUP-5] A node reads every piece that it has allowed.
    pub(super) async fn run(mut self, origin: &Layer, mut sender: InputSender) -> Infallible {
        // An invalid length gets no credit.
        let length = InputLength::of(origin).unwrap_or(InputLength(None));
        let chain = InputChain::new(origin.actor, origin.core(0, Digest::ZERO).hash(), length);
        match self.read(chain, &mut sender).await {
            Err(Some(cause)) => sender.abort(cause),
            Ok(()) | Err(None) => drop(sender),
        }
        pending().await
    }

    /// The error is the violated rule, or `None` if the stream has ended early.
    async fn read(
        &mut self,
        mut chain: InputChain,
        sender: &mut InputSender,
    ) -> Result<(), Option<String>> {
        let mut credit = None;
        loop {
            let frame = self.frames.next_frame().map_err(|error| error.kind.to_string())?;
            let size = match &frame {
                Some(Frame::Input(piece)) => Some(piece.data.len()),
                Some(_) => return Err(Some("only input may follow the origin".to_owned())),
                // The header is enough to reject a frame for which there is no memory.
                None if self.frames.next_type() == Some(FrameType::INPUT) => {
                    self.frames.next_length().map(|length| length.saturating_sub(OVERHEAD_MAX))
                }
                None => None,
            };
            if let Some(size) = size {
                credit = credit.or_else(|| sender.try_credit());
                if credit.is_none_or(|credit| size as u64 > credit) {
                    return Err(Some("a piece of input exceeds its credit".to_owned()));
                }
            }
            let Some(Frame::Input(piece)) = frame else {
                let chunk = self.recv.read_chunk(READ_MAX, true).await.ok().flatten();
                self.frames.push_bytes(chunk.ok_or(None)?.bytes);
                continue;
            };
            credit = None;
            let piece = chain.verify(*piece).map_err(|error| error.to_string())?;
            let is_last = piece.is_last();
            sender.send(piece);
            if is_last {
                return Ok(());
            }
            // Otherwise an idle call would keep the buffer of its largest piece.
            self.frames.shrink();
        }
    }
}

/// The bytes of an INPUT frame that are not input: its header, signature, salt and total.
const OVERHEAD_MAX: usize = 5 + (limits::INPUT_FRAME_MAX - limits::PIECE_MAX) as usize;
const READ_MAX: usize = 64 << 10;
