//! The first start of a public API: the directory of its API keys, and their policy.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use cmtp_base::files::{Existing, directory_of, write_whole};
use cmtp_codec::Digest;
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_server_core::config::Config;
use cmtp_server_gateway::listener::error::HttpsError;
use cmtp_server_gateway::listener::files::create_private;
use cmtp_server_node::Node;
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_spec::binding;

/// Creates the directory of each public API that has none, and permits the default group of its API
/// keys. Reload the policies afterwards.
///
/// That happens once, so a policy that the operator removes stays removed. `in_policy_folder` runs the
/// write of a policy file.
///
/// # Errors
/// If a directory cannot be created.
pub fn prepare_apis(
    node: &Node,
    config: &Config,
    in_policy_folder: impl Fn(&dyn Fn() -> io::Result<()>) -> io::Result<()>,
) -> Result<(), HttpsError> {
    let has_directory =
        |api: &ApiName| directory_of(ApiKeyFile::in_node(&config.data, api).path()).exists();
    let active = node.pipeline().iam.policies.get();
    let named = BTreeSet::from_iter(active.policies().groups());
    let mut shared = Vec::new();
    let add = |file: &str, permits: &[String], write: &dyn Fn(&Path) -> io::Result<()>| {
        let path = config.policy_folder().join(file);
        match in_policy_folder(&|| write(&path)) {
            Ok(()) => {
                tracing::info!(file = %path.display(), "added policies for the API keys of new APIs")
            }
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => tracing::warn!(
                "can't write {}: {error}; for API keys to work, add: {}",
                path.display(),
                permits.join(" ")
            ),
        }
    };
    for api in config.listener_apis().filter(|api| !has_directory(api)) {
        let group = format!("{}/{api}", DoorUser::API_KEY);
        // A door's policy may already permit that group, and perhaps less than everything.
        // Earlier releases wrote a file for each API, and the operator may have narrowed it.
        let own_file = config.policy_folder().join(format!("{}.cedar", policy_id(api)));
        if named.contains(group.as_str()) || config.console_api() != Some(api) && own_file.exists()
        {
            continue;
        }
        let permit = format!(
            "permit (principal in Group::\"{group}\", action, resource in Fqmn::\"{}\");",
            api.root()
        );
        let (file, comment) = if config.console_api() == Some(api) {
            (CONSOLE_FILE, CONSOLE_COMMENT)
        } else if api.as_str() == binding::CONSOLE_API {
            (NAMESAKE_FILE, COMMENT)
        } else {
            shared.push(format!("@id(\"{}\") {permit}", policy_id(api)));
            continue;
        };
        let text = format!("{comment}{permit}\n");
        add(file, &[permit], &|path| write_whole(path, text.as_bytes(), Existing::Keep));
    }
    if !shared.is_empty() {
        add(FILE, &shared, &|path| append(path, &shared));
    }
    let with_own_credentials = config.apis_with_own_credentials();
    for api in config.listener_apis() {
        let keys = ApiKeyFile::in_node(&config.data, api);
        let directory = directory_of(keys.path());
        if !directory.exists() {
            create_private(directory)
                .map_err(|source| HttpsError::Write { path: directory.to_owned(), source })?;
        }
        keys.mark_as_ignored(with_own_credentials.contains(&api));
        keys.mark_as_local(config.console_api() == Some(api) && config.https.is_none());
    }
    Ok(())
}

/// Appends each permit to the file, unless that has its id. The operator may have edited the rest.
fn append(path: &Path, permits: &[String]) -> io::Result<()> {
    let before = match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => COMMENT.to_owned(),
        text => text?,
    };
    let is_new = |permit: &&String| permit.split(' ').next().is_some_and(|id| !before.contains(id));
    let new = permits.iter().filter(is_new).map(String::as_str);
    let lines = Vec::from_iter(before.lines().chain(new));
    write_whole(path, (lines.join("\n") + "\n").as_bytes(), Existing::Replace)
}

/// The id of a policy must be short and unique.
fn policy_id(api: &ApiName) -> String {
    match api.as_str() {
        name if name.len() <= 32 => format!("api-keys-{name}"),
        name => format!("api-keys-{}", &Digest::of(name.as_bytes()).to_string()[..32]),
    }
}

/// One file for all APIs, because a set has at most `policy-files-max`.
const FILE: &str = "api-keys.cedar";
const COMMENT: &str = "// The API keys in an API's default group may call all of that API.\n";
/// The file for an API with the console's name. The node serves no console while it exists.
const NAMESAKE_FILE: &str = "api-keys-console.cedar";
const CONSOLE_COMMENT: &str =
    "// The API keys in the default group may see all calls to the HTTP APIs of the gateway.\n";
const CONSOLE_FILE: &str = "console-keys.cedar";
