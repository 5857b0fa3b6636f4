//! [FLT-11] The execution of a fleet's erasure orders in the node's own journal.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client_audit::{Journal, Next, RecordKeys};
use cmtp_codec::journal::Degree;
use cmtp_codec::{Digest, PublicKey};
use cmtp_journal::Cause;
use cmtp_server_core::config::{Config, JOURNAL};
use cmtp_server_store::journal::{Follower, Named};
use tokio::time::sleep;

use crate::Node;
use crate::fleet::{Done, Found, Membership, Order, OrderSearch, open_erasures};
use crate::own_thread::on_own_thread;
use crate::replaced::replaced_data;
use crate::warnings::WarningSubject;

/// The messages that one order selects.
#[derive(Clone, Default)]
struct Matches {
    /// Their first entries.
    selected: Vec<u64>,
    /// The last entries of those that could not be searched.
    unsearched: BTreeSet<u64>,
    /// The first damage, which may hide further ones.
    damage: Option<String>,
}

impl Node {
    /// Executes each order that a roster lists. Never returns.
    pub(crate) async fn keep_erasing(&self, fleet: &Arc<Membership>) {
        let mut rosters = fleet.roster.subscribe();
        rosters.mark_changed();
        while rosters.changed().await.is_ok() {
            let Some(mut open) = fleet.roster().map(|roster| open_erasures(&roster).to_vec())
            else {
                continue;
            };
            {
                let erased = &mut fleet.state.lock().erased;
                erased.retain(|id, _| open.iter().any(|it| it.to_string() == *id));
                open.retain(|id| !erased.contains_key(&id.to_string()));
            }
            let started = tokio::time::Instant::now();
            let trouble =
                self.erase_for(fleet, open).await.err().map(|it| format!("an erasure waits: {it}"));
            let has_failed = trouble.is_some();
            self.set_warning(WarningSubject::Erasure, trouble.clone());
            fleet.state.lock().erasure_trouble = trouble;
            if has_failed {
                // A search may have read the whole journal.
                sleep(started.elapsed() * 4).await;
            }
        }
    }

    /// Executes as many of the orders as possible.
    async fn erase_for(&self, fleet: &Arc<Membership>, ids: Vec<Digest>) -> io::Result<()> {
        let (mut ready, mut orders, mut trouble) = (Vec::new(), Vec::new(), Ok(()));
        for id in ids {
            match self.prepare_order(fleet, id).await {
                Ok(order) => {
                    ready.push(id);
                    orders.push(order);
                }
                Err(error) => trouble = Err(error),
            }
        }
        if orders.is_empty() {
            return trouble;
        }
        let journal = self.data.join(JOURNAL);
        let did = fleet.own.did;
        let follower = self.pipeline.ledger.journal.follow();
        let found = on_own_thread(move || {
            select(&journal, &follower, &orders, &did).map(|it| (orders, it))
        });
        let (orders, found) = found.await?;
        let data = self.data.clone();
        let replaced = on_own_thread(move || replaced_data(&data)).await?;
        let replaced = replaced.first().map(|it| {
            format!(
                "{} has data from before a restore, which is not erased; save the proofs that you need from it, and delete it",
                it.display()
            )
        });
        for ((id, order), Matches { selected, mut unsearched, damage }) in
            ready.iter().zip(orders).zip(found)
        {
            let mut messages = fleet.state.lock().attempted.remove(id).unwrap_or(0);
            let mut result = self.forget_messages(&selected, &mut messages).await;
            // A repair may bring back calls that the order selects. [ERA-13] Replaced data has copies of them.
            if let Some(cause) = damage.or_else(|| replaced.clone()) {
                result = result.and(Err(io::Error::other(cause)));
            }
            if let Err(error) = result {
                fleet.state.lock().attempted.insert(*id, messages);
                trouble = Err(error);
                continue;
            }
            unsearched.retain(|entry| !order.has_searched(&did, *entry));
            let unsearched = Vec::from_iter(unsearched);
            let done =
                Done { messages, unsearched, entries: self.pipeline.ledger.journal.entries() };
            fleet.state.lock().erased.insert(id.to_string(), done);
            tracing::info!(order = %id, messages, "erased calls for the fleet");
        }
        trouble
    }

