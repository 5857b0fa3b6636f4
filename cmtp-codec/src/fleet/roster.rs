//! The signed list of all nodes that a fleet has ever certified.

use std::collections::BTreeSet;
use std::fmt::{self, Write};

use cmtp_spec::uses;
use data_encoding::{BASE64, HEXLOWER};

use crate::fleet::certificate::Certificate;
use crate::fleet::signed::{FleetError, Kind, read_signature};
use crate::hash::Digest;
use crate::key::{PublicKey, SigningKey};
use crate::log::{LogProof, SignedCheckpoint, parse_log_origin, read_base64, read_number};
use crate::message::{LogInclusion, Replay};
use crate::trust::Verified;

/// A fleet's nodes, and the erasures that some of them have yet to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    /// The fleet's key.
    pub fleet: PublicKey,
    /// The version. A higher number replaces a lower one.
    pub number: u64,
    /// The time of signing, in microseconds since 1970.
    pub time: u64,
    /// The nodes, in the order of their numbers.
    pub nodes: Vec<RosterNode>,
    /// The digest of each open erasure order.
    pub erasures: Vec<Digest>,
}

/// A node in a [`Roster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterNode {
    /// The name of its host. A node that replaces it may have the same.
    pub name: String,
    /// Its root key.
    pub did: PublicKey,
    /// Whether it may still serve.
    pub state: NodeState,
    /// The time of its certification, in microseconds since 1970.
    pub since: u64,
    /// Its certificate, which has its number.
    pub certificate: Certificate,
    /// Its latest archived checkpoint.
    pub checkpoint: Option<SignedCheckpoint>,
}

/// The state of a node. Exhaustive, because a reader that skipped one could trust a revoked node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// It runs, or may run again.
    Active,
    /// It has archived all its entries up to a stop, and never runs again.
    Retired,
    /// It never runs again, and its last entries may be missing.
    Lost,
    /// Its keys may be stolen, so only the entries under its checkpoint count.
    Revoked,
}

/// A change that no later roster may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RosterChange {
    /// The roster is older, or another one had its number.
    #[error("the roster is not newer than number {0}, and differs from it")]
    Older(u64),
    /// The node with this number is missing or replaced.
    #[error("the roster has dropped node {0}")]
    Dropped(u32),
    /// The node's checkpoint is smaller, different, or has changed after its retirement.
    #[error("the roster has shortened or replaced the log of node {0}")]
    Shortened(u32),
    /// The node's retirement or revocation is undone.
    #[error("the roster has undone the retirement of node {0}")]
    Revived(u32),
}

impl Roster {
    /// Returns whether `file` claims to be a roster.
    pub fn is_in(file: &[u8]) -> bool {
        file.starts_with(KIND.header.as_bytes())
    }

    /// Reads a roster, and verifies it with the key that it names. Compare that key with a trusted one.
    ///
    /// # Errors
    /// See [`FleetError`].
    pub fn verify(file: &[u8]) -> Result<Verified<Self>, FleetError> {
        let (fleet, lines) = KIND.open(file)?;
        Self::parse(fleet, lines).map(Verified::new).ok_or(FleetError::Malformed)
    }

    /// Returns the signed text.
    pub fn sign(&self, fleet: &SigningKey) -> String {
        let mut lines = format!("number {}\ntime {}\n", self.number, self.time);
        for RosterNode { name, did, state, since, certificate, checkpoint } in &self.nodes {
            let signature = BASE64.encode(&certificate.signature.0);
            let note = checkpoint.as_ref().map(|it| BASE64.encode(it.note().as_bytes()));
            let note = note.as_deref().unwrap_or("-");
            let _infallible =
                writeln!(lines, "node {name} {did} {state} {since} {signature} {note}");
        }
        for erasure in &self.erasures {
            let _infallible = writeln!(lines, "erasure {erasure}");
        }
        KIND.sign(fleet, &lines)
    }

    /// Returns the node with this root key.
    pub fn find(&self, did: &PublicKey) -> Option<&RosterNode> {
        self.nodes.iter().find(|node| node.did == *did)
    }

    /// Returns the node with this number.
    pub fn node(&self, number: u32) -> Option<&RosterNode> {
        self.nodes.get(usize::try_from(number.checked_sub(1)?).ok()?)
    }

