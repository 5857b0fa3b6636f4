//! Reassembly of selected messages from a journal.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::str::FromStr;

use anyhow::anyhow;
use bytes::{Bytes, BytesMut};
use cmtp_client::audit::search::{Content, Names, Request};
use cmtp_client::program::Progress;
use cmtp_client::text::{self, PROOF_LINK};
use cmtp_client_audit::archive::{ArchiveError, Seeker, Start};
use cmtp_codec::journal::{
    Commit, Masked, MessageReader, Record, RecordedSetting, Sealers, SettingReader,
};
use cmtp_codec::log::log_origin;
use cmtp_codec::{Frame, KeyList, Link};
use cmtp_spec::EntryType;
use uuid::Uuid;

use crate::commands::audit::bucket::{self, NodeChoice};
use crate::commands::audit::commits::{Commits, Source};
use crate::commands::audit::show::note::Note;
use crate::exit::{Failure, Outcome};
use crate::terminal::say;

/// A message whose records match their entries.
pub(super) struct Found {
    pub(super) request: Request,
    /// All layers that remain, with the texts of masked parts.
    pub(super) links: Vec<Link>,
    /// Whether `*` replaces a secret in them.
    pub(super) is_masked: bool,
    /// Whether only the display has the stars, and `stored` has the secret.
    pub(super) has_clear_secret: bool,
    /// The message as a file, unless it has not ended or nothing remains of it.
    pub(super) stored: Option<Bytes>,
}

/// A message as the user names it.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    Entry(u64),
    /// Every message with this id, or the one at the entry that a link names.
    Id(Uuid, Option<u64>),
}

/// A [`Wanted`] message, and its node in a fleet.
#[derive(Clone, Copy)]
pub(super) struct WantedAt(pub(super) Wanted, pub(super) Option<u32>);

impl FromStr for WantedAt {
    type Err = &'static str;

    fn from_str(typed: &str) -> Result<Self, Self::Err> {
        let numbered = text::value(typed).split_once('/');
        if let Some((node, entry)) = numbered.and_then(|(node, it)| Some((node.parse().ok()?, it)))
        {
            return Ok(Self(entry.parse()?, Some(node)));
        }
        // [FLT-10] A fleet's link has the node's number after the entry.
        let name = typed.split_once(PROOF_LINK).and_then(|(_, name)| name.get(..96));
        let name = name.filter(|name| name.bytes().all(|byte| byte.is_ascii_hexdigit()));
        Ok(Self(typed.parse()?, name.and_then(|name| u32::from_str_radix(&name[56..64], 16).ok())))
    }
}

impl FromStr for Wanted {
    type Err = &'static str;

    fn from_str(typed: &str) -> Result<Self, Self::Err> {
        let expected = "expected the number of an entry, a message ID, or the link in cmtp-proof";
        let Some((_, name)) = text::value(typed).split_once(PROOF_LINK) else {
            let id = Uuid::try_parse(text::value(typed)).map(|id| Self::Id(id, None));
            return id.or_else(|_| text::number(typed).map(Self::Entry)).or(Err(expected));
        };
        let id = name.get(..32).and_then(|id| Uuid::try_parse(id).ok()).ok_or(expected)?;
        // The node's own link continues with the number of its log, the entry and a MAC. A door's is shorter.
        let index = name.get(..88).and_then(|name| u64::from_str_radix(name.get(40..56)?, 16).ok());
        Ok(Self::Id(id, index))
    }
}

/// The state of the pass that collects the records.
struct Collector {
    commits: Commits,
    names: Names,
    sealers: Sealers,
    log: u32,
    /// The newest key list.
    keys: Option<KeyList>,
    /// The wanted messages by their first entry. A value is `None` until that entry is read.
    messages: BTreeMap<u64, Option<(Request, MessageReader)>>,
}

