//! [NKY-13] Ends the account and the certificates from before the node's secrets were replaced.

use std::fs;
use std::path::PathBuf;

use instant_acme::{Account, RevocationRequest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::gateway::listener::acme::client::{Client, RetryAfter};
use crate::gateway::listener::acme::{AcmeError, Authority, Issuer};

impl Authority {
    /// Keeps an account that the same authority has under earlier secrets. Only that can revoke its certificates.
    pub(super) fn keep_former_account(&self) {
        let file = self.account_file();
        let is_former =
            |it: String| !it.starts_with(&self.stamp) && it.contains(&format!("\"{}\"", self.url));
        if fs::read_to_string(&file).is_ok_and(is_former) {
            let _or_replaced = fs::rename(file, self.former_account_file());
        }
    }

    fn former_account_file(&self) -> PathBuf {
        self.directory.join("acme-account.former")
    }
}

impl Issuer<'_> {
    /// Revokes the certificate in `replaced`, the earlier file of `host`, if the former account has obtained it.
    pub(super) async fn revoke_former(&self, host: &str, replaced: &str) {
        let Ok(stored) = fs::read_to_string(self.authority.former_account_file()) else { return };
        let Some((stamp, account)) = stored.split_once('\n') else { return };
        if !replaced.starts_with(stamp) {
            return;
        }
        let Ok(certificate) = CertificateDer::from_pem_slice(replaced.as_bytes()) else { return };
        match self.revoke(&certificate, account, stamp).await {
            Ok(()) => tracing::info!(host, "revoked the replaced certificate"),
            Err(error) => tracing::warn!(
                host,
                %error,
                "can't revoke the replaced certificate or close its account; if their keys were leaked, ask the authority"
            ),
        }
    }

    /// Also closes the account after its last certificate, because a thief could order new ones with it.
    async fn revoke(
        &self,
        certificate: &CertificateDer<'_>,
        account: &str,
        stamp: &str,
    ) -> Result<(), AcmeError> {
        let credentials = serde_json::from_str(account).map_err(instant_acme::Error::from)?;
        let builder = Account::builder_with_http(Box::new(Client::new(RetryAfter::default())));
        let account = builder.from_credentials(credentials).await?;
        let revoked = account.revoke(&RevocationRequest { certificate, reason: None }).await;
        if !self.serves_certificate_with(stamp) {
            account.deactivate().await?;
            let _is_closed = fs::remove_file(self.authority.former_account_file());
        }
        Ok(revoked?)
    }

    fn serves_certificate_with(&self, stamp: &str) -> bool {
        fs::read_dir(&self.authority.directory).into_iter().flatten().flatten().any(|file| {
            let name = file.file_name();
            let host = name.to_str().and_then(|it| it.strip_suffix(".pem"));
            host.is_some_and(|it| self.certificates.of_host(it).is_some())
                && fs::read_to_string(file.path()).is_ok_and(|it| it.starts_with(stamp))
        })
    }
}
