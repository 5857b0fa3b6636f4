//! Nodes with a tunnel, and a client of tunnels that can break every rule.
//!
//! [`Node::start_with_tunnel`](crate::Node::start_with_tunnel) adds a plain HTTP listener to a configuration, on the
//! TCP port with the number of the UDP port. The node's usual URL then works with both transports. If the
//! configuration has an `[https]` table, that gets the keys `tunnel` and `listen`, unless it has them. With
//! `CMTP_TRANSPORT=tcp`, every node of the tests starts like that.

use std::net::{Shutdown, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{env, fs, io, thread};

use cmtp_base::tunnel::{TunnelSocket, configure_endpoint, configure_transport};
use cmtp_spec::binding;
use quinn::{
    Connection, ConnectionError, Endpoint, EndpointConfig, Side, TokioRuntime, TransportConfig,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use crate::wire::{Wire, client_config};

/// The changes that give one node its tunnel.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    /// The address of a listener with a port of its own, to which the node's TCP port is forwarded.
    target: Arc<Mutex<Option<SocketAddr>>>,
}

/// The response to a request for a tunnel.
#[derive(Debug)]
pub struct Upgrade {
    /// The status.
    pub status: u16,
    /// The head, and the body of an error.
    pub text: String,
    /// The connection, which is at the first frame after a 101.
    pub stream: TcpStream,
}

/// A QUIC endpoint in a tunnel. Dropping it cuts the tunnel.
#[derive(Debug)]
pub struct Tunnel {
    endpoint: Endpoint,
    carrier: JoinHandle<()>,
}

impl Setup {
    /// Adds the tunnel to a configuration file, in place of the lines that an earlier call has added.
    pub(crate) fn apply(&self, file: &Path, listen: &str) {
        let Ok(before) = fs::read_to_string(file) else { return };
        let mut lines = Vec::from_iter(before.lines().filter(|line| !line.ends_with(MARK)));
        let inline =
            format!("https = {{ tunnel = true, plain = true, listen = {listen:?} }} {MARK}");
        let tunnel = format!("tunnel = true {MARK}");
        let own_port = format!("listen = {listen:?} {MARK}");
        match lines.iter().position(|line| line.trim() == "[https]") {
            None => lines.insert(0, &inline),
            Some(header) => {
                let value = |key: &str| {
                    let table =
                        lines[header + 1..].iter().take_while(|it| !it.trim().starts_with('['));
                    let mut pairs = table.filter_map(|line| line.split_once('='));
                    pairs
                        .find(|it| it.0.trim() == key)
                        .map(|it| it.1.trim().trim_matches('"').to_owned())
                };
                let has_key = value("tunnel").is_some();
                match value("listen") {
                    None => lines.insert(header + 1, &own_port),
                    Some(target) if target == listen => {}
                    Some(target) => self.forward(listen, &target),
                }
                if !has_key {
                    lines.insert(header + 1, &tunnel);
                }
            }
        }
        let after = lines.join("\n") + "\n";
        if after != before {
            fs::write(file, after).expect("the configuration is written");
        }
    }

    fn forward(&self, listen: &str, target: &str) {
        // The node reports an invalid address itself.
        let Ok(target) = target.parse() else { return };
        if self.target.lock().unwrap().replace(target).is_some() {
            return;
        }
        let listener = TcpListener::bind(listen).expect("the node's TCP port is free");
        let target = Arc::clone(&self.target);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let target = target.lock().unwrap().expect("it was set");
                let Ok(server) = std::net::TcpStream::connect(target) else { continue };
                pass_on(&client, &server);
                pass_on(&server, &client);
            }
        });
    }
}

impl Upgrade {
    /// Requests a tunnel from a plain listener, with further header lines. They replace `host: localhost`, if they
    /// have a `host`.
    pub async fn request(address: &str, headers: &[&str]) -> Self {
        Self::send(address, &upgrade_request(headers)).await
    }

