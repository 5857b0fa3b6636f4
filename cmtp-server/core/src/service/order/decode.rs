//! Decoding of sequenced writes from the journal.

use cmtp_codec::journal::{Record, read_links};
use cmtp_codec::mesh::served_target;
use cmtp_codec::{Fqmn, Layer, Link};
use cmtp_spec::{EntryType, Opcode, Status, Step};

/// Returns the origin and serve layers of a successful write with this opcode, or `None` if `piece`
/// is anything else or was erased.
///
/// A write that this node forwarded never matches, because its entries have the opcode `0xPW`.
pub fn successful_write(piece: &Record, opcode: Opcode) -> Option<(Layer, Layer)> {
    let entry = &piece.entry;
    let is_done = entry.entry_type == EntryType::OUTCOME && entry.status < Status::BAD_REQUEST;
    if !is_done || entry.opcode != opcode {
        return None;
    }
    let links = read_links(piece.hidden.content(&entry.seal)?, 0).ok()?;
    let mut layers = links.into_iter().filter_map(|link| match link {
        Link::Layer(layer) => Some(layer),
        Link::Core(_) => None,
    });
    Some((layers.next()?, layers.find(|layer| layer.step == Step::SERVE)?))
}

/// [MSH-16] Returns the target of a write that [`successful_write`] decoded. For a write that a peer
/// forwarded, that is the inner target.
pub fn written_target(origin: &Layer) -> Option<Fqmn> {
    Fqmn::parse_target(&served_target(origin)?).ok()
}

/// Returns the target without its opcode: a State key or a channel name.
pub fn key(target: &Fqmn) -> String {
    let text = target.target();
    text.split_once(':').map_or(text, |(_, key)| key).to_owned()
}
