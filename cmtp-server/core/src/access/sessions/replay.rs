//! Index rows for grants, revocations and the team, and their replay at startup.
//!
//! The row of a consent has only the persona, whether it made a recovery commitment, and how long
//! the grant is relevant. The rest is encrypted in the journal, so erasing the entry removes it. The
//! rows of the team only mark entries, so the index has no names.

use std::io;

use cmtp_codec::journal::{Degree, Erasure, Record};
use cmtp_codec::team::{Naming, TeamEntry};
use cmtp_codec::{Digest, PublicKey};
use cmtp_server_store::clock::Micros;
use cmtp_server_store::index::{Index, Row, StoredRow};
use cmtp_spec::EntryType;

use crate::access::sessions::{Grants, Revoked, grant_of_consent};

/// The index row of a journal entry that affects sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
enum SessionRow {
    /// A revocation, or `None` if it is unreadable.
    Revocation(Option<Revoked>),
    /// A change to the team.
    Team,
    /// A request that named a member.
    Naming,
    Consent {
        persona: PublicKey,
        /// Whether the persona committed to a recovery key.
        has_recovery: bool,
        /// The second from which the grant can be forgotten.
        forgotten_from: u64,
    },
}

/// The seal of an unreadable revocation or team change. Without its content, the node can't tell
/// what to reject.
#[derive(Debug)]
pub struct Unreadable(pub Digest);

/// Returns the index changes for the journal entry at `at`.
pub fn rows(at: u64, record: &Record) -> Vec<Row> {
    let row = match record.entry.entry_type {
        EntryType::REVOKED => SessionRow::Revocation(revoked(record)),
        EntryType::TEAM => SessionRow::Team,
        // An outcome that follows an intent came from another service, whatever its content.
        EntryType::OUTCOME if record.begin == at => match grant_of_consent(record) {
            Some((_, grant)) => SessionRow::Consent {
                persona: grant.persona,
                has_recovery: grant.recovery.is_some(),
                forgotten_from: grant.forgotten_from(),
            },
            None if Naming::read(at, record).is_some() => SessionRow::Naming,
            None => return Vec::new(),
        },
        kind if Degree::of(kind).is_some() => {
            let pieces = Erasure::read(record).map(|erasure| erasure.pieces).unwrap_or_default();
            return pieces.into_iter().map(|at| Row { key: key(at), value: None }).collect();
        }
        _ => return Vec::new(),
    };
    vec![Row { key: key(at), value: Some(row.to_bytes()) }]
}

impl Grants {
    /// Replays the rows of `index` in journal order. `read` returns the record at a journal index.
    pub fn load(
        index: &Index,
        read: impl Fn(u64) -> io::Result<Record>,
        now: u64,
    ) -> io::Result<Result<Self, Unreadable>> {
        let mut grants = Self::default();
        for row in index.all(KEY_PREFIX) {
            let (key, StoredRow { value, .. }) = row?;
            let Some(at) = key.last_chunk().copied().map(u64::from_be_bytes) else { continue };
            match SessionRow::from_bytes(&value) {
                SessionRow::Revocation(revoked) => {
                    // The keys to decrypt it may have been restored since it was indexed.
                    let record = if revoked.is_none() { Some(read(at)?) } else { None };
                    let seal = record.as_ref().map_or(Digest::ZERO, |record| record.entry.seal);
                    match revoked.or_else(|| self::revoked(record.as_ref()?)) {
                        // The grant expired before the node started.
                        Some(Revoked::Grant(name)) if !grants.has(name) => {}
                        Some(revoked) => grants.revoke(&revoked, at),
                        None => return Ok(Err(Unreadable(seal))),
                    }
                }
                SessionRow::Team => {
                    let record = read(at)?;
                    match TeamEntry::read(&record) {
                        Some(entry) => grants.change_team(&entry, at),
                        None => return Ok(Err(Unreadable(record.entry.seal))),
                    }
                }
                SessionRow::Naming => grants.team.read(at, &read(at)?),
                // [SES-18] The persona's first commitment outlives the grant.
                SessionRow::Consent { persona, has_recovery, forgotten_from }
                    if Micros(now).seconds() >= forgotten_from =>
                {
                    if has_recovery {
                        grants.commitments.insert(&persona, at);
                    }
                }
                SessionRow::Consent { .. } => {
                    if let Some((name, grant)) = grant_of_consent(&read(at)?) {
                        grants.activate(name, grant, None, at);
                    }
                }
            }
        }
        Ok(Ok(grants))
    }
}

fn revoked(record: &Record) -> Option<Revoked> {
    let content = record.hidden.content(&record.entry.seal)?;
    Revoked::from_line(std::str::from_utf8(&content).ok()?)
}

impl SessionRow {
    fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Revocation(revoked) => {
                revoked.as_ref().map(Revoked::to_line).unwrap_or_default().into_bytes()
            }
            Self::Team => vec![TEAM],
            Self::Naming => vec![NAMING],
            Self::Consent { persona, has_recovery, forgotten_from } => {
                [&[0, u8::from(*has_recovery)][..], &forgotten_from.to_be_bytes(), &persona.0]
                    .concat()
            }
        }
    }

    /// Decodes a row. A malformed row counts as an unreadable revocation.
    fn from_bytes(value: &[u8]) -> Self {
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
        match value {
            [TEAM] => Self::Team,
            [NAMING] => Self::Naming,
            _ => consent().unwrap_or_else(|| Self::Revocation(revoked())),
        }
    }
}

fn key(at: u64) -> Vec<u8> {
    [&[KEY_PREFIX][..], &at.to_be_bytes()].concat()
}

/// Values of the team's rows. A consent starts with 0, and a revocation with a letter.
const TEAM: u8 = 1;
const NAMING: u8 = 2;
/// Key prefix of these rows in the index.
const KEY_PREFIX: u8 = b'g';
