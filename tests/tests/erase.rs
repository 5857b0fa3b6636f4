//! Erasure: erased data is gone everywhere, and everything else stays valid. See
//! `cmtp-spec/spec/17-journal.md`, section Erasure.

mod export;
mod selection;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use cmtp_client::{Answer, Connection, PreparedRequest, Request};
use cmtp_codec::journal::{EncryptionKeys, scan};
use cmtp_codec::{Field, Fqmn, Layer, PublicKey, SigningKey};
use cmtp_spec::{FieldIndex, JournalMode, Status};
use cmtp_tests::load::{Caller, decrypted_messages, entries, saved_proof};
use cmtp_tests::wire::{Forge, Wire, salt, signed};
use cmtp_tests::{Home, NatsServer, Node, OutputExt, python, root, round_trip};
use futures::StreamExt;
use serde_json::Value;

/// Tests resend a request at their end, which on a busy machine exceeds the 30-second default.
const VALIDITY: Duration = Duration::from_secs(900);
/// Long enough not to occur in a hash or key by chance.
pub(crate) const CANARY: &str = "a canary that nobody may hear again";
const CONFIG: &str = "[journal]\nsegment-bytes = 262144\n";

/// Returns a request with the canary in a private field and in its body, if it has one.
fn request(connection: &Connection, target: &str) -> PreparedRequest {
    let field = Field::new("x-secret", CANARY).unwrap();
    let request = Request::new(Fqmn::parse(target).unwrap()).field(field).body(CANARY);
    connection.prepare(request.valid_for(VALIDITY)).unwrap()
}

fn seal(answer: &Answer) -> String {
    answer.replay().message.seal.hash.to_string()
}

/// Runs `cmtpd erase` and returns its result.
fn erase(node: &Node, degree: &str, message: &str) -> Value {
    let output = node.cmtpd(&["erase", degree, message, "--yes", "--json"]);
    assert!(output.status.success(), "{degree} {message}: {}", output.err());
    serde_json::from_slice(&output.stdout).unwrap()
}

fn refused(node: &Node, message: &str) -> String {
    let output = node.cmtpd(&["erase", "--redact", message, "--yes"]);
    assert_eq!(output.status.code(), Some(1), "{message}: {}", output.err());
    output.err()
}

/// Exports the remains of the message with this seal as an unencrypted file.
fn export(node: &Node, seal: &str) -> Option<Vec<u8>> {
    let entry = entries(node).into_iter().find(|entry| entry["seal"] == seal)?;
    saved_proof(node.data(), &entry["index"])
}

fn has(bytes: &[u8], wanted: &[u8]) -> bool {
    bytes.windows(wanted.len()).any(|window| window == wanted)
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found
}

/// Returns the files that contain `wanted`.
pub(crate) fn grep(folder: &Path, wanted: &[u8]) -> Vec<PathBuf> {
    // The node may recycle, and so rename, a file between the listing and the read.
    let is_in = |path: &PathBuf| fs::read(path).is_ok_and(|bytes| has(&bytes, wanted));
    files(folder).into_iter().filter(is_in).collect()
}

/// Reads the keys of every entry from the journal files.
fn keys(node: &Node) -> BTreeMap<u64, [u8; EncryptionKeys::LENGTH]> {
    let root: PublicKey = node.did.parse().unwrap();
    let mut found = BTreeMap::new();
    for path in files(&node.data().join("journal")) {
        let Some(first) = path.file_stem().and_then(|it| it.to_str()?.parse::<u64>().ok()) else {
            continue;
        };
        let bytes = fs::read(&path).unwrap();
        match path.extension().and_then(|it| it.to_str()) {
            Some("keys") => found.extend((first..).zip(bytes.as_chunks().0.iter().copied())),
            Some("wal") => {
                for (commit, _) in scan(&bytes.into(), &root, first).unwrap().commits {
                    let keys = commit.pieces.iter().map(|piece| piece.hidden.keys.0);
                    found.extend((commit.first..).zip(keys));
                }
            }
            _ => {}
        }
    }
    found
}

/// A message and its keys, which are checked to decrypt it.
pub(crate) struct Known {
    seal: String,
    keys: Vec<(u64, [u8; EncryptionKeys::LENGTH])>,
}

