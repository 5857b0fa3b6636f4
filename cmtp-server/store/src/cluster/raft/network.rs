//! openraft's view of the other members.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::error::{Fatal, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetwork, RaftNetworkFactory, Snapshot};
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::catch_up;
use crate::cluster::entry::{LogPosition, Vote};
use crate::cluster::message::{Append, Appended, Ballot, Request};
use crate::cluster::raft::convert::{self, Location, Types};
use crate::cluster::raft::{RaftStorage, TransferKind};
use crate::cluster::roster::{MemberId, Peer};

type Called<T> = Result<T, RPCError<MemberId, Location, RaftError<MemberId>>>;

pub(super) struct Network(pub(super) Arc<RaftStorage>);

/// The connection to one member.
pub(super) struct PeerLink {
    storage: Arc<RaftStorage>,
    peer: Peer,
    transfer: Option<Transfer>,
}

/// An append request in flight.
///
/// openraft abandons a request after one heartbeat interval and repeats it, so a large entry or a
/// slow disk would never succeed. The request therefore runs in its own task, and the repeated call
/// waits for that.
struct Transfer {
    vote: Vote,
    previous: Option<LogPosition>,
    response: AbortOnDropHandle<io::Result<Appended>>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerLink;

    async fn new_client(&mut self, id: MemberId, location: &Location) -> PeerLink {
        PeerLink { storage: Arc::clone(&self.0), peer: location.peer(id), transfer: None }
    }
}

impl PeerLink {
    /// Fails while this leader is silent, so that the others can elect a new one.
    fn check_audible(&self) -> io::Result<()> {
        match self.storage.is_silent.load(Ordering::Relaxed) {
            true => Err(io::Error::other("this leader is silent")),
            false => Ok(()),
        }
    }

    async fn append(&mut self, request: AppendEntriesRequest<Types>) -> io::Result<Appended> {
        self.check_audible()?;
        let append = Append {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(Into::into),
            committed: request.leader_commit.map(Into::into),
        };
        let Append { vote, previous, .. } = append;
        self.transfer.take_if(|it| (it.vote, it.previous) != (vote, previous));
        let transfer = self.transfer.get_or_insert_with(|| {
            let mut body = Vec::new();
            request.entries.into_iter().for_each(|entry| convert::encode(entry).put(&mut body));
            let transport = &*self.storage.platform.transport;
            let response = Request::Append(append).send(transport, &self.peer, &body);
            Transfer { vote, previous, response: AbortOnDropHandle::new(tokio::spawn(response)) }
        });
        let response = (&mut transfer.response).await;
        self.transfer = None;
        let appended = response.map_err(io::Error::other).flatten();
        let (progress, id) = (&self.storage.progress, self.peer.id);
        progress.set_error(id, vote, TransferKind::Append, appended.as_ref().err());
        match appended {
            Ok(Appended::Through(last)) => progress.acknowledge(id, vote, last),
            Ok(Appended::Conflict) => progress.miss(id, vote, previous),
            Ok(Appended::HigherVote(higher)) => check_not_own(vote, higher)?,
            Err(_) => {}
        }
        appended
    }
}

/// [CLU-32] Fails if a member has a later vote for this one. openraft would adopt it, and lead a term
/// that this process has not won.
fn check_not_own(own: Vote, theirs: Vote) -> io::Result<()> {
    if theirs > own && theirs.member == own.member {
        return Err(io::Error::other("another copy of this member has been elected"));
    }
    Ok(())
}

impl RaftNetwork<Types> for PeerLink {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Called<AppendEntriesResponse<MemberId>> {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        Ok(match self.append(request).await.map_err(|error| Unreachable::new(&error))? {
            // The transfer may have been started by a call with more or fewer entries.
            Appended::Through(through) => {
                AppendEntriesResponse::PartialSuccess(through.map(Into::into).min(last))
            }
            Appended::Conflict => AppendEntriesResponse::Conflict,
            Appended::HigherVote(vote) => AppendEntriesResponse::HigherVote(vote.into()),
        })
    }

    async fn vote(
        &mut self,
        VoteRequest { vote, last_log_id }: VoteRequest<MemberId>,
        _option: RPCOption,
    ) -> Called<VoteResponse<MemberId>> {
        let request = Request::Vote { vote: vote.into(), last: last_log_id.map(Into::into) };
        let ballot = request.send(&*self.storage.platform.transport, &self.peer, &[]).await;
        let Ballot { vote, is_granted, last } = ballot.map_err(|error| Unreachable::new(&error))?;
        let (vote, last_log_id) = (vote.into(), last.map(Into::into));
        Ok(VoteResponse { vote, vote_granted: is_granted, last_log_id })
    }

    async fn full_snapshot(
        &mut self,
        vote: openraft::Vote<MemberId>,
        Snapshot { snapshot: mark, .. }: Snapshot<Types>,
        cancelled: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<MemberId>, StreamingError<Types, Fatal<MemberId>>> {
        self.check_audible().map_err(|error| Unreachable::new(&error))?;
        let (vote, applied) = (Vote::from(vote), mark.applied);
        let theirs = tokio::select! {
            biased;
            closed = cancelled => return Err(closed.into()),
            sent = catch_up::send(&self.storage, &self.peer, vote, *mark) => sent,
        };
        let (progress, id) = (&self.storage.progress, self.peer.id);
        progress.set_error(id, vote, TransferKind::Copy, theirs.as_ref().err());
        let theirs = theirs.and_then(|theirs| check_not_own(vote, theirs).map(|()| theirs));
        let theirs = theirs.map_err(|error| Unreachable::new(&error))?;
        if theirs == vote {
            progress.acknowledge(id, vote, applied);
        }
        Ok(SnapshotResponse::new(theirs.into()))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_DELAY))
    }
}

const RETRY_DELAY: Duration = Duration::from_millis(100);
