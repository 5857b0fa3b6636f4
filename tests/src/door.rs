//! A door on a TCP port, as a reverse proxy for an API.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};

use crate::{Capture, Home, Node, Running, binary, signal};

/// A `cmtp door --for` or a `cmtpd door` on a free loopback port, killed on drop, or a node's own
/// HTTPS listener.
#[derive(Debug)]
pub struct ApiDoor {
    /// The address and port, such as `127.0.0.1:40123`.
    pub address: String,
    /// The directory of the proofs.
    pub proofs: PathBuf,
    kind: Kind,
    capture: Arc<Capture>,
    output: Mutex<Receiver<String>>,
}

#[derive(Debug)]
enum Kind {
    Process(Running),
    /// The process id and the data directory of a node.
    InNode(u32, PathBuf),
}

impl ApiDoor {
    /// Starts a door for `api` that may write, with a token for all of the node's services.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(node: &Node, home: &Home, api: &str, options: &[&str]) -> Self {
        let token = node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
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
        let capture = Arc::new(Capture::new());
        capture.attach(command).args(["--listen", "127.0.0.1:0"]).stdout(Stdio::piped());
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
        let kind = Kind::Process(process.into());
        let mut door = Self { address: String::new(), proofs, kind, capture, output };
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
        let file = self.proofs.join(format!("{id}.cmtp"));
        if let Kind::InNode(_, data) = &self.kind {
            let mut show = Command::new(binary("cmtp"));
            show.args(["audit", "show"]).arg(data).args([id, "--save"]).arg(&file);
            show.env("CMTP_HOME", &self.proofs);
            // A stream whose client has left gets its final seal a moment later.
            crate::witness::until("the journal has the message", || {
                show.output().ok()?.status.success().then_some(())
            });
        }
        file
    }

    /// Returns the HTTPS listener of a node. Proofs that are taken from its journal go to `proofs`.
    pub fn in_node(node: &Node, port: u16, proofs: PathBuf) -> Self {
        Self {
            address: format!("127.0.0.1:{port}"),
            proofs,
            kind: Kind::InNode(node.id(), node.data().to_owned()),
            capture: Arc::clone(&node.capture),
            output: Mutex::new(mpsc::channel().1),
        }
    }

    /// Returns whether this is a node's own listener.
    pub const fn is_in_node(&self) -> bool {
        matches!(self.kind, Kind::InNode(..))
    }

    /// Returns the door's standard error. See [`Capture::log`].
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
        match &self.kind {
            Kind::Process(child) => child.id(),
            Kind::InNode(id, _) => *id,
        }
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
        let Kind::Process(child) = &mut self.kind else { panic!("the node owns its listener") };
        child.wait().expect("the door is a child process")
    }
}

impl Drop for ApiDoor {
    fn drop(&mut self) {
        if let Kind::Process(child) = &mut self.kind {
            self.capture.drain(child);
        }
    }
}
