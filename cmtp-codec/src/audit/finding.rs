//! Audit findings.

use std::fmt;

use crate::hash::Digest;
use crate::journal::RecordError;
use crate::key::SignatureError;
use crate::log::Tile;
use crate::message::{Deviation, Fault, Place};

/// A violation found by an audit, and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Index of the first affected entry, or `None` if the finding concerns the whole log.
    pub index: Option<u64>,
    /// The layer at fault in the entry's message, if any.
    pub layer: Option<u32>,
    /// The kind of violation.
    pub what: What,
}

impl Finding {
    /// Creates a finding about the entry at `index`.
    pub const fn at(index: u64, what: What) -> Self {
        Self { index: Some(index), layer: None, what }
    }

    /// Creates a finding about the whole log.
    pub const fn of_log(what: What) -> Self {
        Self { index: None, layer: None, what }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.index, self.layer) {
            (Some(index), Some(layer)) => write!(f, "entry {index}, layer {layer}: {}", self.what),
            (Some(index), None) => write!(f, "entry {index}: {}", self.what),
            (None, _) => write!(f, "log: {}", self.what),
        }
    }
}

/// The kind of a [`Finding`].
///
/// The `Display` texts appear in JSON output, so they are stable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum What {
    /// The journal files are damaged or inconsistent.
    #[error("the journal's files: {0}")]
    Files(&'static str),
    /// The bytes do not decode as an entry.
    #[error("its bytes are no entry")]
    NoEntry,
    /// The entry is older than the previous entry.
    #[error("its time is before that of the entry before it")]
    TimeWentBack,
    /// The entry's time differs from its commit's.
    #[error("its time is not that of its commit")]
    OtherTime,
    /// The entry's `async` flag contradicts its commit's mode.
    #[error("its flag `async` and the mode of its commit disagree")]
    OtherMode,
    /// The entry does not match its leaf in the log's tile.
    #[error("it is not the leaf that the log holds there")]
    OtherLeaf,
    /// The log has more entries than the journal.
    #[error(
        "the log goes on to {size} entries, and the journal ends before this one: entries were removed, or the folder was copied \
         while the node wrote to it, of which `cmtpd backup` makes a whole copy"
    )]
    Missing {
        /// Number of entries that the checkpoint covers.
        size: u64,
    },
    /// A tile is missing or has the wrong size.
    #[error("the log's tile {0} is missing or not of its size")]
    NoTile(TileName),
    /// A tile above the leaves does not match the tiles below it.
    #[error("the log's tile {0} is not what the tiles below it make")]
    OtherTile(TileName),
    /// The computed tree hash does not match a checkpoint.
    #[error("the tree of {size} entries has another root than the {by}")]
    OtherRoot {
        /// Number of entries in the tree.
        size: u64,
        /// The checkpoint that has a different root.
        by: RootOf,
    },
    /// The entries match the signed root, but the tiles do not.
    #[error(
        "the checkpoint is over the entries as the journal has them: a tile was changed, no entry"
    )]
    TileAtFault,
    /// The log has fewer entries than a previously seen checkpoint.
    #[error("the log has {size} entries and had {kept} when this auditor looked last")]
    Shrunk {
        /// Current number of entries.
        size: u64,
        /// Number of entries seen before.
        kept: u64,
    },
    /// The commit's signature is invalid.
    #[error("R0 of its commit: {0}")]
    Statement(SignatureError),
    /// The node had no valid layer key at the commit's time.
    #[error("R0 of its commit is by none of the node's layer keys at its time")]
    ForeignKey,
    /// Entries are missing from the end of a commit.
    #[error(
        "its commit was signed with more entries, of which the first that is missing is this one"
    )]
    CutCommit,
    /// The `opened` entry of a log is missing or invalid.
    #[error(
        "no entry `opened` that begins this log, or one without a higher number than the log before it"
    )]
    NotOpened,
    /// A note's content does not hash to its F.
    #[error("its content is not what its F is the digest of")]
    OtherNote,
    /// A note's encryption key is destroyed.
    #[error(
        "the key of what the node noted here is destroyed: nothing of its own notes may be erased"
    )]
    NoteGone,
    /// A key list is invalid or belongs to another node.
    #[error("the key list that it notes is not one of this node")]
    BadKeyList,
    /// The supplied key list differs from the last one recorded in the log.
    #[error("the node's latest key list, noted here, is not the one that was given")]
    OtherKeyList,
    /// A record does not decrypt with its keys.
    #[error("its record is not what its keys hide")]
    OtherRecord,
    /// A record's content is invalid.
    #[error("{0}")]
    Record(RecordError),
    /// A stored core does not match its layer.
    #[error("the layer and its core differ")]
    OtherCore,
    /// A message fails verification.
    #[error("{0}: {1}")]
    Message(Place, Fault),
    /// A message deviates from its opcode's process.
    #[error("the process: {0}")]
    Process(Deviation),
    /// The time of a node layer is too far from its entry's.
    #[error("the node's layer is {seconds} seconds away from its entry")]
    Skew {
        /// The time difference.
        seconds: u64,
    },
    /// A record refers to a first entry at which no open message starts.
    #[error("its message does not begin where it says")]
    NoBeginning,
    /// A record's message ID or opcode differs from that of the message's first entry.
    #[error("its message began with another id or opcode")]
    OtherBeginning,
    /// An intent has no outcome within `id-window`.
    #[error("an intent without an outcome, and the log goes on")]
    NoOutcome,
    /// An outcome ends a message that has no intent, or an intent ends with another entry type.
    #[error("its message began with an intent and does not end with an outcome, or the reverse")]
    NoIntent,
    /// Content was erased without a note.
    #[error("its content was erased, and no entry says so")]
    ErasedSilently,
    /// Cores were erased without a note.
    #[error("its cores were erased, and no entry says so")]
    ForgottenSilently,
    /// An erasure note refers to a message that was not erased.
    #[error("it says that a message was erased, and none with this F was")]
    NotErased,
    /// An erasure note has the wrong message ID or opcode.
    #[error("the message that it says was erased has another id or opcode")]
    OtherErased,
    /// An `expired` entry is malformed.
    #[error("it says that messages expired, and does not name entries before it")]
    BadExpiry,
    /// A receipt attests a different entry at this index, which proves a split view.
    #[error(
        "{receipt}: the node promised another entry at this index: the log and this receipt prove that it told two stories"
    )]
    OtherPromised {
        /// Name of the receipt.
        receipt: String,
    },
    /// A receipt attests an entry that is missing from the log.
    #[error(
        "{receipt}: the node promised this entry, its time is past, and it is not there: an omission, which this receipt proves"
    )]
    Omitted {
        /// Name of the receipt.
        receipt: String,
    },
    /// Two receipts attest different entries at the same index, which proves a split view.
    #[error(
        "{first} and {second} are promises of different entries at this index: together they prove that the node told two stories"
    )]
    Equivocation {
        /// Name of the first receipt.
        first: String,
        /// Name of the second receipt.
        second: String,
    },
    /// A receipt belongs to another log.
    #[error("{receipt}: it is a receipt of the log {origin}")]
    OtherLog {
        /// Name of the receipt.
        receipt: String,
        /// Origin of the receipt's log.
        origin: String,
    },
    /// The node's access decision differs from the result of its policies.
    #[error("the node says {recorded:?} of who asked, and its policies say {judged:?}")]
    OtherDecision {
        /// The decision that the node recorded.
        recorded: String,
        /// The decision of the policies.
        judged: String,
    },
    /// The node resolved a name to a target that its policies deny.
    #[error("the node let a name stand for {target}, and its policies say {judged:?} of it")]
    DeniedName {
        /// The target that the name resolved to.
        target: String,
        /// The decision of the policies.
        judged: String,
    },
    /// The result of a write does not follow from the earlier writes.
    #[error(
        "the node says {recorded:?} of a write, and by the writes before it that is {decided:?}"
    )]
    OtherWrite {
        /// The result that the node recorded.
        recorded: String,
        /// The result that the auditor computed.
        decided: String,
    },
    /// A request reached a batch key, contract method or contract read that the policies deny.
    #[error("the node let the request reach {target:?}, and its policies say {judged:?} of that")]
    DeniedTarget {
        /// The target that the request reached.
        target: String,
        /// The decision of the policies.
        judged: String,
    },
    /// A `changes` entry that belongs to no call.
    #[error("it changes contracts, but the next entry of its commit is not the call that did so")]
    ChangesWithoutCall,
    /// A completed contract write without its `changes` entry.
    #[error("it is a contract call, but the entry before it does not hold the call's changes")]
    CallWithoutChanges,
    /// A contract write whose execution gives another result. The text describes the first
    /// difference.
    #[error("{0}")]
    OtherExecution(String),
    /// A signed contract call that the node applied twice.
    #[error("it repeats the signed call of entry {first}")]
    RepeatedCall {
        /// Index of the call's first outcome.
        first: u64,
    },
    /// A decision refers to a policy set that is neither in the journal nor supplied.
    #[error(
        "it was decided by policies that neither the journal notes nor the auditor was given: {0}"
    )]
    UnknownPolicies(Digest),
    /// The node decided by scope alone, although the journal records policies.
    #[error("the node says that the scope alone decided, and the journal notes policies before it")]
    NoPolicies,
    /// The checkpoint is invalid.
    #[error("the checkpoint: {0}")]
    Checkpoint(String),
}

