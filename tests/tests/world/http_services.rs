//! Unmodified HTTP services as upstreams of a node.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Barrier;

use cmtp_client::{Answer, Connection, Request};
use cmtp_codec::{Field, Fqmn, Link};
use cmtp_spec::{BusAuth, FieldIndex, Status, Step};
use cmtp_tests::http::{Service, get, routes};
use cmtp_tests::load::Caller;
use cmtp_tests::{Fixture, Home, Node, OutputExt, reserve_port, root, text, until};

/// Starts the Node.js echo service. `arguments` say where it listens.
fn echo(arguments: &[&str]) -> Service {
    Service::start(Command::new("node").args(["-e", ECHO, "--"]).args(arguments))
}

/// A service that has its own API key and echoes each request.
const ECHO: &str = r#"
const [place, key, cert] = process.argv.slice(1);
const fs = require("fs");
const answer = async (request, response) => {
    const body = Buffer.concat(await request.toArray()).toString();
    if (key && request.headers.authorization !== key) return response.writeHead(401).end("who are you?");
    response.setHeader("x-method", request.method);
    response.setHeader("set-cookie", "a=for-browsers");
    response.setHeader("content-type", "application/json");
    const { authorization, ...headers } = request.headers;
    response.end(JSON.stringify({ method: request.method, url: request.url, body, headers }));
};
const server = cert
    ? require("https").createServer({ cert: fs.readFileSync(cert), key: fs.readFileSync(cert + ".key") }, answer)
    : require("http").createServer(answer);
server.listen(place.startsWith("/") ? place : { port: Number(place), host: "127.0.0.1" }, () => console.log(server.address().port ?? place));
"#;

/// Returns the text of a response field.
fn field(answer: &Answer, name: &str) -> Option<String> {
    let found = answer.fields().find(|field| field.name.as_str() == name)?;
    Some(text(&found.value))
}

fn outcome(answer: &Answer) -> &'static str {
    let has = |index| answer.fields().any(|field| field.name.index() == Some(index));
    match (has(FieldIndex::NO_EFFECT), has(FieldIndex::OUTCOME_UNKNOWN)) {
        (true, false) => "no effect",
        (false, true) => "unknown",
        _ => "said",
    }
}

async fn ask(connection: &Connection, method: &str, target: &str) -> Answer {
    let mut request = Request::new(Fqmn::parse(target).unwrap());
    request = request.field(Field::new("http-method", method.to_owned()).unwrap());
    if !["GET", "HEAD"].contains(&method) {
        request = request.body("a");
    }
    connection.call(request).await.unwrap()
}

#[test]
fn files_are_served_by_pythons_own_server() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("pub")).unwrap();
    fs::write(folder.path().join("pub/a b.txt"), "hello").unwrap();
    fs::write(folder.path().join("secret.txt"), "not yours").unwrap();
    let mut python = Command::new("python3");
    python.args(["-u", "-m", "http.server", "0", "--bind", "127.0.0.1", "-d"]).arg(folder.path());
    let python = Service::start(&mut python);
    let to = format!("http://127.0.0.1:{}/pub/", python.port());
    let fixture = Fixture::start(&routes("files:**", &to, "headers = [\"server\"]"));
    let file = fixture.home.file("a.cmtp");
    let output = fixture.call("0xS:files:a%20b.txt?v=1", &["-v", "--save", file.to_str().unwrap()]);
    assert!(output.status.success() && output.stdout == b"hello", "{output:?}");
    let said = output.err();
    for shown in
        ["0xS:files:** GET /pub/a%20b.txt", "loopback", "text/plain", "last-modified", "SimpleHTTP"]
    {
        assert!(said.contains(shown), "{shown}: {said}");
    }
    assert!(fixture.home.cmtp(["verify", file.to_str().unwrap()]).status.success());
    let output = fixture.call("0xS:files:a%20b.txt", &["-X", "HEAD"]);
    assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
    // The error response includes the service's own error page.
    let output = fixture.call("0xS:files:none", &[]);
    output.exited(1);
    assert!(output.out().contains("File not found"), "{output:?}");
    assert!(output.err().contains("404 Not Found (from the service)"), "{output:?}");
    // [HTP-3]
    for climbing in ["0xS:files:..:secret.txt", "0xS:files:../secret.txt"] {
        let output = fixture.call(climbing, &[]);
        assert!(output.err().contains("is not a valid path segment"), "{output:?}");
    }
    // [HTP-10] The service rejects POST, and the node cannot know whether the write had an effect.
    let output = fixture.call("0xSW:files:a%20b.txt", &["--data", "x"]);
    assert!(output.err().contains("501"), "{output:?}");
    assert!(output.err().contains("may or may not have taken effect"), "{output:?}");
}

