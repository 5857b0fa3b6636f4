//! The plan of an erasure that selects its messages from the journal.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_client_audit::search::UserCredentials;
use cmtp_client_audit::shown_dispatch_hash;
use cmtp_codec::Digest;
use cmtp_codec::display::{PrintableJson, printable};
use cmtp_codec::http::ConsoleRequest;
use cmtp_codec::inner_calls::{EndedCall, Joiner, Parents, outer_api};
use cmtp_codec::journal::{Degree, MaskedDigest, SettingReader};
use cmtp_server_node::epoch::key_names::KeyName;
use cmtp_server_node::replica::is_importing;
use cmtp_server_store::journal::{
    JournalEntry, JournalFault, JournalFaultKind, Layers, Scope, inspect,
};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;
use serde_json::{Value, json};

use crate::erasure::Erasure;
use crate::erasure::error::SelectError;
use crate::erasure::masked::masked_warning;
use crate::erasure::matches::{Matches, Unsearched, find_credentials};
use crate::erasure::names::Names;
use crate::erasure::open::{self, OpenCall};
use crate::erasure::options::CheckedOptions;
use crate::erasure::permanent::describe_permanent;
use crate::erasure::subject::{Mention, Subject};
use crate::erasure::targets::{Contracts, RecordedExchange, Stored};

/// The messages to erase, and the data that is lost with them.
pub struct Plan<'a> {
    subject: &'a Subject,
    messages: Vec<Selected>,
    /// Messages that only mention the subject and are not erased.
    mentions: Vec<Selected>,
    /// Messages that are kept, but may match the filters or mention the subject.
    pub(super) unsearched: Vec<Unsearched>,
    /// [WHD-11] The last entries of the other kept messages in which a mask may cover the text. They are no gap,
    /// because every login has a mask.
    masked: Vec<u64>,
    /// The entries of the messages that the filters select, by their sender.
    senders: BTreeMap<String, Vec<u64>>,
    /// The senders of the selected messages that have not ended.
    open_senders: BTreeSet<String>,
    /// The number of the node's own records that match the filters, and are kept.
    own_records: usize,
    /// [ERA-10] The node's own entries that name the person.
    pub(super) permanent: Vec<u64>,
    /// Keys of State whose latest write is erased.
    values: BTreeMap<String, Owner>,
    /// The number of erased events, by channel and owner.
    events: BTreeMap<(String, Owner), usize>,
    /// Whether contracts will be asked to remove a person's rows.
    pub(super) asks_contracts: bool,
    /// The entry of the newest erasure of any message, to at least the plan's degree.
    pub(super) last_erasure: Option<u64>,
    /// The time of the journal's last entry.
    last_time: u64,
    /// The time from which a later plan may differ: that of the oldest message that has not ended, or else the last one.
    undecided_since: u64,
    /// The first message that cannot be read, and may therefore be the subject's.
    pub(super) unreadable: Option<JournalFault>,
    /// The number of messages without a final entry and of incomplete commits, which no plan can select.
    pub(super) unfinished: u64,
    /// The calls that would be erased if they had ended.
    pub(super) open_calls: Vec<OpenCall>,
    /// The APIs at which the subject has messages of its own.
    pub(super) apis: BTreeSet<String>,
    /// The credentials of a user that an API names.
    pub(super) credentials: UserCredentials,
}

/// The owner of a value or an event.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Subject,
    Other,
}

/// A message in a plan.
#[derive(Clone)]
pub(super) struct Selected {
    pub(super) entry: u64,
    pub(super) seal: Digest,
    pub(super) target: String,
}

