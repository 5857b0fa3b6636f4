//! The requests and responses between members. Each is a JSON head followed by a binary body.

use std::io;

use bytes::{Buf, BufMut, Bytes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::entry::{LogPosition, Vote};
use crate::cluster::mark::Mark;
use crate::cluster::platform::{Health, KeyPrint, Lane, Transport};
use crate::cluster::problem::MemberProblem;
use crate::cluster::roster::{MemberId, Peer};

/// The head of a consensus request.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub(super) enum Request {
    /// Appends the Raft entries in the body. The response is an [`Appended`].
    Append(Append),
    /// Requests a vote. The response is a [`Ballot`].
    Vote { vote: Vote, last: Option<LogPosition> },
    /// Asks whether the member would grant a vote. The response is a boolean.
    PreVote(Candidate),
    /// Tells the member that its leader is alive, unless this is only a probe. The response is a
    /// [`Report`].
    Ping { vote: Vote, is_probe: bool, sender: Option<Sender> },
    /// Asks `successor` to start an election now, and any other member to wait for it.
    TakeOver { vote: Vote, successor: MemberId },
    /// Appends the signed commits in the body to the journal. The response is its length.
    Import,
    /// Ends an import, with the online keys in the body. The response is the member's [`Vote`].
    Install { vote: Vote, mark: Box<Mark> },
    /// Compares the first `entries` entries of two journals. The response is the member's own root,
    /// or `None` if its journal is shorter.
    Compare { entries: u64, root: String },
}

/// A member that requests a pre-vote.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Candidate {
    pub(super) last: Option<LogPosition>,
    pub(super) time: u64,
    pub(super) instance: u64,
}

/// The sender of a ping.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Sender {
    pub(super) id: MemberId,
    pub(super) instance: u64,
    /// Index of the newest roster that it knows.
    pub(super) roster_index: Option<u64>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Append {
    pub(super) vote: Vote,
    /// The entry before those in the body.
    pub(super) previous: Option<LogPosition>,
    pub(super) committed: Option<LogPosition>,
}

/// The response to an [`Append`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Appended {
    /// The member's log is durable, and equals the leader's, up to this entry.
    Through(Option<LogPosition>),
    /// The member lacks the previous entry.
    Conflict,
    HigherVote(Vote),
}

/// The response to a vote request.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Ballot {
    pub(super) vote: Vote,
    pub(super) is_granted: bool,
    pub(super) last: Option<LogPosition>,
}

/// A member's response to a ping.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Report {
    pub(super) vote: Vote,
    pub(super) health: Health,
    /// Index of the last Raft entry that it applied.
    pub(super) applied: Option<u64>,
    /// Index of the newest roster in its log.
    pub(super) roster_index: Option<u64>,
    /// The highest format level that it supports.
    pub(super) level: u32,
    pub(super) version: String,
    /// A number that identifies its process.
    pub(super) instance: u64,
    /// The end of its Raft log.
    pub(super) last: Option<LogPosition>,
    /// The position of the entry `applied`.
    pub(super) committed: Option<LogPosition>,
    /// Whether it has yet to catch up with a leader since its start.
    pub(super) is_catching_up: bool,
    /// The slowest of its last writes to the Raft log, in microseconds.
    pub(super) write_time: Option<u64>,
    /// The time on which it has seen a majority of the voters agree.
    pub(super) majority_time: Option<u64>,
    pub(super) keys: Option<KeyPrint>,
    pub(super) problem: Option<MemberProblem>,
    /// Whether another process runs at the sender's address, with the same member key.
    pub(super) is_sender_a_clone: bool,
    /// Its committed roster, if that is newer than the sender's.
    pub(super) roster: Option<KnownRoster>,
}

/// The members as of the Raft entry `index`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct KnownRoster {
    pub(super) index: u64,
    pub(super) members: Vec<Peer>,
}

impl Request {
    /// Sends the request with `body`, and returns the head of the response.
    pub(super) fn send<T: DeserializeOwned>(
        &self,
        transport: &dyn Transport,
        to: &Peer,
        body: &[u8],
    ) -> impl Future<Output = io::Result<T>> + Send + use<T> {
        let lane = if body.is_empty() { Lane::Control } else { Lane::Data };
        let response = transport.call(to, lane, encode(self, body));
        async { decode_response(response.await?) }
    }
}

/// [CLU-12] Encodes a message.
pub fn encode(head: &impl Serialize, body: &[u8]) -> Bytes {
    // No head has a map with keys other than strings, so serialization cannot fail.
    let head = serde_json::to_vec(head).unwrap_or_default();
    let mut message = Vec::with_capacity(4 + head.len() + body.len());
    message.put_u32(u32::try_from(head.len()).unwrap_or(u32::MAX));
    message.put_slice(&head);
    message.put_slice(body);
    message.into()
}

/// Splits a message into its head and its body.
pub fn decode<T: DeserializeOwned>(mut message: Bytes) -> io::Result<(T, Bytes)> {
    let length = usize::try_from(message.try_get_u32()?).map_err(io::Error::other)?;
    let head = serde_json::from_slice(message.get(..length).ok_or(io::ErrorKind::UnexpectedEof)?)?;
    Ok((head, message.split_off(length)))
}

/// Encodes a result as a response. An error becomes its text.
pub fn encode_response<T: Serialize>(result: Result<T, impl ToString>) -> Bytes {
    encode(&result.map_err(|error| error.to_string()), &[])
}

/// Decodes a response.
pub fn decode_response<T: DeserializeOwned>(response: Bytes) -> io::Result<T> {
    decode::<Result<T, String>>(response)?.0.map_err(io::Error::other)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_specified_bytes() {
        // [CLU-12]
        let import = encode(&Request::Import, b"body");
        assert_eq!(import, &b"\0\0\0\x08\"import\"body"[..]);
        assert!(
            matches!(decode(import.clone()).unwrap(), (Request::Import, body) if body == "body")
        );
        assert!((0..12).all(|length| decode::<Request>(import.slice(..length)).is_err()));
        assert_eq!(encode_response(Ok::<_, String>(true)), &b"\0\0\0\x0b{\"Ok\":true}"[..]);
        let error = decode_response::<()>(Bytes::from_static(b"\0\0\0\x0c{\"Err\":\"no\"}"));
        assert_eq!(error.unwrap_err().to_string(), "no");
    }
}
