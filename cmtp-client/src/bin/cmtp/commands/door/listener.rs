//! The door's socket, and the connections on it.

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

/// A unix socket that its owner alone reaches; dropped, it is gone.
#[derive(Debug)]
pub(crate) struct Socket(PathBuf);

impl Socket {
    /// Binds `path`, whose folder is made where it is not there.
    pub(crate) fn bind(path: &Path) -> anyhow::Result<(Self, UnixListener)> {
        let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
        let directory = directory.unwrap_or(Path::new("."));
        // Between bind and chmod a socket would be open to others: the folder keeps them out from the beginning.
        let made = DirBuilder::new().recursive(true).mode(OWNER_ONLY).create(directory);
        made.with_context(|| format!("--socket: {}", directory.display()))?;
        let mode = fs::metadata(directory).context("--socket")?.permissions().mode() & 0o777;
        if mode & !OWNER_ONLY != 0 {
            bail!(
                "--socket: others get into {} (mode {mode:03o}), and whoever reaches the socket calls as you; name a folder of \
                 its own there, which is made: {}",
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
        // The next door removes what is left.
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
            Err(anyhow!("there is a file already; name another")).with_context(named)
        }
        Ok(_) if UnixStream::connect(path).is_ok() => {
            Err(anyhow!("a door is open there already; end it, or name another"))
                .with_context(named)
        }
        Ok(_) => fs::remove_file(path).with_context(named),
    }
}

/// Answers requests until it is dropped.
pub(crate) async fn serve(mut listener: impl Listener, router: Router) -> Infallible {
    let permits = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        // Nobody closes it.
        let permit = Arc::clone(&permits).acquire_owned().await;
        let (stream, _peer) = listener.accept().await;
        let router = TowerToHyperService::new(router.clone());
        tokio::spawn(async move {
            let _permit = permit;
            let mut http = http1::Builder::new();
            // With a timer, who sends no head within 30 s is left.
            http.timer(TokioTimer::new()).max_buf_size(HEAD_MAX).max_header_size(HEAD_MAX);
            // Nobody is left who could be told how it ended.
            let _ended = http.serve_connection(TokioIo::new(stream), router).await;
        });
    }
}

const OWNER_ONLY: u32 = 0o700;
/// Programs of one person; each may hold a body in memory.
const CONNECTIONS: usize = 64;
/// Bytes of a request's head.
const HEAD_MAX: usize = 64 << 10;
