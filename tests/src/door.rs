//! A door on a TCP port, as a reverse proxy for an API.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{self, Receiver};

use tempfile::NamedTempFile;

use crate::{Home, Node, signal};

/// A `cmtp door --for` or a `cmtpd door` on a free loopback port, killed on drop.
#[derive(Debug)]
pub struct ApiDoor {
    /// The address and port, such as `127.0.0.1:40123`.
    pub address: String,
    /// The directory of the proofs.
    pub proofs: PathBuf,
    process: Child,
    log: NamedTempFile,
    output: Mutex<Receiver<String>>,
}

impl ApiDoor {
    /// Starts a door for `api` that may write, with a token for all of the node's services.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(node: &Node, home: &Home, api: &str, options: &[&str]) -> Self {
        let token = node.grant(&home.did, &["--scope", "0xS:**", "--write", "0xS:**"]);
        let mut command = home.command();
        command.args(["door", &format!("cmtp://{}", node.address), "--token", &token]);
        Self::spawn(command.args(["--for", api, "--write", &format!("0xS:{api}:**")]).args(options))
    }

    /// Adds `--listen` to a `cmtp door --for` command, starts it and waits until it listens.
    ///
    /// # Panics
    /// If it does not start. The message has its log.
    pub fn spawn(command: &mut Command) -> Self {
        let mut door = Self::shared(command, PathBuf::new());
        let log = door.log();
        let after = log.split_once("proofs are stored in ").expect("the door has --for").1;
        door.proofs = after.lines().next().unwrap_or_default().into();
        door
    }

    /// Adds `--listen` to a `cmtpd door` command, starts it and waits until it listens.
    ///
    /// # Panics
    /// If it does not start. The message has its log.
    pub fn shared(command: &mut Command, proofs: PathBuf) -> Self {
        let log = NamedTempFile::new().expect("the temporary directory is writable");
        let stderr: File = log.reopen().expect("the file exists");
        command.args(["--listen", "127.0.0.1:0"]).stdout(Stdio::piped()).stderr(stderr);
        let mut process = command.spawn().expect("the program is built");
        let stdout = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let (mut lines, (sender, output)) = (stdout.lines().map_while(Result::ok), mpsc::channel());
        let address = lines.find_map(|line| {
            let url = line.split_once("listens on http").and_then(|(_, it)| it.split_once("://"));
            let address = url.and_then(|(_, rest)| rest.split(' ').next()).map(str::to_owned);
            if address.is_none() {
                sender.send(line).expect("the receiver is in scope");
            }
            address
        });
        std::thread::spawn(move || lines.try_for_each(|it| sender.send(it)));
        let output = Mutex::new(output);
        let mut door = Self { address: String::new(), proofs, process, log, output };
        door.address = address.unwrap_or_else(|| panic!("{}", door.log()));
        door
    }

    /// Returns the port.
    ///
    /// # Panics
    /// If the address has none.
    pub fn port(&self) -> u16 {
        self.address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port")
    }

    /// Returns the URL of a path, which starts with `/`.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns the file for the value of a `cmtp-message-id` header.
    pub fn proof(&self, id: &str) -> PathBuf {
        self.proofs.join(format!("{id}.cmtp"))
    }

    /// Returns what the door has written to standard error so far.
    ///
    /// # Panics
    /// If the log cannot be read.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log.path()).expect("the log is text")
    }

    /// Waits for the next line of standard output that contains `start`, and returns the rest of it.
    ///
    /// # Panics
    /// If the door exits first.
    pub fn output_after(&self, start: &str) -> String {
        let lines = self.output.lock().expect("no reader has panicked");
        let rest = lines.iter().find_map(|line| Some(line.split_once(start)?.1.to_owned()));
        rest.unwrap_or_else(|| panic!("the door never printed {start:?}: {}", self.log()))
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Stops the door with SIGTERM, and waits until it has exited.
    ///
    /// # Panics
    /// If it is not running.
    pub fn stop(&mut self) -> ExitStatus {
        signal(self.id(), "TERM");
        self.wait()
    }

    /// Waits until the door has exited.
    ///
    /// # Panics
    /// If it cannot be waited for.
    pub fn wait(&mut self) -> ExitStatus {
        self.process.wait().expect("the door is a child process")
    }
}

impl Drop for ApiDoor {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.process.kill();
        let _ended = self.process.wait();
    }
}
