//! A call with its inner calls (`cmtp-spec/spec/43-inner-calls.md`).

use std::collections::BTreeMap;
use std::fmt::Write;

use cmtp_codec::http::Door;
use cmtp_codec::inner_calls::{Child, Children, Malformed, Parents, dispatch_hash, is_interrupted};
use cmtp_codec::{Digest, Entry, Layer, Link, Message, Receipt};
use cmtp_spec::Status;
use serde_json::{Value, json};

use crate::http::HttpRequest;
use crate::value::{self, printable};

/// A call and its descendants, as far as some [`TreeEvidence`] has them.
#[derive(Clone, Debug)]
pub struct CallTree {
    /// The call, and then each inner call after its parent.
    rows: Vec<Row>,
    /// Whether a file is an inner call of none of the files.
    has_stray: bool,
    has_malformed_list: bool,
}

/// The messages that may be inner calls. Their layers must match their seals.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TreeEvidence {
    /// The readable messages.
    pub calls: Vec<TreeCall>,
    /// The F of each entry without content, and whether it has expired, by its index.
    pub erased: BTreeMap<u64, (Digest, bool)>,
    /// The indexes of the pruned entries that the messages list.
    pub pruned: Vec<u64>,
    /// Whether `calls` has every readable inner call of the journal, so that any other is missing.
    pub is_whole: bool,
}

/// The facts that a tree needs of one message.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TreeCall {
    /// The name of its API, or an empty string if the request is withheld.
    pub api: String,
    /// Its ancestors, if it discloses any.
    pub parents: Option<Parents>,
    /// Its first entry, if it is from a journal.
    pub begin: Option<u64>,
    /// Its entries before the latest one, if it is from a journal.
    pub earlier: Vec<Child>,
    index: Option<u64>,
    seal: Digest,
    message_id: Option<[u8; 16]>,
    /// The method, the API and the path, safe for a terminal.
    request: String,
    /// The user, or else the caller's DID.
    user: Option<String>,
    status: Status,
    dispatch: Option<Digest>,
    children: Option<Result<Children, Malformed>>,
    /// Whether `parents` may be withheld.
    may_hide_parents: bool,
    /// Whether it may have inner calls although it discloses no list.
    may_lack_list: bool,
}

#[derive(Clone, Debug)]
struct Row {
    depth: usize,
    state: State,
    index: Option<u64>,
    call: Option<TreeCall>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The call itself, or an inner call that its parent lists.
    Confirmed,
    /// It names an ancestor, and its parent has no list.
    Unconfirmed,
    NotShown,
    Erased,
    Expired,
    Pruned,
    Missing,
    Swapped,
    Unlisted,
}

impl CallTree {
    /// [INR-33] Compares `root` with `evidence`. Returns `None` if it has no sign of an inner call.
    pub fn new(root: &TreeCall, evidence: &TreeEvidence) -> Option<Self> {
        let is_stray = |call: &TreeCall| {
            let mut all = evidence.calls.iter().chain([root]).filter_map(|it| it.dispatch);
            call.parents.as_ref().is_some_and(|parents| !all.any(|it| parents.has(it)))
        };
        let mut others = evidence.calls.iter().filter(|it| it.seal != root.seal);
        let has_stray = others.any(is_stray);
        let mut tree = Self { rows: Vec::new(), has_stray, has_malformed_list: false };
        // A file may be given twice, or be in the journal too.
        let mut left = BTreeMap::from_iter(evidence.calls.iter().map(|it| (it.seal, it)));
        left.remove(&root.seal);
        let mut left = Vec::from_iter(left.into_values());
        left.sort_by_key(|it| it.index);
        tree.add(root, 0, State::Confirmed, &mut left, evidence);
        tree.has_stray &= tree.count(&[State::NotShown]) > 0;
        (tree.rows.len() > 1 || tree.has_malformed_list).then_some(tree)
    }

