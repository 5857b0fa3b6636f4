//! Calls that have not ended. ERA-4 exempts them from erasure, and they may last for hours.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cmtp_client_audit::{Journal, Next, RecordKeys, record_links};
use cmtp_codec::http::{Attribution, Door, DoorUser};
use cmtp_codec::input::is_duplex;
use cmtp_codec::{Digest, Link, Message, PublicKey, Seal};
use cmtp_view::{HttpRequest, printable};

use crate::erasure::error::SelectError;
use crate::erasure::subject::{Mention, Mentions, Subject};
use crate::erasure::targets::{Contracts, RecordedExchange};

/// An open duplex call that belongs to a subject or mentions it, or any open call that matches filters.
pub(super) struct OpenCall {
    /// Its first entry.
    pub(super) entry: u64,
    pub(super) target: String,
    pub(super) is_owned: bool,
    pub(super) is_duplex: bool,
    caller: PublicKey,
    door: Option<Door>,
    api: String,
}

/// Returns the subject's calls among the messages that start at the entries `open`, from `since` on. `is_match` says
/// whether a search has selected the message that starts at an entry.
pub(super) fn find(
    subject: &Subject,
    journal: &Path,
    since: u64,
    open: &BTreeSet<u64>,
    is_match: impl Fn(u64) -> bool,
) -> Result<Vec<OpenCall>, SelectError> {
    let Some(&newest) = open.last() else { return Ok(Vec::new()) };
    let mut journal = Journal::open(journal, RecordKeys::Beside)?.past_damage();
    journal.skip_until(since);
    let mut calls: BTreeMap<u64, (OpenCall, Mentions<'_>)> = BTreeMap::new();
    while journal.next_index() <= newest || !calls.is_empty() {
        let commit = match journal.read()? {
            Next::Commit(commit) => commit,
            Next::End => break,
            Next::Broken { index, what, .. } => return Err(SelectError::Broken { index, what }),
            _ => continue,
        };
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            let is_first = record.begin == index && open.contains(&index);
            if !is_first && !calls.contains_key(&record.begin) {
                continue;
            }
            let links = record_links(index, record);
            if is_first && let Some(call) = OpenCall::of(subject, index, &links, is_match(index)) {
                calls.insert(index, (call, subject.mentions()));
            }
            if let Some((_, mentions)) = calls.get_mut(&record.begin) {
                links.iter().for_each(|link| mentions.push(link));
            }
        }
    }
    let listed = |(call, mentions): (OpenCall, Mentions<'_>)| {
        (call.is_owned || matches!(mentions.finish(), Mention::Found)).then_some(call)
    };
    Ok(calls.into_values().filter_map(listed).collect())
}

impl OpenCall {
    /// Returns `None` unless `links` begin a duplex call, or a search has selected them.
    fn of(subject: &Subject, entry: u64, links: &[Link], is_match: bool) -> Option<Self> {
        let origin = links.first()?.layer().filter(|origin| is_match || is_duplex(origin))?;
        // Selection reads only the layers.
        let seal = Seal::new(origin.actor, Digest::ZERO);
        let message = Message { links: links.to_vec(), interims: Vec::new(), seal };
        let exchange = RecordedExchange::new(&message);
        // The API may have named the user in a later record, which only the search has read.
        let is_owned = is_match
            || Attribution::of(links).is_none() && subject.owns(&exchange, &Contracts::default());
        Some(Self {
            entry,
            target: exchange.target,
            is_owned,
            is_duplex: is_duplex(origin),
            caller: origin.actor,
            door: Door::of(links),
            api: HttpRequest::of_origin(origin).map(|it| it.api.to_owned()).unwrap_or_default(),
        })
    }

    /// Returns the user that a door names, or else the caller.
    pub(super) fn caller_text(&self) -> String {
        match self.user() {
            Some(user) => format!("the user {}", printable(user)),
            None => self.caller.to_string(),
        }
    }

    /// Returns the commands that end the call.
    pub(super) fn advice(&self) -> String {
        if self.door.as_ref().is_some_and(|door| door.attribution.is_some()) {
            return "wait until the API or its client ends it".to_owned();
        }
        let Some(user) = self.user() else {
            return format!("end it with `cmtpd revoke {}`", self.caller);
        };
        let erase = format!(
            "end and erase that user's calls with `cmtpd erase --user {}`",
            printable(user)
        );
        // A shared door's keys are not in the node's data directory.
        let is_in_node = self.door.as_ref().is_some_and(|door| door.is_in_node);
        match user.split_once('/') {
            Some((DoorUser::API_KEY, name)) if is_in_node => format!(
                "end it with `cmtpd api-key remove {} --for {}`, or {erase}",
                printable(name),
                printable(&self.api)
            ),
            _ => erase,
        }
    }

    fn user(&self) -> Option<&str> {
        let door = self.door.as_ref()?;
        door.attribution.as_ref().map(Attribution::journalled_user).or(door.user_id())
    }
}
