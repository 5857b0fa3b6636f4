//! The user's configuration directory.

#[cfg_attr(target_arch = "wasm32", path = "home/storage_browser.rs")]
pub(crate) mod storage;

use std::io;
use std::path::PathBuf;

use cmtp_base::text::BadPath;

pub(crate) use crate::home::storage::HomeLock;

/// The directory that stores a user's identity, sessions and known nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home(PathBuf);

impl Home {
    /// Uses `path` as the home directory. It does not have to exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Finds the home directory from the environment.
    ///
    /// This is `CMTP_HOME` if set. Otherwise it is the first of `$XDG_CONFIG_HOME/cmtp` and
    /// `~/.config/cmtp` that exists, or the first of them if neither exists. Older versions ignored
    /// `XDG_CONFIG_HOME`. In a browser, the home is a part of `localStorage`.
    ///
    /// # Errors
    /// [`HomeError::Nowhere`] if none of the variables is set. [`HomeError::Path`] if `CMTP_HOME`
    /// needs shell expansion.
    pub fn from_env() -> Result<Self, HomeError> {
        storage::find_home().map(Self)
    }

    /// Returns the path of the file `name` in this directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Returns whether no file can be created in the directory, as in many containers.
    ///
    /// A write that fails in such a home is expected. One that fails in any other is a fault.
    pub fn is_read_only(&self) -> bool {
        storage::is_read_only(&self.0)
    }

    /// Locks the directory against writes by other processes until the result is dropped.
    pub(crate) fn lock(&self) -> io::Result<HomeLock> {
        self.create()?;
        HomeLock::acquire(&self.file("lock"))
    }

    /// Removes temporary files left by killed processes. They may hold plaintext copies of secrets
    /// that are now encrypted.
    ///
    /// The caller must hold the lock, like every writer.
    #[cfg(feature = "keyring")]
    pub(crate) fn sweep(&self) -> io::Result<()> {
        for entry in std::fs::read_dir(&self.0)? {
            let entry = entry?;
            if entry
                .file_name()
                .as_encoded_bytes()
                .starts_with(cmtp_base::files::TEMP_PREFIX.as_bytes())
            {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Creates the directory if it is missing, accessible only to its owner.
    pub(crate) fn create(&self) -> io::Result<()> {
        storage::create_private_directory(&self.0)
    }
}

/// Creates the subdirectory `name` of `home`, and `home` itself if it is missing.
///
/// # Errors
/// Any I/O error.
pub fn create_in_home(home: &Home, name: &str) -> io::Result<()> {
    home.create()?;
    storage::create_directory(&home.file(name))
}

/// An error from [`Home::from_env`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HomeError {
    /// No environment variable names a directory.
    #[error("neither CMTP_HOME nor HOME is set; set CMTP_HOME to a writable directory")]
    Nowhere,
    /// `CMTP_HOME` needs shell expansion.
    #[error("CMTP_HOME {0}")]
    Path(BadPath),
    /// The page has no `localStorage`.
    #[cfg(target_arch = "wasm32")]
    #[error(
        "this page can't use localStorage; allow the site to store data, and connect from a page, not a worker"
    )]
    NoStorage,
}
