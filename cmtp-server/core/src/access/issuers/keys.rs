//! An issuer's key set: validation of its keys, and selection of the key for a token.

use std::path::PathBuf;
use std::{fmt, io};

use aws_lc_rs::signature::{self, ParsedPublicKey, VerificationAlgorithm};
use cmtp_codec::token::{OutsideToken, json_object};
use cmtp_codec::{PublicKey, SignatureError};
use cmtp_spec::limits;
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::{Map, Value};

use super::error::{IssuerError, IssuerRefusal};
use crate::config::IssuerAlgorithm;

/// Keys that tokens may be signed with.
#[derive(Debug, Default)]
pub(super) struct KeySet {
    usable: Vec<VerificationKey>,
    listed: Vec<ListedJwk>,
}

/// A usable verification key.
struct VerificationKey {
    kid: Option<String>,
    family: Family,
    /// The key's `alg`, if it is restricted to one algorithm.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

/// One key of a set, as listed for the operator.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ListedJwk {
    /// The key's `kid`.
    pub kid: Option<String>,
    /// The key's `kty`, followed by its `crv` or size.
    pub kind: String,
    /// The key's `alg`.
    pub algorithm: Option<String>,
    /// The reason that the key is ignored, or `None` if it is usable.
    pub trouble: Option<KeyTrouble>,
}

/// The key type that an algorithm requires, from the table in chapter 24.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Family {
    Rsa,
    P256,
    P384,
    Ed25519,
}

impl Family {
    const fn of(algorithm: Algorithm) -> Option<Self> {
        match algorithm {
            Algorithm::RS256
            | Algorithm::RS384
            | Algorithm::RS512
            | Algorithm::PS256
            | Algorithm::PS384
            | Algorithm::PS512 => Some(Self::Rsa),
            Algorithm::ES256 => Some(Self::P256),
            Algorithm::ES384 => Some(Self::P384),
            Algorithm::EdDSA => Some(Self::Ed25519),
            // Shared-secret algorithms, and any that a later version of the library adds.
            _ => None,
        }
    }
}

impl KeySet {
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, KeySetError> {
        // [ISS-8] A node MUST reject a key set of more than `jwks-max` bytes or `jwks-keys-max`
        // keys.
        if bytes.len() as u64 > limits::JWKS_MAX {
            return Err(KeySetError::TooLong);
        }
        // [ISS-8] A byte-order mark of UTF-8 before it is ignored.
        let json = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
        let keys = key_list(json_object(json).map_err(KeySetError::Json)?)?;
        if keys.len() as u64 > limits::JWKS_KEYS_MAX {
            return Err(KeySetError::TooMany { count: keys.len() });
        }
        let mut read = Self::default();
        for key in keys {
            let text = |name| key.get(name).and_then(Value::as_str).map(str::to_owned);
            let kind = [text("kty"), text("crv")].into_iter().flatten().collect::<Vec<_>>();
            let (kid, algorithm, mut kind) = (text("kid"), text("alg"), kind.join(" "));
            let trouble = match VerificationKey::read(key) {
                Ok(key) => {
                    kind = key.kind_with_size(kind);
                    read.usable.push(key);
                    None
                }
                Err(trouble) => Some(trouble),
            };
            read.listed.push(ListedJwk { kid, kind, algorithm, trouble });
        }
        Ok(read)
    }

    /// Lists the keys that fit none of `algorithms` as ignored.
    pub(super) fn for_algorithms(mut self, algorithms: &[IssuerAlgorithm]) -> Self {
        let listed = self.listed.iter_mut().filter(|listed| listed.trouble.is_none());
        for (listed, key) in listed.zip(&self.usable) {
            // [ISS-5] `alg` MUST be one of the issuer's algorithms.
            if !algorithms.iter().any(|it| key.fits(it.jws())) {
                listed.trouble = Some(KeyTrouble::NotAsked);
            }
        }
        self
    }

    pub(super) fn listed(&self) -> &[ListedJwk] {
        &self.listed
    }

    /// Returns the number of usable keys.
    pub(super) fn len(&self) -> usize {
        self.usable.len()
    }

