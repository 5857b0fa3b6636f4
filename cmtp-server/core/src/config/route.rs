//! The `[[route]]` tables.

use std::collections::BTreeMap;
use std::time::Duration;

use cmtp_codec::http::ApiName;
use cmtp_codec::{Pattern, PublicKey, check_subject};
use cmtp_spec::{BusAuth, JournalMode, Opcode, limits};
use serde::{Deserialize, Serialize};

use super::ConfigError;
use super::api::{ApiSettings, Authenticator, IdempotencyKey, StoreMax, api_of};
use super::http_route::{HttpRoute, HttpRouteError, InFile, first_misplaced_key};
use super::journal::journal_mode;
use super::limit_rule::LimitRule;
use super::nats_route::NatsRoute;
use super::upstream::To;
use super::upstream_tls::TlsSettings;

/// A route from a pattern of targets to a service.
#[derive(Clone, Debug)]
pub struct RouteConfig {
    /// The targets, spelled with read opcodes. An API route also serves the root of its pattern.
    pub target: Pattern,
    /// Whether the route's target has a write opcode. An API route serves both reads and writes.
    pub serves_writes: bool,
    /// The journal mode, if it overrides the node's default.
    pub journal: Option<JournalMode>,
    /// The service, and whether peers may call it. See [`RouteConfig::service`].
    pub to: Destination,
    /// Time for the service to reply.
    pub timeout: Duration,
    /// Fields that are passed as headers to and from a plain NATS service or an HTTP service.
    pub headers: Vec<String>,
    /// Whether the node signs the caller's identity for a plain NATS service or an HTTP service.
    pub signs: bool,
    /// The actors that may reply for a layered service. Empty for other services.
    pub actors: Vec<PublicKey>,
    /// The authentication of requests and replies.
    pub bus_auth: BusAuth,
    /// A description for the list of callable targets, which replaces the service's own.
    pub about: Option<String>,
}

/// The service that a route leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Destination {
    /// A service in the node's process, by its name.
    Local(String),
    /// A NATS service: on this subject, or on the one that the target maps to.
    Nats(Option<String>),
    /// An HTTP service.
    Http(Box<HttpRoute>),
    /// One of the other services, on a route that also takes forwarded requests: `peers = true`.
    ForPeers(Box<Self>),
    /// A plain NATS service with further settings, such as an API.
    PlainNats(Box<NatsRoute>),
}

impl Destination {
    /// Whether the node signs the caller's identity if the route has no `sign` key.
    const fn signs_by_default(&self) -> bool {
        !matches!(self.service(), Self::Http(_))
    }

    /// Returns the service, which is never [`Self::ForPeers`].
    const fn service(&self) -> &Self {
        match self {
            Self::ForPeers(inner) => inner.service(),
            service => service,
        }
    }

    /// Returns the first value of the `to` key.
    fn to_text(&self) -> String {
        match self {
            Self::Local(service) => format!("local:{service}"),
            Self::Nats(Some(subject)) => format!("nats:{subject}"),
            Self::Nats(None) => "nats".to_owned(),
            Self::PlainNats(route) => Self::Nats(route.subject.clone()).to_text(),
            Self::Http(route) => route.to.clone(),
            Self::ForPeers(inner) => inner.to_text(),
        }
    }

    /// Returns the settings of an HTTP service.
    pub(super) fn http_mut(&mut self) -> Option<&mut HttpRoute> {
        match self {
            Self::Http(http) => Some(http),
            Self::ForPeers(inner) => inner.http_mut(),
            Self::Local(_) | Self::Nats(_) | Self::PlainNats(_) => None,
        }
    }

    /// Returns the settings of an API.
    pub(super) fn api_mut(&mut self) -> Option<&mut ApiSettings> {
        match self {
            Self::Http(http) => http.api.as_mut(),
            Self::PlainNats(nats) => nats.api.as_mut(),
            Self::ForPeers(inner) => inner.api_mut(),
            Self::Local(_) | Self::Nats(_) => None,
        }
    }

    const fn is_nats(&self) -> bool {
        matches!(self.service(), Self::Nats(_) | Self::PlainNats(_))
    }
}

