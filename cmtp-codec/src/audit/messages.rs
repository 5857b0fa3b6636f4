//! Verification of messages whose records are interleaved in the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_spec::{EntryType, Opcode, SECOND, Step, limits};

use crate::audit::calls::CallFacts;
use crate::audit::changes;
use crate::audit::erased::Erased;
use crate::audit::finding::{Finding, What};
use crate::audit::gaps::Gaps;
use crate::audit::inner_calls::{TreeEntry, Trees};
use crate::audit::peer_keys::PeerKeys;
use crate::audit::summary::{Grades, Summary};
use crate::chain::Link;
use crate::hash::Digest;
use crate::http::Door;
use crate::journal::{
    Base, EncryptionKeys, Masked, MaskedCheck, Record, RecordError, read_links, redacted,
};
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::mesh::{FORWARDED_LAYERS, is_served};
use crate::message::{Deviation, Grade, Invalid, Place, ProcessVerdict};
use crate::receipt::{Entry, KnownStatements, Receipt};
use crate::seal::Seal;
use crate::trust::Verified;
use crate::verify::Verifier;

/// The open messages, keyed by the index of their first entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct Messages {
    open: BTreeMap<u64, OpenMessage>,
    trees: Trees,
}

#[derive(Clone, Debug)]
struct OpenMessage {
    entry_type: EntryType,
    opcode: Opcode,
    message_id: [u8; 16],
    /// The time of the latest entry.
    time: u64,
    content_erased: bool,
    cores_erased: bool,
    /// `None` once verification has stopped, because keys are missing or a check failed.
    check: Option<MessageCheck>,
    /// The result of `check`, if that has run ahead.
    sound: Option<SoundMessage>,
}

/// What the summary counts of a message without findings.
#[derive(Clone, Debug)]
pub(crate) struct SoundMessage {
    facts: CallFacts,
    grades: Grades,
    signer: Option<OtherSigner>,
    is_signed_by_forwarder: bool,
}

#[derive(Clone, Debug)]
struct MessageCheck {
    verifier: Verifier,
    facts: CallFacts,
    grades: Grades,
    /// The signer of the origin, unless it is known to be the caller.
    signer: Option<OtherSigner>,
    /// Whether the message has a signed forward layer.
    is_signed_by_forwarder: bool,
    /// The first layer that is much older than its entry.
    skew: Option<Finding>,
    masked: MaskedCheck,
}

#[derive(Clone, Copy, Debug)]
enum OtherSigner {
    Door,
    Node,
    Erased,
}

impl OtherSigner {
    /// Returns who attests the origin of the message that begins with `links`, unless it has the
    /// grade of a caller's origin.
    fn of(links: &[Link], is_trusted: bool) -> Option<Self> {
        let [origin, admit, ..] = links else { return None };
        if admit.layer().is_none() {
            return origin.is_signed().then_some(Self::Erased);
        }
        // [DOR-22] Only the seal attests an unsigned origin.
        let is_attested = Door::is_sender(links) && (origin.is_signed() || is_trusted);
        is_attested.then(|| if Door::is_in_node(links) { Self::Node } else { Self::Door })
    }
}

/// The sealing key and the auditor's knowledge of the node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SealContext<'a> {
    pub(crate) key: PublicKey,
    pub(crate) root: PublicKey,
    pub(crate) keys: Option<&'a Arc<Verified<KeyList>>>,
    pub(crate) known: &'a Arc<KnownStatements>,
    pub(crate) peer_keys: &'a PeerKeys,
    /// Whether the auditor trusts the node's root key.
    pub(crate) is_trusted: bool,
    /// Whether the records and their encryption keys are available.
    pub(crate) reads_records: bool,
}

/// The results that the messages add to.
pub(crate) struct Tally<'a> {
    pub(crate) erased: &'a mut Erased,
    pub(crate) gaps: &'a mut Gaps,
    pub(crate) summary: &'a mut Summary,
}

