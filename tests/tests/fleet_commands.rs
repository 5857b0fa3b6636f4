//! No command of `cmtpd` succeeds for one node of a fleet, unless it is about that node.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Output};

use cmtp_tests::{OutputExt, binary};

const DID: &str = "did:key:z6MkiTBz1ymuepAQ4HEHYSF1H8quG5GLVVQR3djdX3mDooWp";

/// The commands that would change one node, each with arguments and the fleet's way.
const REJECTED: &[(&str, &str, &str)] = &[
    ("erase", "--forget --yes --user api_key/ada", "cmtpd fleet erase"),
    ("erase", "--forget --yes --of orders/v1/users/ada", "cmtpd fleet erase"),
    ("erase", "--redact --dry-run --text ada", "cmtpd fleet erase"),
    ("erase", "--redact --yes --name ada", "cmtpd fleet erase"),
    ("member remove", "corp/ada", "cmtpd fleet block USER"),
    ("member add", "corp/ada", "--lift"),
    ("member invite", "ada", "every node"),
    ("revoke", DID, "cmtpd fleet block USER"),
    ("api-key add", "ada", "--file"),
    ("api-key set", "ada --group gold", "--file"),
    ("api-key remove", "ada", "--file"),
    ("policy allow", "orders --user anonymous --remove", "same policy files"),
    ("peer add", "bank did:key:z6MkiTBz1ymuepAQ4HEHYSF1H8quG5GLVVQR3djdX3mDooWp", "every node"),
    ("peer set", "bank", "every node"),
    ("peer remove", "bank", "every node"),
    ("peer accept", "bank", "every node"),
    ("cluster init", "--address 127.0.0.1:1", "can't be in a cluster"),
    ("cluster join", "invitation --address 127.0.0.1:1", "can't be in a cluster"),
];

/// The commands that work on one node and say so, each with arguments.
const NOTED: &[(&str, &str)] = &[
    ("did", ""),
    ("status", ""),
    ("reload", ""),
    ("backup", "copy"),
    ("keys rotate", ""),
    ("sessions", ""),
    ("member list", ""),
    ("policy allow", "orders --user anonymous"),
    ("grant", "--read 0xS:echo --to did:key:z6MkiTBz1ymuepAQ4HEHYSF1H8quG5GLVVQR3djdX3mDooWp"),
];

/// The other commands, by the reason why nobody can mistake what they cover.
const CLEAR: &[(&str, &str)] = &[
    ("the whole fleet", "fleet init, fleet status, fleet block, fleet erase, fleet retire"),
    ("the whole fleet", "fleet recover, fleet maintain"),
    ("no node", "init, demo, check-config, issuer check, witness, bench, man, completions"),
    ("a door's files", "door erase, door policy"),
    ("one node's process or files", "serve, console, restore, mine, unmask, keys export-root"),
    ("changes nothing", "journal check, keys list, keys jwks, policy check, policy explain"),
    ("changes nothing", "api-key list, peer list, peer keys, cluster status, cluster check"),
    ("only in a cluster", "cluster invite, cluster remove, cluster transfer, cluster apply"),
    ("only in a cluster", "cluster upgrade, cluster recover"),
];

/// A data directory whose configuration has a fleet. No command here reaches the storage.
struct FleetNode(tempfile::TempDir);

impl FleetNode {
    fn new() -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        let fleet = DID.replace("did:key:", "fleet:");
        let config =
            format!("data = 'data'\narchive.url = 's3://evidence'\nfleet.id = '{fleet}'\n");
        fs::write(node.0.path().join("cmtpd.toml"), config).unwrap();
        node
    }

    fn run(&self, command: &str, arguments: &str) -> Output {
        Command::new(binary("cmtpd"))
            .args(command.split(' ').chain(arguments.split_whitespace()))
            .env_clear()
            .env("HOME", self.0.path())
            .env("CMTPD_CONFIG", "cmtpd.toml")
            .current_dir(self.0.path())
            .output()
            .unwrap()
    }
}

/// Returns the commands that have no subcommands.
fn commands() -> BTreeSet<String> {
    let pages = tempfile::tempdir().unwrap();
    Command::new(binary("cmtpd")).arg("man").arg(pages.path()).output().unwrap().succeeded();
    let name = |page: fs::DirEntry| {
        Some(page.file_name().to_str()?.strip_prefix("cmtpd-")?.strip_suffix(".1")?.to_owned())
    };
    let all = Vec::from_iter(fs::read_dir(&pages).unwrap().filter_map(|it| name(it.unwrap())));
    let is_leaf = |name: &&String| !all.iter().any(|it| it.starts_with(&format!("{name}-")));
    all.iter().filter(is_leaf).cloned().collect()
}

#[test]
fn every_command_is_classified_for_a_fleet() {
    let clear = CLEAR.iter().flat_map(|(_, commands)| commands.split(", "));
    let classified = REJECTED.iter().map(|it| it.0).chain(NOTED.iter().map(|it| it.0)).chain(clear);
    let classified = BTreeSet::from_iter(classified.map(|it| it.replace(' ', "-")));
    assert_eq!(commands(), classified);
}

#[test]
fn a_change_of_one_node_is_rejected_and_names_the_fleets_way() {
    // [FLT-20]
    let node = FleetNode::new();
    for (command, arguments, advice) in REJECTED {
        let error = node.run(command, arguments).exited(1).err();
        assert!(error.contains("only one node of fleet:") && error.contains(advice), "{error}");
        assert!(!node.0.path().join("data").exists(), "{command}");
    }
    for (command, arguments, _) in REJECTED.iter().filter(|it| !it.0.starts_with("cluster")) {
        let output = node.run(command, &format!("{arguments} --this-node"));
        assert_ne!(output.status.code(), Some(2), "{command}");
        assert!(!output.err().contains("only one node"), "{command}");
    }
    node.run("api-key add", "ada --file orders.json").succeeded();
    assert!(!node.run("erase", "--forget --yes 17").err().contains("only one node"));
}

#[test]
fn a_command_about_one_node_says_so() {
    let node = FleetNode::new();
    for (command, arguments) in NOTED {
        let note = node.run(command, arguments).err();
        assert!(note.contains("covers only one node of fleet:"), "{command}: {note}");
    }
    for command in CLEAR.iter().flat_map(|(_, commands)| commands.split(", ")) {
        assert!(!node.run(command, "--help").out().contains("--this-node"), "{command}");
    }
}
