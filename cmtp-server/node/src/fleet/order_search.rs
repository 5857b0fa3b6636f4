//! [FLT-11] The messages that one order selects in one journal, for its preview and its execution.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use cmtp_client_audit::search::{Content, ErasureMatch, Filter, Names, Request, Scan};
use cmtp_codec::inner_calls::{EndedCall, Joiner, Parents, dispatch_hash};
use cmtp_codec::journal::{Record, read_links};
use cmtp_codec::{Digest, Link, PublicKey};
use cmtp_spec::{Opcode, binding};

use crate::fleet::{Order, Selection};

/// One pass over the records.
pub struct OrderSearch<'a> {
    order: &'a Order,
    filter: &'a Filter,
    /// The journal's node.
    node: PublicKey,
    scan: Scan<'a>,
    /// For an order without filters.
    selection: Selection,
    /// The first entries of the open messages that `selection` has selected.
    selected: BTreeSet<u64>,
    /// The entries of the messages that have not ended, by their first.
    open: BTreeMap<u64, Vec<u64>>,
    /// The calls to APIs that have not ended, by their first entry.
    calls: BTreeMap<u64, ApiCall>,
    joiner: Joiner<Option<Found>>,
    returns_masked: bool,
}

/// The place of a call in a tree of inner calls.
struct ApiCall {
    dispatch: Option<Digest>,
    /// For an inner call: its ancestors, and its request without content.
    inner: Option<(Parents, Request)>,
}

/// A message that the order selects, or may select.
pub struct Found {
    pub request: Request,
    /// Its entries, without the one that has ended it.
    pub earlier: Vec<u64>,
    /// [ERA-10] Whether it is kept, although bytes that were not searched may match.
    pub is_unsearched: bool,
    /// [WHD-11] Whether those bytes are only the ones under a mask.
    pub is_masked: bool,
}

impl<'a> OrderSearch<'a> {
    /// `filter` is that of [`Order::filter_at`], or for a preview that of [`Order::filter`].
    pub fn new(order: &'a Order, filter: &'a Filter, node: PublicKey) -> Self {
        Self {
            order,
            filter,
            node,
            // [WHD-11]
            scan: Scan::new(filter, true).with_secrets(),
            selection: Selection::default(),
            selected: BTreeSet::new(),
            open: BTreeMap::new(),
            calls: BTreeMap::new(),
            joiner: Joiner::default(),
            returns_masked: false,
        }
    }

    /// Also returns the messages that can match only under a mask, for a preview.
    #[must_use]
    pub fn with_masked(self) -> Self {
        Self { returns_masked: true, ..self }
    }

    /// Reads the next record, and returns the message that it ends, after that message's inner calls.
    pub fn push(&mut self, index: u64, record: &Record) -> Vec<Found> {
        self.joiner.push(record.begin, &record.entry);
        if self.order.filter.is_none()
            && self.selection.push(slice::from_ref(self.order), index, record).is_some()
        {
            self.selected.insert(record.begin);
        }
        let request = self.scan.push(index, record, || false);
        if !record.entry.is_of_message() {
            return Vec::new();
        }
        if record.begin == index {
            self.calls.extend(ApiCall::of(index, record).map(|call| (index, call)));
        }
        if !record.entry.ends_message() {
            self.open.entry(record.begin).or_default().push(index);
            return Vec::new();
        }
        let earlier = self.open.remove(&record.begin).unwrap_or_default();
        let own = request.and_then(|request| self.decide(request, earlier.clone()));
        let Some(ApiCall { dispatch, inner }) = self.calls.remove(&record.begin) else {
            return Vec::from_iter(own);
        };
        let (parents, request) = inner.unzip();
        let call =
            EndedCall { begin: record.begin, index, message_id: record.entry.message_id, parents };
        let found = request.map(|mut request| {
            request.index = index;
            Found { request, earlier, is_unsearched: false, is_masked: false }
        });
        let is_selected = own.as_ref().is_some_and(|it| !it.is_unsearched);
        // [INR-34]
        let added = self.joiner.erase(call, is_selected, || dispatch, || found);
        let mut added = Vec::from_iter(added.into_iter().flatten());
        if added.last().is_none_or(|it| it.request.index != index) {
            added.extend(own);
        }
        added
    }

