//! The keys of a node in a fleet: `cmtp-spec/spec/37-fleet.md`.

use std::path::Path;

use cmtp_base::files::Existing;
use cmtp_codec::KeyList;
use cmtp_codec::fleet::{Certificate, Pin};

use crate::node_keys::online::{OnlineKeys, lock};
use crate::node_keys::{NodeKeys, RootKey, RotateError};

impl NodeKeys {
    /// Returns the fleet that has certified the node in `data`, if its keys are readable. It changes no file.
    pub fn fleet_in(data: &Path) -> Option<Pin> {
        Certificate::of(&OnlineKeys::load(data).ok()??.list).map(|it| Pin::Fleet(it.fleet))
    }
}

/// [FLT-1] Signs the next key list with `certificate`, and stores the secret of the fleet's links.
pub fn join_fleet(
    data: &Path,
    root: &RootKey,
    certificate: &Certificate,
    link_secret: [u8; 32],
) -> Result<(), RotateError> {
    let _lock = lock(data)?;
    let mut online = OnlineKeys::load(data)?.ok_or(RotateError::NoKeys)?;
    let mut rows = online.list.keys.clone();
    rows.retain(|row| !Certificate::USES.contains(&row.key_use));
    rows.extend(certificate.rows());
    online.list = KeyList::sign(root.key(), online.list.number + 1, rows);
    online.stored.retain(|(purpose, _)| purpose != FLEET_LINKS);
    online.stored.push((FLEET_LINKS.to_owned(), link_secret));
    Ok(online.save(data, Existing::Replace)?)
}

/// [FLT-10] Returns the secret of the links to proofs, if the node has joined a fleet.
pub fn fleet_link_secret(keys: &NodeKeys) -> Option<[u8; 32]> {
    keys.secrets.stored.iter().find(|(purpose, _)| purpose == FLEET_LINKS).map(|it| it.1)
}

pub(super) const FLEET_LINKS: &str = "fleet links";
