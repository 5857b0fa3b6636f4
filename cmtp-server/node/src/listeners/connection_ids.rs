//! Connection ids that state their epoch.

use std::time::Duration;

use quinn_proto::{ConnectionId, ConnectionIdGenerator, HashedConnectionIdGenerator, InvalidCid};

/// [CLU-28] The connection ids of a cluster's leader.
///
/// All members share the key of stateless resets, so that a new leader can end the connections of
/// the old one at once. A leader that does not know yet that it was deposed must not do the same to
/// the connections of its successor (RFC 9000 section 21.11).
pub(super) struct EpochIds {
    pub(super) epoch: u64,
    pub(super) hashed: HashedConnectionIdGenerator,
}

impl ConnectionIdGenerator for EpochIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let epoch = self.epoch.to_be_bytes();
        ConnectionId::new(
            &[&epoch[epoch.len() - EPOCH_BYTES..], &self.hashed.generate_cid()].concat(),
        )
    }

    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        let (epoch, hashed) = id.split_at_checked(EPOCH_BYTES).ok_or(InvalidCid)?;
        if epoch.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)) > self.epoch {
            return Err(InvalidCid);
        }
        self.hashed.validate(&ConnectionId::new(hashed))
    }

    fn cid_len(&self) -> usize {
        ID_LENGTH
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

const EPOCH_BYTES: usize = 6;
/// Length of an id in bytes: the epoch, and an id as a single node makes it.
pub const ID_LENGTH: usize = EPOCH_BYTES + 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_resets_no_connection_of_a_later_epoch() {
        // [CLU-28]
        let ids = |epoch| EpochIds { epoch, hashed: HashedConnectionIdGenerator::from_key(7) };
        let id = ids(300).generate_cid();
        assert_eq!(id.len(), ID_LENGTH);
        assert_eq!(
            [299, 300, 301].map(|epoch| ids(epoch).validate(&id).is_ok()),
            [false, true, true]
        );
    }
}
