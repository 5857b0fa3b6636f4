//! IRMA providers. The node signs a request and verifies a result, and the client runs the session.

mod check;
mod result;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use aws_lc_rs::signature::{ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256};
use cmtp_base::text;
use cmtp_codec::session::{IrmaSession, LoginText};
use data_encoding::BASE64_NOPAD;
use jsonwebtoken::{EncodingKey, Header};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

pub use self::check::{IrmaCheck, IrmaServerError};
pub use self::result::ExpectedLogin;
pub(super) use self::result::verify;
use super::keys::KeySetError;
use crate::config::IrmaSettings;

/// An IRMA server with its keys.
pub(super) struct Irma {
    pub(super) settings: IrmaSettings,
    key: ParsedPublicKey,
    secret: EncodingKey,
}

impl Irma {
    /// Reads the server's public key and the requestor's secret.
    pub(super) fn open(settings: &IrmaSettings) -> Result<Self, KeySetError> {
        let key = public_key(&read(&settings.key)?).ok_or_else(|| {
            invalid(
                &settings.key,
                "an RSA public key in PEM, as the server's /publickey returns it",
            )
        })?;
        let secret = secret(&read(&settings.secret_file)?).ok_or_else(|| {
            invalid(&settings.secret_file, "at least 32 bytes in base64: openssl rand -base64 32")
        })?;
        Ok(Self { settings: settings.clone(), key, secret })
    }

    /// Returns the session that asks a wallet to sign `text`. `now` is in seconds since 1970.
    pub(super) fn session(&self, text: &LoginText, now: u64) -> Option<IrmaSession> {
        let claims = json!({
            "iss": self.settings.requestor,
            "sub": "signature_request",
            "iat": now.saturating_sub(CLOCK_ALLOWANCE),
            "absrequest": { "validity": RESULT_LIFETIME, "request": self.request(text) },
        });
        let request = jsonwebtoken::encode(&Header::default(), &claims, &self.secret).ok()?;
        Some(IrmaSession { url: self.settings.url.clone(), request })
    }

    /// Builds a signature request with one item per credential.
    fn request(&self, text: &LoginText) -> Value {
        let mut credentials = BTreeMap::<&str, BTreeMap<String, Option<&str>>>::new();
        for id in self.settings.ids() {
            let attributes = credentials.entry(&id.credential).or_default();
            if id.attribute.is_some() {
                let value = attributes.entry(id.id()).or_default();
                *value = value.or(id.value.as_deref());
            }
        }
        let disclose = credentials.into_iter().map(|(credential, attributes)| {
            let attribute = |(id, value)| json!({ "type": id, "value": value, "notNull": true });
            match attributes.is_empty() {
                true => json!([[credential]]),
                false => json!([attributes.into_iter().map(attribute).collect::<Value>()]),
            }
        });
        let mut request = json!({
            "@context": "https://irma.app/ld/request/signature/v2",
            "message": text.to_string(),
            "disclose": disclose.collect::<Value>(),
        });
        let revocable = self.settings.ids().filter(|id| self.settings.is_revocable(id));
        let revocable = BTreeSet::from_iter(revocable.map(|id| &id.credential));
        if !revocable.is_empty() {
            request["revocation"] = json!(revocable);
        }
        request
    }
}

impl fmt::Debug for Irma {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Irma").field("settings", &self.settings).finish_non_exhaustive()
    }
}

fn public_key(pem: &str) -> Option<ParsedPublicKey> {
    let der = SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes()).ok()?;
    ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, &der).ok()
}

/// Decodes base64 as the IRMA server does: in either alphabet, with or without padding.
fn secret(text: &str) -> Option<EncodingKey> {
    let text =
        String::from_iter(text::value(text).split_whitespace()).replace('-', "+").replace('_', "/");
    let secret = BASE64_NOPAD.decode(text.trim_end_matches('=').as_bytes()).ok()?;
    EncodingKey::from_secret(&secret).ok().filter(|_| secret.len() >= SECRET_MIN)
}

fn read(path: &Path) -> Result<String, KeySetError> {
    // Reading a pipe could block.
    if path.metadata().is_ok_and(|it| !it.is_file()) {
        return Err(invalid(path, "a regular file"));
    }
    text::read(path, FILE_MAX).map_err(|error| KeySetError::IrmaFile { problem: error.to_string() })
}

fn invalid(path: &Path, expected: &str) -> KeySetError {
    KeySetError::IrmaFile { problem: format!("{}: expected {expected}", path.display()) }
}

/// Seconds by which a request is backdated. The server rejects one from its future.
const CLOCK_ALLOWANCE: u64 = 5;
/// Seconds for which a result is valid: enough to scan another provider's code.
const RESULT_LIFETIME: u64 = 600;
const SECRET_MIN: usize = 32;
const FILE_MAX: u64 = 16 * 1024;

#[cfg(test)]
mod tests {
    use data_encoding::{BASE64, BASE64URL_NOPAD};

    use super::*;

    #[test]
    fn every_random_secret_is_accepted() {
        for byte in 0..=255 {
            for text in [BASE64.encode(&[byte; 32]), BASE64URL_NOPAD.encode(&[byte; 32])] {
                assert!(secret(&format!("{text}\r\n")).is_some(), "{text}");
            }
            assert!(secret(&BASE64.encode(&[byte; 31])).is_none());
        }
    }
}