/// A record with its log index and receipt (R0).
pub(crate) struct LoggedRecord<'a> {
    pub(crate) index: u64,
    pub(crate) record: &'a Record,
    pub(crate) receipt: Receipt,
    /// Whether the entry differs from the log's leaf. If so, the record is not checked further.
    pub(crate) is_mismatch: bool,
    /// F of the preceding `changes` entry, if any.
    pub(crate) changes: Option<Digest>,
}

impl Messages {
    /// Checks the next record. `sound` is the result of [`Self::push_ahead`] for the message that begins with it.
    pub(crate) fn push(
        &mut self,
        logged: &LoggedRecord<'_>,
        context: SealContext<'_>,
        sound: Option<SoundMessage>,
        base: &Base,
        tally: Tally<'_>,
    ) -> Vec<Finding> {
        let (index, entry, begin) = (logged.index, &logged.record.entry, logged.record.begin);
        let mut open = match self.open.remove(&begin) {
            Some(open) => open,
            None if begin == index => OpenMessage::new(entry, context, sound),
            None if logged.is_mismatch => return Vec::new(),
            None => return vec![Finding::at(index, What::NoBeginning)],
        };
        open.time = entry.time;
        let mut findings = open.check_entry(logged);
        if logged.is_mismatch || !findings.is_empty() {
            (open.check, open.sound) = (None, None);
        } else if context.reads_records {
            let was_counted = open.skew().is_some();
            findings.extend(open.read(logged, context));
            if let Some(skew) = open.skew().filter(|_| !was_counted) {
                tally.summary.clock_behind += 1;
                tally.summary.first_skew.get_or_insert_with(|| skew.clone());
            }
            if open.content_erased || open.cores_erased {
                tally.gaps.add_destroyed(index, logged.record);
            } else if let Some(facts) = open.facts().filter(|_| begin == index) {
                tally.gaps.begin(index, entry.time, facts);
            }
        }
        let is_readable = !open.content_erased && !open.cores_erased;
        let facts = open.facts().filter(|_| is_readable).map(|it| &it.tree);
        let pruned_until = tally.summary.pruned.map(|it| it.time);
        findings.extend(
            self.trees.push(TreeEntry { index, begin, entry, facts, pruned_until }, |child| {
                base.is_pruned(child.index) || tally.erased.has(child.index, &child.seal)
            }),
        );
        if !entry.ends_message() {
            self.open.insert(begin, open);
            return findings;
        }
        let ended = open.end(logged, context, tally);
        findings.extend(ended);
        findings
    }

    /// Like [`Self::push`], but only returns the message that the record ends, if there is nothing to report about it.
    pub(crate) fn push_ahead(
        &mut self,
        logged: &LoggedRecord<'_>,
        context: SealContext<'_>,
    ) -> Option<SoundMessage> {
        let (entry, begin) = (&logged.record.entry, logged.record.begin);
        let new = || (begin == logged.index).then(|| OpenMessage::new(entry, context, None));
        let mut open = self.open.remove(&begin).or_else(new)?;
        let is_sound = open.check_entry(logged).is_empty() && open.read(logged, context).is_none();
        if !is_sound || open.skew().is_some() {
            return None;
        }
        if !entry.ends_message() {
            self.open.insert(begin, open);
            return None;
        }
        open.check?.seal(logged, context).ok()
    }

    /// Returns a finding for each intent that is overdue at log time `time`.
    pub(crate) fn overdue(&self, time: u64) -> impl Iterator<Item = Finding> {
        // [AUD-7] An intent is overdue once its message has had no entry for `id-window`.
        let is_overdue = move |open: &OpenMessage| {
            open.entry_type == EntryType::INTENT
                && open.time.saturating_add(limits::ID_WINDOW * SECOND) < time
        };
        let overdue = self.open.iter().filter(move |(_, open)| is_overdue(open));
        overdue.map(|(begin, _)| Finding::at(*begin, What::NoOutcome))
    }

    pub(crate) fn is_open(&self, begin: u64) -> bool {
        self.open.contains_key(&begin)
    }

