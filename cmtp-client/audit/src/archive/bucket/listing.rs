//! Listings. They omit every name with a character or a segment that no archive has.

use cmtp_codec::Digest;
use data_encoding::HEXLOWER;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ListResult, ObjectMeta};

use crate::archive::bucket::Bucket;
use crate::archive::error::{ArchiveError, Request};
use crate::archive::transport::PageFacts;

/// An object in a listing.
#[derive(Clone, Copy, Debug)]
pub(in crate::archive) struct Listed<'a> {
    /// Its name in the directory.
    pub(in crate::archive) name: &'a str,
    /// Whether its storage class suggests that it is frozen.
    pub(in crate::archive) is_cold: bool,
    meta: &'a ObjectMeta,
}

impl Listed<'_> {
    /// Returns the time of its last change by the storage's clock, in microseconds since 1970.
    pub(in crate::archive) fn modified(&self) -> u64 {
        self.meta.last_modified.timestamp_micros().try_into().unwrap_or(0)
    }

    /// Returns a digest of its name, size, ETag and time of modification.
    pub(in crate::archive) fn revision(&self) -> Digest {
        let ObjectMeta { size, e_tag, last_modified, .. } = self.meta;
        let tag = e_tag.as_deref().unwrap_or_default();
        let time = last_modified.timestamp_micros();
        Digest::of(format!("{} {size} {time} {tag}", self.name).as_bytes())
    }
}

impl Bucket {
    /// Lists the names of up to `max` objects in `directory` that sort behind `after`, in ascending order.
    /// An object in a subdirectory has a name such as `copy/NAME`.
    pub fn list(
        &self,
        directory: &str,
        after: &str,
        max: usize,
    ) -> Result<Vec<String>, ArchiveError> {
        self.list_as(directory, after, max, |object| Some(object.name.to_owned()))
    }

    /// Lists the objects in `directory` that have a digest as their name.
    pub fn digests(&self, directory: &str) -> Result<Vec<String>, ArchiveError> {
        let is_digest = |name: &str| {
            HEXLOWER.decode(name.as_bytes()).is_ok_and(|it| it.len() == size_of::<Digest>())
        };
        self.list_as(directory, "", usize::MAX, |it| is_digest(it.name).then(|| it.name.to_owned()))
    }

    /// Lists the subdirectories of `directory`.
    pub(crate) fn directories(&self, directory: &str) -> Result<Vec<String>, ArchiveError> {
        let options = PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        let mut names = Vec::new();
        self.each_page(directory, options, |page, _| {
            let directories = page.common_prefixes.iter().filter_map(Path::filename);
            names.extend(directories.map(str::to_owned));
            true
        })?;
        Ok(names)
    }

    /// Deletes an object that has the name of `directory`. With one, MinIO lists the directory as empty.
    pub fn uncover(&self, directory: &str) -> Result<(), ArchiveError> {
        // A read costs a twelfth of a listing, but some storages also serve a directory.
        if matches!(self.start_reading(directory), Ok(None)) {
            return Ok(());
        }
        let path = self.path(directory);
        let options = PaginatedListOptions { max_keys: Some(1), ..Default::default() };
        let listing = self.client.store.list_paginated(Some(path.as_ref()), options);
        let first = self.run(Request::List, directory, listing)?.result.objects.pop();
        self.delete(first.filter(|it| it.location == path).map(|_| directory.to_owned()))
    }

    /// Like [`Bucket::list`], but only the objects that `parse` accepts count towards `max`.
    pub(in crate::archive) fn list_as<T>(
        &self,
        directory: &str,
        after: &str,
        max: usize,
        parse: impl Fn(Listed<'_>) -> Option<T>,
    ) -> Result<Vec<T>, ArchiveError> {
        let prefix = self.prefix_of(directory);
        let offset = (!after.is_empty()).then(|| format!("{prefix}{after}"));
        // A full page has about 300 kB.
        let max_keys = (max < SHORT_PAGE).then_some(SHORT_PAGE);
        let options = PaginatedListOptions { offset, max_keys, ..Default::default() };
        let mut found = Vec::new();
        self.each_page(directory, options, |page, facts| {
            found.extend(page.objects.iter().filter_map(|object| {
                let path: &str = object.location.as_ref();
                let name = path.strip_prefix(&prefix).filter(|name| *name > after)?;
                parse(Listed { name, is_cold: facts.cold.contains(path), meta: object })
            }));
            found.len() < max
        })?;
        found.truncate(max);
        Ok(found)
    }

    /// Passes on the pages of a listing, as long as `wants_more` returns `true`.
    fn each_page(
        &self,
        directory: &str,
        mut options: PaginatedListOptions,
        mut wants_more: impl FnMut(&ListResult, &PageFacts) -> bool,
    ) -> Result<(), ArchiveError> {
        let prefix = self.prefix_of(directory);
        loop {
            let listing =
                async || self.client.store.list_paginated(Some(&prefix), options.clone()).await;
            let mut page = self.read(Request::List, directory, listing)?;
            let facts: PageFacts = page.result.extensions.remove().unwrap_or_default();
            let token = page.page_token.filter(|it| !it.is_empty());
            if !wants_more(&page.result, &facts) || token.is_none() && !facts.is_truncated {
                return Ok(());
            }
            // An erasure would miss the keys on the later pages.
            if token.is_none() || token == options.page_token {
                return Err(self.failure(
                    "the storage does not implement the continuation token of ListObjectsV2, which an archive needs",
                ));
            }
            options.page_token = token;
        }
    }

    fn prefix_of(&self, directory: &str) -> String {
        let path = self.path(directory);
        if path.as_ref().is_empty() { String::new() } else { format!("{path}/") }
    }
}

/// Leaves room for a few stray objects.
const SHORT_PAGE: usize = 16;
