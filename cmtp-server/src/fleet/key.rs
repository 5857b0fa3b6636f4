//! The private key of a fleet, and its file.

use std::path::Path;
use std::time::Duration;

use aws_lc_rs::hmac;
use cmtp_base::files::{Existing, write_whole};
use cmtp_base::{entropy, text};
use cmtp_codec::SigningKey;
use cmtp_codec::fleet::Pin;
use cmtp_spec::binding;
use data_encoding::HEXLOWER_PERMISSIVE;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

use crate::fleet::FleetError;
use crate::node::fleet::Pace;
use crate::node_keys::decrypt;
use crate::node_keys::keyed_hash;

/// The key that certifies nodes and signs rosters.
pub struct FleetKey {
    key: SigningKey,
    seed: [u8; 32],
    link_secret: [u8; 32],
    /// The silence of the first roster.
    pace: Pace,
    /// The file of an older release has no date.
    created: Option<Date>,
}

impl FleetKey {
    /// Creates a key in a new file that only its owner can read, for a fleet whose nodes count as
    /// gone after `silence`.
    ///
    /// # Errors
    /// If the file exists or cannot be written, or if `silence` is not from 9 to 90 seconds.
    pub fn create(path: &Path, silence: Duration) -> Result<Self, FleetError> {
        let pace = Pace::try_from(silence.as_secs()).map_err(FleetError::Silence)?;
        let mut seed = [0; 32];
        entropy::fill(&mut seed)?;
        let digits = HEXLOWER_PERMISSIVE.encode(&seed);
        let mut text = format!("{HEADER} {digits}\n{CREATED} {}\n", today());
        if pace != Pace::DEFAULT {
            text.extend([SILENCE, " ", &silence.as_secs().to_string(), "\n"]);
        }
        write_whole(path, text.as_bytes(), Existing::Keep).map_err(|error| {
            FleetError::KeyFile(format!("can't create {}: {error}", path.display()))
        })?;
        Self::load(path)
    }

    /// Reads the key.
    ///
    /// # Errors
    /// If the file is unreadable, or has no such key.
    pub fn load(path: &Path) -> Result<Self, FleetError> {
        let text =
            text::read(path, FILE_MAX).map_err(|error| FleetError::KeyFile(error.to_string()))?;
        let parse = || {
            let mut words = text.trim().strip_prefix(HEADER)?.split_whitespace();
            let digits = words.next()?;
            let mut pace = Pace::DEFAULT;
            let mut created = None;
            while let Some(name) = words.next() {
                match (name, words.next()?) {
                    (SILENCE, seconds) => pace = seconds.parse::<u64>().ok()?.try_into().ok()?,
                    (CREATED, date) => created = Some(date.parse().ok()?),
                    _ => return None,
                }
            }
            let seed: [u8; 32] =
                HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?.try_into().ok()?;
            let link_secret =
                keyed_hash(&hmac::Key::new(hmac::HMAC_SHA256, &seed), b"cmtpd/0 fleet links").0;
            Some(Self { key: SigningKey::from_seed(&seed).ok()?, seed, link_secret, pace, created })
        };
        parse().ok_or_else(|| {
            FleetError::KeyFile(format!("{}: not a file from `cmtpd fleet init`", path.display()))
        })
    }

    /// Returns the fleet's ID.
    pub const fn id(&self) -> Pin {
        Pin::Fleet(self.key.public())
    }

    /// [WHD-8] Decrypts the box of a MASKED frame, unless it is damaged or for another key.
    #[doc(hidden)]
    pub fn open_box(&self, boxed: &[u8]) -> Option<Vec<u8>> {
        decrypt(&self.seed, &self.key.public(), binding::MASKED_INFO.as_bytes(), boxed)
    }

    pub(super) const fn signer(&self) -> &SigningKey {
        &self.key
    }

    pub(super) const fn pace(&self) -> Pace {
        self.pace
    }

    /// [FLT-18] Fails if the key is so old that a roster without nodes is more likely lost than new.
    pub(super) fn check_new(&self) -> Result<(), String> {
        let today = today();
        match self.created.filter(|created| (today - *created).get_days() > NEW_DAYS) {
            Some(created) => Err(format!(
                "the roster has no nodes, but the fleet's key is from {created}. After a lost bucket, start \
                 the nodes that have their volumes. If there are none, write `{CREATED} {today}` in the key's file"
            )),
            None => Ok(()),
        }
    }

    /// [FLT-10] Returns the secret of the links to proofs.
    pub(super) const fn link_secret(&self) -> [u8; 32] {
        self.link_secret
    }
}

fn today() -> Date {
    Offset::UTC.to_datetime(Timestamp::now()).date()
}

const HEADER: &str = "cmtp-fleet-key-v0";
const CREATED: &str = "created";
const NEW_DAYS: i32 = 7;
const SILENCE: &str = "silence";
const FILE_MAX: u64 = 4096;