impl RouteConfig {
    pub(super) fn from_entry(mut entry: RouteEntry) -> Result<Self, ConfigError> {
        entry.derive_target()?;
        let (spelled, serves_writes) = read_spelling(&entry.target);
        let target = Pattern::parse(&spelled)
            .map_err(|error| ConfigError::Target { target: entry.target.clone(), error })?;
        if entry.to.first == "local:state" && !spelled.starts_with("0xS:") {
            return Err(ConfigError::State { target: entry.target });
        }
        // The journal's readers find these writes by their opcode, so under any other they would be
        // lost.
        let opcodes =
            [("local:channels", Opcode::EW, "0xE:"), ("local:registrar", Opcode::RW, "0xR:")];
        for (service, opcode, prefix) in opcodes {
            if entry.to.first == service && serves_writes && !spelled.starts_with(prefix) {
                return Err(ConfigError::WriteOpcode { target: entry.target, service, opcode });
            }
        }
        for to in entry.paths.iter().flat_map(BTreeMap::values) {
            if let Some(prefix) = to.first.strip_prefix("nats:") {
                entry.check_subject("paths", prefix)?;
            }
        }
        let on_nats = |subject| {
            NatsRoute::destination(&entry, subject).map_err(|error| entry.http_error(error))
        };
        let to = match entry.to.first.split_once(':') {
            Some(("local", service)) => Destination::Local(service.to_owned()),
            Some(("nats", subject)) => on_nats(Some(entry.check_subject("to", subject)?))?,
            None if entry.to.first == "nats" => on_nats(None)?,
            None if entry.to.is_missing() && entry.api.is_some() && entry.paths.is_some() => {
                on_nats(None)?
            }
            None if entry.to.is_missing() => {
                let expected = "missing; only an API whose `paths` lead to NATS may omit it";
                return Err(entry.http_error(HttpRouteError::ApiKey { key: "to", expected }));
            }
            Some(("http" | "https" | "unix", _)) => {
                let route = HttpRoute::from_entry(&entry, serves_writes);
                Destination::Http(Box::new(route.map_err(|error| entry.http_error(error))?))
            }
            _ => return Err(ConfigError::Destination { to: entry.to.first }),
        };
        if let Some(key) = first_misplaced_key(&entry, &to) {
            return Err(entry.http_error(HttpRouteError::Misplaced { key }));
        }
        if entry.streams.is_some() && !to.is_nats() {
            let expected = "only an API on NATS lists its streams; remove the key";
            return Err(entry.http_error(HttpRouteError::ApiKey { key: "streams", expected }));
        }
        if entry.accept_acks.is_some() && !to.is_nats() {
            let expected = "only a route to NATS gets acknowledgments; remove the key";
            return Err(entry.http_error(HttpRouteError::ApiKey { key: "accept-acks", expected }));
        }
        for header in &entry.headers {
            // [NAT-3] A NATS service gets a header in the listed spelling.
            let name = if to.is_nats() { header.to_ascii_lowercase() } else { header.clone() };
            if !(is_passable(&name) || to.is_nats() && name == cmtp_spec::headers::GROUPS) {
                return Err(ConfigError::Header { header: header.clone() });
            }
        }
        // NATS does not report a service that dies during a call, so only the timeout ends that call.
        let default =
            if entry.api.is_some() && !to.is_nats() { API_TIMEOUT_MS } else { DEFAULT_TIMEOUT_MS };
        let timeout = entry.timeout_ms.unwrap_or(default);
        if timeout == 0 {
            return Err(ConfigError::Timeout { target: entry.target });
        }
        let timeout = Duration::from_millis(timeout);
        let journal = entry.journal.as_deref().map(journal_mode).transpose()?;
        let (actors, bus_auth) = entry.auth(&to)?;
        let signs = entry.signs(&to, bus_auth)?;
        let to = entry.opened_to_peers(to)?;
        let (headers, about) = (entry.headers, entry.about);
        if about.as_ref().is_some_and(|about| !is_line(about)) {
            return Err(ConfigError::About { target: entry.target });
        }
        Ok(Self {
            target,
            serves_writes,
            journal,
            to,
            timeout,
            headers,
            signs,
            actors,
            bus_auth,
            about,
        })
    }

    /// Returns the service, which is never [`Destination::ForPeers`].
    pub const fn service(&self) -> &Destination {
        self.to.service()
    }

    /// [MSH-14] Returns whether the route takes requests that a peer forwards.
    pub const fn accepts_peers(&self) -> bool {
        matches!(self.to, Destination::ForPeers(_))
    }

    /// Returns the name of the API, if this is an API route.
    pub fn api(&self) -> Option<&ApiName> {
        api_of(self).map(|api| &api.name)
    }

