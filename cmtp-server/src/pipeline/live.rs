//! The reloadable part of the node's state.

use std::sync::Arc;

use cmtp_codec::Fqmn;
use cmtp_spec::JournalMode;

use crate::access::issuers::Issuers;
use crate::config::{Config, SessionSettings};
use crate::node_keys::NodeKeys;
use crate::refusal::Refusal;
use crate::routes::Routes;
use crate::service::configured_names::ConfiguredNames;

/// The configuration in force. A request uses the one that was current when it arrived.
pub(crate) struct LiveConfig {
    /// The node's keys. The layer key is the actor of the node's layers and the sender on NATS.
    pub(crate) keys: Arc<NodeKeys>,
    pub(crate) names: Box<dyn Resolver>,
    pub(crate) routes: Routes,
    pub(crate) journal_mode: JournalMode,
    pub(crate) body_max: u64,
    pub(crate) session: SessionSettings,
    pub(crate) issuers: Arc<Issuers>,
    /// Whether the data directory comes from `cmtpd restore --test`.
    pub(crate) is_rehearsal: bool,
    pub(crate) config: Config,
}

impl LiveConfig {
    /// [ARC-17] Fails in a rehearsal, which signs another history with the real node's keys.
    pub(crate) fn check_gives_evidence(&self) -> Result<(), Refusal> {
        if self.is_rehearsal { Err(Refusal::forbidden(IS_REHEARSAL)) } else { Ok(()) }
    }
}

/// The names on a node, as the pipeline resolves them.
pub(crate) trait Resolver: Send + Sync {
    /// Returns the operator's names.
    fn configured(&self) -> &ConfiguredNames;

    /// Returns the target with its name in registered form, or `None` if that changes nothing or
    /// [`Self::resolve`] rejects it.
    fn canonical(&self, target: &Fqmn) -> Option<Fqmn>;

    /// Resolves `target` by one step, or returns `None` if it is not a name. `seen` lists the names
    /// already resolved for this request.
    fn resolve(&self, target: &Fqmn, seen: &mut Vec<String>) -> Result<Option<Fqmn>, Refusal>;
}

const IS_REHEARSAL: &str = "this node is a copy from `cmtpd restore --test`, and gives no proofs, because they would \
    contradict the real node; call it with a plain HTTP client";
