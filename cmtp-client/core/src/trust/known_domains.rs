//! Pinned nodes and fleets by domain name. A new owner of a domain can't replace its pin.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use cmtp_base::files::{Existing, write_whole};
use cmtp_base::text::{self, TextError, WebDid};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::Pin;

use crate::home::{Home, storage};

/// The pins in the directory `known_domains` of the home directory, with one file for each `did:web`.
#[derive(Clone, Debug)]
pub struct KnownDomains(PathBuf);

/// An error from reading or writing [`KnownDomains`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KnownDomainsError {
    /// A file can't be read, or is not text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// A file has no pin. A new fetch could return another key, so this is an error.
    #[error("{}: {cause}; correct the file, or remove it to fetch the key", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The cause.
        cause: String,
    },
    /// The directory can't be read.
    #[error("can't read {}: {cause}", path.display())]
    List {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// A file can't be written.
    #[error("can't write {}: {cause}; pass its key instead: {pin}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The system's error.
        cause: io::Error,
        /// The pin that it would have.
        pin: Pin,
    },
}

impl KnownDomains {
    /// Opens the pins in `home`.
    pub fn in_home(home: &Home) -> Self {
        Self(home.file("known_domains"))
    }

    /// Returns the file with the pin of `did`.
    pub fn path(&self, did: &WebDid) -> PathBuf {
        self.0.join(did.to_string())
    }

    /// Returns the pin of `did`, if it has one.
    ///
    /// # Errors
    /// If its file is unreadable or damaged.
    pub fn get(&self, did: &WebDid) -> Result<Option<Pin>, KnownDomainsError> {
        let path = self.path(did);
        let content = match text::read(&path, FILE_MAX) {
            Err(error) if error.is_missing() => return Ok(None),
            read => read?,
        };
        let pin = match text::value(&content) {
            id if id.starts_with(Pin::FLEET_PREFIX) => {
                id.parse::<Pin>().map_err(|it| it.to_string())
            }
            _ => text::did(&content).map(Pin::Node).map_err(|it| it.to_string()),
        };
        pin.map(Some).map_err(|cause| KnownDomainsError::Malformed { path, cause })
    }

    /// Returns the key of the node or the fleet of each `did:web`.
    pub(crate) fn keys(&self) -> Result<BTreeMap<String, PublicKey>, KnownDomainsError> {
        let unreadable = |cause| KnownDomainsError::List { path: self.0.clone(), cause };
        let mut keys = BTreeMap::new();
        let files = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(keys),
            files => files.map_err(unreadable)?,
        };
        for file in files {
            let name = file.map_err(unreadable)?.file_name();
            let Some(did) = name.to_str().and_then(WebDid::parse) else { continue };
            let key = self.get(&did)?.and_then(|pin| pin.node().or(pin.fleet()));
            keys.extend(key.map(|key| (did.to_string(), key)));
        }
        Ok(keys)
    }

    /// Stores the pin of `did`. If another process was first, it returns that one's pin instead.
    ///
    /// # Errors
    /// If the file can't be written.
    pub fn pin(&self, did: &WebDid, pin: Pin) -> Result<Pin, KnownDomainsError> {
        let path = self.path(did);
        let written = storage::create_private_directory(&self.0);
        match written
            .and_then(|()| write_whole(&path, format!("{pin}\n").as_bytes(), Existing::Keep))
        {
            Ok(()) => Ok(pin),
            Err(cause) => {
                let other =
                    if cause.kind() == ErrorKind::AlreadyExists { self.get(did)? } else { None };
                other.ok_or(KnownDomainsError::Write { path, cause, pin })
            }
        }
    }
}

const FILE_MAX: u64 = 64 << 10;
