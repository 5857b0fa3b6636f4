//! Compares the body of a response with the one that the user received.

use cmtp_codec::input::Total;
use cmtp_codec::{Digest, Message};

use crate::body_text::{BodyFormat, BodyText, TextGap};
use crate::call::{Call, CallBody};
use crate::cut::Cut;
use crate::expected::{ExpectedBody, Mismatch};

/// The length and SHA-256 of a response's body. It is displayed as a clause that is safe for a terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResponseDigest {
    /// Those of the bytes that were signed.
    pub signed: Total,
    /// Those of the bytes that a client gets after it has removed the content coding.
    pub decoded: Option<Total>,
}

impl ResponseDigest {
    /// Returns `None` if a part of the body is withheld. A response without a body counts as empty.
    pub fn of(message: &Message) -> Option<Self> {
        let (signed, text) = read(message)?;
        let decoded = text.filter(|it| it.coding().is_some() && it.gap().is_none());
        let decoded = decoded.map(|it| ExpectedBody::of(it.decoded()).0);
        Some(Self { signed: total(&signed, usize::MAX), decoded })
    }
}

impl std::fmt::Display for ResponseDigest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = |Total { length, digest }: Total| {
            format!("{}, SHA-256 {digest}", crate::value::count(length, "byte", "bytes"))
        };
        f.write_str(&text(self.signed))?;
        match self.decoded {
            Some(decoded) => write!(f, "; decompressed, {}", text(decoded)),
            None => Ok(()),
        }
    }
}

/// The result of [`ExpectedBody::check_response`] if it finds no difference.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResponseMatch {
    /// The bodies are equal.
    Equal,
    /// The expected body is the start of a stream that was cut. A client that leaves has read only that.
    StartOfCut,
    /// They were not compared, for this reason. It is safe for a terminal.
    NotCompared(String),
}

impl ExpectedBody {
    /// Compares this with the response's body, both as it was signed and decompressed.
    ///
    /// # Errors
    /// [`Mismatch`] if the body is another.
    pub fn check_response(self, message: &Message) -> Result<ResponseMatch, Mismatch> {
        let Some((signed, text)) = read(message) else {
            return Ok(ResponseMatch::NotCompared(
                "the file withholds the response's body".to_owned(),
            ));
        };
        let gap = text.as_ref().and_then(BodyText::gap);
        let decoded = text.as_ref().map(BodyText::decoded);
        // Another decoder may get further, unless the stream was cut there.
        let is_cut = Cut::of(&message.links).is_some();
        let whole =
            decoded.filter(|_| gap.is_none_or(|it| is_cut && matches!(it, TextGap::Damaged(_))));
        if total(&signed, usize::MAX) == self.0 || whole.is_some_and(|it| Self::of(it) == self) {
            return Ok(ResponseMatch::Equal);
        }
        let length = usize::try_from(self.0.length).unwrap_or(usize::MAX);
        let begins = |body: &[&[u8]]| length > 0 && total(body, length) == self.0;
        let found = || ResponseDigest::of(message).map(|it| it.to_string()).unwrap_or_default();
        match (begins(&signed) || decoded.is_some_and(|it| begins(&[it])), gap) {
            (true, _) if is_cut => Ok(ResponseMatch::StartOfCut),
            (true, None) => Err(Mismatch::other(format!(
                "your file has only the start of the response, which has {}",
                found()
            ))),
            (_, Some(gap)) => Ok(ResponseMatch::NotCompared(format!(
                "your file is not the compressed body, and that was not decompressed, because {gap}"
            ))),
            (false, None) if Call::of(&message.links).node_error().is_some() => Ok(ResponseMatch::NotCompared(
                "the response was the node's own error, of which it signs the status and the cause, but no body".to_owned(),
            )),
            (false, None) => Err(Mismatch::other(format!(
                "the response had a different body: {}; pass the bytes as you received them, without \
                 formatting them again",
                found()
            ))),
        }
    }
}

/// Returns the parts of the body, and its text if it has a content coding. Returns `None` if a part is withheld.
fn read(message: &Message) -> Option<(Vec<&[u8]>, Option<BodyText>)> {
    let body = Some(CallBody::of_response(&message.links)).filter(|it| !it.is_withheld())?;
    let parts = Vec::from_iter(body.parts().into_iter().flatten().map(|part| &part[..]));
    let text = body.content_encoding().filter(|_| !body.is_empty()).map(|encoding| {
        // One more byte tells `BodyText` that the body is too large.
        let bytes = start(&parts, BodyText::MAX + 1).concat();
        BodyText::new(&bytes, BodyFormat { content_type: None, content_encoding: Some(&encoding) })
    });
    Some((parts, text))
}

/// Returns the length and SHA-256 of up to `max` bytes of a body.
fn total(parts: &[&[u8]], max: usize) -> Total {
    let parts = start(parts, max);
    let length = parts.iter().map(|part| part.len() as u64).sum();
    Total { length, digest: Digest::of_parts(parts) }
}

/// Returns up to `max` bytes of a body.
fn start<'a>(parts: &[&'a [u8]], mut max: usize) -> Vec<&'a [u8]> {
    Vec::from_iter(parts.iter().map(|&part| {
        let kept = &part[..part.len().min(max)];
        max -= kept.len();
        kept
    }))
}
