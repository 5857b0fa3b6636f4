//! An HTTP service that counts how often it has executed each request body.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;

use crate::http::routes;

/// The service. Its threads end with the test's process.
#[derive(Clone, Debug)]
pub struct Counter {
    port: u16,
    state: Arc<(Mutex<Counts>, Condvar)>,
}

#[derive(Debug, Default)]
struct Counts {
    by_body: HashMap<String, u64>,
    is_holding: bool,
}

impl Counter {
    /// Starts the service on loopback.
    ///
    /// # Panics
    /// If no port is free.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let counter = Self { port, state: Arc::default() };
        let shared = counter.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let counter = shared.clone();
                thread::spawn(move || counter.serve(&stream));
            }
        });
        counter
    }

    /// Returns the configuration of the service as the API `name`.
    pub fn api(&self, name: &str) -> String {
        format!("[[route]]\napi = \"{name}\"\nto = \"http://127.0.0.1:{}\"\n", self.port)
    }

    /// Returns the configuration of routes from `0xS:pay` to the service, with `more` lines in each.
    pub fn routes(&self, more: &str) -> String {
        routes("pay", &format!("http://127.0.0.1:{}/pay", self.port), more)
    }

    /// Returns how often each body has arrived.
    pub fn counts(&self) -> HashMap<String, u64> {
        self.state().by_body.clone()
    }

    /// Returns how often `body` has arrived.
    pub fn count(&self, body: &str) -> u64 {
        self.state().by_body.get(body).copied().unwrap_or_default()
    }

    /// Sets whether the service counts requests but delays its responses.
    pub fn hold(&self, is_holding: bool) {
        self.state().is_holding = is_holding;
        self.state.1.notify_all();
    }

    fn state(&self) -> MutexGuard<'_, Counts> {
        self.state.0.lock().expect("no thread has panicked")
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let (mut length, mut line) = (0, String::new());
            while line != "\r\n" {
                line.clear();
                if reader.read_line(&mut line)? == 0 {
                    return Ok(());
                }
                if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                    length = value.trim().parse().map_err(io::Error::other)?;
                }
            }
            let mut body = vec![0; length];
            reader.read_exact(&mut body)?;
            let mut state = self.state();
            *state.by_body.entry(String::from_utf8_lossy(&body).into_owned()).or_default() += 1;
            drop(self.state.1.wait_while(state, |state| state.is_holding));
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\npaid")?;
        }
    }
}
