//! A node with the APIs `slow`, `stalled` and `healthy`, their service, and users who read only on demand.

use std::collections::HashMap;
use std::net::SocketAddr;

use bytes::Bytes;
use cmtp_codec::{Link, SigningKey};
use cmtp_tests::session::fresh_address;
use cmtp_tests::wire::{Wire, salt, signed};
use cmtp_tests::{NatsServer, Node, OutputExt, reserve_port, round_trip, until};
use futures::future::LocalBoxFuture;
use futures::{FutureExt, StreamExt};
use socket2::SockRef;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::block_in_place;

use crate::guards::scene::{ALL, words};

/// The bytes of a large response, which fit in one NATS message.
pub(super) const LARGE: usize = 900_000;

/// The way of a call from its user to the service.
#[derive(Clone, Copy, Debug)]
pub(super) struct Path {
    pub(super) transport: Transport,
    pub(super) service: Service,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Transport {
    Quic,
    Https,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Service {
    Nats,
    Http,
}

pub(super) struct Crowd {
    pub(super) node: Node,
    transport: Transport,
    listener: SocketAddr,
    key: SigningKey,
    token: String,
    /// The number of writes that `slow` and `stalled` have received, except for small ones.
    served: watch::Receiver<usize>,
    _nats: Option<NatsServer>,
}

/// A caller with an address and a connection, or with an API key for each API.
pub(super) struct User<'a> {
    crowd: &'a Crowd,
    wire: Option<Wire>,
    keys: HashMap<&'static str, String>,
}

/// Reads a response once it is polled, and returns its status and the size of its body.
pub(super) type Response<'a> = LocalBoxFuture<'a, (u16, usize)>;

impl Crowd {
    /// `limits` has the keys of `[limits]`.
    pub(super) async fn start(Path { transport, service }: Path, limits: &str) -> Self {
        let (counter, served) = watch::channel(0);
        let nats = matches!(service, Service::Nats).then(NatsServer::start);
        let mut config = String::new();
        let mut origin = None;
        match &nats {
            Some(server) => {
                config += &format!("bus = '{}'\n", server.url);
                serve_nats(&server.url, counter).await;
            }
            None => origin = Some(serve_http(counter).await),
        }
        for api in ["slow", "stalled", "healthy"] {
            let (to, more) = match origin {
                Some(address) => (format!("http://{address}/{api}"), ""),
                None => (format!("nats:{api}"), "reads = ['/get/*']"),
            };
            config += &format!(
                "[[route]]\napi = '{api}'\nto = '{to}'\npublic = ['{api}.test']\ntimeout-ms = 280000\n\
                 withhold-response = ['/post/withheld']\n{more}\n"
            );
        }
        let listener = SocketAddr::from(([127, 0, 0, 1], reserve_port()));
        config += &format!(
            "[https]\nlisten = '{listener}'\nplain = true\nrate = 100000\nconcurrency = 128\n[limits]\n{limits}\n"
        );
        let node = block_in_place(|| Node::start(&config));
        let key = SigningKey::from_seed(&[42; 32]).unwrap();
        let token = node.grant(&key.public().to_string(), &words(ALL));
        Self { node, transport, listener, key, token, served, _nats: nats }
    }

    /// Adds a user who may call `apis`.
    pub(super) async fn user(&self, number: usize, apis: &[&'static str]) -> User<'_> {
        let mut user = User { crowd: self, wire: None, keys: HashMap::new() };
        if let Transport::Quic = self.transport {
            user.wire = Some(Wire::slow_from(fresh_address(), &self.node).await);
        } else {
            for &api in apis {
                let added =
                    self.node.cmtpd(&["api-key", "add", &format!("u{number}"), "--for", api]);
                user.keys.insert(api, added.succeeded().out().trim().to_owned());
            }
        }
        for &api in apis {
            until(api, async || user.send(api, "POST", "small").await.await.0 == 200).await;
        }
        user
    }

    pub(super) fn served(&self) -> usize {
        *self.served.borrow()
    }

    pub(super) async fn await_served(&self, count: usize) {
        self.served.clone().wait_for(|it| *it >= count).await.unwrap();
    }

    pub(super) fn status(&self) -> String {
        self.node.cmtpd(&["status", "--json"]).succeeded().out()
    }
}

impl User<'_> {
    /// Sends a request for a response of the `kind` that [`body_of`] makes.
    pub(super) async fn send(&self, api: &str, method: &str, kind: &str) -> Response<'_> {
        self.upload(api, method, kind, 0).await
    }

