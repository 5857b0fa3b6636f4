//! Standard output: the `--json` flag, and detection of a closed pipe, as after `| head -1`.

use std::future::pending;
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use clap::Args;
use serde_json::Value;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use crate::terminal::{self, say};

/// The output format of a command that prints one result.
#[derive(Args, Clone, Copy)]
pub(crate) struct Format {
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

impl Format {
    /// Prints `json` with `--json`, and otherwise `text` and a newline.
    pub(crate) fn print(self, text: &str, json: &Value) -> anyhow::Result<()> {
        if self.json { terminal::write_json(json) } else { terminal::write_line(text) }
    }

    /// Like [`Format::print`], for one item of a stream: the JSON takes one line.
    pub(crate) fn print_item(self, text: &str, json: &Value) -> anyhow::Result<()> {
        terminal::write_line(&if self.json {
            terminal::Json(json).to_string()
        } else {
            text.to_owned()
        })
    }

    /// Prints `json` with `--json`, and otherwise nothing.
    pub(crate) fn print_if_json(self, json: &Value) -> anyhow::Result<()> {
        if self.json { terminal::write_json(json) } else { Ok(()) }
    }
}

/// Runs `work` until it ends, or until standard output is closed. A closed output is reported, but
/// is not an error.
///
/// `work` returns whether its last write succeeded, as [`terminal::write_on`] does. A closed pipe
/// is noticed even while `work` has nothing to write.
pub(crate) async fn until_closed<E>(work: impl Future<Output = Result<bool, E>>) -> Result<(), E> {
    let is_open = tokio::select! {
        biased;
        is_open = work => is_open?,
        () = closed() => false,
    };
    if !is_open {
        say!("cmtp: stopped because standard output was closed");
    }
    Ok(())
}

/// Whether standard output is closed already.
pub(crate) async fn is_closed() -> bool {
    // The runtime needs one turn to learn the pipe's state.
    tokio::time::timeout(Duration::from_millis(10), closed()).await.is_ok()
}

/// Waits until the other end of standard output is closed.
async fn closed() {
    // The checked constructor would make standard output non-blocking. This one fails only for a
    // file, which has no reader.
    let out = io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked);
    if let Ok(out) = out {
        while let Ok(ready) = out.ready(Interest::WRITABLE).await {
            if ready.is_write_closed() {
                return;
            }
            // Clears the readiness, so that the next wait lasts until something changes.
            let _would_block = out.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        }
    }
    pending().await
}
