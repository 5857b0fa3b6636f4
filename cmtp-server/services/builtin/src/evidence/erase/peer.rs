//! The peer that has its own copy of a forwarded message.

use cmtp_codec::journal::{Record, read_links};
use cmtp_codec::mesh::{FORWARDED_LAYERS, ForwardedTarget};
use cmtp_codec::{Link, PublicKey};
use cmtp_spec::{FieldIndex, Status, Step};

/// [ERA-11] Returns the other node of the message that starts with `first`. Returns `None` if the
/// message never crossed a link, or if its content is erased.
pub(super) fn with_copy(first: &Record) -> Option<PublicKey> {
    let seal = &first.entry.seal;
    // The cores are small, so check them before decrypting a body.
    let cores = read_links(first.hidden.cores(seal)?, 0).ok()?;
    let was_sent = |link: &&Link| link.step() == Step::FORWARD && link.status() == Status::NONE;
    cores.get(FORWARDED_LAYERS - 1).filter(was_sent)?;
    let links = read_links(first.hidden.content(seal)?, 0).ok()?;
    let origin = links.first()?.layer()?;
    match ForwardedTarget::is_opcode(first.entry.opcode) {
        true => ForwardedTarget::of(origin).map(|target| target.peer),
        false => origin.key(FieldIndex::AUDIENCE),
    }
}
