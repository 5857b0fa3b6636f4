//! Search and display of journal entries.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use cmtp_codec::http::{Attribution, Door};
use cmtp_codec::journal::{ApiKeyChange, Degree, Erasure, Expiry, NotedApiKey, Record};
use cmtp_codec::mesh::{ForwardedTarget, PeerList};
use cmtp_codec::team::{Change, Team, TeamEntry};
use cmtp_codec::{Entry, Link, PublicKey};
use cmtp_spec::{EntryType, FieldIndex, Opcode, SECOND, Step, binding};
use cmtp_view::value;
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::error::AuditError;
use crate::journal::{Journal, Next};
use crate::peer_rights::read_peers;
use crate::settings::Settings;
use crate::text::{RecordSearch, record_links};

/// Search criteria for [`rows`]. An unset field matches every entry.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Filter {
    /// Start of the time range, inclusive, in microseconds since 1970.
    pub since: Option<u64>,
    /// End of the time range, exclusive.
    pub until: Option<u64>,
    /// Lowest and highest status.
    pub status: Option<(u16, u16)>,
    /// Opcode.
    pub opcode: Option<Opcode>,
    /// Type of the entry. `config` and `policy` include their differences.
    pub entry_type: Option<EntryType>,
    /// A substring of the target. Matches only readable messages.
    pub target: Option<String>,
    /// A substring of the caller's DID. Matches only readable messages.
    pub caller: Option<String>,
    /// The caller's name in the node's team. Matches only readable messages.
    pub member: Option<String>,
    /// The user of a shared door or of a login, such as `corp/ada`. Matches only readable messages.
    pub user: Option<String>,
    /// The local name or the DID of a peer that a message was forwarded to or from. Matches only
    /// readable messages.
    pub peer: Option<String>,
    /// A substring of any field, body or WebSocket message. Matches the entry in which it ends, if
    /// that is readable. Text that needs decoding may match a later entry of its message.
    pub text: Option<String>,
}

/// A journal entry, with the readable details of its message.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Row {
    /// The index of the entry.
    pub index: u64,
    /// The entry.
    pub entry: Entry,
    /// Index of the message's first entry.
    pub begin: u64,
    /// The message's target, if it is readable. A request from a peer has its inner target.
    pub target: Option<String>,
    /// The actor of the message's first layer, if it is readable.
    pub caller: Option<PublicKey>,
    /// The caller's name in the node's team at that time, unless it was erased.
    pub name: Option<String>,
    /// The result of [`request_user`].
    pub user: Option<String>,
    /// The peer that the message was forwarded to or from. The entry's opcode is `0xP` or `0xPW` if
    /// this node is the forwarder.
    pub peer: Option<PublicKey>,
    /// The local name of that peer at the time.
    pub peer_name: Option<String>,
    /// The content of a `team` entry.
    pub team: Option<TeamChange>,
    /// The content of an `api-keys` entry.
    pub api_keys: Option<ApiKeyChange>,
    /// The files that a `policy` entry changes, or the settings for retention and withholding that a `config` entry
    /// changes.
    pub changes: Vec<String>,
    /// The entries whose keys a `redacted`, `forgotten` or `expired` entry destroys.
    pub destroys: Vec<RangeInclusive<u64>>,
}

/// A change to the node's team.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TeamChange {
    /// The entry.
    pub entry: TeamEntry,
    /// The name of the persona or invitation, if an earlier entry gave it.
    pub name: Option<String>,
}

/// The target and the caller from a message's origin layer.
#[derive(Clone, Debug, Default)]
struct Origin {
    target: Option<String>,
    caller: Option<PublicKey>,
    user: Option<String>,
    /// Set while the API's response may still change `user`.
    attribution: Option<Attribution>,
    peer: Option<PublicKey>,
}

impl Origin {
    /// Reads a later record of the message.
    fn extend(&mut self, index: u64, record: &Record) {
        if let Some(attribution) = self.attribution.as_mut().filter(|it| !it.is_final()) {
            attribution.extend(&record_links(index, record));
            self.user = Some(attribution.journalled_user().to_owned());
        }
    }
}

