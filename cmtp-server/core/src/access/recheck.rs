//! Rechecks of an admitted caller's rights against the current tokens and policies.

use std::future;
use std::sync::Arc;

use cmtp_codec::{Fqmn, Pattern};
use cmtp_policy::{Decider, Readings};
use cmtp_server_store::clock;
use cmtp_server_store::node_keys::CurrentKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;
use tokio::sync::watch;

use crate::access::peers::Peer;
use crate::access::policies::PolicyCaller;
use crate::access::presented::PresentedTokens;
use crate::access::rule::{Access, check_not_removed};
use crate::access::sessions::Sessions;
use crate::access::token::Token;
use crate::access::user_calls::CallUser;
use crate::access::{Iam, check_validity, policy_caller};

/// An admitted caller, and every target that its request depends on.
#[derive(Clone)]
pub struct CallerRights {
    keys: CurrentKeys,
    sessions: Arc<Sessions>,
    policies: watch::Receiver<Arc<Decider>>,
    /// The token and the policies at admission.
    token: Arc<Token>,
    policy_caller: PolicyCaller,
    /// The tokens that may take over a stream when that token expires.
    presented: PresentedTokens,
    /// The requested target, then those that follow from it.
    targets: Vec<Fqmn>,
    /// Canonical spellings of those targets. Policies apply to them; the scope does not, since it can't exclude anything.
    aliases: Vec<Fqmn>,
    /// The target that is dispatched, and its other readings.
    readings: Option<Arc<(Fqmn, Readings)>>,
    /// The user on whose behalf a shared door calls.
    user: Option<Arc<CallUser>>,
}

/// The tokens that authorize a stream at one moment. Take a new one for each use.
pub struct StreamRights {
    tokens: Vec<(Arc<Token>, PolicyCaller)>,
    /// When the first of them expires, in microseconds since 1970.
    until: u64,
}

/// Why a stream is no longer authorized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unauthorized {
    /// No valid token covers its targets.
    NoToken,
    /// The policies deny one of its targets.
    Denied,
}

impl CallerRights {
    /// Captures the rights of a caller that was admitted to `target` with `token`.
    pub fn new(
        iam: &Iam,
        token: &Arc<Token>,
        policy_caller: &PolicyCaller,
        presented: PresentedTokens,
        target: &Fqmn,
    ) -> Self {
        Self {
            keys: iam.keys.clone(),
            sessions: Arc::clone(&iam.sessions),
            policies: iam.policies.watch(),
            token: Arc::clone(token),
            policy_caller: policy_caller.clone(),
            presented,
            targets: vec![target.clone()],
            aliases: Vec::new(),
            readings: None,
            user: None,
        }
    }

    /// Adds targets that were authorized for the same request.
    pub fn with(mut self, targets: &[Fqmn]) -> Self {
        self.targets.extend_from_slice(targets);
        self
    }

    /// Adds the canonical spellings of targets.
    pub(crate) fn with_aliases(mut self, aliases: impl Iterator<Item = Fqmn>) -> Self {
        self.aliases.extend(aliases);
        self
    }

    /// Adds the other readings of `target`, which is dispatched.
    pub(crate) fn with_readings(self, target: &Fqmn, readings: Option<&Readings>) -> Self {
        let Some(readings) = readings else { return self };
        let all = Arc::new((target.clone(), readings.clone()));
        Self { readings: Some(all), ..self.with(&readings.required) }
    }

    /// Adds the user of a shared door, whom the policies must permit too.
    pub(crate) fn for_user(self, user: Option<&Arc<CallUser>>) -> Self {
        Self { user: user.cloned(), ..self }
    }

    /// Returns the keys that the token is verified with.
    pub(crate) const fn keys(&self) -> &CurrentKeys {
        &self.keys
    }

    pub(crate) const fn is_door(&self) -> bool {
        self.user.is_some()
    }

    /// Whether this request may also use another target.
    pub fn may(&self, target: &Fqmn) -> bool {
        self.token.covering(target).is_some() && self.is_permitted(target)
    }

    /// Whether the current policies permit a target.
    ///
    /// The policies at admission must permit it too, because the admit layer names them and an
    /// auditor evaluates those.
    pub fn is_permitted(&self, target: &Fqmn) -> bool {
        let permits = |policy_caller: &PolicyCaller| {
            self.access(policy_caller).check_policies(target).is_ok()
        };
        permits(&self.policy_caller) && self.under_new_policies().as_ref().is_none_or(permits)
    }

    /// Whether a current `forbid` policy matches the target.
    pub fn is_forbidden(&self, target: &Fqmn) -> bool {
        self.access(self.under_new_policies().as_ref().unwrap_or(&self.policy_caller))
            .is_forbidden(target)
    }

    /// Whether the caller may read every target that `pattern` covers.
    pub fn may_read_all(&self, pattern: &Pattern) -> bool {
        let permits = |caller: &PolicyCaller| self.access(caller).may_read_all(pattern);
        permits(&self.policy_caller) && self.under_new_policies().as_ref().is_none_or(permits)
    }

    /// Whether a scope pattern that explicitly names `code` covers the target.
    pub fn may_manage(&self, target: &Fqmn) -> bool {
        self.token.scope().covering(target).any(|pattern| pattern.names_code())
    }

    /// [SES-17] [POL-8] Rejects a request whose token has lapsed, or that newer policies deny.
    pub fn check(&self, now: u64) -> Result<(), Refusal> {
        check_validity(&self.keys, &self.sessions, &self.token, now).map_err(|_lapse| {
            if self.token.peer().is_some() {
                return peer_changed();
            }
            // The clock may have jumped since admission.
            let time = clock::text_of(now).unwrap_or_default();
            let detail = format!(
                "the token expired or was revoked while the write was queued, and this node's clock says {time}; get a new one"
            );
            Refusal::new(Status::TOKEN_INVALID, detail)
        })?;
        match self.under_new_policies() {
            Some(policy_caller) => self.check_policies(self.access(&policy_caller)),
            None => Ok(()),
        }
    }

