//! A node, and a door to it.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use cmtp_tests::{Capture, Home, Node, OutputExt, Running};

/// A door and its owner.
pub struct Door {
    /// It comes first, so that it ends before `home` is removed.
    process: Running,
    pub home: Home,
    /// The owner's token for the node.
    pub token: String,
    pub socket: PathBuf,
    /// The first line of output, which has the port if there is one.
    pub announcement: String,
    capture: Capture,
}

/// An HTTP response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    /// In lower case.
    pub head: String,
    pub body: Vec<u8>,
}

impl Door {
    /// Starts a door for a new user, who may call all services and write to State.
    pub fn open(node: &Node, options: &[&str]) -> Self {
        Self::open_as(Home::new(), node, options)
    }

    /// Like [`Door::open`], for the user of `home`.
    pub fn open_as(home: Home, node: &Node, options: &[&str]) -> Self {
        let grant = ["--read", "0xS:**", "--read", "0xR:**", "--write", "0xS:**"];
        let token = node.grant(&home.did, &grant);
        let socket = home.file("door/socket");
        let mut command = home.command();
        command.args(["door", &format!("cmtp://{}", node.address), "--token", &token, "--socket"]);
        command.arg(&socket).args(options).stdout(Stdio::piped());
        let capture = Capture::new();
        let mut process = capture.attach(&mut command).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let door =
            Self { home, token, socket, announcement: line, process: process.into(), capture };
        assert!(door.announcement.contains("listens on"), "{}", door.log());
        door
    }

    /// Returns what the door has written to standard error so far.
    pub fn log(&self) -> String {
        self.capture.log()
    }

    /// Sends these bytes, and reads until the door closes the connection.
    pub fn send(&self, bytes: &[u8]) -> Vec<u8> {
        let mut stream = UnixStream::connect(&self.socket).unwrap();
        // The door may respond and close before it has read everything.
        let _closed = stream.write_all(bytes);
        let mut said = Vec::new();
        let _reset = stream.read_to_end(&mut said);
        said
    }

    /// Sends one request and returns the response. `head` omits `connection` and the empty line.
    pub fn ask(&self, head: &str, body: &[u8]) -> Answer {
        let head = format!("{}\r\nconnection: close\r\n\r\n", head.replace('\n', "\r\n"));
        Answer::read(&self.send(&[head.as_bytes(), body].concat()))
    }

    /// Runs `curl` and returns its output.
    pub fn curl(&self, arguments: &[&str]) -> Vec<u8> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--max-time", "60", "--unix-socket"]);
        let output = curl.arg(&self.socket).args(arguments).output().expect("curl is installed");
        output.succeeded();
        output.stdout
    }

    /// Stops the door as a service manager would. Returns whether it exited successfully.
    pub fn close(mut self) -> bool {
        let id = self.process.id().to_string();
        Command::new("kill").args(["-TERM", &id]).status().unwrap();
        self.process.wait().unwrap().success()
    }
}

impl Answer {
    /// Parses the first response in the bytes read from a connection.
    pub fn read(said: &[u8]) -> Self {
        let end = said.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        let Some(end) = end else {
            return Self { status: 0, head: String::new(), body: Vec::new() };
        };
        let head = String::from_utf8_lossy(&said[..end]).to_lowercase();
        let status = head.split(' ').nth(1).and_then(|it| it.parse().ok()).unwrap_or_default();
        Self { status, head, body: said[end + 4..].to_vec() }
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers(name).first().copied()
    }

    /// Returns all values of a header.
    pub fn headers(&self, name: &str) -> Vec<&str> {
        header_values(&self.head, name)
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns a member of the problem details in the body.
    pub fn problem(&self, member: &str) -> serde_json::Value {
        assert_eq!(self.header("content-type"), Some("application/problem+json"), "{self:?}");
        let mut problem: serde_json::Value = serde_json::from_slice(&self.body).unwrap();
        problem[member].take()
    }
}

/// Returns the values of the header `name` in the head of an HTTP message.
pub fn header_values<'a>(head: &'a str, name: &str) -> Vec<&'a str> {
    let lines = head.lines().filter_map(|line| line.split_once(": "));
    lines.filter_map(|(it, value)| (it == name).then_some(value)).collect()
}

/// Returns a new UUIDv7, as a client program would generate it.
pub fn uuid() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(1);
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let (count, time) = (COUNT.fetch_add(1, Ordering::Relaxed), format!("{time:012x}"));
    format!("{}-{}-7000-8000-{count:012x}", &time[..8], &time[8..])
}
