//! The client's choice between UDP and a tunnel, its proxy, and its trust in the outer TLS.

use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{fs, thread};

use cmtp_base::tunnel::websocket_accept;
use cmtp_harness::message::Message;
use cmtp_harness::upstream::{HOLD, Upstream};
use cmtp_spec::binding;
use cmtp_tests::tunnel::TRANSPORT;
use cmtp_tests::{Home, Node, OutputExt, assert_has, reserve_port};
use data_encoding::BASE64;

/// A name that only the tests' proxy resolves.
const NAME: &str = "shop.example";
const PASSWORD: &str = "open-sesame";

/// A TCP server that runs a function for each connection.
struct Server {
    address: String,
    /// The connections so far.
    accepted: Arc<Mutex<Vec<TcpStream>>>,
    /// Gets a message when the function has returned.
    ended: mpsc::Receiver<()>,
}

/// An HTTP proxy that connects every name to one address, for the user `ann`.
struct Proxy {
    server: Server,
    /// The first line of each request.
    requests: Arc<Mutex<Vec<String>>>,
    /// The bytes that it has passed to the node.
    passed: Arc<Mutex<Vec<u8>>>,
}

impl Server {
    fn start(serve: impl Fn(TcpStream) -> io::Result<()> + Send + Sync + 'static) -> Self {
        let address = format!("127.0.0.1:{}", reserve_port());
        let listener = TcpListener::bind(&address).unwrap();
        let (end, ended) = mpsc::channel();
        let server = Self { address, accepted: Arc::default(), ended };
        let accepted = Arc::clone(&server.accepted);
        let serve = Arc::new(serve);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let own = stream.try_clone().unwrap();
                accepted.lock().unwrap().push(stream.try_clone().unwrap());
                let serve = Arc::clone(&serve);
                let end = end.clone();
                thread::spawn(move || {
                    let _or_cut = serve(stream);
                    let _closed = own.shutdown(Shutdown::Both);
                    let _unobserved = end.send(());
                });
            }
        });
        server
    }

    /// Forwards TCP, and no UDP, to `target`.
    fn forwarding_to(target: &str) -> Self {
        let target = target.to_owned();
        Self::start(move |stream| splice(&stream, &target, &Mutex::default()))
    }

    /// Responds to an upgrade with these lines. `ACCEPT` is the correct value of `sec-websocket-accept`.
    fn responding(lines: &str) -> Self {
        let lines = lines.to_owned();
        Self::start(move |mut stream| {
            let mut first = [0];
            stream.peek(&mut first)?;
            // A plain server just closes on TLS.
            if first != *b"G" {
                return Ok(());
            }
            let request = Message::read_head(&mut BufReader::new(&stream))?;
            let accept = websocket_accept(request.header("sec-websocket-key").as_bytes());
            let head = lines.replace("ACCEPT", &accept).replace('\n', "\r\n");
            stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes())
        })
    }

    fn cut(&self) {
        for stream in self.accepted.lock().unwrap().iter() {
            let _closed = stream.shutdown(Shutdown::Both);
        }
    }

    fn connections(&self) -> usize {
        self.accepted.lock().unwrap().len()
    }
}