    /// Like [`Self::send`], with a body of `size` bytes. Only the NATS service reads a body.
    pub(super) async fn upload(
        &self,
        api: &str,
        method: &str,
        kind: &str,
        size: usize,
    ) -> Response<'_> {
        let body = "x".repeat(size);
        let Crowd { key, token, listener, .. } = self.crowd;
        let folder = method.to_lowercase();
        if let Some(wire) = &self.wire {
            let opcode = if method == "POST" { "0xSW" } else { "0xS" };
            let origin = wire.origin(key, &format!("{opcode}:{api}:{folder}:{kind}"));
            let origin =
                signed(if size > 0 { origin.with_body(salt(), body) } else { origin }, key);
            let recv = wire.send(&[wire.auth(token, key)], &origin).await;
            let read = async move {
                let answer = wire.read_answer(recv, &origin).await.answer();
                let layers = answer.replay.message.links.iter().filter_map(Link::layer);
                (
                    answer.status().0,
                    layers.filter_map(|it| it.data()).map(Bytes::len).sum::<usize>(),
                )
            };
            return read.boxed_local();
        }
        // Otherwise the system's buffers would take a whole response.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(16_384).unwrap();
        SockRef::from(&socket).set_tcp_mss(1400).unwrap();
        socket.bind((fresh_address(), 0).into()).unwrap();
        let mut stream = socket.connect(*listener).await.unwrap();
        let request = format!(
            "{method} /{folder}/{kind} HTTP/1.1\r\nhost: {api}.test\r\nx-api-key: {}\r\n\
             content-length: {size}\r\nconnection: close\r\n\r\n{body}",
            self.keys[api]
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let read = async move {
            let mut bytes = Vec::new();
            stream.read_to_end(&mut bytes).await.unwrap();
            let head = bytes.windows(4).position(|it| it == b"\r\n\r\n").unwrap() + 4;
            (String::from_utf8_lossy(&bytes[9..12]).parse::<u16>().unwrap(), bytes.len() - head)
        };
        read.boxed_local()
    }
}

/// Counts a request for `API/METHOD/KIND`, and returns the body of its response, if it gets one.
fn body_of(path: &str, served: &watch::Sender<usize>) -> Option<Bytes> {
    let (place, kind) = path.rsplit_once('/').unwrap();
    if kind != "small" && ["slow/post", "stalled/post"].contains(&place) {
        served.send_modify(|count| *count += 1);
    }
    let (start, size) = match kind {
        "never" => return None,
        "small" => ("{}", 2),
        "masked" => (r#"{"password":"correct horse"}"#, LARGE),
        _ => ("{}", LARGE),
    };
    let mut body = vec![b' '; size];
    body[..start.len()].copy_from_slice(start.as_bytes());
    Some(body.into())
}

async fn serve_nats(url: &str, served: watch::Sender<usize>) {
    let client = async_nats::connect(url).await.unwrap();
    let mut subscriptions = Vec::new();
    for api in ["slow", "stalled", "healthy"] {
        subscriptions.push(client.subscribe(format!("{api}.>")).await.unwrap());
    }
    round_trip(&client).await;
    tokio::spawn(async move {
        let mut requests = futures::stream::select_all(subscriptions);
        while let Some(request) = requests.next().await {
            if let Some(body) = body_of(&request.subject.replace('.', "/"), &served) {
                let mut headers = async_nats::HeaderMap::new();
                headers.insert("content-type", "application/json");
                let _or_stopped =
                    client.publish_with_headers(request.reply.unwrap(), headers, body).await;
            }
        }
    });
}

async fn serve_http(served: watch::Sender<usize>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond(stream, served.clone()));
        }
    });
    address
}

/// Serves the requests of one connection, none of which has a body.
async fn respond(stream: TcpStream, served: watch::Sender<usize>) -> Option<()> {
    // The bodies that wait for the node would otherwise fill the memory of the system's sockets.
    SockRef::from(&stream).set_send_buffer_size(65_536).unwrap();
    stream.set_nodelay(true).unwrap();
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            stream.read_line(&mut head).await.ok().filter(|read| *read > 0)?;
        }
        let path = head.split(' ').nth(1)?.trim_start_matches('/');
        let Some(body) = body_of(path, &served) else { continue };
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
        stream.write_all(head.as_bytes()).await.ok()?;
        stream.write_all(&body).await.ok()?;
    }
}
