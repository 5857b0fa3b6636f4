//! torchwood's litewitness as the witness of a real node, as in `docs/reference/witnesses.md`.

use std::env;
use std::fs::{self, File};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use cmtp_codec::log::VerifierKey;
use cmtp_tests::witness::{Site, until};
use cmtp_tests::{Fixture, Home, Node, OutputExt, Running, reserve_port, stdout_of};
use tempfile::TempDir;

/// A litewitness on a loopback port, and the ssh-agent that has its key. Both are killed on drop.
pub struct Litewitness {
    /// The key that verifies its cosignatures.
    pub key: VerifierKey,
    listen: String,
    _witness: Running,
    _agent: Running,
    /// Holds its key, its database and its log.
    folder: TempDir,
}

impl Litewitness {
    /// Starts a witness that knows no log.
    pub fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (agent, fingerprint) = start_agent(folder.path());
        let listen = format!("127.0.0.1:{}", reserve_port());
        let log = folder.path().join("log");
        let mut witness = Running::start(
            program("litewitness", folder.path())
                .args(["-name", "witness.example", "-db", DATABASE, "-listen", &listen])
                .args(["-ssh-agent", SOCKET, "-key", &fingerprint])
                .stderr(File::create(&log).unwrap()),
        );
        let read_log = || fs::read_to_string(&log).unwrap();
        until("litewitness listens", || {
            assert!(!witness.has_exited(), "{}", read_log());
            TcpStream::connect(&listen).ok()
        });
        let logged = read_log();
        let key = logged.split_whitespace().find_map(|word| word.strip_prefix("vkey="));
        let key = key.expect("litewitness logs its key").parse().unwrap();
        Self { key, listen, _witness: witness, _agent: agent, folder }
    }

    /// Registers a log, such as `log_key(&node, 0)`. A running node retries by itself.
    pub fn register(&self, log: &VerifierKey) {
        let witnessctl = |action: &str| {
            let mut command = program("witnessctl", self.folder.path());
            command.args([action, "-db", DATABASE, "-origin", log.name()]);
            command
        };
        stdout_of(&mut witnessctl("add-log"));
        stdout_of(witnessctl("add-key").arg("-key").arg(log.to_string()));
    }

    /// Returns this witness's table for a node's configuration.
    pub fn table(&self) -> String {
        format!("[[log.witness]]\nkey = \"{}\"\nurl = \"http://{}\"\n", self.key, self.listen)
    }

    /// Writes a policy that requires this witness for these logs, and returns the file's path.
    ///
    /// Each call writes a new file.
    pub fn write_policy(&self, logs: &[&VerifierKey]) -> String {
        let logs: String = logs.iter().map(|log| format!("log {log}\n")).collect();
        let file = tempfile::NamedTempFile::new_in(self.folder.path()).unwrap();
        let path = file.into_temp_path().keep().unwrap();
        fs::write(&path, format!("{logs}witness outside {}\nquorum outside\n", self.key)).unwrap();
        path.display().to_string()
    }
}

/// Returns the key of one of a node's logs. The first is number 0.
pub fn log_key(node: &Node, number: u32) -> VerifierKey {
    let line = node.cmtpd(&["did", "--log", &number.to_string()]).succeeded().out();
    line.trim_end().strip_prefix("log ").unwrap().parse().unwrap()
}

/// Starts an ssh-agent with a new key, and returns it with the key's fingerprint.
fn start_agent(folder: &Path) -> (Running, String) {
    let socket = folder.join(SOCKET);
    let ssh = |name: &str| {
        let mut command = Command::new(name);
        command.current_dir(folder).env("SSH_AUTH_SOCK", &socket);
        command
    };
    stdout_of(ssh("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f", "key"]));
    let agent = Running::start(ssh("ssh-agent").args(["-D", "-a", SOCKET]).stdout(Stdio::null()));
    until("ssh-agent listens", || UnixStream::connect(&socket).ok());
    stdout_of(ssh("ssh-add").args(["-q", "key"]));
    let listing = stdout_of(ssh("ssh-keygen").args(["-l", "-f", "key"]));
    (agent, listing.split(' ').nth(1).unwrap().to_owned())
}

