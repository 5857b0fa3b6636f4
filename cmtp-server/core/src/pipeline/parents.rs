//! The running calls whose services may make inner calls: `cmtp-spec/spec/43-inner-calls.md`.
//!
//! An exchange holds an `OpenParent` from its dispatch to its seal. An inner call holds a [`Child`] from
//! before its admission until it has ended, and its parent waits for that.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use cmtp_base::entropy::{self, NoEntropy};
use cmtp_client_core::in_process::TraceParent;
use cmtp_codec::inner_calls::{self as fields, Children};
use cmtp_codec::{Digest, Field};
use cmtp_server_store::clock;
use cmtp_server_store::quota::Payer;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{EntryFlags, EntryType, Status, binding, limits};
use cmtp_view::Masker;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// The parents whose secrets are valid.
pub struct Parents {
    /// The start of all subjects. It differs for each start and epoch, so no other node answers.
    prefix: String,
    open: Table,
}

/// Parents by the digest of their secret.
type Table = Arc<Mutex<HashMap<Digest, Arc<Parent>>>>;

/// A dispatched call to a route with `calls`.
pub(super) struct ParentCall<'a> {
    pub(super) name: fields::Parent,
    /// Set if the call is an inner call itself.
    pub(super) child: Option<&'a Child>,
    /// The call's user or DID.
    pub(super) caller: String,
    pub(super) payer: &'a Payer,
    pub(super) is_write: bool,
    /// Whether the journal lacks its request or its response.
    pub(super) withholds: bool,
    /// Knows the secrets in the requests of the call and its ancestors.
    pub(super) masker: Masker,
    /// In microseconds since 1970.
    pub(super) deadline: u64,
    /// The call's server span, if spans are on.
    pub(super) span: Option<TraceParent>,
}

/// The state that a parent shares with its children.
struct Parent {
    /// The parent's ancestors, and then the parent.
    lineage: fields::Parents,
    outer: Arc<OuterCall>,
    is_write: bool,
    withholds: bool,
    masker: Masker,
    deadline: u64,
    span: Option<TraceParent>,
    ended: CancellationToken,
    running: TaskTracker,
    /// The latest entry of each child that has one, by the child's number.
    entries: Mutex<HashMap<u64, fields::Child>>,
    /// The number of children that are dispatched writes, and have no outcome with `no-effect`.
    effects: AtomicUsize,
}

/// The state that a whole tree shares.
struct OuterCall {
    caller: String,
    payer: Payer,
    inner_calls: AtomicU64,
}

/// A parent's place in [`Parents`]. Dropping it ends the secret, and cancels the running reads.
pub(super) struct OpenParent {
    table: Table,
    key: Digest,
    parent: Arc<Parent>,
    /// The header `cmtp-via`, which has the secret.
    pub(super) via: String,
}

/// A call with the secret of a running parent.
pub struct Child {
    parent: Arc<Parent>,
    /// Its place among the inner calls of its outer call, from 0.
    number: u64,
    _running: TaskTrackerToken,
}

impl Parents {
    /// Returns the text with which the subject of each inner call begins.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// [INR-11] Makes a secret for `call`. The intent of a write must be durable.
    pub(super) fn open(&self, call: ParentCall<'_>) -> Result<Box<OpenParent>, NoEntropy> {
        let ParentCall { name, child, caller, payer, is_write, withholds, masker, deadline, span } =
            call;
        let mut secret = [0; 16];
        entropy::fill(&mut secret)?;
        let secret = HEXLOWER.encode(&secret);
        let via = format!("{}{}.{secret}.", self.prefix, name.api);
        let (mut lineage, outer) = match child {
            Some(Child { parent, .. }) => (parent.lineage.clone(), Arc::clone(&parent.outer)),
            None => {
                let outer = OuterCall { caller, payer: payer.exempt(), inner_calls: 0.into() };
                (fields::Parents(Vec::new()), Arc::new(outer))
            }
        };
        lineage.0.push(name);
        let parent = Arc::new(Parent {
            lineage,
            outer,
            is_write,
            withholds,
            masker,
            deadline,
            span,
            ended: CancellationToken::new(),
            running: TaskTracker::new(),
            entries: Mutex::default(),
            effects: AtomicUsize::new(0),
        });
        let key = Digest::of(secret.as_bytes());
        self.open.lock().insert(key, Arc::clone(&parent));
        Ok(Box::new(OpenParent { table: Arc::clone(&self.open), key, parent, via }))
    }

