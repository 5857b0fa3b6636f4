//! The node's state as one contract call sees it, and a record of what the call read.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::{Digest, Fqmn, Pattern};
use cmtp_contract::{Direction, Program, Stop, World, rows};
use cmtp_server_core::service::order::View;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;
use tokio::runtime::Handle;

use crate::contracts::store::{PendingChanges, Stamp};
use crate::contracts::{Assembly, Invocation};
use crate::state::KeyState;

/// The durable state, overlaid with the changes that were pending when the call started.
pub(super) struct Snapshot {
    pub(super) assembly: Arc<Assembly>,
    pub(super) invocation: Arc<Invocation>,
    pub(super) pending: Vec<Arc<PendingChanges>>,
    /// The node's runtime, which reads State.
    pub(super) node: Handle,
    pub(super) time: u64,
    pub(super) reads: RefCell<ReadSet>,
}

/// The inputs that a call's outcome depends on.
#[derive(Default)]
pub(super) struct ReadSet {
    /// Excludes storage rows, which are covered by their contract's record.
    pub(super) rows: BTreeMap<Vec<u8>, Option<Stamp>>,
    pub(super) state: Vec<(String, KeyState)>,
    pub(super) targets: Vec<Fqmn>,
}

impl Snapshot {
    /// Records a target that the call depends on, or stops the call if it is not allowed.
    fn require(&self, target: &Fqmn, is_allowed: bool) -> Result<(), Stop> {
        if !is_allowed {
            let detail = format!("the caller also needs permission for {}", target.target());
            return Err(Stop::new(Status::FORBIDDEN, detail));
        }
        self.reads.borrow_mut().targets.push(target.clone());
        Ok(())
    }
}

impl World for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Stop> {
        let pending = self.pending.iter().rev().find_map(|it| it.get(key));
        let found = pending.map_or_else(|| self.assembly.store.get(key), Ok).map_err(stop)?;
        let (stamp, value) = found.unzip();
        if rows::of_storage(key).is_none() {
            self.reads.borrow_mut().rows.entry(key.to_vec()).or_insert(stamp);
        }
        Ok(value)
    }

    fn first(&self, keys: Range<&[u8]>, direction: Direction) -> Result<Option<Vec<u8>>, Stop> {
        let keys = keys.start.to_vec()..keys.end.to_vec();
        let pending = self.pending.iter().map(|it| it.written.range(keys.clone()));
        let pending = pending.filter_map(|it| direction.first(it)).map(|(key, _)| key.clone());
        let durable = self.assembly.store.first(&keys, direction).map_err(stop)?;
        Ok(direction.earliest(pending.chain(durable)))
    }

    fn state(&self, key: &str) -> Result<Option<Bytes>, Stop> {
        let state = &self.assembly.state;
        let key_state =
            state.rows().key_state(&View::durable(state.rows().index()), key, self.time);
        let key_state = key_state.map_err(stop)?;
        self.reads.borrow_mut().state.push((key.to_owned(), key_state));
        self.node.block_on(state.data(key, key_state)).map_err(stop)
    }

    fn admit(&self, target: &Fqmn) -> Result<(), Stop> {
        self.require(target, self.invocation.caller_rights.may(target))
    }

    fn admit_alias(&self, target: &Fqmn) -> Result<(), Stop> {
        self.require(target, self.invocation.caller_rights.is_permitted(target))
    }

    fn admit_all(&self, pattern: &Pattern) -> Result<(), Stop> {
        if self.invocation.caller_rights.may_read_all(pattern) {
            return Ok(());
        }
        let detail = format!(
            "the owner may not read all of {pattern}; declare a narrower pattern, or get access"
        );
        Err(Stop::new(Status::FORBIDDEN, detail))
    }

    fn program(
        &self,
        digest: Digest,
        code: &dyn Fn() -> Result<Bytes, Stop>,
    ) -> Result<Program, Stop> {
        self.assembly.programs.get(digest, code, self.invocation.request.deploys())
    }
}

fn stop(refusal: Refusal) -> Stop {
    Stop::new(refusal.status, refusal.detail)
}
