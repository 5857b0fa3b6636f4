//! Certificates from an ACME certificate authority (RFC 8555), by the challenge TLS-ALPN-01 (RFC 8737).

mod client;
mod error;
mod order;
mod revoke;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cmtp_base::pem::{CertificateError, ReadFile};
use cmtp_base::text;
use cmtp_codec::Digest;
use cmtp_server_core::config::{CERTIFICATES, HttpsSettings, acme_directory};
use cmtp_server_store::node_keys::NodeKeys;
use data_encoding::BASE64URL_NOPAD;
use instant_acme::{
    Account, ExternalAccountKey, Identifier, NewAccount, NewOrder, Order, OrderStatus,
};
use rcgen::KeyPair;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use tokio::sync::Mutex;

use self::client::{Client, RetryAfter};
pub(crate) use self::error::AcmeError;
use crate::listener::certificate::Certificate;
use crate::listener::certificates::Certificates;
use crate::listener::chain::{Chain, Defect};
use crate::listener::error::HttpsError;
use crate::listener::files::write_private;

/// A certificate authority, and the files of the node's account, orders and certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Authority {
    url: String,
    /// The `mailto` URL for a new account.
    contact: Option<String>,
    binding: Option<Binding>,
    directory: PathBuf,
    /// The first line of each file. It changes with the authority, and [NKY-13] with the node's secrets.
    stamp: String,
}

/// RFC 8555 section 7.3.4: the operator's account at the authority, to which the node's is bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    id: String,
    key: PathBuf,
}

/// Obtains certificates from one authority, for several names at once.
pub(crate) struct Issuer<'a> {
    authority: &'a Authority,
    /// The listener must be serving these.
    certificates: &'a Certificates,
    read_file: ReadFile,
    /// Held while the account's file changes, so that all names share one account.
    registration: Mutex<()>,
}

impl Authority {
    /// Returns the authority that `https` names, if there is one.
    pub(crate) fn of(https: &HttpsSettings, data: &Path, keys: &NodeKeys) -> Option<Self> {
        let url = acme_directory(https)?;
        let digest = Digest::of(&[&keys.derived("acme"), url.as_bytes()].concat()).to_string();
        Some(Self {
            url: url.to_owned(),
            contact: https.acme_email.as_ref().map(|it| format!("mailto:{it}")),
            binding: Binding::of(https),
            directory: data.join(CERTIFICATES),
            stamp: format!("# {}\n", &digest[..32]),
        })
    }

    /// Loads the stored certificate of `host`, whoever has issued it.
    pub(crate) fn load(&self, host: &str) -> Result<Certificate, CertificateError> {
        Ok(Certificate::load(self.file(host), self.file(host))?.for_hosts(vec![host.to_owned()]))
    }

    /// Returns whether the stored certificate of `host` is from the current account.
    pub(crate) fn has_issued(&self, host: &str) -> bool {
        self.read(&self.file(host)).is_some()
    }

    /// Returns the URL and the key of the unfinished order for `host`.
    fn stored_order(&self, host: &str) -> Option<(String, KeyPair)> {
        let age = self.order_age(host)?;
        let text = self.read(&self.order_file(host)).filter(|_| age < ORDER_AGE_MAX)?;
        let (url, key) = text.split_once('\n')?;
        Some((url.to_owned(), KeyPair::from_pem(key).ok()?))
    }

    /// Returns the content of a file, if it has the current stamp.
    fn read(&self, path: &Path) -> Option<String> {
        Some(fs::read_to_string(path).ok()?.strip_prefix(&self.stamp)?.to_owned())
    }

    fn write(&self, path: &Path, content: &str) -> Result<(), HttpsError> {
        write_private(path, format!("{}{content}", self.stamp).as_bytes())
    }

    fn file(&self, host: &str) -> PathBuf {
        self.directory.join(format!("{host}.pem"))
    }

    fn order_file(&self, host: &str) -> PathBuf {
        self.directory.join(format!("{host}.order"))
    }

    fn order_age(&self, host: &str) -> Option<Duration> {
        Some(
            fs::metadata(self.order_file(host))
                .ok()?
                .modified()
                .ok()?
                .elapsed()
                .unwrap_or_default(),
        )
    }

    fn account_file(&self) -> PathBuf {
        self.directory.join("acme-account")
    }
}

impl Binding {
    pub fn of(https: &HttpsSettings) -> Option<Self> {
        Some(Self { id: https.eab_key_id.clone()?, key: https.eab_key_file.clone()? })
    }

    /// Reads the key, which may be in either alphabet of Base64.
    pub fn load(&self, read_file: ReadFile) -> Result<ExternalAccountKey, CertificateError> {
        let content = read_file(&self.key, KEY_FILE_MAX)?;
        let encoded = text::value(&content).replace('+', "-").replace('/', "_");
        let encoded: String = encoded.trim_end_matches('=').split_whitespace().collect();
        let key = BASE64URL_NOPAD.decode(encoded.as_bytes()).ok().filter(|it| !it.is_empty());
        let key = key.ok_or_else(|| CertificateError::Invalid {
            path: self.key.clone(),
            cause: "expected only the authority's HMAC key, in Base64".to_owned(),
        })?;
        Ok(ExternalAccountKey::new(self.id.clone(), &key))
    }
}

impl<'a> Issuer<'a> {
    pub(crate) fn new(
        authority: &'a Authority,
        certificates: &'a Certificates,
        read_file: ReadFile,
    ) -> Self {
        Self { authority, certificates, read_file, registration: Mutex::default() }
    }

