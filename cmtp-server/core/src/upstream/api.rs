//! The parts of a call to an API that are the same on every transport.

mod identified;
mod values;

use std::net::IpAddr;

use cmtp_codec::http::{ApiPath, Headers, check_repeats};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Digest, Field, Fqmn, Layer};
use cmtp_policy::Readings;
use cmtp_server_store::refusal::{Refusal, upload_too_large};
use cmtp_spec::{FieldIndex, Status, binding, remedies};
use data_encoding::HEXLOWER;
use hyper::header::{ACCEPT_ENCODING, HeaderMap, HeaderName, HeaderValue};

pub use self::values::SkippedValues;
use crate::config::{ApiSettings, ClientAddress, IdempotencyKey};
use crate::service::plan::{Bodies, Handling, OnStop, PlanRequest};
use crate::upstream::api::identified::UserHeader;
use crate::upstream::api::values::ValueFields;
use crate::upstream::fields::{bad, literal};

/// An API, without its transport.
pub struct Api {
    pub settings: ApiSettings,
    /// [DOR-40] Whether no setting of the route depends on the meaning of a path.
    pub takes_opaque_paths: bool,
    /// Set if the service checks its own credentials.
    user: Option<UserHeader>,
    values: Option<ValueFields>,
}

/// The valid path of a request.
pub struct CheckedPath<'a> {
    pub path: ApiPath<'a>,
    /// Whether the path's target is the request's.
    is_own: bool,
}

impl Api {
    pub fn new(settings: &ApiSettings, skipped: &SkippedValues) -> Self {
        let name = settings.name.as_str();
        Self {
            settings: settings.clone(),
            takes_opaque_paths: false,
            user: settings.checks_credentials.then(|| UserHeader::new(name)),
            values: ValueFields::new(&settings.listed, name, skipped),
        }
    }

    /// Checks the path and the headers of a request.
    pub fn check<'a>(
        &self,
        target: &Fqmn,
        origin: &Layer,
        path: &'a str,
        headers: &HeaderMap,
    ) -> Result<CheckedPath<'a>, Refusal> {
        let names = headers.iter().map(|(name, _)| name.as_str());
        check_repeats(names).map_err(|error| bad(error.to_string()))?;
        // [HTP-15] An older forwarder has not checked the readings of a path with a dot.
        let is_forwarded = ForwardedTarget::of(origin).is_some();
        let path = match self.takes_opaque_paths {
            true => ApiPath::parse_maybe_opaque(path),
            false => ApiPath::parse(path),
        };
        let path = path
            .and_then(|it| if is_forwarded { it.without_dots() } else { Ok(it) })
            .map_err(|error| Refusal::new(error.status(), error.to_string()).without_effect())?;
        let own = path.target(&self.settings.name, target.is_write());
        // [HTP-16] A node MUST reject a request whose target is not that of its `http-path`.
        let is_own = own.target() == target.target();
        if !is_own && origin.literal(binding::HTTP_PATH).is_some() {
            let own = own.target();
            return Err(bad(format!(
                "the target of this http-path is {own}, not {}",
                target.target()
            )));
        }
        Ok(CheckedPath { path, is_own })
    }

    /// Rejects a body of `length` bytes if that exceeds the route's limit.
    pub fn check_length(&self, length: u64) -> Result<(), Refusal> {
        match self.settings.upload_max {
            Some(max) if length > max => Err(upload_too_large(max)),
            _ => Ok(()),
        }
    }

    /// [HTP-17] Returns the other targets that must be authorized for a request.
    pub fn readings(
        &self,
        target: &Fqmn,
        origin: &Layer,
        CheckedPath { path, is_own }: &CheckedPath<'_>,
    ) -> Result<Readings, Refusal> {
        let api = &self.settings.name;
        let of_path = if *is_own { Readings::of_own } else { Readings::of };
        let mut readings = of_path(target, api, path);
        readings
            .add_destination(api, origin)
            .map_err(|error| bad(format!("destination: {error}")))?;
        readings.add_handshake(api, path, origin);
        Ok(readings)
    }

    /// Returns how a request is stopped and journalled.
    pub fn handling(&self, is_write: bool, is_repeatable: bool) -> Handling {
        let on_stop = match is_write {
            true if !self.settings.finishes_writes => OnStop::Cancel,
            false if is_repeatable => OnStop::Repeat,
            _ => OnStop::Finish,
        };
        let body_max = if is_write { None } else { self.settings.journal_body_max };
        let bodies = body_max.map_or(Bodies::Whole, Bodies::HashesAbove);
        let makes_inner_calls = !self.settings.calls.is_empty();
        Handling { on_stop, bodies, makes_inner_calls, ..Handling::default() }
    }

    /// Sets the headers that depend on the API's settings. `address` is that of [`client_address`].
    pub fn add_headers(
        &self,
        headers: &mut HeaderMap,
        request: &PlanRequest<'_>,
        address: Option<IpAddr>,
    ) -> Result<(), Refusal> {
        let value = |text: &str| text.parse().map_err(|_not_ascii| bad("invalid header value"));
        // [DOR-7]
        if let Some(user) = request.door_user {
            headers.insert(USER, value(user)?);
        }
        // [INR-15]
        if let Some(caller) = request.outer_caller {
            headers.insert(cmtp_spec::headers::FOR, value(caller)?);
        }
        // [HTP-21] The provider would give one user the stored response of another.
        if self.settings.idempotency_key == IdempotencyKey::Unchosen
            && headers.contains_key(IDEMPOTENCY_KEY)
        {
            return Err(bad(SHARED_KEYS).with_remedy(remedies::ASK_OPERATOR));
        }
        if let Some(key) = self.own_idempotency_key(headers.get(IDEMPOTENCY_KEY), request) {
            headers.insert(IDEMPOTENCY_KEY, value(&key)?);
        }
        if self.values.is_some() {
            // [CLM-1] The node does not decompress a body.
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        self.pass_address(headers, request, address);
        Ok(())
    }

    /// [DOR-34] Returns the field with the user that a response to the HTTPS listener names.
    pub fn named_user(&self, headers: &HeaderMap, is_of_listener: bool) -> Option<Field> {
        if is_of_listener { self.user.as_ref()?.field(headers) } else { None }
    }

    /// [CLM-1] Adds the listed values of a response to `passed`. A stream has no `body`.
    pub fn add_values(
        &self,
        status: Status,
        headers: &HeaderMap,
        body: Option<&[u8]>,
        passed: &mut Headers,
    ) {
        if let Some(values) = &self.values {
            values.add(status, headers, body, passed);
        }
    }

    /// [HTP-21] Returns the key that the service gets in place of the one that was `sent`, unless that passes.
    ///
    /// A write without a key gets one only on request, because proxies that use Go's HTTP client take the
    /// header as permission to repeat it.
    fn own_idempotency_key(
        &self,
        sent: Option<&HeaderValue>,
        request: &PlanRequest<'_>,
    ) -> Option<String> {
        let PlanRequest { call, door_user, is_in_node, .. } = *request;
        let setting = self.settings.idempotency_key;
        match sent {
            Some(key) if !setting.passes(is_in_node) => {
                let owner = match door_user {
                    Some(user) => [&[0; 32], user.as_bytes()].concat(),
                    None => call.origin.actor.0.to_vec(),
                };
                Some(idempotency_key(&owner, key.as_bytes()))
            }
            None if setting == IdempotencyKey::Rewrite(true) && call.target.is_write() => {
                let id = call.origin.fixed::<16>(FieldIndex::MESSAGE_ID).unwrap_or_default();
                Some(idempotency_key(&call.caller.0, HEXLOWER.encode(&id).as_bytes()))
            }
            _ => None,
        }
    }

    /// [HTP-39] Tells the service the client's address, if the route asks for it.
    fn pass_address(
        &self,
        headers: &mut HeaderMap,
        request: &PlanRequest<'_>,
        named: Option<IpAddr>,
    ) {
        let value = |address: Option<IpAddr>| HeaderValue::try_from(address?.to_string()).ok();
        let address = match self.settings.client_address {
            ClientAddress::Hidden => return,
            ClientAddress::OfListener => value(request.listener_client),
            ClientAddress::Journalled => value(named),
        };
        for name in ["x-forwarded-for", "x-real-ip"] {
            // Without the setting, a route may still take `x-real-ip` from the operator's own proxy.
            if self.settings.client_address == ClientAddress::Journalled {
                headers.remove(name);
            }
            if let Some(address) = &address {
                headers.entry(name).or_insert_with(|| address.clone());
            }
        }
    }
}

