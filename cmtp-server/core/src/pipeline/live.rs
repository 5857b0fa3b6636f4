//! The reloadable part of the node's state.

use std::sync::Arc;

use cmtp_codec::Fqmn;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::JournalMode;

use crate::access::issuers::Issuers;
use crate::config::{Config, SessionSettings};
use crate::routes::Routes;
use crate::service::configured_names::ConfiguredNames;

/// The configuration in force. A request uses the one that was current when it arrived.
pub struct LiveConfig {
    /// The node's keys. The layer key is the actor of the node's layers and the sender on NATS.
    pub keys: Arc<NodeKeys>,
    pub names: Box<dyn Resolver>,
    pub routes: Routes,
    pub journal_mode: JournalMode,
    pub body_max: u64,
    pub session: SessionSettings,
    pub issuers: Arc<Issuers>,
    /// Whether the data directory comes from `cmtpd restore --test`.
    pub is_rehearsal: bool,
    pub config: Config,
}

impl LiveConfig {
    /// [ARC-17] Fails in a rehearsal, which signs another history with the real node's keys.
    pub fn check_gives_evidence(&self) -> Result<(), Refusal> {
        if self.is_rehearsal { Err(Refusal::forbidden(IS_REHEARSAL)) } else { Ok(()) }
    }
}

/// The names on a node, as the pipeline resolves them.
pub trait Resolver: Send + Sync {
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
