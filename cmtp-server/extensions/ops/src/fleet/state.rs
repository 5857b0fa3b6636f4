//! [FLT-16] The objects in which the maintenance job keeps its state between runs.

use cmtp_client_audit::archive::{ArchiveError, Bucket};
use cmtp_codec::Signature;
use cmtp_spec::uses;
use data_encoding::BASE64;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::fleet::{Fleet, FleetKey};

impl Fleet {
    /// Reads the object `name` among the keys. One that the fleet has not signed counts as absent.
    pub(super) fn read_state<T: DeserializeOwned + Default>(
        &self,
        name: &str,
    ) -> Result<T, ArchiveError> {
        self.read_state_in(&self.archive.keys, name)
    }

    pub(super) fn read_state_in<T: DeserializeOwned + Default>(
        &self,
        place: &Bucket,
        name: &str,
    ) -> Result<T, ArchiveError> {
        let verify = |bytes: &[u8]| {
            let (signature, json) = str::from_utf8(bytes).ok()?.split_once('\n')?;
            let signature = Signature(BASE64.decode(signature.as_bytes()).ok()?.try_into().ok()?);
            self.id.verify(uses::FLEET_STATE, &payload(name, json), &signature).ok()?;
            serde_json::from_str(json).ok()
        };
        Ok(place.get_signed(name)?.and_then(|it| verify(&it.bytes)).unwrap_or_default())
    }

    pub(super) fn write_state(
        &self,
        key: &FleetKey,
        name: &str,
        state: &impl Serialize,
    ) -> Result<(), ArchiveError> {
        write_state_in(&self.archive.keys, key, name, state)
    }
}

pub(super) fn write_state_in(
    place: &Bucket,
    key: &FleetKey,
    name: &str,
    state: &impl Serialize,
) -> Result<(), ArchiveError> {
    let json = serde_json::to_string(state).unwrap_or_default();
    let signature = key.signer().sign(uses::FLEET_STATE, &payload(name, &json));
    place.put(name, format!("{}\n{json}", BASE64.encode(&signature.0))).map(drop)
}

/// With the name, one node's progress is not valid for another.
fn payload(name: &str, json: &str) -> Vec<u8> {
    format!("{name}\n{json}").into_bytes()
}
