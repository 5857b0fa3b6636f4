//! Disks that lose power, fill up, and fail: a real filesystem on a loop device. Needs root, `mkfs.ext4` and `strace`.

mod index;
mod lost_keys;
mod portable;

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use cmtp_codec::PublicKey;
use cmtp_codec::journal::scan;
use cmtp_spec::binding::COMMIT_MAGIC;
use cmtp_spec::{EntryFlags, EntryType, JournalMode, Status};
use cmtp_tests::http::get;
use cmtp_tests::load::{Caller, Load, Receipt, check};
use cmtp_tests::{NatsServer, Node, OutputExt, Volume, files, reserve_port, round_trip, until};
use futures::StreamExt;
use futures::future::join_all;

/// Small logs, to force many moves.
const CONFIG: &str = "[journal]\nsegment-bytes = 1048576\n";

fn health(port: u16) -> String {
    String::from_utf8(get(port, "/healthz").unwrap().1).unwrap()
}

fn write_on(load: &Arc<Load>, caller: &Arc<Caller>) -> Vec<tokio::task::JoinHandle<()>> {
    let write = |slot| {
        let target = format!("0xSW:0x001:{slot}");
        tokio::spawn(Arc::clone(load).write(Arc::clone(caller), target, slot))
    };
    (0..8).map(write).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_power_cut() {
    cut_power(&[]).await;
}

async fn cut_power(wrapper: &[&str]) {
    let cuts: usize = std::env::var("CMTP_POWER_CUTS").map_or(3, |it| it.parse().unwrap());
    let volume = Volume::new(64);
    let node = Node::start_in(volume.path(), CONFIG, wrapper);
    let load = Arc::new(Load::default());
    let caller = Arc::new(Caller::new(&node));
    let slots = write_on(&load, &caller);
    let mut left = Vec::new();
    for cut in 0..cuts {
        load.reached(load.received().len() + 30 + cut * 41 % 200).await;
        // A copy of the device simulates a power cut: it lacks data that is only cached in memory.
        // The node is paused so that nothing changes during the copy.
        node.signal("STOP");
        let received = load.received();
        left.push((received, volume.copy()));
        node.signal("CONT");
    }
    load.stop();
    for slot in slots {
        slot.await.unwrap();
    }
    for (cut, (received, volume)) in left.iter().enumerate() {
        volume.mount();
        let left = Node::stopped(volume.path());
        // A copy rarely falls inside a write, so every other one gets a torn end.
        if cut.is_multiple_of(2) {
            tear(volume.path(), &node.did.parse().unwrap());
            assert_eq!(left.cmtpd(&["journal", "check", "--json"]).json()["torn"], true);
        }
        check(&left, received, cut);
    }
    println!("{cuts} power cuts, {} answers: all there", load.received().len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_commits_survive_a_power_cut() {
    cut_power_after_large_commits(&[]).await;
}

/// Large commits bypass the page cache, and reuse WAL files without zeroing them.
async fn cut_power_after_large_commits(wrapper: &[&str]) {
    // [JRN-1]
    let volume = Volume::new(64);
    let node = Node::start_in(volume.path(), CONFIG, wrapper);
    let connection = Caller::new(&node).connect().await;
    let target = cmtp_codec::Fqmn::parse("0xS:echo").unwrap();
    let mut received = Vec::new();
    for cut in 0..2 {
        for size in [150_000, 10, 100_001].repeat(4) {
            let request = cmtp_client::Request::new(target.clone()).body(vec![b'x'; size]);
            let answer = connection.call(request).await.unwrap();
            assert!(answer.is_success(), "{:?}", answer.status());
            received.push(Receipt::of(&answer));
        }
        node.signal("STOP");
        let left = volume.copy();
        node.signal("CONT");
        left.mount();
        check(&Node::stopped(left.path()), &received, cut);
    }
}

/// Writes the start of a commit after the journal's last complete one.
fn tear(data: &Path, node: &PublicKey) {
    let logs = files(&data.join("journal"), &["wal"]).into_iter();
    let logs = logs.filter_map(|path| Some((path.file_stem()?.to_str()?.parse().ok()?, path)));
    let (first, path): (u64, _) = logs.max().unwrap();
    let end = scan(&fs::read(&path).unwrap().into(), node, first).unwrap().end;
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&COMMIT_MAGIC, end).unwrap();
}

#[test]
fn a_restore_without_room_does_not_blame_the_backup() {
    let volume = Volume::new(24);
    let mut node = Node::start_in(volume.path(), CONFIG, &[]);
    node.stop();
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    let backup = backup.to_str().unwrap();
    node.cmtpd(&["backup", backup]).succeeded();
    let spare = volume.path().join("spare");
    fs::write(&spare, [1; 16 << 10]).unwrap();
    let _ballast = volume.fill();
    fs::remove_file(spare).unwrap();
    let output = node.cmtpd(&["restore", backup]);
    assert!(!output.status.success() && output.err().contains("has no room"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_rejects_requests_until_space_is_freed() {
    // [JRN-4]
    let volume = Volume::new(24);
    let port = reserve_port();
    let config = format!("{CONFIG}[http]\nlisten = \"127.0.0.1:{port}\"\n");
    let mut node = Node::start_in(volume.path(), &config, &[]);
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    // For the next start, use a configuration larger than the space that will be left in the log.
    let names = (0..60).map(|name| format!("\"{name}{}\" = \"0xS:echo\"\n", "n".repeat(900)));
    let config = format!("{config}[names]\n{}", names.collect::<String>());
    fs::write(volume.path().join("cmtpd.toml"), config).unwrap();
    let ballast = volume.fill();
    let mut answers = Vec::new();
    let refused = loop {
        let body = format!("{} {}", answers.len(), "x".repeat(20_000));
        let request = caller.write(&connection, "0xSW:0x001:full", &body);
        let answer = caller.insist(&mut connection, &request).await;
        if !answer.is_success() {
            break (request, answer);
        }
        answers.push(Receipt::of(&answer));
        assert!(answers.len() < 1_000, "the disk is never full");
    };
    let (request, answer) = refused;
    assert_eq!((answer.status(), answer.remedy()), (Status::STORAGE_FULL, Some("wait")));
    assert!(answer.retry_after().is_some());
    // Reads are rejected too: the node serves nothing that it can't record.
    let target = cmtp_codec::Fqmn::parse("0xS:0x001:full").unwrap();
    // [STT-9] The value is not stored again, so the request itself must be too large to fit.
    let read = cmtp_client::Request::new(target).body("x".repeat(21_000));
    let read = connection.call(read).await.unwrap();
    assert_eq!(read.status(), Status::STORAGE_FULL);
    // A node started on a full disk also rejects requests, even if it has a note to record.
    node.kill();
    node.restart();
    let again = caller.insist(&mut connection, &request).await;
    assert_eq!(again.status(), Status::STORAGE_FULL);
    assert!(health(port).starts_with("the journal's disk is full\n"));
    // [NKY-15] The operator still gets the status.
    let status = node.cmtpd(&["status"]);
    let said = status.out();
    assert!(
        status.status.code() == Some(1) && said.contains("the journal's disk is full"),
        "{said}"
    );
    drop(ballast);
    // The node must notice without a request, since none may arrive while it reports unhealthy.
    until("the node sees that there is room", async || health(port) == "ok\n").await;
    // The same process accepts the same bytes: there is space, and the rejection claimed nothing.
    let resumed = caller.insist(&mut connection, &request).await;
    assert_eq!(resumed.status(), Status::OK);
    answers.push(Receipt::of(&resumed));
    node.signal("TERM");
    assert_eq!(node.wait().code(), Some(0));
    check(&node, &answers, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_loses_no_response_in_async_mode() {
    // [JRN-4] [JRN-20]
    let volume = Volume::new(24);
    let mut node = Node::start_in(volume.path(), &format!("{CONFIG}mode = \"async\"\n"), &[]);
    let connection = Caller::new(&node).connect().await;
    let ballast = volume.fill();
    let target = cmtp_codec::Fqmn::parse("0xS:echo").unwrap();
    let request = || cmtp_client::Request::new(target.clone()).body(vec![b'x'; 20_000]);
    let mut answered = 0;
    let refused = loop {
        // The receipts are sent before the entries are written.
        let answers = join_all((0..16).map(|_| connection.call(request()))).await;
        let answers: Vec<_> = answers.into_iter().map(Result::unwrap).collect();
        answered += answers.iter().filter(|answer| answer.is_success()).count();
        if let Some(refused) = answers.into_iter().find(|answer| !answer.is_success()) {
            break refused;
        }
        assert!(answered < 2_000, "the disk is never full");
    };
    assert_eq!(refused.status(), Status::STORAGE_FULL);
    drop(ballast);
    node.signal("TERM");
    assert_eq!(node.wait().code(), Some(0));
    let entries = cmtp_tests::load::entries(&node);
    let echoes = entries.iter().filter(|it| it["type"] == "exchange" && it["status"] == 200);
    assert_eq!(echoes.count(), answered);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_does_not_deny_an_earlier_attempt() {
    // [JRN-4]
    let volume = Volume::new(24);
    let upstream = crate::api::upstream::Upstream::start();
    let route = format!(
        "[[route]]\napi = 'shop'\nto = '{}'\nwithhold-response = ['/pay']\n",
        upstream.url()
    );
    let node = Node::start_in(volume.path(), &format!("{CONFIG}{route}"), &[]);
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let body = "x".repeat(20_000);
    let write = caller.write(&connection, "0xSW:shop:pay", &body);
    assert!(connection.send(&write).await.unwrap().is_success());
    let _ballast = volume.fill();
    for size in [20_000, 1] {
        let echo = || caller.write(&connection, "0xS:echo", &body[..size]);
        while connection.send(&echo()).await.unwrap().status() != Status::STORAGE_FULL {}
    }
    // The journal has neither the response nor room for this rejection.
    let retry = connection.send(&write).await.unwrap();
    assert_eq!((retry.status(), retry.is_outcome_unknown()), (Status::ID_REUSED, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outcome_that_did_not_fit_is_recorded_as_unknown_once_space_is_freed() {
    // [IDM-2] [RCP-3]
    let (volume, nats) = (Volume::new(24), NatsServer::start());
    let route = "[[route]]\ntarget = \"0xSW:large\"\nto = \"nats:large\"\n";
    let config = format!("bus = \"nats={}\"\n{CONFIG}{route}", nats.url);
    let mut node = Node::start_in(volume.path(), &config, &[]);
    let service = async_nats::connect(&nats.url).await.unwrap();
    let mut requests = service.subscribe("large").await.unwrap();
    round_trip(&service).await;
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            // The outcome needs more log space than the intent.
            service.publish(request.reply.unwrap(), vec![b'x'; 700_000].into()).await.unwrap();
        }
    });
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let ballast = volume.fill();
    let mut executed = 0;
    loop {
        let request = caller.write(&connection, "0xSW:large", "");
        let answer = caller.insist(&mut connection, &request).await;
        if !answer.is_success() {
            assert!(answer.is_outcome_unknown(), "the intent has room where an outcome has none");
            // [NAT-37] The response neither denies the write nor invites another.
            assert_eq!((answer.status(), answer.retry_after()), (Status::INTERNAL_ERROR, None));
            assert!(answer.detail().unwrap().contains("may have executed"), "{answer:?}");
            let receipt = answer.replay().message.seal.receipt.clone().unwrap();
            let entry = (receipt.statement.mode, receipt.entry_type, receipt.entry_flags);
            let unknown = (JournalMode::NONE, EntryType::OUTCOME, EntryFlags::OUTCOME_UNKNOWN);
            assert_eq!(entry, unknown);
            break;
        }
        executed += 1;
        assert!(executed < 50, "the disk is never full");
    }
    let open = || {
        let output = node.cmtpd(&["journal", "check", "--json"]);
        let check = output.json();
        check["open"].as_u64().unwrap()
    };
    assert_eq!(open(), 1);
    drop(ballast);
    // This needs neither a retry nor a restart.
    until("the write is closed", async || open() == 0).await;
    node.signal("TERM");
    assert_eq!(node.wait().code(), Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_on_a_full_disk_closes_the_open_writes_once_space_is_freed() {
    // [JRN-6]
    const WRITES: usize = 20;
    let (volume, nats) = (Volume::new(24), NatsServer::start());
    let route = "[[route]]\ntarget = \"0xSW:slow\"\nto = \"nats:slow\"\n";
    let config = format!("bus = \"nats={}\"\n{CONFIG}{route}", nats.url);
    let mut node = Node::start_in(volume.path(), &config, &[]);
    let service = async_nats::connect(&nats.url).await.unwrap();
    let mut requests = service.subscribe("slow").await.unwrap();
    round_trip(&service).await;
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let writes = [(); WRITES].map(|()| caller.write(&connection, "0xSW:slow", ""));
    let ballast = volume.fill();
    let fill_journal = async {
        assert_eq!(requests.by_ref().take(WRITES).count().await, WRITES);
        for size in [20_000, 1_000, 1] {
            let echo = || caller.write(&connection, "0xS:echo", &"x".repeat(size));
            while connection.send(&echo()).await.unwrap().status() != Status::STORAGE_FULL {}
        }
    };
    tokio::select! {
        _ = join_all(writes.iter().map(|it| connection.send(it))) => panic!("the writes ended"),
        () = fill_journal => node.kill(),
    }
    node.restart();
    let check = || node.cmtpd(&["journal", "check", "--json"]).json();
    assert!(check()["open"].as_u64().unwrap() > 0, "the start had room");
    drop(ballast);
    until("the writes are closed", async || check()["open"] == 0).await;
    node.stop();
    node.cmtpd(&["journal", "check"]).succeeded();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_disk_is_reported_and_waited_for() {
    let volume = Volume::new(24);
    let port = reserve_port();
    let config = format!("{CONFIG}[http]\nlisten = \"127.0.0.1:{port}\"\n");
    let node = Node::start_in(volume.path(), &config, &[]);
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let frozen = volume.freeze();
    let write = caller.write(&connection, "0xSW:0x001:slow", "blue");
    let answer = tokio::spawn(async move { connection.send(&write).await });
    let is_said = async || health(port).starts_with("the journal's disk has been stalled for ");
    until("the node says what it waits for", is_said).await;
    assert!(!answer.is_finished(), "nothing is answered that is not on the disk");
    drop(frozen);
    assert_eq!(answer.await.unwrap().unwrap().status(), Status::CREATED);
    // The writer responds before it marks itself idle.
    until("the node reports no stall", async || health(port) == "ok\n").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_failure_stops_the_node_and_nothing_is_acknowledged() {
    // [JRN-5]
    let folder = tempfile::tempdir().unwrap();
    // The node's 40th fdatasync fails, and so does everything that waits for it.
    let strace = ["strace", "-f", "-qq", "-e", "trace=fdatasync", "-e"];
    let inject = "inject=fdatasync:error=EIO:when=40+";
    let output = folder.path().join("strace.out");
    let wrapper = [&strace[..], &[inject, "-o", output.to_str().unwrap()]].concat();
    let mut node = Node::start_in(folder.path(), CONFIG, &wrapper);
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let mut answers = Vec::new();
    let lost = loop {
        let request = caller.write(&connection, "0xSW:0x001:failing", &answers.len().to_string());
        match connection.send(&request).await {
            Ok(answer) => answers.push(Receipt::of(&answer)),
            Err(error) => break error,
        }
        assert!(answers.len() < 100, "fdatasync never failed");
    };
    assert!(lost.is_outcome_unknown(), "{lost}");
    assert!(answers.len() >= 30, "{} answers before", answers.len());
    // The node reports the error and exits with a failure code for its supervisor.
    assert_eq!(node.wait().code(), Some(1));
    check(&Node::stopped(folder.path()), &answers, 0);
}
