//! Writes to the Registrar: first come, first served.

use cmtp_codec::{Fqmn, PublicKey};
use cmtp_server_core::service::Call;
use cmtp_server_core::service::configured_names::ConfiguredNames;
use cmtp_server_core::service::order::{Command, Decision, View};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status};
use uuid::Uuid;

use crate::names::lookalikes;
use crate::names::record::{PERIOD, Record};
use crate::names::spelling::{check, check_letters};

/// A write that registers, transfers, renews or releases a name.
struct NameCommand {
    name: String,
    action: Action,
    caller: PublicKey,
    message: Uuid,
    /// A name in the node's configuration that looks like this one.
    configured_lookalike: Option<String>,
}

enum Action {
    /// Registers the name and maps it to this target.
    Register(Fqmn),
    /// Transfers the name to this owner.
    Transfer(PublicKey),
    Renew,
    Release,
}

/// Parses a write to the Registrar.
pub(super) fn command(
    call: &Call<'_>,
    names: &ConfiguredNames,
) -> Result<Box<dyn Command>, Refusal> {
    // [NAM-4] A configured name can't be written to.
    if let Some(name) = call.target.target().split(':').nth(2).filter(|name| names.contains(name)) {
        let detail = format!("{name} is reserved by this node's operator");
        return Err(Refusal::new(Status::VERSION_CONFLICT, detail));
    }
    Ok(Box::new(NameCommand::read(call, names)?))
}

impl NameCommand {
    /// Parses `0xRW:VERB:NAME…`.
    fn read(call: &Call<'_>, names: &ConfiguredNames) -> Result<Self, Refusal> {
        let usage = || Refusal::bad_request(USAGE);
        let mut parts = call.target.target().splitn(4, ':').skip(1);
        let (verb, name, rest) = (parts.next(), parts.next().ok_or_else(usage)?, parts.next());
        let action = match (verb, rest) {
            (Some("register"), Some(target)) => {
                check(name).map_err(|reason| invalid_name(name, &reason))?;
                let target = Fqmn::parse_target(target)
                    .map_err(|error| Refusal::bad_request(error.to_string()))?;
                if target.is_write() {
                    return Err(Refusal::bad_request(format!(
                        "{} is a write, and a name cannot map to a write",
                        target.target()
                    )));
                }
                Action::Register(target)
            }
            (Some("transfer"), Some(to)) => {
                let to = format!("did:key:{}", to.trim_start_matches("did:key:"));
                Action::Transfer(
                    to.parse()
                        .map_err(|_not_a_did| Refusal::bad_request(format!("{to} is not a DID")))?,
                )
            }
            (Some("renew"), None) => Action::Renew,
            (Some("release"), None) => Action::Release,
            _ => return Err(usage()),
        };
        let message = call.origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default();
        Ok(Self {
            name: name.to_owned(),
            action,
            caller: call.caller,
            message: Uuid::from_bytes(message),
            configured_lookalike: names.lookalike(name).map(str::to_owned),
        })
    }

    /// [NAM-7] Rejects a free name that people would confuse with one that is in use.
    fn check_distinct(&self, view: &View<'_>, now: u64) -> Result<(), Refusal> {
        check_letters(&self.name).map_err(|reason| invalid_name(&self.name, &reason))?;
        let other = match (&self.configured_lookalike, lookalikes::find(view, &self.name, now)?) {
            (Some(name), _) => format!("{name}, a name of this node's operator"),
            (None, Some(name)) => format!("the registered name {name}"),
            (None, None) => return Ok(()),
        };
        Err(invalid_name(&self.name, &format!("it looks like {other}; choose another")))
    }

    /// Returns the current record if the caller owns the name, including during the grace period.
    fn require_owner(&self, before: Option<Record>, now: u64) -> Result<Record, Refusal> {
        let before = before.filter(|it| it.is_taken(now)).ok_or_else(|| {
            Refusal::not_found(format!("the name {} is not registered", self.name))
        })?;
        if before.owner == self.caller { Ok(before) } else { Err(taken(&before)) }
    }
}

