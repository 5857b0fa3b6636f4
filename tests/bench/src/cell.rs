//! Benchmark cells: each pairs a server with a load.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, ensure};
use serde::Deserialize;
use tempfile::TempDir;

use crate::cmtp::{Caller, Cmtp, Person, Service, make_day};
use crate::http;
use crate::keys::Keys;
use crate::process::{Process, output};
use crate::shell;

/// A row of the table.
pub(crate) struct Cell {
    /// Identifier used by floors and `--json`.
    pub(crate) key: &'static str,
    /// Display name.
    pub(crate) name: &'static str,
    pub(crate) in_flight: u32,
    /// Body size in bytes, if it differs from the run's.
    size: Option<u32>,
    setup: Setup,
}

enum Setup {
    /// A peer's name, and the threads of server and client.
    Peer(&'static str, usize),
    /// A peer with no server, or with only nats-server.
    Bare(&'static str),
    /// Repeated `curl` calls to the gateway without the token check.
    Curl,
    /// nginx in front of the HTTP service.
    Nginx,
    Cmtp(Cmtp),
}

/// Load parameters of a cell.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    in_flight: u32,
    pub(crate) seconds: u64,
    size: u32,
}

/// All cells, in the order of the table.
pub(crate) fn cells(stage: &Stage) -> Vec<Cell> {
    use Service::{Api, Get, Http, Layered, Local, Plain, Publish, Put};
    let cell = |key, name, setup| Cell { key, name, in_flight: 64, size: None, setup };
    let peer = |key, name, peer, threads| cell(key, name, Setup::Peer(peer, threads));
    let bench = |connections, signed, verify| Caller::Bench { connections, signed, verify };
    let usual = Cmtp { mode: "async", service: Local, caller: bench(1, false, 64), is_old: false };
    let wal = Cmtp { mode: "wal", ..usual };
    let cmtp = |key, name, cmtp| cell(key, name, Setup::Cmtp(cmtp));
    let by = |caller| Cmtp { caller, ..usual };
    let over = |service| Cmtp { service, ..usual };
    let door = Cmtp { service: Http, ..by(Caller::Door) };
    let api = Cmtp { service: Api, ..by(Caller::ApiDoor) };
    let wide = |cell| Cell { in_flight: 256, ..cell };
    let large = |cell| Cell { size: Some(64 << 10), ..cell };
    let ten = |cell| Cell { in_flight: 10, ..cell };
    let kept = |service| Cmtp { service, ..wal };
    let single = |cell| Cell { in_flight: 1, ..cell };
    let ceiling = "*ceiling*: that with the cryptography and bytes of an exchange";
    let layered = "**CMTP** over NATS, layered service under MAC (which greets), `async`";
    let mut cells = vec![
        peer("quinn", "raw quinn echo, 2 workers on each side", "quinn", 2),
        peer("quinn-1", "the same on current-thread runtimes", "quinn", 1),
        peer("lanes", "the same, 64 streams that each carry one echo after the other", "lanes", 1),
        peer("ceiling", ceiling, "ceiling", 1),
        peer("h3", "h3 over quinn, POST, 12 headers", "h3", 2),
        peer("tonic", "tonic gRPC over TLS, unary, 12 metadata entries", "grpc", 2),
        cell("nats", "async-nats request and reply alone", Setup::Bare("nats")),
        peer("gateway", "HTTP/2 gateway, JWT check, async-nats", "gateway", 2),
        peer("gateway-open", "the same gateway without the check", "gateway-unchecked", 2),
        peer("ceiling-nats", "*ceiling* over NATS", "ceiling-nats", 1),
        peer("ceiling-plain", "*ceiling of a plain service*", "ceiling-plain", 1),
        cmtp("async", "**CMTP** echo, `async`", usual),
        cmtp("async-verified", "the same, each answer verified", by(bench(1, false, 1))),
        cmtp("async-signed", "the same, each request signed, too", by(bench(1, true, 1))),
        cmtp("async-2", "`async`, 2 connections", by(bench(2, false, 64))),
        cmtp("async-4", "`async`, 4 connections", by(bench(4, false, 64))),
        cmtp("async-day", "`async`, a node with 864,000 entries", Cmtp { is_old: true, ..usual }),
        wide(cmtp("async-256", "`async`, 256 in flight", usual)),
        ten(cmtp(
            "ten",
            "`async`, 10 connections with one in flight each",
            by(bench(10, false, 64)),
        )),
        ten(cmtp("ten-beside", "the same beside one with 256", by(Caller::BesideBusy))),
        cmtp("wal", "**CMTP** echo, `wal`", wal),
        wide(cmtp("wal-256", "`wal`, 256 in flight", wal)),
        large(peer("ceiling-64k", "*ceiling*, 64 KiB each way", "ceiling", 1)),
        large(cmtp("async-64k", "**CMTP** echo, `async`, 64 KiB each way", usual)),
        cmtp("plain", "**CMTP** over NATS, plain service, `async`", over(Plain { signs: true })),
        cmtp("plain-unsigned", "the same with `sign = false`", over(Plain { signs: false })),
        cmtp("layered", layered, over(Layered)),
        cell("get-redb", "redb alone, get of 10,000 keys", Setup::Bare("redb-get")),
        cmtp("get", "**CMTP** get of 10,000 keys, `async`", over(Get)),
        cell("put-redb", "redb alone, put to 10,000 keys, commits shared", Setup::Bare("redb-put")),
        cmtp("put", "**CMTP** put to 10,000 keys", kept(Put { keys: KEYS })),
        cmtp("put-one", "the same to one key", kept(Put { keys: 1 })),
        cell("publish-js", "JetStream alone, publish, not synced", Setup::Bare("jetstream")),
        cmtp("publish", "**CMTP** publish", kept(Publish)),
        peer("http", "an HTTP service, GET on 64 connections", "http", 2),
        cell("http-nginx", "the same behind nginx", Setup::Nginx),
        cmtp("http-async", "the same behind **CMTP**, door and node, `async`", door),
        cmtp("http-wal", "the same, `wal`", Cmtp { mode: "wal", ..door }),
        cmtp("http-api", "the same as an API route, each proof stored, `async`", api),
        single(cell("curl", "`curl` to the gateway without the check", Setup::Curl)),
        single(cmtp("call", "`cmtp call`, one after the other", by(Caller::Shell))),
    ];
    // `tests/bench/run` builds the example if it is in the tree.
    cells.retain(|cell| stage.layered.is_some() || cell.key != "layered");
    cells.retain(|cell| stage.nginx.is_some() || cell.key != "http-nginx");
    cells
}

/// Resources that all cells share for the whole run.
pub(crate) struct Stage {
    pub(crate) program: PathBuf,
    pub(crate) cmtp: PathBuf,
    pub(crate) cmtpd: PathBuf,
    /// The example of a layered service.
    pub(crate) layered: Option<PathBuf>,
    /// Path of nginx, if installed.
    pub(crate) nginx: Option<PathBuf>,
    pub(crate) keys: Keys,
    /// URL of nats-server.
    pub(crate) nats: String,
    pub(crate) nats_server: Process,
    /// Identities of the caller and the layered service.
    pub(crate) caller: Person,
    pub(crate) service: Person,
    pub(crate) seconds: u64,
    pub(crate) size: u32,
    /// Created on first use.
    pub(crate) day: OnceLock<TempDir>,
}

impl Stage {
    /// The data of a node that is a day old.
    pub(crate) fn day(&self) -> anyhow::Result<&Path> {
        if self.day.get().is_none() {
            let made = self.day.set(make_day(self)?);
            ensure!(made.is_ok(), "cells are measured one after the other");
        }
        Ok(self.day.get().context("it was made")?.path())
    }
}

/// A cell's result in one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measure {
    pub(crate) rate: f64,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    /// CPU time of the server that the client connects to, in microseconds per request.
    pub(crate) cpu: f64,
}

