//! The node's configuration: one TOML file, validated before anything starts.

mod api;
mod api_queries;
mod archive;
mod audit;
mod bus;
mod calls;
mod console;
mod error;
mod export;
mod http;
mod http_route;
mod https;
mod irma;
mod issuer_table;
mod issuers;
mod journal;
mod limit_rule;
mod log;
mod mcp;
mod nats_route;
mod paths;
mod prefixes;
mod request_rate;
mod retention;
mod route;
mod session;
mod shared;
mod state;
mod timestamp;
mod upstream;
mod upstream_tls;
mod urls;
pub mod user_ids;
mod values;
mod web_origin;
mod withhold;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};

use cmtp_base::files::default_node_data;
use cmtp_base::text;
use cmtp_codec::{Element, Fqmn};
use cmtp_server_store::api_keys::ApiKeysByApi;
use cmtp_spec::{BusAuth, Opcode, binding, limits};
use serde::{Deserialize, Serialize};
use toml::Spanned;

pub use crate::config::api::StoreMax;
pub use crate::config::api::api_of;
pub use crate::config::api::{ApiSettings, withhold_at_added_apis};
pub(crate) use crate::config::api::{ClientAddress, IdempotencyKey};
pub use crate::config::archive::{ArchiveSettings, FleetSettings, archive_at};
use crate::config::archive::{ArchiveTable, FleetTable};
pub use crate::config::audit::AuditSettings;
use crate::config::audit::AuditTable;
pub use crate::config::bus::Bus;
pub use crate::config::calls::{called_api, has_inner_calls};
pub use crate::config::console::ConsoleSettings;
pub use crate::config::error::ConfigError;
pub use crate::config::export::ExportSettings;
use crate::config::http::{HttpTable, address};
pub use crate::config::http_route::is_read;
pub use crate::config::http_route::{HttpRoute, HttpRouteError};
pub use crate::config::https::{ANY_HOST, acme_directory, has_tunnel, is_self_signed, stop_delay};
pub use crate::config::https::{HttpsSettings, ProxyNetwork};
pub use crate::config::irma::{IrmaId, IrmaSettings};
use crate::config::issuer_table::IssuerTable;
pub use crate::config::issuers::{
    Binding, IssuerAlgorithm, IssuerOptions, IssuerSettings, IssuerSettingsError, KeySource,
};
use crate::config::journal::{JournalSettings, JournalTable};
pub use crate::config::limit_rule::LimitRule;
use crate::config::log::LogTable;
pub use crate::config::log::{LogSettings, WitnessSettings};
pub use crate::config::mcp::{SharedEndpoint, lists_path};
pub(crate) use crate::config::nats_route::{NamedSubjects, NatsPrefix, nats_prefixes};
pub use crate::config::nats_route::{NatsRoute, misspelled_resource, would_expose_bus};
pub use crate::config::paths::CERTIFICATES;
pub use crate::config::paths::CLUSTER;
pub use crate::config::paths::DOORS;
pub use crate::config::paths::INDEX;
use crate::config::paths::POLICIES;
pub use crate::config::paths::SUMMARIES;
pub use crate::config::paths::{JOURNAL, LOG, MINED, MINED_LOST};
pub use crate::config::prefixes::Prefix;
pub use crate::config::request_rate::Period;
pub use crate::config::request_rate::RequestRate;
use crate::config::retention::RetentionTable;
pub use crate::config::retention::{RETENTION_AGE_MIN, RetentionSettings};
use crate::config::route::RouteEntry;
pub(crate) use crate::config::route::read_spelling;
pub use crate::config::route::{Destination, RouteConfig};
pub use crate::config::route::{nats_subject, spelled};
pub use crate::config::session::SessionSettings;
use crate::config::session::SessionTable;
pub use crate::config::shared::{
    shared_part, split_api_keys, stored_table, with_api_keys, with_shared,
};
pub use crate::config::state::StateSettings;
pub use crate::config::timestamp::TimestampSettings;
use crate::config::timestamp::TimestampTable;
pub use crate::config::upstream::HttpServer;
pub use crate::config::upstream::UpstreamSettings;
pub use crate::config::upstream_tls::TlsFiles;
pub(crate) use crate::config::upstream_tls::TlsSettings;
pub(crate) use crate::config::values::ListedValues;
pub use crate::config::web_origin::{ANY_ORIGIN, WebOrigin, WebOriginError, origin_text};
pub(crate) use crate::config::withhold::Withheld;
pub use crate::config::withhold::{WithheldPaths, withheld_items};
use crate::limits::Limits;

