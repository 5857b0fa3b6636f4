//! A proxy in front of the listener, which a test tells how to misbehave.

use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::api::client::Call;
use crate::api::message::Message;

/// Sends a request to the listener, and returns its whole response.
pub type Forward<'a> = &'a dyn Fn(Message) -> Message;
/// Returns the response to a call. One without a status line closes the connection.
type Rule = Box<dyn FnMut(Message, Forward<'_>) -> Message + Send>;

pub struct Proxy {
    port: u16,
    state: Arc<Mutex<State>>,
}

struct State {
    listener: String,
    rule: Rule,
    calls: usize,
    /// Replaces `Host` in all requests.
    host: Option<&'static str>,
}

impl Proxy {
    pub fn to(listener: &str) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let rule: Rule = Box::new(|request, forward| forward(request));
        let state = State { listener: listener.to_owned(), rule, calls: 0, host: None };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for stream in socket.incoming() {
                let _client_left = shared.lock().unwrap().serve(stream.unwrap());
            }
        });
        Self { port, state }
    }

    pub fn origin(&self) -> String {
        format!("http://localhost:{}", self.port)
    }

    pub fn lead_to(&self, listener: &str) {
        listener.clone_into(&mut self.state.lock().unwrap().listener);
    }

    pub fn replace_host(&self, host: &'static str) {
        self.state.lock().unwrap().host = Some(host);
    }

    /// Applies `rule` to all later requests but those below `/.cmtp/`.
    pub fn set(&self, rule: impl FnMut(Message, Forward<'_>) -> Message + Send + 'static) {
        self.state.lock().unwrap().rule = Box::new(rule);
    }

    /// Returns how many such requests have arrived since the last time.
    pub fn take_calls(&self) -> usize {
        std::mem::take(&mut self.state.lock().unwrap().calls)
    }
}

impl State {
    fn serve(&mut self, mut stream: TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(&stream);
        let mut request = Message::read_head(&mut reader)?;
        request.body = vec![0; request.length().unwrap_or(0)];
        reader.read_exact(&mut request.body)?;
        if let Some(host) = self.host {
            set_header(&mut request, "host", host);
        }
        let forward = |request: Message| Call(framed(request)).try_to(&self.listener).unwrap();
        let response = if request.line.contains(" /.cmtp/") {
            forward(request)
        } else {
            self.calls += 1;
            (self.rule)(request, &forward)
        };
        if response.line.is_empty() {
            return Ok(());
        }
        let Message { line, headers, body, .. } = framed(response);
        let headers: String = headers.iter().map(|it| format!("{}: {}\r\n", it.0, it.1)).collect();
        stream.write_all(&[format!("{line}\r\n{headers}\r\n").as_bytes(), &body].concat())
    }
}

/// Replaces a header, or removes it if `value` is empty.
pub fn set_header(message: &mut Message, name: &str, value: &str) {
    message.headers.retain(|it| it.0 != name);
    if !value.is_empty() {
        message.headers.push((name.to_owned(), value.to_owned()));
    }
}

fn framed(mut message: Message) -> Message {
    let length = message.body.len().to_string();
    for (name, value) in
        [("transfer-encoding", ""), ("content-length", &length), ("connection", "close")]
    {
        set_header(&mut message, name, value);
    }
    message
}
