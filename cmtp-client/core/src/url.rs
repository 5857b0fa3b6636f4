//! Node URLs. See `cmtp-spec/spec/06-fqmn.md`.

pub(crate) mod peer;

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use cmtp_base::text::{self, BadDid};
use cmtp_codec::fleet::Pin;
use cmtp_codec::{DidError, PublicKey};
use cmtp_spec::binding;

/// A node's address and a target: `cmtp://[did@]host[:port]/fqmn-or-name`.
///
/// For a cluster, the URL may list several addresses, such as `cmtp://a,b:4500/0xS:echo`. For a fleet, its ID
/// takes the place of the DID.
///
/// ```
/// # use cmtp_client_core as cmtp_client;
/// use cmtp_client::NodeUrl;
///
/// let url: NodeUrl = "cmtp://[::1]/helloworld.mcom:hello".parse()?;
/// assert_eq!((url.host.as_str(), url.port), ("::1", 4433));
/// assert_eq!(url.path, "helloworld.mcom:hello");
/// # Ok::<(), cmtp_client::UrlError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeUrl {
    /// The key that the URL pins. Prefer [`NodeUrl::pin`]: a program that takes a fleet's key for a node's trusts no node.
    pub did: Option<PublicKey>,
    /// Whether that key is a fleet's.
    pub is_fleet: bool,
    /// A lowercase host name or an IP address. An IPv6 address has no brackets, and may have a zone.
    ///
    /// If the URL lists several addresses, this is that list with all ports, such as `a:4433,b:4500`.
    /// Every function that takes a host and a port accepts it.
    pub host: String,
    /// The UDP port of the first address.
    pub port: u16,
    /// The FQMN or name, verbatim. Only white space around the whole URL is trimmed.
    pub path: String,
}

impl NodeUrl {
    /// Returns the node or the fleet that the URL pins.
    pub fn pin(&self) -> Option<Pin> {
        self.did.map(if self.is_fleet { Pin::Fleet } else { Pin::Node })
    }

    /// Replaces the URL's pin.
    pub fn set_pin(&mut self, pin: Option<Pin>) {
        let fleet = pin.and_then(Pin::fleet);
        self.did = pin.and_then(Pin::node).or(fleet);
        self.is_fleet = fleet.is_some();
    }

    /// Returns `host:port`, with brackets around an IPv6 address. Known nodes are stored under this
    /// name.
    pub fn authority(&self) -> String {
        authority(&self.host, self.port)
    }

    /// Parses a URL whose target is optional. A target that is present is retained.
    ///
    /// # Errors
    /// [`UrlError`].
    pub fn of_node(text: &str) -> Result<Self, UrlError> {
        let text = text::value(text);
        match text.split_once("://") {
            // RFC 3986 section 3.1: schemes are case-insensitive.
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case(binding::URL_SCHEME) => {
                Self::without_scheme(rest)
            }
            // After a slash, `://` is part of the target's arguments and not a scheme.
            Some((scheme, _)) if !scheme.contains('/') => Err(UrlError::Scheme),
            // The scheme is optional, as in a browser. Text without a valid host is not a URL at
            // all.
            _ => Self::without_scheme(text).map_err(|error| match error {
                UrlError::Host | UrlError::Brackets | UrlError::Port => UrlError::Scheme,
                other => other,
            }),
        }
    }

    fn without_scheme(rest: &str) -> Result<Self, UrlError> {
        // Chapter 6: everything after the first `/` that follows the authority is the FQMN,
        // verbatim.
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (pin, address) = match authority.rsplit_once('@') {
            Some((pin, address)) => (Some(read_pin(pin)?), address),
            None => (None, authority),
        };
        let (host, port) = match &addresses(address)?[..] {
            [only] => only.clone(),
            all => {
                let listed: Vec<_> =
                    all.iter().map(|(host, port)| self::authority(host, *port)).collect();
                (listed.join(","), all.first().map_or(0, |(_, port)| *port))
            }
        };
        // White space next to a colon is treated as a typo. Arguments may contain any white space.
        let target = path.split(":[").next().unwrap_or_default();
        if target.split(':').any(|element| element != element.trim()) {
            return Err(UrlError::Blank);
        }
        let mut url = Self { did: None, is_fleet: false, host, port, path: path.to_owned() };
        url.set_pin(pin);
        Ok(url)
    }
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub(crate) fn authority(host: &str, port: u16) -> String {
    match host {
        list if list.contains(',') => list.to_owned(),
        ipv6 if ipv6.contains(':') => format!("[{ipv6}]:{port}"),
        _ => format!("{host}:{port}"),
    }
}

/// [CLU-30] Parses a comma-separated list of `host[:port]`.
pub(crate) fn addresses(list: &str) -> Result<Vec<(String, u16)>, UrlError> {
    if list.split(',').count() > ADDRESSES_MAX {
        return Err(UrlError::Addresses);
    }
    let parse =
        |address| split_port(address).and_then(|(host, port)| Ok((check_host(host)?, port)));
    list.split(',').map(parse).collect()
}

impl FromStr for NodeUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let url = Self::of_node(text)?;
        if url.path.is_empty() { Err(UrlError::NoTarget) } else { Ok(url) }
    }
}

