//! `cmtpd fleet`.

mod erase;
pub(crate) mod reach;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use cmtp_client::program::table;
use cmtp_client::{printable, text};
use cmtp_codec::fleet::NodeState;
use cmtp_codec::http::ApiName;
use cmtp_server::Config;
use cmtp_server_ops::fleet::{self, FleetKey, NodeAddress, NodeLine, Retirement};
use cmtp_server_store::api_keys::{ApiKey, ApiKeyFile};
use serde_json::json;

use crate::amounts;
use crate::door::key_store::warn_of_faults;
use crate::output::Output;
use crate::serve::creation_time;
use crate::terminal::{confirm, note};

/// Run many nodes under one identity.
///
/// The nodes of a fleet serve calls behind a load balancer, and share an archive in S3. These commands
/// use only that archive: they need the `AWS_` variables, and a configuration with the nodes' `[archive]` and
/// `[fleet]`.
///
///   cmtpd fleet init fleet.key
///   cmtpd fleet status --config cmtpd.toml --api-keys orders.json
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Fleet {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create the fleet's key, and print the ID that callers pin.
    ///
    /// The key can't be replaced. Anyone who has it can add a node, so give it only to the maintenance job.
    ///
    ///   cmtpd fleet init fleet.key
    #[command(verbatim_doc_comment)]
    Init {
        /// File to create.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Time without a status report after which a node counts as down, from 9s to 90s. With a
        /// shorter time, the nodes also report more often and stop their uploads sooner. It can't be
        /// changed later, and the default suits production storage.
        #[arg(long, value_name = "DURATION", default_value = "90s", value_parser = silence)]
        silence: Duration,
        #[command(flatten)]
        output: Output,
    },
    /// List the nodes, and exit 1 if anything is pending or wrong.
    ///
    /// It exits 1 if a node is waiting, has stopped reporting, can't start, or has different API keys,
    /// policies or blocked users. It also exits 1 if a stopped node has calls older than retention.age,
    /// if a node has not finished an erasure, or if the maintenance job has found damage or has not run
    /// for five minutes.
    ///
    ///   cmtpd fleet status --config cmtpd.toml --api-keys orders.json
    #[command(verbatim_doc_comment)]
    Status {
        /// File with the keys that every running node should have; may be repeated. Without it, the
        /// nodes are compared only with each other.
        #[arg(long, value_name = "API.json")]
        api_keys: Vec<PathBuf>,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        output: Output,
    },
    /// Block a user or a caller on every node, also on those that start or join later.
    ///
    /// As with `cmtpd member remove`, the nodes reject the user's calls and logins, and end their streams. The
    /// command waits for the running nodes, and exits 1 if one has not confirmed. The block then still
    /// applies as soon as that node reads it.
    ///
    ///   cmtpd fleet block corp/ada --config cmtpd.toml --key fleet.key
    ///   cmtpd fleet block corp/ada --lift --config cmtpd.toml --key fleet.key
    #[command(verbatim_doc_comment)]
    Block {
        /// The user, such as corp/ada or api_key/acme, or the DID of a caller who signs.
        #[arg(value_parser = user_or_caller)]
        user: String,
        /// Unblock the user.
        #[arg(long)]
        lift: bool,
        #[command(flatten)]
        signing: Signing,
        #[command(flatten)]
        output: Output,
    },
    Erase(Box<erase::Erase>),
    /// Remove a node for good. Its proofs and links stay valid.
    ///
    /// Stop the node first. The command audits its archive, and fails if an entry is missing or damaged.
    /// A node that did not stop cleanly is listed as lost, once it has sent no report for the time set
    /// by `cmtpd fleet init --silence`, by default 90 seconds. Its name is then free for a new node.
    ///
    ///   cmtpd fleet retire api-3 --config cmtpd.toml --key fleet.key
    #[command(verbatim_doc_comment)]
    Retire {
        /// The node's name or number.
        node: String,
        /// Treat the node's keys as stolen. Verifiers who have the roster then accept its proofs only
        /// with an inclusion proof from a later `cmtp audit show --save`.
        #[arg(long)]
        revoke: bool,
        /// Skip the confirmation prompt.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        signing: Signing,
        #[command(flatten)]
        output: Output,
    },
    /// Recover from the loss of the S3 bucket without waiting for every node to start.
    ///
    /// Each node stores the roster, and the maintenance job continues from those copies by itself. It waits if a
    /// node's copy is missing, or if the newest is over an hour old. First start every node that has its volume.
    /// A block, an erasure or a retirement that only another node knows of is missing until that node starts.
    ///
    /// The command also cancels each unfinished erasure whose request file is missing from the bucket,
    /// and clears the warning about a node that has missed erasures. Repeat those erasures first.
    ///
    ///   cmtpd fleet recover --config cmtpd.toml --key fleet.key
    #[command(verbatim_doc_comment)]
    Recover {
        /// Skip the confirmation prompt.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        signing: Signing,
        #[command(flatten)]
        output: Output,
    },
    /// Run the maintenance job once. Schedule it for every minute, one run at a time.
    ///
    /// It certifies new nodes, signs the roster with every node's checkpoint, and applies erasures and
    /// retention.age to the archives of retired nodes. No call waits for it.
    ///
    ///   cmtpd fleet maintain --nodes '{name}.api-pods:9433' --config cmtpd.toml --key fleet.key
    #[command(verbatim_doc_comment)]
    Maintain {
        /// Address of each node's http.listen, with {name} for its name. A new node must respond
        /// there, and must have written its report to the archive.
        #[arg(long, value_name = "ADDRESS")]
        nodes: NodeAddress,
        /// Retire a node that stopped cleanly this long ago, if another node runs. Its volume can't be used
        /// afterwards. `never` turns that off.
        // Five weeks outlast the time between two monthly peaks.
        #[arg(long, value_name = "DURATION|never", default_value = "35d", value_parser = stop_time)]
        retire_after: Duration,
        /// Certify no first node after this time, such as 2027-01-31T12:00:00Z [default: seven days after `fleet init`]
        ///
        /// A lost bucket then does not pass for a new fleet, which would have no blocked users. This is needed
        /// only if the job can't write to the directory of --key, where it records the fleet's start.
        #[arg(long, value_name = "TIME", env = "CMTPD_CREATE_UNTIL")]
        create_until: Option<String>,
        #[command(flatten)]
        signing: Signing,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Args)]
