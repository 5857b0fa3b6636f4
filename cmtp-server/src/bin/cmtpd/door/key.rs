//! `cmtpd door key`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use cmtp_client::program::table;
use cmtp_codec::http::DoorUser;
use cmtp_server::shared_door::ApiKey;
use serde_json::{Value, json};

use crate::amounts;
use crate::door::state::StateArgs;
use crate::output::{Output, print_json};
use crate::terminal::{note, print_line};

/// Create, list and remove the API keys of a door.
///
/// Changes apply to a running door from the next request on. Keys belong to one door, which stores
/// only their hashes.
///
///   cmtpd door key add billing --for orders
///   cmtpd door key list --for orders
///   cmtpd door key remove billing --for orders
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Key {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create an API key and print it. It can't be shown again.
    ///
    /// Policies see the user Persona::"api_key/NAME", in Group::"api_key/GROUP" for each group. The
    /// policy that a door generates permits the group that is named like the API.
    ///
    ///   cmtpd door key add billing --for orders
    ///   cmtpd door key add dashboard --for orders --group readers
    #[command(verbatim_doc_comment)]
    Add {
        /// Name of the key, such as the program that uses it.
        name: String,
        /// Group of the key; may be repeated [default: the name of the API]
        #[arg(long, value_name = "GROUP")]
        group: Vec<String>,
        #[command(flatten)]
        state: StateArgs,
        #[command(flatten)]
        output: Output,
    },
    /// List the API keys, with their users and groups.
    ///
    ///   cmtpd door key list --for orders
    #[command(verbatim_doc_comment)]
    List {
        #[command(flatten)]
        state: StateArgs,
        #[command(flatten)]
        output: Output,
    },
    /// Remove an API key, and end its streams within a second.
    ///
    ///   cmtpd door key remove billing --for orders
    #[command(verbatim_doc_comment)]
    Remove {
        /// Name of the key.
        name: String,
        #[command(flatten)]
        state: StateArgs,
        #[command(flatten)]
        output: Output,
    },
}

impl Key {
    pub(super) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Add { name, group, state, output } => {
                let state = state.open_known()?;
                let mut groups: BTreeSet<_> = group.iter().map(|it| local(it).to_owned()).collect();
                if groups.is_empty() {
                    groups.insert(state.api.to_string());
                }
                let (key, secret) = state.keys().add(local(&name), groups)?;
                let mut json = to_json(&key);
                json["key"] = json!(secret);
                output.print(&json, secret)?;
                note(format_args!("added {} in {}", key.user().id, groups_text(&key)));
                Ok(())
            }
            Command::List { state, output } => list(&state.open_existing()?.keys().list()?, output),
            Command::Remove { name, state, output } => {
                let key = state.open_existing()?.keys().remove(local(&name))?;
                output.print(&to_json(&key), format_args!("removed {}", key.user().id))
            }
        }
    }
}

fn list(keys: &[ApiKey], output: Output) -> anyhow::Result<()> {
    if output.is_json() {
        return keys.iter().try_for_each(|key| print_json(&to_json(key)));
    }
    let row = |key: &ApiKey| [key.user().id, groups_text(key), amounts::time(key.created)];
    let head = ["USER", "GROUPS", "CREATED"].map(str::to_owned);
    print_line(table([head].into_iter().chain(keys.iter().map(row))))
}

/// Accepts a name as policies and lists spell it.
fn local(name: &str) -> &str {
    name.strip_prefix(DoorUser::API_KEY).and_then(|it| it.strip_prefix('/')).unwrap_or(name)
}

fn groups_text(key: &ApiKey) -> String {
    Vec::from_iter(key.user().groups).join(", ")
}

fn to_json(key: &ApiKey) -> Value {
    let user = key.user();
    json!({ "name": key.name, "user": user.id, "groups": user.groups, "created": key.created })
}
