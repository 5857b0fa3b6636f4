//! A node from first start to shutdown: clocks, keys, signals, disks and unread log output.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::UdpSocket;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use cmtp_client::Request;
use cmtp_codec::{Fqmn, KeyList, SigningKey};
use cmtp_spec::{FieldIndex, Status};
use cmtp_tests::clock::Clock;
use cmtp_tests::http::get;
use cmtp_tests::load::Caller;
use cmtp_tests::wire::{Ending, Wire, salt};
use cmtp_tests::{Home, Node, OutputExt, binary, python, reserve_port, size, until};
use data_encoding::HEXLOWER;

/// Returns the status of a call, or `None` on timeout.
async fn status(caller: &Caller, target: &str) -> Option<Status> {
    let call = async {
        let request = Request::new(Fqmn::parse(target).unwrap()).body("hello");
        Some(caller.connect().await.call(request).await.ok()?.status())
    };
    tokio::time::timeout(PATIENCE, call).await.ok().flatten()
}

/// Creates a named pipe and opens it for reading.
fn pipe(path: &Path) -> File {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
    // Opening it read-only would block until there is a writer.
    OpenOptions::new().read(true).write(true).open(path).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_log_does_not_block_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("pipe");
    let reader = pipe(&log);
    let wrapper = [
        "sh",
        "-c",
        "exec 2>\"$0\"; RUST_LOG=trace exec \"$@\" --access-log",
        log.to_str().unwrap(),
    ];
    let mut node = Node::start_in(folder.path(), "", &wrapper);
    let caller = Caller::new(&node);
    // The reader stalls. A pipe holds 64 KiB, and each call adds to the log.
    for _ in 0..20 {
        assert_eq!(status(&caller, "0xS:echo").await, Some(Status::OK));
    }
    // The reader closes the pipe.
    drop(reader);
    let policies = node.data().join("policies");
    fs::write(policies.join("none.cedar"), "forbid (principal, action, resource);").unwrap();
    let is_denied = async || status(&caller, "0xS:echo").await == Some(Status::FORBIDDEN);
    until("a new policy comes into force", is_denied).await;
    node.signal("HUP");
    fs::remove_file(policies.join("none.cedar")).unwrap();
    until("the node goes on", async || status(&caller, "0xS:echo").await == Some(Status::OK)).await;
    // A new reader learns of the lost lines.
    let reader = File::open(&log).unwrap();
    let rest = std::thread::spawn(|| io::read_to_string(reader).unwrap());
    assert_eq!(status(&caller, "0xS:echo").await, Some(Status::OK));
    node.stop();
    let rest = rest.join().unwrap();
    assert!(rest.contains("log lines were lost"), "{rest}");
}

#[tokio::test]
async fn unwritable_output_does_not_stop_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let full = || OpenOptions::new().write(true).open("/dev/full").unwrap();
    let mut serve = Command::new(binary("cmtpd"));
    serve.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(folder.path());
    let mut serving = serve.stdout(full()).stderr(full()).spawn().unwrap();
    until("it listens", async || folder.path().join("address").exists()).await;
    let stopped = Command::new("kill").arg(serving.id().to_string()).status().unwrap();
    assert!(stopped.success());
    assert_eq!(serving.wait().unwrap().code(), Some(0));
    // A command reports that its output was lost.
    let mut did = Command::new(binary("cmtpd"));
    let output = did.args(["did", "--data"]).arg(folder.path()).stdout(full()).output().unwrap();
    output.exited(1);
    assert!(output.both().contains("standard output: No space left"), "{}", output.both());
}

