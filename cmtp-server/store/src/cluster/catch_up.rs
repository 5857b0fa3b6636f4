//! Transfer of the journal to a member that needs entries which the Raft log no longer has.

use std::io;

use bytes::Bytes;

use crate::cluster::consensus::Consensus;
use crate::cluster::entry::Vote;
use crate::cluster::history::Differs;
use crate::cluster::mark::Mark;
use crate::cluster::message::Request;
use crate::cluster::platform::{Export, Replicated};
use crate::cluster::raft::{RaftStorage, TransferKind};
use crate::cluster::roster::{MemberId, Peer};

/// [CLU-15] Sends the commits that `peer` lacks, and then `mark`. Returns the peer's vote.
///
/// The peer keeps what it has received, so a transfer that fails resumes where it stopped.
pub(super) async fn send(
    storage: &RaftStorage,
    peer: &Peer,
    vote: Vote,
    mark: Mark,
) -> io::Result<Vote> {
    let platform = &storage.platform;
    let transport = &*platform.transport;
    let length: u64 = Request::Import.send(transport, peer, &[]).await?;
    // The first commit is one that both have, so that the member notices another history.
    let mut next = length.min(platform.journal.health().entries).saturating_sub(1);
    // [PRU-10] A member that lacks pruned entries gets all kept commits instead.
    let base = platform.journal.base();
    if next < base {
        next = if length < base { 0 } else { base };
    }
    // Read before the length, so that the transfer includes the entry that announces these keys.
    let keys = platform.journal.keys();
    // The note that explains destroyed keys may be beyond the end of a round, so another follows.
    let mut needs_round = true;
    while std::mem::take(&mut needs_round) {
        let end = platform.journal.health().entries;
        while next < end {
            let exported = platform.with_journal(move |journal| journal.export(next)).await?;
            let Export { commits, lacks_keys, next: sent } = exported;
            needs_round |= lacks_keys;
            next = Request::Import.send(transport, peer, &commits).await?;
            if next < sent {
                return Err(io::Error::other("the member did not append the commits"));
            }
            if next > length {
                storage.progress.set_error(peer.id, vote, TransferKind::Copy, None);
            }
        }
    }
    Request::Install { vote, mark: Box::new(mark) }.send(transport, peer, &keys).await
}

impl Consensus {
    pub(super) async fn on_import(&self, from: MemberId, commits: Bytes) -> io::Result<u64> {
        // [CLU-15] A member MUST accept commits and snapshots only from the leader that it follows.
        self.check_leader(from)?;
        let import = move |journal: &dyn Replicated| journal.import(commits);
        let imported = self.platform().with_journal(import).await;
        if let Some(Differs { entries }) = imported.as_ref().err().and_then(Differs::of) {
            self.dispute(entries);
        }
        imported
    }

    pub(super) async fn on_install(
        &self,
        from: MemberId,
        vote: Vote,
        mark: Mark,
        keys: Bytes,
    ) -> io::Result<Vote> {
        let (own, storage) = (self.raft.view().vote, self.raft.storage());
        if vote < own {
            return Ok(own);
        }
        self.check_leader(from)?;
        if vote.member != from {
            return Err(io::Error::other("the vote is not the sender's"));
        }
        if storage.applied(|applied| applied.conflicts_with(&mark)) {
            return Err(self.reject_history(vote, mark.applied).await);
        }
        let next = mark.next;
        let finish = move |journal: &dyn Replicated| {
            if journal.health().entries < next {
                return Err(io::Error::other("the journal does not reach the mark"));
            }
            journal.finish_import(keys)
        };
        self.platform().with_journal(finish).await?;
        self.raft.install(vote, mark).await
    }
}
