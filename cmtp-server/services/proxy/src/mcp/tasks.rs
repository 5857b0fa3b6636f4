//! The tasks of an MCP server, each of which belongs to the caller who has created it.
//!
//! The node checks the credentials, so the server itself would give a tool's result to any agent.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use aws_lc_rs::hmac;
use cmtp_codec::Digest;
use cmtp_server_core::service::Reply;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::task_creators::TaskCreators;
use futures::{StreamExt, TryStreamExt};

use crate::mcp::creation::{Creation, CreationReader};
use crate::mcp::has_events;

/// One caller's access to the tasks of a route.
pub(crate) struct Tasks {
    /// The key of the MAC that names a task.
    pub(super) route: hmac::Key,
    /// The key of the MAC that names its creator.
    pub(super) caller: hmac::Key,
}

impl Tasks {
    /// [MCP-13] Denies a request unless the caller has created all of these tasks.
    pub(super) async fn check(&self, ids: &[String], table: &TaskCreators) -> Result<(), Refusal> {
        for id in BTreeSet::from_iter(ids) {
            match table.get(mac(&self.route, id)).await {
                Ok(creator) if creator == Some(mac(&self.caller, id)) => {}
                Ok(_other) => return Err(Refusal::forbidden(NOT_YOURS).without_effect()),
                Err(error) => return Err(failed_lookup(&error)),
            }
        }
        Ok(())
    }

    /// [MCP-16] Records that the caller may get a tool's result. After an error, the call still runs.
    pub(super) async fn record_write(&self, table: &TaskCreators) {
        let name = self.writer();
        if !table.has_own(name).unwrap_or(false)
            && let Err(error) = table.record(name, name).await
        {
            tracing::warn!(%error, "cannot store the first call of an MCP user, who may be unable to resume it");
        }
    }

    /// [MCP-16] Returns whether the caller has ever sent a write, such as a tool call.
    pub(super) async fn has_written(&self, table: &TaskCreators) -> Result<bool, Refusal> {
        if table.has_own(self.writer()).unwrap_or(false) {
            return Ok(true);
        }
        let entry = table.get(self.writer()).await;
        entry.map(|it| it.is_some()).map_err(|error| failed_lookup(&error))
    }

    /// Returns the name of the entry for the caller's first write. No task has it, because the key differs.
    fn writer(&self) -> Digest {
        mac(&self.caller, "")
    }

    /// [MCP-14] Records the task that `reply` creates, before the caller learns of it.
    pub(super) async fn watch(
        self,
        reply: &mut Reply,
        is_tool_call: bool,
        table: &Arc<TaskCreators>,
    ) {
        let mut reader = CreationReader::new(has_events(reply));
        if let Some(task) = reply.body.as_ref().and_then(|body| reader.push(body)) {
            return self.record(&task, is_tool_call, table).await;
        }
        let Some(rest) = reply.segments.take() else { return };
        let mut waiting = Some((self, Arc::clone(table)));
        let watched = rest.and_then(move |part| {
            let task = waiting.as_ref().and_then(|_| reader.push(&part));
            let created = task.and_then(|task| Some((task, waiting.take()?)));
            async move {
                if let Some((task, (tasks, table))) = created {
                    tasks.record(&task, is_tool_call, &table).await;
                }
                Ok(part)
            }
        });
        reply.segments = Some(watched.fuse().boxed());
    }

    /// The tool has started, so its response passes even after an error.
    async fn record(&self, creation: &Creation, is_tool_call: bool, table: &TaskCreators) {
        if let Err(error) = self.try_record(creation, is_tool_call, table).await {
            tracing::warn!(%error, "cannot store the creator of an MCP task, who may be denied its result");
        }
    }

    async fn try_record(
        &self,
        creation: &Creation,
        is_tool_call: bool,
        table: &TaskCreators,
    ) -> io::Result<()> {
        let task = mac(&self.route, &creation.id);
        let creator = mac(&self.caller, &creation.id);
        if is_tool_call && !creation.has_content {
            return table.record(task, creator).await;
        }
        // Any other response may be a new task with an old ID, or may only mention another user's task.
        match table.get(task).await? {
            None => table.record(task, creator).await,
            Some(known) if known == creator || known == NOBODY => Ok(()),
            Some(_other) => {
                tracing::warn!("{CONTESTED}");
                table.record(task, NOBODY).await
            }
        }
    }
}

fn failed_lookup(error: &io::Error) -> Refusal {
    tracing::warn!(%error, "cannot look up the owner of an MCP task or stream");
    Refusal::unavailable(NO_LOOKUP).without_effect().after(1)
}

fn mac(key: &hmac::Key, id: &str) -> Digest {
    Digest::of(hmac::sign(key, id.as_bytes()).as_ref())
}

/// The creator of a task that belongs to no user.
const NOBODY: Digest = Digest::ZERO;
const CONTESTED: &str = "an MCP server sent one task to two users, so both are denied; \
                         check that its task IDs are random, and that each session has its own event store";
const NOT_YOURS: &str = "you have no task with this ID";
const NO_LOOKUP: &str = "the node cannot find out whose task or stream this is; try again";
