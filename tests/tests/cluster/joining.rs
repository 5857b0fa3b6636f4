//! Machines that are configured as members: joining with a secret, rejoining, and new addresses.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use cmtp_tests::cluster::{Cluster, fails, succeeds};
use cmtp_tests::witness::{http, until};
use cmtp_tests::{Capture, Node, Running, binary, copy, reserve_port, signal, text};
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{CONFIG, User};

const SECRET: &str = "0123456789abcdef0123456789abcdef";
const PAST: &str = "2000-01-01T00:00:00Z";

/// A `cmtpd serve` whose variables configure it as a member.
struct Machine {
    /// Runs commands on the data directory.
    node: Node,
    variables: BTreeMap<&'static str, String>,
    clients: String,
    http: String,
    process: Option<Running>,
    capture: Capture,
    folder: TempDir,
}

impl Machine {
    /// Returns a stopped machine with an empty data directory, and only its own address.
    fn at(address: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("cmtpd.toml"), CONFIG).unwrap();
        Self {
            node: Node::stopped(&folder.path().join("data")),
            variables: [("CMTPD_MEMBER_ADDRESS", address.to_owned())].into(),
            clients: free_address(),
            http: free_address(),
            process: None,
            capture: Capture::new(),
            folder,
        }
    }

    /// Returns stopped machines that list each other.
    fn listed<const N: usize>() -> [Self; N] {
        let addresses = [(); N].map(|()| free_address());
        addresses.each_ref().map(|it| Self::at(it).with_members(&addresses.join(",")))
    }

    fn with_members(mut self, members: &str) -> Self {
        self.set("CMTPD_MEMBERS", members).set("CMTPD_JOIN_SECRET", SECRET);
        self
    }

    fn with_data(mut self, data: &Path) -> Self {
        self.node = Node::stopped(data);
        self
    }

    fn set(&mut self, name: &'static str, value: &str) -> &mut Self {
        self.variables.insert(name, value.to_owned());
        self
    }

    fn address(&self) -> String {
        self.variables["CMTPD_MEMBER_ADDRESS"].clone()
    }

    /// Kills the process, if there is one, and starts another with a new log.
    fn start(&mut self) {
        self.process = None;
        let mut command = Command::new(binary("cmtpd"));
        command.args(["serve", "--listen", &self.clients, "--http", &self.http]);
        command.arg("--config").arg(self.folder.path().join("cmtpd.toml"));
        command.arg("--data").arg(self.node.data()).envs(&self.variables).env_remove("RUST_LOG");
        self.capture = Capture::new();
        self.process =
            Some(Running::start(self.capture.attach(&mut command).stdout(Stdio::null())));
    }

    fn lose_disk(&mut self) {
        self.process = None;
        fs::remove_dir_all(self.node.data()).unwrap();
    }

    fn log(&self) -> String {
        self.capture.log()
    }

    /// Returns the head and the body of the response to `/healthz`.
    fn health(&self) -> Option<(String, Vec<u8>)> {
        http(&self.http, b"GET /healthz HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
    }

    /// Waits for `part` in the log, and asserts that no single node starts instead.
    fn logs(&self, part: &str) {
        until(part, || {
            let log = self.log();
            assert!(!log.contains("the services are up"), "a single node has started:\n{log}");
            log.contains(part).then_some(())
        });
    }

    /// Asserts that the machine waits for the reason `part`, and has no keys.
    fn waits(&self, part: &str) {
        self.logs(part);
        let status = until("/healthz gives the reason", || {
            let (status, body) = self.health()?;
            text(&body).contains(part).then_some(status)
        });
        assert!(status.contains(" 503 "), "{status}");
        assert!(!self.node.data().join("cluster").exists());
    }

    /// Asserts that `cmtpd serve` exits with an error that contains `part`.
    fn does_not_start(&mut self, part: &str) {
        self.start();
        self.logs(part);
        until("it exits", || self.process.as_mut()?.has_exited().then_some(()));
    }

    /// Waits until the leader reaches `count` members, and all of them vote. Returns its status.
    fn voters(&self, count: usize) -> Value {
        self.logs("the journal is open");
        until("all members vote", || {
            let output = self.node.cmtpd(&["cluster", "status", "--json"]);
            let status: Value = serde_json::from_slice(&output.stdout).ok()?;
            let members = status["members"].as_array()?;
            let votes = |it: &Value| it["role"] != "learner" && it["reachable"] == true;
            (members.len() == count && members.iter().all(votes)).then_some(status)
        })
    }

    fn did(&self) -> String {
        succeeds(&self.node, &["did"]).trim().to_owned()
    }

    fn url(&self, target: &str) -> String {
        format!("cmtp://{}@{}/{target}", self.did(), self.clients)
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", reserve_port())
}

/// Returns the id of the member at `address`.
fn id_at(status: &Value, address: &str) -> Option<u64> {
    status["members"].as_array()?.iter().find(|it| it["address"] == address)?["id"].as_u64()
}

#[test]
fn machines_start_in_any_order() {
    // [CLU-41]
    let [mut first, mut second, mut third] = Machine::listed();
    third.start();
    third.waits("found no member");
    first.start();
    let absent = format!("cannot reach {}", second.address());
    first.waits(&absent);
    // This command creates keys in an empty directory.
    assert!(fails(&first.node, &["did"]).contains("waiting to join"));
    let waiting = first.process.as_mut().unwrap();
    signal(waiting.id(), "TERM");
    until("SIGTERM ends the wait", || waiting.has_exited().then_some(()));
    assert_eq!(fs::read_dir(first.node.data()).unwrap().count(), 0);

    second.start();
    second.waits(&format!("cannot reach {}", first.address()));
    first.start();
    let status = third.voters(3);
    assert_eq!(id_at(&status, &first.address()), Some(1));
    assert_eq!([second.did(), third.did()], [first.did(), first.did()]);
    until("the member is healthy", || third.health().filter(|it| it.0.contains(" 200 ")));
    assert_eq!(third.log().matches("found no member").count(), 1, "{}", third.log());

    // The same command starts a member.
    second.start();
    assert_eq!(id_at(&second.voters(3), &second.address()), id_at(&status, &second.address()));
}

#[test]
fn a_member_that_has_lost_its_disk_joins_again() {
    // [CLU-41] [CLU-42]
    let mut machines = Machine::listed::<3>();
    machines.iter_mut().for_each(Machine::start);
    let [first, second, third] = &mut machines;
    first.voters(3);
    let did = first.did();
    let user = User::new(&first.node);
    user.body(&first.url("0xSW:0x001:color"), &["--data", "blue"]);

    first.lose_disk();
    first.set("CMTPD_CREATE_UNTIL", PAST).start();
    assert_eq!(id_at(&first.voters(3), &first.address()), Some(4));
    assert_eq!(first.did(), did);
    assert_eq!(user.body(&first.url("0xS:0x001:color"), &[]), "blue");

    // A crash between the two files of a join leaves only the member file.
    let file = third.node.data().join("cluster/member");
    let member = fs::read(&file).unwrap();
    third.lose_disk();
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, member).unwrap();
    third.start();
    assert_eq!(id_at(&third.voters(3), &third.address()), Some(5));

    // Two empty machines neither found a cluster nor displace members.
    first.lose_disk();
    second.lose_disk();
    first.start();
    second.start();
    first.waits(&format!("{did} has no leader"));
    second.waits(&format!("{did} has no leader"));

    // Nor do three, once the time for that has passed.
    third.lose_disk();
    third.start();
    first.waits("has no node");
}

