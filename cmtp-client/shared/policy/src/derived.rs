//! The policy files that a node derives from its configuration. A node writes their statements with
//! these functions, and an auditor recognizes them with the same ones.
//!
//! Journals keep these texts, so [`is_derived`] must accept every form that a release has written.

use std::path::Path;

use cmtp_codec::PublicKey;
use cmtp_codec::http::ApiName;
use cmtp_spec::binding;

use crate::{Policies, PolicyError, read_policy_folder};

/// Loads the policies in `dir`, and adds a `permit` for each of `apis` that they do not name. Policies
/// that are `active` are not parsed again.
///
/// The added file is journalled with the others, so auditors reach the same decisions. It is never
/// written to `dir`, where it would stay in force after the node moves to a public address.
///
/// # Errors
/// [`PolicyError`] gives the directory, file, line, cause and fix.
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
    files.insert(LOCAL_FILE, local_apis(&open))?;
    Policies::reusing(&files, &[&own]).map_err(|error| error.in_folder(dir))
}

/// Returns the whole of [`LOCAL_FILE`], which opens `apis` to the users of the node's machine.
pub fn local_apis(apis: &[ApiName]) -> String {
    let roots = Vec::from_iter(apis.iter().map(|api| format!("Fqmn::\"{}\"", api.root())));
    format!(
        "@id(\"{LOCAL_ID}\")\npermit (principal, action, resource) when {{ resource in [{}] }};\n",
        roots.join(", ")
    )
}

/// Returns the statement that enrols the listener with the key `did` as a door of `api`.
pub fn listener(api: &ApiName, did: PublicKey) -> String {
    let root = api.root();
    format!(
        "@door(\"{api}\")\npermit (principal == Persona::\"{did}\", action, resource in Fqmn::\"{root}\");\n"
    )
}

/// Returns the statement for an API that checks its own credentials.
pub fn own_credentials(api: &ApiName) -> String {
    // Only the listener's users have this tag, so a separate door gains nothing.
    let (root, tag) = (api.root(), binding::AUTH_ATTRIBUTE);
    format!(
        "permit (principal == Persona::\"anonymous\", action, resource in Fqmn::\"{root}\")\nwhen {{ principal.hasTag(\"{tag}\") }};\n"
    )
}

/// Returns the statement for the owner of the local console `api`.
pub fn console_owner(api: &ApiName) -> String {
    let root = api.root();
    format!(
        "permit (principal == Persona::\"{CONSOLE_OWNER}\", action, resource in Fqmn::\"{root}\");\n"
    )
}

/// Returns the statement that lets users end their MCP sessions at `target`.
pub fn session_end(target: &str) -> String {
    let tag = binding::DOOR_USER;
    format!(
        "permit (principal, action == Action::\"write\", resource == Fqmn::\"{target}\")\nwhen {{ principal.hasTag(\"{tag}\") }};\n"
    )
}

/// Returns the statement that lets the service of `api` make inner calls to `target`, and below it.
pub fn inner_calls(api: &ApiName, target: &str) -> String {
    let source = binding::SERVICE_SOURCE;
    format!(
        "permit (principal == Persona::\"{source}/{api}\", action, resource in Fqmn::\"{target}\");\n"
    )
}

/// [POL-20] Returns whether a node can have generated the file `name` with this `text`.
pub fn is_derived(name: &str, text: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(text) else { return false };
    match name {
        LOCAL_FILE => text == local_apis(&Vec::from_iter(literals(text).filter_map(api_of))),
        LISTENER_FILE => text.split_inclusive(";\n").all(is_of_listener),
        _ => false,
    }
}

fn is_of_listener(statement: &str) -> bool {
    let Some(target) = literals(statement).find(|it| it.starts_with("0x")) else { return false };
    let Some(api) = api_of(target) else { return false };
    let mut forms = vec![own_credentials(&api), console_owner(&api)];
    forms.extend(literals(statement).find_map(|it| it.parse().ok()).map(|did| listener(&api, did)));
    forms.extend(target.ends_with(":session").then(|| session_end(target)));
    let service = literals(statement).next().and_then(|it| it.split_once('/')?.1.parse().ok());
    forms.extend(service.map(|service: ApiName| inner_calls(&service, target)));
    forms.iter().any(|it| it == statement)
}

fn literals(text: &str) -> impl Iterator<Item = &str> {
    text.split('"').skip(1).step_by(2)
}

fn api_of(target: &str) -> Option<ApiName> {
    ApiName::in_target(target)?.parse().ok()
}

/// The file for the node's HTTPS listener.
pub const LISTENER_FILE: &str = "cmtpd-https.cedar";
/// The file for the APIs on a loopback address.
pub const LOCAL_FILE: &str = "cmtpd-local-api.cedar";
/// The id of the policy in [`LOCAL_FILE`].
pub const LOCAL_ID: &str = "cmtpd-local-api";
/// The user who logs in to a local console.
pub const CONSOLE_OWNER: &str = "console/owner";