#[test]
fn service_with_an_api_key_is_called_with_every_method() {
    // [HTP-1] [HTP-2] [HTP-4] [HTP-5] [HTP-6]
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    fs::write(&key, "Bearer shop-secret-key\n").unwrap();
    let service = echo(&["0", "Bearer shop-secret-key"]);
    let to = format!("http://127.0.0.1:{}/v1/orders", service.port());
    let send = format!(
        "send = {{ authorization = {{ file = {key:?} }} }}\nheaders = [\"x-method\", \"x-trace\"]"
    );
    let fixture = Fixture::start(&routes("orders:**", &to, &send));
    let file = fixture.home.file("a.cmtp");
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
        let opcode = if method == "GET" { "0xS" } else { "0xSW" };
        let target = format!("{opcode}:orders:7?page=2&sort=a%20b");
        let saved = ["-X", method, "--save", file.to_str().unwrap()];
        let more = [
            "-H",
            "if-match: \"3\"",
            "-H",
            "x-trace: 1",
            "-H",
            "x-other: 2",
            "-H",
            "host: elsewhere",
        ];
        let data = ["--data", "two", "-H", "content-type: text/plain"];
        let data = if ["POST", "PUT", "PATCH"].contains(&method) { &data[..] } else { &[] };
        let output = fixture.call(&target, &[&saved[..], &more[..], data].concat());
        assert!(output.status.success(), "{method}: {output:?}");
        let said = output.json();
        assert_eq!(
            (&said["method"], &said["url"]),
            (&method.into(), &"/v1/orders/7?page=2&sort=a%20b".into())
        );
        assert_eq!(said["body"], if data.is_empty() { "" } else { "two" });
        let headers = &said["headers"];
        assert_eq!((&headers["if-match"], &headers["x-trace"]), (&"\"3\"".into(), &"1".into()));
        assert_eq!(headers["host"], format!("127.0.0.1:{}", service.port()));
        assert_eq!(
            (&headers["cmtp-caller"], &headers["cmtp-service"]),
            (&fixture.home.did.as_str().into(), &"0xS:orders:**".into())
        );
        assert!(headers["x-other"].is_null(), "{headers}");
        assert!(headers["idempotency-key"].is_null(), "{headers}");
        // No layer contains the key or the headers that only browsers store.
        let saved = text(&fs::read(&file).unwrap());
        assert!(saved.contains("x-method") && !saved.contains("for-browsers"));
        assert!(!saved.contains("shop-secret-key"));
    }
    let output = fixture.call("0xS:orders:7", &["-X", "DELETE"]);
    assert!(output.err().contains("DELETE writes: call 0xSW:orders:7"), "{output:?}");
    let output = fixture.call("0xS:echo?a=b", &[]);
    assert!(output.err().contains("not routed to an HTTP service"), "{output:?}");
    let output = fixture.call("0xS:orders:7", &["word"]);
    assert!(output.err().contains("takes no arguments"), "{output:?}");
    // The key is not in the journal either, although the configuration is.
    let records = cmtp_tests::load::pieces(&fixture.node);
    let mut contents = records.iter().filter_map(|it| it.hidden.content(&it.entry.seal));
    assert!(!contents.any(|it| String::from_utf8_lossy(&it).contains("shop-secret-key")));
    let config = fs::read_to_string(fixture.node.data().join("cmtpd.toml"));
    assert!(!config.unwrap_or_default().contains("shop-secret-key"));
}

#[test]
fn a_target_route_adds_an_idempotency_key_to_writes_on_request() {
    // [HTP-6]
    let service = echo(&["0"]);
    let to = format!("http://127.0.0.1:{}/", service.port());
    let fixture = Fixture::start(&routes("orders:**", &to, "idempotency-key = true"));
    for (target, has_key) in [("0xS:orders:7", false), ("0xSW:orders:7", true)] {
        let said = fixture.call(target, &[]).succeeded().json();
        assert_eq!(said["headers"]["idempotency-key"].is_string(), has_key, "{said}");
    }
}

/// Holds back the end of `events` and of `unending` until the caller has their start. A body that
/// breaks before the node streams it is a 502.
static STREAMING: Barrier = Barrier::new(2);

