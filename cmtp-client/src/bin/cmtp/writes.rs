//! The writes that a command has sent, so that an error or a signal never hides one.
//!
//! A user who sees a usage error corrects the command and runs it again. That must not repeat a write.

use std::collections::HashMap;

use cmtp_client::{WriteObserver, WriteProgress};
use cmtp_view::value::count;
use parking_lot::Mutex;

use crate::exit::Exit;
use crate::rejection::UNKNOWN;
use crate::terminal::say;

#[derive(Default)]
struct Writes {
    succeeded: usize,
    /// The other writes by message ID, with their number of attempts that have no known outcome.
    others: HashMap<[u8; 16], u32>,
}

impl Writes {
    fn unknown(&self) -> usize {
        self.others.values().filter(|attempts| **attempts > 0).count()
    }

    /// Describes the writes that have run, or may have.
    fn summary(&self) -> Option<String> {
        Some(match (self.succeeded, self.unknown()) {
            (0, 0) => return None,
            (1, 0) => {
                "the write that was sent has run; a new command would run it again".to_owned()
            }
            (0, 1) => format!("{UNKNOWN}; check before you make a new one"),
            (run, 0) => format!("{run} writes have run; a new command would run them again"),
            (run, unknown) => format!(
                "{} ran, and {unknown} more may have; check before you make new ones",
                count(run, "write", "writes")
            ),
        })
    }
}

/// Starts to follow the command's writes.
pub(crate) fn follow() {
    *WRITES.lock() = Some(Writes::default());
}

/// Returns the function that the client calls, if writes are followed.
pub(crate) fn observer() -> Option<WriteObserver> {
    WRITES.lock().is_some().then_some(record)
}

pub(crate) fn record(id: [u8; 16], progress: WriteProgress) {
    let Some(writes) = &mut *WRITES.lock() else { return };
    let attempts = writes.others.entry(id).or_default();
    match progress {
        WriteProgress::Sent => *attempts += 1,
        WriteProgress::Rejected => *attempts = attempts.saturating_sub(1),
        WriteProgress::Succeeded => {
            writes.others.remove(&id);
            writes.succeeded += 1;
        }
    }
}

/// Takes back a write that was not sent after all.
pub(crate) fn forget(id: [u8; 16]) {
    if let Some(writes) = &mut *WRITES.lock() {
        writes.others.remove(&id);
    }
}

/// Says what became of the writes, unless the command has, and returns its final exit code.
pub(crate) fn conclude(exit: Exit) -> Exit {
    let writes = WRITES.lock().take().unwrap_or_default();
    if writes.succeeded == 0 && writes.others.is_empty() {
        return exit;
    }
    let is_unreported = match exit {
        Exit::Usage | Exit::HungUp | Exit::Interrupted | Exit::Terminated => true,
        // The error is from a later step, such as the wait for a receipt.
        Exit::NoNode | Exit::Invalid => writes.others.is_empty(),
        _ => false,
    };
    let summary = writes.summary();
    if let Some(summary) = summary.as_ref().filter(|_| is_unreported) {
        say!("cmtp: {summary}");
    }
    match (exit, summary) {
        (Exit::Usage, Some(_)) => Exit::AfterWrite,
        (Exit::Usage, None) => {
            say!("cmtp: the write was rejected");
            Exit::Rejected
        }
        _ => exit,
    }
}

static WRITES: Mutex<Option<Writes>> = Mutex::new(None);
