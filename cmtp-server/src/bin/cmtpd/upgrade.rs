//! `cmtpd upgrade`: enables duplex calls on a node from an earlier release.

use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use cmtp_server::NodeKeys;
use cmtp_server::cluster::Admin;
use serde_json::json;

use crate::data::Data;
use crate::operator;
use crate::output::Output;
use crate::peer::apply::LocalNode;
use crate::terminal::{confirm, note};

/// Enable WebSockets, full-duplex gRPC and large uploads on an existing node.
///
/// A new node has them from the start. This command first lists the APIs whose writers gain
/// WebSockets. To exclude one, set `duplex = false` or list `methods` in its route.
///
/// The upgrade can't be undone: earlier releases no longer start on the data directory, and can't
/// verify the proofs of such calls. A running node applies it within a second. In a cluster, install
/// this release on every member, and run the command on one of them.
///
///   cmtpd upgrade --dry-run
///   cmtpd upgrade --yes
///
/// Exit codes: 0 on success, also if the node is upgraded already; 1 on failure; 3 if a cluster's
/// member is not running.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Upgrade {
    /// List the APIs, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Upgrade {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let node = LocalNode::open(&self.data)?;
        let apis: Vec<_> = node.config.websocket_apis().iter().map(ToString::to_string).collect();
        let print = |is_upgraded: bool, text: &str| {
            let result = json!({ "upgraded": is_upgraded, "websockets": apis });
            self.output.print(&result, format_args!("{text}")).map(|()| ExitCode::SUCCESS)
        };
        if self.data.existing_keys()?.takes_duplex() {
            return print(true, "this node is upgraded already");
        }
        if node.is_member && !operator::is_running(&node.data)? {
            return Ok(ExitCode::from(operator::NO_NODE));
        }
        // Such a node would reject its own keys from now on, and with them every rotation.
        ensure!(
            node.is_member || node.status.as_ref().is_none_or(|it| it.supports_duplex),
            "the running node is of an earlier release; restart it with this one first"
        );
        match (apis.is_empty(), &node.status) {
            (false, _) => note(format_args!(
                "callers who may write to these APIs gain WebSockets: {}",
                apis.join(", ")
            )),
            (true, Some(_)) => note(format_args!("no API of this node gains WebSockets")),
            (true, None) => {}
        }
        note(format_args!(
            "writes to an API may then have any size, unless its route has upload-max"
        ));
        if node.status.is_none() {
            note(format_args!(
                "the node is not running, so the APIs of `serve --api` or of another --config are not listed; their writers gain WebSockets too"
            ));
        }
        if self.dry_run {
            return print(false, "nothing was changed");
        }
        ensure!(self.yes || confirm("upgrade this node permanently")?, "nothing was changed");
        if !node.is_member {
            NodeKeys::upgrade(&node.data)?;
            return print(
                true,
                "upgraded; a running node of this release applies it within a second",
            );
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let is_supported = runtime.block_on(async {
            let admin = Admin::open(&node.data)?;
            let result = admin.take_duplex_calls().await;
            admin.close().await;
            anyhow::Ok(result?)
        })?;
        ensure!(is_supported, "a member runs an earlier release; see `cmtpd cluster status`");
        print(true, "upgraded; the cluster has committed it")
    }
}
