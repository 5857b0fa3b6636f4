//! Recomputation of writes to the Registrar: `cmtp-spec/spec/28-names.md`.

use cmtp_codec::PublicKey;
use cmtp_codec::audit::UncheckedReason;
use cmtp_spec::SECOND;
use cmtp_view::value;
use jiff::Timestamp;
use serde_json::Value;

use crate::order::table::Table;
use crate::order::{Comparison, REFUSED, Write, key};

/// The registration of each name. `None` is a free name.
#[derive(Clone, Debug, Default)]
pub(super) struct RegistrarModel(Table<Option<Registration>>);

#[derive(Clone, Debug)]
struct Registration {
    owner: PublicKey,
    target: String,
    /// Its expiry, without the grace period, in microseconds since 1970.
    until: u64,
}

enum Verb<'a> {
    Register(&'a str),
    Transfer(PublicKey),
    Renew,
    Release,
}

impl RegistrarModel {
    pub(super) fn forget_all(&mut self) {
        self.0.forget_all();
    }

    pub(super) fn decide(&mut self, write: &Write<'_>) -> Result<Comparison, UncheckedReason> {
        let (request, caller, now) = (request(write), write.origin.actor, write.serve.time);
        if write.serve.refuses() {
            let (name, verb) = request.ok_or(UncheckedReason::NotUnderstood)?;
            let before = self.0.get(name).ok_or(UncheckedReason::AfterGap)?;
            // [NAM-4] The node's configuration may reserve the name, so an unexpected rejection
            // proves nothing.
            return match verb.apply(name, before, caller, now) {
                decided if decided == REFUSED => {
                    Ok(Comparison { recorded: decided.clone(), decided })
                }
                _ => Err(UncheckedReason::NotUnderstood),
            };
        }
        let (Some((name, verb)), Some((returned_name, after))) = (request, response(write)) else {
            // [AUD-14] A completed write that is not understood may have changed any name.
            self.forget_all();
            return Err(UncheckedReason::NotUnderstood);
        };
        let (before, recorded) = (self.0.get(name), describe(&returned_name, after.as_ref()));
        let is_known = before.is_some();
        // After a gap, assume the earlier registration that suits the response. The origin still
        // fixes the rest.
        let before = before.unwrap_or_else(|| {
            let (target, until) =
                after.clone().map_or((String::new(), now), |it| (it.target, it.until));
            Some(Registration { owner: caller, target, until })
        });
        let decided = verb.apply(name, before, caller, now);
        self.0.set(&returned_name, after);
        if !is_known && recorded == decided {
            return Err(UncheckedReason::AfterGap);
        }
        Ok(Comparison { recorded, decided })
    }
}

impl Verb<'_> {
    /// [AUD-14] Describes the result, computed from the origin and the earlier writes alone.
    fn apply(
        self,
        name: &str,
        before: Option<Registration>,
        caller: PublicKey,
        now: u64,
    ) -> String {
        let before = before.filter(|it| now < it.until.saturating_add(GRACE));
        let until = now.saturating_add(PERIOD);
        let after = match (self, before) {
            (_, Some(before)) if before.owner != caller => return REFUSED.to_owned(),
            (Self::Register(target), _) => {
                Some(Registration { owner: caller, target: target.to_owned(), until })
            }
            (_, None) => return REFUSED.to_owned(),
            (Self::Transfer(owner), Some(before)) => Some(Registration { owner, ..before }),
            (Self::Renew, Some(before)) => Some(Registration { until, ..before }),
            (Self::Release, Some(_)) => None,
        };
        describe(name, after.as_ref())
    }
}

/// Parses `0xRW:VERB:NAME…`.
fn request<'a>(write: &'a Write<'_>) -> Option<(&'a str, Verb<'a>)> {
    let mut parts = key(&write.target).splitn(3, ':');
    let (verb, name) = (parts.next()?, parts.next()?);
    let verb = match (verb, parts.next()) {
        ("register", Some(target)) => Verb::Register(target),
        ("transfer", Some(to)) => {
            Verb::Transfer(format!("did:key:{}", to.trim_start_matches("did:key:")).parse().ok()?)
        }
        ("renew", None) => Verb::Renew,
        ("release", None) => Verb::Release,
        _ => return None,
    };
    Some((name, verb))
}

/// Parses the name and its registration from the response.
fn response(write: &Write<'_>) -> Option<(String, Option<Registration>)> {
    let record: Value = serde_json::from_slice(write.serve.data()?).ok()?;
    let owner = record["owner"].as_str()?.parse().ok()?;
    let until: Timestamp = record["until"].as_str()?.parse().ok()?;
    let until = u64::try_from(until.as_microsecond()).ok()?;
    let registration = match &record["target"] {
        Value::Null => None,
        target => Some(Registration { owner, target: target.as_str()?.to_owned(), until }),
    };
    Some((record["name"].as_str()?.to_owned(), registration))
}

fn describe(name: &str, registration: Option<&Registration>) -> String {
    match registration {
        Some(Registration { owner, target, until }) => {
            format!("{name} maps to {target}, owner {owner}, until {}", value::time(*until))
        }
        None => format!("{name} released"),
    }
}

/// [NAM-1] A registration lasts 365 days.
const PERIOD: u64 = 365 * DAY;
/// [NAM-3] For 30 more days, only the owner may register the name.
const GRACE: u64 = 30 * DAY;
const DAY: u64 = 86_400 * SECOND;
