//! Reloads the identity providers of a running door.

use std::convert::Infallible;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use cmtp_client::{Existing, write_whole};
use cmtp_server::Config;
use cmtp_server_core::config::user_ids;
use cmtp_server_gateway::standalone::SharedDoor;
use tokio::signal::unix::Signal;
use tokio::time::timeout;

use crate::data::Data;

/// Applies the configuration file whenever it changes, and on `hangup`.
pub(super) async fn follow_issuers(
    door: &SharedDoor,
    data: &Data,
    directory: &Path,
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
            let reloaded = reload(door, data, directory).await;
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

async fn reload(door: &SharedDoor, data: &Data, directory: &Path) -> anyhow::Result<()> {
    let config = data.foreign_config()?;
    check_user_ids(door, &config, directory).await?;
    door.reload_issuers(&config)?;
    store_user_ids(&config, directory)
}

/// [ISS-33] Fails if `config` could lift a removal. The door's `directory` has the previous forms of users' IDs.
pub(super) async fn check_user_ids(
    door: &SharedDoor,
    config: &Config,
    directory: &Path,
) -> anyhow::Result<()> {
    let previous: Option<Vec<String>> = match fs::read(directory.join(USER_IDS)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        stored => stored.ok().and_then(|it| serde_json::from_slice(&it).ok()),
    };
    // Without a readable file, every provider counts as new.
    if let Err(error) = user_ids::check(config, &previous.unwrap_or_default())
        && door.may_have_removals().await
    {
        return Err(error.into());
    }
    Ok(())
}

/// Stores the forms of users' IDs that are now in use, unless they are unchanged.
pub(super) fn store_user_ids(config: &Config, directory: &Path) -> anyhow::Result<()> {
    let file = directory.join(USER_IDS);
    let text = serde_json::to_vec(&user_ids::of(config))?;
    if fs::read(&file).is_ok_and(|stored| stored == text) {
        return Ok(());
    }
    write_whole(&file, &text, Existing::Replace)
        .with_context(|| format!("can't write {}", file.display()))
}

const USER_IDS: &str = "user-ids.json";
const INTERVAL: Duration = Duration::from_millis(500);
