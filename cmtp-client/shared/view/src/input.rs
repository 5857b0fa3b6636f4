//! The input of a duplex call, as far as a message has it. See `cmtp-spec/spec/35-duplex.md`.

use std::fmt;

use bytes::Bytes;
use cmtp_codec::input::{Total, is_duplex};
use cmtp_codec::{Digest, Link};
use cmtp_spec::{LayerFlags, Step};
use serde_json::{Value, json};

use crate::conversation::{input_ends_with_close, is_websocket};
use crate::value::count;

/// The request body of a duplex call. It is displayed as its length and SHA-256.
#[derive(Clone, Debug)]
pub struct Input<'a> {
    links: &'a [Link],
    pieces: Vec<&'a Link>,
}

impl<'a> Input<'a> {
    /// Returns `None` unless the layers are those of a duplex call.
    pub fn of(links: &'a [Link]) -> Option<Self> {
        let pieces: Vec<_> = links.iter().filter(|link| link.step() == Step::INPUT).collect();
        (!pieces.is_empty() || links.first()?.layer().is_some_and(is_duplex))
            .then_some(Self { links, pieces })
    }

    /// Returns whether the input has ended. If not, the call was cut or the service responded early.
    pub fn has_last_piece(&self) -> bool {
        self.pieces.last().is_some_and(|last| last.flags().0 & LayerFlags::COMPLETE.0 != 0)
    }

    /// Returns whether the caller may have had more to send. A WebSocket's Close frame also ends the
    /// input, because the server closes the connection first (RFC 6455 section 7.1.1).
    pub fn may_be_incomplete(&self) -> bool {
        !self.has_last_piece() && !input_ends_with_close(self.links)
    }

    /// Returns whether the message has only the hash of any piece.
    pub fn is_withheld(&self) -> bool {
        self.start().count() < self.pieces.len()
    }

    /// Returns the bytes before the first withheld piece.
    pub fn start(&self) -> impl Iterator<Item = &'a Bytes> {
        self.pieces.iter().map_while(|link| link.layer()?.data())
    }

    /// Returns all input, unless a piece is withheld or the last one is missing.
    pub fn whole(&self) -> Option<Bytes> {
        let parts = || self.start().map(|part| &part[..]).collect::<Vec<_>>();
        (self.has_last_piece() && !self.is_withheld()).then(|| parts().concat().into())
    }

    /// Returns the length and SHA-256 of all input, if the caller's signatures prove them.
    pub fn total(&self) -> Option<Total> {
        let signed = Total::of(self.pieces.last()?.layer()?);
        signed.or_else(|| {
            (self.has_last_piece() && !self.is_withheld())
                .then(|| Total { length: self.stored(), digest: Digest::of_parts(self.start()) })
        })
    }

    /// [DUP-11] Returns the facts that limit what the message shows of the input, each as a clause.
    pub fn caveats(&self) -> Vec<&'static str> {
        let may_hide_close = self.is_withheld() && is_websocket(self.links);
        let caveats = [
            (self.is_withheld(), "part of the input is only hashed, so the file lacks those bytes"),
            (
                self.may_be_incomplete() && !may_hide_close,
                "the input has no last piece, so it may be incomplete",
            ),
            (
                self.pieces.last().is_some_and(|last| last.layer().is_none()),
                "the file withholds the caller's signature of the end of the input",
            ),
        ];
        caveats.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }

    /// Returns an object with `pieces`, `stored` (the bytes in the message), `is_withheld`,
    /// `has_last_piece`, `length` and `sha256`. The last two are null without [`Input::total`].
    pub fn json(&self) -> Value {
        let total = self.total();
        json!({
            "pieces": self.pieces.len(),
            "stored": self.stored(),
            "is_withheld": self.is_withheld(),
            "has_last_piece": self.has_last_piece(),
            "length": total.map(|it| it.length),
            "sha256": total.map(|it| it.digest.to_string()),
        })
    }

    fn stored(&self) -> u64 {
        let parts = self.pieces.iter().filter_map(|link| link.layer()?.data());
        parts.map(|part| part.len() as u64).sum()
    }
}

impl fmt::Display for Input<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pieces = count(self.pieces.len() as u64, "piece", "pieces");
        let stored = count(self.stored(), "byte", "bytes");
        match self.total() {
            Some(Total { length, digest }) => {
                write!(f, "{} in {pieces}, SHA-256 {digest}", count(length, "byte", "bytes"))?;
            }
            None if self.is_withheld() => write!(f, "{pieces} of unknown length")?,
            None => write!(f, "{stored} in {pieces}")?,
        }
        if self.is_withheld() { write!(f, "; {stored} stored") } else { Ok(()) }
    }
}
