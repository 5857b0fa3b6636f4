//! Witness processes, tested against the logs of real nodes and dishonest logs.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Barrier, mpsc};
use std::thread;
use std::time::Duration;

use cmtp_codec::log::{
    Checkpoint, Growth, NoteKind, NoteSigner, Policy, SignedCheckpoint, parse_log_origin,
};
use cmtp_codec::merkle::{Tree, leaf};
use cmtp_codec::{Digest, Entry, Receipt, SigningKey};
use cmtp_spec::{EntryType, FieldIndex, Status, limits};
use cmtp_tests::wire::{Answer, Forge, Wire, salt, signed};
use cmtp_tests::witness::{Site, Witness, until};
use cmtp_tests::{KillPoint, Node, OutputExt, binary, copy};
use data_encoding::HEXLOWER;

/// A dishonest log that the test controls.
struct Liar {
    signer: NoteSigner,
    leaves: Vec<Digest>,
}

impl Liar {
    fn new(origin: &str) -> Self {
        let key = SigningKey::from_seed(&Digest::of(origin.as_bytes()).0).unwrap();
        let signer = NoteSigner::new(origin, NoteKind::Ed25519, key).unwrap();
        Self { signer, leaves: Vec::new() }
    }

    /// Forks the log at its current size.
    fn fork(&self) -> Self {
        Self { leaves: self.leaves.clone(), ..Self::new(self.origin()) }
    }

    fn origin(&self) -> &str {
        self.signer.public().name()
    }

    fn size(&self) -> u64 {
        self.leaves.len() as u64
    }

    fn grow(&mut self, story: &str, count: usize) {
        for _ in 0..count {
            let text = format!("{story} {}", self.leaves.len());
            self.leaves.push(leaf(text.as_bytes()));
        }
    }

    fn growth(&self, old: u64) -> Growth {
        let root = Tree::new(self.leaves.clone()).root();
        let origin = self.origin().to_owned();
        let checkpoint = Checkpoint { origin, size: self.size(), root }.sign(&self.signer);
        let old = usize::try_from(old).unwrap();
        let path = if (1..self.leaves.len()).contains(&old) {
            consistency(old, &self.leaves, true)
        } else {
            Vec::new()
        };
        Growth { old: old as u64, path, checkpoint }
    }
}

/// SUBPROOF of RFC 6962, section 2.1.2.
fn consistency(old: usize, leaves: &[Digest], is_known: bool) -> Vec<Digest> {
    let root = |leaves: &[Digest]| Tree::new(leaves.to_vec()).root();
    if old == leaves.len() {
        return if is_known { Vec::new() } else { vec![root(leaves)] };
    }
    let split = leaves.len().next_power_of_two() / 2;
    let (left, right) = leaves.split_at(split);
    let (mut path, beside) = if old <= split {
        (consistency(old, left, is_known), root(right))
    } else {
        (consistency(old - split, right, false), root(left))
    };
    path.push(beside);
    path
}

