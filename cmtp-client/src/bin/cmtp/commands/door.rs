//! `cmtp door`.

mod connections;
mod listeners;
mod page;
#[cfg(target_os = "linux")]
mod peer;
mod port;
mod socket;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use cmtp_client::door::{ApiConfig, Gateway, GatewayConfig, ProofLimits, ProofStore, Scope};
use cmtp_client::evidence::Tsa;
use cmtp_client::https::HttpsUrl;
use cmtp_client::program::raise_descriptor_limit;
use cmtp_client::{Caller, Channel, Home, PeerRef, text};
use cmtp_codec::Pattern;
use cmtp_codec::http::ApiName;
use cmtp_spec::Opcode;

use crate::caller::CallerArgs;
use crate::commands::door::listeners::Listeners;
use crate::commands::door::page::Page;
use crate::commands::door::port::loopback_address;
use crate::connect::{block_on, with_channel};
use crate::endpoint::{AnyNodeArg, Endpoint};
use crate::exit::{Failure, Outcome};
use crate::inclusion::read_policy;
use crate::peer::{known as known_peers, resolve as resolve_peer};
use crate::stamps;
use crate::terminal::{self, say};

/// Run the door, a local HTTP proxy to a node.
///
/// The door calls the node and verifies each response, so programs need no CMTP library. By default,
/// programs may read everything that you may, and write nothing. --read restricts reads, and --write
/// allows writes.
///
/// With an https:// URL, the door is a reverse proxy for the API at that host. A program changes only
/// its base URL, and the door stores a proof of each call (see `cmtp proofs`):
///
///   cmtp door https://api.example.com --token @key --listen 127.0.0.1:9000 --write 'orders/**' &
///   curl http://127.0.0.1:9000/v1/orders/7
///
/// With a cmtp:// URL, the door signs each request with your identity, and --for names the API:
///
///   cmtp door cmtp://127.0.0.1 --for orders --listen 127.0.0.1:9000 --write 'orders/**' &
///   curl http://127.0.0.1:9000/v1/orders/7
///
/// Without --for, the HTTP path is the target:
///
///   cmtp door cmtp://127.0.0.1 --socket ~/.cmtp-door/socket &
///   curl --unix-socket ~/.cmtp-door/socket http://d/0xS:echo -d hi
///   curl --unix-socket ~/.cmtp-door/socket http://d/0xS:echo -d hi \
///     -H 'accept: application/cmtp' -o hi.cmtp
///   cmtp verify hi.cmtp --asked 0xS:echo --data hi
///   cmtp door cmtp://127.0.0.1 --socket ~/.cmtp-door/socket --write '0xS:0x001:**'
///   cmtp door cmtp://127.0.0.1 --open
///
/// A path or a pattern that starts with @NAME/ is at that peer of the node, as for `cmtp call`.
///
///   cmtp door cmtp://127.0.0.1 --for @bank/pay --listen 127.0.0.1:9000 --write '@bank/pay/**' &
///   curl http://127.0.0.1:9000/v1/payments -d @order.json
///
/// Anyone who can use the door calls as you. The socket's directory must therefore be private (mode
/// 0700), and the port serves only your own programs. The door logs rejected requests to standard
/// error, and runs until Ctrl-C or SIGTERM.
///
/// Exit codes: 0 success, 2 usage error, 3 connection or trust error, or the node does not offer
/// you the API.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Door {
    #[command(flatten)]
    node: AnyNodeArg,
    /// Name of the node's API to be a reverse proxy for, such as orders, or @bank/pay for
    /// that of a peer. Implies --login.
    #[arg(long = "for", value_name = "API", value_parser = api_name)]
    api: Option<Api>,
    /// Loopback address to listen on, such as 127.0.0.1:9000; port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS", value_parser = loopback_address)]
    listen: Option<SocketAddr>,
    /// Let programs of all users call through the port, as in a pod with a sidecar.
    #[arg(long, requires = "listen")]
    any_user: bool,
    /// Pass requests from other sites' web pages, if the API's route has cors = true. Any page that
    /// you open can then call the API as you.
    #[arg(long, requires = "api")]
    cors: bool,
    /// Unix socket to listen on, in a private directory [default without --listen: door/socket in
    /// CMTP_HOME]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Open a browser page that lists and verifies the latest calls that the node answered. Needs a
    /// cmtp:// URL. Calls that the door rejects or cannot deliver are only in its log.
    #[arg(long)]
    open: bool,
    /// Limit reads to this pattern, such as 'orders/v1/**'; may be repeated. To call a registered name,
    /// give one pattern for the name and one for its target.
    #[arg(long = "read", value_name = "PATTERN", value_parser = read_pattern)]
    scope: Vec<ScopePattern>,
    /// Allow writes to this pattern, such as 'orders/**'; may be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = write_pattern)]
    write: Vec<ScopePattern>,
    #[command(flatten)]
    keep: KeepArgs,
    #[command(flatten)]
    caller: CallerArgs,
}