/// [HTP-39] Returns the client's address: the one that a shared door names, or that of any other
/// caller's connection.
pub fn client_address(request: &PlanRequest<'_>) -> Result<Option<IpAddr>, Refusal> {
    match (literal(request.call.origin, binding::HTTP_CLIENT)?, request.door_user) {
        (Some(named), Some(_)) => {
            named.parse().map(Some).map_err(|_syntax| bad("http-client is not an IP address"))
        }
        (Some(_), None) => Err(bad("only a shared door may send http-client")),
        (None, Some(_)) => Ok(None),
        (None, None) => Ok(request.address.map(|it| it.to_canonical())),
    }
}

/// [HTP-21] Returns a UUID that depends on a key and on its owner.
fn idempotency_key(owner: &[u8], key: &[u8]) -> String {
    let digest = Digest::of(&[owner, &[0], key].concat());
    let random = digest.0.first_chunk().copied().unwrap_or_default();
    let uuid = uuid::Builder::from_random_bytes(random).into_uuid();
    if matches!(key, [b'"', .., b'"']) { format!("\"{uuid}\"") } else { uuid.to_string() }
}

const SHARED_KEYS: &str = "the provider would share your Idempotency-Key with this route's other users; \
                           the node's operator must set idempotency-key = false, or \"pass\" if they trust each other";
const USER: HeaderName = HeaderName::from_static(binding::USER_HEADER);
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn idempotency_key_vectors() {
        // [HTP-21]
        let file =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../cmtp-spec/vectors/idempotency-key.json");
        let file: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let tests = file["testGroups"][0]["tests"].as_array().unwrap();
        assert_eq!(file["numberOfTests"], tests.len());
        for test in tests {
            let bytes = |key: &str| HEXLOWER.decode(test[key].as_str().unwrap().as_bytes());
            let caller = bytes("caller").unwrap();
            assert_eq!(test["key"], idempotency_key(&caller, &bytes("value").unwrap()));
        }
    }
}
