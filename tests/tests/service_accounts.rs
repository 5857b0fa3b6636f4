//! Unattended jobs: `CMTP_IDENTITY`, sessions that renew themselves, and token files.

use std::fs::{self, File};
use std::process::Command;
use std::time::{Duration, SystemTime};

use cmtp_tests::cluster::{succeeds, write_policies};
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, Running, http, reserve_port, stdout_of};
use serde_json::Value;

const ALL: &str = "permit (principal, action, resource);";

struct Account {
    node: Node,
    owner: Home,
    secret: String,
}

impl Account {
    fn new(config: &str) -> Self {
        let (mut node, owner) = (Node::start(config), Home::new());
        node.kill();
        write_policies(&node, ALL);
        node.restart();
        let mut export = owner.command();
        stdout_of(export.args(["id", "export", "main", "-o"]).arg(owner.file("ci.persona")));
        let secret = fs::read_to_string(owner.file("ci.persona")).unwrap();
        Self { node, owner, secret }
    }

    /// Returns a command as a job in the container `home` runs it.
    fn job(&self, home: &Home, arguments: &[&str]) -> Command {
        let mut command = home.command();
        let url = format!("cmtp://{}@{}", self.node.did, self.node.address);
        command.args(arguments).env("CMTP_IDENTITY", &self.secret).env("CMTP_URL", url);
        command
    }

    fn start(&self, home: &Home, command: &mut Command) -> Running {
        let [out, log] = ["out", "log"].map(|name| File::create(home.file(name)).unwrap());
        Running::start(command.stdout(out).stderr(log))
    }

    fn sessions(&self) -> Vec<Value> {
        let lines = succeeds(&self.node, &["sessions", "--json"]);
        let own = lines.lines().filter(|line| line.contains(&self.owner.did));
        own.map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

fn read(home: &Home, name: &str) -> String {
    fs::read_to_string(home.file(name)).unwrap()
}

fn seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

/// Waits until the clock shows this second, since 1970.
fn wait_for(second: u64) {
    while seconds() < second {
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn jobs_in_fresh_containers_share_one_session() {
    let account = Account::new("");
    let echo = ["call", "0xS:echo", "--data", "hi"];
    let check = |command: &mut Command| assert_eq!(stdout_of(command).trim(), "hi");
    check(&mut account.job(&Home::empty(), &echo));
    let first = account.sessions();
    wait_for(seconds() + 1);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| check(&mut account.job(&Home::empty(), &echo)));
        }
    });
    // The file form, in a home that has another identity; then no home at all.
    let (home, file) = (Home::new(), format!("@{}", account.owner.file("ci.persona").display()));
    check(account.job(&home, &echo).env("CMTP_IDENTITY", &file));
    check(
        account
            .job(&home, &echo)
            .env_clear()
            .env("CMTP_IDENTITY", &file)
            .env("CMTP_URL", format!("cmtp://{}@{}", account.node.did, account.node.address)),
    );
    assert_eq!(stdout_of(&mut account.job(&home, &["id", "show"])).trim(), account.owner.did);
    assert_eq!((first.len(), &first), (1, &account.sessions()));

    let output = account.job(&home, &echo).env("CMTP_IDENTITY", "ci.persona").output().unwrap();
    let error = output.err();
    assert!(output.status.code() == Some(2) && error.contains("@FILE"), "{output:?}");
}

#[test]
fn a_door_and_a_subscriber_outlive_three_sessions() {
    const LIFETIME: u64 = 10;
    let account =
        Account::new(&format!("[session]\ngrant-seconds = {LIFETIME}\ntoken-seconds = 6\n"));
    let ([door_home, sub_home, pub_home], port) = ([(); 3].map(|()| Home::empty()), reserve_port());
    let listen = format!("127.0.0.1:{port}");
    let _door =
        account.start(&door_home, &mut account.job(&door_home, &["door", "--listen", &listen]));
    let _sub =
        account.start(&sub_home, &mut account.job(&sub_home, &["sub", "jobs", "--from", "1"]));
    until("the door listens", || read(&door_home, "out").contains("listens").then_some(()));
    let (mut expected, mut end) = (String::new(), u64::MAX);
    for number in 1.. {
        stdout_of(&mut account.job(&pub_home, &["pub", "jobs", &format!("event {number}")]));
        expected += &format!("event {number}\n");
        for _ in 0..20 {
            let (head, body) = http::get(port, "/0xS:time").unwrap();
            assert!(head.contains(" 200 "), "{head}\n{}", String::from_utf8_lossy(&body));
        }
        until("the event arrives", || (read(&sub_home, "out") == expected).then_some(()));
        if seconds() > end {
            break;
        }
        end = end.min(seconds() + 3 * LIFETIME);
        std::thread::sleep(Duration::from_millis(200));
    }
    for home in [&door_home, &sub_home] {
        let log = read(home, "log");
        assert!(log.lines().all(|line| line.contains("pinned")), "{log}");
    }
}

#[test]
fn a_subscriber_follows_its_token_file() {
    let (account, home) = (Account::new("[session]\nopen = false\n"), Home::empty());
    let grant = |ttl| {
        let scope = ["--read", "0xE:**", "--write", "0xE:**", "--ttl", ttl];
        account.node.grant(&account.owner.did, &scope)
    };
    let (file, lasting) = (account.owner.file("token"), grant("15m"));
    let publish = |text| {
        stdout_of(account.job(&account.owner, &["pub", "jobs", text]).env("CMTP_TOKEN", &lasting));
        until(text, || read(&home, "out").contains(text).then_some(()));
    };
    let first = grant("15m");
    fs::write(&file, &first).unwrap();
    let mut subscribe = account.job(&home, &["sub", "jobs", "--from", "1"]);
    let _sub = account.start(&home, subscribe.env("CMTP_TOKEN", format!("@{}", file.display())));
    publish("first");
    // A shell empties the file before the new token is ready.
    fs::write(&file, "").unwrap();
    wait_for(seconds() + 3);
    publish("second");
    fs::write(&file, format!("\u{feff}{}\r\n", grant("15m"))).unwrap();
    let revoke = ["call", cmtp_spec::binding::SESSION_HANGUP, "--token", &first];
    stdout_of(&mut account.job(&account.owner, &revoke));
    publish("third");
    assert_eq!(read(&home, "out"), "first\nsecond\nthird\n");
}