    /// Returns `headers` as the names of fields. [NAT-50] No field stands for `cmtp-groups`.
    pub(crate) fn lower_case_headers(&self) -> Vec<String> {
        let names = self.headers.iter().map(|name| name.to_ascii_lowercase());
        names.filter(|name| is_passable(name)).collect()
    }

    pub(super) fn to_entry(&self) -> RouteEntry {
        let is_layered = !self.actors.is_empty();

        let mut entry = RouteEntry {
            target: spelled(&self.target, self.serves_writes),
            timeout_ms: u64::try_from(self.timeout.as_millis()).ok(),
            journal: self.journal.and_then(JournalMode::name).map(str::to_owned),
            headers: self.headers.clone(),
            // Omit the default, so that existing configurations keep their digest.
            sign: (self.signs != self.to.signs_by_default()).then_some(self.signs),
            actors: is_layered.then(|| self.actors.iter().map(PublicKey::to_string).collect()),
            bus_auth: self.bus_auth.name().filter(|_| is_layered).map(str::to_owned),
            about: self.about.clone(),
            peers: self.accepts_peers().then_some(true),
            ..RouteEntry::new(self.to.to_text().into())
        };
        match self.service() {
            Destination::Http(route) => route.fill(&mut entry),
            Destination::PlainNats(route) => route.fill(&mut entry),
            _ => {}
        }
        entry
    }
}

/// Returns the subject or the prefix in the route's `to`. An API may have further prefixes under `paths`.
pub fn nats_subject(route: &RouteConfig) -> Option<&str> {
    match route.service() {
        Destination::Nats(subject) => subject.as_deref(),
        Destination::PlainNats(nats) => nats.subject.as_deref(),
        _ => None,
    }
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct RouteEntry {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) target: String,
    pub(super) api: Option<String>,
    #[serde(default, skip_serializing_if = "To::is_missing")]
    pub(super) to: To,
    pub(super) paths: Option<BTreeMap<String, To>>,
    timeout_ms: Option<u64>,
    journal: Option<String>,
    #[serde(default)]
    pub(super) headers: Vec<String>,
    pub(super) sign: Option<bool>,
    pub(super) actors: Option<Vec<String>>,
    bus_auth: Option<String>,
    about: Option<String>,
    peers: Option<bool>,
    pub(super) methods: Option<Vec<String>>,
    pub(super) plain: Option<bool>,
    pub(super) refusals: Option<String>,
    pub(super) accept_acks: Option<bool>,
    pub(super) secret: Option<InFile>,
    pub(super) send: Option<BTreeMap<String, InFile>>,
    pub(super) reads: Option<Vec<String>>,
    pub(super) calls: Option<Vec<String>>,
    pub(super) streams: Option<Vec<String>>,
    pub(super) mcp: Option<String>,
    pub(super) mcp_resume: Option<bool>,
    pub(super) secrets: Option<Vec<String>>,
    pub(super) not_secret: Option<Vec<String>>,
    pub(super) external: Option<bool>,
    pub(super) auth: Option<Authenticator>,
    pub(super) audience: Option<String>,
    pub(super) hosts: Option<Vec<String>>,
    pub(super) public: Option<Vec<String>>,
    pub(super) client_address: Option<bool>,
    pub(super) cors: Option<bool>,
    pub(super) finish_writes: Option<bool>,
    pub(super) idempotency_key: Option<IdempotencyKey>,
    pub(super) journal_body_max: Option<u64>,
    pub(super) withhold_request: Option<Vec<String>>,
    pub(super) withhold_response: Option<Vec<String>>,
    pub(super) keep_secrets: Option<Vec<String>>,
    pub(super) values: Option<Vec<String>>,
    pub(super) amounts: Option<Vec<String>>,
    pub(super) decimals: Option<u8>,
    pub(super) duplex: Option<bool>,
    pub(super) store_max: Option<StoreMax>,
    pub(super) upload_max: Option<u64>,
    pub(super) idle_ms: Option<u64>,
    pub(super) health: Option<String>,
    pub(super) http2: Option<bool>,
    pub(super) keepalive: Option<bool>,
    pub(super) sticky: Option<bool>,
    pub(super) drop_trailers: Option<bool>,
    pub(super) tls: Option<TlsSettings>,
    pub(super) limit: Option<Vec<LimitRule>>,
}

