//! Signed audit reports: C2SP signed notes that list an audit's coverage and findings.

use data_encoding::BASE64;

use crate::key::SigningKey;
use crate::log::{NoteKind, VerifierKey, VerifierKeyError};

/// Signs `lines` as an audit report.
///
/// A fixed first line provides domain separation from everything else that the key signs.
///
/// # Errors
/// Returns [`VerifierKeyError`] if the key is unusable.
pub fn sign_report(lines: &str, key: &SigningKey) -> Result<String, VerifierKeyError> {
    let by = VerifierKey::new(key.public().to_string(), NoteKind::Ed25519, key.public())?;
    let text = format!("{FIRST_LINE}\n{}\n", lines.trim_end_matches('\n'));
    let mut bytes = by.id().to_be_bytes().to_vec();
    bytes.extend(key.sign_bytes(text.as_bytes()).0);
    Ok(format!("{text}\n{DASH}{} {}\n", by.name(), BASE64.encode(&bytes)))
}

const FIRST_LINE: &str = "cmtp audit report v0";
/// Prefix of a signature line in a note.
const DASH: &str = "\u{2014} ";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::key::Signature;

    #[test]
    fn a_report_is_a_signed_note() {
        // [AUD-12]
        let key = SigningKey::from_seed(&[5; 32]).unwrap();
        let note = sign_report("verdict sound\nentries 5\n", &key).unwrap();
        let text = "cmtp audit report v0\nverdict sound\nentries 5\n";
        let line = note.strip_prefix(&format!("{text}\n\u{2014} {} ", key.public())).unwrap();
        let bytes = BASE64.decode(line.strip_suffix('\n').unwrap().as_bytes()).unwrap();
        let (id, signature) = bytes.split_at(4);
        let by = VerifierKey::new(key.public().to_string(), NoteKind::Ed25519, key.public());
        assert_eq!(id, by.unwrap().id().to_be_bytes());
        let signature = Signature(signature.try_into().unwrap());
        assert!(key.public().verify_bytes(text.as_bytes(), &signature).is_ok());
    }
}
