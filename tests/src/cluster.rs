//! Clusters of real `cmtpd` processes, on loopback or on a private [`Network`].

use std::collections::BTreeMap;
use std::fs;
use std::ops::{Index, IndexMut};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::clock::Clock;
use crate::load::Caller;
use crate::network::Network;
use crate::witness::until;
use crate::{Node, OutputExt, binary, reserve_port, stdout_of};

/// A cluster, indexed by member id.
///
/// A busy machine can cause an election at any time, so no method relies on who leads.
#[derive(Debug)]
pub struct Cluster {
    members: BTreeMap<u64, Node>,
    /// The node's DID.
    pub did: String,
    config: String,
    /// The `cmtpd` with which members begin.
    program: PathBuf,
    network: Option<Network>,
    /// The command prefix for the clock that all members use, if it is not the real one.
    clock: Vec<String>,
    /// Holds the data directories, and the root key.
    folder: TempDir,
}

impl Cluster {
    /// Starts a cluster of `size` voters on loopback.
    pub fn start(config: &str, size: usize) -> Self {
        let mut cluster = Self::single_node(config, None);
        cluster.init();
        cluster.grow(size);
        cluster
    }

    /// Starts a single node, which [`Cluster::init`] turns into member 1.
    ///
    /// # Panics
    /// If it does not start.
    pub fn single_node(config: &str, network: Option<Network>) -> Self {
        Self::first_node(config, network, Vec::new(), binary("cmtpd"))
    }

    /// Like [`Cluster::single_node`] on loopback, with another build of `cmtpd`.
    pub fn single_node_of(program: PathBuf, config: &str) -> Self {
        Self::first_node(config, None, Vec::new(), program)
    }

    /// Like [`Cluster::start`], for members and commands that use `clock`.
    pub fn with_clock(config: &str, size: usize, clock: &Clock) -> Self {
        let prefix = ["env".to_owned()].into_iter().chain(clock.variables());
        let mut cluster = Self::first_node(config, None, prefix.collect(), binary("cmtpd"));
        cluster.init();
        cluster.grow(size);
        cluster
    }

