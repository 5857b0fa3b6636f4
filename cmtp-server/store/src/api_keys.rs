//! The API keys of one API, and their file. Only their hashes are stored.

mod fault;
mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use cmtp_base::entropy;
use cmtp_base::text::TextError;
use cmtp_codec::Digest;
use cmtp_codec::http::DoorUser;
use cmtp_spec::{SECOND, limits};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

pub use crate::api_keys::fault::ApiKeyFault;
pub use crate::api_keys::file::ApiKeyFile;
use crate::clock::{self, Micros};

/// The keys of several APIs, by the name of the API.
pub type ApiKeysByApi = BTreeMap<String, Vec<ApiKey>>;

/// An API key without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ApiKey {
    /// The name. The key's user is `api_key/NAME`.
    pub name: String,
    /// The groups. Policies see each as `api_key/GROUP`.
    pub groups: BTreeSet<String>,
    /// The time of creation, in seconds since 1970.
    pub created: u64,
    /// SHA-256 of the key, in hexadecimal. [DOR-41] An expiry follows as `@SECONDS`.
    pub sha256: String,
    /// The time at which the name was added, in microseconds since 1970. Earlier releases did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since: Option<u64>,
    /// The time of the last change of the groups, in microseconds since 1970. A restore keeps the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<u64>,
    /// [CLU-51] In a `config` entry, the index of the entry that has the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name_entry: Option<u64>,
}

impl ApiKey {
    /// The start of every key.
    pub const PREFIX: &'static str = "cmtp_";
    pub const LENGTH: usize = Self::PREFIX.len() + 2 * RANDOM_BYTES;
    /// Maximum number of lines of one kind for one change of the keys.
    pub const LOGGED_MAX: usize = 100;

    /// Returns the user that the key stands for.
    pub fn user(&self) -> DoorUser {
        let mut user = DoorUser::of(DoorUser::API_KEY, &self.name);
        user.groups = self.groups.iter().map(|it| format!("{}/{it}", DoorUser::API_KEY)).collect();
        user
    }

    /// Returns the ID by which logs name the key: the start of its hash.
    pub fn id(&self) -> &str {
        Self::id_of(&self.sha256)
    }

    /// [LOK-5] Returns the time from which calls with the key's name are its user's, in microseconds since 1970.
    pub fn since(&self) -> u64 {
        self.since.unwrap_or(self.created.saturating_add(1).saturating_mul(SECOND))
    }

    /// [DOR-49] Returns whether this entry is no key, but the record of a removed name.
    pub fn is_removed_name(&self) -> bool {
        self.name == REMOVED && self.sha256.ends_with(REMOVED_SUFFIX)
    }

    /// [DOR-49] Returns whether the last key of the user `name` was removed from `keys`.
    pub fn was_removed(keys: &[Self], name: &str) -> bool {
        let hash = Self::removed_hash(name);
        keys.iter().any(|key| key.sha256 == hash)
    }

    /// Returns whether the user `name` has a key in `keys`, or was removed from them.
    pub fn is_known(keys: &[Self], name: &str) -> bool {
        keys.iter().any(|key| key.is_of(name)) || Self::was_removed(keys, name)
    }

    /// Returns the record of a removed name, if `sha256` is that of such a record.
    ///
    /// It is shorter than any key, so that it fits on a full disk.
    pub fn removed_name(sha256: &str) -> Option<Self> {
        sha256.ends_with(REMOVED_SUFFIX).then(|| Self {
            name: REMOVED.to_owned(),
            groups: BTreeSet::new(),
            created: 0,
            sha256: sha256.to_owned(),
            since: None,
            name_entry: None,
            changed: None,
        })
    }

    /// The name itself must not outlast the erasure of its user.
    pub fn removed_hash(name: &str) -> String {
        Self::hash(format!("removed {name}").as_bytes()) + REMOVED_SUFFIX
    }

    fn is_of(&self, name: &str) -> bool {
        self.name == name && !self.is_removed_name()
    }

    /// Returns whether both entries are for the same secret.
    pub fn has_secret_of(&self, other: &Self) -> bool {
        self.secret_hash() == other.secret_hash()
    }

    /// Returns the first second in which the key no longer works, counted from 1970.
    pub fn expires(&self) -> Option<u64> {
        self.sha256.split_once('@')?.1.parse().ok()
    }

    /// Returns whether the key's expiry has passed.
    pub fn is_expired(&self) -> bool {
        self.expires().is_some_and(|expires| expires <= clock::now_seconds())
    }

    /// Returns the hash without the expiry.
    pub fn secret_hash(&self) -> &str {
        self.sha256.split('@').next().unwrap_or_default()
    }

