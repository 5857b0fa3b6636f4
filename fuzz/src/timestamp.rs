//! Timestamp replies, certificates, revocation lists and stamp files.

mod authority;

use std::sync::LazyLock;

use cmtp_codec::stamp::{StampFile, StampSubject};
use cmtp_pki::{Certificate, RevocationList, Roots, Timestamp, TimestampError};
use cmtp_spec::limits;

/// Parses the bytes after the first, which selects their format.
///
/// - `[TSP-4]` A reply is valid for at most one imprint.
/// - Anyone can be an authority, so a `TSTInfo` or a certificate is put into a correctly signed reply.
/// - `[TSP-5]` A changed certificate is not trusted.
/// - Certificates and revocation lists that parse do so again from their DER.
/// - `[TSP-1]` A stamp file that parses survives a round trip.
pub fn timestamp(data: &[u8]) {
    let Some((format, bytes)) = data.split_first() else { return };
    match format % 5 {
        0 => reply(bytes),
        1 => info(bytes),
        2 => signer(bytes),
        3 => pki_file(bytes),
        _ => stamp_file(bytes),
    }
}

fn reply(bytes: &[u8]) {
    let Ok(timestamp) = Timestamp::verify(bytes, &IMPRINT) else { return };
    assert_eq!(Timestamp::verify(bytes, &[0; 32]).err(), Some(TimestampError::OtherImprint));
    if ROOTS.check(&timestamp).is_ok() {
        assert!(timestamp.authority().name().starts_with("CN=Fuzz "));
    }
}

fn info(bytes: &[u8]) {
    match Timestamp::verify(&authority::reply(bytes, CERTIFICATE), &IMPRINT) {
        Ok(timestamp) => {
            assert!(bytes.windows(IMPRINT.len()).any(|window| window == IMPRINT));
            assert_eq!(ROOTS.check(&timestamp), Ok(()));
        }
        Err(error) => {
            assert!(!matches!(error, TimestampError::Signature | TimestampError::NoCertificate));
        }
    }
}

fn signer(bytes: &[u8]) {
    let Ok(timestamp) = Timestamp::verify(&authority::reply(INFO, bytes), &IMPRINT) else { return };
    assert_eq!(timestamp.authority().as_der(), bytes);
    assert_eq!(ROOTS.check(&timestamp).is_ok(), bytes == CERTIFICATE);
}

fn pki_file(bytes: &[u8]) {
    let own = SAMPLE.authority();
    for certificate in Certificate::read_all(bytes).unwrap_or_default() {
        let again = Certificate::from_der(certificate.as_der()).expect("it has parsed before");
        assert_eq!(again.name(), certificate.name());
        assert!(!certificate.public_key().is_empty());
        assert!(!certificate.is_valid_at(certificate.not_after() + 1));
    }
    for list in RevocationList::read_all(bytes).unwrap_or_default() {
        let again = RevocationList::from_der(list.as_der()).expect("it has parsed before");
        assert_eq!(again.revokes(own), list.revokes(own));
        assert!(list.is_current_for(own, 0) || !list.is_current_for(own, SAMPLE.time()));
    }
    if let Ok(roots) = Roots::read(bytes) {
        assert!(matches!(roots.check(&SAMPLE), Ok(()) | Err(TimestampError::Untrusted(_))));
    }
}

fn stamp_file(bytes: &[u8]) {
    let Ok(file) = StampFile::parse(bytes) else { return };
    let written = file.to_bytes();
    // The final line break can take a file above the limit.
    if written.len() as u64 <= limits::STAMP_FILE_MAX {
        assert_eq!(StampFile::parse(&written).as_ref(), Ok(&file));
    }
    for stamp in &file.0 {
        let is_renewal = stamp.renews(&file.0[0]);
        let Some(stamped) = stamp.stamped_bytes() else { continue };
        if let StampSubject::Receipt { data, index, count, .. } = &stamp.subject {
            assert!(index < count);
            let expected = if *count == 1 { (0, 1 + data.len()) } else { (1, 65) };
            assert_eq!((stamped[0], stamped.len()), expected);
        } else {
            assert!(!is_renewal);
        }
    }
}

/// A valid timestamp. If [`authority::reply`] were wrong, no input would reach the `TSTInfo`.
static SAMPLE: LazyLock<Timestamp> = LazyLock::new(|| {
    let reply = authority::reply(INFO, CERTIFICATE);
    Timestamp::verify(&reply, &IMPRINT).expect("the samples make a valid reply")
});
static ROOTS: LazyLock<Roots> = LazyLock::new(|| {
    Roots::read(include_bytes!("../samples/root.pem")).expect("the sample is a certificate")
});

const CERTIFICATE: &[u8] = include_bytes!("../samples/p256.cer");
const INFO: &[u8] = include_bytes!("../samples/full.info");
/// The imprint of all samples.
const IMPRINT: [u8; 32] = [0x2a; 32];
