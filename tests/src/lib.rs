//! Shared helpers for cross-crate tests: real node, command-line and nats-server processes.
//!
//! Startup uses no fixed delays: each process reports when it is ready.

pub mod archive;
pub mod authority;
mod capture;
pub mod clock;
pub mod cluster;
pub mod contracts;
pub mod door;
mod fixture;
pub mod forged;
pub mod help;
pub mod http;
pub mod issuer;
pub mod jetstream;
mod kill_point;
pub mod load;
pub mod log;
pub mod login;
pub mod mesh;
pub mod modules;
mod nats;
pub mod network;
pub mod nkey;
pub mod notes;
pub mod random;
pub mod readers;
pub mod session;
pub mod shared_door;
mod size;
pub mod tunnel;
mod typing;
mod verdict;
mod volume;
pub mod website;
pub mod wire;
pub mod witness;

use std::env;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cmtp_codec::log::SignedCheckpoint;
pub use cmtp_harness::{OutputExt, assert_has, reserve_port, text};
use tempfile::TempDir;
use tokio::time::sleep;

pub use crate::capture::Capture;
pub use crate::fixture::Fixture;
pub use crate::kill_point::KillPoint;
pub use crate::nats::round_trip;
pub use crate::size::{is_full_size, size, size_from};
use crate::tunnel::Setup;
pub use crate::verdict::Verdict;
pub use crate::volume::{Ballast, Frozen, Volume};

/// A `cmtpd serve`, on a free loopback port, with a data directory of its own.
///
/// The node writes its log, the entries of reads, and checkpoints in the background. [`Node::log`],
/// [`Node::data`] and [`Node::checkpoint`] wait for them.
#[derive(Debug)]
pub struct Node {
    child: Mutex<Option<Child>>,
    /// `address:port`; the same after a restart.
    pub address: String,
    /// `did:key:…`.
    pub did: String,
    /// The `cmtpd` of the next start, and of commands.
    pub program: PathBuf,
    data: PathBuf,
    /// Removes the data directory on drop, if this node owns it.
    _folder: Option<TempDir>,
    wrapper: Vec<String>,
    capture: Arc<Capture>,
    /// Set if the node's address also leads to a tunnel.
    tunnel: Option<Setup>,
}

impl Node {
    /// Starts a node on a free port with this TOML configuration.
    ///
    /// # Panics
    /// If the node does not start. Its stderr is in the test's output.
    pub fn start(config: &str) -> Self {
        Self::start_wrapped(config, &[])
    }

