//! A site's file of API keys, which is read again when it changes.

use std::time::Instant;

use cmtp_base::files::FileStamp;
use cmtp_server_node::key_history::KeyHistory;
use cmtp_server_store::api_keys::{ApiKey, ApiKeyError, ApiKeyFile};

/// The file, and the result of the last look at it.
#[derive(Debug)]
pub(super) struct KeyFile {
    file: ApiKeyFile,
    /// Set if the site is in a node.
    history: Option<KeyHistory>,
    /// The stamp of the file when it was last read.
    loaded: Option<Option<FileStamp>>,
    /// The time just before the last look at the file.
    checked: Option<Instant>,
    /// The error of the last attempt to read it.
    error: Option<String>,
    has_invalid_entry: bool,
    /// Whether the file has existed, so that its absence is a fault even if it could not be marked.
    has_existed: bool,
}

impl KeyFile {
    /// Follows `file`. `earlier` is the site's file before a reload, whose history continues.
    pub(super) fn new(
        file: ApiKeyFile,
        history: Option<KeyHistory>,
        earlier: Option<Self>,
    ) -> Self {
        let has_existed =
            earlier.as_ref().is_some_and(|it| it.has_existed && it.file.path() == file.path());
        Self {
            file,
            history: earlier.and_then(|it| it.history).or(history),
            loaded: None,
            checked: None,
            error: None,
            has_invalid_entry: false,
            has_existed,
        }
    }

    /// Returns the reason that the file admits nobody, if there is one.
    pub(super) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Returns a warning if the file has an invalid key, or the journal lacks a change.
    pub(super) fn warning(&self) -> Option<String> {
        let path = self.file.path().display();
        if self.has_invalid_entry {
            return Some(format!(
                "{path} has an invalid API key, which admits nobody; run `cmtpd api-key list`"
            ));
        }
        let cause = self.history.as_ref()?.failure()?;
        Some(format!("a change of {path} is in force, but not yet in the journal: {cause}"))
    }

    /// Makes the next [`Self::read_if_changed`] look at the file, however recent the last look is.
    pub(super) const fn forget_check(&mut self) {
        self.checked = None;
    }

    /// Journals the changes again that the journal has rejected.
    pub(super) fn retry_history(&mut self) {
        if let Some(history) = &mut self.history {
            history.retry();
        }
    }

    /// Returns the keys that are in force from now on, unless the file is unchanged.
    pub(super) fn read_if_changed(&mut self) -> Option<Vec<ApiKey>> {
        let now = Instant::now();
        if self.checked.is_some_and(|checked| now - checked < ApiKeyFile::CHECK_INTERVAL) {
            return None;
        }
        self.checked = Some(now);
        let file = &self.file;
        let stamp = file.stamp();
        if self.loaded == Some(stamp) {
            return None;
        }
        let entries = match file.entries() {
            Ok(keys) if keys.is_empty() && self.has_existed && file.stamp().is_none() => {
                Err(ApiKeyError::Missing(file.path().to_owned()))
            }
            entries => entries,
        };
        if stamp.is_some() {
            self.has_existed = true;
            file.mark_as_used();
        }
        let count = entries.iter().flatten().filter(|it| !it.is_removed_name()).count();
        let keys = entries.map(|entries| ApiKey::valid(entries, file.path().display()));
        self.has_invalid_entry = keys.as_ref().is_ok_and(|keys| keys.len() < count);
        let before =
            std::mem::replace(&mut self.error, keys.as_ref().err().map(ToString::to_string));
        if let (None, Some(error)) = (before, &self.error) {
            tracing::error!("all API keys are rejected: {error}");
        }
        // A lack of file descriptors passes, so a failed read is repeated.
        self.loaded =
            matches!(keys, Ok(_) | Err(ApiKeyError::Invalid { .. } | ApiKeyError::Missing(_)))
                .then_some(stamp);
        // [DOR-43] Keys that can't be read MUST NOT be journalled as removed.
        if let (Ok(keys), Some(history)) = (&keys, &mut self.history) {
            history.update(keys);
        }
        // Keeping the old keys could keep one that was removed.
        Some(keys.unwrap_or_default())
    }
}