impl fmt::Display for NodeUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", binding::URL_SCHEME)?;
        if let Some(pin) = self.pin() {
            write!(f, "{pin}@")?;
        }
        write!(f, "{}/{}", self.authority(), self.path)
    }
}

/// An error from parsing a [`NodeUrl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The scheme is not `cmtp`, or the text is not a URL.
    #[error("expected a URL that starts with cmtp://, such as cmtp://127.0.0.1:4433/0xS:echo")]
    Scheme,
    /// The URL has no target.
    #[error("the URL has no target; add one after the host, such as /0xS:echo")]
    NoTarget,
    /// The target has white space next to a colon.
    #[error("the URL has a space next to a colon; remove it, or write %20 if it is part of a name")]
    Blank,
    /// The DID is abbreviated with an ellipsis.
    #[error("the node DID before @ is shortened; use the full DID that `cmtpd did` prints")]
    ShortDid,
    /// The text before `@` is not a DID.
    #[error("invalid node DID before @: {0}")]
    Did(DidError),
    /// The text before `@` starts like a fleet's ID, but is none.
    #[error("invalid fleet ID before @; use the full ID that `cmtpd fleet init` prints")]
    Fleet,
    /// The host is empty or has an invalid character.
    #[error("the URL's host is empty or has an invalid character")]
    Host,
    /// An IPv6 address is malformed or not in brackets.
    #[error("an IPv6 address must be in brackets, such as cmtp://[::1]:4433/0xS:echo")]
    Brackets,
    /// The port is not a number from 1 to 65535.
    #[error("the port must be a number from 1 to 65535")]
    Port,
    /// The URL lists more addresses than a cluster can have members.
    #[error("the URL has more than {ADDRESSES_MAX} addresses")]
    Addresses,
}

fn read_pin(typed: &str) -> Result<Pin, UrlError> {
    if typed.starts_with(Pin::FLEET_PREFIX) {
        return typed.parse().map_err(|_not_a_key| UrlError::Fleet);
    }
    text::did(typed).map(Pin::Node).map_err(|error| match error {
        BadDid::Shortened => UrlError::ShortDid,
        BadDid::Other(error) => UrlError::Did(error),
    })
}

fn split_port(address: &str) -> Result<(&str, u16), UrlError> {
    if let Some(bracketed) = address.strip_prefix('[') {
        let (host, port) = bracketed.split_once(']').ok_or(UrlError::Brackets)?;
        without_zone(host).parse::<Ipv6Addr>().map_err(|_not_an_address| UrlError::Brackets)?;
        return match port {
            "" => Ok((host, binding::DEFAULT_PORT)),
            port => Ok((host, parse_port(port.strip_prefix(':').ok_or(UrlError::Brackets)?)?)),
        };
    }
    match address.split_once(':') {
        Some((_, port)) if port.contains(':') => Err(UrlError::Brackets),
        Some((host, port)) => Ok((host, parse_port(port)?)),
        None => Ok((address, binding::DEFAULT_PORT)),
    }
}

fn parse_port(port: &str) -> Result<u16, UrlError> {
    let digits_only = port.bytes().all(|byte| byte.is_ascii_digit());
    let number = port.parse().map_err(|_not_a_port| UrlError::Port)?;
    if digits_only && number != 0 { Ok(number) } else { Err(UrlError::Port) }
}

fn check_host(host: &str) -> Result<String, UrlError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
    let (name, zone) = host.split_at(without_zone(host).len());
    if name.is_empty() || !name.bytes().chain(zone.bytes().skip(1)).all(is_allowed) {
        return Err(UrlError::Host);
    }
    // The names of interfaces are case-sensitive.
    Ok(name.to_ascii_lowercase() + zone)
}

/// Removes the interface from a link-local IPv6 address, such as `fe80::1%eth0` (RFC 4007 section 11).
pub(crate) fn without_zone(host: &str) -> &str {
    match host.split_once('%') {
        Some((address, zone)) if address.contains(':') && !zone.is_empty() => address,
        _ => host,
    }
}

