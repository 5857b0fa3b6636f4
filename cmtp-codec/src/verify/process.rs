//! The verifier's process checks: steps, clock order and name resolution
//! (`cmtp-spec/spec/07-processes.md`).

use cmtp_spec::{FieldIndex, Opcode};

use super::Verifier;
use crate::fqmn::{Fqmn, is_write};
use crate::key::PublicKey;
use crate::layer::Layer;
use crate::message::{Deviation, ProcessVerdict};
use crate::process;
use crate::seal::Seal;

/// The latest layer time of a key that may turn out to be the sealing key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    pub(super) key: PublicKey,
    latest: u64,
    /// The first layer that is older than its predecessor by this key.
    went_back: Option<usize>,
}

/// The first resolve layer without a valid target, and the first that resolved to a write.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Resolutions {
    unresolved: Option<usize>,
    to_write: Option<usize>,
}

impl Verifier {
    /// Checks the layers against the process of the target's opcode, or of R0's opcode if the
    /// origin is withheld.
    pub(crate) fn process(&self, seal: &Seal) -> ProcessVerdict {
        let receipt_opcode = || seal.receipt.as_ref().map(|receipt| receipt.opcode);
        let served = receipt_opcode().filter(|&opcode| self.is_served(opcode));
        let opcode = served.or(self.request.map(|request| request.opcode)).or_else(receipt_opcode);
        let Some(opcode) = opcode else { return ProcessVerdict::NotChecked };
        let check =
            if served.is_some() { process::check_served_process } else { process::check_process };
        let checked = check(opcode, &self.steps).map_err(Deviation::Steps);
        let checked = checked
            .and_then(|()| self.check_order(&seal.key))
            .and_then(|()| self.resolutions.check(opcode));
        match checked {
            Ok(()) => ProcessVerdict::Follows,
            Err(deviation) => ProcessVerdict::Breaks(deviation),
        }
    }

    fn check_order(&self, sealer: &PublicKey) -> Result<(), Deviation> {
        let clock = self.clocks.iter().find(|clock| clock.key == *sealer);
        // [PRC-7] The times of the sealing node's layers must not decrease.
        match clock.and_then(|clock| clock.went_back) {
            Some(layer) => Err(Deviation::Time { layer }),
            None => Ok(()),
        }
    }
}

impl Clock {
    pub(super) const fn new(key: PublicKey) -> Self {
        Self { key, latest: 0, went_back: None }
    }

    pub(super) fn tick(&mut self, layer: usize, time: u64) {
        if time < self.latest && self.went_back.is_none() {
            self.went_back = Some(layer);
        }
        self.latest = time;
    }
}

impl Resolutions {
    pub(super) fn push(&mut self, layer: usize, resolve: &Layer) {
        if resolve.refuses() {
            return;
        }
        let resolved = resolve.text(FieldIndex::RESOLVED);
        match resolved.and_then(|text| Fqmn::parse_target(text).ok()) {
            None => self.unresolved = self.unresolved.or(Some(layer)),
            Some(target) if target.is_write() => self.to_write = self.to_write.or(Some(layer)),
            Some(_) => {}
        }
    }

    fn check(&self, opcode: Opcode) -> Result<(), Deviation> {
        // [PRC-8] If the origin's target is a read, `resolved` MUST also be a read.
        let to_write = self.to_write.filter(|_| !is_write(opcode));
        match (self.unresolved, to_write) {
            // [PRC-8] A resolve layer with a status below 400 MUST carry `resolved`, a target.
            (Some(layer), to_write) if to_write.is_none_or(|write| layer < write) => {
                Err(Deviation::Unresolved { layer })
            }
            (_, Some(layer)) => Err(Deviation::BecameWrite { layer }),
            _ => Ok(()),
        }
    }
}
