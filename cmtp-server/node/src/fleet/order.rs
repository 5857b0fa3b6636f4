//! [FLT-11] An order to erase the calls of one user, or those that match filters.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_client_audit::archive::{Archive, ArchiveError};
use cmtp_client_audit::record_links;
use cmtp_client_audit::search::{Filter, Request};
use cmtp_codec::http::{ApiName, Attribution, ConsoleRequest, DoorUser};
use cmtp_codec::inner_calls::{outer_api, outer_caller};
use cmtp_codec::journal::Record;
use cmtp_codec::team::{Naming, user_key};
use cmtp_codec::{Digest, Link, PublicKey};
use cmtp_spec::{SECOND, Step, limits};
use serde::{Deserialize, Serialize};

use crate::fleet::OrderFilter;

/// An order. The roster has only its digest, so the user's name goes when the order is done.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    /// Random text that keeps the digest from confirming a guess.
    pub salt: String,
    /// The user, unless there are filters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<OrderFilter>,
    /// The only API whose calls are erased.
    pub api: Option<String>,
    /// [DOR-38] The users `credential/…` whose calls are the user's too.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub credentials: BTreeSet<String>,
    /// [FLT-22] The DIDs of the nodes that the preview has read. A node's number can change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The number of entries that the preview has read, for each of those nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub searched: Vec<u64>,
    /// The filter's end by the clock of each of those nodes, in microseconds since 1970.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<u64>,
}

/// The selection of the messages that some orders without filters erase, in one journal.
#[derive(Default, Serialize, Deserialize)]
pub struct Selection {
    /// The calls whose user the API may still name, by their first entry.
    undecided: BTreeMap<u64, Undecided>,
}

/// It is stored in the archive, and so has nothing about the caller.
#[derive(Serialize, Deserialize)]
struct Undecided {
    /// The positions of the orders for its API.
    orders: Vec<usize>,
    /// The position of the order that selects it if it gets no name.
    unnamed: Option<usize>,
    entries: Vec<u64>,
}

/// A message that an order selects.
pub struct Selected {
    /// The position of the order.
    pub order: usize,
    /// The message's entries before the one that has decided that.
    pub earlier: Vec<u64>,
}

impl Order {
    /// The directory of the orders.
    pub const DIRECTORY: &'static str = "fleet/orders";

    /// Reads the order that the roster lists as `id`. Blocks.
    pub fn read(archive: &Archive, id: &Digest) -> Result<Self, ArchiveError> {
        let order = Self::text(archive, id)?.and_then(|it| serde_json::from_str::<Self>(&it).ok());
        let is_valid = |order: &Self| match &order.filter {
            Some(filter) => order.user.is_none() && filter.read().is_some(),
            None => order.user.is_some(),
        };
        let what = "the erasure order is missing, changed or from a later release";
        order.filter(is_valid).ok_or_else(|| archive.keys.damaged(&Self::name(id), what))
    }

    /// Reads the text of an order of any kind, unless it is missing or changed. Blocks.
    pub fn text(archive: &Archive, id: &Digest) -> Result<Option<String>, ArchiveError> {
        let object = archive.keys.get_signed(&Self::name(id))?;
        let object = object.filter(|it| Digest::of(&it.bytes) == *id);
        Ok(object.and_then(|it| String::from_utf8(it.bytes.into()).ok()))
    }

    /// Stores the text of an order of any kind, and returns its digest. Blocks.
    pub fn store(archive: &Archive, text: String) -> Result<Digest, ArchiveError> {
        let id = Digest::of(text.as_bytes());
        archive.keys.put(&Self::name(&id), text).map(|_tag| id)
    }

    pub(super) fn name(id: &Digest) -> String {
        format!("{}/{id}", Self::DIRECTORY)
    }

    /// Returns its filters. Those of an order with only a user are empty.
    pub fn filter(&self) -> Filter {
        self.filter.as_ref().and_then(OrderFilter::read).unwrap_or_default()
    }

    /// Returns its filters for `node`.
    pub fn filter_at(&self, node: &PublicKey) -> Filter {
        let mut filter = self.filter();
        filter.until = self.value_of(node, &self.ends).or(filter.until);
        filter
    }

    /// Returns whether the preview has read this entry of `node`.
    pub fn has_searched(&self, node: &PublicKey, entry: u64) -> bool {
        self.value_of(node, &self.searched).is_some_and(|size| entry < size)
    }