/// Calls `show` for each journal entry that matches `filter`, in order.
///
/// # Errors
/// [`AuditError::Broken`] if the journal is damaged, or any error from reading or from `show`.
pub fn rows(
    journal: Journal,
    filter: &Filter,
    show: impl FnMut(Row) -> Result<(), AuditError>,
) -> Result<(), AuditError> {
    search_rows(journal, filter, show).map(drop)
}

/// Like [`rows`], and returns the number of messages that were not fully searched for
/// [`Filter::text`].
///
/// # Errors
/// As for [`rows`].
pub fn search_rows(
    mut journal: Journal,
    filter: &Filter,
    mut show: impl FnMut(Row) -> Result<(), AuditError>,
) -> Result<usize, AuditError> {
    let mut requests: BTreeMap<u64, Origin> = BTreeMap::new();
    let mut search = filter.text.as_deref().map(RecordSearch::new);
    let (mut team, mut peers) = (Team::default(), PeerList::default());
    let mut settings = Settings::default();
    loop {
        let commit = match journal.read()? {
            Next::Commit(commit) => commit,
            Next::Entries(_) | Next::FileEnd => continue,
            Next::Broken { index, what, .. } => {
                return Err(AuditError::Broken {
                    folder: journal.folder().to_owned(),
                    index,
                    what,
                });
            }
            Next::End => return Ok(search.map_or(0, RecordSearch::unsearched)),
        };
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            let (entry, begin) = (piece.entry, piece.begin);
            let change = TeamEntry::read(piece).map(|entry| {
                let key = match entry.change {
                    Change::Join { invitation } => invitation,
                    _ => entry.key,
                };
                TeamChange { name: team.name(&key).map(str::to_owned), entry }
            });
            team.read(index, piece);
            let changes = settings.read(piece).unwrap_or_default();
            if entry.entry_type == EntryType::PEERS {
                peers = read_peers(piece).unwrap_or_default();
            }
            let continues = matches!(entry.entry_type, EntryType::INTENT | EntryType::SEGMENT);
            let is_wanted = filter.matches(&entry);
            let is_later = begin != index;
            if !is_wanted && !continues && !is_later {
                continue;
            }
            let links = if is_later { Vec::new() } else { record_links(index, piece) };
            // The search needs every record of a message, even one that other filters exclude.
            let has_text = search.as_mut().is_none_or(|search| search.push(index, piece));
            let mut request = requests.remove(&begin).unwrap_or_else(|| request(&entry, &links));
            if is_later {
                request.extend(index, piece);
            }
            if continues {
                requests.insert(begin, request.clone());
            }
            let name = request.caller.and_then(|caller| team.name(&caller));
            let is_member = filter.member.as_deref().is_none_or(|wanted| name == Some(wanted));
            let peer_name = request.peer.and_then(|did| Some(peers.find(&did)?.name.clone()));
            let is_peer = filter.peer.as_ref().is_none_or(|wanted| {
                peer_name.as_ref() == Some(wanted)
                    || request.peer.is_some_and(|did| did.to_string() == *wanted)
            });
            if is_wanted && is_member && is_peer && has_text && filter.matches_request(&request) {
                let (Origin { target, caller, user, peer, .. }, name) =
                    (request, name.map(str::to_owned));
                show(Row {
                    index,
                    entry,
                    begin,
                    target,
                    caller,
                    name,
                    user,
                    peer,
                    peer_name,
                    team: change,
                    api_keys: ApiKeyChange::read(piece),
                    changes,
                    destroys: destroyed_by(index, piece),
                })?;
            }
        }
    }
}

impl Filter {
    fn matches(&self, entry: &Entry) -> bool {
        self.since.is_none_or(|since| entry.time >= since)
            && self.until.is_none_or(|until| entry.time < until)
            && self.status.is_none_or(|(low, high)| (low..=high).contains(&entry.status.0))
            && self.opcode.is_none_or(|opcode| entry.opcode == opcode)
            && self
                .entry_type
                .is_none_or(|it| entry.entry_type == it || entry.setting() == Some(it))
    }

    /// Whether the filter needs the message records, and not only the entries.
    pub const fn needs_records(&self) -> bool {
        self.target.is_some()
            || self.caller.is_some()
            || self.member.is_some()
            || self.user.is_some()
            || self.peer.is_some()
            || self.text.is_some()
    }

