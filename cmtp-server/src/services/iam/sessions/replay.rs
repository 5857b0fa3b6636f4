//! Grants and revocations in the index, and what a node that starts takes from there.
//!
//! A row names a consent, and says no more of it than whose it is and until when it matters: the rest stands encrypted in the
//! journal, and is gone from there when it is erased.

use std::io;

use cmtp_codec::journal::{Degree, Erasure, Record};
use cmtp_codec::{Digest, PublicKey};
use cmtp_spec::EntryType;

use crate::services::iam::sessions::{Grants, Revoked, consented};
use crate::storage::index::{Index, Kept, Row};

/// What an entry that matters for sessions says.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Said {
    /// `None` where it can't be read.
    Revocation(Option<Revoked>),
    Consent {
        persona: PublicKey,
        /// Whether the persona committed to a recovery key.
        has_recovery: bool,
        /// The second from which the grant needs not be known any more.
        forgotten_from: u64,
    },
}

/// A revocation that nobody can read: with it nobody knows what is to be refused.
#[derive(Debug)]
pub(crate) struct Unreadable(pub(crate) Digest);

/// What an entry changes.
pub(crate) fn rows(at: u64, piece: &Record) -> Vec<Row> {
    let said = match piece.entry.entry_type {
        EntryType::REVOKED => Said::Revocation(revoked(piece)),
        // What has an intent before it was answered by another service, whatever it says.
        EntryType::OUTCOME if piece.begin == at => match consented(piece) {
            Some((_, kept)) => Said::Consent {
                persona: kept.persona,
                has_recovery: kept.recovery.is_some(),
                forgotten_from: kept.forgotten_from(),
            },
            None => return Vec::new(),
        },
        kind if Degree::of(kind).is_some() => {
            let pieces = Erasure::read(piece).map(|erasure| erasure.pieces).unwrap_or_default();
            return pieces.into_iter().map(|at| Row { key: key(at), value: None }).collect();
        }
        _ => return Vec::new(),
    };
    vec![Row { key: key(at), value: Some(said.to_bytes()) }]
}

impl Grants {
    /// Takes all that `index` has, in the order of the journal; `read` gives the piece of an entry.
    pub(crate) fn load(
        index: &Index,
        read: impl Fn(u64) -> io::Result<Record>,
        now: u64,
    ) -> io::Result<Result<Self, Unreadable>> {
        let mut grants = Self::default();
        for row in index.all(SAID) {
            let (key, Kept { value, .. }) = row?;
            let Some(at) = key.last_chunk().copied().map(u64::from_be_bytes) else { continue };
            match Said::read(&value) {
                Said::Revocation(revoked) => {
                    // Its keys may have been restored since.
                    let piece = if revoked.is_none() { Some(read(at)?) } else { None };
                    let seal = piece.as_ref().map_or(Digest::ZERO, |piece| piece.entry.seal);
                    match revoked.or_else(|| self::revoked(piece.as_ref()?)) {
                        // It was over before the node started.
                        Some(Revoked::Grant(name)) if !grants.has(name) => {}
                        Some(revoked) => grants.revoke(&revoked, at),
                        None => return Ok(Err(Unreadable(seal))),
                    }
                }
                // [SES-18] The persona's first commitment stays.
                Said::Consent { persona, has_recovery, forgotten_from }
                    if now / 1_000_000 >= forgotten_from =>
                {
                    if has_recovery {
                        grants.commitments.take(&persona, at);
                    }
                }
                Said::Consent { .. } => {
                    if let Some((name, kept)) = consented(&read(at)?) {
                        grants.begin(name, (kept, None), at);
                    }
                }
            }
        }
        Ok(Ok(grants))
    }
}

fn revoked(piece: &Record) -> Option<Revoked> {
    let content = piece.hidden.content(&piece.entry.seal)?;
    Revoked::from_line(std::str::from_utf8(&content).ok()?)
}

impl Said {
    fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Revocation(revoked) => {
                revoked.as_ref().map(Revoked::to_line).unwrap_or_default().into_bytes()
            }
            Self::Consent { persona, has_recovery, forgotten_from } => {
                [&[0, u8::from(*has_recovery)][..], &forgotten_from.to_be_bytes(), &persona.0]
                    .concat()
            }
        }
    }

    /// What can't be read is a revocation that can't be read.
    fn read(value: &[u8]) -> Self {
        let consent = || {
            let value = value.strip_prefix(&[0])?;
            let (has_recovery, value) = value.split_first()?;
            let (forgotten_from, persona) = value.split_first_chunk()?;
            Some(Self::Consent {
                persona: PublicKey(persona.try_into().ok()?),
                has_recovery: *has_recovery == 1,
                forgotten_from: u64::from_be_bytes(*forgotten_from),
            })
        };
        let revoked = || Revoked::from_line(std::str::from_utf8(value).ok()?);
        consent().unwrap_or_else(|| Self::Revocation(revoked()))
    }
}

fn key(at: u64) -> Vec<u8> {
    [&[SAID][..], &at.to_be_bytes()].concat()
}

/// First byte of the rows in the index.
const SAID: u8 = b'g';
