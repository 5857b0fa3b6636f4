//! A node with all three listeners before an API whose sockets the test controls.

use std::fs;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use cmtp_codec::{Layer, Link, ProcessVerdict, Unverified, Verdict};
use cmtp_spec::{FieldIndex, LayerFlags, Step};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::until;
use cmtp_tests::{ACCESS_LOG, Home, Node, OutputExt, reserve_port, stdout_of};

use crate::api::client::Call;
use crate::api::message::{Message, PATIENCE, read_line};
use crate::api::scene::PERMIT_ALL;

/// A body above this many bytes is streamed.
pub const BODY_MAX: usize = 100_000;
/// The example of RFC 6455.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
pub const ACCEPT: &str = "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                          sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n";

pub struct Duplex {
    pub node: Node,
    pub api: Api,
    pub home: Home,
    https: u16,
}

/// The port of the API.
pub struct Api(TcpListener);

/// One of the three listeners.
pub struct Entrance {
    pub door: ApiDoor,
    pub key: Option<String>,
    pub state: Option<DoorState>,
}

/// One end of a connection.
pub struct Socket(pub BufReader<TcpStream>);

/// Both ends of an open WebSocket, and the 101 that the client got.
pub struct Conversation {
    pub client: Socket,
    pub api: Socket,
    pub head: Message,
}

impl Duplex {
    /// `route` are further keys of the route.
    pub fn new(route: &str) -> Self {
        Self::with(route, "", None, &[])
    }

    /// `tables` follow the keys of `[https]`.
    pub fn with(route: &str, tables: &str, data: Option<&Path>, wrapper: &[&str]) -> Self {
        let (api, home, https) = (Api::new(), Home::new(), reserve_port());
        let data = data.map_or(home.file("data"), Path::to_owned);
        fs::create_dir_all(data.join("policies")).unwrap();
        fs::write(data.join("policies/test.cedar"), PERMIT_ALL).unwrap();
        let (config, listen) =
            (api.config(route, https, tables), format!("127.0.0.1:{}", reserve_port()));
        let wrapper = ACCESS_LOG.iter().chain(wrapper).map(|it| (*it).to_owned()).collect();
        Self { node: Node::start_at(&data, &config, &listen, wrapper), api, home, https }
    }

    pub fn own_door(&self) -> Entrance {
        Entrance {
            door: ApiDoor::start(&self.node, &self.home, "shop", &[]),
            key: None,
            state: None,
        }
    }

    pub fn shared_door(&self, options: &[&str]) -> Entrance {
        let state = DoorState::new("shop");
        let key = Some(state.add_key("ada", &[]));
        let door =
            state.start_process(&self.node, &[&["--plain", "--rate", "100000"], options].concat());
        Entrance { door, key, state: Some(state) }
    }

    pub fn listener(&self) -> Entrance {
        let key = self.node.cmtpd(&["api-key", "add", "ada", "--for", "shop"]).succeeded().out();
        let door = ApiDoor::in_node(&self.node, self.https, self.home.file(""));
        Entrance { door, key: Some(key.trim().to_owned()), state: None }
    }

    pub fn all(&self) -> [Entrance; 3] {
        [self.own_door(), self.shared_door(&[]), self.listener()]
    }

    pub fn log(&self) -> String {
        self.node.log()
    }

    /// Waits for the proof of the exchange that `response` is from, verifies it, and returns its layers.
    #[track_caller]
    pub fn proof(&self, entrance: &Entrance, response: &Message) -> Vec<Layer> {
        let stored = until("the proof is complete", || match entrance.door.is_in_node() {
            true => {
                let download = entrance
                    .call(&format!("GET {}", response.header("cmtp-proof")))
                    .to(&entrance.door);
                (download.status() == 200).then_some(download.body)
            }
            false => fs::read(entrance.door.proof(response.id())).ok(),
        });
        self.layers(stored)
    }

    /// Returns the layers that the journal has of a message, once that has ended.
    pub fn journalled(&self, id: &str) -> Vec<Layer> {
        let saved = ApiDoor::in_node(&self.node, 0, self.home.file("")).proof(id);
        self.layers(fs::read(saved).unwrap())
    }

