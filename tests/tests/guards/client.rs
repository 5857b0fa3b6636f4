//! Information leaks through the client and NATS, and which sources the client trusts.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_nats::{Client, HeaderMap};
use cmtp_spec::{EntryType, limits};
use cmtp_tests::load::entries;
use cmtp_tests::notes::{notes, refusals};
use cmtp_tests::{Home, NatsServer, Node, OutputExt, binary, round_trip};
use data_encoding::HEXLOWER;
use futures::StreamExt;
use serde_json::Value;

/// A password that occurs in no other text.
const SECRET: &str = "zaunkoenig";

fn cmtpd(arguments: &[&str]) -> Output {
    Command::new(binary("cmtpd")).args(arguments).output().unwrap()
}

/// Returns a nats-server that accepts the user `ann`, and its `host:port`.
fn guarded_bus() -> (NatsServer, String) {
    let server = NatsServer::start_with(&["--user", "ann", "--pass", SECRET]);
    let place = server.url.strip_prefix("nats://").unwrap().to_owned();
    (server, place)
}

#[test]
fn a_nats_password_is_not_journalled_logged_or_printed() {
    let (_server, place) = guarded_bus();
    for scheme in ["", "nats://"] {
        let bus = format!("nats={scheme}ann:{SECRET}@{place}");
        let mut node = Node::start_logging(&format!("bus = \"{bus}\"\n"));
        let file = node.data().join("cmtpd.toml");
        let shown = format!("bus = \"nats={scheme}{place}\"");
        let journal = notes(&node, EntryType::CONFIG).concat();
        let screen = cmtpd(&["check-config", file.to_str().unwrap()]).succeeded().both();
        for text in [journal, screen] {
            assert!(text.contains(&shown) && !text.contains(SECRET), "{text}");
        }
        node.signal("TERM");
        node.wait();
        node.assert_log_lacks(SECRET);
    }
}

#[test]
fn an_error_does_not_reveal_a_url_password() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cmtpd.toml");
    let witness = "[[log.witness]]\nkey = \"w\"\nurl";
    let url = format!("http://ann:{SECRET}@host");
    let table = [
        format!("bus = \"nats:ann:{SECRET}@host\""),
        format!("bus = \"nats=ann:{SECRET}@host"),
        format!("{witness} = \"{url}\""),
        format!("{witness} = {url}"),
        format!("log = {{ witness = [{{ url = \"{url}\" }}] }}"),
        format!(
            "[[issuer]]\nname = \"a\"\niss = \"a\"\naudience = \"a\"\nalgorithms = [\"RS256\"]\njwks = \"{url}\""
        ),
    ];
    for config in table {
        fs::write(&file, &config).unwrap();
        let data = folder.path().join("data");
        let (file, data) = (file.to_str().unwrap(), data.to_str().unwrap());
        let output = cmtpd(&["serve", "--listen", "127.0.0.1:0", "--config", file, "--data", data]);
        assert_eq!(output.status.code(), Some(1), "{config}");
        assert!(!output.both().contains(SECRET), "{}", output.both());
    }
    // The node waits for an unreachable NATS server.
    let mut node = Node::start_logging(&format!("bus = \"nats=ann:{SECRET}@127.0.0.1:1\"\n"));
    node.signal("TERM");
    node.wait();
    assert!(node.log().contains("NATS is unreachable"));
    node.assert_log_lacks(SECRET);
}

#[test]
fn nats_can_be_configured_without_the_command_line() {
    let (_server, place) = guarded_bus();
    let bus = format!("nats=ann:{SECRET}@{place}");
    let data = tempfile::tempdir().unwrap();
    // A node with such a route does not start without NATS.
    let route = "[[route]]\ntarget = \"0xS:x\"\nto = \"nats:x\"\n";
    let _node = Node::start_in(data.path(), route, &["env", &format!("CMTPD_BUS={bus}")]);
    let home = Home::empty();
    home.command()
        .env("CMTP_BUS", &bus)
        .args(["services", "--wait", "1"])
        .output()
        .unwrap()
        .succeeded();
    for help in [cmtpd(&["serve", "--help"]), home.cmtp(["services", "--help"])] {
        let help = help.succeeded().both();
        assert!(help.contains("see the command line") && !help.contains(SECRET), "{help}");
    }
}

