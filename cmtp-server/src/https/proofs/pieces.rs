//! The journal entries of one message, one at a time. Everything here blocks on the disk.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use cmtp_codec::http::Door;
use cmtp_codec::journal::{Record, read_links};
use cmtp_codec::{Chain, Digest, Entry, Frame, PublicKey, Receipt, Seal, StoredHeader, Verifier};
use cmtp_spec::{EntryType, limits};

use crate::https::link::Link;
use crate::node_keys::NodeKeys;
use crate::pipeline::Pipeline;
use crate::storage::journal::{Journal, has_damaged_key, unfinished};

/// A request for a proof, whose MAC is valid.
pub(super) struct Query {
    pub(super) link: Link,
    /// The time of the last message that the MAC's key is valid for.
    pub(super) until: u64,
    pub(super) user: String,
    pub(super) allows_partial: bool,
}

/// A reader of one message.
pub(super) struct Pieces {
    journal: Arc<Journal>,
    pub(super) keys: Arc<NodeKeys>,
    /// It has seen the cores of the layers so far.
    pub(super) verifier: Verifier,
    /// Whether the message is a stream without a final seal.
    pub(super) is_open: bool,
    id: [u8; 16],
    user: String,
    /// The message's first entry.
    begin: u64,
    /// Entries that have the message's id, and have not been read.
    found: VecDeque<u64>,
    /// The first entry that has not been searched.
    searched: u64,
    chain: Chain,
    /// The layer hashes, or `None` once there are too many to store.
    heads: Option<Vec<Digest>>,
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
    Unreadable(io::Error),
}

impl Pieces {
    pub(super) fn open(pipeline: &Pipeline, query: &Query) -> Result<Self, Missing> {
        let (journal, Link { id, index, .. }) = (&pipeline.ledger.journal, query.link);
        let entry = journal.follow().entries(index, 1)?.first().and_then(Entry::from_bytes);
        // [DOR-24] After a restore, the index may be that of another message.
        let entry =
            entry.filter(|it| it.is_of_message() && it.message_id == id).ok_or(Missing::Lost)?;
        if entry.time > query.until {
            return Err(Missing::Forged);
        }
        let begin = journal.follow().piece(index)?.begin;
        let mut found = VecDeque::from([begin]);
        let segments = match entry.entry_type {
            EntryType::SEGMENT => unfinished::segments(pipeline.ledger.writes.index(), begin)?,
            _ => Vec::new(),
        };
        let is_open = !segments.is_empty();
        if is_open && !query.allows_partial {
            return Err(Missing::Open);
        }
        found.extend(
            if is_open { segments } else { vec![index] }.into_iter().filter(|it| *it != begin),
        );
        let keys = pipeline.iam.keys.get();
        Ok(Self {
            journal: Arc::clone(journal),
            verifier: Verifier::new(Some(keys.public()), Some(Arc::new(keys.list().clone()))),
            keys,
            is_open,
            id,
            user: query.user.clone(),
            begin,
            found,
            searched: index + 1,
            chain: Chain::EMPTY,
            heads: Some(Vec::new()),
        })
    }

    /// Returns the frames up to the next seal, or fewer if that is far away.
    pub(super) fn next(&mut self) -> Result<Piece, Missing> {
        let mut frames = BytesMut::new();
        let pause_at = self.searched + SEARCHED_PER_PART;
        while let Some((index, record, receipt)) = self.next_record(pause_at)? {
            self.append(&record, &mut frames)?;
            match record.entry.entry_type {
                EntryType::INTENT => {}
                EntryType::SEGMENT => {
                    Frame::Interim(self.seal(&record.entry, receipt, Chain::interim_seal)?)
                        .encode(&mut frames);
                    return Ok(Piece::Earlier(frames));
                }
                _ => {
                    let mut seal = self.seal(&record.entry, receipt, Chain::seal)?;
                    // [STO-5] A stored response has the key list, and SHOULD include `heads`.
                    (seal.keys, seal.heads) = (Some(self.keys.key_list()), self.heads.take());
                    return Ok(Piece::Last { frames, seal, index });
                }
            }
        }
        match self.is_open {
            true => Ok(Piece::None),
            false if self.searched >= pause_at => Ok(Piece::Earlier(frames)),
            false => Err(Missing::Open),
        }
    }

