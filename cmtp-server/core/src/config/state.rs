//! The `[state]` table.

use cmtp_codec::{Element, Fqmn};
use serde::{Deserialize, Serialize};

use crate::config::ConfigError;

/// Settings of the key-value store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StateSettings {
    /// The first elements that new keys may have, besides `0x…` addresses. `None` allows any, but only
    /// in a request with `cmtp-expect: state`.
    pub prefixes: Option<Vec<String>>,
}

impl StateSettings {
    pub(super) fn checked(self) -> Result<Self, ConfigError> {
        let is_element = |prefix: &str| {
            let target = Fqmn::parse_target(&format!("0xS:{prefix}:key"));
            target.is_ok_and(|it| it.elements().nth(1) == Some(Element::Segment(prefix)))
        };
        match self.prefixes.iter().flatten().find(|prefix| !is_element(prefix)) {
            Some(prefix) => Err(ConfigError::StatePrefix { prefix: prefix.clone() }),
            None => Ok(self),
        }
    }
}