impl Proxy {
    fn to(target: &str) -> Self {
        let target = target.to_owned();
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let passed = Arc::<Mutex<Vec<u8>>>::default();
        let lines = Arc::clone(&requests);
        let bytes = Arc::clone(&passed);
        let server = Server::start(move |mut stream| {
            let request = Message::read_head(&mut BufReader::new(&stream))?;
            lines.lock().unwrap().push(request.line.clone());
            if request.values("proxy-authorization") != [format!("Basic {}", credentials())] {
                return stream.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n");
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
            splice(&stream, &target, &bytes)
        });
        Self { server, requests, passed }
    }

    fn url(&self) -> String {
        format!("http://ann:{PASSWORD}@{}", self.server.address)
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }
}

fn credentials() -> String {
    BASE64.encode(format!("ann:{PASSWORD}").as_bytes())
}

/// Passes bytes both ways until either side closes, and records those of the client.
fn splice(mut client: &TcpStream, target: &str, record: &Mutex<Vec<u8>>) -> io::Result<()> {
    let server = TcpStream::connect(target)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut to_client = client;
    thread::scope(|scope| {
        scope.spawn(|| {
            let _or_cut = io::copy(&mut &server, &mut to_client);
            let _closed = to_client.shutdown(Shutdown::Both);
        });
        let mut buffer = [0; 16_384];
        while let Ok(length @ 1..) = client.read(&mut buffer) {
            record.lock().unwrap().extend(&buffer[..length]);
            if (&server).write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        server.shutdown(Shutdown::Both)
    })
}

/// Passes the datagrams of one client to `target` and back, starting with those that `socket` has queued.
fn relay_udp(socket: UdpSocket, target: &str) {
    let target = target.parse().unwrap();
    thread::spawn(move || {
        let mut client = None;
        let mut buffer = [0; 65_536];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let to = if from == target { client.unwrap() } else { target };
            client = client.or(Some(from));
            let _or_lost = socket.send_to(&buffer[..length], to);
        }
    });
}

/// Returns `cmtp call` with the default transport.
fn call(home: &Home, authority: &str, target: &str) -> Command {
    let mut command = home.command();
    command.args(["call", &format!("cmtp://{authority}/{target}"), "--data", "hello"]);
    // The resolver then asks no name server.
    command.env("RES_OPTIONS", "attempts:0");
    command.env_remove(TRANSPORT).env_remove("NO_PROXY").env_remove("no_proxy");
    command
}

fn echo(home: &Home, authority: &str) -> Command {
    let mut command = call(home, authority, "0xS:echo");
    command.arg("--login");
    command
}

#[track_caller]
fn assert_echoes(command: &mut Command) {
    assert_has(&command.output().unwrap().succeeded().out(), &["hello"]);
}

#[track_caller]
fn failure(command: &mut Command) -> String {
    command.output().unwrap().exited(3).err()
}

#[test]
fn a_call_uses_the_tunnel_if_udp_is_refused_or_dropped() {
    // [TUN-20]
    let node = Node::start_with_tunnel("");
    let forward = Server::forwarding_to(&node.address);
    let home = Home::new();
    // A forwarded port on loopback needs neither a DID nor a certificate.
    assert_echoes(&mut echo(&home, &forward.address));
    let silent = UdpSocket::bind(&forward.address).unwrap();
    assert_echoes(&mut echo(&home, &forward.address));
    silent.set_nonblocking(true).unwrap();
    assert!(silent.recv(&mut [0; 1]).is_ok(), "UDP was tried first");

    while silent.recv(&mut [0; 1]).is_ok() {}
    assert_echoes(echo(&home, &forward.address).env(TRANSPORT, "tcp"));
    assert!(silent.recv(&mut [0; 1]).is_err(), "only TCP was tried");
    node.assert_log_lacks("speaks TLS");
}

#[test]
fn a_large_body_passes_both_ways() {
    // [TUN-4] [TUN-5]
    let node = Node::start_with_tunnel("");
    let home = Home::new();
    let body =
        Vec::from_iter((0..1_000_000_u32).flat_map(|it| (it % 251).to_le_bytes()).step_by(2));
    fs::write(home.file("body"), &body).unwrap();
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    let mut call = home.command();
    call.args(["call", &node.url("0xS:echo"), "--token", &token, "--data"]).env(TRANSPORT, "tcp");
    call.arg(format!("@{}", home.file("body").display()));
    assert!(call.output().unwrap().succeeded().stdout == body);
}

#[test]
fn another_server_on_the_tcp_port_does_not_end_udp() {
    // [TUN-21] [TUN-1]
    let node = Node::start("");
    let other = Node::start_with_tunnel("");
    let home = Home::new();
    let upgraded = "101 OK\nconnection: upgrade\nupgrade: websocket\nsec-websocket-accept: ACCEPT";
    let tunnel = format!("{upgraded}\nsec-websocket-protocol: {}", binding::TUNNEL_SUBPROTOCOL);
    let table = [
        (Server::forwarding_to(&other.address), other.did.as_str()),
        (Server::responding("200 OK"), "HTTP status 200"),
        (Server::responding(upgraded), "another protocol"),
        (Server::responding(&tunnel.replace("ACCEPT", &"A".repeat(400))), "another protocol"),
        (Server::responding(&format!("{tunnel}\nsec-websocket-extensions: x")), "another protocol"),
        (Server::responding(&tunnel), "closed during the handshake"),
    ];
    for (server, cause) in table {
        let authority = format!("{}@{}", node.did, server.address);
        let socket = UdpSocket::bind(&server.address).unwrap();
        let mut command = echo(&home, &authority);
        let running = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // The client tries TLS, and then plain HTTP.
        for _ in 0..2 {
            server.ended.recv_timeout(Duration::from_secs(60)).expect(cause);
        }
        relay_udp(socket, &node.address);
        assert_has(&running.wait_with_output().unwrap().succeeded().out(), &["hello"]);
        assert_has(&failure(echo(&home, &authority).env(TRANSPORT, "tcp")), &[cause]);
    }
}

#[test]
fn a_proxy_resolves_the_name_and_keeps_its_password() {
    // [TUN-23]
    let node = Node::start_with_tunnel("");
    let proxy = Proxy::to(&node.address);
    let home = Home::new();
    let authority = format!("{}@{NAME}", node.did);
    for (port, target) in [("", 443), (":4433", 443), (":8443", 8443)] {
        assert_echoes(echo(&home, &format!("{authority}{port}")).env("HTTPS_PROXY", proxy.url()));
        let mut requests = proxy.take_requests();
        requests.dedup();
        assert_eq!(requests, [format!("CONNECT {NAME}:{target} HTTP/1.1")]);
    }
    let passed = String::from_utf8_lossy(&proxy.passed.lock().unwrap()).into_owned();
    assert_has(&passed, &[&format!("Host: {NAME}\r\n"), &format!("Host: {NAME}:8443\r\n")]);
    assert!(!passed.contains(&credentials()) && !passed.contains(PASSWORD));

    for (variable, value) in [("NO_PROXY", ".example"), (TRANSPORT, "udp")] {
        let mut direct = echo(&home, &authority);
        let error = failure(direct.env("HTTPS_PROXY", proxy.url()).env(variable, value));
        assert_has(&error, &[NAME, "check the host"]);
        assert_eq!(proxy.take_requests(), [""; 0], "{variable}");
    }
}

#[test]
fn an_error_names_each_cause_but_no_password() {
    let address = format!("127.0.0.1:{}", reserve_port());
    let config = format!("[https]\nplain = true\ntunnel = false\nlisten = \"{address}\"\n");
    let node = Node::start(&config);
    let proxy = Proxy::to(&address);
    let home = Home::new();
    let nobody = format!("127.0.0.1:{}", reserve_port());
    let at = &proxy.server.address;
    let table = [
        (proxy.url(), vec!["HTTP status 404", "`cmtpd serve --tunnel`"]),
        (
            proxy.url().replace("ann", "bob"),
            vec![at.as_str(), "authorization required", "password in HTTPS_PROXY"],
        ),
        (proxy.url().replace(at, &nobody), vec![nobody.as_str(), "refused"]),
        (proxy.url().replace("http", "socks5"), vec!["HTTPS_PROXY is not"]),
        (proxy.url().replace("http", "https"), vec!["starts with http://"]),
    ];
    let authority = format!("{}@{NAME}", node.did);
    for (url, causes) in table {
        let error = failure(echo(&home, &authority).env("HTTPS_PROXY", &url));
        assert_has(&error, &["failed to lookup", &format!("no tunnel to {NAME}:443")]);
        assert_has(&error, &causes);
        assert!(!error.contains(PASSWORD) && !error.contains(&credentials()), "{error}");
    }
    let error = failure(echo(&home, &nobody).env(TRANSPORT, "tcp"));
    assert_has(&error, &[&format!("no tunnel to {nobody}"), "refused", "--tunnel"]);
    let error = failure(echo(&home, &node.address).env(TRANSPORT, "quic"));
    assert_has(&error, &["CMTP_TRANSPORT is \"quic\"", "udp or tcp"]);
}

#[test]
fn only_an_unknown_node_needs_a_valid_certificate() {
    // [TUN-22]
    let files = Home::empty();
    let issued = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
    fs::write(files.file("cert.pem"), issued.cert.pem()).unwrap();
    fs::write(files.file("key.pem"), issued.signing_key.serialize_pem()).unwrap();
    let config = format!(
        "[https]\ncert = {:?}\nkey = {:?}\n",
        files.file("cert.pem"),
        files.file("key.pem")
    );
    let secure = Node::start_with_tunnel(&config);
    let plain = Node::start_with_tunnel("");
    let table = [
        (&secure, NAME, true, true),
        (&secure, NAME, false, false),
        (&secure, "other.example", true, false),
        (&plain, NAME, true, false),
    ];
    for (node, host, is_trusted, is_valid) in table {
        let proxy = Proxy::to(&node.address);
        let home = Home::new();
        let echo = |authority: &str, is_trusted: bool| {
            let mut command = echo(&home, authority);
            command.env("HTTPS_PROXY", proxy.url());
            if is_trusted {
                command.env("SSL_CERT_FILE", files.file("cert.pem"));
            }
            command
        };
        if is_valid {
            let output = echo(host, is_trusted).output().unwrap();
            assert_has(&output.succeeded().err(), &["pinned", &node.did]);
        } else {
            assert_has(&failure(&mut echo(host, is_trusted)), &["TLS failed", "cmtp://DID@HOST"]);
            assert_eq!(proxy.take_requests().len(), 1, "plain HTTP was not tried");
            assert_echoes(&mut echo(&format!("{}@{host}", node.did), false));
        }
        // The node is now known.
        assert_echoes(&mut echo(host, false));
    }
}

#[test]
fn a_write_in_a_cut_tunnel_is_sent_again_and_runs_once() {
    // [TUN-6] [IDM-6]
    let upstream = Upstream::start();
    let config = format!("[[route]]\napi = \"shop\"\nto = \"{}\"\n", upstream.url());
    let node = Node::start_with_tunnel(&config);
    let forward = Server::forwarding_to(&node.address);
    let home = Home::new();
    let token = node.grant(&home.did, &["--write", "0xS:shop:**"]);
    let mut write = call(&home, &format!("{}@{}", node.did, forward.address), "0xSW:shop:orders");
    write.args(["--token", &token, "--retry", "2m", "--header", &format!("{HOLD}: 1")]);
    let running = write.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let held = upstream.held();
    let before = forward.connections();
    forward.cut();
    held.respond(201, &[], b"order 1");
    assert_has(&running.wait_with_output().unwrap().succeeded().out(), &["order 1"]);
    assert!(forward.connections() > before);
    upstream.take_one();
}
