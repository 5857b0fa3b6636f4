//! [ARC-16] The checks without which a single node or a cluster that has an archive does not serve.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client_audit::archive::Archive;
use cmtp_server_core::config::{Config, JOURNAL};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::paths::RESTORING;
use tokio::time::{sleep, timeout};

use crate::archive::secrets::ArchivedSecrets;
use crate::archive::{ArchiveState, IS_SLOW, KeysAt, NewestGroups, SLOW, START_WAIT};
use crate::own_thread::on_own_thread;
use crate::upload::UploadError;
use crate::{Node, NodeError};

/// Fails if a single node would start for the first time beside the archive of another. It creates
/// nothing, and if it `is_patient`, waits until the storage responds.
///
/// # Errors
/// [`NodeError::OtherIdentity`], or the `AWS_` variables are invalid.
pub async fn check_identity(config: &Config, is_patient: bool) -> Result<(), NodeError> {
    let is_new = ![JOURNAL, RESTORING].iter().any(|it| config.data.join(it).exists());
    let Some(settings) = config.archive.as_ref().filter(|_| is_new && config.fleet.is_none())
    else {
        return Ok(());
    };
    let archive =
        Archive::open(&settings.url, settings.keys.as_ref()).map_err(UploadError::from)?;
    let list = move || Archive::dids_in(&archive.records).map_err(UploadError::from);
    let nodes = match is_patient {
        true => patiently(|| on_own_thread(list.clone())).await?,
        false => timeout(START_WAIT, on_own_thread(list))
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default(),
    };
    let own = NodeKeys::load(&config.data).ok().map(|it| it.public());
    // The node that has only lost its journal is an older copy.
    match nodes.first().filter(|_| own.is_none_or(|own| !nodes.contains(&own))) {
        Some(other) => {
            Err(NodeError::OtherIdentity { url: settings.url.to_string(), node: *other })
        }
        None => Ok(()),
    }
}

/// Waits until the archive shows that a single node is no older copy. Call it after
/// [`Node::check_archive`], and before the node serves.
///
/// # Errors
/// [`NodeError`] names the cause.
pub async fn compare_with_archive(node: &Node) -> Result<(), NodeError> {
    let Some(archiving) = node.archiving.as_ref().filter(|it| it.fleet.is_none()) else {
        return Ok(());
    };
    node.checkpoint_of_start().await;
    let compare = || {
        let writer = Arc::clone(&archiving.writer);
        on_own_thread(move || {
            let writer = writer.lock();
            writer.uploader.compare()?;
            Ok(ArchivedSecrets::read(&writer.own)?)
        })
    };
    let archived = patiently(compare).await.inspect_err(|error| node.remember(error))?;
    let OutdatedKeys { removed, regrouped } = OutdatedKeys::find(&node.data, &archived);
    let url = ArchiveState::of(&node.data).url().map(|it| it.to_string()).unwrap_or_default();
    if !removed.is_empty() {
        return Err(NodeError::OlderApiKeys { url, keys: removed.join(", ") });
    }
    if !regrouped.is_empty() {
        return Err(NodeError::OlderGroups { url, keys: regrouped.join(", ") });
    }
    Ok(())
}

/// Waits until the archive shows that a new leader's cluster is no older copy.
pub async fn compare_epoch_with_archive(node: &Node) -> Result<(), NodeError> {
    let Some(archiving) = &node.archiving else { return Ok(()) };
    let compare = || {
        let writer = Arc::clone(&archiving.writer);
        on_own_thread(move || writer.lock().uploader.compare().map(drop))
    };
    Ok(patiently(compare).await?)
}

/// The API keys of a data directory that a later file contradicts, each as `API/NAME`.
#[derive(Default)]
struct OutdatedKeys {
    removed: Vec<String>,
    regrouped: Vec<String>,
}

impl OutdatedKeys {
    /// A file of keys may be an older copy even if the journal is current.
    fn find(data: &Path, archived: &ArchivedSecrets) -> Self {
        let mut outdated = Self::default();
        for (own, entries) in KeysAt::with_entries(data) {
            let later = Vec::from_iter(archived.api_keys().filter(|it| it.time() > own.time()));
            let later_groups = NewestGroups::from_iter(later.iter().copied());
            let own_groups = NewestGroups::from_iter([&own]);
            for key in &entries {
                let name = || format!("{}/{}", own.api(), key.name);
                if later.iter().any(|it| it.lacks(own.api(), key)) {
                    outdated.removed.push(name());
                } else if later_groups.contradicts(&own_groups, own.api(), key) {
                    outdated.regrouped.push(name());
                }
            }
        }
        outdated
    }
}

/// Repeats `attempt` until it succeeds, or shows that the node must not run.
async fn patiently<T, F: Future<Output = Result<T, UploadError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, UploadError> {
    let mut logged = String::new();
    let mut warn = |cause: String| {
        if cause != logged {
            tracing::warn!(%cause, "waiting for the archive, to check that this data directory is current; to start regardless, pass --skip-archive-check");
            logged = cause;
        }
    };
    loop {
        let mut running = std::pin::pin!(attempt());
        let result = match timeout(SLOW, &mut running).await {
            Ok(result) => result,
            Err(_elapsed) => {
                warn(IS_SLOW.to_owned());
                running.await
            }
        };
        match result {
            Err(error) if !error.is_fatal() => warn(error.to_string()),
            result => return result,
        }
        sleep(RETRY_DELAY).await;
    }
}

const RETRY_DELAY: Duration = Duration::from_secs(1);
