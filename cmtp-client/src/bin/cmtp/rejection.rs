//! Messages and exit codes for rejected and failed requests.

use std::env;

use cmtp_client::{Answer, CallError, Caller, ChannelError, Ending};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Field, Fqmn, PublicKey};
use cmtp_spec::{CloseCode, FieldIndex, Opcode, Remedy, Status, Step, binding, remedies};
use cmtp_view::StatusText;
use uuid::Uuid;

use crate::caller::token_fault;
use crate::exit::{Exit, Failure};
use crate::terminal::{self, say};

/// The details of an error response, whether it was buffered or streamed.
pub(crate) struct Rejection {
    status: Status,
    /// The step that rejected the request. A service may reuse the node's statuses and remedies.
    step: Step,
    detail: Option<String>,
    /// The description of a service's own error.
    service_error: Option<String>,
    /// Whether that is the error of a NATS service.
    is_from_nats: bool,
    remedy: Option<String>,
    retry_after: Option<u64>,
    outcome_unknown: bool,
    /// Whether the node's policies denied the request.
    is_denied_by_policy: bool,
    /// Whether a policy forbids the request, which no grant can override.
    is_forbidden: bool,
    /// Whether part of a stream arrived before the error.
    is_cut: bool,
    /// Whether `step` is that of a peer, which knows nothing of the caller's session.
    is_from_peer: bool,
    /// Whether this is a forwarded write that has no outcome yet.
    is_still_open: bool,
    message_id: Option<[u8; 16]>,
    /// Whether to suggest a grant for the target, if one would help.
    suggests_grant: bool,
    /// The API's name and the path, if the user typed the target so.
    path: Option<String>,
}

impl Rejection {
    /// Returns `None` if the response is not an error.
    pub(crate) fn of(response: &Answer) -> Option<Self> {
        response.refused_at().map(|step| Self {
            is_denied_by_policy: is_access_step(step) && policies(response.fields()).is_some(),
            is_forbidden: is_access_step(step)
                && policies(response.fields()).is_some_and(lists_policies),
            status: response.status(),
            step,
            detail: response.detail().map(terminal::printable),
            service_error: response.service_error(),
            is_from_nats: response.fields().any(is_nats_error),
            remedy: response.remedy().map(str::to_owned),
            retry_after: response.retry_after(),
            outcome_unknown: response.is_outcome_unknown(),
            is_cut: response.is_cut(),
            is_from_peer: response.is_from_peer(),
            is_still_open: response.is_still_open(),
            message_id: response.replay().message.seal.receipt.as_ref().map(|it| it.message_id),
            suggests_grant: true,
            path: None,
        })
    }

    /// Returns `None` if the stream did not end with an error.
    pub(crate) fn of_ending(ending: &Ending) -> Option<Self> {
        ending.refused_at().map(|step| Self {
            is_denied_by_policy: is_access_step(step) && policies(ending.fields()).is_some(),
            is_forbidden: is_access_step(step)
                && policies(ending.fields()).is_some_and(lists_policies),
            status: ending.status(),
            step,
            detail: ending.detail().map(terminal::printable),
            service_error: ending.service_error(),
            is_from_nats: ending.fields().any(is_nats_error),
            remedy: ending.remedy().map(str::to_owned),
            retry_after: ending.retry_after(),
            outcome_unknown: ending.is_outcome_unknown(),
            is_cut: ending.is_cut(),
            is_from_peer: ending.is_from_peer(),
            // A streamed request is never a retry.
            is_still_open: false,
            message_id: ending.receipt().map(|it| it.message_id),
            suggests_grant: true,
            path: None,
        })
    }

    /// Omits the grant command, for a request that only prepares the user's own.
    pub(crate) fn without_grant(self) -> Self {
        Self { suggests_grant: false, ..self }
    }

    /// Makes the advice name `path`, such as `orders/v1/orders`, instead of a target.
    pub(crate) fn for_path(self, path: Option<&str>) -> Self {
        Self { path: path.map(str::to_owned), ..self }
    }

    /// Whether `step` rejected the request with `status`, in CMTP's meaning of that status.
    pub(crate) fn is(&self, step: Step, status: Status) -> bool {
        (self.step, self.status) == (step, status) && !self.is_of_service()
    }

    /// [HTP-10] [NAT-4] Whether the status is the service's own.
    const fn is_of_service(&self) -> bool {
        self.service_error.is_some()
    }