struct Settings {
    /// Configuration file with the tables `[archive]` and `[fleet]`.
    #[arg(long, value_name = "FILE", env = "CMTPD_CONFIG")]
    config: PathBuf,
}

#[derive(Args)]
struct Signing {
    #[command(flatten)]
    settings: Settings,
    /// File from `cmtpd fleet init`.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

impl Settings {
    fn open(&self) -> anyhow::Result<fleet::Fleet> {
        fleet::Fleet::open(&Config::from_file(&self.config)?)
            .with_context(|| self.config.display().to_string())
    }
}

impl Signing {
    fn open(&self) -> anyhow::Result<(fleet::Fleet, FleetKey)> {
        Ok((self.settings.open()?, FleetKey::load(&text::path(&self.key)?)?))
    }
}

impl Fleet {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            Command::Init { file, silence, output } => {
                let id = FleetKey::create(&text::path(&file)?, silence)?.id().to_string();
                output.print(&json!({ "id": id }), &id)
            }
            Command::Status { api_keys, settings, output } => {
                status(&settings.open()?, &api_keys, output)
            }
            Command::Block { user, lift, signing, output } => {
                let (fleet, key) = signing.open()?;
                let unconfirmed = fleet.set_blocked(&key, &user, !lift)?;
                let verb = if lift { "unblocked" } else { "blocked" };
                let place = if unconfirmed.is_empty() { "on every node" } else { "in the roster" };
                let json = json!({ "user": user, "blocked": !lift, "unconfirmed": unconfirmed });
                output.print(&json, format_args!("{verb} {} {place}", printable(&user)))?;
                if !lift && !user.starts_with("did:") {
                    note(
                        "any name can be blocked, so check the spelling with `cmtp audit search --user`",
                    );
                }
                fail_with(&unconfirmed)
            }
            Command::Erase(erase) => erase.run(),
            Command::Recover { yes, signing, output } => {
                let (fleet, key) = signing.open()?;
                let doubt = fleet.recovery_doubt()?;
                if let Some(text) = &doubt {
                    if !yes {
                        ensure!(
                            confirm(&format!("continue although {text}"))?,
                            "nothing was changed"
                        );
                        ensure!(
                            fleet.recovery_doubt()? == doubt,
                            "the archive has changed; run this again"
                        );
                    }
                    note(format_args!("continuing although {text}"));
                }
                let number = fleet.recover(&key)?;
                let text =
                    format!("signed roster {number}; the running nodes upload any missing objects");
                output.print(&json!({ "roster": number, "doubt": doubt }), text)
            }
            Command::Retire { node, revoke, yes, signing, output } => {
                let (fleet, key) = signing.open()?;
                let verb = if revoke { "revoke" } else { "retire" };
                ensure!(
                    yes || confirm(&format!("permanently {verb} the node {node}"))?,
                    "nothing was changed"
                );
                print_retirement(&fleet.retire(&key, &node, revoke)?, output)
            }
            Command::Maintain { nodes, retire_after, create_until, signing, output } => {
                let (fleet, mut key) = signing.open()?;
                key.set_create_until(creation_time(&create_until)?);
                let mut result = fleet.maintain(&key, &nodes)?;
                match fleet.retire_stopped(&key, retire_after) {
                    Ok(done) => result.done.extend(done),
                    Err(error) => {
                        result.problems.push(format!("can't retire a stopped node: {error}"))
                    }
                }
                let lines = [&result.done[..], &["signed the roster".to_owned()]].concat();
                output.print(
                    &json!({ "done": result.done, "problems": result.problems }),
                    lines.join("\n"),
                )?;
                fail_with(&result.problems)
            }
        }
    }
}