/// The value of `--for`.
#[derive(Clone)]
struct Api {
    peer: Option<PeerRef>,
    name: ApiName,
}

/// The value of `--read` or `--write`.
#[derive(Clone)]
struct ScopePattern {
    peer: Option<PeerRef>,
    pattern: Pattern,
}

/// The options for the proofs of an API.
#[derive(Args)]
struct KeepArgs {
    /// Directory for the proofs [default: proofs/API in CMTP_HOME]
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Disk space for the proofs, at least 1MB. When it is full, the oldest proofs are removed. One
    /// proof may use a quarter of it [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = text::size)]
    keep_max: Option<u64>,
    /// Age at which a proof is removed, such as 12h or 365d [default: never]
    #[arg(long, value_name = "DURATION", value_parser = text::age)]
    keep_for: Option<Duration>,
    /// URL of a timestamp authority. The door stamps each minute's proofs with one request, and
    /// stores ID.cmtp.stamp beside each. See `cmtp stamp`.
    #[arg(long, value_name = "URL")]
    tsa: Option<Tsa>,
    /// Certificates of the authorities to trust, in PEM or DER. The door discards any other
    /// timestamp, logs the cause and retries [default: the system's, for an http URL on another machine]
    #[arg(long, value_name = "FILE", requires = "tsa")]
    tsa_roots: Option<String>,
    /// Minimum time between two requests to the authority, also for retries, such as 15s. The door
    /// also slows down if the authority asks for that [default: 0s]
    #[arg(long, value_name = "DURATION", requires = "tsa", value_parser = text::duration)]
    tsa_gap: Option<Duration>,
    /// Logs and witnesses to trust, as a C2SP tlog-policy file. The door adds their cosignatures to
    /// each proof in the background, and warns if that is overdue.
    #[arg(long = "witnesses", value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Get a signed export of each call that matches this pattern, such as 'orders/v1/pay/**',
    /// and store it as ID.cmtp.asice; may be repeated. See `cmtp export`.
    #[arg(long, value_name = "PATTERN", value_parser = write_pattern)]
    export: Vec<ScopePattern>,
}

impl Door {
    pub(crate) fn run(mut self) -> Outcome {
        let url = self.node.url()?;
        if let Some(url) = url.https() {
            return self.run_https(url);
        }
        if let Some(option) = self.keep.first_option().filter(|_| self.api.is_none()) {
            return Err(Failure::usage(anyhow!("{option} needs --for, or an https:// URL")));
        }
        self.check_peers(&url)?;
        self.caller.login |= self.api.is_some();
        let caller = Arc::new(self.caller.caller().map_err(Failure::usage)?);
        let home = caller.storage();
        let socket = self.socket_path(home).map_err(Failure::usage)?;
        raise_descriptor_limit();
        if let Some(Api { name, .. }) = &self.api {
            self.warn_of_idle_patterns(name);
        }
        let mut config = GatewayConfig::default();
        config.peers = known_peers(&caller);
        config.record_recent = self.open;
        config.warn = warn;
        with_channel(&caller, &url, self.caller.pin(), async |channel| {
            config.scope = Scope {
                read: resolve(self.scope, &caller, channel).await?,
                write: resolve(self.write, &caller, channel).await?,
            };
            let listeners = Listeners::bind(self.listen, self.any_user, socket.clone()).await?;
            if let Some(Api { peer, name }) = self.api {
                let mut api = self.keep.open(name, home)?;
                api.peer = resolve_peer(&caller, channel, peer.as_ref()).await?;
                api.allows_cors = self.cors;
                config.api = Some(api);
            }
            let proofs = config.api.as_ref().map(|api| api.proofs.path().to_owned());
            let gateway = Gateway::new(channel.clone(), config);
            gateway.check_api().await.map_err(Failure::no_node)?;
            if let Some(proofs) = &proofs {
                say!(
                    "cmtp: proofs are stored in {}",
                    terminal::printable(&proofs.display().to_string())
                );
                if caller.is_anonymous() {
                    say!(
                        "cmtp: no identity, so calls are signed with a temporary key; create one: cmtp id new"
                    );
                }
            }
            listeners.announce(&url.authority())?;
            let _launcher = match socket.as_deref().filter(|_| self.open) {
                Some(socket) => {
                    let proofs = proofs.as_deref();
                    Some(
                        Page::open(&gateway, channel, &caller, url.authority(), socket, proofs)
                            .await?,
                    )
                }
                None => None,
            };
            listeners.serve(&gateway).await
        })
    }