    /// Verifies a token's signature with the key that it names.
    pub(super) fn verify(
        &self,
        token: &OutsideToken<'_>,
        algorithm: Algorithm,
    ) -> Result<(), IssuerRefusal> {
        let keys = self.candidates(token.kid.as_deref(), algorithm)?;
        let message = token.signed.as_bytes();
        // The library returns an error only if key and algorithm don't fit, which was ruled out
        // above.
        let verifies = |key: &&VerificationKey| {
            jsonwebtoken::crypto::verify(token.signature, message, &key.key, algorithm)
                .is_ok_and(|verifies| verifies)
        };
        if keys.iter().any(verifies) {
            return Ok(());
        }
        Err(IssuerError::Signature.with_detail(format_args!("{keys:?}, {algorithm:?}")))
    }

    /// [ISS-6] Returns the keys that fit `algorithm` and, if the token has one, match its `kid`.
    fn candidates(
        &self,
        kid: Option<&str>,
        algorithm: Algorithm,
    ) -> Result<Vec<&VerificationKey>, IssuerRefusal> {
        let is_named = |key: &&VerificationKey| kid.is_none() || key.kid.as_deref() == kid;
        let named: Vec<&VerificationKey> = self.usable.iter().filter(is_named).collect();
        let fitting: Vec<&VerificationKey> =
            named.iter().copied().filter(|it| it.fits(algorithm)).collect();
        match (named.as_slice(), fitting.len(), kid) {
            ([], _, None) => Err(IssuerError::KeyNotNamed.into()),
            ([], _, Some(kid)) => {
                let listed = self.listed.iter().find(|it| it.kid.as_deref() == Some(kid));
                Err(match listed.and_then(|listed| listed.trouble) {
                    Some(trouble) => IssuerError::UnknownKey
                        .with_detail(format_args!("kid {kid:?} is ignored: {trouble}")),
                    None => IssuerError::UnknownKey.with_detail(format_args!("kid {kid:?}")),
                })
            }
            ([key, ..], 0, _) => {
                Err(IssuerError::KeyMismatch.with_detail(format_args!("{key:?}, {algorithm:?}")))
            }
            (_, count, _) if count > CANDIDATES_MAX => Err(IssuerError::KeyAmbiguous
                .with_detail(format_args!("{count}, but the limit is {CANDIDATES_MAX}"))),
            _ => Ok(fitting),
        }
    }
}

impl VerificationKey {
    fn read(mut key: Value) -> Result<Self, KeyTrouble> {
        // [ISS-7] A node MUST NOT use a key that includes its secret part.
        if ["d", "k"].iter().any(|secret| key.get(secret).is_some()) {
            return Err(KeyTrouble::Secret);
        }
        // [ISS-5] The library knows only the older name of this algorithm.
        if let Some(name) = key.get_mut("alg").filter(|it| **it == "Ed25519") {
            *name = "EdDSA".into();
        }
        let key: Jwk = serde_json::from_value(key).map_err(|_json| KeyTrouble::Malformed)?;
        // [ISS-7] Nor a key whose `use` is not `sig`, or whose `key_ops` lacks `verify`.
        if key.common.public_key_use.is_some_and(|it| it != PublicKeyUse::Signature) {
            return Err(KeyTrouble::Use);
        }
        if key.common.key_operations.is_some_and(|all| !all.contains(&KeyOperations::Verify)) {
            return Err(KeyTrouble::Operations);
        }
        let (family, decoded) = public_key(&key.algorithm)?;
        let algorithm = match key.common.key_algorithm {
            None => None,
            Some(own) => Some(Algorithm::try_from(own).map_err(|_other| KeyTrouble::Algorithm)?),
        };
        if algorithm.is_some_and(|own| Family::of(own) != Some(family)) {
            return Err(KeyTrouble::Algorithm);
        }
        Ok(Self { kid: key.common.key_id, family, algorithm, key: decoded })
    }

    /// [ISS-7] Returns whether the key's `kty`, `crv` and optional `alg` match `algorithm`.
    fn fits(&self, algorithm: Algorithm) -> bool {
        Family::of(algorithm) == Some(self.family)
            && self.algorithm.is_none_or(|own| own == algorithm)
    }

