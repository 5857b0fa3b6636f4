//! The settings of a route to an HTTP service.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use cmtp_base::text::{self, BadPath, TextError};
use cmtp_codec::SignatureError;
use cmtp_spec::BusAuth;
use hyper::Uri;
use serde::{Deserialize, Serialize};

use super::route::{RouteEntry, is_passable};

/// An HTTP service, and the settings for calling it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpRoute {
    /// The service's URL, as configured.
    pub to: String,
    /// The server part of the URL.
    pub(crate) server: HttpServer,
    /// The path part of the URL, to which a target's elements are appended.
    pub(crate) path: String,
    /// The methods that the route accepts.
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

/// The address of an HTTP server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HttpServer {
    /// A TCP address. An IPv6 `host` has no brackets.
    Tcp { host: String, port: u16, is_tls: bool, authority: String },
    /// A Unix socket.
    Unix(PathBuf),
}

/// The contents of a route's secret files.
pub(crate) struct HttpSecrets {
    pub(crate) secret: Option<String>,
    pub(crate) send: Vec<(String, String)>,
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
        let (server, path) = read_url(&entry.to)?;
        let usual = if serves_writes { &WRITES[..] } else { &READS[..] };
        let usual = || usual.iter().map(|&method| method.to_owned()).collect();
        let upper =
            |methods: &Vec<String>| methods.iter().map(|it| it.to_ascii_uppercase()).collect();
        let methods: Vec<String> = entry.methods.as_ref().map_or_else(usual, upper);
        let is_valid = |method: &String| is_method(method) && is_read(method) != serves_writes;
        if methods.is_empty() || !methods.iter().all(is_valid) {
            return Err(HttpRouteError::Methods { serves_writes });
        }
        if let Some(header) = entry.headers.iter().find(|header| !is_unreserved_header(header)) {
            return Err(HttpRouteError::Header { header: header.clone() });
        }
        let refusals_have_no_effect = match entry.refusals.as_deref() {
            None => false,
            Some(NO_EFFECT) => true,
            Some(_) => return Err(HttpRouteError::Refusals),
        };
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
            if !is_unreserved_header(name) || !is_passable(name) {
                return Err(HttpRouteError::Header { header: name.clone() });
            }
            send.insert(name.clone(), found(name, value)?);
        }
        let (to, plain) = (entry.to.clone(), entry.plain.unwrap_or(false));
        let route =
            Self { to, server, path, methods, plain, refusals_have_no_effect, secret, send };
        if route.bus_auth() == BusAuth::PLAIN && !plain {
            return Err(HttpRouteError::Plain);
        }
        Ok(route)
    }

    /// Returns the transport security that the evidence records for this route.
    pub(crate) fn bus_auth(&self) -> BusAuth {
        match &self.server {
            HttpServer::Tcp { is_tls: true, .. } => BusAuth::HTTPS,
            HttpServer::Tcp { host, .. } if !is_local_host(host) => BusAuth::PLAIN,
            _ => BusAuth::LOOPBACK,
        }
    }

    /// Checks that the route's secret files are readable and valid.
    ///
    /// # Errors
    /// [`HttpRouteError`] names the file.
    pub fn check_files(&self) -> Result<(), HttpRouteError> {
        self.secrets().map(|_secrets| ())
    }

    pub(crate) fn secrets(&self) -> Result<HttpSecrets, HttpRouteError> {
        let secret = self.secret.as_deref().map(read_secret).transpose()?;
        if let (Some(path), Some(true)) = (&self.secret, secret.as_ref().map(|it| it.len() < 32)) {
            return Err(HttpRouteError::Short { path: path.clone() });
        }
        let read = |(name, path): (&String, &PathBuf)| Ok((name.clone(), read_secret(path)?));
        let send = self.send.iter().map(read).collect::<Result<_, HttpRouteError>>()?;
        Ok(HttpSecrets { secret, send })
    }

    /// The paths of the files that the route reads.
    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.secret.iter_mut().chain(self.send.values_mut())
    }

    pub(super) fn fill(&self, entry: &mut RouteEntry) {
        let in_file = |file: &PathBuf| InFile { file: file.clone() };
        entry.methods = Some(self.methods.clone());
        entry.plain = self.plain.then_some(true);
        entry.refusals = self.refusals_have_no_effect.then(|| NO_EFFECT.to_owned());
        entry.secret = self.secret.as_ref().map(in_file);
        let send = self.send.iter().map(|(name, file)| (name.clone(), in_file(file)));
        entry.send = (!self.send.is_empty()).then(|| send.collect());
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
    /// A key for HTTP services is set on another kind of route.
    #[error("{key} is for an HTTP service, whose route has `to = \"http…\"` or \"unix:…\"")]
    Misplaced {
        /// The key.
        key: &'static str,
    },
}

