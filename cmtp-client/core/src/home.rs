//! The user's configuration directory.

use std::env;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use cmtp_base::text::{self, BadPath};

/// The directory that stores a user's identity, sessions and known nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home(PathBuf);

/// The lock on a [`Home`], which is released when this is dropped.
#[derive(Debug)]
pub(crate) struct HomeLock(File);

impl Home {
    /// Uses `path` as the home directory. It does not have to exist yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Finds the home directory from the environment.
    ///
    /// This is `CMTP_HOME` if set. Otherwise it is the first of `$XDG_CONFIG_HOME/cmtp` and
    /// `~/.config/cmtp` that exists, or the first of them if neither exists. Older versions ignored
    /// `XDG_CONFIG_HOME`.
    ///
    /// # Errors
    /// [`HomeError::Nowhere`] if none of the variables is set. [`HomeError::Path`] if `CMTP_HOME`
    /// needs shell expansion.
    pub fn from_env() -> Result<Self, HomeError> {
        let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        if let Some(home) = set("CMTP_HOME") {
            return Ok(Self::new(text::path(&home).map_err(HomeError::Path)?));
        }
        // The XDG Base Directory Specification says to ignore a relative path.
        let xdg = set("XDG_CONFIG_HOME").filter(|directory| directory.is_absolute());
        let usual = set("HOME").map(|user| user.join(".config"));
        let candidates: Vec<_> =
            [xdg, usual].into_iter().flatten().map(|it| it.join("cmtp")).collect();
        let path = candidates.iter().find(|path| path.exists()).or(candidates.first());
        path.map(Self::new).ok_or(HomeError::Nowhere)
    }

    /// Returns the path of the file `name` in this directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Returns whether no file can be created in the directory, as in many containers.
    ///
    /// A write that fails in such a home is expected. One that fails in any other is a fault.
    pub fn is_read_only(&self) -> bool {
        self.create().and_then(|()| tempfile::tempfile_in(&self.0)).is_err_and(|error| {
            matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
        })
    }

    /// Locks the directory against writes by other processes until the result is dropped.
    pub(crate) fn lock(&self) -> io::Result<HomeLock> {
        self.create()?;
        let lock = File::create(self.file("lock"))?;
        match lock.try_lock() {
            Ok(()) => Ok(HomeLock(lock)),
            Err(TryLockError::WouldBlock) => lock.lock().map(|()| HomeLock(lock)),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Removes temporary files left by killed processes. They may hold plaintext copies of secrets
    /// that are now encrypted.
    ///
    /// The caller must hold the lock, like every writer.
    #[cfg(feature = "keyring")]
    pub(crate) fn sweep(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            if entry
                .file_name()
                .as_encoded_bytes()
                .starts_with(cmtp_base::files::TEMP_PREFIX.as_bytes())
            {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Creates the directory if it is missing, accessible only to its owner.
    pub(crate) fn create(&self) -> io::Result<()> {
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true);
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(&self.0)
    }
}

/// Creates the subdirectory `name` of `home`, and `home` itself if it is missing.
///
/// # Errors
/// Any I/O error.
pub fn create_in_home(home: &Home, name: &str) -> io::Result<()> {
    home.create()?;
    fs::create_dir_all(home.file(name))
}

impl Drop for HomeLock {
    fn drop(&mut self) {
        // Closing is not enough: a child that was forked meanwhile would hold the lock for its life.
        let _closing_follows = self.0.unlock();
    }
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
}