    fn kind_with_size(&self, kind: String) -> String {
        match self.key.kind() {
            jsonwebtoken::DecodingKeyKind::RsaModulusExponent { n, .. } => {
                format!("{kind} {}", bits(n))
            }
            jsonwebtoken::DecodingKeyKind::SecretOrDer(_) => kind,
        }
    }
}

impl fmt::Debug for VerificationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kid, family) = (self.kid.as_deref().unwrap_or_default(), self.family);
        match self.algorithm {
            Some(own) => write!(f, "kid {kid:?} ({family:?}, for {own:?} only)"),
            None => write!(f, "kid {kid:?} ({family:?})"),
        }
    }
}

/// Returns the keys of a set. A bare JWK is accepted as a set of one.
fn key_list(mut set: Map<String, Value>) -> Result<Vec<Value>, KeySetError> {
    match set.remove("keys") {
        Some(Value::Array(keys)) => Ok(keys),
        None if set.contains_key("kty") => Ok(vec![Value::Object(set)]),
        None => match set.get("jwks_uri").and_then(Value::as_str) {
            Some(url) => Err(KeySetError::Discovery { url: url.to_owned() }),
            None => Err(KeySetError::NoList),
        },
        Some(_) => Err(KeySetError::NoList),
    }
}

/// An error loading or parsing a key set.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeySetError {
    /// The file can't be read.
    #[error("key set {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The request failed or timed out.
    #[error("key set: {0}")]
    Http(#[from] cmtp_base::HttpError),
    /// The server responded with a status other than 200.
    #[error("key set: the server responded with HTTP status {status}{}", hint(*status))]
    Status {
        /// The status.
        status: u16,
    },
    /// The key set is larger than `jwks-max`.
    #[error("key set: longer than {} bytes", limits::JWKS_MAX)]
    TooLong,
    /// The key set has more than `jwks-keys-max` keys.
    #[error("key set: {count} keys, but the limit is {}", limits::JWKS_KEYS_MAX)]
    TooMany {
        /// The number of keys.
        count: usize,
    },
    /// The content is not a JSON object with unique members.
    #[error("key set: {0}; expected a JWK Set, {{\"keys\": […]}}")]
    Json(serde_json::Error),
    /// The content is an OpenID Connect discovery document.
    #[error("key set: found the issuer's discovery document; its keys are at {url}")]
    Discovery {
        /// The document's `jwks_uri`.
        url: String,
    },
    /// A key file of an IRMA provider is unreadable or invalid.
    #[error("{problem}")]
    IrmaFile {
        /// The file, the problem and the fix.
        problem: String,
    },
    /// The object has no `keys` array.
    #[error(
        "key set: missing the list `keys`; expected a JWK Set, {{\"keys\": […]}}, which OpenID \
         Connect providers publish at jwks_uri"
    )]
    NoList,
    /// The fetch thread could not be spawned.
    #[error("cannot start a thread to fetch keys: {0}")]
    Thread(io::Error),
}

const fn hint(status: u16) -> &'static str {
    match status {
        300..=399 => "; redirects are not followed, so configure the final URL",
        404 => "; the URL is `jwks_uri` in the issuer's /.well-known/openid-configuration",
        _ => "",
    }
}

/// The reason that a key in a set is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyTrouble {
    /// A member is missing or has the wrong type.
    #[error("not a valid JWK")]
    Malformed,
    /// The key includes its secret part, `d` or `k`.
    #[error(
        "the key includes its secret, which is exposed to every reader of the set; replace the \
         key, and publish only public keys"
    )]
    Secret,
    /// `use` is not `sig`.
    #[error("use is not sig")]
    Use,
    /// `key_ops` lacks `verify`.
    #[error("key_ops lacks verify")]
    Operations,
    /// `alg` is not a signature algorithm for this key type.
    #[error("alg is not a signature algorithm for this key type")]
    Algorithm,
    /// The key fits none of the configured `algorithms`.
    #[error("the key fits none of the algorithms configured for this issuer")]
    NotAsked,
    /// `kty` or `crv` is not supported.
    #[error("unsupported key type; expected RSA, EC P-256, EC P-384 or OKP Ed25519")]
    Kind,
    /// A number is not base64url, or has the wrong length.
    #[error("a key parameter is not base64url or has the wrong length")]
    Number,
    /// The RSA modulus is too small or too large.
    #[error("the RSA key has {bits} bits; expected 2,048 to 8,192")]
    RsaSize {
        /// The size of the modulus in bits.
        bits: usize,
    },
    /// The RSA exponent is 1 or even. With 1, anyone could forge a signature.
    #[error("the RSA exponent is 1 or even")]
    Exponent,
    /// The EC point is not on its curve.
    #[error("the key is not a point on its curve")]
    Point,
    /// The Ed25519 key is invalid.
    #[error("{0}")]
    Ed25519(SignatureError),
}

