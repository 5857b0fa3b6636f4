//! The `to` key of a route, and the settings for connecting to the upstreams of an HTTP service.

use std::fmt;
use std::path::PathBuf;

use cmtp_codec::http::is_loopback_host;
use cmtp_spec::BusAuth;
use hyper::Uri;
use hyper::http::uri::PathAndQuery;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{self, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::route::RouteEntry;
use super::{HttpRouteError, TlsSettings};

/// The value of `to`: a string, or a non-empty list of strings. The default stands for a missing key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct To {
    pub(super) first: String,
    pub(super) others: Vec<String>,
}

impl To {
    pub(super) fn is_missing(&self) -> bool {
        self.first.is_empty()
    }

    pub(super) fn urls(&self) -> impl Iterator<Item = &String> {
        [&self.first].into_iter().chain(&self.others)
    }
}

impl From<String> for To {
    fn from(first: String) -> Self {
        Self { first, others: Vec::new() }
    }
}

impl Serialize for To {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.others.is_empty() {
            true => serializer.serialize_str(&self.first),
            false => serializer.collect_seq(self.urls()),
        }
    }
}

impl<'de> Deserialize<'de> for To {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ToVisitor)
    }
}

struct ToVisitor;

impl<'de> Visitor<'de> for ToVisitor {
    type Value = To;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, or a list of at least one URL")
    }

    fn visit_str<E: de::Error>(self, to: &str) -> Result<To, E> {
        Ok(to.to_owned().into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<To, A::Error> {
        let mut urls = Vec::<String>::deserialize(SeqAccessDeserializer::new(list))?.into_iter();
        let first = urls.next().ok_or_else(|| de::Error::invalid_length(0, &self))?;
        Ok(To { first, others: urls.collect() })
    }
}

/// The settings that all upstreams of a route share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamSettings {
    /// The path of the active health check.
    pub health: Option<PathAndQuery>,
    /// Whether requests other than gRPC calls use HTTP/2. By default they do if a TLS server offers it.
    pub is_http2: Option<bool>,
    /// Whether a connection may carry several requests. By default it may, but after a body only those
    /// of the same caller.
    pub keepalive: Option<bool>,
    /// Whether a caller always gets the same upstream.
    pub is_sticky: bool,
    /// Whether a success passes although it has trailers that cannot.
    pub drops_trailers: bool,
    pub tls: TlsSettings,
}

impl UpstreamSettings {
    pub(super) fn from_entry(
        entry: &RouteEntry,
        transport: BusAuth,
    ) -> Result<Self, HttpRouteError> {
        let path = |text: &String| {
            let expected = "expected a path such as \"/healthz\"";
            let path = text.parse().ok().filter(|_| text.starts_with('/'));
            path.ok_or(HttpRouteError::ApiKey { key: "health", expected })
        };
        if entry.tls.is_some() && transport != BusAuth::HTTPS {
            let expected = "this key is only for https; change the URL in `to`";
            return Err(HttpRouteError::ApiKey { key: "tls", expected });
        }
        Ok(Self {
            health: entry.health.as_ref().map(path).transpose()?,
            is_http2: entry.http2,
            keepalive: entry.keepalive,
            is_sticky: entry.sticky.unwrap_or(false),
            drops_trailers: entry.drop_trailers.unwrap_or(false),
            tls: entry.tls.clone().unwrap_or_default().checked()?,
        })
    }

    pub(super) fn fill(&self, entry: &mut RouteEntry) {
        entry.health = self.health.as_ref().map(PathAndQuery::to_string);
        entry.http2 = self.is_http2;
        entry.keepalive = self.keepalive;
        entry.sticky = self.is_sticky.then_some(true);
        entry.drop_trailers = self.drops_trailers.then_some(true);
        entry.tls = Some(self.tls.clone()).filter(|it| *it != TlsSettings::default());
    }
}

/// The address of an HTTP server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HttpServer {
    /// A TCP address. An IPv6 `host` has no brackets.
    Tcp { host: String, port: u16, is_tls: bool, authority: String },
    /// A Unix socket.
    Unix(PathBuf),
}

impl HttpServer {
    /// Returns the transport security that the evidence records for this server.
    pub(super) fn bus_auth(&self) -> BusAuth {
        match self {
            Self::Tcp { is_tls: true, .. } => BusAuth::HTTPS,
            _ if self.is_local() => BusAuth::LOOPBACK,
            _ => BusAuth::PLAIN,
        }
    }

    /// Whether the server is on this machine.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Tcp { host, .. } => is_loopback_host(host),
            Self::Unix(_) => true,
        }
    }
}

/// Splits a service's URL into its server and its path.
pub(super) fn read_url(to: &str) -> Result<(HttpServer, String), HttpRouteError> {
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

/// Maximum bytes of a URL, so that its path plus a target fits in a field.
const URL_MAX: usize = 1024;
