//! Errors for an identity provider's tokens.

use std::fmt;

use cmtp_codec::token::OutsideTokenError;

/// The reason that an identity provider's token was rejected. Not sent to the peer: `[ISS-15]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum IssuerError {
    /// The token is longer than `outside-token-max`.
    #[error("too long")]
    TooLong,
    /// The token has padding, stray bits, the wrong alphabet or the wrong number of parts.
    #[error("not three parts of canonical base64url")]
    Encoding,
    /// The header or claims are not a JSON object, or have a duplicate member.
    #[error("the header or claims are not a JSON object, or have a duplicate member")]
    Json,
    /// The header has a member that would supply a key or change what is signed.
    #[error("the header has a forbidden member")]
    Header,
    /// `typ` names another kind of JWT.
    #[error("typ is neither JWT nor at+jwt")]
    Type,
    /// `iss` is not a trusted issuer.
    #[error("issued by another issuer")]
    Issuer,
    /// `alg` is not allowed for this issuer.
    #[error("alg is not one of the issuer's algorithms")]
    Algorithm,
    /// The issuer's keys have not been fetched yet, or not for a day.
    #[error("the issuer's keys have not been fetched yet, or not for a day")]
    NoKeys,
    /// `kid` matches no usable key.
    #[error("the issuer has no such key")]
    UnknownKey,
    /// The token has no `kid`, and the issuer has no usable key.
    #[error("the token has no kid, and the issuer has no usable key")]
    KeyNotNamed,
    /// The key is of another type, or for another algorithm.
    #[error("the key named by kid does not match alg")]
    KeyMismatch,
    /// Too many keys match the token.
    #[error("too many of the issuer's keys match the token")]
    KeyAmbiguous,
    /// The signature is invalid.
    #[error("the signature is invalid")]
    Signature,
    /// `aud` does not include the configured audience.
    #[error("issued for another audience")]
    Audience,
    /// The token was issued to a client that is neither the audience nor listed.
    #[error("issued to another client")]
    Client,
    /// A token for a login was used at a shared door, or the reverse.
    #[error("issued for another purpose")]
    Purpose,
    /// The claim that names the user is missing or too long.
    #[error("it names no user")]
    User,
    /// `iat` or `exp` is missing, or `iat`, `exp` or `nbf` is malformed.
    #[error("a time claim is missing or is not in seconds since 1970")]
    Times,
    /// `exp` has passed.
    #[error("expired")]
    Expired,
    /// `iat` or `nbf` is in the future.
    #[error("not valid yet; the clocks may differ")]
    NotYet,
    /// The token is older than `max-age`.
    #[error("older than max-age")]
    TooOld,
    /// `nonce` does not match the persona.
    #[error("the nonce does not match the persona")]
    Nonce,
    /// The groups claim is malformed.
    #[error("the groups claim is neither a plain string nor a list of plain strings")]
    Groups,
    /// An attribute's claim is malformed.
    #[error("an attribute claim is not a plain string, an integer or a boolean")]
    Attribute,
    /// The groups or attributes exceed the limits of a grant.
    #[error("groups or attributes are too many or too long")]
    Excess,
    /// Two tokens are from the same issuer.
    #[error("more than one token from the same issuer")]
    Repeated,
    /// Two issuers disagree on an attribute.
    #[error("two issuers disagree on an attribute")]
    Conflict,
    /// The IRMA result is of a disclosure or an issuance.
    #[error("not the result of a signature session")]
    IrmaKind,
    /// The IRMA session did not finish.
    #[error("the IRMA session did not finish")]
    IrmaStatus,
    /// The IRMA server rejected the wallet's proof.
    #[error("the wallet's proof is not valid")]
    IrmaProof,
    /// The wallet signed something else.
    #[error("the signed text is not a login text")]
    IrmaText,
    /// The login text names another node.
    #[error("signed for another node")]
    IrmaNode,
    /// The login text names another persona.
    #[error("signed for another persona")]
    IrmaPersona,
    /// The login text has another connection's code.
    #[error("signed for another connection")]
    IrmaConnection,
    /// A credential or attribute is missing, repeated or unusable.
    #[error("a credential or attribute is not disclosed as configured")]
    IrmaAttribute,
}