/// A node's configuration.
///
/// ```
/// # mod cmtp_server { pub use cmtp_server_core::config::*; }
/// let config = cmtp_server::Config::from_toml(r#"
///     listen = "127.0.0.1:0"
///     [names]
///     "helloworld.mcom" = "0xS:0x001:hello_world"
///     [[route]]
///     target = "0xS:0x001:*"
///     to = "local:hello"
/// "#)?;
/// assert_eq!(config.routes.len(), 1);
/// # Ok::<(), cmtp_server::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Config {
    /// UDP address to listen on. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// Number of threads that serve connections, at least 1. Each connection stays on one thread.
    pub threads: usize,
    /// The data directory, which holds the node's keys, journal and log.
    pub data: PathBuf,
    /// The transport to services outside the process.
    pub bus: Bus,
    /// Whether routes may lead to layered services without authentication.
    ///
    /// A file cannot set this, because files get copied. The operator must pass a flag at each
    /// start.
    pub insecure_bus: bool,
    /// Maximum size of a body from a caller or a service, in bytes.
    pub body_max: u64,
    /// TCP address of the HTTP endpoints, such as `/healthz` and `/metrics`. `None` disables them.
    pub http: Option<SocketAddr>,
    /// Host names besides `localhost` that `/healthz` and `/metrics` accept on a loopback address.
    pub http_hosts: Vec<String>,
    /// The HTTPS listener for the APIs that have a public host name. `None` disables it.
    pub https: Option<HttpsSettings>,
    /// The console. With a host name, it needs the HTTPS listener. `None` disables it.
    pub console: Option<ConsoleSettings>,
    /// Whether `cmtpd serve` logs each response, as with `--access-log`.
    pub access_log: bool,
    /// The API keys of a cluster. A single node has them in files.
    #[doc(hidden)]
    pub api_keys: Option<ApiKeysByApi>,
    /// Journal settings.
    pub journal: JournalSettings,
    /// Expiry of journalled messages.
    pub retention: RetentionSettings,
    /// Time that the clock must run steadily before retention follows a forward jump.
    pub retention_clock_wait: std::time::Duration,
    /// The date to which retention follows a jump of the clock of more than a day.
    pub retention_confirmed_date: Option<jiff::civil::Date>,
    /// The age up to which the log keeps the hash of an expired entry. Without it, no entry leaves the journal.
    pub retention_log_age: Option<std::time::Duration>,
    /// The keys that State accepts.
    pub state: StateSettings,
    /// Transparency log settings.
    pub log: LogSettings,
    /// The timestamp authority. `None` contacts none.
    pub timestamp: Option<TimestampSettings>,
    /// The signer of exports. `None` rejects them.
    pub export: Option<ExportSettings>,
    /// The copy of the journal in S3. `None` makes none.
    pub archive: Option<ArchiveSettings>,
    /// The fleet that the node belongs to.
    pub fleet: Option<FleetSettings>,
    /// Audit stream settings.
    pub audit: AuditSettings,
    /// Session settings.
    pub session: SessionSettings,
    /// The OpenID Connect providers that are trusted for the groups and attributes of personas.
    pub issuers: Vec<IssuerSettings>,
    /// The OAuth scopes of each such provider that offers the device flow, by its name.
    pub device_flows: BTreeMap<String, Vec<String>>,
    /// The further settings of each such provider that has any, by its name.
    pub issuer_options: BTreeMap<String, IssuerOptions>,
    /// The IRMA servers that are trusted for the groups and attributes of personas.
    pub irma: Vec<IrmaSettings>,
    /// Whether to start a new log because the journal no longer continues the old one.
    ///
    /// A file cannot set this. The operator passes a flag once, after restoring a backup.
    pub follow_log: bool,
    /// The argument that makes this program compile a contract: see `cmtp_contract::native::load`.
    /// Without one, contracts are interpreted.
    pub compiler: Option<&'static str>,
    /// The policy directory. Defaults to `policies` in the data directory.
    pub policy: Option<PathBuf>,
    /// Limits on peers.
    pub limits: Limits,
    /// Names, and the targets that they resolve to.
    pub names: BTreeMap<String, Fqmn>,
    /// The routes. The first that covers a target is used.
    pub routes: Vec<RouteConfig>,
    /// Warnings for the operator about settings that have no effect.
    pub remarks: Vec<String>,
}

impl Config {
    /// Creates the default configuration for the data directory `data`.
    pub fn new(data: impl Into<PathBuf>) -> Self {
        Self {
            listen: (Ipv4Addr::LOCALHOST, binding::DEFAULT_PORT).into(),
            threads: 1,
            data: data.into(),
            bus: Bus::Local,
            insecure_bus: false,
            body_max: limits::BODY_MAX,
            http: None,
            http_hosts: Vec::new(),
            https: None,
            console: None,
            access_log: false,
            api_keys: None,
            journal: JournalSettings::default(),
            retention: RetentionSettings::default(),
            retention_clock_wait: RetentionTable::CLOCK_WAIT,
            retention_confirmed_date: None,
            retention_log_age: None,
            state: StateSettings::default(),
            log: LogSettings::default(),
            timestamp: None,
            export: None,
            archive: None,
            fleet: None,
            audit: AuditSettings::default(),
            session: SessionSettings::default(),
            issuers: Vec::new(),
            device_flows: BTreeMap::new(),
            issuer_options: BTreeMap::new(),
            irma: Vec::new(),
            follow_log: false,
            compiler: None,
            policy: None,
            limits: Limits::default(),
            names: BTreeMap::new(),
            routes: Vec::new(),
            remarks: Vec::new(),
        }
    }

