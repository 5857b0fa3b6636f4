//! Finds the inner calls of one call in a journal: `cmtp-spec/spec/43-inner-calls.md`.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_codec::inner_calls::{Child, Parents};
use cmtp_codec::journal::{Commit, Degree, Erasure, Expired, Expiry, Record, read_links};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Chain, Digest, Entry, KeyList, Link, Message, PublicKey, Seal};
use cmtp_spec::{EntryType, Opcode, SECOND, Step, limits};
use cmtp_view::{TreeCall, TreeEvidence};

use crate::{AuditError, Journal, Next};

/// Collects the descendants of one call from the commits that it is given.
pub struct DescendantSearch {
    dispatch: Digest,
    /// The keys that may have sealed a descendant. They need no trust, because F binds the layers with any key.
    sealers: BTreeSet<[u8; 32]>,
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

/// The entries without content that the node's notes account for.
#[derive(Default)]
struct Notes {
    erased: BTreeSet<u64>,
    expired: Expired,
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
    /// The journal ends before the inner calls, with this number of entries.
    #[error(
        "the archive has {0} entries, and ends before this call; export it again, and if it is still \
         too short, check with `cmtp audit verify --receipt` whether the node has lost the call"
    )]
    EndsEarlier(u64),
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
    // The node's clock may have jumped.
    let last = root.listed().last().map_or(0, |it| it.index);
    let mut search = DescendantSearch::new(dispatch, &message.seal);
    let mut notes = Notes::default();
    let mut journal = journal.past_damage();
    journal.skip_until(since.saturating_sub(skew));
    let mut is_at_end = true;
    let mut latest = 0;
    while let Some(commit) = next_commit(&mut journal)? {
        latest = latest.max(commit.time);
        if commit.time.saturating_add(skew) >= since {
            search.push(&commit);
            notes.read(&commit, &search.evidence);
        }
        if commit.time > until && commit.first > last && !search.has_open_call() {
            is_at_end = false;
            break;
        }
    }
    // An export from before the call contradicts nothing.
    let length = journal.next_index();
    let is_older = message.entry().is_some_and(|it| latest <= it.time)
        && root.entry().is_none_or(|index| index >= length);
    if is_at_end && is_older && last >= length && journal.damage().is_empty() {
        return Err(InnerCallsError::EndsEarlier(length));
    }
    let mut evidence = search.finish();
    let listed = evidence.calls.iter().chain([&root]).flat_map(TreeCall::listed);
    let listed = BTreeSet::from_iter(listed.map(|it| it.index));
    evidence.erased.retain(|index, _| listed.contains(index));
    let mut journal = journal.only_notes();
    while !is_at_end
        && !evidence.erased.keys().all(|index| notes.explain(*index))
        && let Some(commit) = next_commit(&mut journal)?
    {
        notes.read(&commit, &evidence);
    }
    // [INR-33] Anyone can remove a key from a copy.
    evidence.erased.retain(|index, (_, has_expired)| {
        *has_expired = !notes.erased.contains(index);
        notes.explain(*index)
    });
    evidence.pruned = listed.into_iter().filter(|it| journal.base().is_pruned(*it)).collect();
    evidence.is_whole = true;
    Ok(evidence)
}

impl DescendantSearch {
    /// Starts a search below the call whose dispatch layer has the hash `dispatch`, and that has `seal`.
    pub fn new(dispatch: Digest, seal: &Seal) -> Self {
        let listed = seal.keys.iter().flat_map(|list| &list.keys).map(|it| it.key.0);
        let sealers = listed.chain([seal.key.0]).collect();
        Self { dispatch, sealers, open: BTreeMap::new(), evidence: TreeEvidence::default() }
    }

    /// Reads the next commit.
    pub fn push(&mut self, commit: &Commit) {
        // After a rotation, the node seals a running call with a key that none of its layers names.
        for record in commit.pieces.iter().filter(|it| it.entry.entry_type == EntryType::KEYS) {
            let list = record.hidden.content(&record.entry.seal).map(KeyList::from_bytes);
            self.sealers.extend(list.iter().flatten().flat_map(|it| &it.keys).map(|it| it.key.0));
        }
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

    /// Forgets the descendants that have not ended, because the search stops before their next entries.
    pub fn drop_open_calls(&mut self) {
        self.open.clear();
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
        let is_sealer = |key: PublicKey| match entry.entry_type {
            EntryType::INTENT => call.chain.head() == entry.seal,
            EntryType::SEGMENT => call.chain.interim_seal(&key) == entry.seal,
            _ => call.chain.seal(&key) == entry.seal,
        };
        let actor = call.links.last().map(Link::actor);
        if !actor.into_iter().chain(self.sealers.iter().copied().map(PublicKey)).any(is_sealer) {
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

impl Notes {
    fn read(&mut self, commit: &Commit, evidence: &TreeEvidence) {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            if let Some(expiry) = Expiry::read(index, record) {
                self.expired.note(expiry);
            } else if Degree::of(record.entry.entry_type).is_some() {
                let pieces = Erasure::read(record).unwrap_or_default().pieces;
                self.erased
                    .extend(pieces.into_iter().filter(|it| evidence.erased.contains_key(it)));
            }
        }
    }

    fn explain(&self, index: u64) -> bool {
        self.erased.contains(&index) || self.expired.is_noted(index)
    }
}

fn next_commit(journal: &mut Journal) -> Result<Option<Box<Commit>>, AuditError> {
    loop {
        match journal.read()? {
            Next::Commit(commit) => return Ok(Some(commit)),
            Next::End | Next::Broken { .. } => return Ok(None),
            _ => {}
        }
    }
}
