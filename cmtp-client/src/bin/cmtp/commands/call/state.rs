//! What a person is told of the node's State: it answers where no service does, and takes a write without a body for a removal.

use cmtp_codec::{Field, Fqmn};
use cmtp_spec::{FieldIndex, Opcode, Status, Step};

use crate::rejection::Rejection;
use crate::terminal::say;

/// What is asked of a target, which may be State's.
pub(super) struct StateRequest<'a> {
    pub(super) target: &'a Fqmn,
    pub(super) has_body: bool,
    /// Whether a removal is what is wanted.
    pub(super) deletes: bool,
}

impl StateRequest<'_> {
    /// The condition under which State removes nothing, for a write that says neither what to keep nor that it removes.
    ///
    /// The write may be for a service, which needs no body; State of every release goes by the condition.
    pub(super) fn guard(&self) -> Option<Field> {
        self.is_guarded().then(|| Field::number(FieldIndex::IF_STATE_VERSION, 0))
    }

    fn is_guarded(&self) -> bool {
        self.target.opcode() == Opcode::SW && !self.has_body && !self.deletes
    }

    /// What is said beside a refusal: a value may have been forgotten.
    pub(super) fn missing_body_hint(&self, rejection: &Rejection) -> Option<&'static str> {
        let is_missing = self.is_guarded() && rejection.is(Step::SERVE, Status::NOT_FOUND);
        is_missing.then_some("the request had no body: to keep a value there, say --data VALUE")
    }

    /// What is said in place of a refusal that comes from the guard.
    pub(super) fn guard_message(&self, rejection: &Rejection) -> Option<String> {
        let is_guard = self.is_guarded() && rejection.is(Step::SERVE, Status::VERSION_CONFLICT);
        is_guard.then(|| {
            format!(
                "cmtp: nothing was changed: a write without a body removes what is kept at {}\n\
                 what to do: to set a value, say --data VALUE; to remove it, --delete",
                self.target.target()
            )
        })
    }

    /// Says what State did where that may not be what was meant; `fields` are those of the answer.
    pub(super) fn print_note<'f>(&self, status: Status, fields: impl Iterator<Item = &'f Field>) {
        let is_version = |field: &Field| field.name.index() == Some(FieldIndex::STATE_VERSION);
        let mut fields = fields;
        if status < Status::BAD_REQUEST
            && fields.any(is_version)
            && let Some(note) = self.note(status)
        {
            say!("cmtp: {note}");
        }
    }

    fn note(&self, status: Status) -> Option<String> {
        let target = self.target.target();
        let (opcode, resource) = target.split_once(':')?;
        if !self.target.is_write() {
            // A body, or words, that nobody looked at.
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
            return (!self.deletes).then(|| format!("what was kept at {target} was removed"));
        }
        // Who wrote there before knows where it is.
        if status != Status::CREATED {
            return None;
        }
        if let Some(without) = target.strip_suffix('/') {
            return Some(format!(
                "kept at {target}: the slash at its end makes it another key than {without}"
            ));
        }
        cmtp_client::unrouted_warning(self.target)
    }
}

/// Whether a field says which version a write is for: who sets it knows State.
pub(super) fn is_version(field: &Field) -> bool {
    field.name.index() == Some(FieldIndex::IF_STATE_VERSION)
}
