//! The settings of a route to a plain NATS service, beyond its subject.

use std::collections::BTreeMap;

use cmtp_codec::http::{ApiName, is_reserved, path_is_within};
use cmtp_spec::{binding, headers};

use super::api::{ApiSettings, api_of};
use super::http_route::{NO_EFFECT, WRITES, refusals_have_no_effect};
use super::route::{RouteEntry, nats_subject};
use super::upstream::To;
use super::{Bus, Config, ConfigError, Destination, HttpRouteError, RouteConfig};

/// A plain NATS service whose route has `api`, `refusals` or `accept-acks`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NatsRoute {
    /// As in [`Destination::Nats`]. For an API, it is the prefix for the paths that `paths` lacks.
    pub(crate) subject: Option<String>,
    pub(crate) api: Option<ApiSettings>,
    /// See [`nats_prefixes`].
    prefixes: Vec<NatsPrefix>,
    /// [NAT-52] The methods that an API lists.
    pub(crate) methods: Option<Vec<String>>,
    pub(crate) refusals_have_no_effect: bool,
    /// [NAT-39] Whether a JetStream acknowledgement counts as the reply.
    pub(crate) accepts_acks: bool,
}

/// [NAT-51] A prefix of an API on NATS, and the path that it replaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NatsPrefix {
    /// It has no final `/`, and so is empty for the prefix in `to`.
    pub(crate) path: String,
    pub(crate) subject: String,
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
        let api = ApiSettings::from_entry(entry)?;
        let prefixes = api.as_ref().map(|it| NatsPrefix::all_of(it, subject)).transpose()?;
        let prefixes = prefixes.unwrap_or_default();
        let api = api.map(|it| it.on_nats(&prefixes));
        let upper_case = |all: &Vec<String>| all.iter().map(|it| it.to_ascii_uppercase()).collect();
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
            prefixes,
            methods: entry.methods.as_ref().map(upper_case),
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
            entry.methods.clone_from(&self.methods);
            if self.subject.is_none() {
                entry.to = To::default();
            }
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

impl NatsPrefix {
    /// Returns those of `paths`, followed by `to`.
    fn all_of(api: &ApiSettings, to: Option<&str>) -> Result<Vec<Self>, HttpRouteError> {
        let listed = api.prefixes.iter().map(|it| (&*it.path, it.to.first.strip_prefix("nats:")));
        let mut all: Vec<Self> = Vec::new();
        for (path, subject) in listed.chain([("", to)]) {
            let Some(subject) = subject else { continue };
            // [NAT-51] A second path to one subject would escape a `forbid` for the first.
            if all.iter().any(|it| overlap(&it.subject, subject)) {
                let expected = "two prefixes overlap, so one subject would have two paths; keep only the shorter prefix";
                return Err(HttpRouteError::ApiKey { key: "paths", expected });
            }
            all.push(Self { path: path.to_owned(), subject: subject.to_owned() });
        }
        Ok(all)
    }

    /// [NAT-31] Returns the subject of a valid `path`, if that is this prefix's path or lies below it.
    pub(crate) fn subject_of(&self, path: &str) -> Option<String> {
        let rest = below(path, &self.path)?.trim_end_matches('/');
        Some([self.subject.as_str(), rest.replace('/', ".").as_str()].concat())
    }
}

/// Returns the prefixes of an API on NATS, and none for another route. The first that has a path serves it.
pub(crate) fn nats_prefixes(route: &RouteConfig) -> &[NatsPrefix] {
    match route.service() {
        Destination::PlainNats(nats) => &nats.prefixes,
        _ => &[],
    }
}

/// Returns the rest of `path`, if that is `parent` or lies below it.
pub(super) fn below<'a>(path: &'a str, parent: &str) -> Option<&'a str> {
    path.strip_prefix(parent).filter(|_| path_is_within(path, parent))
}

/// Returns whether two prefixes have a subject in common.
fn overlap(one: &str, other: &str) -> bool {
    one.split('.').zip(other.split('.')).all(|(one, other)| one == other)
}

/// The subjects that a route names.
pub(crate) struct NamedSubjects {
    /// One subject, or a prefix of an API.
    subject: String,
    is_prefix: bool,
}