impl What {
    /// Returns a stable, machine-readable name.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Files(_) => "files",
            Self::NoEntry => "no-entry",
            Self::TimeWentBack => "time-went-back",
            Self::OtherTime => "other-time",
            Self::OtherMode => "other-mode",
            Self::OtherLeaf => "other-leaf",
            Self::Missing { .. } => "missing",
            Self::NoTile(_) => "no-tile",
            Self::OtherTile(_) => "other-tile",
            Self::OtherRoot { .. } => "other-root",
            Self::TileAtFault => "tile-at-fault",
            Self::Shrunk { .. } => "shrunk",
            Self::Statement(_) => "statement",
            Self::ForeignKey => "foreign-key",
            Self::CutCommit => "cut-commit",
            Self::NotOpened => "not-opened",
            Self::OtherNote => "other-note",
            Self::NoteGone => "note-gone",
            Self::BadKeyList => "bad-key-list",
            Self::OtherKeyList => "other-key-list",
            Self::OtherRecord => "other-record",
            Self::Record(_) => "record",
            Self::OtherCore => "other-core",
            Self::Message(..) => "message",
            Self::Process(_) => "process",
            Self::Skew { .. } => "skew",
            Self::NoBeginning => "no-beginning",
            Self::OtherBeginning => "other-beginning",
            Self::NoOutcome => "no-outcome",
            Self::NoIntent => "no-intent",
            Self::ErasedSilently => "erased-silently",
            Self::ForgottenSilently => "forgotten-silently",
            Self::NotErased => "not-erased",
            Self::OtherErased => "other-erased",
            Self::OtherWrite { .. } => "other-write",
            Self::BadExpiry => "bad-expiry",
            Self::OtherPromised { .. } => "other-promised",
            Self::Omitted { .. } => "omitted",
            Self::Equivocation { .. } => "equivocation",
            Self::OtherLog { .. } => "other-log",
            Self::OtherDecision { .. } => "other-decision",
            Self::DeniedName { .. } => "denied-name",
            Self::DeniedTarget { .. } => "denied-target",
            Self::ChangesWithoutCall => "changes-without-call",
            Self::CallWithoutChanges => "call-without-changes",
            Self::OtherExecution(_) => "other-execution",
            Self::RepeatedCall { .. } => "repeated-call",
            Self::UnknownPolicies(_) => "unknown-policies",
            Self::NoPolicies => "no-policies",
            Self::Checkpoint(_) => "checkpoint",
        }
    }
}

/// A tile, formatted as `LEVEL/NUMBER[.p/WIDTH]` in findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TileName(pub Tile);

impl fmt::Display for TileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tile { level, number, width } = self.0;
        write!(f, "{level}/{number}")?;
        if width < Tile::FULL { write!(f, ".p/{width}") } else { Ok(()) }
    }
}

/// The source of an expected tree hash.
///
/// Exhaustive, because an auditor has exactly these two sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootOf {
    /// The log's current checkpoint.
    Checkpoint,
    /// A checkpoint that the auditor stored earlier.
    Kept,
}

impl fmt::Display for RootOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Checkpoint => "checkpoint",
            Self::Kept => "checkpoint that this auditor kept",
        })
    }
}
