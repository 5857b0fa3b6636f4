//! Key lists: a node's online keys, signed by its root key (`cmtp-spec/spec/13-receipts.md`).

use bytes::{BufMut, Bytes};

use cmtp_spec::{KeyUse, limits, uses};

use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::hash::Digest;
use crate::key::{PublicKey, Signature, SignatureError, SigningKey};
use crate::log::{LogProof, NoteKind, VerifierKey, parse_log_origin};
use crate::seal::Seal;
use crate::trust::Verified;
use crate::varint;

/// A node's online keys. Do not trust the list until [`KeyList::verify`] has accepted it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyList {
    /// The node's root key, which is its identity.
    pub root: PublicKey,
    /// The list's version. A higher number supersedes a lower one.
    pub number: u64,
    /// The keys, in ascending order.
    pub keys: Vec<ListedKey>,
    /// The root key's signature.
    pub signature: Signature,
}

impl Verified<KeyList> {
    /// Returns whether `key` is listed for `key_use` and valid at `time`.
    pub fn allows(&self, key_use: KeyUse, key: &PublicKey, time: u64) -> bool {
        self.listed(key_use, key)
            .any(|listed| (listed.not_before..listed.not_after).contains(&time))
    }

    /// Returns whether `key` is listed for `key_use`, regardless of its validity period.
    pub fn lists(&self, key_use: KeyUse, key: &PublicKey) -> bool {
        self.listed(key_use, key).next().is_some()
    }

    /// [LOG-3] Returns the keys that may sign checkpoints of `origin`. The result is empty unless
    /// `origin` is one of this node's logs.
    pub fn log_keys(&self, origin: &str) -> Vec<VerifierKey> {
        let matches = parse_log_origin(origin).is_some_and(|(node, _)| node == self.root);
        let listed = self.keys.iter().filter(|listed| matches && listed.key_use == KeyUse::LOG);
        // Skip unusable keys.
        listed.filter_map(|it| VerifierKey::new(origin, NoteKind::Ed25519, it.key).ok()).collect()
    }

    /// Returns the marks: the log's tree heads at the times when possibly compromised keys were
    /// replaced (`[NKY-12]`).
    pub fn marks(&self) -> impl Iterator<Item = Mark> {
        let marks = self.keys.iter().filter(|listed| listed.key_use == KeyUse::MARK);
        marks.map(|mark| Mark { size: mark.not_before, root: Digest(mark.key.0) })
    }

    /// Returns whether a layer key may be compromised. Its seals then count only with an inclusion
    /// proof under a mark.
    pub fn is_marked(&self, key: &PublicKey) -> bool {
        let end = self.listed(KeyUse::LAYER, key).map(|listed| listed.not_after).max();
        let mut marks = self.keys.iter().filter(|listed| listed.key_use == KeyUse::MARK);
        end.is_some_and(|end| marks.any(|mark| mark.not_after >= end))
    }

    /// Returns whether a seal by `key` can be trusted: the key is not marked, or `proof` refers to
    /// a marked tree.
    pub(crate) fn trusts_seal(&self, key: &PublicKey, proof: Option<&Bytes>) -> bool {
        let parsed = || LogProof::parse(std::str::from_utf8(proof?).ok()?).ok();
        !self.is_marked(key) || parsed().is_some_and(|proof| self.is_under_mark(&proof))
    }

    /// Returns whether the checkpoint of `proof` is a marked tree.
    pub(crate) fn is_under_mark(&self, proof: &LogProof) -> bool {
        let tree = proof.checkpoint.untrusted();
        self.marks().any(|mark| (mark.size, mark.root) == (tree.size, tree.root))
    }

    /// [RCP-17] Returns what this list says about the key of a seal that `own`, another list of
    /// the same node, allows.
    pub fn status_of(&self, seal: &Seal, own: &KeyList) -> KeyStatus {
        let is_newer = self.number > own.number;
        if self.lists(KeyUse::LAYER, &seal.key) {
            return match self.trusts_seal(&seal.key, seal.proof.as_ref()) {
                false => KeyStatus::Compromised,
                true if is_newer && !self.allows_seal(seal) => KeyStatus::Expired,
                true => KeyStatus::Valid,
            };
        }
        if self.number < own.number {
            return KeyStatus::Valid;
        }
        // The operator can't mark a key that a restore has lost, so any later mark covers it.
        let since = own.keys.iter().filter(|it| it.key == seal.key).map(|it| it.not_before).min();
        let is_later_mark =
            |it: &ListedKey| it.key_use == KeyUse::MARK && Some(it.not_after) >= since;
        match is_newer && self.keys.iter().any(is_later_mark) {
            true => KeyStatus::Compromised,
            false => KeyStatus::Lost,
        }
    }

    /// [TSP-7] Returns the time at which this list declares the key of a seal stolen, in microseconds
    /// since 1970. `own` is the list that allows the seal.
    pub fn declared_stolen(&self, seal: &Seal, own: &KeyList) -> Option<u64> {
        if self.status_of(seal, own) != KeyStatus::Compromised {
            return None;
        }
        let end = self.listed(KeyUse::LAYER, &seal.key).map(|it| it.not_after).max();
        let start =
            || own.keys.iter().filter(|it| it.key == seal.key).map(|it| it.not_before).min();
        let since = end.or_else(start)?;
        let marks = self.keys.iter().filter(|it| it.key_use == KeyUse::MARK);
        marks.map(|mark| mark.not_after).filter(|time| *time >= since).min()
    }