#[test]
fn a_lost_disk_starts_no_new_node_after_the_time_for_that() {
    let mut machine = Machine::at("");
    machine.set("CMTPD_CREATE_UNTIL", "tomorrow").does_not_start("expected a time");
    for time in ["2999-01-01T00:00:00Z", PAST] {
        machine.set("CMTPD_CREATE_UNTIL", time).start();
        until("the node serves", || machine.health().filter(|it| it.0.contains(" 200 ")));
    }
    machine.lose_disk();
    machine.does_not_start("has no node");
}

#[test]
fn a_single_node_founds_a_cluster_once_the_machines_agree() {
    // [CLU-40] [CLU-41]
    let [first, mut second, mut third] = Machine::listed();
    let mut node = Node::start(CONFIG);
    let user = User::new(&node);
    let color = format!("cmtp://{}@{}/0xSW:0x001:color", node.did, node.address);
    user.body(&color, &["--data", "blue"]);
    node.kill();
    let mut first = first.with_data(node.data());
    let members = first.variables["CMTPD_MEMBERS"].clone();

    second.set("CMTPD_JOIN_SECRET", &SECRET.to_uppercase()).start();
    let reordered = [third.address(), second.address(), first.address()].join(",");
    third.set("CMTPD_MEMBERS", &reordered).start();
    first.start();
    first.waits(&format!("{} rejected the request: the join secrets differ", second.address()));
    first.waits("in the same order");
    third.waits("in the same order");

    third.set("CMTPD_MEMBERS", &members).start();
    let file = second.folder.path().join("secret");
    fs::write(&file, format!("\u{feff}{SECRET}\r\n")).unwrap();
    second.set("CMTPD_JOIN_SECRET", "").set("CMTPD_JOIN_SECRET_FILE", file.to_str().unwrap());
    second.start();
    second.voters(3);
    assert_eq!(second.did(), node.did);
    assert_eq!(user.body(&second.url("0xS:0x001:color"), &[]), "blue");
}