impl RouteEntry {
    /// Creates an entry in which only `to` is set.
    pub(super) const fn new(to: To) -> Self {
        Self {
            target: String::new(),
            api: None,
            to,
            paths: None,
            timeout_ms: None,
            journal: None,
            headers: Vec::new(),
            sign: None,
            actors: None,
            bus_auth: None,
            about: None,
            peers: None,
            methods: None,
            plain: None,
            refusals: None,
            accept_acks: None,
            secret: None,
            send: None,
            reads: None,
            calls: None,
            streams: None,
            mcp: None,
            mcp_resume: None,
            secrets: None,
            not_secret: None,
            external: None,
            auth: None,
            audience: None,
            hosts: None,
            public: None,
            client_address: None,
            cors: None,
            finish_writes: None,
            idempotency_key: None,
            journal_body_max: None,
            withhold_request: None,
            withhold_response: None,
            keep_secrets: None,
            values: None,
            amounts: None,
            decimals: None,
            duplex: None,
            store_max: None,
            upload_max: None,
            idle_ms: None,
            health: None,
            http2: None,
            keepalive: None,
            sticky: None,
            drop_trailers: None,
            tls: None,
            limit: None,
        }
    }

    /// Sets the target of an API route from its name.
    fn derive_target(&mut self) -> Result<(), ConfigError> {
        match (&self.api, self.target.is_empty()) {
            (None, false) => Ok(()),
            (Some(name), true) => {
                let invalid = |error| ConfigError::Http {
                    target: name.clone(),
                    error: HttpRouteError::ApiName(error),
                };
                self.target = name.parse::<ApiName>().map_err(invalid)?.below().to_string();
                Ok(())
            }
            _ => {
                let message = "a route needs either `target` or `api`, such as target = \
                               \"0xS:orders:**\" or api = \"orders\"";
                Err(ConfigError::Toml { message: message.to_owned() })
            }
        }
    }

    fn http_error(&self, error: HttpRouteError) -> ConfigError {
        ConfigError::Http { target: self.target.clone(), error }
    }

    /// Returns `subject`, which follows `nats:` in the value of `key`, if it is valid.
    fn check_subject<'a>(
        &self,
        key: &'static str,
        subject: &'a str,
    ) -> Result<&'a str, ConfigError> {
        if self.api.is_some() && subject.ends_with(['>', '*']) {
            let expected = "an API has all subjects below its prefix; write nats:shop for shop.>";
            return Err(self.http_error(HttpRouteError::ApiKey { key, expected }));
        }
        // [NAT-2] A subject MUST NOT start with `$` or `_INBOX`, or contain a wildcard.
        check_subject(subject)
            .map_err(|error| ConfigError::Subject { subject: subject.into(), error })?;
        Ok(subject)
    }

    /// Whether the node signs the caller's identity for this service.
    fn signs(&self, to: &Destination, bus_auth: BusAuth) -> Result<bool, ConfigError> {
        let has_choice = match to {
            Destination::Http(_) | Destination::PlainNats(_) => true,
            Destination::Nats(_) => bus_auth == BusAuth::PLAIN,
            _ => false,
        };
        if self.sign.is_some() && !has_choice {
            let message = format!(
                "route target {:?}: sign is for a plain service (`to = \"nats…\"` without `actors`) or an HTTP service; remove it",
                self.target
            );
            return Err(ConfigError::Toml { message });
        }
        Ok(self.sign.unwrap_or_else(|| to.signs_by_default()))
    }

    /// Applies the `peers` key to the service `to`.
    fn opened_to_peers(&self, to: Destination) -> Result<Destination, ConfigError> {
        if self.peers != Some(true) {
            return Ok(to);
        }
        // [MSH-14] A layered service rejects a chain with another node's layers.
        if self.actors.is_some() {
            let message = format!(
                "route target {:?}: a layered NATS service can't serve peers; remove `peers` or `actors`",
                self.target
            );
            return Err(ConfigError::Toml { message });
        }
        Ok(Destination::ForPeers(Box::new(to)))
    }

    /// Returns the actors that may reply, and the scheme that authenticates them.
    fn auth(&self, to: &Destination) -> Result<(Vec<PublicKey>, BusAuth), ConfigError> {
        let misplaced = |key| Err(ConfigError::NotLayered { target: self.target.clone(), key });
        let Some(actors) = &self.actors else {
            return match (to, &self.bus_auth) {
                (_, Some(_)) => misplaced("bus-auth"),

                (_, None) if to.is_nats() => Ok((Vec::new(), BusAuth::PLAIN)),
                (Destination::Http(route), None) => Ok((Vec::new(), route.bus_auth())),
                (_, None) => Ok((Vec::new(), BusAuth::LOCAL)),
            };
        };
        if !matches!(to, Destination::Nats(_)) || !self.headers.is_empty() {
            return misplaced("actors");
        }
        if actors.is_empty() {
            return Err(ConfigError::NoActors { target: self.target.clone() });
        }
        let auth = match self.bus_auth.as_deref() {
            None | Some("mac") => BusAuth::MAC,
            Some("signature") => BusAuth::SIGNATURE,
            Some("none") => BusAuth::NONE,
            Some(auth) => return Err(ConfigError::BusAuth { auth: auth.to_owned() }),
        };
        let actor = |text: &String| {
            text.parse().map_err(|error| ConfigError::Actor { actor: text.clone(), error })
        };
        Ok((actors.iter().map(actor).collect::<Result<_, _>>()?, auth))
    }
}