    /// Sends any bytes as the request.
    ///
    /// # Panics
    /// If there is no response.
    pub async fn send(address: &str, request: &str) -> Self {
        let mut stream = TcpStream::connect(address).await.expect("the listener accepts");
        stream.set_nodelay(true).expect("a socket");
        stream.write_all(request.as_bytes()).await.expect("the request is sent");
        let mut text = String::new();
        while !text.ends_with("\r\n\r\n") {
            text.push(stream.read_u8().await.expect("a response").into());
        }
        let length = text.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |it| it.parse().expect("a length"))];
        stream.read_exact(&mut body).await.expect("a body");
        let status = text[9..12].parse().expect("a status");
        Self { status, text: text + &String::from_utf8_lossy(&body), stream }
    }

    /// Returns the connection after the 101.
    ///
    /// # Panics
    /// If the response is another.
    #[track_caller]
    pub fn opened(self) -> TcpStream {
        assert_eq!(self.status, 101, "{}", self.text);
        self.stream
    }
}

impl Tunnel {
    /// Opens a tunnel with [`Upgrade::request`].
    pub async fn open(address: &str, headers: &[&str]) -> Self {
        Self::over(Upgrade::request(address, headers).await.opened())
    }

    /// Continues on a connection after its 101.
    ///
    /// # Panics
    /// Outside a runtime.
    pub fn over(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Self {
        let socket = TunnelSocket::new(LABEL, LABEL);
        let mut config = EndpointConfig::default();
        configure_endpoint(&mut config);
        let runtime = Arc::new(TokioRuntime);
        let endpoint = Endpoint::new_with_abstract_socket(config, None, socket.clone(), runtime);
        let carrier = tokio::spawn(async move {
            let _or_cut = socket.carry_websocket(stream, Side::Client).await;
        });
        Self { endpoint: endpoint.expect("an endpoint"), carrier }
    }

    /// Makes a QUIC handshake. The client sends no keep-alives, and has no idle timeout of its own.
    ///
    /// # Errors
    /// If the handshake fails.
    ///
    /// # Panics
    /// If the endpoint is closed.
    pub async fn dial(&self, alpn: &str) -> Result<Connection, ConnectionError> {
        let mut transport = TransportConfig::default();
        configure_transport(transport.max_idle_timeout(None));
        let config = client_config(&[alpn], transport);
        self.endpoint.connect_with(config, LABEL, "cmtp.invalid").expect("a dial").await
    }

    /// Connects, and reads the start of the node's control stream.
    ///
    /// # Panics
    /// If the handshake fails.
    pub async fn wire(&self) -> Wire {
        let connection = self.dial(binding::ALPN).await.expect("a connection");
        Wire::over(self.endpoint.clone(), connection).await
    }

    /// Waits until the node has closed the tunnel.
    pub async fn closed(&self) {
        crate::until("the tunnel closes", async || self.carrier.is_finished()).await;
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.carrier.abort();
    }
}

/// Returns the text of the request that [`Upgrade::request`] sends.
pub fn upgrade_request(headers: &[&str]) -> String {
    let has_host = headers.iter().any(|line| line.starts_with("host:"));
    let host = if has_host { "" } else { "host: localhost\r\n" };
    format!(
        "GET {} HTTP/1.1\r\n{host}connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-protocol: {}\r\n{}\r\n",
        binding::TUNNEL_PATH,
        binding::TUNNEL_SUBPROTOCOL,
        String::from_iter(headers.iter().flat_map(|line| [*line, "\r\n"])),
    )
}

/// Whether the tests' clients use only tunnels.
pub fn is_forced() -> bool {
    env::var_os(TRANSPORT).is_some_and(|it| it == "tcp")
}

fn pass_on(from: &std::net::TcpStream, to: &std::net::TcpStream) {
    let mut from = from.try_clone().expect("a descriptor");
    let mut to = to.try_clone().expect("a descriptor");
    thread::spawn(move || {
        let _or_reset = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
        let _closed = to.shutdown(Shutdown::Both);
    });
}

/// The variable that selects a client's transport.
pub const TRANSPORT: &str = "CMTP_TRANSPORT";
/// The end of each line that [`Setup`] adds.
const MARK: &str = "# for the tests' tunnel";
/// No datagram is sent to this address.
const LABEL: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);
