//! Entries of the Raft log, and their encoding on disk and between members.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::cluster::roster::{MemberId, Roster};

/// The identity of an entry. Of two logs, the one that ends at the greater position is newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    pub(crate) term: u64,
    pub(crate) leader: MemberId,
    pub(crate) index: u64,
}

/// A member's vote. A greater one supersedes a smaller one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Vote {
    pub(crate) term: u64,
    pub(crate) member: MemberId,
    /// Whether a majority has granted it.
    pub(crate) is_granted: bool,
}

/// An encoded entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogRecord {
    pub(crate) position: LogPosition,
    pub(crate) data: Bytes,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    /// The first entry of a term.
    Blank,
    Roster(Roster),
    Command(Command),
}

/// An entry that a leader asks Raft to commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Starts the epoch that is numbered by this entry's index, and ends all earlier ones.
    Begin,
    /// Raises the format level.
    Level(u32),
    Propose(Proposal),
}

/// A journal commit without its signature.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal {
    pub(crate) epoch: u64,
    /// Journal index of its first entry.
    pub(crate) first: u64,
    /// Number of journal entries.
    pub(crate) count: u64,
    pub body: Bytes,
}

/// Omits the body, which contains encryption keys.
impl std::fmt::Debug for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { epoch, first, count, .. } = self;
        write!(f, "Proposal({count} entries at {first} in epoch {epoch})")
    }
}

impl LogPosition {
    pub(crate) const LENGTH: usize = 24;

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        [self.term, self.leader, self.index].into_iter().for_each(|number| out.put_u64(number));
    }

    pub(crate) fn take(from: &mut impl Buf) -> Option<Self> {
        let mut number = || from.try_get_u64().ok();
        Some(Self { term: number()?, leader: number()?, index: number()? })
    }
}

impl Vote {
    /// Whether the leader with this vote made the entry at `position`.
    pub(crate) const fn made(self, position: LogPosition) -> bool {
        self.term == position.term && self.member == position.leader
    }
}

impl LogRecord {
    /// Appends the record to the body of a message.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        self.position.put(out);
        out.put_u64(self.data.len() as u64);
        out.put_slice(&self.data);
    }

    /// Splits the body of a message into its records.
    pub(crate) fn split(mut body: Bytes) -> io::Result<Vec<Self>> {
        let mut records = Vec::new();
        while !body.is_empty() {
            let position = LogPosition::take(&mut body).ok_or_else(malformed)?;
            let length = body.try_get_u64().ok().and_then(|it| usize::try_from(it).ok());
            let length = length.filter(|length| *length <= body.len()).ok_or_else(malformed)?;
            records.push(Self { position, data: body.split_to(length) });
        }
        Ok(records)
    }
}

impl Payload {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        match self {
            Self::Blank => out.put_u8(BLANK),
            Self::Roster(roster) => {
                out.put_u8(ROSTER);
                // Numbers and strings always serialize.
                out.extend(serde_json::to_vec(roster).unwrap_or_default());
            }
            Self::Command(Command::Begin) => out.put_u8(BEGIN),
            Self::Command(Command::Level(level)) => {
                out.put_u8(LEVEL);
                out.put_u32(*level);
            }
            Self::Command(Command::Propose(Proposal { epoch, first, count, body })) => {
                out.reserve(PROPOSAL_HEAD + body.len());
                out.put_u8(PROPOSAL);
                [epoch, first, count].into_iter().for_each(|number| out.put_u64(*number));
                out.put_slice(body);
            }
        }
        out.into()
    }

    /// [CLU-5]
    pub(crate) fn decode(mut data: Bytes) -> io::Result<Self> {
        Ok(match data.try_get_u8()? {
            BLANK => Self::Blank,
            ROSTER => Self::Roster(serde_json::from_slice(&data)?),
            BEGIN => Self::Command(Command::Begin),
            LEVEL => Self::Command(Command::Level(data.try_get_u32()?)),
            PROPOSAL => {
                let (epoch, first) = (data.try_get_u64()?, data.try_get_u64()?);
                let count = data.try_get_u64()?;
                Self::Command(Command::Propose(Proposal { epoch, first, count, body: data }))
            }
            _ => return Err(malformed()),
        })
    }
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "malformed Raft entry")
}

/// The first byte of each kind of payload.
const BLANK: u8 = 0;
const ROSTER: u8 = 1;
const BEGIN: u8 = 2;
const LEVEL: u8 = 3;
const PROPOSAL: u8 = 4;
const PROPOSAL_HEAD: usize = 25;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use data_encoding::HEXLOWER;

    use super::*;

    #[test]
    fn payloads_have_the_specified_bytes() {
        // [CLU-5]
        let proposal = Proposal { epoch: 1, first: 2, count: 3, body: Bytes::from_static(b"\xab") };
        let roster = HEXLOWER.encode(b"\x01{\"members\":[],\"voters\":[]}");
        for (hex, payload) in [
            ("00", Payload::Blank),
            (&roster, Payload::Roster(Roster::default())),
            ("02", Payload::Command(Command::Begin)),
            ("0300000007", Payload::Command(Command::Level(7))),
            (
                "04000000000000000100000000000000020000000000000003ab",
                Payload::Command(Command::Propose(proposal)),
            ),
        ] {
            let bytes = Bytes::from(HEXLOWER.decode(hex.as_bytes()).unwrap());
            assert_eq!(payload.encode(), bytes);
            assert_eq!(Payload::decode(bytes).unwrap(), payload);
        }
        for invalid in [&b""[..], b"\x01{", b"\x03\0", b"\x04\0\0", b"\x05"] {
            assert!(Payload::decode(Bytes::from_static(invalid)).is_err());
        }
    }
}
