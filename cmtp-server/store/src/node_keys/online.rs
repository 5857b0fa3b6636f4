//! The online keys file: seeds, secrets and the signed key list.
//!
//! They share one file because they must be consistent, and two files cannot be replaced
//! atomically.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use cmtp_base::files::{Existing, replace_atomically, write_whole};
use cmtp_codec::{Digest, KeyList, ListedKey, PublicKey, SigningKey};
use cmtp_spec::{KeyUse, SECOND, limits};
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::node_keys::error::NodeKeysError;
use crate::node_keys::fleet::FLEET_LINKS;
use crate::node_keys::https::{LINKS, OLD_LINKS};
use crate::node_keys::root::RootKey;
use crate::node_keys::{LOG_KEY, OWN_PERSONA, RETIRED, Secrets, format, random};

/// The contents of the file. The list's signature has not been verified yet.
pub(super) struct OnlineKeys {
    pub(super) seeds: Seeds,
    /// The secret from which those for new purposes are derived.
    pub(super) secret: [u8; 32],
    /// Secrets that are stored by purpose, such as those that a node had before it had this file.
    pub(super) stored: Vec<(String, [u8; 32])>,
    pub(super) list: KeyList,
    /// [CLU-1] Whether the file belongs to a cluster member.
    pub(super) is_member: bool,
}

/// The seeds of the current keys.
pub(super) struct Seeds {
    pub(super) tls: [u8; 32],
    pub(super) token: [u8; 32],
    pub(super) layer: [u8; 32],
    pub(super) log: [u8; 32],
}

impl Seeds {
    fn random() -> Result<Self, NodeKeysError> {
        Ok(Self { tls: random()?, token: random()?, layer: random()?, log: random()? })
    }

    /// Returns the seed for a use, or `None` if the node has no key for that use.
    pub(super) const fn of(&mut self, key_use: KeyUse) -> Option<&mut [u8; 32]> {
        match key_use {
            KeyUse::TLS => Some(&mut self.tls),
            KeyUse::TOKEN => Some(&mut self.token),
            KeyUse::LAYER => Some(&mut self.layer),
            KeyUse::LOG => Some(&mut self.log),
            _ => None,
        }
    }
}

