//! The settings of a route to an HTTP service.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cmtp_base::pem::CertificateError;
use cmtp_base::text::{self, BadPath, TextError};
use cmtp_codec::SignatureError;
use cmtp_codec::http::{
    ApiName, ApiNameError, ApiPath, is_dropped, is_reserved, is_supported_method,
};
use cmtp_spec::BusAuth;
use serde::{Deserialize, Serialize};

use super::api::{ApiSettings, IdempotencyKey, first_api_key};
use super::route::{Destination, RouteEntry, is_passable};
use super::upstream::{HttpServer, To, UpstreamSettings, read_url};

/// An HTTP service, and the settings for calling it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpRoute {
    /// The service's URL, as configured. If it has several upstreams, this is the first.
    pub to: String,
    /// The URLs of the other upstreams.
    pub other_upstreams: Vec<String>,
    /// The servers of `to`, followed by those of each of the API's prefixes. Each list has at least one.
    pub(crate) services: Vec<Vec<HttpServer>>,
    pub(crate) upstreams: UpstreamSettings,
    /// The settings of an API route, or `None` for a target route.
    pub(crate) api: Option<ApiSettings>,
    /// The path part of the URL, to which a target's elements or an API's paths are appended.
    pub(crate) path: String,
    /// Whether this is a target route that gives each write the header `idempotency-key`.
    pub(crate) adds_key: bool,
    /// The methods that the route accepts. Empty for an API route that accepts all.
    pub methods: Vec<String>,
    /// Whether unencrypted HTTP may cross a network.
    pub plain: bool,
    /// Whether the operator asserts that a rejected write had no effect.
    pub refusals_have_no_effect: bool,
    /// The file with the shared secret that the node uses to sign the caller's identity.
    pub secret: Option<PathBuf>,
    /// Credentials for the service: header names, and the file with each value.
    pub send: BTreeMap<String, PathBuf>,
}

/// The contents of a route's secret files.
pub struct HttpSecrets {
    pub secret: Option<String>,
    pub send: Vec<(String, String)>,
}

/// A value that is stored in a separate file.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct InFile {
    file: PathBuf,
}

impl HttpRoute {
    pub(super) fn from_entry(
        entry: &RouteEntry,
        serves_writes: bool,
    ) -> Result<Self, HttpRouteError> {
        let api = ApiSettings::from_entry(entry)?;
        if api.is_some() && !entry.headers.iter().all(|name| is_dropped(name, &[])) {
            let expected = "an API route passes all headers, except for those such as x-real-ip; list only those";
            return Err(HttpRouteError::ApiKey { key: "headers", expected });
        }
        let (first, path) = read_url(&entry.to.first)?;
        if api.is_some() && ApiPath::parse(&path).is_err() {
            return Err(HttpRouteError::ApiPath);
        }
        let read_server = |url: &String| {
            let (server, own_path) = read_url(url)?;
            // The dispatch layer records both before an upstream is chosen.
            let is_alike = own_path == path && server.bus_auth() == first.bus_auth();
            if is_alike { Ok(server) } else { Err(HttpRouteError::UpstreamsDiffer) }
        };
        let read_servers = |to: &To| to.urls().map(read_server).collect::<Result<Vec<_>, _>>();
        let mut services = vec![read_servers(&entry.to)?];
        for prefix in api.iter().flat_map(|it| &it.prefixes) {
            services.push(read_servers(&prefix.to)?);
        }
        let methods = methods(entry, serves_writes)?;
        if let Some(header) = entry.headers.iter().find(|header| is_reserved(header)) {
            return Err(HttpRouteError::Header { header: header.clone() });
        }
        let refusals_have_no_effect = refusals_have_no_effect(entry)?;
        let found = |key: &str, InFile { file }: &InFile| {
            let bad = |error| HttpRouteError::Path { key: key.to_owned(), error };
            text::path(file).map_err(bad)
        };
        let secret = entry.secret.as_ref().map(|secret| found("secret", secret)).transpose()?;
        if secret.is_some() && entry.sign == Some(true) {
            return Err(HttpRouteError::TwoKeys);
        }
        let mut send = BTreeMap::new();
        for (name, value) in entry.send.iter().flatten() {
            if is_reserved(name) || !is_passable(name) {
                return Err(HttpRouteError::Header { header: name.clone() });
            }
            send.insert(name.clone(), found(name, value)?);
        }
        let plain = entry.plain.unwrap_or(false);
        let route = Self {
            to: entry.to.first.clone(),
            other_upstreams: entry.to.others.clone(),
            upstreams: UpstreamSettings::from_entry(entry, first.bus_auth())?,
            services,
            adds_key: api.is_none() && entry.idempotency_key == Some(IdempotencyKey::Rewrite(true)),
            api,
            path,
            methods,
            plain,
            refusals_have_no_effect,
            secret,
            send,
        };
        if route.bus_auth() == BusAuth::PLAIN && !plain {
            return Err(HttpRouteError::Plain);
        }
        Ok(route)
    }