    /// [FLT-5] Checks that this roster may follow `earlier`, another of the same fleet.
    ///
    /// # Errors
    /// Returns the first change that is not allowed.
    pub fn check_follows(&self, earlier: &Self) -> Result<(), RosterChange> {
        if self.number <= earlier.number && self != earlier {
            return Err(RosterChange::Older(earlier.number));
        }
        for before in &earlier.nodes {
            let number = before.certificate.number;
            let now = self.node(number).filter(|it| it.did == before.did);
            let now = now.ok_or(RosterChange::Dropped(number))?;
            let is_active = before.state == NodeState::Active;
            if !is_active && ![before.state, NodeState::Revoked].contains(&now.state) {
                return Err(RosterChange::Revived(number));
            }
            let has_grown = is_active && now.size() > before.size();
            if !has_grown && now.tree() != before.tree() {
                return Err(RosterChange::Shortened(number));
            }
        }
        Ok(())
    }

    /// Returns the root keys of the revoked nodes.
    pub fn revoked(&self) -> impl Iterator<Item = PublicKey> {
        self.nodes.iter().filter(|it| it.state == NodeState::Revoked).map(|it| it.did)
    }

    /// [FLT-6] Returns whether this roster revokes `node`, and nothing proves that the message is older.
    pub fn disowns(&self, node: &PublicKey, replay: &Verified<Replay>) -> bool {
        let Some(revoked) = self.find(node).filter(|it| it.state == NodeState::Revoked) else {
            return false;
        };
        let is_logged =
            matches!(replay.standing, LogInclusion::Logged { .. } | LogInclusion::Witnessed { .. });
        let proof = replay.message.seal.proof.as_ref().filter(|_| is_logged);
        let proof = proof.and_then(|it| LogProof::parse(str::from_utf8(it).ok()?).ok());
        proof.is_none_or(|proof| Some(tree_of(&proof.checkpoint)) != revoked.tree())
    }

    fn parse<'a>(fleet: PublicKey, mut lines: impl Iterator<Item = &'a str>) -> Option<Self> {
        let number = read_number(lines.next()?.strip_prefix("number ")?)?;
        let time = read_number(lines.next()?.strip_prefix("time ")?)?;
        let mut roster = Self { fleet, number, time, nodes: Vec::new(), erasures: Vec::new() };
        let mut dids = BTreeSet::new();
        for line in lines {
            match line.split_once(' ')? {
                ("node", rest) if roster.erasures.is_empty() => {
                    let number = u32::try_from(roster.nodes.len() + 1).ok()?;
                    let node = RosterNode::parse(rest, fleet, number);
                    roster.nodes.push(node.filter(|node| dids.insert(node.did))?);
                }
                ("erasure", digest) => {
                    let digest = HEXLOWER.decode(digest.as_bytes()).ok()?;
                    roster.erasures.push(Digest(digest.try_into().ok()?));
                }
                _ => return None,
            }
        }
        Some(roster)
    }
}

impl RosterNode {
    /// Returns whether `name` is a DNS label in lower case.
    pub fn is_name(name: &str) -> bool {
        let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        (1..=NAME_MAX).contains(&name.len()) && name.bytes().all(is_plain)
    }

    /// Returns the number of entries under its checkpoint.
    pub fn size(&self) -> u64 {
        self.tree().map_or(0, |(size, _)| size)
    }

    fn tree(&self) -> Option<(u64, Digest)> {
        self.checkpoint.as_ref().map(tree_of)
    }

    fn parse(line: &str, fleet: PublicKey, number: u32) -> Option<Self> {
        let [name, did, state, since, signature, note] = *Vec::from_iter(line.split(' ')) else {
            return None;
        };
        let did = did.parse().ok()?;
        let checkpoint = match note {
            "-" => None,
            note => {
                let note =
                    SignedCheckpoint::parse(str::from_utf8(&read_base64(note)?).ok()?).ok()?;
                parse_log_origin(&note.untrusted().origin).filter(|(node, _)| *node == did)?;
                Some(note)
            }
        };
        Some(Self {
            name: Self::is_name(name).then(|| name.to_owned())?,
            did,
            state: NodeState::ALL.into_iter().find(|it| it.as_str() == state)?,
            since: read_number(since)?,
            certificate: Certificate { fleet, number, signature: read_signature(signature)? },
            checkpoint,
        })
    }
}

impl NodeState {
    const ALL: [Self; 4] = [Self::Active, Self::Retired, Self::Lost, Self::Revoked];

    /// Returns its name in a roster.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Retired => "retired",
            Self::Lost => "lost",
            Self::Revoked => "revoked",
        }
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

fn tree_of(checkpoint: &SignedCheckpoint) -> (u64, Digest) {
    (checkpoint.untrusted().size, checkpoint.untrusted().root)
}

const KIND: Kind = Kind { header: "cmtp-roster/0", usage: uses::FLEET_ROSTER };
const NAME_MAX: usize = 63;