impl Command for NameCommand {
    fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal> {
        let before = Record::read(view, &self.name)?;
        let until = now.saturating_add(PERIOD);
        let (status, after) = match &self.action {
            Action::Register(target) => match before.filter(|it| it.is_taken(now)) {
                // [NAM-1] First come, first served.
                Some(before) if before.owner != self.caller => return Err(taken(&before)),
                Some(before) => {
                    (Status::OK, Record { target: Some(target.clone()), until, ..before })
                }
                None => {
                    // Only new registrations are checked, so existing owners are unaffected.
                    self.check_distinct(view, now)?;
                    let (name, owner, by) = (self.name.clone(), self.caller, self.message);
                    let target = Some(target.clone());
                    (Status::CREATED, Record { name, owner, target, since: now, by, until })
                }
            },
            Action::Transfer(to) => {
                let before = self.require_owner(before, now)?;
                (Status::OK, Record { owner: *to, since: now, by: self.message, ..before })
            }
            Action::Renew => (Status::OK, Record { until, ..self.require_owner(before, now)? }),
            Action::Release => {
                (Status::OK, Record { target: None, ..self.require_owner(before, now)? })
            }
        };
        Ok(Decision { reply: after.reply(status), rows: after.rows() })
    }
}

fn invalid_name(name: &str, reason: &str) -> Refusal {
    Refusal::bad_request(format!("{name} is not a valid name: {reason}"))
}

/// [NAM-2] Returns the error that tells a caller who owns the name, since when, and by which
/// message.
fn taken(record: &Record) -> Refusal {
    let Record { name, owner, by, .. } = record;
    let since = record.json()["since"].as_str().unwrap_or_default().to_owned();
    let detail = format!("{name} is taken: {owner} has owned it since {since}, by message {by}");
    Refusal::new(Status::VERSION_CONFLICT, detail)
}

const USAGE: &str = "expected 0xRW:register:NAME:TARGET, 0xRW:transfer:NAME:DID, 0xRW:renew:NAME or 0xRW:release:NAME";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_server_store::index::Index;
    use cmtp_server_store::node_keys::NodeKeys;

    use super::*;
    use crate::names::record::GRACE;

    /// Returns whether the registration succeeds.
    fn register(index: &Index, name: &str, caller: u8, now: u64) -> bool {
        let change = NameCommand {
            name: name.to_owned(),
            action: Action::Register(Fqmn::parse_target("0xS:echo").unwrap()),
            caller: NodeKeys::from_seed(&[caller; 32]).unwrap().public(),
            message: Uuid::nil(),
            configured_lookalike: None,
        };
        let decided = change.decide(&View::durable(index), now);
        decided.map(|it| index.merge(it.rows.into_iter().map(|row| (0, row)), 1)).is_ok()
    }

    #[test]
    fn an_expired_name_is_reserved_for_its_owner_during_the_grace_period() {
        // [NAM-3]
        let index = Index::default();
        let register = |caller, now| register(&index, "a.mcom", caller, now);
        assert!(register(1, 0) && !register(2, PERIOD - 1));
        assert!(!register(2, PERIOD + GRACE - 1) && register(1, PERIOD + GRACE - 1));
        assert!(!register(2, 2 * (PERIOD + GRACE) - 2) && register(2, 2 * (PERIOD + GRACE) - 1));
    }

    #[test]
    fn a_name_blocks_its_lookalikes_until_its_grace_period_ends() {
        // [NAM-7] The expired name sorts first, and must not hide the taken one.
        let (index, end) = (Index::default(), PERIOD + GRACE);
        assert!(register(&index, "11.mcom", 1, 0) && !register(&index, "ll.mcom", 2, end - 1));
        assert!(register(&index, "ll.mcom", 2, end));
        assert!(!register(&index, "1l.mcom", 3, end) && !register(&index, "11.mcom", 1, end));
    }
}