#[test]
fn witness_follows_the_tlog_witness_protocol() {
    // [LOG-24]
    let mut log = Liar::new("log.example/a");
    let witness = Witness::start(&format!("log {}", log.signer.public()));
    assert_eq!(witness.seen(log.origin()), None);
    log.grow("a", 5);
    let (status, line) = witness.add(&log.growth(0));
    assert_eq!(status, 200, "{line}");
    let note = log.growth(0).checkpoint.with_signatures(&line).unwrap();
    assert!(matches!(note.signed_by(&witness.key), Ok(Some(time)) if time > 1_600_000_000));
    let mut fork = log.fork();
    log.grow("a", 4);
    let add = |growth: &Growth| witness.add(growth);
    assert_eq!(add(&log.growth(3)), (409, "5\n".to_owned()), "from a size that it does not know");
    assert_eq!(add(&log.growth(0)), (409, "5\n".to_owned()), "as if it knew nothing");
    assert_eq!(add(&log.growth(12)).0, 400, "from more than there is");
    let mut bad = log.growth(5);
    bad.path.pop();
    assert_eq!(add(&bad).0, 422, "a proof that proves nothing");
    assert_eq!(add(&log.growth(5)).0, 200);
    assert_eq!(add(&log.growth(9)).0, 200, "the same again is as good");
    fork.grow("b", 4);
    assert_eq!(add(&fork.growth(9)).0, 422, "as large, and another root");
    fork.grow("b", 4);
    assert_eq!(add(&fork.growth(9)).0, 422, "a fork");
    let other = Liar::new("log.example/b");
    assert_eq!(add(&other.growth(0)).0, 404, "a log that it does not know");
    let mut forged = Liar::new("log.example/a");
    let key = SigningKey::from_seed(&[9; 32]).unwrap();
    forged.signer = NoteSigner::new("log.example/a", NoteKind::Ed25519, key).unwrap();
    forged.grow("c", 20);
    assert_eq!(add(&forged.growth(9)).0, 403, "not by the log");
    for malformed in ["", "old 1\n", "old x\n\n", "old 01\n\nx\n1\ny\n"] {
        assert_eq!(witness.post(malformed.as_bytes()).unwrap().0, 400, "{malformed:?}");
    }
    assert_eq!(witness.post(&[0xff; 10]).unwrap().0, 400);
    let long = vec![b'a'; 256 << 10];
    // The witness may close the connection before the whole body is sent.
    assert!(witness.post(&long).is_none_or(|(status, _)| status == 413));
    let seen = witness.seen(log.origin()).unwrap();
    assert_eq!((seen.untrusted().size, &seen.untrusted().root), (9, &tree_root(&log)));
    let output = Command::new(binary("cmtpd"))
        .args(["witness", "--vkey", "--data"])
        .arg(witness.folder.path().join("data"))
        .output()
        .unwrap();
    assert_eq!(output.out(), format!("{}\n", witness.key));
    let name = format!("cmtp-witness/{}", witness.key.key().multibase());
    assert_eq!(witness.key.name(), name);
}

fn tree_root(log: &Liar) -> Digest {
    Tree::new(log.leaves.clone()).root()
}

#[test]
fn a_killed_witness_never_cosigns_a_fork() {
    // [LOG-22]
    let mut log = Liar::new("log.example/killed");
    let mut witness = Witness::start(&format!("log {}", log.signer.public()));
    let (mut known, mut outcomes) = (0, BTreeSet::new());
    // Kill the witness before it syncs the new file, before it syncs the rename, and after it has
    // responded.
    for sync in [Some(1), Some(2), None].into_iter().cycle().take(20) {
        let fork = log.fork();
        log.grow("true", 3);
        let kill = sync.map(|nth| KillPoint::arm(witness.id(), "fsync", nth, &[]));
        let answer = witness.post(log.growth(known).to_string().as_bytes());
        let answered = answer.is_some_and(|(status, _)| status == 200);
        drop(kill);
        witness.kill();
        witness.restart();
        let seen = witness.seen(log.origin()).map_or(0, |seen| seen.untrusted().size);
        assert!(seen == log.size() || (seen == known && !answered), "{seen} {known} {answered}");
        outcomes.insert((answered, seen != known));
        if seen == known {
            log = fork;
            continue;
        }
        known = seen;
        let mut fork = fork;
        fork.grow("false", 3);
        assert_eq!(witness.add(&fork.growth(known)).0, 422);
        for more in 1..4 {
            fork.grow("false", more);
            for old in 0..=fork.size() {
                let (status, _) = witness.add(&fork.growth(old));
                assert!([409, 422].contains(&status), "{status} from {old}");
            }
        }
    }
    let all = [(false, false), (false, true), (true, true)];
    assert_eq!(outcomes, all.into(), "(answered, stored): a kill missed its moment");
    // Control case: without a kill, the witness cosigns.
    log.grow("true", 1);
    assert_eq!(witness.add(&log.growth(known)).0, 200);
}

