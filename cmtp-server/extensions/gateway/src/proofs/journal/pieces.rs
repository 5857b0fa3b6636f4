//! The stored form of one message, a piece at a time. Everything here blocks.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cmtp_client_door::LinkToken;
use cmtp_codec::http::{ApiName, Attribution, Door, DoorUser};
use cmtp_codec::journal::{Masked, MessageReader, Record, RecordError, read_links};
use cmtp_codec::{KeyList, Link, Receipt, Seal, Verified, Verifier};
use cmtp_server_store::journal::is_pruned;
use cmtp_spec::{EntryType, KeyUse};
use cmtp_view::{MaskDepth, Masker};

use crate::link::ProofLink;
use crate::proofs::journal::archived::{ArchiveReader, ArchivedRecords};
use crate::proofs::journal::journalled::JournalRecords;

/// A request for a proof, whose MAC is valid.
pub(super) struct ProofQuery {
    pub(super) link: ProofLink,
    /// The time of the last message that the MAC's key is valid for.
    pub(super) until: u64,
    /// The user that the message must be of. It is `None` if the console has checked that.
    pub(super) user: Option<String>,
    /// [DOR-36] The users `credential/…` that the request's credential has been, if the link is bound to it.
    pub(super) credentials: Vec<String>,
    /// The API that the message must be for. The secret of a fleet's links is in many places.
    pub(super) api: Option<ApiName>,
    pub(super) allows_partial: bool,
    pub(super) secrets: SecretForm,
    /// The reader for another node's message, unless it needs a new one.
    pub(super) reader: Option<Arc<ArchiveReader>>,
}

/// The form of the bodies and fields that have a password or a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SecretForm {
    /// As in the journal, which has some in clear. Only the caller gets this form.
    Stored,
    /// Their hashes.
    Withheld,
    /// Their texts with stars, which make no valid proof.
    Shown,
}

/// A reader of one message.
pub(super) struct Pieces {
    source: Source,
    pub(super) keys: Arc<Verified<KeyList>>,
    /// It has seen the cores of the layers so far.
    pub(super) verifier: Verifier,
    /// Whether the message is a stream without a final seal.
    pub(super) is_open: bool,
    secrets: SecretForm,
    /// The search for secrets that the journal has in clear.
    masker: Option<Box<Masker>>,
    user: Option<String>,
    credentials: Vec<String>,
    api: Option<ApiName>,
    token: Option<LinkToken>,
    message: MessageReader,
}

/// The place of a message's records.
pub(super) enum Source {
    Journal(JournalRecords),
    Archive(Box<ArchivedRecords>),
}

/// A part of the stored form.
pub(super) enum Piece {
    Earlier(BytesMut),
    /// The seal, which is in entry `index`, is not among the frames yet.
    Last {
        frames: BytesMut,
        seal: Box<Seal>,
        index: u64,
    },
    /// An open stream has no further piece.
    None,
}

/// The reason that there is no proof.
pub(super) enum Missing {
    Forged,
    Open,
    Erased,
    Lost,
    LostWithNode,
    NotArchived,
    NoStorage,
    Unreadable(io::Error),
}

impl Pieces {
    pub(super) fn new(
        source: Source,
        keys: Verified<KeyList>,
        query: &ProofQuery,
        is_open: bool,
    ) -> Self {
        let keys = Arc::new(keys);
        let sealers = keys.keys.iter().filter(|row| row.key_use == KeyUse::LAYER);
        Self {
            source,
            message: MessageReader::new(sealers.map(|row| row.key).collect()),
            verifier: Verifier::new(Some(keys.root), Some(Arc::clone(&keys))),
            keys,
            is_open,
            secrets: query.secrets,
            masker: (query.secrets != SecretForm::Stored).then(Box::default),
            user: query.user.clone(),
            credentials: query.credentials.clone(),
            api: query.api.clone(),
            token: query.link.token,
        }
    }

    /// Returns whether the message is another node's.
    pub(super) const fn is_archived(&self) -> bool {
        matches!(self.source, Source::Archive(_))
    }

