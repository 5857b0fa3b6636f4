//! `cmtpd api-key`.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use clap::{Args, Subcommand};
use cmtp_client::printable;
use cmtp_client::program::table;
use cmtp_codec::http::DoorUser;
use cmtp_server_store::api_keys::{ApiKey, ApiKeyError, ApiKeyFault};
use cmtp_spec::binding;
use serde_json::{Value, json};

use crate::amounts;
use crate::door::key_expiry::Expiry;
use crate::door::key_store::{KeyStore, KeyStoreArgs};
use crate::door::state::StateArgs;
use crate::output::{Output, print_json};
use crate::terminal::{note, print_line};

/// Create, list, change and remove the API keys of HTTPS callers.
///
/// Changes apply from the next request on. A key works for one API, and only its hash is stored. If
/// both the node and a door serve the API, choose the node with --data, or the door with --state.
///
///   cmtpd api-key add billing --for orders
///   cmtpd api-key list --for orders
///   cmtpd api-key remove billing --for orders
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Key {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create an API key and print it. It can't be shown again.
    ///
    /// Policies see the user Persona::"api_key/NAME", in Group::"api_key/GROUP" for each group. When
    /// the node or a door first serves an API, it creates a policy that gives access to the group with
    /// the API's name. That is a key's default group.
    ///
    /// A key for the console needs --group. The group `console` sees the calls to all HTTP APIs of the
    /// gateway, and any other group sees only what a policy permits.
    ///
    ///   cmtpd api-key add billing --for orders
    ///   cmtpd api-key add dashboard --for orders --group readers
    ///   cmtpd api-key add trial --for orders --expires 30d
    ///   cmtpd api-key add billing --for orders --next
    #[command(verbatim_doc_comment)]
    Add {
        /// Name of the key, such as the program that uses it.
        name: String,
        /// Group of the key; may be repeated. A key for the console needs one [default: the name of
        /// the API]
        #[arg(long, value_name = "GROUP")]
        group: Vec<String>,
        /// Give an existing user a second key. Once they use it, remove the first with --old.
        #[arg(long, conflicts_with = "group")]
        next: bool,
        /// Use the name of a removed key, because the new key is for the same customer.
        ///
        /// The key gets that user's policies, sessions and proofs, but not the removed key's groups or expiry.
        #[arg(long, conflicts_with = "next")]
        same_user: bool,
        /// Expiry of the key: a period such as 90d, a time such as 2030-01-31 (0:00 UTC), or never
        /// [default: never]
        ///
        /// After that, requests with the key get 401, and its streams end. An expiry can't be changed,
        /// so extend a user's access with --next. If the first key has an expiry, --next needs this
        /// option.
        #[arg(long, value_name = "PERIOD|TIME")]
        expires: Option<Expiry>,
        #[command(flatten)]
        store: KeyStoreArgs,
        #[command(flatten)]
        output: Output,
    },
    /// List the API keys, with their users, groups, IDs and expiries.
    ///
    /// Without --for, it lists the keys of all APIs. The access log has the ID of each call's key.
    ///
    ///   cmtpd api-key list
    ///   cmtpd api-key list --for orders
    #[command(verbatim_doc_comment)]
    List {
        #[command(flatten)]
        store: KeyStoreArgs,
        #[command(flatten)]
        output: Output,
    },
    /// Replace the groups of a user's API keys, for example to change their limits.
    ///
    /// The keys stay the same, and so does the user's count of requests and bytes. The user's streams end
    /// within a second. List every group, including the one that the policies permit.
    ///
    ///   cmtpd api-key set billing --for orders --group orders --group gold
    #[command(verbatim_doc_comment)]
    Set {
        /// Name of the key.
        name: String,
        /// Group of the key; may be repeated.
        #[arg(long, value_name = "GROUP", required = true)]
        group: Vec<String>,
        #[command(flatten)]
        store: KeyStoreArgs,
        #[command(flatten)]
        output: Output,
    },
    /// Remove an API key, and end its streams within a second.
    ///
    /// The name stays reserved for its user: see `cmtpd api-key add --same-user`.
    ///
    /// Keys with the same name for other APIs keep working. A warning names those APIs, and --json lists
    /// them as `other_apis`.
    ///
    ///   cmtpd api-key remove billing --for orders
    #[command(verbatim_doc_comment)]
    Remove {
        /// Name of the key.
        name: String,
        /// Remove only the first of the user's two keys.
        #[arg(long)]
        old: bool,
        #[command(flatten)]
        store: KeyStoreArgs,
        #[command(flatten)]
        output: Output,
    },
}

