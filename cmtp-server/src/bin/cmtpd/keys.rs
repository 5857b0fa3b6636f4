//! `cmtpd keys`.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::{Args, Subcommand, ValueEnum};
use cmtp_base::clock;
use cmtp_codec::fleet::{Certificate, Pin};
use cmtp_codec::{KeyList, ListedKey, Verified};
use cmtp_server::cluster::{self, Admin};
use cmtp_server::{NodeKeys, RootKey, Rotation, rotate};
use cmtp_server_node::keys::wait_for_switch;
use cmtp_spec::KeyUse;
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::data::Data;
use crate::output::Output;
use crate::root::{Root, new_passphrase};
use crate::terminal::note;
use crate::{owner, peer};

/// List and rotate a node's keys, or take its root key offline.
///
/// The root key is the node's identity, which clients pin. A running node signs with online keys,
/// one for each use. The root key signs a numbered list of these keys.
///
///   cmtpd keys list
///   cmtpd keys rotate                              replace the TLS, token and layer keys
///   cmtpd keys rotate --use token --now            replace a stolen key and reject its tokens
///   cmtpd keys export-root /media/stick/root.key   move the root key off the node
///   cmtpd keys rotate --root /media/stick/root.key
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct KeysCommand {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// List the node's keys, with the use and validity period of each.
    ///
    /// With --json, times are in microseconds since 1970, and `not_after` is null for a key that
    /// does not expire.
    ///
    ///   cmtpd keys list
    ///   cmtpd keys list --json | jq .number
    #[command(verbatim_doc_comment)]
    List {
        #[command(flatten)]
        data: Data,
        #[command(flatten)]
        output: Output,
    },
    /// Print the public key with which HTTP services verify the node's requests.
    ///
    /// On routes with `sign = true`, the node signs the caller's identity with this key. The output
    /// is a JWK Set, with or without --json. A node started with --http also serves it at
    /// /.well-known/jwks.json.
    ///
    ///   cmtpd keys jwks >node.jwks
    #[command(verbatim_doc_comment)]
    Jwks {
        #[command(flatten)]
        data: Data,
        #[command(flatten)]
        output: Output,
    },
    /// Replace online keys and sign a new key list with the root key.
    ///
    /// A running node loads the new keys within a second, without dropping a connection or a
    /// request. Responses sealed with the old layer key still verify. Tokens signed with the old
    /// token key stay valid until they expire, in at most 15 minutes.
    ///
    /// With --now, those tokens are rejected, and saved responses sealed with the old layer key
    /// also need a proof from the node (`cmtp prove`). HTTPS calls may get 503 for a moment. The command
    /// then waits a few seconds for the node to switch, and names the peers that have not confirmed the
    /// new list.
    ///
    ///   cmtpd keys rotate
    ///   cmtpd keys rotate --use token --now
    ///   cmtpd keys rotate --root /media/stick/root.key
    #[command(verbatim_doc_comment)]
    Rotate {
        #[command(flatten)]
        data: Data,
        #[command(flatten)]
        root: Root,
        /// Key to replace; may be repeated [default: tls, token and layer]
        #[arg(long = "use", value_name = "USE")]
        uses: Vec<Use>,
        /// Treat the old keys as compromised: they expire as soon as the node can load the new
        /// ones.
        #[arg(long)]
        now: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Move the root key from the data directory to a file.
    ///
    /// The key is written to the file, read back, and then removed from the data directory. The
    /// node runs without it. Pass the file with --root to the commands that need it:
    /// `keys rotate`, `revoke`, `restore`, `cluster recover`, changes with `member`, and `erase` on a
    /// running node. Back up the file, because the node's keys can't be rotated without it.
    ///
    /// The file is encrypted (age) with a passphrase from CMTP_PASSPHRASE or a prompt.
    ///
    ///   cmtpd keys export-root /media/stick/root.key
    #[command(verbatim_doc_comment)]
    ExportRoot {
        /// File to create. It must not exist.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        data: Data,
        /// Write the key unencrypted, so that anyone who has the file can use it.
        #[arg(long)]
        no_passphrase: bool,
        #[command(flatten)]
        output: Output,
    },
}

/// The purpose of an online key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Use {
    /// Authenticates the node in TLS.
    Tls,
    /// Signs tokens.
    Token,
    /// Signs receipts and seals responses.
    Layer,
    /// Signs the checkpoints of the transparency log; can't be rotated.
    Log,
}

impl From<Use> for KeyUse {
    fn from(it: Use) -> Self {
        match it {
            Use::Tls => Self::TLS,
            Use::Token => Self::TOKEN,
            Use::Layer => Self::LAYER,
            Use::Log => Self::LOG,
        }
    }
}

impl KeysCommand {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::List { data, output } => list(&data.existing_keys()?, output),
            Command::Jwks { data, output } => {
                let key = data.existing_keys()?.http_key().context("can't load the signing key")?;
                let set = key.jwk_set();
                output.print(&set, &set)
            }
            Command::Rotate { data, root, uses, now, output } => {
                rotate_keys(&data, &root, &uses, now, output)
            }
            Command::ExportRoot { file, data, no_passphrase, output } => {
                export(&data, &file, no_passphrase, output)
            }
        }
    }
}