pub(crate) fn known(node: &Node, seal: &str) -> Known {
    let all = entries(node);
    let last = all.iter().find(|entry| entry["seal"] == seal).expect("it is journalled");
    let pieces = all.iter().filter(|entry| entry["begin"] == last["begin"]);
    let keys = keys(node);
    let keys: Vec<_> = pieces
        .map(|entry| entry["index"].as_u64().unwrap())
        .map(|index| (index, keys[&index]))
        .collect();
    let exported = export(node, seal).expect("it can be read");
    assert!(has(&exported, CANARY.as_bytes()), "the journal has the canary");
    for (index, keys) in &keys {
        assert!(!grep(node.data(), &keys[..32]).is_empty(), "the content's key of {index}");
        assert!(!grep(node.data(), &keys[32..]).is_empty(), "the cores' key of {index}");
    }
    Known { seal: seal.to_owned(), keys }
}

/// Checks that the data directory contains neither the canary nor a key that decrypts it.
pub(crate) fn is_gone(node: &Node, known: &Known, degree: &str) {
    assert_eq!(grep(node.data(), CANARY.as_bytes()), Vec::<PathBuf>::new());
    for (index, keys) in &known.keys {
        let found = grep(node.data(), &keys[..32]);
        assert_eq!(found, Vec::<PathBuf>::new(), "the content's key of entry {index}");
        let found = grep(node.data(), &keys[32..]);
        assert_eq!(found.is_empty(), degree == "forgotten", "the cores' key of {index}: {found:?}");
    }
    let exported = export(node, &known.seal);
    assert_eq!(exported.is_none(), degree == "forgotten");
    assert!(!exported.is_some_and(|bytes| has(&bytes, CANARY.as_bytes())));
    let listed = entries(node);
    let of = |entry: &&Value| entry["seal"] == *known.seal;
    assert!(listed.iter().filter(of).any(|entry| entry["erased"] == degree), "{degree}");
    assert!(listed.iter().filter(of).any(|entry| entry["type"] == degree), "it is noted");
}

/// Checks the journal with the node and with a reader written from the specification alone.
fn holds(node: &Node) -> Value {
    let output = node.cmtpd(&["journal", "check", "--json"]);
    let text = output.out();
    assert!(output.status.success(), "{text}{}", output.err());
    let own: Value = serde_json::from_str(&text).unwrap();
    let read = reader(node);
    let text = read.out();
    assert!(read.status.success(), "{text}{}", read.err());
    let read: Value = serde_json::from_str(&text).unwrap();
    for name in ["entries", "messages", "open", "erased", "pending"] {
        assert_eq!(read[name], own[name], "{name}: {read} {own}");
    }
    own
}

fn reader(node: &Node) -> Output {
    let script = root().join("tests/peer/journal.py");
    python().arg(script).arg(node.data().join("journal")).arg(&node.did).output().unwrap()
}

async fn read(caller: &Caller, connection: &mut Connection, target: &str) -> Answer {
    let request = Request::new(Fqmn::parse(target).unwrap());
    let request = connection.prepare(request).unwrap();
    caller.insist(connection, &request).await
}

fn is_erased(answer: &Answer) {
    assert_eq!(answer.status(), Status::ERASED, "{:?}", answer.detail());
    assert_eq!(answer.remedy(), Some("fix-request"));
}