impl OnlineKeys {
    /// Reads the file in the data directory, if it exists.
    pub(super) fn load(data: &Path) -> Result<Option<Self>, NodeKeysError> {
        format::check(data)?;
        let path = data.join(FILE);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => String::new(),
            read => read.map_err(|source| NodeKeysError::Io { path: path.clone(), source })?,
        };
        Self::parse(&text).map(Some).ok_or(NodeKeysError::Malformed { path })
    }

    /// Creates and stores a node's first online keys, unless another process was faster. A node
    /// that already had a root key retains its earlier keys and secrets (`[NKY-2]`).
    pub(super) fn create(
        data: &Path,
        root: &RootKey,
        is_new: bool,
        moment: RotationTime,
    ) -> Result<Self, NodeKeysError> {
        let created =
            if is_new { Self::first(root, moment)? } else { Self::upgraded(root, moment)? };
        match created.save(data, Existing::Keep) {
            Err(NodeKeysError::Io { source, .. })
                if source.kind() == io::ErrorKind::AlreadyExists => {}
            saved => saved?,
        }
        Self::load(data)?.ok_or_else(|| NodeKeysError::Lost { path: data.join(FILE) })
    }

    /// [NKY-1] Generates a separate key for each use.
    fn first(root: &RootKey, moment: RotationTime) -> Result<Self, NodeKeysError> {
        let mut seeds = Seeds::random()?;
        let keys = current(&mut seeds, moment)?;
        let list = KeyList::sign(root.key(), FIRST, keys);
        Ok(Self { seeds, secret: random()?, stored: Vec::new(), list, is_member: false })
    }

    /// Upgrades a node that used its root key for everything but the log, and derived its secrets
    /// from it.
    fn upgraded(root: &RootKey, moment: RotationTime) -> Result<Self, NodeKeysError> {
        let mut seeds = Seeds { log: root.derived(LOG_KEY), ..Seeds::random()? };
        let mut keys = current(&mut seeds, moment)?;
        // The log key stays the same from the first checkpoint on.
        keys.retain(|listed| listed.key_use != KeyUse::LOG);
        keys.extend(legacy_keys(root)?.into_iter().filter_map(|listed| match listed.key_use {
            KeyUse::LOG => Some(listed),
            // No handshake is in flight, because the node is not listening yet.
            KeyUse::TLS => None,
            other => Some(ListedKey { not_after: moment.normal_expiry(other), ..listed }),
        }));
        let list = KeyList::sign(root.key(), FIRST + 1, keys);
        let stored = DERIVED.iter().map(|&purpose| (purpose.to_owned(), root.derived(purpose)));
        Ok(Self { seeds, secret: random()?, stored: stored.collect(), list, is_member: false })
    }

    /// [NKY-13] Replaces the secret. Everything derived from the old one becomes invalid, except
    /// the hash keys that identify erased data, and [DOR-24] the links to proofs up to the time `until`.
    pub(super) fn replace_secret(&mut self, until: u64) -> Result<(), NodeKeysError> {
        let secrets = Secrets::new(&self.secret, self.stored.clone());
        let own = SigningKey::from_seed(&secrets.derived(OWN_PERSONA))?.public();
        let mut stored: Vec<_> =
            ERASED.iter().map(|&purpose| (purpose.to_owned(), secrets.derived(purpose))).collect();
        let is_kept = |purpose: &str| {
            [RETIRED, FLEET_LINKS].contains(&purpose) || purpose.starts_with(OLD_LINKS)
        };
        stored.extend(self.stored.drain(..).filter(|(purpose, _)| is_kept(purpose)));
        stored.push((format!("{OLD_LINKS}{until}"), secrets.derived(LINKS)));
        stored.push((RETIRED.to_owned(), own.0));
        (self.stored, self.secret) = (stored, random()?);
        Ok(())
    }

    /// Removes the stored secrets of links.
    pub(super) fn forget_links(&mut self) {
        self.stored.retain(|(purpose, _)| purpose == RETIRED || ERASED.contains(&purpose.as_str()));
    }

    /// Writes the file atomically.
    pub(super) fn save(&self, data: &Path, existing: Existing) -> Result<(), NodeKeysError> {
        let path = data.join(FILE);
        write_whole(&path, self.file_text(data)?.as_bytes(), existing)
            .map_err(|source| NodeKeysError::Io { path, source })
    }

    /// Returns the content for the file in the data directory `data`.
    fn file_text(&self, data: &Path) -> Result<String, NodeKeysError> {
        // [CLU-39] Members compare their keys instead.
        let checksum = (!self.is_member).then(|| checksum(&self.secret, &self.stored));
        let text = self.text_with(checksum);
        // Never replace a readable file with one that could not be read back.
        if Self::parse(&text).is_none() {
            return Err(NodeKeysError::Unfit { path: data.join(FILE) });
        }
        Ok(text)
    }

    /// Returns the text for another member.
    pub(super) fn to_text(&self) -> String {
        self.text_with(None)
    }

    fn text_with(&self, checksum: Option<[u8; 32]>) -> String {
        let header = if self.is_member { MEMBER_HEADER } else { HEADER };
        let hex = |bytes: &[u8]| HEXLOWER_PERMISSIVE.encode(bytes);
        let Seeds { tls, token, layer, log } = &self.seeds;
        let mut text = format!("{header}\n");
        for (name, seed) in [(TLS, tls), (TOKEN, token), (LAYER, layer), (LOG, log)] {
            text += &format!("{name} {}\n", hex(seed));
        }
        text += &format!("{SECRET} {}\n", hex(&self.secret));
        for (purpose, secret) in &self.stored {
            text += &format!("{STORED} {} {purpose}\n", hex(secret));
        }
        text.extend(checksum.map(|it| format!("{STORED} {} {CHECKSUM}\n", hex(&it))));
        text + &format!("{LIST} {}\n", hex(&self.list.to_bytes()))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let is_member = is_member_header(lines.next()?)?;
        let mut seed = |name: &str| decode(lines.next()?.strip_prefix(name)?.strip_prefix(' ')?);
        let seeds =
            Seeds { tls: seed(TLS)?, token: seed(TOKEN)?, layer: seed(LAYER)?, log: seed(LOG)? };
        let secret = seed(SECRET)?;
        let mut stored = Vec::new();
        loop {
            let (name, rest) = lines.next()?.split_once(' ')?;
            match name {
                STORED => match rest.split_once(' ')? {
                    (sum, CHECKSUM) if decode(sum)? == checksum(&secret, &stored) => {}
                    (_, CHECKSUM) => return None,
                    (secret, purpose) => stored.push((purpose.to_owned(), decode(secret)?)),
                },
                LIST => {
                    let bytes = HEXLOWER_PERMISSIVE.decode(rest.as_bytes()).ok()?;
                    let list = KeyList::from_bytes(bytes).ok()?;
                    let keys = Self { seeds, secret, stored, list, is_member };
                    return lines.next().is_none().then_some(keys);
                }
                _ => return None,
            }
        }
    }
}

