//! The second target that some requests to channels must be authorized for.

use cmtp_codec::{Element, Fqmn};
use cmtp_server_core::service::Call;
use cmtp_server_core::service::fields::{GROUP, VERB, text};
use cmtp_server_core::service::order::key;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Opcode;

use crate::events::publish::PUBLISH;
use crate::names;

/// Returns the second target of a request, if it has one, and the action that needs it.
pub(super) fn target(call: &Call<'_>) -> Result<Option<(Fqmn, &'static str)>, Refusal> {
    let (path, is_write) = (key(call.target), call.target.is_write());
    let (target, purpose) = match (is_feed(call.target), is_write) {
        (true, true) => return Err(Refusal::bad_request("a change feed can't be published to")),
        // [EVT-3] A follower of changes MUST be allowed to read their target.
        (true, false) => (names::followed(call.target), "following these changes"),
        (false, true) => {
            let group = path.rsplit_once(':');
            let verb = text(call.origin, VERB)?.filter(|verb| *verb != PUBLISH);
            let Some(((channel, _), _verb)) = group.zip(verb) else {
                return Ok(None);
            };
            // [GRP-1] A group's write has the target of a publication, so the right to publish is
            // not enough.
            (format!("{}:{channel}", Opcode::E), "writing to a group")
        }
        (false, false) => match text(call.origin, GROUP)? {
            None => return Ok(None),
            Some(name) if name.contains(':') => {
                return Err(Refusal::bad_request(format!(
                    "{name} is not a valid group name: it contains a colon"
                )));
            }
            // [GRP-1] A member takes events from the others, so it MUST be allowed to acknowledge
            // them.
            Some(name) => (format!("{}:{path}:{name}", Opcode::EW), "reading as a group member"),
        },
    };
    let target = Fqmn::parse_target(&target).map_err(|error| {
        Refusal::bad_request(format!("{purpose} needs a valid target, not {target}: {error}"))
    })?;
    Ok(Some((target, purpose)))
}

/// Whether a target follows the changes of another service: `0xE:0xS:…`.
pub(super) fn is_feed(target: &Fqmn) -> bool {
    matches!(target.elements().nth(1), Some(Element::Opcode(_)))
}
