//! Streaming a node's entries: over JetStream, across kills of either side, and over CMTP.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_nats::HeaderMap;
use async_nats::jetstream::stream::{Config, Stream};
use async_nats::jetstream::{self, Context};
use cmtp_client::{Connection, Request, Streaming};
use cmtp_codec::{Entry, Fqmn};
use cmtp_spec::{Status, binding, limits};
use cmtp_tests::load::{self, Caller, Load, Receipt};
use cmtp_tests::{NatsServer, Node, PACE, copy, reserve_port, size, until};
use data_encoding::{BASE64, HEXLOWER};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::timeout;

/// A nats-server with JetStream whose files survive a kill.
struct Server {
    nats: NatsServer,
    _store: TempDir,
}

impl Server {
    fn start() -> Self {
        let store = tempfile::tempdir().unwrap();
        let folder = store.path().to_str().unwrap();
        Self { nats: NatsServer::start_with(&["-js", "-sd", folder]), _store: store }
    }

    async fn context(&self) -> Context {
        jetstream::new(async_nats::connect(&self.nats.url).await.unwrap())
    }

    fn config(&self) -> String {
        format!("bus = \"nats={}\"\n[audit]\nstream = true\n", self.nats.url)
    }
}

fn multibase(node: &Node) -> &str {
    node.did.strip_prefix("did:key:").unwrap()
}

fn stream_name(node: &Node) -> String {
    format!("{}{}", binding::AUDIT_STREAM_PREFIX, multibase(node))
}

fn subject(node: &Node) -> String {
    format!("{}{}", binding::AUDIT_SUBJECT_PREFIX, multibase(node))
}

/// Starts a node whose stream already exists. The stream uses `config`, except for its name and
/// subject.
async fn with_stream(server: &Server, data: &Path, config: Config) -> Node {
    // The node's DID is known only after its first run.
    let mut node = Node::start_in(data, "", &[]);
    node.signal("TERM");
    node.wait();
    let (name, subjects) = (stream_name(&node), vec![subject(&node)]);
    server.context().await.create_stream(Config { name, subjects, ..config }).await.unwrap();
    Node::start_in(data, &server.config(), &[])
}

/// Waits until the node has created its stream.
async fn stream_of(node: &Node, context: &Context) -> Stream {
    loop {
        match context.get_stream(stream_name(node)).await {
            Ok(stream) => return stream,
            Err(_not_yet) => tokio::time::sleep(PACE).await,
        }
    }
}

/// Reads a stream's messages in order, following only chapter 19. Never returns.
async fn read(stream: Stream, log_origin: String, so_far: watch::Sender<Vec<[u8; 68]>>) {
    for sequence in 1.. {
        // The server may be down, or the message not there yet.
        let message = loop {
            match timeout(PATIENCE, stream.get_raw_message(sequence)).await {
                Ok(Ok(message)) => break message,
                _ => tokio::time::sleep(PACE).await,
            }
        };
        let header = |name: &str| message.headers.get(name).map(|it| it.as_str().to_owned());
        let next = so_far.borrow().len().to_string();
        assert_eq!(header(binding::AUDIT_INDEX_HEADER), Some(next.clone()), "each index once");
        // [AUS-2]
        assert_eq!(header("Nats-Msg-Id"), Some(format!("{log_origin}@{next}")));
        assert_eq!(header("Nats-Expected-Last-Subject-Sequence"), Some((sequence - 1).to_string()));
        let (entries, rest) = message.payload.as_chunks::<68>();
        assert!(rest.is_empty() && !entries.is_empty());
        assert!(entries.len() as u64 <= limits::AUDIT_MESSAGE_ENTRIES);
        so_far.send_modify(|so_far| so_far.extend(entries));
    }
}

