//! The `[https]` table, and the host names of the APIs that it serves.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::{NonZeroU32, NonZeroU64};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use cmtp_codec::http::{ApiName, Attribution};
use ipnet::IpNet;
use rustls::pki_types::DnsName;
use serde::{Deserialize, Serialize};

use crate::config::http::address;
use crate::config::{Config, ConfigError, WebOrigin};

/// Settings of the node's HTTPS listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct HttpsSettings {
    /// TCP address. Default: port 443, on the loopback interface if all host names are local.
    #[serde(deserialize_with = "address")]
    pub listen: Option<SocketAddr>,
    /// `letsencrypt`, or the directory URL of another ACME certificate authority.
    pub acme: Option<String>,
    /// Contact address of a new ACME account, which Google requires.
    pub acme_email: Option<String>,
    /// Key ID for external account binding, which Google requires.
    pub eab_key_id: Option<String>,
    /// File with the HMAC key for external account binding, in Base64.
    pub eab_key_file: Option<PathBuf>,
    /// PEM file with the certificate and its intermediates.
    pub cert: Option<PathBuf>,
    /// PEM file with the certificate's private key.
    pub key: Option<PathBuf>,
    /// Whether to serve plain HTTP, behind a load balancer that terminates TLS.
    pub plain: bool,
    /// Whether clients may send their QUIC datagrams through a WebSocket. This opens the node as its UDP port does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tunnel: bool,
    /// The host names that serve only tunnels, from [`Config::add_public_host`].
    #[serde(skip)]
    pub(super) tunnel_hosts: Vec<String>,
    /// The names of the identity providers whose bearer tokens are accepted.
    pub issuers: Vec<String>,
    /// Whether callers without credentials are the user `anonymous`.
    pub anonymous: bool,
    /// The origins whose web pages may call the APIs, and open tunnels.
    pub cors: Vec<WebOrigin>,
    /// The proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` count.
    pub proxies: Vec<ProxyNetwork>,
    /// Whether `proxies` send a PROXY header in place of those headers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub proxy_protocol: bool,
    /// Milliseconds after which a connection without requests is closed.
    pub idle_timeout_ms: Option<u64>,
    /// Milliseconds after a stop signal in which the health checks fail, and all calls are served.
    pub stop_delay_ms: Option<u64>,
    /// Requests a second for each user.
    pub rate: Option<NonZeroU32>,
    /// Requests in flight for each user. As many WebSockets and event streams may be open.
    pub concurrency: Option<NonZeroU32>,
    /// Bytes that each user may transfer a day.
    pub daily_bytes: Option<NonZeroU64>,
}

/// The address or network of a trusted proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct ProxyNetwork(pub IpNet);

impl HttpsSettings {
    /// The value of `acme` for Let's Encrypt.
    pub const LETS_ENCRYPT: &'static str = "letsencrypt";
    /// The valid idle timeouts.
    pub const IDLE_TIMEOUTS: RangeInclusive<Duration> =
        Duration::from_secs(1)..=Duration::from_secs(2 * 3600);
    /// The longest stop delay.
    pub const STOP_DELAY_MAX: Duration = Duration::from_secs(600);

    fn check_balancers(&self) -> Result<(), ConfigError> {
        if self.proxy_protocol && self.proxies.is_empty() {
            return Err(invalid(
                "proxy-protocol accepts a header only from proxies; list the load balancer's addresses there",
            ));
        }
        let is_valid = |time: &u64| Self::IDLE_TIMEOUTS.contains(&Duration::from_millis(*time));
        if let Some(time) = self.idle_timeout_ms.filter(|time| !is_valid(time)) {
            return Err(invalid(format!(
                "idle-timeout-ms is {time}; expected 1000 to 7200000, which is two hours"
            )));
        }
        if stop_delay(self) > Self::STOP_DELAY_MAX {
            return Err(invalid(format!(
                "stop-delay-ms is {}; expected at most 600000, which is ten minutes",
                stop_delay(self).as_millis()
            )));
        }
        Ok(())
    }

    fn check_account(&self) -> Result<(), ConfigError> {
        if self.eab_key_id.is_some() != self.eab_key_file.is_some() {
            return Err(invalid("set both eab-key-id and eab-key-file"));
        }
        for (name, value) in [("eab-key-id", &self.eab_key_id), ("acme-email", &self.acme_email)] {
            if value.is_some() && self.acme.is_none() {
                return Err(invalid(format!(
                    "{name} needs acme; set it to the authority's directory URL"
                )));
            }
        }
        if let Some(email) = self.acme_email.as_ref().filter(|it| !is_email(it)) {
            return Err(invalid(format!(
                "acme-email is {email:?}; expected one address, such as \"ops@example.com\""
            )));
        }
        Ok(())
    }
}

