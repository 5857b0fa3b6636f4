//! Reloads the identity providers of a running door.

use std::convert::Infallible;
use std::time::Duration;

use cmtp_server::shared_door::SharedDoor;
use tokio::signal::unix::Signal;
use tokio::time::timeout;

use crate::data::Data;

/// Applies the configuration file whenever it changes, and on `hangup`.
pub(super) async fn follow_issuers(
    door: &SharedDoor,
    data: &Data,
    mut hangup: Signal,
) -> Infallible {
    // The file may have changed since the start.
    let (mut applied, mut seen) = (None, data.config_bytes());
    let mut last_error = None;
    loop {
        let is_signalled = timeout(INTERVAL, hangup.recv()).await.is_ok();
        let (before, now) = (seen, data.config_bytes());
        // An editor may be writing the file, so a change counts once it has lasted.
        if data.has_config() && (is_signalled || now == before && applied.as_ref() != Some(&now)) {
            let reloaded =
                data.foreign_config().and_then(|config| Ok(door.reload_issuers(&config)?));
            let error = reloaded.err().map(|error| crate::error_chain(&error));
            match &error {
                None if applied.is_none() && last_error.is_none() && !is_signalled => {}
                None => tracing::info!("reloaded the identity providers"),
                Some(_) if error == last_error && !is_signalled => {}
                Some(error) => {
                    tracing::error!("the previous identity providers stay in use: {error}");
                }
            }
            // A failure is retried, because a file of keys may be missing only for now.
            applied = error.is_none().then(|| now.clone());
            last_error = error;
        }
        seen = now;
    }
}

const INTERVAL: Duration = Duration::from_millis(500);
