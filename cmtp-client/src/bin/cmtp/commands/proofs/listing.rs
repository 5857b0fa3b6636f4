//! The proofs in the door's directories, and their descriptions.

use std::cmp::Reverse;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use bytes::Bytes;
use cmtp_base::text::spellings;
use cmtp_client::door::ProofFile;
use cmtp_codec::{Unverified, read_partial};
use cmtp_spec::limits;
use cmtp_view::TextSearch;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::commands::proofs::summary::{RequestSummary, ResponseSummary, SummaryReader};
use crate::terminal::printable;

/// A proof whose content has not been read.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) file: ProofFile,
    /// The time by which the proofs are ordered, which is close to that of the call.
    pub(super) time: SystemTime,
    directory: &'a Path,
}

impl<'a> Entry<'a> {
    /// Lists the proofs of all directories, newest first.
    pub(super) fn list(directories: &'a [PathBuf]) -> anyhow::Result<Vec<Self>> {
        let mut entries = Vec::new();
        for directory in directories {
            let files = ProofFile::list(directory).with_context(|| unreadable(directory))?;
            entries.extend(files.into_iter().rev().map(|file| Self::new(file, directory)));
        }
        entries.sort_by_key(|entry| Reverse(entry.time));
        Ok(entries)
    }

    /// Uses the file's time, which saves a read, unless the id shows that it is that of a copy.
    fn new(file: ProofFile, directory: &'a Path) -> Self {
        let created =
            file.id.get_timestamp().map(|it| UNIX_EPOCH + Duration::from_secs(it.to_unix().0));
        let age = created.and_then(|created| file.time.duration_since(created).ok());
        let called = || SummaryReader::open(&file.path(directory)).ok()?.request();
        let is_copy = age.is_some_and(|age| age.as_secs() > limits::ID_SHIFT_MAX);
        let time = is_copy.then(called).flatten().map_or(file.time, |request| request.called());
        Self { file, time, directory }
    }

    /// Reads the proof, unless its request is not `is_wanted` or a running door has removed it.
    pub(super) fn read(
        self,
        is_wanted: impl FnOnce(Option<&RequestSummary>) -> bool,
    ) -> anyhow::Result<Option<Proof>> {
        let path = self.file.path(self.directory);
        let mut reader = match SummaryReader::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.with_context(|| unreadable(&path))?,
        };
        let request = reader.request();
        if !is_wanted(request.as_ref()) {
            return Ok(None);
        }
        let response = request.as_ref().map(|_| reader.response()).unwrap_or_default();
        Ok(Some(Proof { file: self.file, path, request, response }))
    }
}

/// A proof and its unverified content.
pub(super) struct Proof {
    pub(super) file: ProofFile,
    pub(super) path: PathBuf,
    pub(super) request: Option<RequestSummary>,
    pub(super) response: ResponseSummary,
}

impl Proof {
    /// Returns the reason that the file cannot be verified, if that is apparent.
    pub(super) const fn fault(&self) -> Option<&'static str> {
        match (self.file.is_complete, self.response.is_sealed) {
            (false, _) => Some("incomplete"),
            (true, false) => Some("damaged"),
            (true, true) => None,
        }
    }

    /// Returns whether the call has `text`, or `None` if a part that may have it can't be searched.
    pub(super) fn has_text(&self, text: &str) -> Option<bool> {
        let file = Bytes::from(fs::read(&self.path).ok()?);
        let message = match self.file.is_complete {
            true => Unverified::from_stored(file).ok()?,
            false => read_partial(file).ok()??,
        };
        let mut search = TextSearch::any_of(spellings(text));
        let is_found =
            message.untrusted().links.iter().any(|it| search.is_in_fields(it) | search.push(it));
        let is_found = is_found || search.end();
        (is_found || search.gap().is_none()).then_some(is_found)
    }

    /// Returns the cells under [`COLUMNS`].
    pub(super) fn row(&self) -> [String; 6] {
        let request = self.request.as_ref();
        let status = self.response.status.map(|status| status.0.to_string());
        let status: Vec<_> = status.as_deref().into_iter().chain(self.fault()).collect();
        [
            self.time().map_or_else(|| cell(None), |time| format!("{time:.0}")),
            self.file.id.to_string(),
            cell(request.and_then(|it| it.api.as_deref())),
            cell(request.and_then(|it| it.method.as_deref())),
            cell(request.map(|it| it.path.as_str())),
            status.join(" "),
        ]
    }

    pub(super) fn json(&self) -> Value {
        let request = self.request.as_ref();
        json!({
            "time": self.time().map(|time| format!("{time:.6}")),
            "id": self.file.id.to_string(),
            "api": request.map(|it| &it.api),
            "method": request.map(|it| &it.method),
            "path": request.map(|it| &it.path),
            "status": self.response.status.map(|status| status.0),
            "state": self.fault().unwrap_or("complete"),
            "file": self.path.to_string_lossy(),
            "size": self.file.size,
        })
    }

    fn time(&self) -> Option<Timestamp> {
        self.request.as_ref().map_or(self.file.time, RequestSummary::called).try_into().ok()
    }
}

/// Returns the directories in `parent`, or none if it does not exist.
pub(super) fn subdirectories(parent: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(parent) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| unreadable(parent))?,
    };
    let paths: Result<Vec<_>, _> = entries.map(|entry| entry.map(|it| it.path())).collect();
    let mut paths = paths.with_context(|| unreadable(parent))?;
    paths.retain(|path| path.is_dir());
    paths.sort_unstable();
    Ok(paths)
}

/// Escapes and shortens text from a file.
fn cell(text: Option<&str>) -> String {
    let text = printable(text.unwrap_or("-"));
    match text.char_indices().nth(CELL_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn unreadable(path: &Path) -> String {
    format!("can't read {}", printable(&path.to_string_lossy()))
}

pub(super) const COLUMNS: [&str; 6] = ["TIME", "ID", "API", "METHOD", "PATH", "STATUS"];
/// Maximum characters in a cell. One long path would otherwise widen every row.
const CELL_MAX: usize = 80;