fn list(keys: &NodeKeys, output: Output) -> anyhow::Result<()> {
    let list = keys.list();
    let state = |listed: &ListedKey| if keys.is_current(listed) { "current" } else { "retired" };
    let name = |listed: &ListedKey| listed.key_use.name().unwrap_or("unknown");
    let rows = list.keys.iter().filter(|listed| !Certificate::USES.contains(&listed.key_use));
    let (marks, online): (Vec<&ListedKey>, Vec<&ListedKey>) =
        rows.partition(|listed| listed.key_use == KeyUse::MARK);
    let mut lines = vec![format!("list {} of {}", list.number, list.root)];
    lines.extend(
        Certificate::of(list).map(|it| format!("node {} of {}", it.number, Pin::Fleet(it.fleet))),
    );
    let mut entries = Vec::new();
    for listed in online {
        let key = listed.key.multibase();
        let period = format!("{} to {}", time(listed.not_before), time(listed.not_after));
        lines.push(format!("{:<7} {:<7} {key}  {period}", name(listed), state(listed)));
        let not_after = (listed.not_after != KeyList::NO_END).then_some(listed.not_after);
        entries.push(json!({
            "use": name(listed), "key": key, "not_before": listed.not_before,
            "not_after": not_after, "state": state(listed),
        }));
    }
    let mut roots = Vec::new();
    for mark in marks {
        lines.push(format!(
            "mark    {} entries of the log: what a layer key sealed that ended by {} needs a proof under them",
            mark.not_before,
            time(mark.not_after)
        ));
        let root = HEXLOWER.encode(&mark.key.0);
        roots.push(json!({"size": mark.not_before, "root": root, "time": mark.not_after}));
    }
    let did = list.root.to_string();
    let json = json!({"number": list.number, "did": did, "keys": entries, "marks": roots});
    output.print(&json, lines.join("\n"))
}

pub(crate) fn time(micros: u64) -> String {
    if micros == 0 || micros == KeyList::NO_END {
        return "…".to_owned();
    }
    cmtp_view::value::time_in_seconds(micros)
}

fn rotate_keys(
    data: &Data,
    root: &Root,
    uses: &[Use],
    at_once: bool,
    output: Output,
) -> anyhow::Result<()> {
    // Loading the keys also adds online keys to an older data directory.
    data.existing_keys()?;
    let directory = data.directory()?;
    let uses = if uses.is_empty() { &[Use::Tls, Use::Token, Use::Layer][..] } else { uses };
    let mut uses: Vec<KeyUse> = uses.iter().copied().map(KeyUse::from).collect();
    uses.sort_unstable();
    uses.dedup();
    let root = root.key(&directory)?;
    let now = clock::now();
    let rotated: Vec<_> = uses.iter().filter_map(|key_use| key_use.name()).collect();
    let rotation = Rotation { uses, at_once };
    let (list, effect) = match cluster::is_member(&directory) {
        true => (rotate_cluster(&directory, &root, &rotation)?, "the cluster has committed it"),
        false => {
            let list = rotate(&directory, &root, &rotation, now)?;
            // The old layer key would seal the operator's next call, which nobody could then prove.
            if at_once && wait_for_switch(&directory, &list, now) {
                (list, "the node has loaded it")
            } else {
                (list, "a running node loads it within a second")
            }
        }
    };
    let (number, did) = (list.number, list.root.to_string());
    let mut result = json!({ "number": number, "did": did, "rotated": rotated });
    let not_reached = if at_once { peers_without(&directory, number) } else { Vec::new() };
    if !not_reached.is_empty() {
        result["peers_not_reached"] = json!(not_reached);
    }
    output.print(&result, format_args!("key list {number} of {did}: {effect}"))?;
    if !not_reached.is_empty() {
        note(format_args!(
            "these peers have not confirmed the new list, and may still accept the old keys: {}; \
             send their operators the output of `cmtpd peer keys`",
            not_reached.join(", ")
        ));
    }
    if at_once && RootKey::in_data(&directory).is_ok() {
        note(format_args!(
            "the root key is also in {}: anyone who copied that directory can impersonate this node even after a rotation; \
             if so, create a new node and move its root key offline with `cmtpd keys export-root`",
            directory.display()
        ));
    }
    Ok(())
}

/// Returns the names of the peers that may lack key list `number`.
fn peers_without(data: &Path, number: u64) -> Vec<String> {
    // The node's user must be able to read the new keys.
    peer::keys::not_reached(data, number).unwrap_or_else(|error| {
        note(format_args!("can't tell which peers have the new list: {error:#}"));
        Vec::new()
    })
}

/// Rotates the keys through the cluster's leader.
fn rotate_cluster(
    data: &Path,
    root: &RootKey,
    rotation: &Rotation,
) -> anyhow::Result<Verified<KeyList>> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let admin = Admin::open(data)?;
        let list = admin.rotate(root, rotation).await;
        admin.close().await;
        Ok(list?)
    })
}

fn export(data: &Data, file: &Path, no_passphrase: bool, output: Output) -> anyhow::Result<()> {
    data.existing_keys()?;
    let directory = data.directory()?;
    // Check the key and the file before prompting for a passphrase.
    let root = RootKey::in_data(&directory)?;
    ensure!(
        !owner::as_operator(|| file.exists()),
        "root key {}: the file already exists; choose another name",
        file.display()
    );
    let passphrase = if no_passphrase {
        None
    } else {
        let new = new_passphrase(&file.display().to_string());
        Some(new.map_err(|error| {
            anyhow!("no passphrase: {error}; set CMTP_PASSPHRASE, or pass --no-passphrase to write the key unencrypted")
        })?)
    };
    owner::as_operator(|| root.write_to(file, passphrase.as_ref()))?;
    root.remove_from(&directory, file)?;
    let (did, file) = (root.public().to_string(), file.display().to_string());
    output.print(
        &json!({ "did": did, "file": file, "encrypted": passphrase.is_some() }),
        format_args!("moved the root key of {did} to {file}; this is the only copy, so back it up"),
    )
}