    pub(crate) fn open(&self) -> u64 {
        self.open.len() as u64
    }
}

impl OpenMessage {
    fn new(entry: &Entry, context: SealContext<'_>, sound: Option<SoundMessage>) -> Self {
        let root = context.keys.map(|_| context.root);
        let verifier = || {
            Verifier::new(root, context.keys.cloned())
                .knowing(Arc::clone(context.known))
                .sealed_by(context.key)
        };
        let check = || MessageCheck {
            verifier: verifier(),
            facts: CallFacts::default(),
            grades: Grades::default(),
            signer: None,
            is_signed_by_forwarder: false,
            skew: None,
            masked: MaskedCheck::default(),
        };
        Self {
            entry_type: entry.entry_type,
            opcode: entry.opcode,
            message_id: entry.message_id,
            time: entry.time,
            content_erased: false,
            cores_erased: false,
            check: (context.reads_records && sound.is_none()).then(check),
            sound,
        }
    }

    fn facts(&self) -> Option<&CallFacts> {
        self.check.as_ref().map(|it| &it.facts).or(self.sound.as_ref().map(|it| &it.facts))
    }

    fn skew(&self) -> Option<&Finding> {
        self.check.as_ref()?.skew.as_ref()
    }

    /// Runs the checks that need only the entry, not the record's content.
    fn check_entry(&self, logged: &LoggedRecord<'_>) -> Vec<Finding> {
        let (index, entry) = (logged.index, &logged.record.entry);
        let is_first = logged.record.begin == index;
        let mut findings = Vec::new();
        // [AUD-7] All records of a message MUST have the same ID and opcode.
        if (self.opcode, self.message_id) != (entry.opcode, entry.message_id) {
            findings.push(Finding::at(index, What::OtherBeginning));
        }
        // [AUD-7] An intent MUST end with an outcome, and a later outcome MUST end an intent.
        let is_outcome = entry.entry_type == EntryType::OUTCOME;
        let ends = entry.ends_message() && !is_first;
        if ends && is_outcome != (self.entry_type == EntryType::INTENT) {
            findings.push(Finding::at(index, What::NoIntent));
        }
        findings
    }

    /// Decrypts and verifies the record's layers.
    fn read(&mut self, logged: &LoggedRecord<'_>, context: SealContext<'_>) -> Option<Finding> {
        let hidden = &logged.record.hidden;
        self.content_erased |= hidden.keys.content() == EncryptionKeys::DESTROYED;
        self.cores_erased |= hidden.keys.cores() == EncryptionKeys::DESTROYED;
        // The chain cannot be followed past a forgotten record.
        if self.cores_erased && self.content_erased {
            self.check = None;
        }
        let check = self.check.as_mut()?;
        let finding = check.record(logged, context).err();
        if finding.is_some() {
            self.check = None;
        }
        finding
    }

    fn end(
        self,
        logged: &LoggedRecord<'_>,
        context: SealContext<'_>,
        Tally { erased, gaps, summary }: Tally<'_>,
    ) -> Option<Finding> {
        if self.content_erased || self.cores_erased {
            erased.add(logged.index, logged.record, self.cores_erased);
        }
        summary.redacted += u64::from(self.content_erased && !self.cores_erased);
        summary.forgotten += u64::from(self.cores_erased);
        let checked = self.check.map(|check| check.seal(logged, context));
        let Some(result) = checked.or(self.sound.map(Ok)) else {
            let is_unread = self.cores_erased || !context.reads_records;
            summary.not_checked += u64::from(is_unread);
            return None;
        };
        if let Ok(sound) = &result {
            sound.count(summary);
            gaps.end(logged.record, &sound.facts);
        }
        result.err()
    }
}

impl SoundMessage {
    fn count(&self, summary: &mut Summary) {
        summary.messages += 1;
        match self.signer {
            Some(OtherSigner::Door) => summary.signed_by_door += 1,
            Some(OtherSigner::Node) => summary.recorded_by_node += 1,
            Some(OtherSigner::Erased) => summary.signer_erased += 1,
            None => {}
        }
        summary.signed_by_forwarder += u64::from(self.is_signed_by_forwarder);
        summary.grades.add(self.grades);
    }
}