    /// Reads a configuration file, and logs its remarks.
    ///
    /// # Errors
    /// [`ConfigError`] names the file, the key and the fix.
    pub fn from_file(path: &Path) -> Result<Self, ConfigError> {
        let found = text::path(path)?;
        let text = text::read(&found, FILE_MAX)?;
        let mut config = Self::from_toml(&text).map_err(|error| error.in_file(path))?;
        config.check_urls().map_err(|error| error.in_file(path))?;
        config.find_files_in(found.parent().unwrap_or(&found));
        for remark in &config.remarks {
            tracing::warn!(file = %path.display(), "{remark}");
        }
        Ok(config)
    }

    /// Parses a configuration from TOML.
    ///
    /// # Errors
    /// [`ConfigError`] names the line, the key and the fix.
    pub fn from_toml(text: &str) -> Result<Self, ConfigError> {
        let file: File =
            toml::from_str(text).map_err(|error| ConfigError::from_parser(error, text))?;
        let at = |span: Range<usize>| move |error: ConfigError| error.on_line_of(text, span.start);
        let found = |key, typed: PathBuf| {
            text::path(&typed).map_err(|error| ConfigError::Path { key, error })
        };
        let data = file.data.map(|data| found("data", data)).transpose()?;
        let mut config = Self::new(data.unwrap_or_else(default_data));
        config.listen = file.listen.unwrap_or(config.listen);
        config.threads = file.threads.unwrap_or(config.threads);
        if let Some(http) = file.http {
            let span = http.span();
            (config.http, config.http_hosts) = http.into_inner().settings().map_err(at(span))?;
        }
        config.console = file.console;
        config.access_log = file.access_log.unwrap_or_default();
        config.https = file.https;
        if let Some(https) = &mut config.https {
            https.cert = https.cert.take().map(|it| found("https.cert", it)).transpose()?;
            https.key = https.key.take().map(|it| found("https.key", it)).transpose()?;
            let eab_key_file = https.eab_key_file.take();
            https.eab_key_file =
                eab_key_file.map(|it| found("https.eab-key-file", it)).transpose()?;
        }
        if let Some(journal) = file.journal {
            let span = journal.span();
            config.journal = journal.into_inner().settings().map_err(at(span))?;
        }
        if let Some(retention) = file.retention {
            let span = retention.span();
            config.retention_clock_wait =
                retention.get_ref().clock_wait().map_err(at(span.clone()))?;
            config.retention_confirmed_date =
                retention.get_ref().confirmed_date().map_err(at(span.clone()))?;
            config.retention_log_age = retention.get_ref().log_age().map_err(at(span.clone()))?;
            config.retention = retention.into_inner().settings().map_err(at(span))?;
        }
        if let Some(state) = file.state {
            let span = state.span();
            config.state = state.into_inner().checked().map_err(at(span))?;
        }
        if let Some(log) = file.log {
            let span = log.span();
            config.log = log.into_inner().settings().map_err(at(span))?;
        }
        if let Some(timestamp) = file.timestamp {
            let span = timestamp.span();
            config.timestamp = Some(timestamp.into_inner().settings().map_err(at(span))?);
        }
        if let Some(export) = file.export {
            let span = export.span();
            config.export = Some(export.into_inner().checked().map_err(at(span))?);
        }
        if let Some(archive) = file.archive {
            let span = archive.span();
            config.archive = Some(archive.into_inner().settings().map_err(at(span))?);
        }
        if let Some(fleet) = file.fleet {
            let span = fleet.span();
            config.fleet = Some(fleet.into_inner().settings().map_err(at(span))?);
        }
        if let Some(audit) = file.audit {
            let span = audit.span();
            config.audit = audit.into_inner().settings().map_err(at(span))?;
        }
        if let Some(session) = file.session {
            let span = session.span();
            config.session = session.into_inner().settings().map_err(at(span))?;
        }
        for issuer in file.issuer {
            let span = issuer.span();
            for (key, path) in issuer.into_inner().add_to(&mut config).map_err(at(span.clone()))? {
                *path = found(key, std::mem::take(path)).map_err(at(span.clone()))?;
            }
        }
        config.policy = file.policy.folder.map(|it| found("policy.folder", it)).transpose()?;
        config.limits = file.limits;
        config.limit_body(file.body_max);
        if let Some(bus) = file.bus {
            config.bus = bus.get_ref().parse().map_err(at(bus.span()))?;
        }
        for (name, target) in file.names {
            let parsed = Fqmn::parse_target(text::value(target.get_ref()))
                .map_err(|error| ConfigError::Name { name: name.clone(), error });
            let parsed = parsed.map_err(at(target.span()))?;
            if !is_name(&name) {
                config
                    .remarks
                    .push(format!("names.{name:?}: this name cannot be called; {NAME_RULES}"));
            }
            config.names.insert(name, parsed);
        }
        for route in file.route {
            let span = route.span();
            let route = RouteConfig::from_entry(route.into_inner());
            let pushed = route.and_then(|route| config.push_route(route));
            pushed.map_err(|error| error.in_route(text, span.start))?;
        }
        let remarks = config.mcp_remarks();
        config.remarks.extend(remarks);
        Ok(config)
    }

