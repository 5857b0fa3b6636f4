//! Blocking calls to the storage, which may hang.

use std::io;

use tokio::sync::oneshot;

/// Runs `work` on a thread that the process does not wait for when it exits.
pub async fn on_own_thread<T: Send + 'static, E: From<io::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    let (sender, result) = oneshot::channel();
    std::thread::Builder::new()
        .name("cmtpd-archive".to_owned())
        .spawn(|| drop(sender.send(work())))?;
    result.await.map_err(io::Error::other)?
}
