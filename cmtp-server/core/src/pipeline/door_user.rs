//! The user on whose behalf the HTTPS gateway or a shared door calls: `cmtp-spec/spec/33-shared-door.md`.

use std::sync::Arc;

use cmtp_codec::http::DoorUser;
use cmtp_codec::{Fqmn, Layer};
use cmtp_policy::User;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{LayerFlags, binding};

use crate::config::has_inner_calls;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::live::LiveConfig;
use crate::service::plan::Role;

/// [DOR-4] Returns the request's user. A door MUST name one, and no other caller may.
///
/// `known` is the user in `origin`, if it has been read and is valid.
pub(super) fn read_user(
    credentials: &Credentials,
    admitted: &Admitted,
    resolved: &[Fqmn],
    role: Role,
    origin: &Layer,
    known: Option<&Arc<User>>,
) -> Result<Option<Arc<User>>, Refusal> {
    let forbidden = |detail: &str| Err(Refusal::forbidden(detail));
    if resolved.last().is_some_and(|target| admitted.policy_caller.is_door(target)) {
        return forbidden("a door must call its API directly, not by a name");
    }
    if !admitted.is_door {
        return match DoorUser::field_in(origin) {
            Ok(None) => Ok(None),
            _ => forbidden(
                "only a door may name a user, and no @door policy of this node permits you this target",
            ),
        };
    }
    if role != Role::Api {
        return forbidden("a door may call only an API route, and this target has another route");
    }
    // [DOR-21] Only the node's own listener may leave a read unsigned.
    if !origin.has(LayerFlags::SIGNED) && !credentials.is_in_node {
        return Err(Refusal::bad_request("a door must sign its requests"));
    }
    if let Some(user) = known {
        return Ok(Some(Arc::clone(user)));
    }
    let user = DoorUser::read(origin).map_err(|error| Refusal::bad_request(error.to_string()))?;
    let Some(user) = user else {
        return forbidden("a door must name its user in the field door-user");
    };
    let invalid = |error| Refusal::bad_request(format!("door-user: {error}"));
    Ok(Some(Arc::new(User::new(user).map_err(invalid)?)))
}

/// [INR-15] Rejects a door that names the user of an inner call, and would so get its permits.
pub(super) fn check_source(
    user: &User,
    credentials: &Credentials,
    live: &LiveConfig,
) -> Result<(), Refusal> {
    let rest = user.id().strip_prefix(binding::SERVICE_SOURCE);
    if rest.is_some_and(|it| it.starts_with('/'))
        && credentials.child.is_none()
        && has_inner_calls(&live.config)
    {
        return Err(Refusal::forbidden("only an inner call may have a user of the source service"));
    }
    Ok(())
}
