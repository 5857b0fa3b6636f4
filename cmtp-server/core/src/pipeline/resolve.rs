//! The resolve step, which maps names to targets: `cmtp-spec/spec/07-processes.md`.

use cmtp_codec::Fqmn;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;

use crate::access::Iam;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::directory::with_suggestion;
use crate::pipeline::live::LiveConfig;

/// Resolves names repeatedly. Returns each result, and the rejection that ended this, if one did.
pub(super) fn resolve(
    live: &LiveConfig,
    iam: &Iam,
    admitted: &Admitted,
) -> (Vec<Fqmn>, Option<Refusal>) {
    let mut targets = Vec::new();
    let mut seen = Vec::new();
    let refusal = loop {
        let target = targets.last().unwrap_or(&admitted.target);
        match resolve_one(live, admitted, target, &mut seen) {
            Ok(Some(resolved)) => targets.push(resolved),
            Err(refusal) if refusal.status == Status::NOT_FOUND => {
                break Some(with_suggestion(refusal, live, iam, &admitted.token, target));
            }
            other => break other.err(),
        }
    };
    (targets, refusal)
}

/// Returns the target that a name leads to, without any authorization. Returns `None` for other targets.
pub(super) fn final_target(live: &LiveConfig, target: &Fqmn) -> Option<Fqmn> {
    let mut last = None;
    let mut seen = Vec::new();
    while let Ok(Some(resolved)) = live.names.resolve(last.as_ref().unwrap_or(target), &mut seen) {
        last = Some(resolved);
    }
    last
}

/// Resolves `target` if it is a name, and authorizes the result.
fn resolve_one(
    live: &LiveConfig,
    admitted: &Admitted,
    target: &Fqmn,
    seen: &mut Vec<String>,
) -> Result<Option<Fqmn>, Refusal> {
    let names = &live.names;
    let access = admitted.access();
    // [NAM-8] Policies apply to the registered spelling too.
    if let Some(canonical) = names.canonical(target) {
        access.check_policies(&canonical)?;
    }
    let Some(resolved) = names.resolve(target, seen)? else { return Ok(None) };
    // [MSH-2] A name MUST NOT lead to another node, nor lead a peer to this node's own targets.
    let opcode = resolved.opcode();
    let is_served = admitted.token.peer().is_some();
    if ForwardedTarget::is_opcode(opcode) || is_served && !ForwardedTarget::can_forward(opcode) {
        return Err(Refusal::forbidden(format!(
            "this request cannot use a name that resolves to {opcode}"
        )));
    }
    // Access to a name grants no access to its target, so check the target too.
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
