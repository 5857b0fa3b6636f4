//! The directory that holds what a person keeps: identity and known nodes.

use std::env;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::PathBuf;

use cmtp_base::text::{self, BadPath};

/// The directory for identity and known nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home(PathBuf);

impl Home {
    /// A directory; it need not be there yet.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// `CMTP_HOME`, or `cmtp` in `XDG_CONFIG_HOME`, or `~/.config/cmtp`, where releases of before kept it whatever was set.
    ///
    /// # Errors
    /// [`HomeError::Nowhere`] where none of them is set, [`HomeError::Path`] for a `CMTP_HOME` that only a shell could read.
    pub fn from_env() -> Result<Self, HomeError> {
        let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        if let Some(home) = set("CMTP_HOME") {
            return Ok(Self::new(text::path(&home).map_err(HomeError::Path)?));
        }
        // A relative one is to be passed over: XDG Base Directory Specification.
        let xdg = set("XDG_CONFIG_HOME").filter(|folder| folder.is_absolute());
        let usual = set("HOME").map(|user| user.join(".config"));
        let places: Vec<_> = [xdg, usual].into_iter().flatten().map(|it| it.join("cmtp")).collect();
        let place = places.iter().find(|place| place.exists()).or(places.first());
        place.map(Self::new).ok_or(HomeError::Nowhere)
    }

    /// The path of a file in it.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Makes the directory, for its owner only, where it is not there.
    pub(crate) fn create(&self) -> io::Result<()> {
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true);
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(&self.0)
    }

    /// Keeps other processes from changing the directory's files until the lock is dropped.
    pub(crate) fn lock(&self) -> io::Result<File> {
        self.create()?;
        let lock = File::create(self.file("lock"))?;
        match lock.try_lock() {
            Ok(()) => Ok(lock),
            Err(TryLockError::WouldBlock) => lock.lock().map(|()| lock),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Removes what processes left that were killed while they wrote a file here: it may hold secrets that are encrypted since.
    /// Who calls it holds the lock, as all do who write here.
    #[cfg(feature = "keyring")]
    pub(crate) fn sweep(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            if entry
                .file_name()
                .as_encoded_bytes()
                .starts_with(cmtp_base::files::HALF_WRITTEN.as_bytes())
            {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

/// Why there is no directory to keep things in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HomeError {
    /// The environment names none.
    #[error("neither CMTP_HOME nor HOME is set; set CMTP_HOME to a directory of yours")]
    Nowhere,
    /// It names one that can't be found without a shell.
    #[error("CMTP_HOME {0}")]
    Path(BadPath),
}
