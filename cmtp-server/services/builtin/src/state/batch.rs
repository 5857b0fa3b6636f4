//! Atomic writes of several keys in one request.

use std::sync::Arc;

use cmtp_codec::batch::{self, BatchWrite};
use cmtp_codec::{Field, Fqmn};
use cmtp_server_core::service::Reply;
use cmtp_server_core::service::fields::{BATCH, VERB, text};
use cmtp_server_core::service::order::{Command, Decision, View, key};
use cmtp_server_core::service::plan::PlanRequest;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Opcode, Status};

use crate::state::State;
use crate::state::rows::Rows;
use crate::state::values::Values;
use crate::state::version::{TTL, Value};
use crate::state::write::{Write, check};
use crate::state::written::{BatchResponse, KeyVersion};

/// A set of writes that succeed or fail together.
pub(crate) struct Batch {
    rows: Rows,
    values: Arc<Values>,
    writes: Vec<Write>,
    /// The target that each write would have as a separate request.
    targets: Vec<Fqmn>,
}

impl Batch {
    pub(crate) fn read(state: &State, request: &PlanRequest<'_>) -> Result<Self, Refusal> {
        let call = request.call;
        check(call, &[], "set if_state_version on each key of the batch")?;
        if text(call.origin, TTL)?.is_some() {
            return Err(Refusal::bad_request("set ttl on each value of the batch"));
        }
        let body = call.origin.data().map_or(&[][..], |body| body);
        if body.len() > MAX_BODY_BYTES {
            let detail =
                format!("the batch has {} bytes, but the limit is {MAX_BODY_BYTES}", body.len());
            return Err(Refusal::new(Status::BODY_TOO_LARGE, detail));
        }
        let parsed = batch::parse(call.target, body)
            .map_err(|error| Refusal::bad_request(error.to_string()))?;
        let (targets, writes) = parsed.into_iter().map(|it| split(it, request)).unzip();
        let (rows, values) = (state.rows.clone(), Arc::clone(&state.values));
        Ok(Self { rows, values, writes, targets })
    }
}

impl Command for Batch {
    fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal> {
        let (mut rows, mut keys) = (Vec::new(), Vec::new());
        for write in &self.writes {
            // [STT-6] A node MUST write all keys of a batch, or none.
            let (written, _) = write.decide(&self.rows, view, now).map_err(|refusal| {
                let detail = format!("{}; nothing of the batch was written", refusal.detail);
                Refusal { detail, ..refusal }
            })?;
            rows.push(Rows::written(&written));
            let target = format!("{}:{}", Opcode::S, written.key);
            keys.push(KeyVersion { target, version: written.version });
        }
        let body = serde_json::to_string(&BatchResponse { keys }).unwrap_or_default();
        let mut reply = Reply::ok("application/json", body);
        // [STT-8] This field lets readers of the journal tell a batch from a single write.
        reply.fields.extend(Field::new(VERB, BATCH));
        Ok(Decision { reply, rows })
    }

    fn targets(&self) -> &[Fqmn] {
        &self.targets
    }

    fn recorded(&self, entry: u64) {
        for Write { key, value, .. } in &self.writes {
            if let Some(value) = value {
                self.values.insert(entry, key.clone(), value.clone());
            }
        }
    }
}

/// Splits a parsed write into its target and its effect on the key.
fn split(parsed: BatchWrite, request: &PlanRequest<'_>) -> (Fqmn, Write) {
    let BatchWrite { target, value, content_type, ttl, if_state_version, .. } = parsed;
    let value = value.map(|data| Value { data, content_type });
    let may_create = (request.may_create)(&target);
    let write = Write { key: key(&target), value, ttl, expected: if_state_version, may_create };
    (target, write)
}

/// Maximum body size of a batch in bytes. Reading one key makes the node read the whole body.
const MAX_BODY_BYTES: usize = 4 << 20;
