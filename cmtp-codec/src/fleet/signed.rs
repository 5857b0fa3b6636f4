//! Texts that a fleet's key has signed.

use data_encoding::BASE64;

use crate::fleet::pin::Pin;
use crate::key::{PublicKey, Signature, SigningKey};
use crate::log::read_base64;

/// The first line of a kind of text, and the use of its signature.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    pub(super) header: &'static str,
    pub(super) usage: &'static str,
}

impl Kind {
    /// Returns the text with `lines`, each of which ends in a line feed.
    pub(super) fn sign(self, key: &SigningKey, lines: &str) -> String {
        let text = format!("{}\n{}\n{lines}", self.header, Pin::Fleet(key.public()));
        let signature = key.sign(self.usage, text.as_bytes());
        format!("{text}{SIGNATURE}{}\n", BASE64.encode(&signature.0))
    }

    /// [FLT-3] Verifies a text with the key that it names. Returns that key and the remaining lines.
    pub(super) fn open(
        self,
        file: &[u8],
    ) -> Result<(PublicKey, impl Iterator<Item = &str>), FleetError> {
        let split = || {
            let text = str::from_utf8(file).ok()?.strip_suffix('\n')?;
            let (signed, last) = text.split_at(text.rfind('\n')? + 1);
            let mut lines = signed.split_terminator('\n');
            lines.next().filter(|it| *it == self.header)?;
            let fleet = lines.next()?.parse::<Pin>().ok()?.fleet()?;
            Some((fleet, lines, signed, read_signature(last.strip_prefix(SIGNATURE)?)?))
        };
        let (fleet, lines, signed, signature) = split().ok_or(FleetError::Malformed)?;
        fleet.verify(self.usage, signed.as_bytes(), &signature).or(Err(FleetError::Signature))?;
        Ok((fleet, lines))
    }
}

pub(super) fn read_signature(text: &str) -> Option<Signature> {
    Some(Signature(read_base64(text)?.try_into().ok()?))
}

/// An error reading a roster or an erasure statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FleetError {
    /// The text has another format.
    #[error("the text is malformed")]
    Malformed,
    /// The signature is invalid.
    #[error("the fleet's key has not signed the text")]
    Signature,
}

const SIGNATURE: &str = "signature ";
