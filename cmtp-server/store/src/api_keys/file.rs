//! The file with the API keys of one API.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cmtp_base::files::{Existing, FileStamp, directory_of, write_whole};
use cmtp_base::text;
use cmtp_codec::http::ApiName;

use crate::api_keys::{ApiKey, ApiKeyError, ApiKeysByApi, FILE_MAX};
use crate::paths::DOORS;

/// A file with API keys. Changes are atomic and durable, and several processes may make them.
#[derive(Clone, Debug)]
pub struct ApiKeyFile {
    path: PathBuf,
}

impl ApiKeyFile {
    /// The name of the file in the directory of its API.
    pub const NAME: &'static str = "api-keys.json";
    /// The extension of the mark for [`Self::is_ignored`].
    const IGNORED: &'static str = "ignored";
    /// The extension of the mark for [`Self::is_local`].
    const LOCAL: &'static str = "local";
    /// The time for which a listener relies on one look at the file.
    pub const CHECK_INTERVAL: Duration = Duration::from_millis(2);

    /// Uses the file at `path`, which need not exist. Its directory must.
    pub const fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Returns the file's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the keys that admit a user. Logs and omits each entry with an [`ApiKeyFault`](super::ApiKeyFault).
    ///
    /// # Errors
    /// If the file is lost, unreadable or invalid.
    pub fn list(&self) -> Result<Vec<ApiKey>, ApiKeyError> {
        Ok(ApiKey::valid(self.entries()?, self.path.display()))
    }

    /// Reads all entries, including those with an [`ApiKeyFault`](super::ApiKeyFault).
    ///
    /// # Errors
    /// If the file is lost, unreadable or invalid.
    pub fn entries(&self) -> Result<Vec<ApiKey>, ApiKeyError> {
        let text = match text::read(&self.path, FILE_MAX) {
            Err(error) if error.is_missing() && self.was_used() => {
                return Err(ApiKeyError::Missing(self.path.clone()));
            }
            Err(error) if error.is_missing() => return Ok(Vec::new()),
            text => text?,
        };
        serde_json::from_str(&text)
            .map_err(|source| ApiKeyError::Invalid { path: self.path.clone(), source })
    }

    /// Returns the file of `api` in the data directory of a node.
    pub fn in_node(data: &Path, api: &ApiName) -> Self {
        Self::new(data.join(DOORS).join(api.as_str()).join(Self::NAME))
    }

    /// Lists the APIs that a single node has ever served over HTTPS.
    pub fn apis_in_node(data: &Path) -> Vec<ApiName> {
        let entries = fs::read_dir(data.join(DOORS)).into_iter().flatten().flatten();
        let mut apis: Vec<ApiName> =
            entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        apis.sort_unstable_by(|one, other| one.as_str().cmp(other.as_str()));
        apis
    }

    /// Reads all entries of every API in the data directory of a node.
    ///
    /// # Errors
    /// If a file is lost, unreadable or invalid.
    pub fn all_in_node(data: &Path) -> Result<ApiKeysByApi, ApiKeyError> {
        let apis = Self::apis_in_node(data).into_iter();
        apis.map(|api| Ok((api.to_string(), Self::in_node(data, &api).entries()?))).collect()
    }

    /// Records that a listener has used the file, so that its absence is a fault also after a restart.
    /// A fleet's files are copies in a directory that the node does not own.
    pub fn mark_as_used(&self) {
        if let Some(mark) = self.mark().filter(|it| !it.exists())
            && let Err(error) = write_whole(&mark, b"", Existing::Keep)
        {
            tracing::debug!(%error, file = %mark.display(), "can't mark the API keys as used");
        }
    }

    /// Records whether the API checks its own credentials, for the commands that have no configuration.
    pub fn mark_as_ignored(&self, is_ignored: bool) {
        self.set_mark(Self::IGNORED, is_ignored);
    }

    /// Records whether these are the keys of a console on a node without an HTTPS listener.
    pub fn mark_as_local(&self, is_local: bool) {
        self.set_mark(Self::LOCAL, is_local);
    }

    fn set_mark(&self, extension: &str, is_set: bool) {
        let mark = self.path.with_extension(extension);
        let marked = match (is_set, mark.exists()) {
            (true, false) => write_whole(&mark, b"", Existing::Keep),
            (false, true) => fs::remove_file(&mark),
            _ => Ok(()),
        };
        if let Err(error) = marked {
            tracing::debug!(%error, file = %mark.display(), "can't record how the keys are used");
        }
    }

    /// Returns whether the node last served the API with `auth = "api"`, and so rejects these keys.
    pub fn is_ignored(&self) -> bool {
        self.path.with_extension(Self::IGNORED).exists()
    }

