//! Signed audit reports: C2SP signed notes that list an audit's coverage and findings.

use data_encoding::BASE64;

use crate::key::{PublicKey, Signature, SigningKey};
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

/// Verifies a report and returns its signer and lines, or `None` if it is malformed or altered.
pub fn read_report(note: &str) -> Option<(PublicKey, &str)> {
    let (text, signature) = note.rsplit_once(&format!("\n\n{DASH}"))?;
    let (name, bytes) = signature.strip_suffix('\n')?.split_once(' ')?;
    let key: PublicKey = name.parse().ok()?;
    let by = VerifierKey::new(name, NoteKind::Ed25519, key).ok()?;
    let bytes = BASE64.decode(bytes.as_bytes()).ok()?;
    let (id, signature) = bytes.split_first_chunk::<4>()?;
    let signature = Signature(signature.try_into().ok()?);
    let signed = note.get(..text.len() + 1)?;
    let lines = text.strip_prefix(FIRST_LINE)?.strip_prefix('\n')?;
    let is_good =
        *id == by.id().to_be_bytes() && key.verify_bytes(signed.as_bytes(), &signature).is_ok();
    is_good.then_some((key, lines))
}

const FIRST_LINE: &str = "cmtp audit report v0";
/// Prefix of a signature line in a note.
const DASH: &str = "\u{2014} ";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn report_verifies_only_if_unchanged() {
        // [AUD-12]
        let key = SigningKey::from_seed(&[5; 32]).unwrap();
        let note = sign_report("verdict sound\nentries 5\n", &key).unwrap();
        assert_eq!(read_report(&note), Some((key.public(), "verdict sound\nentries 5")));
        let other = SigningKey::from_seed(&[6; 32]).unwrap().public().to_string();
        for (from, to) in
            [("5", "6"), ("report v0", "report v1"), (&key.public().to_string(), &other)]
        {
            assert_eq!(read_report(&note.replacen(from, to, 1)), None, "{from}");
        }
        assert_eq!(read_report(note.trim_end()), None);
        assert_eq!(read_report(""), None);
    }
}