#[test]
fn witness_cosigns_only_one_side_of_a_split_view() {
    // [LOG-24] [LOG-22] A hundred logs each present two conflicting checkpoints at the same time.
    let mut logs: Vec<_> = (0..100).map(|it| Liar::new(&format!("fork.example/{it}"))).collect();
    let lines: Vec<_> = logs.iter().map(|log| format!("log {}", log.signer.public())).collect();
    let witness = Witness::start(&lines.join("\n"));
    for (number, log) in logs.iter_mut().enumerate() {
        let base = number % 7;
        log.grow("common", base);
        if base > 0 {
            assert_eq!(witness.add(&log.growth(0)).0, 200);
        }
        let mut other = log.fork();
        log.grow("one", 1 + number % 3);
        other.grow("other", 1 + number % 5);
        let both = Barrier::new(2);
        let ask = |log: &Liar| {
            both.wait();
            witness.add(&log.growth(base as u64))
        };
        let (one, two) = thread::scope(|scope| {
            let one = scope.spawn(|| ask(log));
            let two = scope.spawn(|| ask(&other));
            (one.join().unwrap(), two.join().unwrap())
        });
        let cosigned = [&one, &two].iter().filter(|(status, _)| *status == 200).count();
        assert_eq!(cosigned, 1, "{one:?} {two:?}");
        let (mut lost, won) = if one.0 == 200 { (other, &*log) } else { (log.fork(), &other) };
        lost.grow("more", 5);
        assert_eq!(witness.add(&lost.growth(won.size())).0, 422);
        let seen = witness.seen(won.origin()).unwrap();
        assert_eq!(seen.untrusted().root, tree_root(won));
    }
}

#[test]
fn witness_that_lost_its_state_does_not_start_over() {
    // [LOG-22]
    let mut log = Liar::new("log.example/lost");
    let mut witness = Witness::start(&format!("log {}", log.signer.public()));
    log.grow("true", 3);
    assert_eq!(witness.add(&log.growth(0)).0, 200);
    let (folder, policy) =
        (witness.folder.path().join("data"), witness.folder.path().join("policy"));
    let refused = |says: &str| {
        let output = Command::new(binary("cmtpd"))
            .args(["witness", "--listen", "127.0.0.1:0", "--data"])
            .arg(&folder)
            .arg("--policy")
            .arg(&policy)
            .output()
            .unwrap();
        let text = output.err();
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains(says), "{text}");
    };
    refused("in use by another cmtpd witness");
    let name = HEXLOWER.encode(&Digest::of(log.origin().as_bytes()).0);
    let file = folder.join(name).join("checkpoint");
    let note = std::fs::read_to_string(&file).unwrap();
    witness.kill();
    for spoilt in [String::new(), note.replacen('3', "2", 1), note[..note.len() - 9].to_owned()] {
        std::fs::write(&file, spoilt).unwrap();
        refused("restore the file from a backup");
    }
    std::fs::write(
        witness.folder.path().join("policy"),
        "quorum none
",
    )
    .unwrap();
    std::fs::write(&file, &note).unwrap();
    refused("no `log KEY` line");
}

fn key() -> SigningKey {
    SigningKey::from_seed(&[5; 32]).unwrap()
}

async fn ask(node: &Node, target: &str) -> Answer {
    let forge = Forge::new(node, key().public());
    let wire = Wire::connect(node).await;
    let origin = signed(wire.origin(&key(), target).with_body(salt(), "red"), &key());
    let answer = wire.exchange(&[wire.auth(&forge.token(), &key())], &origin).await.answer();
    // A stopping node waits for clients that have not closed their connections.
    wire.close().await;
    answer
}

/// Returns the R0 of an echo and its leaf.
async fn echo(node: &Node) -> (Receipt, Digest) {
    let answer = ask(node, "0xS:echo").await;
    assert_eq!(answer.status(), Status::OK);
    let message = &answer.replay.message;
    let receipt = message.seal.receipt.clone().unwrap();
    let layers = u32::try_from(message.links.len()).unwrap();
    let entry = receipt.entry(answer.status(), layers, message.seal.hash);
    (receipt, entry.leaf())
}