/// Output of a load generator.
#[derive(Deserialize)]
struct Printed {
    requests: u64,
    errors: serde_json::Map<String, serde_json::Value>,
    requests_per_second: f64,
    p50_us: f64,
    p99_us: f64,
}

impl Cell {
    /// Starts the server, runs the load, and stops the server.
    pub(crate) fn measure(&self, stage: &Stage) -> anyhow::Result<Measure> {
        let load = Load {
            in_flight: self.in_flight,
            seconds: stage.seconds,
            size: self.size.unwrap_or(stage.size),
        };
        match &self.setup {
            Setup::Peer(peer, threads) => {
                let server = serve(stage, peer, *threads)?;
                let mut command = load_peer(stage, peer, server.word(0)?);
                command.args(["--threads", &threads.to_string()]);
                measure(load.arguments(&mut command), &server)
            }
            Setup::Bare(peer) => {
                let mut command = load_peer(stage, peer, &stage.nats);
                measure(load.arguments(&mut command), &stage.nats_server)
            }
            Setup::Curl => {
                let server = serve(stage, "gateway-unchecked", 2)?;
                let (_, port) = server.word(0)?.rsplit_once(':').context("a port")?;
                let mut command = Command::new("curl");
                command.args(["-sS", "--fail", "--data-raw", &load.body(), "--cacert"]);
                command.arg(stage.keys.certificate_file());
                command.arg(format!("https://localhost:{port}/echo"));
                shell::measure(&mut command, load, &server)
            }
            Setup::Nginx => {
                let (service, folder) = (serve(stage, "http", 2)?, tempfile::tempdir()?);
                let program = stage.nginx.as_ref().context("it is installed")?;
                let nginx = http::nginx(program, folder.path(), service.word(0)?)?;
                let socket = folder.path().join(http::SOCKET).display().to_string();
                measure(load.arguments(&mut load_peer(stage, "http", &socket)), &nginx)
            }
            Setup::Cmtp(cmtp) => cmtp.measure(load, stage),
        }
    }
}