    /// [INR-12] Returns a new child, if `secret` is that of a running call to `api`.
    pub fn child(&self, api: &str, secret: &str) -> Option<Child> {
        let key = Digest::of(secret.as_bytes());
        // The token is taken under the lock, so a parent that has left the table knows all its children.
        let open = self.open.lock();
        let parent = open.get(&key)?;
        let is_own = parent.lineage.0.last().is_some_and(|it| it.api == api);
        let child =
            || Child { parent: Arc::clone(parent), number: 0, _running: parent.running.token() };
        is_own.then(child)
    }
}

impl Default for Parents {
    fn default() -> Self {
        let run = RandomState::new().hash_one(());
        Self {
            prefix: format!("{}{run:016x}.", binding::CALL_SUBJECT_PREFIX),
            open: Table::default(),
        }
    }
}

impl OpenParent {
    /// [INR-17] Ends the secret, cancels the running reads, and waits for all children.
    pub(super) async fn end(&self) {
        self.close();
        self.parent.running.wait().await;
    }

    /// Returns the field `cmtp-calls`, once all children have ended.
    pub(super) fn list(&self) -> Option<Field> {
        let Parent { running, entries, .. } = &*self.parent;
        let list = || Children(entries.lock().values().copied().collect()).field();
        (running.is_closed() && running.is_empty()).then(list)
    }

    /// Returns whether an inner write may have had an effect.
    pub(super) fn may_have_effect(&self) -> bool {
        self.parent.effects.load(Ordering::Acquire) > 0
    }

    fn close(&self) {
        self.table.lock().remove(&self.key);
        self.parent.running.close();
        self.parent.ended.cancel();
    }
}

impl Drop for OpenParent {
    fn drop(&mut self) {
        self.close();
    }
}

impl Child {
    /// [INR-14] Counts the call against the limits of its tree.
    pub fn admit(mut self, is_write: bool) -> Result<Self, Refusal> {
        // [INR-11] A streamed response can outlast the deadline.
        if clock::now() >= self.parent.deadline {
            return Err(Refusal::forbidden("its parent's deadline has passed; raise timeout-ms"));
        }
        if is_write && !self.parent.is_write {
            return Err(Refusal::forbidden("it is a write, and its parent is a read"));
        }
        if self.parent.lineage.0.len() as u64 > limits::INNER_LEVELS_MAX {
            let detail = format!("inner calls have at most {} levels", limits::INNER_LEVELS_MAX);
            return Err(Refusal::new(Status::LOOP_DETECTED, detail));
        }
        self.number = self.parent.outer.inner_calls.fetch_add(1, Ordering::Relaxed);
        if self.number >= limits::INNER_CALLS_MAX {
            let detail = format!("a call has at most {} inner calls", limits::INNER_CALLS_MAX);
            return Err(Refusal::new(Status::TOO_MANY_REQUESTS, detail));
        }
        Ok(self)
    }

    /// Returns the parent's deadline, in microseconds since 1970.
    pub fn deadline(&self) -> u64 {
        self.parent.deadline
    }

    /// Returns a token that is cancelled when the parent's response ends.
    pub fn parent_ended(&self) -> CancellationToken {
        self.parent.ended.clone()
    }

    /// Returns the user or DID of the outer call.
    pub(super) fn outer_caller(&self) -> &str {
        &self.parent.outer.caller
    }

    /// Returns the outer caller's account, whose quota rejects no inner call.
    pub(super) fn payer(&self) -> Payer {
        self.parent.outer.payer.exempt()
    }

    pub(super) fn parents_span(&self) -> Option<TraceParent> {
        self.parent.span
    }

    pub(super) fn withholds(&self) -> bool {
        self.parent.withholds
    }

    pub(super) fn parents_masker(&self) -> &Masker {
        &self.parent.masker
    }

    /// Returns the private fields of the admit layer.
    pub(super) fn fields(&self) -> [Field; 2] {
        [self.parent.lineage.field(), fields::for_field(self.outer_caller())]
    }

    /// Tells the parent of a durable entry. A write is dispatched only after this has noted its intent.
    pub(super) fn note(&self, entry: fields::Child, entry_type: EntryType, flags: EntryFlags) {
        self.parent.entries.lock().insert(self.number, entry);
        if entry_type == EntryType::INTENT {
            self.parent.effects.fetch_add(1, Ordering::AcqRel);
        } else if entry_type == EntryType::OUTCOME && flags.0 & EntryFlags::NO_EFFECT.0 != 0 {
            self.parent.effects.fetch_sub(1, Ordering::AcqRel);
        }
    }
}
