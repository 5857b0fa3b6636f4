//! [ARC-6] Tries the requests that erasure depends on, before any key is written.

use std::sync::LazyLock;

use cmtp_client_audit::archive::{ArchiveError, Bucket, Tag};
use uuid::Uuid;

use crate::upload::UploadError;

/// Fails unless `keys` forgets what is overwritten, honours conditions, lists and deletes.
pub fn check_key_storage(keys: &Bucket) -> Result<(), UploadError> {
    // Two processes must not disturb each other, and one that keeps failing must leave only one object.
    static STEM: LazyLock<String> = LazyLock::new(|| format!("probe-{}", Uuid::now_v7()));
    if keys.keeps_versions()? {
        return Err(UploadError::Versioned(keys.url().to_string()));
    }
    let name = format!("{}.tmp", *STEM);
    let checked = check_conditions(keys, &name).and_then(|()| check_listing(keys, &STEM, &name));
    let deleted = keys.delete([name.clone()]);
    checked?;
    deleted?;
    if keys.get(&name)?.is_some() {
        return Err(keys.failure("the storage still serves an object after DeleteObject").into());
    }
    Ok(())
}

/// Fails if the write that returned `written` has kept the earlier content.
pub(super) fn check_unversioned(keys: &Bucket, written: &Tag) -> Result<(), UploadError> {
    if keys.has_kept_version(written)? {
        return Err(UploadError::Versioned(keys.url().to_string()));
    }
    Ok(())
}

/// Creates the object `name`. Fails unless each condition succeeds if it is true, and only then.
fn check_conditions(keys: &Bucket, name: &str) -> Result<(), UploadError> {
    let tag = match keys.replace(name, "", None) {
        // An earlier probe has left it, or a response was lost.
        Err(ArchiveError::Conflict { .. }) => {
            keys.delete([name.to_owned()])?;
            keys.replace(name, "", None)
        }
        created => created,
    };
    let tag = tag.map_err(|error| match error {
        ArchiveError::Conflict { .. } => keys.failure(
            "the storage rejects PutObject with If-None-Match after DeleteObject, so one of them does not work",
        ),
        error => error,
    })?;
    keys.replace(name, "", Some(&tag))?;
    for old in [None, Some(&Tag::unused())] {
        match keys.replace(name, "", old) {
            Err(ArchiveError::Conflict { .. }) => {}
            Err(error) => return Err(error.into()),
            Ok(_) => return Err(UploadError::Unconditional(keys.url().to_string())),
        }
    }
    Ok(())
}

/// Fails unless the listing behind `stem` starts with `name`.
fn check_listing(keys: &Bucket, stem: &str, name: &str) -> Result<(), UploadError> {
    let is_listed = || keys.list("", stem, 1).map(|first| first == [name]);
    if is_listed()? || keys.uncover("").and_then(|()| is_listed())? {
        return Ok(());
    }
    Err(keys.failure("ListObjectsV2 omits a new object, so an erasure could miss keys").into())
}
