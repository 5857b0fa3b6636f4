//! `cmtp`: calls CMTP nodes and verifies their responses.

#![allow(rustdoc::bare_urls, reason = "doc comments are the help text, whose examples have URLs")]

/// Shadows the standard macro, which panics if standard error is closed.
macro_rules! eprintln {
    ($($text:tt)*) => {
        $crate::terminal::say!($($text)*)
    };
}

mod caller;
mod channels;
mod child;
mod commands;
mod connect;
mod did_web;
mod endpoint;
mod exit;
mod header;
mod http;
mod https;
mod inclusion;
mod input;
mod output;
mod passphrase;
mod peer;
mod proof_file;
mod receipts;
mod recording;
mod rejection;
mod remote;
mod stamps;
mod terminal;
mod unlocked;
mod writes;

use std::process::ExitCode;

use clap::{ColorChoice, Parser, Subcommand};
use cmtp_client::manual::{parse_with, with_headings};
use cmtp_client::text;

use crate::commands::{
    audit, bench, call, claim, collect, contract, disclose, door, export, group, id, inspect,
    jetstream, login, ls, manual, name, proofs, prove, publish, services, stamp, state, subscribe,
    verify,
};
use crate::exit::Failure;

/// A request makes dozens of small allocations, and each takes several times as long with the
/// system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Call services over the Cumulus Mesh Transport Protocol (CMTP), and verify their proofs.
///
/// A request goes over QUIC to a node, with a JWT and a target (an FQMN). The node passes it to a NATS,
/// HTTP or gRPC service. The signed response has a layer for each step, and anyone can verify it offline.
/// Run `cmtp COMMAND --help` for details and examples.
#[derive(Parser)]
#[command(name = "cmtp", version, after_long_help = AFTER)]
struct Cmtp {
    /// Color trees and verdicts; auto means on a terminal, unless NO_COLOR is set.
    #[arg(long, global = true, value_name = "WHEN", default_value_t = ColorChoice::Auto)]
    color: ColorChoice,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    // Each must be in `HEADINGS`.
    #[command(subcommand)]
    Id(id::Id),
    Login(login::Login),
    Ls(ls::Ls),
    Call(Box<call::Call>),
    Get(state::Get),
    Put(state::Put),
    Del(state::Del),
    Batch(state::Batch),
    List(state::ListKeys),
    History(state::KeyHistory),
    Watch(state::Watch),
    #[command(subcommand)]
    Name(name::Name),
    Pub(publish::Pub),
    Sub(subscribe::Sub),
    #[command(subcommand)]
    Group(group::Group),
    #[command(subcommand)]
    Jetstream(jetstream::Jetstream),
    #[command(subcommand)]
    Contract(contract::Contract),
    Door(Box<door::Door>),
    Proofs(proofs::Proofs),
    Sessions(login::ListSessions),
    Logout(login::Logout),
    Inspect(inspect::Inspect),
    Verify(Box<verify::Verify>),
    Collect(Box<collect::Collect>),
    Prove(prove::Prove),
    Stamp(stamp::Stamp),
    Disclose(disclose::Disclose),
    Claim(claim::MakeClaim),
    Export(export::Export),
    #[command(subcommand)]
    Audit(audit::Audit),
    Services(services::Services),
    Bench(Box<bench::Bench>),
    Man(manual::Manual),
    Completions(manual::Completions),
}

const HEADINGS: &[(&str, &[&str])] = &[
    ("Call commands", &["call", "id", "login", "logout", "sessions", "ls", "door"]),
    (
        "Proof commands",
        &[
            "verify", "inspect", "proofs", "disclose", "claim", "stamp", "prove", "export",
            "collect", "audit",
        ],
    ),
    ("Key-value commands", &["get", "put", "del", "batch", "list", "history", "watch"]),
    ("Event commands", &["pub", "sub", "group", "jetstream"]),
    ("Other commands", &["name", "contract", "services", "bench", "man", "completions"]),
];

const VARIABLES: [&str; 3] = ["CMTP_TOKEN", "CMTP_PERSONA", "CMTP_BUS"];

const AFTER: &str = "\
Getting started:
  cmtp id new                             create an identity, to sign your requests
  cmtp call cmtp://HOST/shop/orders/create --data @order.json --login --save order.cmtp
  cmtp audit replay order.cmtp            step through the layers of that call's proof
  cmtp verify order.cmtp --pin DID        verify a proof offline
  cmtp door cmtp://HOST --for shop        run a local HTTP proxy that stores a proof of each call

Peers:
  @NAME/ before a target calls it at a peer of the node, as in cmtp://shop.example/@bank/rates/eur.
  `cmtp ls` lists the peers that you may call. See `cmtp call --help`.

Trust by domain name:
  --pin did:web:example.com fetches the node's key over HTTPS once, and stores it in
  CMTP_HOME/known_domains. To accept a new key, remove the domain's file there.