#[test]
fn a_misconfigured_machine_changes_no_cluster() {
    // [CLU-40] [CLU-42]
    let mut machines = Machine::listed::<3>();
    machines.iter_mut().for_each(Machine::start);
    let [first, second, third] = &mut machines;
    let before = first.voters(3);
    let members = first.variables["CMTPD_MEMBERS"].clone();

    let address = free_address();
    let mut other = Machine::at(&address).with_members(&format!("{members},{address}"));
    other.set("CMTPD_JOIN_SECRET", &SECRET.to_uppercase()).start();
    other.waits("the join secrets differ");

    // A machine of another cluster with the same secret lists one of these members.
    other.set("CMTPD_JOIN_SECRET", SECRET);
    other.set("CMTPD_MEMBERS", &format!("{address},{}", second.address())).start();
    other.waits("belongs to another cluster");

    // An empty machine claims the address of a member, which is running and then down.
    let mut twin = Machine::at(&third.address()).with_members(&members);
    twin.set("CMTPD_MEMBER_LISTEN", &free_address()).start();
    twin.waits("another process still responds");
    third.process = None;
    twin.waits("the leader cannot reach");
    third.start();
    let after = first.voters(3);
    assert_eq!(id_at(&after, &third.address()), id_at(&before, &third.address()));

    // The members need not list a further machine.
    other.set("CMTPD_MEMBERS", &format!("{members},{address}")).start();
    other.logs("following the leader");
}

#[test]
fn invalid_settings_name_the_cause() {
    let [mut machine, other] = Machine::listed();
    let valid = machine.variables.clone();
    let own = machine.address();
    for (name, value, error) in [
        ("CMTPD_JOIN_SECRET", &SECRET[1..], "has 31 characters"),
        ("CMTPD_JOIN_SECRET", "", "--members needs a join secret"),
        ("CMTPD_JOIN_SECRET_FILE", "secret", "use only one"),
        ("CMTPD_MEMBERS", "", "pass --members"),
        ("CMTPD_MEMBERS", &own, "2 to 16 different addresses"),
        ("CMTPD_MEMBERS", &format!("{own},{own}"), "2 to 16 different addresses"),
        ("CMTPD_MEMBERS", &format!("{own},a/b"), "--members a/b"),
        ("CMTPD_MEMBER_ADDRESS", "", "pass --member-address"),
        ("CMTPD_MEMBER_ADDRESS", &free_address(), "lacks this machine's address"),
        ("CMTPD_MEMBER_LISTEN", "4434", "expected an IP address and a port"),
    ] {
        machine.variables.clone_from(&valid);
        machine.set(name, value).does_not_start(error);
    }
    // [CLU-41]
    Machine::at(&own).does_not_start("also pass --members");
    assert!(!machine.node.data().exists());
    succeeds(&machine.node, &["did"]);
    other.with_data(machine.node.data()).does_not_start("list this machine first");
}

