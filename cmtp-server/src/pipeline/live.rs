//! The reloadable part of the node's state.

use std::sync::Arc;

use cmtp_spec::JournalMode;

use crate::access::issuers::Issuers;
use crate::builtin::names::Names;
use crate::config::{Config, SessionSettings};
use crate::node_keys::NodeKeys;
use crate::refusal::Refusal;
use crate::routes::Routes;

/// The configuration in force. A request uses the one that was current when it arrived.
pub(crate) struct LiveConfig {
    /// The node's keys. The layer key is the actor of the node's layers and the sender on NATS.
    pub(crate) keys: Arc<NodeKeys>,
    pub(crate) names: Names,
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

const IS_REHEARSAL: &str = "this node is a copy from `cmtpd restore --test`, and gives no proofs, because they would \
    contradict the real node; call it with a plain HTTP client";