impl<'a> Plan<'a> {
    /// Selects the messages that are not yet erased to the degree of `erasure`.
    ///
    /// After an `earlier` plan, it reads only the messages that had not ended then, if that is enough. The
    /// result then has all messages and APIs, but is not for display.
    pub(super) fn read(
        subject: &'a Subject,
        erasure: &Erasure<'_>,
        earlier: Option<&Self>,
    ) -> Result<Self, SelectError> {
        let Erasure { journal, node, data, options, .. } = erasure;
        let &CheckedOptions { degree, with_mentions, .. } = options;
        let credentials = find_credentials(subject, erasure)?;
        // [DOR-38] A later call can change whose an earlier one without a name is.
        let earlier = earlier.filter(|it| it.credentials.own == credentials.own);
        let since = earlier.map_or(0, |it| it.undecided_since).max(subject.since());
        let Matches { senders, own_records, unsearched, masked, undecided_since } =
            Matches::find(subject, since, &credentials, erasure)?;
        let (messages, mentions, values, events) = Default::default();
        let mut plan = Self {
            subject,
            messages,
            mentions,
            unsearched,
            masked,
            senders: BTreeMap::new(),
            open_senders: BTreeSet::new(),
            own_records,
            permanent: Vec::new(),
            values,
            events,
            asks_contracts: false,
            last_erasure: None,
            last_time: 0,
            undecided_since: 0,
            unreadable: None,
            unfinished: 0,
            open_calls: Vec::new(),
            apis: BTreeSet::new(),
            credentials,
        };
        let (mut contracts, mut names) = (Contracts::default(), Names::default());
        let mut unfinished = BTreeMap::new();
        let sealers = NodeKeys::load(data).map(|keys| keys.sealers()).unwrap_or_default();
        let scope = Scope { known_sealers: &sealers, since, layers: Layers::Decrypted };
        let is_left = |entry: &JournalEntry| entry.erased.is_none_or(|erased| erased < degree);
        let search = |entry: &JournalEntry| match &entry.message {
            Some(message) if is_left(entry) => subject.mention(message),
            _ => Mention::Absent,
        };
        let person = subject.person_name();
        let mut key_names = Vec::new();
        let mut config = None;
        let mut settings = SettingReader::default();
        let mut joiner = Joiner::default();
        let check = inspect(journal, node, &scope, search, |entry, mention| {
            erasure.program.reads(Some(entry.index));
            plan.last_time = entry.entry.time;
            joiner.push(entry.begin, &entry.entry);
            if entry.entry.is_of_message() && entry.entry.ends_message() {
                unfinished.remove(&entry.begin);
            } else if entry.entry.is_of_message() {
                unfinished.entry(entry.begin).or_insert(entry.entry.time);
            }
            plan.asks_contracts |=
                entry.entry.entry_type == EntryType::CHANGES && subject.persona().is_some();
            if Degree::of(entry.entry.entry_type) >= Some(degree) {
                plan.last_erasure = Some(entry.index);
            }
            if let Some((person, content)) = person.as_ref().zip(entry.settings.as_ref()) {
                if !entry.entry.is_key_name() {
                    plan.permanent.extend(person.is_in(content).then_some(entry.index));
                } else if person.is_key_name(content) {
                    let target = "the name of a removed API key".to_owned();
                    key_names.push(Selected { entry: entry.index, seal: entry.entry.seal, target });
                }
                if entry.entry.setting() == Some(EntryType::CONFIG)
                    && let Some(whole) = settings.expand(entry.entry.entry_type, content.clone())
                {
                    config = Some((entry.index, whole));
                }
            }
            let Some(message) = entry.message.as_ref().filter(|_| is_left(entry)) else { return };
            let exchange = RecordedExchange::new(message);
            contracts.learn(&exchange);
            let sender = senders.get(&entry.begin);
            if let Some(sender) = sender {
                plan.senders.entry(sender.clone()).or_default().push(entry.index);
            }
            let is_owned = sender.is_some()
                || subject.outer_api(&message.links).is_some()
                || subject.owns(&exchange, &contracts);
            let is_listed = is_owned || plan.is_mention(entry.index, &exchange, &mention);
            let is_erased = is_owned || is_listed && with_mentions;
            if !is_erased && subject.may_cover(&exchange) {
                plan.add_unsearched(entry.index, &exchange, "its path may mean any other");
            }
            let is_absent = with_mentions && !is_erased && matches!(mention, Mention::Absent);
            if is_absent && MaskedDigest::is_in(&message.links) {
                plan.masked.push(entry.index);
            }
            plan.track(&exchange, is_erased);
            names.learn(entry, &exchange, subject, is_listed);
            if is_owned {
                plan.add_apis(&exchange);
            }
            plan.add_descendants(&mut joiner, entry, &exchange, is_erased);
            if is_listed {
                let list = if is_erased { &mut plan.messages } else { &mut plan.mentions };
                let target = exchange.target;
                list.push(Selected { entry: entry.index, seal: entry.entry.seal, target });
            }
        })?;
        // [JRN-7] An incomplete commit may be the subject's, and stays on disk until the next start.
        plan.unfinished = check.open + u64::from(check.report.torn);
        // The search has not seen the entries that were added during this pass.
        let undecided = unfinished.values().copied().chain(undecided_since);
        plan.undecided_since = undecided.fold(plan.last_time, u64::min);
        let mut unfinished = BTreeSet::from_iter(unfinished.into_keys());
        plan.open_senders = unfinished.iter().filter_map(|it| senders.get(it).cloned()).collect();
        if subject.filter().is_some() {
            unfinished.retain(|begin| senders.contains_key(begin));
        }
        plan.open_calls =
            open::find(subject, journal, since, &unfinished, |it| senders.contains_key(&it))?;
        plan.open_calls.retain(|call| call.is_owned || with_mentions);
        // A member may not have imported the entry that erases a message yet.
        let has_lost_key = !is_importing(data)
            && check.faults.iter().any(|it| matches!(it.what, JournalFaultKind::Destroyed));
        plan.unreadable = check.faults.into_iter().find(|fault| {
            use JournalFaultKind::{Damaged, Destroyed, NoBeginning, Note, Receipt, Record};
            match fault.what {
                Record(_) | NoBeginning | Damaged(_) | Receipt(_) => true,
                // An unreadable note comes first, because it may be the one that erases the message.
                Note | Destroyed => has_lost_key,
                _ => false,
            }
        });
        // [CLU-51] A name stays while a key has it, or is about to get it.
        if let Some((newest, config)) = config {
            let used = KeyName::entries_of(&String::from_utf8_lossy(&config));
            key_names.retain(|it| it.entry < newest && !used.contains(&it.entry));
            plan.messages.append(&mut key_names);
        }
        let (owned, same_name) = names.select();
        plan.messages.extend(owned);
        if with_mentions { &mut plan.messages } else { &mut plan.mentions }.extend(same_name);
        plan.drop_erased_from_kept();
        if let Some(earlier) = earlier {
            plan.messages.splice(..0, earlier.messages.iter().cloned());
            plan.messages.sort_by_key(|it| it.entry);
            plan.messages.dedup_by_key(|it| it.entry);
            plan.apis.extend(earlier.apis.iter().cloned());
        }
        Ok(plan)
    }