    /// Returns the status with its name, and the cause.
    fn summary(&self) -> String {
        if let Some(error) = &self.service_error {
            return error.clone();
        }
        let status = StatusText::cmtp(self.status, self.remedy.as_deref());
        let source = match self.step {
            _ if self.is_from_peer => " (from the peer)",
            Step::FORWARD => " (not sent to the peer)",
            Step::CHECK => " (no usable response from the peer)",
            _ => "",
        };
        match &self.detail {
            Some(detail) => format!("{status}{source}: {detail}"),
            None => format!("{status}{source}"),
        }
    }

    /// Whether the node accepted no token. It sends such a caller no checkpoint of its log.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        self.step == Step::ADMIT
            && !self.is_from_peer
            && [Status::TOKEN_INVALID, Status::IDENTITY_REQUIRED].contains(&self.status)
    }

    /// Whether the node rejected the token that was sent.
    fn is_bad_token(&self) -> bool {
        self.is_unauthenticated() && self.status == Status::TOKEN_INVALID
    }

    /// Prints the error to standard error, with advice for `caller`, who called `target` at `node`.
    pub(crate) fn show(&self, caller: &Caller, target: &Fqmn, node: Option<PublicKey>) {
        say!("{}", self.summary());
        // A read has no effect.
        let may_have_run = self.outcome_unknown && target.is_write();
        if may_have_run {
            say!("{UNKNOWN}");
        }
        // Calling again would make a second write.
        let retry_after = self.retry_after.filter(|_| !may_have_run || self.is_still_open);
        if self.is_cut {
            say!("the stream was cut here: the output is incomplete");
        }
        if self.is_of_forwarding(target) {
            if let Some(advice) = self.advice(caller, target) {
                say!("what to do: {advice}");
            }
            if let Some(seconds) = retry_after {
                say!("try again after {seconds} s");
            }
            return;
        }
        if self.is_unauthenticated()
            && let Some((status, detail)) = caller.sessions().login_rejection()
        {
            say!("logging in again failed with {}: {}", status.0, terminal::printable(&detail));
            // Neither a login nor a granted token would help a removed persona.
            if status == Status::FORBIDDEN {
                return;
            }
        }
        if self.is_bad_token()
            && let Some(fault) = token_fault(caller, node)
        {
            say!("{fault}");
        }
        // The node's own suggestion is better than a guess.
        let has_suggestion = [Status::NOT_FOUND, Status::FORBIDDEN].contains(&self.status)
            && self.detail.as_deref().is_some_and(|it| it.contains(binding::DETAIL_SUGGESTION));
        if let Some(advice) = self.advice(caller, target).filter(|_| !has_suggestion) {
            let instead = if self.is_env_token_at_fault(caller) { UNSET } else { "" };
            say!("what to do: {advice}{instead}");
        }
        if is_access_step(self.step)
            && self.suggests_grant
            && !caller.is_anonymous()
            && self.remedy.as_deref().is_some_and(is_fixed_by_grant)
            && !has_suggestion
        {
            if let Some(path) =
                self.path.as_deref().filter(|_| self.is_denied_by_policy && !self.is_forbidden)
            {
                let (path, did) =
                    (terminal::printable(&path.replace('\'', "%27")), caller.identity().did());
                let write = if target.is_write() { " --write" } else { "" };
                say!("the operator runs: cmtpd policy allow '{path}' --as {did}{write}");
            // Policies may permit a request with a granted token that they deny in a session.
            } else if !self.is_forbidden && (!self.is_denied_by_policy || caller.token().is_none())
            {
                let resolved = self.resolved_target();
                let resolved = resolved.map(|it| format!(" --read '{}'", quoted(&it)));
                let command = grant_command(caller, target);
                say!("the operator runs: {command}{}", resolved.unwrap_or_default());
                say!("then pass the token that it prints: --token TOKEN, or CMTP_TOKEN");
                if self.is_denied_by_policy && [Opcode::S, Opcode::SW].contains(&target.opcode()) {
                    let did = caller.identity().did();
                    say!(
                        "or, for lasting access: cmtpd policy allow '{}' --as {did}",
                        quoted(target)
                    );
                }
            }
            if self.is_denied_by_policy {
                say!("the operator can see why: {}", explain_command(caller, target));
            }
        }
        // The node's suggestion ignores the text after a slash.
        if has_suggestion && let Some(hint) = slash_hint(target) {
            say!("{hint}");
        }
        let hint = opcode_hint(target).filter(|_| is_access_step(self.step));
        match (self.status, hint.filter(|_| !has_suggestion)) {
            (Status::FORBIDDEN | Status::NOT_FOUND, Some(hint)) => say!("{hint}"),
            (Status::FORBIDDEN, None) if is_access_step(self.step) && !self.is_denied_by_policy => {
                let target = target.target();
                say!("also check the spelling: the node does not reveal whether {target} exists");
            }
            _ => {}
        }
        if let Some(seconds) = retry_after {
            say!("try again after {seconds} s");
        }
    }

    /// Returns the error and its advice as prose, for the door's page.
    pub(crate) fn page_text(&self, caller: &Caller, target: &Fqmn) -> String {
        let name = target.target();
        let is_granted = is_access_step(self.step)
            && !self.is_from_peer
            && !self.is_unauthenticated()
            && self.remedy.as_deref().is_some_and(is_fixed_by_grant);
        if is_granted
            && !self.is_forbidden
            && (!self.is_denied_by_policy || caller.token().is_none())
        {
            let command = grant_command(caller, target);
            return format!(
                "You may not read {name} until the node's operator grants it ({command}) and you \
                 pass the resulting token (--token TOKEN)."
            );
        }
        let detail = self.detail.clone().unwrap_or_else(|| self.summary());
        match self.advice(caller, target) {
            Some(advice) => {
                format!("The request to {name} failed: {detail}. What to do: {advice}.")
            }
            None => format!("The request to {name} failed: {detail}."),
        }
    }

    /// Whether the error arose on the way to a peer or at the peer, so that no grant can fix it.
    fn is_of_forwarding(&self, target: &Fqmn) -> bool {
        let is_unlisted = self.is(Step::ADMIT, Status::FORBIDDEN)
            && self.is_denied_by_policy
            && !self.is_forbidden;
        is_unlisted && ForwardedTarget::is_opcode(target.opcode())
            || self.is_old_session()
            || self.is_from_peer
            || self.is_still_open
            || matches!(self.step, Step::FORWARD | Step::CHECK)
    }

    /// Whether the session began before the node had a peer to call.
    fn is_old_session(&self) -> bool {
        self.is(Step::ADMIT, Status::FORBIDDEN)
            && !self.is_from_peer
            && self.detail.as_deref().is_some_and(|it| it.ends_with(binding::DETAIL_OLD_SESSION))
    }

    /// Returns the next step for an error in forwarding, unless the usual advice applies.
    fn forwarding_advice(&self, target: &Fqmn) -> Option<String> {
        let is_access = self.status == Status::FORBIDDEN && is_access_step(self.step);
        Some(match (self.step, self.status) {
            _ if self.is_still_open => FETCH_OUTCOME.to_owned(),
            _ if self.outcome_unknown && target.is_write() => match self.message_id {
                Some(id) => format!("{CHECK_AT_PEER}; the message id is {}", Uuid::from_bytes(id)),
                None => CHECK_AT_PEER.to_owned(),
            },
            _ if self.is_old_session() => LOG_IN_AGAIN.to_owned(),
            (Step::ADMIT, Status::FORBIDDEN) if !self.is_from_peer => NOT_A_CALLER.to_owned(),
            (Step::DISPATCH, Status::FORBIDDEN) if self.is_from_peer => TELL_PEER.to_owned(),
            (Step::FORWARD, Status::FORBIDDEN) => NOT_A_CALLER.to_owned(),
            (Step::FORWARD, Status::UNAVAILABLE) | (Step::CHECK, _) => PEER_DOWN.to_owned(),
            _ if is_access => {
                let inner = ForwardedTarget::parse(target.target()).ok()?.inner;
                let option = if inner.is_write() { "--write" } else { "--read" };
                let resolved = self.resolved_target().map(|it| format!(" and {}", it.target()));
                format!(
                    "another session or token does not help; ask the peer's operator to let your \
                     node's callers use {}{} (cmtpd peer add {option}); if the peer requires a \
                     group, your own node must attest it (cmtpd peer add --vouch)",
                    inner.target(),
                    resolved.unwrap_or_default()
                )
            }
            (_, Status::NOT_FOUND) if !self.is_of_service() => SPELLING.to_owned(),
            _ if self.is_from_peer && self.remedy.as_deref() == Some(remedies::ASK_OPERATOR.0) => {
                PEER_AT_FAULT.to_owned()
            }
            _ => return None,
        })
    }

    /// Returns the target that a denied name maps to. The caller needs a grant for both.
    fn resolved_target(&self) -> Option<Fqmn> {
        let mut words = self.detail.as_deref().filter(|_| self.step == Step::RESOLVE)?.split(' ');
        words.find_map(|word| Fqmn::parse_target(word).ok())
    }

    /// Whether the rejection is due to the token in `CMTP_TOKEN`.
    fn is_env_token_at_fault(&self, caller: &Caller) -> bool {
        let is_set = env::var_os("CMTP_TOKEN").is_some_and(|token| !token.is_empty());
        let is_narrow = self.is(Step::ADMIT, Status::FORBIDDEN) && !self.is_denied_by_policy;
        (self.is_bad_token() || is_narrow) && caller.token().is_some() && is_set
    }

    /// Returns the next step for the user.
    fn advice(&self, caller: &Caller, target: &Fqmn) -> Option<String> {
        if self.is_of_forwarding(target)
            && let Some(advice) = self.forwarding_advice(target)
        {
            return Some(advice);
        }
        let remedy = self.remedy.as_deref()?;
        if self.is_of_service() {
            match self.status.0 {
                401 | 403 | 407 if self.is_from_peer => return Some(SERVICE_REJECTED.to_owned()),
                // A NATS service gets credentials only if its route lists them.
                401 | 403 | 407 | 511 if self.is_from_nats => {
                    return Some(SERVICE_REJECTED.to_owned());
                }
                401 | 403 | 407 => return Some(SERVICE_CREDENTIALS.to_owned()),
                // Only the service knows what is missing.
                404 => return None,
                _ => {}
            }
        }
        if remedy == remedies::LOOK_BEFORE_RETRY.0 && !target.is_write() {
            return Some(RETRY.to_owned());
        }
        // [IDM-10] The usual advice ends with a new call, which makes a new write.
        if self.outcome_unknown && target.is_write() {
            return Some(match remedy {
                _ if self.is_unauthenticated() => RENEW_AND_CHECK.to_owned(),
                _ if remedy == remedies::ASK_OPERATOR.0 => format!("{CHECK}; {AT_FAULT}"),
                _ => CHECK.to_owned(),
            });
        }
        if self.is_forbidden {
            return Some(FORBIDDEN.to_owned());
        }
        if self.is_denied_by_policy {
            let advice =
                if caller.token().is_some() { BY_POLICIES } else { BY_POLICIES_IN_A_SESSION };
            return Some(advice.to_owned());
        }
        // For a contract, the node's own message names the problem.
        if self.step == Step::ASSEMBLE && self.status < Status::INTERNAL_ERROR {
            return None;
        }
        // A group or a change feed needs a second target, which the node names.
        if self.detail.as_deref().is_some_and(|it| it.contains(binding::DETAIL_SECOND_TARGET)) {
            return Some("ask the node's operator for access to that target too".to_owned());
        }
        let is_from_node =
            matches!(self.step, Step::ADMIT | Step::RESOLVE | Step::DISPATCH | Step::FORWARD);
        if !is_from_node && NODE_REMEDIES.iter().any(|word| word.0 == remedy) {
            return Some(SERVICE_REJECTED.to_owned());
        }
        if self.status == Status::NOT_FOUND && remedy == remedies::FIX_REQUEST.0 {
            return Some(if is_from_node {
                format!("{SPELLING}; {LIST_TARGETS}")
            } else {
                SPELLING.to_owned()
            });
        }
        if remedy == remedies::CREATE_IDENTITY.0
            && !caller.is_anonymous()
            && caller.token().is_none()
        {
            let did = caller.identity().did();
            return Some(format!("you are {did}; {LOG_IN}"));
        }
        let known = ADVICE.iter().find(|(word, _)| word.0 == remedy);
        Some(known.map_or_else(|| terminal::printable(remedy), |(_, advice)| (*advice).to_owned()))
    }
}

