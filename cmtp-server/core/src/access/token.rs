//! Minting and verification of the node's tokens. See `cmtp-spec/spec/10-admission.md`.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::session::GrantName;
use cmtp_codec::token::{Claims, NodeToken, NodeTokenError};
use cmtp_codec::{Fqmn, Pattern, PublicKey, Scope, SignatureError};
use cmtp_policy::Subject;
use cmtp_server_store::clock::Micros;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{KeyUse, binding, limits};
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header};

use crate::access::peers::Peer;

/// The holder, scope and lifetime of a token to mint.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The key that may use the token.
    pub to: PublicKey,
    /// The targets that the token covers.
    pub scope: Scope,
    /// The token's lifetime, rounded down to whole seconds.
    pub lifetime: Duration,
}

impl Grant {
    /// Mints the token, valid from `now` (seconds since 1970).
    ///
    /// # Errors
    /// [`MintError`].
    pub fn mint(&self, keys: &NodeKeys, now: u64) -> Result<String, MintError> {
        let lifetime = self.lifetime.as_secs();
        // [ADM-4] exp − iat MUST be at most `token-lifetime-max`.
        if lifetime == 0 || lifetime > limits::TOKEN_LIFETIME_MAX {
            return Err(MintError::Lifetime { lifetime });
        }
        let mut id = [0; 16];
        aws_lc_rs::rand::fill(&mut id).map_err(|_no_entropy| SignatureError::Mismatch)?;
        let id = format!("{}{}", binding::OPERATOR_TOKEN, BASE64URL_NOPAD.encode(&id));
        mint(keys, &self.to, &self.scope, now..now + lifetime, id)
    }
}

/// Mints a token for the holder `to`. `validity` is in seconds since 1970.
pub(crate) fn mint(
    keys: &NodeKeys,
    to: &PublicKey,
    scope: &Scope,
    validity: Range<u64>,
    id: String,
) -> Result<String, MintError> {
    let claims = Claims {
        holder: *to,
        id,
        scope: scope.clone(),
        issued: validity.start,
        not_before: validity.start,
        expires: validity.end,
    };
    let mut header = Header::new(Algorithm::EdDSA);
    header.typ = Some(binding::TOKEN_TYPE.to_owned());
    header.kid = Some(keys.token_key().public().multibase());
    let signer = EncodingKey::from_ed_der(&keys.token_key().to_pkcs8()?);
    let token = jsonwebtoken::encode(&header, &claims.payload(&keys.public()), &signer)?;
    // [ADM-5] The token is at most `token-max` bytes.
    if token.len() as u64 > limits::TOKEN_MAX { Err(MintError::TooLong) } else { Ok(token) }
}

/// An error minting a token.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MintError {
    /// The lifetime is zero or too long.
    #[error(
        "the token lifetime must be 1 to {} seconds, not {lifetime}",
        limits::TOKEN_LIFETIME_MAX
    )]
    Lifetime {
        /// The requested lifetime in seconds.
        lifetime: u64,
    },
    /// The patterns are too long.
    #[error(
        "the token would be longer than {} bytes: use fewer or wider patterns",
        limits::TOKEN_MAX
    )]
    TooLong,
    /// The crypto library failed.
    #[error("token: {0}")]
    Crypto(#[from] SignatureError),
    /// The JWT library failed.
    #[error("token: {0}")]
    Jwt(#[from] jsonwebtoken::errors::Error),
}

/// A token whose signature, issuer, audience and format are verified. Expiry is checked on each
/// request.
#[derive(Clone, Debug)]
pub struct Token {
    pub(crate) holder: PublicKey,
    id: String,
    kind: TokenKind,
    /// The node's key that signed it.
    key: PublicKey,
    scope: Scope,
    issued: u64,
    not_before: u64,
    expires: u64,
    /// For a forwarded request: the peer, and the subject that it vouches for.
    forwarded: Option<(Arc<Peer>, Arc<Subject>)>,
}

/// The way that a token was issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// By a handshake or renewal, under this grant.
    Session(GrantName),
    /// Manually, by the node's operator.
    Operator,
    /// The token was never issued. It holds the rights of one request that a peer forwarded.
    Peer,
}

impl Token {
    /// Verifies a token that a peer presented. Proof of possession is checked separately.
    pub(crate) fn verify(token: &[u8], keys: &NodeKeys, now: u64) -> Result<Self, TokenError> {
        let token = NodeToken::read(token)?;
        let key = find_key(&token.kid, keys, now)?;
        check_signature(&token, &key)?;
        let Claims { holder, id, scope, issued, not_before, expires } =
            token.claims(&keys.public())?;
        let kind = GrantName::of_jti(&id).map_or(TokenKind::Operator, TokenKind::Session);
        Ok(Self { holder, id, kind, key, scope, issued, not_before, expires, forwarded: None })
    }

    /// Returns the rights of `holder`, whose request `peer` has forwarded. They last until the
    /// peer's settings change.
    pub(crate) fn forwarded(holder: PublicKey, peer: Arc<Peer>, vouched: Subject) -> Self {
        let key = peer.settings.did;
        Self {
            holder,
            id: format!("{PEER_TOKEN}{}", key.multibase()),
            kind: TokenKind::Peer,
            key,
            scope: peer.scope.clone(),
            issued: 0,
            not_before: 0,
            expires: u64::MAX,
            forwarded: Some((peer, Arc::new(vouched))),
        }
    }

