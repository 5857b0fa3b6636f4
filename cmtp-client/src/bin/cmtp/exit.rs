//! Exit codes and fatal errors. Scripts depend on the codes.

use std::fmt;
use std::process::ExitCode;

use anyhow::{Context, Error};
use cmtp_client::program::{Shutdown, StopSignal};

use crate::terminal::say;
use crate::writes;

/// An exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exit {
    Success = 0,
    /// A response with a status of 400 or more.
    Rejected = 1,
    /// No write was sent.
    Usage = 2,
    /// A connection or trust error.
    NoNode = 3,
    /// Verification failed.
    Invalid = 4,
    /// Consistent, but not trusted or not complete.
    NotAuthentic = 5,
    /// A stream was cut before its end.
    Cut = 6,
    /// A local error after a write was sent, which has run or may have.
    AfterWrite = 7,
    /// SIGHUP. Shells report a signal as 128 plus its number.
    HungUp = 129,
    /// SIGINT.
    Interrupted = 130,
    /// SIGTERM.
    Terminated = 143,
}

impl Exit {
    /// The exit for a stop signal. Names the signal on standard error, unless the user pressed
    /// Ctrl-C.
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

/// An error, and the exit code that it causes.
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

    /// An invalid command line, or a problem with something that it names.
    pub(crate) fn usage(error: impl Into<Error>) -> Self {
        Self::new(Exit::Usage, error)
    }

    /// The node is unreachable, or is not the expected one.
    pub(crate) fn no_node(error: impl Into<Error>) -> Self {
        Self::new(Exit::NoNode, error)
    }

    /// A verification failure.
    pub(crate) fn invalid(error: impl Into<Error>) -> Self {
        Self::new(Exit::Invalid, error)
    }

    pub(crate) const fn exit(&self) -> Exit {
        self.exit
    }

    /// Returns the cause, if it has the type `E`.
    pub(crate) fn cause<E: std::error::Error + Send + Sync + 'static>(&self) -> Option<&E> {
        self.error.downcast_ref()
    }

    /// Adds a line of advice to the message.
    pub(crate) fn with_advice(self, advice: &str) -> Self {
        Self { error: Error::msg(format!("{self}\nwhat to do: {advice}")), ..self }
    }

    /// Prefixes the message with `what`.
    pub(crate) fn about(self, what: String) -> Self {
        Self { error: self.error.context(what), ..self }
    }

    /// Prints the error to standard error.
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
    /// Treats any other error, such as an unreadable file, as a usage error.
    fn from(error: Error) -> Self {
        Self::usage(error)
    }
}

/// Starts to catch the stop signals. A command calls this once.
pub(crate) fn catch_signals() -> Outcome<Shutdown> {
    Ok(Shutdown::listen().context("can't catch signals")?)
}

/// Prints the error, if there is one, and returns the exit code.
pub(crate) fn report(outcome: Outcome) -> ExitCode {
    let exit = outcome.unwrap_or_else(|failure| {
        failure.print();
        failure.exit
    });
    ExitCode::from(writes::conclude(exit) as u8)
}

/// Formats an error and its causes, skipping any cause that the text already contains.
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
