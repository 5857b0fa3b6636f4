//! `cmtpd serve`.

mod boot;
mod https;
mod joining;
mod member;
mod reload;
mod runtimes;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_base::program::raise_descriptor_limit;
use cmtp_client::program::Shutdown;
use cmtp_client_audit::archive::Archive;
use cmtp_codec::PublicKey;
use cmtp_codec::http::ApiName;
use cmtp_server::https::Https;
use cmtp_server::{Bound, Bus, Config, Http, Listener, Node, NodeError, NodeKeys};
use cmtp_server_core::config::withhold_at_added_apis;
use cmtp_server_core::telemetry::Spans;
use cmtp_server_node::archive::{ArchiveState, check_identity, compare_with_archive};
use cmtp_spec::limits;
use futures::future::join_all;
use jiff::Timestamp;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::reload::Requests;
use crate::serve::boot::boot;
use crate::serve::https::{HttpsFlags, Serving};
use crate::serve::joining::MemberFlags;
use crate::serve::runtimes::{Runtimes, runtime};
use crate::tcp::{Inherited, read_certificate};
use crate::terminal::{self, LogFormat, print_line};
use crate::{address_file, log_filter, owner, service_manager};

/// Start the node.
///
/// Once the node listens, it prints one line with its address, its DID and a command that pins it.
/// Logs go to standard error, filtered by RUST_LOG (such as RUST_LOG=cmtp_server=debug). If
/// OTEL_EXPORTER_OTLP_ENDPOINT names an OpenTelemetry collector, the node sends it the spans of each call.
///
/// The first start creates the node's key in the data directory. Anyone who has that file can
/// impersonate the node. On every start, the identity service (IAM) comes up first. The node opens
/// its own session there, and then starts the other services.
///
/// SIGINT and SIGTERM stop the node after the requests in flight have finished. A second signal
/// stops it at once. `cmtpd reload` and SIGHUP reload the configuration file without closing
/// connections. An invalid file changes nothing.
///
/// On the data directory of a cluster member, this starts that member: see `cmtpd cluster --help`.
/// With --members, a machine that is not a member yet waits until it can join.
///
///   cmtpd serve
///   cmtpd serve --api orders=http://127.0.0.1:8080 --https localhost:8443
///   cmtpd serve --api orders=http://127.0.0.1:8080 --https api.example.com --acme
///   cmtpd serve --https node.example.com --acme --tunnel
///   cmtpd serve --config cmtpd.toml --http 127.0.0.1:9433
///   cmtpd serve --listen 0.0.0.0:4433 --data /var/lib/cmtpd --log json --access-log
///   cmtpd serve --bus nats://127.0.0.1:4222 --config cmtpd.toml
///   cmtpd serve --members a,b,c --member-address a --join-secret-file /etc/cmtpd/join.secret
///
/// Exit codes: 0 after a signal; 1 if the node can't start or its disk fails; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment, after_long_help = AFTER_HELP)]
pub(crate) struct Serve {
    /// Configuration file.
    #[arg(long, value_name = "FILE", env = "CMTPD_CONFIG")]
    config: Option<PathBuf>,
    /// Serve an API, such as shop=nats:shop or orders=http://127.0.0.1:8080; may be repeated.
    ///
    /// This is short for a route with `api` and `to`. With nats:PREFIX and --bus, the target 0xSW:NAME:a:b
    /// and the path /a/b go to the subject PREFIX.a.b. Repeat a name to give an HTTP API several upstreams.
    ///
    /// Callers use the API with `cmtp call`, through --https, or through `cmtp door --for NAME`.
    /// `cmtpd policy allow` gives them access. Without --https, and if the node and the API both listen on
    /// loopback addresses, every user of this machine may use the API until one of your policies names it.
    /// That does not apply if --bus has credentials.
    #[arg(long, value_name = "NAME=URL", value_parser = api)]
    api: Vec<(ApiName, String)>,
    /// Store only hashes of the requests and responses at this path of --api, such as /login; may be repeated.
    ///
    /// A * at the end matches the rest of the path, and a * elsewhere matches one segment. In a
    /// configuration file, use withhold-request and withhold-response.
    #[arg(long, value_name = "PATH", requires = "api")]
    withhold: Vec<String>,
    #[command(flatten)]
    https: HttpsFlags,
    /// UDP address to listen on; port 0 picks a free port [default: 127.0.0.1:4433]
    #[arg(long, value_name = "ADDRESS", value_parser = socket_address, overrides_with = "listen")]
    listen: Option<SocketAddr>,
    /// Directory for the node's keys and journal [default: ~/.local/share/cmtpd]
    #[arg(long, value_name = "DIR", env = "CMTPD_DATA")]
    data: Option<PathBuf>,
    /// URL of the NATS servers that services listen on, or `local` for no NATS [default: local]
    ///
    /// Other users of this machine can see the command line. Put a URL with a password in the
    /// configuration file or in CMTPD_BUS.
    #[arg(long, value_name = "BUS", env = "CMTPD_BUS", hide_env_values = true)]
    bus: Option<String>,
    /// Accept routes with bus-auth = "none". Any NATS client can then forge their callers and
    /// responses.
    #[arg(long)]
    insecure_bus: bool,
    /// Number of threads that serve QUIC connections, 1 to 256 [default: 1]
    ///
    /// Each connection stays on one thread. A client whose address changes may reach another thread
    /// and must reconnect, which the client library does. The journal and NATS use their own
    /// threads or share the first.
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
    /// TCP address for the HTTP endpoints, such as 127.0.0.1:9433 [default: not served]
    ///
    /// The endpoints are /healthz, /metrics, /log (the transparency log) and
    /// /.well-known/jwks.json.
    #[arg(long, value_name = "ADDRESS", value_parser = socket_address, overrides_with = "http")]
    http: Option<SocketAddr>,
    /// Start a new transparency log after restoring older data. Pass it only once.
    ///
    /// The new log cites the latest known checkpoint of the old one, so every auditor can see the
    /// restore. Retried writes are rejected for an hour, because they may have been executed already.
    /// It is not needed after `cmtpd restore`. All access in the older data works again.
    #[arg(long)]
    follow_log: bool,
    /// Start a new node even if archive.url has the archive of another.
    ///
    /// Erasure and retention do not apply to the other node's archived calls. After a lost disk, use
    /// `cmtpd restore`.
    #[arg(long)]
    new_identity: bool,
    /// Create no new node or cluster after this time, such as 2027-01-31T12:00:00Z [default: no limit]
    ///
    /// A lost disk then does not give callers another DID. An empty data directory can still join its cluster or fleet.
    #[arg(long, value_name = "TIME", env = "CMTPD_CREATE_UNTIL")]
    create_until: Option<String>,
    /// Start a single node or a cluster even if its archive cannot be read.
    ///
    /// Without this, the node waits for the storage. With it, an older copy of the data directory
    /// accepts removed API keys and signs a log that conflicts with the archived one, until the node
    /// can reach the storage.
    #[arg(long, env = "CMTPD_SKIP_ARCHIVE_CHECK", value_parser = clap::builder::FalseyValueParser::new())]
    skip_archive_check: bool,
    /// Interpret contracts instead of compiling them. A build without the wasmtime feature always
    /// does.
    #[arg(long, env = "CMTPD_INTERPRET", value_parser = clap::builder::FalseyValueParser::new())]
    interpret: bool,
    /// Log format.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log: LogFormat,
    /// Log one line per response, with the user, address, path or target, status, duration and trace ID.
    ///
    /// This is the same as `access-log = true` in the configuration file. Queries, arguments, other fields and
    /// bodies are not logged. The log still contains personal data, so store it no longer than you need it.
    #[arg(long)]
    access_log: bool,
    #[command(flatten)]
    member: MemberFlags,
}

