//! NATS URLs: servers, credentials and options in one string, for files, flags and variables.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use async_nats::ServerAddr;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// A NATS URL with servers, credentials and options.
///
/// For example: `tls://ann:secret@one:4222,tls://two:4222?ca=/etc/bus/ca.pem`.
///
/// - Servers are separated by commas.
/// - `user:password@` or `token@` may precede a host. A password or token is percent-decoded, but
///   `/`, `#`, `?` and `@` may also be written literally.
/// - Options follow a `?`: the files `creds`, `nkey`, `ca`, `cert` and `key`, the reply prefix
///   `inbox`, and `tls=first`. A path may start with `~`.
///
/// `Display` and `Debug` omit the credentials and options. Only [`BusUrl::reveal`] returns them.
///
/// ```
/// use cmtp_bus::BusUrl;
///
/// let url = BusUrl::from("ann:secret@bus.example:4222");
/// assert_eq!(format!("{url} {url:?}"), "bus.example:4222 BusUrl(bus.example:4222)");
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct BusUrl(String);

/// A parsed [`BusUrl`].
#[derive(Debug)]
pub(super) struct ParsedUrl {
    /// Server addresses, without user information.
    pub(super) servers: Vec<ServerAddr>,
    pub(super) login: Login,
    /// Whether percent-decoding has changed the credentials.
    pub(super) has_encoded_login: bool,
    pub(super) creds: Option<PathBuf>,
    pub(super) nkey: Option<PathBuf>,
    pub(super) ca: Option<PathBuf>,
    /// Certificate and key.
    pub(super) certificate: Option<(PathBuf, PathBuf)>,
    /// Prefix of reply subjects, if not the default.
    pub(super) inbox: Option<String>,
    /// Whether TLS is required.
    pub(super) is_tls: bool,
    /// Whether the TLS handshake precedes the server's greeting.
    pub(super) is_tls_first: bool,
}

/// The user information of a URL.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Login {
    #[default]
    None,
    User(String, String),
    Token(String),
}

impl BusUrl {
    /// Returns the URL with its credentials. Use it only to connect, and never log or store it.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

/// Replaces the path of each file in `url` for which `find` returns another.
pub fn relocate_files(url: &mut BusUrl, find: impl Fn(&Path) -> Option<PathBuf>) {
    let (servers, options) = split_options(&url.0);
    if options.is_empty() {
        return;
    }
    let relocated = |option: &str| {
        let (name, value) = option.split_once('=').filter(|(name, _)| FILES.contains(name))?;
        let path = find(Path::new(&decoded(value)))?;
        Some(format!("{name}={}", utf8_percent_encode(path.to_str()?, NON_ALPHANUMERIC)))
    };
    let options = options.split('&').map(|it| relocated(it).unwrap_or_else(|| it.to_owned()));
    url.0 = format!("{servers}?{}", Vec::from_iter(options).join("&"));
}

/// Returns whether all servers are on this machine, and the URL has no credentials.
pub fn is_open_to_local_users(url: &BusUrl) -> bool {
    ParsedUrl::parse(&url.0).is_ok_and(|url| {
        url.servers.iter().all(|server| cmtp_codec::http::is_loopback_host(server.host()))
            && url.login == Login::None
            && url.creds.is_none()
            && url.nkey.is_none()
            && url.certificate.is_none()
    })
}

impl ParsedUrl {
    /// Parses a URL without opening the files that it names.
    pub(super) fn parse(url: &str) -> Result<Self, BusUrlError> {
        let (servers, options) = split_options(url);
        let parsed = Self::from_parts(servers, options);
        // These "options" may be the rest of a password, so the error must quote neither part.
        parsed.map_err(|error| if options.contains('@') { BusUrlError::Ambiguous } else { error })
    }

