//! A persona from the environment, for jobs that nobody attends.

use std::path::Path;

use cmtp_base::text;
use zeroize::Zeroizing;

use crate::identity::keyring::form::{self, Source};
use crate::identity::keyring::{Keyring, KeyringError, Passphrase, file, read_exported};

impl Keyring {
    /// Loads the service account in `CMTP_IDENTITY`. Returns `None` if that is unset or empty.
    ///
    /// The value is the content of a file from [`Keyring::export`], or `@` and its path. An
    /// encrypted persona is opened with `CMTP_PASSPHRASE`.
    ///
    /// # Errors
    /// [`KeyringError::ServiceAccount`], or the errors of [`Keyring::load`].
    pub fn service_account() -> Result<Option<Self>, KeyringError> {
        let value = text::variable(VARIABLE)?.map(Zeroizing::new);
        value.map(|value| Self::from_variable(&value, Passphrase::from_env)).transpose()
    }

    fn from_variable(
        value: &str,
        passphrase: impl FnOnce(&Path) -> Result<Passphrase, KeyringError>,
    ) -> Result<Self, KeyringError> {
        let value = text::value(value);
        let (name, imported) = match value.strip_prefix('@') {
            Some(path) => match read_exported(Path::new(path), passphrase) {
                // The advice to restore an identity from its words does not apply.
                Err(KeyringError::Malformed { .. }) => return Err(KeyringError::ServiceAccount),
                read => read?,
            },
            None => {
                let (text, _) = file::open(Path::new(VARIABLE), restore_lines(value), passphrase)?;
                form::parse_exported(&text).map_err(|_about_lines| KeyringError::ServiceAccount)?
            }
        };
        let mut keyring = Self::empty(None);
        keyring.push(name, Source::Imported(imported))?;
        Ok(keyring)
    }
}

/// Returns the file that a variable stands for. Secret stores that allow only one line replace the
/// line break of an unencrypted persona with a space or `\n`, or drop it.
fn restore_lines(value: &str) -> Zeroizing<Vec<u8>> {
    let text = Zeroizing::new(value.replace("\\n", "\n"));
    let parts = match text.strip_prefix(form::HEADER_EXPORTED) {
        Some(rest) => [form::HEADER_EXPORTED, "\n", rest.trim()],
        None => [text.trim(), "\n", ""],
    };
    Zeroizing::new(parts.concat().into_bytes())
}

const VARIABLE: &str = "CMTP_IDENTITY";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn load(value: &str) -> Result<Keyring, KeyringError> {
        Keyring::from_variable(value, |_path| Ok(Passphrase::new("sesame".into()).unwrap()))
    }

    #[test]
    fn persona_survives_the_ways_in_which_secrets_are_stored() {
        let owner = Keyring::generate().unwrap();
        let export = |passphrase: Option<Passphrase>| {
            String::from_utf8(owner.export("main", passphrase.as_ref()).unwrap().to_vec()).unwrap()
        };
        let (plain, encrypted) = (export(None), export(Passphrase::new("sesame".into())));
        let mut values = vec![encrypted.trim_end().to_owned(), format!("\u{feff}\"{plain}\"")];
        values.extend(["\n", "\r\n", " ", "\\n", ""].map(|it| plain.replace('\n', it)));
        for value in values {
            let did = load(&value).unwrap().personas()[0].did();
            assert_eq!(did, owner.personas()[0].did(), "{value:?}");
        }
    }

    #[test]
    fn error_does_not_repeat_the_value() {
        for value in ["s3cret", "cmtp-persona-v1 imported s3cret", "cmtp-identity-v0 s3cret"] {
            let error = load(value).unwrap_err().to_string();
            assert!(error.contains("CMTP_IDENTITY") && !error.contains("s3cret"), "{error}");
        }
    }
}