    /// Adds the APIs at which the subject made this call.
    fn add_apis(&mut self, exchange: &RecordedExchange<'_>) {
        let message = exchange.message;
        match message.origin().and_then(ConsoleRequest::of).zip(self.subject.user_id()) {
            Some((look, user)) => self.apis.extend(look.apis_of(user).map(str::to_owned)),
            None => {
                let api = outer_api(&message.links).or_else(|| exchange.api());
                self.apis.extend(api.map(str::to_owned));
            }
        }
    }

    /// [INR-34] Adds the inner calls that are erased with the message at `entry`, or that message if it is one.
    fn add_descendants(
        &mut self,
        joiner: &mut Joiner<Selected>,
        entry: &JournalEntry,
        exchange: &RecordedExchange<'_>,
        is_erased: bool,
    ) {
        let links = &exchange.message.links;
        if !links.iter().any(|link| link.http_subject().is_some()) && outer_api(links).is_none() {
            return;
        }
        let call = EndedCall {
            begin: entry.begin,
            index: entry.index,
            message_id: entry.entry.message_id,
            parents: Parents::of(links).and_then(Result::ok),
        };
        let seal = entry.entry.seal;
        let selected = || Selected { entry: entry.index, seal, target: exchange.target.clone() };
        self.messages.extend(joiner.erase(
            call,
            is_erased,
            || shown_dispatch_hash(links),
            selected,
        ));
    }

    /// Returns whether the message at `entry` mentions the subject, and lists it if that is unknown.
    fn is_mention(
        &mut self,
        entry: u64,
        exchange: &RecordedExchange<'_>,
        mention: &Mention,
    ) -> bool {
        if let Mention::Unknown(reason) = mention {
            self.add_unsearched(entry, exchange, reason);
        }
        matches!(mention, Mention::Found)
    }

    /// An inner call is listed as kept until its ancestor ends.
    fn drop_erased_from_kept(&mut self) {
        let erased = BTreeSet::from_iter(self.messages.iter().map(|it| it.entry));
        self.mentions.retain(|it| !erased.contains(&it.entry));
        self.unsearched.retain(|it| !erased.contains(&it.entry));
        self.masked.retain(|entry| !erased.contains(entry));
    }