impl MessageCheck {
    fn record(
        &mut self,
        logged: &LoggedRecord<'_>,
        context: SealContext<'_>,
    ) -> Result<(), Finding> {
        let (index, entry) = (logged.index, &logged.record.entry);
        // The key list may change while a message is open.
        if let Some(keys) = context.keys
            && !self.verifier.keys().is_some_and(|known| Arc::ptr_eq(known, keys))
        {
            self.verifier.renew(Arc::clone(keys));
        }
        let before = self.verifier.layers();
        let Decrypted { links, cores, masked } = decrypt(logged, before)?;
        let mask_result = self.masked.push(entry, before, &links, masked.as_deref());
        let unpaired = changes::check_named(index, logged.record, &links, logged.changes);
        let is_served = before == 0 && is_served(entry.opcode, links.iter().map(Link::step));
        let foreign_key = is_served.then(|| context.peer_keys.check(index, &links)).flatten();
        if before == 0 {
            self.signer = OtherSigner::of(&links, context.is_trusted);
            self.facts.begin(&links, is_served);
        }
        for (number, link) in (before..).zip(&links) {
            self.facts.push(link, masked.iter().flatten().find(|it| it.layer == number));
        }
        // [WHD-10] The node could have named the frame in a serve layer of its own.
        let is_own = |it: &Link| it.actor() == context.key;
        self.facts.withheld.other |=
            entry.ends_message() && self.masked.has_unnamed() && links.last().is_some_and(is_own);
        let is_from_door = matches!(self.signer, Some(OtherSigner::Door | OtherSigner::Node));
        let has_extra_cores = cores.as_ref().is_some_and(|cores| cores.len() > links.len());
        for (offset, link) in links.into_iter().enumerate() {
            let number = self.verifier.layers();
            // [AUD-18] The forwarder's layers are not the node's, whatever actor they name.
            if !is_served || offset >= FORWARDED_LAYERS {
                let skew = check_time(logged, context, number, &link)?;
                self.skew = self.skew.take().or(skew);
            }
            let grade = match (link.is_signed(), number) {
                (true, 0) => Grade::SignedByCaller,
                (true, _) => Grade::SignedByService,
                (false, _) if context.is_trusted => Grade::VouchedByNode,
                (false, _) => Grade::Unproved,
            };
            self.verifier.check_link(&link).map_err(|invalid| to_finding(index, invalid))?;
            self.facts.tree.push(&link, self.verifier.chain().head());
            if link.step() == Step::FORWARD && link.is_signed() {
                self.is_signed_by_forwarder = true;
            } else if number > 0 || !is_from_door {
                // [DOR-9] A door's origin has a count of its own.
                self.grades.count(grade);
            }
            // [AUD-5] The cores of a record MUST match its layers.
            let is_same = |cores: &Vec<Link>| {
                cores.get(offset) == Some(&redacted(self.verifier.chain(), &link))
            };
            if !cores.as_ref().is_none_or(is_same) {
                return Err(other_core(index, number));
            }
        }
        if has_extra_cores {
            return Err(other_core(index, self.verifier.layers()));
        }
        if self.verifier.layers() == before {
            return Err(Finding::at(index, What::Record(RecordError::OtherSeal)));
        }
        let at_seal = |fault| to_finding(index, Invalid { place: Place::Seal, fault });
        match entry.entry_type {
            EntryType::INTENT => self.verifier.check_intent(entry).map_err(at_seal),
            EntryType::SEGMENT => self
                .verifier
                .interim(seal(logged, context))
                .map_err(|invalid| to_finding(index, invalid)),
            _ => Ok(()),
        }?;
        mask_result.map_err(|error| Finding::at(index, What::Record(error)))?;
        match unpaired.or(foreign_key) {
            Some(what) => Err(what),
            None => Ok(()),
        }
    }