impl NamedSubjects {
    fn all_of(route: &RouteConfig) -> Vec<Self> {
        let is_prefix = route.api().is_some();
        let prefixes = nats_prefixes(route).iter().map(|it| it.subject.as_str());
        let all = prefixes.chain(nats_subject(route).filter(|_| !is_prefix));
        all.map(|subject| Self { subject: subject.to_owned(), is_prefix }).collect()
    }

    pub(crate) fn has(&self, subject: &str) -> bool {
        let rest = subject.strip_prefix(&self.subject);
        rest.is_some_and(|it| it.is_empty() || self.is_prefix && it.starts_with('.'))
    }
}

impl Config {
    /// [NAT-42] Returns the subjects that `route` could reach, and that another route names more narrowly.
    pub(crate) fn subjects_of_others(&self, route: &RouteConfig) -> Vec<NamedSubjects> {
        let own = NamedSubjects::all_of(route);
        let is_narrower = |other: &NamedSubjects| {
            // The route derives its subjects from the targets.
            if own.is_empty() {
                return other.subject.starts_with(binding::SUBJECT_PREFIX);
            }
            own.iter().any(|own| match own.subject == other.subject {
                true => own.is_prefix && !other.is_prefix,
                false => own.has(&other.subject),
            })
        };
        self.routes.iter().flat_map(NamedSubjects::all_of).filter(is_narrower).collect()
    }

    /// [INR-10] Returns whether a prefix of another API includes one of `inner`.
    pub(super) fn is_within_other_api(&self, inner: &RouteConfig) -> bool {
        let others = self.routes.iter().filter(|it| it.api() != inner.api());
        let mut prefixes = others.flat_map(NamedSubjects::all_of).filter(|it| it.is_prefix);
        prefixes.any(|wide| nats_prefixes(inner).iter().any(|it| wide.has(&it.subject)))
    }

    /// [NAT-60] Rejects a subject that a service could name for the node's answer.
    pub(super) fn check_no_inbox(&self) -> Result<(), ConfigError> {
        let is_inbox = |route: &&RouteConfig| {
            NamedSubjects::all_of(route).iter().any(|it| it.subject.starts_with('_'))
        };
        let mut apis = self.routes.iter().filter_map(api_of);
        if apis.any(|api| !api.calls.is_empty() || !api.streams.is_empty())
            && let Some(route) = self.routes.iter().find(is_inbox)
        {
            let expected = "no subject may begin with _ while a route has `calls` or `streams`";
            let error = HttpRouteError::ApiKey { key: "to", expected };
            return Err(ConfigError::Http { target: route.target.to_string(), error });
        }
        Ok(())
    }

    /// [NAT-30] Rejects an API through which callers could publish to the node's own subjects.
    pub(super) fn check_nats_prefixes(&self) -> Result<(), ConfigError> {
        let inbox = match &self.bus {
            Bus::Nats(url) => Some(cmtp_bus::inbox_prefix(url.reveal())),
            Bus::Local => None,
        };
        // The last token differs for each connection.
        let inbox = inbox.as_deref().map(|it| it.trim_end_matches(|letter| letter != '.'));
        for route in &self.routes {
            for NatsPrefix { path, subject } in nats_prefixes(route) {
                let overlaps = |own: &str| overlap(own.trim_end_matches('.'), subject);
                if overlaps(binding::SUBJECT_PREFIX) || inbox.is_some_and(overlaps) {
                    let key = if path.is_empty() { "to" } else { "paths" };
                    let expected = "the prefix overlaps the node's own subjects, which are cmtp.> and its inbox; choose another";
                    let error = HttpRouteError::ApiKey { key, expected };
                    return Err(ConfigError::Http { target: route.target.to_string(), error });
                }
            }
        }
        Ok(())
    }