    /// [DOR-43] Logs new or changed keys with their users, whom the journal does not name.
    pub fn log_changes<'a>(keys: impl Iterator<Item = &'a Self>) {
        for key in keys.take(Self::LOGGED_MAX) {
            let DoorUser { id, groups, .. } = key.user();
            let groups = Vec::from_iter(groups).join(" ");
            let expires = key.expires().and_then(|it| clock::text_of(Micros::from_seconds(it).0));
            tracing::info!(
                user = id,
                key = key.id(),
                groups,
                expires,
                "an API key was added or changed"
            );
        }
    }

    pub fn id_of(sha256: &str) -> &str {
        sha256.get(..8).unwrap_or(sha256)
    }

    /// Adds a new user's key to `keys`, and returns it with its secret. Check [`Self::was_removed`] first.
    ///
    /// # Errors
    /// If a name is invalid or taken.
    pub fn add(
        keys: &mut Vec<Self>,
        name: &str,
        groups: BTreeSet<String>,
    ) -> Result<(Self, String), ApiKeyError> {
        Self::add_until(keys, name, groups, None)
    }

    /// Like [`Self::add`], for a key that `expires` at this many seconds since 1970, or else never.
    ///
    /// # Errors
    /// If a name is invalid or taken.
    pub fn add_until(
        keys: &mut Vec<Self>,
        name: &str,
        groups: BTreeSet<String>,
        expires: Option<u64>,
    ) -> Result<(Self, String), ApiKeyError> {
        check_names(name, &groups)?;
        if keys.iter().any(|key| key.is_of(name)) {
            return Err(ApiKeyError::Taken(name.to_owned()));
        }
        let removed = Self::removed_hash(name);
        keys.retain(|key| key.sha256 != removed);
        Self::push(keys, name, groups, clock::now(), expires)
    }

    /// Adds a second key for the user `name`, with the same groups.
    ///
    /// # Errors
    /// Unless the user has exactly one key, with a valid name, valid groups and no expiry.
    pub fn add_next(keys: &mut Vec<Self>, name: &str) -> Result<(Self, String), ApiKeyError> {
        // A routine replacement must not turn a trial into access without an end.
        if keys.iter().any(|key| key.is_of(name) && key.sha256 != key.secret_hash()) {
            return Err(ApiKeyError::NeedsExpiry(name.to_owned()));
        }
        Self::add_next_until(keys, name, None)
    }

    /// Like [`Self::add_next`], for a key that `expires` at this many seconds since 1970, or else never.
    ///
    /// # Errors
    /// Unless the user has exactly one key, with a valid name and valid groups.
    pub fn add_next_until(
        keys: &mut Vec<Self>,
        name: &str,
        expires: Option<u64>,
    ) -> Result<(Self, String), ApiKeyError> {
        match Vec::from_iter(keys.iter().filter(|key| key.is_of(name)))[..] {
            [] => Err(ApiKeyError::Unknown(name.to_owned())),
            [first] => {
                let groups = first.groups.clone();
                let since = first.since();
                check_names(name, &groups)?;
                Self::push(keys, name, groups, since, expires)
            }
            _ => Err(ApiKeyError::HasTwo(name.to_owned())),
        }
    }

    /// Replaces the groups of all keys of the user `name`, and returns the first key.
    ///
    /// # Errors
    /// If there is no such key, or a name is invalid.
    pub fn set_groups(
        keys: &mut [Self],
        name: &str,
        groups: &BTreeSet<String>,
    ) -> Result<Self, ApiKeyError> {
        check_names(name, groups)?;
        for key in keys.iter_mut().filter(|key| key.is_of(name) && key.groups != *groups) {
            key.groups.clone_from(groups);
            // The clock may have been set back.
            key.changed = Some(clock::now().max(key.changed.unwrap_or(0).saturating_add(1)));
        }
        let first = keys.iter().find(|key| key.is_of(name));
        first.cloned().ok_or_else(|| ApiKeyError::Unknown(name.to_owned()))
    }

    /// Removes the keys of the user `name`, and returns the first. With `only_old`, the second stays.
    ///
    /// # Errors
    /// If there is no such key, or with `only_old` no second one.
    pub fn remove(keys: &mut Vec<Self>, name: &str, only_old: bool) -> Result<Self, ApiKeyError> {
        let first = keys.iter().position(|key| key.is_of(name));
        let first = first.ok_or_else(|| ApiKeyError::Unknown(name.to_owned()))?;
        if only_old && keys.iter().filter(|key| key.is_of(name)).count() == 1 {
            return Err(ApiKeyError::HasOne(name.to_owned()));
        }
        let removed = keys.remove(first);
        keys.retain(|key| only_old || !key.is_of(name));
        if !only_old && is_name(name) {
            keys.extend(Self::removed_name(&Self::removed_hash(name)));
        }
        Ok(removed)
    }

    fn push(
        keys: &mut Vec<Self>,
        name: &str,
        groups: BTreeSet<String>,
        since: u64,
        expires: Option<u64>,
    ) -> Result<(Self, String), ApiKeyError> {
        let mut random = [0; RANDOM_BYTES];
        entropy::fill(&mut random)?;
        let secret = format!("{}{}", Self::PREFIX, HEXLOWER.encode(&random));
        let suffix = expires.map(|seconds| format!("@{seconds}")).unwrap_or_default();
        let key = Self {
            name: name.to_owned(),
            groups,
            created: clock::now_seconds(),
            sha256: format!("{}{suffix}", Self::hash(secret.as_bytes())),
            since: Some(since),
            name_entry: None,
            changed: None,
        };
        keys.push(key.clone());
        Ok((key, secret))
    }

    /// Returns a digest that is the same for all lists of the same keys.
    pub fn digest_of(keys: &[Self]) -> String {
        let keys = BTreeSet::from_iter(keys.iter().map(|it| (&it.sha256, &it.name, &it.groups)));
        Digest::of(&serde_json::to_vec(&keys).unwrap_or_default()).to_string()
    }

    pub fn has_form(text: &[u8]) -> bool {
        let digits = text.strip_prefix(Self::PREFIX.as_bytes());
        text.len() == Self::LENGTH && digits.is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit))
    }

    pub fn hash(secret: &[u8]) -> String {
        HEXLOWER.encode(&Digest::of(secret).0)
    }
}

