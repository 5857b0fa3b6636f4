//! Node status for the operator: `0xI:status` and `0xI:status:sessions`. See
//! `cmtp-spec/spec/25-node-keys.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use cmtp_codec::session::GrantName;
use cmtp_server_core::access::sessions::Sessions;
use cmtp_server_core::service::{Call, Reply, Service, arguments, number};
use cmtp_server_core::upstream::peer::PeerStatus;
use cmtp_server_store::node_keys::CurrentKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::binding;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

/// The service that reports the node's status and sessions to its operator.
pub struct OperatorService {
    keys: CurrentKeys,
    sessions: Arc<Sessions>,
    status: OnceLock<StatusSource>,
}

/// Returns the node's status, or `None` once the node has been dropped.
type StatusSource = Box<dyn Fn() -> Option<NodeStatus> + Send + Sync>;

/// The health and metrics of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The reason why the node cannot serve requests, or `None` if it is healthy.
    pub trouble: Option<String>,
    /// Other problems, one sentence each.
    pub warnings: Vec<String>,
    /// Metrics in the OpenMetrics 1.0 text format.
    pub metrics: String,
    /// The rate of requests in the last one or two seconds, if the node measures it.
    pub requests_per_minute: Option<u64>,
    /// The peers, in the order of their names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<PeerStatus>,
    /// The settings in force.
    pub settings: ActiveSettings,
}

/// The settings of a running node, against which a command can check its changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveSettings {
    /// A configuration in TOML with the node's routes, session settings, policy directory and first
    /// 1,000 names. All other keys have their defaults.
    pub config: String,
    /// The place of its console, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console: Option<cmtp_server_core::config::ConsoleSettings>,
    /// The tabs that a permit for the whole console covers, if it has a console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub general_tabs: Option<Vec<String>>,
    /// The digest of each policy file in hexadecimal, by the file's name.
    pub policy_files: BTreeMap<String, String>,
    /// The digest of the list of peers in hexadecimal.
    pub peers_digest: String,
    /// The age in seconds at which calls expire, if it is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_age: Option<u64>,
    /// The same for the hashes of expired entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_log_age: Option<u64>,
}

/// One page of a node's sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SessionPage {
    /// The sessions, ordered by expiry time.
    pub sessions: Vec<NodeSession>,
    /// The arguments that fetch the next page, or `None` on the last page.
    pub next: Option<Vec<String>>,
}

/// An active session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeSession {
    /// The session ID, which a revocation refers to.
    pub grant: String,
    /// The DID of the persona that opened the session.
    pub persona: String,
    /// The persona's name in the team.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The accounts at identity providers with which it was opened, separated by spaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// If it has no user, the identity providers that gave it groups.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unnamed_at: BTreeSet<String>,
    /// Start time, in seconds since 1970.
    pub begun: u64,
    /// Expiry time, in seconds since 1970.
    pub ends: u64,
    /// The address that opened the session, or `None` if the node has restarted since.
    pub address: Option<IpAddr>,
}

impl OperatorService {
    pub fn new(keys: CurrentKeys, sessions: Arc<Sessions>) -> Self {
        Self { keys, sessions, status: OnceLock::new() }
    }

    /// Sets the source of the status, once the node is fully constructed. Later calls are ignored.
    pub fn shows(&self, source: impl Fn() -> Option<NodeStatus> + Send + Sync + 'static) {
        self.status.get_or_init(|| Box::new(source));
    }

    fn respond(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        // [NKY-15] Only the node's root key and its own persona may call. Others get 403.
        if !self.keys.is_operator(&call.caller) {
            let detail = "only the node's operator may read this: cmtpd status, cmtpd sessions";
            return Err(Refusal::forbidden(detail));
        }
        match call.target.target() {
            binding::NODE_STATUS => {
                let status = self.status.get().and_then(|source| source());
                let starting = || Refusal::unavailable("the node is still starting");
                json(&status.ok_or_else(starting)?)
            }
            _ => json(&self.sessions(call)?),
        }
    }

    fn sessions(&self, call: &Call<'_>) -> Result<SessionPage, Refusal> {
        let args = arguments(call.args())?;
        let name = args.get(1).and_then(|name| name.as_str()?.parse::<GrantName>().ok());
        let after = match (args.len(), number(&args, 0)?.zip(name)) {
            (0, _) => None,
            (2, Some(after)) => Some(after),
            _ => {
                let detail = "expected no argument, or the `next` value of a response";
                return Err(Refusal::bad_request(detail));
            }
        };
        let page = self.sessions.page(after, PAGE);
        let next = page.last().filter(|_| page.len() == PAGE);
        let next = next.map(|(name, session, _)| vec![session.ends.to_string(), name.to_string()]);
        let sessions = page.into_iter().map(|(name, session, address)| NodeSession {
            grant: name.to_string(),
            persona: session.persona.to_string(),
            name: self.sessions.with_team(|team| team.name(&session.persona).map(str::to_owned)),
            user: session.user().map(str::to_owned),
            unnamed_at: session.unnamed_at(),
            begun: session.begun,
            ends: session.ends,
            address: address.map(|address| address.to_canonical()),
        });
        Ok(SessionPage { sessions: sessions.collect(), next })
    }
}

impl Service for OperatorService {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async { self.respond(call) }.boxed()
    }
}

fn json(body: &impl Serialize) -> Result<Reply, Refusal> {
    let text = serde_json::to_string(body);
    let text = text.map_err(|error| Refusal::internal(error.to_string()))?;
    Ok(Reply::ok("application/json", text))
}

/// Maximum number of sessions in a response: about 200 kB.
const PAGE: usize = 1_000;
