//! [FLT-11] The filters of an erasure order.

use cmtp_client_audit::search::{Filter, TargetPattern};
use cmtp_view::Extent;
use serde::{Deserialize, Serialize};

/// The stored form of a [`Filter`]. A reader that skipped a member would erase too much.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct OrderFilter {
    since: Option<u64>,
    pub(super) until: Option<u64>,
    target: Vec<String>,
    method: Vec<String>,
    writes: bool,
    status: Option<(u16, u16)>,
    member: Vec<String>,
    caller: Option<String>,
    pub(super) user: Option<String>,
    peer: Option<String>,
    id: Option<String>,
    text: Option<String>,
    ignore_case: bool,
    /// An order without it matches within words.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    whole_words: bool,
}

impl OrderFilter {
    /// Returns `None` unless the nodes would read exactly `filter`.
    pub fn of(filter: &Filter) -> Option<Self> {
        let stored = Self {
            since: filter.since,
            until: filter.until,
            target: filter.target.iter().map(TargetPattern::to_string).collect(),
            method: filter.method.clone(),
            writes: filter.writes,
            status: filter.status,
            member: filter.member.clone(),
            caller: filter.caller.clone(),
            user: filter.user.clone(),
            peer: filter.peer.clone(),
            id: filter.id.clone(),
            text: filter.text.clone(),
            ignore_case: filter.ignore_case,
            whole_words: filter.extent == Some(Extent::DelimitedWord),
        };
        (stored.read().as_ref() == Some(filter)).then_some(stored)
    }

    /// Returns `None` if a target is invalid.
    pub(super) fn read(&self) -> Option<Filter> {
        let targets = self.target.iter().map(|it| TargetPattern::parse(it).ok());
        let mut filter = Filter::default();
        filter.since = self.since;
        filter.until = self.until;
        filter.target = targets.collect::<Option<_>>()?;
        filter.method.clone_from(&self.method);
        filter.writes = self.writes;
        filter.status = self.status;
        filter.member.clone_from(&self.member);
        filter.caller.clone_from(&self.caller);
        filter.user.clone_from(&self.user);
        filter.peer.clone_from(&self.peer);
        filter.id.clone_from(&self.id);
        filter.text.clone_from(&self.text);
        filter.ignore_case = self.ignore_case;
        let extent = if self.whole_words { Extent::DelimitedWord } else { Extent::Anywhere };
        filter.extent = self.text.as_ref().map(|_| extent);
        Some(filter)
    }
}
