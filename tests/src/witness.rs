//! Witness processes, and a node whose log they watch. All helpers panic on failure.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use cmtp_codec::log::{Growth, SignedCheckpoint, VerifierKey};
use cmtp_codec::{Digest, Entry};
use data_encoding::HEXLOWER;
use tempfile::TempDir;

use crate::{Node, OutputExt, binary, reserve_port};

/// A `cmtpd witness`.
#[derive(Debug)]
pub struct Witness {
    child: Option<Child>,
    /// Holds its policy, its log, and in `data` its data directory.
    pub folder: TempDir,
    /// `address:port`; the same after a restart.
    pub listen: String,
    /// The key that verifies its signatures.
    pub key: VerifierKey,
}

impl Witness {
    /// Starts a witness for `logs`, which has one policy line per log.
    pub fn start(logs: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("policy"), format!("{logs}\nquorum none\n")).unwrap();
        let (child, listen, key) = spawn(folder.path(), &format!("127.0.0.1:{}", reserve_port()));
        Self { child: Some(child), folder, listen, key }
    }

    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.child.as_ref().expect("the witness runs").id()
    }

    /// Kills it as `kill -9` does.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Restarts a stopped witness on the same address.
    pub fn restart(&mut self) {
        let (child, listen, key) = spawn(self.folder.path(), &self.listen);
        assert_eq!((&listen, &key), (&self.listen, &self.key), "it is the same witness");
        self.child = Some(child);
    }

    /// Sends an add-checkpoint request and returns the response status and body.
    pub fn add(&self, growth: &Growth) -> (u16, String) {
        self.post(growth.to_string().as_bytes()).unwrap()
    }

    /// Like [`Witness::add`], with any body. Returns `None` if the witness exits before it
    /// responds.
    pub fn post(&self, body: &[u8]) -> Option<(u16, String)> {
        let length = body.len();
        let head = format!(
            "POST /add-checkpoint HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
        );
        let (head, body) = http(&self.listen, &[head.as_bytes(), body].concat())?;
        if head.starts_with("HTTP/1.1 409") {
            assert!(head.contains("content-type: text/x.tlog.size"), "{head}");
        }
        Some((head[9..12].parse().ok()?, String::from_utf8(body).ok()?))
    }

    /// Returns the checkpoint that the witness reports for a log.
    pub fn seen(&self, origin: &str) -> Option<SignedCheckpoint> {
        let name = HEXLOWER.encode(&Digest::of(origin.as_bytes()).0);
        let (head, note) = get(&self.listen, &format!("/{name}/checkpoint"))?;
        if !head.starts_with("HTTP/1.1 200") {
            return None;
        }
        let note = SignedCheckpoint::parse(std::str::from_utf8(&note).unwrap()).unwrap();
        assert!(matches!(note.signed_by(&self.key), Ok(Some(_))), "{note}");
        Some(note)
    }

    /// Returns this witness's table for a node's configuration.
    pub fn table(&self) -> String {
        format!("[[log.witness]]\nkey = \"{}\"\nurl = \"http://{}\"\n", self.key, self.listen)
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(folder: &Path, listen: &str) -> (Child, String, VerifierKey) {
    let mut child = Command::new(binary("cmtpd"))
        .args(["witness", "--listen", listen, "--data"])
        .arg(folder.join("data"))
        .arg("--policy")
        .arg(folder.join("policy"))
        .stdout(Stdio::piped())
        // The witness logs every fork, and there are many.
        .stderr(fs::File::create(folder.join("log")).unwrap())
        .spawn()
        .unwrap();
    let stdout = child.stdout.take().unwrap();
    let line = BufReader::new(stdout).lines().next().expect("it says that it listens").unwrap();
    let words: Vec<_> = line.split(' ').collect();
    let listen = words[4].strip_prefix("http://").unwrap().to_owned();
    (child, listen, words[6].parse().unwrap())
}

/// Sends a request and returns the response head and body, or `None` if there is no response.
pub fn http(address: &str, request: &[u8]) -> Option<(String, Vec<u8>)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).ok()?;
    stream.write_all(request).ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok()?;
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
    Some((String::from_utf8(answer[..end].to_vec()).ok()?, answer[end + 4..].to_vec()))
}

