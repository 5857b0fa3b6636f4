//! Checkpoints and their signatures (C2SP tlog-checkpoint).

use std::fmt;

use cmtp_spec::limits;
use signed_note::{Note, is_key_name_valid};

use crate::hash::Digest;
use crate::key::SignatureError;
use crate::log::note::{NoteSigner, VerifierKey};
use crate::log::{parse_log_origin, read_hash, read_number, write_hash};
use crate::trust::Verified;

/// The size and tree hash of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The log's origin.
    pub origin: String,
    /// Number of leaves in the tree.
    pub size: u64,
    /// The tree hash.
    pub root: Digest,
}

impl Checkpoint {
    /// Returns the three lines that are signed.
    pub fn text(&self) -> String {
        format!("{}\n{}\n{}\n", self.origin, self.size, write_hash(&self.root))
    }

    /// Returns the SHA-256 hash of the text, by which an `opened` entry refers to the previous log.
    pub fn digest(&self) -> Digest {
        Digest::of(self.text().as_bytes())
    }

    /// Returns the log's number and the size, which order a node's checkpoints. An origin that is not a node's has the
    /// number 0.
    pub fn sort_key(&self) -> (u32, u64) {
        (parse_log_origin(&self.origin).map_or(0, |(_, number)| number), self.size)
    }

    /// Signs the checkpoint with `log`, whose name replaces the origin.
    pub fn sign(self, log: &NoteSigner) -> SignedCheckpoint {
        // [LOG-3] The name of a log's key is its origin.
        let checkpoint = Self { origin: log.public().name().to_owned(), ..self };
        let note = format!("{}\n{}", checkpoint.text(), log.sign(&checkpoint, 0));
        SignedCheckpoint { checkpoint, note }
    }

    /// Finds and verifies the signature of `key` in `lines`. Returns `None` if there is none.
    ///
    /// Store and forward only the returned line. Other lines with the same name are not verified.
    ///
    /// # Errors
    /// Returns [`CheckpointError::Signature`] if the key's line does not verify.
    pub fn line_of<'a>(
        &self,
        key: &VerifierKey,
        lines: &'a str,
    ) -> Result<Option<Verified<SignatureLine<'a>>>, CheckpointError> {
        line_of(&self.text(), key, lines)
    }

    fn parse(text: &str) -> Option<Self> {
        // [RCP-13] 1 to `log-origin-max` bytes without spaces or `+`, so it is a valid key name.
        let is_printable = |byte: u8| byte.is_ascii_graphic() && byte != b'+';
        // [LOG-4] Exactly three lines.
        Self::parse_any(text).filter(|it| it.origin.bytes().all(is_printable) && it.text() == text)
    }

    /// Parses the checkpoint of any C2SP log, ignoring extension lines after the first three.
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

/// Finds and verifies the signature of `key` over `text` in `lines`.
fn line_of<'a>(
    text: &str,
    key: &VerifierKey,
    lines: &'a str,
) -> Result<Option<Verified<SignatureLine<'a>>>, CheckpointError> {
    let id = key.id();
    for line in lines.lines() {
        let signature = signed_note::Signature::from_bytes(line.as_bytes())
            .map_err(|_line| CheckpointError::Malformed)?;
        // [LOG-15] Lines of other keys are skipped. An invalid line of this key is an error.
        if (signature.name(), signature.id()) == (key.name(), id) {
            let time = key.check(text, signature.signature())?;
            return Ok(Some(Verified::new(SignatureLine { text: line, time })));
        }
    }
    Ok(None)
}

/// A signature line of a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignatureLine<'a> {
    /// The line without its newline.
    pub text: &'a str,
    /// The cosignature's timestamp in seconds since 1970, or 0 for a log's own signature.
    pub time: u64,
}

/// A checkpoint with unverified signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedCheckpoint {
    checkpoint: Checkpoint,
    note: String,
}

impl SignedCheckpoint {
    /// Parses a node's checkpoint note.
    ///
    /// # Errors
    /// Returns [`CheckpointError::Malformed`] if the note is not a canonical checkpoint or exceeds
    /// `checkpoint-max` bytes.
    pub fn parse(note: &str) -> Result<Self, CheckpointError> {
        Self::parse_with(note, Checkpoint::parse).ok_or(CheckpointError::Malformed)
    }