/// Formats entries as [`load::entries`] does, starting at index `first`.
fn listed(first: usize, entries: &[[u8; 68]]) -> Vec<Value> {
    let listed = |(index, bytes): (usize, &[u8; 68])| {
        let entry = Entry::from_bytes(bytes).unwrap();
        json!({
            "index": first + index, "type": entry.entry_type.name(), "flags": entry.flags.0,
            "status": entry.status.0, "opcode": entry.opcode.name().unwrap_or("-"),
            "layers": entry.layers, "message_id": HEXLOWER.encode(&entry.message_id),
            "time": entry.time, "seal": HEXLOWER.encode(&entry.seal.0),
        })
    };
    entries.iter().enumerate().map(listed).collect()
}

/// Returns the journal's entries, without the fields that are not part of an entry.
fn journal(node: &Node) -> Vec<Value> {
    let mut entries = load::entries(node);
    for entry in &mut entries {
        let entry = entry.as_object_mut().unwrap();
        entry.remove("begin");
        entry.remove("erased");
        entry.remove("executed_write");
    }
    entries
}

fn assert_same(entries: &[[u8; 68]], node: &Node) {
    let (streamed, journal) = (listed(0, entries), journal(node));
    for (index, (streamed, journal)) in streamed.iter().zip(&journal).enumerate() {
        assert_eq!(streamed, journal, "entry {index}");
    }
    assert_eq!(streamed.len(), journal.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reader_sees_every_index_once_across_kills() {
    // [AUS-1] [AUS-2] [AUS-3]
    let mut server = Server::start();
    let metrics = SocketAddr::from(([127, 0, 0, 1], reserve_port()));
    let config = format!("{}[http]\nlisten = \"{metrics}\"\n", server.config());
    // Use small log files, so that the stream also reads moved entries.
    let mut node = Node::start(&format!("{config}[journal]\nsegment-bytes = 1048576\n"));
    let (so_far, mut reached) = watch::channel(Vec::new());
    let stream = stream_of(&node, &server.context().await).await;
    let reader = tokio::spawn(read(stream, format!("cmtp/{}/0", multibase(&node)), so_far));
    let load = Arc::new(Load::default());
    let caller = Arc::new(Caller::new(&node));
    let write = |slot| {
        let target = format!("0xSW:0x001:box:{slot}");
        tokio::spawn(Arc::clone(&load).write(Arc::clone(&caller), target, slot))
    };
    let slots: Vec<_> = (0..SLOTS).map(write).collect();
    let kills = size(4, 20);
    for round in 0..kills {
        // Wait for the stream to resume, or this would be one long outage.
        let before = load.received();
        let index = before.iter().map(|it| it.index).max().unwrap_or_default();
        reached.wait_for(|read| read.len() as u64 > index).await.unwrap();
        load.reached(load.received().len() + 20 + round * 7 % 50).await;
        server.nats.kill();
        if round % 4 == 3 {
            node.kill();
            // A node does not start without NATS.
            tokio::task::block_in_place(|| server.nats.restart());
            tokio::task::block_in_place(|| node.restart());
        } else {
            // The node keeps running without the server.
            load.reached(load.received().len() + 20).await;
            tokio::task::block_in_place(|| server.nats.restart());
        }
    }
    for _ in 0..size(1, 3) {
        load.reached(load.received().len() + 50).await;
        node.kill();
        tokio::task::block_in_place(|| node.restart());
    }
    load.stop();
    for slot in slots {
        slot.await.unwrap();
    }
    let entries = load::check(&node, &load.received(), 0).len();
    assert!(!reader.is_finished(), "it reads for ever, unless it found something wrong");
    reached.wait_for(|read| read.len() >= entries).await.unwrap();
    // An entry reaches the stream before the node learns that it has.
    until("the stream has no lag", async || counter(metrics, "cmtpd_audit_stream_lag") == 0).await;
    assert!(counter(metrics, "cmtpd_audit_stream_entries_total") > 0);
    // JetStream's replies go to the publisher, not to requests that await a service.
    assert_eq!(counter(metrics, "cmtpd_bus_late_replies_total"), 0);
    assert_same(&reached.borrow(), &node);
    println!("{kills} kills of nats-server, {entries} entries");
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_stream_keeps_its_configuration_and_rejects_duplicates() {
    // [AUS-2] [AUS-3] [AUS-5]
    let server = Server::start();
    let context = server.context().await;
    let folder = tempfile::tempdir().unwrap();
    let config = Config {
        description: Some("the operator's own".to_owned()),
        max_messages: 2,
        ..Config::default()
    };
    let node = with_stream(&server, folder.path(), config).await;
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let mut stream = context.get_stream(stream_name(&node)).await.unwrap();
    for number in 0..5_u8 {
        write(&caller, &connection, &number.to_string()).await;
        published(&stream, &node).await;
    }
    let info = stream.info().await.unwrap().clone();
    assert_eq!(info.config.description.as_deref(), Some("the operator's own"));
    assert_eq!((info.config.max_messages, info.state.messages), (2, 2));
    // A second publisher with stale state, and one that resends an accepted message.
    let last = stream.get_raw_message(info.state.last_sequence).await.unwrap();
    let mut stale: HeaderMap = last.headers.clone();
    stale.insert("Nats-Msg-Id", "another");
    for headers in [stale, last.headers.clone()] {
        let sent = context.publish_with_headers(subject(&node), headers, last.payload.clone());
        let ack = sent.await.unwrap().await;
        assert!(ack.as_ref().is_err() || ack.is_ok_and(|ack| ack.duplicate));
    }
    assert_eq!(stream.info().await.unwrap().state.last_sequence, info.state.last_sequence);
    // A purged stream resumes at its previous position.
    stream.purge().await.unwrap();
    let next = load::entries(&node).len();
    write(&caller, &connection, "after").await;
    published(&stream, &node).await;
    let first = stream.get_raw_message(info.state.last_sequence + 1).await.unwrap();
    let index = first.headers.get(binding::AUDIT_INDEX_HEADER).unwrap().as_str();
    assert_eq!(index, next.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_for_the_duplicate_window_is_logged() {
    // [AUS-3]
    let (server, folder) = (Server::start(), tempfile::tempdir().unwrap());
    let config = Config { duplicate_window: Duration::from_secs(3600), ..Config::default() };
    let mut node = with_stream(&server, folder.path(), config).await;
    let context = server.context().await;
    let stream = stream_of(&node, &context).await;
    published(&stream, &node).await;
    node.kill();
    stream.purge().await.unwrap();
    let node = Node::start_in(folder.path(), &server.config(), &[]);
    until("the node logs it", async || node.log().contains("entry 0 as a duplicate")).await;
    // nats-server 2.15 starts to expire ids before it stores a new window, and may then sleep through
    // the old one. A second change wakes it again.
    for duplicate_window in [200, 100].map(Duration::from_millis) {
        let config = Config { duplicate_window, ..stream.cached_info().config.clone() };
        context.update_stream(config).await.unwrap();
    }
    published(&stream, &node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_is_read_back_if_no_acknowledgement_arrives() {
    // [AUS-3]
    let server = Server::start();
    let folder = tempfile::tempdir().unwrap();
    let config = Config { no_ack: true, ..Config::default() };
    let node = with_stream(&server, folder.path(), config).await;
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let (so_far, mut reached) = watch::channel(Vec::new());
    let stream = stream_of(&node, &server.context().await).await;
    let reader = tokio::spawn(read(stream, format!("cmtp/{}/0", multibase(&node)), so_far));
    for body in ["one", "two"] {
        let index = write(&caller, &connection, body).await;
        reached.wait_for(|read| read.len() as u64 > index).await.unwrap();
    }
    assert!(!reader.is_finished());
    assert_same(&reached.borrow(), &node);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_a_restored_backup_publishes_nothing() {
    // [AUS-4]
    let server = Server::start();
    let context = server.context().await;
    let folder = tempfile::tempdir().unwrap();
    let (data, backup) = (folder.path().join("data"), folder.path().join("backup"));

    std::fs::create_dir(&data).unwrap();
    let mut node = Node::start_in(&data, &server.config(), &[]);
    let caller = Caller::new(&node);
    node.signal("TERM");
    node.wait();
    copy(&data, &backup);
    node.restart();
    let connection = caller.connect().await;
    for number in 0..10 {
        write(&caller, &connection, &number.to_string()).await;
    }
    let mut stream = stream_of(&node, &context).await;
    published(&stream, &node).await;
    let before = stream.info().await.unwrap().state.last_sequence;
    node.kill();
    std::fs::remove_dir_all(&data).unwrap();
    copy(&backup, &data);
    node.restart();
    let says = |what: &str| node.log().contains(what);
    until("the node logs it", async || says("restored backup") && says(&stream_name(&node))).await;
    // The node still publishes nothing once the journal has as many, but different, entries. Use a
    // new caller: the first knows the lost entries, and would close the connection on a checkpoint
    // without them.
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    for number in 0..20 {
        write(&caller, &connection, &number.to_string()).await;
    }
    until("the node logs it", async || says("does not match this journal")).await;
    assert_eq!(stream.info().await.unwrap().state.last_sequence, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn message_ids_name_the_current_log() {
    // [AUS-2]
    let folder = tempfile::tempdir().unwrap();
    let (data, backup) = (folder.path().join("data"), folder.path().join("backup"));
    std::fs::create_dir(&data).unwrap();
    let mut node = Node::start_in(&data, "", &[]);
    node.signal("TERM");
    node.wait();
    copy(&data.join("journal"), &backup);
    node.restart();
    let caller = Caller::new(&node);
    write(&caller, &caller.connect().await, "lost").await;
    // The log is ahead of the restored journal.
    node.signal("TERM");
    node.wait();
    std::fs::remove_dir_all(data.join("journal")).unwrap();
    copy(&backup, &data.join("journal"));
    let server = Server::start();
    let follow = ["sh", "-c", "exec \"$@\" --follow-log", "sh"];
    let node = Node::start_in(&data, &server.config(), &follow);
    let context = server.context().await;
    let mut stream = stream_of(&node, &context).await;
    published(&stream, &node).await;
    let newest = cmtp_tests::witness::until("the new log has its directory", || {
        let logs = std::fs::read_dir(data.join("log")).unwrap();
        let logs = logs.map(|it| it.unwrap().file_name().to_str().unwrap().parse::<u32>().unwrap());
        logs.max().filter(|number| *number > 0)
    });
    let origin = cmtp_codec::log::log_origin(&node.did.parse().unwrap(), newest);
    let message = stream.get_raw_message(1).await.unwrap();
    let id = message.headers.get("Nats-Msg-Id").unwrap().as_str();
    assert_eq!(id, format!("{origin}@0"));
    let description = stream.info().await.unwrap().config.description.clone();
    assert_eq!(description, Some(format!("entries of {origin}")));
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_over_cmtp_match_the_journal_without_a_feedback_loop() {
    // [AUS-6] [AUS-7] [AUS-8]
    let node = Node::start("");
    let writer = Caller::new(&node);
    let writing = writer.connect().await;
    let mut last = 0;
    // More entries than fit in a segment.
    for number in 0..700 {
        last = write(&writer, &writing, &number.to_string()).await;
    }
    let caller = Caller::allowed(&node, &["--read", "0xE:audit"]);
    let connection = caller.connect().await;
    let mut from_0 = Lines::open(&connection, "0xE:audit:[0]").await;
    from_0.until(last).await;
    // The start of a stream without arguments is visible only from its output.
    let mut from_now = Lines::open(&connection, "0xE:audit").await;
    while from_now.entries.is_empty() {
        last = write(&writer, &writing, "live").await;
        let _nothing_yet = timeout(Duration::from_millis(300), from_now.read()).await;
    }
    from_0.until(last).await;
    from_now.until(last).await;
    // This sleep is the test itself: two open streams with no calls must create no entry. It spans
    // ten polls.
    let before = journal(&node).len();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(journal(&node).len(), before, "a stream tells of itself again and again");
    // Held-back entries arrive with the next entry of another kind.
    last = write(&writer, &writing, "more").await;
    from_0.until(last).await;
    from_now.until(last).await;
    let journal = journal(&node);
    let streamed = listed(0, &from_0.entries);
    assert_eq!(from_0.first, 0);
    assert_eq!(streamed, journal[..streamed.len()]);
    assert!(streamed.iter().any(|it| it["type"] == "segment" && it["opcode"] == "0xE"));
    let streamed = listed(from_now.first, &from_now.entries);
    assert_eq!(streamed, journal[from_now.first..][..streamed.len()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_over_cmtp_need_scope_and_an_existing_index() {
    let node = Node::start("");
    let allowed = Caller::allowed(&node, &["--read", "0xE:audit"]);
    let connection = allowed.connect().await;
    let status = async |connection: &Connection, target: &str| {
        connection.call(Request::new(Fqmn::parse(target).unwrap())).await.unwrap().status()
    };
    assert_eq!(status(&connection, "0xE:audit:[1000000]").await, Status::NOT_FOUND);
    assert_eq!(status(&connection, "0xE:audit:[\"first\"]").await, Status::BAD_REQUEST);
    let other = Caller::new(&node).connect().await;
    assert_eq!(status(&other, "0xE:audit:[0]").await, Status::FORBIDDEN);
}

/// A reader of `0xE:audit` that uses only sealed bytes.
struct Lines {
    streaming: Streaming,
    first: usize,
    entries: Vec<[u8; 68]>,
    rest: Vec<u8>,
}

impl Lines {
    async fn open(connection: &Connection, target: &str) -> Self {
        let streaming = connection.open(Request::new(Fqmn::parse(target).unwrap())).await.unwrap();
        Self { streaming, first: 0, entries: Vec::new(), rest: Vec::new() }
    }

    /// Reads until the entry at `index` has arrived.
    async fn until(&mut self, index: u64) {
        while ((self.first + self.entries.len()) as u64) <= index {
            self.read().await;
        }
    }

    async fn read(&mut self) {
        let piece = self.streaming.next().await.unwrap().expect("the stream goes on");
        if !piece.is_sealed() {
            return;
        }
        self.rest.extend_from_slice(&piece.data);
        while let Some(end) = self.rest.iter().position(|&byte| byte == b'\n') {
            let line: Vec<u8> = self.rest.drain(..=end).collect();
            let line = std::str::from_utf8(&line).unwrap().strip_suffix('\n').unwrap();
            let (index, entry) = line.split_once(' ').unwrap();
            let index: usize = index.parse().unwrap();
            if self.entries.is_empty() {
                self.first = index;
            }
            assert_eq!(index, self.first + self.entries.len(), "none is skipped, none comes twice");
            let entry = BASE64.decode(entry.as_bytes()).unwrap();
            self.entries.push(entry.try_into().unwrap());
        }
    }
}

/// Writes `body` and returns the index of its entry.
async fn write(caller: &Caller, connection: &Connection, body: &str) -> u64 {
    let request = caller.write(connection, "0xSW:0x001:box:one", body);
    let answer = connection.send(&request).await.unwrap();
    assert!(answer.is_success());
    Receipt::of(&answer).index
}

/// Waits until the stream contains all current journal entries.
async fn published(stream: &Stream, node: &Node) {
    let count = load::entries(node).len();
    until("the stream has all entries", async || {
        stream.get_last_raw_message_by_subject(&subject(node)).await.is_ok_and(|last| {
            let first = last.headers.get(binding::AUDIT_INDEX_HEADER).unwrap().as_str();
            first.parse::<usize>().unwrap() + last.payload.len() / 68 >= count
        })
    })
    .await;
}

/// Returns the value of one of the node's metrics.
fn counter(metrics: SocketAddr, name: &str) -> u64 {
    let mut stream = TcpStream::connect(metrics).unwrap();
    let request = "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap_or_else(|| panic!("{name}: {text}")).parse().unwrap()
}

const SLOTS: usize = 8;
/// Timeout for one read attempt, which may get no response after a kill.
const PATIENCE: Duration = Duration::from_secs(1);
