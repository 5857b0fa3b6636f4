//! The node's keys on disk: a root key, and the online keys in the list that it signed. See
//! `cmtp-spec/spec/25-node-keys.md`.

mod current;
mod encrypted;
mod error;
mod fleet;
pub mod format;
mod http;
mod https;
mod merge;
mod online;
mod root;
mod rotate;

use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use aws_lc_rs::hmac;
use cmtp_base::files::{Existing, FileStamp};
use cmtp_client_core::Identity;
use cmtp_codec::log::{NoteKind, NoteSigner, VerifierKey, log_origin};
use cmtp_codec::{
    Digest, KeyList, ListedKey, PublicKey, RecoveryCommitment, SignatureError, SigningKey, Verified,
};
use cmtp_spec::KeyUse;

pub use crate::node_keys::current::CurrentKeys;
pub use crate::node_keys::encrypted::decrypt;
pub use crate::node_keys::encrypted::encrypt;
pub use crate::node_keys::encrypted::{Encrypted, open_box};
pub use crate::node_keys::error::{NodeKeysError, RootKeyError, RotateError};
pub use crate::node_keys::fleet::{fleet_link_secret, join_fleet};
pub use crate::node_keys::http::{HttpKey, HttpSigner};
pub use crate::node_keys::https::{link_secret, link_secrets, listener_identity};
use crate::node_keys::online::OnlineKeys;
pub use crate::node_keys::online::{RotationTime, upgrade_keys};
pub use crate::node_keys::root::{Passphrase, RootKey};
pub use crate::node_keys::rotate::Rotation;
pub use crate::node_keys::rotate::Succession;
pub use crate::node_keys::rotate::rotate;

/// The keys and secrets of a running node: one online key per use, and the key list that its root
/// key signed.
///
/// This is a snapshot. A rotation creates a new one, and holders of this one continue to use it.
#[derive(Debug)]
pub struct NodeKeys {
    list: Verified<KeyList>,
    tls: SigningKey,
    token: SigningKey,
    layer: SigningKey,
    log: (PublicKey, Seed),
    secrets: Secrets,
    text: SecretText,
    is_member: bool,
}