/// Converts `0xSW:x` to `0xS:x`, and returns whether it was a write. Patterns use read opcodes.
pub(crate) fn read_spelling(target: &str) -> (String, bool) {
    match target.split_once(':') {
        Some((opcode, rest)) if opcode.starts_with("0x") && opcode.ends_with('W') => {
            (format!("{}:{rest}", opcode.trim_end_matches('W')), true)
        }
        _ => (target.to_owned(), false),
    }
}

/// Formats a pattern with the opcode that callers use. The inverse of `read_spelling`.
pub fn spelled(pattern: &Pattern, is_write: bool) -> String {
    let text = pattern.to_string();
    match text.split_once(':') {
        Some((opcode, rest)) if is_write => format!("{opcode}W:{rest}"),
        _ => text,
    }
}

/// Whether `text` fits on one line of a table.
fn is_line(text: &str) -> bool {
    text.chars().count() <= ABOUT_MAX && !text.chars().any(char::is_control)
}

/// Whether a field with this name may ever pass between a caller and a plain service.
pub(crate) fn is_passable(name: &str) -> bool {
    // [NAT-3] Names that start with `nats-` or `cmtp-`, even with `_` for `-`, MUST NOT be passed
    // in either direction.
    let reserved = ["nats", "cmtp"]
        .iter()
        .any(|prefix| name.strip_prefix(prefix).is_some_and(|rest| rest.starts_with(['-', '_'])));
    let is_lower = !name.bytes().any(|byte| byte.is_ascii_uppercase());
    !reserved && is_lower && cmtp_codec::Name::new(name).is_ok()
}

const DEFAULT_TIMEOUT_MS: u64 = limits::SERVICE_DEADLINE * 1000;
const API_TIMEOUT_MS: u64 = limits::API_DEADLINE * 1000;
/// Maximum characters in a route's `about`.
const ABOUT_MAX: usize = 200;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn reserved_headers_are_blocked_in_every_spelling() {
        // [NAT-3]
        for name in [
            "cmtp-caller",
            "cmtp_caller",
            "cmtp-",
            "nats-msg-id",
            "nats_msg_id",
            "Cmtp-Caller",
            "X-Trace",
        ] {
            assert!(!is_passable(name), "{name}");
        }
        for name in ["x-cmtp-caller", "cmtpd", "natsuki", "content-type"] {
            assert!(is_passable(name), "{name}");
        }
    }

    #[test]
    fn the_sign_key_overrides_the_default() {
        // [NAT-23]
        let config =
            |more: &str| Config::from_toml(&format!("[[route]]\ntarget = \"0xS:x\"\n{more}"));
        let signs = |more: &str| config(more).unwrap().routes[0].signs;
        assert!(signs("to = \"nats\"") && !signs("to = \"nats\"\nsign = false"));
        let again = config("to = \"nats\"\nsign = false").unwrap().to_toml();
        assert!(!Config::from_toml(&again).unwrap().routes[0].signs, "{again}");
        // [HTP-7] An HTTP service gets a signature only if the route sets `sign`.
        let http = "to = \"http://127.0.0.1\"";
        assert!(!signs(http) && signs(&format!("{http}\nsign = true")));
        let again = config(&format!("{http}\nsign = true")).unwrap().to_toml();
        assert!(Config::from_toml(&again).unwrap().routes[0].signs, "{again}");
        let actor = PublicKey::from_multibase("z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK");
        let layered = format!("to = \"nats\"\nactors = [\"{}\"]\nsign = false", actor.unwrap());
        for more in [layered.as_str(), "to = \"local:echo\"\nsign = true"] {
            let error = config(more).map(|_| ()).unwrap_err().to_string();
            assert!(error.contains("sign is for a plain service"), "{error}");
        }
    }
}