/// Returns the messages that have these entries, each once, in the order of the journal. `seeker` reads
/// `source`, if that is in S3. Adds each wanted `config` or `policy` entry to `notes`.
pub(super) fn find(
    source: &Source,
    seeker: Option<&mut Seeker>,
    wanted: &[Wanted],
    notes: &mut Vec<Note>,
) -> Outcome<Vec<Found>> {
    if let Some(seeker) = seeker
        && let Some(begins) = seek_first_entries(source, seeker, wanted, notes)?
    {
        let mut found = Vec::new();
        let mut commits =
            Commits::of_archive(seeker.archive().clone(), Rc::new(Progress::new(None)));
        for begin in begins {
            let mut collector = Collector::new(commits, [begin]);
            collector.seek(seeker, begin)?;
            found.extend(collector.finish()?);
            commits = collector.commits;
        }
        return Ok(found);
    }
    notes.clear();
    let begins = first_entries(source, &entries_of(source, wanted)?, notes)?;
    if begins.is_empty() {
        return Ok(Vec::new());
    }
    let mut collector = Collector::new(Commits::open(source)?, begins);
    let read = collector.run();
    collector.commits.warn_of_damage();
    read?;
    collector.finish()
}

/// [ARC-21] Like [`first_entries`], with few downloads. Returns `None` if the whole archive must be read.
fn seek_first_entries(
    source: &Source,
    seeker: &mut Seeker,
    wanted: &[Wanted],
    notes: &mut Vec<Note>,
) -> Outcome<Option<BTreeSet<u64>>> {
    let archive = seeker.archive();
    if !archive.reads_keys() || archive.heads(0, 1).map_err(bucket::failure)?.is_empty() {
        return Ok(None);
    }
    let mut begins = BTreeSet::new();
    for wanted in wanted {
        let (Wanted::Entry(index) | Wanted::Id(_, Some(index))) = *wanted else { return Ok(None) };
        let commit = seeker.commit(index).map_err(bucket::failure)?;
        let record =
            commit.as_ref().and_then(|it| it.pieces.get(usize::try_from(index - it.first).ok()?));
        if let Wanted::Id(id, _) = wanted
            && record.is_none_or(|it| it.entry.message_id != id.into_bytes())
        {
            return Err(no_message(source, id));
        }
        let record = record
            .ok_or_else(|| anyhow!("{}: there is no entry {index}", source.path.display()))?;
        // A difference needs the versions before it.
        if record.entry.is_difference() {
            return Ok(None);
        }
        begins.extend(begin_of(index, record, SettingReader::default().read(record), notes)?);
    }
    Ok(Some(begins))
}

fn no_message(source: &Source, id: &Uuid) -> Failure {
    let path = source.path.display();
    anyhow!("{path}: there is no message {id}; if a restore lost it, try a subdirectory before-restore-TIME").into()
}

/// Returns the first entry of the message that the entry `index` belongs to, or adds it to `notes`.
fn begin_of(
    index: u64,
    record: &Record,
    setting: Option<RecordedSetting>,
    notes: &mut Vec<Note>,
) -> Outcome<Option<u64>> {
    if let Some(setting) = setting {
        notes.push(Note::new(index, record.entry, setting)?);
        return Ok(None);
    }
    let entry_type = record.entry.entry_type;
    record.entry.is_of_message().then_some(Some(record.begin)).ok_or_else(|| {
        Failure::usage(anyhow!(
            "entry {index} is the node's own record of type {entry_type}, not a message; find one with `cmtp audit search`"
        ))
    })
}

/// Returns the node of a fleet that has the first of `wanted`, if that is a message ID.
pub(super) fn node_with(source: &Source, wanted: &[Wanted]) -> Outcome<Option<NodeChoice>> {
    let Some(&Wanted::Id(id, _)) = wanted.first() else { return Ok(None) };
    let Some(fleet) = source.in_bucket()?.filter(|it| it.nodes.len() > 1) else { return Ok(None) };
    let mut found = Vec::new();
    for node in fleet.nodes {
        let did = node.did;
        let mut commits = Commits::of_archive(node.without_keys(), Rc::new(Progress::new(None)));
        while let Some(commit) = commits.read()? {
            if commit.pieces.iter().any(|it| it.entry.message_id == id.into_bytes()) {
                found.push(did);
                break;
            }
        }
    }
    let path = source.path.display();
    match found[..] {
        [did] => Ok(Some(NodeChoice::Did(did))),
        [] => Err(anyhow!("{path}: there is no message {id}").into()),
        [did, ..] => {
            Err(anyhow!("{path}: several nodes have {id}; choose one, as with --node {did}").into())
        }
    }
}

