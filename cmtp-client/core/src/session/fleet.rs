//! Logins at the nodes of a fleet, and the news of its revoked nodes. See `cmtp-spec/spec/37-fleet.md`.

use cmtp_base::clock;
use cmtp_codec::session::ScopeTexts;
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_spec::{JournalMode, binding};
use serde::{Deserialize, Serialize};

use crate::message::request::Request;
use crate::session::{Again, Authenticator, Session, Sessions, SessionsError};

/// The approval of a login at a node of a fleet, which also covers its other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FleetApproval {
    /// The fleet's key, in multibase.
    fleet: String,
    /// The scope that the user has approved.
    scope: ScopeTexts,
    /// The end of the approved grant in seconds since 1970, or 0 if the login cannot be repeated.
    until: u64,
}

impl FleetApproval {
    pub(super) fn new(fleet: PublicKey, scope: ScopeTexts, until: u64) -> Self {
        Self { fleet: fleet.multibase(), scope, until }
    }

    /// Returns whether the client can log in at the fleet's other nodes by itself. It cannot after a login with an
    /// identity provider, whose token it does not store.
    pub const fn covers_other_nodes(&self) -> bool {
        self.until > 0
    }
}

/// The terms of a login that needs no further approval.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Approved {
    pub(super) scope: Option<ScopeTexts>,
    /// These two pass to the new session, so that it cannot prolong the approval.
    pub(super) again: Option<Again>,
    pub(super) fleet: Option<FleetApproval>,
}

impl Session {
    /// Returns this session without the user's approval of further logins.
    #[must_use]
    pub fn without_approval(self) -> Self {
        let fleet = self.fleet.map(|it| FleetApproval { until: 0, ..it });
        Self { again: None, fleet, ..self }
    }
}

impl Sessions {
    /// Returns the sessions at the nodes of the fleet with the key `fleet`.
    ///
    /// # Errors
    /// As [`Sessions::all`].
    pub fn in_fleet(&self, fleet: PublicKey) -> Result<Vec<(PublicKey, Session)>, SessionsError> {
        let fleet = fleet.multibase();
        let mut all = self.all()?;
        all.retain(|(_, session)| session.fleet.as_ref().is_some_and(|it| it.fleet == fleet));
        Ok(all)
    }

    /// [SES-19] [FLT-28] Returns the terms on which the user has allowed a login at `node`, which may be in `fleet`.
    pub(super) fn approved(&self, node: &PublicKey, fleet: Option<PublicKey>) -> Option<Approved> {
        let own = self.find(node).ok().flatten();
        let others = fleet.and_then(|it| self.in_fleet(it).ok()).unwrap_or_default();
        let all = || own.iter().chain(others.iter().map(|(_, session)| session));
        let terms = |session: &Session, scope| Approved {
            scope,
            again: session.again.clone(),
            fleet: session.fleet.clone(),
        };
        // Request no more than the scope that the user agreed to.
        if let Some(always) = all().find_map(|it| Some(terms(it, it.again.clone()?.scope))) {
            return Some(always);
        }
        // The node has rejected this session before its end, and a revocation must not be undone.
        if own.as_ref().is_some_and(|it| !it.is_over()) {
            return None;
        }
        let approvals = others.iter().filter_map(|(_, it)| Some((it, it.fleet.as_ref()?)));
        let (session, approval) = approvals.max_by_key(|(_, approval)| approval.until)?;
        (clock::now_seconds() < approval.until)
            .then(|| terms(session, Some(approval.scope.clone())))
    }
}

impl Authenticator {
    /// [FLT-25] Closes the connection if the client has learned since its start that the node is revoked.
    pub(super) fn leave_if_revoked(&self) {
        let wire = self.wire();
        if wire.fleet.is_some_and(|it| self.fleets.check_not_revoked(it, wire.node).is_err()) {
            wire.distrust();
        }
    }

    /// [FLT-26] Requests the fleet's roster, if the node knows more revoked nodes than the client. A revoked node
    /// could as well say nothing, so a failure stops no call.
    pub(super) async fn learn_revocations(&self) -> Option<()> {
        let fleet = self.wire().fleet?;
        let known = self.fleets.revoked_count(fleet);
        let target = Fqmn::parse(&format!("{}:[\"roster\",{known}]", binding::LOG_CHECKPOINT));
        let answer =
            self.probe(Request::new(target.ok()?).journal(JournalMode::NONE)).await.ok()?;
        self.fleets.learn(fleet, &answer.body()?);
        Some(())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::session::{GrantName, Transcript};

    use super::*;
    use crate::identity::token::Token;

    const FLEET: PublicKey = PublicKey([1; 32]);
    const FIRST: PublicKey = PublicKey([2; 32]);
    const SECOND: PublicKey = PublicKey([3; 32]);
    const NEVER: u64 = u64::MAX;

    fn scope() -> ScopeTexts {
        ScopeTexts { read: vec!["0xS:echo".to_owned()], write: Vec::new() }
    }

    fn session(fleet: PublicKey, until: u64, ends: u64, again: Option<Again>) -> Session {
        let token = Token::new("t").unwrap();
        let fleet = Some(FleetApproval::new(fleet, scope(), until));
        Session { token, grant: GrantName::of(Transcript::START), ends, renew_at: 0, again, fleet }
    }

    #[test]
    fn one_approval_covers_the_fleet_until_its_grant_ends() {
        // [FLT-28] [SES-19]
        let valid = || session(FLEET, NEVER, NEVER, None);
        let always = || session(FLEET, 1, 1, Some(Again::default()));
        let table = [
            ("a new node", valid(), None, Some(Some(scope()))),
            ("an expired session", valid(), Some(session(FLEET, 1, 1, None)), Some(Some(scope()))),
            ("a revoked session", valid(), Some(valid()), None),
            ("an approval that has ended", session(FLEET, 1, NEVER, None), None, None),
            ("an identity provider", session(FLEET, 0, NEVER, None), None, None),
            ("another fleet", session(SECOND, NEVER, NEVER, Some(Again::default())), None, None),
            ("a logout in progress", valid().without_approval(), None, None),
            ("the same after --always", always().without_approval(), None, None),
            ("--always", always(), None, Some(None)),
            ("--always after a revocation", always(), Some(valid()), Some(None)),
        ];
        for (case, first, second, expected) in table {
            let sessions = Sessions::default();
            sessions.keep(&FIRST, first.clone()).unwrap();
            second.into_iter().for_each(|it| sessions.keep(&SECOND, it).unwrap());
            let expected =
                expected.map(|scope| Approved { scope, again: first.again, fleet: first.fleet });
            assert_eq!(sessions.approved(&SECOND, Some(FLEET)), expected, "{case}");
            assert_eq!(sessions.approved(&SECOND, None), None, "{case}");
        }
    }
}
