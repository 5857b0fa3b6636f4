//! `cmtpd`: runs a CMTP node, and has its operator's commands. `serve.rs` starts the node and its listeners.

mod address_file;
mod amounts;
mod backup;
mod bench;
mod check_config;
mod cluster;
mod compile;
mod console;
mod data;
mod demo;
mod did_web;
mod door;
mod erase;
mod fleet;
mod grant;
mod init;
mod issuer;
mod journal;
mod keys;
mod log;
mod log_filter;
mod manual;
mod member;
mod mine;
mod operator;
mod output;
mod owner;
mod peer;
mod policy;
mod reload;
mod restore;
mod revoke;
mod root;
mod serve;
mod service_manager;
mod sessions;
mod status;
mod tcp;
mod team;
mod terminal;
mod unmask;
mod witness;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use cmtp_client::manual::{parse_with_matches, with_headings};
use serde_json::json;
use tracing::Level;

use crate::output::Output;
use crate::terminal::{LogFormat, note, note_at};

/// A request makes dozens of small allocations, and the system allocator is several times slower.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Run and manage a node, the server of the Cumulus Mesh Transport Protocol (CMTP).
///
/// A node accepts requests over QUIC, checks each request's JWT, and dispatches its target (an FQMN) to
/// a NATS, HTTP or gRPC service. It signs the response, with a layer for each step. With --https, it is
/// also a gateway for plain HTTP clients.
///
/// Put a node in front of a NATS service, or of an HTTP API:
///
///   cmtpd serve --bus nats://127.0.0.1:4222 --api shop=nats:shop --console &
///   cmtpd serve --api orders=http://127.0.0.1:8080 --https localhost:8443 --console &
///   cmtpd api-key add billing         print an API key for an HTTPS caller
///   cmtpd console                     find calls and their proofs in a browser
///   cmtpd did                         print the identifier with which anyone verifies a proof
///   cmtpd demo                        or see it all work, in a temporary directory
#[derive(Parser)]
#[command(name = "cmtpd", version, verbatim_doc_comment, after_long_help = AFTER_HELP)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    // Each must be in `HEADINGS`.
    Demo(demo::Demo),
    Init(init::Init),
    Serve(Box<serve::Serve>),
    ApiKey(door::key::Key),
    Console(console::Console),
    Status(status::Status),
    Reload(reload::Reload),
    Door(Box<door::Door>),
    Member(member::Member),
    Grant(grant::Grant),
    /// Print the node's DID, which clients pin.
    ///
    /// The node need not be running. If the data directory has no keys, they are created, as by
    /// `cmtpd serve`.
    ///
    ///   cmtp verify response.cmtp --pin "$(cmtpd did)"
    ///   cmtpd did --config /etc/cmtpd.toml --json
    ///   cmtpd did --log 0                         # `log KEY`, for a policy or a witness
    ///   cmtpd did --web example.com >did.json     # for `--pin did:web:example.com`
    #[command(verbatim_doc_comment)]
    Did {
        #[command(flatten)]
        data: data::Data,
        /// Print the policy line of transparency log N instead: `log` and its verifier key.
        ///
        /// The first log is number 0. The numbers of later logs are the directory names under
        /// DATA/log.
        #[arg(long, value_name = "N")]
        log: Option<u32>,
        /// Print the node's did:web document instead, as JSON.
        ///
        /// Publish it over HTTPS at DOMAIN/.well-known/did.json. DOMAIN may have a port and a path,
        /// as in example.com:8443/nodes/eu; the document then goes to did.json under that path.
        #[arg(long, value_name = "DOMAIN", conflicts_with = "log", value_parser = did_web::parse_domain)]
        web: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    CheckConfig(check_config::CheckConfig),
    Issuer(issuer::Issuer),
    Policy(policy::Policy),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Journal(journal::Journal),
    Erase(Box<erase::Erase>),
    Unmask(unmask::Unmask),
    Sessions(sessions::Sessions),
    Revoke(revoke::Revoke),
    Keys(keys::KeysCommand),
    Peer(peer::Peer),
    Cluster(cluster::Cluster),
    Fleet(fleet::Fleet),
    Mine(mine::Mine),
    Witness(witness::Witness),
    Bench(bench::Bench),
    Man(manual::Manual),
    Completions(manual::Completions),
}

