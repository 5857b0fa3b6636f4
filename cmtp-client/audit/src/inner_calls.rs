//! Finds the inner calls of one call in a journal: `cmtp-spec/spec/43-inner-calls.md`.

use std::collections::BTreeMap;

use cmtp_codec::inner_calls::{Child, Parents};
use cmtp_codec::journal::{Commit, Expired, Expiry, Record, read_links};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Chain, Digest, Entry, Link, Message, PublicKey};
use cmtp_spec::{EntryType, Opcode, SECOND, Step, limits};
use cmtp_view::{TreeCall, TreeEvidence};

use crate::{AuditError, Journal, Next};

/// Collects the descendants of one call from the commits that it is given.
pub struct DescendantSearch {
    dispatch: Digest,
    /// The descendants that have not ended, by their first entry.
    open: BTreeMap<u64, OpenCall>,
    evidence: TreeEvidence,
}

struct OpenCall {
    chain: Chain,
    links: Vec<Link>,
    earlier: Vec<Child>,
    /// Its latest entry, with the index.
    latest: Option<(u64, Entry)>,
}

/// An error from [`find_inner_calls`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InnerCallsError {
    /// The journal was opened without its record keys.
    #[error("the archive's records need their keys: --keys FILE")]
    NoKeys,
    /// The journal is not that of the node that served the call.
    #[error("the archive is that of {0}, which did not serve this call")]
    OtherNode(PublicKey),
    /// The journal can't be read.
    #[error(transparent)]
    Journal(#[from] AuditError),
}

/// [INR-33] Returns what `journal` has of the inner calls of `message`, which `node` has sealed.
///
/// # Errors
/// [`InnerCallsError`] if the journal can't have them. Damage only makes them count as missing.
pub fn find_inner_calls(
    message: &Message,
    node: Option<PublicKey>,
    journal: Journal,
) -> Result<TreeEvidence, InnerCallsError> {
    if !journal.has_keys() {
        return Err(InnerCallsError::NoKeys);
    }
    let server = message.origin().and_then(ForwardedTarget::of).map(|it| it.peer).or(node);
    if server.is_some_and(|it| it != journal.node()) {
        return Err(InnerCallsError::OtherNode(journal.node()));
    }
    let root = TreeCall::of(message);
    let dispatched = message.links.iter().find(|link| link.step() == Step::DISPATCH);
    let Some((dispatch, since)) = root.dispatch().zip(dispatched.map(Link::time)) else {
        return Ok(TreeEvidence::default());
    };
    let skew = limits::CLOCK_SKEW_MAX * SECOND;
    let until = message.entry().map_or(u64::MAX, |it| it.time.saturating_add(skew));
    // Only the listed entries are certain if the node's clock has jumped.
    let first = root.listed().first().map_or(u64::MAX, |it| it.index);
    let last = root.listed().last().map_or(0, |it| it.index);
    let mut search = DescendantSearch::new(dispatch);
    let mut expired = Expired::default();
    let mut journal = journal.past_damage();
    loop {
        let commit = match journal.read()? {
            Next::Commit(commit) => commit,
            Next::End | Next::Broken { .. } => break,
            _ => continue,
        };
        let is_past = commit.time > until && commit.first > last && !search.has_open_call();
        let has_begun = commit.time.saturating_add(skew) >= since || journal.next_index() > first;
        if has_begun && !is_past {
            search.push(&commit);
        } else if is_past && search.evidence.erased.is_empty() {
            break;
        }
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            if let Some(expiry) = Expiry::read(index, record).filter(|_| has_begun) {
                expired.note(expiry);
            }
        }
    }
    let mut evidence = search.finish();
    for (index, (_, has_expired)) in &mut evidence.erased {
        *has_expired = expired.is_noted(*index);
    }
    let listed = evidence.calls.iter().chain([&root]).flat_map(TreeCall::listed);
    let pruned = listed.map(|it| it.index).filter(|it| journal.base().is_pruned(*it)).collect();
    evidence.pruned = pruned;
    evidence.is_whole = true;
    Ok(evidence)
}

impl DescendantSearch {
    /// Starts a search below the call whose dispatch layer has the hash `dispatch`.
    pub fn new(dispatch: Digest) -> Self {
        Self { dispatch, open: BTreeMap::new(), evidence: TreeEvidence::default() }
    }

    /// Reads the next commit.
    pub fn push(&mut self, commit: &Commit) {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            let entry = &record.entry;
            if !entry.is_of_message() || !matches!(entry.opcode, Opcode::S | Opcode::SW) {
                continue;
            }
            let open = self.open.remove(&record.begin);
            if !record.hidden.keys.has_content() {
                self.evidence.erased.insert(index, (entry.seal, false));
            } else if let Some(call) = self.extend(open, index, record) {
                if entry.ends_message() {
                    self.evidence.calls.extend(call.finish(record.begin));
                } else {
                    self.open.insert(record.begin, call);
                }
            }
        }
    }

    /// Returns whether a descendant has not ended. After a crash, it may end later than its parent.
    pub fn has_open_call(&self) -> bool {
        !self.open.is_empty()
    }

    /// Returns the descendants whose layers match their entries, and the entries without content.
    pub fn finish(self) -> TreeEvidence {
        let Self { open, mut evidence, .. } = self;
        evidence.calls.extend(open.into_iter().filter_map(|(begin, call)| call.finish(begin)));
        evidence
    }

    /// Adds a record to its message. Returns `None` unless that is a descendant, and the record matches its entry.
    fn extend(&self, open: Option<OpenCall>, index: u64, record: &Record) -> Option<OpenCall> {
        let entry = &record.entry;
        let mut call = open.or_else(|| (record.begin == index).then(OpenCall::new))?;
        let links = read_links(record.hidden.content(&entry.seal)?, call.chain.length()).ok()?;
        if record.begin == index && !Parents::of(&links)?.ok()?.has(self.dispatch) {
            return None;
        }
        for link in &links {
            call.chain.push(link).ok()?;
        }
        call.links.extend(links);
        // The node writes every layer of an inner call, and seals with the key of one.
        let is_sealer = |link: &Link| match entry.entry_type {
            EntryType::INTENT => call.chain.head() == entry.seal,
            EntryType::SEGMENT => call.chain.interim_seal(&link.actor()) == entry.seal,
            _ => call.chain.seal(&link.actor()) == entry.seal,
        };
        if !call.links.iter().rev().any(is_sealer) {
            return None;
        }
        let before = call.latest.replace((index, *entry));
        call.earlier.extend(before.map(|(index, entry)| Child { index, seal: entry.seal }));
        Some(call)
    }
}

impl OpenCall {
    fn new() -> Self {
        Self { chain: Chain::default(), links: Vec::new(), earlier: Vec::new(), latest: None }
    }

    fn finish(self, begin: u64) -> Option<TreeCall> {
        let (index, entry) = self.latest?;
        let mut call = TreeCall::in_journal(&self.links, index, &entry);
        call.begin = Some(begin);
        call.earlier = self.earlier;
        Some(call)
    }
}