impl Key {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Add { name, group, next, same_user, expires, store: flags, output } => {
                let store = flags.open(local(&name), StateArgs::open_known)?;
                let is_new = !next && !same_user;
                if is_new && flags.was_removed_elsewhere(local(&name), &store) {
                    bail!(ApiKeyError::Removed(local(&name).to_owned()));
                }
                let is_unknown = same_user && !flags.knows_user(local(&name), &store);
                let mut groups = local_groups(&group);
                if groups.is_empty() && !next {
                    ensure!(
                        store.api.as_str() != binding::CONSOLE_API,
                        "a key for the console needs --group; pass --group console to show it the calls to all HTTP APIs, \
                         or pass another group and run `cmtpd policy allow console/API --group api_key/GROUP`"
                    );
                    groups.insert(store.api.to_string());
                }
                let (key, secret) = store.change_or_create(|keys| match (next, expires) {
                    (true, None) => ApiKey::add_next(keys, local(&name)),
                    (true, Some(Expiry(end))) => ApiKey::add_next_until(keys, local(&name), end),
                    // [DOR-49] The name of a removed key MUST NOT be given to another user.
                    _ if is_new && ApiKey::was_removed(keys, local(&name)) => {
                        Err(ApiKeyError::Removed(local(&name).to_owned()))
                    }
                    // Another API's damaged file hides this one from the check above.
                    _ if is_unknown && !ApiKey::is_known(keys, local(&name)) => {
                        Err(ApiKeyError::NotRemoved(local(&name).to_owned()))
                    }
                    (false, _) => {
                        let end = expires.and_then(|it| it.0);
                        ApiKey::add_until(keys, local(&name), groups.clone(), end)
                    }
                })?;
                let mut json = to_json(&key);
                json["key"] = json!(secret);
                output.print(&json, secret)?;
                let which = if next { "a second key for " } else { "" };
                let until = key.expires().map(|it| format!(", until {}", amounts::time(it)));
                let until = until.unwrap_or_default();
                note(format_args!(
                    "added {which}{} in {}{until}",
                    key.user().id,
                    groups_text(&key)
                ));
                store.warn_if_ignored();
                Ok(())
            }
            Command::List { store, output } => list(&store.open_all()?, output),
            Command::Set { name, group, store, output } => {
                let store = store.open(local(&name), StateArgs::open_existing)?;
                set(&store, local(&name), &local_groups(&group), output)
            }
            Command::Remove { name, old, store: flags, output } => {
                let store = flags.open(local(&name), StateArgs::open_existing)?;
                let (key, twin) = store.change(|keys| remove(keys, &name, old))?;
                if let Some(twin) = twin {
                    note(format_args!(
                        "warning: {} has the same key, which may now work; to revoke the key, remove that entry too",
                        twin.user().id
                    ));
                }
                let which = if old { "the first key of " } else { "" };
                let mut json = to_json(&key);
                let others = flags.other_apis_of(&key.name, &store);
                json["other_apis"] = json!(others.as_ref().ok());
                output.print(&json, format_args!("removed {which}{}", key.user().id))?;
                if !old {
                    warn_of_other_keys(&key.user().id, others);
                }
                Ok(())
            }
        }
    }
}