    /// Resolves relative paths against `folder` if they do not exist in the working directory.
    fn find_files_in(&mut self, folder: &Path) {
        let beside =
            |path: &Path| Some(folder.join(path)).filter(|it| !path.exists() && it.exists());
        for path in named_files(self) {
            if let Some(found) = beside(path) {
                *path = found;
            }
        }
        if let Bus::Nats(url) = &mut self.bus {
            cmtp_bus::relocate_files(url, beside);
        }
    }

    /// Sets `body_max` to the requested size, capped by the limits.
    fn limit_body(&mut self, requested: Option<u64>) {
        // A body that cannot fit in memory would wait until it times out.
        let max = self.limits.body_max.min(self.limits.body_memory_max);
        self.body_max = requested.unwrap_or(max).min(max);
        if let Some(requested) = requested.filter(|requested| *requested > max) {
            self.remarks.push(format!(
                "body-max = {requested}: capped at {max}, the lower of limits.body-max and limits.body-memory-max; \
                 raise limits.body-max to match (at most {})",
                limits::BODY_CEILING
            ));
        }
    }
}

/// Lists the files that the settings name, except the data, the policies and those of `bus`.
pub fn named_files(config: &mut Config) -> impl Iterator<Item = &mut PathBuf> {
    let of_routes = config.routes.iter_mut().filter_map(|route| Some(route.to.http_mut()?.files()));
    let of_issuers = config.issuers.iter_mut().filter_map(|issuer| match &mut issuer.jwks {
        KeySource::File(path) => Some(path),
        _ => None,
    });
    let of_irma = config.irma.iter_mut().flat_map(|it| [&mut it.key, &mut it.secret_file]);
    let of_https = config
        .https
        .iter_mut()
        .flat_map(|it| [&mut it.cert, &mut it.key, &mut it.eab_key_file])
        .flatten();
    let of_export = config.export.iter_mut().flat_map(ExportSettings::files);
    let of_fleet = config.fleet.iter_mut().flat_map(|it| &mut it.api_keys);
    let of_tables = of_irma.chain(of_https).chain(of_export).chain(of_fleet);
    of_routes.flatten().chain(of_issuers).chain(of_tables)
}

/// Returns the keys that differ in `new`, and that a node with the settings `started` cannot apply.
pub fn keys_that_need_restart(started: &Config, new: &Config) -> Vec<&'static str> {
    let uses_nats = |it: &Config| matches!(it.bus, Bus::Nats(_));
    let fixed = [
        ("listen", started.listen == new.listen),
        ("threads", started.threads == new.threads),
        ("data", started.data == new.data),
        (
            "bus",
            uses_nats(started) == uses_nats(new) && !would_expose_bus(new, &started.local_apis()),
        ),
        ("access-log", started.access_log == new.access_log),
        ("http", started.http == new.http),
        ("https.listen", started.https_address() == new.https_address()),
        // A loopback port that is no longer needed responds with an error.
        ("console", new.console_address().is_none_or(|it| Some(it) == started.console_address())),
        ("http.hosts", started.http_hosts == new.http_hosts),
        ("policy", started.policy == new.policy),
        ("audit", started.audit == new.audit),
        ("archive", started.archive == new.archive),
        ("fleet", started.fleet == new.fleet),
        ("limits", started.limits == new.limits),
        ("log", started.log == new.log),
        ("journal.segment-bytes", started.journal.segment_bytes == new.journal.segment_bytes),
    ];
    fixed.into_iter().filter(|(_, same)| !same).map(|(key, _)| key).collect()
}

impl Config {
    /// Validates the settings that flags can change, and those that need an explicit opt-in.
    ///
    /// # Errors
    /// [`ConfigError`] names the setting and the fix.
    pub fn check(&self) -> Result<(), ConfigError> {
        if !(1..=THREADS_MAX).contains(&self.threads) {
            return Err(ConfigError::Threads { threads: self.threads });
        }
        // A cluster's settings are in the journal already, and its members must start with them.
        if self.api_keys.is_none() {
            self.check_urls()?;
        }
        self.check_console()?;
        self.check_https()?;
        self.check_limit_rules()?;
        self.check_nats_prefixes()?;
        self.check_no_inbox()?;
        calls::check(self)?;
        if self.fleet.is_some() && self.archive.is_none() {
            return Err(ConfigError::FleetArchive);
        }
        // [NAT-9] Scheme `none` MUST be rejected unless the operator opted in.
        let insecure = |route: &&RouteConfig| route.bus_auth == BusAuth::NONE;
        match self.routes.iter().find(insecure) {
            Some(route) if !self.insecure_bus => {
                Err(ConfigError::InsecureBus { target: route.to_entry().target })
            }
            _ => Ok(()),
        }
    }

    /// Returns the policy directory.
    pub fn policy_folder(&self) -> PathBuf {
        self.policy.clone().unwrap_or_else(|| self.data.join(POLICIES))
    }