/// Parses a listen address.
pub(crate) fn socket_address(text: &str) -> Result<SocketAddr, &'static str> {
    let expected = "expected an IP address and a port, such as 127.0.0.1:4433, or 0.0.0.0:4433 for all interfaces";
    text.parse().map_err(|_no_address| expected)
}

/// Parses the value of `--create-until`.
pub(crate) fn creation_time(flag: &Option<String>) -> anyhow::Result<Option<Timestamp>> {
    let Some(time) = joining::given(flag) else { return Ok(None) };
    let expected =
        || format!("--create-until {time}: expected a time such as 2027-01-31T12:00:00Z");
    time.parse().map(Some).with_context(expected)
}

/// Parses the value of `--api`.
fn api(text: &str) -> Result<(ApiName, String), String> {
    let expected = "expected NAME=URL, such as orders=http://127.0.0.1:8080 or shop=nats:shop";
    let parts = text.split_once('=');
    let is_url =
        |url: &str| ["http://", "https://", "unix:", "nats:"].iter().any(|it| url.starts_with(it));
    let (name, url) = parts.filter(|(_, url)| is_url(url)).ok_or(expected)?;
    Ok((name.parse::<ApiName>().map_err(|error| error.to_string())?, url.to_owned()))
}

impl Serve {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        // This may change the user, which must precede all other threads.
        let (inherited, config) = (Inherited::take()?, self.config()?);
        let filter = log_filter::from_env(self.access_log || config.access_log)?;
        owner::assume(&config.data)?;
        let lines = terminal::start_filtered_log(filter);
        let spans = Spans::start("cmtpd", read_certificate);
        raise_descriptor_limit();
        // The allocator requests huge pages. Zeroing 2 MB for each large request head takes longer
        // than verifying it.
        cmtp_base::platform::disable_huge_pages();
        let runtimes = Runtimes::new(self.https.has_gateway(&config), config.https.is_some())?;
        let served = runtimes.main().block_on(serve(self, inherited, runtimes.gateway()));
        runtimes.shut_down();
        spans.stop();
        lines.flush();
        served
    }

    /// Returns the reason why the data directory must not get a new node, if it has none.
    fn creation_error(&self, config: &Config) -> anyhow::Result<Option<String>> {
        // A fleet's new node needs the maintenance job, which has the same option.
        let time = creation_time(&self.create_until)?.filter(|_| config.fleet.is_none());
        let Some(time) = time else { return Ok(None) };
        Ok((time < Timestamp::now() && !NodeKeys::is_in(&config.data)).then(|| {
            format!(
                "{} has no node, and --create-until allowed a new one only until {time}; run `cmtpd restore`. \
                 For a new DID, set a later time, or uninstall the Helm chart and install it again",
                config.data.display()
            )
        }))
    }

    /// Opens a node that is no member of a cluster, and compares it with its archive.
    async fn open(&self, config: &Config) -> anyhow::Result<Node> {
        if !self.new_identity {
            check_identity(config, !self.skip_archive_check).await?;
        }
        if let Some(error) = self.creation_error(config)? {
            anyhow::bail!(error);
        }
        let node = Node::open(config).await?;
        node.check_archive().await?;
        if !self.skip_archive_check {
            compare_with_archive(&node).await?;
        }
        Ok(node)
    }

    fn config(&self) -> anyhow::Result<Config> {
        let mut config = match &self.config {
            Some(path) => owner::read_config(path, self.data.is_none())?,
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
        for (name, url) in &self.api {
            config.add_api(name, url).with_context(|| {
                format!("--api {name} (for other settings, use a [[route]] in --config)")
            })?;
        }
        withhold_at_added_apis(&mut config, &self.withhold).context("--withhold")?;
        self.https.apply(&mut config)?;
        // [ARC-17] A witness that has seen the copy's log would keep the real node from starting.
        if ArchiveState::of(&config.data).is_test() {
            config.log.witnesses.clear();
            config.audit.stream = false;
            // [ARC-17] The copy admits callers whom the real node has removed since.
            config.listen = on_loopback(config.listen);
            config.http = config.http.map(on_loopback);
            let address = config.https_address().map(on_loopback);
            if let Some(https) = &mut config.https {
                https.listen = address;
            }
        }
        config.insecure_bus = self.insecure_bus;
        config.follow_log = self.follow_log;
        config.compiler = (!self.interpret).then_some(crate::compile::ARGUMENT);
        Ok(config)
    }
}