impl IssuerError {
    /// Returns the label under which this error is counted.
    pub const fn word(self) -> &'static str {
        match self {
            Self::TooLong => "outside-too-long",
            Self::Encoding => "outside-encoding",
            Self::Json => "outside-json",
            Self::Header => "outside-header",
            Self::Type => "outside-type",
            Self::Issuer => "outside-issuer",
            Self::Algorithm => "outside-algorithm",
            Self::NoKeys => "outside-no-keys",
            Self::UnknownKey => "outside-unknown-key",
            Self::KeyNotNamed => "outside-key-not-named",
            Self::KeyMismatch => "outside-key-mismatch",
            Self::KeyAmbiguous => "outside-key-ambiguous",
            Self::Signature => "outside-signature",
            Self::Audience => "outside-audience",
            Self::Client => "outside-client",
            Self::Purpose => "outside-purpose",
            Self::User => "outside-user",
            Self::Times => "outside-times",
            Self::Expired => "outside-expired",
            Self::NotYet => "outside-not-yet",
            Self::TooOld => "outside-too-old",
            Self::Nonce => "outside-nonce",
            Self::Groups => "outside-groups",
            Self::Attribute => "outside-attribute",
            Self::Excess => "outside-excess",
            Self::Repeated => "outside-repeated",
            Self::Conflict => "outside-conflict",
            Self::IrmaKind => "outside-irma-kind",
            Self::IrmaStatus => "outside-irma-status",
            Self::IrmaProof => "outside-irma-proof",
            Self::IrmaText => "outside-irma-text",
            Self::IrmaNode => "outside-irma-node",
            Self::IrmaPersona => "outside-irma-persona",
            Self::IrmaConnection => "outside-irma-connection",
            Self::IrmaAttribute => "outside-irma-attribute",
        }
    }

    /// Returns whether a newer key set could make the token valid.
    pub(super) const fn depends_on_keys(self) -> bool {
        matches!(
            self,
            Self::NoKeys
                | Self::UnknownKey
                | Self::KeyNotNamed
                | Self::KeyMismatch
                | Self::KeyAmbiguous
                | Self::Signature
        )
    }

    /// Attaches the offending values.
    pub(super) fn with_detail(self, detail: impl fmt::Display) -> IssuerRefusal {
        let detail = detail.to_string();
        // The detail quotes the token, so its length is limited.
        let end = detail.char_indices().nth(DETAIL_MAX).map_or(detail.len(), |(at, _)| at);
        let cut = if end < detail.len() { "…" } else { "" };
        let detail = format!("{}{cut}", detail.get(..end).unwrap_or_default());
        IssuerRefusal { error: self, detail }
    }
}

/// An [`IssuerError`] with the offending values, for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerRefusal {
    /// The failed check.
    pub error: IssuerError,
    /// The values involved, some taken from the token. May be empty.
    pub detail: String,
}

impl From<IssuerError> for IssuerRefusal {
    fn from(error: IssuerError) -> Self {
        Self { error, detail: String::new() }
    }
}

impl From<OutsideTokenError> for IssuerRefusal {
    fn from(error: OutsideTokenError) -> Self {
        match error {
            OutsideTokenError::TooLong(detail) => IssuerError::TooLong.with_detail(detail),
            OutsideTokenError::Encoding(detail) => IssuerError::Encoding.with_detail(detail),
            OutsideTokenError::Json(detail) => IssuerError::Json.with_detail(detail),
            OutsideTokenError::Header(detail) => IssuerError::Header.with_detail(detail),
            OutsideTokenError::Type(detail) => IssuerError::Type.with_detail(detail),
        }
    }
}

impl fmt::Display for IssuerRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.detail.as_str() {
            "" => self.error.fmt(f),
            detail => write!(f, "{}: {detail}", self.error),
        }
    }
}

impl std::error::Error for IssuerRefusal {}

/// Maximum length of a detail, in characters.
const DETAIL_MAX: usize = 400;