/// Reads a response up to its first seal, releases the service, and reads the rest.
async fn stream_of(connection: &Connection, target: &str) -> Answer {
    let request = Request::new(Fqmn::parse(target).unwrap());
    let mut stream = connection.open(request).await.unwrap().keeping();
    while !stream.next().await.unwrap().expect("the service is held").is_sealed() {}
    STREAMING.wait();
    stream.finish().await.unwrap().into_answer().unwrap()
}

/// Writes the raw response that the request's path selects.
fn misbehave(mut stream: TcpStream) {
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") && matches!(stream.read(&mut byte), Ok(1)) {
        head.push(byte[0]);
    }
    let head = text(&head);
    if head.contains("content-length: 1\r\n") {
        stream.read_exact(&mut byte).unwrap();
    }
    let path = head.split(' ').nth(1).unwrap_or_default();
    let answer = match path.rsplit('/').next().unwrap_or_default() {
        "reset" => "",
        "slow" => {
            // Until the node gives up and closes the connection.
            let _closed = stream.read(&mut byte);
            ""
        }
        "large" => "HTTP/1.1 200 OK\r\ncontent-length: 99999999\r\n\r\n",
        "endless" => {
            &format!("HTTP/1.1 200 OK\r\ncontent-length: 5000\r\n\r\n{}", "x".repeat(5000))
        }
        "elsewhere" => {
            "HTTP/1.1 302 Found\r\nlocation: http://127.0.0.1:1/admin\r\ncontent-length: 0\r\n\r\n"
        }
        "below" => "HTTP/1.1 303 See Other\r\nlocation: /odd/8\r\ncontent-length: 0\r\n\r\n",
        "short" => "HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhalf",
        "babble" => "SSH-2.0-OpenSSH_9.2\r\n\r\n",
        "missing" => "HTTP/1.1 404 Not Found\r\ncontent-length: 4\r\n\r\nnone",
        "invalid" => {
            "HTTP/1.1 422 Unprocessable Content\r\nremedy: new-id\r\ncontent-length: 4\r\n\r\nname"
        }
        "broken" => {
            "HTTP/1.1 500 Internal Server Error\r\nretry-after: 9\r\ncontent-length: 0\r\n\r\n"
        }
        "events" => {
            let events = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n";
            stream.write_all(events.as_bytes()).unwrap();
            stream.write_all(b"data: 0\n\n").unwrap();
            STREAMING.wait();
            "data: 1\n\ndata: 2\n\n"
        }
        "unending" => {
            stream
                .write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n3\r\none\r\n")
                .unwrap();
            STREAMING.wait();
            "3\r\ntwo\r\n"
        }
        _ => "HTTP/1.1 204 No Content\r\n\r\n",
    };
    let answer = match answer.strip_prefix("HTTP/1.1 ").and_then(|it| it.split_once("\r\n")) {
        Some((status, rest)) => format!("HTTP/1.1 {status}\r\nconnection: close\r\n{rest}"),
        None => answer.to_owned(),
    };
    // The node may have closed the connection already.
    let _gone = stream.write_all(answer.as_bytes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_failure_reports_its_cause_and_write_outcome() {
    // [HTP-8] [HTP-10]
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(|| misbehave(stream));
        }
    });
    let odd = format!("http://127.0.0.1:{port}/odd");
    let config = [
        "body-max = 4000\n".to_owned(),
        routes("odd:**", &odd, ""),
        routes("brief:**", &odd, "timeout-ms = 2000"),
        routes("sure:**", &odd, "refusals = \"no-effect\""),
        routes("closed:*", &format!("http://127.0.0.1:{}", reserve_port()), ""),
    ];
    let node = Node::start(&config.concat());
    let connection = Caller::new(&node).connect().await;
    let table = [
        ("closed:x", 503, "can't be reached", "no effect"),
        ("odd:reset", 502, "closed the connection", "unknown"),
        ("brief:slow", 504, "in time", "unknown"),
        ("odd:large", 502, "size limit", "unknown"),
        ("odd:endless", 502, "size limit", "unknown"),
        ("odd:elsewhere", 502, "does not follow redirects", "unknown"),
        ("odd:short", 502, "was truncated", "unknown"),
        ("odd:babble", 502, "not valid HTTP", "unknown"),
        ("odd:missing", 404, "answers 404", "unknown"),
        ("odd:invalid", 422, "answers 422", "unknown"),
        ("odd:broken", 500, "answers 500", "unknown"),
        ("sure:missing", 404, "answers 404", "no effect"),
        ("sure:invalid", 422, "answers 422", "no effect"),
        ("sure:broken", 500, "answers 500", "unknown"),
        ("odd:below", 303, "", "said"),
        ("odd:none", 204, "", "said"),
    ];
    for (target, status, says, came) in table {
        let answer = ask(&connection, "POST", &format!("0xSW:{target}")).await;
        let detail = answer.detail().unwrap_or_default();
        assert_eq!((answer.status().0, outcome(&answer)), (status, came), "{target}: {detail}");
        assert!(detail.contains(says) && !detail.contains("127.0.0.1"), "{target}: {detail}");
        let read = ask(&connection, "GET", &format!("0xS:{target}")).await;
        let status = match target {
            // A read can be retried.
            "odd:reset" | "odd:short" => 503,
            // A read above `body-max` is streamed.
            "odd:endless" => 200,
            _ => status,
        };
        assert_eq!((read.status().0, outcome(&read)), (status, "said"), "{target}: {read:?}");
    }
    let answer = ask(&connection, "GET", "0xS:odd:invalid").await;
    assert_eq!(answer.body().as_deref(), Some(&b"name"[..]));
    assert_ne!(answer.remedy(), Some("new-id"));
    assert_eq!(ask(&connection, "GET", "0xS:odd:broken").await.retry_after(), Some(9));
    let answer = ask(&connection, "POST", "0xSW:odd:below").await;
    assert_eq!(field(&answer, "location").as_deref(), Some("/odd/8"));
    let answer = ask(&connection, "GET", "0xS:odd:endless").await;
    assert!(!answer.is_cut() && answer.body().as_deref() == Some(&[b'x'; 5000][..]), "{answer:?}");
    // This service announces more than it sends.
    assert!(ask(&connection, "GET", "0xS:odd:large").await.is_cut());
    // An unbounded response is streamed byte for byte.
    let answer = stream_of(&connection, "0xS:odd:events").await;
    assert_eq!(answer.body().as_deref(), Some(&b"data: 0\n\ndata: 1\n\ndata: 2\n\n"[..]));
    let segments = answer.replay().message.links.iter().filter(|link| link.step() == Step::SEGMENT);
    assert!(segments.count() > 1 && !answer.is_cut());
    let answer = stream_of(&connection, "0xS:sure:unending").await;
    assert!(answer.is_cut() && answer.body().as_deref() == Some(&b"onetwo"[..]), "{answer:?}");
}

