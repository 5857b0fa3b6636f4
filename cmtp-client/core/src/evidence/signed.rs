//! A node's response to a request for an export.

use cmtp_pki::{Certificate, RevocationList};
use data_encoding::BASE64;
use serde_json::{Value, json};

/// A statement with the signature of a node's operator. [`Export::assemble`](super::Export::assemble) verifies it.
#[derive(Clone, Debug)]
pub struct SignedStatement {
    /// The JSON of the in-toto statement.
    pub statement: String,
    /// The time of the signature by the node's clock, in seconds since 1970.
    pub time: u64,
    /// The signature over [`Export::signed_bytes`](super::Export::signed_bytes).
    pub signature: Vec<u8>,
    /// The signer's certificates.
    pub credentials: Credentials,
    /// An authority's reply for the signature's bytes.
    pub timestamp: Option<Vec<u8>>,
}

/// The certificates and revocation lists that go into an export.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The signer's certificate.
    pub signer: Certificate,
    /// The rest of its chain.
    pub issuers: Vec<Certificate>,
    /// The lists of those issuers.
    pub lists: Vec<RevocationList>,
}

impl SignedStatement {
    /// Encodes the response.
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { statement, time, signature, credentials, timestamp } = self;
        let response = json!({
            "statement": statement,
            "time": time,
            "signature": BASE64.encode(signature),
            "certificates": Value::from_iter(credentials.chain().iter().map(|it| BASE64.encode(it.as_der()))),
            "crls": Value::from_iter(credentials.lists.iter().map(|it| BASE64.encode(it.as_der()))),
            "timestamp": timestamp.as_deref().map(|it| BASE64.encode(it)),
        });
        response.to_string().into_bytes()
    }

    /// Parses a response, without verifying it.
    pub fn parse(response: &[u8]) -> Option<Self> {
        let response: Value = serde_json::from_slice(response).ok()?;
        let bytes = |value: &Value| BASE64.decode(value.as_str()?.as_bytes()).ok();
        let chain = response["certificates"].as_array()?.iter();
        let mut chain = chain.map(|it| Certificate::from_der(&bytes(it)?).ok());
        let lists = response["crls"]
            .as_array()?
            .iter()
            .map(|it| RevocationList::from_der(&bytes(it)?).ok());
        let credentials = Credentials {
            signer: chain.next()??,
            issuers: chain.collect::<Option<_>>()?,
            lists: lists.collect::<Option<_>>()?,
        };
        Some(Self {
            statement: response["statement"].as_str()?.to_owned(),
            time: response["time"].as_u64()?,
            signature: bytes(&response["signature"])?,
            credentials,
            timestamp: match &response["timestamp"] {
                Value::Null => None,
                reply => Some(bytes(reply)?),
            },
        })
    }
}

impl Credentials {
    /// Returns the certificates, starting with the signer's.
    pub(crate) fn chain(&self) -> Vec<Certificate> {
        [&self.signer].into_iter().chain(&self.issuers).cloned().collect()
    }

    /// Returns the reason that the signer must not sign at `time`, in microseconds since 1970.
    pub fn objection(&self, time: u64) -> Option<&'static str> {
        if !self.signer.can_sign_exports() {
            Some("the certificate's key is neither P-256 nor RSA")
        } else if !self.signer.is_valid_at(time) {
            Some("the certificate has expired, or is not valid yet")
        } else {
            self.lists
                .iter()
                .any(|it| it.revokes(&self.signer))
                .then_some("the certificate is revoked")
        }
    }
}
