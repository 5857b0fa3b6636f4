//! Writing or removing a single key.

use std::sync::Arc;

use cmtp_codec::{Field, Name};
use cmtp_server_core::service::order::{Command, Decision, View, key};
use cmtp_server_core::service::plan::PlanRequest;
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status};

use crate::state::State;
use crate::state::preconditions::Preconditions;
use crate::state::rows::{KeyState, Rows, ttl};
use crate::state::values::Values;
use crate::state::version::{TTL, Value};
use crate::state::written::Written;

/// A requested change to one key.
pub(crate) struct Write {
    pub(crate) key: String,
    /// `None` removes the key.
    pub(crate) value: Option<Value>,
    pub(crate) ttl: Option<u64>,
    /// The version that the key must have for the write to succeed.
    pub(crate) expected: Option<u64>,
    /// Whether the write also succeeds if the key has no value.
    pub(crate) may_create: bool,
}

/// The command for a single-key write.
pub(crate) struct Put {
    rows: Rows,
    values: Arc<Values>,
    write: Write,
    preconditions: Preconditions,
}

impl Write {
    /// Returns the result of the write, and the version of the value that the key had before, if any.
    pub(crate) fn decide(
        &self,
        rows: &Rows,
        view: &View<'_>,
        now: u64,
    ) -> Result<(Written, Option<u64>), Refusal> {
        let (version, is_new) = match rows.key_state(view, &self.key, now)? {
            KeyState::Absent => (0, true),
            KeyState::Value(before) => (before.version, false),
            // [ERA-6] Version numbers continue, so a reader of the erased version cannot mistake
            // the next one for it.
            KeyState::Removed(version) | KeyState::Erased(version) => (version, true),
        };
        if is_new && self.value.is_none() {
            return Err(Refusal::not_found(format!("key 0xSW:{} not found", self.key)));
        }
        // [STT-12] The key had a value when the write was routed, and has lost it since.
        if is_new && !self.may_create {
            let detail = format!(
                "this node has no route for 0xSW:{}, and State no longer has that key",
                self.key
            );
            return Err(Refusal::not_found(detail));
        }
        // [STT-2] An expected version of 0 matches any key that currently has no value.
        if let Some(expected) = self.expected
            && expected != version
            && (expected, is_new) != (0, true)
        {
            let mut detail =
                format!("the version of 0xSW:{} is {version}, not {expected}", self.key);
            // Clients guard a write without a body in this way.
            if expected == 0 && self.value.is_none() {
                detail += "; a write without a body would remove the value, so send a body, or use delete";
            }
            return Err(Refusal::new(Status::VERSION_CONFLICT, detail));
        }
        // [LOG-33]
        let next = version.max(rows.floors()?.newest()) + 1;
        let written = Written::new(self.key.clone(), next, self.value.clone(), self.ttl, now);
        Ok((written, (!is_new).then_some(version)))
    }
}

impl Put {
    pub(crate) fn read(state: &State, request: &PlanRequest<'_>) -> Result<Self, Refusal> {
        let call = request.call;
        let [if_match, if_none_match] = Preconditions::FIELDS;
        check(call, &["if-state-version", if_match, if_none_match], "use if-state-version")?;
        let write = Write {
            key: key(call.target),
            value: Value::of(call.origin),
            ttl: ttl(call.origin)?,
            expected: call.origin.number(FieldIndex::IF_STATE_VERSION),
            may_create: (request.may_create)(call.target),
        };
        let preconditions = Preconditions::read(call.origin)?;
        Ok(Self {
            rows: state.rows.clone(),
            values: Arc::clone(&state.values),
            write,
            preconditions,
        })
    }
}

impl Command for Put {
    fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal> {
        let (written, replaced) = self.write.decide(&self.rows, view, now)?;
        self.preconditions.check(&self.write.key, replaced)?;
        let status = if replaced.is_none() { Status::CREATED } else { Status::OK };
        let mut fields = vec![Field::number(FieldIndex::STATE_VERSION, written.version)];
        fields.extend(self.write.ttl.and_then(|ttl| Field::new(TTL, ttl.to_string()).ok()));
        let reply = Reply { fields, ..Reply::empty(status) };
        Ok(Decision { reply, rows: vec![Rows::written(&written)] })
    }

    fn recorded(&self, entry: u64) {
        let Write { key, value, .. } = &self.write;
        if let Some(value) = value {
            self.values.insert(entry, key.clone(), value.clone());
        }
    }
}

/// Rejects arguments, and conditions other than `known`, which would otherwise be ignored.
pub(crate) fn check(call: &Call<'_>, known: &[&str], hint: &str) -> Result<(), Refusal> {
    if call.args().is_some() {
        // A caller that sends the value as an argument has no body, which would remove the key.
        return Err(Refusal::bad_request(ARGUMENTS));
    }
    let is_unknown = |name: &Name| {
        let is_condition = ["if-", "if_"].iter().any(|it| name.as_str().starts_with(it));
        is_condition && !known.contains(&name.as_str())
    };
    match call.origin.fields().find(|field| is_unknown(&field.name)) {
        Some(field) => {
            let detail = format!("State does not support the condition {}; {hint}", field.name);
            Err(Refusal::bad_request(detail))
        }
        None => Ok(()),
    }
}

const ARGUMENTS: &str =
    "a write to State takes no arguments; send the value as the body (cmtp call URL --data VALUE)";
