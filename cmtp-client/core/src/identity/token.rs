//! Access tokens on the client side. See `cmtp-spec/spec/10-admission.md`.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cmtp_base::text::{self, TextError};
use cmtp_codec::{Auth, Digest, Frame, PublicKey};
use cmtp_spec::{limits, uses};
use data_encoding::BASE64URL_NOPAD;
use tokio::sync::OnceCell;

use crate::identity::Identity;
use crate::identity::key::NotSigned;

/// An access token. Only the issuing node can verify it, so the client treats it as opaque.
///
/// ```
/// # use cmtp_client_core as cmtp_client;
/// use cmtp_client::Token;
///
/// assert!(Token::new("").is_err());
/// assert_eq!(format!("{:?}", Token::new("a.b.c")?), "Token(…)");
/// # Ok::<(), cmtp_client::TokenError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    bytes: Bytes,
    digest: Digest,
}

impl Token {
    /// Parses a token. Ignores whitespace and quotes around it.
    ///
    /// # Errors
    /// [`TokenError`] if the token is empty, is too long, or has whitespace inside.
    pub fn new(text: &str) -> Result<Self, TokenError> {
        let text = text::value(text);
        // [FRM-18] A token MUST NOT be empty or longer than `token-max`.
        if text.is_empty() {
            return Err(TokenError::Empty);
        }
        if text.contains(char::is_whitespace) {
            return Err(TokenError::Whitespace);
        }
        if text.len() as u64 > limits::TOKEN_MAX {
            return Err(TokenError::TooLong { length: text.len() });
        }
        Ok(Self {
            digest: Digest::of(text.as_bytes()),
            bytes: Bytes::copy_from_slice(text.as_bytes()),
        })
    }

    /// Resolves a token argument, which is either the token itself or `@FILE`.
    ///
    /// # Errors
    /// [`TextError`] if the file can't be read.
    pub fn given(text: &str) -> Result<String, TextError> {
        match text.strip_prefix('@') {
            Some(path) => text::read(Path::new(path), FILE_MAX),
            None => Ok(text.to_owned()),
        }
    }

    /// Returns the SHA-256 digest of the token.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the subject's DID (`sub`). The claim is not verified, so use it only as a hint.
    pub fn unverified_subject(&self) -> Option<String> {
        self.unverified_claim("sub")?.as_str().map(str::to_owned)
    }

    /// Returns the issuing node's DID (`iss`), unverified.
    pub fn unverified_issuer(&self) -> Option<String> {
        self.unverified_claim("iss")?.as_str().map(str::to_owned)
    }

    /// Returns the expiry (`exp`) in seconds since 1970, unverified.
    pub fn unverified_expiry(&self) -> Option<u64> {
        self.unverified_claim("exp")?.as_u64()
    }

    /// Returns the issue time (`iat`) in seconds since 1970, unverified.
    pub(crate) fn unverified_begin(&self) -> Option<u64> {
        self.unverified_claim("iat")?.as_u64()
    }

    /// Returns the token in its wire form.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    fn unverified_claim(&self, name: &str) -> Option<serde_json::Value> {
        let claims = self.bytes.split(|&byte| byte == b'.').nth(1)?;
        let claims = BASE64URL_NOPAD.decode(claims).ok()?;
        let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
        claims.get(name).cloned()
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// An error from parsing a [`Token`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The token is empty.
    #[error("the token is empty")]
    Empty,
    /// The text has more than a token, or was wrapped.
    #[error("the token has a space or a line break; pass it on one line, and without `Bearer`")]
    Whitespace,
    /// The token exceeds the protocol's size limit.
    #[error("the token is {length} bytes long; the limit is {}", limits::TOKEN_MAX)]
    TooLong {
        /// The token's length in bytes.
        length: usize,
    },
}

/// Both forms of the AUTH frame for one token and connection, signed and encoded once.
#[derive(Debug)]
pub(crate) struct Credentials {
    token: Token,
    identity: Arc<Identity>,
    /// What the proof of possession signs.
    payload: Vec<u8>,
    shown: OnceCell<Bytes>,
    known: Bytes,
}

