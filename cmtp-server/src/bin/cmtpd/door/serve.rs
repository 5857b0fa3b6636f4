//! The start and the stop of a shared door.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroU64};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use cmtp_base::program::raise_descriptor_limit;
use cmtp_client::door::{
    ApiConfig, Gateway, GatewayConfig, ProofLimits, ProofStore, RoutesError, Scope,
};
use cmtp_client::program::Shutdown;
use cmtp_client::session::Login;
use cmtp_client::{CallUrlError, Caller, Channel, Client, Home, NodeUrl, text};
use cmtp_codec::PublicKey;
use cmtp_codec::session::ScopeTexts;
use cmtp_server::{Config, HttpsSettings, Issuers, ProxyNetwork, WebOrigin, cluster};
use cmtp_server_core::telemetry::Spans;
use cmtp_server_gateway::listener::certificate::Certificate;
use cmtp_server_gateway::standalone::{SharedDoor, SharedDoorConfig};
use cmtp_server_gateway::users::limits::UserLimits;
use tokio::time::sleep;

use crate::data::Data;
use crate::door::state::{State, StateArgs};
use crate::door::{enrol, reload};
use crate::serve::socket_address;
use crate::tcp::{Inherited, listen, read_certificate};
use crate::terminal::{self, LogFormat, note, print_line};
use crate::{address_file, log_filter, owner, service_manager};

/// The flags of a running door.
#[derive(Args)]
pub(super) struct Serve {
    #[command(flatten)]
    state: StateArgs,
    /// TCP address to listen on, such as 0.0.0.0:443; port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS", value_parser = socket_address, required = true)]
    listen: Option<SocketAddr>,
    /// PEM file with the door's certificate and its intermediates. Reloaded when it changes.
    /// Required unless --plain is given.
    #[arg(long, value_name = "FILE", requires = "key", required_unless_present = "plain")]
    cert: Option<PathBuf>,
    /// PEM file with the certificate's private key.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Serve plain HTTP, behind a load balancer that terminates TLS.
    #[arg(long, conflicts_with = "cert")]
    plain: bool,
    /// URL of the node, or of a cluster's members [default: the node of --data or --config]
    #[arg(long, value_name = "URL", value_parser = NodeUrl::of_node)]
    node: Option<NodeUrl>,
    /// DID of the node. Required for the first connection to another machine.
    #[arg(long, value_name = "DID", value_parser = text::did)]
    pin: Option<PublicKey>,
    #[command(flatten)]
    data: Data,
    /// Serve callers without credentials as the user `anonymous`. A policy must permit it.
    #[arg(long)]
    anonymous: bool,
    /// Origin whose web pages may call the API, or * for all; may be repeated.
    #[arg(long, value_name = "ORIGIN")]
    cors: Vec<WebOrigin>,
    /// Address or network of a proxy whose X-Forwarded-For and X-Forwarded-Proto headers are trusted;
    /// may be repeated.
    #[arg(long, value_name = "CIDR")]
    proxy: Vec<ProxyNetwork>,
    /// Expect a PROXY header, of version 1 or 2, from each --proxy in place of those headers.
    #[arg(long, requires = "proxy")]
    proxy_protocol: bool,
    /// Time after which a connection without requests is closed [default: 75s, and 620s for a proxy's]
    #[arg(long, value_name = "DURATION", value_parser = idle_timeout)]
    idle_timeout: Option<Duration>,
    /// Time to keep serving calls after a stop signal, while the health checks already fail.
    #[arg(long, value_name = "DURATION", value_parser = stop_delay, default_value = "0s")]
    stop_delay: Duration,
    /// Requests a second for each user; a burst may have twice as many [default: 50]
    #[arg(long, value_name = "COUNT")]
    rate: Option<NonZeroU32>,
    /// Requests in flight for each user; as many WebSockets and event streams may be open [default: 64]
    #[arg(long, value_name = "COUNT")]
    concurrency: Option<NonZeroU32>,
    /// Bytes that each user may transfer a day, at least 1MB [default: 10GiB]
    #[arg(long, value_name = "SIZE", value_parser = text::size)]
    daily_bytes: Option<u64>,
    /// Disk space for the proofs, at least 1MB. When it is full, the door removes the oldest proofs of
    /// the user who uses the most space [default: 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = text::size)]
    keep_max: Option<u64>,
    /// Age at which a proof is removed, such as 12h or 30d.
    #[arg(long, value_name = "DURATION", value_parser = text::age, default_value = "1d")]
    keep_for: Duration,
    /// Logs and witnesses to trust, as a C2SP tlog-policy file. The door adds their cosignatures to
    /// each proof in the background, and warns if that is overdue.
    #[arg(long = "witnesses", value_name = "FILE")]
    policy: Option<PathBuf>,
    /// TCP address for /healthz and /metrics, such as 127.0.0.1:9434.
    #[arg(long, value_name = "ADDRESS", value_parser = socket_address)]
    http: Option<SocketAddr>,
    /// Log format.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    pub(super) log: LogFormat,
    /// Log one line per request, with the user, address, method, path, status, size, duration and trace ID.
    #[arg(long)]
    access_log: bool,
}