#[test]
fn closed_output_pipe_is_not_an_error() {
    let node = Node::start("");
    let did = node.did.clone();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("root.key");
    let of_me = ["policy", "explain", "--as", &did, "--target"];
    let table: [(&[&str], i32); 10] = [
        (&["did"], 0),
        (&["did", "--log", "0"], 0),
        (&["keys", "list"], 0),
        (&["keys", "rotate"], 0),
        (&["policy", "check"], 0),
        (&[&of_me[..], &["0xS:echo"]].concat(), 0),
        (&[&of_me[..], &["0xS:0x001:x", "--granted", "session"]].concat(), 1),
        (&["journal", "check"], 0),
        (&["grant", "--to", &did, "--read", "0xS:echo"], 0),
        (&["keys", "export-root", file.to_str().unwrap(), "--no-passphrase"], 0),
    ];
    for (arguments, code) in table {
        let mut command = Command::new(binary("cmtpd"));
        command.args(arguments).arg("--data").arg(node.data());
        // Both streams, as with `2>&1 | head`.
        let (reader, writer) = io::pipe().unwrap();
        command.stdout(writer.try_clone().unwrap()).stderr(writer);
        let mut running = command.spawn().unwrap();
        drop(reader);
        assert_eq!(running.wait().unwrap().code(), Some(code), "{arguments:?}");
    }
}

#[test]
fn log_has_no_colours_when_disabled() {
    let on_a_terminal =
        "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
    let log = |variable: (&str, &str)| {
        let folder = tempfile::tempdir().unwrap();
        let mut command = python();
        command.args(["-c", on_a_terminal]).arg(binary("cmtpd"));
        // The node cannot bind this address, so it exits.
        command.args(["serve", "--listen", "192.0.2.1:1", "--data"]).arg(folder.path());
        command.env("TERM", "xterm").env_remove("NO_COLOR").env(variable.0, variable.1);
        command.output().unwrap().both()
    };
    assert!(log(("NO_COLOR", "")).contains("\x1b["));
    let plain = log(("NO_COLOR", "1"));
    assert!(plain.contains("policies") && !plain.contains("\x1b["), "{plain}");
}

#[test]
fn node_stops_on_a_signal_during_startup() {
    // The node blocks reading its keys for as long as the pipe has a writer.
    let folder = tempfile::tempdir().unwrap();
    let keys = folder.path().join("online.keys");
    assert!(Command::new("mkfifo").arg(&keys).status().unwrap().success());
    let mut serve = Command::new(binary("cmtpd"));
    serve.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(folder.path());
    let mut serving = serve.spawn().unwrap();
    let _writer = OpenOptions::new().write(true).open(&keys).unwrap();
    for name in ["HUP", "TERM"] {
        let id = serving.id().to_string();
        assert!(Command::new("kill").args(["-s", name, &id]).status().unwrap().success());
    }
    let begun = Instant::now();
    while serving.try_wait().unwrap().is_none() && begun.elapsed() < PATIENCE {
        std::thread::sleep(Duration::from_millis(20));
    }
    // The node must have stopped because of the earlier signal, not this kill.
    serving.kill().unwrap();
    assert_eq!(serving.wait().unwrap().signal(), Some(15));
}

fn stop(mut node: Node) {
    node.stop();
}

/// Asserts that the journal passes the audit, and returns the `clock-behind` count: messages that
/// have only their own timestamp.
fn clock_was_behind(data: &Path, did: &str) -> u64 {
    let folder = data.to_str().unwrap();
    let output = Home::new().cmtp(["audit", "verify", folder, "--pin", did, "--json"]);
    let view = output.json();
    let is_ahead = view["reasons"] == serde_json::json!(["future"]);
    assert!(output.status.success() || is_ahead, "{view:#}");
    assert_eq!(view["counts"]["findings"], 0, "{view:#}");
    view["counts"]["clock-behind"].as_u64().unwrap()
}

/// Checks that a new user can open a session and call, using the machine's clock.
fn is_served(clock: &Clock, node: &Node) {
    let home = Home::new();
    let output = clock.cmtp(&home, &["call", &node.url("0xS:echo"), "--login", "--data", "hello"]);
    assert!(output.status.success() && output.both().contains("hello"), "{}", output.both());
}

