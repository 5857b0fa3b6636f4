//! Unmodified HTTP services return the same responses directly, via `cmtp call`, and via a door.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::thread;
use std::time::Duration;

use cmtp_tests::http::{Service, routes};
use cmtp_tests::{Node, root};
use serde_json::{Value, json};

use super::scene::{Answer, Door};

/// A request to a service.
struct Asked {
    method: &'static str,
    /// Path and query at the service; each segment is an element of the target.
    path: &'static str,
    header: Option<(&'static str, &'static str)>,
    body: &'static str,
}

const fn ask(method: &'static str, path: &'static str) -> Asked {
    Asked { method, path, header: None, body: "" }
}

const fn ask_if(path: &'static str, name: &'static str, value: &'static str) -> Asked {
    Asked { header: Some((name, value)), ..ask("GET", path) }
}

const fn send(method: &'static str, path: &'static str, body: &'static str) -> Asked {
    Asked { method, path, header: Some(("content-type", "application/json")), body }
}

const OF_FILES: [Asked; 12] = [
    ask("GET", "/a%20b.txt"),
    ask("GET", "/a%20b.txt?v=1"),
    ask("HEAD", "/a%20b.txt"),
    ask_if("/a%20b.txt", "if-modified-since", "Fri, 01 Jan 2100 00:00:00 GMT"),
    ask("GET", "/empty"),
    ask("GET", "/sub/index.html"),
    // Redirects to /sub/.
    ask("GET", "/sub"),
    ask("GET", "/none"),
    ask("HEAD", "/none"),
    // The service accepts none of these.
    send("POST", "/a%20b.txt", "{}"),
    send("PUT", "/new", "{}"),
    ask("DELETE", "/a%20b.txt"),
];

