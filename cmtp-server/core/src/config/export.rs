//! The `[export]` table.

use std::path::{Path, PathBuf};

use cmtp_base::text;
use serde::{Deserialize, Serialize};

use super::ConfigError;

/// The certificate and the key that sign exports. The files are read for each export.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ExportSettings {
    /// The operator's certificate, followed by its chain, in PEM.
    pub cert: PathBuf,
    /// The private key in PEM, unless there is a command.
    pub key: Option<PathBuf>,
    /// A program and its arguments. It reads a SHA-256, and writes the signature.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// The revocation lists of the chain's issuers.
    pub crl: Option<PathBuf>,
}

impl ExportSettings {
    pub(super) fn checked(mut self) -> Result<Self, ConfigError> {
        if self.key.is_some() != self.command.is_empty() {
            return Err(ConfigError::ExportSigner);
        }
        let found =
            |key, typed: &Path| text::path(typed).map_err(|error| ConfigError::Path { key, error });
        self.cert = found("export.cert", &self.cert)?;
        self.key = self.key.map(|it| found("export.key", &it)).transpose()?;
        self.crl = self.crl.map(|it| found("export.crl", &it)).transpose()?;
        Ok(self)
    }

    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        [&mut self.cert].into_iter().chain(&mut self.key).chain(&mut self.crl)
    }

    /// The configuration is journalled, and a command's arguments may have a PIN.
    pub(super) fn without_arguments(&self) -> Self {
        let mut shown = self.clone();
        shown.command.iter_mut().skip(1).for_each(|argument| *argument = "…".to_owned());
        shown
    }
}
