//! Decoding of published events from the journal.

use cmtp_codec::Layer;
use cmtp_codec::journal::Record;
use cmtp_server_core::service::order::{key, successful_write, written_target};
use cmtp_spec::{FieldIndex, Opcode};

/// Returns the channel, sequence number and origin layer if `piece` published an event.
pub(super) fn published(piece: &Record) -> Option<(String, u64, Layer)> {
    let (origin, serve) = successful_write(piece, Opcode::EW)?;
    let sequence = serve.number(FieldIndex::SEQUENCE)?;
    let target = written_target(&origin)?;
    Some((key(&target), sequence, origin))
}
