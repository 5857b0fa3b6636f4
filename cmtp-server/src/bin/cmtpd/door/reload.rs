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
    loop {
        let is_signalled = timeout(INTERVAL, hangup.recv()).await.is_ok();
        let (before, now) = (seen, data.config_bytes());
        // An editor may be writing the file, so a change counts once it has lasted.
        if data.has_config() && (is_signalled || now == before && applied.as_ref() != Some(&now)) {
            let reloaded =
                data.foreign_config().and_then(|config| Ok(door.reload_issuers(&config)?));
            match reloaded {
                Ok(()) if applied.is_none() && !is_signalled => {}
                Ok(()) => tracing::info!("reloaded the identity providers"),
                Err(error) => {
                    tracing::error!("the previous identity providers stay in use: {error:#}")
                }
            }
            applied = Some(now.clone());
        }
        seen = now;
    }
}

const INTERVAL: Duration = Duration::from_millis(500);
