//! Contract callers that use the library or a shell.

use std::fs;
use std::process::Command;

use cmtp_client::Answer;
use cmtp_codec::Digest;
use cmtp_tests::clock::Clock;
pub use cmtp_tests::contracts::{ALL, Person, said};
use cmtp_tests::modules::built;
use cmtp_tests::{CONTRACT_PRIORITY, Home, Node, binary};
use serde_json::{Value, json};

/// Settings for a contract that may read everything.
pub fn reads_all() -> Value {
    json!({ "reads": ["0xS:**", "0xA:**"] })
}

pub fn start(config: &str) -> Node {
    Node::start_wrapped(config, &CONTRACT_PRIORITY)
}

/// Runs `test` on a node that compiles contracts, then on one that interprets them.
pub async fn on_both_engines<T>(test: impl AsyncFn(&Node) -> T) -> [T; 2] {
    let on = async |interprets: bool| {
        let variable = format!("CMTPD_INTERPRET={interprets}");
        let node = Node::start_wrapped("", &[&CONTRACT_PRIORITY[..], &["env", &variable]].concat());
        let result = test(&node).await;
        assert_eq!(node.wakes("contract-clock").is_empty(), interprets, "the other engine ran");
        result
    };
    [on(false).await, on(true).await]
}

pub fn code(module: &str) -> String {
    Digest::of(&built(module)).to_string()
}

#[track_caller]
pub fn has(said: &str, part: &str) {
    assert!(said.contains(part), "no {part:?} in {said:?}");
}

/// Re-executes the call of a response and returns the auditor's output.
pub fn executed_again(node: &Node, answer: &Answer) -> String {
    let home = Home::empty();
    fs::write(home.file("saved"), answer.to_saved().to_stored()).unwrap();
    let mut command = home.command();
    command.args(["audit", "replay", "--execute", "--pin", &node.did]).arg(home.file("saved"));
    printed(command.arg("--archive").arg(node.data()))
}

/// Returns the exit code and all output.
pub fn printed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    format!("{}: {}", output.status.code().unwrap(), String::from_utf8_lossy(&text).trim())
}

/// A user at a terminal and a node, with a clock that the test controls.
pub struct Shell {
    pub node: Node,
    pub home: Home,
    clock: Clock,
    /// Offset of the start time from real time, in seconds.
    offset: i64,
    token: String,
    _data: tempfile::TempDir,
}

impl Shell {
    pub fn new(config: &str) -> Self {
        Self::open(tempfile::tempdir().unwrap(), Home::new(), config, 0)
    }

    /// Starts a node on `data`, with its clock `offset` seconds from real time.
    pub fn open(data: tempfile::TempDir, home: Home, config: &str, offset: i64) -> Self {
        let clock = Clock::new();
        clock.set(&format!("{offset:+}"));
        let config =
            format!("[journal]\nsegment-bytes = 262144\n[log]\ninterval-ms = 100\n{config}");
        let node = clock.start_wrapped(data.path(), &config, &CONTRACT_PRIORITY).unwrap();
        let mut shell = Self { node, home, clock, offset, token: String::new(), _data: data };
        shell.at(0);
        shell
    }

    /// Sets the clock to `hours` after the start.
    pub fn at(&mut self, hours: u32) {
        self.clock.set(&format!("{:+}", self.offset + 3600 * i64::from(hours)));
        self.token = self.ok(&format!("cmtpd grant --to $ME {ALL} 2>/dev/null"));
    }

    /// Runs a shell line. `$NODE` is the node's URL, `$ME` the user, `$BUILT` the module directory.
    pub fn run(&self, line: &str) -> String {
        let path = format!(
            "{}:{}",
            binary("cmtp").parent().unwrap().display(),
            std::env::var("PATH").unwrap()
        );
        let mut command = Command::new("env");
        command
            .args(self.clock.variables())
            .args(["bash", "-ec", line])
            .current_dir(self.home.file(""));
        command.envs(self.home.command().get_envs().filter_map(|(name, it)| Some((name, it?))));
        command
            .env("CMTPD_DATA", self.node.data())
            .env("BUILT", std::env::var("CMTP_CONTRACTS").unwrap());
        let node = format!("cmtp://{}", self.node.address);
        printed(command.envs([
            ("PATH", &path),
            ("NODE", &node),
            ("ME", &self.home.did),
            ("CMTP_TOKEN", &self.token),
        ]))
    }

    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        let said = self.run(line);
        assert!(said.starts_with("0: "), "{line}: {said}");
        said[3..].to_owned()
    }
}

/// Restarts the node with a rebuilt index.
pub fn rebuild(node: &mut Node) {
    node.kill();
    fs::remove_file(node.data().join("index")).unwrap();
    node.restart();
}