    /// Returns whether the node last served these keys without an HTTPS listener, as it does only for the console.
    pub fn is_local(&self) -> bool {
        self.path.with_extension(Self::LOCAL).exists()
    }

    /// Returns whether a listener has used the file, and it no longer exists.
    pub fn is_lost(&self) -> bool {
        self.was_used() && !self.path.exists()
    }

    fn was_used(&self) -> bool {
        self.mark().is_some_and(|mark| mark.exists())
    }

    fn mark(&self) -> Option<PathBuf> {
        self.path.ends_with(Self::NAME).then(|| self.path.with_extension("used"))
    }

    pub fn stamp(&self) -> Option<FileStamp> {
        FileStamp::of(&self.path)
    }

    /// Applies `change` to the keys, and stores the result. It is in force for every later request.
    ///
    /// # Errors
    /// If `change` fails, or the file is lost or cannot be changed.
    pub fn change<T>(
        &self,
        change: impl FnOnce(&mut Vec<ApiKey>) -> Result<T, ApiKeyError>,
    ) -> Result<T, ApiKeyError> {
        self.rewrite(|| self.entries(), change)
    }

    /// Like [`Self::change`], but replaces a lost file with a new one.
    ///
    /// # Errors
    /// If `change` fails, or the file cannot be changed.
    pub fn change_or_create<T>(
        &self,
        change: impl FnOnce(&mut Vec<ApiKey>) -> Result<T, ApiKeyError>,
    ) -> Result<T, ApiKeyError> {
        self.rewrite(|| if self.is_lost() { Ok(Vec::new()) } else { self.entries() }, change)
    }

    /// Removes the users' names, so that no key admits anybody. The file keeps its time, by which a restore tells a
    /// later key from a removed one.
    pub fn clear_names(&self) -> Result<(), ApiKeyError> {
        let has_name = |key: &ApiKey| !key.name.is_empty() && !key.is_removed_name();
        if !self.entries()?.iter().any(has_name) {
            return Ok(());
        }
        let modified = fs::metadata(&self.path).and_then(|it| it.modified());
        let modified = modified.map_err(|error| self.io(error))?;
        self.change(|keys| {
            keys.iter_mut().filter(|key| has_name(key)).for_each(|key| key.name.clear());
            Ok(())
        })?;
        File::open(&self.path).and_then(|it| it.set_modified(modified)).map_err(|it| self.io(it))
    }

    fn rewrite<T>(
        &self,
        read: impl FnOnce() -> Result<Vec<ApiKey>, ApiKeyError>,
        change: impl FnOnce(&mut Vec<ApiKey>) -> Result<T, ApiKeyError>,
    ) -> Result<T, ApiKeyError> {
        // The file itself is replaced, so the lock is on its directory.
        let directory = File::open(directory_of(&self.path)).map_err(|error| self.io(error))?;
        directory.lock().map_err(|error| self.io(error))?;
        let mut keys = read()?;
        let count = keys.len();
        let result = change(&mut keys)?;
        let json = Self::encode(&keys).map_err(|error| self.io(error))?;
        if json.len() as u64 > FILE_MAX {
            return Err(ApiKeyError::Full);
        }
        let written = write_whole(&self.path, &json, Existing::Replace).or_else(|error| {
            if keys.len() <= count { self.shrink_in_place(&keys, error) } else { Err(error) }
        });
        written.map_err(|error| self.io(error))?;
        std::thread::sleep(Self::CHECK_INTERVAL);
        Ok(result)
    }

    /// Returns the content of a file with `keys`.
    pub fn encode(keys: &[ApiKey]) -> io::Result<Vec<u8>> {
        encode_within(keys, FILE_MAX)
    }

    /// Overwrites the file with shorter content, so that a full disk can't keep a leaked key in force.
    /// A crash meanwhile leaves an invalid file, which admits nobody.
    fn shrink_in_place(&self, keys: &[ApiKey], error: io::Error) -> io::Result<()> {
        let is_full = matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        let length = fs::metadata(&self.path).map_or(0, |it| it.len());
        let mut json = encode_within(keys, length.saturating_sub(1))?;
        if !is_full || json.len() as u64 >= length {
            return Err(error);
        }
        json.resize(length as usize, b' ');
        let mut file = File::options().write(true).open(&self.path)?;
        file.write_all(&json)?;
        file.sync_all()
    }

    fn io(&self, source: io::Error) -> ApiKeyError {
        ApiKeyError::Io { path: self.path.clone(), source }
    }
}

/// Omits the white space if the JSON would exceed `max` bytes. A file without any can thus still be changed.
fn encode_within(keys: &[ApiKey], max: u64) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec_pretty(keys)?;
    if json.len() as u64 <= max {
        return Ok(json);
    }
    Ok(serde_json::to_vec(keys)?)
}
