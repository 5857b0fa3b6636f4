//! Targets that a successful request accessed indirectly: batch keys, contract methods, a contract's
//! State reads, and the readings of an API's path.

use std::collections::HashMap;

use cmtp_codec::http::{ApiName, ApiPath};
use cmtp_codec::journal::Record;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Fqmn, Layer, Link, batch};
use cmtp_contract::{Changes, Recorded, RecordedError, rows};
use cmtp_policy::Readings;
use cmtp_spec::{FieldIndex, Opcode, Status, Step, binding};

use crate::order::is_batch;

/// Finds the indirect targets of messages. It tracks contract names, because policies do not use
/// addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct IndirectTargets {
    names_by_address: HashMap<String, String>,
    /// The APIs in the node's latest configuration.
    apis: Vec<ApiName>,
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

    /// Learns the names of the APIs in a `config` entry.
    pub(crate) fn learn_apis(&mut self, config: &Record) {
        let content = config.hidden.content(&config.entry.seal).unwrap_or_default();
        let name = |line: &str| line.strip_prefix("api = \"")?.strip_suffix('"')?.parse().ok();
        self.apis = String::from_utf8_lossy(&content).lines().filter_map(name).collect();
    }

    /// Returns the readings of a message that was passed to an API or to a peer.
    pub(crate) fn readings(&self, links: &[Link], is_served: bool) -> Readings {
        let is_passed = |it: &Link| it.step() == Step::FORWARD && it.status() == Status::NONE;
        let origin = links
            .first()
            .and_then(Link::layer)
            .filter(|_| !is_served && links.iter().any(is_passed));
        match origin.and_then(|it| Some((ForwardedTarget::of(it)?, it))) {
            Some((target, origin)) => Readings::at_peer(&target, Some(origin), Vec::new()),
            None => self.api_readings(links).unwrap_or_default(),
        }
    }

    fn api_readings(&self, links: &[Link]) -> Option<Readings> {
        let layers = || links.iter().filter_map(Link::layer).filter(|layer| !layer.refuses());
        let subject = layers().find(|it| it.step == Step::DISPATCH)?.text(FieldIndex::SUBJECT)?;
        let origin = links.first()?.layer()?;
        let resolved = layers().rfind(|it| it.step == Step::RESOLVE);
        let target = match (resolved, ForwardedTarget::of(origin)) {
            (Some(layer), _) => Fqmn::parse_target(layer.text(FieldIndex::RESOLVED)?).ok()?,
            (None, Some(forwarded)) => forwarded.inner,
            (None, None) => Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok()?,
        };
        let api: ApiName = ApiName::in_target(target.target())?.parse().ok()?;
        // The subject is the route, the method and the path.
        let routed = subject.rsplit_once(' ').map(|(_, path)| path);
        let is_api = self.apis.contains(&api);
        let path = match origin.literal(binding::HTTP_PATH) {
            // Only an API route accepts it. The caller signed it, and the node wrote the subject.
            Some(signed) if is_api || routed == Some(signed) => signed,
            _ => routed.filter(|_| is_api && subject.starts_with(&format!("0xS:{api}:** ")))?,
        };
        let path = ApiPath::parse_maybe_opaque(path).ok()?;
        let mut readings = Readings::of(&target, &api, &path);
        readings.add_handshake(&api, &path, origin);
        // Older nodes pass an invalid one.
        let _invalid = readings.add_destination(&api, origin);
        Some(readings)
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
    // A service outside the node executes no batch, so its calls may be withheld or masked.
    let is_dispatched = links.iter().any(|link| link.step() == Step::DISPATCH);
    let is_withheld = serve.layer().is_some_and(|it| !it.is_complete() || !origin.is_complete());
    if is_dispatched && is_withheld
        || !is_batch(origin, serve.layer().filter(|it| it.is_complete())?)
    {
        return Some(Vec::new());
    }
    let writes = batch::parse_recorded(target, origin.data()?).ok()?;
    Some(writes.into_iter().map(|write| write.target).collect())
}