    fn layers(&self, stored: Vec<u8>) -> Vec<Layer> {
        let replay = Unverified::from_stored(stored)
            .unwrap()
            .verify(Some(&self.node.did.parse().unwrap()))
            .unwrap();
        assert_eq!(
            (replay.verdict, &replay.process),
            (Verdict::Authentic, &ProcessVerdict::Follows)
        );
        replay.message.links.iter().filter_map(Link::layer).cloned().collect()
    }

    /// Waits until the journal is sound and has no open message.
    pub fn audit(&self) {
        until("all messages have ended", || {
            let mut audit = self.home.command();
            audit.args(["audit", "verify", "--pin", &self.node.did, "--policies", "journal"]);
            stdout_of(audit.arg(self.node.data())).contains("  open 0\n").then_some(())
        });
    }

    /// Edits the configuration file, and waits until the node has applied it.
    pub fn reload(&self, from: &str, to: &str) {
        let file = self.node.data().join("cmtpd.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(from, to)).unwrap();
        self.node.reload();
    }
}

impl Api {
    pub fn new() -> Self {
        Self(TcpListener::bind(("127.0.0.1", reserve_port())).unwrap())
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.0.local_addr().unwrap())
    }

    /// Returns a configuration with the route `shop` to this API, and a listener on the port `https`.
    pub fn config(&self, route: &str, https: u16, tables: &str) -> String {
        format!(
            "body-max = {BODY_MAX}\n[[route]]\napi = \"shop\"\nto = \"{}\"\npublic = [\"*\"]\n{route}\n\
             [https]\nlisten = \"127.0.0.1:{https}\"\nplain = true\nrate = 100000\n{tables}\n",
            self.url()
        )
    }

    /// Waits for a connection, and reads the head of its request.
    #[track_caller]
    pub fn accept(&self) -> (Message, Socket) {
        // This limits `accept` too.
        socket2::SockRef::from(&self.0).set_read_timeout(PATIENCE).unwrap();
        let mut socket = Socket::new(self.0.accept().unwrap().0);
        (Message::read_head(&mut socket.0).unwrap(), socket)
    }

    #[track_caller]
    pub fn assert_unused(&self) {
        self.0.set_nonblocking(true).unwrap();
        assert_eq!(self.0.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
        self.0.set_nonblocking(false).unwrap();
    }

    /// Opens a WebSocket with the handshake `call`.
    #[track_caller]
    pub fn converse_at(&self, address: &str, call: &Call) -> Conversation {
        let mut client = Socket::request(address, call);
        let (_, mut api) = self.accept();
        api.write(format!("{ACCEPT}\r\n"));
        let head = client.head();
        assert_eq!(head.status(), 101, "{head}");
        Conversation { client, api, head }
    }

    #[track_caller]
    pub fn converse(&self, entrance: &Entrance) -> Conversation {
        self.converse_at(&entrance.door.address, &handshake(entrance.call("GET /chat")))
    }
}

impl Entrance {
    pub fn call(&self, line: &str) -> Call {
        self.key.iter().fold(Call::new(line), |call, key| call.header("x-api-key", key))
    }

    /// Sends a request, without reading anything.
    pub fn send(&self, call: &Call) -> Socket {
        Socket::request(&self.door.address, call)
    }

    /// Sends the head of an upload of `length` bytes, or of a chunked one.
    pub fn upload(&self, length: Option<usize>) -> Socket {
        self.send(&match length {
            Some(length) => self.call("PUT /file").header("content-length", &length.to_string()),
            None => self.call("PUT /file").header("transfer-encoding", "chunked"),
        })
    }
}

impl Socket {
    fn new(stream: TcpStream) -> Self {
        stream.set_read_timeout(PATIENCE).unwrap();
        stream.set_write_timeout(PATIENCE).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(BufReader::new(stream))
    }

