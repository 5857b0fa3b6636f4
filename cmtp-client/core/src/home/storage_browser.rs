//! The files of a home directory in a browser: items of `localStorage`, whose keys are their paths.
//!
//! An item is text already. The decoder of `cmtp_base::text` would add the tables of every charset to the page.

use std::io::{self, Cursor, ErrorKind};
use std::path::{Path, PathBuf};

use cmtp_base::text::{TextError, TextFault};
use web_sys::wasm_bindgen::{JsCast, JsValue};
use web_sys::{DomException, Storage};

use crate::home::HomeError;

/// No lock, because `localStorage` has none.
///
/// Each write is atomic. If two tabs write an item within milliseconds, one valid session, checkpoint or key list
/// replaces another, and the next connection stores the newest again.
#[derive(Debug)]
pub(crate) struct HomeLock;

impl HomeLock {
    pub(super) fn acquire(_path: &Path) -> io::Result<Self> {
        Ok(Self)
    }
}

pub(super) fn find_home() -> Result<PathBuf, HomeError> {
    storage().map(|_| PathBuf::from("cmtp")).map_err(|_blocked| HomeError::NoStorage)
}

/// Returns `true`, because a write fails only if the storage is full or blocked.
pub(super) const fn is_read_only(_directory: &Path) -> bool {
    true
}

pub(crate) fn create_private_directory(_path: &Path) -> io::Result<()> {
    Ok(())
}

pub(crate) fn create_directory(_path: &Path) -> io::Result<()> {
    Ok(())
}

pub(crate) fn open(path: &Path) -> io::Result<Cursor<String>> {
    item(path).map(Cursor::new)
}

pub(crate) fn read_text(path: &Path, max: u64) -> Result<String, TextError> {
    let fault = match item(path) {
        Ok(text) if text.len() as u64 <= max => return Ok(text),
        Ok(_) => TextFault::TooLong { max },
        Err(error) => error.into(),
    };
    Err(TextError { path: path.to_owned(), fault })
}

pub(crate) fn read_lines(path: &Path) -> io::Result<Vec<String>> {
    Ok(item(path)?.lines().map(str::to_owned).collect())
}

pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    storage()?.set_item(&path.to_string_lossy(), text).map_err(failed)
}

pub(crate) fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let storage = storage()?;
    let keys = (0..storage.length().map_err(failed)?).filter_map(|at| storage.key(at).ok()?);
    Ok(keys.map(PathBuf::from).filter(|path| path.parent() == Some(directory)).collect())
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    storage()?.remove_item(&path.to_string_lossy()).map_err(failed)
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    write(to, &item(from)?)?;
    remove(from)
}

fn item(path: &Path) -> io::Result<String> {
    let item = storage()?.get_item(&path.to_string_lossy()).map_err(failed)?;
    item.ok_or_else(|| ErrorKind::NotFound.into())
}

fn storage() -> io::Result<Storage> {
    let storage = web_sys::window().and_then(|window| window.local_storage().ok()?);
    storage.ok_or_else(|| io::Error::other(HomeError::NoStorage))
}

fn failed(error: JsValue) -> io::Error {
    let message = error.dyn_ref().map(DomException::message).unwrap_or_default();
    io::Error::other(format!("localStorage: {message}"))
}
