//! Keeps a damaged key of the journal from replacing the archive's good copy. No checksum covers the journal's keys.

use cmtp_client_audit::archive::{NodeArchive, Part, PartKind};
use cmtp_codec::journal::{Commit, EncryptionKeys, Hidden, Record};

use crate::upload::UploadError;

/// Replaces each key in `commits` that does not decrypt its record by the copy in `parts`, if that one does.
///
/// That includes a key that reads as destroyed. If it really is, its note destroys it in the archive too.
pub(super) fn repair_keys(
    archive: &NodeArchive,
    parts: &[Part],
    commits: &mut [Commit],
) -> Result<(), UploadError> {
    let records = commits.iter_mut().flat_map(|it| (it.first..).zip(&mut it.pieces));
    let mut unreadable = Vec::from_iter(records.filter(|(_, it)| is_unreadable(it)));
    let damaged = unreadable.iter().filter(|(_, it)| it.has_damaged_key()).count();
    for &part in parts {
        let mut own = unreadable.iter_mut().filter(|(index, _)| part.contains(*index)).peekable();
        if own.peek().is_none() {
            continue;
        }
        let object = match archive.keys.get_part(&part.name(PartKind::Keys)) {
            Err(error) if error.is_unreadable() => None,
            read => read?,
        };
        let Some(object) = object else { continue };
        let (copies, _) = object.bytes.as_chunks();
        for (index, record) in own {
            if let Some(copy) = copies.get((*index - part.first) as usize) {
                repair(record, EncryptionKeys(*copy));
            }
        }
    }
    if damaged > 0 {
        let left = unreadable.iter().filter(|(_, it)| it.has_damaged_key()).count();
        let repaired_in_archive = damaged - left;
        tracing::error!(
            damaged,
            repaired_in_archive,
            "the journal has damaged keys; check the disk"
        );
    }
    Ok(())
}

/// Returns whether a record has a ciphertext that its key does not decrypt.
fn is_unreadable(record: &Record) -> bool {
    !record.hidden.content.is_empty() && !record.is_readable()
}

fn repair(Record { hidden, entry, .. }: &mut Record, keys: EncryptionKeys) {
    let copy = Hidden { keys, ..hidden.clone() };
    let (content_key, cores_key) = hidden.keys.0.split_at_mut(EncryptionKeys::DESTROYED.len());
    if copy.content(&entry.seal).is_some() {
        content_key.copy_from_slice(keys.content());
    }
    if copy.cores(&entry.seal).is_some() {
        cores_key.copy_from_slice(keys.cores());
    }
}