    /// Serializes the configuration as TOML, including defaults, but without `access-log`.
    pub fn to_toml(&self) -> String {
        let names =
            self.names.iter().map(|(name, target)| (name.clone(), spanned(target.to_string())));
        let file = File {
            listen: Some(self.listen),
            threads: Some(self.threads),
            data: Some(self.data.clone()),
            bus: Some(spanned(self.bus.to_string())),
            body_max: Some(self.body_max),
            console: self.console.clone(),
            // The text becomes a cluster's `config` entry, and this key is each member's own.
            access_log: None,
            http: Some(spanned(HttpTable {
                listen: self.http,
                allow_remote: self.http.map(|address| !address.ip().is_loopback()),
                hosts: self.http_hosts.clone(),
            })),
            https: self.https.clone(),
            journal: Some(spanned(JournalTable {
                mode: self.journal.mode.name().map(str::to_owned),
                segment_bytes: Some(self.journal.segment_bytes),
            })),
            retention: RetentionTable::of(self).map(spanned),
            state: self.state.prefixes.is_some().then(|| spanned(self.state.clone())),
            log: Some(spanned(LogTable::from(&self.log))),
            timestamp: self.timestamp.as_ref().map(TimestampTable::of).map(spanned),
            export: self.export.as_ref().map(ExportSettings::without_arguments).map(spanned),
            archive: self.archive.as_ref().map(ArchiveTable::of).map(spanned),
            fleet: self.fleet.as_ref().map(FleetTable::of).map(spanned),
            audit: Some(spanned(AuditTable::of(&self.audit))),
            session: Some(spanned(SessionTable::from(&self.session))),
            issuer: IssuerTable::all_of(self).map(spanned).collect(),
            policy: PolicyTable { folder: Some(self.policy_folder()) },
            limits: self.limits.clone(),
            names: names.collect(),
            route: self.routes.iter().map(RouteConfig::to_entry).map(spanned).collect(),
        };
        // Strings, numbers and tables of them, in this order, always serialize.
        toml::to_string_pretty(&file).unwrap_or_default()
    }
}

impl Default for Config {
    fn default() -> Self {
        Self::new(default_data())
    }
}

/// Whether `name` can be written in a target.
fn is_name(name: &str) -> bool {
    let target = Fqmn::parse_target(&format!("{}:{name}", Opcode::R));
    target.is_ok_and(|target| target.elements().skip(1).eq([Element::Segment(name)]))
}

