//! A response that the node passes to a front end in the same process.

use cmtp_codec::http::Secrets;
use cmtp_codec::{Link, Seal};

/// The layers of a response since the previous seal, and the seal that covers them.
#[derive(Debug)]
pub struct SealedPart {
    /// The layers, without the origin.
    pub links: Vec<Link>,
    /// The response's secret headers, if this part has the serve layer.
    pub secrets: Secrets,
    /// The seal, with its receipt.
    pub seal: Box<Seal>,
    /// Whether `seal` ends the message, as opposed to an interim seal.
    pub is_final: bool,
}

/// The index of the journal entry with a response's first seal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalIndex(pub u64);

impl JournalIndex {
    /// Returns `None` for a response that was not journalled.
    pub fn of(seal: &Seal) -> Option<Self> {
        let receipt = seal.receipt.as_ref()?;
        Some(Self(receipt.statement.first_index? + u64::from(receipt.offset)))
    }
}
