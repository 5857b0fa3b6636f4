//! Where a bus is, and what lets a client in there: one text, for files, flags and variables.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use async_nats::ServerAddr;
use percent_encoding::percent_decode_str;

/// The servers of a bus and what lets a client in there.
///
/// `tls://ann:secret@one:4222,tls://two:4222?ca=/etc/bus/ca.pem`: servers with commas between, `user:password@` or `token@` before a
/// host, and options behind a question mark: the files `creds`, `nkey`, `ca`, `cert` and `key`, the prefix `inbox`, and `tls=first`.
/// A password or token is percent-decoded; `/`, `#`, `?` and `@` may also be written as they are.
/// However it is shown, its credentials and options are not; [`BusUrl::reveal`] alone gives them away.
///
/// ```
/// use cmtp_bus::BusUrl;
///
/// let url = BusUrl::from("ann:secret@bus.example:4222");
/// assert_eq!(format!("{url} {url:?}"), "bus.example:4222 BusUrl(bus.example:4222)");
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct BusUrl(String);

/// What a bus URL says.
#[derive(Debug)]
pub(super) struct Reach {
    /// Without user information.
    pub(super) servers: Vec<ServerAddr>,
    pub(super) login: Login,
    pub(super) creds: Option<PathBuf>,
    pub(super) nkey: Option<PathBuf>,
    pub(super) ca: Option<PathBuf>,
    /// Certificate and key.
    pub(super) certificate: Option<(PathBuf, PathBuf)>,
    /// The beginning of reply subjects, where it is not the usual one.
    pub(super) inbox: Option<String>,
    /// Whether nothing is said to a server without TLS.
    pub(super) is_tls: bool,
    /// Whether the server waits for the TLS handshake before it says anything.
    pub(super) is_tls_first: bool,
}

/// What stands before a host.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Login {
    #[default]
    None,
    User(String, String),
    Token(String),
}

impl BusUrl {
    /// The URL with its credentials: for who connects, and for nothing that is shown or kept.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl Reach {
    /// Reads a URL; files that it names are not looked at.
    pub(super) fn read(url: &str) -> Result<Self, BusUrlError> {
        let (servers, options) = split_options(url);
        let reach = Self::from_parts(servers, options);
        // These "options" may be the rest of a password, so the error must quote neither part.
        reach.map_err(|error| if options.contains('@') { BusUrlError::Ambiguous } else { error })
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
        let mut reach = Self {
            servers: addresses,
            login: logins.pop_first().unwrap_or_default(),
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
                "creds" => file(&mut reach.creds),
                "nkey" => file(&mut reach.nkey),
                "ca" => file(&mut reach.ca),
                "cert" => file(&mut cert),
                "key" => file(&mut key),
                "inbox" if is_inbox(&value) => reach.inbox = Some(value),
                "tls" if value == "first" => reach.is_tls_first = true,
                _ => return Err(BusUrlError::option(name)),
            }
        }
        reach.certificate = match (cert, key) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err(BusUrlError::HalfCertificate),
        };
        // Who says how to check a server wants it checked.
        reach.is_tls |= reach.is_tls_first || reach.ca.is_some() || reach.certificate.is_some();
        Ok(reach)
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

/// As flags, variables and files have it: `nats://…`, `tls://…`, or either behind `nats=`.
impl FromStr for BusUrl {
    type Err = BusUrlError;

