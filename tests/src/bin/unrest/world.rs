//! The node's environment and its failure modes.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use async_nats::Client;
use cmtp_tests::clock::Clock;
use cmtp_tests::issuer::{KeyServer, issuer, keys_of, token_of};
use cmtp_tests::{Home, NatsServer, Node, Volume, reserve_port, signal, until};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::Dice;
use crate::health::{Health, Subject};

/// A temporary fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Disturbance {
    /// No fault. Any rejection is an error.
    Calm,
    BusGone,
    BusHangs,
    ClockAhead,
    ClockBehind,
    DiskFull,
    DiskStalls,
    LogUnread,
    LogReaderGone,
    IssuerGone,
    IssuerConfused,
}

impl Disturbance {
    pub(crate) const ALL: [Self; 10] = [
        Self::BusGone,
        Self::BusHangs,
        Self::ClockAhead,
        Self::ClockBehind,
        Self::DiskFull,
        Self::DiskStalls,
        Self::LogUnread,
        Self::LogReaderGone,
        Self::IssuerGone,
        Self::IssuerConfused,
    ];
}

/// The node and its dependencies.
pub(crate) struct World {
    pub(crate) node: Node,
    pub(crate) bus: NatsServer,
    pub(crate) http: u16,
    order: [Disturbance; Disturbance::ALL.len()],
    clock: Clock,
    log: LogReader,
    issuer: KeyServer,
    issuer_key: u8,
    person: Home,
    volume: Volume,
    _folder: TempDir,
}

impl World {
    pub(crate) async fn new() -> Self {
        let (folder, volume) = (tempfile::tempdir().expect("a folder"), Volume::new(VOLUME));
        let (clock, bus, http) = (Clock::new(), NatsServer::start(), reserve_port());
        let keys = KeyServer::new(keys_of(1));
        let config = format!(
            "bus = \"nats={}\"\n{CONFIG}[http]\nlisten = \"127.0.0.1:{http}\"\n{}",
            bus.url,
            issuer(&keys.url)
        );
        let log = LogReader::new(folder.path());
        let variables = clock.variables();
        let pipe = log.pipe.to_str().expect("a path is text");
        let mut wrapper = vec!["sh", "-c", "exec 2>\"$0\"; exec \"$@\"", pipe, "env"];
        wrapper.extend(variables.iter().map(String::as_str));
        let node = Node::start_in(volume.path(), &config, &wrapper);
        Self {
            node,
            bus,
            http,
            order: Disturbance::ALL,
            clock,
            log,
            issuer: keys,
            issuer_key: 1,
            person: Home::new(),
            volume,
            _folder: folder,
        }
    }

    /// Returns a NATS client that survives server restarts.
    pub(crate) async fn client(&self) -> Client {
        let options = async_nats::ConnectOptions::new()
            .reconnect_delay_callback(|_attempts| Duration::from_millis(100));
        options.connect(&self.bus.url).await.expect("the bus is there")
    }

    /// Shuffles the order of the disturbances.
    pub(crate) fn shuffle(&mut self, dice: &mut Dice) {
        for last in (1..self.order.len()).rev() {
            self.order.swap(last, dice.below(last as u64 + 1) as usize);
        }
    }

    pub(crate) const fn next(&self, number: u64) -> Disturbance {
        self.order[number as usize]
    }

