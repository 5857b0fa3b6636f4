//! The reasons why a member's journal cannot be taken for its cluster's.

/// The reason why a running member is not known to have all of its cluster's entries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LagError {
    /// The member cannot be asked for its status.
    #[error("cannot ask this member whether it has caught up: {cause}")]
    NoStatus {
        /// A description of the failure.
        cause: String,
    },
    /// No leader responds to the member.
    #[error(
        "this member reaches no leader, so it may be behind: it was removed or is cut off, or a majority of the voters is down"
    )]
    NoLeader,
    /// The leader has no report from the member, or does not trust it.
    #[error(
        "the leader cannot confirm that this member has caught up (see `cmtpd cluster status`)"
    )]
    Unconfirmed,
    /// The member has found that it cannot read an entry.
    #[error("this member's journal is damaged: {damage}")]
    Damaged {
        /// The entry, and what is wrong with it.
        damage: String,
    },
    /// The member lacks entries.
    #[error("this member is behind its cluster: it has {entries} of the leader's {leader} entries")]
    Behind {
        /// The length of the member's journal.
        entries: u64,
        /// The length of the leader's journal when the command started.
        leader: u64,
    },
}