    /// Returns the first contradiction between a list and the evidence, as a clause.
    pub fn fault(&self) -> Option<String> {
        let of_row = |row: &Row| {
            let entry = row.index.unwrap_or_default();
            match row.state {
                State::Missing => Some(format!(
                    "the inner call at entry {entry} is missing, or that entry is another message; \
                     `cmtp audit verify` shows whether a restore has lost it"
                )),
                State::Swapped => Some(format!("entry {entry} is not the listed inner call")),
                State::Unlisted => Some(format!("entry {entry} is not in its parent's list")),
                _ => None,
            }
        };
        let other = match (self.has_malformed_list, self.has_stray) {
            (true, _) => Some("a list of inner calls is malformed"),
            (_, true) => Some("an inner call is missing, and a file is another call's inner call"),
            _ => None,
        };
        self.rows.iter().find_map(of_row).or_else(|| other.map(str::to_owned))
    }

    /// Counts the inner calls, as in `2 of 3 inner calls, 1 erased` or `2 inner calls, not shown`.
    pub fn summary(&self) -> String {
        let (shown, listed) = self.shown_and_listed();
        let all = value::count(listed as u64, "inner call", "inner calls");
        if listed == self.count(&[State::NotShown]) && listed + 1 == self.rows.len() {
            return format!("{all}, not shown");
        }
        let mut parts = Vec::from_iter((listed > 0).then(|| format!("{shown} of {all}")));
        for state in State::OTHERS {
            let count = self.count(&[state]);
            if count > 0 {
                let noun = match (parts.is_empty(), count) {
                    (false, _) => "",
                    (true, 1) => " inner call",
                    (true, _) => " inner calls",
                };
                parts.push(format!("{count} {}{noun}", state.name()));
            }
        }
        parts.join(", ")
    }

    /// Returns one line for each call, safe for a terminal. It has none if no inner call is shown.
    pub fn text(&self) -> String {
        if self.count(&[State::NotShown]) + 1 == self.rows.len() {
            return String::new();
        }
        let cells = Vec::from_iter((0..self.rows.len()).map(|at| self.cells(at)));
        let width = |column: usize| cells.iter().map(|it| it[column].chars().count()).max();
        let [first, second, third] = [0, 1, 2].map(|it| width(it).unwrap_or(0));
        let mut text = String::new();
        for [request, status, user, entry] in &cells {
            let line = format!("{request:first$}  {status:second$}  {user:third$}  {entry}");
            let _infallible = writeln!(text, "{}", line.trim_end());
        }
        text
    }

    /// Returns the counts and the calls. Each call follows its parent, and has its `depth`.
    pub fn json(&self) -> Value {
        let row = |row: &Row| {
            let call = row.call.as_ref();
            json!({
                "depth": row.depth,
                "state": row.state.name().replace(' ', "-"),
                "entry": row.index,
                "first_entry": call.and_then(|it| it.begin),
                "id": call.and_then(|it| it.message_id).map(value::message_id),
                "api": call.map(|it| &it.api),
                "request": call.map(|it| &it.request),
                "status": call.map(|it| it.status.0),
                "user": call.and_then(|it| it.user.as_ref()),
            })
        };
        let (shown, listed) = self.shown_and_listed();
        json!({
            "listed": listed,
            "shown": shown,
            "summary": self.summary(),
            "fault": self.fault(),
            "calls": self.rows.iter().map(row).collect::<Value>(),
        })
    }

