//! Signed audit reports: C2SP signed notes that list an audit's coverage and findings.

use data_encoding::BASE64;

use crate::key::{PublicKey, Signature, SigningKey};
use crate::log::{NoteKind, VerifierKey, VerifierKeyError};

/// A report whose signature is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SignedReport<'a> {
    /// The key that signed it. Anyone can sign a report, so compare it with the auditor's.
    pub signer: PublicKey,
    /// The version in its first line.
    pub version: u32,
    /// Its other lines.
    pub lines: &'a str,
}

impl SignedReport<'_> {
    /// The version that [`sign_report`] writes.
    pub const VERSION: u32 = 1;

    /// Returns whether `file` claims to be a report.
    pub fn is_in(file: &[u8]) -> bool {
        file.starts_with(PREFIX.as_bytes())
    }
}

/// Signs `lines` as an audit report.
///
/// A fixed first line provides domain separation from everything else that the key signs.
///
/// # Errors
/// Returns [`VerifierKeyError`] if the key is unusable.
pub fn sign_report(lines: &str, key: &SigningKey) -> Result<String, VerifierKeyError> {
    sign_text(
        &format!("{PREFIX}{}\n{}\n", SignedReport::VERSION, lines.trim_end_matches('\n')),
        key,
    )
}

/// [AUD-12] Verifies a report of any version. Returns `None` if it is malformed or altered.
pub fn read_report(note: &str) -> Option<SignedReport<'_>> {
    let (text, signature) = note.rsplit_once(&format!("\n\n{DASH}"))?;
    let (name, bytes) = signature.strip_suffix('\n')?.split_once(' ')?;
    let signer: PublicKey = name.parse().ok()?;
    let by = VerifierKey::new(name, NoteKind::Ed25519, signer).ok()?;
    let bytes = BASE64.decode(bytes.as_bytes()).ok()?;
    let (id, signature) = bytes.split_first_chunk::<4>()?;
    let signature = Signature(signature.try_into().ok()?);
    let signed = note.get(..=text.len())?;
    let (version, lines) = text.strip_prefix(PREFIX)?.split_once('\n')?;
    let is_valid =
        *id == by.id().to_be_bytes() && signer.verify_bytes(signed.as_bytes(), &signature).is_ok();
    is_valid.then_some(SignedReport { signer, version: version.parse().ok()?, lines })
}

fn sign_text(text: &str, key: &SigningKey) -> Result<String, VerifierKeyError> {
    let by = VerifierKey::new(key.public().to_string(), NoteKind::Ed25519, key.public())?;
    let mut bytes = by.id().to_be_bytes().to_vec();
    bytes.extend(key.sign_bytes(text.as_bytes()).0);
    Ok(format!("{text}\n{DASH}{} {}\n", by.name(), BASE64.encode(&bytes)))
}

/// The first line, without its version.
const PREFIX: &str = "cmtp audit report v";
/// Prefix of a signature line in a note.
const DASH: &str = "\u{2014} ";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_report_verifies_only_if_unchanged() {
        // [AUD-12]
        let key = SigningKey::from_seed(&[5; 32]).unwrap();
        let signer = key.public();
        let lines = "verdict sound\nentries 5";
        let note = sign_report(lines, &key).unwrap();
        assert!(note.starts_with(&format!("cmtp audit report v1\n{lines}\n\n\u{2014} {signer} ")));
        assert_eq!(read_report(&note), Some(SignedReport { signer, version: 1, lines }));
        let older = sign_text(&format!("cmtp audit report v0\n{lines}\n"), &key).unwrap();
        assert_eq!(read_report(&older), Some(SignedReport { signer, version: 0, lines }));
        let other = SigningKey::from_seed(&[6; 32]).unwrap().public().to_string();
        for (from, to) in [("5", "6"), ("report v1", "report v0"), (&signer.to_string(), &other)] {
            assert_eq!(read_report(&note.replacen(from, to, 1)), None, "{from}");
        }
        assert_eq!(read_report(note.trim_end()), None);
        assert_eq!(read_report(""), None);
    }
}