/// Starts a plain service that rejects every request, and returns its request counter.
async fn refusing(client: &Client, subject: &'static str, code: &'static str) -> Arc<AtomicUsize> {
    let mut requests = client.subscribe(subject).await.unwrap();
    round_trip(client).await;
    let (asked, client) = (Arc::new(AtomicUsize::new(0)), client.clone());
    let count = Arc::clone(&asked);
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            count.fetch_add(1, Ordering::SeqCst);
            let mut headers = HeaderMap::new();
            headers.insert("Nats-Service-Error-Code", code);
            headers.insert("Nats-Service-Error", "who are you?");
            let reply = request.reply.unwrap();
            client.publish_with_headers(reply, headers, "".into()).await.unwrap();
        }
    });
    asked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_error_from_a_service_is_not_attributed_to_the_node() {
    // [QUI-11]
    let server = NatsServer::start();
    let client = async_nats::connect(&server.url).await.unwrap();
    let refusals = [("401", "a"), ("403", "b"), ("511", "c")];
    let data = tempfile::tempdir().unwrap();
    fs::create_dir(data.path().join("policies")).unwrap();
    let all = "permit (principal, action, resource);";
    fs::write(data.path().join("policies/all.cedar"), all).unwrap();
    let route =
        |opcode, name| format!("[[route]]\ntarget = \"{opcode}:{name}\"\nto = \"nats:{name}\"\n");
    let routes = refusals.map(|(_, name)| route("0xS", name) + &route("0xSW", name)).concat();
    let node =
        Node::start_in(data.path(), &format!("bus = \"nats={}\"\n{routes}", server.url), &[]);
    let (home, url) = (Home::new(), format!("cmtp://{}", node.address));
    let run = |arguments: &[&str]| tokio::task::block_in_place(|| home.cmtp(arguments));
    run(&["login", &url, "--yes", "--always"]).succeeded();
    let open = run(&["sessions", &url, "--json"]).succeeded().both();
    let kept = run(&["sessions", "--json"]).succeeded().both();
    for (code, name) in refusals {
        let asked = refusing(&client, name, code).await;
        let output = run(&["call", &node.url(&format!("0xS:{name}"))]);
        let said = output.both();
        assert_eq!(asked.load(Ordering::SeqCst), 1, "{code}: it was sent again");
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.starts_with(code) && said.contains("who are you?"), "{said}");
        assert!(said.contains("the service rejected it"), "{said}");
        for of_node in ["cmtpd grant", "cmtpd policy", "cmtp login", "cmtp id new"] {
            assert!(!said.contains(of_node), "{said}");
        }
        // [STT-3] The node's own 401 for a write looks the same, but has no dispatch layer.
        let output = run(&["call", &node.url(&format!("0xSW:{name}"))]);
        assert!(output.stderr.starts_with(code.as_bytes()), "{output:?}");
        assert_eq!(asked.load(Ordering::SeqCst), 2, "{code}: the write was sent again");
    }
    assert_eq!(
        run(&["sessions", &url, "--json"]).succeeded().both(),
        open,
        "another session was opened"
    );
    assert_eq!(run(&["sessions", "--json"]).succeeded().both(), kept);
}

/// Returns how many seconds the last request's message id is ahead of the node's clock. This is
/// public in the log.
fn seconds_ahead(node: &Node) -> i64 {
    let entries = entries(node);
    let is_request = |entry: &&Value| entry["opcode"] == "0xS";
    let entry = entries.iter().rev().find(is_request).unwrap();
    let id = HEXLOWER.decode(entry["message_id"].as_str().unwrap().as_bytes()).unwrap();
    let id = id[..6].iter().fold(0, |time, &byte| time << 8 | i64::from(byte));
    id / 1000 - entry["time"].as_i64().unwrap() / 1_000_000
}

/// Returns a home with fixed personas: `main` and `persona-1`.
fn known_home() -> Home {
    let home = Home::empty();
    let words = home.file("words");
    fs::write(&words, [["abandon"; 23].join(" "), "art".to_owned()].join(" ")).unwrap();
    let mut restore = home.command();
    restore.args(["id", "restore", "--personas", "2", "--no-passphrase"]);
    restore.stdin(fs::File::open(words).unwrap()).output().unwrap().succeeded();
    home
}

/// Returns the only file in a directory.
fn only_file(folder: &Path) -> std::path::PathBuf {
    let mut files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let file = files.next().unwrap();
    assert_eq!(files.next(), None);
    file
}