/// Returns an entry of each wanted message.
fn entries_of(source: &Source, wanted: &[Wanted]) -> Outcome<Vec<u64>> {
    let mut entries = Vec::new();
    let mut ids = BTreeMap::new();
    for wanted in wanted {
        match *wanted {
            Wanted::Entry(index) => entries.push(index),
            Wanted::Id(id, index) => _ = ids.insert(id, (index, false)),
        }
    }
    if ids.is_empty() {
        return Ok(entries);
    }
    let mut commits = Commits::open(source)?;
    while let Some(commit) = commits.read()? {
        for (index, record) in
            (commit.first..).zip(&commit.pieces).filter(|(_, it)| it.entry.is_of_message())
        {
            if let Some((linked, is_found)) =
                ids.get_mut(&Uuid::from_bytes(record.entry.message_id))
                && linked.is_none_or(|linked| linked == index)
            {
                entries.push(index);
                *is_found = true;
            }
        }
    }
    let Some((id, _)) = ids.iter().find(|(_, (_, is_found))| !is_found) else { return Ok(entries) };
    Err(commits.unless_damaged(no_message(source, id)))
}

/// Returns the first entry of the message that each entry belongs to.
fn first_entries(source: &Source, entries: &[u64], notes: &mut Vec<Note>) -> Outcome<Vec<u64>> {
    let (mut commits, path) = (Commits::open(source)?, source.path.display());
    if !commits.journal.has_keys() {
        let keys = bucket::keys_option(commits.journal.archive());
        return Err(
            anyhow!("{path}: messages can't be read without their keys; pass {keys}").into()
        );
    }
    let (mut wanted, mut begins) = (entries.to_vec(), Vec::new());
    wanted.sort_unstable_by(|left, right| right.cmp(left));
    wanted.dedup();
    let mut settings = SettingReader::default();
    while let Some(&next) = wanted.last() {
        if commits.journal.base().is_pruned(next) {
            return Err(commits.unless_damaged(anyhow!("{path}: entry {next} is gone").into()));
        }
        let Some(commit) = commits.read()? else {
            let last = commits.journal.next_index().saturating_sub(1);
            let missing = anyhow!("{path}: there is no entry {next}; the last one is {last}");
            return Err(commits.unless_damaged(missing.into()));
        };
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            let setting = settings.read(record);
            if wanted.pop_if(|next| *next == index).is_some() {
                begins.extend(begin_of(index, record, setting, notes)?);
            }
        }
    }
    Ok(begins)
}

impl Collector {
    fn new(commits: Commits, begins: impl IntoIterator<Item = u64>) -> Self {
        let sealers = Sealers::new(commits.journal.node());
        let messages = begins.into_iter().map(|it| (it, None)).collect();
        Self { commits, names: Names::default(), sealers, log: 0, keys: None, messages }
    }

    fn finish(&mut self) -> Outcome<Vec<Found>> {
        let found = std::mem::take(&mut self.messages).into_iter().map(|(begin, message)| {
            let (request, mut reader) = message.ok_or_else(|| {
                Failure::invalid(anyhow!(
                    "no message starts at entry {begin}; run `cmtp audit verify`"
                ))
            })?;
            let mut links = reader.links().to_vec();
            Masked::show(reader.masked(), &mut links, 0);
            let is_masked = !reader.masked().is_empty();
            let mut file = BytesMut::new();
            let stored = reader.write_proof(self.keys.as_ref(), &mut file).map(|seal| {
                Frame::Seal(Box::new(seal)).encode(&mut file);
                file.freeze()
            });
            Ok(Found { request, links, is_masked, has_clear_secret: false, stored })
        });
        found.collect()
    }