    /// Like [`Node::start`], with a tunnel on the TCP port that has the number of the UDP port. See [`tunnel`].
    ///
    /// # Panics
    /// If the node does not come up.
    pub fn start_with_tunnel(config: &str) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut node = Self::stopped(folder.path());
        node._folder = Some(folder);
        node.tunnel = Some(Setup::default());
        node.started(config, &format!("127.0.0.1:{}", reserve_port()), Vec::new())
    }

    /// Like [`Node::start`], with a command prefix such as [`CONTRACT_PRIORITY`].
    ///
    /// # Panics
    /// If the node does not come up.
    pub fn start_wrapped(config: &str, wrapper: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut node = Self::start_in(folder.path(), config, wrapper);
        node._folder = Some(folder);
        node
    }

    /// Starts a node with its data in `data`, and `wrapper` as a command prefix.
    ///
    /// # Panics
    /// If the node does not come up.
    pub fn start_in(data: &Path, config: &str, wrapper: &[&str]) -> Self {
        Self::try_start_in(data, config, wrapper).expect("cmtpd says that it listens")
    }

    /// Like [`Node::start_in`], but returns `None` if the node exits before it listens.
    ///
    /// # Panics
    /// If the configuration can't be written.
    pub fn try_start_in(data: &Path, config: &str, wrapper: &[&str]) -> Option<Self> {
        Some(Self::launch_in(data, config, wrapper)).filter(Self::is_started)
    }

    /// Like [`Node::start_in`], but returns a stopped node, with its log, if it exits before it listens.
    ///
    /// # Panics
    /// If the configuration can't be written.
    pub fn launch_in(data: &Path, config: &str, wrapper: &[&str]) -> Self {
        let wrapper = wrapper.iter().map(|&word| word.to_owned()).collect();
        Self::stopped(data).launch(config, &format!("127.0.0.1:{}", reserve_port()), wrapper)
    }

    /// Starts a node that listens on `listen`. Creates `data` if necessary.
    ///
    /// # Panics
    /// If the node does not come up.
    pub fn start_at(data: &Path, config: &str, listen: &str, wrapper: Vec<String>) -> Self {
        Self::stopped(data).started(config, listen, wrapper)
    }

    fn started(self, config: &str, listen: &str, wrapper: Vec<String>) -> Self {
        std::fs::create_dir_all(&self.data).expect("the data directory is created");
        let node = self.launch(config, listen, wrapper);
        assert!(node.is_started(), "cmtpd says that it listens");
        node
    }

    fn launch(mut self, config: &str, listen: &str, wrapper: Vec<String>) -> Self {
        std::fs::write(self.data.join("cmtpd.toml"), config).expect("the configuration is written");
        self.wrapper = wrapper;
        if let Some((child, address, did)) = self.spawn(listen) {
            *self.child() = Some(child);
            self.address = address;
            self.did = did;
        }
        self
    }

    /// Whether it was started, and not killed since.
    pub fn is_started(&self) -> bool {
        self.child().is_some()
    }

    /// Starts a node with its most detailed log.
    ///
    /// # Panics
    /// If the node does not come up.
    pub fn start_logging(config: &str) -> Self {
        Self::start_wrapped(config, &["env", "RUST_LOG=trace,access=info"])
    }

    /// Returns the log of all its starts. See [`Capture::log`].
    pub fn log(&self) -> String {
        self.capture.log()
    }

    /// Waits until the log contains `text`, and returns the log.
    pub fn await_log(&self, text: &str) -> String {
        self.capture.await_log(text)
    }

    /// See [`Capture::assert_log_lacks`].
    #[track_caller]
    pub fn assert_log_lacks(&self, secret: &str) {
        self.capture.assert_log_lacks(secret);
    }

    /// Waits for the node to exit and returns its log.
    pub fn into_log(mut self) -> String {
        self.wait();
        self.log()
    }

    /// Restarts a stopped node on the same address.
    ///
    /// # Panics
    /// If the node does not come up.
    pub fn restart(&mut self) {
        *self.child() = Some(self.spawn(&self.address).expect("cmtpd says that it listens").0);
    }

    /// Stops the node if it runs, and starts it again.
    ///
    /// # Panics
    /// If it does not start.
    pub fn relaunch(&self) {
        let mut child = self.child();
        if let Some(mut running) =
            child.take().and_then(|mut it| it.try_wait().ok()?.is_none().then_some(it))
        {
            signal(running.id(), "TERM");
            running.wait().expect("it ends");
        }
        *child = Some(self.spawn(&self.address).expect("cmtpd says that it listens").0);
    }

    /// Returns the process, its address and its DID, or `None` if it exits before it listens.
    fn spawn(&self, listen: &str) -> Option<(Child, String, String)> {
        let listen: &str = match listen.strip_suffix(":0").filter(|_| self.tunnel.is_some()) {
            Some(host) => &format!("{host}:{}", reserve_port()),
            None => listen,
        };
        self.configure_tunnel(listen);
        let mut command = match self.wrapper.split_first() {
            None => Command::new(&self.program),
            Some((wrapper, arguments)) => {
                let mut command = Command::new(wrapper);
                command.args(arguments).arg(&self.program);
                command
            }
        };
        let mut child = self
            .capture
            .attach(&mut command)
            .args(["serve", "--listen", listen, "--config"])
            .arg(self.data.join("cmtpd.toml"))
            .arg("--data")
            .arg(&self.data)
            .env_remove(tunnel::TRANSPORT)
            .stdout(Stdio::piped())
            .spawn()
            .expect("cmtpd starts");
        let stdout = child.stdout.take().expect("stdout is piped");
        let Some(line) = BufReader::new(stdout).lines().next() else {
            stop(&mut child);
            return None;
        };
        let line = line.expect("its line is text");
        let mut words = line.split_whitespace();
        let address = words.nth(3).expect("an address").to_owned();
        let did = words.nth(1).expect("a DID").to_owned();
        Some((child, address, did))
    }

    /// A test may have replaced the file since the last call.
    fn configure_tunnel(&self, listen: &str) {
        if let Some(tunnel) = &self.tunnel {
            tunnel.apply(&self.data.join("cmtpd.toml"), listen);
        }
    }

    fn child(&self) -> MutexGuard<'_, Option<Child>> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Kills it as `kill -9` does.
    pub fn kill(&mut self) {
        self.child().take().iter_mut().for_each(stop);
    }

    /// Returns a stopped node with its data in `data`.
    pub fn stopped(data: &Path) -> Self {
        let (address, did) = (String::new(), String::new());
        Self {
            child: Mutex::new(None),
            address,
            did,
            program: binary("cmtpd"),
            data: data.to_owned(),
            _folder: None,
            wrapper: Vec::new(),
            capture: Arc::default(),
            tunnel: tunnel::is_forced().then(Setup::default),
        }
    }

    /// Returns the process ID.
    ///
    /// # Panics
    /// If there is no such process.
    pub fn id(&self) -> u32 {
        self.child().as_ref().expect("the node was started").id()
    }

    /// Returns the peak resident memory of the process, in MiB.
    ///
    /// # Panics
    /// If it does not run.
    pub fn peak_memory(&self) -> u64 {
        peak_memory(self.id())
    }

    /// Sends a signal, such as `TERM`.
    ///
    /// # Panics
    /// If there is no such process.
    pub fn signal(&self, name: &str) {
        if name == "STOP" {
            // A later reader would wait for the queues of a stopped process.
            self.capture.await_lines();
            self.capture.await_entries();
        }
        if name == "HUP" {
            self.configure_tunnel(&self.address);
        }
        signal(self.id(), name);
    }

    /// Reloads the configuration, and waits for the policies and the HTTPS listener too. The log has
    /// its line about the reload before those follow.
    ///
    /// # Panics
    /// If the node rejects the configuration file.
    #[track_caller]
    pub fn reload(&self) {
        let output = self.cmtpd(&["reload", "--json"]);
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        assert!(report["reloaded"] == true, "{}", output.both());
    }

    /// Returns the wakeup count of each thread with this name.
    ///
    /// # Panics
    /// If there is no such process.
    pub fn wakes(&self, name: &str) -> Vec<u64> {
        let id = self.id();
        let threads = std::fs::read_dir(format!("/proc/{id}/task")).expect("the node runs");
        let wakes = |thread: std::io::Result<std::fs::DirEntry>| {
            let status = std::fs::read_to_string(thread.ok()?.path().join("status")).ok()?;
            let says =
                |key: &str| Some(status.lines().find_map(|line| line.strip_prefix(key))?.trim());
            (says("Name:")? == name).then(|| says("voluntary_ctxt_switches:")?.parse().ok())?
        };
        threads.filter_map(wakes).collect()
    }

    /// Waits for the process to exit.
    ///
    /// # Panics
    /// If the exit status is unavailable.
    pub fn wait(&mut self) -> std::process::ExitStatus {
        self.child().as_mut().expect("the node was started").wait().expect("it ends")
    }

    /// Sends SIGTERM, and waits for the process to exit.
    ///
    /// # Panics
    /// If its exit code is not 0.
    #[track_caller]
    pub fn stop(&mut self) {
        self.signal("TERM");
        assert_eq!(self.wait().code(), Some(0), "the node stops in order");
    }

    /// Runs `cmtpd` with this node's data directory. `cmtpd journal` and a dry run wait as [`Node::data`] does.
    ///
    /// # Panics
    /// If it does not start.
    pub fn cmtpd(&self, arguments: &[&str]) -> Output {
        if arguments.first() == Some(&"journal") || arguments.contains(&"--dry-run") {
            self.capture.await_entries();
        }
        if arguments.first() == Some(&"reload") {
            self.configure_tunnel(&self.address);
        }
        Command::new(&self.program)
            .env_remove(tunnel::TRANSPORT)
            .args(arguments)
            .arg("--data")
            .arg(&self.data)
            .output()
            .expect("cmtpd starts")
    }

    /// Reads the journal with an independent Python reader, written from chapter 17 alone.
    ///
    /// # Panics
    /// If the reader finds the journal corrupt.
    pub fn read_by_peer(&self) -> serde_json::Value {
        let output = python()
            .arg(root().join("tests/peer/journal.py"))
            .arg(self.data().join("journal"))
            .arg(&self.did)
            .output()
            .expect("the reader starts");
        let text = output.out();
        assert!(output.status.success(), "{text}{}", output.err());
        serde_json::from_str(&text).expect("the reader writes JSON")
    }

    /// Grants a token to `to`, for example `grant(did, &["--read", "0xS:**"])`.
    ///
    /// # Panics
    /// If `cmtpd grant` fails.
    pub fn grant(&self, to: &str, arguments: &[&str]) -> String {
        let output = self.cmtpd(&[&["grant", "--to", to], arguments].concat());
        output.succeeded().out().trim().to_owned()
    }

    /// The URL of a target at this node.
    pub fn url(&self, target: &str) -> String {
        format!("cmtp://{}/{target}", self.address)
    }

    /// Returns the data directory, once its journal has the entry of each response so far.
    ///
    /// Call this again for each reader of the journal, instead of storing the path.
    pub fn data(&self) -> &Path {
        self.capture.await_entries();
        &self.data
    }

    /// Waits for a checkpoint of the first transparency log that covers all entries so far.
    pub fn checkpoint(&self) -> SignedCheckpoint {
        let entries = load::entries(self).len() as u64;
        witness::until("a checkpoint covers all entries", || {
            let note = std::fs::read_to_string(self.data.join("log/0/checkpoint")).ok()?;
            SignedCheckpoint::parse(&note).ok().filter(|it| it.untrusted().size >= entries)
        })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.child().iter_mut().for_each(|child| self.capture.drain(child));
        self.kill();
    }
}

