//! A door's first start: its policy at the node, and a hint at API keys.

use std::io::ErrorKind;

use anyhow::Context;
use cmtp_client::{Existing, write_whole};
use cmtp_codec::http::DoorUser;
use cmtp_server::Config;

use crate::door::state::State;
use crate::owner;
use crate::terminal::note;

/// Returns the policy file that lets the door call for its users, and permits its API keys.
pub(super) fn policy(state: &State) -> String {
    let (api, did, root) = (&state.api, state.identity.did(), state.api.root());
    let source = DoorUser::API_KEY;
    format!(
        "// This door may call the API on behalf of its users. Remove the file to shut it out.\n\
         @door(\"{api}\")\n\
         permit (principal == Persona::\"{did}\", action, resource in Fqmn::\"{root}\");\n\n\
         // Each user needs a permit too. This one is for API keys in the default group.\n\
         permit (principal in Group::\"{source}/{api}\", action, resource in Fqmn::\"{root}\");\n"
    )
}

/// Tells the operator how to create an API key, unless the door has ever had one.
pub(super) fn suggest_first_key(state: &State) -> anyhow::Result<()> {
    let keys = state.keys();
    // A damaged or lost file should stop the start, not the first call.
    keys.entries()?;
    if !keys.path().exists() {
        let doors = state.directory.parent().unwrap_or(&state.directory).display();
        let api = &state.api;
        note(format_args!("create an API key: cmtpd api-key add NAME --for {api} --state {doors}"));
    }
    Ok(())
}

/// Writes the door's policy at `node`, at most once in the door's life: if the operator
/// removes the file, it stays removed. Returns whether it was written now.
pub(super) fn install_policy(state: &State, node: &Config) -> anyhow::Result<bool> {
    let marker = state.directory.join("enrolled");
    if marker.exists() {
        return Ok(false);
    }
    // The ids of its policies derive from the file's name, and must be short and unique.
    let (api, key) = (state.api.as_str(), state.identity.did().multibase());
    let name = format!("door-{}-{}.cedar", &api[..api.len().min(32)], &key[key.len() - 8..]);
    let path = node.policy_folder().join(name);
    let write = || write_whole(&path, policy(state).as_bytes(), Existing::Keep);
    match owner::in_policy_folder(node, write) {
        Ok(()) => tracing::info!(file = %path.display(), "added the door's policy to the node"),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        Err(error) => {
            tracing::warn!(file = %path.display(), %error, "can't write the door's policy");
            return Ok(false);
        }
    }
    write_whole(&marker, b"", Existing::Replace)
        .with_context(|| format!("can't write {}", marker.display()))?;
    Ok(true)
}