#[test]
fn a_sole_member_corrects_its_address() {
    // [CLU-43]
    let [mut first, mut second] = Machine::listed();
    succeeds(&first.node, &["cluster", "init", "--address", &free_address()]);
    first.start();
    second.start();
    until("the roster has the new address", || {
        let output = first.node.cmtpd(&["cluster", "status", "--json"]);
        let status: Value = serde_json::from_slice(&output.stdout).ok()?;
        first.logs("the journal is open");
        assert!(!second.log().contains("the services are up"), "{}", second.log());
        id_at(&status, &first.address())
    });
    second.logs("following the leader");

    // [CLU-44] The old address still leads to the member, but to the same process.
    let named = second.address().replace("127.0.0.1", "localhost");
    let listen = second.address();
    let mut renamed = Machine::at(&named).with_data(second.node.data());
    second.process = None;
    renamed.set("CMTPD_MEMBER_LISTEN", &listen).start();
    first.logs(&named);
    assert!(succeeds(&first.node, &["cluster", "status"]).contains(&named));
}

#[test]
fn a_member_moves_to_another_address_but_its_copy_does_not() {
    // [CLU-43] [CLU-44]
    let mut cluster = Cluster::start(CONFIG, 3);
    let user = User::new(cluster.any());
    let status = cluster.status();
    let address_of = |id: usize| status["members"][id - 1]["address"].as_str().unwrap();
    cluster.stop(3);
    let mut clone = Machine::at(&free_address());
    copy(cluster[3].data(), clone.node.data());
    cluster[3].restart();
    clone.start();
    clone.logs("another process runs as member 3");
    assert_eq!(id_at(&cluster.status(), address_of(3)), Some(3));
    clone.process = None;
    cluster.stop(3);

    let mut moved = Machine::at(address_of(2)).with_data(cluster[3].data());
    let address = free_address();
    moved.set("CMTPD_MEMBER_LISTEN", &address).start();
    moved.logs("member 2 already has the address");
    assert_eq!(id_at(&cluster.status(), address_of(3)), Some(3));

    moved.set("CMTPD_MEMBER_ADDRESS", &address).start();
    until("the address has changed", || {
        (id_at(&cluster.status(), &address) == Some(3)).then_some(())
    });
    // A commit now needs the member at its new address, under the same leader.
    let other = cluster.followers().into_iter().find(|id| *id != 3).unwrap();
    cluster.stop(other);
    user.body(&moved.url("0xSW:0x001:color"), &["--data", "blue"]);
}

#[test]
fn a_leader_that_cannot_be_removed_keeps_leading() {
    let mut cluster = Cluster::start(CONFIG, 3);
    let down = cluster.followers()[0];
    cluster.stop(down);
    // A busy machine can cause an election, but not at every attempt.
    let keeps_leading = |_attempt| {
        let before = until("the leader misses the member", || {
            let status = cluster.status();
            let members = status["members"].as_array()?;
            let is_known = |it: &Value| it["reachable"] == (it["id"] != down);
            members.iter().all(is_known).then_some(status)
        });
        let error = fails(cluster.any(), &["cluster", "remove", &before["leader"].to_string()]);
        error.contains("would not be a majority") && cluster.status()["term"] == before["term"]
    };
    assert!((0..3).any(keeps_leading));

    cluster[down].restart();
    cluster.remove(cluster.leader());
}
