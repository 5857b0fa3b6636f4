//! Compares the body of a request with the one that the user expects.

use cmtp_codec::input::Total;
use cmtp_codec::{Body, Digest, Link, Message};
use cmtp_spec::LayerFlags;

use crate::expected::Mismatch;
use crate::http::HttpRequest;
use crate::input::Input;

/// The length and the SHA-256 of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpectedBody(pub Total);

impl ExpectedBody {
    /// Expects these bytes.
    pub fn of(body: &[u8]) -> Self {
        Self(Total { length: body.len() as u64, digest: Digest::of(body) })
    }

    /// Compares this with the request's body, which is the input in a duplex call.
    ///
    /// # Errors
    /// [`Mismatch`] if the body is another, or the message does not prove it.
    pub fn check(self, message: &Message) -> Result<(), Mismatch> {
        check(Some(self), message)
    }
}

/// `expected` is `None` for a request without a body.
pub(super) fn check(expected: Option<ExpectedBody>, message: &Message) -> Result<(), Mismatch> {
    let origin = message.links.first().and_then(Link::layer);
    let origin = origin.ok_or(Mismatch::Withheld("the request"))?;
    if origin.has(LayerFlags::BODY_UNREAD) {
        return Err(Mismatch::other("the node did not read the request's body"));
    }
    let sent = match (&origin.body, Input::of(&message.links)) {
        (Body::Absent, None) => None,
        (Body::Present { data, .. }, None) => Some(ExpectedBody::of(data)),
        (Body::Withheld(_), None) => {
            return Err(Mismatch::Withheld("the request's body"));
        }
        (Body::Absent, Some(input)) => Some(ExpectedBody(total(&input)?)),
        (_, Some(_)) => return Err(Mismatch::other("the request had both a body and input")),
    };
    // HTTP does not distinguish an empty body from none.
    let is_api = || HttpRequest::with_path(&message.links).is_some();
    match sent {
        _ if sent == expected => Ok(()),
        None if expected == Some(ExpectedBody::of(&[])) && is_api() => Ok(()),
        None => Err(Mismatch::other("the request had no body")),
        Some(ExpectedBody(sent)) if expected.is_some_and(|it| it.0.length == sent.length) => {
            Err(Mismatch::other(format!(
                "the request had a different body of the same length, with the SHA-256 {}",
                sent.digest
            )))
        }
        Some(ExpectedBody(Total { length, .. })) => {
            Err(Mismatch::other(format!("the request had a different body ({length} bytes)")))
        }
    }
}

/// [DUP-11] The recorded input may be only the start of a body.
fn total(input: &Input<'_>) -> Result<Total, Mismatch> {
    input.total().ok_or_else(|| match input.has_last_piece() {
        true => Mismatch::Withheld("part of the input, and also its length and SHA-256"),
        false => Mismatch::other("the input has no last piece, so the file proves no whole body"),
    })
}