/// A user's home directory with an identity.
#[derive(Debug)]
pub struct Home {
    directory: TempDir,
    /// `did:key:…`.
    pub did: String,
}

impl Home {
    /// Creates a home with `cmtp id new`.
    ///
    /// # Panics
    /// If that fails.
    pub fn new() -> Self {
        let home = Self::empty();
        let output = home.cmtp(["id", "new"]);
        output.succeeded();
        let output = home.cmtp(["id", "show"]);
        let did = output.out().trim().to_owned();
        Self { did, ..home }
    }

    /// Creates a home without an identity.
    ///
    /// # Panics
    /// If the temporary directory can't be created.
    pub fn empty() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        Self { directory, did: String::new() }
    }

    /// Runs `cmtp` with this home.
    ///
    /// # Panics
    /// If it does not start.
    pub fn cmtp<S: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = S>) -> Output {
        self.command().args(arguments).output().expect("cmtp starts")
    }

    /// Starts an echo load on a node in the background. `arguments` set the duration and the
    /// output.
    ///
    /// # Panics
    /// If `cmtp` does not start.
    pub fn bench<S: AsRef<OsStr>>(
        &self,
        node: &Node,
        arguments: impl IntoIterator<Item = S>,
    ) -> Running {
        let token = node.grant(&self.did, &["--read", "0xS:echo"]);
        let mut command = self.command();
        command.args(["bench", &node.url("0xS:echo"), "--token", &token, "--pin", &node.did]);
        command.args(arguments).stdout(Stdio::null()).stderr(Stdio::null());
        Running(command.spawn().expect("cmtp starts"))
    }

    /// Returns a `cmtp` command with this home and none of the developer's own settings.
    ///
    /// # Panics
    /// If it was not built.
    pub fn command(&self) -> Command {
        self.command_of(&binary("cmtp"))
    }

    /// Like [`Home::command`], for another program.
    pub fn command_of(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env("CMTP_HOME", self.directory.path()).stdin(Stdio::null());
        for own in OWN {
            command.env_remove(own);
        }
        command
    }

    /// A file in this home.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

