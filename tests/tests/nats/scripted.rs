//! A service that replies in the form that each request names, and records what it has run.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

/// A service on a bare socket, which reconnects until it is dropped.
///
/// A request's body is `FORM ID`, and perhaps further words. A successful reply is `done ID`.
pub(crate) struct Scripted(Arc<Shared>);

#[derive(Default)]
struct Shared {
    runs: Mutex<HashMap<String, usize>>,
    stream: Mutex<Option<TcpStream>>,
    is_dropped: AtomicBool,
}

impl Scripted {
    /// Subscribes to `subjects` as the user `service`.
    pub(crate) fn start(url: &str, subjects: &[&str]) -> Self {
        let shared = Arc::new(Shared::default());
        let address = url.strip_prefix("nats://").unwrap().to_owned();
        let mut hello =
            r#"CONNECT {"verbose":false,"headers":true,"user":"service","pass":"pw"}"#.to_owned();
        for (id, subject) in subjects.iter().enumerate() {
            hello += &format!("\r\nSUB {subject} {id}");
        }
        hello += "\r\nPING\r\n";
        let (ready, is_ready) = mpsc::channel();
        let service = Arc::clone(&shared);
        thread::spawn(move || {
            while !service.is_dropped.load(Ordering::Relaxed) {
                let _lost = service.serve(&address, &hello, &ready);
                thread::sleep(Duration::from_millis(20));
            }
        });
        is_ready.recv().unwrap();
        Self(shared)
    }

    /// Returns how often the request with this ID has run.
    pub(crate) fn runs(&self, id: &str) -> usize {
        self.0.runs.lock().unwrap().get(id).copied().unwrap_or(0)
    }

    /// Drops the connection, as a crash would.
    pub(crate) fn disconnect(&self) {
        if let Some(stream) = self.0.stream.lock().unwrap().take() {
            let _closed = stream.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for Scripted {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::Relaxed);
        self.disconnect();
    }
}

impl Shared {
    fn serve(&self, address: &str, hello: &str, ready: &mpsc::Sender<()>) -> io::Result<()> {
        let mut out = TcpStream::connect(address)?;
        *self.stream.lock().unwrap() = Some(out.try_clone()?);
        let mut lines = BufReader::new(out.try_clone()?);
        out.write_all(hello.as_bytes())?;
        let mut line = String::new();
        while lines.read_line(&mut line)? > 0 && line.ends_with('\n') {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["PONG"] => ready.send(()).unwrap_or_default(),
                ["PING"] => out.write_all(b"PONG\r\n")?,
                ["HMSG", _, _, reply, head, length] => {
                    let mut message = vec![0; length.parse::<usize>().unwrap() + 2];
                    lines.read_exact(&mut message)?;
                    let body = String::from_utf8(message.split_off(head.parse().unwrap())).unwrap();
                    let mut words = body.split_whitespace();
                    let form = words.next().unwrap();
                    let id = words.next().unwrap();
                    *self.runs.lock().unwrap().entry(id.to_owned()).or_default() += 1;
                    out.write_all(replies(form, id, reply).as_bytes())?;
                }
                _ => {}
            }
            line.clear();
        }
        Ok(())
    }
}

/// Returns the commands that reply on the subject `to`.
fn replies(form: &str, id: &str, to: &str) -> String {
    let done = format!("done {id}");
    let plain = |body: &str| format!("PUB {to} {}\r\n{body}\r\n", body.len());
    let with_head = |head: &str, body: &str| {
        let head = format!("NATS/1.0{head}\r\n\r\n");
        format!("HPUB {to} {} {}\r\n{head}{body}\r\n", head.len(), head.len() + body.len())
    };
    let micro = |code: &str, more: &str| {
        let head = format!("\r\nNats-Service-Error-Code: {code}\r\nNats-Service-Error: no{more}");
        with_head(&head, "failed")
    };
    match form.split_once('-').unwrap_or((form, "")) {
        ("done", "") => plain(&done),
        ("large", "") => plain(&format!("{done} {}", "x".repeat(100_000))),
        ("several", "") => [&done, "more", ""].map(plain).concat(),
        ("silent", "") => String::new(),
        ("status", "200") => with_head(" 200 OK", &done),
        ("status", code) => with_head(&format!(" {code} no"), "failed"),
        ("503", "body") => with_head(" 503", "failed"),
        ("503", "text") => with_head(" 503 no", ""),
        ("503", "header") => with_head(" 503\r\nX-Cause: mail", ""),
        ("micro", "text") => with_head("\r\nNats-Service-Error: no", "failed"),
        ("micro", code) => micro(code, "\r\nRetry-After: 1"),
        ("malformed", "") => micro("400", "\nsecond line"),
        // The service stores an event, and the stream's acknowledgement is its reply.
        ("event", "") => format!("PUB events.stored {to} {}\r\n{id}\r\n", id.len()),
        // The reply of a stream that is overloaded.
        ("overloaded", "") => with_head(
            " 429 Too Many Requests",
            r#"{"error":{"code":429,"err_code":10167},"stream":"RECORDER","seq":0}"#,
        ),
        _ => panic!("unknown form {form}"),
    }
}
