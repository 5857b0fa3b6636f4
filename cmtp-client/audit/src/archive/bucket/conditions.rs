//! Conditional writes. Some storages send an ETag in quotes, and accept it only without them.

use bytes::Bytes;
use object_store::{PutMode, UpdateVersion};

use crate::archive::bucket::{Bucket, Tag};
use crate::archive::error::ArchiveError;

/// The form of an ETag in `If-Match`.
#[derive(Clone, Copy, Debug)]
pub(super) enum TagForm {
    AsReceived,
    Unquoted,
}

impl Bucket {
    /// Writes an object if it still has the tag `old`, or without one if it does not exist. Otherwise the
    /// error is [`ArchiveError::Conflict`].
    pub fn replace(
        &self,
        name: &str,
        bytes: impl Into<Bytes>,
        old: Option<&Tag>,
    ) -> Result<Tag, ArchiveError> {
        let bytes = bytes.into();
        let Some(old) = old else { return self.write(name, bytes, PutMode::Create) };
        if let Some(form) = self.client.tag_form.get() {
            return self.write(name, bytes, form.condition(old));
        }
        for form in [TagForm::AsReceived, TagForm::Unquoted] {
            if matches!(form, TagForm::Unquoted) {
                self.check_unquoted_tags_count(name, bytes.clone())?;
            }
            match self.write(name, bytes.clone(), form.condition(old)) {
                // Nobody has changed the object, so the storage has not understood the tag.
                Err(ArchiveError::Conflict { .. }) if self.has_tag(name, old)? => {}
                written => return written.inspect(|_| _ = self.client.tag_form.set(form)),
            }
        }
        Err(self.failure(
            "the storage rejects PutObject with If-Match although the ETag is right, with and without quotes; upgrade the storage",
        ))
    }

    /// [ARC-6] Fails if the storage ignores a tag without quotes, which would let two writers succeed.
    fn check_unquoted_tags_count(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        match self.write(name, bytes, TagForm::Unquoted.condition(&Tag::unused())) {
            Err(ArchiveError::Conflict { .. }) => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(self.failure(
                "the storage rejects If-Match with quotes, and ignores it without them; upgrade the storage",
            )),
        }
    }

    fn has_tag(&self, name: &str, tag: &Tag) -> Result<bool, ArchiveError> {
        match self.start_reading(name) {
            Err(ArchiveError::Frozen { .. }) => Ok(false),
            found => Ok(found?.is_some_and(|it| it.meta.e_tag == tag.etag)),
        }
    }
}

impl TagForm {
    fn condition(self, tag: &Tag) -> PutMode {
        let e_tag = tag.etag.as_deref().map(|etag| match self {
            Self::AsReceived => etag,
            Self::Unquoted => etag.trim_matches('"'),
        });
        PutMode::Update(UpdateVersion { e_tag: e_tag.map(str::to_owned), version: None })
    }
}