/// A background process, killed on drop.
#[derive(Debug)]
pub struct Running(Child);

impl Running {
    /// Starts a command.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(command: &mut Command) -> Self {
        Self(command.spawn().expect("it starts"))
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends SIGINT, as Ctrl-C does, and waits for it to exit.
    ///
    /// # Panics
    /// If the exit status is unavailable.
    pub fn interrupt(&mut self) -> std::process::ExitStatus {
        signal(self.0.id(), "INT");
        self.0.wait().expect("it was started")
    }

    /// Whether it has exited.
    ///
    /// # Panics
    /// If the process status is unavailable.
    pub fn has_exited(&mut self) -> bool {
        self.0.try_wait().expect("it was started").is_some()
    }
}

impl From<Child> for Running {
    fn from(child: Child) -> Self {
        Self(child)
    }
}

impl Deref for Running {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Running {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        stop(&mut self.0);
    }
}

impl Default for Home {
    fn default() -> Self {
        Self::new()
    }
}

/// A nats-server on a free loopback port.
#[derive(Debug)]
pub struct NatsServer {
    child: Option<Child>,
    arguments: Vec<String>,
    /// `nats://…`; the same after a restart.
    pub url: String,
}

impl NatsServer {
    /// Starts the server from the tests' virtual environment.
    ///
    /// # Panics
    /// If it is not installed or does not come up.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Like [`NatsServer::start`], with extra arguments.
    ///
    /// # Panics
    /// As [`NatsServer::start`].
    pub fn start_with(arguments: &[&str]) -> Self {
        let arguments: Vec<String> = arguments.iter().map(|&word| word.to_owned()).collect();
        let (child, address) = spawn_nats(&reserve_port().to_string(), &arguments);
        Self { child: Some(child), arguments, url: format!("nats://{address}") }
    }