    /// Checks that the route's secrets and certificates are readable and valid.
    ///
    /// # Errors
    /// [`HttpRouteError`] names the file.
    pub fn check_files(&self) -> Result<(), HttpRouteError> {
        self.upstreams.tls.read()?;
        self.secrets().map(|_secrets| ())
    }

    /// The paths of the files that the route reads.
    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.secret.iter_mut().chain(self.send.values_mut()).chain(self.upstreams.tls.files())
    }

    pub(super) fn fill(&self, entry: &mut RouteEntry) {
        let in_file = |file: &PathBuf| InFile { file: file.clone() };
        entry.to.others.clone_from(&self.other_upstreams);
        if let Some(api) = &self.api {
            api.fill(entry);
        }
        if self.adds_key {
            entry.idempotency_key = Some(IdempotencyKey::Rewrite(true));
        }
        self.upstreams.fill(entry);
        entry.methods = (!self.methods.is_empty()).then(|| self.methods.clone());
        entry.plain = self.plain.then_some(true);
        entry.refusals = self.refusals_have_no_effect.then(|| NO_EFFECT.to_owned());
        entry.secret = self.secret.as_ref().map(in_file);
        let send = self.send.iter().map(|(name, file)| (name.clone(), in_file(file)));
        entry.send = (!self.send.is_empty()).then(|| send.collect());
    }
}

#[doc(hidden)]
impl HttpRoute {
    /// Returns the transport security that the evidence records for this route.
    pub fn bus_auth(&self) -> BusAuth {
        self.servers().next().map_or(BusAuth::PLAIN, HttpServer::bus_auth)
    }

    /// Returns every server that some request may reach.
    pub fn servers(&self) -> impl Iterator<Item = &HttpServer> {
        self.services.iter().flatten()
    }

    /// Returns the name of the API, if this is an API route.
    pub fn api(&self) -> Option<&ApiName> {
        self.api.as_ref().map(|api| &api.name)
    }

    pub fn secrets(&self) -> Result<HttpSecrets, HttpRouteError> {
        let secret = self.secret.as_deref().map(read_secret).transpose()?;
        if let (Some(path), Some(true)) = (&self.secret, secret.as_ref().map(|it| it.len() < 32)) {
            return Err(HttpRouteError::Short { path: path.clone() });
        }
        let read = |(name, path): (&String, &PathBuf)| Ok((name.clone(), read_secret(path)?));
        let send = self.send.iter().map(read).collect::<Result<_, HttpRouteError>>()?;
        Ok(HttpSecrets { secret, send })
    }

    /// Returns the servers of `to`, followed by those of each of the API's prefixes.
    pub fn services(&self) -> &[Vec<HttpServer>] {
        &self.services
    }

    /// Returns the settings of the connections to the servers.
    pub const fn upstreams(&self) -> &UpstreamSettings {
        &self.upstreams
    }

    /// Returns the settings of the API, if this is an API route.
    pub const fn api_settings(&self) -> Option<&ApiSettings> {
        self.api.as_ref()
    }

    /// Returns the path part of the URL.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether this is a target route that gives each write the header `idempotency-key`.
    pub const fn adds_key(&self) -> bool {
        self.adds_key
    }