/// An error from an [`ApiKeyFile`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ApiKeyError {
    /// The name of a key or a group is invalid.
    #[error("invalid name {0:?}: use 1 to {NAME_MAX} ASCII letters, digits, `-`, `_`, `.` and `@`")]
    Name(String),
    /// A key has too many groups.
    #[error("a key may have at most {GROUPS_MAX} groups")]
    Groups,
    /// A key with this name exists.
    #[error("a key named {0} exists; choose another name, or replace the key with --next")]
    Taken(String),
    /// A key with this name was removed.
    #[error(
        "the name {0} belonged to a removed key, whose policies, sessions and proofs a new key would get; \
         choose another name, or pass --same-user if the key is for the same customer"
    )]
    Removed(String),
    /// No key with this name was removed.
    #[error("no removed key was named {0:?}; check the spelling, or omit --same-user")]
    NotRemoved(String),
    /// The user already has a second key.
    #[error("{0} already has two keys; remove the first: cmtpd api-key remove {0} --old")]
    HasTwo(String),
    /// The user's key expires, and the expiry of its replacement is not given.
    #[error(
        "the key of {0} has an expiry; give the next key one too, such as --expires 90d, or pass --expires never"
    )]
    NeedsExpiry(String),
    /// The user has no second key.
    #[error("{0} has only one key; add its replacement first: cmtpd api-key add {0} --next")]
    HasOne(String),
    /// The system provides no random numbers.
    #[error(transparent)]
    Randomness(#[from] entropy::NoEntropy),
    /// No key has this name.
    #[error("there is no key named {0:?}; see `cmtpd api-key list`")]
    Unknown(String),
    /// The file would exceed its limit.
    #[error("the file of API keys is limited to {} MiB; remove unused keys", FILE_MAX >> 20)]
    Full,
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] TextError),
    /// The file was in use, and no longer exists.
    #[error("{} is missing; restore it from a backup, or start a new file with `cmtpd api-key add`", .0.display())]
    Missing(PathBuf),
    /// The file is damaged.
    #[error("{}: invalid file of API keys: {source}; restore it from a backup", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        source: serde_json::Error,
    },
    /// The file cannot be written.
    #[error("can't write {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// Applies the one rule for new and for stored keys.
fn check_names(name: &str, groups: &BTreeSet<String>) -> Result<(), ApiKeyError> {
    if let Some(name) = groups.iter().map(String::as_str).chain([name]).find(|it| !is_name(it)) {
        return Err(ApiKeyError::Name(name.to_owned()));
    }
    if groups.len() > GROUPS_MAX {
        return Err(ApiKeyError::Groups);
    }
    Ok(())
}

fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    (1..=NAME_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}

/// The record of a removed name has the form of a key that has expired in 1970.
const REMOVED: &str = "-";
const REMOVED_SUFFIX: &str = "@0";
const RANDOM_BYTES: usize = 24;
const NAME_MAX: usize = 64;
/// Few enough for `door-user`, even if all names are long.
const GROUPS_MAX: usize = limits::GROUPS_MAX as usize / 2;
/// About 300,000 keys.
const FILE_MAX: u64 = 64 << 20;
