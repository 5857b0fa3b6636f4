//! The file of `--save`.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::{env, io};

use anyhow::Context;
use cmtp_base::files::{Existing, check_writable, directory_of, write_whole_with};
use cmtp_codec::Message;

use crate::exit::{Exit, Outcome};
use crate::recording::Recording;
use crate::terminal::{self, say};

/// The destination of a proof, which is written once, because it may be a pipe.
pub(crate) struct ProofFile<'a> {
    path: Option<&'a Path>,
    held: Cell<Option<Proof>>,
}

/// The content of a [`ProofFile`].
pub(crate) enum Proof {
    Message(Box<Message>),
    Recorded(Rc<Recording>),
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

    /// Starts a proof that moves to the file's disk once it is large.
    pub(crate) fn recording(&self) -> Recording {
        Recording::new(self.path.map(|path| match path.symlink_metadata() {
            // A link, a device or a pipe does not tell where there is room.
            Ok(found) if !found.is_file() => env::temp_dir(),
            _ => directory_of(path).to_owned(),
        }))
    }

    /// Sets the proof that [`Self::finish`] saves if the command stops before [`Self::save`].
    pub(crate) fn hold(&self, proof: impl FnOnce() -> Proof) {
        self.held.set(self.path.map(|_| proof()));
    }

    pub(crate) fn save(&self, proof: impl FnOnce() -> Proof) -> anyhow::Result<()> {
        self.held.take();
        let Some(path) = self.path else { return Ok(()) };
        let proof = proof();
        write_whole_with(path, &|out| proof.write(out), Existing::Replace)
            .with_context(|| format!("the proof was not saved to {}", path.display()))
    }

    /// Saves the proof that is still held, and returns `outcome`.
    pub(crate) fn finish(&self, outcome: Outcome) -> Outcome {
        let Some(proof) = self.held.take() else { return outcome };
        match (self.save(|| proof), &outcome) {
            (Err(error), Ok(Exit::Success)) => return Err(error.into()),
            (Err(error), _) => say!("cmtp: {error:#}"),
            (Ok(()), _) => {}
        }
        outcome
    }
}

impl Proof {
    fn write(&self, out: &mut dyn io::Write) -> io::Result<()> {
        match self {
            Self::Message(message) => message.write_stored(out),
            Self::Recorded(recording) => io::copy(&mut recording.reader()?, out).map(drop),
        }
    }
}

impl From<Message> for Proof {
    fn from(message: Message) -> Self {
        Self::Message(Box::new(message))
    }
}
