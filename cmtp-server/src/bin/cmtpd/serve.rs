//! `cmtpd serve`.

use std::env;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::{Args, ValueEnum};
use cmtp_client::program::Shutdown;
use cmtp_client::session::{Login, LoginError};
use cmtp_client::{Client, ClientConfig, ConnectError, TokenError, Trust, Untrusted};
use cmtp_codec::PublicKey;
use cmtp_server::{Bound, Bus, Config, Http, Listener, Node, NodeError, raise_descriptor_limit};
use cmtp_spec::limits;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::terminal::{self, say};
use crate::{address_file, owner, service_manager};

/// Start the node.
///
/// Prints one line once it listens: address, DID, and how to pin it. Logs go to stderr; RUST_LOG sets how
/// much (such as RUST_LOG=cmtp_server=debug). IAM comes first: the node opens a session at itself, then starts its
/// services. On first start the node's key is made in the data directory;
/// whoever has that file is the node. SIGINT and SIGTERM end it in order: requests that came are answered
/// first; a second signal ends it at once. SIGHUP reads the configuration file again, and keeps
/// connections; a bad file changes nothing.
///
///   cmtpd serve
///   cmtpd serve --config cmtpd.toml --http 127.0.0.1:9433
///   cmtpd serve --listen 0.0.0.0:4433 --data /var/lib/cmtpd --log json --access-log
///   cmtpd serve --bus nats://127.0.0.1:4222 --config cmtpd.toml
///
/// Exit codes: 0 after a signal; 1 where it can't start, or its disk fails; 2 for usage.
#[derive(Args)]
#[command(verbatim_doc_comment, after_long_help = CONFIGURATION)]
pub(crate) struct Serve {
    /// Configuration file.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// UDP address to listen on; port 0 takes a free one [default: 127.0.0.1:4433]
    #[arg(long, value_name = "ADDRESS", value_parser = socket_address, overrides_with = "listen")]
    listen: Option<SocketAddr>,
    /// Directory for the node's key and journal [default: ~/.local/share/cmtpd]
    #[arg(long, value_name = "DIR", env = "CMTPD_DATA")]
    data: Option<PathBuf>,
    /// Where services outside of the process are reached: local (none), or the URL of NATS servers [default: local]
    ///
    /// Others on this machine see the command line: a URL with a password stands in the configuration file, or in CMTPD_BUS.
    #[arg(long, value_name = "BUS", env = "CMTPD_BUS", hide_env_values = true)]
    bus: Option<String>,
    /// Take routes with bus-auth = "none": whoever is on the bus can forge their callers and answers.
    #[arg(long)]
    insecure_bus: bool,
    /// Threads that serve connections, 1 to 256 [default: 1]
    ///
    /// Each connection stays on one. A client whose address changes may come to another and has to connect again, which
    /// the client library does. The journal and the bus have threads of their own, or share the first.
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
    /// TCP address of /healthz and /metrics, such as 127.0.0.1:9433 [default: not served]
    #[arg(long, value_name = "ADDRESS", value_parser = socket_address, overrides_with = "http")]
    http: Option<SocketAddr>,
    /// Begin a new transparency log: the data were restored, and lack what was done since the backup. Say it once.
    ///
    /// The new log cites the newest checkpoint that is known of the old one, for every auditor to see, and no writes are
    /// served for an hour: one of them may have been done already. What `cmtpd backup` copied of a node that ran needs no word.
    #[arg(long)]
    follow_log: bool,
    /// Interpret contracts, and make no machine code. A build without the feature wasmtime always does.
    #[arg(long, env = "CMTPD_INTERPRET", value_parser = clap::builder::FalseyValueParser::new())]
    interpret: bool,
    /// How the log is written.
    #[arg(long, value_enum, default_value_t = Log::Text)]
    log: Log,
    /// Log a line for each answer: who asked from where for what, the status, and how long it took.
    ///
    /// Neither arguments nor fields nor bodies stand there. What is logged is somebody's data: keep it no longer than you need it.
    #[arg(long)]
    access_log: bool,
}

