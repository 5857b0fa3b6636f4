//! The removal of a user of an identity provider or of a shared door, such as `corp/ada`.

use std::collections::BTreeSet;
use std::path::Path;

use cmtp_client::printable;
use cmtp_codec::PublicKey;
use cmtp_codec::http::DoorUser;
use cmtp_codec::team::{self as messages, MemberState, user_key};
use cmtp_spec::binding;
use serde_json::json;

use crate::amounts::count;
use crate::member::{NodeArgs, fetch};
use crate::operator;
use crate::sessions::all_sessions;

/// Returns whether `text` is the id of a user, and not a member's name or a DID.
pub(super) fn is_user(text: &str) -> bool {
    text.contains('/') && DoorUser::is_id(text)
}

/// [TEM-9] Blocks a user, and removes each persona that has a session with their account.
pub(super) fn remove(node: &NodeArgs, directory: &Path, id: &str) -> anyhow::Result<()> {
    let key = user_key(id);
    let members = fetch(directory)?;
    let is_free = |name: &String| {
        messages::check_name(name).is_ok()
            && members.iter().all(|it| it.name.as_ref() != Some(name))
    };
    // A removal has no name, so without this the list would show only the key.
    if let Some(name) = Some(listed_name(id)).filter(is_free) {
        let add = messages::Add { persona: key, name, groups: BTreeSet::new(), update: false };
        node.send(directory, binding::TEAM_ADD, &add)?;
    }
    // The block comes first, so that no login can follow the listing.
    let changed = node.send(directory, binding::TEAM_REMOVE, &messages::Remove { persona: key })?;
    let sessions = operator::query(directory, all_sessions)?.unwrap_or_default();
    let own = sessions
        .iter()
        .filter(|it| it.user.as_ref().is_some_and(|all| all.split(' ').any(|it| it == id)));
    let personas: BTreeSet<PublicKey> =
        own.map(|it| it.persona.parse()).collect::<Result<_, _>>()?;
    for &persona in &personas {
        node.send(directory, binding::TEAM_REMOVE, &messages::Remove { persona })?;
    }
    let shown = printable(id);
    let text = match personas.len() {
        0 => format!(
            "blocked {shown}, who has no session; if you expected one, check `cmtpd sessions`"
        ),
        number => format!(
            "removed {shown} and {}: sessions and streams have ended, and logins are blocked",
            count(number, "persona", "personas")
        ),
    };
    let personas: Vec<_> = personas.iter().map(ToString::to_string).collect();
    let result = json!({ "name": id, "did": key.to_string(), "kind": "user", "personas": personas, "entry": changed.entry });
    node.print(&result, &text)
}

/// Lets a removed user log in again.
pub(super) fn unblock(node: &NodeArgs, directory: &Path, id: &str) -> anyhow::Result<()> {
    let key = user_key(id);
    let members = fetch(directory)?;
    let removed = members.iter().find(|it| it.did == key && it.state == MemberState::Removed);
    let Some(removed) = removed else {
        anyhow::bail!(
            "{} is not removed; users of an identity provider need not be added",
            printable(id)
        )
    };
    let name = removed.name.clone().unwrap_or_else(|| key.multibase());
    let add = messages::Add { persona: key, name, groups: BTreeSet::new(), update: false };
    let changed = node.send(directory, binding::TEAM_ADD, &add)?;
    let text = format!(
        "{} can log in again; their removed personas stay blocked until you add each",
        printable(id)
    );
    node.print(
        &json!({ "name": id, "did": key.to_string(), "groups": [], "entry": changed.entry }),
        &text,
    )
}

/// Returns `ada@corp` for `corp/ada`, because a member's name has no slash.
fn listed_name(id: &str) -> String {
    let (source, name) = id.split_once('/').unwrap_or_default();
    format!("{name}@{source}")
}