    /// Obtains and stores a certificate with a new key. An unfinished order is resumed.
    pub(crate) async fn issue(&self, host: &str) -> Result<Certificate, AcmeError> {
        let retry_after = RetryAfter::default();
        let account = self.account(Client::new(retry_after.clone())).await?;
        let result = self.issue_with(&account, host, &retry_after).await;
        let is_stuck = |error: &AcmeError| {
            error.may_be_of_order()
                && self.authority.order_age(host).is_some_and(|it| it > STUCK_AGE)
        };
        if result.as_ref().err().is_none_or(|error| error.ends_order() || is_stuck(error)) {
            // Otherwise, the authority may still be about to check the challenge.
            self.certificates.set_challenge(host, None);
            let _or_resumed = fs::remove_file(self.authority.order_file(host));
        }
        let Err(error) = result else { return result };
        if error.ends_account() {
            self.forget(&account).await;
        } else if let Some(problem) = error.problem("unauthorized").cloned() {
            return Err(AcmeError::Account { problem, file: self.authority.account_file() });
        }
        Err(error)
    }

    async fn issue_with(
        &self,
        account: &Account,
        host: &str,
        retry_after: &RetryAfter,
    ) -> Result<Certificate, AcmeError> {
        let (mut order, key) = match self.resume(account, host).await? {
            Some(resumed) => resumed,
            None => self.begin(account, host).await?,
        };
        let chain = order::complete(&mut order, host, &key, self.certificates, retry_after).await?;
        self.check(host, &chain, &key)?;
        self.authority.keep_previous(host)?;
        // One file, so that a crash can't leave a certificate with another's key.
        self.authority.write(&self.authority.file(host), &(key.serialize_pem() + &chain))?;
        Ok(self.authority.load(host).map_err(HttpsError::from)?)
    }

    /// Returns the stored order, if it can still bring a new certificate.
    async fn resume(
        &self,
        account: &Account,
        host: &str,
    ) -> Result<Option<(Order, KeyPair)>, AcmeError> {
        let Some((url, key)) = self.authority.stored_order(host) else { return Ok(None) };
        // A crash may have come between storing the certificate and removing its order.
        let stored = self.authority.read(&self.authority.file(host));
        if stored.is_some_and(|it| it.starts_with(&key.serialize_pem())) {
            return Ok(None);
        }
        match account.order(url).await.map_err(AcmeError::from) {
            Ok(mut order) => {
                let is_usable = order.state().status != OrderStatus::Invalid;
                Ok(is_usable.then_some((order, key)))
            }
            Err(error) if error.is_rejection() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Places an order, and stores it before the authority issues anything.
    async fn begin(&self, account: &Account, host: &str) -> Result<(Order, KeyPair), AcmeError> {
        let identifiers = [Identifier::Dns(host.to_owned())];
        let order = account.new_order(&NewOrder::new(&identifiers)).await?;
        let key = KeyPair::generate().map_err(HttpsError::from)?;
        let content = format!("{}\n{}", order.url(), key.serialize_pem());
        self.authority.write(&self.authority.order_file(host), &content)?;
        Ok((order, key))
    }

    /// Checks that `chain` belongs to `key`, and does not fail `host` while that works.
    fn check(&self, host: &str, chain: &str, key: &KeyPair) -> Result<(), AcmeError> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
        let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
        // Invalid PEM is reported as a chain without certificates.
        let certified = CertifiedKey::from_der(chain.unwrap_or_default(), key, &default_provider());
        let new = Chain::new(certified.map_err(AcmeError::Unusable)?);
        let Some(current) = self.certificates.of_host(host).map(|it| it.current()) else {
            return Ok(());
        };
        match new.regression(&current, &[host.to_owned()]) {
            // An authority may sign with its root, and no operator can append anything here.
            Some(Defect::NoIntermediates) if current.is_due() => Ok(()),
            Some(defect) => Err(AcmeError::Defect(defect)),
            None => Ok(()),
        }
    }

    /// Loads the account, or registers one.
    async fn account(&self, client: Client) -> Result<Account, AcmeError> {
        let builder = Account::builder_with_http(Box::new(client));
        let file = self.authority.account_file();
        let registration = self.registration.lock().await;
        if let Some(stored) =
            self.authority.read(&file).and_then(|it| serde_json::from_str(&it).ok())
        {
            drop(registration);
            return Ok(builder.from_credentials(stored).await?);
        }
        let binding = self.authority.binding.as_ref().map(|it| it.load(self.read_file));
        let binding = binding.transpose().map_err(HttpsError::from)?;
        let contact = self.authority.contact.as_deref();
        let new = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let created = builder.create(&new, self.authority.url.clone(), binding.as_ref()).await;
        let (account, credentials) =
            created.map_err(|error| AcmeError::of_registration(error, binding.is_some()))?;
        let json = serde_json::to_string(&credentials).map_err(instant_acme::Error::from)?;
        self.authority.keep_former_account()?;
        self.authority.write(&file, &format!("{json}\n"))?;
        Ok(account)
    }

    /// Removes the file of `account`, so that the next attempt registers again.
    async fn forget(&self, account: &Account) {
        let _registration = self.registration.lock().await;
        let file = self.authority.account_file();
        // Another name may have replaced the account already.
        if self
            .authority
            .read(&file)
            .is_some_and(|it| it.contains(&format!("\"{}\"", account.id())))
        {
            let _or_retried = fs::remove_file(file);
        }
    }
}

/// Age at which an order is given up, even if the authority never ends it.
const ORDER_AGE_MAX: Duration = Duration::from_secs(86_400);
/// The age from which an order is replaced if the authority rejects a request about it.
const STUCK_AGE: Duration = Duration::from_secs(3600);
const KEY_FILE_MAX: u64 = 4096;
