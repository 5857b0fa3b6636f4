//! Warnings about dropped and added headers, the clock and the door's own token.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use cmtp_client_core::Answer;
use cmtp_client_core::in_process::without_keys;
use cmtp_spec::{Status, Step};
use cmtp_view::printable;

/// Logs each warning once.
#[derive(Debug)]
pub(super) struct Warnings {
    log: fn(&str),
    logged: Mutex<HashSet<String>>,
    is_token_rejected: AtomicBool,
    is_clock_wrong: AtomicBool,
}

impl Warnings {
    pub(super) fn new(log: fn(&str)) -> Self {
        let (logged, is_token_rejected, is_clock_wrong) = Default::default();
        Self { log, logged, is_token_rejected, is_clock_wrong }
    }

    pub(super) fn log(&self, message: &str) {
        (self.log)(message);
    }

    /// Logs when the node starts to reject the door's token.
    pub(super) fn check_token(&self, answer: &Answer) {
        let is_rejected = [Status::TOKEN_INVALID, Status::IDENTITY_REQUIRED]
            .contains(&answer.status())
            && answer.refused_at() == Some(Step::ADMIT)
            && !answer.is_from_peer();
        let was_rejected = self.is_token_rejected.swap(is_rejected, Ordering::Relaxed);
        if is_rejected && !was_rejected {
            let cause = printable(answer.detail().unwrap_or_default());
            (self.log)(&format!(
                "the node rejects the door's token: {cause}. Restart the door with a new token, or with a session (cmtp login)"
            ));
        }
    }

    /// Logs when proofs start to have a wrong date.
    pub(super) fn check_clock(&self, warning: Option<&str>) {
        let was_wrong = self.is_clock_wrong.swap(warning.is_some(), Ordering::Relaxed);
        warning.filter(|_| !was_wrong).into_iter().for_each(self.log);
    }

    /// Logs each header that the door drops for the first time. `advice` gives the cause or the fix.
    pub(super) fn log_dropped(&self, names: &[String], advice: &str) {
        for name in names {
            let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
            if logged.len() < LOGGED_MAX && logged.insert(format!("-{name}")) {
                let name = without_keys(name);
                (self.log)(&format!("the header {name} was not forwarded; {advice}"));
            }
        }
    }

    /// Logs each request header that a proxy has added for the first time.
    pub(super) fn log_added(&self, names: &[String]) {
        for name in names {
            let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
            if logged.len() < LOGGED_MAX && logged.insert(format!("+{name}")) {
                (self.log)(&format!(
                    "a proxy adds the header {name} to requests, so the proofs have it too"
                ));
            }
        }
    }
}

const LOGGED_MAX: usize = 1000;
