//! Errors in opening or reloading a node.

use async_nats::{ConnectError, SubscribeError};
use cmtp_base::entropy::NoEntropy;
use cmtp_policy::PolicyError;
use cmtp_server_core::access::issuers::IssuerOpenError;
use cmtp_server_core::config::ConfigError;
use cmtp_server_core::service::Services;
use cmtp_server_store::journal::{JournalError, JournalOpenError};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::log::LogError;
use cmtp_server_store::node_keys::NodeKeysError;

use crate::peer_files::PeersError;
use crate::routes::RouteError;

/// An error in opening a node, or in applying a new configuration or new keys.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// A file of API keys cannot be read.
    #[error(transparent)]
    ApiKeys(#[from] cmtp_server_store::api_keys::ApiKeyError),
    /// The node's keys cannot be loaded or used.
    #[error(transparent)]
    Key(#[from] NodeKeysError),
    /// The data directory belongs to a cluster member.
    #[error(
        "{} belongs to a cluster member, and cannot run as a single node; pass a member's backup to \
         `cmtpd restore`; if only its directory `cluster` is lost and the other members have a leader, replace the member", data.display()
    )]
    Member {
        /// The data directory.
        data: std::path::PathBuf,
    },
    /// The data directory is a backup with access that may have been removed since.
    #[error(
        "{} is a backup, whose API keys or members may have been removed since; pass it to `cmtpd restore`, or \
         start once with --follow-log to keep them all", data.display()
    )]
    Backup {
        /// The data directory.
        data: std::path::PathBuf,
    },
    /// The removals that a restore has lost cannot be repeated.
    #[error("{}: can't repeat these removals from before the restore: {source}", path.display())]
    Repeat {
        /// The file that lists them.
        path: std::path::PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The archive cannot be used, or shows that the node must not run.
    #[error(transparent)]
    Archive(#[from] crate::upload::UploadError),
    /// A new node would leave the calls in another's archive out of reach.
    #[error(
        "{url} has the archive of {node}, and this data directory would start another node. After a lost disk, run `cmtpd restore {url} --root FILE`. To add a second node there, pass --new-identity"
    )]
    OtherIdentity {
        /// The archive.
        url: String,
        /// A node in it.
        node: cmtp_codec::PublicKey,
    },
    /// The data directory has API keys that the archive shows as removed.
    #[error(
        "the data directory is an older copy, with API keys that were removed later: {keys}. Remove them with `cmtpd api-key remove`, which loses no entry, or run `cmtpd restore {url}` with this configuration"
    )]
    OlderApiKeys {
        /// The archive.
        url: String,
        /// The keys, each as `API/NAME`.
        keys: String,
    },
    /// The data directory has API keys for which the archive has newer groups.
    #[error(
        "the data directory is an older copy, with API keys whose groups were changed later: {keys}. Repeat each `cmtpd api-key set`, which loses no entry, or run `cmtpd restore {url}` with this configuration"
    )]
    OlderGroups {
        /// The archive.
        url: String,
        /// The keys, each as `API/NAME`.
        keys: String,
    },
    /// The node has the certificate of a fleet that its configuration does not name.
    #[error("this node belongs to {0}; set that as fleet.id, or use an empty data directory")]
    OtherFleet(cmtp_codec::fleet::Pin),
    /// A cluster member is configured for a fleet.
    #[error("a cluster member can't be in a fleet; remove the table [fleet]")]
    FleetMember,
    /// The policies cannot be loaded.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// The peers cannot be loaded.
    #[error(transparent)]
    Peers(#[from] PeersError),
    /// The journal cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalOpenError),
    /// The transparency log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The state cannot be rebuilt from the journal, or recorded in it.
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// The connection to NATS failed.
    #[error("cannot connect to NATS at {url}: {source}; check that nats-server is running there")]
    Bus {
        /// The NATS URL.
        url: String,
        /// The cause.
        source: ConnectError,
    },
    /// The subscription for replies from NATS failed.
    #[error("cannot subscribe to replies from NATS at {url}: {source}")]
    Inbox {
        /// The NATS URL.
        url: String,
        /// The cause.
        source: SubscribeError,
    },
    /// The system's random number generator failed.
    #[error("the system's random number generator failed")]
    NoEntropy,
    /// A route leads to NATS, but `bus` is not set.
    #[error(
        "route {target} leads to NATS, but no bus is configured; pass --bus nats://HOST:4222, or set bus = \"nats://HOST:4222\" in the configuration"
    )]
    NoBus {
        /// The route's target.
        target: String,
    },
    /// The audit stream is enabled, but `bus` is not set.
    #[error(
        "audit.stream = true needs NATS, but no bus is configured; pass --bus nats://HOST:4222, or set bus = \"nats://HOST:4222\" in the configuration"
    )]
    NoBusForAudit,
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An identity provider's keys cannot be loaded.
    #[error(transparent)]
    Issuer(#[from] IssuerOpenError),
    /// A route leads to an unknown local service.
    #[error("a route leads to the unknown service local:{name}; choose one of {known}")]
    NoService {
        /// The unknown name.
        name: String,
        /// The names of the available services.
        known: String,
    },
}

impl NodeError {
    /// Creates the error for a route to an unknown local service.
    pub fn no_service(name: &str, services: &Services) -> Self {
        RouteError::no_service(name, services).into()
    }
}

impl From<NoEntropy> for NodeError {
    fn from(NoEntropy: NoEntropy) -> Self {
        Self::NoEntropy
    }
}

impl From<RouteError> for NodeError {
    fn from(error: RouteError) -> Self {
        match error {
            RouteError::NoBus { target } => Self::NoBus { target },
            RouteError::NoService { name, known } => Self::NoService { name, known },
            RouteError::Http { target, error } => ConfigError::Http { target, error }.into(),
        }
    }
}

/// [JRN-4] Ignores a full disk or a lack of descriptors, neither of which prevents a start.
///
/// With a full disk, the node responds with 507 until there is space. The caller arranges a retry.
pub(super) fn unless_full(error: RebuildError) -> Result<(), RebuildError> {
    if !is_shortage(&error) {
        return Err(error);
    }
    tracing::warn!(%error, "cannot write to the journal; unfinished messages and notes stay pending");
    Ok(())
}

pub(super) const fn is_shortage(error: &RebuildError) -> bool {
    matches!(error, RebuildError::Journal(JournalError::Full | JournalError::NoDescriptor))
}
