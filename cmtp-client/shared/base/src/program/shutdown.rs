//! Signals that ask a program to stop.

use std::future::pending;
use std::io::{self, Write};
use std::time::Duration;
use std::{fmt, process, thread};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

use crate::platform;

/// Receives the signals that ask a program to stop, so that it can finish its work and close its
/// connections.
#[derive(Debug)]
pub struct Shutdown {
    signals: mpsc::Receiver<StopSignal>,
}

impl Shutdown {
    /// Catches SIGINT, SIGTERM and SIGHUP. SIGHUP stays ignored under `nohup`.
    ///
    /// A program may be blocked, for example on a full pipe. If it does not call
    /// [`recv`](Self::recv) within five seconds of a signal, the process exits with
    /// [`StopSignal::exit_code`].
    ///
    /// # Errors
    /// The system has no thread or file descriptor left.
    pub fn listen() -> io::Result<Self> {
        Self::start(Role::Command)
    }

    /// Catches only SIGINT and SIGTERM, and never exits the process. Use it in a server that
    /// reloads on SIGHUP.
    ///
    /// # Errors
    /// As for [`listen`](Self::listen).
    pub fn listen_as_server() -> io::Result<Self> {
        Self::start(Role::Server)
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn recv(&mut self) -> StopSignal {
        match self.signals.recv().await {
            Some(signal) => signal,
            None => pending().await,
        }
    }

    /// Returns the output of `work`, or the signal that came first. In that case `work` is dropped.
    ///
    /// # Errors
    /// The signal.
    pub async fn or<T>(&mut self, work: impl Future<Output = T>) -> Result<T, StopSignal> {
        tokio::select! {
            done = work => Ok(done),
            signal = self.recv() => Err(signal),
        }
    }

    /// Signals get a thread of their own, which runs even while the program's runtime is blocked.
    fn start(role: Role) -> io::Result<Self> {
        let (sender, signals) = mpsc::channel(1);
        let (started, outcome) = std::sync::mpsc::channel();
        let run = move |started: &std::sync::mpsc::Sender<io::Result<()>>| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let handlers = Handlers::install(role)?;
                let _caller_waits = started.send(Ok(()));
                handlers.forward(role, sender).await;
                Ok(())
            })
        };
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            if let Err(error) = run(&started) {
                let _caller_waits = started.send(Err(error));
            }
        })?;
        outcome.recv().map_err(io::Error::other)??;
        Ok(Self { signals })
    }
}

/// A signal that asks a program to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopSignal {
    /// SIGHUP: the terminal was closed.
    Hangup = 1,
    /// SIGINT: Ctrl-C.
    Interrupt = 2,
    /// SIGTERM: `kill`, `timeout` or a service manager.
    Terminate = 15,
}

impl StopSignal {
    /// The exit code that shells report for this signal: 128 plus its number.
    pub const fn exit_code(self) -> u8 {
        128 + self as u8
    }
}

impl fmt::Display for StopSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hangup => "SIGHUP",
            Self::Interrupt => "SIGINT",
            Self::Terminate => "SIGTERM",
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Command,
    Server,
}

struct Handlers {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl Handlers {
    fn install(role: Role) -> io::Result<Self> {
        let catches_hangup = role == Role::Command && platform::is_hangup_ignored() == Some(false);
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: catches_hangup.then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    /// Runs until the process exits, because a handler can't be uninstalled.
    async fn forward(mut self, role: Role, sender: mpsc::Sender<StopSignal>) {
        loop {
            let signal = self.next().await;
            // A full queue holds an earlier signal that the program has yet to receive.
            let _queued = sender.try_send(signal);
            if role == Role::Server {
                continue;
            }
            // The queue has capacity again once the program has received the signal.
            let is_received = async {
                if sender.reserve().await.is_err() {
                    pending::<()>().await;
                }
            };
            if tokio::time::timeout(GRACE, is_received).await.is_err() {
                exit(signal);
            }
        }
    }

    async fn next(&mut self) -> StopSignal {
        tokio::select! {
            _ = self.interrupt.recv() => StopSignal::Interrupt,
            _ = self.terminate.recv() => StopSignal::Terminate,
            Some(()) = async { self.hangup.as_mut()?.recv().await } => StopSignal::Hangup,
        }
    }
}

fn exit(signal: StopSignal) -> ! {
    // Standard error may be the pipe that is full.
    let writer = thread::Builder::new().spawn(move || {
        let _best_effort = writeln!(io::stderr(), "stopped by {signal} while blocked");
    });
    if writer.is_ok() {
        thread::sleep(Duration::from_millis(100));
    }
    process::exit(signal.exit_code().into())
}

const GRACE: Duration = Duration::from_secs(5);
