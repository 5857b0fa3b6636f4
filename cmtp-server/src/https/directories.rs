//! The first start of a public API: the directory of its API keys, and their policy.

use std::io::{self, ErrorKind};

use cmtp_base::files::{Existing, directory_of, write_whole};
use cmtp_codec::Digest;
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_server_core::config::{ApiKeyFile, Config};
use cmtp_server_gateway::listener::error::HttpsError;
use cmtp_server_gateway::listener::files::create_private;
use cmtp_server_node::Node;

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
    for api in config.listener_apis() {
        let is_console = config.console_api() == Some(api);
        let keys = ApiKeyFile::in_node(&config.data, api);
        let directory = directory_of(keys.path());
        let is_ignored = config.apis_with_own_credentials().contains(&api);
        let mark = || {
            keys.mark_as_ignored(is_ignored);
            keys.mark_as_local(is_console && config.https.is_none());
        };
        if directory.exists() {
            mark();
            continue;
        }
        let group = format!("{}/{api}", DoorUser::API_KEY);
        // A door's policy may already permit that group, and perhaps less than everything.
        if !node.pipeline().iam.policies.get().policies().groups().any(|it| it == group) {
            let path = config.policy_folder().join(if is_console {
                CONSOLE_FILE.to_owned()
            } else {
                file_name(api)
            });
            let permit = format!(
                "permit (principal in Group::\"{group}\", action, resource in Fqmn::\"{}\");",
                api.root()
            );
            let right = if is_console {
                "see all calls to the HTTP APIs of the HTTPS listener"
            } else {
                "call all of this API"
            };
            let text = format!("// The API keys in the default group may {right}.\n{permit}\n");
            match in_policy_folder(&|| write_whole(&path, text.as_bytes(), Existing::Keep)) {
                Ok(()) => {
                    tracing::info!(file = %path.display(), "added a policy for the API keys of {api}")
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => tracing::warn!(
                    "can't write {}: {error}; for API keys to work, add: {permit}",
                    path.display()
                ),
            }
        }
        create_private(directory)
            .map_err(|source| HttpsError::Write { path: directory.to_owned(), source })?;
        mark();
    }
    Ok(())
}

/// The id of a policy derives from the name of its file, and must be short and unique.
fn file_name(api: &ApiName) -> String {
    match api.as_str() {
        name if name.len() <= 32 => format!("api-keys-{name}.cedar"),
        name => format!("api-keys-{}.cedar", &Digest::of(name.as_bytes()).to_string()[..32]),
    }
}

const CONSOLE_FILE: &str = "console-keys.cedar";
