//! Zero-knowledge claims about sums of amounts (`cmtp-spec/spec/38-claims.md`).
//!
//! A holder turns each response into an [`Excerpt`], and calls [`Claim::prove`]. A verifier calls
//! [`Claim::check`], and verifies each of [`Claim::responses`] like any stored message.

mod check;
mod excerpt;
mod prove;
mod range;

use bytes::{BufMut, Bytes};
use cmtp_spec::{binding, limits};

pub use crate::claim::check::{Checked, ClaimError};
pub use crate::claim::excerpt::{Excerpt, ExcerptError};
pub use crate::claim::prove::ProveError;
use crate::cursor::Cursor;
use crate::error::DecodeError;
use crate::key::Signature;
use crate::values::Decimal;
use crate::varint;

/// The content of a `.claim` file. Nothing in it is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The text that says whom the claim is for.
    pub reader: String,
    /// The bounds of the sum.
    pub bounds: Bounds,
    /// The stored messages.
    pub responses: Vec<Bytes>,
    /// One for each bound.
    range_proofs: Vec<[u8; range::PROOF_BYTES]>,
    signatures: Vec<Signature>,
}

/// The inclusive bounds of a sum. A claim has at least one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// The sum is at least this.
    pub lower: Option<Decimal>,
    /// The sum is at most this.
    pub upper: Option<Decimal>,
}

/// One of the two [`Bounds`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Lower,
    Upper,
}

impl Claim {
    /// Returns whether `file` begins like a claim.
    pub fn is_in(file: &[u8]) -> bool {
        // A transfer as text changes the rest of the magic bytes.
        file.starts_with(&binding::CLAIM_MAGIC[..6])
    }

    /// [CLM-4] Decodes a file.
    ///
    /// # Errors
    /// [`ClaimError::Malformed`] or [`ClaimError::NewerVersion`].
    pub fn from_bytes(file: &Bytes) -> Result<Self, ClaimError> {
        let mut cursor = Cursor::new(file, 0);
        if cursor.array().ok() != Some(binding::CLAIM_MAGIC) {
            return Err(ClaimError::Malformed("it lacks the magic bytes of a claim"));
        }
        if cursor.varint()? != VERSION {
            return Err(ClaimError::NewerVersion);
        }
        if file.len() as u64 > limits::CLAIM_MAX {
            return Err(ClaimError::Malformed("it is too large"));
        }
        let reader = text(&mut cursor)?.to_owned();
        let bounds = Bounds { lower: bound(&mut cursor)?, upper: bound(&mut cursor)? };
        let responses = (0..cursor.bounded(limits::CLAIM_RESPONSES_MAX)?)
            .map(|_| cursor.sized(limits::CLAIM_MAX).map(|span| cursor.slice(span)))
            .collect::<Result<_, _>>()?;
        let range_proofs = bounds.sides().map(|_| cursor.array()).collect::<Result<_, _>>()?;
        let mut signatures = Vec::new();
        while cursor.remaining() > 0 {
            signatures.push(Signature(cursor.array()?));
        }
        let claim = Self { reader, bounds, responses, range_proofs, signatures };
        claim.check_form().map(|()| claim)
    }

    /// Encodes the file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = self.signed_bytes();
        out.extend(self.signatures.iter().flat_map(|it| it.0));
        out
    }

    fn check_form(&self) -> Result<(), ClaimError> {
        if !(1..=limits::CLAIM_READER_MAX).contains(&(self.reader.len() as u64)) {
            return Err(ClaimError::Malformed("its reader is empty or too long"));
        }
        if !(1..=limits::CLAIM_RESPONSES_MAX).contains(&(self.responses.len() as u64)) {
            return Err(ClaimError::Malformed("it has no response, or too many"));
        }
        match self.bounds.sides().next() {
            None => Err(ClaimError::Malformed("it has no bound")),
            Some(_) => Ok(()),
        }
    }

    fn statement(&self) -> Vec<u8> {
        let put = |out: &mut Vec<u8>, bytes: &[u8]| {
            varint::write(bytes.len() as u64, out);
            out.put_slice(bytes);
        };
        let mut out = binding::CLAIM_MAGIC.to_vec();
        varint::write(VERSION, &mut out);
        put(&mut out, self.reader.as_bytes());
        for bound in [self.bounds.lower, self.bounds.upper] {
            put(&mut out, bound.map(|it| it.to_string()).unwrap_or_default().as_bytes());
        }
        varint::write(self.responses.len() as u64, &mut out);
        self.responses.iter().for_each(|response| put(&mut out, response));
        out
    }

    fn signed_bytes(&self) -> Vec<u8> {
        let mut out = self.statement();
        out.extend(self.range_proofs.as_flattened());
        out
    }
}

impl Bounds {
    fn sides(self) -> impl Iterator<Item = (Side, Decimal)> {
        let both = [(Side::Lower, self.lower), (Side::Upper, self.upper)];
        both.into_iter().filter_map(|(side, bound)| Some((side, bound?)))
    }

    /// Returns the number of decimals that the bounds and terms with these `decimals` all fit in.
    fn scale(self, decimals: impl Iterator<Item = u8>) -> u8 {
        self.sides().map(|(_, bound)| bound.decimals).chain(decimals).max().unwrap_or(0)
    }
}

impl From<DecodeError> for ClaimError {
    fn from(_offset_is_of_no_use: DecodeError) -> Self {
        Self::Malformed("it is truncated, or has a wrong length")
    }
}

fn text<'a>(cursor: &mut Cursor<'a>) -> Result<&'a str, ClaimError> {
    let span = cursor.sized(limits::CLAIM_READER_MAX)?;
    str::from_utf8(cursor.bytes(span)).ok().ok_or(ClaimError::Malformed("a text is not UTF-8"))
}

fn bound(cursor: &mut Cursor<'_>) -> Result<Option<Decimal>, ClaimError> {
    let text = text(cursor)?;
    match text.parse::<Decimal>() {
        _ if text.is_empty() => Ok(None),
        Ok(bound) if bound.to_string() == text => Ok(Some(bound)),
        _ => Err(ClaimError::Malformed("a bound is not a canonical decimal")),
    }
}

const VERSION: u64 = 0;