/// The content of the online keys file, which is redacted in debug output.
struct SecretText(String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// A key seed that is redacted in debug output.
struct Seed([u8; 32]);

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// The source of secrets that are not signing keys and must be stable across restarts.
struct Secrets {
    secret: hmac::Key,
    /// Secrets that are stored by purpose, such as those once derived from the root key.
    stored: Vec<(String, [u8; 32])>,
}

impl Secrets {
    fn new(secret: &[u8; 32], stored: Vec<(String, [u8; 32])>) -> Self {
        Self { secret: hmac::Key::new(hmac::HMAC_SHA256, secret), stored }
    }

    fn derived(&self, purpose: &str) -> [u8; 32] {
        let stored = self.stored.iter().find(|(of, _)| of == purpose);
        stored.map_or_else(|| derive(&self.secret, purpose), |(_, secret)| *secret)
    }
}

impl NodeKeys {
    /// Returns whether the data directory `data` contains a node's keys.
    pub fn is_in(data: &Path) -> bool {
        data.join(online::FILE).exists() || data.join(root::FILE).exists()
    }

    /// Loads the keys in the data directory `data`, or creates them if there are none. `moment`
    /// gives the creation time for the node with this root key. The root key may be offline.
    pub(crate) fn load_or_create_at(
        data: &Path,
        moment: impl FnOnce(&PublicKey) -> RotationTime,
    ) -> Result<Self, NodeKeysError> {
        format::check(data)?;
        let is_new = !Self::is_in(data);
        let root = match RootKey::in_data(data) {
            Ok(root) => Some(root),
            Err(RootKeyError::Missing { .. }) if is_new => Some(RootKey::create(data)?),
            Err(RootKeyError::Missing { .. } | RootKeyError::Offline { .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let online = match (OnlineKeys::load(data)?, &root) {
            (Some(online), _) => online,
            // If two processes race, the second one uses the keys of the first.
            (None, Some(root)) => OnlineKeys::create(data, root, is_new, moment(&root.public()))?,
            (None, None) => return Err(NodeKeysError::Lost { path: data.join(online::FILE) }),
        };
        let path = || data.join(online::FILE);
        if root.is_some_and(|root| root.public() != online.list.root) {
            return Err(NodeKeysError::OtherRoot { path: path() });
        }
        Self::new(online)?.ok_or_else(|| NodeKeysError::Malformed { path: path() })
    }

    fn online(&self) -> Result<OnlineKeys, NodeKeysError> {
        OnlineKeys::parse(&self.text.0)
            .ok_or_else(|| NodeKeysError::Unfit { path: online::FILE.into() })
    }

    /// Returns `None` if the list's signature is invalid or the list lacks one of the keys.
    fn new(online: OnlineKeys) -> Result<Option<Self>, NodeKeysError> {
        let text = SecretText(online.to_text());
        let OnlineKeys { seeds, secret, stored, list, is_member } = online;
        let Ok(list) = list.verify() else { return Ok(None) };
        let keys = Self {
            tls: SigningKey::from_seed(&seeds.tls)?,
            token: SigningKey::from_seed(&seeds.token)?,
            layer: SigningKey::from_seed(&seeds.layer)?,
            log: (SigningKey::from_seed(&seeds.log)?.public(), Seed(seeds.log)),
            secrets: Secrets::new(&secret, stored),
            list,
            text,
            is_member,
        };
        let is_listed = |key_use| keys.list.lists(key_use, &keys.current(key_use));
        let is_complete = USES.into_iter().all(is_listed);
        Ok(is_complete.then_some(keys))
    }

    /// Returns the node's identity: its public root key.
    pub fn public(&self) -> PublicKey {
        self.list.root
    }

    /// Returns the key list that the node serves.
    pub fn key_list(&self) -> KeyList {
        (*self.list).clone()
    }

    /// Returns the key list as a verified value.
    pub const fn list(&self) -> &Verified<KeyList> {
        &self.list
    }

    /// Returns whether the node currently uses this key.
    pub fn is_current(&self, listed: &ListedKey) -> bool {
        USES.contains(&listed.key_use) && self.current(listed.key_use) == listed.key
    }

    /// Returns the key that verifies the checkpoints of log `number`.
    ///
    /// # Errors
    /// [`NodeKeysError::Crypto`].
    pub fn log_key(&self, number: u32) -> Result<VerifierKey, NodeKeysError> {
        let origin = log_origin(&self.public(), number);
        // Cannot fail: an origin is a valid name, and the key was already constructed.
        VerifierKey::new(&origin, NoteKind::Ed25519, self.log.0)
            .map_err(|_name| NodeKeysError::Crypto(SignatureError::Mismatch))
    }

    /// Returns the node's own persona. The node uses it to call itself or other nodes, and its
    /// operator uses it to query the node's status.
    ///
    /// # Errors
    /// [`NodeKeysError::Crypto`], although no seed is known to cause it.
    pub fn identity(&self) -> Result<Identity, NodeKeysError> {
        let recovery = SigningKey::from_seed(&self.derived("own recovery"))?;
        let identity = Identity::from_seed(&self.derived(OWN_PERSONA));
        let identity = identity.map_err(|_rejected| SignatureError::Mismatch)?;
        Ok(identity.committed(RecoveryCommitment::to(&recovery.public())))
    }

    fn current(&self, key_use: KeyUse) -> PublicKey {
        match key_use {
            KeyUse::TLS => self.tls.public(),
            KeyUse::TOKEN => self.token.public(),
            KeyUse::LAYER => self.layer.public(),
            _ => self.log.0,
        }
    }
}

#[doc(hidden)]
impl NodeKeys {
    /// Reloads the keys from the data directory.
    pub fn load(data: &Path) -> Result<Self, NodeKeysError> {
        let path = || data.join(online::FILE);
        let online = OnlineKeys::load(data)?.ok_or_else(|| NodeKeysError::Lost { path: path() })?;
        Self::new(online)?.ok_or_else(|| NodeKeysError::Malformed { path: path() })
    }

    /// Parses the result of [`Self::secret_text`] or [`Self::copy_text`].
    pub fn from_secret_text(text: &[u8]) -> io::Result<Self> {
        let online = str::from_utf8(text).ok().and_then(OnlineKeys::parse);
        let keys = online.and_then(|online| Self::new(online).ok().flatten());
        keys.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid online keys"))
    }

    /// Returns all secrets and the list, for another member of the cluster.
    pub fn secret_text(&self) -> &str {
        &self.text.0
    }

    /// [NKY-17] Like [`Self::secret_text`], for a backup or an archive.
    pub fn copy_text(&self) -> String {
        self.text.0.replacen(online::MEMBER_HEADER, online::MEMBER_COPY_HEADER, 1)
    }

    /// Whether the keys were stored for a cluster member.
    pub const fn is_member(&self) -> bool {
        self.is_member
    }

    /// Returns whether these keys have a later list than `older`.
    pub fn replaces(&self, older: &Self) -> bool {
        self.list.number > older.list.number
    }

    /// Stores the keys in the data directory `data`, for a cluster member or a single node.
    pub fn save(&self, data: &Path, is_member: bool) -> Result<(), NodeKeysError> {
        OnlineKeys { is_member, ..self.online()? }.save(data, Existing::Replace)
    }

    /// Stores the keys in the data directory `data` with a new secret, and without any secret of links.
    pub fn save_with_new_secret(&self, data: &Path) -> Result<(), NodeKeysError> {
        let mut online = self.online()?;
        online.replace_secret(0)?;
        online.forget_links();
        online.save(data, Existing::Replace)
    }

    /// Returns a value that changes when the keys on disk do, or `None` if the file's metadata
    /// cannot be read.
    pub async fn stamp(data: &Path) -> Option<FileStamp> {
        Some(FileStamp::new(&tokio::fs::metadata(data.join(online::FILE)).await.ok()?))
    }

    /// Uses one key for everything but the log, as nodes did before key lists existed. Writes
    /// nothing to disk. The specification's test vectors have such keys.
    ///
    /// # Errors
    /// [`NodeKeysError::Crypto`], although no seed is known to cause it.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, NodeKeysError> {
        let root = RootKey::from_seed(*seed)?;
        let seeds =
            online::Seeds { tls: *seed, token: *seed, layer: *seed, log: root.derived(LOG_KEY) };
        let list = KeyList::sign(root.key(), 1, online::legacy_keys(&root)?);
        let online =
            OnlineKeys { seeds, secret: *seed, stored: Vec::new(), list, is_member: false };
        Self::new(online)?.ok_or(NodeKeysError::Crypto(SignatureError::Mismatch))
    }

    /// [LOG-21] Returns the checkpoint signer for log `number`. Its key signs nothing else.
    pub fn log_signer(&self, number: u32) -> Result<NoteSigner, NodeKeysError> {
        let origin = log_origin(&self.public(), number);
        let signer =
            NoteSigner::new(origin, NoteKind::Ed25519, SigningKey::from_seed(&self.log.1.0)?);
        signer.map_err(|_name| NodeKeysError::Crypto(SignatureError::Mismatch))
    }

    /// The key for layers and R0.
    pub const fn layer_key(&self) -> &SigningKey {
        &self.layer
    }

    /// The key for tokens.
    pub const fn token_key(&self) -> &SigningKey {
        &self.token
    }

    /// Returns all current and former layer keys.
    pub fn sealers(&self) -> Vec<PublicKey> {
        let listed = self.list.keys.iter().filter(|listed| listed.key_use == KeyUse::LAYER);
        listed.map(|listed| listed.key).collect()
    }

    /// Derives the node's secret for one purpose. It is stable until possibly compromised keys are
    /// replaced.
    pub fn derived(&self, purpose: &str) -> [u8; 32] {
        self.secrets.derived(purpose)
    }

    /// [NKY-13] Returns the node's former personas, whose keys may be compromised.
    pub fn retired_personas(&self) -> impl Iterator<Item = PublicKey> {
        let retired = self.secrets.stored.iter().filter(|(purpose, _)| purpose == RETIRED);
        retired.map(|(_, persona)| PublicKey(*persona))
    }

    /// Returns the public key of the TLS certificate.
    pub const fn tls_key(&self) -> PublicKey {
        self.tls.public()
    }

    /// Whether `key` is the root key, or is in the key list.
    pub fn has(&self, key: &PublicKey) -> bool {
        self.public() == *key || self.list().keys.iter().any(|listed| listed.key == *key)
    }

    /// Returns the TLS key, with which the node also authenticates its links to peers.
    pub const fn tls_signer(&self) -> &SigningKey {
        &self.tls
    }

    /// The key for TLS, as PKCS #8.
    pub fn tls_pkcs8(&self) -> Result<Vec<u8>, SignatureError> {
        self.tls.to_pkcs8()
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

fn derive(secret: &hmac::Key, purpose: &str) -> [u8; 32] {
    keyed_hash(secret, format!("cmtpd/0 {purpose}").as_bytes()).0
}

/// Computes the HMAC of `text`, which requires knowing the secret.
pub fn keyed_hash(secret: &hmac::Key, text: &[u8]) -> Digest {
    let mut hash = [0; 32];
    hash.copy_from_slice(hmac::sign(secret, text).as_ref());
    Digest(hash)
}

fn random() -> Result<[u8; 32], NodeKeysError> {
    let mut seed = [0; 32];
    aws_lc_rs::rand::fill(&mut seed).map_err(|_no_entropy| NodeKeysError::NoEntropy)?;
    Ok(seed)
}

/// Time for KEYS to reach connected clients before the first seal with a new key.
pub const KEYS_ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(100);
/// The key uses for which the node has a key of its own.
const USES: [KeyUse; 4] = [KeyUse::TLS, KeyUse::TOKEN, KeyUse::LAYER, KeyUse::LOG];
/// Derivation purpose of the seed for the node's own persona.
pub(crate) const OWN_PERSONA: &str = "own persona";
/// Purpose under which the public key of a former persona is stored among the secrets.
const RETIRED: &str = "retired persona";
/// Derivation purpose of the log key, from the time when all keys were derived.
const LOG_KEY: &str = "log key";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
