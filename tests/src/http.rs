//! A minimal client for a node's HTTP endpoints, and HTTP test services.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::Running;

/// Sends a GET and returns the response head and body.
///
/// # Errors
/// If the connection fails or the response is truncated.
pub fn get(port: u16, path: &str) -> io::Result<(String, Vec<u8>)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
    let head = String::from_utf8_lossy(&answer[..end]).into_owned();
    let body = answer.split_off(end + 4);
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    if length.is_some_and(|length| length.parse() != Ok(body.len())) {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok((head, body))
}

/// Compresses a body for `content-encoding: gzip`.
pub fn gzip(body: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body.as_ref()).and_then(|()| encoder.finish()).expect("a vector takes all")
}

/// An HTTP service, in a process that is killed on drop.
#[derive(Debug)]
pub struct Service {
    child: Running,
    /// The line that announces its listening address.
    pub place: String,
}

impl Service {
    /// Starts the service and waits for its listening address.
    ///
    /// # Panics
    /// If it exits first.
    pub fn start(command: &mut Command) -> Self {
        let child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
        let mut child = child.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        let place = lines.next().and_then(Result::ok);
        let place = place.unwrap_or_else(|| panic!("{command:?} does not say where it listens"));
        std::thread::spawn(move || lines.for_each(drop));
        Self { child: child.into(), place }
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the last number in that line that is not part of an address.
    ///
    /// # Panics
    /// If there is none.
    pub fn port(&self) -> u16 {
        let mut words =
            self.place.split(|it: char| !it.is_ascii_digit()).filter(|it| !it.is_empty());
        let port = words.rfind(|word| word.len() > 3).expect("it names a port");
        port.parse().expect("a port is a number")
    }
}

/// The configuration of routes for reads and writes of `target`, with `more` lines in each.
pub fn routes(target: &str, to: &str, more: &str) -> String {
    let route =
        |opcode| format!("[[route]]\ntarget = \"{opcode}:{target}\"\nto = \"{to}\"\n{more}\n");
    ["0xS", "0xSW"].map(route).concat()
}
