//! The settings of a route to a plain NATS service, beyond its subject.

use cmtp_codec::http::{ApiName, is_reserved};
use cmtp_spec::binding;

use super::api::{ApiSettings, api_of};
use super::http_route::{NO_EFFECT, refusals_have_no_effect};
use super::route::{RouteEntry, nats_subject};
use super::{Bus, Config, ConfigError, Destination, HttpRouteError, RouteConfig};

/// A plain NATS service whose route has `api`, `refusals` or `accept-acks`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NatsRoute {
    /// As in [`Destination::Nats`]. For an API, it is the prefix of all subjects.
    pub(crate) subject: Option<String>,
    pub(crate) api: Option<ApiSettings>,
    pub(crate) refusals_have_no_effect: bool,
    /// [NAT-39] Whether a JetStream acknowledgement counts as the reply.
    pub(crate) accepts_acks: bool,
}

impl NatsRoute {
    /// Returns the destination of an entry whose `to` names NATS, with this valid `subject`.
    pub(super) fn destination(
        entry: &RouteEntry,
        subject: Option<&str>,
    ) -> Result<Destination, HttpRouteError> {
        if entry.api.is_some() {
            check_api(entry, subject)?;
        }
        let api = ApiSettings::from_entry(entry)?.map(|it| it.on_nats(subject.unwrap_or_default()));
        let subject = subject.map(str::to_owned);
        let refusals_have_no_effect = refusals_have_no_effect(entry)?;
        let accepts_acks = entry.accept_acks == Some(true);
        if api.is_none() && !refusals_have_no_effect && !accepts_acks {
            return Ok(Destination::Nats(subject));
        }
        if entry.actors.is_some() {
            let expected = "a layered service needs a route with `target`, and without `refusals` or `accept-acks`";
            return Err(HttpRouteError::ApiKey { key: "actors", expected });
        }
        Ok(Destination::PlainNats(Box::new(Self {
            subject,
            api,
            refusals_have_no_effect,
            accepts_acks,
        })))
    }

    pub(super) fn fill(&self, entry: &mut RouteEntry) {
        if let Some(api) = &self.api {
            api.fill(entry);
            // The transport implies these.
            entry.duplex = None;
            entry.finish_writes = None;
        }
        entry.refusals = self.refusals_have_no_effect.then(|| NO_EFFECT.to_owned());
        entry.accept_acks = self.accepts_acks.then_some(true);
    }

    /// [NAT-31] Returns whether a segment of an API's path can be a token of a subject.
    pub(crate) fn is_token(segment: &str) -> bool {
        !segment.is_empty()
            && segment.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    }
}

/// The subjects that a route names.
pub(crate) struct NamedSubjects {
    /// One subject, or the prefix of an API.
    subject: String,
    is_prefix: bool,
}

impl NamedSubjects {
    fn of(route: &RouteConfig) -> Option<Self> {
        Some(Self { subject: nats_subject(route)?.to_owned(), is_prefix: route.api().is_some() })
    }

    pub(crate) fn has(&self, subject: &str) -> bool {
        let rest = subject.strip_prefix(&self.subject);
        rest.is_some_and(|it| it.is_empty() || self.is_prefix && it.starts_with('.'))
    }
}

impl Config {
    /// [NAT-42] Returns the subjects that `route` could reach, and that another route names more narrowly.
    pub(crate) fn subjects_of_others(&self, route: &RouteConfig) -> Vec<NamedSubjects> {
        let own = NamedSubjects::of(route);
        let is_narrower = |other: &NamedSubjects| match &own {
            Some(own) if own.subject == other.subject => own.is_prefix && !other.is_prefix,
            Some(own) => own.has(&other.subject),
            // The route derives its subjects from the targets.
            None => other.subject.starts_with(binding::SUBJECT_PREFIX),
        };
        self.routes.iter().filter_map(NamedSubjects::of).filter(is_narrower).collect()
    }

    /// [NAT-30] Rejects an API through which callers could publish to the node's own subjects.
    pub(super) fn check_nats_prefixes(&self) -> Result<(), ConfigError> {
        let inbox = match &self.bus {
            Bus::Nats(url) => Some(cmtp_bus::inbox_prefix(url.reveal())),
            Bus::Local => None,
        };
        // The last token differs for each connection.
        let inbox = inbox.as_deref().map(|it| it.trim_end_matches(|letter| letter != '.'));
        for route in self.routes.iter().filter(|it| api_of(it).is_some()) {
            let Some(prefix) = nats_subject(route).map(|it| format!("{it}.")) else { continue };
            let overlaps = |own: &str| own.starts_with(&prefix) || prefix.starts_with(own);
            if overlaps(binding::SUBJECT_PREFIX) || inbox.is_some_and(overlaps) {
                let expected = "the prefix overlaps the node's own subjects, which are cmtp.> and its inbox; choose another";
                let error = HttpRouteError::ApiKey { key: "to", expected };
                return Err(ConfigError::Http { target: route.target.to_string(), error });
            }
        }
        Ok(())
    }

