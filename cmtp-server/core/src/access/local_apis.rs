//! The built-in policy for APIs that `cmtpd serve --api` serves on a loopback address.

use std::path::Path;

use cmtp_codec::http::ApiName;
use cmtp_policy::{Policies, PolicyError, derived, read_policy_folder};

/// Loads the policies in `dir`, and adds a `permit` for each of `apis` that they do not name. Policies
/// that are `active` are not parsed again.
///
/// The added file is journalled with the others, so auditors reach the same decisions. It is never
/// written to `dir`, where it would stay in force after the node moves to a public address.
pub fn load_policies(
    dir: &Path,
    apis: &[ApiName],
    active: &Policies,
) -> Result<Policies, PolicyError> {
    let mut files = read_policy_folder(dir)?;
    let own = Policies::reusing(&files, &[active]).map_err(|error| error.in_folder(dir))?;
    let is_named = |api: &ApiName| {
        let root = api.root().to_string();
        let is_inside = |rest: &str| rest.is_empty() || rest.starts_with(':');
        // A door's users are on other machines.
        own.doors().iter().any(|door| door.api == *api)
            || own.resources().any(|resource| resource.strip_prefix(&root).is_some_and(is_inside))
    };
    let open = Vec::from_iter(apis.iter().filter(|api| !is_named(api)).cloned());
    if open.is_empty() || !own.is_enabled() {
        return Ok(own);
    }
    files.insert(LOCAL_POLICY_FILE, derived::local_apis(&open))?;
    Policies::reusing(&files, &[&own]).map_err(|error| error.in_folder(dir))
}

/// Logs a notice if `policies` include the added `permit`.
pub(super) fn log_if_open(policies: &Policies) {
    if policies.ids().any(|id| id == POLICY_ID) {
        tracing::info!(
            policy = POLICY_ID,
            "every user of this machine may read and write the APIs of --api that none of your policies names; \
             to limit that, run `cmtpd policy allow`"
        );
    }
}

pub const LOCAL_POLICY_FILE: &str = derived::LOCAL_FILE;
pub(super) const POLICY_ID: &str = derived::LOCAL_ID;
