//! The door's Unix socket.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail};
use tokio::net::UnixListener;

/// A Unix socket that only its owner can reach. Dropping it removes the file.
#[derive(Debug)]
pub(crate) struct Socket(PathBuf);

impl Socket {
    /// Binds `path`, creating its directory if needed.
    pub(crate) fn bind(path: &Path) -> anyhow::Result<(Self, UnixListener)> {
        let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
        let directory = directory.unwrap_or(Path::new("."));
        // A private directory avoids the window between bind and chmod in which others could
        // connect.
        let made = DirBuilder::new().recursive(true).mode(OWNER_ONLY).create(directory);
        made.with_context(|| format!("--socket: {}", directory.display()))?;
        let mode = fs::metadata(directory).context("--socket")?.permissions().mode() & 0o777;
        if mode & !OWNER_ONLY != 0 {
            bail!(
                "--socket: other users can access {} (mode {mode:03o}), and anyone who reaches \
                 the socket calls as you; use a new subdirectory, which the door creates: {}",
                directory.display(),
                directory.join("door").join(path.file_name().unwrap_or_default()).display()
            );
        }
        remove_stale(path)?;
        let listener = UnixListener::bind(path);
        let listener = listener.with_context(|| format!("--socket: {}", path.display()))?;
        Ok((Self(path.to_owned()), listener))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // If this fails, the next door removes the stale socket.
        let _left = fs::remove_file(&self.0);
    }
}

/// Removes the socket of a door that was killed.
fn remove_stale(path: &Path) -> anyhow::Result<()> {
    let named = || format!("--socket: {}", path.display());
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error).with_context(named),
        Ok(file) if !file.file_type().is_socket() => {
            Err(anyhow!("a file already exists there; choose another path")).with_context(named)
        }
        Ok(_) if UnixStream::connect(path).is_ok() => {
            Err(anyhow!("a door is already listening there; stop it, or choose another path"))
                .with_context(named)
        }
        Ok(_) => fs::remove_file(path).with_context(named),
    }
}

const OWNER_ONLY: u32 = 0o700;
