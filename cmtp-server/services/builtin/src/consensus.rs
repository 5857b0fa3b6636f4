//! The state of a cluster: `0xC:status` and `0xC:witnesses`. See `cmtp-spec/spec/31-cluster.md`.

use std::fmt::Write;
use std::sync::Arc;

use cmtp_codec::log::{NoteKind, VerifierKey};
use cmtp_server_core::service::{Call, Reply, Service};
use cmtp_server_store::cluster::{Consensus, MemberId};
use cmtp_server_store::journal::Follower;
use cmtp_server_store::node_keys::CurrentKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::binding;
use futures::FutureExt;
use futures::future::BoxFuture;

/// The service that describes the cluster. A single node does not have it.
pub struct ConsensusService {
    pub consensus: Arc<Consensus>,
    pub keys: CurrentKeys,
    pub journal: Follower,
}

impl ConsensusService {
    fn respond(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let failed = || Refusal::internal("cannot describe the cluster");
        if call.target.target() == binding::CLUSTER_WITNESSES {
            return Ok(Reply::ok("text/plain", self.witness_policy().ok_or_else(failed)?));
        }
        // [CLU-26] The default scope covers this target, so the service checks the caller itself.
        if !self.keys.is_operator(&call.caller) {
            let detail = "only the operator may read the cluster's status: cmtpd cluster status";
            return Err(Refusal::forbidden(detail));
        }
        let status = serde_json::to_string(&self.consensus.status());
        Ok(Reply::ok("application/json", status.ok().ok_or_else(failed)?))
    }

    /// [CLU-27] Returns a witness policy whose quorum is a majority of the voters.
    fn witness_policy(&self) -> Option<String> {
        let (keys, status) = (self.keys.get(), self.consensus.status());
        let mut policy = format!("log {}\n", keys.log_key(self.journal.log()).ok()?);
        let mut names = Vec::new();
        for voter in status.voters() {
            let name = cosigner_name(&keys.public(), voter.id);
            let key =
                VerifierKey::new(name, NoteKind::Cosignature, voter.key.parse().ok()?).ok()?;
            names.push(format!("member-{}", voter.id));
            writeln!(policy, "witness {} {key}", names.last()?).ok()?;
        }
        let majority = names.len() / 2 + 1;
        writeln!(policy, "group majority {majority} {}\nquorum majority", names.join(" ")).ok()?;
        Some(policy)
    }
}

impl Service for ConsensusService {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async { self.respond(call) }.boxed()
    }
}

/// Returns the key name under which a member of `node` cosigns checkpoints.
pub fn cosigner_name(node: &cmtp_codec::PublicKey, member: MemberId) -> String {
    format!("cmtp/{}/member/{member}", node.multibase())
}