    /// Returns the first entry of the oldest message that has not ended, or that an ancestor may still select.
    pub fn first_open(&self) -> Option<u64> {
        self.open.keys().copied().take(1).chain(self.joiner.first_held()).min()
    }

    /// Returns the messages that have not ended.
    pub fn finish(mut self) -> Vec<Found> {
        let undecided = std::mem::take(&mut self.selection).finish();
        self.selected.extend(undecided.filter_map(|it| it.earlier.first().copied()));
        let requests = std::mem::replace(&mut self.scan, Scan::new(self.filter, true)).finish();
        let decide = |request: Request| {
            let earlier = self.open.remove(&request.begin).unwrap_or_default();
            self.decide(request, earlier)
        };
        requests.into_iter().filter_map(decide).collect()
    }

    fn decide(&mut self, request: Request, earlier: Vec<u64>) -> Option<Found> {
        let Order { filter, api, credentials, .. } = self.order;
        let result = match filter {
            None => self.selected.remove(&request.begin).then_some(ErasureMatch::Selected)?,
            Some(_) if request.content == Content::Forgotten => return None,
            Some(_) if self.order.precedes(&self.node, &request) => return None,
            Some(_) => ErasureMatch::of(&request, self.filter, api.as_deref(), credentials),
        };
        let is_unsearched = match result {
            ErasureMatch::Selected => false,
            ErasureMatch::Unsearched => true,
            ErasureMatch::Masked if self.returns_masked => true,
            ErasureMatch::Masked | ErasureMatch::OwnRecord | ErasureMatch::Other => return None,
        };
        Some(Found { request, earlier, is_unsearched, is_masked: result == ErasureMatch::Masked })
    }
}