#[test]
fn previously_wrong_clock_locks_out_no_caller() {
    let clock = Clock::new();
    // At the first start and at the next: an hour ahead, 1970, a year ahead, and a system build
    // date.
    let wrong = ["+1h", "@1970-01-01 00:01:00", "+365d", "@2024-06-01 00:00:00"];
    for wrong in &wrong[..size(2, 4)] {
        for is_first in [true, false] {
            let folder = tempfile::tempdir().unwrap();
            if !is_first {
                clock.set("+0");
                stop(clock.start(folder.path(), "").unwrap());
            }
            clock.set(wrong);
            let node = clock.start(folder.path(), "").expect(wrong);
            clock.set("+0");
            is_served(&clock, &node);
            let did = node.did.clone();
            stop(node);
            let node = clock.start(folder.path(), "").expect(wrong);
            is_served(&clock, &node);
            stop(node);
            clock_was_behind(folder.path(), &did);
        }
    }
}

#[tokio::test]
async fn clock_behind_the_journal_is_reported_and_audited() {
    // [JRN-8] [RCP-15]
    let (clock, folder) = (Clock::new(), tempfile::tempdir().unwrap());
    let port = reserve_port();
    let config = format!("[http]\nlisten = \"127.0.0.1:{port}\"\n");
    let health = || String::from_utf8(get(port, "/healthz").unwrap().1).unwrap();
    let node = clock.start(folder.path(), &config).unwrap();
    assert_eq!(health(), "ok\n");
    let did = node.did.clone();
    stop(node);
    assert_eq!(clock_was_behind(folder.path(), &did), 0);

    clock.set("-1h");
    let node = clock.start(folder.path(), &config).unwrap();
    is_served(&clock, &node);
    let is_warned = async || health().contains("warning: the system clock (");
    until("the clock is named", is_warned).await;
    let behind = clock_was_behind(folder.path(), &did);
    assert!(behind > 2, "{behind}: the node's session, a login and a call");
    clock.set("+0");
    until("the warning ends", async || health() == "ok\n").await;
    is_served(&clock, &node);
    stop(node);
    assert_eq!(clock_was_behind(folder.path(), &did), behind);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_change_during_a_body_is_reported() {
    let (clock, folder) = (Clock::new(), tempfile::tempdir().unwrap());
    let node = clock.start(folder.path(), "").unwrap();
    let key = SigningKey::from_seed(&[2; 32]).unwrap();
    let token = node.grant(&key.public().to_string(), &["--read", "0xS:echo"]);
    for wrong in ["-3h", "+3h"] {
        clock.set("+0");
        let wire = Wire::connect(&node).await;
        let origin = wire.origin(&key, "0xS:echo").with_body(salt(), vec![7; 1000]);
        let mut bytes = BytesMut::new();
        wire.auth(token.as_bytes(), &key).encode(&mut bytes);
        origin.encode(&mut bytes);
        let (mut send, recv) = wire.open().await;
        let (head, rest) = bytes.split_at(bytes.len() - 500);
        send.write_all(head).await.unwrap();
        // The node has most likely verified the head by then. If not, the response must be the
        // same.
        tokio::time::sleep(Duration::from_millis(300)).await;
        clock.set(wrong);
        send.write_all(rest).await.unwrap();
        send.finish().unwrap();
        let Ending::Answer(answer) = wire.read_answer(recv, &origin).await else { panic!("none") };
        let detail = answer.last().text(FieldIndex::DETAIL).unwrap_or_default();
        assert_eq!(answer.status(), Status::TOKEN_INVALID, "{wrong}: {detail}");
        assert!(detail.contains("and this node's clock says"), "{wrong}: {detail}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_is_executed_once_despite_clock_changes() {
    // [IDM-2] [IDM-3]
    let (clock, folder) = (Clock::new(), tempfile::tempdir().unwrap());
    let mut node = clock.start(folder.path(), "").unwrap();
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let write = caller.write(&connection, "0xSW:0x001:color", "blue");
    assert_eq!(connection.send(&write).await.unwrap().status(), Status::CREATED);
    node.kill();
    clock.set("+1d");
    node.restart();
    clock.set("+0");
    // The node has dropped the id, and rejects it until it has read it from the journal again.
    let is_answered = async || {
        let again = caller.insist(&mut connection, &write).await;
        assert!(again.is_recorded() || again.status() == Status::UNAVAILABLE, "{again:?}");
        again.status() == Status::CREATED
    };
    until("the recorded response comes", is_answered).await;
    node.kill();
    node.restart();
    let again = caller.insist(&mut connection, &write).await;
    assert_eq!(again.status(), Status::CREATED);
    assert!(again.replay().message.seal.recorded);
}

#[test]
fn a_start_after_a_restore_says_that_erased_values_are_back() {
    let (node, folder) = (Node::start(""), tempfile::tempdir().unwrap());
    let copy = folder.path().join("copy");
    assert!(node.cmtpd(&["backup", copy.to_str().unwrap()]).status.success());
    let log = Node::start_in(&copy, "", &["env", "RUST_LOG=warn"]).log();
    assert!(log.contains("values erased after the backup are back"), "{log}");
}

/// Postdates the node's key list, like lists created while the clock was ahead.
fn begin_later(data: &Path, from: u64) {
    let read = |name: &str| fs::read_to_string(data.join(name)).unwrap();
    let seed = read("node.key");
    let seed = HEXLOWER.decode(seed.trim_end().rsplit(' ').next().unwrap().as_bytes()).unwrap();
    let root = SigningKey::from_seed(&seed.try_into().unwrap()).unwrap();
    let online = read("online.keys");
    let (seeds, list) = online.trim_end().rsplit_once("list ").unwrap();
    let list = KeyList::from_bytes(HEXLOWER.decode(list.as_bytes()).unwrap()).unwrap();
    let mut keys = list.keys.clone();
    keys.iter_mut().for_each(|listed| listed.not_before = from);
    let list = KeyList::sign(&root, list.number, keys);
    let text = format!("{seeds}list {}\n", HEXLOWER.encode(&list.to_bytes()));
    fs::write(data.join("online.keys"), text).unwrap();
}

#[test]
fn keys_that_are_not_yet_valid_are_reported() {
    // [NKY-14]
    let folder = tempfile::tempdir().unwrap();
    let made = Node::stopped(folder.path()).cmtpd(&["did"]);
    made.succeeded();
    let tomorrow = cmtp_tests::wire::now() + 86_400_000_000;
    begin_later(folder.path(), tomorrow);
    let port = reserve_port();
    let config = format!("[http]\nlisten = \"127.0.0.1:{port}\"\n");
    let node = Node::start_in(folder.path(), &config, &[]);
    let health = String::from_utf8(get(port, "/healthz").unwrap().1).unwrap();
    let warning = "ok\nwarning: the node cannot open its own session: this machine's clock says";
    assert!(health.starts_with(warning), "{health}");
    let call =
        |home: &Home| home.cmtp(["call", &node.url("0xS:echo"), "--login", "--data", "hello"]);
    let refused = call(&Home::new()).both();
    for part in ["clock says", "are not valid until", "cmtpd keys rotate"] {
        assert!(refused.contains(part), "{refused}");
    }
    assert!(!refused.contains("may be intercepted"), "{refused}");
    // Apply the fix that the message suggests.
    let rotated = node.cmtpd(&["keys", "rotate"]);
    rotated.succeeded();
    let home = Home::new();
    cmtp_tests::witness::until("a call succeeds", || call(&home).status.success().then_some(()));
}

/// A data directory owned by a dedicated user, and a node that runs as that user.
struct Service {
    folder: tempfile::TempDir,
}

impl Service {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        chown(folder.path(), Some(USER), Some(USER)).expect("this test needs root");
        Self { folder }
    }

    fn start(&self) -> Node {
        self.start_with("")
    }

    fn start_with(&self, config: &str) -> Node {
        let (user, group) = (format!("--reuid={USER}"), format!("--regid={USER}"));
        let wrapper =
            ["setpriv", &user, &group, "--clear-groups", "--inh-caps=-all", "--bounding-set=-all"];
        Node::start_in(self.folder.path(), config, &wrapper)
    }

    /// Returns the files that the user does not own, except the test's own.
    fn foreign(&self) -> Vec<PathBuf> {
        let (mut foreign, mut folders) = (Vec::new(), vec![self.folder.path().to_owned()]);
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                let is_own = path.ends_with("cmtpd.toml") || path.metadata().unwrap().uid() == USER;
                if path.is_dir() {
                    folders.push(path.clone());
                }
                foreign.extend((!is_own).then_some(path));
            }
        }
        foreign
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_written_by_root_belong_to_the_nodes_user() {
    let service = Service::new();
    // Both before the node starts and while it runs.
    let data = Node::stopped(service.folder.path());
    assert!(data.cmtpd(&["did"]).status.success());
    assert_eq!(service.foreign(), [] as [PathBuf; 0]);
    let node = service.start();
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let write = caller.write(&connection, "0xSW:0x001:color", "blue");
    let seal = connection.send(&write).await.unwrap().replay().message.seal.hash.to_string();
    for arguments in [&["keys", "rotate"][..], &["keys", "rotate", "--now"]] {
        let rotated = node.cmtpd(arguments);
        rotated.succeeded();
        // The next request is signed with the new keys, so the node must have loaded them.
        let persona = Home::new().did;
        let ended = node.cmtpd(&["revoke", &persona]);
        ended.succeeded();
        assert_eq!(status(&Caller::new(&node), "0xS:echo").await, Some(Status::OK));
    }
    stop(node);
    let erased = data.cmtpd(&["erase", "--forget", &seal, "--yes"]);
    erased.succeeded();
    // Existing files owned by root are handed over too.
    chown(service.folder.path().join("online.keys"), Some(0), Some(0)).unwrap();
    assert!(data.cmtpd(&["keys", "list"]).status.success());
    assert_eq!(service.foreign(), [] as [PathBuf; 0]);
    let node = service.start();
    assert_eq!(status(&Caller::new(&node), "0xS:echo").await, Some(Status::OK));
}

#[test]
fn a_witness_of_another_user_keeps_its_key() {
    let service = Service::new();
    let data = service.folder.path().to_str().unwrap();
    let witness = ["witness", "--vkey", "--data", data];
    let output = Command::new(binary("cmtpd")).args(witness).output().unwrap();
    output.succeeded();
    assert_eq!(service.foreign(), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn unreadable_keys_are_loaded_once_readable() {
    let service = Service::new();
    let port = reserve_port();
    let node = service.start_with(&format!("[http]\nlisten = \"127.0.0.1:{port}\"\n"));
    let health = || String::from_utf8(get(port, "/healthz").unwrap().1).unwrap();
    // Leave the files as a copy made by root would.
    let copy = tempfile::tempdir().unwrap();
    for file in ["node.key", "online.keys"] {
        fs::copy(node.data().join(file), copy.path().join(file)).unwrap();
    }
    let elsewhere = Node::stopped(copy.path());
    assert!(elsewhere.cmtpd(&["keys", "rotate"]).status.success());
    let file = node.data().join("online.keys");
    fs::copy(copy.path().join("online.keys"), node.data().join("new")).unwrap();
    fs::set_permissions(node.data().join("new"), fs::Permissions::from_mode(0o600)).unwrap();
    fs::rename(node.data().join("new"), &file).unwrap();
    let whose = format!("the file belongs to user 0, but cmtpd runs as user {USER}");
    until("the cause is said", async || health().contains(&whose)).await;
    // The copy has the new keys and the node's address. Requests signed with them are rejected with
    // an explanation.
    fs::copy(node.data().join("address"), copy.path().join("address")).unwrap();
    let persona = Home::new().did;
    let refused = elsewhere.cmtpd(&["revoke", &persona]).both();
    assert!(refused.contains("the running node has key list 1, but"), "{refused}");
    OpenOptions::new()
        .append(true)
        .open(copy.path().join("online.keys"))
        .unwrap()
        .set_modified(std::time::SystemTime::now() + Duration::from_secs(1))
        .unwrap();
    let granted = elsewhere.cmtpd(&["grant", "--to", &persona, "--read", "0xS:echo"]);
    assert!(granted.both().contains("the running node has key list 1, but"), "{}", granted.both());
    // Only the file's owner changes.
    chown(&file, Some(USER), Some(USER)).unwrap();
    until("the node takes them over", async || health() == "ok\n").await;
    let ended = node.cmtpd(&["revoke", &persona]);
    ended.succeeded();
}

#[test]
fn volume_is_accepted_as_provisioned() {
    // A new volume has a directory that only root may read.
    let service = Service::new();
    let lost = service.folder.path().join("lost+found");
    fs::create_dir(&lost).unwrap();
    fs::set_permissions(&lost, fs::Permissions::from_mode(0o700)).unwrap();
    let node = service.start();
    assert!(node.cmtpd(&["keys", "rotate"]).status.success());
    assert_eq!(service.foreign(), [lost], "it is the file system's");
    let did = node.did.clone();
    stop(node);
    // Kubernetes gives the group all rights at each start.
    let opened = Command::new("chmod").args(["-R", "g+rwXs"]).arg(service.folder.path()).status();
    assert!(opened.unwrap().success());
    stop(service.start());
    clock_was_behind(service.folder.path(), &did);
    // It also mounts secrets as group-readable.
    let home = Home::new();
    fs::set_permissions(home.file("identity"), fs::Permissions::from_mode(0o440)).unwrap();
    let shown = home.cmtp(["id", "show"]);
    shown.succeeded();
}

#[test]
fn a_container_needs_nothing_but_a_volume() {
    // A user without a name, and an empty environment.
    let user = 1_000_680_000;
    let folder = tempfile::tempdir().unwrap();
    chown(folder.path(), Some(user), Some(0)).expect("this test needs root");
    let user = format!("--reuid={user}");
    let bare =
        ["env", "-i", "setpriv", &user, "--regid=0", "--clear-groups", "--bounding-set=-all"];
    let node = Node::start_in(folder.path(), "", &bare);
    let mut call = Command::new(bare[0]);
    call.args(&bare[1..]).arg(binary("cmtp"));
    call.args(["call", &format!("cmtp://{}@{}/0xS:echo", node.did, node.address), "--login"]);
    let output = call.args(["--data", "hello"]).output().unwrap();
    assert!(output.both().contains("hello"), "{}", output.both());
}

#[test]
fn node_works_without_ipv6() {
    // localhost still resolves to both addresses.
    let code = r#"
import fcntl, socket, struct, subprocess, sys
cmtpd, cmtp, data = sys.argv[1:]
with socket.socket() as any_socket:  # SIOCSIFFLAGS: lo is up.
    fcntl.ioctl(any_socket, 0x8914, struct.pack("16sh14x", b"lo", 1 | 0x40))
subprocess.run(["mount", "-o", "remount,rw", "/proc/sys"], capture_output=True)
with open("/proc/sys/net/ipv6/conf/all/disable_ipv6", "w") as setting:
    setting.write("1")
serve = [cmtpd, "serve", "--data", data, "--listen", "127.0.0.1:0"]
with subprocess.Popen(serve, stdout=subprocess.PIPE, text=True) as node:
    port = node.stdout.readline().split()[3].rpartition(":")[2]
    for host in ("localhost", "127.0.0.1"):
        subprocess.run([cmtp, "call", f"cmtp://{host}:{port}/0xS:echo", "--login", "--data", host], check=True)
    node.terminate()
"#;
    let (folder, home) = (tempfile::tempdir().unwrap(), Home::new());
    let mut apart = Command::new("unshare");
    apart.args(["--net", "--mount"]).arg(python().get_program()).args(["-c", code]);
    apart.arg(binary("cmtpd")).arg(binary("cmtp")).arg(folder.path());
    let output = apart.env("CMTP_HOME", home.file("")).output().unwrap();
    assert!(output.status.success(), "this test needs root: {}", output.both());
    assert!(output.out().contains("localhost127.0.0.1"), "{}", output.both());
}

#[test]
fn killed_node_blocks_no_later_command() {
    let mut node = Node::start("");
    let did = node.did.clone();
    node.kill();
    assert!(node.data().join("address").exists());
    let old_address = UdpSocket::bind(&node.address).unwrap();
    old_address.set_nonblocking(true).unwrap();
    let erased = node.cmtpd(&["erase", "--redact", "4", "--yes"]);
    erased.succeeded();
    let received = old_address.recv(&mut [0]).map_err(|error| error.kind());
    assert_eq!(received, Err(io::ErrorKind::WouldBlock), "the command called the dead node");
    drop(old_address);
    let ended = node.cmtpd(&["revoke", &did]);
    ended.exited(1);
    node.restart();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_can_raise_the_body_limit() {
    // [LIM-11]
    let node = Node::start("[limits]\nbody-max = 33554432\n");
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let body = |bytes| "x".repeat(bytes);
    let write = caller.write(&connection, "0xSW:0x001:large", &body(20_000_000));
    assert_eq!(connection.send(&write).await.unwrap().status(), Status::CREATED);
    let home = Home::new();
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    let read = home.cmtp(["call", &node.url("0xS:0x001:large"), "--token", &token]);
    assert_eq!(read.stdout.len(), 20_000_000, "{}", read.err());
    let write = caller.write(&connection, "0xSW:0x001:large", &body(33_554_433));
    let refused = connection.send(&write).await.unwrap();
    assert_eq!(refused.status(), Status::BODY_TOO_LARGE);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cmtpd.toml");
    fs::write(&file, "body-max = 100000000\n").unwrap();
    let check = Command::new(binary("cmtpd")).arg("check-config").arg(&file).output().unwrap();
    // A node that already uses this configuration keeps working.
    check.succeeded();
    for part in ["capped at 16777216", "raise limits.body-max to match (at most 134217728)"] {
        assert!(check.both().contains(part), "{}", check.both());
    }
}

#[test]
fn caller_is_told_of_the_connection_limit() {
    // [LIM-6]

    let config = "[session]\nopen = false\n[limits]\nconnections-per-address-max = 1\n";
    let node = Node::start(config);
    let home = Home::new();
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    let (url, ticks) = (node.url("0xS:echo"), node.url("0xS:time:ticks"));
    let mut first = home.command();
    first.args(["call", &ticks, "--token", &token]).stdout(Stdio::piped());
    let mut first = first.spawn().unwrap();
    let mut tick = [0];
    io::Read::read_exact(first.stdout.as_mut().unwrap(), &mut tick).unwrap();
    let refused = home.cmtp(["call", &url, "--token", &token]).both();
    assert!(refused.contains("connections-per-address-max under [limits]"), "{refused}");
    first.kill().unwrap();
    first.wait().unwrap();
    // The log is complete once the node has exited.
    node.signal("TERM");
    let log = node.into_log();
    assert!(log.contains("limits.connections-per-address-max is reached"), "{log}");
}

/// The uid of `nobody` on most systems.
const USER: u32 = 65_534;
const PATIENCE: Duration = Duration::from_secs(30);
