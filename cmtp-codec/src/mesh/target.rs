//! Targets of the form `0xP:<server>:<inner>`.

use std::borrow::Cow;

use cmtp_spec::{FieldIndex, Opcode};

use crate::fqmn::{self, Fqmn, FqmnError};
use crate::key::PublicKey;
use crate::layer::Layer;

/// A target at another node.
///
/// ```
/// # use cmtp_codec::{Fqmn, mesh::ForwardedTarget};
/// let text = "0xPW:z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK:0xS:pay";
/// let forwarded = ForwardedTarget::parse(text)?;
/// assert_eq!(forwarded.inner.target(), "0xSW:pay");
/// assert_eq!(forwarded.to_fqmn()?.target(), text);
/// # Ok::<(), cmtp_codec::mesh::ForwardedTargetError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedTarget {
    /// The server's root key.
    pub peer: PublicKey,
    /// The target that the server executes. For a write, it is in the write form.
    pub inner: Fqmn,
}

impl ForwardedTarget {
    /// Returns whether `opcode` is `0xP` or `0xPW`.
    pub const fn is_opcode(opcode: Opcode) -> bool {
        matches!(opcode, Opcode::P | Opcode::PW)
    }

    /// Returns whether a target with this opcode, in either form, can be an inner target.
    pub fn can_forward(opcode: Opcode) -> bool {
        matches!(fqmn::read_form(opcode), Opcode::S | Opcode::E | Opcode::A | Opcode::R)
    }

    /// Parses a target in its wire form.
    ///
    /// # Errors
    /// Returns the first violation of `[MSH-1]`.
    pub fn parse(text: &str) -> Result<Self, ForwardedTargetError> {
        let outer = Fqmn::parse_target(text)?;
        let mut parts = text.splitn(3, ':').skip(1);
        let (true, Some(peer), Some(inner)) =
            (Self::is_opcode(outer.opcode()), parts.next(), parts.next())
        else {
            return Err(ForwardedTargetError::Form);
        };
        let peer = PublicKey::from_multibase(peer).map_err(|_any| ForwardedTargetError::Form)?;
        let opcode = Opcode::of_target(inner);
        // [MSH-1] The inner target MUST begin with 0xS, 0xE, 0xA or 0xR.
        if !Self::can_forward(opcode) {
            return Err(ForwardedTargetError::Opcode);
        }
        if fqmn::is_write(opcode) {
            return Err(ForwardedTargetError::WriteForm);
        }
        let inner = match outer.is_write() {
            true => Fqmn::parse_target(&inner.replacen(':', "W:", 1))?,
            false => Fqmn::parse_target(inner)?,
        };
        Ok(Self { peer, inner })
    }

    /// Returns the target of `origin`, if it is a valid forwarded target.
    pub fn of(origin: &Layer) -> Option<Self> {
        let text = origin.text(FieldIndex::TARGET)?;
        Self::is_opcode(Opcode::of_target(text)).then(|| Self::parse(text).ok())?
    }

    /// Returns the target that a caller sends to the forwarder, with the inner target's arguments.
    ///
    /// # Errors
    /// Fails if the inner target cannot be forwarded, or the result exceeds a limit.
    pub fn to_fqmn(&self) -> Result<Fqmn, ForwardedTargetError> {
        if !Self::can_forward(self.inner.opcode()) {
            return Err(ForwardedTargetError::Opcode);
        }
        let outer = if self.inner.is_write() { Opcode::PW } else { Opcode::P };
        let (peer, inner) = (self.peer.multibase(), fqmn::read_form(self.inner.opcode()));
        let (_, resource) = self.inner.target().split_once(':').unwrap_or_default();
        let target = Fqmn::parse_target(&format!("{outer}:{peer}:{inner}:{resource}"))?;
        Ok(match self.inner.args() {
            Some(args) => target.with_args(args)?,
            None => target,
        })
    }
}

/// An error in a forwarded target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ForwardedTargetError {
    /// The text is not a valid target.
    #[error(transparent)]
    Fqmn(#[from] FqmnError),
    /// The server's key or the inner target is missing.
    #[error("expected 0xP, the peer's key and a target, such as 0xP:z6Mk…:0xS:echo")]
    Form,
    /// The inner target has an opcode that is not forwarded.
    #[error("only targets that begin with 0xS, 0xE, 0xA or 0xR can be forwarded")]
    Opcode,
    /// The inner target is in the write form.
    #[error("the inner target must be in the read form; for a write, use 0xPW:z6Mk…:0xS:…")]
    WriteForm,
}

/// [MSH-16] Returns the target that the serving node executed: the inner target of a forwarded
/// request, and otherwise the origin's own.
///
/// In the forwarder's copy of a message, whose entries have the opcode `0xP` or `0xPW`, this is a
/// target of another node.
pub fn served_target(origin: &Layer) -> Option<Cow<'_, str>> {
    match ForwardedTarget::of(origin) {
        Some(forwarded) => Some(forwarded.inner.target().to_owned().into()),
        None => origin.text(FieldIndex::TARGET).map(Cow::Borrowed),
    }
}