/// Reads an address to listen on.
pub(crate) fn socket_address(text: &str) -> Result<SocketAddr, &'static str> {
    let expected = "expected an IP address and a port, such as 127.0.0.1:4433, or 0.0.0.0:4433 for all networks";
    text.parse().map_err(|_no_address| expected)
}

/// How the log is written.
#[derive(Clone, Copy, ValueEnum)]
enum Log {
    /// A line for people.
    Text,
    /// An object a line.
    Json,
}

impl Serve {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let filter = env::var(EnvFilter::DEFAULT_ENV).ok().filter(|filter| !filter.is_empty());
        // The NATS client tells of each attempt to connect again; the node says when the bus is lost, why, and when it is back.
        let mut filter = filter.unwrap_or_else(|| "info,async_nats=off".to_owned());
        if self.access_log {
            filter += ",access=debug";
        }
        let filter = EnvFilter::try_new(&filter)
            .with_context(|| format!("RUST_LOG={filter}: expected such as cmtp_server=debug"))?;
        let lines = terminal::start_log();
        let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(lines.clone());
        match self.log {
            Log::Text => log.with_ansi(terminal::has_colours()).init(),
            Log::Json => log.json().init(),
        }
        raise_descriptor_limit();
        // The allocator asks for huge pages. To clear two megabytes for each large head takes longer than to judge it.
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
            tracing::debug!(%error, "huge pages stay allowed");
        }
        let served = runtime()?.block_on(serve(self));
        lines.flush();
        served
    }

    fn config(&self) -> anyhow::Result<Config> {
        let mut config = match &self.config {
            Some(path) => Config::from_file(path)?,
            None => Config::default(),
        };
        config.listen = self.listen.unwrap_or(config.listen);
        config.http = self.http.or(config.http);
        config.threads = self.threads.unwrap_or(config.threads);
        if let Some(data) = &self.data {
            config.data = cmtp_client::text::path(data)?;
        }
        if let Some(bus) = self.bus.as_ref().filter(|bus| !bus.is_empty()) {
            config.bus = bus.parse::<Bus>().context("--bus or CMTPD_BUS")?;
        }
        config.insecure_bus = self.insecure_bus;
        config.follow_log = self.follow_log;
        config.compiler = (!self.interpret).then_some(crate::compile::ARGUMENT);
        Ok(config)
    }
}

/// What the system tells the node.
struct Signals {
    shutdown: Shutdown,
    hangup: Signal,
}

/// What a signal means.
enum Command {
    Stop,
    Reload,
}

impl Signals {
    fn new(hangup: Signal) -> std::io::Result<Self> {
        Ok(Self { shutdown: Shutdown::listen_as_server()?, hangup })
    }

    async fn next(&mut self) -> Command {
        tokio::select! {
            _ = self.shutdown.recv() => Command::Stop,
            _ = self.hangup.recv() => Command::Reload,
        }
    }

    /// Waits until the node is told to stop, and for nothing else: service managers send SIGHUP behind SIGTERM.
    async fn stop(&mut self) {
        while let Command::Reload = self.next().await {
            tracing::info!("the node stops: nothing is read again");
        }
    }
}