    fn matches_request(&self, request: &Origin) -> bool {
        let has_target =
            |text: &String| request.target.as_ref().is_some_and(|it| it.contains(text));
        let has_caller =
            |text: &String| request.caller.is_some_and(|it| it.to_string().contains(text));
        self.target.as_ref().is_none_or(has_target)
            && self.caller.as_ref().is_none_or(has_caller)
            && self.user.as_ref().is_none_or(|user| {
                request.user.iter().flat_map(|all| all.split(' ')).any(|it| it == user)
            })
    }
}

impl Row {
    /// Formats the row as a line: index, time, type, status, the caller's name or abbreviated key,
    /// and the target.
    pub fn line(&self) -> String {
        let Entry { entry_type, opcode, status, time, .. } = self.entry;
        let status = if status.0 == 0 { "-".to_owned() } else { status.0.to_string() };
        let caller = self.name.as_deref().map(value::printable).or(self.caller.map(abbreviated));
        let door = caller.unwrap_or_else(|| "-".to_owned());
        // [DOR-9] The user is the door's claim, so the line names both.
        let caller = self.user.as_ref().map_or(door.clone(), |user| format!("{door}({user})"));
        let caller = match self.peer.filter(|_| !ForwardedTarget::is_opcode(opcode)) {
            Some(peer) => {
                format!("{caller}@{}", self.peer_name.clone().unwrap_or(abbreviated(peer)))
            }
            None => caller,
        };
        let target = self.target.as_deref().map(value::printable);
        let target = target.or_else(|| self.team.as_ref().map(TeamChange::text));
        let target = target.or_else(|| self.api_keys.as_ref().map(api_keys_text));
        let target = target.or_else(|| {
            (!self.changes.is_empty()).then(|| value::printable(&self.changes.join(", ")))
        });
        let target = target.or_else(|| destroys_text(&self.destroys));
        // Fall back to the opcode if the target is unreadable.
        let target = target
            .unwrap_or_else(|| if opcode.0 == 0 { String::new() } else { opcode.to_string() });
        let time = value::time_in_seconds(time);
        format!("{:7} {time} {entry_type:8} {status:>3} {caller:12} {target}", self.index)
            .trim_end()
            .to_owned()
    }

    /// Formats the row as a JSON object.
    pub fn json(&self) -> Value {
        let Entry { entry_type, opcode, flags, status, layers, time, message_id, seal } =
            self.entry;
        let mut row = json!({
            "index": self.index,
            "begin": self.begin,
            "time": value::time(time),
            "type": entry_type.to_string(),
            "opcode": opcode.to_string(),
            "flags": flags.0,
            "status": status.0,
            "layers": layers,
            "message_id": value::message_id(message_id),
            "seal": HEXLOWER.encode(&seal.0),
            "target": self.target,
            "caller": self.caller.map(|caller| caller.to_string()),
        });
        if let Some(name) = &self.name {
            row["name"] = json!(name);
        }
        if let Some(user) = &self.user {
            row["user"] = json!(user);
        }
        if let Some(peer) = self.peer {
            row["peer"] = json!({ "did": peer.to_string(), "name": self.peer_name });
        }
        if let Some(TeamChange { entry, name }) = &self.team {
            row["team"] =
                json!({ "key": entry.key.to_string(), "name": name, "change": entry.change });
        }
        if let Some(ApiKeyChange { api, keys, removed, .. }) = &self.api_keys {
            row["api_keys"] = json!({ "api": api, "keys": keys, "removed": removed });
        }
        if !self.changes.is_empty() {
            row["changes"] = json!(self.changes);
        }
        if !self.destroys.is_empty() {
            row["destroys"] =
                self.destroys.iter().map(|it| json!([it.start(), it.end()])).collect();
        }
        row
    }
}

impl TeamChange {
    fn text(&self) -> String {
        let (verb, groups) = match &self.entry.change {
            Change::Add { groups } => ("add", Some(groups)),
            Change::Invite { groups, .. } => ("invite", Some(groups)),
            Change::Join { .. } => ("join", None),
            Change::Remove => ("remove", None),
            Change::Cancel => ("cancel", None),
        };
        let name = self.name.as_ref().map(|name| format!(" ({name})")).unwrap_or_default();
        let groups: String = groups.into_iter().flatten().map(|it| format!(" +{it}")).collect();
        value::printable(&format!("{verb} {}{name}{groups}", abbreviated(self.entry.key)))
    }
}

