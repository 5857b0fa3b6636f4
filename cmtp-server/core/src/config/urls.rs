//! Keeps the credentials in URLs out of the journal, which has the configuration in clear.

use cmtp_codec::{Field, Layer, PublicKey, Salt};
use cmtp_spec::{Step, binding};
use toml::Value;
use url::Url;

use crate::config::{Config, ConfigError};

impl Config {
    /// Rejects a secret in any URL that the journal would get. Masking it would not do, because the members of a
    /// cluster take their settings from the journal.
    pub(super) fn check_urls(&self) -> Result<(), ConfigError> {
        let table = self.to_toml().parse::<toml::Table>().unwrap_or_default();
        match key_with_secret(&Value::Table(table)) {
            Some(key) => Err(ConfigError::SecretInUrl { key: key.join(".") }),
            None => Ok(()),
        }
    }
}

/// Returns the path to the first URL with a secret.
fn key_with_secret(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::String(text) => is_url_with_secret(text).then(Vec::new),
        Value::Array(items) => items.iter().find_map(key_with_secret),
        Value::Table(table) => table.iter().find_map(|(key, value)| {
            let mut path = key_with_secret(value)?;
            path.insert(0, key.clone());
            Some(path)
        }),
        _ => None,
    }
}

/// Returns whether `text` is a URL with a password, or with a secret that the node would mask in a call.
fn is_url_with_secret(text: &str) -> bool {
    let is_masked = |query: Field| {
        let salt = Salt([0; 16]);
        let layer = Layer::new(Step::ORIGIN, PublicKey([0; 32]), 0, salt);
        cmtp_view::has_secret(&layer.with_private(salt, query))
    };
    Url::parse(text).is_ok_and(|url| url.password().is_some())
        || (text.contains('?') || text.contains("://"))
            && Field::new(binding::HTTP_QUERY, text.to_owned()).is_ok_and(is_masked)
}