    fn from_parts(servers: &str, options: &str) -> Result<Self, BusUrlError> {
        let (mut addresses, mut logins) = (Vec::new(), BTreeSet::new());
        for server in split(servers) {
            let (address, login) = read_server(server)?;
            addresses.push(address);
            logins.insert(login);
        }
        logins.remove(&Login::None);
        if logins.len() > 1 {
            return Err(BusUrlError::Logins);
        }
        let is_tls = addresses.iter().any(ServerAddr::tls_required);
        let mut parsed = Self {
            servers: addresses,
            login: logins.pop_first().unwrap_or_default(),
            has_encoded_login: has_encoded_login(servers),
            creds: None,
            nkey: None,
            ca: None,
            certificate: None,
            inbox: None,
            is_tls,
            is_tls_first: false,
        };
        let (mut cert, mut key) = (None, None);
        for option in options.split('&').filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            let value = decoded(value);
            let file = |option: &mut Option<PathBuf>| *option = Some(PathBuf::from(&value));
            match name {
                _ if value.is_empty() => return Err(BusUrlError::option(name)),
                "creds" => file(&mut parsed.creds),
                "nkey" => file(&mut parsed.nkey),
                "ca" => file(&mut parsed.ca),
                "cert" => file(&mut cert),
                "key" => file(&mut key),
                "inbox" if is_inbox(&value) => parsed.inbox = Some(value),
                "tls" if value == "first" => parsed.is_tls_first = true,
                _ => return Err(BusUrlError::option(name)),
            }
        }
        parsed.certificate = match (cert, key) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err(BusUrlError::HalfCertificate),
        };
        // Any TLS option implies that TLS is required.
        parsed.is_tls |= parsed.is_tls_first || parsed.ca.is_some() || parsed.certificate.is_some();
        Ok(parsed)
    }
}

impl From<&str> for BusUrl {
    fn from(url: &str) -> Self {
        Self(url.to_owned())
    }
}

impl From<String> for BusUrl {
    fn from(url: String) -> Self {
        Self(url)
    }
}

/// Parses `nats://…` or `tls://…`, optionally prefixed by `nats=`.
impl FromStr for BusUrl {
    type Err = BusUrlError;

    fn from_str(text: &str) -> Result<Self, BusUrlError> {
        let text = text.trim();
        let url = text.strip_prefix("nats=").unwrap_or(text);
        // A text with neither a prefix nor a scheme may name another kind of message bus.
        if url.len() == text.len() && !text.starts_with("nats://") && !text.starts_with("tls://") {
            return Err(BusUrlError::Server { server: redacted(text) });
        }
        ParsedUrl::parse(url).map(|_parsed| Self(url.to_owned()))
    }
}

impl fmt::Display for BusUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&without_credentials(&self.0))
    }
}

impl fmt::Debug for BusUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BusUrl({self})")
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::None { "None" } else { "…" })
    }
}

/// Redacts a URL for logs and messages, leaving the scheme, host and port of each server.
///
/// This works on the raw text, because the input may be invalid and an unescaped password can
/// change how a URL parses.
pub fn without_credentials(url: &str) -> String {
    let servers = match ParsedUrl::parse(url) {
        Err(BusUrlError::Ambiguous) => url,
        _ => split_options(url).0,
    };
    let servers: Vec<_> = split(servers).into_iter().map(redacted).collect();
    servers.join(",")
}

/// Splits a URL into servers and options.
///
/// A `?` is part of a password if an `@` follows it. The exception is a `?` followed by `name=`,
/// because a file path may contain `@` too.
fn split_options(url: &str) -> (&str, &str) {
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(|it| it.is_ascii_lowercase());
    let are_options = |rest: &str| {
        !rest.contains('@')
            || rest.trim_start_matches('&').split_once('=').is_some_and(|(name, _)| is_name(name))
    };
    let mut splits = url.match_indices('?').map(|(at, _)| (&url[..at], &url[at + 1..]));
    splits.find(|(_, rest)| are_options(rest)).unwrap_or((url, ""))
}

/// Splits a server into its scheme with `://`, its user information, and the rest.
///
/// A URL parser would end the user information at a `/`, `?` or `#`, and mistake part of the
/// password for the host or port.
fn split_login(server: &str) -> (&str, &str, &str) {
    let (scheme, rest) = match server.split_once("://") {
        Some((scheme, _)) if scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
            server.split_at(scheme.len() + 3)
        }
        _ => ("", server),
    };
    let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
    (scheme, login, host)
}

fn redacted(url: &str) -> String {
    let (scheme, _login, server) = split_login(url);
    // Drop any path, query or fragment: a server has none, and it could be a secret.
    let server = server.split(['/', '?', '#']).next().unwrap_or(server);
    let server = match server.rsplit_once(':') {
        // Not a port. If the host was left out, this is the password.
        Some((host, port)) if !port.ends_with(']') && port.parse::<u16>().is_err() => host,
        _ => server,
    };
    format!("{scheme}{server}")
}

/// Splits a server list. A password may contain commas, so a comma is a separator only if a scheme
/// follows it or no `@` does.
fn split(servers: &str) -> Vec<&str> {
    let mut rest = servers;
    let mut all = Vec::new();
    let separates = |after: &str| {
        let after = after.trim_start();
        after.starts_with("nats://") || after.starts_with("tls://") || !after.contains('@')
    };
    while let Some((at, _)) = rest.match_indices(',').find(|(at, _)| separates(&rest[at + 1..])) {
        all.push(rest[..at].trim());
        rest = &rest[at + 1..];
    }
    all.push(rest.trim());
    all
}

