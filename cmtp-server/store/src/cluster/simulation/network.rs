//! A network in memory, with delays and broken links.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::message::encode_response;
use crate::cluster::simulation::Dice;
use crate::cluster::{Consensus, Lane, MemberId, Peer, Transport};

pub(super) struct Network {
    dice: Arc<Dice>,
    state: Mutex<NetworkState>,
}

#[derive(Default)]
pub(super) struct NetworkState {
    /// The process at each member's address.
    members: BTreeMap<MemberId, Arc<Consensus>>,
    /// The directions in which nothing arrives.
    pub(super) broken: BTreeSet<(MemberId, MemberId)>,
    /// The directions in which votes and pings arrive, but no entries.
    pub(super) congested: BTreeSet<(MemberId, MemberId)>,
    /// Upper bound on a random delay of each message, in milliseconds.
    pub(super) jitter: u64,
    /// Bytes sent in requests with entries.
    pub(super) data_bytes: usize,
}

/// The transport of one process.
pub(super) struct Endpoint {
    pub(super) network: Weak<Network>,
    pub(super) id: MemberId,
    /// The machine's end of each link: its member's id, unless it is a clone.
    pub(super) site: MemberId,
    /// Cancelled when the machine loses power.
    pub(super) power: CancellationToken,
}

impl Network {
    pub(super) fn new(dice: Arc<Dice>) -> Self {
        Self { dice, state: Mutex::default() }
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut NetworkState) -> T) -> T {
        change(&mut self.state.lock())
    }

    /// Connects a member's process, or disconnects it for good.
    pub(super) fn attach(&self, id: MemberId, member: Option<Arc<Consensus>>) {
        let mut state = self.state.lock();
        state.members.remove(&id);
        state.members.extend(member.map(|member| (id, member)));
    }

    /// Breaks all links between the members in `one` and those in `other`.
    pub(super) fn separate(&self, one: &[MemberId], other: &[MemberId]) {
        let pairs = one.iter().flat_map(|a| other.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
        self.state.lock().broken.extend(pairs);
    }

    pub(super) fn heal(&self) {
        self.change(|state| (state.broken, state.congested, state.jitter) = Default::default());
    }

    /// Waits until a message has arrived. Like QUIC, it outlasts a short outage.
    async fn carry(&self, link: (MemberId, MemberId), lane: Lane, bytes: usize) -> io::Result<()> {
        let delay = 1
            + self.dice.below(self.state.lock().jitter + 2)
            + bytes as u64 / BYTES_PER_MILLISECOND;
        sleep(Duration::from_millis(delay)).await;
        let started = Instant::now();
        while self.change(|it| {
            it.broken.contains(&link) || lane == Lane::Data && it.congested.contains(&link)
        }) {
            if started.elapsed() > IDLE_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            }
            sleep(RETRANSMISSION).await;
        }
        Ok(())
    }
}

impl Transport for Endpoint {
    fn call(&self, to: &Peer, lane: Lane, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>> {
        let (network, from, to) = (self.network.upgrade(), self.site, to.id);
        let (id, power) = (self.id, self.power.clone());
        Box::pin(async move {
            let down = || io::Error::from(io::ErrorKind::NotConnected);
            let network = network.ok_or_else(down)?;
            network.change(|state| {
                state.data_bytes += if lane == Lane::Data { request.len() } else { 0 }
            });
            network.carry((from, to), lane, request.len()).await?;
            let member = network.change(|it| it.members.get(&to).cloned());
            let is_up = |it: &Arc<Consensus>| !power.is_cancelled() && !it.stopping.is_cancelled();
            let member = member.filter(is_up).ok_or_else(down)?;
            // [CLU-3]
            let response = if member.members().iter().any(|peer| peer.id == id) {
                let responding = Arc::clone(&member);
                tokio::spawn(async move { responding.respond(id, request).await }).await
            } else {
                Ok(encode_response::<()>(Err(member.reject_stranger(request))))
            };
            if member.stopping.is_cancelled() {
                return Err(down());
            }
            network.carry((to, from), Lane::Control, 0).await?;
            response.map_err(io::Error::other)
        })
    }
}

/// A slow link, so that a small entry takes as long as a large one does in reality.
const BYTES_PER_MILLISECOND: u64 = 100;
const RETRANSMISSION: Duration = Duration::from_millis(700);
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
