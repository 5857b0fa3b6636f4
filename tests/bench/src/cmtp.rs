//! CMTP cells: a node, the service it routes to, and the load generator.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use tempfile::TempDir;

use crate::cell::{KEYS, Load, Measure, Stage, load_peer, measure, serve};
use crate::http::SOCKET;
use crate::nats::SUBJECT;
use crate::process::{Process, output};
use crate::shell;

/// A node and its load.
#[derive(Clone, Copy)]
pub(crate) struct Cmtp {
    /// Journal mode.
    pub(crate) mode: &'static str,
    pub(crate) service: Service,
    pub(crate) caller: Caller,
    /// Whether the node starts with a day of data.
    pub(crate) is_old: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    /// The echo in the node.
    Local,
    /// The echo service that the peers also use. With `signs`, the node signs the caller headers.
    Plain { signs: bool },
    /// `cmtp-client/examples/layered_service.rs`.
    Layered,
    /// The HTTP service that the nginx cell also uses.
    Http,
    /// The same service on an API route.
    Api,
    /// Reads of State.
    Get,
    /// Writes to `keys` keys of State.
    Put { keys: u64 },
    /// Events of one channel.
    Publish,
}

/// The client that generates the load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    /// `cmtp bench`, fully verifying one response in every `verify`.
    Bench { connections: u32, signed: bool, verify: u32 },
    /// `cmtp bench` on ten connections, while another keeps 256 requests in flight on one.
    BesideBusy,
    /// Repeated `cmtp call` commands.
    Shell,
    /// HTTP through `cmtp door`.
    Door,
    /// HTTP through `cmtp door --for` on a port, which stores the proof of each call.
    ApiDoor,
}

impl Cmtp {
    pub(crate) fn measure(self, load: Load, stage: &Stage) -> anyhow::Result<Measure> {
        let fresh = tempfile::tempdir_in(stage.keys.folder())?.keep();
        let measured = self.measure_in(&fresh, load, stage);
        // Keep the log's many small files until the run ends: ext4 is slow to create files after
        // many were removed.
        let _none = std::fs::remove_dir_all(fresh.join("journal"));
        measured
    }

    fn measure_in(self, fresh: &Path, load: Load, stage: &Stage) -> anyhow::Result<Measure> {
        let data = if self.is_old { stage.day()? } else { fresh };
        let is_http = matches!(self.service, Service::Http | Service::Api);
        let http = is_http.then(|| serve(stage, "http", 2)).transpose()?;
        let http = http.as_ref().map(|service| service.word(0)).transpose()?;
        let node = self.node(data, stage, http)?;
        let layered =
            (self.service == Service::Layered).then(|| layered(stage, &node.did)).transpose()?;
        if layered.is_some() {
            // The service prints its identity before it has the node's keys.
            let answered = (0..ATTEMPTS).any(|_| output(&mut node.command("call", stage)).is_ok());
            ensure!(answered, "the layered service does not answer");
        }
        if self.service == Service::Get {
            let mut fill = node.command("bench", stage);
            let printed = output(fill.args([
                "--write",
                "--keys",
                &KEYS.to_string(),
                "--json",
                "--seconds",
                "4",
            ]))?;
            ensure!(requests(&printed)? > KEYS, "not each key got a value");
        }
        match self.caller {
            Caller::BesideBusy => std::thread::scope(|scope| {
                let mut busy = node.command("bench", stage);
                busy.args([
                    "--in-flight",
                    "256",
                    "--verify",
                    "64",
                    "--seconds",
                    &(load.seconds + 1).to_string(),
                ]);
                let busy = scope.spawn(move || output(&mut busy));
                std::thread::sleep(Duration::from_millis(500));
                let mut ten = node.command("bench", stage);
                ten.args(["--connections", "10", "--verify", "64", "--json"]);
                let measured = measure(load.arguments(&mut ten), &node.process);
                busy.join().ok().context("the busy caller")?.and(measured)
            }),
            Caller::Bench { connections, signed, verify } => {
                let mut command = node.command("bench", stage);
                command.args(["--connections", &connections.to_string()]);
                command.args(["--json", "--verify", &verify.to_string()]);
                let keys = match self.service {
                    Service::Get => Some(KEYS),
                    Service::Put { keys } => Some(keys),
                    _ => None,
                };
                command.args(keys.map(|keys| format!("--keys={keys}")));
                if signed {
                    command.arg("--signed");
                }
                measure(load.arguments(&mut command), &node.process)
            }
            Caller::Shell => {
                // Until a new node has its first checkpoint, each call waits a fifth of a second for it.
                output(node.command("call", stage).args(["--receipt", "proof"]))?;
                let mut command = node.command("call", stage);
                command.args(["--data", &load.body()]);
                shell::measure(&mut command, load, &node.process)
            }
            Caller::Door => {
                let socket = fresh.join("door").join(SOCKET).display().to_string();
                let mut command = node.command("door", stage);
                let door = Process::start(command.args(["--socket", &socket]))?;
                let mut command = load_peer(stage, "http", &socket);
                command.args(["--path", &format!("/{TARGET}")]);
                measure(load.arguments(&mut command), &door)
            }
            Caller::ApiDoor => {
                let mut command = node.command("door", stage);
                command.args(["--for", API, "--listen", "127.0.0.1:0"]);
                // The proofs share a disk with the journal.
                let door = Process::start(command.arg("--keep").arg(data.join("proofs")))?;
                let (_, address) = door.ready.split_once("http://").context("the door's URL")?;
                let mut command = load_peer(stage, "http", address);
                command.args(["--path", "/v1/orders/7"]);
                measure(load.arguments(&mut command), &door)
            }
        }
    }

