//! How the command ends; scripts depend on the codes.

use std::fmt;
use std::process::ExitCode;

use anyhow::{Context, Error};
use cmtp_client::program::{Shutdown, StopSignal};

use crate::terminal::say;

/// How a command ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exit {
    Success = 0,
    /// An answer with a status of 400 or more.
    Rejected = 1,
    Usage = 2,
    /// Transport or trust.
    NoNode = 3,
    /// Verification failed.
    Invalid = 4,
    /// Consistent, and nothing ties it to a trusted node.
    NotAuthentic = 5,
    /// A stream that ended before all of it came.
    Cut = 6,
    /// SIGHUP. Shells report a signal as 128 plus its number.
    HungUp = 129,
    /// SIGINT.
    Interrupted = 130,
    /// SIGTERM.
    Terminated = 143,
}

impl Exit {
    /// The exit for a stop signal. Names the signal on standard error, unless the user pressed Ctrl-C.
    pub(crate) fn stopped_by(signal: StopSignal) -> Self {
        let exit = match signal {
            StopSignal::Interrupt => return Self::Interrupted,
            StopSignal::Hangup => Self::HungUp,
            _ => Self::Terminated,
        };
        say!("cmtp: stopped by {signal}");
        exit
    }
}

/// Why a command ends with something else than what it was to do.
#[derive(Debug)]
pub(crate) struct Failure {
    exit: Exit,
    error: Error,
}

pub(crate) type Outcome<T = Exit> = Result<T, Failure>;

impl Failure {
    pub(crate) fn new(exit: Exit, error: impl Into<Error>) -> Self {
        Self { exit, error: error.into() }
    }

    /// The command line is at fault, or what it names.
    pub(crate) fn usage(error: impl Into<Error>) -> Self {
        Self::new(Exit::Usage, error)
    }

    /// No connection, or not to the node that was meant.
    pub(crate) fn no_node(error: impl Into<Error>) -> Self {
        Self::new(Exit::NoNode, error)
    }

    /// Something does not verify.
    pub(crate) fn invalid(error: impl Into<Error>) -> Self {
        Self::new(Exit::Invalid, error)
    }

    pub(crate) const fn exit(&self) -> Exit {
        self.exit
    }

    /// The same, with what it is about said first.
    pub(crate) fn about(self, what: String) -> Self {
        Self { error: self.error.context(what), ..self }
    }

    /// Prints it to standard error.
    pub(crate) fn print(&self) {
        say!("cmtp: {self}");
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&message(&self.error))
    }
}

impl From<Error> for Failure {
    /// Files that can't be read or written, and the like: what the command line names does not do.
    fn from(error: Error) -> Self {
        Self::usage(error)
    }
}

/// Starts to catch the stop signals. A command calls this once.
pub(crate) fn catch_signals() -> Outcome<Shutdown> {
    Ok(Shutdown::listen().context("can't catch signals")?)
}

/// Says what went wrong, and ends.
pub(crate) fn report(outcome: Outcome) -> ExitCode {
    let exit = outcome.unwrap_or_else(|failure| {
        failure.print();
        failure.exit
    });
    ExitCode::from(exit as u8)
}

/// An error and its causes; a cause that was said already is not said again.
fn message(error: &Error) -> String {
    error.chain().fold(String::new(), |message, cause| {
        let cause = cause.to_string();
        match message.is_empty() {
            true => cause,
            false if message.contains(&cause) => message,
            false => format!("{message}: {cause}"),
        }
    })
}
