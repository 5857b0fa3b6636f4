//! The JSON of a `.stamp` file.

use cmtp_spec::limits;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::hash::Digest;
use crate::log::{LogProof, read_base64};
use crate::stamp::{Stamp, StampSubject};

/// The timestamps of one message, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StampFile(pub Vec<Stamp>);

impl StampFile {
    /// The text that follows the name of a stored message in the name of its stamp file.
    pub const SUFFIX: &str = ".stamp";

    /// Parses a file, without verifying anything.
    ///
    /// # Errors
    /// See [`StampFileError`].
    pub fn parse(file: &[u8]) -> Result<Self, StampFileError> {
        // [TSP-1] A reader MUST reject another version, member or kind, and a file above the limits.
        if file.len() as u64 > limits::STAMP_FILE_MAX {
            return Err(StampFileError::TooLarge);
        }
        let file = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
        let malformed = |error: serde_json::Error| StampFileError::Malformed(error.to_string());
        let Version { version } = serde_json::from_slice(file).map_err(malformed)?;
        if version != VERSION {
            return Err(StampFileError::NewerVersion(version));
        }
        let File { stamps, .. } = serde_json::from_slice(file).map_err(malformed)?;
        if !(1..=limits::STAMPS_MAX).contains(&(stamps.len() as u64)) {
            return Err(StampFileError::Count(stamps.len()));
        }
        let invalid = || StampFileError::Malformed("invalid base64 or proof".to_owned());
        stamps
            .into_iter()
            .map(|it| it.row.decode())
            .collect::<Option<_>>()
            .map(Self)
            .ok_or_else(invalid)
    }

    /// Encodes the file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let stamps = self.0.iter().map(|stamp| Object { row: Row::of(stamp) }).collect();
        let file = File { version: VERSION, stamps };
        // Strings and numbers always serialize.
        let mut bytes = serde_json::to_vec(&file).unwrap_or_default();
        bytes.push(b'\n');
        bytes
    }
}

/// An error parsing a stamp file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StampFileError {
    /// The file exceeds `stamp-file-max`.
    #[error("the stamp file exceeds {} bytes", limits::STAMP_FILE_MAX)]
    TooLarge,
    /// The file has none, or too many.
    #[error("the stamp file has {0} timestamps; expected 1 to {max}", max = limits::STAMPS_MAX)]
    Count(usize),
    /// The file has an unknown version.
    #[error("the stamp file has version {0}; upgrade this verifier")]
    NewerVersion(u64),
    /// The file has another format.
    #[error("not a file from `cmtp stamp`: {0}")]
    Malformed(String),
}

#[derive(Deserialize)]
struct Version {
    #[serde(rename = "cmtp-stamp")]
    version: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(rename = "cmtp-stamp")]
    version: u64,
    stamps: Vec<Object>,
}

/// A row that is a JSON object. By itself, a row also parses from an array.
#[derive(Deserialize, Serialize)]
struct Object {
    #[serde(flatten)]
    row: Row,
}

#[derive(Deserialize, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
enum Row {
    Receipt { data: String, index: u32, count: u32, path: Vec<String>, reply: String },
    Checkpoint { proof: String, reply: String },
}

impl Row {
    fn of(Stamp { subject, reply }: &Stamp) -> Self {
        let reply = BASE64.encode(reply);
        match subject {
            StampSubject::Receipt { data, index, count, path } => Self::Receipt {
                data: BASE64.encode(data),
                index: *index,
                count: *count,
                path: path.iter().map(|hash| BASE64.encode(&hash.0)).collect(),
                reply,
            },
            StampSubject::Checkpoint(proof) => Self::Checkpoint { proof: proof.to_string(), reply },
        }
    }

    fn decode(self) -> Option<Stamp> {
        let bytes = |text: &String| read_base64(text);
        let (subject, reply) = match self {
            Self::Receipt { data, index, count, path, reply } => {
                let path = path.iter().map(|it| Some(Digest(bytes(it)?.try_into().ok()?)));
                let path = path.collect::<Option<_>>()?;
                (StampSubject::Receipt { data: bytes(&data)?, index, count, path }, reply)
            }
            Self::Checkpoint { proof, reply } => {
                (StampSubject::Checkpoint(LogProof::parse(&proof).ok()?), reply)
            }
        };
        Some(Stamp { subject, reply: bytes(&reply)? })
    }
}

const VERSION: u64 = 0;