#[test]
fn caller_identity_is_signed_with_a_shared_secret() {
    // [HTP-6] [HTP-7]
    let folder = tempfile::tempdir().unwrap();
    let (secret, other) = (folder.path().join("secret"), folder.path().join("other"));
    fs::write(&secret, "a".repeat(32)).unwrap();
    fs::write(&other, "b".repeat(32)).unwrap();
    let example = root().join("cmtp-client/examples/http_service.py");
    let service = Service::start(Command::new("python3").arg(example).arg(&secret).arg("0"));
    let to = format!("http://127.0.0.1:{}/hello", service.port());
    let by = |secret: &Path| routes("greeter", &to, &format!("secret = {{ file = {secret:?} }}"));
    greets_callers(&Fixture::start(&by(&secret)));
    for (config, target, says) in [
        (by(&other), "0xS:greeter", "not signed by the node"),
        (routes("greeter", &to, ""), "0xS:greeter", "not signed by the node"),
        (by(&secret).replace(":greeter", ":welcome"), "0xS:welcome", "signed for another service"),
    ] {
        let output = Fixture::start(&config).call(target, &[]);
        assert!(output.out().contains(says), "{output:?}");
    }
}

#[test]
fn route_accepts_hand_written_configuration() {
    // The secret has a byte-order mark and is beside the configuration file, and the method is in lower case.
    let (data, home) = (tempfile::tempdir().unwrap(), Home::new());
    let secret = data.path().join("greeter.secret");
    fs::write(&secret, format!("\u{feff}{}\r\n", "a".repeat(32))).unwrap();
    let example = root().join("cmtp-client/examples/http_service.py");
    let service = Service::start(Command::new("python3").arg(example).arg(&secret).arg("0"));
    let config = format!(
        "[[route]]\ntarget = \"0xS:greeter\"\nto = \"http://127.0.0.1:{}/hello\"\nmethods = [\"get\"]\nsecret = {{ file = \"greeter.secret\" }}",
        service.port()
    );
    let node = Node::start_in(data.path(), &config, &[]);
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    let output = Fixture { node, home, token }.call("0xS:greeter", &[]);
    assert!(output.out().starts_with("Hello, did:key:"), "{output:?}");
}

