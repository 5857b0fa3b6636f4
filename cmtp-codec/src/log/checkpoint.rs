//! Checkpoints: what a log says of itself, and who says so with it. C2SP tlog-checkpoint.

use std::fmt;

use cmtp_spec::limits;
use signed_note::{Note, is_key_name_valid};

use crate::hash::Digest;
use crate::key::SignatureError;
use crate::log::note::{NoteSigner, VerifierKey};
use crate::log::{read_hash, read_number, write_hash};
use crate::trust::Verified;

/// How large a log is, and the hash of its tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The log's origin.
    pub origin: String,
    /// Leaves of the tree.
    pub size: u64,
    /// The tree hash.
    pub root: Digest,
}

impl Checkpoint {
    /// The text that is signed: three lines.
    pub fn text(&self) -> String {
        format!("{}\n{}\n{}\n", self.origin, self.size, write_hash(&self.root))
    }

    /// SHA-256 of the text: what an `opened` entry says of the log that it follows.
    pub fn digest(&self) -> Digest {
        Digest::of(self.text().as_bytes())
    }

    /// Signs it as the log `log`, whose name becomes the origin.
    pub fn sign(self, log: &NoteSigner) -> SignedCheckpoint {
        // [LOG-3] The name of a log's key is its origin.
        let checkpoint = Self { origin: log.public().name().to_owned(), ..self };
        let note = format!("{}\n{}", checkpoint.text(), log.sign(&checkpoint, 0));
        SignedCheckpoint { checkpoint, note }
    }

    /// The line of `key` among signature lines that came with this checkpoint; `None` where it has none.
    ///
    /// This line, and no other of its name, is what may be kept and passed on: nobody checked those beside it.
    ///
    /// # Errors
    /// [`CheckpointError::Signature`] where there is one in its name that does not verify.
    pub fn line_of<'a>(
        &self,
        key: &VerifierKey,
        lines: &'a str,
    ) -> Result<Option<Verified<SignatureLine<'a>>>, CheckpointError> {
        line_of(&self.text(), key, lines)
    }

    fn parse(text: &str) -> Option<Self> {
        // [RCP-13] 1 to `log-origin-max` bytes, none of them a blank or a plus sign: so it is a name of a key, too.
        let is_printable = |byte: u8| byte.is_ascii_graphic() && byte != b'+';
        // [LOG-4] Three lines and no other.
        Self::parse_any(text).filter(|it| it.origin.bytes().all(is_printable) && it.text() == text)
    }

    /// That of any log, as C2SP tlog-checkpoint has it: behind the three lines there may be others, of which it says nothing.
    fn parse_any(text: &str) -> Option<Self> {
        let mut lines = text.strip_suffix('\n')?.split('\n');
        let (origin, size, root) = (lines.next()?, lines.next()?, lines.next()?);
        let is_origin = (1..=limits::LOG_ORIGIN_MAX).contains(&(origin.len() as u64))
            && is_key_name_valid(origin);
        let (size, root) = (read_number(size)?, read_hash(root)?);
        let is_whole = lines.all(|line| !line.is_empty());
        (is_origin && is_whole).then(|| Self { origin: origin.to_owned(), size, root })
    }
}

/// The line of `key` among signature lines over `text`.
fn line_of<'a>(
    text: &str,
    key: &VerifierKey,
    lines: &'a str,
) -> Result<Option<Verified<SignatureLine<'a>>>, CheckpointError> {
    let id = key.id();
    for line in lines.lines() {
        let signature = signed_note::Signature::from_bytes(line.as_bytes())
            .map_err(|_line| CheckpointError::Malformed)?;
        // [LOG-15] Lines of other keys are passed over; a bad one of this key is an error.
        if (signature.name(), signature.id()) == (key.name(), id) {
            let time = key.check(text, signature.signature())?;
            return Ok(Some(Verified::new(SignatureLine { text: line, time })));
        }
    }
    Ok(None)
}

/// One line of a note: who signed, and the signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignatureLine<'a> {
    /// The line, without its end.
    pub text: &'a str,
    /// The time that it states, seconds since 1970; 0 for a log's own.
    pub time: u64,
}

/// A checkpoint with signatures, none of which was checked yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedCheckpoint {
    checkpoint: Checkpoint,
    note: String,
}

impl SignedCheckpoint {
    /// Reads a note.
    ///
    /// # Errors
    /// [`CheckpointError::Malformed`] where it is no checkpoint in one spelling, or longer than `checkpoint-max` bytes.
    pub fn parse(note: &str) -> Result<Self, CheckpointError> {
        Self::parse_with(note, Checkpoint::parse).ok_or(CheckpointError::Malformed)
    }

    /// Reads the note of any log as others serve or send it: C2SP tlog-checkpoint. Signature lines that are longer than those of
    /// the keys that are known here are passed over: post-quantum ones are.
    ///
    /// # Errors
    /// [`CheckpointError::Malformed`] where it is no checkpoint, or longer than [`SignedCheckpoint::FOREIGN_MAX`] bytes.
    pub fn parse_foreign(note: &str) -> Result<Self, CheckpointError> {
        let parse = || {
            let (text, lines) = note.rsplit_once("\n\n")?;
            if note.len() > Self::FOREIGN_MAX || !lines.ends_with('\n') {
                return None;
            }
            let known: String =
                lines.split_inclusive('\n').filter(|line| line.len() <= LINE_MAX).collect();
            Self::parse_with(&format!("{text}\n\n{known}"), Checkpoint::parse_any)
        };
        parse().ok_or(CheckpointError::Malformed)
    }