const HEADINGS: &[(&str, &[&str])] = &[
    (
        "Node commands",
        &[
            "serve",
            "api-key",
            "console",
            "policy",
            "did",
            "status",
            "reload",
            "init",
            "check-config",
            "demo",
        ],
    ),
    ("Maintenance commands", &["backup", "restore", "erase", "unmask", "keys", "journal"]),
    ("Access commands", &["member", "issuer", "grant", "sessions", "revoke"]),
    ("Network commands", &["cluster", "fleet", "peer", "door", "witness"]),
    ("Other commands", &["mine", "bench", "man", "completions"]),
];

/// Names that an operator may try with this program, each with its command in `cmtp`.
const COMMANDS_OF_CMTP: [(&str, &str); 4] =
    [("search", "audit search"), ("show", "audit show"), ("audit", "audit"), ("verify", "verify")];
const USAGE_ERROR: u8 = 2;

const AFTER_HELP: &str = "\
Environment:
  CMTPD_DATA                Data directory of the node [default: ~/.local/share/cmtpd]
  CMTPD_CONFIG              Configuration file of the node, like --config
  CMTPD_BUS                 NATS URL for `serve` and `bench` [default: local]
  CMTPD_DOOR_STATE          Directory of the shared doors [default: ~/.local/share/cmtpd-door, or $CMTPD_DATA/../cmtpd-door]
  CMTPD_INTERPRET           If true, `serve` interprets contracts instead of compiling them
  CMTPD_MEMBERS             Addresses of all members of the cluster, for `serve`
  CMTPD_MEMBER_ADDRESS      Address at which the other members reach this one
  CMTPD_MEMBER_LISTEN       Local address of the member port
  CMTPD_JOIN_SECRET         The cluster's join secret, of at least 32 characters
  CMTPD_JOIN_SECRET_FILE    File with the join secret
  CMTPD_CREATE_UNTIL        Time after which `serve` creates no new node or cluster
  CMTPD_SKIP_ARCHIVE_CHECK  If true, `serve` starts although it can't read its archive
  CMTPD_USE_PROXY           If true, external routes, identity providers, witnesses and spans use the proxy too
  HTTPS_PROXY               HTTP proxy for S3, ACME and timestamps; see docs/reference/upstreams.md
  NO_PROXY                  Domains, addresses and networks to reach without that proxy, separated by commas
  AWS_…                     Endpoint, region and credentials of an archive in S3, such as AWS_ENDPOINT_URL
  CMTP_PASSPHRASE           Passphrase of an exported root key, instead of a prompt
  OTEL_…                    Collector for the spans of `serve` and `door`, such as OTEL_EXPORTER_OTLP_ENDPOINT; see docs/reference/logs.md
  RUST_LOG                  Log filter of `serve` and `door`, such as cmtp_server=debug [default: info]
  NO_COLOR                  If set and not empty, disables colors in the log

Exit codes:
  0    Success
  1    Failure; the message gives the cause and the fix
  2    Usage error
  3    No node is running on the data directory (`status`, `reload`, `sessions`, `member`, `cluster`, `mine`)
  4    `reload` found a setting that needs a restart, or `mine --strict` printed a warning
  130  `mine` was stopped by Ctrl-C (143 for SIGTERM)";

