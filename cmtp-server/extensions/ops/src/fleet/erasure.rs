//! [FLT-11] The preview of an erasure, and its order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cmtp_client_audit::search::{CredentialSearch, Filter, UserCredentials};
use cmtp_client_audit::{Journal, Next};
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_codec::{Digest, PublicKey};
use cmtp_server_node::fleet::{Found, Order, OrderFilter, OrderSearch, Pace};
use cmtp_server_store::clock::micros;
use cmtp_server_store::journal::JournalEntry;
use cmtp_view::printable;
use serde::Serialize;

use crate::erasure::{PersonName, PostdatedCalls, masked_warning};
use crate::fleet::{Fleet, FleetError, FleetKey, salt};

/// The archived messages that an erasure selects.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ErasurePlan {
    /// The messages to erase.
    pub messages: Vec<PlannedMessage>,
    /// The messages that are kept, although bytes that were not searched may match.
    pub unsearched: Vec<PlannedMessage>,
    /// [WHD-11] The other kept messages in which a mask may cover the text, each as `NODE/ENTRY`.
    pub masked: Vec<String>,
    /// [ERA-10] The nodes' own entries that name the person, each as `NODE/ENTRY`.
    pub permanent: Vec<String>,
    /// The credentials whose calls without a name are included.
    pub credentials: BTreeSet<String>,
    /// The user's credentials that others may have too. Their calls without a name are kept.
    pub kept_credentials: BTreeSet<String>,
    /// The credentials that may be the user's from before a node joined. Their calls without a name are kept.
    pub rekeyed_credentials: BTreeSet<String>,
    /// The reasons why a call may remain, or may be missing here, one sentence each.
    pub warnings: Vec<String>,
    #[serde(skip)]
    order: Order,
    /// Each node that was read, with the time of its last entry.
    #[serde(skip)]
    last_times: Vec<(PublicKey, u64)>,
}

/// A message in an [`ErasurePlan`]. Its text is safe for a terminal.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PlannedMessage {
    /// The number of its node.
    pub node: u32,
    /// Its last entry.
    pub entry: u64,
    /// Its target. Empty if the message is redacted.
    pub target: String,
    /// Its user, member or DID.
    pub sender: String,
    /// The reason why it was not fully searched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whether that reason is only that the text is within a longer word.
    #[serde(skip)]
    pub is_in_word: bool,
}

impl Fleet {
    /// Orders every node to erase the calls of `user`. Returns the order's digest.
    ///
    /// # Errors
    /// If the storage fails, or it is not clear whose API key is meant.
    pub fn erase(
        &self,
        key: &FleetKey,
        user: &str,
        api: Option<&ApiName>,
    ) -> Result<Digest, FleetError> {
        self.erase_with_warnings(key, user, api, |warning| tracing::warn!("{warning}"))
    }

    /// Like [`Self::erase`], and passes each reason that a call of `user` may remain to `warn`.
    ///
    /// # Errors
    /// As for [`Self::erase`].
    pub(crate) fn erase_with_warnings(
        &self,
        key: &FleetKey,
        user: &str,
        api: Option<&ApiName>,
        warn: fn(&str),
    ) -> Result<Digest, FleetError> {
        let mut filter = Filter::default();
        filter.user = Some(user.to_owned());
        let plan = self.plan_erasure(&filter, api)?;
        plan.warnings.iter().for_each(|warning| warn(warning));
        self.order_erasure(key, &plan)
    }

