//! Clusters of real processes. See `cmtp-spec/spec/31-cluster.md`.
//!
//! The schedules that need exact timing are in the simulation, in `cmtp-server/store/src/cluster`.

mod bad_members;
mod clients;
mod commands;
mod compose;
mod evidence;
mod faults;
mod health;
mod joining;
mod operations;
mod upgrade;

use std::path::{Path, PathBuf};
use std::process::Output;

use cmtp_client::{Answer, Request};
use cmtp_codec::Fqmn;
use cmtp_tests::cluster::Cluster;
use cmtp_tests::load::Caller;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, Volume, binary, http, reserve_port, stdout_of, text};
use serde_json::Value;

/// Small files, so that they get moved and purged, and frequent checkpoints.
const CONFIG: &str = "[journal]\nsegment-bytes = 1048576\n[log]\ninterval-ms = 100\n";

/// A user of the command line who may read and write everything in State and on channels.
struct User {
    home: Home,
    token: String,
}

impl User {
    fn new(node: &Node) -> Self {
        let home = Home::new();
        let scopes =
            ["--read", "0xS:**", "--read", "0xE:**", "--read", "0xI:**", "--read", "0xC:**"];
        let writes = ["--write", "0xS:**", "--write", "0xE:**"];
        let token = node.grant(&home.did, &[&scopes[..], &writes].concat());
        Self { home, token }
    }

    fn command(&self, arguments: &[&str]) -> std::process::Command {
        let mut command = self.home.command();
        command.args(arguments).env("CMTP_TOKEN", &self.token);
        command
    }

    /// Runs `cmtp call`, which resends the request across failovers.
    fn call(&self, url: &str, options: &[&str]) -> Output {
        self.command(&["call", url, "--retry", "2m"]).args(options).output().unwrap()
    }

    /// Like [`User::call`], but expects success and returns the body.
    fn body(&self, url: &str, options: &[&str]) -> String {
        let output = self.call(url, options);
        assert!(output.status.success(), "{url}: {output:?}");
        output.out().trim_end().to_owned()
    }
}

/// Starts a cluster whose second and third member have a small disk each.
fn on_volumes() -> ([Volume; 2], Cluster) {
    let (volumes, mut cluster) = ([Volume::new(48), Volume::new(48)], Cluster::start(CONFIG, 1));
    for volume in &volumes {
        cluster.add(&volume.path().join("data"));
    }
    cluster.grow(3);
    (volumes, cluster)
}

/// A member that was restarted with its HTTP endpoints.
struct Watched {
    port: u16,
}

impl Watched {
    /// Restarts member `id` with `wrapper` as a command prefix.
    fn restart(cluster: &mut Cluster, id: u64, wrapper: &[&str]) -> Self {
        let port = reserve_port();
        let wrapper = wrapper.iter().map(|word| (*word).to_owned()).collect();
        let config = format!("{CONFIG}[http]\nlisten = \"127.0.0.1:{port}\"\n");
        cluster[id].kill();
        cluster[id] = Node::start_at(cluster[id].data(), &config, &cluster[id].address, wrapper);
        Self { port }
    }

    /// Waits until the page has `expected` in its status line or its body.
    fn shows(&self, path: &str, expected: &[&str]) {
        until(&format!("{path} has {expected:?}"), || {
            let (head, body) = http::get(self.port, path).ok()?;
            let page = head + &text(&body);
            expected.iter().all(|part| page.contains(part)).then_some(())
        });
    }
}

/// Waits until `cmtpd cluster status` on `member` prints `expected`, and returns its output.
fn await_status(member: &Node, expected: &str) -> Output {
    until(&format!("the status has {expected:?}"), || {
        Some(member.cmtpd(&["cluster", "status"])).filter(|it| it.out().contains(expected))
    })
}

/// Makes a stopped member listen on another port than the one at which the others look for it.
fn move_member_port(data: &Path) {
    let path = data.join("cluster/member");
    let mut member: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    member["address"]["listen"] = format!("127.0.0.1:{}", reserve_port()).into();
    std::fs::write(path, member.to_string()).unwrap();
}

/// Sends a request until it gets a response.
async fn send(caller: &Caller, target: &str, body: &str) -> Answer {
    let mut connection = caller.connect().await;
    let request = match body {
        "" => connection.prepare(Request::new(Fqmn::parse(target).unwrap())).unwrap(),
        body => caller.write(&connection, target, body),
    };
    caller.insist(&mut connection, &request).await
}

/// Asserts that the auditor finds each member's data directory sound, with these saved responses.
fn assert_sound(cluster: &Cluster, receipts: &[PathBuf]) {
    for id in cluster.ids() {
        let mut audit = Home::empty().command();
        audit.args(["audit", "verify", "--json", "--pin", &cluster.did]).arg(cluster[id].data());
        let output =
            audit.args(receipts.first().map(|_| "--receipt")).args(receipts).output().unwrap();
        let view = output.json();
        assert_eq!(view["verdict"], "sound", "member {id}: {view:#}");
        assert_eq!(
            view["counts"]["receipts"].as_u64().unwrap_or(0),
            receipts.len() as u64,
            "{view:#}"
        );
    }
}

#[test]
fn the_demo_survives_its_leader() {
    let output = stdout_of(std::process::Command::new(binary("cmtpd")).args(["demo", "--cluster"]));
    assert!(output.contains("reads \"blue\" from a new leader"), "{output}");
    assert!(output.contains("so a majority has it"), "{output}");
}