impl Serve {
    pub(super) fn run(self) -> anyhow::Result<()> {
        let inherited = Inherited::take()?;
        let filter = log_filter::from_env(self.access_log)?;
        // This may change the user, which must precede all other threads.
        let state = self.state.open()?;
        let log = terminal::start_filtered_log(filter);
        let spans = Spans::start("cmtpd-door", read_certificate);
        raise_descriptor_limit();
        // Huge pages triple an idle door's memory, and make it grow in steps of 2 MiB.
        cmtp_base::platform::disable_huge_pages();
        let served = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()?
            .block_on(self.serve(state, inherited));
        spans.stop();
        log.flush();
        served
    }

    async fn serve(self, state: State, inherited: Inherited) -> anyhow::Result<()> {
        let mut shutdown = Shutdown::listen_as_server()?;
        let hangup = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup())?;
        let certificate = self.certificate()?;
        let node = self.data.foreign_config()?;
        let config = self.config(&state, &node, certificate)?;
        let listener =
            inherited.or_listen(self.listen.context("--listen is required")?, "--listen")?;
        let monitoring = self.http.map(|address| listen(address, "--http")).transpose()?;
        let caller = caller(&state)?;
        let starting = self.start(&state, &node, &caller, config);
        let Ok(door) = shutdown.or(starting).await else { return Ok(()) };
        let door = door?;
        reload::check_user_ids(&door, &node, &state.directory).await?;
        reload::store_user_ids(&node, &state.directory)?;
        enrol::suggest_first_key(&state)?;
        if let Some(monitoring) = &monitoring {
            print_line(format_args!(
                "/healthz and /metrics are on http://{}",
                monitoring.local_addr()?
            ))?;
        }
        let (scheme, did) = (if self.plain { "http" } else { "https" }, state.identity.did());
        let (api, address) = (&state.api, listener.local_addr()?);
        print_line(format_args!("cmtpd door for {api} listens on {scheme}://{address} as {did}"))?;
        service_manager::ready();
        let signals = async {
            shutdown.recv().await;
            match self.stop_delay {
                Duration::ZERO => tracing::info!(
                    "stopping: accepting no more requests, and finishing those in flight"
                ),
                delay => tracing::info!(
                    ?delay,
                    "stopping: the health checks fail, but calls are served during the stop delay"
                ),
            }
            service_manager::stopping();
            door.stop();
            shutdown.recv().await
        };
        let is_finished = tokio::select! {
            served = door.serve(listener, monitoring) => served?,
            _second = signals => false,
            never = reload::follow_issuers(&door, &self.data, &state.directory, hangup) => match never {},
        };
        if !is_finished {
            tracing::warn!("calls in flight were abandoned, and have no proof");
        }
        caller.close().await;
        Ok(())
    }

    fn certificate(&self) -> anyhow::Result<Option<Arc<Certificate>>> {
        let Some((chain, key)) = self.cert.as_ref().zip(self.key.as_ref()) else { return Ok(None) };
        Ok(Some(Arc::new(Certificate::load_with(
            text::path(chain)?,
            text::path(key)?,
            read_certificate,
        )?)))
    }

    fn config(
        &self,
        state: &State,
        node: &Config,
        certificate: Option<Arc<Certificate>>,
    ) -> anyhow::Result<SharedDoorConfig> {
        let proofs = state.directory.join("proofs");
        let mut config = SharedDoorConfig::new(state.keys(), proofs, state.proof_secret);
        config.issuers = Issuers::open(node)?;
        (config.allows_anonymous, config.certificate) = (self.anonymous, certificate);
        (config.origins, config.proxies) = (self.cors.clone(), self.proxy.clone());
        config.proxy_protocol = self.proxy_protocol;
        config.idle_timeout = self.idle_timeout;
        config.stop_delay = self.stop_delay;
        let daily_bytes = self.daily_bytes.and_then(NonZeroU64::new);
        config.limits = UserLimits::with(self.rate, self.concurrency, daily_bytes);
        Ok(config)
    }

    /// Connects to the node, and enrols the door there if it can.
    async fn start(
        &self,
        state: &State,
        node: &Config,
        caller: &Caller,
        config: SharedDoorConfig,
    ) -> anyhow::Result<SharedDoor> {
        let channel = self.connect(node, caller).await?;
        let pin = channel.pin().context("the node has not identified itself")?;
        let door = SharedDoor::new(self.gateway(state, &config, channel)?, pin, config);
        let is_local = self.node.is_none() && !cluster::is_member(&node.data);
        let is_new = is_local && enrol::install_policy(state, node)?;
        let started = Instant::now();
        loop {
            match door.check_node().await {
                Ok(()) => return Ok(door),
                Err(_) if is_new && started.elapsed() < START_TIMEOUT => sleep(RETRY).await,
                Err(error @ (RoutesError::NotListed { .. } | RoutesError::NoDoor { .. })) => {
                    tracing::warn!("calls are rejected for now: {error}");
                    note(format_args!(
                        "if the node serves an API of this name, it needs this policy, in its policy \
                         directory or by `cmtpd cluster apply`:\n\n{}",
                        enrol::policy(state)
                    ));
                    return Ok(door);
                }
                Err(error) => match caller.login_rejection() {
                    Some((status, detail)) => {
                        bail!("the node rejects the door's login: {status}: {detail}")
                    }
                    None => return Err(error.into()),
                },
            }
        }
    }

    /// Waits a while for the node, which may have been started at the same time.
    async fn connect(&self, node: &Config, caller: &Caller) -> anyhow::Result<Channel> {
        let (started, mut is_reported) = (Instant::now(), false);
        loop {
            let local = || {
                NodeUrl::of_node(&format!(
                    "cmtp://{}",
                    owner::as_owner_of(&node.data, || address_file::read_or(node))
                ))
            };
            let mut url = self.node.clone().map_or_else(local, Ok)?;
            url.set_pin(self.pin.map(Into::into).or(url.pin()));
            match caller.channel(&url).await {
                Ok(channel) => return Ok(channel),
                Err(CallUrlError::Unknown { place, node }) => bail!(
                    "the node at {place} is not known yet, and says that it is {node}; compare that \
                     with `cmtpd did` on its machine, and pass it with --pin"
                ),
                Err(CallUrlError::Channel(error))
                    if error.is_retryable() && started.elapsed() < START_TIMEOUT =>
                {
                    if !std::mem::replace(&mut is_reported, true) {
                        tracing::info!("waiting for the node: {error}");
                    }
                    sleep(RETRY).await;
                }
                Err(error) => {
                    let hint = "name the node with --node URL, --data or --config";
                    bail!("can't connect to the node at {}: {error}; {hint}", url.authority())
                }
            }
        }
    }

    fn gateway(
        &self,
        state: &State,
        door: &SharedDoorConfig,
        channel: Channel,
    ) -> anyhow::Result<Arc<Gateway>> {
        let (mut config, mut limits) = (GatewayConfig::default(), ProofLimits::default());
        (limits.bytes, limits.age) = (self.keep_max.unwrap_or(1 << 30), self.keep_for);
        let proofs = ProofStore::open(&door.proofs, limits, config.warn)
            .with_context(|| format!("can't store proofs in {}", door.proofs.display()))?;
        config.scope = Scope { read: Vec::new(), write: vec![state.api.below().clone()] };
        let mut api = ApiConfig::new(state.api.clone(), proofs);
        if let Some(path) = &self.policy {
            let policy = text::read(path, POLICY_MAX).context("--witnesses")?.parse();
            api.upkeep.witnesses =
                Some(Arc::new(policy.with_context(|| format!("--witnesses {}", path.display()))?));
        }
        config.api = Some(api);
        Ok(Gateway::new(channel, config))
    }
}

fn idle_timeout(text: &str) -> Result<Duration, &'static str> {
    let time = text::duration(text).ok().filter(|it| HttpsSettings::IDLE_TIMEOUTS.contains(it));
    time.ok_or("expected a duration from 1s to 2h, such as 75s")
}

fn stop_delay(text: &str) -> Result<Duration, &'static str> {
    let time = text::duration(text).ok().filter(|it| *it <= HttpsSettings::STOP_DELAY_MAX);
    time.ok_or("expected a duration of at most 10m, such as 10s")
}

/// Returns a client that logs in by itself, for nothing but the door's API.
fn caller(state: &State) -> anyhow::Result<Caller> {
    let patterns = vec![state.api.root().to_string(), state.api.below().to_string()];
    let scope = Some(ScopeTexts { read: patterns.clone(), write: patterns });
    let (home, identity) = (Home::new(&state.directory), Arc::clone(&state.identity));
    Ok(Client::for_service(home, identity, Login { scope, ..Login::default() })?)
}

/// Time for the node to start, and again to load a new policy.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(250);
const POLICY_MAX: u64 = 1 << 20;