/// Returns the API whose keys the file at `path` has.
pub(crate) fn api_of_file(path: &Path) -> anyhow::Result<ApiName> {
    let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".json")?.parse().ok());
    name.with_context(|| {
        format!("{}: name the file after its API, as in orders.json", path.display())
    })
}

fn status(fleet: &fleet::Fleet, files: &[PathBuf], output: Output) -> anyhow::Result<()> {
    let mut expected = BTreeMap::new();
    for file in files {
        let path = text::path(file)?;
        ensure!(path.is_file(), "--api-keys: there is no file {}", path.display());
        let api = api_of_file(&path)?;
        let keys = ApiKeyFile::new(path.clone()).entries()?;
        warn_of_faults(&keys, path.display());
        expected.insert(api.to_string(), ApiKey::digest_of(&keys));
    }
    let status = fleet.status(&expected)?;
    let row = |NodeLine { number, name, state, entries, did, .. }: &NodeLine| {
        let number = number.map_or_else(|| "-".to_owned(), |it| it.to_string());
        [number, name.clone(), (*state).to_owned(), entries.to_string(), did.clone()]
    };
    let head = ["NODE", "NAME", "STATE", "ENTRIES", "DID"].map(str::to_owned);
    let nodes = table([head].into_iter().chain(status.nodes.iter().map(row)));
    let time = amounts::time(status.time / 1_000_000);
    let mut lines = vec![format!("roster {} of {time}", status.roster), nodes];
    lines.extend((status.blocked > 0).then(|| format!("blocked users: {}", status.blocked)));
    lines.extend(status.erasures.iter().map(ToString::to_string));
    if let Some(time) = status.keys_checked.filter(|_| !status.erasures.is_empty()) {
        lines.push(format!(
            "archive checked for erased keys at {}",
            amounts::time(time / 1_000_000)
        ));
    }
    output.print(&status, lines.join("\n"))?;
    status.warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
    fail_with(&status.problems)
}

fn print_retirement(retirement: &Retirement, output: Output) -> anyhow::Result<()> {
    let Retirement { node, stop_time, damage, .. } = retirement;
    let (number, state) = (node.certificate.number, node.state);
    damage
        .iter()
        .for_each(|it| note(format_args!("the archive of {} is damaged: {it}", node.name)));
    let next = match state {
        NodeState::Revoked => {
            "give the new roster to your verifiers, and replace the nodes' credentials for S3".to_owned()
        }
        NodeState::Lost => {
            "make sure that it no longer runs. Its data directory may have entries that the archive lacks, and erasure and retention no longer reach it".to_owned()
        }
        // [FLT-15] The bucket cannot show that this stop was the last.
        _ => {
            let time = stop_time.map(|it| format!(" at {}", cmtp_view::value::time(it)));
            format!(
                "the archive has the {} entries up to its stop{}. Unless it ran after that, delete its data \
                 directory, which erasure and retention no longer reach",
                node.size(),
                time.unwrap_or_default()
            )
        }
    };
    let json = json!({
        "number": number,
        "name": node.name,
        "state": state.as_str(),
        "entries": node.size(),
        "stop_time": stop_time,
    });
    output.print(&json, format_args!("node {number} ({}) is {state}; {next}", node.name))
}

fn user_or_caller(typed: &str) -> anyhow::Result<String> {
    match text::value(typed).starts_with("did:") {
        true => Ok(text::did(typed)?.to_string()),
        false => Ok(text::user(typed)?),
    }
}

fn silence(typed: &str) -> Result<Duration, text::BadDuration> {
    text::seconds(typed, u64::MAX).map(Duration::from_secs)
}

/// Rejects a number without a unit, which may be meant as days.
fn stop_time(typed: &str) -> anyhow::Result<Duration> {
    if typed == "never" {
        return Ok(Duration::MAX);
    }
    ensure!(typed.contains(char::is_alphabetic), "expected a unit, as in 35d, or `never`");
    Ok(text::duration(typed)?)
}

fn fail_with(problems: &[String]) -> anyhow::Result<()> {
    let Some((last, others)) = problems.split_last() else { return Ok(()) };
    others.iter().for_each(note);
    bail!("{last}")
}