#[tokio::test]
async fn checkpoint_reaches_its_quorum_with_a_witness_down() {
    // [LOG-25]
    let site = Site::new();
    let logs = site.logs();
    let mut witnesses: Vec<_> = (0..3).map(|_| Witness::start(&logs)).collect();
    let names: String = (0..3).map(|it| format!("witness w{it} {}\n", witnesses[it].key)).collect();
    let policy = format!("{logs}{names}group g 2 w0 w1 w2\nquorum g\n");
    let policy: Policy = policy.parse().unwrap();
    let cosigned = || {
        let note = site.published(0)?;
        note.verify(&site.log_key(0)).unwrap();
        Some((note.untrusted().size, policy.judge(&note).unwrap()))
    };
    witnesses[2].kill();
    let node = site.start(&witnesses.iter().collect::<Vec<_>>(), &[]);
    let mut size = 0;
    for _ in 0..3 {
        let (receipt, _) = echo(&node).await;
        let index = receipt.index().unwrap();
        let quorum = || cosigned().filter(|(size, it)| *size > index && it.is_quorum);
        let (grown, who) = until("two of three", quorum);
        assert_eq!(who.witnesses.iter().map(|it| &it.0[..]).collect::<Vec<_>>(), ["w0", "w1"]);
        size = grown;
    }
    // A witness that comes back is retried, even if the log is idle.
    witnesses[2].restart();
    let all = || cosigned().filter(|(_, it)| it.witnesses.len() == 3);
    let (same, _) = until("all three", all);
    assert_eq!(same, size);
    for witness in &witnesses {
        let seen = witness.seen(site.log_key(0).name()).unwrap();
        assert_eq!(seen.untrusted(), site.published(0).unwrap().untrusted());
    }
    witnesses[0].kill();
    witnesses[1].kill();
    let (receipt, _) = echo(&node).await;
    let index = receipt.index().unwrap();
    let one = || cosigned().filter(|(size, it)| *size > index && it.witnesses.len() == 1);
    let (_, who) = until("one", one);
    assert!(!who.is_quorum, "one is not enough");
}

#[tokio::test]
async fn checkpoint_is_durable_before_a_witness_sees_it() {
    // [LOG-25] [LOG-5]
    let site = Site::new();
    let key = site.log_key(0);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let signer = SigningKey::from_seed(&[3; 32]).unwrap();
    let signer = NoteSigner::new("w", NoteKind::Cosignature, signer).unwrap();
    let address = listener.local_addr().unwrap();
    let table =
        format!("[[log.witness]]\nkey = \"{}\"\nurl = \"http://{address}/\"", signer.public());
    let config = site.config(&[]) + &table;
    let (shown, sizes) = mpsc::channel();
    let file = site.data().join("log/0/checkpoint");
    thread::spawn(move || {
        let mut known =
            Checkpoint { origin: key.name().to_owned(), size: 0, root: Digest::of(&[]) };
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let request = read_request(&mut stream);
            let (head, body) = request.split_once("\r\n\r\n").unwrap();
            if head.starts_with("GET") {
                stream.write_all(b"HTTP/1.1 404 x\r\ncontent-length: 0\r\n\r\n").unwrap();
                continue;
            }
            let growth = Growth::parse(body).unwrap();
            let shown_now = growth.checkpoint.untrusted().clone();
            if shown_now.origin != known.origin {
                stream.write_all(b"HTTP/1.1 404 x\r\ncontent-length: 0\r\n\r\n").unwrap();
                continue;
            }
            // A request with an empty tree only queries the known size.
            if growth.old != known.size || shown_now.size == 0 {
                let size = known.size.to_string();
                let length = size.len();
                write!(stream, "HTTP/1.1 409 x\r\ncontent-length: {length}\r\n\r\n{size}").unwrap();
                continue;
            }
            let judged = growth.verify(Some(&known), &key).map_err(|error| error.to_string());
            let note = SignedCheckpoint::parse(&std::fs::read_to_string(&file).unwrap()).unwrap();
            let judged = judged.and_then(|_| match note.untrusted() == &shown_now {
                true => Ok(shown_now.size),
                false => Err(format!("{note} is on the disk, and not {shown_now:?}")),
            });
            known = shown_now;
            // Reply too late or with a signature over another checkpoint, which the node must not
            // include.
            let line = signer.sign(&Checkpoint { size: 7, ..known.clone() }, 1);
            let length = line.len();
            shown.send(judged).unwrap();
            // The node may have been killed by now.
            let _gone = write!(stream, "HTTP/1.1 200 x\r\ncontent-length: {length}\r\n\r\n{line}");
        }
    });
    let mut node = Node::start_in(&site.data(), &config, &[]);
    for round in 0..6 {
        let (receipt, _) = echo(&node).await;
        let index = receipt.index().unwrap();
        loop {
            let size = sizes.recv_timeout(Duration::from_secs(60)).unwrap().unwrap();
            if size > index {
                break;
            }
        }
        if round % 2 == 0 {
            node.kill();
            node.restart();
        }
    }
    let published = until("it is published", || site.published(0));
    assert!(!published.note().contains("\u{2014} w "), "{published}");
}