/// [NAT-4] Whether a field has the code or the text of a NATS service's error.
fn is_nats_error(field: &Field) -> bool {
    [binding::SERVICE_ERROR_CODE, binding::SERVICE_ERROR_TEXT].contains(&field.name.as_str())
}

/// Converts the error of a read that got no response.
pub(crate) fn failed(error: ChannelError) -> Failure {
    Failure::new(exit_of(&error), error)
}

/// Converts the error of a write that got no response, and so may have taken effect.
pub(crate) fn failed_write(error: ChannelError) -> Failure {
    let exit = exit_of(&error);
    let unknown =
        error.is_outcome_unknown() && (exit == Exit::NoNode || error.untrusted_log().is_some());
    let error = anyhow::Error::from(error);
    Failure::new(exit, if unknown { error.context(UNKNOWN) } else { error })
}

/// [MSH-25] Explains the end of a forwarded write that had no outcome by its deadline.
pub(crate) fn note_open_write(failure: Failure) -> Failure {
    match failure.cause() {
        Some(ChannelError::Call {
            source: CallError::Reset(CloseCode::TIMEOUT) | CallError::TimedOut,
            ..
        }) => failure.with_advice(STILL_OPEN),
        _ => failure,
    }
}

fn exit_of(error: &ChannelError) -> Exit {
    match error {
        _ if error.untrusted_log().is_some() => Exit::Invalid,
        ChannelError::Prepare(_) | ChannelError::Call { source: CallError::Prepare(_), .. } => {
            Exit::Usage
        }
        ChannelError::Call { source: CallError::Bad(_) | CallError::Malformed { .. }, .. } => {
            Exit::Invalid
        }
        _ => Exit::NoNode,
    }
}