    /// Adds `call` and its descendants, which it removes from `left`.
    fn add(
        &mut self,
        call: &TreeCall,
        depth: usize,
        state: State,
        left: &mut Vec<&TreeCall>,
        evidence: &TreeEvidence,
    ) {
        self.rows.push(Row { depth, state, index: call.index, call: Some(call.clone()) });
        let depth = depth + 1;
        self.has_malformed_list |= matches!(call.children, Some(Err(_)));
        for child in call.listed() {
            let found = left.iter().position(|it| it.is(child));
            match found.filter(|at| left[*at].may_be_child_of(call)) {
                Some(at) => self.add(left.remove(at), depth, State::Confirmed, left, evidence),
                None => {
                    let is_other =
                        found.is_some() || left.iter().any(|it| it.index == Some(child.index));
                    let state = if is_other { State::Swapped } else { evidence.state_of(child) };
                    self.rows.push(Row { depth, state, index: Some(child.index), call: None });
                }
            }
        }
        let Some(dispatch) = call.dispatch else { return };
        // The nearest descendant takes those below it.
        let distance = |it: &TreeCall| {
            it.parents.as_ref()?.0.iter().rev().position(|parent| parent.dispatch == dispatch)
        };
        let nearest = |left: &[&TreeCall]| {
            left.iter().enumerate().filter_map(|(at, it)| Some((distance(it)?, at))).min()
        };
        while let Some((distance, at)) = nearest(left) {
            let has_list = call.children.is_some() || !call.may_lack_list;
            let state =
                if distance == 0 && has_list { State::Unlisted } else { State::Unconfirmed };
            self.add(left.remove(at), depth, state, left, evidence);
        }
    }

    /// Returns the number of inner calls in these states.
    fn count(&self, states: &[State]) -> usize {
        self.rows.iter().skip(1).filter(|row| states.contains(&row.state)).count()
    }

    fn shown_and_listed(&self) -> (usize, usize) {
        let unlisted = self.count(&[State::Unconfirmed, State::Unlisted]);
        (self.count(&[State::Confirmed]), self.rows.len() - 1 - unlisted)
    }

    /// Returns the columns of a line: the branch with the request, the status, the user and the entry.
    fn cells(&self, at: usize) -> [String; 4] {
        let row = &self.rows[at];
        let continues = |depth: usize| {
            let mut later = self.rows[at + 1..].iter().take_while(|it| it.depth >= depth);
            later.any(|it| it.depth == depth)
        };
        let branch = |depth: usize| match (depth == row.depth, continues(depth)) {
            (true, true) => "├─ ",
            (true, false) => "└─ ",
            (false, true) => "│  ",
            (false, false) => "   ",
        };
        let branches: String = (1..=row.depth).map(branch).collect();
        let mut entry = row.index.map(|index| format!("entry {index}")).unwrap_or_default();
        let Some(call) = &row.call else {
            let request = format!("{branches}({})", row.state.name());
            return [request, String::new(), String::new(), entry];
        };
        if row.state != State::Confirmed {
            entry = format!("{entry}, {}", row.state.name());
        }
        let status =
            if call.status == Status::NONE { "open".into() } else { call.status.0.to_string() };
        let user = printable(call.user.as_deref().unwrap_or_default());
        [branches + &call.request, status, user, entry]
    }
}

impl TreeEvidence {
    /// Returns the state of a listed call that is not among `calls`.
    fn state_of(&self, child: &Child) -> State {
        match self.erased.get(&child.index) {
            Some((seal, _)) if *seal != child.seal => State::Swapped,
            Some((_, true)) => State::Expired,
            Some((_, false)) => State::Erased,
            None if self.pruned.contains(&child.index) => State::Pruned,
            None if self.is_whole => State::Missing,
            None => State::NotShown,
        }
    }
}

impl TreeCall {
    /// Reads a saved message.
    pub fn of(message: &Message) -> Self {
        let index = message.seal.receipt.as_ref().and_then(Receipt::index);
        Self::with(&message.links, index, message.seal.hash, message.entry().as_ref())
    }

    /// Reads the layers of a message up to its `entry` at `index`.
    pub fn in_journal(links: &[Link], index: u64, entry: &Entry) -> Self {
        Self::with(links, Some(index), entry.seal, Some(entry))
    }

    /// Returns the hash by which its inner calls name it, unless it can have none.
    pub fn as_parent(&self) -> Option<Digest> {
        let has_none = match &self.children {
            Some(Ok(children)) => children.0.is_empty(),
            Some(Err(_)) => false,
            None => !self.may_lack_list,
        };
        self.dispatch.filter(|_| !has_none)
    }

