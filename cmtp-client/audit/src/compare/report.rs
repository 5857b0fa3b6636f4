//! The result of comparing two journals.

use std::collections::BTreeMap;
use std::fmt;

use cmtp_codec::PublicKey;

/// The calls from one node to another, as both journals record them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Comparison {
    /// The root key of the node that forwarded the calls.
    pub forwarder: PublicKey,
    /// The root key of the node that served them.
    pub server: PublicKey,
    /// Calls whose `peer-seal` is an entry of the server.
    pub matched: u64,
    /// Writes that the forwarder closed with `outcome-unknown`. They are in no other count.
    pub unknown: Vec<UnknownWrite>,
    /// Other calls that the forwarder closed without a journalled response of the server.
    pub unanswered: u64,
    /// Calls that are still open, or are later than the end of the other journal.
    pub pending: u64,
    /// Calls that can't be compared, because the forwarder erased them or they have expired there.
    /// Some may have gone to other peers.
    pub erased: u64,
    /// Writes that the server has forgotten, or that have expired there. The comparison cannot tell
    /// whether they were forwarded, so it cannot report that the forwarder lacks or denies them.
    pub erased_at_server: u64,
    /// Reads that only the server recorded. The forwarder journals a read when it ends.
    pub reads_at_server_only: u64,
    /// [RCP-15] Messages in either journal with a layer that is much older than its entry.
    pub doubtful_times: u64,
    /// The number of findings.
    pub findings: u64,
    /// The first 1,000 findings.
    pub differences: Vec<Difference>,
    /// The calls among those that the server's journal lacks, by [`Difference::forwarder_index`].
    pub lost: BTreeMap<u64, LostCall>,
    /// The time of the server's last restore from a backup, in microseconds since 1970.
    pub server_restored: Option<u64>,
}

/// A call that only the forwarder's journal has.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostCall {
    /// The time of the forwarder's last entry, in microseconds since 1970.
    pub time: u64,
    /// The target at the server, unless the forwarder has erased it.
    pub target: Option<String>,
}

impl Comparison {
    pub(super) const fn new(forwarder: PublicKey, server: PublicKey) -> Self {
        Self {
            forwarder,
            server,
            matched: 0,
            unknown: Vec::new(),
            unanswered: 0,
            doubtful_times: 0,
            pending: 0,
            erased: 0,
            erased_at_server: 0,
            reads_at_server_only: 0,
            findings: 0,
            differences: Vec::new(),
            lost: BTreeMap::new(),
            server_restored: None,
        }
    }

    /// Returns all counts by name.
    pub fn all_counts(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let [counts @ .., findings] = self.counts();
        counts.into_iter().chain([("erased-at-server", self.erased_at_server), findings])
    }

    /// Returns a fixed subset of [`Comparison::all_counts`].
    pub fn counts(&self) -> [(&'static str, u64); 10] {
        let unknown = |result| self.unknown.iter().filter(|it| it.result == result).count() as u64;
        [
            ("matched", self.matched),
            ("unknown", self.unknown.len() as u64),
            ("unknown-done", unknown(ServerResult::Done)),
            ("unknown-not-done", unknown(ServerResult::NotDone)),
            ("unknown-undetermined", unknown(ServerResult::Undetermined)),
            ("unanswered", self.unanswered),
            ("pending", self.pending),
            ("erased", self.erased),
            ("reads-at-server-only", self.reads_at_server_only),
            ("findings", self.findings),
        ]
    }

    /// Returns whether no call was compared. That is no evidence that the journals agree.
    pub fn is_empty(&self) -> bool {
        self.matched + self.unanswered + self.findings == 0 && self.unknown.is_empty()
    }

    pub(super) fn find(&mut self, difference: Difference) {
        self.findings += 1;
        if self.differences.len() < DIFFERENCES_MAX {
            self.differences.push(difference);
        }
    }
}

/// A call on which the two journals contradict each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The contradiction.
    pub kind: DifferenceKind,
    /// Index of the call's last entry in the forwarder's journal, if it has one.
    pub forwarder_index: Option<u64>,
    /// Index of the call's entry in the server's journal. If that journal lacks the call, this is
    /// the index in the server's receipt.
    pub server_index: u64,
    /// The message id.
    pub message_id: Option<[u8; 16]>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(index) = self.forwarder_index {
            write!(f, "forwarder's entry {index}, ")?;
        }
        write!(f, "server's entry {}: {}", self.server_index, self.kind)
    }
}

/// The kind of a [`Difference`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DifferenceKind {
    /// The forwarder holds a receipt for an entry that the server's journal lacks.
    ServerLacks,
    /// The server executed a write that the forwarder's journal lacks.
    ForwarderLacks,
    /// The server executed a write that the forwarder closed with `no-effect`.
    EffectDenied,
    /// The server executed a write, but the forwarder holds another response to it.
    OtherResponse,
    /// The server executed a caller's message id a second time.
    ExecutedTwice,
}

impl DifferenceKind {
    /// Returns a stable, machine-readable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ServerLacks => "server-lacks",
            Self::ForwarderLacks => "forwarder-lacks",
            Self::EffectDenied => "effect-denied",
            Self::OtherResponse => "other-response",
            Self::ExecutedTwice => "executed-twice",
        }
    }
}

impl fmt::Display for DifferenceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ServerLacks => {
                "the server signed a receipt for this call, but its journal lacks it"
            }
            Self::ForwarderLacks => {
                "the server executed this write, but the forwarder's journal lacks it"
            }
            Self::EffectDenied => {
                "the server executed this write, but the forwarder reported no-effect"
            }
            Self::OtherResponse => {
                "the server executed this write, but gave the forwarder another response"
            }
            Self::ExecutedTwice => {
                "the server had already executed a write with this caller and message id"
            }
        })
    }
}

/// A write whose outcome the forwarder did not learn, and the server's record of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnknownWrite {
    /// The message id.
    pub message_id: [u8; 16],
    /// Index of the outcome in the forwarder's journal.
    pub forwarder_index: u64,
    /// The result according to the server's journal.
    pub result: ServerResult,
    /// Index and status of the server's deciding entry, if there is one.
    pub server_entry: Option<(u64, u16)>,
}

/// The result of a write, according to the server's journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerResult {
    /// The server executed the write. The entry's status says whether its service succeeded.
    Done,
    /// The server rejected the write for good, or did not execute it before it expired.
    NotDone,
    /// The server does not know either, or its journal ends too early, was restored from a backup,
    /// or has an erased write with this id.
    Undetermined,
}

impl ServerResult {
    /// Returns a stable, machine-readable name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::NotDone => "not-done",
            Self::Undetermined => "undetermined",
        }
    }
}

/// After a restore from a backup, every lost call is a finding.
const DIFFERENCES_MAX: usize = 1000;