impl Credentials {
    /// Creates the credentials for `token` on the connection with this exporter value.
    pub(crate) fn new(
        token: &Token,
        identity: &Arc<Identity>,
        exporter: &[u8; 32],
        node: &PublicKey,
    ) -> Self {
        Self {
            token: token.clone(),
            identity: Arc::clone(identity),
            // Chapter 9: E ‖ node root key 32 ‖ token digest 32.
            payload: [*exporter, node.0, token.digest.0].concat(),
            shown: OnceCell::new(),
            known: encode(Auth::Known(token.digest)),
        }
    }

    pub(crate) const fn digest(&self) -> Digest {
        self.token.digest
    }

    /// Returns the AUTH frame with token and proof. The first call signs the proof.
    pub(crate) async fn shown(&self) -> Result<Bytes, NotSigned> {
        let sign = || async {
            let proof = self.identity.sign(uses::AUTH, &self.payload).await?;
            Ok(encode(Auth::Shown { proof, token: self.token.bytes.clone() }))
        };
        self.shown.get_or_try_init(sign).await.cloned()
    }

    /// Returns the AUTH frame with only the digest.
    pub(crate) fn known(&self) -> Bytes {
        self.known.clone()
    }
}

fn encode(auth: Auth) -> Bytes {
    let mut bytes = BytesMut::new();
    Frame::Auth(auth).encode(&mut bytes);
    bytes.freeze()
}

/// Maximum size of a token file: the longest token plus white space.
pub(crate) const FILE_MAX: u64 = 2 * limits::TOKEN_MAX;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn token_has_length_limits_and_unverified_claims() {
        let claims = BASE64URL_NOPAD.encode(br#"{"sub":"did:key:zX","exp":1}"#);
        let token = Token::new(&format!(" e30.{claims}.c2ln\n")).unwrap();
        assert_eq!(token.unverified_subject().as_deref(), Some("did:key:zX"));
        assert_eq!(token.digest(), Digest::of(format!("e30.{claims}.c2ln").as_bytes()));
        for nonsense in ["x", "a.b.c", "a..c", "..."] {
            assert_eq!(Token::new(nonsense).unwrap().unverified_subject(), None);
        }
        // [FRM-18]
        assert!(Token::new(&"x".repeat(4_096)).is_ok());
        assert_eq!(Token::new(&"x".repeat(4_097)), Err(TokenError::TooLong { length: 4_097 }));
        assert_eq!(Token::new(" \n"), Err(TokenError::Empty));
        assert_eq!(Token::new("Bearer a.b.c"), Err(TokenError::Whitespace));
    }

    #[test]
    fn whitespace_and_quotes_around_a_token_are_ignored() {
        let clean = Token::new("e30.e30.c2-n_").unwrap();
        for copied in ["e30.e30.c2-n_\r\n", "\u{feff}e30.e30.c2-n_", "\"e30.e30.c2-n_\"\n"] {
            assert_eq!(Token::new(copied).unwrap(), clean, "{copied}");
        }
    }

    #[tokio::test]
    async fn auth_is_proved_for_one_connection_and_one_node() {
        let identity = Arc::new(Identity::from_seed(&[1; 32]).unwrap());
        let token = Token::new("t").unwrap();
        let (exporter, node) = ([7; 32], PublicKey([9; 32]));
        let credentials = Credentials::new(&token, &identity, &exporter, &node);
        let mut reader = cmtp_codec::FrameReader::new(0);
        reader.push_bytes(credentials.shown().await.unwrap());
        let Some(Frame::Auth(Auth::Shown { proof, token: shown })) = reader.next_frame().unwrap()
        else {
            unreachable!("AUTH of form 1")
        };
        assert_eq!(&shown[..], b"t");
        let payload = [[7; 32], [9; 32], token.digest().0].concat();
        assert_eq!(identity.did().verify(uses::AUTH, &payload, &proof), Ok(()));
        reader.push_bytes(credentials.known());
        let known = reader.next_frame().unwrap();
        assert_eq!(known, Some(Frame::Auth(Auth::Known(token.digest()))));
    }
}