    fn from_str(text: &str) -> Result<Self, BusUrlError> {
        let text = text.trim();
        let url = text.strip_prefix("nats=").unwrap_or(text);
        // What has neither may be the name of some other bus.
        if url.len() == text.len() && !text.starts_with("nats://") && !text.starts_with("tls://") {
            return Err(BusUrlError::Server { server: shown(text) });
        }
        Reach::read(url).map(|_reach| Self(url.to_owned()))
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

/// The URL without its credentials and options, for logs and people: scheme, host and port of each server.
///
/// It goes by the text, since what is shown may be no URL, and a password that is not escaped can make one of another shape.
pub fn without_credentials(url: &str) -> String {
    let servers = match Reach::read(url) {
        Err(BusUrlError::Ambiguous) => url,
        _ => split_options(url).0,
    };
    let servers: Vec<_> = split(servers).into_iter().map(shown).collect();
    servers.join(",")
}

/// Splits a URL into servers and options. A `?` is part of a password if an `@` follows it, unless it begins with `name=`: the path
/// of a file may have an `@` too.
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
/// A URL parser would end the user information at a `/`, `?` or `#`, and take a part of the password for the host or port.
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

fn shown(url: &str) -> String {
    let (scheme, _login, server) = split_login(url);
    // A server has no path, and nothing else that could be a secret.
    let server = server.split(['/', '?', '#']).next().unwrap_or(server);
    let server = match server.rsplit_once(':') {
        // No port: who forgot the host has a password here.
        Some((host, port)) if !port.ends_with(']') && port.parse::<u16>().is_err() => host,
        _ => server,
    };
    format!("{scheme}{server}")
}

/// The servers of a list. A comma may also stand in a password: it separates where another scheme follows, or no `@` comes any more.
fn split(servers: &str) -> Vec<&str> {
    let mut rest = servers;
    let mut all = Vec::new();
    let separates = |behind: &str| {
        let behind = behind.trim_start();
        behind.starts_with("nats://") || behind.starts_with("tls://") || !behind.contains('@')
    };
    while let Some((at, _)) = rest.match_indices(',').find(|(at, _)| separates(&rest[at + 1..])) {
        all.push(rest[..at].trim());
        rest = &rest[at + 1..];
    }
    all.push(rest.trim());
    all
}

/// Takes user information out of a server's URL, which the library logs and does not use.
fn read_server(server: &str) -> Result<(ServerAddr, Login), BusUrlError> {
    let bad = || BusUrlError::Server { server: shown(server) };
    let (scheme, login, host) = split_login(server);
    let address: ServerAddr = format!("{scheme}{host}").parse().map_err(|_syntax| bad())?;
    // Other schemes would be taken for NATS without TLS.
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

/// Whether percent-decoding changes the credentials of a URL.
pub(super) fn has_encoded_login(url: &str) -> bool {
    let mut logins = split(split_options(url).0).into_iter().map(|server| split_login(server).1);
    logins.any(|login| decoded(login) != login)
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Whether reply subjects may begin so.
fn is_inbox(prefix: &str) -> bool {
    let is_token = |token: &str| {
        !token.is_empty()
            && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
    };
    prefix.split('.').all(is_token)
}

/// Why a text is no bus URL. It has no credentials in it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BusUrlError {
    /// One of the servers.
    #[error("{server:?} is no server of a bus: expected nats://HOST:PORT or tls://HOST:PORT")]
    Server {
        /// What was given, without credentials.
        server: String,
    },
    /// Users that differ.
    #[error("the servers of one bus take one user: write it before the first server only")]
    Logins,
    /// An option that there is not, or without a value that it takes.
    #[error(
        "{option:?} behind the question mark: expected creds=FILE, nkey=FILE, ca=FILE, cert=FILE, key=FILE, inbox=PREFIX or tls=first"
    )]
    Option {
        /// Its name.
        option: String,
    },
    /// A certificate without its key, or the reverse.
    #[error("cert=FILE and key=FILE belong together: the client's certificate and its key")]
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
        // What follows an unescaped question mark in a password is none.
        let is_name = name.len() <= 16 && name.bytes().all(|byte| byte.is_ascii_lowercase());
        Self::Option { option: if is_name { name } else { "…" }.to_owned() }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_shown_to_nobody() {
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
        for (url, shown) in table {
            assert_eq!(without_credentials(url), shown);
            assert_eq!(BusUrl::from(url).to_string(), shown);
            assert!(!format!("{:?}", BusUrl::from(url)).contains("secret"));
            assert_eq!(BusUrl::from(url).reveal(), url);
            let said = Reach::read(url).map(|reach| format!("{:?}", reach.login));
            assert!(!format!("{said:?}").contains("secret"), "{said:?}");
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
            // One server with TLS, and none is talked to without.
            ("nats://a,tls://b", vec!["nats://a", "tls://b"], Login::None, true),
            ("nats://a?ca=/x%20y", vec!["nats://a"], Login::None, true),
            ("nats://a?cert=/c&key=/k", vec!["nats://a"], Login::None, true),
            ("nats://a?tls=first", vec!["nats://a"], Login::None, true),
            ("nats://a?creds=/c&inbox=_INBOX_node", vec!["nats://a"], Login::None, false),
        ];
        for (url, servers, login, is_tls) in table {
            let reach = Reach::read(url).unwrap();
            let there: Vec<_> = reach.servers.iter().map(ServerAddr::as_url_str).collect();
            assert_eq!(there, servers, "{url}");
            assert_eq!((reach.login == login, reach.is_tls), (true, is_tls), "{url}");
        }
        assert_eq!(Reach::read("a?ca=/x%20y").unwrap().ca.unwrap(), PathBuf::from("/x y"));
    }

    #[test]
    fn what_is_no_bus_is_named_without_its_secrets() {
        let table = [
            ("kafka", "\"kafka\" is no server"),
            ("nats=", "expected nats://HOST:PORT"),
            ("nats=kafka://x:secret@a", "\"kafka://a\""),
            // Taken for plain NATS, it would go without TLS.
            ("nats=wss://x:secret@a", "\"wss://a\""),
            ("nats://", "expected nats://HOST:PORT"),
            ("nats://a,", "\"\" is no server"),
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
            ("nats://a?cert=/c", "belong together"),
        ];
        for (text, says) in table {
            let error = text.parse::<BusUrl>().unwrap_err().to_string();
            assert!(error.contains(says) && !error.contains("ecret"), "{text}: {error}");
        }
        for text in ["nats=nats://a", "nats=a:4222", "nats://a", "tls://a,b", " nats://a\n"] {
            assert!(text.parse::<BusUrl>().is_ok(), "{text}");
        }
    }
}