    /// [QUI-26] Returns a stream's current rights: those of its own token while it is valid, then
    /// those of the connection's other tokens.
    pub fn stream_rights(&self, now: u64) -> Result<StreamRights, Unauthorized> {
        // [SES-17] Revoking a token closes the streams that it admitted, even if the connection has
        // other tokens.
        if self.sessions.is_revoked(&self.token) {
            return Err(Unauthorized::NoToken);
        }
        let is_valid = |token: &Arc<Token>| {
            // A token that is about to become valid counts too.
            let expires =
                check_validity(&self.keys, &self.sessions, token, now.max(token.valid_from()));
            expires.is_ok_and(|expires| expires > now)
        };
        let tokens = match is_valid(&self.token) {
            true => vec![Arc::clone(&self.token)],
            false => self.presented.of(&self.token.holder).into_iter().filter(is_valid).collect(),
        };
        let policies = Arc::clone(&self.policies.borrow());
        let tokens = tokens.into_iter().map(|token| {
            let policy_caller = policy_caller(&self.sessions, &token, &policies);
            (token, policy_caller)
        });
        let mut tokens: Vec<_> = tokens.collect();
        tokens
            .retain(|(token, policy_caller)| Access { token, policy_caller }.covers(&self.targets));
        if tokens.is_empty() {
            return Err(Unauthorized::NoToken);
        }
        tokens.retain(|(token, policy_caller)| {
            self.check_policies(Access { token, policy_caller }).is_ok()
        });
        let until = tokens.iter().map(|(token, _)| token.expires_at()).min();
        Ok(StreamRights { until: until.ok_or(Unauthorized::Denied)?, tokens })
    }

    /// [POL-12] [QUI-26] Waits until the stream is no longer authorized.
    pub(crate) async fn lapsed(&self) -> Unauthorized {
        let mut revocations = self.sessions.revocations();
        let mut keys = self.keys.watch();
        let mut policies = self.policies.clone();
        loop {
            keys.mark_unchanged();
            policies.mark_unchanged();
            let until = match self.stream_rights(clock::now()) {
                Ok(rights) => rights.until,
                Err(reason) => return reason,
            };
            tokio::select! {
                () = clock::sleep_until(until) => {}
                Ok(()) = revocations.changed() => {}
                Ok(()) = policies.changed() => {}
                // [NKY-8] The key that signed a token may have been replaced.
                Ok(()) = keys.changed() => {}
                () = peer_replaced(self.token.peer()) => {}
            }
        }
    }

    /// [POL-12] Waits until a read that has no response yet must end, and returns its error. Unlike a
    /// stream, a read may outlast the token that admitted it.
    pub(crate) async fn withdrawn(&self) -> Refusal {
        let mut revocations = self.sessions.revocations();
        if self.lapsed().await == Unauthorized::Denied {
            return Refusal::forbidden("this node's policies no longer permit the request");
        }
        while !self.sessions.is_revoked(&self.token) {
            tokio::select! {
                Ok(()) = revocations.changed() => {}
                () = peer_replaced(self.token.peer()) => return peer_changed(),
            }
        }
        Refusal::forbidden("the caller's access was revoked")
    }

    fn check_policies(&self, access: Access<'_>) -> Result<(), Refusal> {
        self.targets.iter().chain(&self.aliases).try_for_each(|it| access.check_policies(it))?;
        let Some((target, readings)) = self.readings.as_deref() else { return Ok(()) };
        access.check_readings(target, readings)?;
        let Some(user) = &self.user else { return Ok(()) };
        // [DOR-6] A stream MUST end if its caller is no longer admitted as a door.
        if !self.targets.first().is_some_and(|target| access.policy_caller.is_door(target)) {
            return Err(Refusal::forbidden("the caller is no longer a door"));
        }
        check_not_removed(&self.sessions, user.id())?;
        if !user.is_unchecked() && self.sessions.user_calls.is_ending(user.id()) {
            return Err(Refusal::forbidden("the operator has ended the user's streams"));
        }
        access.check_user(user, target, None, readings)
    }

    /// Returns the caller under the current policies, if they or the team have changed since
    /// admission.
    fn under_new_policies(&self) -> Option<PolicyCaller> {
        let policies = self.policies.borrow();
        let is_current = self.policy_caller.is_current(&policies, self.sessions.team_version());
        (!is_current).then(|| self.policy_caller.updated(&self.sessions, &policies))
    }

    fn access<'a>(&'a self, policy_caller: &'a PolicyCaller) -> Access<'a> {
        Access { token: &self.token, policy_caller }
    }
}

/// Returns the error for a request whose peer has new settings. Its caller has no token to renew, so
/// admission decides on the next attempt.
pub(crate) fn peer_changed() -> Refusal {
    Refusal::unavailable("the peer's or the caller's rights have just changed").after(1)
}

/// Waits until the settings of `peer` change. Never returns without a peer.
async fn peer_replaced(peer: Option<&Arc<Peer>>) {
    match peer {
        Some(peer) => peer.replaced.cancelled().await,
        None => future::pending().await,
    }
}

impl StreamRights {
    /// Whether the stream may reveal this target.
    pub fn may(&self, target: &Fqmn) -> bool {
        self.tokens
            .iter()
            .any(|(token, policy_caller)| Access { token, policy_caller }.check(target).is_ok())
    }
}
