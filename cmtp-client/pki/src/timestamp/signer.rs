//! The signature of a timestamp token (RFC 5652 section 5.6).

use cms::signed_data::{SignedAttributes, SignerIdentifier, SignerInfo};
use der::asn1::{ObjectIdentifier, OctetString};
use der::oid::db::{rfc5911, rfc5912};
use der::{Any, Encode};
use sha1::{Digest, Sha1};
use x509_cert::ext::pkix::SubjectKeyIdentifier;

use crate::algorithm::{Algorithm, Hash, Scheme};
use crate::certificate::Certificate;
use crate::signed_data::{
    SIGNING_CERTIFICATE, SIGNING_CERTIFICATE_V2, SignedData, SigningCertificate,
};
use crate::timestamp::TimestampError;

/// Verifies the one signature over `content`, and returns the certificate among `certificates` that made it.
pub(super) fn verify(
    signed: &SignedData,
    content: &[u8],
    certificates: &[Vec<u8>],
) -> Result<Certificate, TimestampError> {
    let [signer] = signed.signers.as_slice() else { return Err(TimestampError::Malformed) };
    let attributes = signer.signed_attrs.as_ref().ok_or(TimestampError::Malformed)?;
    let certificate = named(attributes, certificates)?;
    if !is_identified(signer, &certificate) {
        return Err(TimestampError::NoCertificate);
    }
    let hash = Hash::of(signer.digest_alg.oid).ok_or(TimestampError::Algorithm)?;
    let scheme = match (certificate.scheme(), signer.signature_algorithm.oid) {
        (Some(Scheme::RsaPkcs1), rfc5912::ID_RSASSA_PSS) => Scheme::RsaPss,
        (scheme, _) => scheme.ok_or(TimestampError::Algorithm)?,
    };
    let required = |oid| value(attributes, oid).ok_or(TimestampError::Malformed);
    let content_type: ObjectIdentifier = required(rfc5911::ID_CONTENT_TYPE)?.decode_as()?;
    let digest: OctetString = required(rfc5911::ID_MESSAGE_DIGEST)?.decode_as()?;
    let is_valid = content_type == signed.content.econtent_type
        && digest.as_bytes() == hash.digest(content)
        && certificate.verifies(
            Algorithm(scheme, hash),
            &attributes.to_der()?,
            signer.signature.as_bytes(),
        );
    if is_valid { Ok(certificate) } else { Err(TimestampError::Signature) }
}

/// Returns the certificate whose hash the signer has signed.
fn named(
    attributes: &SignedAttributes,
    certificates: &[Vec<u8>],
) -> Result<Certificate, TimestampError> {
    let newer = value(attributes, SIGNING_CERTIFICATE_V2);
    let ids = newer.or_else(|| value(attributes, SIGNING_CERTIFICATE));
    let ids: SigningCertificate = ids.ok_or(TimestampError::Malformed)?.decode_as()?;
    let id = ids.certificates.first().ok_or(TimestampError::Malformed)?;
    let hash = match &id.algorithm {
        Some(algorithm) => Some(Hash::of(algorithm.oid).ok_or(TimestampError::Algorithm)?),
        None => newer.map(|_| Hash::Sha256),
    };
    let digest = |der: &[u8]| hash.map_or_else(|| Sha1::digest(der).to_vec(), |it| it.digest(der));
    let found = certificates.iter().find(|der| digest(der) == id.hash.as_bytes());
    found.and_then(|der| Certificate::from_der(der).ok()).ok_or(TimestampError::NoCertificate)
}

fn is_identified(signer: &SignerInfo, certificate: &Certificate) -> bool {
    let fields = certificate.fields();
    match &signer.sid {
        SignerIdentifier::IssuerAndSerialNumber(id) => {
            id.issuer == *fields.issuer() && id.serial_number == *fields.serial_number()
        }
        SignerIdentifier::SubjectKeyIdentifier(id) => {
            matches!(fields.get_extension::<SubjectKeyIdentifier>(), Ok(Some((_, own))) if own == *id)
        }
    }
}

/// Returns the value of an attribute, unless it has none or several.
fn value(attributes: &SignedAttributes, oid: ObjectIdentifier) -> Option<&Any> {
    let mut values = attributes.iter().filter(|it| it.oid == oid).flat_map(|it| it.values.iter());
    values.next().filter(|_| values.next().is_none())
}
