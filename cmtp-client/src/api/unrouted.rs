//! The warning for a write that State stored but that may have been meant for a service.

use cmtp_codec::{Element, Fqmn};
use cmtp_spec::Opcode;

/// Returns the first element of a State write's key, unless it is an address.
pub(crate) fn prefix(target: &Fqmn) -> Option<&str> {
    match target.elements().nth(1)? {
        Element::Segment(word) if target.opcode() == Opcode::SW && !word.starts_with("0x") => {
            Some(word)
        }
        _ => None,
    }
}

/// Returns the warning for a key that State has created, unless the key starts with an address.
pub fn unrouted_warning(target: &Fqmn) -> Option<String> {
    prefix(target)?;
    let (target, (_, key)) = (target.target(), target.target().split_once(':')?);
    Some(format!(
        "no service has a route for {target}, so the node stored it in State; read it at 0xS:{key}"
    ))
}
