//! The checks of an admitted head that limit what its request may cost: its body, and its place in
//! the journal. See `cmtp-spec/spec/33-shared-door.md`.

use std::sync::Arc;

use cmtp_codec::http::DoorUser;
use cmtp_codec::{Digest, Fqmn, Layer};
use cmtp_policy::{Readings, User};
use cmtp_spec::{FieldIndex, limits};
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use crate::clock;
use crate::pipeline::admit::Admission;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::live::LiveConfig;
use crate::refusal::Refusal;
use crate::services::iam::Iam;
use crate::services::iam::access::{Access, check_not_removed};
use crate::storage::quota::Payer;

/// The result of the checks.
#[derive(Default)]
pub(crate) struct Screened {
    /// A rejection that is not journalled.
    pub(crate) unrecorded: Option<Refusal>,
    /// The rejection that awaits a door's user. It applies at once if the body is not small.
    pub(crate) denied: Option<Box<Refusal>>,
    /// The account of a door's user, which replaces that of the connection.
    pub(crate) payer: Option<Box<Payer>>,
}

/// The hour in which each user of a door was last denied, and the bytes journalled for that.
pub(super) struct Denials(Cache<Digest, Arc<Mutex<(u64, u64)>>>);

impl Default for Denials {
    fn default() -> Self {
        Self(Cache::new(limits::SESSION_ADDRESSES_MAX as usize))
    }
}

impl Denials {
    /// Checks the head of a request.
    pub(super) fn screen(
        &self,
        live: &LiveConfig,
        iam: &Iam,
        credentials: &Credentials,
        admission: &Admission,
        origin: &Layer,
    ) -> Screened {
        let unrecorded = exposed_secret(live, admission, origin);
        let Some(user) = admission.is_from_door(origin).then(|| user_of(origin)).flatten() else {
            return Screened { unrecorded, ..Screened::default() };
        };
        // [DOR-23] The HTTPS listener has credentials for each user, and for each anonymous address.
        let account = || match credentials.is_in_node {
            true => Digest::of(credentials.address.to_string().as_bytes()),
            false => Digest::of(&[&origin.actor.0, user.id().as_bytes()].concat()),
        };
        // [DOR-15] A door's requests count against the quota of their user.
        let payer =
            (!credentials.is_in_node).then(|| Box::new(Payer::of_user(&account(), user.id())));
        let denied = match &admission.outcome {
            Ok(it) => {
                let readings = Readings::if_api(&it.target, Some(origin)).unwrap_or_default();
                check_user(live, iam, it.access(), &user, &it.target, &readings).err()
            }
            // A `forbid` for every principal denies the door itself.
            Err(refusal) => Some(refusal.clone()),
        };
        let unrecorded = unrecorded.or_else(|| {
            denied.clone().filter(|_| !self.may_record(account(), origin, clock::now()))
        });
        Screened {
            unrecorded,
            denied: denied.filter(|_| admission.outcome.is_ok()).map(Box::new),
            payer,
        }
    }

    /// [DOR-16] Charges a denied request to its user, unless their allowance is used up.
    fn may_record(&self, account: Digest, origin: &Layer, now: u64) -> bool {
        let new = || Ok::<_, ()>(Arc::default());
        let Ok(used) = self.0.get_or_insert_with(&account, new) else { return false };
        let (mut used, hour) = (used.lock(), now / HOUR);
        if used.0 != hour {
            *used = (hour, 0);
        }
        let fields = origin.fields().map(|it| it.name.as_str().len() + it.value.len());
        used.1 = used.1.saturating_add(DENIED_BODY_MAX + fields.sum::<usize>() as u64);
        used.1 <= limits::DOOR_DENIALS_MAX
    }
}

fn user_of(origin: &Layer) -> Option<User> {
    User::new(DoorUser::read(origin).ok()??).ok()
}

/// [DOR-5] A node MUST evaluate the user, for the target and for each reading.
pub(super) fn check_user(
    live: &LiveConfig,
    iam: &Iam,
    access: Access<'_>,
    user: &User,
    target: &Fqmn,
    readings: &Readings,
) -> Result<(), Refusal> {
    check_not_removed(&iam.sessions, user)?;
    live.issuers.check_naming(user)?;
    access.check_user(user, target, readings)
}

/// [HTP-33] Rejects a request with a field that its route lists as secret.
fn exposed_secret(live: &LiveConfig, admission: &Admission, origin: &Layer) -> Option<Refusal> {
    if !admission.token_accepted {
        return None;
    }
    let route = match &admission.outcome {
        Ok(admitted) => live.routes.find(&admitted.target),
        Err(_) => live.routes.find(&Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok()?),
    };
    let name = route?.exposed_secret(origin)?;
    let detail = format!(
        "the header {name} is secret on this route; send it through a door, which does not store it"
    );
    Some(Refusal::bad_request(detail))
}

/// Maximum size of a body that is read although its user is denied, so that the proof has the
/// door's signature. The other layers have about this size too.
pub(crate) const DENIED_BODY_MAX: u64 = 2048;
const HOUR: u64 = 3_600_000_000;
