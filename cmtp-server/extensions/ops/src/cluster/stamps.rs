//! [TSP-10] The copying of timestamps between members. A later timestamp cannot replace a lost one.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use cmtp_server_store::cluster::Peer;
use data_encoding::BASE64;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::cluster::control::Control;
use crate::cluster::member::MemberState;

/// A stamped checkpoint.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct StampId {
    log: u32,
    size: u64,
}

/// A checkpoint, and its reply in base64.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredStamp {
    checkpoint: String,
    reply: String,
}

impl MemberState {
    /// Copies the timestamps that other members have, if this one has an authority. Never returns.
    pub(super) async fn keep_stamps(&self) {
        let Some(settings) = &self.standby.local.timestamp else {
            return std::future::pending().await;
        };
        let mut positions = HashMap::new();
        loop {
            let mut peers = self.consensus.members();
            peers.retain(|peer| peer.id != self.own.id);
            let copying = peers.iter().map(|peer| {
                let mut position = positions.get(&peer.id).copied().unwrap_or_default();
                async move {
                    // A member may be down or older, and the next round continues.
                    if let Ok(Err(error)) =
                        timeout(ROUND, self.copy_stamps(peer, &mut position)).await
                    {
                        tracing::debug!(%error, member = peer.id, "cannot copy timestamps");
                    }
                    (peer.id, position)
                }
            });
            positions = join_all(copying).await.into_iter().collect();
            sleep(INTERVAL.min(settings.interval)).await;
        }
    }

    /// Copies the timestamps of `peer` after `position` that this member lacks, and advances that.
    async fn copy_stamps(&self, peer: &Peer, position: &mut StampId) -> io::Result<()> {
        loop {
            let theirs: Vec<StampId> = Control::Stamps(*position).send(&self.port, peer).await?;
            let Some(last) = theirs.last().copied() else { return Ok(()) };
            let missing = self.standby.replica.blocking(move |replica| {
                let log = replica.log().map_err(io::Error::other)?;
                let lacks = |id: &StampId| {
                    log.stamps.covering(id.log, id.size.saturating_sub(1), 1).ok()
                        != Some(vec![id.size])
                };
                Ok(theirs.into_iter().filter(lacks).collect::<Vec<_>>())
            });
            for id in missing.await? {
                let stored: Option<StoredStamp> = Control::Stamp(id).send(&self.port, peer).await?;
                let Some(StoredStamp { checkpoint, reply }) = stored else { continue };
                let adopting = self.standby.replica.blocking(move |replica| {
                    let reply = BASE64.decode(reply.as_bytes()).map_err(io::Error::other)?;
                    let key =
                        replica.journal().signing().log_key(id.log).map_err(io::Error::other)?;
                    replica
                        .log()
                        .and_then(|log| log.stamps.adopt(id.log, &checkpoint, &reply, &key))
                        .map_err(io::Error::other)
                });
                adopting.await?;
            }
            *position = last;
        }
    }

    /// Returns the next of this member's timestamps after `position`, in order.
    pub(super) async fn stamps_after(&self, position: StampId) -> io::Result<Vec<StampId>> {
        let listing = self.standby.replica.blocking(move |replica| {
            let stamps = &replica.log().map_err(io::Error::other)?.stamps;
            for log in position.log..=replica.journal().log_number() {
                let after = if log == position.log { position.size } else { 0 };
                let sizes = stamps.covering(log, after, LIST_MAX)?;
                if !sizes.is_empty() {
                    return Ok(sizes.into_iter().map(|size| StampId { log, size }).collect());
                }
            }
            Ok(Vec::new())
        });
        listing.await
    }

    /// Returns one of this member's timestamps, unless it is damaged.
    pub(super) async fn stored_stamp(&self, id: StampId) -> io::Result<Option<StoredStamp>> {
        let reading = self.standby.replica.blocking(move |replica| {
            let key = replica.journal().signing().log_key(id.log).map_err(io::Error::other)?;
            let stored =
                replica.log().map_err(io::Error::other)?.stamps.read(id.log, id.size, &key).ok();
            Ok(stored.map(|(tree, reply)| StoredStamp {
                checkpoint: tree.note.to_string(),
                reply: BASE64.encode(&reply),
            }))
        });
        reading.await
    }
}

const INTERVAL: Duration = Duration::from_secs(2);
/// The time for one member in a round, so that a silent one delays the others little.
const ROUND: Duration = Duration::from_secs(3);
/// About three days of timestamps.
const LIST_MAX: usize = 4096;
