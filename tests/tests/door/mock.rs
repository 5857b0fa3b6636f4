//! A scripted HTTP service, with a node and a door in front of it.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use cmtp_tests::Node;
use cmtp_tests::http::routes;

use super::scene::{Answer, Door, header_values};

/// A door that may write, a node with routes for `shop:**`, and the service at `/v1`.
pub struct Shop {
    pub door: Door,
    pub node: Node,
    pub service: Mock,
}

impl Shop {
    /// Starts all three. `keys` are further lines of the routes.
    pub fn start(keys: &str) -> Self {
        let service = Mock::start();
        let node = Node::start(&format!("body-max = {BODY_MAX}\n{}", service.routes(keys)));
        Self { door: Door::open(&node, &["--write", "0xS:shop:**"]), node, service }
    }

    /// Sends a request for `/v1/orders/7`. `headers` are lines.
    pub fn send(&self, method: &str, headers: &str) -> Answer {
        self.door.ask(&order_request(method, headers), b"")
    }

    /// Sends a request that must reach the service, and returns what each side received.
    pub fn exchange(&self, method: &str, headers: &str) -> (Received, Answer) {
        let answer = self.send(method, headers);
        let received = self.service.take();
        (received.unwrap_or_else(|| panic!("{method} {headers}: {}", answer.text())), answer)
    }
}

/// An HTTP service that records each request and sends a prepared response.
pub struct Mock {
    /// The scheme and the authority.
    pub origin: String,
    response: Arc<Mutex<String>>,
    requests: Mutex<Receiver<Received>>,
}

impl Mock {
    /// Starts a service that responds with 200 and `ok`.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let origin = format!("http://{}", listener.local_addr().unwrap());
        let (sender, requests) = mpsc::channel();
        let mock = Self { origin, response: Arc::default(), requests: Mutex::new(requests) };
        mock.respond(200, "", "ok");
        let response = Arc::clone(&mock.response);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let (sender, response) = (sender.clone(), Arc::clone(&response));
                thread::spawn(move || {
                    let received = Received::read(stream.try_clone()?)?;
                    let response = response.lock().unwrap().clone();
                    // The request is recorded before any client can have the response.
                    sender.send(received).map_err(io::Error::other)?;
                    (&stream).write_all(response.as_bytes())
                });
            }
        });
        mock
    }

    /// Returns the configuration of the routes for `shop:**`, with the further lines `keys`.
    pub fn routes(&self, keys: &str) -> String {
        routes("shop:**", &format!("{}/v1", self.origin), keys)
    }

    /// Sets the response to all further requests. `headers` are lines.
    pub fn respond(&self, status: u16, headers: &str, body: &str) {
        self.respond_raw(status, &format!("content-length: {}\n{headers}", body.len()), body);
    }

    /// Like [`Mock::respond`], but `headers` determine the framing.
    pub fn respond_raw(&self, status: u16, headers: &str, body: &str) {
        let headers: String = headers.lines().flat_map(|line| [line, "\r\n"]).collect();
        *self.response.lock().unwrap() =
            format!("HTTP/1.1 {status} Any\r\nconnection: close\r\n{headers}\r\n{body}");
    }

    /// Leaves all further requests without a response.
    pub fn stall(&self) {
        self.response.lock().unwrap().clear();
    }

    /// Returns the oldest request that was not returned yet, if any.
    pub fn take(&self) -> Option<Received> {
        self.requests.lock().unwrap().try_recv().ok()
    }

    /// Waits for the next request.
    pub fn wait(&self) -> Received {
        self.requests.lock().unwrap().recv_timeout(PATIENCE).expect("the service gets a request")
    }
}

/// A request as the service received it.
#[derive(Debug)]
pub struct Received {
    pub head: String,
    pub body: Vec<u8>,
    /// The connection, which stays open until this is dropped.
    pub stream: TcpStream,
}

impl Received {
    fn read(stream: TcpStream) -> io::Result<Self> {
        let (mut reader, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let length = header_values(&head, "content-length").pop();
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body)?;
        Ok(Self { head, body, stream: reader.into_inner() })
    }

    /// Returns all values of a header.
    pub fn headers(&self, name: &str) -> Vec<&str> {
        header_values(&self.head, name)
    }
}

/// Returns the head of a request to a door for `/v1/orders/7`, in the form that [`Door::ask`] takes.
pub fn order_request(method: &str, headers: &str) -> String {
    let opcode = if ["GET", "HEAD"].contains(&method) { "0xS" } else { "0xSW" };
    let head = format!("{method} /{opcode}:shop:orders:7 HTTP/1.1\nhost: d\n{headers}");
    head.trim_end().to_owned()
}

/// The node's limit for a body, in bytes. It is above the 64 KiB of a segment.
pub const BODY_MAX: usize = 100_000;
/// Time after which a test gives up waiting, long enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);
