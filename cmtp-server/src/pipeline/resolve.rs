//! The resolve step, which maps names to targets: `cmtp-spec/spec/07-processes.md`.

use std::sync::Arc;
use std::{iter, slice};

use cmtp_codec::Fqmn;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_policy::User;
use cmtp_spec::{Status, Step};

use crate::pipeline::admitted::Admitted;
use crate::pipeline::directory::with_suggestion;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::refusal::Refusal;
use crate::services::iam::recheck::CallerRights;
use crate::services::upstream::http::Readings;

/// Every target that was authorized for a request.
#[derive(Clone, Copy)]
pub(super) struct Targets<'a> {
    pub(super) admitted: &'a Admitted,
    /// The result of each resolution.
    pub(super) resolved: &'a [Fqmn],
    /// A second target that the service requires.
    pub(super) implied: Option<&'a Fqmn>,
    /// The other readings of the path to an HTTP service.
    pub(super) readings: Option<&'a Readings>,
    /// The user on whose behalf a shared door calls.
    pub(super) user: Option<&'a Arc<User>>,
}

impl<'a> Targets<'a> {
    pub(super) const fn new(admitted: &'a Admitted, resolved: &'a [Fqmn]) -> Self {
        Self { admitted, resolved, implied: None, readings: None, user: None }
    }

    /// Returns the target that is dispatched.
    pub(super) fn last(self) -> &'a Fqmn {
        self.resolved.last().unwrap_or(&self.admitted.target)
    }
}

impl Exchange<'_, '_> {
    /// Resolves names repeatedly and returns each result, or `None` if the request was rejected.
    pub(super) fn resolve(&mut self, admitted: &Admitted) -> Result<Option<Vec<Fqmn>>, Fault> {
        let mut targets = Vec::new();
        let mut seen = Vec::new();
        loop {
            let target = targets.last().unwrap_or(&admitted.target);
            match self.resolve_one(admitted, target, &mut seen) {
                Ok(Some(resolved)) => {
                    self.response.append_resolved(&resolved)?;
                    targets.push(resolved);
                }
                Ok(None) => return Ok(Some(targets)),
                Err(refusal) => {
                    let iam = &self.pipeline.iam;
                    let refusal = match refusal.status {
                        Status::NOT_FOUND => {
                            with_suggestion(refusal, self.live, iam, &admitted.token, target)
                        }
                        _ => refusal,
                    };
                    self.response.reject(Step::RESOLVE, &refusal)?;
                    return Ok(None);
                }
            }
        }
    }

    /// Captures the caller's authorization for these targets, so that it can be rechecked later.
    pub(super) fn caller_rights(&self, targets: Targets<'_>) -> CallerRights {
        let Targets { admitted, resolved, implied, readings, user } = targets;
        let Admitted { token, policy_caller, target, .. } = admitted;
        let presented = self.credentials.tokens.clone();
        let all = iter::once(target).chain(resolved);
        CallerRights::new(&self.pipeline.iam, token, policy_caller, presented, target)
            .for_user(user)
            .with(resolved)
            .with(implied.map(slice::from_ref).unwrap_or_default())
            .with_readings(targets.last(), readings)
            .with_aliases(all.filter_map(|target| self.live.names.canonical(target)))
    }

    /// Resolves `target` if it is a name, and authorizes the result.
    fn resolve_one(
        &self,
        admitted: &Admitted,
        target: &Fqmn,
        seen: &mut Vec<String>,
    ) -> Result<Option<Fqmn>, Refusal> {
        let (names, access) = (&self.live.names, admitted.access());
        // [NAM-8] Policies apply to the registered spelling too.
        names.canonical(target).map_or(Ok(()), |canonical| access.check_policies(&canonical))?;
        let Some(resolved) = names.resolve(target, seen)? else { return Ok(None) };
        // [MSH-2] A name MUST NOT lead to another node, nor lead a peer to this node's own targets.
        let (opcode, is_served) = (resolved.opcode(), admitted.token.peer().is_some());
        if ForwardedTarget::is_opcode(opcode) || is_served && !ForwardedTarget::can_forward(opcode)
        {
            return Err(Refusal::new(
                Status::FORBIDDEN,
                format!("this request cannot use a name that resolves to {opcode}"),
            ));
        }
        // A name gives no authority.
        access.check(&resolved).map_err(|mut refusal| {
            // [POL-16] The caller did not spell this target, so they learn it only if the policies
            // permit it.
            if access.check_policies(&resolved).is_err() {
                refusal.detail = refusal.detail.replacen(resolved.target(), "the name's target", 1);
            }
            refusal
        })?;
        Ok(Some(resolved))
    }
}