/// Separates a server's address from its user information, which `async-nats` would log and not
/// use.
fn read_server(server: &str) -> Result<(ServerAddr, Login), BusUrlError> {
    let bad = || BusUrlError::Server { server: redacted(server) };
    let (scheme, login, host) = split_login(server);
    let address: ServerAddr = format!("{scheme}{host}").parse().map_err(|_syntax| bad())?;
    // `async-nats` would treat other schemes as NATS without TLS.
    if !matches!(address.scheme(), "nats" | "tls") || address.host().is_empty() {
        return Err(bad());
    }
    let secret = |text: &str| {
        let text = percent_decode_str(text).decode_utf8();
        text.map(String::from).map_err(|_not_utf8| BusUrlError::Percent)
    };
    let login = match login.split_once(':').unwrap_or((login, "")) {
        ("", "") => Login::None,
        (token, "") => Login::Token(secret(token)?),
        (user, password) => Login::User(secret(user)?, secret(password)?),
    };
    Ok((address, login))
}

/// Whether percent-decoding changes the credentials in a server list.
fn has_encoded_login(servers: &str) -> bool {
    let mut logins = split(servers).into_iter().map(|server| split_login(server).1);
    logins.any(|login| decoded(login) != login)
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Whether `prefix` is a valid prefix for reply subjects.
fn is_inbox(prefix: &str) -> bool {
    let is_token = |token: &str| {
        !token.is_empty()
            && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
    };
    prefix.split('.').all(is_token)
}

/// An invalid NATS URL. The error never contains credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BusUrlError {
    /// An invalid server address.
    #[error("{server:?} is not a NATS server: expected nats://HOST:PORT or tls://HOST:PORT")]
    Server {
        /// The address, without credentials.
        server: String,
    },
    /// The servers have different credentials.
    #[error("the servers have different credentials: give one user, before the first server only")]
    Logins,
    /// An unknown option, or a missing or invalid value.
    #[error(
        "invalid URL option {option:?}: expected creds=FILE, nkey=FILE, ca=FILE, cert=FILE, key=FILE, inbox=PREFIX or tls=first"
    )]
    Option {
        /// The name of the option.
        option: String,
    },
    /// A certificate without its key, or the reverse.
    #[error("a client certificate needs both cert=FILE and key=FILE")]
    HalfCertificate,
    /// Invalid options that contain `@`, and so may be part of a password.
    #[error(
        "the URL is invalid and has an @ after a ?: percent-encode a ? in the password as %3F, or check the servers and options"
    )]
    Ambiguous,
    /// Credentials that are not UTF-8 after percent-decoding.
    #[error("the user, password or token has an invalid % escape: percent-encode each % as %25")]
    Percent,
}

impl BusUrlError {
    fn option(name: &str) -> Self {
        // Hide anything that could be the rest of a password with an unescaped `?`.
        let is_name = name.len() <= 16 && name.bytes().all(|byte| byte.is_ascii_lowercase());
        Self::Option { option: if is_name { name } else { "…" }.to_owned() }
    }
}