    /// Searches the archives of all nodes for the calls to `api`, or to any, that match `filter`. It
    /// orders nothing.
    ///
    /// # Errors
    /// If the storage fails, `filter` is empty, or it is not clear whose API key is meant or whether a call is
    /// in the period.
    pub fn plan_erasure(
        &self,
        filter: &Filter,
        api: Option<&ApiName>,
    ) -> Result<ErasurePlan, FleetError> {
        if *filter == Filter::default() {
            return Err(FleetError::Filter);
        }
        let filter = &filter.for_erasure();
        let roster = self.roster()?;
        self.check_has_nodes(&roster)?;
        let mut credentials = UserCredentials::default();
        if let Some(user) = &filter.user {
            self.check_one_owner(&roster, user, api)?;
            credentials = self.credentials(&roster, user, api)?;
        }
        let mut others = filter.clone();
        let mut order = Order {
            salt: String::new(),
            user: others.user.take(),
            filter: None,
            api: api.map(ToString::to_string),
            credentials: credentials.own.clone(),
            nodes: Vec::new(),
            searched: Vec::new(),
            ends: Vec::new(),
        };
        // An order with only a user needs no search of the content.
        if others != Filter::default() {
            order.user = None;
            order.filter = Some(OrderFilter::of(filter).ok_or(FleetError::Filter)?);
        }
        let mut plan = ErasurePlan {
            messages: Vec::new(),
            unsearched: Vec::new(),
            masked: Vec::new(),
            permanent: Vec::new(),
            warnings: credentials.doubts().iter().map(|doubt| format!("kept: {doubt}")).collect(),
            credentials: credentials.own,
            kept_credentials: credentials.uncertain,
            rekeyed_credentials: credentials.rekeyed,
            order: order.clone(),
            last_times: Vec::new(),
        };
        let person = PersonName::of_filter(filter, api);
        let mut postdated = PostdatedCalls::new(filter, api, &order.credentials);
        for listed in &roster.nodes {
            let entries =
                self.search(listed, &order, person.as_ref(), &mut postdated, &mut plan)?;
            plan.order.searched.extend(order.filter.is_some().then_some(entries));
        }
        // [ERA-14]
        if let Some(error) = postdated.error() {
            return Err(FleetError::Postdated(error));
        }
        plan.warnings.extend(masked_warning(&plan.masked, "with --id"));
        Ok(plan)
    }