    fn nats_apis(&self) -> impl Iterator<Item = &ApiName> {
        self.routes.iter().filter(|it| !nats_prefixes(it).is_empty()).filter_map(RouteConfig::api)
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
    let paths = Vec::from_iter(entry.paths.iter().flat_map(BTreeMap::values));
    let has_only_paths = entry.to.is_missing() && !paths.is_empty();
    if prefix.map_or(!has_only_paths, |it| it.starts_with("//"))
        || paths.iter().any(|it| it.first.starts_with("nats://"))
    {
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
    let is_method =
        |it: &String| WRITES.iter().chain(&["GET"]).any(|known| it.eq_ignore_ascii_case(known));
    if entry.methods.as_ref().is_some_and(|all| all.is_empty() || !all.iter().all(is_method)) {
        let expected = "an API on NATS can accept GET, POST, PUT, PATCH and DELETE";
        return Err(HttpRouteError::ApiKey { key: "methods", expected });
    }
    let is_blocked =
        |name: &str| is_reserved(name) && !["idempotency-key", headers::GROUPS].contains(&name);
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
        ("streams", &entry.streams),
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
            "api = \"shop\"\nto = \"nats:a.b\"\nreads = [\"/c*\"]\nstreams = [\"/e\"]\nwithhold-request = [\"/d\"]\npeers = true",
            "api = 'shop'\npaths = { '/a/' = 'nats:b', '/a/c' = 'nats:d' }\nmethods = ['put']",
            "api = 'shop'\nto = 'nats:a'\npaths = { '/b' = 'nats:ab' }\nheaders = ['cmtp-groups']",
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
    fn an_invalid_route_with_paths_reports_its_cause() {
        // [NAT-30] [NAT-51] [NAT-52]
        for (keys, expected) in [
            ("", "to: missing"),
            ("paths = {}", "needs the prefix"),
            ("to = 'nats'\npaths = { '/a' = 'nats:a' }", "needs the prefix"),
            ("paths = { '/a' = 'nats://host' }", "--bus"),
            ("paths = { '/a' = 'nats' }", "one prefix for each path"),
            ("paths = { '/a' = 'unix:/a' }", "one prefix for each path"),
            ("paths = { '/a' = ['nats:a', 'nats:b'] }", "one prefix for each path"),
            ("paths = { '/a.b' = 'nats:a' }", "only letters, digits"),
            ("paths = { '/a' = 'nats:a.>' }", "write nats:shop"),
            ("paths = { '/a' = 'nats:$JS' }", "reserved"),
            ("paths = { '/a' = 'nats:cmtp.bus' }", "paths: the prefix overlaps the node's"),
            ("paths = { '/a' = 'nats:a', '/b' = 'nats:a' }", "two prefixes overlap"),
            ("paths = { '/a' = 'nats:a', '/b' = 'nats:a.b' }", "two prefixes overlap"),
            ("paths = { '/a' = 'nats:a.b', '/b' = 'nats:a' }", "two prefixes overlap"),
            ("to = 'nats:a'\npaths = { '/b' = 'nats:a.c' }", "two prefixes overlap"),
            ("to = 'nats:a'\nmethods = []", "can accept GET"),
            ("to = 'nats:a'\nmethods = ['GET', 'HEAD']", "can accept GET"),
            ("to = 'nats:a'\nheaders = ['cmtp-method']", "never forwarded"),
            ("to = 'nats:a'\nheaders = ['cmtp_groups']", "never forwarded"),
        ] {
            let text = format!("[[route]]\napi = 'shop'\n{keys}");
            let message =
                Config::from_toml(&text).and_then(|it| it.check()).unwrap_err().to_string();
            assert!(message.contains(expected), "{keys}: {message}");
        }
    }

    #[test]
    fn a_withheld_path_matches_with_each_prefix() {
        // [WHD-1]
        let text = "[[route]]\napi = 'shop'\nwithhold-request = ['/users/login', '/pay/cards/*']\n\
                    keep-secrets = ['/users/name']\n\
                    paths = { '/users' = 'nats:acme.auth', '/billing' = 'nats:pay' }\n";
        // A path, and whether it is withheld without `to` and with it.
        for (path, expected) in [
            ("/users/login", [true, true]),
            ("/users/acme/auth/login", [true, true]),
            ("/acme/auth/login", [true, true]),
            ("/billing/cards/add", [true, true]),
            ("/users.login", [true, true]),
            ("/login", [true, false]),
            ("/", [true, false]),
            ("/users", [false, false]),
            ("/users/cards/add", [false, false]),
            ("/billing/login", [false, false]),
        ] {
            for (to, expected) in ["", "to = 'nats:shop'"].into_iter().zip(expected) {
                let config = Config::from_toml(&format!("{text}{to}")).unwrap();
                let withheld = &api_of(&config.routes[0]).unwrap().withheld;
                assert_eq!(withheld.at(path).request, expected, "{path} {to}");
                assert!(withheld.at("/users/name").keeps_secrets);
                assert!(!withheld.at("/acme/auth/name").keeps_secrets);
            }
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