/// Suggests an opcode for a word or path that was parsed as a name.
///
/// Returns `None` for a dotted name, and for a Registrar operation such as `0xR:whois:NAME`.
fn opcode_hint(target: &Fqmn) -> Option<String> {
    let text = target.target();
    let name = text.strip_prefix("0xR:").filter(|name| !name.contains(':'))?;
    let is_word = name.split('/').next().is_some_and(|word| !word.contains('.'));
    is_word.then(|| {
        let meant = name.trim_end_matches('/').replace('/', ":");
        format!(
            "did you mean 0xS:{meant}? without an opcode, such as 0xS, {name} is a name ({text})"
        )
    })
}

/// Suggests colons for a target whose first element contains slashes.
fn slash_hint(target: &Fqmn) -> Option<String> {
    let text = target.target().trim_end_matches('/');
    let is_path = !text.starts_with("0xR:") && text.split(':').nth(1)?.contains('/');
    is_path
        .then(|| format!("colons separate elements, not slashes: try {}", text.replace('/', ":")))
}

/// Whether a token that covers the target would fix the error.
fn is_fixed_by_grant(remedy: &str) -> bool {
    [remedies::CREATE_IDENTITY, remedies::RENEW_TOKEN, remedies::ASK_ACCESS]
        .iter()
        .any(|word| word.0 == remedy)
}