fn on_loopback(address: SocketAddr) -> SocketAddr {
    if address.ip().is_loopback() { address } else { (Ipv4Addr::LOCALHOST, address.port()).into() }
}

/// The signals that the node handles.
struct Signals {
    shutdown: Shutdown,
    hangup: Signal,
}

/// The action that a signal requests.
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

    /// Waits for a stop signal. Ignores SIGHUP, which service managers may send after SIGTERM.
    async fn stop(&mut self) {
        while let Command::Reload = self.next().await {
            tracing::info!("ignoring SIGHUP: the node is stopping");
        }
    }
}

async fn serve(options: Serve, inherited: Inherited, gateway: &Handle) -> anyhow::Result<()> {
    // Handle SIGHUP first, so that an early one is neither missed nor fatal.
    let hangup = signal(SignalKind::hangup()).context("can't install signal handlers")?;
    let config = options.config()?;
    let member = owner::as_operator(|| options.member.config())?;
    config.check()?;
    let listen = || {
        let setting = "--https HOST:PORT or https.listen";
        config.https_address().map(|address| inherited.or_listen(address, setting)).transpose()
    };
    if member.is_some() || cmtp_server::cluster::is_member(&config.data) {
        // A member finds these errors only when it leads.
        anyhow::ensure!(config.fleet.is_none(), NodeError::FleetMember);
        if let Some(archive) = &config.archive {
            Archive::open(&archive.url, archive.keys.as_ref())?;
        }
        return member::serve(&options, &config, member, hangup, listen()?, gateway).await;
    }
    let node = Arc::new(options.open(&config).await?);
    // A load balancer must not reach a node that its fleet has not certified.
    let mut listen_later = Some(listen);
    let port = listen_later
        .take_if(|_| !node.is_waiting_for_fleet())
        .map_or(Ok(None), |listen| listen())?;
    options.https.prepare(&node, &config).await?;
    let https =
        options.https.start(&config, || Https::of_node(&node, &config, read_certificate))?;
    // Until here a stop signal kills the process. That is safe, and reading a long journal can
    // take minutes.
    let mut signals = Signals::new(hangup).context("can't install signal handlers")?;
    node.hold_services();
    let did = node.did();
    let report = node.journal_report();
    let retention_hours = config.retention.age.map(|age| age.as_secs() / 3600);
    tracing::info!(
        entries = report.entries,
        torn = report.torn,
        retention_hours,
        "the journal is open"
    );
    let mut sockets = Bound::sockets(&node, config.listen, config.threads)?.into_iter();
    let here = config.https.is_none().then(|| sockets.next()).flatten();
    let here = here.map(Bound::listen).transpose()?.map(Arc::new);
    let others = sockets.map(ListenerThread::start).collect::<anyhow::Result<Vec<_>>>()?;
    let listener = here.as_ref().or(others.first().map(|it| &it.listener));
    let listener = Arc::clone(listener.context("no socket was bound")?);
    let address = listener.address()?;
    if let Some(listen) = config.http {
        serve_http(Http::bind(Arc::clone(&node), listen).await, &config, https.as_deref())?;
    }
    let running = here.map(|listener| tokio::spawn(async move { listener.run().await }));
    // [ARC-17] A rehearsal rejects every login.
    let has_sessions = config.session.is_open && !ArchiveState::of(&config.data).is_test();
    boot(&node, address, has_sessions).await?;
    let published = address_file::write(&config.data, address);
    let start = |port: Option<TcpListener>| {
        let Some(https) = https.clone() else { return Ok(None) };
        options.https.start(&config, || Serving::start(https, port, &config, gateway))
    };
    let mut serving = if listen_later.is_none() { start(port)? } else { None };
    // Announce the node only when startup can no longer fail.
    announce(&options, address, did)?;
    if listen_later.is_some() {
        tracing::info!("waiting for the fleet's maintenance job to certify this node");
    }
    let maintenance = tokio::spawn({
        let node = Arc::clone(&node);
        async move { node.keep().await }
    });
    let mut requests = Requests::listen(&config.data);
    let failed = loop {
        tokio::select! {
            () = node.certified(), if listen_later.is_some() => {
                serving = start(listen_later.take().map_or(Ok(None), |listen| listen())?)?;
            }
            reason = node.superseded() => break Some(reason),
            signal = signals.next() => match signal {
                Command::Reload => drop(reload::apply(&options, &config, &node).await),
                Command::Stop => break None,
            },
            request = requests.next() => {
                if let Some(file) = &request.policy_file {
                    let pipeline = node.pipeline();
                    pipeline.iam.policies.load_written(&pipeline.ledger, file).await;
                    continue;
                }
                let report = reload::apply(&options, &config, &node).await;
                let https = serving.as_ref().map(|it| Arc::clone(&it.https));
                tokio::spawn(reload::respond(request, report, Arc::clone(&node), https));
            }
            // Without a working journal, no request can be acknowledged.
            reason = node.failed() => break Some(format!("the journal failed: {reason}")),
        }
    };
    drop(requests);
    service_manager::stopping();
    if failed.is_none() {
        tracing::info!("stopping: accepting no more requests, and finishing those in flight");
        tokio::select! {
            left = drain(&node, &listener, serving) => match left {
                0 => tracing::info!("all requests have finished"),
                left => tracing::warn!(left, "some requests did not finish in time and were cancelled"),
            },
            () = signals.stop() => tracing::warn!("second stop signal: cancelling the requests in flight"),
        }
    }
    // All at once, so that their deadlines do not add up.
    let closing = others.iter().map(|thread| thread.listener.close());
    tokio::join!(join_all(closing), listener.close());
    others.into_iter().for_each(ListenerThread::join);
    running.iter().for_each(tokio::task::JoinHandle::abort);
    maintenance.abort();
    drop(published);
    node.summarize().await;
    node.close();
    tokio::select! {
        () = node.close_archive() => {}
        () = signals.stop() => {}
    }
    match failed {
        Some(reason) => Err(anyhow!(reason)),
        None => Ok(()),
    }
}