async fn serve(options: Serve) -> anyhow::Result<()> {
    // Before anything can be reloaded, so that no signal is missed, and none that asks for that ends the node.
    let hangup = signal(SignalKind::hangup()).context("can't wait for signals")?;
    let config = options.config()?;
    owner::used(&config.data);
    let node = Arc::new(Node::open(&config).await?);
    // Until here a signal to stop ends the process at once: a long journal is read for minutes, and a kill harms none.
    let mut signals = Signals::new(hangup).context("can't wait for signals")?;
    node.hold_services();
    let did = node.did();
    let report = node.journal_report();
    tracing::info!(entries = report.entries, torn = report.torn, "the journal is open");
    let mut sockets = Bound::sockets(&node, config.listen, config.threads)?.into_iter();
    let first = sockets.next().context("there is at least one socket")?;
    let listener = Arc::new(first.listen()?);
    let address = listener.address()?;
    let others = sockets.map(Thread::start).collect::<anyhow::Result<Vec<_>>>()?;
    if let Some(listen) = config.http {
        let http = Http::bind(Arc::clone(&node), listen).await;
        let http = http.with_context(|| {
            format!("can't serve HTTP on {listen}; choose another with --http or http.listen")
        })?;
        tracing::info!(address = %http.address()?, "/healthz and /metrics are served");
        tokio::spawn(http.with_hosts(&config.http_hosts).run());
    }
    let running = tokio::spawn({
        let listener = Arc::clone(&listener);
        async move { listener.run().await }
    });
    boot(&node, address, config.session.is_open).await?;
    let said = address_file::write(&config.data, address);
    // Once nothing is left that could keep it from starting.
    if matches!(options.log, Log::Json) && service_manager::is_there() {
        // Both go into one journal there, whose lines are all to be JSON.
        tracing::info!(%address, %did, "cmtpd listens");
    } else {
        say(format_args!("cmtpd listens on {address} as {did} ({})", how_to_call(address, did)))?;
    }
    service_manager::ready();
    let keeping = tokio::spawn({
        let node = Arc::clone(&node);
        async move { node.keep().await }
    });
    let failed = loop {
        tokio::select! {
            told = signals.next() => match told {
                Command::Reload => {
                    service_manager::reloading();
                    reload(&options, &node).await;
                    node.reload_policies().await;
                    service_manager::ready();
                }
                Command::Stop => break None,
            },
            // What is not durable must not be acknowledged, so there is nothing left to do.
            reason = node.failed() => break Some(reason),
        }
    };
    service_manager::stopping();
    if failed.is_none() {
        tracing::info!("stopping: no more requests are taken, those that came are finished");
        tokio::select! {
            left = listener.drain(Duration::from_secs(limits::DRAIN_TIMEOUT)) => match left {
                0 => tracing::info!("all requests were answered"),
                left => tracing::warn!(left, "some requests took too long and were cut off"),
            },
            () = signals.stop() => tracing::warn!("told again to stop: requests are cut off"),
        }
    }
    for thread in &others {
        thread.listener.close().await;
    }
    listener.close().await;
    others.into_iter().for_each(Thread::join);
    running.abort();
    keeping.abort();
    drop(said);
    node.summarize().await;
    node.close();
    match failed {
        Some(reason) => Err(anyhow!("the journal failed: {reason}")),
        None => Ok(()),
    }
}

/// A first call. Nobody can call an unspecified address such as 0.0.0.0.
fn how_to_call(address: SocketAddr, did: impl std::fmt::Display) -> String {
    if !address.ip().is_unspecified() {
        return format!("pin it: cmtp call --pin {did} cmtp://{address}/0xS:echo");
    }
    let port = address.port();
    format!("open UDP port {port}, then: cmtp call --pin {did} cmtp://THIS-HOST:{port}/0xS:echo")
}

/// Brings the node up in its order: IAM listens already; the node opens a session of its own there, as everybody does, and
/// then starts its services.
async fn boot(node: &Arc<Node>, address: SocketAddr, has_sessions: bool) -> anyhow::Result<()> {
    if has_sessions {
        tracing::info!("IAM is up; the node opens its own session");
        match own_session(node, address).await {
            Ok(persona) => tracing::info!(%persona, "the node has its session"),
            // Whoever else asks is told the same, until there is room, or somebody sets the clock.
            Err(error) if error.is_retryable() || error.is_of_the_clock() => {
                node.warn_of_own_session(Some(&error));
                tokio::spawn(open_later(Arc::clone(node), address));
            }
            Err(error) => return Err(anyhow!("the node can't open a session at itself: {error}")),
        }
    }
    node.start_services();
    tracing::info!("the services are up");
    Ok(())
}

/// Opens the node's own session as soon as it can be.
async fn open_later(node: Arc<Node>, address: SocketAddr) {
    loop {
        tokio::time::sleep(AGAIN).await;
        if own_session(&node, address).await.is_ok() {
            return node.warn_of_own_session(None);
        }
    }
}

