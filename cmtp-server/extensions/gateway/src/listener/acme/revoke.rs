//! [NKY-13] Ends the accounts and the certificates from before the node's secrets were replaced.
//!
//! Each such account has a file `acme-account.STAMP.former`. Its lines are the stamp, the credentials, and each
//! certificate that is not yet revoked, in Base64. The file is removed once the account is closed.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use data_encoding::BASE64;
use instant_acme::{Account, RevocationRequest};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::sleep;

use crate::listener::acme::client::{Client, RetryAfter};
use crate::listener::acme::{AcmeError, Authority, Issuer};
use crate::listener::chain::has_expired;
use crate::listener::error::HttpsError;
use crate::listener::files::write_private;

impl Authority {
    /// Keeps the current certificate of `host` without its key, because it stays valid after its renewal.
    pub(super) fn keep_previous(&self, host: &str) -> Result<(), HttpsError> {
        let stored = self.read(&self.file(host)).unwrap_or_default();
        let Some(start) = stored.find("-----BEGIN CERTIFICATE") else { return Ok(()) };
        self.write(&self.directory.join(format!("{host}.previous")), &stored[start..])
    }

    /// Keeps an account that the same authority has under earlier secrets. Only that can revoke its certificates.
    pub(super) fn keep_former_account(&self) -> Result<(), HttpsError> {
        let mut text = fs::read_to_string(self.account_file()).unwrap_or_default();
        if text.starts_with(&self.stamp) || !text.contains(&format!("\"{}\"", self.url)) {
            return Ok(());
        }
        let stamp = text.lines().next().unwrap_or_default().to_owned();
        let files = self.files().flat_map(fs::read_to_string).filter(|it| it.starts_with(&stamp));
        for certificate in files.flat_map(|it| CertificateDer::from_pem_slice(it.as_bytes())) {
            text += &format!("{}\n", BASE64.encode(&certificate));
        }
        let name = format!("acme-account.{}.former", stamp.trim_start_matches("# "));
        write_private(&self.directory.join(name), text.as_bytes())
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> + use<> {
        fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|it| it.path())
    }
}

impl Issuer<'_> {
    /// Retries until each former account is closed, and keeps the cause of a failure in `warning`. Never returns.
    pub(crate) async fn keep_revoking(&self, warning: &Mutex<Option<String>>) {
        let mut delay = INTERVAL;
        loop {
            let is_former = |file: &PathBuf| file.extension().is_some_and(|it| it == "former");
            let mut result = Ok(());
            for file in Vec::from_iter(self.authority.files().filter(is_former)) {
                result = result.and(self.end_account(&file).await);
            }
            if let Err(error) = result {
                let requested = error.retry_after().unwrap_or_default();
                delay = (delay * 2).max(requested).min(DELAY_MAX);
                let text = format!(
                    "can't revoke a replaced certificate or close its account, and will retry: {error}"
                );
                tracing::warn!("{text}");
                *warning.lock() = Some(text);
            } else {
                delay = INTERVAL;
                *warning.lock() = None;
            }
            sleep(delay).await;
        }
    }

    /// Revokes the certificates in `file` that are no longer served. After the last one, it closes the account,
    /// because a thief could order new ones with it.
    async fn end_account(&self, file: &Path) -> Result<(), AcmeError> {
        let mut text = fs::read_to_string(file).unwrap_or_default();
        let lines = Vec::from_iter(text.lines().map(str::to_owned));
        let [_stamp, credentials, certificates @ ..] = lines.as_slice() else { return Ok(()) };
        let mut result = Ok(());
        for line in certificates {
            let der = CertificateDer::from(BASE64.decode(line.as_bytes()).unwrap_or_default());
            let served = self.certificates.all();
            if served.iter().any(|it| it.current().certified.cert.first() == Some(&der)) {
                continue;
            }
            let revoked = revoke(credentials, &der).await;
            if revoked.is_ok() {
                text = text.replace(&format!("{line}\n"), "");
                write_private(file, text.as_bytes())?;
            }
            result = result.and(revoked);
        }
        if text.lines().nth(2).is_some() {
            return result;
        }
        match open(credentials).await?.deactivate().await.map_err(AcmeError::from) {
            Err(error) if !error.ends_account() => return Err(error),
            _ => tracing::info!("closed the former ACME account"),
        }
        let _or_closed_again = fs::remove_file(file);
        Ok(())
    }
}

async fn revoke(credentials: &str, certificate: &CertificateDer<'_>) -> Result<(), AcmeError> {
    if has_expired(certificate) {
        return Ok(());
    }
    let request = RevocationRequest { certificate, reason: None };
    match open(credentials).await?.revoke(&request).await.map_err(AcmeError::from) {
        // The response to an earlier attempt may have been lost.
        Err(error) if error.problem("alreadyRevoked").is_none() => return Err(error),
        _ => tracing::info!("revoked the replaced certificate"),
    }
    Ok(())
}

async fn open(credentials: &str) -> Result<Account, instant_acme::Error> {
    let credentials = serde_json::from_str(credentials)?;
    let builder = Account::builder_with_http(Box::new(Client::new(RetryAfter::default())));
    builder.from_credentials(credentials).await
}

const INTERVAL: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(3600);
