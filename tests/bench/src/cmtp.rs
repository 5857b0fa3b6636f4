//! CMTP's rows: a build of `cmtp` and `cmtpd`, its nodes, and the load on them.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::measure::{KEYS, Load, Measure, Report};
use crate::nats::SUBJECT;
use crate::peer::Peer;
use crate::process::{Process, Server, output};
use crate::stage::Stage;

/// What a node serves. Each service has its own node, as each peer has its own server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Service {
    /// The echo in the node.
    Echo,
    /// The NATS service that the gateway also uses.
    Nats,
    /// An API route to the HTTP service that nginx also uses.
    Api,
    State,
    /// Events of one channel.
    Events,
}

/// The journal mode, which is the only setting that a row changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Journal {
    /// The default.
    Wal,
    Async,
}

/// The client that generates the load.
#[derive(Clone, Copy)]
pub(crate) enum Caller {
    /// `cmtp bench`, which signs only writes and fully verifies one response in 64.
    Unsigned,
    /// `cmtp bench`, signing every request and verifying every response.
    Signed,
    /// Writes to one target.
    Write,
    /// Reads of all keys in rotation.
    Get,
    /// Writes to all keys in rotation.
    Put,
    /// One connection for each request in flight.
    Light,
    /// The same, while another connection keeps 256 requests in flight.
    BesideBusy,
    /// Repeated `cmtp call` commands.
    Shell,
    /// HTTP through `cmtp door --for`, which stores the proof of each call.
    Door,
}

/// A build under test. Its nodes start on first use and last for the whole run.
pub(crate) struct Build {
    client: Client,
    nodes: HashMap<(Service, Journal), Node>,
}

/// The programs of a build, and the identity that calls its nodes.
#[derive(Clone)]
struct Client {
    cmtp: PathBuf,
    cmtpd: PathBuf,
    /// Holds the identity and the data of all nodes.
    folder: PathBuf,
    did: String,
}

impl Build {
    /// Uses the programs in `programs`, and stores all data in the new directory `folder`.
    pub(crate) fn new(programs: &Path, folder: PathBuf) -> anyhow::Result<Self> {
        let (cmtp, cmtpd) = (programs.join("cmtp"), programs.join("cmtpd"));
        for program in [&cmtp, &cmtpd] {
            let path = program.display();
            ensure!(program.is_file(), "{path} is missing; name a directory with cmtp and cmtpd");
        }
        fs::create_dir(&folder)?;
        let mut client = Client { cmtp, cmtpd, folder, did: String::new() };
        output(client.cmtp().args(["id", "new", "--no-passphrase"]))?;
        client.did = output(client.cmtp().args(["id", "show"]))?;
        Ok(Self { client, nodes: HashMap::new() })
    }

    /// Returns the node with this service and journal mode, and renews the caller's token.
    pub(crate) fn node(
        &mut self,
        service: Service,
        journal: Journal,
        load: Load,
        stage: &Stage,
    ) -> anyhow::Result<&Node> {
        match self.nodes.entry((service, journal)) {
            Entry::Occupied(node) => {
                node.get().grant()?;
                Ok(node.into_mut())
            }
            Entry::Vacant(vacant) => {
                let mut node = Node::start(self.client.clone(), service, journal, stage)?;
                node.prepare(service, load)?;
                Ok(vacant.insert(node))
            }
        }
    }
}

impl Client {
    fn cmtp(&self) -> Command {
        let mut command = Command::new(&self.cmtp);
        command.env("CMTP_HOME", self.folder.join("home"));
        command
    }
}

/// A running node.
pub(crate) struct Node {
    /// Declared first, so that it stops before the node.
    door: Option<Server>,
    process: Process,
    client: Client,
    folder: PathBuf,
    url: String,
    did: String,
}

impl Node {
    fn start(
        client: Client,
        service: Service,
        journal: Journal,
        stage: &Stage,
    ) -> anyhow::Result<Self> {
        let folder = client.folder.join(format!("{service:?}-{journal:?}"));
        fs::create_dir(&folder)?;
        fs::write(folder.join("cmtpd.toml"), config(service, journal, stage)?)?;
        let mut serve = Command::new(&client.cmtpd);
        serve.args(["serve", "--listen", "127.0.0.1:0"]).env("RUST_LOG", "warn");
        serve.arg("--config").arg(folder.join("cmtpd.toml"));
        let process = Process::start(serve.arg("--data").arg(folder.join("data")))?;
        let target = match service {
            Service::Echo => "0xS:echo",
            Service::Events => "0xEW:bench",
            Service::Nats | Service::Api | Service::State => TARGET,
        };
        let url = format!("cmtp://{}/{target}", process.word(3)?);
        let did = process.word(5)?.to_owned();
        Ok(Self { door: None, process, client, folder, url, did })
    }