/// Returns the command that grants `caller` access to `target` only.
fn grant_command(caller: &Caller, target: &Fqmn) -> String {
    let option = if target.is_write() { "--write" } else { "--read" };
    // Deployed code is useless without the right to instantiate it.
    let deploys = target.target() == "0xAW:code:deploy";
    let pattern = if deploys { "0xA:code:**".to_owned() } else { quoted(target) };
    format!("cmtpd grant --to {} {option} '{pattern}'", caller.identity().did())
}

/// Escapes a target for use in single quotes in a shell.
fn quoted(target: &Fqmn) -> String {
    target.target().replace('\'', "%27")
}

/// Returns the command that explains why `caller` may not call `target`.
fn explain_command(caller: &Caller, target: &Fqmn) -> String {
    let target = quoted(target);
    // An explicit token overrides the session.
    let granted = if caller.token().is_some() { "operator" } else { "session" };
    let did = caller.identity().did();
    format!("cmtpd policy explain --as {did} --target '{target}' --granted {granted}")
}

/// Whether the node authorizes requests at this step. `RESOLVE` authorizes a name's target.
const fn is_access_step(step: Step) -> bool {
    matches!(step, Step::ADMIT | Step::RESOLVE)
}

/// Finds the `policies` field, which a rejecting layer has only if policies caused the rejection.
fn policies<'a>(mut fields: impl Iterator<Item = &'a Field>) -> Option<&'a Field> {
    fields.find(|field| field.name.index() == Some(FieldIndex::POLICIES))
}

/// Whether policy ids follow the pattern. In a rejection, they are the forbidding policies.
fn lists_policies(policies: &Field) -> bool {
    policies.value.contains(&b' ')
}

const FORBIDDEN: &str =
    "a token cannot override a forbid policy; ask the node's operator about this policy";
const BY_POLICIES: &str =
    "another token does not help; ask the node's operator for a policy that permits it";
const BY_POLICIES_IN_A_SESSION: &str =
    "ask the node's operator to grant it to you, or for a policy that permits it in a session";
