//! Audit findings.

use std::fmt;

use crate::audit::inner_calls::TreeFault;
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
/// The `Display` texts are for people and may change. Programs should match on [`What::kind`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum What {
    /// The journal files are damaged or inconsistent.
    #[error("journal files: {0}")]
    Files(&'static str),
    /// The file of record keys ends early.
    #[error("journal files: the keys end before the records")]
    FewKeys,
    /// The bytes do not decode as an entry.
    #[error("the entry is malformed")]
    NoEntry,
    /// The entry is older than the previous entry.
    #[error("the entry is older than the previous entry")]
    TimeWentBack,
    /// The entry's time differs from its commit's.
    #[error("the entry's time differs from its commit's")]
    OtherTime,
    /// The entry's `async` flag contradicts its commit's mode.
    #[error("the entry's `async` flag contradicts its commit's mode")]
    OtherMode,
    /// The entry does not match its leaf in the log's tile.
    #[error("the entry does not match its leaf in the log")]
    OtherLeaf,
    /// The log has more entries than the journal.
    #[error(
        "the log has size {size}, but the journal ends before this entry: entries were removed or \
         lost, or a directory was copied while the node was writing (`cmtpd backup` makes a \
         complete copy)"
    )]
    Missing {
        /// Number of entries that the checkpoint covers.
        size: u64,
    },
    /// A tile is missing or has the wrong size.
    #[error("the log's tile {0} is missing or has the wrong size")]
    NoTile(TileName),
    /// A tile above the leaves does not match the tiles below it.
    #[error("the log's tile {0} does not match the tiles below it")]
    OtherTile(TileName),
    /// The computed tree hash does not match a checkpoint.
    #[error("the root of the tree of size {size} does not match the {by}")]
    OtherRoot {
        /// Number of entries in the tree.
        size: u64,
        /// The checkpoint that has a different root.
        by: RootOf,
    },
    /// The entries match the signed root, but the tiles do not.
    #[error("the checkpoint matches the journal's entries: a tile was changed, not an entry")]
    TileAtFault,
    /// The log has fewer entries than a previously seen checkpoint.
    #[error("the log shrank from size {kept} to {size} since the last audit")]
    Shrunk {
        /// Current number of entries.
        size: u64,
        /// Number of entries seen before.
        kept: u64,
    },
    /// A running node uses the log with this number, but a later log was seen.
    #[error("the node is back at log {0}, which a restore had replaced")]
    ReplacedLog(u32),
    /// The commit's signature is invalid.
    #[error("the commit's R0: {0}")]
    Statement(SignatureError),
    /// The node had no valid layer key at the commit's time.
    #[error("the commit's R0 is not signed by a layer key that was valid at its time")]
    ForeignKey,
    /// Entries are missing from the end of a commit.
    #[error("the commit was signed with more entries; this is the first missing one")]
    CutCommit,
    /// The `opened` entry of a log is missing or invalid.
    #[error(
        "the log does not start with an `opened` entry whose number is higher than the previous \
         log's"
    )]
    NotOpened,
    /// A note's content does not hash to its F.
    #[error("the note's content does not hash to its F")]
    OtherNote,
    /// A note's encryption key is destroyed.
    #[error("the note's key is destroyed, but the node's own notes must not be erased")]
    NoteGone,
    /// A key list is invalid or belongs to another node.
    #[error("the recorded key list is invalid or belongs to another node")]
    BadKeyList,
    /// A restore has lost entries, and the user has not accepted that.
    #[error(
        "the node was restored from a backup here, and lost entries: its previous log had {known}"
    )]
    Lost {
        /// The largest known size of an earlier log.
        known: u64,
    },
    /// The supplied key list differs from the last one recorded in the log.
    #[error("the supplied key list differs from the node's latest, which this entry records")]
    OtherKeyList,
    /// The key list of a `peer-keys` entry is invalid.
    #[error("the recorded key list of a peer is invalid")]
    BadPeerKeys,
    /// The node admitted a forwarded request with a layer by a key that is not the forwarder's.
    #[error(
        "the node admitted a forwarded request, but no recorded key list of the forwarder had this layer's key at that time"
    )]
    ForeignForwarder,
    /// A record does not decrypt with its keys.
    #[error("the record does not decrypt with its keys")]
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
    #[error("process violation: {0}")]
    Process(Deviation),
    /// The time of a node layer is too far from its entry's.
    #[error("the time of the node's layer differs from its entry's by {seconds} s")]
    Skew {
        /// The time difference.
        seconds: u64,
    },
    /// A record refers to a first entry at which no open message starts.
    #[error("the entry refers to a first entry at which no open message starts")]
    NoBeginning,
    /// A record's message ID or opcode differs from that of the message's first entry.
    #[error("the message id or opcode differs from that of the message's first entry")]
    OtherBeginning,
    /// An intent has no outcome within `id-window`.
    #[error("the intent has no outcome, although the log continues")]
    NoOutcome,
    /// An outcome ends a message that has no intent, or an intent ends with another entry type.
    #[error("the message has an intent without an outcome, or an outcome without an intent")]
    NoIntent,
    /// A call and its inner calls disagree.
    #[error("{0}")]
    Tree(TreeFault),
    /// Content was erased without a note.
    #[error("the content was erased, but no erasure is recorded")]
    ErasedSilently,
    /// Cores were erased without a note.
    #[error("the cores were erased, but no erasure is recorded")]
    ForgottenSilently,
    /// An erasure note refers to a message that was not erased.
    #[error("the entry records an erasure, but no message with this F was erased")]
    NotErased,
    /// An erasure note has the wrong message ID or opcode.
    #[error("the erased message has a different id or opcode than this entry records")]
    OtherErased,
    /// An `expired` entry is malformed.
    #[error("the expiry note is malformed or does not refer to earlier entries")]
    BadExpiry,
    /// A receipt attests a different entry at this index, which proves a split view.
    #[error(
        "{receipt}: the node attested a different entry at this index; the log and this receipt \
         prove a split view"
    )]
    OtherPromised {
        /// Name of the receipt.
        receipt: String,
    },
    /// A receipt attests an entry that is missing from the log.
    #[error(
        "{receipt}: the node attested this entry, but it is overdue and missing from the log; \
         this receipt proves the omission"
    )]
    Omitted {
        /// Name of the receipt.
        receipt: String,
    },
    /// An archive ends before the entry of an old receipt. The node's own log may have it.
    #[error(
        "{receipt}: the archive ends before this entry, which is overdue; the node has not uploaded \
         it, or was revoked first"
    )]
    NotArchived {
        /// Name of the receipt.
        receipt: String,
    },
    /// Two receipts attest different entries at the same index, which proves a split view.
    #[error(
        "{first} and {second} attest different entries at this index; together they prove a split \
         view"
    )]
    Equivocation {
        /// Name of the first receipt.
        first: String,
        /// Name of the second receipt.
        second: String,
    },
    /// A receipt belongs to another log.
    #[error("{receipt}: the receipt belongs to another log, {origin}")]
    OtherLog {
        /// Name of the receipt.
        receipt: String,
        /// Origin of the receipt's log.
        origin: String,
    },
    /// The node's access decision differs from the result of its policies.
    #[error(
        "the node recorded the access decision {recorded:?}, but its policies evaluate to \
         {judged:?}"
    )]
    OtherDecision {
        /// The decision that the node recorded.
        recorded: String,
        /// The decision of the policies.
        judged: String,
    },
    /// The node resolved a name to a target that its policies deny.
    #[error("the node resolved a name to {target}, for which its policies evaluate to {judged:?}")]
    DeniedName {
        /// The target that the name resolved to.
        target: String,
        /// The decision of the policies.
        judged: String,
    },
    /// The result of a write does not follow from the earlier writes.
    #[error("the node recorded {recorded:?} for a write, but the earlier writes imply {decided:?}")]
    OtherWrite {
        /// The result that the node recorded.
        recorded: String,
        /// The result that the auditor computed.
        decided: String,
    },
    /// A request reached a batch key, contract method or contract read that the policies deny.
    #[error(
        "the node let the request reach {target:?}, for which its policies evaluate to {judged:?}"
    )]
    DeniedTarget {
        /// The target that the request reached.
        target: String,
        /// The decision of the policies.
        judged: String,
    },
    /// A `changes` entry that belongs to no call.
    #[error(
        "the entry changes contracts, but the next entry of its commit is not the call that made \
         the changes"
    )]
    ChangesWithoutCall,
    /// A completed contract write without its `changes` entry.
    #[error("the entry is a contract call, but the previous entry does not contain its changes")]
    CallWithoutChanges,
    /// A contract write whose execution gives another result. The text describes the first
    /// difference.
    #[error("{0}")]
    OtherExecution(String),
    /// A signed contract call that the node applied twice.
    #[error("the entry repeats the signed call of entry {first}")]
    RepeatedCall {
        /// Index of the call's first outcome.
        first: u64,
    },
    /// A decision refers to a policy set that is neither in the journal nor supplied.
    #[error(
        "the decision used policies that are neither in the journal nor supplied to the auditor: \
         {0}"
    )]
    UnknownPolicies(Digest),
    /// A policy set of the period is none of the agreed ones. The text names the files that differ.
    #[error("these policies are not the agreed ones: {0}")]
    OtherPolicies(String),
    /// The request was decided under a policy set that the journal had replaced.
    #[error("the request was decided under the policies {0}, which had been replaced")]
    ReplacedPolicies(Digest),
    /// The node decided by scope alone, although the journal records policies.
    #[error(
        "the node decided by scope alone, although the journal records policies before this entry"
    )]
    NoPolicies,
    /// The checkpoint is invalid.
    #[error("the checkpoint: {0}")]
    Checkpoint(String),
    /// The last entry is further from the auditor's time than the user allows. The text gives both
    /// spans.
    #[error("the last entry {0}")]
    Stale(String),
    /// A part of an archive in S3 cannot be read. The text names the object.
    #[error("journal files: the part with this entry, or its keys, is missing or damaged: {0}")]
    Part(String),
}