impl ApiCall {
    /// Reads a message's first record. Returns `None` unless that can be a parent or an inner call.
    fn of(index: u64, record: &Record) -> Option<Self> {
        if !matches!(record.entry.opcode, Opcode::S | Opcode::SW) {
            return None;
        }
        let links = read_links(record.hidden.content(&record.entry.seal)?, 0).ok()?;
        let inner = Parents::of(&links).and_then(Result::ok).map(|parents| {
            let mut request = Request::new(index, record, &Names::default(), Content::Readable);
            // The layers share the memory of the whole record, and a plan needs only the sender.
            request.name = request.sender();
            request.links = Vec::new();
            (parents, request)
        });
        let is_on_nats = |link: &Link| {
            link.layer().is_some_and(|it| it.literal(binding::NATS_SUBJECT).is_some())
        };
        let dispatch = links.iter().any(is_on_nats).then(|| dispatch_hash(&links)).flatten();
        (inner.is_some() || dispatch.is_some()).then_some(Self { dispatch, inner })
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use bytes::BytesMut;
    use cmtp_client_audit::search::TargetPattern;
    use cmtp_codec::inner_calls::{Parent, for_field};
    use cmtp_codec::journal::{EncryptionKeys, Hidden};
    use cmtp_codec::{Entry, Field, Layer, Salt};
    use cmtp_spec::{EntryFlags, EntryType, FieldIndex, SECOND, Status, Step};

    use super::*;
    use crate::fleet::OrderFilter;

    const NODE: PublicKey = PublicKey([7; 32]);
    const ID: [u8; 16] = 0x01a0_c435_f000_7000_8000_0000_0000_0001_u128.to_be_bytes();

    /// Returns the layers of a read of `target`, which may be an inner call of `shop` for a user.
    fn read(target: &str, inner: Option<(&[Link], &str)>) -> Vec<Link> {
        let salt = Salt([1; 16]);
        let layer = |step| Layer::new(step, PublicKey([7; 32]), 1, salt);
        let origin = layer(Step::ORIGIN)
            .with_public(Field::bytes(FieldIndex::MESSAGE_ID, ID.to_vec()))
            .with_public(Field::key(FieldIndex::AUDIENCE, PublicKey([7; 32])))
            .with_public(Field::bytes(FieldIndex::TARGET, target.to_owned()))
            .with_public(Field::number(FieldIndex::NOT_AFTER, 2));
        let mut admit =
            layer(Step::ADMIT).with_public(Field::new(binding::DOOR_IN_NODE, "true").unwrap());
        if let Some((parent, user)) = inner {
            let dispatch = dispatch_hash(parent).unwrap();
            let parents =
                Parents(vec![Parent { api: "shop".to_owned(), message_id: ID, dispatch }]);
            admit = admit.with_private(salt, parents.field()).with_private(salt, for_field(user));
        }
        let dispatch = layer(Step::DISPATCH)
            .with_public(Field::new(binding::NATS_SUBJECT, target.to_owned()).unwrap());
        vec![origin.into(), admit.into(), dispatch.into()]
    }

    fn record(begin: u64, links: &[Link]) -> Record {
        let mut frames = BytesMut::new();
        links.iter().for_each(|link| link.encode(&mut frames));
        let entry = Entry {
            entry_type: EntryType::EXCHANGE,
            opcode: Opcode::S,
            flags: EntryFlags(0),
            status: Status::OK,
            layers: 3,
            time: 1,
            message_id: ID,
            seal: Digest::ZERO,
        };
        let keys = EncryptionKeys([1; EncryptionKeys::LENGTH]);
        Record { entry, begin, hidden: Hidden::hide(keys, &[], &frames, &entry.seal).unwrap() }
    }

    /// [FLT-11]
    #[test]
    fn an_order_keeps_later_calls_while_the_time_of_a_journal_stands_still() {
        const HOUR: u64 = 3600 * SECOND;
        let mut until = Filter::default();
        until.until = Some(2 * HOUR);
        let order = Order {
            salt: String::new(),
            user: None,
            filter: OrderFilter::of(&until),
            api: None,
            credentials: BTreeSet::new(),
            nodes: vec![NODE.to_string()],
            searched: vec![1],
            ends: vec![9 * HOUR + 1],
        };
        let filter = order.filter_at(&NODE);
        let mut search = OrderSearch::new(&order, &filter, NODE);
        // The hours of two layers. All entries are dated at hour 9, and the preview has read the first.
        let calls =
            [([3_u64, 3], true), ([1, 1], true), ([9, 9], true), ([1, 3], true), ([3, 3], false)];
        for (index, (hours, is_erased)) in (0..).zip(calls) {
            let mut links = read("0xS:shop:list", None);
            links.truncate(1);
            for (step, hour) in [Step::ADMIT, Step::DISPATCH].into_iter().zip(hours) {
                links.push(Layer::new(step, NODE, HOUR * hour, Salt([1; 16])).into());
            }
            let mut call = record(index, &links);
            call.entry.time = 9 * HOUR;
            assert_eq!(search.push(index, &call).len(), usize::from(is_erased), "call {index}");
        }
    }

    /// [INR-34]
    #[test]
    fn an_order_selects_descendants_first_and_the_orphans_of_its_user() {
        let [list, other, lost] =
            ["list", "other", "lost"].map(|it| read(&format!("0xS:shop:{it}"), None));
        let journal = [
            read("0xS:stock:count", Some((&list, "api_key/ada"))),
            read("0xS:stock:count", Some((&other, "api_key/bob"))),
            read("0xS:stock:count", Some((&lost, "api_key/ada"))),
            other,
            list,
        ];
        let mut by_target = Filter::default();
        by_target.target = vec![TargetPattern::parse("shop:list").unwrap()];
        let mut by_user = Filter::default();
        by_user.user = Some("api_key/ada".to_owned());
        by_user.since = Some(1);
        for (user, filter, api, expected) in [
            (None, Some(&by_target), None, &[0, 4][..]),
            (None, Some(&by_user), Some("shop"), &[0, 2]),
            (Some("api_key/ada"), None, Some("shop"), &[0, 2]),
            (Some("api_key/ada"), None, Some("stock"), &[]),
        ] {
            let order = Order {
                salt: String::new(),
                user: user.map(str::to_owned),
                filter: filter.and_then(OrderFilter::of),
                api: api.map(str::to_owned),
                credentials: BTreeSet::new(),
                nodes: Vec::new(),
                searched: Vec::new(),
                ends: Vec::new(),
            };
            let filter = order.filter();
            let mut search = OrderSearch::new(&order, &filter, NODE);
            let found =
                (0..).zip(&journal).flat_map(|(index, it)| search.push(index, &record(index, it)));
            assert_eq!(Vec::from_iter(found.map(|it| it.request.index)), expected, "{order:?}");
        }
    }
}
