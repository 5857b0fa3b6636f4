//! Decoding of published events from the journal.

use cmtp_codec::journal::Record;
use cmtp_codec::{Fqmn, Layer};
use cmtp_spec::{FieldIndex, Opcode};

use crate::services::order::{key, successful_write};

/// Returns the channel, sequence number and origin layer if `piece` published an event.
pub(super) fn published(piece: &Record) -> Option<(String, u64, Layer)> {
    let (origin, serve) = successful_write(piece, Opcode::EW)?;
    let sequence = serve.number(FieldIndex::SEQUENCE)?;
    let target = Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok()?;
    Some((key(&target), sequence, origin))
}