    /// Reads only the commits that the message `begin` needs.
    fn seek(&mut self, seeker: &mut Seeker, begin: u64) -> Outcome<()> {
        let start = seeker.start_at(begin).map_err(bucket::failure)?;
        start.notes.iter().try_for_each(|commit| self.read(commit))?;
        let mut next = start.index;
        while !self.has_all() {
            let skipped = if next > begin { seeker.skip(begin, next) } else { Ok(next) };
            if let Some(later) = Some(skipped.map_err(bucket::failure)?).filter(|it| *it > next) {
                next = later;
                continue;
            }
            let Some(commit) = seeker.commit_from(next).map_err(bucket::failure)? else { break };
            self.read(&commit)?;
            next = commit.first + commit.pieces.len() as u64;
        }
        if let Err(error) = self.seek_last_keys(seeker) {
            say!("cmtp: warning: {error}");
        }
        Ok(())
    }

    /// Reads the archive's end, because a later key list may mark the key that sealed a message.
    fn seek_last_keys(&mut self, seeker: &mut Seeker) -> Result<(), ArchiveError> {
        let Start { notes, mut index } = seeker.last_start()?;
        let mut keys = notes.iter().filter_map(|it| last_key_list(it)).next_back();
        while let Some(commit) = seeker.commit_from(index)? {
            keys = last_key_list(&commit).or(keys);
            index = commit.first + commit.pieces.len() as u64;
        }
        self.keys = keys.or(self.keys.take());
        Ok(())
    }

    /// Reads to the end, because a later key list may mark the key that sealed a message.
    fn run(&mut self) -> Outcome<()> {
        loop {
            match self.commits.read() {
                Ok(Some(mut commit)) => {
                    self.commits
                        .check_keys(&mut commit, |it| self.messages.contains_key(&it.begin));
                    self.read(&commit)?;
                }
                Ok(None) => return Ok(()),
                Err(failure) if self.has_all() => {
                    self.commits.progress.suspend(|| say!("cmtp: warning: {failure}"));
                    return Ok(());
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    fn has_all(&self) -> bool {
        let mut messages = self.messages.values();
        messages.all(|it| it.as_ref().is_some_and(|(request, _)| request.entry.ends_message()))
    }

    fn read(&mut self, commit: &Commit) -> Outcome<()> {
        self.log = commit.opened_log().unwrap_or(self.log);
        self.sealers.take(commit);
        self.keys = last_key_list(commit).or(self.keys.take());
        for (offset, (index, record)) in (commit.first..).zip(&commit.pieces).enumerate() {
            self.names.learn(index, record);
            let slot = self.messages.get_mut(&record.begin);
            let Some(slot) = slot.filter(|_| record.entry.is_of_message()) else { continue };
            if record.begin == index {
                let has_keys = self.commits.journal.has_keys();
                let content = Content::of(record, has_keys, || self.commits.is_expired(index));
                let request = Request::new(index, record, &self.names, content);
                *slot = Some((request, MessageReader::new(Vec::new())));
            }
            let Some((request, reader)) = slot else { continue };
            if record.begin != index {
                request.extend(index, record);
            }
            let origin = log_origin(&self.commits.journal.node(), self.log);
            let Some(receipt) = commit.receipt(&origin, offset) else { continue };
            reader.sealed_by(self.sealers.at(commit.time));
            reader.push_left(record, receipt).map_err(|error| {
                Failure::invalid(anyhow!(
                    "entry {index}: {error}; check that the keys belong to this archive, and run `cmtp audit verify`"
                ))
            })?;
        }
        Ok(())
    }
}

fn last_key_list(commit: &Commit) -> Option<KeyList> {
    let mut lists = commit.pieces.iter().rev().filter(|it| it.entry.entry_type == EntryType::KEYS);
    lists.find_map(|it| KeyList::from_bytes(it.hidden.content(&it.entry.seal)?).ok())
}
