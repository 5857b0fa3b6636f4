//! A private network with one namespace per machine, so that a test can cut its links.

use std::env;
use std::process::{Command, Stdio};

use crate::witness::until;
use crate::{Running, stdout_of};

/// A bridge in the test's own network namespace, and the machines that are attached to it.
#[derive(Debug)]
pub struct Network {
    /// A process in each machine's namespace, which keeps it alive.
    machines: Vec<Running>,
}

impl Network {
    /// Runs the current test again in a new network namespace.
    ///
    /// Returns the network in that second process, and `None` in the first once the second has passed.
    ///
    /// # Panics
    /// Without root, or if the test fails in the second process.
    pub fn enter() -> Option<Self> {
        if env::var_os(ENTERED).is_none() {
            let test = Command::new("unshare")
                .arg("--net")
                .args(env::args_os())
                .env(ENTERED, "1")
                .status();
            assert!(
                test.expect("unshare starts").success(),
                "the test failed in its network namespace"
            );
            return None;
        }
        for command in ["link set lo up", "link add name lan type bridge", "link set lan up"] {
            ip(&[], command);
        }
        ip(&[], &format!("address add {SUBNET}.254/24 dev lan"));
        Some(Self { machines: Vec::new() })
    }

    /// Attaches a new machine, and returns its number, counted from 1.
    ///
    /// # Panics
    /// If `ip` fails.
    pub fn attach(&mut self) -> u64 {
        let holder =
            Running::start(Command::new("unshare").args(["--net", "cat"]).stdin(Stdio::piped()));
        let (process, own) = (holder.id(), namespace("self"));
        until("the machine has its namespace", || {
            (namespace(&process.to_string()) != own).then_some(())
        });
        self.machines.push(holder);
        let machine = self.machines.len() as u64;
        ip(&[], &format!("link add name port{machine} type veth peer name eth0 netns {process}"));
        ip(&[], &format!("link set port{machine} master lan up"));
        let address = format!("address add {}/24 dev eth0", Self::address(machine));
        for command in ["link set lo up", "link set eth0 up", &address] {
            ip(&self.prefix(machine), command);
        }
        machine
    }

    /// Returns a machine's IP address.
    pub fn address(machine: u64) -> String {
        format!("{SUBNET}.{machine}")
    }

    /// Returns the command prefix that runs a program on a machine.
    ///
    /// # Panics
    /// If there is no such machine.
    pub fn prefix(&self, machine: u64) -> Vec<String> {
        let holder = &self.machines[usize::try_from(machine - 1).expect("a small number")];
        ["nsenter", "--net", "--target", &holder.id().to_string()].map(str::to_owned).into()
    }

    /// Drops all packets from the machine `from` to the machine `to`.
    pub fn block(&self, from: u64, to: u64) {
        ip(&self.prefix(from), &format!("route replace blackhole {}", Self::address(to)));
    }

    /// Cuts a machine off from all other machines. The test's own process still reaches it.
    pub fn isolate(&self, machine: u64) {
        for other in self.all().filter(|other| *other != machine) {
            self.block(machine, other);
            self.block(other, machine);
        }
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.all().for_each(|machine| ip(&self.prefix(machine), "route flush type blackhole"));
    }

    fn all(&self) -> impl Iterator<Item = u64> {
        1..=self.machines.len() as u64
    }
}

fn ip(prefix: &[String], arguments: &str) {
    stdout_of(Command::new("env").args(prefix).arg("ip").args(arguments.split(' ')));
}

fn namespace(process: &str) -> std::path::PathBuf {
    std::fs::read_link(format!("/proc/{process}/ns/net")).expect("the process runs")
}

/// Set in the process that runs in the new namespace.
const ENTERED: &str = "CMTP_TEST_NAMESPACE";
/// Reserved for documentation (RFC 5737).
const SUBNET: &str = "192.0.2";