    /// Orders every node to erase what `plan` selects, and the matching calls that are not archived yet.
    /// Returns the order's digest.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn order_erasure(&self, key: &FleetKey, plan: &ErasurePlan) -> Result<Digest, FleetError> {
        self.check_key(key)?;
        // [FLT-21] A digest that was closed never opens again.
        let mut order = Order { salt: salt()?, ..plan.order.clone() };
        if order.filter.is_some() {
            // A node may do the order days later, and must not erase the calls of those days.
            let now = self.storage_time()?;
            let mut filter = order.filter();
            let until = filter.until.unwrap_or(u64::MAX);
            let end = |time: u64| time.max(now).saturating_add(micros(CLOCK_SKEW)).min(until);
            // The times of a node's entries are from its own clock, and never decrease.
            for (did, last_time) in &plan.last_times {
                order.nodes.push(did.to_string());
                let object = self.report_object(did)?;
                let reported = object.report().map_or(0, |it| it.time);
                order
                    .ends
                    .push(end(reported.saturating_add(micros(object.age(now))).max(*last_time)));
            }
            filter.until = Some(end(now));
            order.filter = Some(OrderFilter::of(&filter).ok_or(FleetError::Filter)?);
        }
        let id = Order::store(&self.archive, serde_json::to_string(&order).unwrap_or_default())?;
        self.change_roster(key, |roster| {
            roster.erasures.retain(|it| *it != id);
            roster.erasures.push(id);
            Ok(id)
        })
    }

    /// Fails if `user` may mean the keys of several APIs, or no node has served `api`.
    fn check_one_owner(
        &self,
        roster: &Roster,
        user: &str,
        api: Option<&ApiName>,
    ) -> Result<(), FleetError> {
        let mut apis = BTreeMap::new();
        for node in &roster.nodes {
            let report = self.report_object(&node.did)?.report();
            apis.extend(report.into_iter().flat_map(|it| it.report.api_keys));
        }
        let is_unclear = match api {
            Some(api) => !apis.is_empty() && !apis.contains_key(api.as_str()),
            None => user.split('/').next() == Some(DoorUser::API_KEY) && apis.len() > 1,
        };
        if is_unclear { Err(which_api(apis.into_keys())) } else { Ok(()) }
    }

    /// [DOR-38] Searches all archives, because one node may have the name of a credential, and another a
    /// call without that name.
    fn credentials(
        &self,
        roster: &Roster,
        user: &str,
        api: Option<&ApiName>,
    ) -> Result<UserCredentials, FleetError> {
        let Some(mut search) = CredentialSearch::new(user, api) else {
            return Ok(UserCredentials::default());
        };
        for (number, node) in (0..).zip(&roster.nodes) {
            // The next pass reports any damage.
            search.read(number, Journal::of_archive(self.archive.node(node.did), 0))?;
        }
        let found = search.finish();
        if found.apis.len() > 1 { Err(which_api(found.apis)) } else { Ok(found) }
    }

    /// Adds the messages of one node to `plan`. Returns the number of entries that it has read.
    fn search(
        &self,
        listed: &RosterNode,
        order: &Order,
        person: Option<&PersonName<'_>>,
        postdated: &mut PostdatedCalls<'_>,
        plan: &mut ErasurePlan,
    ) -> Result<u64, FleetError> {
        let node = listed.certificate.number;
        let filter = order.filter();
        let mut search = OrderSearch::new(order, &filter, listed.did).with_masked();
        let open = || Journal::of_archive(self.archive.node(listed.did), 0);
        let mut journal = open();
        let mut last_time = 0;
        let is_whole = loop {
            match journal.read()? {
                Next::Commit(commit) => {
                    postdated.push(&commit);
                    for (index, record) in (commit.first..).zip(&commit.pieces) {
                        last_time = record.entry.time;
                        plan.add(node, search.push(index, record));
                        if person
                            .zip(JournalEntry::settings_of(record))
                            .is_some_and(|(name, it)| name.is_in(&it))
                        {
                            plan.permanent.push(format!("{node}/{index}"));
                        }
                    }
                }
                Next::Broken { .. } => break false,
                Next::End => break journal.next_index() >= listed.size(),
                _ => {}
            }
        };
        postdated.end_journal(|| self.readers_time(), || Ok(open()))?;
        plan.add(node, search.finish());
        plan.drop_erased_from_kept();
        plan.last_times.push((listed.did, last_time));
        let name = &listed.name;
        if !is_whole {
            plan.warnings.push(format!(
                "the archive of {name} (node {node}) is incomplete, so this list may lack calls, and calls without a name may remain; run `cmtp audit verify`"
            ));
        }
        if listed.state == NodeState::Active {
            let object = self.report_object(&listed.did)?;
            let report = object.report();
            let is_silent = object.age(self.readers_time()) >= object.silence(Pace::SHORTEST);
            let is_current = report.as_ref().is_some_and(|it| {
                it.report.stopped_at.is_some() || it.report.trouble.is_none() && !is_silent
            });
            if !is_current {
                plan.warnings.push(format!(
                    "{name} may have calls that the archive and this list lack, and would erase those too; see `cmtpd fleet status`"
                ));
            }
        }
        Ok(journal.next_index())
    }
}

impl ErasurePlan {
    /// An inner call is listed as kept until its ancestor ends.
    fn drop_erased_from_kept(&mut self) {
        let name = |it: &PlannedMessage| format!("{}/{}", it.node, it.entry);
        let erased = BTreeSet::from_iter(self.messages.iter().map(name));
        self.unsearched.retain(|it| !erased.contains(&name(it)));
        self.masked.retain(|it| !erased.contains(it));
    }

    fn add(&mut self, node: u32, found: impl IntoIterator<Item = Found>) {
        for Found { request, is_unsearched, is_masked, .. } in found {
            if is_masked {
                self.masked.push(format!("{node}/{}", request.index));
                continue;
            }
            let list = if is_unsearched { &mut self.unsearched } else { &mut self.messages };
            list.push(PlannedMessage {
                node,
                entry: request.index,
                target: printable(request.target.as_deref().unwrap_or_default()),
                sender: printable(&request.sender().unwrap_or_default()),
                reason: is_unsearched.then(|| request.unsearched()),
                is_in_word: is_unsearched && request.has_text_only_in_word(),
            });
        }
    }
}

fn which_api(apis: impl IntoIterator<Item = String>) -> FleetError {
    FleetError::WhichApi(printable(&Vec::from_iter(apis).join(", ")))
}

/// The allowance for a wrong estimate of a node's clock.
const CLOCK_SKEW: Duration = Duration::from_secs(60);
