//! A TLS certificate, which follows its files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cmtp_base::pem::{self, CertificateError, ReadFile, certified_key};
use cmtp_base::text::TextError;
use cmtp_codec::Digest;
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;

use crate::listener::chain::Chain;

/// A certificate chain and its private key, from two PEM files.
#[derive(Debug)]
pub struct Certificate {
    chain: PathBuf,
    key: PathBuf,
    read_file: ReadFile,
    /// The names that clients expect, as far as they are known.
    hosts: Vec<String>,
    current: Mutex<Arc<Chain>>,
    /// The error of the last reload.
    trouble: Mutex<Option<String>>,
    /// The digests of both files at the last reload, if that succeeded.
    loaded: Mutex<Option<[Digest; 2]>>,
}

impl Certificate {
    /// Loads the files. `chain` begins with the door's own certificate.
    ///
    /// # Errors
    /// [`CertificateError`] names the file and the cause.
    pub fn load(chain: PathBuf, key: PathBuf) -> Result<Self, CertificateError> {
        Self::load_with(chain, key, pem::read)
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
        let current = Mutex::new(Arc::new(Chain::new(certified_key(&chain, &key, read_file)?)));
        let (hosts, trouble, loaded) = Default::default();
        Ok(Self { chain, key, read_file, hosts, current, trouble, loaded })
    }

    /// Reads a PEM file of at most `max` bytes, as [`Certificate::load`] does. Its comments may have
    /// any encoding.
    ///
    /// # Errors
    /// [`TextError`] if the file is unreadable, too long or not text.
    pub fn read_file(path: &Path, max: u64) -> Result<String, TextError> {
        pem::read(path, max)
    }

    /// Returns a copy that must cover these names.
    pub fn for_hosts(&self, hosts: Vec<String>) -> Self {
        Self {
            chain: self.chain.clone(),
            key: self.key.clone(),
            read_file: self.read_file,
            hosts,
            current: Mutex::new(self.current()),
            trouble: Mutex::default(),
            loaded: Mutex::default(),
        }
    }

    /// Returns each certificate in the file that belongs to the key, without a chain.
    pub(crate) fn split(&self) -> Vec<Self> {
        let current = self.current();
        let CertifiedKey { cert, key, .. } = &*current.certified;
        let each = cert.iter().map(|it| CertifiedKey::new(vec![it.clone()], Arc::clone(key)));
        let with = |own| Self {
            current: Mutex::new(Arc::new(Chain::new(own))),
            ..self.for_hosts(Vec::new())
        };
        each.filter(|it| it.keys_match().is_ok()).map(with).collect()
    }

    /// Loads the files again. Invalid ones change nothing, so a renewal may replace one file after the
    /// other. Nor does a certificate that fails a name which works now.
    pub(crate) fn reload(&self) {
        // Parsing a key and checking it against its certificate takes far longer than reading both.
        let digests = self.digests();
        if digests.is_some() && digests == *self.loaded.lock() {
            return;
        }
        let error = self.load_changed().err().map(|error| error.to_string());
        *self.loaded.lock() = digests.filter(|_| error.is_none() && digests == self.digests());
        let before = std::mem::replace(&mut *self.trouble.lock(), error.clone());
        if let Some(error) = error.filter(|it| before.as_ref() != Some(it)) {
            tracing::warn!("the previous certificate stays in use: {error}");
        }
    }

    fn digests(&self) -> Option<[Digest; 2]> {
        let digest =
            |path| Some(Digest::of((self.read_file)(path, pem::FILE_MAX).ok()?.as_bytes()));
        Some([digest(&self.chain)?, digest(&self.key)?])
    }

    fn load_changed(&self) -> Result<(), CertificateError> {
        let certified = certified_key(&self.chain, &self.key, self.read_file)?;
        let current = self.current();
        if certified.cert == current.certified.cert {
            return Ok(());
        }
        let new = Chain::new(certified);
        self.check(&new, &current, &self.hosts)?;
        *self.current.lock() = Arc::new(new);
        tracing::info!(file = %self.chain.display(), "loaded a new certificate");
        Ok(())
    }

    /// Checks that this certificate fails none of `hosts` that works with `current`.
    pub(crate) fn may_replace(
        &self,
        current: &Self,
        hosts: &[String],
    ) -> Result<(), CertificateError> {
        self.check(&self.current(), &current.current(), hosts)
    }

    fn check(
        &self,
        new: &Chain,
        current: &Chain,
        hosts: &[String],
    ) -> Result<(), CertificateError> {
        let Some(defect) = new.regression(current, hosts) else { return Ok(()) };
        let cause = format!("the certificate {defect}");
        Err(CertificateError::Invalid { path: self.chain.clone(), cause })
    }

    /// Returns the error of the last reload, if it failed.
    pub(crate) fn reload_error(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    /// Returns whether the clients of some host name reject the certificate.
    pub(crate) fn has_defect(&self) -> bool {
        self.current().defects(&self.hosts).next().is_some()
    }

    /// Returns the reason that all clients reject the certificate now, if there is one.
    pub(crate) fn time_defect(&self) -> Option<String> {
        self.current().time_defect().map(|it| self.sentence(&it.to_string()))
    }

    /// Returns a warning for each defect, and one if the chain is near its end.
    pub fn warnings(&self) -> Vec<String> {
        let current = self.current();
        let defects = current.defects(&self.hosts).map(|it| it.to_string());
        defects.chain(current.notice()).map(|it| self.sentence(&it)).collect()
    }

    pub(crate) fn current(&self) -> Arc<Chain> {
        Arc::clone(&self.current.lock())
    }

    pub(crate) fn hosts(&self) -> &[String] {
        &self.hosts
    }

    fn sentence(&self, rest: &str) -> String {
        format!("the certificate in {} {rest}", self.chain.display())
    }
}
