//! [ARC-13] [ARC-14] Keeps the secrets and the report of a node without a fleet in its archive.
//!
//! Everything here blocks.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::{Archive, ArchiveError, NodeArchive, Object, Tag};
use cmtp_codec::Digest;
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_server_store::clock;
use cmtp_server_store::node_keys::{CurrentKeys, Encrypted, NodeKeys};

use crate::archive::secrets::{ApiSecrets, ArchivedSecrets, Secrets, SingleReport};
use crate::archive::signed::Signed;
use crate::archive::{ArchiveState, KeysAt};
use crate::upload::{Lease, UploadError};

/// The writer of both objects.
pub(super) struct Reporter {
    archive: Archive,
    own: NodeArchive,
    data: PathBuf,
    keys: CurrentKeys,
    lease: Lease,
    /// The time between two reports.
    period: Duration,
    /// `None` at first, and after an error.
    stored: Option<Stored>,
    /// The API keys that were archived last. They outlast the loss of their file.
    apis: Vec<ApiSecrets>,
    has_stopped: bool,
}

/// The state of both objects.
struct Stored {
    secrets_tag: Option<Tag>,
    number: u64,
    /// The digests of the secrets that this process has written: in plain, and as an object.
    written: Option<(Digest, Digest)>,
    report_tag: Option<Tag>,
    time: u64,
    sent: Option<Instant>,
    reports: u64,
}

impl Reporter {
    /// `interval` is the time between two uploads.
    pub(super) fn new(
        archive: Archive,
        data: &Path,
        keys: CurrentKeys,
        lease: Lease,
        interval: Duration,
    ) -> Self {
        Self {
            own: archive.node(keys.did()),
            archive,
            data: data.to_owned(),
            keys,
            lease,
            period: interval * UPLOADS_PER_REPORT,
            stored: None,
            apis: Vec::new(),
            has_stopped: false,
        }
    }

    /// Returns the time for which a restore waits for the next report.
    pub(super) fn silence(&self) -> Duration {
        Duration::from_secs((self.period * PERIODS_OF_SILENCE).max(SILENCE_MIN).as_secs())
    }

    /// Makes the next report the last.
    pub(super) fn stop(&mut self) {
        self.has_stopped = true;
        self.stored.iter_mut().for_each(|it| it.sent = None);
    }

    /// Writes the secrets if they have changed, and the report if it is due. `last_entry` is the time of the
    /// journal's last entry. `check` must fail if this copy of the node may not write to the archive.
    pub(super) fn update(
        &mut self,
        last_entry: u64,
        check: impl Fn() -> Result<(), UploadError>,
    ) -> Result<(), UploadError> {
        match self.attempt(last_entry, &check) {
            // That may be another copy, a stranger, or a late request of this process.
            Err(UploadError::Storage(ArchiveError::Conflict { .. })) => {
                self.attempt(last_entry, &check)
            }
            updated => updated,
        }
    }

    fn attempt(
        &mut self,
        last_entry: u64,
        check: &impl Fn() -> Result<(), UploadError>,
    ) -> Result<(), UploadError> {
        let keys = self.keys.get();
        let mut stored = match self.stored.take() {
            Some(stored) => stored,
            None => self.resume(&keys, check)?,
        };
        let is_due = stored.sent.is_none_or(|it| it.elapsed() >= self.period);
        if is_due && stored.reports % REPORTS_PER_CHECK == 1 {
            self.check_secrets(&mut stored, check)?;
            // This only feeds a warning, and the next check repeats it.
            let _outdated = self.note_other_nodes();
        }
        if self.write_secrets(&mut stored, &keys)? || is_due {
            stored.time = clock::now().max(last_entry).max(stored.time.saturating_add(1));
            let report = SingleReport {
                time: stored.time,
                silence: self.silence().as_secs(),
                stopped: self.has_stopped,
                secrets: stored.number,
            };
            let bytes = Signed::encode(SingleReport::OBJECT, &report, &keys);
            stored.sent = Some(Instant::now());
            let tag = self.lease.renew(self.silence(), || {
                self.own.keys.replace(SingleReport::OBJECT, bytes, stored.report_tag.as_ref())
            });
            stored.report_tag = Some(tag?);
            stored.reports += 1;
        }
        self.stored = Some(stored);
        Ok(())
    }

