//! The command line with an API route: `cmtp proofs`, `verify`, `inspect` and `call`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use cmtp_client::Unverified;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node};
use serde_json::{Value, json};

/// A node with the API `shop`, and a user who may call it.
struct Scene {
    node: Node,
    home: Home,
    token: String,
}

impl Scene {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = format!("to = \"http://{}\"", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                std::thread::spawn(|| serve(stream));
            }
        });
        let node = Node::start(&format!(
            "[[route]]\napi = \"shop\"\n{to}\nreads = [\"/search\"]\nsecrets = [\"x-pin\"]\n\
             [[route]]\ntarget = \"0xS:plain:**\"\n{to}\nheaders = [\"authorization\"]\n\
             [[route]]\ntarget = \"0xSW:plain:**\"\n{to}\nmethods = [\"POST\"]\n"
        ));
        let home = Home::new();
        let token = node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
        Self { node, home, token }
    }

    fn door(&self) -> ApiDoor {
        ApiDoor::start(&self.node, &self.home, "shop", &[])
    }

    /// Runs `cmtp` with the space-separated arguments of `line`.
    fn cmtp(&self, line: &str) -> Run {
        self.home.cmtp(line.split(' ')).into()
    }

    fn call(&self, line: &str) -> Run {
        self.cmtp(&self.call_line(line))
    }

    fn call_line(&self, line: &str) -> String {
        format!("call {} --token {}", self.node.url(line), self.token)
    }

    fn file(&self, name: &str) -> String {
        self.home.file(name).display().to_string()
    }
}

/// The result of a command.
#[derive(Debug)]
struct Run {
    exit: i32,
    out: String,
    error: String,
}

impl Run {
    #[track_caller]
    fn expect(&self, exit: i32, texts: &[&str]) -> &Self {
        assert_eq!(self.exit, exit, "{texts:?}: {self:?}");
        for text in texts {
            assert!(self.out.contains(text) || self.error.contains(text), "{text}: {self:?}");
        }
        self
    }

    #[track_caller]
    fn lacks(&self, texts: &[&str]) {
        for text in texts {
            assert!(!self.out.contains(text) && !self.error.contains(text), "{text}: {self:?}");
        }
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|_| panic!("{self:?}"))
    }
}

impl From<Output> for Run {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let exit = output.status.code().unwrap();
        Self { exit, out: text(&output.stdout), error: text(&output.stderr) }
    }
}