/// The options that name a file.
const FILES: [&str; 5] = ["creds", "nkey", "ca", "cert", "key"];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_redacted() {
        let table = [
            ("nats://127.0.0.1:4222", "nats://127.0.0.1:4222"),
            ("nats://ann:secret@host:4222", "nats://host:4222"),
            ("tls://token@host:4222", "tls://host:4222"),
            ("ann:secret@no url", "no url"),
            ("ann:secret@host:4222", "host:4222"),
            ("secret@host", "host"),
            ("nats://ann:se@cret@host", "nats://host"),
            ("nats://ann:se,cret@host", "nats://host"),
            ("nats://ann:12/secret@host:4222", "nats://host:4222"),
            ("nats://ann:12#secret@host:4222", "nats://host:4222"),
            ("nats://ann:12?secret@host?ca=/secret", "nats://host"),
            ("nats://ann:12?secret=1@host", "nats://host"),
            ("nats://ann:secret@host?creds=/secret@home", "nats://host"),
            ("ann:secret://secret@host", "host"),
            ("nats://ann:secret@one,nats://bob:secret@two", "nats://one,nats://two"),
            ("nats://ann:secret@one, two:4222", "nats://one,two:4222"),
            ("nats://ann:secret", "nats://ann"),
            ("nats://ann:secret@[::1]", "nats://[::1]"),
            ("nats://[::1]:4222", "nats://[::1]:4222"),
            ("nats://host:4222/?token=secret", "nats://host:4222"),
            ("tls://one,tls://two?creds=/secret/a,b", "tls://one,tls://two"),
        ];
        for (url, redacted) in table {
            assert_eq!(without_credentials(url), redacted);
            assert_eq!(BusUrl::from(url).to_string(), redacted);
            assert!(!format!("{:?}", BusUrl::from(url)).contains("secret"));
            assert_eq!(BusUrl::from(url).reveal(), url);
            let debug = ParsedUrl::parse(url).map(|parsed| format!("{:?}", parsed.login));
            assert!(!format!("{debug:?}").contains("secret"), "{debug:?}");
        }
    }

    #[test]
    fn a_url_names_servers_user_and_options() {
        let user = |name: &str, password: &str| Login::User(name.into(), password.into());
        let table = [
            ("nats://a", vec!["nats://a"], Login::None, false),
            ("a:1", vec!["nats://a:1"], Login::None, false),
            ("nats://x:y@a,nats://b:2", vec!["nats://a", "nats://b:2"], user("x", "y"), false),
            ("nats://x:y@a, nats://x:y@b", vec!["nats://a", "nats://b"], user("x", "y"), false),
            ("nats://x:y%2Cz@a,b", vec!["nats://a", "nats://b"], user("x", "y,z"), false),
            ("nats://x:y,z@a", vec!["nats://a"], user("x", "y,z"), false),
            ("nats://t%40k@a", vec!["nats://a"], Login::Token("t@k".into()), false),
            ("nats://x:1/2#3?4@5%@a:1", vec!["nats://a:1"], user("x", "1/2#3?4@5%"), false),
            ("nats://x:y?z@a?ca=/c@d", vec!["nats://a"], user("x", "y?z"), true),
            ("nats://t/k=@a", vec!["nats://a"], Login::Token("t/k=".into()), false),
            // If one server uses TLS, all must.
            ("nats://a,tls://b", vec!["nats://a", "tls://b"], Login::None, true),
            ("nats://a?ca=/x%20y", vec!["nats://a"], Login::None, true),
            ("nats://a?cert=/c&key=/k", vec!["nats://a"], Login::None, true),
            ("nats://a?tls=first", vec!["nats://a"], Login::None, true),
            ("nats://a?creds=/c&inbox=_INBOX_node", vec!["nats://a"], Login::None, false),
        ];
        for (url, servers, login, is_tls) in table {
            let parsed = ParsedUrl::parse(url).unwrap();
            let addresses: Vec<_> = parsed.servers.iter().map(ServerAddr::as_url_str).collect();
            assert_eq!(addresses, servers, "{url}");
            assert_eq!((parsed.login == login, parsed.is_tls), (true, is_tls), "{url}");
        }
        assert_eq!(ParsedUrl::parse("a?ca=/x%20y").unwrap().ca.unwrap(), PathBuf::from("/x y"));
    }

    #[test]
    fn errors_do_not_leak_credentials() {
        let table = [
            ("kafka", "\"kafka\" is not a NATS server"),
            ("nats=", "expected nats://HOST:PORT"),
            ("nats=kafka://x:secret@a", "\"kafka://a\""),
            // Treated as plain NATS, it would connect without TLS.
            ("nats=wss://x:secret@a", "\"wss://a\""),
            ("nats://", "expected nats://HOST:PORT"),
            ("nats://a,", "\"\" is not a NATS server"),
            ("nats://a:port", "nats://a"),
            ("nats://x:secret@a,nats://y:secret@b", "one user"),
            ("nats://a?credentials=/x", "\"credentials\""),
            ("nats://a?token=secret", "\"token\""),
            ("nats://a:se?cret=1@b", "percent-encode a ?"),
            ("nats://a:1?secret=1@b", "percent-encode a ?"),
            ("nats://a:secret%ff@b", "percent-encode each %"),
            ("nats://a:1/secret@b:port", "\"nats://b\""),
            ("nats://a?SeCret=1", "\"…\""),
            ("nats://a?ca", "\"ca\""),
            ("nats://a?tls=no", "\"tls\""),
            ("nats://a?inbox=a.>", "\"inbox\""),
            ("nats://a?cert=/c", "needs both"),
        ];
        for (text, expected) in table {
            let error = text.parse::<BusUrl>().unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("ecret"), "{text}: {error}");
        }
        for text in ["nats=nats://a", "nats=a:4222", "nats://a", "tls://a,b", " nats://a\n"] {
            assert!(text.parse::<BusUrl>().is_ok(), "{text}");
        }
    }
}