    /// Applies a disturbance for the given time, and records the expected `/healthz` state.
    pub(crate) async fn disturb(
        &mut self,
        what: Disturbance,
        hold: Duration,
        health: &Health,
        dice: &mut Dice,
    ) {
        match what {
            Disturbance::Calm => sleep(hold).await,
            Disturbance::BusGone => {
                health.set(Subject::Bus, true);
                self.bus.kill();
                sleep(hold).await;
                self.bus.restart();
                health.set(Subject::Bus, false);
            }
            Disturbance::BusHangs => {
                self.bus.signal("STOP");
                sleep(hold).await;
                self.bus.signal("CONT");
            }
            Disturbance::ClockAhead | Disturbance::ClockBehind => {
                let is_ahead = what == Disturbance::ClockAhead;
                let minutes = [2, 10, 50][dice.below(3) as usize];
                self.move_clock(if is_ahead { minutes } else { -minutes }, health);
                sleep(hold).await;
                self.move_clock(0, health);
            }
            Disturbance::DiskFull => {
                let ballast = self.volume.fill();
                // The journal first uses up its preallocated space.
                until("requests are refused", async || health.is(Subject::Full)).await;
                sleep(hold).await;
                drop(ballast);
            }
            Disturbance::DiskStalls => {
                let frozen = self.volume.freeze();
                let usual = hold.min(STALL);
                sleep(usual).await;
                if hold > usual {
                    health.set(Subject::Stalled, true);
                    sleep(hold - usual).await;
                }
                drop(frozen);
                health.set(Subject::Stalled, false);
            }
            Disturbance::LogUnread => {
                signal(self.log.process.id(), "STOP");
                sleep(hold).await;
                signal(self.log.process.id(), "CONT");
            }
            Disturbance::LogReaderGone => {
                self.log.end();
                sleep(hold).await;
                self.log.process = read(&self.log.pipe);
            }
            Disturbance::IssuerGone | Disturbance::IssuerConfused => {
                // The provider rotates to new keys, which cannot be cached yet.
                self.issuer_key = self.issuer_key % 200 + 1;
                let is_gone = what == Disturbance::IssuerGone;
                self.issuer.set((!is_gone).then(|| "<html>Sign in</html>".to_owned()));
                let (is_in, said) = self.log_in();
                assert!(!is_in && said.contains("provider's token"), "{said}");
                health.set(Subject::Issuer, true);
                sleep(hold).await;
                self.issuer.set(Some(keys_of(self.issuer_key)));
                let mut tries = 0;
                loop {
                    let (is_in, said) = self.log_in();
                    if is_in {
                        break;
                    }
                    tries += 1;
                    assert!(tries < 70, "{said}");
                    sleep(Duration::from_secs(1)).await;
                }
                health.set(Subject::Issuer, false);
            }
        }
    }

    /// Offsets the node's clock by `minutes`.
    fn move_clock(&self, minutes: i64, health: &Health) {
        self.clock.set(&format!("{minutes:+}m"));
        health.set_clock(minutes * 60_000_000);
    }

    /// Opens a session with a token signed by the identity provider's newest key.
    fn log_in(&self) -> (bool, String) {
        let roles = json!({ "roles": "admins" });
        let token = token_of(self.issuer_key, &self.person.did, "realm_access", roles);
        let file = self.person.file("token");
        std::fs::write(&file, token).expect("a token is written");
        let url = format!("cmtp://{}", self.node.address);
        let file = file.to_str().expect("a path is text");
        let output = self.person.cmtp(["login", &url, "--yes", "--outside", file]);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), said)
    }
}

/// A reader that collects the node's log from a pipe.
struct LogReader {
    pipe: PathBuf,
    process: Child,
}

impl LogReader {
    fn new(folder: &Path) -> Self {
        let pipe = folder.join("log");
        let made = Command::new("mkfifo").arg(&pipe).status().expect("mkfifo starts");
        assert!(made.success());
        let process = read(&pipe);
        Self { pipe, process }
    }

    fn end(&mut self) {
        self.process.kill().expect("the reader runs");
        self.process.wait().expect("the reader ends");
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.end();
    }
}

/// Prints the node's errors, because an internal error tells its caller no cause.
fn read(pipe: &Path) -> Child {
    let mut reader = Command::new("grep");
    reader.args(["--text", "--line-buffered", " ERROR "]).arg(pipe).spawn().expect("grep starts")
}

const CONFIG: &str = r#"
[journal]
segment-bytes = 1048576
[[route]]
target = "0xS:ask:*"
to = "nats:ask"
timeout-ms = 3000
[[route]]
target = "0xSW:order:*"
to = "nats:order"
timeout-ms = 3000
"#;
/// Volume size in MiB. Unwritten blocks use no space on the host's disk.
const VOLUME: u64 = 4096;
/// Time after which the node reports a stalled disk.
const STALL: Duration = Duration::from_secs(5);