/// Waits for the requests in flight, and returns the number that did not finish in time.
async fn drain(node: &Node, listener: &Listener, serving: Option<Serving>) -> usize {
    let time = Duration::from_secs(limits::DRAIN_TIMEOUT);
    let https = async {
        let Some(serving) = serving else { return };
        serving.https.stop_with(node).await;
        serving.finish().await;
    };
    tokio::join!(listener.drain(time), tokio::time::timeout(node.stop_delay() + time, https)).0
}

/// Serves the HTTP endpoints, if their address could be bound.
fn serve_http(
    bound: std::io::Result<Http>,
    config: &Config,
    https: Option<&Https>,
) -> anyhow::Result<()> {
    let mut http = bound.with_context(|| http_error(config))?;
    if let Some(https) = https.filter(|_| config.https.is_some()) {
        http = https.report_to(http);
    }
    tracing::info!(address = %http.address()?, "/healthz and /metrics are served");
    tokio::spawn(http.with_hosts(&config.http_hosts).run());
    Ok(())
}

/// Returns the error for an HTTP address that cannot be bound.
fn http_error(config: &Config) -> String {
    let listen = config.http.map(|listen| listen.to_string()).unwrap_or_default();
    format!("can't serve HTTP on {listen}; choose another address with --http or http.listen")
}