/// [NKY-17] Gives the keys in the data directory `data` of a single node the current header and a checksum.
///
/// Fails only if programs of format 6 would still accept the file.
pub fn upgrade_keys(data: &Path) -> Result<(), NodeKeysError> {
    let path = data.join(FILE);
    let is_current = fs::read_to_string(&path).is_ok_and(|text| {
        text.starts_with(HEADER) && text.lines().any(|line| line.ends_with(CHECKSUM))
    });
    if is_current {
        return Ok(());
    }
    let Err(error) = replace_keys(data) else { return Ok(()) };
    // On a full disk, the lock's file may be impossible to create.
    let _lock = lock(data).ok();
    raise_version(&path).map_err(|source| NodeKeysError::Io { path, source })?;
    tracing::warn!(%error, "can't rewrite the node's keys with a checksum");
    Ok(())
}

fn replace_keys(data: &Path) -> Result<(), NodeKeysError> {
    let path = data.join(FILE);
    let _lock = lock(data)?;
    let keys = OnlineKeys::load(data)?.ok_or_else(|| NodeKeysError::Lost { path: path.clone() })?;
    // A checksum is not worth the risk of a write in place.
    replace_atomically(&path, keys.file_text(data)?.as_bytes())
        .map_err(|source| NodeKeysError::Io { path, source })
}

/// Changes the header's `v0` to `v1` in place. One byte needs no space, and a crash cannot tear it.
fn raise_version(path: &Path) -> io::Result<()> {
    let text = fs::read_to_string(path)?;
    let Some(start) = text.lines().next().and_then(|it| it.strip_suffix('0')) else {
        return Ok(());
    };
    let file = File::options().write(true).open(path)?;
    file.write_all_at(b"1", start.len() as u64)?;
    file.sync_all()
}

/// Returns a checksum of the secrets. The key list covers only the seeds.
fn checksum(secret: &[u8; 32], stored: &[(String, [u8; 32])]) -> [u8; 32] {
    let mut bytes = secret.to_vec();
    // Stored checksums do not cover the fleet's secret.
    for (purpose, secret) in stored.iter().filter(|(purpose, _)| purpose != FLEET_LINKS) {
        bytes.extend([secret, purpose.as_bytes()].concat());
    }
    Digest::of(&bytes).0
}

/// Returns whether `line` is a member's header, or `None` if it is no header.
fn is_member_header(line: &str) -> Option<bool> {
    let mut rest = line.strip_prefix("cmtp-")?;
    // Stored files have any of these words, which mean nothing.
    for word in ["pruned-", "duplex-", "peer-"] {
        rest = rest.strip_prefix(word).unwrap_or(rest);
    }
    match rest {
        "online-keys-v0" | "online-keys-v1" => Some(false),
        "member-online-keys-v0" | "member-online-keys-v1" => Some(true),
        _ => None,
    }
}

/// Takes the lock that is held while keys are read and replaced, so that no two lists get the same
/// number.
pub(super) fn lock(data: &Path) -> Result<File, NodeKeysError> {
    let path = data.join(LOCK);
    let locked = File::create(&path).and_then(|file| file.lock().map(|()| file));
    locked.map_err(|source| NodeKeysError::Io { path, source })
}