    /// Does the work that precedes the first measurement.
    fn prepare(&mut self, service: Service, load: Load) -> anyhow::Result<()> {
        self.grant()?;
        match service {
            // Until a new node has its first checkpoint, each `cmtp call` waits for it.
            Service::Echo => drop(output(self.cmtp("call").args(["--receipt", "proof"]))?),
            Service::State => load.fill(|| self.bench(Caller::Put, load))?,
            Service::Api => {
                let mut door = self.cmtp("door");
                door.args(["--for", API, "--listen", "127.0.0.1:0", "--keep"]);
                let process = Process::start(door.arg(self.folder.join("proofs")))?;
                let (_, address) = process.ready.split_once("http://").context("the door's URL")?;
                self.door = Some(Server { address: address.to_owned(), process });
            }
            Service::Nats | Service::Events => {}
        }
        Ok(())
    }

    pub(crate) fn measure(
        &self,
        caller: Caller,
        load: Load,
        stage: &Stage,
    ) -> anyhow::Result<Measure> {
        let node = &self.process;
        match caller {
            Caller::Shell => {
                Measure::take(&[node], || load.repeat(self.cmtp("call").arg("--data")))
            }
            Caller::Door => {
                let door = self.door.as_ref().context("only an API route has a door")?;
                let mut generator = stage.generator(Peer::Http, &door.address);
                Measure::take(&[&door.process, node], || load.generate(&mut generator))
            }
            Caller::BesideBusy => {
                let measure = Measure::take(&[node], || self.beside_busy(load))?;
                Ok(Measure { cpu: f64::NAN, ..measure })
            }
            _ => Measure::take(&[node], || load.generate(&mut self.bench(caller, load))),
        }
    }

    /// Runs the light callers in the middle of a busy caller's run.
    fn beside_busy(&self, load: Load) -> anyhow::Result<Report> {
        let heavy = Load { in_flight: 256, seconds: load.seconds + 1, ..load };
        let mut busy = self.bench(Caller::Unsigned, heavy);
        std::thread::scope(|scope| {
            let busy = scope.spawn(move || heavy.generate(&mut busy));
            std::thread::sleep(Duration::from_millis(500));
            let light = load.generate(&mut self.bench(Caller::Light, load));
            busy.join().ok().context("the busy caller panicked")?.and(light)
        })
    }

    /// Returns the `cmtp bench` command of a caller.
    fn bench(&self, caller: Caller, load: Load) -> Command {
        let mut command = self.cmtp("bench");
        command.arg("--json");
        match caller {
            Caller::Signed => command.arg("--signed"),
            Caller::Write => command.args([SAMPLE, "--write"]),
            Caller::Get => command.args([SAMPLE, &format!("--keys={KEYS}")]),
            Caller::Put => command.args([SAMPLE, &format!("--keys={KEYS}"), "--write"]),
            Caller::Light => command.args([SAMPLE, &format!("--connections={}", load.in_flight)]),
            _ => command.arg(SAMPLE),
        };
        command
    }

    /// Returns `cmtp SUBCOMMAND URL`, run as the caller.
    fn cmtp(&self, subcommand: &str) -> Command {
        let mut command = self.client.cmtp();
        let token = format!("@{}", self.folder.join("token").display());
        command.args([subcommand, &self.url, "--token", &token, "--pin", &self.did]);
        command
    }

    /// Replaces the token file, which the door follows. A run may outlast a token.
    fn grant(&self) -> anyhow::Result<()> {
        let mut grant = Command::new(&self.client.cmtpd);
        grant.args(["grant", "--to", &self.client.did, "--read", "0xS:**"]);
        grant.args(["--write", "0xS:**", "--write", "0xE:**", "--data"]);
        let new = self.folder.join("token.new");
        fs::write(&new, output(grant.arg(self.folder.join("data")))?)?;
        Ok(fs::rename(new, self.folder.join("token"))?)
    }
}

/// Returns a node's configuration, and starts the service that it routes to.
fn config(service: Service, journal: Journal, stage: &Stage) -> anyhow::Result<String> {
    let route = match service {
        Service::Echo | Service::State | Service::Events => String::new(),
        Service::Nats => {
            let route =
                |target| format!("[[route]]\ntarget = \"{target}\"\nto = \"nats:{SUBJECT}\"\n");
            let routes = [TARGET, WRITE_TARGET].map(route).concat();
            format!("bus = \"nats={}\"\n{routes}", stage.nats_service()?)
        }
        Service::Api => {
            format!("[[route]]\napi = \"{API}\"\nto = \"http://{}\"\n", stage.http_service()?)
        }
    };
    Ok(match journal {
        Journal::Wal => route,
        Journal::Async => route + "[journal]\nmode = \"async\"\n",
    })
}

/// The target of the NATS service, and the prefix of the keys in State.
const TARGET: &str = "0xS:0x001:bench";
const WRITE_TARGET: &str = "0xSW:0x001:bench";
/// The name of the API route.
const API: &str = "bench";
const SAMPLE: &str = "--verify=64";