    /// Kills it as `kill -9` does.
    pub fn kill(&mut self) {
        self.child.take().iter_mut().for_each(stop);
    }

    /// Sends a signal, such as `STOP`.
    ///
    /// # Panics
    /// If it does not run.
    pub fn signal(&self, name: &str) {
        signal(self.child.as_ref().expect("it was started").id(), name);
    }

    /// Restarts a killed server on the same port.
    ///
    /// # Panics
    /// If it does not come up.
    pub fn restart(&mut self) {
        let port = self.url.rsplit(':').next().expect("a port");
        self.child = Some(spawn_nats(port, &self.arguments).0);
    }
}

impl Drop for NatsServer {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn_nats(port: &str, arguments: &[String]) -> (Child, String) {
    let mut child = Command::new(virtual_environment().join("bin/nats-server"))
        .args(["--addr", "127.0.0.1", "--port", port])
        .args(arguments)
        .stderr(Stdio::piped())
        .spawn()
        .expect("nats-server starts: run tests/run, which installs it");
    let mut lines = BufReader::new(child.stderr.take().expect("stderr is piped")).lines();
    let mut address = None;
    for line in lines.by_ref() {
        let line = line.expect("the log is text");
        if let Some((_, listens_on)) = line.split_once("Listening for client connections on ") {
            address = Some(listens_on.trim().to_owned());
        }
        if line.contains("Server is ready") {
            break;
        }
    }
    // Keep draining the pipe, or the server blocks once it is full.
    std::thread::spawn(move || lines.for_each(drop));
    (child, address.expect("nats-server says where it listens"))
}

/// A command prefix for a node that runs contracts. Without root it only prints a warning.
///
/// The node lowers the priority of contracts by 10. Beside other tests they would miss their deadlines; this cancels it out.
pub const CONTRACT_PRIORITY: [&str; 3] = ["nice", "-n", "-10"];

/// A command prefix for a node that writes the access log.
pub const ACCESS_LOG: [&str; 4] = ["sh", "-c", "exec \"$@\" --access-log", "sh"];

/// Variables of `cmtp` that the developer may have set.
const OWN: [&str; 10] = [
    "CMTP_URL",
    "CMTP_TOKEN",
    "CMTP_IDENTITY",
    "CMTP_PERSONA",
    "CMTP_PASSPHRASE",
    "CMTP_UNLOCKED_FOR",
    "HTTPS_PROXY",
    "https_proxy",
    "ALL_PROXY",
    "all_proxy",
];

/// Returns the Python of the tests' virtual environment, which has `tests/requirements.txt`
/// installed.
pub fn python() -> Command {
    Command::new(virtual_environment().join("bin/python"))
}

/// Returns the Python that has `tests/tests/parity/requirements.txt` installed.
///
/// # Panics
/// If `tests/run` has not installed it.
pub fn parity_python() -> Command {
    let environment =
        std::env::var_os("CMTP_PARITY_VENV").expect("run tests/run, which installs it");
    let mut command = Command::new(PathBuf::from(environment).join("bin/python"));
    // The clients would otherwise use a proxy that the developer has configured.
    command.env("no_proxy", "127.0.0.1");
    command
}

/// Returns the peak resident memory of a process, in MiB.
///
/// # Panics
/// If it does not run.
pub fn peak_memory(id: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("VmHWM");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("KiB") / 1024
}

/// Runs a command to its end, and returns its standard output. The output also goes to the test's own.
///
/// # Panics
/// If the command fails.
pub fn stdout_of(command: &mut Command) -> String {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let stdout = output.out();
    print!("{stdout}");
    assert!(output.status.success(), "{command:?}: {}", output.status);
    stdout
}

/// Sends a signal, such as `STOP`, to a process that a test started.
///
/// # Panics
/// If there is no such process.
pub fn signal(id: u32, name: &str) {
    let status = Command::new("kill").args(["-s", name, &id.to_string()]).status();
    assert!(status.expect("kill starts").success(), "process {id} runs");
}

/// Waits until a condition is true, with a timeout long enough for a busy machine.
///
/// # Panics
/// On timeout.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let begun = Instant::now();
    let mut checking = begun;
    while !holds().await {
        assert!(begun.elapsed() < PATIENCE, "{what}");
        sleep(pause_after(checking.elapsed())).await;
        checking = Instant::now();
    }
}