    /// [DUP-8] Returns whether the route streams uploads. HTTP/1.1 on a Unix socket has no reset, so some
    /// servers take a cut upload for a whole one. The operator must ask for it.
    pub fn takes_uploads(&self) -> bool {
        let has_reset = self.upstreams.is_http2 == Some(true)
            || self.servers().all(|it| matches!(it, HttpServer::Tcp { .. }));
        self.api.as_ref().is_some_and(|api| api.duplex.unwrap_or(has_reset))
    }
}

/// An error in a route to an HTTP service.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpRouteError {
    /// `to` is not a valid service URL.
    #[error(
        "`to` must be a URL without a query, such as http://127.0.0.1:8080/orders/, https://HOST/ or unix:/run/orders.sock:/orders/"
    )]
    Url,
    /// A password in the URL.
    #[error(
        "`to` must not contain a password, because the configuration is journalled; put the header in a file: send = {{ authorization = {{ file = \"…\" }} }}"
    )]
    Password,
    /// Unencrypted HTTP to another machine, without `plain = true`.
    #[error(
        "http to another machine can be read and altered in transit; use https, or set plain = true, which the evidence records"
    )]
    Plain,
    /// `methods` is empty, or does not match whether the route reads or writes.
    #[error("invalid methods: {}", if *serves_writes { "a write route needs methods such as POST, PUT, PATCH and DELETE" } else { "a read route allows only GET and HEAD; for other methods, use a write target such as 0xSW:…" })]
    Methods {
        /// Whether the route is for writes.
        serves_writes: bool,
    },
    /// A header that may not be forwarded.
    #[error(
        "header {header:?} cannot be forwarded: names must be lower case, and not reserved for the node or the connection"
    )]
    Header {
        /// The header's name.
        header: String,
    },
    /// An unknown value of `refusals`.
    #[error(
        "refusals must be \"no-effect\" or omitted; set it if a status of 400 to 499 means that the service changed nothing"
    )]
    Refusals,
    /// A path that only a shell could expand.
    #[error("{key}: {error}")]
    Path {
        /// The key.
        key: String,
        /// The cause.
        error: BadPath,
    },
    /// A file cannot be read.
    #[error("{0}")]
    File(#[from] TextError),
    /// A file's content is not a valid header value.
    #[error("{}: expected one non-empty line of text", path.display())]
    NoLine {
        /// The file.
        path: PathBuf,
    },
    /// A secret is short enough to be guessed.
    #[error("{}: the secret must have at least 32 characters; generate one with: openssl rand -hex 32", path.display())]
    Short {
        /// The file.
        path: PathBuf,
    },
    /// Both `secret` and `sign = true` are set.
    #[error(
        "`secret` and sign = true conflict; choose either the shared secret or the node's own key"
    )]
    TwoKeys,
    /// The node's signing key cannot be created.
    #[error("the node's key: {0}")]
    Key(#[from] SignatureError),
    /// TLS cannot be set up.
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// `api` is not a valid name.
    #[error("api: {0}")]
    ApiName(#[from] ApiNameError),
    /// A certificate or key of `tls` is unusable.
    #[error("tls: {0}")]
    Certificate(#[from] CertificateError),
    /// The URL of an API route has an invalid path.
    #[error(
        "the base path in `to` must not start with // or have a segment . or ..; expected a URL such as http://127.0.0.1:8080/v1"
    )]
    ApiPath,
    /// A key of an API route is invalid, or a key of the other kind of route is set.
    #[error("{key}: {expected}")]
    ApiKey {
        /// The key.
        key: &'static str,
        /// The valid values.
        expected: &'static str,
    },
    /// The URLs in `to` do not describe one service.
    #[error(
        "the URLs in `to` and `paths` must have the same path, and be either all https, all http on this machine, or all http on other machines"
    )]
    UpstreamsDiffer,
    /// A key for HTTP services is set on another kind of route.
    #[error("{key} is for an HTTP service, whose route has `to = \"http…\"` or \"unix:…\"")]
    Misplaced {
        /// The key.
        key: &'static str,
    },
}