/// Describes the first keys of a change, each by the ID that `cmtpd api-key list` shows.
fn api_keys_text(change: &ApiKeyChange) -> String {
    let id = |hash: &str| hash.chars().take(KEY_ID_WIDTH).collect::<String>();
    let set = |key: &NotedApiKey| {
        let groups: String = key.groups.iter().map(|it| format!(" +{it}")).collect();
        let until = key.expires.map(|seconds| {
            value::calendar(seconds.saturating_mul(SECOND), |at| format!(" until {at:.0}"))
        });
        format!("set {}{groups}{}", id(&key.sha256), until.unwrap_or_default())
    };
    let removed = change.removed.iter().map(|hash| format!("remove {}", id(hash)));
    let mut parts = Vec::from_iter(removed.chain(change.keys.iter().map(set)).take(KEYS_SHOWN));
    let others = change.removed.len() + change.keys.len() - parts.len();
    parts.extend((others > 0).then(|| format!("and {others} more")));
    value::printable(&format!("{}: {}", change.api, parts.join(", ")))
}

fn destroyed_by(index: u64, record: &Record) -> Vec<RangeInclusive<u64>> {
    match Degree::of(record.entry.entry_type).and_then(|_| Erasure::read(record)) {
        Some(erasure) => erasure.pieces.into_iter().map(|it| it..=it).collect(),
        None => Expiry::read(index, record).unwrap_or_default().pieces,
    }
}

/// Describes the first of the entries that a note destroys, if there are any.
fn destroys_text(ranges: &[RangeInclusive<u64>]) -> Option<String> {
    let text = |it: &RangeInclusive<u64>| match it.start() == it.end() {
        true => it.start().to_string(),
        false => format!("{}-{}", it.start(), it.end()),
    };
    let noun = match ranges {
        [] => return None,
        [only] if only.start() == only.end() => "entry",
        _ => "entries",
    };
    let mut parts = Vec::from_iter(ranges.iter().take(RANGES_SHOWN).map(text));
    parts.extend((ranges.len() > RANGES_SHOWN).then(|| "and more".to_owned()));
    Some(format!("{noun} {}", parts.join(", ")))
}

fn abbreviated(key: PublicKey) -> String {
    key.multibase().chars().take(CALLER_WIDTH).collect()
}

fn request(entry: &Entry, links: &[Link]) -> Origin {
    let origin = links.first().and_then(Link::layer).filter(|layer| layer.step == Step::ORIGIN);
    let forwarded = origin.and_then(ForwardedTarget::of);
    let caller = origin.map(|origin| origin.actor);
    // [MSH-16] The entries of a served message have the opcode of its inner target.
    if let Some(served) = forwarded.as_ref().filter(|_| !ForwardedTarget::is_opcode(entry.opcode)) {
        let peer = origin.and_then(|origin| origin.key(FieldIndex::AUDIENCE));
        return Origin {
            target: Some(served.inner.target().to_owned()),
            caller,
            user: None,
            attribution: None,
            peer,
        };
    }
    Origin {
        target: origin.and_then(|it| it.text(FieldIndex::TARGET)).map(str::to_owned),
        caller,
        peer: forwarded.map(|target| target.peer),
        user: request_user(links),
        attribution: Attribution::of(links),
    }
}

/// Returns the user that a shared door names, or the accounts with which the caller logged in,
/// separated by spaces. `links` are those of a request that no peer has forwarded.
pub fn request_user(links: &[Link]) -> Option<String> {
    match Door::of(links) {
        Some(Door { attribution: Some(named), .. }) => Some(named.journalled_user().to_owned()),
        Some(door) => door.user_id().map(str::to_owned),
        // [ISS-26] The admit layer names them.
        None => Some(links.get(1)?.layer()?.literal(binding::LOGIN_USER)?.to_owned()),
    }
}

/// Number of characters shown of a caller's key. The first four are the same for every key.
const CALLER_WIDTH: usize = 12;
const KEY_ID_WIDTH: usize = 8;
/// Number of API keys in a line. The JSON has all.
const KEYS_SHOWN: usize = 4;
/// Number of ranges of destroyed entries in a line. The JSON has all.
const RANGES_SHOWN: usize = 4;