#[test]
fn the_node_adds_itself_to_via() {
    let service = echo(&["0"]);
    let to = format!("http://127.0.0.1:{}/", service.port());
    let fixture = Fixture::start(&routes("echoes", &to, "headers = [\"via\"]"));
    for (arguments, via) in
        [(&[][..], "CMTP/0 cmtpd"), (&["-H", "via: 1.1 edge"], "1.1 edge, CMTP/0 cmtpd")]
    {
        let seen: serde_json::Value =
            serde_json::from_slice(&fixture.call("0xS:echoes", arguments).stdout).unwrap();
        assert_eq!(seen["headers"]["via"], via);
    }
}

#[tokio::test]
async fn caller_identity_is_signed_with_a_published_key() {
    // [HTP-7] [HTP-11]
    let (http, port) = (reserve_port(), reserve_port().to_string());
    let example = root().join("cmtp-client/examples/http_service.mjs");
    let keys = format!("http://127.0.0.1:{http}/.well-known/jwks.json");
    let _service = Service::start(Command::new("node").arg(example).args([&keys, &port]));
    let to = format!("http://127.0.0.1:{port}/hello");
    let by_key = routes("greeter", &to, "sign = true");
    let fixture = Fixture::start(&format!("[http]\nlisten = \"127.0.0.1:{http}\"\n{by_key}"));
    greets_callers(&fixture);
    let served = || text(&get(http, "/.well-known/jwks.json").unwrap().1);
    let before = served();
    assert_eq!(fixture.node.cmtpd(&["keys", "jwks"]).out().trim_end(), before);
    // After an emergency rotation, the service finds the new key.
    let rotated = fixture.node.cmtpd(&["keys", "rotate", "--now"]);
    rotated.succeeded();
    until("the node has a new key", async || served() != before).await;
    let token = fixture.node.grant(&fixture.home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let fixture = Fixture { token, ..fixture };
    until("the service has it, too", async || {
        fixture.call("0xS:greeter", &[]).out().starts_with("Hello, did:")
    })
    .await;
    for (config, target, says) in [
        (by_key.clone(), "0xS:greeter", "not signed by the node"),
        (routes("greeter", &to, ""), "0xS:greeter", "not signed by the node"),
    ] {
        let output = Fixture::start(&config).call(target, &[]);
        assert!(output.out().contains(says), "{output:?}");
    }
}

/// Checks the greeting for reads and writes, with a query and a body.
fn greets_callers(fixture: &Fixture) {
    for (target, more) in [("0xS:greeter?a=b", vec![]), ("0xSW:greeter", vec!["--data", "é"])] {
        let output = fixture.call(target, &more);
        assert_eq!(output.out(), format!("Hello, {}!\n", fixture.home.did), "{output:?}");
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    let text = data_encoding::BASE64.encode(der);
    let lines: Vec<_> = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_is_reached_by_tls_and_by_a_socket() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(path("cert"), pem("CERTIFICATE", made.cert.der())).unwrap();
    fs::write(path("cert.key"), pem("PRIVATE KEY", &made.signing_key.serialize_der())).unwrap();
    let tls = echo(&["0", "", &path("cert")]);
    let socket = echo(&[&path("socket")]);
    until("the socket is there", async || Path::new(&socket.place).exists()).await;
    let config = [
        routes("tls", &format!("https://localhost:{}/a", tls.port()), ""),
        routes("other", &format!("https://127.0.0.1:{}/a", tls.port()), ""),
        routes("socket:*", &format!("unix:{}:/b", socket.place), ""),
    ];
    let data = tempfile::tempdir().unwrap();
    let trust = format!("SSL_CERT_FILE={}", path("cert"));
    // The node ignores proxy environment variables.
    let wrapper =
        ["env", &trust, "http_proxy=http://127.0.0.1:1", "https_proxy=http://127.0.0.1:1"];
    let node = Node::start_in(data.path(), &config.concat(), &wrapper);
    let connection = Caller::new(&node).connect().await;
    for (target, status, auth) in [
        ("0xSW:tls", Status::OK, BusAuth::HTTPS),
        // The certificate does not match this address.
        ("0xSW:other", Status::UNAVAILABLE, BusAuth::HTTPS),
        ("0xSW:socket:7", Status::OK, BusAuth::LOOPBACK),
    ] {
        let answer = ask(&connection, "PUT", target).await;
        assert_eq!(answer.status(), status, "{target}: {answer:?}");
        let mut layers = answer.replay().message.links.iter().filter_map(Link::layer);
        let dispatch = layers.find(|layer| layer.step == Step::DISPATCH).unwrap();
        assert_eq!(dispatch.octet(FieldIndex::BUS_AUTH), Some(auth.0), "{target}");
    }
}
