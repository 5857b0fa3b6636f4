//! The progress of a write, for a program that reports it when it stops early.

use cmtp_spec::{Opcode, Status, Step};

use crate::message::ending::Ending;
use crate::message::request::PreparedRequest;

/// A step of one attempt of a write. It is exhaustive, because an observer must handle each.
///
/// The outcome of an attempt that was only sent is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteProgress {
    /// The attempt may reach the node from now on.
    Sent,
    /// The write has run.
    Succeeded,
    /// The attempt had no effect.
    Rejected,
}

/// Gets the message ID and the progress of each write, except session requests, which are safe to repeat.
pub type WriteObserver = fn([u8; 16], WriteProgress);

impl WriteProgress {
    /// Returns `None` if the outcome stays unknown.
    pub(crate) fn of(ending: &Ending) -> Option<Self> {
        // [IDM-2] [MSH-25] The node's own 409 means that an earlier attempt still runs.
        let is_running =
            ending.status() == Status::RUNNING && ending.refused_at() != Some(Step::SERVE);
        if is_running || ending.is_outcome_unknown() {
            return None;
        }
        Some(if ending.is_success() { Self::Succeeded } else { Self::Rejected })
    }

    /// Passes this step to `observer`, if `request` is a write that it gets.
    pub(crate) fn report(self, request: &PreparedRequest, observer: Option<WriteObserver>) {
        if let Some(observer) = observer
            && request.is_write()
            && Opcode::of_target(request.target()) != Opcode::IW
        {
            observer(request.message_id(), self);
        }
    }
}