    fn nats_apis(&self) -> impl Iterator<Item = &ApiName> {
        self.routes.iter().filter(|it| nats_subject(it).is_some()).filter_map(RouteConfig::api)
    }
}

/// Returns a warning if one of the policies' `resources` is written like a subject of an API on NATS. A
/// `forbid` for it would have no effect.
pub fn misspelled_resource<'a>(
    config: &Config,
    mut resources: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let roots = Vec::from_iter(config.nats_apis().map(|api| format!("{}:", api.root())));
    let is_misspelled = |resource: &&str| {
        roots
            .iter()
            .filter_map(|root| resource.strip_prefix(root))
            .any(|it| it.contains(['.', '>']))
    };
    let resource = resources.find(is_misspelled)?;
    Some(format!(
        "a policy names {resource}, which matches no call to that NATS API; separate the tokens with colons, and omit wildcards"
    ))
}

/// Returns whether permitting every local user the APIs in `permitted` would give them new access to NATS.
pub fn would_expose_bus(config: &Config, permitted: &[ApiName]) -> bool {
    matches!(&config.bus, Bus::Nats(url) if !cmtp_bus::is_open_to_local_users(url))
        && config.nats_apis().any(|api| permitted.contains(api))
}

/// Checks the keys of an API on NATS.
fn check_api(entry: &RouteEntry, prefix: Option<&str>) -> Result<(), HttpRouteError> {
    if prefix.is_none_or(|it| it.starts_with("//")) {
        let expected = "an API needs the prefix of its subjects, such as nats:shop; the server's URL belongs in `bus` or --bus";
        return Err(HttpRouteError::ApiKey { key: "to", expected });
    }
    let need_http = [
        ("mcp", entry.mcp.is_some()),
        ("external", entry.external.is_some()),
        ("hosts", entry.hosts.is_some()),
        ("cors", entry.cors.is_some()),
        ("finish-writes", entry.finish_writes.is_some()),
        ("duplex", entry.duplex.is_some()),
        ("store-max", entry.store_max.is_some()),
        ("idle-ms", entry.idle_ms.is_some()),
    ];
    if let Some((key, _)) = need_http.into_iter().find(|(_, is_set)| *is_set) {
        return Err(HttpRouteError::Misplaced { key });
    }
    let is_blocked = |name: &String| is_reserved(name) && name != "idempotency-key";
    if entry.headers.iter().any(|name| is_blocked(&name.to_ascii_lowercase())) {
        let expected = "reserved headers, such as host, nats-* and x-forwarded-*, are never forwarded; remove them";
        return Err(HttpRouteError::ApiKey { key: "headers", expected });
    }
    // An item that is written like a subject would match no call, and so withhold nothing.
    let is_path = |item: &String| {
        item.starts_with('/')
            && item.split(['/', '*']).all(|it| it.is_empty() || NatsRoute::is_token(it))
    };
    for (key, list) in [
        ("reads", &entry.reads),
        ("withhold-request", &entry.withhold_request),
        ("withhold-response", &entry.withhold_response),
        ("keep-secrets", &entry.keep_secrets),
    ] {
        if !list.iter().flatten().all(is_path) {
            let expected = "expected paths without the prefix, such as \"/orders/get\" for PREFIX.orders.get, or \"/orders/*\"";
            return Err(HttpRouteError::ApiKey { key, expected });
        }
    }
    Ok(())
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_route_survives_serialization() {
        for keys in [
            "api = \"shop\"\nto = \"nats:a.b\"\nreads = [\"/c*\"]\nwithhold-request = [\"/d\"]\npeers = true",
            "target = \"0xSW:shop\"\nto = \"nats\"\nrefusals = \"no-effect\"",
            "target = \"0xSW:shop\"\nto = \"nats\"\naccept-acks = true",
            "target = \"0xSW:shop\"\nto = \"nats\"\nheaders = [\"X-Tenant\"]",
        ] {
            let config = Config::from_toml(&format!("[[route]]\n{keys}")).unwrap();
            let again = Config::from_toml(&config.to_toml()).unwrap();
            assert_eq!(again.routes[0].to, config.routes[0].to);
            assert_eq!(again.routes[0].headers, config.routes[0].headers);
        }
    }

    #[test]
    fn an_api_is_local_only_if_every_local_user_can_reach_nats() {
        for (bus, is_local) in [
            ("nats://127.0.0.1", true),
            ("nats://localhost:4222,nats://[::1]:4223", true),
            ("nats://127.0.0.1,nats://bus.example", false),
            ("nats://ann:secret@127.0.0.1", false),
            ("nats://token@127.0.0.1", false),
            ("nats://127.0.0.1?creds=/a", false),
            ("nats://127.0.0.1?nkey=/a", false),
            ("nats://127.0.0.1?cert=/a&key=/b", false),
        ] {
            let mut config = Config::from_toml("").unwrap();
            config.bus = Bus::Nats(bus.into());
            config.add_api(&"shop".parse().unwrap(), "nats:shop").unwrap();
            assert_eq!(config.local_apis().len(), usize::from(is_local), "{bus}");
        }
    }
}