    /// Parses the checkpoint note of any C2SP log.
    ///
    /// Signature lines that are too long for the supported key types, such as post-quantum
    /// signatures, are dropped.
    ///
    /// # Errors
    /// Returns [`CheckpointError::Malformed`] if the note is not a checkpoint or exceeds
    /// [`SignedCheckpoint::FOREIGN_MAX`] bytes.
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

    /// Maximum size of a third-party note. C2SP signed-note requires support for 16 signatures of
    /// nearly 5 kB each.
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

    /// Returns the signed text, including any extension lines.
    pub(super) fn text(&self) -> &str {
        self.note.rsplit_once("\n\n").map_or("", |(text, _)| &self.note[..=text.len()])
    }

    /// Returns whether the checkpoint has the form that nodes use, without extension lines.
    pub fn is_bare(&self) -> bool {
        Checkpoint::parse(self.text()).is_some()
    }

    /// Returns the checkpoint without verifying any signature.
    pub const fn untrusted(&self) -> &Checkpoint {
        &self.checkpoint
    }

    /// Returns the full text of the note.
    pub fn note(&self) -> &str {
        &self.note
    }

    /// Verifies the log's own signature.
    ///
    /// # Errors
    /// Returns [`CheckpointError`] if the origin differs from the key's name, or the signature is
    /// missing or invalid.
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

    /// Returns whether one of the keys in `logs` has this origin and signed the checkpoint.
    ///
    /// # Errors
    /// Returns [`CheckpointError::Signature`] if the line of such a key does not verify.
    pub(crate) fn is_signed_by_any(&self, logs: &[VerifierKey]) -> Result<bool, CheckpointError> {
        let mut is_signed = false;
        for log in logs.iter().filter(|log| log.name() == self.checkpoint.origin) {
            is_signed |= self.signed_by(log)?.is_some();
        }
        Ok(is_signed)
    }

    /// Returns when `key` signed, in seconds since 1970 (0 for a log's own signature), or `None` if
    /// it did not sign.
    ///
    /// # Errors
    /// Returns [`CheckpointError::Signature`] if the key's line does not verify.
    pub fn signed_by(&self, key: &VerifierKey) -> Result<Option<u64>, CheckpointError> {
        Ok(line_of(self.text(), key, self.lines())?.map(|line| line.time))
    }

    /// Returns the checkpoint with only the verified signature of `key`.
    ///
    /// # Errors
    /// Fails like [`SignedCheckpoint::signed_by`], or with [`CheckpointError::NotSigned`] if `key`
    /// did not sign.
    pub fn signed_only_by(&self, key: &VerifierKey) -> Result<Self, CheckpointError> {
        let line = line_of(self.text(), key, self.lines())?.ok_or(CheckpointError::NotSigned)?;
        let note = format!("{}\n{}\n", self.text(), line.text);
        Ok(Self { checkpoint: self.checkpoint.clone(), note })
    }

    fn lines(&self) -> &str {
        self.note.rsplit_once("\n\n").map_or("", |(_, lines)| lines)
    }

    /// Appends signature lines, such as those that a witness returns.
    ///
    /// # Errors
    /// Returns [`CheckpointError::Malformed`] if the lines are malformed or the note becomes too
    /// long.
    pub fn with_signatures(&self, lines: &str) -> Result<Self, CheckpointError> {
        // The text was validated when it was parsed.
        let read = if self.is_bare() { Checkpoint::parse } else { Checkpoint::parse_any };
        Self::parse_with(&format!("{}{lines}", self.note), read).ok_or(CheckpointError::Malformed)
    }
}

impl fmt::Display for SignedCheckpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.note)
    }
}

/// An error from parsing or verifying a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// The text is not a checkpoint in canonical form.
    #[error("not a checkpoint (a signed note of origin, size and root)")]
    Malformed,
    /// The checkpoint belongs to another log.
    #[error("the checkpoint belongs to another log")]
    OtherOrigin,
    /// The log's signature is missing.
    #[error("the checkpoint is not signed by the log's key")]
    NotSigned,
    /// A signature line has the key's name and ID but does not verify.
    #[error("the checkpoint's signature: {0}")]
    Signature(#[from] SignatureError),
}

/// Maximum size of a signature line for a supported key with the longest name. 104 of these bytes
/// are base64.
const LINE_MAX: usize = 400;