fn public_key(key: &AlgorithmParameters) -> Result<(Family, DecodingKey), KeyTrouble> {
    match key {
        AlgorithmParameters::RSA(rsa) => {
            let n = integer(&rsa.n)?;
            let e = integer(&rsa.e)?;
            let bits = bits(&n);
            // [ISS-7] Reject an RSA key of less than 2,048 or more than 8,192 bits.
            if !(RSA_BITS_MIN..=RSA_BITS_MAX).contains(&bits) {
                return Err(KeyTrouble::RsaSize { bits });
            }
            // [ISS-7] Reject an exponent that is 1 or even.
            if e == [1] || e.last().is_none_or(|last| last % 2 == 0) {
                return Err(KeyTrouble::Exponent);
            }
            Ok((Family::Rsa, DecodingKey::from_rsa_raw_components(&n, &e)))
        }
        AlgorithmParameters::EllipticCurve(ec) => {
            let (family, size, algorithm): (_, _, &'static dyn VerificationAlgorithm) =
                match ec.curve {
                    EllipticCurve::P256 => (Family::P256, 32, &signature::ECDSA_P256_SHA256_FIXED),
                    EllipticCurve::P384 => (Family::P384, 48, &signature::ECDSA_P384_SHA384_FIXED),
                    _ => return Err(KeyTrouble::Kind),
                };
            let x = coordinate(&ec.x, size)?;
            let y = coordinate(&ec.y, size)?;
            let point = [&[UNCOMPRESSED][..], &x, &y].concat();
            // [ISS-7] Reject a point that is not on its curve.
            ParsedPublicKey::new(algorithm, &point).map_err(|_rejected| KeyTrouble::Point)?;
            Ok((family, DecodingKey::from_ec_der(&point)))
        }
        AlgorithmParameters::OctetKeyPair(pair) if pair.curve == EllipticCurve::Ed25519 => {
            let key = decode(&pair.x)?.try_into().map_err(|_length| KeyTrouble::Number)?;
            // [ISS-7] Reject an Ed25519 key that fails the checks of chapter 5.
            PublicKey(key).check().map_err(KeyTrouble::Ed25519)?;
            Ok((Family::Ed25519, DecodingKey::from_ed_der(&key)))
        }
        _ => Err(KeyTrouble::Kind),
    }
}

/// Decodes a coordinate to `size` bytes. Some libraries omit its leading zeros.
fn coordinate(text: &str, size: usize) -> Result<Vec<u8>, KeyTrouble> {
    let digits = integer(text)?;
    let zeros = size.checked_sub(digits.len()).ok_or(KeyTrouble::Number)?;
    Ok([vec![0; zeros], digits].concat())
}

/// Decodes a big-endian integer, without its leading zero bytes.
fn integer(text: &str) -> Result<Vec<u8>, KeyTrouble> {
    Ok(decode(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// [ISS-7] Decodes Base64 in either alphabet, with or without padding.
fn decode(text: &str) -> Result<Vec<u8>, KeyTrouble> {
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_malformed| KeyTrouble::Number)
}

/// Returns the bit length of a big-endian number without leading zero bytes.
fn bits(number: &[u8]) -> usize {
    let first = number.first().map_or(0, |first| first.leading_zeros() as usize);
    (number.len() * 8).saturating_sub(first)
}

/// [ISS-6] Maximum number of keys to try for one signature. Several can match if an issuer omits or
/// reuses `kid`.
const CANDIDATES_MAX: usize = 8;
const RSA_BITS_MIN: usize = 2_048;
const RSA_BITS_MAX: usize = 8_192;
/// Prefix of an uncompressed point: SEC 1, section 2.3.3.
const UNCOMPRESSED: u8 = 4;