    /// [RCP-8] Returns whether the key of `seal` is a layer key, valid at the time of its R0 if
    /// it has one.
    pub fn allows_seal(&self, seal: &Seal) -> bool {
        match &seal.receipt {
            Some(receipt) => self.allows(KeyUse::LAYER, &seal.key, receipt.statement.time),
            None => self.lists(KeyUse::LAYER, &seal.key),
        }
    }

    fn listed(&self, key_use: KeyUse, key: &PublicKey) -> impl Iterator<Item = &ListedKey> {
        self.keys.iter().filter(move |listed| listed.key_use == key_use && listed.key == *key)
    }
}

/// The state of a sealing key according to another key list of its node, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum KeyStatus {
    /// The list has no objection.
    Valid,
    /// The list should have the key but lacks it, as after a restore. The seal stays authentic,
    /// because a node must not be able to disown a key by omitting it.
    Lost,
    /// A newer list ends the key before the time of the seal.
    Expired,
    /// The key may have been stolen, and the seal has no proof that it is older than the theft.
    Compromised,
}

impl KeyStatus {
    /// Returns whether the seal can be authentic.
    pub const fn is_trusted(self) -> bool {
        matches!(self, Self::Valid | Self::Lost)
    }
}

/// A tree head of the node's log, attested by its root key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Number of leaves.
    pub size: u64,
    /// The RFC 6962 tree hash.
    pub root: Digest,
}

/// One key in a [`KeyList`]. The field order determines the sort order of the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedKey {
    /// The key's purpose.
    pub key_use: KeyUse,
    /// The key.
    pub key: PublicKey,
    /// Start of the validity period, inclusive, in microseconds since 1970.
    pub not_before: u64,
    /// End of the validity period, exclusive, or [`KeyList::NO_END`].
    pub not_after: u64,
}

impl KeyList {
    /// The `not_after` value of a key that does not expire.
    pub const NO_END: u64 = varint::MAX;

    /// Returns the list row for `mark`. `not_after` is the time at which the possibly compromised
    /// layer keys expired.
    pub const fn mark(mark: Mark, not_after: u64) -> ListedKey {
        let (key_use, key) = (KeyUse::MARK, PublicKey(mark.root.0));
        ListedKey { key_use, key, not_before: mark.size, not_after }
    }

    /// Signs a list.
    pub fn sign(root: &SigningKey, number: u64, mut keys: Vec<ListedKey>) -> Self {
        keys.sort_unstable();
        keys.dedup();
        let mut list = Self { root: root.public(), number, keys, signature: Signature([0; 64]) };
        list.signature = root.sign(uses::KEYS, &list.signed_part());
        list
    }

    /// Signs a list in which the root key serves every use and never expires.
    pub fn sign_single(root: &SigningKey) -> Self {
        let listed = |&key_use| ListedKey {
            key_use,
            key: root.public(),
            not_before: 0,
            not_after: Self::NO_END,
        };
        let uses = [KeyUse::TLS, KeyUse::TOKEN, KeyUse::LAYER, KeyUse::LOG, KeyUse::WITNESS];
        Self::sign(root, 0, uses.iter().map(listed).collect())
    }

    /// Verifies the root key's signature over the list.
    ///
    /// # Errors
    /// See [`SignatureError`].
    pub fn verify(self) -> Result<Verified<Self>, SignatureError> {
        // [RCP-2] [RCP-11] A receiver MUST reject a list that its root key did not sign.
        self.root.verify(uses::KEYS, &self.signed_part(), &self.signature)?;
        Ok(Verified::new(self))
    }

    /// Decodes a list without verifying its signature.
    pub(crate) fn decode(payload: &Bytes, base: u64) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, base);
        let root = PublicKey(cursor.array()?);
        let number = cursor.u64()?;
        let at = cursor.error(Kind::LimitExceeded);
        let count = cursor.u8()?;
        // [RCP-12] `count` MUST be 1 to `keys-max`.
        if u64::from(count) > limits::KEYS_MAX {
            return Err(at);
        }
        let mut keys: Vec<ListedKey> = Vec::with_capacity(usize::from(count));
        for _ in 0..count {
            let key = ListedKey {
                key_use: KeyUse(cursor.u8()?),
                key: PublicKey(cursor.array()?),
                not_before: cursor.time()?,
                not_after: cursor.time()?,
            };
            // [RCP-1] Keys MUST be in strictly ascending order of (use, key, not-before).
            let order = |key: &ListedKey| (key.key_use, key.key, key.not_before);
            if keys.last().is_some_and(|last| order(last) >= order(&key)) {
                return Err(cursor.error(Kind::KeyOrder));
            }
            keys.push(key);
        }
        if keys.is_empty() {
            return Err(Kind::KeyOrder.at(at.offset));
        }
        let signature = Signature(cursor.array()?);
        cursor.finish()?;
        Ok(Self { root, number, keys, signature })
    }

    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        out.put_slice(&self.signed_part());
        out.put_slice(&self.signature.0);
    }

    /// Encodes the list, as in a KEYS frame or SEAL item.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        bytes
    }

    /// Decodes the output of [`KeyList::to_bytes`] without verifying the signature.
    ///
    /// # Errors
    /// Returns [`DecodeError`] if the bytes are malformed.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, DecodeError> {
        Self::decode(&bytes.into(), 0)
    }

    fn signed_part(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64 + 49 * self.keys.len());
        bytes.put_slice(&self.root.0);
        bytes.put_u64(self.number);
        bytes.put_u8(u8::try_from(self.keys.len()).unwrap_or(u8::MAX));
        for listed in &self.keys {
            bytes.put_u8(listed.key_use.0);
            bytes.put_slice(&listed.key.0);
            bytes.put_u64(listed.not_before);
            bytes.put_u64(listed.not_after);
        }
        bytes
    }
}