    pub fn request(address: &str, Call(request): &Call) -> Self {
        let mut socket = Self::new(TcpStream::connect(address).unwrap());
        let headers = request.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n"));
        let head =
            format!("{}\r\nhost: {address}\r\n{}\r\n", request.line, headers.collect::<String>());
        socket.write([head.as_bytes(), &request.body].concat());
        socket
    }

    #[track_caller]
    pub fn write(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.get_mut().write_all(bytes.as_ref()).unwrap();
    }

    /// Writes in another thread, until the connection fails.
    pub fn write_later(&self, bytes: Vec<u8>) {
        let mut stream = self.0.get_ref().try_clone().unwrap();
        std::thread::spawn(move || stream.write_all(&bytes));
    }

    #[track_caller]
    pub fn read(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.0.read_exact(&mut bytes).unwrap();
        bytes
    }

    /// Reads a chunked body to its end.
    pub fn read_chunks(&mut self, body: &mut Vec<u8>) -> io::Result<()> {
        loop {
            let length = u64::from_str_radix(&read_line(&mut self.0)?, 16).unwrap();
            self.0.by_ref().take(length).read_to_end(body)?;
            assert_eq!(read_line(&mut self.0)?, "");
            if length == 0 {
                return Ok(());
            }
        }
    }

    #[track_caller]
    pub fn head(&mut self) -> Message {
        Message::read_head(&mut self.0).unwrap()
    }

    /// Reads a response that has a length.
    #[track_caller]
    pub fn response(&mut self) -> Message {
        let head = self.head();
        Message { body: self.read(head.length().unwrap()), ..head }
    }

    pub fn respond(mut self, status: u16, body: &str) {
        let length = body.len();
        self.write(format!("HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"));
    }

    /// Reads until the connection ends. Returns the bytes, and whether it was reset.
    #[track_caller]
    pub fn rest(mut self) -> (Vec<u8>, bool) {
        let mut bytes = Vec::new();
        let error = self.0.read_to_end(&mut bytes).err().map(|error| error.kind());
        assert!(matches!(error, None | Some(ErrorKind::ConnectionReset)), "{error:?}");
        (bytes, error.is_some())
    }
}

impl Conversation {
    /// Passes a few bytes in each direction.
    #[track_caller]
    pub fn exchange(&mut self) {
        self.client.write("ping");
        assert_eq!(self.api.read(4), b"ping");
        self.api.write("pong");
        assert_eq!(self.client.read(4), b"pong");
    }

    /// [DUP-19] Asserts that both connections end without another byte, such as a Close frame.
    #[track_caller]
    pub fn assert_cut(self) -> Message {
        assert_eq!((self.client.rest().0, self.api.rest().0), (vec![], vec![]));
        self.head
    }
}

pub fn handshake(call: Call) -> Call {
    call.headers(&[
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", KEY),
    ])
}

/// Returns bytes in which no long run repeats.
pub fn pattern(length: usize) -> Vec<u8> {
    let mut bytes: Vec<u8> = (0..=length as u32 / 4).flat_map(u32::to_le_bytes).collect();
    bytes.truncate(length);
    bytes
}

pub fn chunked(body: &[u8]) -> Vec<u8> {
    let chunk = |it: &[u8]| [format!("{:x}\r\n", it.len()).as_bytes(), it, b"\r\n"].concat();
    body.chunks(30_000).flat_map(chunk).collect()
}

/// Returns the bytes that a proof has in its layers of `step`.
pub fn bytes_of(layers: &[Layer], step: Step) -> Vec<u8> {
    let bodies = layers.iter().filter(|it| it.step == step).filter_map(Layer::data);
    bodies.map(|data| &data[..]).collect::<Vec<_>>().concat()
}

/// Asserts that a write has no complete input, and ends with an unknown outcome and `cause`.
#[track_caller]
pub fn assert_unknown(layers: &[Layer], cause: &str) {
    let last = layers.last().unwrap();
    assert!(last.text(FieldIndex::DETAIL).unwrap().contains(cause), "{:?}", last.public);
    assert!(last.value(FieldIndex::OUTCOME_UNKNOWN).is_some(), "{:?}", last.public);
    assert!(!layers.iter().any(|layer| layer.has(LayerFlags::COMPLETE)));
}