/// Returns the first key of `entry` that applies only to HTTP services.
pub(super) fn first_http_key(entry: &RouteEntry) -> Option<&'static str> {
    let keys = [
        ("methods", entry.methods.is_some()),
        ("plain", entry.plain.is_some()),
        ("refusals", entry.refusals.is_some()),
        ("secret", entry.secret.is_some()),
        ("send", entry.send.is_some()),
    ];
    keys.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
}

fn read_url(to: &str) -> Result<(HttpServer, String), HttpRouteError> {
    let is_line = to.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_line || to.len() > URL_MAX || to.contains(['?', '#']) {
        return Err(HttpRouteError::Url);
    }
    if let Some(rest) = to.strip_prefix("unix:") {
        let (socket, path) = rest.split_once(':').unwrap_or((rest, "/"));
        let is_valid = socket.starts_with('/') && path.starts_with('/');
        return if is_valid {
            Ok((HttpServer::Unix(socket.into()), path.to_owned()))
        } else {
            Err(HttpRouteError::Url)
        };
    }
    let uri: Uri = to.parse().map_err(|_no_uri| HttpRouteError::Url)?;
    let authority = uri.authority().ok_or(HttpRouteError::Url)?;
    if authority.as_str().contains('@') {
        return Err(HttpRouteError::Password);
    }
    let is_tls = uri.scheme_str() == Some("https");
    let port = match authority.as_str().strip_prefix(authority.host()) {
        Some("") => {
            if is_tls {
                443
            } else {
                80
            }
        }
        // The parser reports an invalid or oversized port as absent.
        _ => authority.port_u16().filter(|port| *port != 0).ok_or(HttpRouteError::Url)?,
    };
    let host = authority.host().trim_matches(['[', ']']).to_owned();
    if host.is_empty() {
        return Err(HttpRouteError::Url);
    }
    let authority = authority.to_string();
    Ok((HttpServer::Tcp { host, port, is_tls, authority }, uri.path().to_owned()))
}

/// Whether a host is this machine.
fn is_local_host(host: &str) -> bool {
    let address = host.parse::<IpAddr>();
    address.map_or(host.eq_ignore_ascii_case("localhost"), |it| it.to_canonical().is_loopback())
}

fn is_method(method: &str) -> bool {
    let is_word = method.bytes().all(|byte| byte.is_ascii_uppercase());
    is_word && (1..=20).contains(&method.len()) && !["CONNECT", "TRACE"].contains(&method)
}

/// Whether a method is a read.
pub(crate) fn is_read(method: &str) -> bool {
    READS.contains(&method)
}

/// Whether the caller, the service or the operator may set a header. The others belong to the node
/// or the connection.
pub(crate) fn is_unreserved_header(name: &str) -> bool {
    // [HTP-5] A node MUST NOT forward these in either direction, even with `_` for `-`.
    let name = name.replace('_', "-");
    !RESERVED_HEADERS.contains(&name.as_str())
        && !RESERVED_PREFIXES.iter().any(|family| name.starts_with(family))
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
const WRITES: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];
const RESERVED_PREFIXES: [&str; 5] = ["cmtp-", "nats-", "proxy-", "signature", "x-forwarded-"];
const RESERVED_HEADERS: [&str; 14] = [
    "connection",
    "content-digest",
    "content-length",
    "expect",
    "forwarded",
    "host",
    "http-method",
    "http-query",
    "idempotency-key",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const NO_EFFECT: &str = "no-effect";
/// Maximum bytes of a URL, so that its path plus a target fits in a field.
const URL_MAX: usize = 1024;
/// Maximum bytes of a secret file: more than any server accepts in a header.
const SECRET_MAX: u64 = 16 * 1024;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::config::{Config, Destination};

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