/// Reads an HTTP request, including its body.
fn read_request(stream: &mut TcpStream) -> String {
    let (mut request, mut bytes) = (String::new(), [0; 4096]);
    loop {
        let read = stream.read(&mut bytes).unwrap();
        request.push_str(std::str::from_utf8(&bytes[..read]).unwrap());
        let Some((head, body)) = request.split_once("\r\n\r\n") else { continue };
        let length = head.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse().unwrap())
        });
        if read == 0 || body.len() >= length.unwrap_or(0) {
            return request;
        }
    }
}

#[tokio::test]
async fn only_one_of_two_node_copies_is_cosigned() {
    // [LOG-24] [LOG-23]
    let one = Site::new();
    let mut witness = Witness::start(&one.logs());
    let key = one.log_key(0);
    let mut node = one.start(&[&witness], &[]);
    let (receipt, _) = echo(&node).await;
    let index = receipt.index().unwrap();
    let beyond = |index: u64| witness.seen(key.name()).filter(|it| it.untrusted().size > index);
    until("the common part is cosigned", || beyond(index));
    node.signal("TERM");
    node.wait();
    let two = Site::new();
    copy(&one.data(), &two.data());
    let common = witness.seen(key.name()).unwrap().untrusted().size;
    // The fork is undetectable while the witness is down.
    witness.kill();
    let nodes = [&one, &two].map(|site| site.start(&[&witness], &[]));
    for (count, node) in (1..).zip(&nodes) {
        for _ in 0..count * 3 {
            echo(node).await;
        }
    }
    witness.restart();
    let says = |node: &Node| {
        node.log().contains("another copy of this node may have extended").then_some(())
    };
    let (lost, won) = until("one of them is refused", || {
        says(&nodes[0]).map(|()| (&one, &two)).or_else(|| says(&nodes[1]).map(|()| (&two, &one)))
    });
    let is_cosigned = |site: &Site| {
        let note = site.published(0)?;
        let cosigned = note.signed_by(&witness.key).unwrap().is_some();
        (cosigned && note.untrusted().size > common).then_some(())
    };
    until("the other is cosigned", || is_cosigned(won));
    assert_eq!(is_cosigned(lost), None);
    drop(nodes);
    // The next start reports the cause.
    let refused = lost.refused().err();
    for part in [witness.key.name(), "--follow-log"] {
        assert!(refused.contains(part), "{part}: {refused}");
    }
}

