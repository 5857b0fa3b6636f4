//! The private key of a fleet, and its file.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::hmac;
use cmtp_base::files::{Existing, write_whole};
use cmtp_base::{entropy, text};
use cmtp_codec::SigningKey;
use cmtp_codec::fleet::Pin;
use cmtp_server_node::fleet::Pace;
use cmtp_server_store::node_keys::{decrypt, keyed_hash};
use cmtp_spec::binding;
use data_encoding::HEXLOWER_PERMISSIVE;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

use crate::fleet::FleetError;

/// The key that certifies nodes and signs rosters.
pub struct FleetKey {
    key: SigningKey,
    seed: [u8; 32],
    link_secret: [u8; 32],
    /// The silence of the first roster.
    pace: Pace,
    /// The file of an older release has no date.
    created: Option<Date>,
    create_until: Option<Timestamp>,
    /// The file beside the key that has the fleet's ID once the fleet has had a node.
    start_file: PathBuf,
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
            let key = SigningKey::from_seed(&seed).ok()?;
            let start_file = path.with_added_extension("started");
            Some(Self { key, seed, link_secret, pace, created, create_until: None, start_file })
        };
        parse().ok_or_else(|| {
            FleetError::KeyFile(format!("{}: not a file from `cmtpd fleet init`", path.display()))
        })
    }

    /// Returns the fleet's ID.
    pub const fn id(&self) -> Pin {
        Pin::Fleet(self.key.public())
    }

    /// Sets the time after which this key certifies no first node.
    pub const fn set_create_until(&mut self, time: Option<Timestamp>) {
        self.create_until = time;
    }

    /// [WHD-8] Decrypts the box of a MASKED frame, unless it is damaged or for another key.
    pub fn open_box(&self, boxed: &[u8]) -> Option<Vec<u8>> {
        decrypt(&self.seed, &self.key.public(), binding::MASKED_INFO.as_bytes(), boxed)
    }

    pub(super) const fn signer(&self) -> &SigningKey {
        &self.key
    }

    pub(super) const fn pace(&self) -> Pace {
        self.pace
    }

    /// [FLT-18] Fails if a roster without nodes was lost, or is more likely lost than new.
    pub(super) fn check_new(&self) -> Result<(), String> {
        let today = today();
        let error = |doubt: &str, remedy: &str| {
            Err(format!(
                "the roster has no nodes, but {doubt}. After a lost bucket, start the nodes that have their \
                 volumes. If there are none, {remedy}"
            ))
        };
        if self.has_started() {
            return error(
                "the fleet has had some",
                &format!("delete {}", self.start_file.display()),
            );
        }
        if self.create_until.is_some_and(|time| time < Timestamp::now()) {
            let remedy = "set a later time, or uninstall the Helm chart and install it again";
            return error("--create-until has passed", remedy);
        }
        match self.created.filter(|created| (today - *created).get_days() > NEW_DAYS) {
            Some(created) => error(
                &format!("the fleet's key is from {created}"),
                &format!("write `{CREATED} {today}` in the key's file"),
            ),
            None => Ok(()),
        }
    }

    /// [FLT-18] Records outside the bucket that the fleet has had a node.
    pub(super) fn record_start(&self) {
        if !self.has_started() {
            // A Secret is read-only. Only the key's date and `create_until` protect such a fleet.
            let _optional =
                write_whole(&self.start_file, self.id().to_string().as_bytes(), Existing::Replace);
        }
    }

    /// The file may be left from an earlier key with the same name.
    fn has_started(&self) -> bool {
        fs::read_to_string(&self.start_file).is_ok_and(|id| id == self.id().to_string())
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
