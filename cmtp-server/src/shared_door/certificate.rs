//! A TLS certificate, which follows its files.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::text;
use parking_lot::Mutex;
use rustls::CertificateError::{ExpiredContext, NotValidYetContext};
use rustls::Error::InvalidCertificate;
use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;

use crate::clock;
use crate::pem::{CertificateError, ReadFile, certified_key};

/// A certificate chain and its private key, from two PEM files.
#[derive(Debug)]
pub struct Certificate {
    chain: PathBuf,
    key: PathBuf,
    read_file: ReadFile,
    /// The names that clients expect, as far as they are known.
    hosts: Vec<String>,
    current: Mutex<Arc<CertifiedKey>>,
    /// The error of the last reload.
    trouble: Mutex<Option<String>>,
}

impl Certificate {
    /// Loads the files. `chain` begins with the door's own certificate.
    ///
    /// # Errors
    /// [`CertificateError`] names the file and the cause.
    pub fn load(chain: PathBuf, key: PathBuf) -> Result<Self, CertificateError> {
        Self::load_with(chain, key, text::read)
    }

    /// Like [`Certificate::load`], with a function that reads each file, such as with other rights.
    ///
    /// # Errors
    /// [`CertificateError`] names the file and the cause.
    pub fn load_with(
        chain: PathBuf,
        key: PathBuf,
        read_file: ReadFile,
    ) -> Result<Self, CertificateError> {
        let current = Mutex::new(Arc::new(certified_key(&chain, &key, read_file)?));
        Ok(Self { chain, key, read_file, hosts: Vec::new(), current, trouble: Mutex::default() })
    }

    /// Sets the names that the certificate must cover.
    pub(crate) fn for_hosts(self, hosts: Vec<String>) -> Self {
        Self { hosts, ..self }
    }

    /// Loads the files again. Invalid ones change nothing, so a renewal may replace one file after the
    /// other. Nor does a certificate that clients would reject, while they accept the current one.
    pub(super) fn reload(&self) {
        let loaded = Self::load_with(self.chain.clone(), self.key.clone(), self.read_file);
        let result = loaded.map_err(|error| error.to_string()).and_then(|new| {
            let new = new.for_hosts(self.hosts.clone());
            new.defect().filter(|_| self.defect().is_none()).map_or(Ok(new.current()), Err)
        });
        let before = std::mem::replace(&mut *self.trouble.lock(), result.as_ref().err().cloned());
        match result {
            Ok(new) if new.cert == self.current.lock().cert => {}
            Ok(new) => {
                *self.current.lock() = new;
                tracing::info!(file = %self.chain.display(), "loaded a new certificate");
            }
            Err(error) => {
                if before.as_ref() != Some(&error) {
                    tracing::warn!("the previous certificate stays in use: {error}");
                }
            }
        }
    }

    /// Returns the certificate's validity, in seconds since 1970.
    pub(crate) fn validity(&self) -> Option<Range<u64>> {
        let current = self.current();
        let own = ParsedCertificate::try_from(current.cert.first()?).ok()?;
        // rustls reveals the dates only in its errors.
        let bound = |seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            match verify_server_cert_signed_by_trust_anchor(
                &own,
                &RootCertStore::empty(),
                &[],
                time,
                &[],
            ) {
                Err(InvalidCertificate(ExpiredContext { not_after, .. })) => {
                    Some(not_after.as_secs())
                }
                Err(InvalidCertificate(NotValidYetContext { not_before, .. })) => {
                    Some(not_before.as_secs())
                }
                _ => None,
            }
        };
        Some(bound(0).unwrap_or_default()..bound(u64::MAX)?)
    }

    /// Returns whether the certificate has less than a third of its time left.
    pub(crate) fn is_due(&self) -> bool {
        let now = clock::now() / 1_000_000;
        self.validity().is_none_or(|it| now + it.end.saturating_sub(it.start) / 3 >= it.end)
    }

    /// Returns whether the certificate is for the host name or address `host`.
    pub(crate) fn covers(&self, host: &str) -> bool {
        let current = self.current();
        let own = current.cert.first().and_then(|it| ParsedCertificate::try_from(it).ok());
        own.zip(ServerName::try_from(host).ok())
            .is_some_and(|(own, host)| verify_server_name(&own, &host).is_ok())
    }

    /// Returns the error of the last reload, if it failed.
    pub(super) fn reload_error(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    /// Returns the reason that the clients of some host name reject the certificate, if there is one.
    pub(crate) fn defect(&self) -> Option<String> {
        self.time_defect().or_else(|| {
            let host = self.hosts.iter().find(|host| !self.covers(host))?;
            let file = self.chain.display();
            Some(format!("the certificate in {file} is not for {host}, so clients reject it"))
        })
    }

    /// Returns the reason that all clients reject the certificate now, if there is one.
    pub(super) fn time_defect(&self) -> Option<String> {
        let Range { start, end } = self.validity()?;
        let (file, now) = (self.chain.display(), clock::now() / 1_000_000);
        if now + CLOCK_SKEW_SECONDS < start {
            let time = timestamp(start)?;
            return Some(format!(
                "the certificate in {file} is not valid before {time}, so clients reject it"
            ));
        }
        let time = timestamp(end).filter(|_| end < now)?;
        Some(format!("the certificate in {file} expired at {time}, so clients reject it; renew it"))
    }

    /// Returns the warning for a certificate that has a defect, or is near its end.
    pub(super) fn warning(&self) -> Option<String> {
        self.defect().or_else(|| {
            let Range { start, end } = self.validity()?;
            // ACME renews when a third is left, so half of that means that it fails.
            let notice = (end.saturating_sub(start) / 6).min(WARNING_SECONDS);
            let time = timestamp(end).filter(|_| clock::now() / 1_000_000 + notice > end)?;
            Some(format!("the certificate in {} expires at {time}; renew it", self.chain.display()))
        })
    }

    pub(super) fn current(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.current.lock())
    }
}

fn timestamp(seconds: u64) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(seconds.try_into().ok()?).ok()
}

/// A new certificate may begin slightly after this machine's time.
const CLOCK_SKEW_SECONDS: u64 = 60;
const WARNING_SECONDS: u64 = 14 * 86_400;
