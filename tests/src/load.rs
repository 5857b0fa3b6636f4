//! Callers that write, lose their node, and retry with the same bytes.

use std::collections::{HashMap, VecDeque};
use std::fmt::Display;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cmtp_client::audit::{Journal, Next, RecordKeys};
use cmtp_client::{
    Answer, CallError, Channel, Client, ClientConfig, Connection, Identity, PreparedRequest,
    Request, Trust, hold_records,
};
use cmtp_codec::journal::Record;
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_journal::{Item, KeySource, Reader, files};
use cmtp_spec::{EntryFlags, EntryType, Opcode, Status};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::{Home, Node, OutputExt};

/// A caller's identity and node.
#[derive(Debug)]
pub struct Caller {
    identity: Arc<Identity>,
    config: ClientConfig,
    client: Arc<Client>,
    /// The next connection goes to the first of these.
    addresses: Mutex<VecDeque<SocketAddr>>,
    node: PublicKey,
    interrupted: AtomicUsize,
}

/// The parts of a received response that the journal must record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The request.
    pub message_id: [u8; 16],
    /// The entry's index.
    pub index: u64,
    /// F, in hexadecimal.
    pub seal: String,
    /// The status.
    pub status: u16,
    /// Whether the response was replayed from the record.
    pub recorded: bool,
}

impl Caller {
    /// Creates a caller with a new identity and full access to State.
    ///
    /// # Panics
    /// If the caller can't be created.
    pub fn new(node: &Node) -> Self {
        Self::allowed(node, &["--read", "0xS:**", "--write", "0xS:**"])
    }

    /// Returns the caller's identity.
    pub fn did(&self) -> PublicKey {
        self.identity.did()
    }

    /// Like [`Caller::new`], with a token from `cmtpd grant` with these arguments.
    ///
    /// # Panics
    /// As [`Caller::new`].
    pub fn allowed(node: &Node, grant: &[&str]) -> Self {
        Self::known(Arc::new(Identity::ephemeral().expect("an identity")), node, grant)
    }

    /// Returns the same caller with a new token for future connections.
    ///
    /// # Panics
    /// As [`Caller::new`].
    pub fn renewed(&self, node: &Node, grant: &[&str]) -> Self {
        Self::known(Arc::clone(&self.identity), node, grant)
    }

    /// Sets the idle timeout, which determines how soon the caller notices a lost node.
    ///
    /// # Panics
    /// As [`Caller::new`].
    #[must_use]
    pub fn with_idle_timeout(self, idle_timeout: Duration) -> Self {
        let config = ClientConfig { idle_timeout, ..self.config };
        Self { client: Arc::new(Client::new(config.clone()).expect("a client")), config, ..self }
    }

    fn known(identity: Arc<Identity>, node: &Node, grant: &[&str]) -> Self {
        let token = node.grant(&identity.did().to_string(), grant);
        let config =
            ClientConfig { token: Some(token), ..ClientConfig::new(Arc::clone(&identity)) };
        Self {
            identity,
            client: Arc::new(Client::new(config.clone()).expect("a client")),
            config,
            addresses: Mutex::new([node.address.parse().expect("an address")].into()),
            node: node.did.parse().expect("a DID"),
            interrupted: AtomicUsize::new(0),
        }
    }

    /// Replaces the node's address with a comma-separated list. Connections go to each in turn.
    ///
    /// # Panics
    /// If an address is invalid.
    pub fn set_addresses(&self, list: &str) {
        let addresses = list.split(',').map(|it| it.parse().expect("an address"));
        *self.addresses.lock().expect("no caller panicked") = addresses.collect();
    }

    /// Returns the addresses as a list, and rotates them for the next connection.
    fn next_addresses(&self) -> (String, u16) {
        let mut addresses = self.addresses.lock().expect("no caller panicked");
        addresses.rotate_left(1);
        match Vec::from_iter(addresses.iter().map(SocketAddr::to_string))[..] {
            [_] => (addresses[0].ip().to_string(), addresses[0].port()),
            ref all => (all.join(","), 0),
        }
    }

