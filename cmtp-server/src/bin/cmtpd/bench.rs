//! `cmtpd bench`.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};
use cmtp_base::clock;
use cmtp_client::bus::{self, BusUrl};
use cmtp_client::load::{Load, Report};
use cmtp_client::program::Shutdown;
use cmtp_client::{Channel, Client, ClientConfig, Identity, Trust};
use cmtp_codec::{Fqmn, Pattern, PublicKey, Scope};
use cmtp_server::{Bus, Grant, NodeKeys};
use cmtp_spec::limits;
use futures::StreamExt;
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::output::Output;

/// Benchmark a temporary node on this machine.
///
/// The node runs in a separate process on a free loopback port. Its keys and journal are in a
/// temporary directory under TMPDIR, so journal mode wal also measures that disk. With --bus, calls
/// go over NATS to an echo service in the benchmark process. The node and its directory are removed
/// afterwards.
///
///   cmtpd bench
///   cmtpd bench --journal async --in-flight 256 --seconds 10 --json
///   cmtpd bench --bus nats://127.0.0.1:4222
///
/// To benchmark a node that is already running, use `cmtp bench`.
///
/// Exit codes: 0 if every request got a response with a status below 400; 1 otherwise; 2 for a
/// usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Bench {
    /// Journal mode.
    #[arg(long, value_enum, default_value_t = BenchJournalMode::Wal)]
    journal: BenchJournalMode,
    /// URL of a NATS server for the echo service, or `local` to use the one in the node.
    ///
    /// Other users of this machine can see the command line. Put a URL with a password in
    /// CMTPD_BUS.
    #[arg(
        long,
        value_name = "BUS",
        env = "CMTPD_BUS",
        hide_env_values = true,
        default_value = "local"
    )]
    bus: String,
    /// Size of each request body in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = RangedU64ValueParser::<u64>::new().range(0..=limits::BODY_MAX))]
    size: u64,
    /// Number of requests in flight, across all connections.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = RangedU64ValueParser::<u32>::new().range(1..=100_000))]
    in_flight: u32,
    /// Number of connections to spread the requests over, each with its own socket.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = RangedU64ValueParser::<u32>::new().range(1..=10_000))]
    connections: u32,
    /// Sign requests, as writes must be. Signing and verifying then dominate the cost on both
    /// sides.
    #[arg(long)]
    signed: bool,
    /// Fully verify one response in N, and check only the status of the others. This leaves more
    /// CPU time for the node.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = RangedU64ValueParser::<u64>::new().range(1..))]
    verify: u64,
    /// Number of seconds to send requests for.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = |it: &str| cmtp_client::text::seconds(it, SECONDS_MAX))]
    seconds: u64,
    #[command(flatten)]
    output: Output,
}

/// The journal mode of the temporary node.
#[derive(Clone, Copy, ValueEnum)]
enum BenchJournalMode {
    /// Make each entry durable before the response is sent.
    Wal,
    /// Make each entry durable shortly after the response; receipts state this.
    Async,
}

impl Bench {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        // Parsed here because clap would echo an invalid URL, including its password.
        let bus = self.bus.parse().context("--bus or CMTPD_BUS")?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        // On a signal or an error, dropping the future stops the node.
        let report = runtime.block_on(Shutdown::listen()?.or(self.bench(&bus)));
        let report = report.map_err(|signal| anyhow!("stopped by {signal}"))??;
        self.output.print(&report.to_json(), &report)?;
        ensure!(report.is_clean(), "some requests were rejected or lost");
        Ok(())
    }

    async fn bench(&self, bus: &Bus) -> anyhow::Result<Report> {
        if let Bus::Nats(url) = bus {
            let (ready, is_ready) = oneshot::channel();
            let url = url.clone();
            // The service gets its own thread, like an external one. It runs until the process
            // exits.
            std::thread::spawn(move || echo_on_nats(&url, ready));
            let ready = is_ready.await.context("the echo service exited")?;
            ready.with_context(|| format!("can't start the echo service on {bus}"))?;
        }
        let node = Node::start(&self.config(bus)).await?;
        let identity = Arc::new(Identity::ephemeral()?);
        let config = ClientConfig {
            token: Some(node.grant(identity.did())?),
            ..ClientConfig::new(identity)
        };
        let mut channels = Vec::new();
        for _ in 0..self.connections {
            let client = Client::new(config.clone())?.without_tunnels();
            let (host, port) = (node.address.ip().to_string(), node.address.port());
            let channel = Channel::new(client, host, port, Trust::Pinned(node.did));
            channel.connect().await?;
            channels.push(channel);
        }
        let target = match bus {
            Bus::Nats(_) => ON_NATS,
            _ => "0xS:echo",
        };
        let targets = vec![Fqmn::parse(target)?; usize::try_from(self.in_flight)?];
        let span = Duration::from_secs(self.seconds);
        let mut load = Load::new(targets).size(usize::try_from(self.size)?).lasts(span);
        load = load.verify(self.verify);
        if self.signed {
            load = load.signed();
        }
        let mut running = load.start(channels)?;
        running.ended().await?;
        Ok(running.finish().await)
    }

    fn config(&self, bus: &Bus) -> String {
        let mode = match self.journal {
            BenchJournalMode::Wal => "wal",
            BenchJournalMode::Async => "async",
        };
        let journal = format!("[journal]\nmode = \"{mode}\"\n");
        match bus {
            Bus::Nats(url) => format!(
                "bus = {:?}\n{journal}[[route]]\ntarget = \"{ON_NATS}\"\nto = \"nats:{}\"\n",
                format!("nats={}", url.reveal()),
                subject(),
            ),
            _ => journal,
        }
    }
}

