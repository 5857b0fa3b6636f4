//! The inner calls of one call, as far as the viewer may list them.

use std::sync::Arc;

use cmtp_client_audit::DescendantSearch;
use cmtp_client_audit::summary::CallRow;
use cmtp_client_door::Problem;
use cmtp_codec::{Digest, Link, Message, Seal};
use cmtp_spec::{SECOND, Step, binding};
use cmtp_view::{CallTree, TreeCall, TreeEvidence};
use serde_json::Value;

use crate::lookup::CallLookup;
use crate::proof::source_of;
use crate::selection::Listed;
use crate::source::{ReadError, Source};
use crate::worker;

/// A verified call that may have inner calls.
pub(super) struct Root {
    call: TreeCall,
    dispatch: Digest,
    seal: Seal,
    /// The time of its dispatch layer.
    time: u64,
}

impl Root {
    pub(super) fn of(message: &Message) -> Option<Self> {
        let is_dispatch = |link: &&Link| link.step() == Step::DISPATCH;
        let dispatch = message.links.iter().find(is_dispatch)?.layer()?;
        // A forwarder's copy has the list of the peer's journal.
        let is_forwarded = message.links.iter().any(|link| link.step() == Step::CHECK);
        dispatch.literal(binding::NATS_SUBJECT).filter(|_| !is_forwarded)?;
        let call = TreeCall::of(message);
        Some(Self {
            dispatch: call.as_parent()?,
            call,
            seal: message.seal.clone(),
            time: dispatch.time,
        })
    }

    /// Returns the tree of the call, or `null` if it has no inner calls.
    pub(super) async fn describe(
        self,
        lookup: &CallLookup,
        listed: &Listed,
    ) -> Result<Value, Problem> {
        let apis = Arc::clone(&lookup.listable_apis);
        let source = if apis.is_empty() { None } else { source_of(lookup, listed.name()).await? };
        let row = listed.row.clone();
        let tree = move || {
            let evidence = match source {
                Some(source) => self.only_listable(self.search(&source, &row)?, &apis),
                None => TreeEvidence::default(),
            };
            let tree = CallTree::new(&self.call, &evidence);
            Ok::<_, ReadError>(tree.as_ref().map_or(Value::Null, CallTree::json))
        };
        Ok(worker::run(lookup, tree).await??)
    }

    /// Reads the first commits from the call's dispatch on. Blocks.
    fn search(&self, source: &Source, row: &CallRow) -> Result<TreeEvidence, ReadError> {
        let own = self.call.entry().unwrap_or(row.begin);
        // The inner calls of a read precede its first entry.
        let start = match row.is_write {
            true => row.begin,
            false => source.entries_before_block(self.time.saturating_sub(SECOND))?.min(row.begin),
        };
        let mut search = DescendantSearch::new(self.dispatch, &self.seal);
        let mut next = start;
        let mut bytes = 0;
        while (next <= own || search.has_open_call()) && next < source.entries() && bytes < READ_MAX
        {
            // The calls from a pruned or damaged entry on are not shown.
            let Ok(commit) = source.commit(next) else { break };
            search.push(&commit);
            bytes += commit.size();
            next = (commit.first + commit.pieces.len() as u64).max(next + 1);
        }
        if next < source.entries() {
            search.drop_open_calls();
        }
        Ok(search.finish())
    }

    /// [INR-35] Keeps the calls whose API the viewer may list, unless they are below another.
    fn only_listable(&self, mut evidence: TreeEvidence, apis: &[String]) -> TreeEvidence {
        evidence.calls.retain(|call| {
            let ancestors = call.parents.iter().flat_map(|it| it.0.iter().rev());
            let mut between = ancestors.take_while(|it| it.dispatch != self.dispatch);
            apis.contains(&call.api) && between.all(|it| apis.contains(&it.api))
        });
        evidence
    }
}

/// The bytes of the journal that one tree reads at most, which takes about a second.
const READ_MAX: usize = 64 << 20;