    /// Connects, retrying until the node is up.
    ///
    /// # Panics
    /// If a different node responds.
    pub async fn connect(&self) -> Connection {
        loop {
            let (host, port) = self.next_addresses();
            match self.client.connect_to(&host, port, Trust::Pinned(self.node)).await {
                Ok(connection) => return connection,
                Err(error) => assert!(error.is_retryable(), "{error}"),
            }
            tokio::time::sleep(PACE).await;
        }
    }

    /// Returns a channel to the node that reconnects as needed.
    ///
    /// # Panics
    /// If the channel can't be created.
    pub fn channel(&self) -> Channel {
        let (host, port) = self.next_addresses();
        let client = Client::new(self.config.clone()).expect("a client");
        Channel::new(client, host, port, Trust::Pinned(self.node))
    }

    /// Connects to a node with the same identity at another address.
    ///
    /// # Panics
    /// If the node is unreachable or has a different identity.
    pub async fn connect_to(&self, node: &Node) -> Connection {
        let address = node.address.parse().expect("an address");
        let trust = Trust::Pinned(self.node);
        self.client.connect(address, "localhost", trust).await.expect("a connection")
    }

    /// Prepares a write of `body` that can be resent byte for byte.
    ///
    /// # Panics
    /// If the request can't be prepared.
    pub fn write(&self, connection: &Connection, target: &str, body: &str) -> PreparedRequest {
        let target = Fqmn::parse(target).expect("a target");
        let request = Request::new(target).body(body.to_owned()).valid_for(PATIENCE);
        connection.prepare(request).expect("a request")
    }

    /// Resends the same bytes until a response arrives, reconnecting as needed.
    ///
    /// # Panics
    /// If a response does not verify, or the request expires first.
    pub async fn insist(&self, connection: &mut Connection, request: &PreparedRequest) -> Answer {
        loop {
            match connection.send(request).await {
                Ok(answer) => return answer,
                Err(error @ (CallError::Bad(_) | CallError::Malformed { .. })) => panic!("{error}"),
                Err(lost) => {
                    assert!(!request.is_over(), "the request expired without a response: {lost}");
                    let was_sent = usize::from(lost.is_outcome_unknown());
                    self.interrupted.fetch_add(was_sent, Ordering::Relaxed);
                    *connection = self.connect().await;
                }
            }
        }
    }

    /// The number of requests that [`Caller::insist`] had in flight when it lost the node.
    pub fn interrupted(&self) -> usize {
        self.interrupted.load(Ordering::Relaxed)
    }
}

impl Receipt {
    /// Extracts the parts of `answer` that the journal must record.
    ///
    /// # Panics
    /// If the response names no entry.
    pub fn of(answer: &Answer) -> Self {
        let seal = &answer.replay().message.seal;
        let receipt = seal.receipt.as_ref().expect("R0");
        Self {
            message_id: receipt.message_id,
            index: receipt.index().expect("an index: the mode is wal"),
            seal: data_encoding::HEXLOWER.encode(&seal.hash.0),
            status: answer.status().0,
            recorded: seal.recorded,
        }
    }

    /// Parses a line of the file that `cmtp bench --receipts` writes.
    fn of_line(line: &str) -> Self {
        let value: Value = serde_json::from_str(line).expect("JSON");
        let text = |name: &str| value[name].as_str().expect("text");
        let id = data_encoding::HEXLOWER.decode(text("message_id").as_bytes());
        Self {
            message_id: id.expect("hexadecimal").try_into().expect("16 bytes"),
            index: value["index"].as_u64().expect("an index: the mode is wal"),
            seal: text("seal").to_owned(),
            status: value["status"].as_u64().and_then(|it| it.try_into().ok()).expect("a status"),
            recorded: value["recorded"].as_bool().expect("a boolean"),
        }
    }
}

/// An incremental reader for a receipts file that `cmtp bench` writes.
#[derive(Debug)]
pub struct Receipts {
    path: PathBuf,
    read: u64,
    received: Vec<Receipt>,
}