/// Tells the user and the service manager that the node listens.
fn announce(options: &Serve, address: SocketAddr, did: PublicKey) -> anyhow::Result<()> {
    if options.log == LogFormat::Json && service_manager::is_present() {
        // Nobody reads a hint in the service manager's log.
        tracing::info!(%address, %did, "cmtpd listens");
    } else {
        print_line(format_args!(
            "{LISTENS_ON}{address} as {did} ({})",
            first_call_hint(address, did)
        ))?;
    }
    service_manager::ready();
    Ok(())
}

/// Suggests a first call. An unspecified address such as 0.0.0.0 is replaced by a placeholder.
fn first_call_hint(address: SocketAddr, did: impl std::fmt::Display) -> String {
    if !address.ip().is_unspecified() {
        return format!("pin it: cmtp call --pin {did} cmtp://{address}/0xS:echo");
    }
    let port = address.port();
    format!("open UDP port {port}, then: cmtp call --pin {did} cmtp://THIS-HOST:{port}/0xS:echo")
}

/// A thread that serves the connections of one socket.
struct ListenerThread {
    listener: Arc<Listener>,
    thread: JoinHandle<()>,
}

impl ListenerThread {
    /// Starts the thread and waits until it listens.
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
                    // Wait until the peers have been notified of the close.
                    listener.close().await;
                }
            });
        })?;
        let listener = is_listening.recv().context("a listener thread exited during startup")??;
        Ok(Self { listener, thread })
    }

    /// Waits for the thread to exit. Close its listener first.
    fn join(self) {
        // The panic hook has already logged any panic.
        let _panicked = self.thread.join();
    }
}

/// The start of the first line of output. The demo reads the address after it.
pub(crate) const LISTENS_ON: &str = "cmtpd listens on ";
const AFTER_HELP: &str = "\
Run `cmtpd init` to create a configuration file that documents every key and its default. Flags override the file.

These targets are built in: 0xS:echo, 0xS:time, 0xS:time:ticks, 0xS:whoami, 0xE:audit, and State, the key-value \
store (0xS:ADDRESS:KEY, 0xSW:ADDRESS:KEY).

Policies decide which requests within a token's scope are allowed (see `cmtpd policy --help`). They reload without a \
signal.

`cmtpd reload` and SIGHUP reload the configuration file and the node's keys. Changes to listen, threads, data, access-log, https.listen, [http], [archive], [audit], \
[fleet], [log], [policy], [limits] and journal.segment-bytes need a restart. So does enabling or disabling NATS, and a new loopback address for console.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecified_address_is_not_offered_as_a_url() {
        let hint = first_call_hint(([0, 0, 0, 0], 4433).into(), "DID");
        assert!(hint.contains("UDP port 4433") && !hint.contains("0.0.0.0"), "{hint}");
        assert!(
            first_call_hint(([127, 0, 0, 1], 4433).into(), "DID").contains("//127.0.0.1:4433/")
        );
    }
}