fn main() -> ExitCode {
    // An internal command, which `serve` runs in a child process.
    if std::env::args_os().skip(1).eq([compile::ARGUMENT]) {
        return compile::run().map_or_else(|error| report_error(&error), |()| ExitCode::SUCCESS);
    }
    let typed = std::env::args_os().nth(1).unwrap_or_default();
    if let Some((name, command)) = COMMANDS_OF_CMTP.iter().find(|(name, _)| typed == *name) {
        note(format_args!("there is no command `{name}`; use `cmtp {command}`"));
        return ExitCode::from(USAGE_ERROR);
    }
    let (arguments, matches) = parse_with_matches::<Arguments>(with_headings(command(), HEADINGS));
    let log = match &arguments.command {
        Command::Serve(serve) => serve.log,
        Command::Door(door) => door.log_format(),
        _ => LogFormat::Text,
    };
    if log == LogFormat::Json {
        terminal::use_json();
    }
    if let Err(error) = fleet::reach::check(&matches) {
        return report_error(&error);
    }
    let result = match arguments.command {
        Command::Init(init) => init.run(),
        Command::Serve(serve) => exit_server(serve.run()),
        Command::Door(door) => exit_server(door.run()),
        Command::ApiKey(key) => key.run(),
        Command::Console(console) => console.run(),
        Command::Grant(grant) => grant.run(),
        Command::Backup(backup) => backup.run(),
        Command::Restore(restore) => restore.run(),
        Command::Journal(journal) => journal.run(),
        Command::Erase(erase) => erase.run(),
        Command::Unmask(unmask) => unmask.run(),
        Command::Revoke(revoke) => revoke.run(),
        Command::Keys(keys) => keys.run(),
        Command::Peer(peer) => peer.run(),
        Command::Fleet(fleet) => fleet.run(),
        Command::Witness(witness) => witness.run(),
        Command::CheckConfig(check) => check.run(),
        Command::Issuer(issuer) => issuer.run(),
        // These commands have their own exit codes.
        Command::Policy(policy) => {
            return policy.run().unwrap_or_else(|error| report_error(&error));
        }
        Command::Member(member) => {
            return member.run().unwrap_or_else(|error| report_error(&error));
        }
        Command::Status(status) => {
            return status.run().unwrap_or_else(|error| report_error(&error));
        }
        Command::Reload(reload) => {
            return reload.run().unwrap_or_else(|error| report_error(&error));
        }
        Command::Mine(mine) => {
            return mine.run().unwrap_or_else(|error| report_error(&error));
        }
        Command::Cluster(cluster) => {
            return cluster.run().unwrap_or_else(|error| report_error(&error));
        }
        Command::Sessions(sessions) => {
            return sessions.run().unwrap_or_else(|error| report_error(&error));
        }
        Command::Demo(demo) => demo.run(),
        Command::Bench(bench) => bench.run(),
        Command::Did { data, web: Some(web), output, .. } => web_document(&data, &web, output),
        Command::Did { data, log, web: None, output } => did(&data, log, output),
        Command::Man(man) => man.run(command()),
        Command::Completions(completions) => completions.run(command()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report_error(&error),
    }
}

/// Exits without the destructors of C libraries. After that of AWS-LC, drawing random bytes aborts the process, and a
/// server does not wait for the threads that call its storage.
fn exit_server(result: anyhow::Result<()>) -> ! {
    let code = result.map_or_else(|error| report_error(&error), |()| ExitCode::SUCCESS);
    signal_hook::low_level::exit(i32::from(code != ExitCode::SUCCESS))
}

fn command() -> clap::Command {
    fleet::reach::with_flags(cmtp_client::manual::command::<Arguments>())
}

fn report_error(error: &anyhow::Error) -> ExitCode {
    let text = owner::with_named_paths(error_chain(error));
    note_at(Level::ERROR, &text);
    if let Some(hint) = owner::permission_hint().filter(|_| text.contains("ermission denied")) {
        note(hint);
    }
    ExitCode::FAILURE
}

fn did(data: &data::Data, log: Option<u32>, output: Output) -> anyhow::Result<()> {
    let keys = data.keys()?;
    let did = keys.public().to_string();
    let Some(number) = log else { return output.print(&json!({ "did": did }), &did) };
    let key = keys.log_key(number)?.to_string();
    output.print(&json!({ "did": did, "log": number, "key": key }), format_args!("log {key}"))
}

fn web_document(data: &data::Data, did: &str, output: Output) -> anyhow::Result<()> {
    let keys = data.keys()?;
    if cmtp_codec::fleet::Certificate::of(keys.list()).is_some() {
        terminal::note(
            "warning: this document names only one node of the fleet; publish the fleet's ID instead",
        );
    }
    let document = cmtp_client_core::https::document::of_node(did, &keys.public());
    output.print(&document, format_args!("{document:#}"))
}

/// Formats an error and its causes, skipping any cause that the text already contains.
fn error_chain(error: &anyhow::Error) -> String {
    error.chain().fold(String::new(), |text, cause| {
        let cause = cause.to_string();
        match text.is_empty() {
            true => cause,
            false if text.contains(&cause) => text,
            false => format!("{text}: {cause}"),
        }
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_command_or_option_is_hidden() {
        let mut commands = vec![super::command()];
        while let Some(command) = commands.pop() {
            let name = command.get_name();
            assert!(!command.is_hide_set() && command.get_all_aliases().count() == 0, "{name}");
            for option in command.get_arguments() {
                let has_alias =
                    option.get_all_aliases().is_some() || option.get_all_short_aliases().is_some();
                assert!(!option.is_hide_set() && !has_alias, "{name}: {}", option.get_id());
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
