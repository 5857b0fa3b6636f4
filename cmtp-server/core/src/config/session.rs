//! The `[session]` table.

use cmtp_codec::Scope;
use cmtp_codec::session::ScopeTexts;
use cmtp_policy::IS_BUILT_IN;
use cmtp_spec::limits;
use serde::{Deserialize, Serialize};

use super::ConfigError;

/// Session settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionSettings {
    /// Whether the session handshake is enabled.
    pub is_open: bool,
    /// The maximum scope of a grant. Policies decide within it.
    pub scope: ScopeTexts,
    /// Lifetime of a grant, in seconds.
    pub grant_seconds: u64,
    /// Lifetime of each of a grant's tokens, in seconds.
    pub token_seconds: u64,
    /// Whether a persona has to commit to a recovery key.
    pub require_recovery: bool,
}

impl SessionSettings {
    /// Returns the maximum scope of a grant.
    pub(crate) fn scope(&self) -> Scope {
        // It was parsed when the file was read.
        self.scope.parse().unwrap_or_default()
    }

    /// Returns the settings for a node that forwards: its default scope also covers other nodes.
    pub(crate) fn with_peers(&self) -> Self {
        let mut settings = self.clone();
        if IS_BUILT_IN && self.scope == Self::offered(true) {
            settings.scope.read.push(ALL_PEERS.to_owned());
            settings.scope.write.push(ALL_PEERS.to_owned());
        }
        settings
    }

    /// Returns the default maximum scope.
    ///
    /// With policies it covers everything. Without them every session gets the whole scope, so it
    /// covers only harmless targets.
    fn offered(has_policies: bool) -> ScopeTexts {
        let texts = |patterns: &[&str]| patterns.iter().map(|&it| it.to_owned()).collect();
        if has_policies {
            ScopeTexts { read: texts(&ALL_LOCAL), write: texts(&ALL_LOCAL) }
        } else {
            ScopeTexts { read: texts(&HARMLESS), write: Vec::new() }
        }
    }
}

impl Default for SessionSettings {
    fn default() -> Self {
        Self {
            is_open: true,
            scope: Self::offered(IS_BUILT_IN),
            grant_seconds: GRANT_SECONDS,
            token_seconds: limits::TOKEN_LIFETIME_MAX,
            require_recovery: false,
        }
    }
}

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct SessionTable {
    open: Option<bool>,
    read: Option<Vec<String>>,
    write: Option<Vec<String>>,
    grant_seconds: Option<u64>,
    token_seconds: Option<u64>,
    require_recovery: Option<bool>,
}

impl SessionTable {
    pub(super) fn settings(self) -> Result<SessionSettings, ConfigError> {
        let default = SessionSettings::default();
        let settings = SessionSettings {
            is_open: self.open.unwrap_or(default.is_open),
            scope: ScopeTexts {
                read: self.read.unwrap_or(default.scope.read),
                write: self.write.unwrap_or(default.scope.write),
            },
            grant_seconds: self.grant_seconds.unwrap_or(default.grant_seconds),
            token_seconds: self.token_seconds.unwrap_or(default.token_seconds),
            require_recovery: self.require_recovery.unwrap_or(default.require_recovery),
        };
        settings.scope.parse().map_err(|error| ConfigError::SessionScope { error })?;
        let bounded = [
            ("grant-seconds", settings.grant_seconds, limits::GRANT_LIFETIME_MAX),
            ("token-seconds", settings.token_seconds, limits::TOKEN_LIFETIME_MAX),
        ];
        match bounded.into_iter().find(|(_, value, most)| !(1..=*most).contains(value)) {
            Some((key, value, most)) => Err(ConfigError::SessionTime { key, value, most }),
            None => Ok(settings),
        }
    }
}

impl From<&SessionSettings> for SessionTable {
    fn from(settings: &SessionSettings) -> Self {
        Self {
            open: Some(settings.is_open),
            read: Some(settings.scope.read.clone()),
            write: Some(settings.scope.write.clone()),
            grant_seconds: Some(settings.grant_seconds),
            token_seconds: Some(settings.token_seconds),
            require_recovery: Some(settings.require_recovery),
        }
    }
}

/// All targets except those on other nodes. Policies restrict them further.
const ALL_LOCAL: [&str; 6] = ["0xI:**", "0xS:**", "0xE:**", "0xA:**", "0xC:**", "0xR:**"];
const ALL_PEERS: &str = "0xP:**";
/// The targets that the default policies permit to every caller.
const HARMLESS: [&str; 2] = ["0xS:echo", "0xS:time"];
/// One month, so a user consents about twelve times a year.
const GRANT_SECONDS: u64 = 30 * 24 * 3600;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::Fqmn;

    use super::*;

    #[test]
    fn without_policies_the_default_scope_is_echo_and_time() {
        let target = |text| Fqmn::parse(text).unwrap();
        let covers = |has_policies, text| {
            let scope = SessionSettings::offered(has_policies).parse().unwrap();
            scope.covering(&target(text)).next().is_some()
        };
        for (text, is_harmless) in [
            ("0xS:echo", true),
            ("0xS:time", true),
            ("0xS:0x001:color", false),
            ("0xSW:0x001:color", false),
            ("0xSW:echo", false),
            ("0xE:audit", false),
            ("0xR:helloworld.mcom", false),
        ] {
            assert_eq!(covers(false, text), is_harmless, "{text}");
            assert!(covers(true, text), "{text}");
        }
        // The default depends on this build's features.
        assert_eq!(SessionSettings::default().scope, SessionSettings::offered(IS_BUILT_IN));
        // An explicit scope applies with or without policies.
        let table = SessionTable { write: Some(vec!["0xS:**".to_owned()]), ..Default::default() };
        assert_eq!(table.settings().unwrap().scope.write, ["0xS:**"]);
    }
}