    /// Lists the message at `entry` once, with its first reason.
    fn add_unsearched(&mut self, entry: u64, exchange: &RecordedExchange<'_>, reason: &str) {
        if self.unsearched.last().is_none_or(|last| last.entry != entry) {
            let target = exchange.target.clone();
            self.unsearched.push(Unsearched {
                entry,
                target,
                reason: reason.to_owned(),
                is_in_word: false,
            });
        }
    }

    /// Returns whether only a call that this plan erases ties an open call to its user.
    pub(super) fn has_unnamed_open_call(&self) -> bool {
        let is_open = |credential| self.open_senders.contains(credential);
        self.credentials.own.iter().any(is_open)
    }

    /// Returns the noun for [`Self::open_calls`].
    pub(super) fn open_kind(&self) -> &'static str {
        if self.open_calls.iter().all(|call| call.is_duplex) { "duplex call" } else { "call" }
    }

    /// Returns the hexadecimal seals of the messages to erase whose target passes `filter`.
    pub(super) fn seals(&self, filter: impl Fn(&str) -> bool) -> Vec<String> {
        let selected = self.messages.iter().filter(|it| filter(&it.target));
        selected.map(|it| it.seal.to_string()).collect()
    }

    /// Formats the plan as text, with at most `max` targets in each list.
    pub fn text(&self, max: usize) -> String {
        let values = |of: Owner| {
            let values = self.values.iter().filter(|(_, owner)| **owner == of);
            values.map(|(key, _)| (key.as_str(), 1)).collect()
        };
        let events = |of: Owner| {
            let events = self.events.iter().filter(|((_, owner), _)| *owner == of);
            events.map(|((channel, _), count)| (channel.as_str(), *count)).collect()
        };
        let open_calls = self.open_calls.iter().map(|call| call.target.as_str());
        let open_title = format!("{}s that must end first", self.open_kind());
        let sections: [(&str, BTreeMap<&str, usize>); 7] = [
            ("messages to erase", by_target(&self.messages)),
            (&open_title, counted(open_calls)),
            ("current values destroyed", values(Owner::Subject)),
            ("events destroyed", events(Owner::Subject)),
            ("current values of OTHER targets destroyed", values(Owner::Other)),
            ("events of OTHER targets destroyed", events(Owner::Other)),
            ("messages that only mention it, kept without --mentions", by_target(&self.mentions)),
        ];
        let matching = if self.subject.filter().is_some() { "the calls that match " } else { "" };
        let mut lines = vec![format!("erasure of {matching}{}", self.subject.text)];
        for (number, (title, counts)) in sections.iter().enumerate() {
            if counts.is_empty() && number > 0 {
                continue;
            }
            lines.push(format!("{title}: {}", counts.values().sum::<usize>()));
            lines.extend(counts.iter().take(max).map(|(target, count)| {
                let target = if target.is_empty() { "(redacted)" } else { target };
                format!("{count:>8}  {}", printable(target))
            }));
            if counts.len() > max {
                lines.push(format!(
                    "  and {} more targets; --dry-run lists all",
                    counts.len() - max
                ));
            }
        }
        lines.extend(self.sender_lines(max));
        if self.own_records > 0 {
            lines.push(format!(
                "the node's own records, kept without --target '0xI:**': {}",
                self.own_records
            ));
        }
        lines.extend(self.kept_lines(max));
        lines.extend(self.warning().map(|warning| format!("warning: {warning}")));
        if !self.permanent.is_empty() {
            lines.push(describe_permanent(&self.permanent, max));
        }
        if !self.credentials.own.is_empty() {
            lines.push(format!(
                "included without a name, because no call in the journal shows another user of the credential: {}",
                UserCredentials::listed(&self.credentials.own)
            ));
        }
        lines.extend(self.credentials.doubts().iter().map(|doubt| format!("kept: {doubt}")));
        if self.asks_contracts {
            lines.push("every contract is asked to remove this person's rows".to_owned());
        }
        lines.join("\n")
    }

    fn warning(&self) -> Option<String> {
        masked_warning(&self.masked, "by number")
    }

    /// Lists at most `max` messages that were not fully searched, and as many that have only a longer word.
    fn kept_lines(&self, max: usize) -> Vec<String> {
        let line = |Unsearched { entry, target, reason, is_in_word }: &Unsearched| {
            let line = format!("  entry {entry}  {}", printable(target));
            if *is_in_word { line } else { format!("{line}: {reason}") }
        };
        let (in_word, unread): (Vec<_>, Vec<_>) =
            self.unsearched.iter().partition(|it| it.is_in_word);
        let mut lines = Vec::new();
        for (title, messages) in [
            ("messages that were not fully searched, kept", unread),
            (
                "messages with the text only within a longer word, kept without --within-words",
                in_word,
            ),
        ] {
            let count = messages.len();
            lines.extend((count > 0).then(|| format!("{title}: {count}")));
            lines.extend(messages.into_iter().take(max).map(line));
            lines.extend(
                (count > max).then(|| format!("  and {} more; --dry-run lists all", count - max)),
            );
        }
        lines
    }

    /// Lists at most `max` senders, each with at most `max` entries to check with `cmtp audit show`.
    fn sender_lines(&self, max: usize) -> Vec<String> {
        let line = |(sender, entries): (&String, &Vec<u64>)| {
            let shown = Vec::from_iter(entries.iter().take(max).map(u64::to_string)).join(", ");
            let noun = if entries.len() == 1 { "entry" } else { "entries" };
            let more = if entries.len() > max { ", …" } else { "" };
            format!("{:>8}  {}: {noun} {shown}{more}", entries.len(), printable(sender))
        };
        let count = self.senders.len();
        let title = (count > 0).then(|| format!("senders of the messages to erase: {count}"));
        let rest =
            (count > max).then(|| format!("  and {} more; --dry-run lists all", count - max));
        title.into_iter().chain(self.senders.iter().take(max).map(line)).chain(rest).collect()
    }

    /// Formats the plan as one line of JSON.
    pub fn json(&self) -> String {
        let list = |messages: &[Selected]| -> Value {
            let item = |it: &Selected| json!({ "entry": it.entry, "seal": it.seal.to_string(), "target": it.target });
            messages.iter().map(item).collect()
        };
        let value = |(key, owner)| json!({ "target": key, "other": owner == &Owner::Other });
        let events = self.events.iter().map(|((channel, owner), count)| {
            json!({ "target": channel, "count": count, "other": *owner == Owner::Other })
        });
        let open_call = |it: &OpenCall| json!({ "entry": it.entry, "target": it.target });
        let unsearched = |it: &Unsearched| json!({ "entry": it.entry, "target": it.target, "reason": it.reason });
        let plan = json!({
            "messages": list(&self.messages),
            "values": self.values.iter().map(value).collect::<Value>(),
            "events": events.collect::<Value>(),
            "mentions": list(&self.mentions),
            "open_calls": self.open_calls.iter().map(open_call).collect::<Value>(),
            "unsearched": self.unsearched.iter().map(unsearched).collect::<Value>(),
            "masked": self.masked,
            "warnings": Vec::from_iter(self.warning()),
            "senders": self.senders,
            "own_records": self.own_records,
            "permanent": self.permanent,
            "kept_credentials": self.credentials.uncertain,
            "asks_contracts": self.asks_contracts,
        });
        PrintableJson(&plan).to_string()
    }

    /// Records the data that a write stored. A later write that is not erased removes its keys from
    /// the plan.
    fn track(&mut self, exchange: &RecordedExchange<'_>, is_erased: bool) {
        if !is_erased && self.values.is_empty() {
            return;
        }
        match exchange.stored() {
            Some(Stored::Keys(keys)) => {
                for (key, has_value) in keys {
                    if is_erased && has_value {
                        let owner = self.owner(&key, exchange);
                        self.values.insert(key, owner);
                    } else {
                        self.values.remove(&key);
                    }
                }
            }
            Some(Stored::Event) if is_erased => {
                let owner = self.owner(&exchange.target, exchange);
                *self.events.entry((exchange.target.clone(), owner)).or_default() += 1;
            }
            _ => {}
        }
    }

    /// Returns the owner of data: the subject, if it covers the target or is the writer. Filters cover
    /// the target of a message that matches, but not the keys of a batch.
    fn owner(&self, target: &str, write: &RecordedExchange<'_>) -> Owner {
        let writer = write.message.origin().map(|origin| origin.actor);
        let is_writer = self.subject.persona().is_some_and(|persona| writer == Some(persona));
        let is_match = self.subject.filter().is_some() && target == write.target;
        if is_writer || is_match || self.subject.covers(target) {
            Owner::Subject
        } else {
            Owner::Other
        }
    }
}

fn by_target(messages: &[Selected]) -> BTreeMap<&str, usize> {
    counted(messages.iter().map(|message| message.target.as_str()))
}

fn counted<'a>(targets: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    for target in targets {
        *counts.entry(target).or_default() += 1;
    }
    counts
}
