//! The layers, status and journal entry of each path through the pipeline, for each kind of service.
//!
//! Proofs show these, so they must not change by accident. `pipeline/paths.txt` has the requests and
//! the results. `CMTP_UPDATE=1 tests/run pipeline::` rewrites the results.

mod proofs;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::{env, fs, thread};

use cmtp_client::service::{Call, Refusal, Reply, Service};
use cmtp_client::{Answer, Identity, Request};
use cmtp_codec::{Field, Fqmn, Link};
use cmtp_spec::Status;
use cmtp_tests::contracts::{ALL, Person};
use cmtp_tests::http::routes;
use cmtp_tests::{NatsServer, Node, root, round_trip};
use futures::StreamExt;
use serde_json::json;

use self::proofs::Ways;

#[tokio::test(flavor = "multi_thread")]
async fn each_path_has_its_recorded_layers_status_and_entry_and_valid_proofs() {
    let (bus, identity) = (NatsServer::start(), Identity::from_seed(&[7; 32]).unwrap());
    let ways = Ways::new();
    let node = Node::start(&ways.configure(&config(&bus, &identity)));
    start_plain_service(&bus).await;
    let _layered = Service::new("layered", "0.1.0", identity)
        .for_node(node.did.parse().unwrap())
        .endpoint("layered", |call: Call| async move {
            match call.body().map(|body| &body[..]) {
                Some(b"reject") => Err(Refusal::new(Status::FORBIDDEN, "no").without_effect()),
                Some(b"fail") => Err(Refusal::new(Status::INTERNAL_ERROR, "failed")),
                _ => Ok(Reply::new("text/plain", "done")),
            }
        })
        .start(&bus.url)
        .await
        .unwrap();
    let owner = Person::new(&node, ALL).await;
    owner.install("probe", "probe", json!({})).await;
    let caller = Person::new(&node, GRANT).await;

    let path = root().join("tests/tests/pipeline/paths.txt");
    let recorded = fs::read_to_string(&path).unwrap();
    let mut found = String::new();
    let mut calls = Vec::new();
    for line in recorded.lines().filter(|line| !line.starts_with(' ')) {
        found += &format!("{line}\n");
        if !line.is_empty() && !line.starts_with('#') {
            let answer = caller.connection.call(request(line)).await.unwrap();
            found += &format!("    {}\n", describe(&answer));
            calls.push((line, answer.replay().message.clone()));
        }
    }
    if env::var_os("CMTP_UPDATE").is_some() {
        return fs::write(&path, found).unwrap();
    }
    let difference =
        found.lines().zip(recorded.lines()).position(|(found, recorded)| found != recorded);
    assert!(found == recorded, "the first difference is after line {difference:?}:\n{found}");
    ways.check(&node, calls);
}

/// Parses a target, followed by fields as `name=value` and a body.
fn request(line: &str) -> Request {
    let mut words = line.split(' ');
    let request = Request::new(Fqmn::parse(words.next().unwrap()).unwrap());
    words.fold(request, |request, word| match word.split_once('=') {
        Some((name, value)) => request.field(Field::new(name, value.to_owned()).unwrap()),
        None => request.body(word.to_owned()),
    })
}

fn describe(answer: &Answer) -> String {
    let message = &answer.replay().message;
    let mut steps =
        Vec::from_iter(message.links.iter().filter_map(Link::layer).map(|it| it.step.to_string()));
    // The number of segments depends on timing.
    steps.dedup_by(|next, step| next == step && step == "segment");
    let receipt = message.seal.receipt.as_ref().unwrap();
    let (steps, status) = (steps.join(" "), answer.status().0);
    format!("{steps}; {status}; {} with flags {}", receipt.entry_type, receipt.entry_flags.0)
}

fn config(bus: &NatsServer, layered: &Identity) -> String {
    let upstream = start_upstream();
    [
        format!("bus = \"nats={}\"\n", bus.url),
        "[names]\n\"echo.mcom\" = \"0xS:echo\"\n\"audit.mcom\" = \"0xE:audit\"\n".to_owned(),
        format!("[[route]]\napi = \"shop\"\nto = \"{upstream}\"\npublic = [\"*\"]\n"),
        routes("web:*", &upstream, ""),
        routes("late", &format!("{upstream}/hang"), "timeout-ms = 1000"),
        routes("down", "http://127.0.0.1:1", ""),
        routes("plain", "nats:plain", ""),
        routes("silent", "nats:silent", "timeout-ms = 1000"),
        routes("absent", "nats:absent", ""),
        routes("layered", "nats:layered", &format!("actors = [\"{}\"]", layered.did())),
        routes("local", "local:echo", ""),
    ]
    .concat()
}

/// Replies on the subject `plain`, and ignores the subject `silent`.
async fn start_plain_service(bus: &NatsServer) {
    let client = async_nats::connect(&bus.url).await.unwrap();
    let silent = client.subscribe("silent").await.unwrap();
    let mut requests = client.subscribe("plain").await.unwrap();
    round_trip(&client).await;
    tokio::spawn(async move {
        let _subscribed = silent;
        while let Some(request) = requests.next().await {
            client.publish(request.reply.unwrap(), "done".into()).await.unwrap();
        }
    });
}

/// Starts an HTTP server for requests without a body, and returns its URL.
fn start_upstream() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let mut hanging = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let response = match head.first().and_then(|line| line.split(' ').nth(1)) {
                Some("/ok") => "200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\nok",
                Some("/error") => "500 Error\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
                Some("/events") => "200 OK\r\ncontent-type: text/event-stream\r\n\r\ndata: 1\n\n",
                _ => {
                    hanging.push(stream);
                    continue;
                }
            };
            write!(stream, "HTTP/1.1 {response}").unwrap();
        }
    });
    url
}

const GRANT: &str = "--read 0xS:** --write 0xS:0x001:** --write 0xS:shop:** --write 0xS:web:** --write 0xS:late \
    --write 0xS:down --write 0xS:plain --write 0xS:silent --write 0xS:absent --write 0xS:layered --write 0xS:local \
    --write 0xS:echo --write 0xS:0x002 --read 0xR:** --write 0xR:** --read 0xE:news --write 0xE:news \
    --read 0xE:0xS:** --write 0xE:0xS:** --read 0xA:** --write 0xA:** --read 0xI:log:*";