impl Receipts {
    /// Creates a reader. The file need not exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), read: 0, received: Vec::new() }
    }

    /// The file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns all receipts written so far.
    ///
    /// # Panics
    /// If a line is not a receipt.
    pub fn received(&mut self) -> &[Receipt] {
        let mut text = String::new();
        if let Ok(mut file) = File::open(&self.path) {
            file.seek(SeekFrom::Start(self.read)).expect("a place in the file");
            file.read_to_string(&mut text).expect("JSON is text");
        }
        // The last line may be incomplete.
        let whole = text.rfind('\n').map_or(0, |end| end + 1);
        self.read += whole as u64;
        self.received.extend(text[..whole].lines().map(Receipt::of_line));
        &self.received
    }

    /// Waits until there are `count` receipts in total.
    ///
    /// # Panics
    /// On timeout.
    pub fn reached(&mut self, count: usize) {
        let begun = Instant::now();
        while self.received().len() < count {
            assert!(begun.elapsed() < PATIENCE, "{} answers of {count}", self.received.len());
            std::thread::sleep(PACE);
        }
    }
}

/// The callers' results and their stop signal.
#[derive(Debug, Default)]
pub struct Load {
    receipts: Mutex<Vec<Receipt>>,
    /// Bodies that a service received, with their counts.
    pub served: Mutex<HashMap<String, u32>>,
    /// Bodies of the writes that succeeded.
    pub confirmed: Mutex<Vec<String>>,
    progress: Notify,
    stop: AtomicBool,
}

impl Load {
    /// Everything that was received so far.
    ///
    /// # Panics
    /// If a slot panicked.
    pub fn received(&self) -> Vec<Receipt> {
        self.receipts.lock().expect("no slot panicked").clone()
    }

    /// Stops every slot after its current request.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Waits until there are `count` receipts in total.
    ///
    /// # Panics
    /// If a slot panicked.
    pub async fn reached(&self, count: usize) {
        loop {
            let mut progress = pin!(self.progress.notified());
            // Register first, so that no progress is missed between the check and the wait.
            progress.as_mut().enable();
            if self.receipts.lock().expect("no slot panicked").len() >= count {
                return;
            }
            progress.await;
        }
    }

    /// Writes sequentially until stopped. Retries each write with the same bytes until it gets a
    /// response.
    ///
    /// # Panics
    /// If a response does not verify.
    pub async fn write(self: Arc<Self>, caller: Arc<Caller>, target: String, slot: usize) {
        let mut connection = caller.connect().await;
        let mut number = 0;
        while !self.stop.load(Ordering::Relaxed) {
            let body = format!("{slot} {number} {}", "x".repeat(number % 700));
            let request = caller.write(&connection, &target, &body);
            let answer = caller.insist(&mut connection, &request).await;
            self.receipts.lock().expect("no slot panicked").push(Receipt::of(&answer));
            if answer.is_success() {
                self.confirmed.lock().expect("no slot panicked").push(body);
            }
            self.progress.notify_waiters();
            number += 1;
        }
    }
}

/// Asserts that every received response is in the journal, the journal is consistent, and no write
/// has two outcomes.
///
/// # Panics
/// If an assertion fails.
pub fn check(node: &Node, received: &[Receipt], round: usize) -> Vec<Value> {
    let output = node.cmtpd(&["journal", "check", "--json"]);
    let text = output.out();
    assert!(output.status.success(), "round {round}: {text}");
    let entries = entries(node);
    for receipt in received {
        let entry = &entries[usize::try_from(receipt.index).expect("an index")];
        assert_eq!(entry["index"], receipt.index, "round {round}");
        assert_eq!(entry["seal"], receipt.seal, "round {round}: {receipt:?}");
    }
    let mut executed = HashMap::new();
    for entry in entries.iter().filter(|entry| entry["executed_write"] == true) {
        let id = entry["message_id"].as_str().expect("an index");
        let before = executed.insert(id, &entry["index"]);
        assert_eq!(before, None, "round {round}: {id} was executed twice");
    }
    entries
}

