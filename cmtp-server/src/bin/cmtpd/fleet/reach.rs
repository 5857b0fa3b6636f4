//! [FLT-20] The check that no command succeeds for one node when the operator means its fleet.

use anyhow::bail;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches};
use cmtp_codec::fleet::Pin;
use cmtp_server::NodeKeys;

use crate::data::Data;
use crate::terminal::note;

/// What a command does on a node of a fleet.
#[derive(Clone, Copy)]
enum Reach {
    /// It concerns no node, or the whole fleet, or only one node by its nature.
    Clear,
    /// It concerns one node, and says so. The text names the fleet's counterpart.
    Noted(&'static str),
    /// It would change one node's access or evidence, and needs `--this-node`. The text names the
    /// fleet's way.
    Rejected(&'static str),
}

impl Reach {
    /// Returns that of a command such as `member remove`. An unknown one is rejected.
    fn of(command: &str) -> Self {
        match command {
            "api-key list" | "serve" | "init" | "demo" | "check-config" | "restore"
            | "journal check" | "keys list" | "keys jwks" | "keys export-root" | "issuer check"
            | "policy check" | "policy explain" | "peer list" | "peer keys" | "cluster status"
            | "cluster check" | "fleet init" | "fleet status" | "fleet block" | "fleet erase"
            | "fleet retire" | "fleet recover" | "fleet maintain" | "door" | "door erase"
            | "door policy" | "witness" | "mine" | "console" | "bench" | "man" | "completions"
            | "cluster invite" | "cluster remove" | "cluster transfer" | "cluster apply"
            | "cluster upgrade" | "unmask" | "cluster recover" => Self::Clear,
            "did" => Self::Noted("callers pin the fleet's ID"),
            "status" => Self::Noted("`cmtpd fleet status` covers all"),
            "reload" | "backup" | "keys rotate" | "sessions" | "member list" | "grant" => {
                Self::Noted("repeat it on the others if you mean all")
            }
            "erase" => Self::Rejected("use `cmtpd fleet erase`"),
            "member remove" => Self::Rejected("to block a user, use `cmtpd fleet block USER`"),
            "member add" => {
                Self::Rejected("to unblock a user, use `cmtpd fleet block USER --lift`")
            }
            "revoke" => Self::Rejected(
                "a session or a token belongs to the node that issued it; to block a user or a DID, use `cmtpd fleet block USER`",
            ),
            "api-key add" | "api-key set" | "api-key remove" => Self::Rejected(
                "change the original of the nodes' key file with --file, and give it to every node",
            ),
            "policy allow" => Self::Rejected(
                "give every node the same policy files, and check that with `cmtpd fleet status`",
            ),
            "cluster init" | "cluster join" => {
                Self::Rejected("a fleet's node can't be in a cluster")
            }
            _ => Self::Rejected("repeat the command on every node"),
        }
    }
}

/// Adds `--this-node` to each command of `program` that needs it in a fleet.
pub(crate) fn with_flags(program: Command) -> Command {
    program.mut_subcommands(|command| with_flag(command, ""))
}

fn with_flag(command: Command, parents: &str) -> Command {
    let name = format!("{parents}{}", command.get_name());
    if command.has_subcommands() {
        return command.mut_subcommands(|it| with_flag(it, &format!("{name} ")));
    }
    if name.starts_with("cluster ") || !matches!(Reach::of(&name), Reach::Rejected(_)) {
        return command;
    }
    let help = "On a node of a fleet, change only this node";
    command.arg(Arg::new(THIS_NODE).long(THIS_NODE).action(ArgAction::SetTrue).help(help))
}

/// Fails if the command would change only one node of a fleet, and the operator has not asked for that.
pub(crate) fn check(mut matches: &ArgMatches) -> anyhow::Result<()> {
    let mut words = Vec::new();
    while let Some((word, inner)) = matches.subcommand() {
        words.push(word);
        matches = inner;
    }
    let is_typed = |id: &str| {
        matches.ids().any(|it| it == id)
            && matches.value_source(id) == Some(ValueSource::CommandLine)
    };
    let command = words.join(" ");
    let is_exempt = match words[..] {
        // A seal, an index or an ID names a message of this node.
        ["erase"] => is_typed("message"),
        ["api-key", _] => {
            is_typed("file") || is_typed("state") && !is_typed("data") && !is_typed("config")
        }
        _ => false,
    };
    if is_exempt || is_typed(THIS_NODE) {
        return Ok(());
    }
    let reach = match Reach::of(&command) {
        // Each node has its own files. A missing permit lets nobody in, and `fleet status` reports it.
        Reach::Rejected(advice) if command == "policy allow" && !is_typed("remove") => {
            Reach::Noted(advice)
        }
        reach => reach,
    };
    match reach {
        Reach::Clear => {}
        Reach::Noted(advice) => {
            if let Some(fleet) = fleet_of(matches) {
                note(format_args!("this command covers only one node of {fleet}; {advice}"));
            }
        }
        Reach::Rejected(advice) => {
            if let Some(fleet) = fleet_of(matches) {
                let flag =
                    if words[0] == "cluster" { "" } else { ". For one node, pass --this-node" };
                bail!("`cmtpd {command}` would change only one node of {fleet}; {advice}{flag}");
            }
        }
    }
    Ok(())
}

/// Returns the fleet of the command's node. The command itself reports a node that can't be read.
fn fleet_of(matches: &ArgMatches) -> Option<Pin> {
    let data = Data::from_arg_matches(matches).ok()?;
    let certified = data.path().ok().and_then(|path| NodeKeys::fleet_in(&path));
    certified.or_else(|| Some(Pin::Fleet(data.foreign_config().ok()?.fleet?.id)))
}

const THIS_NODE: &str = "this-node";