    /// Returns the peer that forwarded the request, if one did.
    pub(crate) fn peer(&self) -> Option<&Arc<Peer>> {
        self.forwarded.as_ref().map(|(peer, _)| peer)
    }

    /// Returns the subject that a peer vouches for.
    pub(crate) fn vouched(&self) -> Option<&Arc<Subject>> {
        self.forwarded.as_ref().map(|(_, subject)| subject)
    }

    /// Whether the token is valid at `now`, microseconds since 1970.
    pub(crate) fn is_valid_at(&self, now: u64) -> bool {
        // [ADM-4] A token is valid while nbf ≤ now < exp, without leeway.
        (self.not_before..self.expires).contains(&Micros(now).seconds())
    }

    /// Returns the `jti` claim.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    pub(crate) const fn kind(&self) -> TokenKind {
        self.kind
    }

    /// Returns the `iat` claim, in seconds since 1970.
    pub(crate) const fn issued_at(&self) -> u64 {
        self.issued
    }

    /// [NKY-8] Whether the signing key is still one of the node's token keys at `now`.
    pub(crate) fn has_current_key(&self, keys: &NodeKeys, now: u64) -> bool {
        keys.list().allows(KeyUse::TOKEN, &self.key, now)
    }

    /// Returns the start of validity, in microseconds since 1970.
    pub(crate) const fn valid_from(&self) -> u64 {
        Micros::from_seconds(self.not_before).0
    }

    /// Returns the expiry, in microseconds since 1970.
    pub(crate) const fn expires_at(&self) -> u64 {
        Micros::from_seconds(self.expires).0
    }

    /// Returns the token's scope.
    pub(crate) const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The pattern that covers `target`: `[ADM-7]`.
    pub(crate) fn covering<'a>(&'a self, target: &'a Fqmn) -> Option<&'a Pattern> {
        self.scope.covering(target).next()
    }
}

/// The reason that a token was rejected. Not sent to the peer: `[STA-3]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The token is longer than `token-max`.
    #[error("too long")]
    TooLong,
    /// The token has padding, stray bits, the wrong alphabet or the wrong number of parts.
    #[error("not three parts of canonical base64url")]
    Encoding,
    /// The header has an unexpected member or value, such as an unknown `kid`.
    #[error("the header is not {{alg, typ, kid}} with the expected values")]
    Header,
    /// The token was signed by a node key that has been replaced.
    #[error("signed by a key that was replaced")]
    Retired,
    /// The signature is invalid.
    #[error("signed by another key")]
    Signature,
    /// A claim is missing, unknown or of the wrong type.
    #[error("claims are missing, unknown or malformed")]
    Claims,
    /// `iss` or `aud` is not this node.
    #[error("issued by, or for, another node")]
    OtherNode,
    /// `cnf` and `sub` disagree.
    #[error("cnf is not the key of sub")]
    Confirmation,
    /// `iat`, `nbf` and `exp` are inconsistent, or the lifetime is too long.
    #[error("times are out of order, or the lifetime is too long")]
    Times,
    /// `scope` has a malformed pattern or too many patterns.
    #[error("a scope pattern is malformed, or there are too many")]
    Scope,
}

impl TokenError {
    /// Returns the label under which this error is counted.
    pub const fn word(self) -> &'static str {
        match self {
            Self::TooLong => "token-too-long",
            Self::Encoding => "token-encoding",
            Self::Header => "token-header",
            Self::Retired => "token-retired",
            Self::Signature => "token-signature",
            Self::Claims => "token-claims",
            Self::OtherNode => "token-other-node",
            Self::Confirmation => "token-confirmation",
            Self::Times => "token-times",
            Self::Scope => "token-scope",
        }
    }
}

impl From<NodeTokenError> for TokenError {
    fn from(error: NodeTokenError) -> Self {
        match error {
            NodeTokenError::TooLong => Self::TooLong,
            NodeTokenError::Encoding => Self::Encoding,
            NodeTokenError::Header => Self::Header,
            NodeTokenError::Claims => Self::Claims,
            NodeTokenError::OtherNode => Self::OtherNode,
            NodeTokenError::Confirmation => Self::Confirmation,
            NodeTokenError::Times => Self::Times,
            NodeTokenError::Scope => Self::Scope,
        }
    }
}

/// Returns the key that a token's header names.
fn find_key(kid: &str, keys: &NodeKeys, now: u64) -> Result<PublicKey, TokenError> {
    // [ADM-1] Reject a `kid` that is not a token key of this node.
    let listed = keys.list().keys.iter().filter(|listed| listed.key_use == KeyUse::TOKEN);
    let mut named = listed.filter(|listed| listed.key.multibase() == kid);
    let key = named.next().ok_or(TokenError::Header)?.key;
    // [NKY-8] A token MUST be rejected unless the key list has its key as currently valid.
    keys.list().allows(KeyUse::TOKEN, &key, now).then_some(key).ok_or(TokenError::Retired)
}

fn check_signature(token: &NodeToken<'_>, key: &PublicKey) -> Result<(), TokenError> {
    let verifier = DecodingKey::from_ed_der(&key.0);
    // Verify only the signature. The library's claim checks allow leeway and lists, so the node
    // does its own, exact checks.
    let algorithm = Algorithm::EdDSA;
    match jsonwebtoken::crypto::verify(
        token.signature,
        token.signed.as_bytes(),
        &verifier,
        algorithm,
    ) {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(TokenError::Signature),
    }
}

/// The prefix of a forwarded request's token id. No token that the node issues has it.
pub(crate) const PEER_TOKEN: &str = "peer.";

#[cfg(test)]
mod tests;