impl What {
    /// Returns a stable, machine-readable name.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Files(_) | Self::FewKeys | Self::Part(_) => "files",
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
            Self::Shrunk { .. } | Self::ReplacedLog(_) => "shrunk",
            Self::Statement(_) => "statement",
            Self::ForeignKey => "foreign-key",
            Self::CutCommit => "cut-commit",
            Self::NotOpened => "not-opened",
            Self::OtherNote => "other-note",
            Self::NoteGone => "note-gone",
            Self::BadKeyList => "bad-key-list",
            Self::Lost { .. } => "lost",
            Self::OtherKeyList => "other-key-list",
            Self::BadPeerKeys => "bad-peer-keys",
            Self::ForeignForwarder => "foreign-forwarder",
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
            Self::Tree(_) => "inner-call",
            Self::ErasedSilently => "erased-silently",
            Self::ForgottenSilently => "forgotten-silently",
            Self::NotErased => "not-erased",
            Self::OtherErased => "other-erased",
            Self::OtherWrite { .. } => "other-write",
            Self::BadExpiry => "bad-expiry",
            Self::OtherPromised { .. } => "other-promised",
            Self::Omitted { .. } => "omitted",
            Self::NotArchived { .. } => "not-archived",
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
            Self::OtherPolicies(_) => "other-policies",
            Self::ReplacedPolicies(_) => "replaced-policies",
            Self::NoPolicies => "no-policies",
            Self::Checkpoint(_) => "checkpoint",
            Self::Stale(_) => "stale",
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
            Self::Kept => "checkpoint that this auditor stored",
        })
    }
}