    fn seal(
        self,
        logged: &LoggedRecord<'_>,
        context: SealContext<'_>,
    ) -> Result<SoundMessage, Finding> {
        let index = logged.index;
        let Self { facts, grades, signer, is_signed_by_forwarder, .. } = self;
        let judgement = self
            .verifier
            .seal(seal(logged, context))
            .map_err(|invalid| to_finding(index, invalid))?;
        // [AUD-6] Each message MUST follow the process of its opcode.
        if let ProcessVerdict::Breaks(deviation) = &judgement.process {
            let layer = match deviation {
                Deviation::Time { layer }
                | Deviation::Unresolved { layer }
                | Deviation::BecameWrite { layer } => u32::try_from(*layer).ok(),
                Deviation::Steps(_) => None,
            };
            let what = What::Process(deviation.clone());
            return Err(Finding { index: Some(index), layer, what });
        }
        Ok(SoundMessage { facts, grades, signer, is_signed_by_forwarder })
    }
}

fn seal(logged: &LoggedRecord<'_>, context: SealContext<'_>) -> Seal {
    let receipt = Some(logged.receipt.clone());
    Seal { receipt, ..Seal::new(context.key, logged.record.entry.seal) }
}

/// The readable parts of a record.
struct Decrypted {
    /// Its layers, or their cores if the content is erased.
    links: Vec<Link>,
    /// The stored cores that the layers must match.
    cores: Option<Vec<Link>>,
    /// Its MASKED frames, unless the content is erased.
    masked: Option<Vec<Masked>>,
}

fn decrypt(logged: &LoggedRecord<'_>, number: u32) -> Result<Decrypted, Finding> {
    let (index, record) = (logged.index, logged.record);
    let parse = |key: &[u8], plain: Option<Bytes>| match plain {
        None if key == EncryptionKeys::DESTROYED => Ok(None),
        // [AUD-5] A record that does not decrypt with its keys MUST be reported.
        None => Err(Finding::at(index, What::OtherRecord)),
        Some(frames) => {
            let read = || {
                let (masked, frames) = Masked::split(frames)?;
                Ok(Some((read_links(frames, number)?, masked)))
            };
            read().map_err(|error| Finding::at(index, What::Record(error)))
        }
    };
    let hidden = &record.hidden;
    let content = parse(hidden.keys.content(), hidden.content(&record.entry.seal))?;
    let cores = parse(hidden.keys.cores(), hidden.cores(&record.entry.seal))?.map(|it| it.0);
    Ok(match content {
        Some((links, masked)) => Decrypted { links, cores, masked: Some(masked) },
        // The caller has checked that at least one of the two keys exists.
        None => Decrypted { links: cores.unwrap_or_default(), cores: None, masked: None },
    })
}

const fn other_core(index: u64, layer: u32) -> Finding {
    Finding { index: Some(index), layer: Some(layer), what: What::OtherCore }
}

/// [RCP-15] Fails if a node layer is more than `clock-skew-max` later than its first entry.
///
/// Describes a layer that is that much earlier. It is no fault, because a slow clock may have been corrected.
fn check_time(
    logged: &LoggedRecord<'_>,
    context: SealContext<'_>,
    number: u32,
    link: &Link,
) -> Result<Option<Finding>, Finding> {
    let seconds = link.time().abs_diff(logged.record.entry.time) / SECOND;
    if number == 0 || link.actor() != context.key || seconds <= limits::CLOCK_SKEW_MAX {
        return Ok(None);
    }
    let skew =
        Finding { index: Some(logged.index), layer: Some(number), what: What::Skew { seconds } };
    if link.time() < logged.record.entry.time { Ok(Some(skew)) } else { Err(skew) }
}

fn to_finding(index: u64, invalid: Invalid) -> Finding {
    let layer = match invalid.place {
        Place::Layer(layer) => Some(layer),
        _ => None,
    };
    Finding { index: Some(index), layer, what: What::Message(invalid.place, invalid.fault) }
}