fn list(stores: &[KeyStore], output: Output) -> anyhow::Result<()> {
    let mut rows = vec![["API", "USER", "GROUPS", "CREATED", "EXPIRES", "ID"].map(str::to_owned)];
    for store in stores {
        let keys = store.list()?;
        let faults = ApiKeyFault::find(&keys);
        for (index, key) in keys.iter().enumerate().filter(|(_, it)| !it.is_removed_name()) {
            if output.is_json() {
                let mut json = to_json(key);
                json["api"] = json!(store.api.as_str());
                if let Some(fault) = faults.get(&index) {
                    json["error"] = json!(fault.to_string());
                }
                print_json(&json)?;
            }
            let created = amounts::time(key.created);
            rows.push([
                store.api.to_string(),
                key.user().id,
                groups_text(key),
                created,
                expiry_text(key),
                printable(key.id()),
            ]);
        }
    }
    if output.is_json() {
        return Ok(());
    }
    let skipped_columns = usize::from(stores.len() == 1);
    print_line(table(rows.into_iter().map(|row| row.into_iter().skip(skipped_columns))))
}

fn set(
    store: &KeyStore,
    name: &str,
    groups: &BTreeSet<String>,
    output: Output,
) -> anyhow::Result<()> {
    let api = store.api.as_str();
    let (key, had_default) = store.change(|keys| {
        let had_default = keys.iter().any(|key| key.name == name && key.groups.contains(api));
        Ok((ApiKey::set_groups(keys, name, groups)?, had_default))
    })?;
    let user = key.user().id;
    if had_default && !groups.contains(api) {
        note(format_args!(
            "warning: {user} has left the group api_key/{api}, which may be the only one that the policies permit; to keep it, add --group {api}"
        ));
    }
    output.print(&to_json(&key), format_args!("{user} is in {}", groups_text(&key)))
}

/// Removes a user's keys. Returns the first, and any remaining entry for a removed secret.
fn remove(
    keys: &mut Vec<ApiKey>,
    typed: &str,
    only_old: bool,
) -> Result<(ApiKey, Option<ApiKey>), ApiKeyError> {
    // The list escapes an invalid name, which may be impossible to type.
    let id = format!("{}/{}", DoorUser::API_KEY, local(typed));
    let name = match keys.iter().find(|key| key.user().id == id) {
        Some(listed) => listed.name.clone(),
        None => local(typed).to_owned(),
    };
    let mut removed: Vec<ApiKey> = keys.iter().filter(|key| key.name == name).cloned().collect();
    if only_old {
        removed.truncate(1);
    }
    let first = ApiKey::remove(keys, &name, only_old)?;
    let twin = keys.iter().find(|key| removed.iter().any(|it| it.has_secret_of(key)));
    Ok((first, twin.cloned()))
}

fn warn_of_other_keys(user: &str, apis: anyhow::Result<Vec<String>>) {
    match apis {
        Ok(apis) if apis.is_empty() => {}
        Ok(apis) => note(format_args!(
            "warning: {user} still has a key for {}; to shut this user out, repeat the command for each of these APIs",
            apis.join(", ")
        )),
        Err(error) => note(format_args!(
            "warning: can't check whether {user} has keys for other APIs: {error:#}"
        )),
    }
}

/// Accepts a name as policies and lists spell it.
fn local(name: &str) -> &str {
    name.strip_prefix(DoorUser::API_KEY).and_then(|it| it.strip_prefix('/')).unwrap_or(name)
}

fn local_groups(typed: &[String]) -> BTreeSet<String> {
    typed.iter().map(|it| local(it).to_owned()).collect()
}

fn expiry_text(key: &ApiKey) -> String {
    match key.expires() {
        Some(end) if key.is_expired() => format!("{} (expired)", amounts::time(end)),
        Some(end) => amounts::time(end),
        None => "never".to_owned(),
    }
}

fn groups_text(key: &ApiKey) -> String {
    printable(&Vec::from_iter(key.user().groups).join(", "))
}

fn to_json(key: &ApiKey) -> Value {
    let user = key.user();
    json!({
        "name": key.name, "user": user.id, "groups": user.groups, "created": key.created, "id": key.id(),
        "expires": key.expires(), "expired": key.is_expired(),
    })
}
