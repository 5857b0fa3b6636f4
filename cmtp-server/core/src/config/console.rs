//! The setting `console`. See `cmtp-spec/spec/39-console.md`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use cmtp_codec::http::ApiName;
use cmtp_spec::binding;
use serde::{Deserialize, Serialize};

use crate::config::api::api_of;
use crate::config::https::public_host;
use crate::config::{ANY_HOST, Config, ConfigError};

/// The place at which the node serves its console: a loopback address, or a host name of the HTTPS listener.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct ConsoleSettings {
    place: Place,
    /// The API whose calls are the looks.
    pub(crate) api: ApiName,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Local(SocketAddr),
    Host(String),
}

impl ConsoleSettings {
    /// The address of `cmtpd serve --console` without a value.
    pub const DEFAULT: &'static str = "127.0.0.1:9435";
    /// The user who logs in with `cmtpd console`.
    pub const OWNER: &'static str = cmtp_policy::derived::CONSOLE_OWNER;
    /// The file in the data directory with the link that logs that user in.
    pub const LINK_FILE: &'static str = "console.html";

    /// Returns the loopback address at which it serves plain HTTP, unless it has a host name.
    pub(crate) const fn address(&self) -> Option<SocketAddr> {
        match self.place {
            Place::Local(address) => Some(address),
            Place::Host(_) => None,
        }
    }

    /// Returns the host name, unless it has a loopback address.
    pub fn host(&self) -> Option<&str> {
        match &self.place {
            Place::Local(_) => None,
            Place::Host(host) => Some(host),
        }
    }
}

impl FromStr for ConsoleSettings {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let text = text.strip_prefix("https://").unwrap_or(text).trim_end_matches('/');
        let local_port = text.strip_prefix("localhost:").and_then(|port| port.parse().ok());
        let address = local_port.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let is_name = |host: &String| host != ANY_HOST && host.parse::<IpAddr>().is_err();
        let place = match address.or(text.parse().ok()) {
            Some(address) if address.ip().is_loopback() => Place::Local(address),
            Some(_) => return Err(NOT_LOOPBACK),
            None if text.bytes().all(|it| it.is_ascii_digit()) => return Err(EXPECTED),
            None => Place::Host(public_host(text).filter(is_name).ok_or(EXPECTED)?),
        };
        Ok(Self { place, api: binding::CONSOLE_API.parse().or(Err(EXPECTED))? })
    }
}

impl fmt::Display for ConsoleSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::Local(address) => address.fmt(f),
            Place::Host(host) => host.fmt(f),
        }
    }
}

impl TryFrom<String> for ConsoleSettings {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ConsoleSettings> for String {
    fn from(settings: ConsoleSettings) -> Self {
        settings.to_string()
    }
}

impl Config {
    /// Returns the loopback address of the console, if it has one.
    pub fn console_address(&self) -> Option<SocketAddr> {
        self.console.as_ref()?.address()
    }

    /// [LOK-1] Rejects everything else that has the console's name or host.
    pub(super) fn check_console(&self) -> Result<(), ConfigError> {
        let Some(console) = &self.console else { return Ok(()) };
        let invalid =
            |cause: String| Err(ConfigError::Toml { message: format!("console: {cause}") });
        let name = binding::CONSOLE_API;
        let is_inside =
            |target| target == console.api.root() || console.api.below().includes(target);
        if let Some(route) = self.routes.iter().find(|route| is_inside(&route.target)) {
            let kind = if api_of(route).is_some() { "an API" } else { "a route's target" };
            return invalid(format!(
                "{kind} is named {name}, which the console reserves; rename it"
            ));
        }
        // The keys and the permits of that API would open the console.
        let earlier = self.policy_folder().join(format!("api-keys-{name}.cedar"));
        if earlier.exists() {
            return invalid(format!(
                "this node has served an API named {name}; remove that API's keys and policies, and then {}",
                earlier.display()
            ));
        }
        let issuers = self.issuers.iter().map(|it| &it.name);
        if issuers.chain(self.irma.iter().map(|it| &it.name)).any(|it| it == name) {
            return invalid(format!(
                "an [[issuer]] is named {name}, which the console reserves; rename it"
            ));
        }
        match self
            .public_apis()
            .find(|api| api.public.iter().any(|it| Some(&**it) == console.host()))
        {
            Some(api) => invalid(format!(
                "{console} is the host of the API {}, whose pages could then use the console; choose another host name",
                api.name
            )),
            None => Ok(()),
        }
    }
}

const EXPECTED: &str = "expected a host name without a port, such as console.example.com, or a loopback address such as 127.0.0.1:9435";
const NOT_LOOPBACK: &str = "the console serves plain HTTP only on a loopback address; for other machines, pass a host name such as console.example.com";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn plain_http_stays_on_loopback() {
        for (typed, expected) in [
            ("127.0.0.1:9435", Ok("127.0.0.1:9435")),
            ("localhost:80", Ok("127.0.0.1:80")),
            ("[::1]:1", Ok("[::1]:1")),
            ("https://Console.Example.com/", Ok("console.example.com")),
            ("0.0.0.0:9435", Err(NOT_LOOPBACK)),
            ("10.0.0.1:9435", Err(NOT_LOOPBACK)),
            ("console.example.com:8443", Err(EXPECTED)),
            ("127.0.0.1", Err(EXPECTED)),
            ("9435", Err(EXPECTED)),
            ("*", Err(EXPECTED)),
            ("", Err(EXPECTED)),
        ] {
            let parsed = typed.parse::<ConsoleSettings>().map(String::from);
            assert_eq!(parsed, expected.map(str::to_owned), "{typed}");
        }
    }

    #[test]
    fn nothing_else_has_the_consoles_name_or_host() {
        // [LOK-1]
        let route = |keys: &str| format!("[[route]]\nto = \"http://127.0.0.1:1\"\n{keys}");
        let issuer = "[[issuer]]\nname = \"console\"\niss = \"https://a\"\naudience = \"b\"\n\
                      algorithms = [\"RS256\"]\njwks = \"https://a/keys\"";
        for (rest, expected) in [
            (route("api = \"console\""), "an API is named console"),
            (route("target = \"0xSW:console:a\""), "a route's target is named console"),
            (route("api = \"a\"\npublic = [\"C.example\"]"), "is the host of the API a"),
            (issuer.to_owned(), "an [[issuer]] is named console"),
        ] {
            Config::from_toml(&rest).unwrap().check().unwrap();
            let config = Config::from_toml(&format!("console = \"c.example\"\n{rest}")).unwrap();
            let again = Config::from_toml(&config.to_toml()).unwrap();
            let message = again.check().unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