/// Returns the entries of a node's journal as JSON.
///
/// # Panics
/// If the journal is damaged.
pub fn entries(node: &Node) -> Vec<Value> {
    let folder = node.data().join("journal");
    let _held = hold_records(&folder);
    let owner = files::node_of(&folder).expect("a readable journal").expect("a journal");
    let mut reader = Reader::new(&folder, owner, KeySource::Segment);
    let mut entries = Vec::new();
    while let Some(item) = reader.next_item().expect("a readable journal") {
        let Item::Commit(commit) = item else { panic!("the journal is damaged: {item:?}") };
        entries
            .extend((commit.first..).zip(&commit.pieces).map(|(index, it)| entry_json(index, it)));
    }
    entries
}

fn entry_json(index: u64, Record { entry, begin, hidden, .. }: &Record) -> Value {
    let unexecuted = EntryFlags::NO_EFFECT.0 | EntryFlags::OUTCOME_UNKNOWN.0;
    // A peer's final rejection is an outcome without either flag.
    let is_rejected = entry.opcode == Opcode::PW && entry.status >= Status::BAD_REQUEST;
    let is_executed_write =
        entry.entry_type == EntryType::OUTCOME && entry.flags.0 & unexecuted == 0 && !is_rejected;
    let erased = match (hidden.keys.has_content(), hidden.keys.has_cores()) {
        (true, true) => None,
        (false, true) => Some("redacted"),
        (_, false) => Some("forgotten"),
    };
    json!({
        "index": index, "begin": begin, "type": entry.entry_type.name(), "flags": entry.flags.0,
        "status": entry.status.0, "opcode": entry.opcode.name().unwrap_or("-"),
        "layers": entry.layers, "message_id": HEXLOWER.encode(&entry.message_id),
        "time": entry.time, "seal": HEXLOWER.encode(&entry.seal.0),
        "executed_write": is_executed_write, "erased": erased,
    })
}

/// Returns the proof that `cmtp audit show --save` makes of an entry in the data directory `data`.
///
/// # Panics
/// If there is no temporary directory.
pub fn saved_proof(data: &Path, index: impl Display) -> Option<Vec<u8>> {
    let home = Home::empty();
    let file = home.file("proof.cmtp");
    let mut show = home.command();
    show.args(["audit", "show"]).arg(data).arg(index.to_string()).arg("--save").arg(&file);
    eprint!("{}", show.output().expect("cmtp starts").err());
    std::fs::read(file).ok()
}

/// Returns the decrypted bytes of each record of a message, without the erased parts.
pub fn decrypted_messages(node: &Node) -> Vec<Vec<u8>> {
    let decrypt = |Record { entry, hidden, .. }: Record| {
        let parts = [hidden.cores(&entry.seal), hidden.content(&entry.seal)];
        parts.map(Option::unwrap_or_default).concat()
    };
    pieces(node).into_iter().filter(|it| it.entry.is_of_message()).map(decrypt).collect()
}

/// Reads the records of a node's journal. It ends early if the node is starting another log.
///
/// # Panics
/// If the journal can't be read.
pub fn pieces(node: &Node) -> Vec<Record> {
    commits(node).into_iter().flatten().collect()
}

/// Like [`pieces`], for each commit.
///
/// # Panics
/// If the journal can't be read.
pub fn commits(node: &Node) -> Vec<Vec<Record>> {
    let mut journal = Journal::open(&node.data().join("journal"), RecordKeys::Beside).unwrap();
    let mut commits = Vec::new();
    loop {
        match journal.read().unwrap() {
            Next::Commit(commit) => commits.push(commit.pieces),
            Next::FileEnd => {}
            _ => return commits,
        }
    }
}

/// A timeout longer than any node restart in these tests.
const PATIENCE: Duration = Duration::from_secs(120);
/// Polling interval. Sleeping leaves the CPU to the processes under test.
const PACE: Duration = Duration::from_millis(5);