    /// Returns the inner calls that it lists.
    pub fn listed(&self) -> &[Child] {
        match &self.children {
            Some(Ok(children)) => &children.0,
            _ => &[],
        }
    }

    /// Returns the index of its latest entry.
    pub const fn entry(&self) -> Option<u64> {
        self.index
    }

    /// Returns the hash of its dispatch layer.
    pub const fn dispatch(&self) -> Option<Digest> {
        self.dispatch
    }

    fn with(links: &[Link], index: Option<u64>, seal: Digest, entry: Option<&Entry>) -> Self {
        let http = HttpRequest::of_links(links);
        let request = http.map(|it| printable(&format!("{} {}{}", it.method, it.api, it.path)));
        let mut statuses = links.iter().map(Link::status);
        let admit = links.get(1).and_then(Link::layer);
        let has_no_list = entry.is_none_or(|it| is_interrupted(it) || !it.ends_message());
        Self {
            api: http.map(|it| it.api.to_owned()).unwrap_or_default(),
            parents: Parents::of(links).and_then(Result::ok),
            begin: None,
            earlier: Vec::new(),
            index,
            seal,
            message_id: entry.map(|it| it.message_id),
            request: request.unwrap_or_else(|| "(request withheld)".to_owned()),
            user: match Door::of(links) {
                Some(door) => door.user_id().map(str::to_owned),
                // A withheld admit layer may be that of a door.
                None => admit.and(links.first()).map(|origin| origin.actor().to_string()),
            },
            status: statuses.rfind(|it| *it != Status::NONE).unwrap_or(Status::NONE),
            dispatch: dispatch_hash(links),
            children: Children::of(links),
            may_hide_parents: admit.is_none_or(Layer::withholds_field),
            may_lack_list: has_no_list || links.iter().any(|link| link.layer().is_none()),
        }
    }

    fn is(&self, child: &Child) -> bool {
        self.seal == child.seal && self.index.is_none_or(|it| it == child.index)
            || self.earlier.contains(child)
    }

    fn may_be_child_of(&self, parent: &Self) -> bool {
        match self.parents.as_ref().and_then(|it| it.0.last()) {
            Some(named) => Some(named.dispatch) == parent.dispatch,
            None => self.may_hide_parents,
        }
    }
}