/// Returns the time after a stop signal in which only the health checks fail.
pub fn stop_delay(https: &HttpsSettings) -> Duration {
    Duration::from_millis(https.stop_delay_ms.unwrap_or(0))
}

/// Returns the directory URL of the certificate authority.
pub fn acme_directory(https: &HttpsSettings) -> Option<&str> {
    let acme = https.acme.as_deref()?;
    Some(if acme == HttpsSettings::LETS_ENCRYPT {
        instant_acme::LetsEncrypt::Production.url()
    } else {
        acme
    })
}

/// Whether the HTTPS listener of `config` accepts tunnels.
pub fn has_tunnel(config: &Config) -> bool {
    config.https.as_ref().is_some_and(|https| https.tunnel)
}

/// Whether the node makes its own certificate.
pub const fn is_self_signed(https: &HttpsSettings) -> bool {
    https.acme.is_none() && https.cert.is_none() && !https.plain
}

impl Config {
    /// Serves an API over HTTPS under the name `host`, as `cmtpd serve --https` does. Without `api`,
    /// that is the only API, the API that has this name already, or the only API without a name. If there is no API,
    /// the name serves only tunnels, which must be on.
    ///
    /// # Errors
    /// [`ConfigError`] if the host name is invalid, or there is no such API.
    pub fn add_public_host(
        &mut self,
        api: Option<&ApiName>,
        host: &str,
    ) -> Result<(), ConfigError> {
        let host =
            public_host(host).ok_or_else(|| invalid(format!("{host:?}: {EXPECTED_HOST}")))?;
        let apis = self.routes.iter_mut().filter_map(|route| route.to.api_mut());
        let mut apis: Vec<_> = apis.filter(|it| api.is_none_or(|api| it.name == *api)).collect();
        if apis.iter().any(|it| it.public.contains(&host)) {
            apis.retain(|it| it.public.contains(&host));
        } else if apis.iter().any(|it| it.public.is_empty()) {
            apis.retain(|it| it.public.is_empty());
        }
        match (&mut apis[..], api) {
            ([only], _) if only.public.contains(&host) => {}
            ([only], _) => only.public.push(host),
            ([], Some(api)) => {
                return Err(invalid(format!("there is no API {api}; add --api {api}=URL")));
            }
            ([], None) => match self.https.as_mut().filter(|https| https.tunnel) {
                Some(https) if https.tunnel_hosts.contains(&host) => {}
                Some(https) => https.tunnel_hosts.push(host),
                None => {
                    return Err(invalid(
                        "there is no API to serve; add --api NAME=URL, or --tunnel for signed calls",
                    ));
                }
            },
            _ => {
                return Err(invalid(format!(
                    "several APIs could have the host name {host}; set `public` in the routes of the others, or pass --https NAME={host}"
                )));
            }
        }
        self.https.get_or_insert_default();
        Ok(())
    }

