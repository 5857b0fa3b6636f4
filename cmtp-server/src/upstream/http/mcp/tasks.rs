//! [MCP-13] The tasks of an MCP server, each of which belongs to the caller who has created it.
//!
//! The node checks the credentials, so the server itself would give a tool's result to any agent.

use std::sync::LazyLock;

use cmtp_codec::Digest;
use futures::{StreamExt, TryStreamExt};
use memchr::memmem;
use quick_cache::sync::Cache;
use serde::Deserialize;

use crate::refusal::Refusal;
use crate::service::Reply;

/// One caller's access to the tasks of a route.
#[derive(Clone, Copy)]
pub(in crate::upstream::http) struct Tasks {
    route: Digest,
    caller: Digest,
}

/// A response that creates a task. A tool's own output lies deeper, and so can't pose as one.
#[derive(Deserialize)]
struct Creation {
    result: Task,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Task {
    task_id: Option<String>,
    task: Option<Box<Task>>,
}

impl Tasks {
    /// `caller` is a user's ID, or the key of a caller without a user.
    pub(in crate::upstream::http) fn new(route: &str, caller: &[u8]) -> Self {
        Self { route: Digest::of(route.as_bytes()), caller: Digest::of(caller) }
    }

    /// Rejects a request about a task that another caller has created.
    pub(super) fn check(self, id: &str) -> Result<(), Refusal> {
        match CREATORS.get(&self.key(id)).is_some_and(|it| it != self.caller) {
            true => Err(Refusal::not_found("you have no task with this ID").without_effect()),
            false => Ok(()),
        }
    }

    /// Notes the task that `reply` creates, before the caller learns of it.
    pub(super) fn watch(self, reply: &mut Reply) {
        reply.body.iter().for_each(|body| self.note(body));
        let watched =
            reply.segments.take().map(|rest| rest.inspect_ok(move |part| self.note(part)));
        reply.segments = watched.map(|it| it.fuse().boxed());
    }

    /// Reads a JSON body, or some server-sent events.
    fn note(self, bytes: &[u8]) {
        if bytes.len() > CREATION_MAX || memmem::find(bytes, b"\"taskId\"").is_none() {
            return;
        }
        let events =
            bytes.split(|it| b"\r\n".contains(it)).filter_map(|it| it.strip_prefix(b"data:"));
        for message in [bytes].into_iter().chain(events) {
            let Ok(Creation { result }) = serde_json::from_slice(message) else { continue };
            if let Some(id) = result.task.and_then(|it| it.task_id).or(result.task_id) {
                CREATORS.insert(self.key(&id), self.caller);
            }
        }
    }

    fn key(self, id: &str) -> Digest {
        Digest::of(&[&self.route.0, id.as_bytes()].concat())
    }
}

/// It is shared by all routes, so that it outlasts a reload.
static CREATORS: LazyLock<Cache<Digest, Digest>> = LazyLock::new(|| Cache::new(TASKS_MAX));
/// They take about 20 MB.
const TASKS_MAX: usize = 200_000;
/// Such a response has no result of the tool yet.
const CREATION_MAX: usize = 64 << 10;