impl State {
    /// All but `Confirmed`.
    const OTHERS: [Self; 8] = [
        Self::Unconfirmed,
        Self::NotShown,
        Self::Erased,
        Self::Expired,
        Self::Pruned,
        Self::Missing,
        Self::Swapped,
        Self::Unlisted,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Confirmed => "confirmed",
            Self::Unconfirmed => "unconfirmed",
            Self::NotShown => "not shown",
            Self::Erased => "erased",
            Self::Expired => "expired",
            Self::Pruned => "pruned",
            Self::Missing => "missing",
            Self::Swapped => "swapped",
            Self::Unlisted => "unlisted",
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use cmtp_codec::inner_calls::Parent;

    use super::*;

    fn seal(index: u8) -> Digest {
        Digest([index; 32])
    }

    /// Returns a call at the entry `path[0]`, below the calls at the other entries.
    fn call(path: &[u8], listed: Option<&[u8]>) -> TreeCall {
        let parent =
            |it: &u8| Parent { api: "a".to_owned(), message_id: [0; 16], dispatch: seal(*it) };
        let parents = Vec::from_iter(path[1..].iter().rev().map(parent));
        let child = |it: &u8| Child { index: u64::from(*it), seal: seal(*it) };
        TreeCall {
            api: "a".to_owned(),
            parents: (!parents.is_empty()).then_some(Parents(parents)),
            begin: None,
            earlier: Vec::new(),
            index: Some(path[0].into()),
            seal: seal(path[0]),
            message_id: None,
            request: format!("POST a/{}", path[0]),
            user: Some("service/a".to_owned()),
            status: Status::OK,
            dispatch: Some(seal(path[0])),
            children: listed.map(|it| Ok(Children(it.iter().map(child).collect()))),
            may_hide_parents: false,
            may_lack_list: listed.is_none(),
        }
    }

    fn files(paths: &[&[u8]]) -> TreeEvidence {
        let calls = paths.iter().map(|path| call(path, None)).collect();
        TreeEvidence { calls, ..TreeEvidence::default() }
    }

    fn journal(paths: &[&[u8]]) -> TreeEvidence {
        TreeEvidence { is_whole: true, ..files(paths) }
    }

    /// [INR-33]
    #[test]
    fn each_listed_call_is_found_or_explained() {
        let erased = |seal, has_expired| TreeEvidence {
            erased: [(2, (seal, has_expired))].into(),
            ..journal(&[&[1, 9]])
        };
        let mut swapped = journal(&[&[1, 9], &[2, 9]]);
        swapped.calls[1].seal = Digest::ZERO;
        let pruned = TreeEvidence { pruned: vec![2], ..journal(&[&[1, 9]]) };
        let table = [
            (files(&[]), "2 inner calls, not shown", false),
            (files(&[&[1, 9]]), "1 of 2 inner calls, 1 not shown", false),
            (files(&[&[1, 9], &[1, 9], &[2, 9], &[5, 8]]), "2 of 2 inner calls", false),
            (files(&[&[1, 9], &[5, 8]]), "1 of 2 inner calls, 1 not shown", true),
            (files(&[&[1, 9], &[5, 8], &[8]]), "1 of 2 inner calls, 1 not shown", false),
            (journal(&[&[1, 9]]), "1 of 2 inner calls, 1 missing", true),
            (journal(&[&[1, 9], &[2, 8]]), "1 of 2 inner calls, 1 swapped", true),
            (journal(&[&[1, 9], &[2, 9], &[3, 9]]), "2 of 2 inner calls, 1 unlisted", true),
            (journal(&[&[1, 9], &[2, 9], &[3, 7, 9]]), "2 of 2 inner calls, 1 unconfirmed", false),
            (swapped, "1 of 2 inner calls, 1 swapped, 1 unlisted", true),
            (erased(seal(2), false), "1 of 2 inner calls, 1 erased", false),
            (erased(seal(2), true), "1 of 2 inner calls, 1 expired", false),
            (erased(seal(3), false), "1 of 2 inner calls, 1 swapped", true),
            (pruned, "1 of 2 inner calls, 1 pruned", false),
        ];
        for (row, (evidence, summary, is_invalid)) in table.into_iter().enumerate() {
            let tree = CallTree::new(&call(&[9], Some(&[1, 2])), &evidence).unwrap();
            assert_eq!(tree.summary(), summary, "{row}");
            assert_eq!(tree.fault().is_some(), is_invalid, "{row}");
        }
        assert!(CallTree::new(&call(&[9], Some(&[])), &journal(&[])).is_none());
        let crashed = CallTree::new(&call(&[9], None), &journal(&[&[1, 9], &[2, 1, 9]])).unwrap();
        assert_eq!(crashed.summary(), "2 unconfirmed inner calls");
        assert_eq!(crashed.fault(), None);
    }

    #[test]
    fn the_text_has_each_call_below_its_parent() {
        let mut evidence = files(&[&[1, 2, 9]]);
        evidence.calls.push(call(&[2, 9], Some(&[1])));
        let text = CallTree::new(&call(&[9], Some(&[2, 3])), &evidence).unwrap().text();
        let lines = [
            "POST a/9        200  service/a  entry 9",
            "├─ POST a/2     200  service/a  entry 2",
            "│  └─ POST a/1  200  service/a  entry 1",
            "└─ (not shown)                  entry 3",
        ];
        assert_eq!(Vec::from_iter(text.lines()), lines);
    }
}