    /// Runs the door for the API behind a listener.
    fn run_https(self, url: &HttpsUrl) -> Outcome {
        let has_peer = self.scope.iter().chain(&self.write).any(|it| it.peer.is_some());
        if self.open
            || self.cors
            || has_peer
            || self.api.as_ref().is_some_and(|it| it.peer.is_some())
        {
            return Err(Failure::usage(anyhow!("--open, --cors and peers need a cmtp:// URL")));
        }
        let home = Home::from_env().ok();
        let socket = self.socket_path(home.as_ref())?;
        raise_descriptor_limit();
        block_on(async {
            let node = self.caller.open_https(url).await?;
            let name = node.api().clone();
            if let Some(Api { name: other, .. }) = self.api.as_ref().filter(|it| it.name != name) {
                return Err(Failure::no_node(anyhow!(
                    "{} serves the API {name}, and not {other}",
                    url.origin()
                )));
            }
            self.warn_of_idle_patterns(&name);
            let listeners = Listeners::bind(self.listen, self.any_user, socket).await?;
            let patterns = |all: Vec<ScopePattern>| all.into_iter().map(|it| it.pattern).collect();
            let mut config = GatewayConfig::default();
            config.scope = Scope { read: patterns(self.scope), write: patterns(self.write) };
            config.warn = warn;
            let ApiConfig { proofs, upkeep, .. } = self.keep.open(name, home.as_ref())?;
            say!(
                "cmtp: proofs are stored in {}",
                terminal::printable(&proofs.path().display().to_string())
            );
            if upkeep.tsa.is_none() {
                say!(
                    "cmtp: warning: without --tsa, the operator can devalue your proofs by declaring its key stolen"
                );
            }
            let gateway = Gateway::over_https(node.clone(), proofs, upkeep, config);
            listeners.announce(&format!("{} at {}", node.api(), url.origin()))?;
            listeners.serve(&gateway).await
        })
    }

    fn warn_of_idle_patterns(&self, api: &ApiName) {
        for pattern in self.write.iter().map(|it| &it.pattern).filter(|it| !reaches(it, api)) {
            say!(
                "cmtp: --write {pattern} matches nothing in this API; did you mean '{}'?",
                api.below()
            );
        }
    }

    /// Rejects a peer in the URL. With `--for`, the patterns can only be for the API's own node.
    fn check_peers(&mut self, url: &Endpoint) -> anyhow::Result<()> {
        if let Some(api) = &self.api {
            let mut peers = self.scope.iter_mut().chain(&mut self.write).map(|it| it.peer.take());
            ensure!(
                url.peer().is_none() && peers.all(|it| it.is_none() || it == api.peer),
                OTHER_PEER
            );
        }
        ensure!(
            url.peer().is_none(),
            "remove the peer from the door's URL; each request names it in its path: /@PEER/TARGET"
        );
        Ok(())
    }

    /// Returns the socket to listen on, if any. The page of `--open` needs its private directory.
    fn socket_path(&self, home: Option<&Home>) -> anyhow::Result<Option<PathBuf>> {
        if self.socket.is_some() || self.listen.is_some() && !self.open {
            return Ok(self.socket.clone());
        }
        let home =
            home.context("--socket: there is no CMTP_HOME for the default socket; pass a path");
        Ok(Some(home?.file("door/socket")))
    }
}