/// The time of a rotation, by the system clock and by the journal's last entry, in microseconds
/// since 1970. Either may be wrong.
#[derive(Clone, Copy, Debug)]
pub struct RotationTime {
    pub now: u64,
    /// 0 if the journal has no entries.
    pub last_entry: u64,
}

impl RotationTime {
    /// Returns whether `time` has passed.
    pub(super) const fn has_passed(self, time: u64) -> bool {
        time <= self.now
    }

    /// Returns the expiry time for a key that stays valid for `seconds` more.
    pub(super) fn expiry(self, key_use: KeyUse, seconds: u64) -> u64 {
        let from = match key_use {
            KeyUse::TLS | KeyUse::TOKEN => self.now,
            // [NKY-14] Everything that it has sealed so far stays valid, whatever the clock says.
            _ => self.now.max(self.last_entry),
        };
        from + seconds * SECOND
    }

    /// [NKY-3] Returns the normal expiry time for a key that is replaced now.
    pub(super) fn normal_expiry(self, key_use: KeyUse) -> u64 {
        let is_token = key_use == KeyUse::TOKEN;
        self.expiry(
            key_use,
            if is_token { limits::TOKEN_LIFETIME_MAX } else { limits::KEYS_OVERLAP },
        )
    }

    /// Returns the list row for a new key.
    pub(super) fn listed(self, key_use: KeyUse, key: PublicKey) -> ListedKey {
        let not_before = match key_use {
            // [NKY-14] It cannot have sealed anything before the last entry, whose time is from the
            // same clock as the next entry's.
            KeyUse::LAYER => {
                self.now.min(self.last_entry).saturating_sub(limits::CLOCK_SKEW_MAX * SECOND)
            }
            _ => 0,
        };
        ListedKey { key_use, key, not_before, not_after: KeyList::NO_END }
    }
}

/// Returns the keys that a node had before online keys existed. They count as list 1.
pub(super) fn legacy_keys(root: &RootKey) -> Result<Vec<ListedKey>, NodeKeysError> {
    let log = SigningKey::from_seed(&root.derived(LOG_KEY))?.public();
    let listed = |key_use| ListedKey {
        key_use,
        key: if key_use == KeyUse::LOG { log } else { root.public() },
        not_before: 0,
        not_after: KeyList::NO_END,
    };
    Ok(super::USES.map(listed).into())
}

fn current(seeds: &mut Seeds, moment: RotationTime) -> Result<Vec<ListedKey>, NodeKeysError> {
    let mut keys = Vec::new();
    for key_use in super::USES {
        if let Some(seed) = seeds.of(key_use) {
            keys.push(moment.listed(key_use, SigningKey::from_seed(seed)?.public()));
        }
    }
    Ok(keys)
}

fn decode(hex: &str) -> Option<[u8; 32]> {
    HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()?.try_into().ok()
}

pub(super) const FILE: &str = "online.keys";
const LOCK: &str = "online.keys.lock";
/// [NKY-17] Programs of format 6 do not read the file `format`, but reject this header.
const HEADER: &str = "cmtp-online-keys-v1";
/// [CLU-22] Programs of format 6 accept this header, because the cluster's level decides which may be members.
pub(super) const MEMBER_HEADER: &str = "cmtp-duplex-member-online-keys-v0";
/// A member's backup or archive has no level.
pub(super) const MEMBER_COPY_HEADER: &str = "cmtp-member-online-keys-v1";
const TLS: &str = "tls";
const TOKEN: &str = "token";
const LAYER: &str = "layer";
const LOG: &str = "log";
const SECRET: &str = "secret";
const STORED: &str = "derived";
const CHECKSUM: &str = "checksum";
const LIST: &str = "list";
/// Number of the first list.
const FIRST: u64 = 1;
/// Purposes for which secrets were derived from the root key.
const DERIVED: [&str; 4] = ["stateless reset", "connection ids", "erased State", "erased writes"];
/// Purposes of the secrets that identify erased writes and values. They are never replaced.
const ERASED: [&str; 2] = ["erased State", "erased writes"];