const UNSET: &str = "; or unset CMTP_TOKEN, which overrides your session";
pub(crate) const UNKNOWN: &str = "the write may or may not have taken effect";

const RENEW_AND_CHECK: &str = "get a new token (cmtp login URL, or ask the node's operator), then check whether the write took effect before you make a new one";
const STILL_OPEN: &str = "the node may still be waiting for the peer; do not make a new write \
     before you know the outcome. `cmtp call --pending FILE` stores a request, so that it can \
     fetch the outcome later";
const FETCH_OUTCOME: &str =
    "the node still waits for the peer; send the same request again later to fetch the outcome";
const CHECK_AT_PEER: &str = "check at the peer before you call again";
const NOT_A_CALLER: &str = "check that `cmtp ls URL` lists this peer with this DID; if not, \
     ask the node's operator to add you to its callers (cmtpd peer add --callers). If it has another \
     DID now, remove its line in CMTP_HOME/known_peers";
const LOG_IN_AGAIN: &str = "run `cmtp login URL`; if the error remains, ask the node's operator";
const TELL_PEER: &str = "another session or token does not help; tell the peer's operator";
const PEER_DOWN: &str = "call again later; the node's operator can check the link: cmtpd peer list";
const PEER_AT_FAULT: &str = "the peer or its service is at fault; tell the peer's operator";
const AT_FAULT: &str = "the node or its service is at fault; tell its operator";
const CHECK: &str = "check before you call again";
const SERVICE_CREDENTIALS: &str =
    "check the service's own credentials, such as -H 'authorization: …', or ask its operator";
const RETRY: &str = "call again";
const SPELLING: &str = "check the target's spelling: case and a trailing slash matter";
const LIST_TARGETS: &str = "cmtp ls URL lists what you may call";
/// Remedies that apply only to the node that was called, not to a service.
const NODE_REMEDIES: [Remedy; 6] = [
    remedies::CREATE_IDENTITY,
    remedies::RENEW_TOKEN,
    remedies::RESEND_TOKEN,
    remedies::ASK_ACCESS,
    remedies::USE_AUDIENCE,
    remedies::NEW_ID,
];
const SERVICE_REJECTED: &str = "the node admitted the request, but the service rejected it, so another session or token does \
     not help; ask the service's operator";
const LOG_IN: &str = "open a session (cmtp login URL), or pass a token from the node's operator (--token or \
     CMTP_TOKEN)";

const ADVICE: [(Remedy, &str); 12] = [
    (remedies::FIX_REQUEST, "fix the request; sending it again unchanged will not help"),
    (
        remedies::CREATE_IDENTITY,
        "create an identity (cmtp id new), then open a session (cmtp login URL)",
    ),
    (
        remedies::RENEW_TOKEN,
        "get a new token: open a session (cmtp login URL), or ask the node's operator; then call again",
    ),
    (remedies::RESEND_TOKEN, RETRY),
    (remedies::ASK_ACCESS, "ask the node's operator for a wider grant"),
    (remedies::USE_WRITE_FORM, "call the write form of the opcode, such as 0xSW for 0xS"),
    (remedies::USE_AUDIENCE, "call the node that the request was made for"),
    (remedies::NEW_ID, "check this machine's clock, then call again"),
    (remedies::WAIT, "wait a while, then call again"),
    (remedies::SEND_LESS, "send fewer or smaller parts"),
    (remedies::LOOK_BEFORE_RETRY, "the request may have taken effect; check before you call again"),
    (remedies::ASK_OPERATOR, AT_FAULT),
];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn hint(target: &str) -> Option<String> {
        opcode_hint(&Fqmn::parse_target(target).unwrap())
    }

    #[test]
    fn opcode_hint_covers_the_whole_path() {
        assert!(hint("0xR:echo").unwrap().starts_with("did you mean 0xS:echo?"));
        assert!(hint("0xR:orders/7").unwrap().starts_with("did you mean 0xS:orders:7?"));
    }

    #[test]
    fn slashes_in_the_first_element_get_a_hint() {
        let hint = |target: &str| slash_hint(&Fqmn::parse_target(target).unwrap());
        assert!(hint("0xS:orders/7").unwrap().ends_with("try 0xS:orders:7"));
        assert_eq!(hint("0xS:files:a/b"), None);
    }

    #[test]
    fn names_and_registrar_operations_get_no_opcode_hint() {
        assert_eq!(hint("0xR:hello.mcom"), None);
        assert_eq!(hint("0xR:whois:hello.mcom"), None);
    }
}
