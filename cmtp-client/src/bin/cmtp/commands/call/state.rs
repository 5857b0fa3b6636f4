//! Guards and hints for calls that reach State.
//!
//! State treats a write without a body as a removal.

use cmtp_codec::{Field, Fqmn};
use cmtp_spec::{FieldIndex, Opcode, Status, Step};

use crate::rejection::Rejection;
use crate::terminal::say;

/// A request that State may end up serving.
pub(super) struct StateRequest<'a> {
    pub(super) target: &'a Fqmn,
    pub(super) has_body: bool,
    /// Whether the user intends a removal.
    pub(super) deletes: bool,
    /// Whether `target` is at a peer of the node.
    pub(super) is_forwarded: bool,
}

impl StateRequest<'_> {
    /// Returns a condition that prevents a removal, for a write with neither body nor `--delete`.
    ///
    /// The write may be for a service that needs no body. State honors the condition.
    pub(super) fn guard(&self) -> Option<Field> {
        self.is_guarded().then(|| Field::number(FieldIndex::IF_STATE_VERSION, 0))
    }

    fn is_guarded(&self) -> bool {
        self.target.opcode() == Opcode::SW && !self.has_body && !self.deletes
    }

    /// Returns a hint for a rejection that suggests a forgotten `--data`.
    pub(super) fn missing_body_hint(&self, rejection: &Rejection) -> Option<&'static str> {
        let is_missing = self.is_guarded() && rejection.is(Step::SERVE, Status::NOT_FOUND);
        is_missing.then_some("the request had no body; to store a value, pass --data VALUE")
    }

    /// Returns the message that replaces a rejection caused by [`Self::guard`].
    pub(super) fn guard_message(&self, rejection: &Rejection) -> Option<String> {
        let is_guard = self.is_guarded() && rejection.is(Step::SERVE, Status::VERSION_CONFLICT);
        is_guard.then(|| {
            format!(
                "cmtp: nothing was changed: a write without a body would remove the value at {}\n\
                 what to do: to set a value, pass --data VALUE; to remove it, pass --delete",
                self.target.target()
            )
        })
    }

    /// Warns if State may not have done what the user meant. `fields` are the response's.
    pub(super) fn print_note<'f>(&self, status: Status, fields: impl Iterator<Item = &'f Field>) {
        let is_version = |field: &Field| field.name.index() == Some(FieldIndex::STATE_VERSION);
        let mut fields = fields;
        if status < Status::BAD_REQUEST
            && fields.any(is_version)
            && let Some(note) = self.note(status)
        {
            let place = if self.is_forwarded { "at the peer: " } else { "" };
            say!("cmtp: {place}{note}");
        }
    }

    fn note(&self, status: Status) -> Option<String> {
        let target = self.target.target();
        let (opcode, resource) = target.split_once(':')?;
        if !self.target.is_write() {
            // A read ignores its body and arguments.
            let has_ignored_input = self.has_body || self.target.args().is_some();
            if self.target.opcode() != Opcode::S {
                return has_ignored_input
                    .then(|| format!("nothing was written: {target} is a name, which only reads"));
            }
            return has_ignored_input.then(|| {
                format!("nothing was written: {opcode} reads; to write, call {opcode}W:{resource} with --data VALUE")
            });
        }
        if !self.has_body {
            return (!self.deletes).then(|| format!("the value at {target} was removed"));
        }
        // Warn only about a new key.
        if status != Status::CREATED {
            return None;
        }
        let without = target.strip_suffix('/')?;
        Some(format!(
            "stored at {target}: the trailing slash makes it a different key from {without}"
        ))
    }
}

/// Whether a field is `if-state-version`, which shows that the user means State.
pub(super) fn is_version(field: &Field) -> bool {
    field.name.index() == Some(FieldIndex::IF_STATE_VERSION)
}