/// Like [`http`], for a GET.
pub fn get(address: &str, path: &str) -> Option<(String, Vec<u8>)> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    http(address, request.as_bytes())
}

/// A node's data directory before its first start, and the policy lines that name its logs.
#[derive(Debug)]
pub struct Site {
    /// Holds the data directory.
    pub folder: TempDir,
    /// The loopback port on which the node serves HTTP.
    pub http: u16,
}

impl Default for Site {
    fn default() -> Self {
        Self::new()
    }
}

impl Site {
    /// Creates an empty site.
    pub fn new() -> Self {
        Self { folder: tempfile::tempdir().unwrap(), http: reserve_port() }
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Returns the key of one of the node's logs. Initializes the node if necessary.
    pub fn log_key(&self, number: u32) -> VerifierKey {
        fs::create_dir_all(self.data()).unwrap();
        let node = Node::stopped(&self.data());
        let output = node.cmtpd(&["did", "--log", &number.to_string()]);
        let line = output.out();
        line.trim_end().strip_prefix("log ").unwrap().parse().unwrap()
    }

    /// Returns policy lines for the node's first logs.
    pub fn logs(&self) -> String {
        (0..3).map(|number| format!("log {}\n", self.log_key(number))).collect()
    }

    /// A configuration with these witnesses.
    pub fn config(&self, witnesses: &[&Witness]) -> String {
        let tables: String = witnesses.iter().map(|witness| witness.table()).collect();
        let listen = self.http;
        format!(
            "[http]\nlisten = \"127.0.0.1:{listen}\"\n[journal]\nsegment-bytes = 1048576\n[log]\ninterval-ms = 50\n{tables}"
        )
    }

    /// Starts the node with `wrapper` as a command prefix.
    pub fn start(&self, witnesses: &[&Witness], wrapper: &[&str]) -> Node {
        fs::create_dir_all(self.data()).unwrap();
        Node::start_in(&self.data(), &self.config(witnesses), wrapper)
    }

    /// Runs a node that is expected to exit with an error, and returns its output.
    pub fn refused(&self) -> Output {
        let node = Node::stopped(&self.data());
        let config = self.data().join("cmtpd.toml");
        let config = config.to_str().unwrap();
        let output = node.cmtpd(&["serve", "--listen", "127.0.0.1:0", "--config", config]);
        output.exited(1);
        output
    }

    /// Returns the checkpoint that the node publishes for a log.
    pub fn published(&self, number: u32) -> Option<SignedCheckpoint> {
        let path = format!("/log/{number}/checkpoint");
        let (head, note) = get(&format!("127.0.0.1:{}", self.http), &path)?;
        let note = String::from_utf8(note).unwrap();
        head.starts_with("HTTP/1.1 200").then(|| SignedCheckpoint::parse(&note).unwrap())
    }

    /// The entries of a small log.
    pub fn entries(&self, number: u32, size: u64) -> Vec<Entry> {
        assert!(size < 256);
        let path = format!("/log/{number}/tile/entries/000.p/{size}");
        let (_, bundle) = get(&format!("127.0.0.1:{}", self.http), &path).unwrap();
        let entries = bundle.as_chunks::<{ 2 + Entry::LENGTH }>().0.iter();
        entries.map(|it| Entry::from_bytes(it[2..].try_into().unwrap()).unwrap()).collect()
    }
}

/// Polls until `look` returns a value.
pub fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let checking = Instant::now();
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "never: {what}");
        thread::sleep(crate::pause_after(checking.elapsed()));
    }
}

/// A timeout longer than any expected event takes.
const PATIENCE: Duration = Duration::from_secs(120);
