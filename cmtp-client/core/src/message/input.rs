//! The path of a duplex call's input between its sender and its receiver. See
//! `cmtp-spec/spec/35-duplex.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cmtp_codec::input::SignedPiece;
use cmtp_spec::limits;
use tokio::sync::{Mutex, mpsc};

/// The side that takes credits and sends pieces. Dropping it before the last piece aborts the input.
#[derive(Debug)]
pub struct InputSender {
    credits: mpsc::Receiver<u64>,
    pieces: mpsc::UnboundedSender<Result<SignedPiece, String>>,
}

/// The side that grants credits and gets pieces. The credits bound the pieces that wait here.
#[derive(Debug)]
pub struct InputReceiver {
    credits: mpsc::Sender<u64>,
    pieces: Mutex<mpsc::UnboundedReceiver<Result<SignedPiece, String>>>,
    has_started: AtomicBool,
}

/// Returns both ends for one call.
pub fn input_channel() -> (InputSender, Arc<InputReceiver>) {
    let (grant, credits) = mpsc::channel(limits::CREDITS_MAX as usize);
    let (pieces, received) = mpsc::unbounded_channel();
    let receiver =
        InputReceiver { credits: grant, pieces: received.into(), has_started: false.into() };
    (InputSender { credits, pieces }, Arc::new(receiver))
}

impl InputSender {
    /// Waits for the size that the next piece may have. Returns `None` once the call is over.
    pub async fn credit(&mut self) -> Option<u64> {
        self.credits.recv().await
    }

    /// Returns the next credit, if it has been granted.
    pub fn try_credit(&mut self) -> Option<u64> {
        self.credits.try_recv().ok()
    }

    /// Sends a piece for which there was a credit.
    pub fn send(&self, piece: SignedPiece) {
        let _call_is_over = self.pieces.send(Ok(piece));
    }

    /// Ends the input early, for a reason that a node in this process states in the proof.
    pub fn abort(self, cause: String) {
        let _call_is_over = self.pieces.send(Err(cause));
    }

    /// Waits until the call is over.
    pub async fn closed(&self) {
        self.pieces.closed().await;
    }
}

impl InputReceiver {
    /// Allows one more piece of up to `size` bytes.
    pub fn grant(&self, size: u64) {
        self.has_started.store(true, Ordering::Relaxed);
        // [DUP-5] A node that exceeds `credits-max` loses the excess.
        let _ended_or_excess = self.credits.try_send(size);
    }

    /// Returns whether a credit was granted, so that the API may have input.
    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Relaxed)
    }

    /// Waits for the next piece. Cancel safe.
    ///
    /// # Errors
    /// The reason that no further piece comes.
    pub async fn next(&self) -> Result<SignedPiece, String> {
        let piece = self.pieces.lock().await.recv().await;
        piece.unwrap_or_else(|| Err("the request broke off before its end".to_owned()))
    }
}