/// Responds as the last segment of the path selects, by default with the request's head.
///
/// That is in upper case, so that a search for a header's value does not find the response.
fn serve(stream: TcpStream) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).unwrap() == 0 {
            return;
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    stream.read_exact(&mut vec![0; length.map_or(0, |it| it.parse().unwrap())]).unwrap();
    let path = head.split([' ', '?']).nth(1).unwrap();
    let complete = |status: u16, body: &str| {
        format!(
            "HTTP/1.1 {status} \r\nconnection: close\r\nset-cookie: {COOKIE}\r\n\
             content-length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    let streamed = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: text/event-stream\r\n";
    let response = match path.rsplit('/').next().unwrap() {
        "204" => complete(204, ""),
        "large" => complete(200, &"x".repeat(LARGE)),
        "events" => format!("{streamed}\r\ndata: 1\n\n"),
        "cut" => format!("{streamed}transfer-encoding: chunked\r\n\r\n3\r\none\r\n"),
        "busy" if IS_BUSY.swap(false, Ordering::Relaxed) => complete(503, ""),
        last => match last.parse() {
            Ok(status @ 200..600) => complete(status, "no newline"),
            _ => complete(200, &head.to_uppercase()),
        },
    };
    stream.get_mut().write_all(response.as_bytes()).unwrap();
}

/// Sends a request through the door, and returns its message id. `line` is a path and options.
fn curl(door: &ApiDoor, line: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-q", "-sig", "--noproxy", "*"]).args(door.url(line).split(' '));
    let run = Run::from(curl.output().unwrap());
    let id = run.out.lines().find_map(|line| line.strip_prefix("cmtp-message-id: "));
    let id = id.unwrap_or_else(|| panic!("{run:?}")).to_owned();
    // A client may have the end of a stream before the door has the seal.
    until("the proof is stored", || door.proof(&id).exists().then_some(()));
    id
}

fn set_age(path: &Path, hours: u64) {
    let time = SystemTime::now() - Duration::from_secs(hours * 3600);
    File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
}

fn contains(path: &str, marker: &str) -> bool {
    String::from_utf8_lossy(&fs::read(path).unwrap()).contains(marker)
}

#[test]
fn proofs_are_listed_and_found() {
    let scene = Scene::new();
    scene.cmtp("proofs").expect(1, &["no proofs in", "cmtp door --for"]);
    let door = scene.door();
    let requests = ["/a?page=2", "/b/404", "/b/204 -X DELETE", "/cut -d x", "/a?page=3"];
    let ids = requests.map(|line| curl(&door, line));
    let path = |index: usize| door.proof(&ids[index]).display().to_string();
    set_age(&door.proof(&ids[0]), 48);
    let table = scene.cmtp("proofs");
    let rows = table.out.lines().map(|row| Vec::from_iter(row.split_whitespace().skip(1)));
    assert_eq!(
        Vec::from_iter(rows),
        [
            ["ID", "API", "METHOD", "PATH", "STATUS"],
            [&ids[4], "shop", "GET", "/a?page=3", "200"],
            // [HTP-23] The stream began with 200.
            [&ids[3], "shop", "POST", "/cut", "502"],
            [&ids[2], "shop", "DELETE", "/b/204", "204"],
            [&ids[1], "shop", "GET", "/b/404", "404"],
            [&ids[0], "shop", "GET", "/a?page=2", "200"],
        ]
    );
    let keep = format!("--keep {}", door.proofs.display());
    for (options, expected) in [
        ("--path page=", &[4, 0][..]),
        ("--method delete", &[2]),
        ("--status 404", &[1]),
        ("--status 5xx", &[3]),
        ("--since 1d --method GET", &[4, 1]),
        ("--limit 2 --for shop", &[4, 3]),
        ("--for other", &[]),
        (&format!("{keep} --for shop --limit 1"), &[4]),
        (&format!("{keep} --for other"), &[]),
    ] {
        let run = scene.cmtp(&format!("proofs --json {options}"));
        let listed = run.expect(i32::from(expected.is_empty()), &[]).json();
        let files = listed.as_array().unwrap().iter().map(|it| it["file"].as_str().unwrap());
        assert_eq!(Vec::from_iter(files), Vec::from_iter(expected.iter().map(|it| path(*it))));
    }
    for options in ["--status 600", "--status x", "--limit 0", "/a", "1 --last", "--keep /no/where"]
    {
        scene.cmtp(&format!("proofs {options}")).expect(2, &[]);
    }

    // Three newer files: an unfinished stream, a truncated proof and one that is no proof at all.
    let proof = fs::read(path(4)).unwrap();
    let name = |end| door.proofs.join(format!("ffffffff-0000-7000-8000-00000000000{end}"));
    fs::write(name("1.cmtp.part"), &proof[..proof.len() - 1]).unwrap();
    let start = proof.windows(6).position(|bytes| bytes == b"page=3").unwrap();
    let mut hostile = proof[..proof.len() - 1].to_vec();
    hostile[start..start + 6].copy_from_slice(b"\x1b[2J\na");
    fs::write(name("2.cmtp"), hostile).unwrap();
    fs::write(name("3.cmtp"), "text").unwrap();
    let marked = ["200 incomplete", "0xS:shop:a  200 damaged", "  damaged"];
    scene.cmtp("proofs").expect(0, &marked).lacks(&["\x1b"]);
    for (options, index) in [
        ("--last", 4),
        ("--last --path /b/", 2),
        (&ids[1], 1),
        (&ids[1][..30], 1),
        (&ids[1][24..].to_uppercase(), 1),
        (&ids[1].replace('-', ""), 1),
    ] {
        let run = scene.cmtp(&format!("proofs {options}"));
        assert_eq!(run.expect(0, &[]).out, format!("{}\n", path(index)), "{options}");
    }
    scene.cmtp("proofs 000000000001").expect(0, &["1.cmtp.part\n", "is incomplete"]);
    for (options, cause) in [
        ("ffffffff", "several proofs match"),
        ("eeeeeeeeeeee", "no proof matches among 8 proofs"),
        ("--last --status 418", "no complete proof matches"),
    ] {
        assert_eq!(scene.cmtp(&format!("proofs {options}")).expect(1, &[cause]).out, "");
    }
    let time = SystemTime::now();
    for id in &ids {
        File::options().write(true).open(door.proof(id)).unwrap().set_modified(time).unwrap();
    }
    assert_eq!(scene.cmtp("proofs --last --json").json()["id"], ids[4]);
}

#[test]
fn asked_compares_the_http_request() {
    // [HTP-18] [HTP-20]
    let scene = Scene::new();
    let door = scene.door();
    let file = |line: &str| door.proof(&curl(&door, line)).display().to_string();
    let read = file("/v1/a?x=1 -H accept-language:de -H sec-fetch-mode:cors --compressed");
    let slash = file("/v1/a/");
    let delete = file("/v1/a -X DELETE");
    let (post, search) = (file("/v1/a -d one"), file("/search -d one"));
    let headers = file("/v1/a -H version:2026-01 -H idempotency-key:it's -H authorization:hidden");
    let both = "shop/v1/a -H version:2026-01 -H idempotency-key:it's";
    let copy = scene.file("copy.cmtp");
    scene.cmtp(&format!("disclose {read} --body -o {copy}")).expect(0, &[]);
    let [called, name, key] = ["called", "name", "key"].map(|name| scene.file(name));
    scene.call(&format!("0xS:plain:a?x=1 --save {called}")).expect(0, &[]);
    scene.call(&format!("0xR:shop/v1/a --save {name}")).expect(1, &[]);
    scene.call(&format!("0xS:0x001:why? --save {key}")).expect(1, &[]);
    for (file, asked, exit, text) in [
        (&read, "shop/v1/a?x=1", 0, "\n  GET shop/v1/a?x=1\n"),
        (&read, "0xS:shop:v1:a?x=1 -X get", 0, "status 200 OK"),
        (&read, "shop/v1/a", 4, "pass: -X GET --asked 'shop/v1/a?x=1'"),
        (&read, "shop/v1/a?x=2", 4, "was GET shop/v1/a?x=1"),
        (&read, "shop/v1/%61?x=1", 4, "was GET shop/v1/a?x=1"),
        (&read, "other/v1/a?x=1", 4, "'shop/v1/a?x=1'"),
        (&read, "shop/v1/a?x=1 -X HEAD", 4, "was GET"),
        (&read, "shop/v1/a?x=1 -H accept-language:de", 0, "authentic"),
        (&read, "shop/v1/a?x=1 -H accept-language:fr", 4, "header accept-language differs"),
        (&copy, "shop/v1/a?x=1", 4, "withholds a field"),
        (&copy, "0xS:shop:v1:a", 4, "withholds a field"),
        (&slash, "shop/v1/a/", 0, "authentic"),
        (&slash, "0xS:shop:v1:a", 4, "--asked 'shop/v1/a/'"),
        (&delete, "shop/v1/a -X DELETE", 0, "DELETE shop/v1/a"),
        (&delete, "0xSW:shop:v1:a -H http-method:DELETE", 0, "authentic"),
        (&delete, "shop/v1/a", 4, "-X DELETE"),
        (&delete, "0xSW:shop:v1:a", 4, "-X DELETE"),
        (&post, "shop/v1/a -d one", 0, "POST shop/v1/a"),
        (&post, "shop/v1/a -d two", 4, "different body"),
        (&search, "shop/search -d one", 0, "POST shop/search"),
        (&headers, "shop/v1/a", 4, r"-H 'idempotency-key: it'\''s' -H 'version: 2026-01'"),
        (&headers, both, 0, "not part of the evidence: authorization (request); set-cookie"),
        (&headers, &format!("{both} -H authorization:hidden"), 4, "remove this -H"),
        (&called, "0xS:plain:a?x=1 -X GET", 0, "authentic"),
        (&called, "0xS:plain:a?x=2", 4, "http-query differs"),
        (&called, "0xS:plain:a?x=1 -X HEAD", 4, "http-method differs"),
        (&called, "plain/a?x=1", 4, "the request was for 0xS:plain:a"),
        (&name, "shop/v1/a", 0, "authentic"),
        (&key, "0xS:0x001:why?", 0, "authentic"),
    ] {
        scene.cmtp(&format!("verify {file} --asked {asked}")).expect(exit, &[text]);
    }

    let view = scene.cmtp(&format!("verify {headers} --json")).json();
    let request = json!({ "api": "shop", "is_dispatched": true, "method": "GET", "path": "/v1/a", "query": null, "may_hide_query": false });
    assert_eq!(view["http_request"], request);
    let secrets = json!({ "request": ["authorization"], "response": ["set-cookie"] });
    assert_eq!(view["secret_headers"], secrets);
    let shown = ["GET shop/v1/a", "200 OK", "authorization (request); set-cookie (response)"];
    scene.cmtp(&format!("inspect {headers}")).expect(0, &shown);
    let replay = Unverified::from_stored(fs::read(&headers).unwrap()).unwrap().verify(None);
    let page = cmtp_client::page(&replay.unwrap(), None);
    assert!(shown.iter().all(|text| page.contains(text)), "{page}");
}

#[test]
fn statuses_of_a_service_have_their_http_names() {
    // [HTP-10]
    let scene = Scene::new();
    let file = scene.file("saved.cmtp");
    let wrong = ["id-reused", "token-invalid", "0xcc", "0x1f3", "spelling", "login", "--data"];
    for (line, exit, status, name) in [
        ("0xSW:shop:422 -d x", 1, "422 Unprocessable Entity", "Unprocessable Entity"),
        ("0xS:shop:401", 1, "401 Unauthorized", "Unauthorized"),
        ("0xSW:shop:404", 1, "404 Not Found", "not-found"),
        ("0xSW:shop:412", 1, "412 Precondition Failed", "Precondition Failed"),
        ("0xS:plain:499", 1, "499", "499"),
        ("0xSW:shop:204 -X DELETE", 0, "204 No Content", "No Content"),
        ("0xSW:plain:a -X DELETE", 1, "405 Method Not Allowed", "Method Not Allowed"),
    ] {
        let run = scene.call(&format!("{line} -v --save {file}"));
        run.expect(exit, &[&format!("  {status}  ")]).lacks(&wrong);
        assert_eq!(run.error.contains(&format!("\n{status}")), exit == 1, "{run:?}");
        scene.cmtp(&format!("verify {file}")).expect(0, &[&format!("status {status}\n")]);
        let view = scene.cmtp(&format!("inspect {file} --json")).json();
        assert_eq!((&view["status_text"], &view["status_name"]), (&json!(status), &json!(name)));
    }
    let called = scene.call("0xSW:shop:422 -d x --json");
    assert!(called.out.contains(r#""status_name": "Unprocessable Entity""#), "{called:?}");
    let (both, mut command) = (File::create(&file).unwrap(), scene.home.command());
    command.args(scene.call_line("0xSW:shop:422 -d x").split(' '));
    command.stdout(both.try_clone().unwrap()).stderr(both).status().unwrap();
    let output = fs::read_to_string(&file).unwrap();
    assert!(output.starts_with("no newline\n422 Unprocessable Entity"), "{output}");
    assert_eq!(output.matches("taken effect").count(), 1, "{output}");
    assert_eq!(scene.call("0xS:shop:404").out, "no newline");
}

#[test]
fn call_keeps_credentials_out_of_the_evidence() {
    // [HTP-12] [HTP-13] [SES-22]
    let scene = Scene::new();
    let (saved, pending) = (scene.file("saved.cmtp"), scene.file("pending"));
    for (target, name) in
        [("0xS:shop", "authorization"), ("0xSW:shop:a", "x-pin"), ("0xS:plain:a", "authorization")]
    {
        let run = scene.call(&format!("{target} -H {name}:{SECRET} -H x-b:{FIELD} --save {saved}"));
        run.expect(0, &[&format!("{name}: {SECRET}").to_uppercase()]);
        assert!(contains(&saved, FIELD) && !contains(&saved, SECRET), "{target}");
    }
    scene.call("0xS:shop -v").expect(0, &[&format!("set-cookie: {COOKIE}")]);
    // Other services have no secret headers.
    scene.call(&format!("0xS:echo -H x-token:{FIELD} --save {saved}")).expect(0, &[]);
    assert!(contains(&saved, FIELD));
    for line in ["0xS:echo -H x-api-key", "0xSW:0x001:a -d x -H authorization", "0xEW:a -H cookie"]
    {
        scene.call(&format!("{line}:{SECRET}")).expect(2, &["the journal would store"]);
    }

    let busy = format!("0xS:shop:busy --timeout 10m --pending {pending}");
    let with_secret = format!("{busy} -H authorization:{SECRET}");
    let run = scene.cmtp(&format!("call {}", scene.node.url(&with_secret)));
    run.expect(1, &["511", "was not sent"]);
    assert!(!Path::new(&pending).exists());
    scene.call(&with_secret).expect(1, &["503 Service Unavailable", "is stored in"]);
    assert!(contains(&pending, "authorization") && !contains(&pending, SECRET));
    scene.call(&busy).expect(2, &["secret header authorization", "pass it again"]);
    scene.call(&with_secret).expect(0, &["sending the request", &SECRET.to_uppercase()]);

    let run =
        scene.call(&format!("0xSW:shop:a -H cookie:{SECRET} -H x-b:{FIELD} --retry 1m --json"));
    let index = run.expect(0, &["COOKIE: "]).json()["seal"]["r0"]["index"].to_string();
    let entry = cmtp_tests::load::saved_proof(scene.node.data(), index).unwrap();
    let entry = String::from_utf8_lossy(&entry);
    assert!(entry.contains(FIELD) && !entry.contains(SECRET));
}

#[test]
fn call_sends_options_and_prints_downloads() {
    // [HTP-18]
    let scene = Scene::new();
    scene.call("0xS:shop:a -X OPTIONS").expect(0, &["OPTIONS /A HTTP/1.1"]);
    assert_eq!(scene.call("0xS:shop:events").expect(0, &[]).out, "data: 1\n\n");
    let run = scene.call("0xS:shop:large");
    assert_eq!((run.exit, run.out.len()), (0, LARGE), "{}", run.error);
}

/// Whether `/busy` has yet to fail. Only one test requests it.
static IS_BUSY: AtomicBool = AtomicBool::new(true);

/// More than a node buffers.
const LARGE: usize = cmtp_spec::limits::BODY_MAX as usize + 1;
const SECRET: &str = "a-credential-that-must-not-be-stored";
const FIELD: &str = "a-header-that-belongs-to-the-evidence";
const COOKIE: &str = "id=a-cookie-from-the-service";