Environment:
  CMTP_URL             Default node, as cmtp://[DID@]HOST[:PORT]. A bare target can then replace a
                       URL, and commands that need only the node need no argument. Its DID also
                       applies to a full URL with the same address. In `cmtp call`, orders/create is
                       a path of the API orders, but HOST/0xS:…, HOST/@PEER/… and HOST/NAME.mcom
                       name a host. Any other bare target with a slash needs its opcode:
                       0xS:files:a/b
  CMTP_HOME            Directory of identities, sessions and known nodes [default: ~/.config/cmtp]
  CMTP_TOKEN           Token to send instead of the session's, for every command that has --token.
                       It is never sent to an https:// URL
  CMTP_IDENTITY        Service account to act as: the content of a file from `cmtp id export`, or
                       @FILE. It replaces the identity in CMTP_HOME, and implies --login
  CMTP_PERSONA         Persona to act as, like --as
  CMTP_PASSPHRASE      Passphrase of the identity file, instead of a prompt. It must be UTF-8, and a
                       trailing newline is ignored
  CMTP_NEW_PASSPHRASE  Passphrase that `cmtp id passphrase` sets, instead of a prompt
  CMTP_UNLOCKED_FOR    Idle time after which the passphrase is needed again, such as 8h; 0 prompts
                       every time [default: 15m]
  CMTP_CLIENT_SECRET   Client secret for `cmtp login --show`, if the identity provider requires one
  CMTP_BUS             NATS server for `cmtp services` and `cmtp jetstream`, like --bus
  CMTP_EVENT           Number of the current event; `cmtp sub --run` sets it for its command
  CMTPD_DATA           Data directory that `cmtp audit` reads if the command names none
  CMTP_TRANSPORT       udp, or tcp for a tunnel through the node's gateway [default: UDP, and
                       a tunnel if that gets no reply]
  HTTPS_PROXY          HTTP proxy for tunnels and https:// URLs, except those to this machine
  NO_PROXY             Domains, addresses and networks to reach without that proxy, separated by commas
  SSL_CERT_FILE        PEM file with the certificate authorities to trust, instead of the system's
  NO_COLOR             Disables colors if set and not empty; --color always overrides it

Exit codes:
  0    Success
  1    Rejected: the response has a status of 400 or more, or no proof matches
  2    Usage error: an invalid command line, or a problem with a file that it names
  3    Connection or trust error: the node is unreachable, or is not the expected one
  4    Verification failed; the message names the layer
  5    Consistent, but not trusted or not complete
  6    A stream was cut before its end
  7    A local error, such as a full disk, after a write was sent; the write has run or may have
  129  Stopped by SIGHUP
  130  Stopped by Ctrl-C (SIGINT)
  143  Stopped by SIGTERM";

fn main() -> ExitCode {
    // clap's error for a variable that is not UTF-8 does not name the variable.
    let read = VARIABLES.into_iter().try_for_each(|name| text::variable(name).map(drop));
    if let Err(error) = read {
        return exit::report(Err(Failure::usage(error)));
    }
    let Cmtp { color, command } =
        parse_with(with_headings(cmtp_client::manual::command::<Cmtp>(), HEADINGS));
    // These run until they are stopped. Their writes are safe to repeat, or report their own outcomes.
    if !matches!(
        command,
        Command::Bench(_) | Command::Door(_) | Command::Jetstream(_) | Command::Sub(_)
    ) {
        writes::follow();
    }
    let outcome = match command {
        Command::Audit(audit) => audit.run(color),
        Command::Bench(bench) => bench.run(),
        Command::Call(call) => call.run(color),
        Command::Get(get) => get.run(),
        Command::Put(put) => put.run(),
        Command::Del(del) => del.run(),
        Command::Batch(batch) => batch.run(),
        Command::List(list) => list.run(),
        Command::History(history) => history.run(),
        Command::Name(name) => name.run(),
        Command::Pub(publish) => publish.run(),
        Command::Sub(subscribe) => subscribe.run(),
        Command::Watch(watch) => watch.run(),
        Command::Jetstream(jetstream) => jetstream.run(),
        Command::Group(group) => group.run(),
        Command::Contract(contract) => contract.run(),
        Command::Disclose(disclose) => disclose.run(),
        Command::Collect(collect) => collect.run(),
        Command::Claim(claim) => claim.run(),
        Command::Export(export) => export.run(),
        Command::Stamp(stamp) => stamp.run(),
        Command::Door(door) => door.run(),
        Command::Id(id) => id.run(),
        Command::Login(login) => login.run(),
        Command::Ls(ls) => ls.run(),
        Command::Logout(logout) => logout.run(),
        Command::Sessions(sessions) => sessions.run(),
        Command::Inspect(inspect) => inspect.run(color),
        Command::Proofs(proofs) => proofs.run(),
        Command::Prove(prove) => prove.run(),
        Command::Services(services) => services.run(),
        Command::Verify(verify) => verify.run(color),
        Command::Man(man) => man.run(cmtp_client::manual::command::<Cmtp>()),
        Command::Completions(completions) => {
            completions.run(cmtp_client::manual::command::<Cmtp>())
        }
    };
    exit::report(outcome)
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_command_or_option_is_hidden() {
        let mut commands = vec![cmtp_client::manual::command::<super::Cmtp>()];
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