const ADDRESSES_MAX: usize = 16;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    const DID: &str = "did:key:z6MkhaXgBZDvotDkL5257faiztiGiC2QtKLGpbnnEGta2doK";

    #[test]
    fn urls_round_trip() {
        let table = [
            ("cmtp://127.0.0.1:4433/0xS:echo", None, "127.0.0.1", 4433, "0xS:echo"),
            ("cmtp://node.example:7/a/b?c#d", None, "node.example", 7, "a/b?c#d"),
            ("cmtp://[fe80::1%enP2s0]:9/x", None, "fe80::1%enP2s0", 9, "x"),
            ("cmtp://[::1]:9/0xS:a:[\"x/y\"]", None, "::1", 9, "0xS:a:[\"x/y\"]"),
            (&format!("cmtp://{DID}@h:1/x@y:z"), Some(DID), "h", 1, "x@y:z"),
        ];
        for (text, did, host, port, path) in table {
            let url: NodeUrl = text.parse().unwrap();
            let expected = NodeUrl {
                did: did.map(|did| did.parse().unwrap()),
                is_fleet: false,
                host: host.to_owned(),
                port,
                path: path.to_owned(),
            };
            assert_eq!(url, expected);
            assert_eq!(url.to_string(), text);
        }
    }

    #[test]
    fn a_url_may_pin_a_fleet() {
        let id = DID.replace("did:key:", "fleet:");
        let text = format!("cmtp://{id}@h:1/0xS:echo");
        let url: NodeUrl = text.parse().unwrap();
        assert_eq!((url.did, url.pin()), (Some(DID.parse().unwrap()), Some(id.parse().unwrap())));
        assert_eq!(url.to_string(), text);
        assert_eq!("cmtp://fleet:z6Mk…@h/x".parse::<NodeUrl>(), Err(UrlError::Fleet));
    }

    #[test]
    fn fills_in_defaults() {
        let url: NodeUrl = "cmtp://LocalHost/x".parse().unwrap();
        assert_eq!(url.to_string(), "cmtp://localhost:4433/x");
        let url: NodeUrl = "cmtp://[fe80::1]/x".parse().unwrap();
        assert_eq!(url.authority(), "[fe80::1]:4433");
        for typed in [" cmtp://h/x\n", "<cmtp://h/x>", "CMTP://H/x", "\u{feff}'cmtp://h/x'"] {
            assert_eq!(typed.parse::<NodeUrl>().unwrap().to_string(), "cmtp://h:4433/x");
        }
        for typed in ["127.0.0.1:4433/0xS:a:[\"http://x\"]", "LocalHost/x", "[::1]:7/x"] {
            let whole = format!("cmtp://{typed}");
            assert_eq!(typed.parse::<NodeUrl>(), whole.parse(), "{typed}");
        }
        let url: NodeUrl = "cmtp://h/a:b c:[\" x: y \"]".parse().unwrap();
        assert_eq!(url.path, "a:b c:[\" x: y \"]");
    }

    #[test]
    fn invalid_urls_have_specific_errors() {
        let table = [
            ("http://h/x", UrlError::Scheme),
            ("0xS:echo", UrlError::Scheme),
            ("/0xS:echo", UrlError::Scheme),
            ("cmtp:/h/x", UrlError::Scheme),
            ("cmtp://h", UrlError::NoTarget),
            ("cmtp://h/", UrlError::NoTarget),
            ("cmtp:///x", UrlError::Host),
            ("cmtp://a b/x", UrlError::Host),
            ("cmtp://::1/x", UrlError::Brackets),
            ("cmtp://[::1/x", UrlError::Brackets),
            ("cmtp://[::1]4/x", UrlError::Brackets),
            ("cmtp://[h]/x", UrlError::Brackets),
            ("cmtp://h:/x", UrlError::Port),
            ("cmtp://h:0/x", UrlError::Port),
            ("cmtp://h:+1/x", UrlError::Port),
            ("cmtp://h:65536/x", UrlError::Port),
            ("cmtp://alice@h/x", UrlError::Did(DidError::NotDidKey)),
            ("cmtp://did:key:z6Mk…@h/x", UrlError::ShortDid),
            ("cmtp://h/0xS: echo", UrlError::Blank),
            ("cmtp://h/ 0xS:echo", UrlError::Blank),
        ];
        for (text, error) in table {
            assert_eq!(text.parse::<NodeUrl>(), Err(error), "{text}");
        }
    }

    #[test]
    fn a_url_may_list_several_addresses() {
        // [CLU-30]
        let url: NodeUrl = "cmtp://A,b:4500,[::1]/0xS:echo:[1,2]".parse().unwrap();
        assert_eq!((url.host.as_str(), url.port), ("a:4433,b:4500,[::1]:4433", 4433));
        assert_eq!(url.to_string(), "cmtp://a:4433,b:4500,[::1]:4433/0xS:echo:[1,2]");
        assert_eq!(url.to_string().parse(), Ok(url));
        let many = format!("cmtp://{}a", "a,".repeat(16));
        for (text, error) in [
            ("cmtp://a,", UrlError::Host),
            ("cmtp://a,b:0", UrlError::Port),
            (&many, UrlError::Addresses),
        ] {
            assert_eq!(NodeUrl::of_node(text), Err(error), "{text}");
        }
    }
}