    fn first_node(
        config: &str,
        network: Option<Network>,
        clock: Vec<String>,
        program: PathBuf,
    ) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (members, did, config) = (BTreeMap::new(), String::new(), config.to_owned());
        let mut cluster = Self { members, did, config, program, network, clock, folder };
        let (data, (host, prefix)) = (cluster.folder.path().join("1"), cluster.new_machine());
        let node = cluster.start_member(&data, &host, prefix);
        succeeds(&node, &["keys", "export-root", "--no-passphrase", &cluster.root()]);
        cluster.did.clone_from(&node.did);
        cluster.members.insert(1, node);
        cluster
    }

    /// Makes the single node the first member, with one restart.
    pub fn init(&mut self) {
        let address = free_address(self[1].address.split(':').next().unwrap_or_default());
        let prefix = self.network.as_ref().map(|network| network.prefix(1)).unwrap_or_default();
        stdout_of(&mut self.on_machine(
            &prefix,
            self[1].data(),
            &["cluster", "init", "--address", &address],
        ));
        self.stop(1);
        self[1].restart();
    }

    /// Adds members until there are `size`, and waits until all of them vote.
    pub fn grow(&mut self, size: usize) {
        while self.members.len() < size {
            let data = tempfile::tempdir_in(self.folder.path()).map(TempDir::keep);
            self.add(&data.unwrap_or_else(|error| panic!("{error}")));
        }
        until("all members vote", || {
            let status = self.status();
            let votes = |member: &&Value| member["role"] != "learner";
            (status["members"].as_array()?.iter().filter(votes).count() == size).then_some(())
        });
    }

    /// Joins and starts a member with its data in `data`, and returns its id.
    ///
    /// # Panics
    /// If it cannot join.
    pub fn add(&mut self, data: &Path) -> u64 {
        let (host, prefix) = self.new_machine();
        let address = free_address(&host);
        // An election ends the invitation.
        let id = until("the member joins", || {
            let invitation = self.command(&["cluster", "invite"]);
            let join = ["cluster", "join", invitation.trim(), "--address", &address, "--json"];
            let output = self.on_machine(&prefix, data, &join).output().expect("cmtpd starts");
            eprint!("{}", output.err());
            serde_json::from_slice::<Value>(&output.stdout).ok()?["id"].as_u64()
        });
        self.members.insert(id, self.start_member(data, &host, prefix));
        id
    }

    /// Removes a member from the cluster, and returns it. It keeps running.
    ///
    /// # Panics
    /// If there is no such member.
    pub fn remove(&mut self, id: u64) -> Node {
        let removed = self.members.remove(&id).expect("a member");
        until("the member is removed", || {
            let output = self.any().cmtpd(&["cluster", "remove", &id.to_string()]);
            eprint!("{}", output.err());
            self.status()["members"].as_array()?.iter().all(|it| it["id"] != id).then_some(())
        });
        removed
    }

    /// Stops a member with SIGTERM.
    ///
    /// # Panics
    /// If it does not exit with 0.
    pub fn stop(&mut self, id: u64) {
        self[id].signal("TERM");
        assert_eq!(self[id].wait().code(), Some(0), "member {id}");
        self[id].kill();
    }

    /// Restarts each member with `config`, in which `PORT` becomes a free port. Returns the loopback
    /// address of each port.
    pub fn restart_with_ports(&mut self, config: &str) -> BTreeMap<u64, String> {
        let mut addresses = BTreeMap::new();
        for id in self.ids() {
            let port = reserve_port().to_string();
            fs::write(self[id].data().join("cmtpd.toml"), config.replace("PORT", &port)).unwrap();
            self.stop(id);
            self[id].restart();
            addresses.insert(id, format!("127.0.0.1:{port}"));
        }
        addresses
    }

    /// Waits for a leader, and returns its `cmtpd cluster status`.
    pub fn status(&self) -> Value {
        until("the cluster has a leader", || {
            self.running().find_map(|member| {
                let output = self.cmtpd(member, &["cluster", "status", "--json"]);
                let status: Value = serde_json::from_slice(&output.stdout).ok()?;
                (status["leader"] == status["reporter"]).then_some(status)
            })
        })
    }

    /// Waits for a leader, and returns its id.
    pub fn leader(&self) -> u64 {
        self.status()["leader"].as_u64().unwrap_or_default()
    }

    /// Returns the members that do not lead.
    pub fn followers(&self) -> Vec<u64> {
        let leader = self.leader();
        self.ids().into_iter().filter(|id| *id != leader).collect()
    }

    /// Returns the ids of all members.
    pub fn ids(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    /// Returns a running member.
    ///
    /// # Panics
    /// If there is none.
    pub fn any(&self) -> &Node {
        self.running().next().expect("a member is running")
    }

    /// Runs `cmtpd` on a member until it succeeds, and returns its standard output.
    pub fn command(&self, arguments: &[&str]) -> String {
        until(&arguments.join(" "), || {
            let output = self.cmtpd(self.any(), arguments);
            eprint!("{}", output.err());
            output.status.success().then(|| output.out())
        })
    }

    /// Runs `cmtpd` on a member's data directory, with the cluster's clock.
    ///
    /// # Panics
    /// If it does not start.
    pub fn cmtpd(&self, member: &Node, arguments: &[&str]) -> Output {
        match self.clock.is_empty() {
            true => member.cmtpd(arguments),
            false => self
                .on_machine(&self.clock, member.data(), arguments)
                .output()
                .expect("cmtpd starts"),
        }
    }

    /// Returns the clients' addresses of all members, as a URL lists them.
    pub fn addresses(&self) -> String {
        self.members.values().map(|it| it.address.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Returns the URL of a target, with the DID and all addresses.
    pub fn url(&self, target: &str) -> String {
        format!("cmtp://{}@{}/{target}", self.did, self.addresses())
    }

    /// Returns a caller with full access to State, which uses all members in turn.
    pub fn caller(&self) -> Caller {
        let caller = Caller::new(self.any());
        caller.set_addresses(&self.addresses());
        caller
    }

    /// Returns the path of the root key, which no member has.
    pub fn root(&self) -> String {
        self.file("root.key").display().to_string()
    }

    /// Returns a path in the cluster's temporary directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns the private network.
    ///
    /// # Panics
    /// If the cluster runs on loopback.
    pub fn network(&self) -> &Network {
        self.network.as_ref().expect("the cluster has a network")
    }

    /// Returns the number of a member's machine in the private network.
    ///
    /// # Panics
    /// If there is no such member.
    pub fn machine(&self, id: u64) -> u64 {
        self[id]
            .address
            .split(['.', ':'])
            .nth(3)
            .and_then(|it| it.parse().ok())
            .expect("an address")
    }

    fn start_member(&self, data: &Path, host: &str, prefix: Vec<String>) -> Node {
        let mut node = Node::stopped(data);
        node.program.clone_from(&self.program);
        node.started(&self.config, &free_address(host), prefix)
    }

    /// Returns a `cmtpd` command for the machine with this command prefix.
    fn on_machine(&self, prefix: &[String], data: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new("env");
        command.args(prefix).arg(&self.program).args(arguments).arg("--data").arg(data);
        command
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.members.values().filter(|member| member.is_started())
    }

    /// Returns the host and the command prefix for a new member.
    fn new_machine(&mut self) -> (String, Vec<String>) {
        let Some(network) = &mut self.network else {
            return ("127.0.0.1".to_owned(), self.clock.clone());
        };
        let machine = network.attach();
        (Network::address(machine), network.prefix(machine))
    }
}

impl Index<u64> for Cluster {
    type Output = Node;

    fn index(&self, id: u64) -> &Node {
        &self.members[&id]
    }
}

impl IndexMut<u64> for Cluster {
    fn index_mut(&mut self, id: u64) -> &mut Node {
        self.members.get_mut(&id).expect("a member")
    }
}

/// Runs `cmtpd` on a node's data directory, and returns its standard output.
///
/// # Panics
/// If it fails.
pub fn succeeds(node: &Node, arguments: &[&str]) -> String {
    let output = node.cmtpd(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", output.err());
    output.out()
}

/// Runs `cmtpd` on a node's data directory, and returns its standard error.
///
/// # Panics
/// If it does not exit with 1.
pub fn fails(node: &Node, arguments: &[&str]) -> String {
    let output = node.cmtpd(arguments);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {output:?}");
    output.err()
}

/// Writes a node's only policy file.
///
/// # Panics
/// If it cannot be written.
pub fn write_policies(node: &Node, text: &str) {
    let directory = node.data().join("policies");
    let _absent = fs::remove_dir_all(&directory);
    fs::create_dir(&directory)
        .and_then(|()| fs::write(directory.join("a.cedar"), text))
        .expect("a file");
}

/// Returns an address of `host` with a port that no other test uses.
fn free_address(host: &str) -> String {
    format!("{host}:{}", reserve_port())
}
