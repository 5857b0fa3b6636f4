//! What a caller may, for whoever has to look again after the request was admitted.

use std::sync::Arc;

use cmtp_client::policy::Decider;
use cmtp_codec::Fqmn;
use cmtp_spec::Status;
use tokio::sync::watch;

use crate::node_keys::CurrentKeys;
use crate::refusal::Refusal;
use crate::services::iam::policies::{Asker, denied};
use crate::services::iam::sessions::Sessions;
use crate::services::iam::token::Token;
use crate::services::iam::{Iam, holds};

/// A caller who was admitted to one or more targets.
#[derive(Clone)]
pub(crate) struct Standing {
    keys: CurrentKeys,
    sessions: Arc<Sessions>,
    policies: watch::Receiver<Arc<Decider>>,
    token: Arc<Token>,
    asker: Asker,
    targets: Vec<Fqmn>,
}

impl Standing {
    /// Of a caller whom `asker` judged by `token`.
    pub(crate) fn new(iam: &Iam, (token, asker): (&Arc<Token>, &Asker), target: &Fqmn) -> Self {
        Self {
            keys: iam.keys.clone(),
            sessions: Arc::clone(&iam.sessions),
            policies: iam.policies.watch(),
            token: Arc::clone(token),
            asker: asker.clone(),
            targets: vec![target.clone()],
        }
    }

    /// The same caller, who was admitted to others, too.
    pub(crate) fn with(mut self, targets: &[Fqmn]) -> Self {
        self.targets.extend_from_slice(targets);
        self
    }

    /// Whether the caller may call another target, too, as if it had asked for it.
    pub(crate) fn may(&self, target: &Fqmn) -> bool {
        self.token.covering(target).is_some() && self.asker.decide(target).is_allowed
    }

    /// Whether a pattern covers the target that names `code`.
    pub(crate) fn may_manage(&self, target: &Fqmn) -> bool {
        self.token.scope().covering(target).any(|pattern| pattern.names_code())
    }

    /// [SES-17] [POL-8] Refuses what was admitted, and would not be any more: the token lapsed, or other policies are in force.
    pub(crate) fn check(&self, now: u64) -> Result<(), Refusal> {
        holds(&self.keys, &self.sessions, &self.token, now).map_err(|_lapse| {
            let detail = "the token does not hold any more; get a new one";
            Refusal::new(Status::TOKEN_INVALID, detail)
        })?;
        let policies = Arc::clone(&self.policies.borrow());
        if Arc::ptr_eq(&policies, &self.asker.policies) {
            return Ok(());
        }
        let asker = Asker { policies, ..self.asker.clone() };
        self.targets.iter().try_for_each(|target| {
            let decision = asker.decide(target);
            if decision.is_allowed { Ok(()) } else { Err(denied(target, &decision)) }
        })
    }
}

#[cfg(all(test, feature = "cedar"))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;
    use std::time::Duration;

    use cmtp_codec::{Pattern, Scope};

    use super::*;
    use crate::clock::now;
    use crate::config::Config;
    use crate::node::Node;
    use crate::node_keys::NodeKeys;
    use crate::services::iam::token::Grant;

    #[tokio::test]
    async fn each_target_is_judged_again_where_policies_changed() {
        // [STT-3] [STT-7]
        let folder = tempfile::tempdir().unwrap();
        let node = Node::open(&Config::new(folder.path())).await.unwrap();
        let keys = NodeKeys::load_or_create(folder.path()).unwrap();
        let scope = Scope::new(vec![], vec![Pattern::parse("0xS:**").unwrap()]).unwrap();
        let grant = Grant { to: keys.public(), scope, lifetime: Duration::from_secs(60) };
        let token = grant.mint(&keys, now() / 1_000_000).unwrap();
        let iam = &node.pipeline().iam;
        let token = Arc::new(iam.verify(token.as_bytes(), now()).unwrap());
        let asker = iam.asker(&token, &iam.policies.get());
        let [above, color, size] = ["0xSW:0x001", "0xSW:0x001:color", "0xSW:0x001:size"]
            .map(|it| Fqmn::parse_target(it).unwrap());
        let alone = Standing::new(iam, (&token, &asker), &above);
        let batch = alone.clone().with(&[color, size]);
        assert_eq!((alone.check(now()), batch.check(now())), (Ok(()), Ok(())));
        let forbids = "forbid (principal, action, resource == Fqmn::\"0xS:0x001:size\");";
        fs::write(folder.path().join("policies/size.cedar"), forbids).unwrap();
        node.reload_policies().await;
        assert_eq!(alone.check(now()), Ok(()));
        let refusal = batch.check(now()).unwrap_err();
        assert_eq!(refusal.status, Status::FORBIDDEN);
        assert!(refusal.detail.contains("0xSW:0x001:size"), "{}", refusal.detail);
        node.close();
    }
}