async fn own_session(node: &Node, address: SocketAddr) -> Result<PublicKey, BootError> {
    let client = Client::new(ClientConfig::new(Arc::new(node.identity()?)))?;
    let own = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let address = SocketAddr::new(own, address.port());
    let connection = client.connect(address, "localhost", Trust::Pinned(node.did())).await?;
    let login = Login { recovery: connection.identity().recovery(), ..Login::default() };
    connection.begin_login(&login).await?.consent().await?;
    client.close().await;
    Ok(connection.identity().did())
}

/// Why the node has no session of its own.
#[derive(Debug, thiserror::Error)]
enum BootError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Client(#[from] TokenError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Login(#[from] LoginError),
}

impl BootError {
    /// Whether a clock is off: this machine's, or where the node's keys were made.
    const fn is_of_the_clock(&self) -> bool {
        matches!(self, Self::Connect(ConnectError::Untrusted(Untrusted::NotYetValid { .. })))
    }

    /// Whether it may go better later: callers may have taken all the room there is.
    const fn is_retryable(&self) -> bool {
        match self {
            Self::Connect(error) => error.is_retryable(),
            Self::Login(error) => error.is_retryable(),
            Self::Node(_) | Self::Client(_) => false,
        }
    }
}

/// A thread that serves the connections of one socket.
struct Thread {
    listener: Arc<Listener>,
    thread: JoinHandle<()>,
}

impl Thread {
    /// Starts it, and waits until it listens.
    fn start(socket: Bound) -> anyhow::Result<Self> {
        let (listening, is_listening) = mpsc::channel();
        let thread = thread::Builder::new().name("cmtpd-quic".to_owned());
        let thread = thread.spawn(move || {
            let runtime = match runtime() {
                Ok(runtime) => runtime,
                Err(error) => return drop(listening.send(Err(error.into()))),
            };
            runtime.block_on(async {
                let listener = match socket.listen() {
                    Ok(listener) => Arc::new(listener),
                    Err(error) => return drop(listening.send(Err(anyhow::Error::from(error)))),
                };
                if listening.send(Ok(Arc::clone(&listener))).is_ok() {
                    listener.run().await;
                    // Until its peers were told.
                    listener.close().await;
                }
            });
        })?;
        let listener = is_listening.recv().context("a thread ended before it listened")??;
        Ok(Self { listener, thread })
    }

    /// Waits for its end, which closing its listener brings.
    fn join(self) {
        // One that panicked said so.
        let _panicked = self.thread.join();
    }
}

/// Connections and what they ask for stay on one thread.
fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

async fn reload(options: &Serve, node: &Node) {
    if let Err(error) = node.renew_keys().await {
        tracing::error!(%error, "the keys of before stay in use");
    }
    let reloaded = match options.config() {
        Ok(config) => node.reload(&config).await.map_err(anyhow::Error::from),
        Err(error) => Err(error),
    };
    match reloaded {
        Ok(unchanged) => {
            node.warn_of_configuration(None);
            tracing::info!("the configuration was reloaded");
            for key in unchanged {
                tracing::warn!(key, "changed in the file, and stays as it is until the next start");
            }
        }
        Err(error) => {
            let error = format!("{error:#}");
            tracing::error!(error, "the old configuration stays in force");
            node.warn_of_configuration(Some(&error));
        }
    }
}

/// Between two attempts at a session of the node's own.
const AGAIN: Duration = Duration::from_secs(10);

const CONFIGURATION: &str = "\
Configuration file: `cmtpd init` writes one that says every key, its default and what it is for. Flags win over it.

0xS:echo, 0xS:time, 0xS:time:ticks, 0xS:whoami, 0xE:audit and State (0xS:ADDRESS:KEY, 0xSW:ADDRESS:KEY) are always there.
Policies decide what of a token's scope is allowed: see cmtpd policy --help. A change of them needs no signal.
SIGHUP reads the file and the node's keys again; listen, threads, data, http, audit, policy, limits and segment-bytes need a new start.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecified_address_is_not_offered_as_a_url() {
        let hint = how_to_call(([0, 0, 0, 0], 4433).into(), "DID");
        assert!(hint.contains("UDP port 4433") && !hint.contains("0.0.0.0"), "{hint}");
        assert!(how_to_call(([127, 0, 0, 1], 4433).into(), "DID").contains("//127.0.0.1:4433/"));
    }
}