fn default_data() -> PathBuf {
    // Treat empty as unset, so that `CMTPD_DATA= cmtpd …` overrides an exported value.
    let named = std::env::var_os("CMTPD_DATA").filter(|it| !it.is_empty()).map(PathBuf::from);
    // A path that only a shell could expand is used as typed, so that a later error names it.
    named.map_or_else(default_node_data, |typed| text::path(&typed).unwrap_or(typed))
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct File {
    #[serde(default, deserialize_with = "address")]
    listen: Option<SocketAddr>,
    threads: Option<usize>,
    data: Option<PathBuf>,
    bus: Option<Spanned<String>>,
    body_max: Option<u64>,
    console: Option<ConsoleSettings>,
    access_log: Option<bool>,
    http: Option<Spanned<HttpTable>>,
    https: Option<HttpsSettings>,
    journal: Option<Spanned<JournalTable>>,
    retention: Option<Spanned<RetentionTable>>,
    state: Option<Spanned<StateSettings>>,
    log: Option<Spanned<LogTable>>,
    timestamp: Option<Spanned<TimestampTable>>,
    export: Option<Spanned<ExportSettings>>,
    archive: Option<Spanned<ArchiveTable>>,
    fleet: Option<Spanned<FleetTable>>,
    audit: Option<Spanned<AuditTable>>,
    session: Option<Spanned<SessionTable>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    issuer: Vec<Spanned<IssuerTable>>,
    #[serde(default)]
    policy: PolicyTable,
    #[serde(default)]
    limits: Limits,
    #[serde(default)]
    names: BTreeMap<String, Spanned<String>>,
    #[serde(default)]
    route: Vec<Spanned<RouteEntry>>,
}

/// Wraps a value that has no position in a source text.
fn spanned<T>(value: T) -> Spanned<T> {
    Spanned::new(0..0, value)
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct PolicyTable {
    folder: Option<PathBuf>,
}

const NAME_RULES: &str = "choose a name without spaces, quotes, colons, brackets, * or % that is not an opcode such as 0xS";
/// Maximum size of a configuration file in bytes, enough for half a million names.
const FILE_MAX: u64 = 64 << 20;
/// Maximum number of threads. Each has its own socket on the same address.
const THREADS_MAX: usize = 256;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::log::{NoteKind, VerifierKey};

    use super::*;

    #[test]
    fn a_witness_needs_a_cosignature_key_and_a_url() {
        let key = cmtp_codec::SigningKey::from_seed(&[7; 32]).unwrap().public();
        let table = |kind, url: &str| {
            let key = VerifierKey::new("w", kind, key).unwrap();
            format!("[log]\nmerge-delay = 9\n[[log.witness]]\nkey = \"{key}\"\nurl = \"{url}\"\n")
        };
        let good = table(NoteKind::Cosignature, " http://127.0.0.1:7380/w/ ");
        let config = Config::from_toml(&good).unwrap();
        assert_eq!(config.log.witnesses[0].url, "http://127.0.0.1:7380/w");
        let again = Config::from_toml(&config.to_toml()).unwrap();
        assert_eq!(again.log, config.log);
        for (bad, expected) in [
            (table(NoteKind::Ed25519, " http://x "), "w is a log's key"),
            (table(NoteKind::Cosignature, "x:1"), "expected http://ADDRESS:PORT"),
            (table(NoteKind::Cosignature, "http:///x"), "expected http://ADDRESS:PORT"),
            (table(NoteKind::Cosignature, "http://a:b@x"), "without a password"),
            ("[[log.witness]]\nkey = \"w\"".to_owned(), "missing field `url`"),
            (good.clone() + &good["[log]\nmerge-delay = 9\n".len()..].repeat(16), "at most 16"),
        ] {
            let error = Config::from_toml(&bad).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn issuer_settings_are_validated() {
        let good = [
            ("name", "\"corp\""),
            ("iss", "\"https://login.example\""),
            ("audience", "\"cmtp-node-1\""),
            ("algorithms", "[\"RS256\", \"EdDSA\"]"),
            ("jwks", "\"https://login.example/keys\""),
            ("groups", "\"realm_access.roles\""),
            ("attributes", "{ department = \"dept\" }"),
            ("bind", "\"none\""),
            ("max-age", "60"),
        ];
        let table = |change: &[(&str, &str)]| {
            let value = |key, value| change.iter().find(|it| it.0 == key).map_or(value, |it| it.1);
            let lines = good.iter().map(|(key, it)| format!("{key} = {}\n", value(*key, *it)));
            format!("[[issuer]]\n{}", lines.collect::<String>())
        };
        let config = Config::from_toml(&table(&[])).unwrap();
        let issuer = &config.issuers[0];
        assert_eq!((issuer.max_age, issuer.bind), (60, Binding::None));
        let again = Config::from_toml(&config.to_toml()).unwrap();
        assert_eq!(again.issuers, config.issuers);
        for jwks in ["corp.json", "http://127.0.0.1:80/x", "http://[::1]/x", "http://localhost/x"] {
            let text = table(&[("jwks", &format!("{jwks:?}"))]);
            assert_eq!(Config::from_toml(&text).unwrap().issuers[0].jwks.to_string(), jwks);
        }
        let two = |key, value| table(&[]) + &table(&[(key, value)]);
        let many =
            |count| (0..count).map(|i| format!("a{i} = \"x\"")).collect::<Vec<_>>().join(",");
        // [ISS-5] [ISS-9], and other mistakes.
        let rows = [
            (table(&[("name", "\"Corp\"")]), 1, "issuer \"Corp\": name must have 1 to 32"),
            (table(&[("name", "\"\"")]), 1, "name must have 1 to 32"),
            (table(&[("name", &format!("{:?}", "x".repeat(33)))]), 1, "name must have 1 to 32"),
            (two("iss", "\"x\""), 11, "another issuer has the same name"),
            (two("name", "\"x\""), 11, "another issuer has the same iss"),
            (table(&[("iss", "\"\"")]), 1, "iss must have 1 to 1024"),
            (table(&[("audience", "\"\"")]), 1, "audience must have 1 to 1024"),
            (table(&[("algorithms", "[]")]), 1, "such as [\"RS256\"]"),
            (table(&[("algorithms", "[\"none\"]")]), 1, "\"none\": expected RS256"),
            (table(&[("algorithms", "[\"HS256\"]")]), 1, "\"HS256\": expected RS256"),
            (table(&[("algorithms", "[\"ES512\"]")]), 1, "\"ES512\": expected RS256"),
            (table(&[("algorithms", "[\"rs256\"]")]), 1, "\"rs256\": expected RS256"),
            (table(&[("jwks", "\"\"")]), 1, "expected a file, or https://"),
            (table(&[("jwks", "\"http://login.example/k\"")]), 1, "http:// to a loopback"),
            (table(&[("jwks", "\"http://127.0.0.1.example/k\"")]), 1, "http:// to a loopback"),
            (table(&[("jwks", "\"https://a:b@login.example/k\"")]), 1, "without a password"),
            (table(&[("jwks", "\"ftp://127.0.0.1/k\"")]), 1, "ftp://127.0.0.1/k"),
            (table(&[("groups", "\"\"")]), 1, "such as \"groups\""),
            (table(&[("attributes", "{ \"De pt\" = \"d\" }")]), 1, "attribute \"De pt\""),
            (table(&[("attributes", "{ dept = \"\" }")]), 1, "a claim name must have 1 to 1024"),
            (table(&[("attributes", &format!("{{ {} }}", many(65)))]), 1, "at most 64"),
            (table(&[("bind", "\"cookie\"")]), 1, "bind \"cookie\": expected \"nonce\""),
            (table(&[("max-age", "0")]), 1, "max-age 0: choose 1 to 86400"),
            (table(&[("max-age", "86401")]), 1, "max-age 86401: choose"),
            (table(&[("iss", "\"x\"\nlog = 1")]), 4, "unknown field `log`"),
            ("[[issuer]]\nname = \"x\"".to_owned(), 1, "missing field"),
            (
                (0..17)
                    .map(|i| table(&[("name", &format!("\"{i}\"")), ("iss", &format!("\"{i}\""))]))
                    .collect(),
                161,
                "too many issuers: at most 16",
            ),
        ];
        for (text, line, expected) in rows {
            let error = Config::from_toml(&text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line {line}, ")), "line {line}: {error}");
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }

    #[test]
    fn an_error_names_the_line_the_value_and_the_fix() {
        let table = [
            ("\nlisden = \"127.0.0.1:1\"", 2, "lisden", "expected one of `listen`"),
            ("listen = \"localhost:1\"", 1, "localhost:1", "such as \"127.0.0.1:4433\""),
            ("listen = 4433", 1, "listen = 4433", "expected a string"),
            ("a =\n", 1, "a =", "string values must be quoted"),
            ("body-max = -1", 1, "body-max = -1", "expected a whole number"),
            ("body-max = \"16 MiB\"", 1, "16 MiB", "such as 1000"),
            ("[session]\ngrant-seconds = \"30d\"", 2, "30d", "expected a whole number"),
            ("[journal]\nsegment-bytes = 1e6", 2, "1e6", "expected a whole number"),
            ("listen = “127.0.0.1:1”", 1, "listen", "replace the curly quotes"),
            ("http = \"127.0.0.1:1\"", 1, "127.0.0.1:1", "such as [http]"),
            ("[names]\nhello.mcom = \"0xS:a\"", 2, "hello.mcom", "\"helloworld.mcom\" = "),
            ("\n\nbus = \"kafka\"", 3, "kafka", "nats://127.0.0.1:4222"),
            ("[names]\na = \"0xS:b\"\nb = \"0xZ:b\"", 3, "names.\"b\"", "such as 0xS"),
            ("[http]\nlisten = \"0.0.0.0:1\"", 1, "0.0.0.0:1", "http.allow-remote = true"),
            ("[http]\nhosts = [\"x:1\"]", 1, "\"x:1\"", "without scheme and port"),
            ("[http]\nlisten = \":1\"", 2, "\":1\"", "such as \"127.0.0.1:4433\""),
            ("\n[journal]\nmode = \"fast\"", 2, "fast", "\"wal\""),
            ("[journal]\nsegment-bytes = 5", 1, "segment-bytes 5", "at least 65536"),
            ("\n[log]\nmerge-delay = 1", 2, "log.merge-delay 1", "at least 2"),
            ("[log]\ninterval-ms = 0", 1, "log.interval-ms", "must not be 0"),
            ("[timestamp]\nurl = \"http://x\"\ngap-ms = 30001", 1, "timestamp.gap-ms", "half of"),
            ("[policy]\nfolders = \"x\"", 2, "folders", "`folder`"),
            ("\n[audit]\nstrem = true", 3, "strem", "`stream`"),
            ("[audit]\nstream-max-bytes = 1", 1, "audit.stream-max-bytes 1", "at least 1048576"),
            ("[audit]\nstream-max-days = 0", 1, "audit.stream-max-days 0", "at least 1,"),
            (
                "[[log.witness]]\nkey = \"x\"\nurl = \"http://x\"",
                1,
                "log.witness key",
                "cmtpd witness --vkey",
            ),
            ("\n[limits]\nin-flight-max = 0", 2, "limits.in-flight-max is 0", "choose 1 to"),
            ("[limits]\nin-flight-mux = 1", 2, "in-flight-mux", "`in-flight-max`"),
            ("[[route]]\nto = \"nats\"", 1, "[[route]]", "needs either `target` or `api`"),
            (
                "[[route]]\ntarget = \"0xS:a\"\nto = \"nats\"\n[[route]]\ntarget = \"0xS:**\"\nto = \"kafka:x\"",
                4,
                "kafka:x",
                "\"local:SERVICE\"",
            ),
            ("[[route]]\ntarget = \"0xS:a**\"\nto = \"nats\"", 2, "0xS:a**", "%2A"),
            (
                "[[route]]\ntarget = \"0xS:a\"\nto = \"http://[::1]/\"\nmethods = [\"put\"]",
                4,
                "put",
                "GET and HEAD",
            ),
            ("[state]\nprefixes = [\"a:b\"]", 1, "a:b", "one element"),
            ("[[route]]\ntarget = \"0xS:**\"\nto = \"nats:$SYS.x\"", 1, "$SYS.x", "choose another"),
            (
                "[[route]]\ntarget = \"0xS:**\"\nto = \"nats:_INBOX_x.y\"",
                1,
                "_INBOX_x.y",
                "choose another",
            ),
            ("[[route]]\ntarget = \"0xS:**\"\nto = \"nats:a.*\"", 1, "a.*", ""),
            ("[[route]]\ntarget = \"0xS:**\"\nto = \"nats:a b\"", 1, "a b", ""),
            (
                "[[route]]\ntarget = \"0xS:**\"\nto = \"nats:a\"\nactors = [\"bob\"]",
                4,
                "bob",
                "did:key",
            ),
            ("[[route]]\ntarget = \"0xS:**\"\nto = \"nats:a\"\nactors = []", 1, "actors", ""),
            (
                "[[route]]\ntarget = \"0xS:**\"\nto = \"nats:a\"\nbus-auth = \"mac\"",
                1,
                "bus-auth",
                "",
            ),
            ("[[route]]\ntarget = \"0xAW:box:*\"\nto = \"local:state\"", 2, "0xAW:box:*", "0xSW"),
            (
                "[[route]]\ntarget = \"0xS:x\"\nto = \"nats\"\ntimeout-ms = 0",
                4,
                "timeout-ms = 0",
                "at least 1",
            ),
            (
                "[[route]]\ntarget = \"0xS:x\"\nto = \"nats\"\njournal = \"none\"",
                4,
                "journal mode \"none\"",
                "\"async\"",
            ),
            // [NAT-3]
            (
                "[[route]]\ntarget = \"0xS:**\"\nto = \"nats:x\"\nheaders = [\"nats-msg-id\"]",
                4,
                "nats-msg-id",
                "never forwarded",
            ),
        ];
        for (text, line, culprit, fix) in table {
            let error = Config::from_toml(text).map(|_| ()).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line {line}, ")), "{text}: {error}");
            assert!(error.contains(culprit) && error.contains(fix), "{text}: {error}");
            assert!(!error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn a_configuration_round_trips_through_toml() {
        let text = "[audit]\nstream = true\nstream-max-days = 30\n[names]\na = \"0xS:b\"\n[[route]]\ntarget = \"0xSW:x:*\"\nto = \"nats:x\"";
        let config = Config::from_toml(text).unwrap();
        let again = Config::from_toml(&config.to_toml()).unwrap();
        assert_eq!(again.to_toml(), config.to_toml());
        assert!(again.routes[0].serves_writes && again.names.contains_key("a"));
    }
    #[test]
    fn common_line_endings_and_whitespace_are_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.toml");
        let read = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            Config::from_file(&path)
        };
        let clean = "threads = 2\n[names]\na = \"0xS:b\"\n";
        let expected = read(clean.as_bytes()).unwrap().to_toml();
        for text in [
            format!("\u{feff}{clean}"),
            clean.replace('\n', "\r\n"),
            clean.replace('\n', " \t\n\n"),
            clean.trim_end().to_owned(),
        ] {
            assert_eq!(read(text.as_bytes()).unwrap().to_toml(), expected, "{text:?}");
        }
        let copied = "bus = \" nats=nats://h:1\\n\"\n[names]\na = \" 0xS:b\"";
        let copied = Config::from_toml(copied).unwrap();
        assert_eq!(copied.bus.to_string(), "nats=nats://h:1");
        assert_eq!(copied.names["a"].target(), "0xS:b");
        let utf16: Vec<u8> = clean.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, expected) in [
            (&utf16[..], "UTF-16"),
            (b"a = 1\n# caf\xe9", "line 2: not UTF-8"),
            (b"a = 1\rb = 2", "line 1: has a carriage return"),
        ] {
            let message = read(bytes).unwrap_err().to_string();
            assert!(message.contains("node.toml: ") && message.contains(expected), "{message}");
        }
        let message = Config::from_file(folder.path()).unwrap_err().to_string();
        assert!(message.contains("it is a directory"), "{message}");
    }

    #[test]
    fn the_home_directory_is_expanded_in_paths() {
        let home = PathBuf::from(std::env::var_os("HOME").unwrap());
        let config = Config::from_toml("data = \"~/a\"\n[policy]\nfolder = \"$HOME/b\"").unwrap();
        assert_eq!((config.data, config.policy), (home.join("a"), Some(home.join("b"))));
        let error = Config::from_toml("data = \"~ann/a\"").unwrap_err().to_string();
        assert!(error.contains("data") && error.contains("~ann/a"), "{error}");
    }

    #[test]
    fn ineffective_settings_produce_remarks() {
        let text = "body-max = 100000000\n[names]\n\" a\" = \"0xS:b\"\n\"a:b\" = \"0xS:b\"\n\"0xS\" = \"0xS:b\"\n\"a.b\" = \"0xS:b\"";
        let config = Config::from_toml(text).unwrap();
        // The printed value is the effective one.
        assert_eq!(config.body_max, limits::BODY_MAX);
        assert!(config.to_toml().contains(&format!("body-max = {}\n", limits::BODY_MAX)));
        let [body, names @ ..] = &config.remarks[..] else { unreachable!("there are remarks") };
        assert!(body.contains("body-max = 100000000: capped at 16777216"), "{body}");
        for (remark, name) in names.iter().zip(["\" a\"", "\"0xS\"", "\"a:b\""]) {
            assert!(
                remark.starts_with(&format!("names.{name}: this name cannot be called")),
                "{remark}"
            );
        }
        assert_eq!(names.len(), 3);
        assert!(Config::from_toml("body-max = 9").unwrap().remarks.is_empty());
    }
}
