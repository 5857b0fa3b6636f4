//! `cmtp`: calls CMTP nodes, and judges what they answered.

/// As the standard one, which panics where nobody reads standard error any more.
macro_rules! eprintln {
    ($($text:tt)*) => {
        $crate::terminal::say!($($text)*)
    };
}

mod caller;
mod channels;
mod commands;
mod connect;
mod endpoint;
mod exit;
mod header;
mod inclusion;
mod output;
mod passphrase;
mod receipts;
mod rejection;
mod remote;
mod terminal;
mod unlocked;

use std::process::ExitCode;

use clap::{ColorChoice, Parser, Subcommand};
use cmtp_client::text;

use crate::commands::{
    audit, bench, call, contract, disclose, door, group, id, inspect, jetstream, login, ls, manual,
    name, prove, publish, services, state, subscribe, verify,
};
use crate::exit::Failure;

/// A request makes and drops some dozen small pieces; the system's allocator takes several times as long for each.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Call CMTP nodes, and judge what they answered.
///
/// Every request is signed by your identity; every answer comes as a chain of layers that the node
/// sealed, and is verified before anything of it is shown. `cmtp COMMAND --help` explains a command, with examples.
#[derive(Parser)]
#[command(name = "cmtp", version, after_long_help = AFTER)]
struct Cmtp {
    /// Whether trees and verdicts are coloured; auto: on a terminal, unless NO_COLOR is set.
    #[arg(long, global = true, value_name = "WHEN", default_value_t = ColorChoice::Auto)]
    color: ColorChoice,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    // In the order in which a new user meets them.
    #[command(subcommand)]
    Id(id::Id),
    Login(login::Login),
    Ls(ls::Ls),
    Call(Box<call::Call>),
    Get(state::Get),
    Put(state::Put),
    Del(state::Del),
    Batch(state::Batch),
    List(state::List),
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
    Sessions(login::List),
    Logout(login::Logout),
    Inspect(inspect::Inspect),
    Verify(verify::Verify),
    Prove(prove::Prove),
    Disclose(disclose::Disclose),
    #[command(subcommand)]
    Audit(audit::Audit),
    Services(services::Services),
    Bench(Box<bench::Bench>),
    Man(manual::Manual),
    Completions(manual::Completions),
}

const VARIABLES: [&str; 3] = ["CMTP_TOKEN", "CMTP_PERSONA", "CMTP_BUS"];

const AFTER: &str = "\
First steps:
  cmtpd serve &                                 a node to try with; prints its address
  cmtp id new                                   make an identity; prints its DID
  cmtp login cmtp://127.0.0.1:4433              open a session there
  cmtp ls cmtp://127.0.0.1:4433                 what there is to call
  cmtp call cmtp://127.0.0.1:4433/0xS:echo --data hello --save hello.cmtp
  cmtp verify hello.cmtp                        judges it offline, now or in ten years

Environment:
  CMTP_HOME            directory of identities, sessions, known nodes [default: ~/.config/cmtp]
  CMTP_TOKEN           token for `call` and `bench`, in place of a session
  CMTP_PERSONA         which persona calls, as --as says
  CMTP_PASSPHRASE      opens and encrypts the file of identities where nobody is to be asked; it is UTF-8, and
                       a line end behind it is none of it
  CMTP_NEW_PASSPHRASE  the one that `id passphrase` sets where nobody is to be asked
  CMTP_UNLOCKED_FOR    after how long without use a passphrase is asked for again, such as 8h;
                       0: each time [default: 15m]
  NO_COLOR             if set and not empty, no colours, unless --color always asks for them

Exit codes:
  0  success
  1  an answer with a status of 400 or more
  2  usage
  3  transport or trust: no connection, or not the node that was meant
  4  verification failed; the layer is named
  5  consistent, but nothing ties it to a trusted node
  6  a stream that was cut before its end
  130  stopped by Ctrl-C";

fn main() -> ExitCode {
    // What reads the command line says of a variable that it can't read only that there is one.
    let read = VARIABLES.into_iter().try_for_each(|name| text::variable(name).map(drop));
    if let Err(error) = read {
        return exit::report(Err(Failure::usage(error)));
    }
    let Cmtp { color, command } = cmtp_client::manual::parse();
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
        Command::Door(door) => door.run(),
        Command::Id(id) => id.run(),
        Command::Login(login) => login.run(),
        Command::Ls(ls) => ls.run(),
        Command::Logout(logout) => logout.run(),
        Command::Sessions(sessions) => sessions.run(),
        Command::Inspect(inspect) => inspect.run(color),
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