/// Reads the key `refusals`.
pub(super) fn refusals_have_no_effect(entry: &RouteEntry) -> Result<bool, HttpRouteError> {
    match entry.refusals.as_deref() {
        None => Ok(false),
        Some(NO_EFFECT) => Ok(true),
        Some(_) => Err(HttpRouteError::Refusals),
    }
}

/// Returns the first key of `entry` that an HTTP service could have, but `to` cannot.
pub(super) fn first_misplaced_key(entry: &RouteEntry, to: &Destination) -> Option<&'static str> {
    if matches!(to, Destination::Http(_)) {
        return None;
    }
    let is_local = matches!(to, Destination::Local(_));
    let keys = [
        ("a list in `to`", !entry.to.others.is_empty()),
        ("paths", is_local && entry.paths.is_some()),
        ("api", is_local && entry.api.is_some()),
        ("health", entry.health.is_some()),
        ("http2", entry.http2.is_some()),
        ("keepalive", entry.keepalive.is_some()),
        ("drop-trailers", entry.drop_trailers.is_some()),
        ("sticky", entry.sticky.is_some()),
        ("tls", entry.tls.is_some()),
        ("methods", entry.methods.is_some() && (is_local || entry.api.is_none())),
        ("plain", entry.plain.is_some()),
        ("refusals", is_local && entry.refusals.is_some()),
        ("secret", entry.secret.is_some()),
        ("send", entry.send.is_some()),
    ];
    keys.into_iter()
        .find_map(|(key, is_set)| is_set.then_some(key))
        .or_else(|| first_api_key(entry).filter(|_| is_local))
}

/// Returns the methods that a route accepts, in upper case.
fn methods(entry: &RouteEntry, serves_writes: bool) -> Result<Vec<String>, HttpRouteError> {
    let Some(listed) = &entry.methods else {
        let usual = match (entry.api.is_some(), serves_writes) {
            (true, _) => &[][..],
            (false, true) => &WRITES,
            (false, false) => &READS,
        };
        return Ok(usual.iter().map(|&method| method.to_owned()).collect());
    };
    let methods: Vec<_> = listed.iter().map(|method| method.to_ascii_uppercase()).collect();
    let is_valid = !methods.is_empty() && methods.iter().all(|it| is_supported_method(it));
    match entry.api {
        Some(_) if is_valid => Ok(methods),
        Some(_) => Err(HttpRouteError::ApiKey {
            key: "methods",
            expected: "expected methods such as GET and POST, other than CONNECT and TRACE",
        }),
        None if is_valid && methods.iter().all(|it| is_read(it) != serves_writes) => Ok(methods),
        None => Err(HttpRouteError::Methods { serves_writes }),
    }
}

/// Whether a method is a read on a target route.
pub fn is_read(method: &str) -> bool {
    READS.contains(&method)
}

fn read_secret(path: &Path) -> Result<String, HttpRouteError> {
    let text = text::read(path, SECRET_MAX)?;
    let line = text.trim();
    if line.is_empty() || line.contains(|letter: char| letter.is_control()) {
        return Err(HttpRouteError::NoLine { path: path.to_owned() });
    }
    Ok(line.to_owned())
}

