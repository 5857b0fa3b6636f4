//! A service on a bare socket, whose headers no client library would send.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc;
use std::thread;

/// A service that replies until it is dropped.
pub(crate) struct Raw(TcpStream);

impl Raw {
    /// Echoes each request. The body `bad N` selects the header lines at index N, and an empty body
    /// selects the first.
    pub(crate) fn start(url: &str, subject: &str, headers: &'static [&'static [u8]]) -> Self {
        let stream = TcpStream::connect(url.strip_prefix("nats://").unwrap()).unwrap();
        let (mut out, mut lines) =
            (stream.try_clone().unwrap(), BufReader::new(stream.try_clone().unwrap()));
        let hello = "CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true}";
        write!(out, "{hello}\r\nSUB {subject} 1\r\nPING\r\n").unwrap();
        let (ready, is_ready) = mpsc::channel();
        thread::spawn(move || {
            let mut line = String::new();
            while lines.read_line(&mut line).is_ok_and(|length| length > 0) {
                let words: Vec<_> = line.split_whitespace().collect();
                match words.as_slice() {
                    ["PONG"] => ready.send(()).unwrap(),
                    ["PING"] => out.write_all(b"PONG\r\n").unwrap(),
                    // A message with headers includes their length.
                    ["MSG" | "HMSG", _, _, reply, head @ .., length] => {
                        let mut payload = vec![0; length.parse::<usize>().unwrap() + 2];
                        lines.read_exact(&mut payload).unwrap();
                        let head = head.first().map_or(0, |head| head.parse().unwrap());
                        let text = String::from_utf8(payload.split_off(head)).unwrap();
                        let number = match text.trim_end() {
                            "" => Some(0),
                            text => text.strip_prefix("bad ").map(|it| it.parse().unwrap()),
                        };
                        let (verb, head) = match number {
                            Some(number) => {
                                let lines: &[u8] = headers[number];
                                ("HPUB", [b"NATS/1.0\r\n", lines, b"\r\n\r\n"].concat())
                            }
                            None => ("PUB", Vec::new()),
                        };
                        let all = head.len() + text.len() - 2;
                        let sizes = match number {
                            Some(_) => format!("{} {all}", head.len()),
                            None => all.to_string(),
                        };
                        write!(out, "{verb} {reply} {sizes}\r\n").unwrap();
                        out.write_all(&[&head, text.as_bytes()].concat()).unwrap();
                    }
                    _ => {}
                }
                line.clear();
            }
        });
        is_ready.recv().unwrap();
        Self(stream)
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // The server may have closed the connection already.
        let _ended = self.0.shutdown(Shutdown::Both);
    }
}
