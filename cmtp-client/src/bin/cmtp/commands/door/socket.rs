//! The door's Unix socket and its HTTP connections.

use std::convert::Infallible;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail};
use axum::Router;
use axum::serve::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::UnixListener;
use tokio::sync::Semaphore;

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

/// Serves requests until the future is dropped.
pub(crate) async fn serve(mut listener: impl Listener, router: Router) -> Infallible {
    let permits = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        // The semaphore is never closed.
        let permit = Arc::clone(&permits).acquire_owned().await;
        let (stream, _peer) = listener.accept().await;
        let router = TowerToHyperService::new(router.clone());
        tokio::spawn(async move {
            let _permit = permit;
            let mut http = http1::Builder::new();
            // The timer enables hyper's 30 s timeout for reading a request head.
            http.timer(TokioTimer::new()).max_buf_size(HEAD_MAX).max_header_size(HEAD_MAX);
            // The peer is gone, so there is no one to report an error to.
            let _ended = http.serve_connection(TokioIo::new(stream), router).await;
        });
    }
}

const OWNER_ONLY: u32 = 0o700;
/// Enough for one user's programs. Each connection may hold a body in memory.
const CONNECTIONS: usize = 64;
/// Maximum size of a request head, in bytes.
const HEAD_MAX: usize = 64 << 10;
