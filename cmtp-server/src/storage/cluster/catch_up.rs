//! Transfer of the journal to a member that needs entries which the Raft log no longer has.

use std::io;

use crate::storage::cluster::entry::Vote;
use crate::storage::cluster::mark::Mark;
use crate::storage::cluster::message::Request;
use crate::storage::cluster::platform::{Export, Platform};
use crate::storage::cluster::roster::Peer;

/// [CLU-15] Sends the commits that `peer` lacks, and then `mark`. Returns the peer's vote.
///
/// The peer keeps what it has received, so a transfer that fails resumes where it stopped.
pub(super) async fn send(
    platform: &Platform,
    peer: &Peer,
    vote: Vote,
    mark: Mark,
) -> io::Result<Vote> {
    let transport = &*platform.transport;
    let mut next: u64 = Request::Import.send(transport, peer, &[]).await?;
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
        }
    }
    Request::Install { vote, mark: Box::new(mark) }.send(transport, peer, &keys).await
}