const READS: [&str; 2] = ["GET", "HEAD"];
pub(super) const WRITES: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];
pub(super) const NO_EFFECT: &str = "no-effect";
/// Maximum bytes of a secret file: more than any server accepts in a header.
const SECRET_MAX: u64 = 16 * 1024;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::config::Config;

    fn route(keys: &str) -> Result<HttpRoute, String> {
        let config = Config::from_toml(&format!("[[route]]\n{keys}"));
        let config = config.map_err(|error| error.to_string())?;
        match config.routes[0].to.clone() {
            Destination::Http(route) => Ok(*route),
            other => Err(format!("{other:?}")),
        }
    }

    #[test]
    fn the_url_determines_the_recorded_transport() {
        let table = [
            ("http://127.0.0.1:8080", BusAuth::LOOPBACK, "/"),
            ("http://[::1]:8080/a/", BusAuth::LOOPBACK, "/a/"),
            ("http://localhost/a", BusAuth::LOOPBACK, "/a"),
            ("unix:/run/a.sock", BusAuth::LOOPBACK, "/"),
            ("unix:/run/a.sock:/b/", BusAuth::LOOPBACK, "/b/"),
            ("https://orders.example/", BusAuth::HTTPS, "/"),
            ("http://orders:8080/", BusAuth::PLAIN, "/"),
        ];
        for (to, auth, path) in table {
            let route = route(&format!("target = \"0xS:a\"\nto = \"{to}\"\nplain = true")).unwrap();
            assert_eq!((route.bus_auth(), route.path.as_str()), (auth, path), "{to}");
        }
    }

    #[test]
    fn an_invalid_route_reports_its_cause() {
        // [HTP-2] [HTP-5]
        let to = "to = \"http://127.0.0.1:8080\"";
        let table = [
            ("to = \"http://orders:8080/\"".to_owned(), "plain = true"),
            ("to = \"http://ann:secret@127.0.0.1/\"".to_owned(), "put the header in a file"),
            ("to = \"http://127.0.0.1/?a=b\"".to_owned(), "without a query"),
            ("to = \"http://127.0.0.1:99999/\"".to_owned(), "`to` must be a URL"),
            ("to = \"https:/a\"".to_owned(), "`to` must be a URL"),
            ("to = \"unix:run/a.sock\"".to_owned(), "`to` must be a URL"),
            (format!("{to}\nmethods = [\"POST\"]"), "GET and HEAD"),
            (format!("{to}\nmethods = []"), "GET and HEAD"),
            (format!("{to}\nheaders = [\"host\"]"), "\"host\" cannot be forwarded"),
            (format!("{to}\nheaders = [\"x_forwarded_for\"]"), "cannot be forwarded"),
            (format!("{to}\nsend = {{ cmtp-caller = {{ file = \"a\" }} }}"), "cannot be forwarded"),
            (format!("{to}\nrefusals = \"none\""), "\"no-effect\""),
            (format!("{to}\nsign = true\nsecret = {{ file = \"a\" }}"), "sign = true conflict"),
            (format!("{to}\nactors = []"), "actors is for"),
            ("to = \"nats\"\nmethods = [\"GET\"]".to_owned(), "methods is for"),
        ];
        for (keys, expected) in table {
            let message = route(&format!("target = \"0xS:a\"\n{keys}")).unwrap_err();
            assert!(
                message.contains(expected) && !message.contains("ann:secret"),
                "{keys}: {message}"
            );
        }
    }

    #[test]
    fn the_configuration_names_files_and_holds_no_secret() {
        let dir = tempfile::tempdir().unwrap();
        let (key, short) = (dir.path().join("key"), dir.path().join("short"));
        std::fs::write(&key, "Bearer 0123456789abcdef0123456789abcdef\n").unwrap();
        std::fs::write(&short, "1234").unwrap();
        let text = |secret: &Path| {
            format!(
                "[[route]]\ntarget = \"0xSW:a\"\nto = \"http://127.0.0.1\"\nrefusals = \"no-effect\"\n\
                 secret = {{ file = {secret:?} }}\nsend = {{ authorization = {{ file = {key:?} }} }}"
            )
        };
        let config = Config::from_toml(&text(&key)).unwrap();
        let written = config.to_toml();
        assert_eq!(Config::from_toml(&written).unwrap().to_toml(), written);
        assert!(!written.contains("Bearer") && written.contains("no-effect"), "{written}");
        let Destination::Http(route) = &config.routes[0].to else { unreachable!("it is HTTP") };
        assert_eq!(route.secrets().unwrap().send[0].1, "Bearer 0123456789abcdef0123456789abcdef");
        let config = Config::from_toml(&text(&short)).unwrap();
        let Destination::Http(route) = &config.routes[0].to else { unreachable!("it is HTTP") };
        let message = route.check_files().unwrap_err().to_string();
        assert!(message.contains("short") && message.contains("at least 32"), "{message}");
    }
}
