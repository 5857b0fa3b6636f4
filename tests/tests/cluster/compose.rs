//! The command lines of `compose.yaml`, with a network and a mount namespace in place of each container.

use std::fs;
use std::process::Command;

use cmtp_codec::log::{Policy, SignedCheckpoint};
use cmtp_tests::network::Network;
use cmtp_tests::witness::{get, until};
use cmtp_tests::{OutputExt, Running, binary, root, stdout_of, text};
use tempfile::TempDir;

#[test]
fn the_compose_file_sets_up_three_members_and_a_witness() {
    let Some(network) = Network::enter() else { return };
    let compose = Compose::new(network);
    compose.run_step("witness-key");
    compose.run_step("secret");
    let members = &SERVERS[..3];
    let _members: Vec<_> = members.iter().map(|member| compose.start(member)).collect();
    for member in members {
        until("the member is healthy", || {
            get(&http_address(member), "/healthz").filter(|it| it.0.contains(" 200 "))
        });
    }
    compose.run_step("witness-policy");
    let _witness = compose.start("witness");

    let status = value(&compose.file, "#   docker compose exec member1 ").unwrap();
    until("all three vote", || {
        let output = compose.container("member1").args(status.split(' ')).output().unwrap();
        output.out().contains("3 of 3 voters are reachable").then_some(())
    });

    let read = |path: &str| fs::read_to_string(compose.volumes.path().join(path)).unwrap();
    let files = || ["witness/logs.policy", "secret/cmtpd.toml", "secret/join.secret"].map(read);
    let first = files();
    let log = first[0].lines().next().unwrap();
    let table = read("witness/witness.toml");
    let key = value(&table, "key = ").unwrap().trim_matches('"');
    let policy: Policy = format!("{log}\nwitness w {key}\nquorum w\n").parse().unwrap();
    let is_cosigned = |member: &&str| {
        get(&http_address(member), "/log/0/checkpoint")
            .and_then(|(_, note)| SignedCheckpoint::parse(&text(&note)).ok())
            .is_some_and(|note| policy.judge(&note).is_ok_and(|it| it.is_quorum))
    };
    until("the witness cosigns", || members.iter().any(is_cosigned).then_some(()));

    for step in ["witness-key", "secret", "witness-policy"] {
        compose.run_step(step);
    }
    assert_eq!(files(), first, "a second `docker compose up` changes nothing");
}

/// Runs the services of `compose.yaml`.
struct Compose {
    file: String,
    network: Network,
    /// Holds a directory for each volume, and the files of the image.
    volumes: TempDir,
}

impl Compose {
    fn new(mut network: Network) -> Self {
        let file = fs::read_to_string(root().join("compose.yaml")).unwrap();
        let volumes = tempfile::tempdir().unwrap();
        let hosts = SERVERS.map(|name| format!("{} {name}\n", Network::address(network.attach())));
        fs::write(volumes.path().join("hosts"), hosts.concat()).unwrap();
        fs::write(volumes.path().join("cmtpd.toml"), "").unwrap();
        Self { file, network, volumes }
    }

    /// Runs the script of a setup step to its end.
    fn run_step(&self, service: &str) {
        let config = self.volumes.path().join("cmtpd.toml");
        let script = block(&self.definition(service), "      - |")
            .replace("$$", "$")
            .replace("/etc/cmtpd/cmtpd.toml", config.to_str().unwrap());
        stdout_of(self.container(service).args(["sh", "-ec", &script]));
    }

    fn start(&self, service: &str) -> Running {
        let definition = self.definition(service);
        let arguments = value(&definition, "command: ").unwrap().split(' ');
        Running::start(self.container(service).arg("cmtpd").args(arguments))
    }

    /// Returns the command prefix that gives a program the service's network, volumes and variables.
    fn container(&self, service: &str) -> Command {
        let definition = self.definition(service);
        let mut script = "mount --bind hosts /etc/hosts\n".to_owned();
        // These hide the host's directories, so that the mount points are not created there.
        script += "mount -t tmpfs none /run\nmount -t tmpfs none /var/lib\n";
        for volume in list(&definition, "volumes: ") {
            let (name, target) = volume.split_once(':').unwrap();
            let (path, mode) = target.split_once(':').unwrap_or((target, "rw"));
            script += &format!("mkdir -p {name} {path}\nmount --bind -o {mode} {name} {path}\n");
        }
        script += "PATH=$0:$PATH exec \"$@\"";

        let mut command = Command::new("env");
        command.arg("CMTPD_DATA=/var/lib/cmtpd").args(list(&definition, "environment: "));
        if let Some(machine) = machine(service) {
            command.args(self.network.prefix(machine));
        }
        command.args(["unshare", "--mount", "sh", "-ec", &script]);
        command.arg(binary("cmtpd").parent().unwrap()).current_dir(self.volumes.path());
        command
    }

    /// Returns a service's lines, followed by those that it inherits.
    fn definition(&self, service: &str) -> String {
        let own = block(&self.file, &format!("  {service}:"));
        match value(&own, "<<: *") {
            Some(anchor) => own.clone() + &block(&self.file, &format!("x-{anchor}: &{anchor}")),
            None => own,
        }
    }
}

fn machine(service: &str) -> Option<u64> {
    SERVERS.iter().position(|name| *name == service).map(|index| index as u64 + 1)
}

fn http_address(member: &str) -> String {
    format!("{}:9433", Network::address(machine(member).unwrap()))
}

/// Returns the lines that are nested in the first line equal to `header`.
fn block(yaml: &str, header: &str) -> String {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let after = yaml.lines().skip_while(|line| *line != header).skip(1);
    let nested: Vec<_> = after.take_while(|line| indent(line) > indent(header)).collect();
    assert!(!nested.is_empty(), "compose.yaml has no block {header:?}");
    nested.join("\n") + "\n"
}

/// Returns the rest of the first line that starts with `key`.
fn value<'a>(lines: &'a str, key: &str) -> Option<&'a str> {
    lines.lines().find_map(|line| line.trim().strip_prefix(key))
}

/// Returns the items of a list such as `key: [a, "b"]`, or none if the key is missing.
fn list<'a>(lines: &'a str, key: &str) -> Vec<&'a str> {
    let Some(items) = value(lines, key) else { return Vec::new() };
    items.split(", ").map(|item| item.trim_matches(['[', ']', '"'])).collect()
}

/// The services that have a host name, in the order of their machines.
const SERVERS: [&str; 4] = ["member1", "member2", "member3", "witness"];