    /// Erases as many as possible of the messages with these first entries, and adds them to `count`.
    async fn forget_messages(&self, messages: &[u64], count: &mut u64) -> io::Result<()> {
        let mut result = Ok(());
        for chunk in messages.chunks(MESSAGES_AT_ONCE) {
            let named = chunk.iter().copied().map(Named::Entry).collect();
            let erased = self.backends.local.shared.eraser.erase(named, Degree::Forget).await;
            for message in erased.map_err(io::Error::other)? {
                *count += u64::from(message.is_ok());
                result = result.and(message.map(drop).map_err(io::Error::other));
            }
        }
        result
    }

    /// Reads an order, and waits until its user has no call in flight.
    async fn prepare_order(&self, fleet: &Arc<Membership>, id: Digest) -> io::Result<Order> {
        let (fleet, live) = (Arc::clone(fleet), self.pipeline.live());
        let order = on_own_thread(move || {
            let order = Order::read(&fleet.archive, &id).map_err(io::Error::other)?;
            check_key_removed(&live.config, &order).map(|()| order)
        });
        let order = order.await?;
        let of_filter = order.filter.as_ref().and_then(|it| it.user.as_ref());
        let Some(user) = order.user.as_ref().or(of_filter).map(|it| Digest::of(it.as_bytes()))
        else {
            return Ok(order);
        };
        match self.pipeline.iam.sessions.end_calls(user, CALL_WAIT).await {
            0 => Ok(order),
            _ => Err(io::Error::other("a call of the user is still in flight")),
        }
    }
}

/// Fails while the user could make further calls with an API key.
fn check_key_removed(config: &Config, order: &Order) -> io::Result<()> {
    for api in config.listener_apis().filter(|api| order.covers(Some(api.as_str()))) {
        let keys = config.api_key_file(api).entries().map_err(io::Error::other)?;
        if keys.iter().any(|key| Some(key.user().id) == order.user) {
            return Err(io::Error::other(format!("the user still has a key for {api}; remove it")));
        }
    }
    Ok(())
}

/// Returns the messages that each order selects in the journal of `node`.
fn select(
    directory: &Path,
    follower: &Follower,
    orders: &[Order],
    node: &PublicKey,
) -> io::Result<Vec<Matches>> {
    let journal = Journal::open(directory, RecordKeys::Beside).map_err(io::Error::other)?;
    let mut journal = journal.past_damage();
    let filters = Vec::from_iter(orders.iter().map(|order| order.filter_at(node)));
    let mut searches = Vec::from_iter(
        orders.iter().zip(&filters).map(|(order, it)| OrderSearch::new(order, it, *node)),
    );
    let mut matches = vec![Matches::default(); orders.len()];
    let mut lost_key = None;
    loop {
        match journal.read().map_err(io::Error::other)? {
            Next::Commit(commit) => {
                for (index, record) in (commit.first..).zip(&commit.pieces) {
                    if lost_key.is_none() && record.entry.is_of_message() {
                        lost_key = follower.check_key(index, record).err();
                    }
                    for (search, matches) in searches.iter_mut().zip(&mut matches) {
                        matches.add(search.push(index, record));
                    }
                }
            }
            Next::Broken { index, what, .. } => {
                return Err(io::Error::other(format!("entry {index}: {what}")));
            }
            Next::End => break,
            _ => {}
        }
    }
    let damage = journal.damage().iter().find(|it| it.cause != Cause::Header);
    let damage = damage.map(ToString::to_string).or_else(|| lost_key.map(|it| it.to_string()));
    // Their erasure fails, so the order waits until they have ended.
    for (search, matches) in searches.into_iter().zip(&mut matches) {
        matches.add(search.finish());
        matches.damage.clone_from(&damage);
    }
    Ok(matches)
}

impl Matches {
    fn add(&mut self, found: impl IntoIterator<Item = Found>) {
        for Found { request, is_unsearched, .. } in found {
            match is_unsearched {
                true => _ = self.unsearched.insert(request.index),
                false => {
                    // An inner call may be selected later, with its ancestor.
                    self.unsearched.remove(&request.index);
                    self.selected.push(request.begin);
                }
            }
        }
    }
}

const CALL_WAIT: Duration = Duration::from_secs(10);
/// As many as one request of `cmtpd erase` has.
const MESSAGES_AT_ONCE: usize = 32_768;
