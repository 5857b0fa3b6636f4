//! The reload of a single node, on SIGHUP and for `cmtpd reload`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_server::https::Https;
use cmtp_server::{Config, Node};
use cmtp_server_core::config::keys_that_need_restart;
use cmtp_server_store::test_hooks;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::reload::{Report, Request};
use crate::serve::Serve;
use crate::{error_chain, service_manager};

/// Reloads the keys, the configuration and the policies, and logs the result. `started` is the
/// configuration at the node's start.
pub(super) async fn apply(options: &Serve, started: &Config, node: &Node) -> Report {
    service_manager::reloading();
    test_hooks::delay_task().await;
    let mut report = Report::default();
    if options.config.is_none() {
        report.warnings.push(NO_FILE.to_owned());
    }
    if let Err(error) = node.renew_keys().await {
        tracing::error!(%error, "{KEYS_FAILED}");
        report.errors.push(format!("{KEYS_FAILED}: {error}"));
    }
    match apply_config(options, node).await {
        Ok(config) => {
            node.warn_of_configuration(None);
            tracing::info!("the configuration was reloaded");
            report.reloaded = true;
            if let Err(error) = options.https.prepare(node, &config).await {
                let error = error_chain(&error);
                tracing::error!(error, "{PREPARE_FAILED}");
                report.errors.push(format!("{PREPARE_FAILED}: {error}"));
            }
            for key in keys_that_need_restart(started, &config) {
                tracing::warn!(
                    key,
                    "this setting has changed, but takes effect only after a restart"
                );
                report.needs_restart.push(key.to_owned());
            }
        }
        Err(error) => {
            let error = error_chain(&error);
            tracing::error!(error, "{CONFIG_FAILED}");
            node.warn_of_configuration(Some(&error));
            report.errors.push(format!("{CONFIG_FAILED}: {error}"));
        }
    }
    node.reload_policies().await;
    report.errors.extend(node.policy_error());
    service_manager::ready();
    report
}

/// Sends `report`, with the result of the gateway and the node's other warnings.
pub(super) async fn respond(
    request: Request,
    mut report: Report,
    node: Arc<Node>,
    https: Option<Arc<Https>>,
) {
    let mut listener = None;
    if let Some(https) = https {
        match timeout(LISTENER_TIMEOUT, spawn_blocking(move || https.reload())).await {
            Ok(Ok(Some(state))) => listener = Some(state),
            _ => report.errors.push("the gateway has not reloaded yet".to_owned()),
        }
    }
    // The warning about an invalid file has the same cause as the error, after another start.
    let cause = |text: &str| text.split_once(": ").map(|(_, cause)| cause.to_owned());
    let causes = Vec::from_iter(report.errors.iter().filter_map(|it| cause(it)));
    report.warnings.extend(node.warnings());
    report.warnings.retain(|warning| cause(warning).is_none_or(|it| !causes.contains(&it)));
    if let Some(listener) = listener {
        let joined = listener.as_warning();
        report.warnings.retain(|warning| Some(warning) != joined.as_ref());
        report.warnings.extend(listener.warnings);
        report.errors.extend(listener.rejected);
    }
    request.respond(&report);
}

/// After an error, the previous configuration is still in force.
async fn apply_config(options: &Serve, node: &Node) -> anyhow::Result<Config> {
    let config = options.config()?;
    node.reload(&config).await?;
    Ok(config)
}

const NO_FILE: &str =
    "the node has read no configuration file; to use one, restart the node with --config FILE";
const KEYS_FAILED: &str = "can't reload the keys; the previous keys stay in use";
const CONFIG_FAILED: &str = "can't reload the configuration; the previous one is still active";
const PREPARE_FAILED: &str =
    "the configuration is in force, but a new API can't have API keys, and a restart would fail";
const LISTENER_TIMEOUT: Duration = Duration::from_secs(30);