/// Returns a command that runs one of torchwood's programs in `folder`.
fn program(name: &str, folder: &Path) -> Command {
    let installed = env::var_os("CMTP_STANDARDS").expect("run tests/run standards");
    let mut command = Command::new(PathBuf::from(installed).join("bin").join(name));
    command.current_dir(folder);
    command
}

const DATABASE: &str = "witness.db";
const SOCKET: &str = "agent.sock";

#[test]
#[ignore = "tests/run standards"]
fn litewitness_cosigns_a_nodes_checkpoints() {
    let witness = Litewitness::start();
    let site = Site::new();
    let fixture = start_node(&site, &witness);
    let log = log_key(&fixture.node, 0);
    let policy = witness.write_policy(&[&log]);
    // The second checkpoint needs a consistency proof from the first.
    for name in ["first.cmtp", "second.cmtp"] {
        let proof = call_witnessed(&fixture, &policy, name);
        let verdict = verify(&fixture, &proof, &policy).succeeded().json();
        assert_eq!(verdict["standing"]["is"], "witnessed");
        assert_eq!(verdict["standing"]["witnesses"][0]["name"], "outside");
    }

    // A witness with the same name and another key does not count.
    let other = Litewitness::start();
    verify(&fixture, &fixture.home.file("first.cmtp"), &other.write_policy(&[&log])).exited(5);
}

#[test]
#[ignore = "tests/run standards"]
fn litewitness_cosigns_a_restored_log_only_once_it_is_registered() {
    let witness = Litewitness::start();
    let site = Site::new();
    let mut fixture = start_node(&site, &witness);
    let old_log = log_key(&fixture.node, 0);
    let old_policy = witness.write_policy(&[&old_log]);
    call_witnessed(&fixture, &old_policy, "kept.cmtp");
    let backup = site.folder.path().join("backup").display().to_string();
    fixture.node.cmtpd(&["backup", &backup]).succeeded();
    let lost = call_witnessed(&fixture, &old_policy, "lost.cmtp");

    fixture.node.stop();
    fixture.node.cmtpd(&["restore", &backup]).succeeded();
    fixture.node.relaunch();
    fixture.token = fixture.node.grant(&fixture.home.did, &GRANT);
    let new_log = log_key(&fixture.node, 1);
    let policy = witness.write_policy(&[&old_log, &new_log]);

    let early = fixture.home.file("early.cmtp");
    fixture.succeeds("call", ECHO, &["--receipt", "proof", "--save", early.to_str().unwrap()]);
    fixture.node.await_log("HTTP status 404");
    assert!(matches!(site.published(1).unwrap().signed_by(&witness.key), Ok(None)));
    verify(&fixture, &early, &policy).exited(5);

    witness.register(&new_log);
    let late = call_witnessed(&fixture, &policy, "late.cmtp");
    verify(&fixture, &late, &policy).succeeded();
    verify(&fixture, &late, &old_policy).exited(5);
    // The proof of the call that the restore dropped stays witnessed.
    verify(&fixture, &lost, &policy).succeeded();
}

/// Registers a new node's first log, and starts the node.
fn start_node(site: &Site, witness: &Litewitness) -> Fixture {
    witness.register(&site.log_key(0));
    let node = Node::start_in(&site.data(), &(site.config(&[]) + &witness.table()), &[]);
    let home = Home::new();
    let token = node.grant(&home.did, &GRANT);
    Fixture { node, home, token }
}

/// Makes a call that waits for the policy's witness, and returns the saved proof.
fn call_witnessed(fixture: &Fixture, policy: &str, name: &str) -> PathBuf {
    let proof = fixture.home.file(name);
    let path = proof.to_str().unwrap();
    fixture.succeeds(
        "call",
        ECHO,
        &["--receipt", "witnessed", "--witnesses", policy, "--save", path],
    );
    proof
}

fn verify(fixture: &Fixture, proof: &Path, policy: &str) -> Output {
    let proof = proof.to_str().unwrap();
    fixture.home.cmtp([
        "verify",
        proof,
        "--pin",
        &fixture.node.did,
        "--witnesses",
        policy,
        "--json",
    ])
}

const ECHO: &str = "0xS:echo";
const GRANT: [&str; 2] = ["--read", ECHO];