impl Load {
    /// Adds these parameters to a load generator's command.
    pub(crate) fn arguments(self, command: &mut Command) -> &mut Command {
        let Self { in_flight, seconds, size } = self;
        let numbers =
            [in_flight.into(), seconds, size.into()].map(|number: u64| number.to_string());
        for (name, number) in ["--in-flight", "--seconds", "--size"].into_iter().zip(numbers) {
            command.args([name, &number]);
        }
        command
    }

    /// A body as text.
    pub(crate) fn body(self) -> String {
        "x".repeat(self.size as usize)
    }
}

pub(crate) fn serve(stage: &Stage, peer: &str, threads: usize) -> anyhow::Result<Process> {
    let mut command = Command::new(&stage.program);
    command.args(["serve", peer, "--threads", &threads.to_string(), "--nats", &stage.nats]);
    Process::start(command.arg("--keys").arg(stage.keys.folder()))
}

pub(crate) fn load_peer(stage: &Stage, peer: &str, address: &str) -> Command {
    let mut load = Command::new(&stage.program);
    load.args(["load", peer, address, "--keys"]).arg(stage.keys.folder());
    load
}

/// Runs a load generator against `server` and parses its output.
pub(crate) fn measure(load: &mut Command, server: &Process) -> anyhow::Result<Measure> {
    let before = server.cpu()?;
    let printed = output(load)?;
    let used = server.cpu()? - before;
    let printed: Printed = serde_json::from_str(&printed).with_context(|| printed.clone())?;
    ensure!(printed.errors.is_empty() && printed.requests > 0, "errors: {:?}", printed.errors);
    Ok(Measure {
        rate: printed.requests_per_second,
        p50: printed.p50_us,
        p99: printed.p99_us,
        cpu: used as f64 / printed.requests as f64,
    })
}

/// The value below which this share of sorted values lies.
pub(crate) fn quantile(sorted: &[f64], share: f64) -> f64 {
    let at = (sorted.len() as f64 * share) as usize;
    sorted.get(at.min(sorted.len().saturating_sub(1))).copied().unwrap_or(f64::NAN)
}

/// Number of keys that are read or written in rotation.
pub(crate) const KEYS: u64 = 10_000;