#[test]
fn message_ids_in_the_log_do_not_reveal_the_callers_clock() {
    // [IDY-11]
    const OFF: i64 = 900;
    let (node, home) = (Node::start(""), known_home());
    let (url, echo) = (format!("cmtp://{}", node.address), node.url("0xS:echo"));
    let ahead = || {
        home.cmtp(["call", &echo]).succeeded();
        seconds_ahead(&node)
    };
    // Beyond the shift, allow for call latency and the file's rounding to whole seconds.
    let is_about = |ahead: i64, clock: i64| ahead.abs_diff(clock) <= limits::ID_SHIFT_MAX + 30;
    home.cmtp(["login", &url, "--yes"]).succeeded();
    let shifts: Vec<_> = (0..8).map(|_| ahead()).collect();
    assert!(shifts.iter().all(|&shift| is_about(shift, 0)), "{shifts:?}");
    assert!(shifts.iter().any(|shift| shift.abs_diff(shifts[0]) > 10), "{shifts:?}");
    // Simulate a clock that was 15 minutes fast when the token arrived and is now correct. The ids
    // are then off by the same amount in the other direction.
    let file = only_file(&home.file("sessions"));
    let mut session: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    session["renew-at"] = (session["renew-at"].as_i64().unwrap() + OFF * 1_000_000).into();
    fs::write(&file, session.to_string()).unwrap();
    let ahead = ahead();
    assert!(is_about(ahead, -OFF), "{ahead}");
}

#[test]
fn the_disk_reveals_no_persona_without_the_passphrase() {
    // [IDY-8]
    let (node, home) = (Node::start(""), Home::empty());
    let (url, echo) = (format!("cmtp://{}", node.address), node.url("0xS:echo"));
    let run = |arguments: &[&str]| {
        let mut command = home.command();
        command.env("CMTP_PASSPHRASE", SECRET).env("CMTP_NEW_PASSPHRASE", SECRET);
        command.args(arguments).output().unwrap().succeeded().both()
    };
    let is_told = || {
        let text = fs::read_to_string(only_file(&home.file("sessions"))).unwrap();
        // A token's claims, which name the persona, follow a dot. Ciphertext has no dots.
        text.contains(".eyJ") || text.contains(&node.did)
    };
    run(&["id", "new"]);
    run(&["login", &url, "--yes"]);
    run(&["call", &echo]);
    assert!(!is_told());
    // The session is still usable.
    assert!(run(&["sessions", "--json"]).contains(&node.did));
    run(&["id", "passphrase", "--no-passphrase"]);
    home.cmtp(["call", &echo]).succeeded();
    assert!(is_told());
    // Data from before the passphrase was set does not remain.
    run(&["id", "passphrase"]);
    assert!(!is_told());
    run(&["call", &echo]);
}

#[test]
fn a_session_stored_under_another_persona_is_never_sent() {
    // [IDY-7] [IDY-8]
    let (mut node, home) = (Node::start(""), known_home());
    let (url, echo) = (format!("cmtp://{}", node.address), node.url("0xS:echo"));
    home.cmtp(["login", &url, "--yes"]).succeeded();
    let main = only_file(&home.file("sessions"));
    let theirs = fs::read(&main).unwrap();
    fs::remove_file(&main).unwrap();
    home.cmtp(["login", &url, "--yes", "--as", "persona-1"]).succeeded();
    fs::write(only_file(&home.file("sessions")), theirs).unwrap();
    let output = home.cmtp(["call", &echo, "--as", "persona-1"]);
    assert!(output.both().contains("511 identity-required"), "{}", output.both());
    node.signal("TERM");
    node.wait();
    let counted = refusals(&node);
    assert_eq!(counted.keys().collect::<Vec<_>>(), ["no-token"], "a token was shown");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jetstream_error_cannot_inject_log_lines() {
    let server = NatsServer::start();
    let client = async_nats::connect(&server.url).await.unwrap();
    let mut asked = client.subscribe("$JS.API.>").await.unwrap();
    round_trip(&client).await;
    tokio::spawn(async move {
        while let Some(request) = asked.next().await {
            let forged = "broken\\n2026-01-01T00:00:00Z ERROR cmtpd: all is lost";
            let error = format!("{{\"code\":500,\"err_code\":1,\"description\":\"{forged}\"}}");
            let answer = format!("{{\"type\":\"x\",\"error\":{error}}}");
            let Some(reply) = request.reply else { continue };
            client.publish(reply, answer.into()).await.unwrap();
        }
    });

    let config = format!("bus = \"nats={}\"\n[audit]\nstream = true\n", server.url);
    let node = tokio::task::block_in_place(|| Node::start(&config));
    let text = tokio::task::block_in_place(|| node.await_log("all is lost"));
    let lines = text.lines().filter(|line| line.starts_with("2026-01-01"));
    assert_eq!(lines.count(), 0, "{text}");
}