    /// Returns the address of the HTTPS listener, if there is one.
    pub fn https_address(&self) -> Option<SocketAddr> {
        let is_local =
            self.public_hosts().next().is_some() && self.public_hosts().all(is_local_host);
        let ip: IpAddr =
            if is_local { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        Some(self.https.as_ref()?.listen.unwrap_or((ip, PORT).into()))
    }

    /// Returns whether an API has a host name.
    pub fn has_public_api(&self) -> bool {
        self.public_apis().next().is_some()
    }

    pub(super) fn check_https(&self) -> Result<(), ConfigError> {
        let mut hosts: Vec<_> = self.public_hosts().collect();
        hosts.sort_unstable();
        if let Some([host, _]) = hosts.array_windows().find(|[one, next]| one == next) {
            return Err(invalid(format!(
                "the host name {host} is public twice; list the services under `paths` of one route if all are on \
                 NATS or all on HTTP, or give each API a host name of its own"
            )));
        }
        let Some(https) = &self.https else { return Ok(()) };
        https.check_balancers()?;
        if https.cert.is_some() != https.key.is_some() {
            return Err(invalid("set both cert and key"));
        }
        https.check_account()?;
        if [https.acme.is_some(), https.cert.is_some(), https.plain]
            .iter()
            .filter(|it| **it)
            .count()
            > 1
        {
            return Err(invalid("set only one of acme, cert and plain"));
        }
        if let Some(url) = acme_directory(https).filter(|url| !url.starts_with("https://")) {
            return Err(invalid(format!(
                "acme is {url:?}; expected \"letsencrypt\" or the https URL of a directory"
            )));
        }
        let is_unfit = |host: &&&str| {
            is_local_host(host) || **host == ANY_HOST || host.parse::<IpAddr>().is_ok()
        };
        if let Some(host) = hosts.iter().find(is_unfit).filter(|_| https.acme.is_some()) {
            return Err(invalid(format!(
                "ACME gives no certificate for {host}; use a domain name, or leave out acme"
            )));
        }
        if let Some(host) = hosts.iter().find(|host| is_self_signed(https) && !is_local_host(host))
        {
            let acme = if is_unfit(&host) { "" } else { "--acme to get one, or " };
            return Err(invalid(format!(
                "{host} needs a certificate; pass {acme}--cert and --key. Behind a load \
                 balancer that terminates TLS, set plain = true under [https]"
            )));
        }
        if https.tunnel && hosts.is_empty() && https.cert.is_none() && !https.plain {
            return Err(invalid(
                "tunnel needs a certificate; pass its host name with --https, or set cert and key. \
                 Behind a load balancer that terminates TLS, set plain = true",
            ));
        }
        let is_source = |name: &str| [Attribution::API, Attribution::CREDENTIAL].contains(&name);
        if let Some(issuer) = self.issuers.iter().find(|it| is_source(&it.name))
            && !self.apis_with_own_credentials().is_empty()
        {
            return Err(invalid(format!(
                "auth = \"api\" names its users {}/…, like an [[issuer]] table; rename that table",
                issuer.name
            )));
        }
        if let Some(name) =
            https.issuers.iter().find(|name| !self.issuers.iter().any(|it| it.name == **name))
        {
            return Err(invalid(format!(
                "issuers lists {name:?}, but no [[issuer]] table has that name"
            )));
        }
        Ok(())
    }
}

impl FromStr for ProxyNetwork {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let network = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        network.map(Self).or(Err("expected an address or a network, such as 10.0.0.0/8"))
    }
}

impl TryFrom<String> for ProxyNetwork {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ProxyNetwork> for String {
    fn from(network: ProxyNetwork) -> Self {
        network.0.to_string()
    }
}

/// Returns a host name as clients send it: in lower-case ASCII, without brackets or a final dot.
pub(super) fn public_host(text: &str) -> Option<String> {
    if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some(address.to_string());
    }
    if text == ANY_HOST {
        return Some(text.to_owned());
    }
    let name = idna::domain_to_ascii(text.strip_suffix('.').unwrap_or(text)).ok()?;
    DnsName::try_from(name.as_str()).is_ok().then_some(name)
}

/// Returns whether `text` is one email address that needs no escapes in a `mailto` URL.
fn is_email(text: &str) -> bool {
    let Some((user, domain)) = text.split_once('@') else { return false };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_+'~!$*".contains(&byte);
    user.split('.').all(|word| !word.is_empty() && word.bytes().all(is_plain))
        && !domain.ends_with('.')
        && domain.contains('.')
        && DnsName::try_from(domain).is_ok()
}

fn is_local_host(host: &str) -> bool {
    host == "localhost"
        || host.ends_with(".localhost")
        || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}

fn invalid(message: impl Into<String>) -> ConfigError {
    ConfigError::Toml { message: format!("https: {}", message.into()) }
}

/// The host name that stands for all others.
pub const ANY_HOST: &str = "*";
pub(super) const EXPECTED_HOST: &str = "expected host names without a scheme or a port, such as \"api.example.com\"; \
     wildcards are not supported, but \"*\" alone matches all other names";
const PORT: u16 = 443;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_goes_to_the_one_api_that_it_can_mean() {
        for (hosts, chosen) in [
            (&[r#""a.localhost""#][..], Some(0)),
            (&["", r#""b.localhost""#], Some(0)),
            (&["", r#""localhost""#], Some(1)),
            (&["", ""], None),
            (&[r#""a.localhost""#, r#""b.localhost""#], None),
        ] {
            let route = |(number, hosts)| {
                format!(
                    "[[route]]\napi = \"a{number}\"\nto = \"http://[::1]:1\"\npublic = [{hosts}]\n"
                )
            };
            let text: String = hosts.iter().enumerate().map(route).collect();
            let mut config = Config::from_toml(&text).unwrap();
            let added = config.add_public_host(None, "localhost");
            let api =
                config.public_apis().find(|api| api.public.iter().any(|it| it == "localhost"));
            let name = added.ok().and(api).map(|api| api.name.to_string());
            assert_eq!(name, chosen.map(|number| format!("a{number}")), "{hosts:?}");
        }
    }
}
