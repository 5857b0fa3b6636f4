//! Contract storage rebuilt from a journal's `changes` entries, and re-execution of calls on it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;
use std::rc::Rc;
use std::{fmt, mem};

use bytes::Bytes;
use cmtp_codec::{Digest, Fqmn, Link, Pattern};
use cmtp_contract::{
    Allowance, Changes, Direction, Program, Recorded, Stop, World, interpreted, rows,
};
use cmtp_spec::{FieldIndex, SECOND, Status, Step, limits};
use cmtp_view::printable;

use crate::executor::difference;

/// Replays `changes` entries in their order.
#[derive(Clone, Default)]
pub(super) struct ContractHistory {
    rows: BTreeMap<Vec<u8>, Bytes>,
    /// After a gap, the rows that are known to be absent. Any other row that `rows` lacks is
    /// unknown.
    removed: Option<HashSet<Vec<u8>>>,
    /// Modules never change, so they outlast a gap.
    modules: HashMap<Digest, Bytes>,
    programs: HashMap<Digest, Program>,
}

/// The result of executing a recorded call.
pub(super) enum Execution {
    /// The result matches the record.
    Same,
    /// It matches, but on rows that only the node attests, because an earlier entry is gone.
    SameAfterGap,
    /// The first difference, safe to print.
    Differs(String),
    /// The auditor's engine hit a limit that the node's may not have.
    Limit(Stop),
    /// The call needs a module that only an expired entry held.
    MissingCode,
}

/// The world of one running call. It holds the history until the call ends.
struct CallWorld {
    history: RefCell<ContractHistory>,
    /// Whether the call depends on an unknown row.
    has_assumed: Cell<bool>,
    /// The State values of the call.
    state: BTreeMap<String, Option<String>>,
}

impl ContractHistory {
    /// Applies an entry's writes.
    pub(super) fn apply(&mut self, written: impl IntoIterator<Item = (Vec<u8>, Option<Bytes>)>) {
        for (key, value) in written {
            match (rows::of_code(&key), value) {
                (Some(digest), module) => {
                    let module = module.filter(|module| Digest::of(module) == digest);
                    self.modules.extend(module.map(|module| (digest, module)));
                }
                (None, Some(value)) => drop(self.rows.insert(key, value)),
                (None, None) => {
                    self.rows.remove(&key);
                    if let Some(removed) = &mut self.removed {
                        removed.insert(key);
                    }
                }
            }
        }
    }

    /// Passes an entry that can't be read, and so may have changed any row.
    pub(super) fn skip(&mut self) {
        self.rows.clear();
        self.removed = Some(HashSet::new());
    }

    pub(super) const fn has_gap(&self) -> bool {
        self.removed.is_some()
    }

    /// [CON-17] Executes the call in `links` and compares the result. It does not apply `changes`.
    pub(super) fn execute(
        &mut self,
        links: &[Link],
        call: &Recorded<'_>,
        changes: &Changes,
    ) -> Execution {
        // A false clock would let an owner skip the wait before an upgrade.
        // [MSH-16] In a forwarded call, the last admit layer is that of the node that ran it.
        let admitted = links.iter().rfind(|link| link.step() == Step::ADMIT).map_or(0, Link::time);
        if !(admitted..=call.assemble.time).contains(&call.context.time) {
            let text = "block-time is not between the times of the admit and assemble layers";
            return Execution::Differs(text.to_owned());
        }
        // [CON-17] A call that was rejected stays in the journal with its signature, and must not
        // be usable later.
        let origin = links.first().and_then(Link::layer);
        let not_after = origin.and_then(|it| it.number(FieldIndex::NOT_AFTER)).unwrap_or_default();
        let latest_start = not_after.saturating_add(limits::CLOCK_SKEW_MAX * SECOND);
        if admitted > not_after || call.context.time > latest_start {
            return Execution::Differs("the call ran after its not-after".to_owned());
        }
        let has_assumed = Cell::new(self.adopt_unknown_rows(changes));
        let history = RefCell::new(mem::take(self));
        let world = Rc::new(CallWorld { history, has_assumed, state: call.state.clone() });
        let again =
            cmtp_contract::run(world.clone(), &call.request, call.context, Allowance::AUDITOR);
        *self = world.history.take();
        let difference = match again {
            Ok(again) => difference::first(call.assemble, changes, &again),
            Err(stop) if stop.is_limit() => return Execution::Limit(stop),
            // A deployment reports a limit at its start as rejected code.
            Err(stop) if stop.status == Status::CODE_REFUSED => return Execution::Limit(stop),
            Err(stop) if stop.status == Status::ERASED => return Execution::MissingCode,
            Err(stop) => {
                Some(format!("the node recorded a success, but re-execution gives {stop}"))
            }
        };
        match difference {
            Some(text) => Execution::Differs(printable(&text)),
            None if world.has_assumed.get() => Execution::SameAfterGap,
            None => Execution::Same,
        }
    }

    /// After a gap, trusts the node's value of a row the first time that a call reads it.
    /// Returns whether there was such a row.
    fn adopt_unknown_rows(&mut self, changes: &Changes) -> bool {
        let Some(removed) = &self.removed else { return false };
        let known = self.rows.len();
        for (key, value) in changes.read.iter().filter(|(key, _)| !removed.contains(*key)) {
            self.rows.entry(key.clone()).or_insert_with(|| value.clone());
        }
        self.rows.len() > known
    }
}

impl fmt::Debug for ContractHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContractHistory").finish_non_exhaustive()
    }
}

impl World for CallWorld {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Stop> {
        let history = self.history.borrow();
        let Some(digest) = rows::of_code(key) else {
            let value = history.rows.get(key).cloned();
            if value.is_none() && history.removed.as_ref().is_some_and(|it| !it.contains(key)) {
                self.has_assumed.set(true);
            }
            return Ok(value);
        };
        match history.modules.get(&digest) {
            None if history.has_gap() => Err(Stop::new(Status::ERASED, "no module")),
            module => Ok(module.cloned()),
        }
    }

    fn first(&self, keys: Range<&[u8]>, direction: Direction) -> Result<Option<Vec<u8>>, Stop> {
        let history = self.history.borrow();
        // After a gap, a scan may pass over rows that the auditor does not know.
        if history.has_gap() {
            self.has_assumed.set(true);
        }
        let keys = keys.start.to_vec()..keys.end.to_vec();
        Ok(direction.first(history.rows.range(keys)).map(|(key, _)| key.clone()))
    }

    fn state(&self, key: &str) -> Result<Option<Bytes>, Stop> {
        Ok(self.state.get(key).cloned().flatten().map(Bytes::from))
    }

    /// The journal holds no scopes, and `--policies` checks the policies.
    fn admit(&self, _target: &Fqmn) -> Result<(), Stop> {
        Ok(())
    }

    fn admit_all(&self, _pattern: &Pattern) -> Result<(), Stop> {
        Ok(())
    }

    fn program(
        &self,
        digest: Digest,
        code: &dyn Fn() -> Result<Bytes, Stop>,
    ) -> Result<Program, Stop> {
        if let Some(program) = self.history.borrow().programs.get(&digest) {
            return Ok(program.clone());
        }
        let program = interpreted::load(&code()?)?;
        self.history.borrow_mut().programs.insert(digest, program.clone());
        Ok(program)
    }
}
