//! A minimal fake NATS server, for messages that a real nats-server rarely sends.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use cmtp_tests::until;

/// Behaviour of the fake server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Act {
    /// Echoes each request.
    Echo,
    /// Sends these bytes for a request and keeps the connection open.
    Say(&'static [u8]),
    /// Sends these bytes for a request and closes the connection.
    End(&'static [u8]),
    /// Rejects new connections with these bytes.
    Refuse(&'static [u8]),
    /// Sends this for each subscription to an inbox; `%` expands to its subject.
    Unheard(&'static str),
    /// Replies with these header lines.
    Headers(&'static [u8]),
}

/// A server on loopback; its threads end with the test.
pub(crate) struct Fake {
    pub(crate) url: String,
    act: Arc<Mutex<Act>>,
    heard: Arc<Mutex<Vec<u8>>>,
    greeted: Arc<AtomicUsize>,
}

impl Fake {
    pub(crate) fn start(act: Act) -> Self {
        Self::on(TcpListener::bind("127.0.0.1:0").unwrap(), act)
    }

    pub(crate) fn on(listener: TcpListener, act: Act) -> Self {
        let url = format!("nats://{}", listener.local_addr().unwrap());
        let (act, heard) = (Arc::new(Mutex::new(act)), Arc::new(Mutex::new(Vec::new())));
        let (shared, greeted) = ((Arc::clone(&act), Arc::clone(&heard)), Arc::default());
        let greets = Arc::<AtomicUsize>::clone(&greeted);
        thread::spawn(move || {
            for stream in listener.incoming() {
                greets.fetch_add(1, Ordering::Relaxed);
                let (act, heard) = shared.clone();
                thread::spawn(move || drop(serve(stream.unwrap(), &act, &heard)));
            }
        });
        Self { url, act, heard, greeted }
    }

    /// Switches to this behaviour.
    pub(crate) fn now(&self, act: Act) {
        *self.act.lock().unwrap() = act;
    }

    /// Waits for `times` connections.
    pub(crate) async fn greeted(&self, times: usize) {
        until("connections come", async || self.greeted.load(Ordering::Relaxed) >= times).await;
    }

    /// Returns everything the server has received.
    pub(crate) fn heard(&self) -> String {
        String::from_utf8_lossy(&self.heard.lock().unwrap()).into_owned()
    }
}

const TLS_HANDSHAKE: u8 = 0x16;

fn serve(stream: TcpStream, act: &Mutex<Act>, heard: &Mutex<Vec<u8>>) -> std::io::Result<()> {
    let mut out = stream.try_clone()?;
    let mut lines = BufReader::new(stream);
    let now = || *act.lock().unwrap();
    out.write_all(b"INFO {\"max_payload\":1048576,\"headers\":true,\"proto\":1}\r\n")?;
    let mut inboxes: Vec<(String, String)> = Vec::new();
    loop {
        if lines.fill_buf()?.first() == Some(&TLS_HANDSHAKE) {
            return Ok(());
        }
        let mut line = Vec::new();
        if lines.read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        heard.lock().unwrap().extend(&line);
        let line = String::from_utf8_lossy(&line).into_owned();
        let words: Vec<_> = line.split_whitespace().collect();
        match (words.as_slice(), now()) {
            (["PING"], Act::Refuse(error)) => return out.write_all(error),
            (["PING"], _) => out.write_all(b"PONG\r\n")?,
            (["SUB", subject, sid], act) => {
                let prefix = subject.trim_end_matches('*').to_owned();
                match act {
                    Act::Unheard(error) if subject.starts_with("_INBOX.") => {
                        out.write_all(error.replace('%', subject).as_bytes())?;
                    }
                    _ => inboxes.push((prefix, (*sid).to_owned())),
                }
            }
            (["PUB" | "HPUB", subject, reply, .., length], act) => {
                let mut payload = vec![0; length.parse::<usize>().unwrap() + 2];
                lines.read_exact(&mut payload)?;
                let inbox = inboxes.iter().find(|(prefix, _)| reply.starts_with(prefix));
                let Some((_, sid)) = inbox else { continue };
                let headers = |headers: &[u8]| {
                    let all = [b"NATS/1.0", headers, b"\r\n\r\n"].concat();
                    let sizes = format!("HMSG {reply} {sid} {0} {0}\r\n", all.len());
                    [sizes.as_bytes(), &all, b"\r\n"].concat()
                };
                match act {
                    // There is no JetStream.
                    _ if subject.starts_with('$') => out.write_all(&headers(b" 503"))?,
                    Act::Say(text) => out.write_all(text)?,
                    Act::End(text) => return out.write_all(text),
                    Act::Headers(lines) => out.write_all(&headers(&[b"\r\n", lines].concat()))?,
                    _ => {
                        write!(out, "MSG {reply} {sid} {}\r\n", payload.len() - 2)?;
                        out.write_all(&payload)?;
                    }
                }
            }
            _ => {}
        }
    }
}
