//! The listener behind a load balancer, and under a browser's load. See `docs/gateway/load-balancers.md`.

mod apps;
mod connections;
mod logs;
mod pages;
mod proxy_protocol;
mod stops;

use std::fs;
use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::until;
use h2::client::SendRequest;

use super::{CONFIG, Public};
use crate::api::client::Call;
use crate::api::message::{Message, PATIENCE, assert_closed};

/// An HTTP/1.1 connection for several requests.
struct Connection<S = TcpStream>(BufReader<S>);

impl Connection {
    fn to(address: &str) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(PATIENCE).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(BufReader::new(stream))
    }

    /// Waits until the server closes the connection without a response.
    #[track_caller]
    fn assert_closed(mut self) {
        assert_closed(&mut self.0);
    }
}

impl<S: Read + Write> Connection<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.get_mut().write_all(bytes)
    }

    fn call(&mut self, call: &Call) -> io::Result<Message> {
        self.write(&encode(call))?;
        self.response()
    }

    fn response(&mut self) -> io::Result<Message> {
        let mut response = Message::read_head(&mut self.0)?;
        response.body = vec![0; response.length().unwrap_or(0)];
        self.0.read_exact(&mut response.body)?;
        Ok(response)
    }
}

impl Public {
    /// Waits until the log has a line with all of `parts`, and returns it.
    fn log_line(&self, parts: &[&str]) -> String {
        let has_all = |line: &&str| parts.iter().all(|part| line.contains(part));
        until(&parts.join(" "), || self.log().lines().find(has_all).map(str::to_owned))
    }

    /// Starts a shared door for the node's API. Returns it with its directory and an API key.
    fn shared_door(&self, options: &[&str]) -> (ApiDoor, DoorState, String) {
        let state = DoorState::new("shop");
        let key = state.add_key("ada", &[]);
        (state.start_process(&self.scene.node, &[&["--plain"], options].concat()), state, key)
    }
}

fn encode(Call(request): &Call) -> Vec<u8> {
    let headers = request.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
    let head =
        format!("{}\r\nhost: localhost\r\n{}\r\n", request.line, headers.collect::<String>());
    [head.as_bytes(), &request.body].concat()
}

fn health() -> Call {
    Call::new("GET /.cmtp/healthz")
}

async fn http2(address: &str) -> SendRequest<Bytes> {
    let stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client
}

/// A certificate for `localhost` and its key, in one file.
struct Pem(tempfile::TempPath);

impl Pem {
    fn new() -> Self {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        fs::write(&file, made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
        Self(file)
    }

    /// Returns [`CONFIG`] with TLS.
    fn config(&self) -> String {
        CONFIG.replace("plain = true", &format!("cert = {0:?}\nkey = {0:?}", &*self.0))
    }
}