/// A node in a child process, which is killed on drop.
struct Node {
    child: Child,
    data: TempDir,
    address: SocketAddr,
    did: PublicKey,
}

impl Node {
    /// Runs `cmtpd serve` with this configuration.
    async fn start(config: &str) -> anyhow::Result<Self> {
        let data = tempfile::Builder::new().prefix("cmtpd-bench-").tempdir()?;
        let file = data.path().join("cmtpd.toml");
        std::fs::write(&file, config).with_context(|| file.display().to_string())?;
        let did = NodeKeys::load_or_create(data.path())?.public();
        let program = std::env::current_exe().context("can't locate the cmtpd executable")?;
        let mut command = Command::new(program);
        command.args(["serve", "--listen", "127.0.0.1:0", "--config"]).arg(&file);
        command.arg("--data").arg(data.path()).stdin(Stdio::null()).stdout(Stdio::piped());
        if std::env::var_os("RUST_LOG").is_none_or(|filter| filter.is_empty()) {
            command.env("RUST_LOG", "warn");
        }
        let child = command.spawn().context("can't start the node")?;
        let mut node = Self { child, data, address: ([127, 0, 0, 1], 0).into(), did };
        let stdout = node.child.stdout.take().context("the node's standard output is not piped")?;
        node.address = tokio::task::spawn_blocking(move || address(stdout)).await??;
        Ok(node)
    }

    fn grant(&self, to: PublicKey) -> anyhow::Result<String> {
        let scope = Scope::new(vec![Pattern::parse("0xS:**")?], Vec::new())?;
        let grant = Grant { to, scope, lifetime: Duration::from_secs(limits::TOKEN_LIFETIME_MAX) };
        Ok(grant.mint(&NodeKeys::load_or_create(self.data.path())?, clock::now_seconds())?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The node may have exited already. Its data is discarded, so it needs no graceful
        // shutdown.
        let _exited = self.child.kill();
        let _exited = self.child.wait();
    }
}

/// Reads the node's address from its `listens on` line.
fn address(stdout: ChildStdout) -> anyhow::Result<SocketAddr> {
    let line = BufReader::new(stdout).lines().next();
    let line = line.context("the node exited during startup; see its log on standard error")??;
    let word = line.split_whitespace().nth(3);
    word.and_then(|word| word.parse().ok()).with_context(|| format!("no address in {line:?}"))
}

/// Runs a plain NATS echo service until the process exits. Signals `ready` once it listens.
fn echo_on_nats(url: &BusUrl, ready: oneshot::Sender<anyhow::Result<()>>) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return drop(ready.send(Err(error.into()))),
    };
    runtime.block_on(async {
        let (client, mut requests) = match listen(url).await {
            Ok(listening) => listening,
            Err(error) => return drop(ready.send(Err(error))),
        };
        if ready.send(Ok(())).is_err() {
            return;
        }
        while let Some(request) = requests.next().await {
            if let Some(inbox) = request.reply
                && client.publish(inbox, request.payload).await.is_err()
            {
                return;
            }
        }
    });
}

async fn listen(url: &BusUrl) -> anyhow::Result<(async_nats::Client, async_nats::Subscriber)> {
    let client = bus::connect(url.reveal(), "cmtpd bench").await?;
    let requests = client.subscribe(subject()).await?;
    client.flush().await?;
    Ok((client, requests))
}

/// Returns a subject for this process, so that two benchmarks can share a NATS server.
fn subject() -> String {
    format!("cmtpd-bench.{}", std::process::id())
}

/// The target that is routed to the NATS service.
const ON_NATS: &str = "0xS:0x001:bench";
/// Maximum duration. The token must outlive the run by a minute, for the requests in flight.
const SECONDS_MAX: u64 = limits::TOKEN_LIFETIME_MAX - 60;
