//! The key with which the node attests a caller's identity to HTTP services. See
//! `cmtp-spec/spec/26-http.md`.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use cmtp_codec::{Digest, SignatureError};
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

use crate::node_keys::NodeKeys;

/// [HTP-11] A key that signs only requests to HTTP services.
pub struct HttpKey {
    signer: HttpSigner,
}

/// The key pair behind an [`HttpKey`].
pub struct HttpSigner {
    pair: Ed25519KeyPair,
    id: String,
}

impl NodeKeys {
    /// Returns the key that signs requests to HTTP services.
    ///
    /// # Errors
    /// [`SignatureError`], although no seed is known to cause it.
    pub fn http_key(&self) -> Result<HttpKey, SignatureError> {
        Ok(HttpKey { signer: HttpSigner::of(self)? })
    }
}

impl HttpKey {
    /// Returns the JWK Set (RFC 7517) that services verify signatures with.
    pub fn jwk_set(&self) -> Value {
        let key = &self.signer;
        json!({"keys": [{
            "kty": "OKP", "crv": "Ed25519", "x": key.public(), "kid": key.id, "use": "sig", "alg": "EdDSA",
        }]})
    }
}

impl HttpSigner {
    /// Derives the node's key.
    pub fn of(keys: &NodeKeys) -> Result<Self, SignatureError> {
        Self::from_seed(&keys.derived("http key"))
    }

    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, SignatureError> {
        let pair = Ed25519KeyPair::from_seed_unchecked(seed)
            .map_err(|_rejected| SignatureError::Mismatch)?;
        let mut key = Self { pair, id: String::new() };
        // The id is the RFC 7638 thumbprint: a hash of the required members, sorted by name.
        let members = format!(r#"{{"crv":"Ed25519","kty":"OKP","x":"{}"}}"#, key.public());
        key.id = BASE64URL_NOPAD.encode(&Digest::of(members.as_bytes()).0);
        Ok(key)
    }

    /// Returns the key id, by which a service finds the key in the JWK Set.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn sign(&self, text: &[u8]) -> Vec<u8> {
        self.pair.sign(text).as_ref().to_vec()
    }

    fn public(&self) -> String {
        BASE64URL_NOPAD.encode(self.pair.public_key().as_ref())
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_named_by_its_thumbprint() {
        // RFC 8037, appendices A.1 to A.3
        let seed = BASE64URL_NOPAD.decode(b"nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A").unwrap();
        let signer = HttpSigner::from_seed(&seed.try_into().unwrap()).unwrap();
        assert_eq!(signer.id(), "kPrK_qmxVWaYVA9wwBF6Iuo3vVzz7TxHCTwXBygrS4k");
        let set = HttpKey { signer }.jwk_set();
        assert_eq!(set["keys"][0]["x"], "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo");
    }
}