    /// Reads the message's next entry. Those of a stream are found among the later entries by their id,
    /// up to the index `until`.
    fn next_record(&mut self, until: u64) -> io::Result<Option<(u64, Record, Receipt)>> {
        loop {
            while let Some(index) = self.found.pop_front() {
                let (record, receipt) = self.journal.piece_with_receipt(index)?;
                // Any caller can use the same id.
                if record.begin == self.begin {
                    return Ok(Some((index, record, receipt)));
                }
            }
            if self.is_open || self.searched >= until {
                return Ok(None);
            }
            let entries = self.journal.follow().entries(self.searched, SEARCHED_AT_ONCE)?;
            if entries.is_empty() {
                return Ok(None);
            }
            let is_own = |bytes| {
                Entry::from_bytes(bytes)
                    .is_some_and(|it| it.message_id == self.id && it.is_of_message())
            };
            self.found = (self.searched..)
                .zip(&entries)
                .filter(|(_, it)| is_own(it))
                .map(|(index, _)| index)
                .collect();
            self.searched += entries.len() as u64;
        }
    }

    /// Adds the layers of a record to `frames` and to the chain. Its encryption vouches for the bodies.
    fn append(&mut self, record: &Record, frames: &mut BytesMut) -> Result<(), Missing> {
        let (hidden, seal) = (&record.hidden, &record.entry.seal);
        let Some((content, cores)) = hidden.content(seal).zip(hidden.cores(seal)) else {
            return Err(if has_damaged_key(record) {
                damaged("a key is damaged")
            } else {
                Missing::Erased
            });
        };
        if self.chain.length() == 0 {
            // [DOR-24] After a restore, another caller may have sent the same id.
            let links = read_links(content.clone(), 0).map_err(damaged)?;
            let door = Door::of(&links);
            door.and_then(|door| door.user.filter(|user| door.is_in_node && user.id == self.user))
                .ok_or(Missing::Lost)?;
            let origin = links.first().and_then(|link| link.layer()).ok_or(Missing::Lost)?;
            StoredHeader::for_origin(origin).encode(frames);
        }
        for core in read_links(cores, self.chain.length()).map_err(damaged)? {
            let head = self.chain.push(&core).map_err(damaged)?;
            self.verifier.link(core).map_err(damaged)?;
            self.heads.take_if(|heads| heads.len() as u64 >= limits::HEADS_MAX);
            self.heads.iter_mut().for_each(|heads| heads.push(head));
        }
        frames.extend_from_slice(&content);
        Ok(())
    }

    /// Returns the seal of `entry`, which does not name its key.
    fn seal(
        &self,
        entry: &Entry,
        receipt: Receipt,
        hash: fn(&Chain, &PublicKey) -> Digest,
    ) -> Result<Box<Seal>, Missing> {
        let key = self.keys.sealers().into_iter().find(|key| hash(&self.chain, key) == entry.seal);
        let key = key.ok_or_else(|| damaged("the recorded layers do not match the seal"))?;
        Ok(Box::new(Seal { receipt: Some(receipt), ..Seal::new(key, entry.seal) }))
    }
}

impl From<io::Error> for Missing {
    fn from(error: io::Error) -> Self {
        Self::Unreadable(error)
    }
}

fn damaged(cause: impl ToString) -> Missing {
    Missing::Unreadable(io::Error::new(io::ErrorKind::InvalidData, cause.to_string()))
}

/// About 300 kB of entries.
const SEARCHED_AT_ONCE: usize = 4096;
/// After this many entries, a download lets others read, and ends if its client has left.
const SEARCHED_PER_PART: u64 = 16 * SEARCHED_AT_ONCE as u64;