    /// Returns the frames up to the last seal of the next commit, or fewer if that is far away.
    pub(super) fn next(&mut self) -> Result<Piece, Missing> {
        let mut frames = BytesMut::new();
        let pause_at = self.searched() + SEARCHED_PER_PART;
        while let Some((index, record, receipt)) = self.next_record(pause_at)? {
            self.push(&record, receipt)?;
            self.hide_secrets();
            if let Some(seal) = self.message.write_proof(Some(&self.keys), &mut frames) {
                return Ok(Piece::Last { frames, seal: Box::new(seal), index });
            }
            // Records that wait for the next call would keep their whole commit in memory.
            let has_more = matches!(&self.source, Source::Journal(it) if !it.read.is_empty());
            if record.entry.entry_type == EntryType::SEGMENT && !has_more {
                return Ok(Piece::Earlier(frames));
            }
        }
        match self.is_open {
            true => Ok(Piece::None),
            false if self.searched() >= pause_at => Ok(Piece::Earlier(frames)),
            false => Err(Missing::Open),
        }
    }

    /// [LOK-23] Gives the secrets in the layers of the last record their form.
    fn hide_secrets(&mut self) {
        // The node has masked this message. A search without the masked pieces would miss where a secret ends.
        if !self.message.masked().is_empty() {
            self.masker = None;
        }
        let is_shown = self.secrets == SecretForm::Shown;
        if is_shown {
            self.message.show_masked();
        }
        let Some(masker) = &mut self.masker else { return };
        if is_shown {
            masker.mask(self.message.links_mut(), MaskDepth::Decoded, &mut None);
            return;
        }
        for link in self.message.links_mut() {
            if let Link::Layer(layer) = link {
                let parts = masker.parts(layer, true);
                Masked { layer: 0, parts, boxed: Bytes::new() }.withhold(layer);
            }
        }
    }

    fn next_record(&mut self, until: u64) -> Result<Option<(u64, Record, Receipt)>, Missing> {
        match &mut self.source {
            Source::Journal(records) => {
                Ok(records.next_record(if self.is_open { 0 } else { until })?)
            }
            Source::Archive(records) => records.next_record(),
        }
    }

    /// Returns the first entry of the journal that has not been searched.
    const fn searched(&self) -> u64 {
        match &self.source {
            Source::Journal(records) => records.searched,
            Source::Archive(_) => 0,
        }
    }

    /// Adds a record to the message, and its cores to the verifier.
    fn push(&mut self, record: &Record, receipt: Receipt) -> Result<(), Missing> {
        let before = self.message.chain().length();
        self.message.push(record, receipt).map_err(|error| match error {
            RecordError::Erased | RecordError::OtherKey if record.has_damaged_key() => {
                damaged("a key is damaged")
            }
            RecordError::Erased => Missing::Erased,
            error => damaged(error),
        })?;
        if let Some(user) = &self.user
            && before == 0
        {
            self.check_holder(user, self.message.links())?;
        }
        let cores = record.hidden.cores(&record.entry.seal).unwrap_or_default();
        for core in read_links(cores, before).map_err(damaged)? {
            self.verifier.link(core).map_err(damaged)?;
        }
        Ok(())
    }

    /// Checks that the message which begins with `links` is the one that the link was made for.
    fn check_holder(&self, id: &str, links: &[Link]) -> Result<(), Missing> {
        let origin = links.first().and_then(|link| link.layer()).ok_or(Missing::Lost)?;
        // [DOR-24] After a restore, another caller may have sent the same id.
        // A `forbid` for every principal denies the listener too, which then is not admitted as a door.
        let user = DoorUser::read(origin).ok().flatten();
        if !Door::is_in_node(links) || user.is_none_or(|it| it.id != id) {
            return Err(Missing::Lost);
        }
        let api = ApiName::in_origin(origin);
        let has_credential = match Attribution::of(links).and_then(|it| it.credential) {
            Some(credential) => self.credentials.contains(&credential),
            None => self.credentials.is_empty(),
        };
        // [FLT-10] A stolen node can make the MAC.
        if !has_credential
            || self.api.as_ref().is_some_and(|it| Some(it.as_str()) != api)
            || self.token.is_some_and(|it| it.salt() != origin.public_salt)
        {
            return Err(Missing::Forged);
        }
        Ok(())
    }
}

impl From<io::Error> for Missing {
    fn from(error: io::Error) -> Self {
        // [PRU-6]
        if is_pruned(&error) { Self::Erased } else { Self::Unreadable(error) }
    }
}

fn damaged(cause: impl ToString) -> Missing {
    Missing::Unreadable(io::Error::new(io::ErrorKind::InvalidData, cause.to_string()))
}

/// After this many entries, a download lets others read, and ends if its client has left.
const SEARCHED_PER_PART: u64 = 1 << 16;