/// Returns the pause after a check that took this long.
///
/// Many checks start a process. At a fixed interval they would take the CPU from the awaited work.
fn pause_after(check: Duration) -> Duration {
    (2 * check).clamp(PACE, 10 * PACE)
}

/// Copies a directory recursively. The destination may already exist.
///
/// Files that disappear meanwhile are skipped, because a running node rewrites files under
/// temporary names.
///
/// # Panics
/// If the copy fails.
pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("the folder to copy to");
    for entry in std::fs::read_dir(from).expect("the folder to copy") {
        let entry = entry.expect("what is in the folder");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else if let Err(error) = std::fs::copy(entry.path(), target) {
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{}", entry.path().display());
        }
    }
}

/// Lists the files below a directory that have one of these extensions.
///
/// # Panics
/// If a directory can't be read.
pub fn files(directory: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    files_of(std::fs::read_dir(directory).expect("the directory exists"), extensions)
}

fn files_of(entries: std::fs::ReadDir, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            match std::fs::read_dir(&path) {
                // A running door removes its staging directories.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                entries => found.extend(files_of(entries.expect("a readable one"), extensions)),
            }
        } else if path
            .extension()
            .is_some_and(|it| extensions.iter().any(|extension| it == *extension))
        {
            found.push(path);
        }
    }
    found
}

/// The `src` folders of the codec, the client and the node, with all of their inner crates.
pub fn source_folders() -> Vec<PathBuf> {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).expect("a manifest");
    let (_, rest) = manifest.split_once("\ndefault-members = [").expect("a list of members");
    let (members, _) = rest.split_once(']').expect("the list ends");
    members
        .split('"')
        .filter(|member| member.starts_with("cmtp-") && *member != "cmtp-spec")
        .map(|member| root().join(member).join("src"))
        .collect()
}

/// The workspace's root.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A binary of the workspace, as `tests/run` built it.
///
/// # Panics
/// If it is not there.
pub fn binary(name: &str) -> PathBuf {
    let path = PathBuf::from(env::var_os("CMTP_BIN").expect(RUN)).join(name);
    assert!(path.exists(), "{} is missing: {RUN}", path.display());
    path
}

fn virtual_environment() -> PathBuf {
    PathBuf::from(env::var_os("CMTP_VENV").expect(RUN))
}

fn stop(child: &mut Child) {
    // The process may have exited already.
    let _ended = child.kill();
    let _ended = child.wait();
}

/// A timeout longer than anything that a test waits for.
const PATIENCE: Duration = Duration::from_secs(60);
/// The shortest polling interval.
pub const PACE: Duration = Duration::from_millis(20);
const RUN: &str = "run tests/run, which builds and installs what this test needs";