async fn erased_while_it_runs_and_while_it_does_not(mode: &str) {
    let mut node = Node::start(&format!("{CONFIG}mode = \"{mode}\"\n"));
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let write = request(&connection, "0xSW:0x001:secret");
    let written = caller.insist(&mut connection, &write).await;
    assert_eq!(written.status(), Status::CREATED);
    let other = request(&connection, "0xSW:0x001:other");
    let other_written = caller.insist(&mut connection, &other).await;
    let echo = request(&connection, "0xS:echo");
    let echoed = caller.insist(&mut connection, &echo).await;
    // [STT-9] A read leaves no copy of the value. The next read has the canary in its request.
    let bare = read(&caller, &mut connection, "0xS:0x001:secret").await;
    let get = request(&connection, "0xS:0x001:secret");
    let value = caller.insist(&mut connection, &get).await;
    assert_eq!(value.body().unwrap(), CANARY);
    let ticks = request(&connection, "0xS:time:ticks:[5, 1]");
    let ticked = caller.insist(&mut connection, &ticks).await;
    assert!(ticked.is_success());
    let answers = [&written, &other_written, &echoed, &value, &ticked];
    let [written, other_written, echoed, value, ticked] =
        answers.map(|answer| known(&node, &seal(answer)));
    assert!(!has(&export(&node, &seal(&bare)).unwrap(), CANARY.as_bytes()));
    assert!(ticked.keys.len() > 1, "a stream has several pieces");

    // Erase while the node runs.
    let result = erase(&node, "--redact", &written.seal);
    assert_eq!((&result["erased"], &result["again"]), (&"redacted".into(), &false.into()));
    is_gone(&node, &written, "redacted");
    // [ERA-6] The value that the request wrote is gone too.
    let gone = read(&caller, &mut connection, "0xS:0x001:secret").await;
    is_erased(&gone);
    // In mode async, the entry of that read may be written at any later time.
    let gone = seal(&gone);
    let others = |node: &Node| entries(node).iter().filter(|it| it["seal"] != *gone).count();
    // [ERA-5] A retry is neither executed nor journalled.
    let before = others(&node);
    is_erased(&caller.insist(&mut connection, &write).await);
    assert_eq!(others(&node), before);
    erase(&node, "--forget", &other_written.seal);
    is_gone(&node, &other_written, "forgotten");
    is_erased(&caller.insist(&mut connection, &other).await);
    let index = ticked.keys[0].0.to_string();
    erase(&node, "--redact", &index);
    is_gone(&node, &ticked, "redacted");
    // Erasing again changes nothing. A redacted message can still be forgotten.
    let again = erase(&node, "--redact", &ticked.seal);
    assert_eq!(again["again"], true);
    erase(&node, "--forget", &ticked.seal);
    is_gone(&node, &ticked, "forgotten");

    // Erase while the node is stopped.
    node.stop();
    assert!(!node.data().join("address").exists(), "nobody listens");
    erase(&node, "--redact", &echoed.seal);
    is_gone(&node, &echoed, "redacted");
    erase(&node, "--forget", &value.seal);
    is_gone(&node, &value, "forgotten");
    let check = holds(&node);
    assert_eq!((&check["erased"], &check["pending"]), (&5.into(), &0.into()));

    // The erasures persist across a restart.
    node.restart();
    is_erased(&caller.insist(&mut connection, &write).await);
    is_erased(&caller.insist(&mut connection, &other).await);
    is_erased(&read(&caller, &mut connection, "0xS:0x001:secret").await);
    is_erased(&read(&caller, &mut connection, "0xS:0x001:other").await);
    for erased in [&written, &other_written, &echoed, &value, &ticked] {
        assert_eq!(grep(node.data(), &erased.keys[0].1[..32]), Vec::<PathBuf>::new());
    }
    // [ERA-6] The next write continues the version numbers.
    let next = caller.write(&connection, "0xSW:0x001:secret", "no canary");
    let next = caller.insist(&mut connection, &next).await;
    assert_eq!(next.status(), Status::CREATED);
    let version = next.fields().find(|it| it.name.index() == Some(FieldIndex::STATE_VERSION));
    assert_eq!(version.unwrap().value, 2_u64.to_be_bytes().to_vec());
    let now = read(&caller, &mut connection, "0xS:0x001:secret").await;
    assert_eq!(now.body().unwrap(), "no canary");
    node.kill();
    holds(&node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erased_data_is_gone_in_wal_mode() {
    // [ERA-1] [ERA-3]
    erased_while_it_runs_and_while_it_does_not("wal").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erased_data_is_gone_in_async_mode() {
    erased_while_it_runs_and_while_it_does_not("async").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_erasure_is_completed_at_the_next_start() {
    // [ERA-2]
    let mut node = Node::start(CONFIG);
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let write = request(&connection, "0xSW:0x001:secret");
    let written = seal(&caller.insist(&mut connection, &write).await);
    let echo = request(&connection, "0xS:echo");
    let echoed = seal(&caller.insist(&mut connection, &echo).await);
    let written = known(&node, &written);
    // The first erasure moves the log, so that the keys have their own file.
    erase(&node, "--redact", &echoed);
    let path = node.data().join("journal/00000000000000000000.keys");
    let stood = fs::read(&path).unwrap();
    erase(&node, "--forget", &written.seal);
    node.kill();
    // Simulate a crash after the entry became durable and before any key was destroyed.
    fs::write(&path, stood).unwrap();
    assert!(!grep(node.data(), &written.keys[0].1[..32]).is_empty());
    let check = holds(&node);
    assert_eq!((&check["erased"], &check["pending"]), (&1.into(), &1.into()));
    node.restart();
    is_gone(&node, &written, "forgotten");
    is_erased(&caller.insist(&mut connection, &write).await);
    is_erased(&read(&caller, &mut connection, "0xS:0x001:secret").await);
    node.kill();
    let check = holds(&node);
    assert_eq!((&check["erased"], &check["pending"]), (&2.into(), &0.into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_destroyed_key_without_an_erasure_entry_is_detected() {
    // [ERA-8]
    let mut node = Node::start(CONFIG);
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let echo = request(&connection, "0xS:echo");
    let first = seal(&caller.insist(&mut connection, &echo).await);
    let echo = request(&connection, "0xS:echo");
    let second = known(&node, &seal(&caller.insist(&mut connection, &echo).await));
    erase(&node, "--redact", &first);
    node.kill();
    holds(&node);
    let path = node.data().join("journal/00000000000000000000.keys");
    let whole = fs::read(&path).unwrap();
    // Destroy a message's key, a note's key, and more keys than the erasure entry records.
    let redacted = known_index(&node, &first);
    for (index, bytes) in [(second.keys[0].0, 0..32), (0, 0..32), (redacted, 32..64)] {
        let mut keys = whole.clone();
        let at = usize::try_from(index).unwrap() * EncryptionKeys::LENGTH;
        keys[at + bytes.start..at + bytes.end].fill(0);
        fs::write(&path, keys).unwrap();
        let output = node.cmtpd(&["journal", "check"]);
        let said = output.out();
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(&format!("entry {index}: ")), "{said}");
        let output = reader(&node);
        let said = output.out();
        assert_eq!(output.status.code(), Some(1), "{said}");
    }
}

fn known_index(node: &Node, seal: &str) -> u64 {
    let all = entries(node);
    all.iter().find(|entry| entry["seal"] == seal).unwrap()["index"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_single_completed_message_can_be_erased() {
    // [ERA-4] [ERA-7]
    let nats = NatsServer::start();
    let node = Node::start(&format!(
        "bus = \"nats={}\"\n{CONFIG}[[route]]\ntarget = \"0xSW:orders:*\"\nto = \"nats:orders\"\n",
        nats.url
    ));
    let wire = Wire::connect(&node).await;
    let key = |seed| SigningKey::from_seed(&[seed; 32]).unwrap();
    let write = |seed, id: Option<&Layer>| {
        let mut origin = wire.origin(&key(seed), "0xSW:0x001:color").with_body(salt(), CANARY);
        if let Some(id) = id.and_then(|origin| origin.value(FieldIndex::MESSAGE_ID)) {
            let is_id = |field: &&mut Field| field.name.index() == Some(FieldIndex::MESSAGE_ID);
            origin.public.iter_mut().find(is_id).unwrap().value = id.clone();
        }
        signed(origin, &key(seed))
    };
    let send = async |seed, origin: &Layer| {
        let token = Forge::new(&node, key(seed).public()).token();
        wire.exchange(&[wire.auth(&token, &key(seed))], origin).await.answer()
    };
    let mine = write(1, None);
    let theirs = write(2, Some(&mine));
    let seals = [send(1, &mine).await, send(2, &theirs).await]
        .map(|answer| answer.replay.message.seal.hash.to_string());
    let id = data_encoding::HEXLOWER.encode(mine.value(FieldIndex::MESSAGE_ID).unwrap());
    let said = refused(&node, &id);
    assert!(seals.iter().all(|seal| said.contains(seal)), "{said}");
    assert!(seals.iter().all(|seal| export(&node, seal).is_some()));
    assert!(refused(&node, "0").contains("a note of the node's own"));
    assert!(refused(&node, "99999").contains("no message with entry 99999"));
    assert!(refused(&node, &"0".repeat(64)).contains("no message with seal"));
    assert!(refused(&node, "hello").contains("hello: expected a seal"));
    // A message's own seal selects only that message. The other stays.
    erase(&node, "--redact", &seals[0]);
    assert!(has(&export(&node, &seals[1]).unwrap(), CANARY.as_bytes()));

    // A write that the service has received but not responded to.
    let service = async_nats::connect(&nats.url).await.unwrap();
    let mut orders = service.subscribe("orders").await.unwrap();
    round_trip(&service).await;
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let order = request(&connection, "0xSW:orders:new");
    let order = caller.insist(&mut connection, &order);
    let answered = async {
        let taken = orders.next().await.unwrap();
        let intent = entries(&node).into_iter().find(|entry| entry["type"] == "intent").unwrap();
        assert!(refused(&node, &intent["index"].to_string()).contains("has not ended"));
        service.publish(taken.reply.unwrap(), CANARY.into()).await.unwrap();
    };
    let (answer, ()) = tokio::join!(order, answered);
    let known = known(&node, &seal(&answer));
    assert_eq!(known.keys.len(), 2, "intent and outcome");
    erase(&node, "--redact", &known.seal);
    is_gone(&node, &known, "redacted");

    // Only the node's operator may erase.
    let token = node.grant(&key(3).public().to_string(), &["--write", "0xI:**"]);
    let args = Field::bytes(FieldIndex::ARGS, format!("[\"redact\",\"{}\"]", seals[1]));
    let origin = wire.origin(&key(3), "0xIW:erase").with_private(salt(), args);
    let origin = signed(origin, &key(3));
    let answer = wire.exchange(&[wire.auth(&token, &key(3))], &origin).await.answer();
    assert_eq!(answer.status(), Status::FORBIDDEN);
    assert!(has(&export(&node, &seals[1]).unwrap(), CANARY.as_bytes()));
    holds(&node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rejection_of_an_erased_write_is_never_journalled() {
    // [ERA-5]
    let node = Node::start(CONFIG);
    let wire = Wire::connect(&node).await;
    let key = SigningKey::from_seed(&[1; 32]).unwrap();
    let wal = Field::octet(FieldIndex::JOURNAL, JournalMode::WAL.0);
    let origin = wire.origin(&key, "0xSW:0x001:color").with_public(wal).with_body(salt(), CANARY);
    let origin = signed(origin, &key);
    let token = Forge::new(&node, key.public()).token();
    let send = async || wire.exchange(&[wire.auth(&token, &key)], &origin).await.answer();
    let written = send().await.replay.message.seal.hash.to_string();
    erase(&node, "--redact", &written);
    let refused = send().await;
    let receipt = refused.replay.message.seal.receipt.clone().unwrap();
    assert_eq!((refused.status(), receipt.statement.mode), (Status::ERASED, JournalMode::NONE));
    let listed = entries(&node);
    let others = listed.iter().filter(|entry| entry["type"] == "refusal").count();
    assert_eq!(others, 0, "{listed:?}");
}

#[test]
fn erase_fails_without_a_terminal_a_journal_or_a_mode() {
    let node = Node::start(CONFIG);
    let output = node.cmtpd(&["erase", "--redact", "1"]);
    output.exited(1);
    assert!(output.err().contains("--yes"), "{}", output.err());
    let empty = tempfile::tempdir().unwrap();
    let output = Node::stopped(empty.path()).cmtpd(&["erase", "--redact", "1", "--yes"]);
    assert!(output.err().contains("there is no journal in"), "{}", output.err());
    assert_eq!(fs::read_dir(empty.path()).unwrap().count(), 0, "and none was made");
    node.cmtpd(&["erase", "1"]).exited(2);
}

/// Script that runs a command on a terminal, replies to its prompt, and exits with its status.
const ON_A_TERMINAL: &str = "
import os, pty, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[2], sys.argv[2:])
said = b''
while b'[y/N]' not in said:
    said += os.read(terminal, 4096)
os.write(terminal, sys.argv[1].encode() + b'\\n')
try:
    while part := os.read(terminal, 4096):
        said += part
except OSError:
    pass
print(said.decode())
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_operator_is_prompted_and_may_decline() {
    let node = Node::start(CONFIG);
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let echo = request(&connection, "0xS:echo");
    let echoed = known(&node, &seal(&caller.insist(&mut connection, &echo).await));
    let answer = |word: &str| {
        let mut asked = python();
        asked.args(["-c", ON_A_TERMINAL, word]).arg(cmtp_tests::binary("cmtpd"));
        asked.args(["erase", "--redact", &echoed.seal, "--data"]).arg(node.data());
        let output = asked.output().unwrap();
        (output.status.code(), output.out())
    };
    let (code, said) = answer("n");
    assert!(code == Some(1) && said.contains("nothing was erased"), "{said}");
    assert!(has(&export(&node, &echoed.seal).unwrap(), CANARY.as_bytes()));
    let (code, said) = answer("y");
    assert!(code == Some(0) && said.contains("redacted: "), "{said}");
    is_gone(&node, &echoed, "redacted");
}

#[test]
fn all_messages_about_a_user_or_a_key_are_erased() {
    let mut node = Node::start(CONFIG);
    let (ada, bob) = (Home::new(), Home::new());
    let run = |node: &Node, who: &Home, command: &str, target: &str, more: &[&str]| {
        let all = ["0xS:**", "0xE:**", "0xR:**"].map(|it| ["--read", it, "--write", it]).concat();
        let token = node.grant(&who.did, &all);
        let url = node.url(target);
        let command = command.split(' ').chain([url.as_str()]).chain(more.iter().copied());
        who.cmtp(command.chain(["--token", &token]))
    };
    let says = |node: &Node, who: &Home, command: &str, target: &str, more: &[&str]| {
        let output = run(node, who, command, target, more);
        assert!(output.status.success(), "{command} {target}: {}", output.err());
        output.out()
    };
    for (who, key) in [(&ada, "color"), (&bob, "color"), (&bob, "colors"), (&ada, "food")] {
        says(&node, who, "put", &format!("0x001:{key}"), &["blue"]);
    }
    // [STT-9] Others read both, but the journal stores no copy of those responses.
    says(&node, &bob, "list", "0x001", &[]);
    says(&node, &ada, "pub", "visits", &["hello"]);
    says(&node, &bob, "sub", "visits", &["--from", "1", "--count", "1", "--json"]);
    says(&node, &bob, "pub", "visits", &["goodbye"]);

    let still = |node: &Node, word: &[u8]| {
        decrypted_messages(node).iter().filter(|record| has(record, word)).count()
    };
    let did: PublicKey = ada.did.parse().unwrap();
    assert!(still(&node, &did.0) >= 3 && still(&node, b"0x001:color") >= 3);
    for (subject, is_running) in [("0xS:0x001:color", true), (ada.did.as_str(), false)] {
        if !is_running {
            node.signal("TERM");
            node.wait();
        }
        let erased = node.cmtpd(&["erase", "--forget", "--of", subject, "--yes"]);
        erased.succeeded();
        let again = node.cmtpd(&["erase", "--forget", "--of", subject, "--yes"]);
        assert!(again.err().contains("no message matches"), "{}", again.err());
    }
    node.restart();
    for word in [&did.0[..], did.multibase().as_bytes(), b"0x001:color\""] {
        assert_eq!(still(&node, word), 0);
    }
    assert!(run(&node, &bob, "get", "0x001:color", &[]).err().contains("410"));
    // Keys with similar names and messages from other users stay.
    assert_eq!(says(&node, &bob, "get", "0x001:colors", &[]), "blue");
    // [EVT-1] Event numbers are never reused, not even the last one, and not after an index
    // rebuild.
    let events = |node: &Node, count: &str| {
        says(node, &bob, "sub", "visits", &["--from", "1", "--count", count])
    };
    assert_eq!(events(&node, "2"), "(erased)\ngoodbye\n");
    for number in ["3", "4"] {
        let erased = node.cmtpd(&["erase", "--redact", "--of", "0xE:visits", "--yes"]);
        erased.succeeded();
        assert_eq!(says(&node, &bob, "pub", "visits", &["again"]).trim(), number);
        node.kill();
        fs::remove_file(node.data().join("index")).unwrap();
        node.restart();
    }
    assert_eq!(events(&node, "4"), "(erased)\n(erased)\n(erased)\nagain\n");
    // Otherwise the node could journal the end of that stream between the two readers.
    node.kill();
    holds(&node);
}

#[tokio::test]
async fn a_name_whose_release_is_erased_stays_free_and_no_file_has_its_owner() {
    // [NAM-5]
    let (mut node, ada, bob) = (Node::start(CONFIG), Home::new(), Home::new());
    let name = |node: &Node, who: &Home, verb: &str, more: &[&str]| {
        let token = node.grant(&who.did, &["--read", "0xR:**", "--write", "0xR:**"]);
        who.cmtp([&["name", verb, &node.url("shop.mcom"), "--token", &token], more].concat())
    };
    for (who, verb, more) in [
        (&ada, "register", &["0xS:echo"][..]),
        (&ada, "transfer", &[&bob.did]),
        (&bob, "release", &[]),
    ] {
        assert!(name(&node, who, verb, more).status.success(), "{verb}");
    }
    let files_with_bob = || grep(node.data(), bob.did.as_bytes());
    cmtp_tests::until("the index has him", async || !files_with_bob().is_empty()).await;
    assert!(node.cmtpd(&["erase", "--forget", "--of", &bob.did, "--yes"]).status.success());
    cmtp_tests::until("no file has him", async || files_with_bob().is_empty()).await;
    node.kill();
    fs::remove_file(node.data().join("index")).unwrap();
    node.restart();
    let taken = name(&node, &Home::new(), "register", &["0xS:echo"]);
    taken.succeeded();
    holds(&node);
}