    /// [FLT-11] Returns whether `request` was made after the order, although the journal of `node` dates it
    /// before the order's end. [JRN-8] A journal's time stands still after the clock has been ahead.
    pub(super) fn precedes(&self, node: &PublicKey, request: &Request) -> bool {
        let Some(until) = self.filter.as_ref().and_then(|it| it.until) else { return false };
        let postdated = until..request.time.saturating_sub(limits::CLOCK_SKEW_MAX * SECOND);
        // The origin has the caller's time.
        let mut times = request.links.iter().skip(1).map(Link::time);
        request.links.len() > 1
            && times.all(|time| postdated.contains(&time))
            && !self.has_searched(node, request.begin)
    }

    /// Returns whether it applies to the calls of `api`.
    pub(crate) fn covers(&self, api: Option<&str>) -> bool {
        self.api.is_none() || self.api.as_deref() == api
    }

    fn value_of(&self, node: &PublicKey, values: &[u64]) -> Option<u64> {
        let did = node.to_string();
        values.get(self.nodes.iter().position(|it| *it == did)?).copied()
    }

    fn selects(&self, user: &str) -> bool {
        self.user.as_deref() == Some(user) || self.credentials.contains(user)
    }
}

impl Selection {
    /// Reads the next record. Returns its message if this record shows that one of `orders` selects it.
    /// The orders must be the same for all records.
    pub fn push(&mut self, orders: &[Order], index: u64, record: &Record) -> Option<Selected> {
        if orders.is_empty() || !record.entry.is_of_message() {
            return None;
        }
        if record.begin == index {
            let order = self.begin(orders, index, record)?;
            return Some(Selected { order, earlier: Vec::new() });
        }
        let mut call = self.undecided.remove(&record.begin)?;
        let links = record_links(index, record);
        let serve = links.iter().find(|link| link.step() == Step::SERVE);
        if serve.is_none() && !record.entry.ends_message() {
            call.entries.push(index);
            self.undecided.insert(record.begin, call);
            return None;
        }
        let order = match serve.and_then(Link::layer).and_then(Attribution::identified_in) {
            Some(user) => call
                .orders
                .into_iter()
                .find(|at| orders.get(*at).is_some_and(|it| it.user.as_ref() == Some(&user))),
            None => call.unnamed,
        };
        Some(Selected { order: order?, earlier: call.entries })
    }

    /// Returns the calls that have not ended, and that an order selects unless the API names another user.
    pub fn finish(self) -> impl Iterator<Item = Selected> {
        let selected =
            |call: Undecided| Some(Selected { order: call.unnamed?, earlier: call.entries });
        self.undecided.into_values().filter_map(selected)
    }

    /// Returns the position of the first order that selects the message that starts with `record`.
    fn begin(&mut self, orders: &[Order], index: u64, record: &Record) -> Option<usize> {
        let links = record_links(index, record);
        let origin = links.first().and_then(Link::layer)?;
        // `cmtpd member remove corp/ada` names the block `ada@corp`, which belongs to no API.
        if let Some(naming) = Naming::requested(origin) {
            let named =
                orders.iter().position(|it| it.user.as_deref().map(user_key) == Some(naming.key));
            if named.is_some() {
                return named;
            }
        }
        // [LOK-9]
        if let Some(look) = ConsoleRequest::of(origin) {
            return orders
                .iter()
                .position(|it| look.is_call_of(|user| it.selects(user), it.api.as_deref()));
        }
        // [INR-34] The outer call may have no entry.
        if let Some(user) = outer_caller(&links) {
            let api = outer_api(&links);
            let outer = orders.iter().position(|it| it.selects(user) && it.covers(api));
            if outer.is_some() {
                return outer;
            }
        }
        let api = ApiName::in_origin(origin);
        let find = |user: &str| orders.iter().position(|it| it.selects(user) && it.covers(api));
        let Some(attribution) = Attribution::of(&links) else {
            // A request that admission rejected has no door, and still has the user's data.
            return find(&DoorUser::read(origin).ok()??.id);
        };
        let order = find(attribution.journalled_user());
        if attribution.is_final() || record.entry.ends_message() {
            return order;
        }
        let covering = orders.iter().enumerate().filter(|(_, it)| it.covers(api));
        let orders = covering.map(|(at, _)| at).collect();
        self.undecided.insert(index, Undecided { orders, unnamed: order, entries: vec![index] });
        None
    }
}