#[tokio::test]
async fn restored_backup_is_rejected_and_a_successor_log_records_the_loss() {
    // [LOG-23] [LOG-19] [LOG-1]
    let site = Site::new();
    let witness = Witness::start(&site.logs());
    let backup = tempfile::tempdir().unwrap();
    let keys: Vec<_> = (0..3).map(|number| site.log_key(number)).collect();
    let mut leaves: Vec<(Receipt, Digest)> = Vec::new();
    let seen = |number: u32, index: u64| {
        let key = &keys[number as usize];
        let seen = || witness.seen(key.name()).filter(|it| it.untrusted().size > index);
        until("it is cosigned", seen)
    };
    let mut node = site.start(&[&witness], &[]);
    for _ in 0..3 {
        leaves.push(echo(&node).await);
    }
    seen(0, leaves[2].0.index().unwrap());
    node.stop();
    copy(&site.data(), backup.path());
    node.restart();
    assert_eq!(ask(&node, "0xSW:0x001:lost").await.status(), Status::CREATED);
    for _ in 0..3 {
        leaves.push(echo(&node).await);
    }
    let mut newest = seen(0, leaves[5].0.index().unwrap()).untrusted().clone();
    node.stop();
    for (number, key) in (0..).zip(&keys).skip(1) {
        // The first round truncates the old log. The second loses its whole successor.
        std::fs::remove_dir_all(site.data()).unwrap();
        copy(backup.path(), &site.data());
        let refused = site.refused().err();
        let size = newest.size.to_string();
        let sizes = if number == 1 { &size } else { "log 1" };
        for part in [witness.key.name(), sizes, "start once with --follow-log"] {
            assert!(refused.contains(part), "{part}: {refused}");
        }
        let held = entries(&site);
        let follow = ["sh", "-c", "exec \"$@\" --follow-log", "sh"];
        let mut node = site.start(&[&witness], &follow);
        let write = ask(&node, "0xSW:0x001:color").await;
        assert_eq!(write.status(), Status::UNAVAILABLE);
        let wait = write.last().number(FieldIndex::RETRY_AFTER).unwrap();
        assert!(
            (limits::ID_WINDOW - 600..=limits::ID_WINDOW + limits::ID_SHIFT_MAX).contains(&wait),
            "{wait}"
        );
        let (receipt, leaf) = echo(&node).await;
        assert_eq!(receipt.statement.log_origin, key.name());
        leaves.push((receipt.clone(), leaf));
        let index = receipt.index().unwrap();
        let following = seen(number, index);
        let size = following.untrusted().size;
        let published = until("it is published", || {
            site.published(number).filter(|it| it.untrusted().size == size)
        });
        published.verify(key).unwrap();
        // Indices continue, and the first new entry cites the newest known checkpoint.
        let now = site.entries(number, size);
        let opened = &now[usize::try_from(held).unwrap()];
        assert_eq!(opened.entry_type, EntryType::OPENED);
        assert_eq!(opened.layers, number);
        assert_eq!(opened.seal, newest.digest());
        assert_eq!(now[usize::try_from(index).unwrap()].leaf(), leaf);
        assert_eq!(
            Tree::new(now.iter().map(Entry::leaf).collect()).root(),
            published.untrusted().root
        );
        // Later starts need no further confirmation.
        node.stop();
        let node = site.start(&[&witness], &[]);
        assert_eq!(ask(&node, "0xSW:0x001:color").await.status(), Status::UNAVAILABLE);
        leaves.push(echo(&node).await);
        seen(number, leaves.last().unwrap().0.index().unwrap());
        newest = witness.seen(key.name()).unwrap().untrusted().clone();
        let check = node.cmtpd(&["journal", "check"]);
        check.succeeded();
        node.read_by_peer();
    }
    // No two R0s of one log have different leaves at one index, whatever was lost.
    let mut places = BTreeSet::new();
    for (receipt, _) in &leaves {
        let statement = &receipt.statement;
        let place = (statement.log_origin.clone(), receipt.index().unwrap());
        assert!(places.insert(place), "{statement:?}");
    }
    let indices: BTreeSet<_> = leaves.iter().map(|(receipt, _)| receipt.index()).collect();
    assert!(indices.len() < leaves.len(), "indices were used again, by other logs");
}

#[tokio::test]
async fn a_node_without_witnesses_knows_its_own_checkpoint() {
    // [LOG-5] [LOG-19]
    let site = Site::new();
    let backup = tempfile::tempdir().unwrap();
    let mut node = site.start(&[], &[]);
    echo(&node).await;
    node.stop();
    copy(&site.data().join("journal"), backup.path());
    node.restart();
    echo(&node).await;
    node.stop();
    std::fs::remove_dir_all(site.data().join("journal")).unwrap();
    copy(backup.path(), &site.data().join("journal"));
    let refused = site.refused().err();
    assert!(refused.contains("restored from a backup"), "{refused}");
    let node = site.start(&[], &["sh", "-c", "exec \"$@\" --follow-log", "sh"]);
    let (receipt, _) = echo(&node).await;
    let number = |receipt: &Receipt| parse_log_origin(&receipt.statement.log_origin).unwrap().1;
    let first = number(&receipt);
    // Without a witness, the node cannot tell whether this backup was restored before. It uses the
    // clock to keep its logs distinct.
    assert!(first > 1_000_000, "{first}");
    // The operator's declaration overrides the node's own detection.
    drop(node);
    let node = site.start(&[], &["sh", "-c", "exec \"$@\" --follow-log", "sh"]);
    let (receipt, _) = echo(&node).await;
    assert!(number(&receipt) > first);
}

/// Counts the journal entries of a stopped node.
fn entries(site: &Site) -> u64 {
    let output = Node::stopped(&site.data()).cmtpd(&["journal", "check", "--json"]);
    let check = output.json();
    check["entries"].as_u64().unwrap()
}
