//! Targets that a successful request accessed indirectly: batch keys, contract methods and a
//! contract's State reads.

use std::collections::HashMap;

use cmtp_codec::journal::Record;
use cmtp_codec::{Fqmn, Layer, Link, batch};
use cmtp_contract::{Changes, Recorded, RecordedError, rows};
use cmtp_spec::{Opcode, Step};

use crate::audit::order::is_batch;

/// Finds the indirect targets of messages. It tracks contract names, because policies do not use
/// addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct IndirectTargets {
    names_by_address: HashMap<String, String>,
}

impl IndirectTargets {
    /// Learns the names of the contracts that a `changes` entry creates.
    pub(crate) fn learn(&mut self, changes: &Record) {
        for (key, address) in Changes::of(changes).unwrap_or_default().written {
            if let (Some(name), Some(address)) = (rows::of_name(&key), address) {
                let address = String::from_utf8_lossy(&address).into_owned();
                self.names_by_address.insert(address, name.to_owned());
            }
        }
    }

    /// Returns the targets for a request to `target`, or `None` if they can't be determined.
    pub(crate) fn targets(
        &self,
        target: &Fqmn,
        origin: &Layer,
        links: &[Link],
    ) -> Option<Vec<Fqmn>> {
        match Recorded::read(links) {
            Ok(call) => self.of_call(&call),
            Err(RecordedError::NoCall) => batch_keys(target, origin, links),
            Err(_) => None,
        }
    }

    fn of_call(&self, call: &Recorded<'_>) -> Option<Vec<Fqmn>> {
        let name = match call.request.is_by_address() {
            true => self.names_by_address.get(&call.request.contract)?,
            false => &call.request.contract,
        };
        let methods = call.request.authorized_as(name).ok()?.into_iter().map(Some);
        let keys = call.state.keys().map(|key| Fqmn::parse_target(&format!("0xS:{key}")).ok());
        methods.chain(keys).collect()
    }
}

fn batch_keys(target: &Fqmn, origin: &Layer, links: &[Link]) -> Option<Vec<Fqmn>> {
    let is_served = |link: &&Link| link.step() == Step::SERVE && link.status().0 < 400;
    let Some(serve) = links.iter().find(is_served).filter(|_| target.opcode() == Opcode::SW) else {
        return Some(Vec::new());
    };
    if !is_batch(origin, serve.layer().filter(|it| it.is_complete())?) {
        return Some(Vec::new());
    }
    let writes = batch::parse_recorded(target, origin.data()?).ok()?;
    Some(writes.into_iter().map(|write| write.target).collect())
}