impl KeepArgs {
    /// Returns one of the options that were given.
    fn first_option(&self) -> Option<&'static str> {
        let options = [
            ("--keep", self.keep.is_some()),
            ("--keep-max", self.keep_max.is_some()),
            ("--keep-for", self.keep_for.is_some()),
            ("--tsa", self.tsa.is_some()),
            ("--witnesses", self.policy.is_some()),
            ("--export", !self.export.is_empty()),
        ];
        options.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }

    /// Opens the store for the proofs of the API `name`.
    fn open(self, name: ApiName, home: Option<&Home>) -> anyhow::Result<ApiConfig> {
        let path = match self.keep {
            Some(path) => text::path(&path).context("--keep")?,
            None => {
                let home =
                    home.context("--keep: there is no CMTP_HOME for the proofs; pass a directory");
                home?.file("proofs").join(name.as_str())
            }
        };
        let mut limits = ProofLimits::default();
        limits.bytes = self.keep_max.unwrap_or(limits.bytes);
        limits.age = self.keep_for.unwrap_or(limits.age);
        let proofs = ProofStore::open(&path, limits, warn);
        let cause =
            || format!("can't store proofs in {}; choose a directory with --keep", path.display());
        let exports: Vec<_> = self.export.into_iter().map(|it| it.pattern).collect();
        for pattern in exports.iter().filter(|it| !reaches(it, &name)) {
            say!(
                "cmtp: --export {pattern} matches nothing in this API; did you mean '{}'?",
                name.below()
            );
        }
        let mut api = ApiConfig::new(name, proofs.with_context(cause)?);
        let roots = self.tsa_roots.as_deref();
        api.upkeep.tsa = self.tsa.map(|tsa| stamps::trusting(tsa, roots)).transpose()?;
        api.upkeep.tsa_gap = self.tsa_gap.unwrap_or_default();
        api.upkeep.witnesses =
            self.policy.as_deref().map(read_policy).transpose().context("--witnesses")?;
        api.upkeep.exports = exports;
        Ok(api)
    }
}

fn warn(message: &str) {
    say!("cmtp: {message}");
}

/// Returns whether `pattern` can match a target of `api`.
fn reaches(pattern: &Pattern, api: &ApiName) -> bool {
    let (pattern, root) = (pattern.to_string(), api.root().to_string());
    let mut pairs = pattern.split(':').zip(root.split(':'));
    pairs.all(|(own, wanted)| own == wanted || own.starts_with('*'))
}

/// Replaces each `@peer/` with `0xP` and the peer's key.
async fn resolve(
    patterns: Vec<ScopePattern>,
    caller: &Caller,
    channel: &Channel,
) -> Outcome<Vec<Pattern>> {
    let mut resolved = Vec::new();
    for ScopePattern { peer, pattern } in patterns {
        resolved.push(match resolve_peer(caller, channel, peer.as_ref()).await? {
            Some(key) => Pattern::parse(&format!("{}:{}:{pattern}", Opcode::P, key.multibase()))
                .with_context(|| format!("can't use {pattern} at a peer"))?,
            None => pattern,
        });
    }
    Ok(resolved)
}

fn api_name(text: &str) -> anyhow::Result<Api> {
    let (peer, name) = PeerRef::split(text)?;
    Ok(Api { peer, name: name.parse()? })
}

fn read_pattern(text: &str) -> anyhow::Result<ScopePattern> {
    let (peer, text) = PeerRef::split(text)?;
    Ok(ScopePattern { peer, pattern: Pattern::parse(&cmtp_client::text::pattern(text)?)? })
}

/// Parses a `--write` pattern. Its opcode may be in the read or the write form.
fn write_pattern(text: &str) -> anyhow::Result<ScopePattern> {
    let (peer, text) = PeerRef::split(text)?;
    let pattern = match text.split_once(':') {
        Some((opcode, rest)) if opcode.starts_with("0x") => {
            Pattern::parse(&format!("{}:{rest}", opcode.trim_end_matches('W')))
        }
        _ => Pattern::parse(&cmtp_client::text::pattern(text)?),
    };
    Ok(ScopePattern { peer, pattern: pattern? })
}

const OTHER_PEER: &str = "name the peer of an API in --for, as in: --for @bank/pay";
