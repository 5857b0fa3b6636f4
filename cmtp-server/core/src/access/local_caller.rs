//! The check that keeps a local API closed to other machines.

use cmtp_codec::Fqmn;
use cmtp_policy::derived::LOCAL_ID;
use cmtp_server_store::refusal::Refusal;

use crate::access::rule::Access;
use crate::access::token::TokenKind;

/// [POL-19] Rejects a login from another machine if only the built-in `permit` allows its request.
pub(crate) fn check_local_caller(
    access: Access<'_>,
    target: &Fqmn,
    is_local: impl FnOnce() -> bool,
) -> Result<(), Refusal> {
    // Anyone can log in, but every other token is the operator's choice.
    let is_login = matches!(access.token.kind(), TokenKind::Session(_));
    if !is_login || access.policy_caller.decide(target).policies != [LOCAL_ID] || is_local() {
        return Ok(());
    }
    Err(Refusal::forbidden(format!(
        "{} is open only to programs on the node's machine, and this one has not shown that it runs there; \
         the operator can run `cmtpd policy allow`",
        target.target()
    )))
}