    /// Starts a node with this data, and grants the caller a token.
    fn node(self, data: &Path, stage: &Stage, http: Option<&str>) -> anyhow::Result<Node> {
        let config = data.join("cmtpd.toml");
        std::fs::write(&config, self.config(stage, http.unwrap_or_default()))?;
        let process = Process::start(
            Command::new(&stage.cmtpd)
                .args(["serve", "--listen", "127.0.0.1:0", "--config"])
                .arg(&config)
                .arg("--data")
                .arg(data)
                .env("RUST_LOG", "warn"),
        )?;
        let token = output(
            Command::new(&stage.cmtpd)
                .args(["grant", "--to", &stage.caller.did, "--scope", "0xS:**"])
                .args(["--write", "0xS:**", "--write", "0xE:**", "--data"])
                .arg(data),
        )?;
        let target = match self.service {
            Service::Local => "0xS:echo",
            Service::Put { .. } => "0xSW:0x001:bench",
            Service::Publish => "0xEW:bench",
            _ => TARGET,
        };
        let url = format!("cmtp://{}/{target}", process.word(3)?);
        let did = process.word(5)?.to_owned();
        Ok(Node { process, url, did, token })
    }

    /// Returns the node's configuration, given the HTTP service's address.
    fn config(self, stage: &Stage, http: &str) -> String {
        let Self { mode, service, .. } = self;
        let journal = format!("[journal]\nmode = \"{mode}\"\n");
        let actors = format!("actors = [\"{}\"]\n", stage.service.did);
        let (subject, more) = match service {
            Service::Local | Service::Get | Service::Put { .. } | Service::Publish => {
                return journal;
            }
            Service::Plain { signs } => (SUBJECT, if signs { "" } else { "sign = false" }),
            Service::Layered => (LAYERED_SUBJECT, actors.as_str()),
            Service::Http => {
                return format!(
                    "{journal}[[route]]\ntarget = \"{TARGET}\"\nto = \"http://{http}/\"\n"
                );
            }
            Service::Api => {
                return format!("{journal}[[route]]\napi = \"{API}\"\nto = \"http://{http}\"\n");
            }
        };
        let bus = format!("bus = \"nats={}\"\n", stage.nats);
        let route = format!("[[route]]\ntarget = \"{TARGET}\"\nto = \"nats:{subject}\"\n");
        bus + &journal + &route + more
    }
}

/// A running node.
struct Node {
    process: Process,
    url: String,
    did: String,
    token: String,
}

impl Node {
    /// Returns `cmtp WORD URL`, run as the caller.
    fn command(&self, word: &str, stage: &Stage) -> Command {
        let mut command = Command::new(&stage.cmtp);
        command.args([word, &self.url, "--token", &self.token, "--pin", &self.did]);
        command.env("CMTP_HOME", stage.caller.home.path());
        command
    }
}

/// A CMTP identity.
pub(crate) struct Person {
    /// Its `CMTP_HOME`.
    home: TempDir,
    did: String,
}

impl Person {
    /// Creates an identity with `cmtp`.
    pub(crate) fn make(cmtp: &Path) -> anyhow::Result<Self> {
        let home = tempfile::tempdir()?;
        let id = |word| output(Command::new(cmtp).args(["id", word]).env("CMTP_HOME", home.path()));
        id("new")?;
        Ok(Self { did: id("show")?, home })
    }
}

/// Generates the data of a node that served ten requests a second for a day.
pub(crate) fn make_day(stage: &Stage) -> anyhow::Result<TempDir> {
    let data = tempfile::tempdir()?;
    let caller = Caller::Bench { connections: 1, signed: false, verify: 64 };
    let cmtp = Cmtp { mode: "async", service: Service::Local, caller, is_old: false };
    let node = cmtp.node(data.path(), stage, None)?;
    let mut answered = 0;
    while answered < DAY {
        let mut load = node.command("bench", stage);
        let printed = output(load.args(["--json", "--verify", "64", "--seconds", "10"]))?;
        answered += requests(&printed)?;
    }
    Ok(data)
}

/// Parses the request count from the output of `cmtp bench`.
fn requests(printed: &str) -> anyhow::Result<u64> {
    let printed: serde_json::Value = serde_json::from_str(printed)?;
    printed["requests"].as_u64().context("a number of requests")
}

/// Starts the example of a layered service for the node with this DID.
fn layered(stage: &Stage, node: &str) -> anyhow::Result<Process> {
    let program = stage.layered.as_ref().context("the example was built")?;
    let home = stage.service.home.path();
    Process::start(Command::new(program).args([node, &stage.nats]).env("CMTP_HOME", home))
}

/// Number of requests in a simulated day.
const DAY: u64 = 10 * 24 * 60 * 60;
/// The target that is routed to an external service.
const TARGET: &str = "0xS:0x001:bench";
/// The name of the API route.
const API: &str = "bench";
/// The subject of the example of a layered service.
const LAYERED_SUBJECT: &str = "demo.hello";
/// Maximum number of calls while waiting for a layered service to respond.
const ATTEMPTS: usize = 100;