const OF_BOOKS: [Asked; 21] = [
    ask("GET", "/books/1"),
    ask("HEAD", "/books/1"),
    ask_if("/books/1", "if-none-match", "W/\"25-DAX6MigBcujZkVkIT9PKyzKpAjA\""),
    ask_if("/books/1", "if-none-match", "\"other\""),
    send("POST", "/books", r#"{"title":"Solaris","year":1961}"#),
    send("POST", "/books", r#"{"title":"Ubik & Käse","year":1969}"#),
    send("POST", "/books", r#"{"year":1969}"#),
    send("POST", "/books", "{broken"),
    ask("GET", "/books"),
    ask("GET", "/books?after=1961&title=Ubik%20%26%20K%C3%A4se"),
    ask("GET", "/books/latest"),
    send("PUT", "/books/2", r#"{"title":"Solaris","year":1970}"#),
    send("PATCH", "/books/2", r#"{"year":1961}"#),
    ask("GET", "/books/2"),
    ask("DELETE", "/books/2"),
    ask("DELETE", "/books/2"),
    ask("GET", "/books/2"),
    ask("HEAD", "/books/2"),
    ask("POST", "/books"),
    ask("PATCH", "/books"),
    ask("GET", "/films"),
];

/// The parts of a response that are the same for every caller. Header names are in lower case.
#[derive(Debug, PartialEq, Eq)]
struct Said {
    status: u64,
    headers: BTreeMap<&'static str, String>,
    body: String,
}

impl Asked {
    /// Returns the request's target under a route to the service's root.
    fn target(&self, route: &str) -> String {
        let opcode = if ["GET", "HEAD"].contains(&self.method) { "0xS" } else { "0xSW" };
        let (path, query) = self.path.split_at(self.path.find('?').unwrap_or(self.path.len()));
        format!("{opcode}:{route}{}{query}", path.replace('/', ":"))
    }

    /// Returns the HTTP request head, without its last line.
    fn head(&self, path: &str) -> String {
        let header = self.header.map(|(name, value)| format!("\n{name}: {value}"));
        let length =
            (!self.body.is_empty()).then(|| format!("\ncontent-length: {}", self.body.len()));
        let more = header.into_iter().chain(length).collect::<String>();
        format!("{} {path} HTTP/1.1\nhost: localhost{more}", self.method)
    }

    fn directly(&self, service: &Service, key: &str) -> Answer {
        let mut stream = TcpStream::connect(("127.0.0.1", service.port())).unwrap();
        let head = format!("{}\nx-api-key: {key}\nconnection: close\n\n", self.head(self.path));
        stream.write_all(head.replace('\n', "\r\n").as_bytes()).unwrap();
        stream.write_all(self.body.as_bytes()).unwrap();
        let mut said = Vec::new();
        stream.read_to_end(&mut said).unwrap();
        Answer::read(&said)
    }

    fn through(&self, door: &Door, route: &str) -> Answer {
        door.ask(&self.head(&format!("/{}", self.target(route))), self.body.as_bytes())
    }

    fn by_call(&self, node: &Node, door: &Door, route: &str) -> Said {
        let mut call = door.home.command();
        call.args(["call", &node.url(&self.target(route)), "--token", &door.token, "--json"]);
        call.args(["-X", self.method]);
        if let Some((name, value)) = self.header {
            call.args(["-H", &format!("{name}: {value}")]);
        }
        if !self.body.is_empty() {
            call.args(["--data", self.body]);
        }
        let output = call.output().unwrap();
        let said: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let headers = &said["headers"];
        Said {
            status: headers["status"].as_u64().unwrap_or_else(|| panic!("{output:?}")),
            headers: described(|name| Some(headers["response"][name].as_str()?.to_lowercase())),
            body: said["body"].as_str().unwrap_or_default().to_owned(),
        }
    }
}

impl Said {
    /// Returns the equivalent for a door, whose paths are targets and never end with a slash.
    fn at(mut self, route: &str) -> Self {
        let location = self.headers.remove("location").filter(|it| !it.ends_with('/'));
        let place = location.map(|it| format!("/0xs:{route}{}", it.replace('/', ":")));
        self.headers.extend(place.map(|place| ("location", place)));
        self
    }
}

impl From<&Answer> for Said {
    fn from(answer: &Answer) -> Self {
        Self {
            status: answer.status.into(),
            headers: described(|name| answer.header(name).map(str::to_owned)),
            body: answer.text(),
        }
    }
}

/// Returns the headers that describe a response or point to another resource.
fn described(value: impl Fn(&str) -> Option<String>) -> BTreeMap<&'static str, String> {
    let names = ["content-type", "content-language", "etag", "last-modified", "location"];
    names.into_iter().filter_map(|name| Some((name, value(name)?))).collect()
}

/// Starts the Express application, which `tests/run` installs.
fn books(settings: &[(&str, &str)]) -> Service {
    let mut node = Command::new("node");
    node.arg(root().join("tests/tests/door/books.js")).envs(settings.iter().copied());
    Service::start(&mut node)
}

#[test]
fn callers_get_the_response_of_each_service() {
    // [HTP-3] [HTP-5] [HTP-8] [HTP-10]
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("sub")).unwrap();
    for (file, text) in [("a b.txt", "hello"), ("empty", ""), ("sub/index.html", "<p>é")] {
        fs::write(folder.path().join(file), text).unwrap();
    }
    let key = folder.path().join("key");
    fs::write(&key, KEY).unwrap();
    let files = || {
        let mut python = Command::new("python3");
        python.args(["-u", "-m", "http.server", "0", "--bind", "127.0.0.1", "-d"]);
        Service::start(python.arg(folder.path()))
    };
    let sends_key = format!("send = {{ x-api-key = {{ file = {key:?} }} }}");
    // One instance per access path, because writes change the service.
    let services: [(&str, [Service; 3], &str, &[Asked]); 3] = [
        ("files", [(); 3].map(|()| files()), "", &OF_FILES),
        ("books", [(); 3].map(|()| books(&[])), "", &OF_BOOKS),
        ("keyed", [(); 3].map(|()| books(&[("API_KEY", KEY)])), &sends_key, &OF_BOOKS),
    ];
    let config = services.iter().flat_map(|(name, [_, called, doored], more, _)| {
        let route = |way: &str, service: &Service| {
            let to = format!("http://127.0.0.1:{}", service.port());
            routes(&format!("{name}-{way}:**"), &to, more)
        };
        [route("call", called), route("door", doored)]
    });
    let node = Node::start(&config.collect::<String>());
    let door = Door::open(&node, &["--write", "0xS:**"]);
    let mut wrong = Vec::new();
    for (name, [direct, ..], _, all) in &services {
        for asked in *all {
            let direct = asked.directly(direct, KEY);
            let through = asked.through(&door, &format!("{name}-door"));
            let called = asked.by_call(&node, &door, &format!("{name}-call"));
            let ways = [
                ("the door", Said::from(&through), Said::from(&direct).at(&format!("{name}-door"))),
                ("cmtp call", called, Said::from(&direct)),
            ];
            let Asked { method, path, .. } = asked;
            for (way, said, expected) in ways.into_iter().filter(|(_, said, it)| said != it) {
                wrong.push(format!("{name}: {method} {path}: {expected:#?}\nby {way}: {said:#?}"));
            }
            // The length is either that of the whole body, or absent.
            let length = through.header("content-length");
            if length.is_some() && length != direct.header("content-length") {
                wrong.push(format!(
                    "{name}: {method} {path}: {length:?} is the length of {direct:?}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
    let latest = door.curl(&["--location", "http://d/0xS:books-door:books:latest"]);
    assert!(latest.starts_with(br#"{"id":"3","title":"Ubik"#), "{latest:?}");
    // Without the route's API key, the service returns its own error.
    let refused = ask("GET", "/books/1").directly(&services[2].1[0], "another");
    assert_eq!(refused.status, 401, "{refused:?}");
}

#[test]
fn a_thousand_slow_writes_are_each_done_once() {
    // [HTP-9]
    let service = books(&[("IDLE", "1000")]);
    let to = format!("http://127.0.0.1:{}", service.port());
    let node = Node::start(&routes("slow:**", &to, ""));
    let door = Door::open(&node, &["--write", "0xS:**"]);
    let write = |title: &str| {
        let book = json!({ "title": title }).to_string();
        let head = "POST /0xSW:slow:books HTTP/1.1\nhost: d\ncontent-type: application/json";
        let answer = door.ask(&format!("{head}\ncontent-length: {}", book.len()), book.as_bytes());
        assert_eq!(answer.status, 201, "{book}: {answer:?}");
    };
    for round in 0..ROUNDS {
        // The service closes connections after one idle second. Send the next burst at about that
        // time.
        thread::sleep(Duration::from_millis(960 + 20 * round));
        thread::scope(|scope| {
            for number in 0..AT_ONCE {
                scope.spawn(move || write(&format!("{round}/{number}")));
            }
        });
    }
    let books = door.ask("GET /0xS:slow:books HTTP/1.1\nhost: d", b"");
    let books: Vec<Value> = serde_json::from_slice(&books.body).unwrap();
    let mut titles: Vec<_> = books.iter().filter_map(|book| book["title"].as_str()).collect();
    let written = titles.len() as u64;
    titles.sort_unstable();
    titles.dedup();
    // Plus the book that existed at the start.
    assert_eq!((written, titles.len() as u64), (ROUNDS * AT_ONCE + 1, written));
}

const KEY: &str = "shop-secret-key";
const ROUNDS: u64 = 5;
/// Slightly below the node's limit on requests in flight to one service.
const AT_ONCE: u64 = 200;