    fn resume(
        &mut self,
        keys: &NodeKeys,
        check: &impl Fn() -> Result<(), UploadError>,
    ) -> Result<Stored, UploadError> {
        // The tags are read first, so that a copy that starts after the check causes a conflict.
        let report = self.own.keys.get_to_replace(SingleReport::OBJECT)?;
        let secrets = self.own.keys.get_part(Secrets::OBJECT);
        check()?;
        let secrets = self.delete_if_unreadable(secrets)?;
        let archived = ArchivedSecrets::verify(&self.own, report.as_ref(), secrets.as_ref());
        let reported = archived.reported().filter(|it| !keys.list().is_marked(&it.signer));
        if let Some(reported) = reported.filter(|_| self.apis.is_empty()) {
            self.apis.clone_from(&reported.content.apis);
        }
        let _outdated = self.note_other_nodes();
        let last = archived.report.map(|it| it.content);
        let number = archived.secrets.map(|it| it.content.number);
        Ok(Stored {
            secrets_tag: secrets.map(|it| it.tag),
            number: number.max(last.as_ref().map(|it| it.secrets)).unwrap_or(0),
            written: None,
            report_tag: report.map(|it| it.tag),
            time: last.map_or(0, |it| it.time),
            sent: None,
            reports: 0,
        })
    }

    /// [ARC-11] Has the secrets written again if they are missing, changed or frozen.
    fn check_secrets(
        &self,
        stored: &mut Stored,
        check: &impl Fn() -> Result<(), UploadError>,
    ) -> Result<(), UploadError> {
        let object = self.own.keys.get_part(Secrets::OBJECT);
        let digest = object.iter().flatten().map(|it| Digest::of(&it.bytes)).next();
        if digest != stored.written.map(|it| it.1) {
            check()?;
            stored.written = None;
            stored.secrets_tag = self.delete_if_unreadable(object)?.map(|it| it.tag);
        }
        Ok(())
    }

    /// Secrets that are frozen or too large cannot be replaced, because their tag is unknown.
    fn delete_if_unreadable(
        &self,
        secrets: Result<Option<Object>, ArchiveError>,
    ) -> Result<Option<Object>, ArchiveError> {
        match secrets {
            Err(error) if error.is_unreadable() => {
                self.own.keys.delete([Secrets::OBJECT.to_owned()]).map(|()| None)
            }
            read => read,
        }
    }

    /// Returns whether they had changed.
    fn write_secrets(&mut self, stored: &mut Stored, keys: &NodeKeys) -> Result<bool, UploadError> {
        // A cluster's API keys are in its journal.
        let files = if keys.is_member() { Vec::new() } else { KeysAt::with_entries(&self.data) };
        let plain = serde_json::to_vec(&(keys.secret_text(), &files)).map_err(io::Error::other)?;
        let digest = Digest::of(&plain);
        if stored.written.is_some_and(|it| it.0 == digest) {
            return Ok(false);
        }
        self.apis
            .retain(|old| !keys.is_member() && !files.iter().any(|it| it.0.is_of(old.keys.api())));
        for (keys, entries) in files {
            let file = ApiKeyFile::encode(&entries)?;
            self.apis.push(ApiSecrets { keys, file: Encrypted::to(&self.own.did, &file)? });
        }
        stored.number = clock::now().max(stored.number.saturating_add(1));
        let secrets = Secrets {
            number: stored.number,
            online_keys: Encrypted::to(&self.own.did, keys.copy_text().as_bytes())?,
            apis: self.apis.clone(),
        };
        let bytes = Signed::encode(Secrets::OBJECT, &secrets, keys);
        stored.written = Some((digest, Digest::of(&bytes)));
        let tag = self.own.keys.replace(Secrets::OBJECT, bytes, stored.secrets_tag.as_ref())?;
        stored.secrets_tag = Some(tag);
        ArchiveState::of(&self.data).set_has_secrets()?;
        Ok(true)
    }

    /// Records the other nodes under the same prefix, for `cmtpd erase`.
    fn note_other_nodes(&self) -> Result<(), UploadError> {
        let mut others = Archive::dids_in(&self.archive.records)?;
        others.retain(|it| *it != self.own.did);
        let state = ArchiveState::of(&self.data);
        if state.set_other_nodes(&others)? {
            state.other_nodes().iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        Ok(())
    }
}

/// Every 20 seconds at the default interval.
const UPLOADS_PER_REPORT: u32 = 4;
/// Once a minute at the default interval.
const REPORTS_PER_CHECK: u64 = 3;
const PERIODS_OF_SILENCE: u32 = 3;
const SILENCE_MIN: Duration = Duration::from_secs(5);