    /// Bytes of a note of others: C2SP signed-note has everybody take 16 signatures of nearly 5 kB.
    pub const FOREIGN_MAX: usize = 1 << 17;

    fn parse_with(note: &str, read: fn(&str) -> Option<Checkpoint>) -> Option<Self> {
        if note.len() as u64 > limits::CHECKPOINT_MAX {
            return None;
        }
        let parsed = Note::from_bytes(note.as_bytes()).ok()?;
        let checkpoint = read(std::str::from_utf8(parsed.text()).ok()?)?;
        let matches = parsed.to_bytes() == note.as_bytes();
        matches.then(|| Self { checkpoint, note: note.to_owned() })
    }

    /// What is signed: the checkpoint's text, and what a log of others may have behind it.
    pub(super) fn text(&self) -> &str {
        self.note.rsplit_once("\n\n").map_or("", |(text, _)| &self.note[..=text.len()])
    }

    /// Whether it says nothing but what a checkpoint is, as those of nodes do.
    pub fn is_bare(&self) -> bool {
        Checkpoint::parse(self.text()).is_some()
    }

    /// What it says; nobody checked it.
    pub const fn untrusted(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// The note.
    pub fn note(&self) -> &str {
        &self.note
    }

    /// Checks the log's own signature.
    ///
    /// # Errors
    /// [`CheckpointError`]: another origin than the key's name, no signature by the key, or a bad one.
    pub fn verify(&self, log: &VerifierKey) -> Result<Verified<Checkpoint>, CheckpointError> {
        // [LOG-3] The name of a log's key is its origin.
        if log.name() != self.checkpoint.origin {
            return Err(CheckpointError::OtherOrigin);
        }
        match self.signed_by(log)? {
            Some(_) => Ok(Verified::new(self.checkpoint.clone())),
            None => Err(CheckpointError::NotSigned),
        }
    }

    /// Whether a log of this origin with one of these keys signed it.
    ///
    /// # Errors
    /// [`CheckpointError::Signature`] where there is a signature in the name of one of them that is not by it.
    pub(crate) fn is_signed_by_any(&self, logs: &[VerifierKey]) -> Result<bool, CheckpointError> {
        let mut is_signed = false;
        for log in logs.iter().filter(|log| log.name() == self.checkpoint.origin) {
            is_signed |= self.signed_by(log)?.is_some();
        }
        Ok(is_signed)
    }

    /// When `key` signed it, seconds since 1970 (0 for a log's own signature); `None` where it did not.
    ///
    /// # Errors
    /// [`CheckpointError::Signature`] where there is a signature in its name that does not verify.
    pub fn signed_by(&self, key: &VerifierKey) -> Result<Option<u64>, CheckpointError> {
        Ok(line_of(self.text(), key, self.lines())?.map(|line| line.time))
    }

    /// The same checkpoint with the signature of `key` alone, which is what was checked of the note.
    ///
    /// # Errors
    /// As [`SignedCheckpoint::signed_by`]; [`CheckpointError::NotSigned`] where `key` did not sign it.
    pub fn signed_only_by(&self, key: &VerifierKey) -> Result<Self, CheckpointError> {
        let line = line_of(self.text(), key, self.lines())?.ok_or(CheckpointError::NotSigned)?;
        let note = format!("{}\n{}\n", self.text(), line.text);
        Ok(Self { checkpoint: self.checkpoint.clone(), note })
    }

    fn lines(&self) -> &str {
        self.note.rsplit_once("\n\n").map_or("", |(_, lines)| lines)
    }

    /// Adds signature lines of others, as a witness sends them.
    ///
    /// # Errors
    /// [`CheckpointError::Malformed`] where they are none, or the note gets too long.
    pub fn with_signatures(&self, lines: &str) -> Result<Self, CheckpointError> {
        // The text was judged when it was read.
        let read = if self.is_bare() { Checkpoint::parse } else { Checkpoint::parse_any };
        Self::parse_with(&format!("{}{lines}", self.note), read).ok_or(CheckpointError::Malformed)
    }
}

impl fmt::Display for SignedCheckpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.note)
    }
}

/// Why a checkpoint does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// No checkpoint, or one in another spelling than its own.
    #[error("not a checkpoint (a signed note of origin, size and root)")]
    Malformed,
    /// The checkpoint of another log.
    #[error("the checkpoint is of another log")]
    OtherOrigin,
    /// Not signed by the log.
    #[error("the checkpoint is not signed by the log's key")]
    NotSigned,
    /// A signature in the key's name that is not by it.
    #[error("the checkpoint's signature: {0}")]
    Signature(#[from] SignatureError),
}

/// Bytes of a signature line by a key that is known here, with the longest name: 104 of them are base64.
const LINE_MAX: usize = 400;
