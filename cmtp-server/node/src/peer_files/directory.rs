//! Changes to files below a data directory that may belong to another user.
//!
//! If root changes such a directory, its owner could redirect the change with a symbolic link. Root
//! therefore follows none there. Names are resolved relative to an open directory, so a link that
//! appears after a check is not followed either.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cmtp_base::entropy;
use cmtp_base::files::{Existing, TEMP_PREFIX, write_whole};
use rustix::fs::{
    AtFlags, Dir, FileType, Mode, OFlags, mkdirat, openat, renameat, statat, unlinkat,
};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::peer_files::{PeersError, at};

/// An open data directory, or a directory below it.
pub(super) struct Directory {
    file: File,
    path: PathBuf,
    follows_links: bool,
}

impl Directory {
    /// Opens the data directory, whose own path may have links.
    pub(super) fn open(data: &Path) -> Result<Self, PeersError> {
        let file = File::open(data).map_err(at(data))?;
        let owner = file.metadata().map_err(at(data))?.uid();
        Ok(Self { file, path: data.to_owned(), follows_links: owner == 0 || !geteuid().is_root() })
    }

    /// Opens a subdirectory.
    pub(super) fn child(&self, name: &OsStr) -> Result<Self, PeersError> {
        self.check_link(name)?;
        let mut flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        flags.set(OFlags::NOFOLLOW, !self.follows_links);
        let file = openat(&self.file, name, flags, Mode::empty()).map_err(self.at(name))?;
        Ok(Self { file: file.into(), path: self.path.join(name), ..*self })
    }

    /// Opens a subdirectory, and creates it first if it is missing.
    pub(super) fn create_child(&self, name: &OsStr) -> Result<Self, PeersError> {
        match mkdirat(&self.file, name, Mode::RWXU | Mode::RWXG | Mode::RWXO) {
            Ok(()) | Err(Errno::EXIST) => self.sync().and_then(|()| self.child(name)),
            Err(error) => Err(self.at(name)(error)),
        }
    }

    /// Returns the names of all entries.
    pub(super) fn names(&self) -> Result<Vec<OsString>, PeersError> {
        let read = || -> io::Result<Vec<OsString>> {
            let mut names = Vec::new();
            for entry in Dir::read_from(&self.file)? {
                names.push(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned());
            }
            names.retain(|name| name != "." && name != "..");
            Ok(names)
        };
        read().map_err(at(&self.path))
    }

    /// Fails if `name` is a link that must not be followed.
    pub(super) fn check_link(&self, name: &OsStr) -> Result<(), PeersError> {
        match !self.follows_links && self.file_type(name) == Some(FileType::Symlink) {
            true => Err(PeersError::Link { path: self.path.join(name) }),
            false => Ok(()),
        }
    }

    /// Replaces a file atomically and durably. Only its owner can read it.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), PeersError> {
        let path = self.path.join(name);
        match self.follows_links {
            true => write_whole(&path, text.as_bytes(), Existing::Replace),
            false => self.write_and_rename(name, text),
        }
        .map_err(at(&path))
    }

    /// Deletes a file, a link, or a directory with its contents.
    pub(super) fn remove(&self, name: &OsStr) -> Result<(), PeersError> {
        let mut flags = AtFlags::empty();
        if self.file_type(name) == Some(FileType::Directory) {
            let child = self.child(name)?;
            child.names()?.iter().try_for_each(|name| child.remove(name))?;
            flags = AtFlags::REMOVEDIR;
        }
        unlinkat(&self.file, name, flags).map_err(self.at(name))?;
        self.sync()
    }

    fn write_and_rename(&self, name: &str, text: &str) -> io::Result<()> {
        let mut random = [0; 8];
        entropy::fill(&mut random).map_err(io::Error::other)?;
        let temporary = format!("{TEMP_PREFIX}{:x}", u64::from_le_bytes(random));
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let mut file = File::from(openat(&self.file, &temporary, flags, Mode::RUSR | Mode::WUSR)?);
        let mut replace = || {
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            renameat(&self.file, &temporary, &self.file, name)?;
            self.file.sync_all()
        };
        replace().inspect_err(|_| {
            // The first error is the one to report.
            let _removed = unlinkat(&self.file, &temporary, AtFlags::empty());
        })
    }

    fn file_type(&self, name: &OsStr) -> Option<FileType> {
        let found = statat(&self.file, name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
        Some(FileType::from_raw_mode(found.st_mode))
    }

    fn sync(&self) -> Result<(), PeersError> {
        self.file.sync_all().map_err(at(&self.path))
    }

    fn at(&self, name: &OsStr) -> impl FnOnce(Errno) -> PeersError {
        move |error| at(&self.path.join(name))(error.into())
    }
}
