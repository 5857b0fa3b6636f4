//! The file of `--save`.

use std::cell::Cell;
use std::path::Path;

use anyhow::Context;
use bytes::Bytes;
use cmtp_base::files::check_writable;
use cmtp_client::{Existing, write_whole};

use crate::exit::{Exit, Outcome};
use crate::terminal::{self, say};

/// The destination of a proof, which is written once, because it may be a pipe.
pub(crate) struct ProofFile<'a> {
    path: Option<&'a Path>,
    held: Cell<Option<Bytes>>,
}

impl<'a> ProofFile<'a> {
    /// Checks that the file can be written. Call it before sending the request.
    pub(crate) fn new(path: Option<&'a Path>) -> anyhow::Result<Self> {
        if let Some(path) = path {
            terminal::check_output("--save", path)?;
            check_writable(path)
                .with_context(|| format!("--save: can't write the file {}", path.display()))?;
        }
        Ok(Self { path, held: Cell::default() })
    }

    /// Sets the proof that [`Self::finish`] saves if the command stops before [`Self::save`].
    pub(crate) fn hold(&self, stored: impl FnOnce() -> Bytes) {
        self.held.set(self.path.map(|_| stored()));
    }

    pub(crate) fn save(&self, stored: impl FnOnce() -> Bytes) -> anyhow::Result<()> {
        self.held.take();
        let Some(path) = self.path else { return Ok(()) };
        write_whole(path, &stored(), Existing::Replace)
            .with_context(|| format!("the proof was not saved to {}", path.display()))
    }

    /// Saves the proof that is still held, and returns `outcome`.
    pub(crate) fn finish(&self, outcome: Outcome) -> Outcome {
        let Some(stored) = self.held.take() else { return outcome };
        match (self.save(|| stored), &outcome) {
            (Err(error), Ok(Exit::Success)) => return Err(error.into()),
            (Err(error), _) => say!("cmtp: {error:#}"),
            (Ok(()), _) => {}
        }
        outcome
    }
}
