//! Certificates from an ACME certificate authority (RFC 8555), by the challenge TLS-ALPN-01 (RFC 8737).

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use axum::http::{Request, Response};
use bytes::Bytes;
use cmtp_base::HttpClientOptions;
use cmtp_codec::Digest;
use http_body_util::{BodyExt, Full};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, HttpClient,
    Identifier, NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;

use crate::https::{HttpsError, write_private};
use crate::node_keys::NodeKeys;
use crate::shared_door::Certificate;
use crate::shared_door::certificates::Certificates;

/// A certificate authority, and the files of the node's account and certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Authority {
    url: String,
    directory: PathBuf,
    /// The first line of each file. It changes with the authority, and [NKY-13] with the node's secrets.
    stamp: String,
}

/// The reason that no certificate was issued.
#[derive(Debug, thiserror::Error)]
pub(super) enum AcmeError {
    #[error(transparent)]
    Protocol(#[from] instant_acme::Error),
    #[error("{0}")]
    Order(String),
    #[error(transparent)]
    Local(#[from] HttpsError),
}

/// The HTTP client that the rest of the node uses, with the system's roots and proxy.
struct Client(ureq::Agent);

impl Authority {
    pub(super) fn new(url: &str, directory: PathBuf, keys: &NodeKeys) -> Self {
        let digest = Digest::of(&[&keys.derived("acme"), url.as_bytes()].concat()).to_string();
        Self { url: url.to_owned(), directory, stamp: format!("# {}\n", &digest[..32]) }
    }

    /// Loads the stored certificate of `host`, whoever has issued it.
    pub(super) fn load(&self, host: &str) -> Option<Certificate> {
        Certificate::load(self.file(host), self.file(host)).ok()
    }

    /// Returns whether the stored certificate of `host` is from the current account.
    pub(super) fn has_issued(&self, host: &str) -> bool {
        self.read(&self.file(host)).is_some()
    }

    /// Obtains and stores a certificate with a new key. The listener must be serving `certificates`.
    ///
    /// A certificate that can't be stored waits in `unsaved` for the next call, because authorities
    /// issue only a few in a week.
    pub(super) async fn issue(
        &self,
        host: &str,
        certificates: &Certificates,
        unsaved: &mut HashMap<String, String>,
    ) -> Result<Certificate, AcmeError> {
        let content = match unsaved.remove(host).filter(|it| it.starts_with(&self.stamp)) {
            Some(content) => content,
            None => self.order(host, certificates).await?,
        };
        if let Err(error) = write_private(&self.file(host), content.as_bytes()) {
            unsaved.insert(host.to_owned(), content);
            return Err(error.into());
        }
        Ok(Certificate::load(self.file(host), self.file(host)).map_err(HttpsError::from)?)
    }

    /// Returns the content of the file for a new certificate.
    async fn order(&self, host: &str, certificates: &Certificates) -> Result<String, AcmeError> {
        let identifiers = [Identifier::Dns(host.to_owned())];
        let ordered = self.account().await?.new_order(&NewOrder::new(&identifiers)).await;
        if let Err(instant_acme::Error::Api(problem)) = &ordered
            && problem.r#type.as_deref().is_some_and(|it| it.ends_with(":accountDoesNotExist"))
        {
            // The next attempt registers again.
            let _or_retried = fs::remove_file(self.directory.join(ACCOUNT));
        }
        let mut order = ordered?;
        prove_control(&mut order, host, certificates).await?;
        // From here on, an attempt counts against the authority's limits.
        let counted = |error: instant_acme::Error| AcmeError::Order(error.to_string());
        let key = order.finalize().await.map_err(counted)?;
        let chain = order.poll_certificate(&POLLING).await.map_err(counted)?;
        // One file, so that a crash can't leave a certificate with another's key.
        Ok(format!("{}{key}{chain}", self.stamp))
    }

    /// Loads the account, or registers one. That accepts the authority's terms.
    async fn account(&self) -> Result<Account, AcmeError> {
        let (builder, path) =
            (Account::builder_with_http(Box::new(Client::new())), self.directory.join(ACCOUNT));
        if let Some(stored) = self.read(&path).and_then(|text| serde_json::from_str(&text).ok()) {
            return Ok(builder.from_credentials(stored).await?);
        }
        let new =
            NewAccount { contact: &[], terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) = builder.create(&new, self.url.clone(), None).await?;
        let json = serde_json::to_string(&credentials).map_err(instant_acme::Error::from)?;
        write_private(&path, format!("{}{json}\n", self.stamp).as_bytes())?;
        Ok(account)
    }

    /// Returns the content of a file, if it has the current stamp.
    fn read(&self, path: &Path) -> Option<String> {
        Some(fs::read_to_string(path).ok()?.strip_prefix(&self.stamp)?.to_owned())
    }

    fn file(&self, host: &str) -> PathBuf {
        self.directory.join(format!("{host}.pem"))
    }
}

/// Responds to the challenge of an order, and waits until the authority has checked it.
async fn prove_control(
    order: &mut Order,
    host: &str,
    certificates: &Certificates,
) -> Result<(), AcmeError> {
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.status == AuthorizationStatus::Pending {
            let challenge = authorization.challenge(ChallengeType::TlsAlpn01);
            let mut challenge = challenge.ok_or_else(|| {
                AcmeError::Order("the authority does not offer TLS-ALPN-01".to_owned())
            })?;
            let response =
                challenge_response(host, challenge.key_authorization().digest().as_ref())?;
            certificates.set_challenge(host, Some(response));
            challenge.set_ready().await?;
        }
    }
    let cause = match order.poll_ready(&POLLING).await {
        Ok(OrderStatus::Ready) => return Ok(()),
        Err(instant_acme::Error::Api(problem)) => Some(problem.to_string()),
        Err(error) => return Err(error.into()),
        Ok(_invalid) => None,
    };
    let cause =
        challenge_error(order).await.or(cause).unwrap_or_else(|| "the order is invalid".to_owned());
    Err(AcmeError::Order(format!(
        "{cause}; the name must lead to this listener on port 443, with no TLS proxy in between"
    )))
}

async fn challenge_error(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges.iter().find_map(|it| Some(it.error.as_ref()?.to_string()))
}

/// RFC 8737 section 3: a self-signed certificate with the digest of the key authorization.
fn challenge_response(host: &str, digest: &[u8]) -> Result<CertifiedKey, HttpsError> {
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.custom_extensions.push(CustomExtension::new_acme_identifier(digest));
    let pair = KeyPair::generate()?;
    let certificate = params.self_signed(&pair)?;
    let key = any_supported_type(&PrivateKeyDer::Pkcs8(pair.serialize_der().into()));
    let key = key.map_err(|_unsupported| rcgen::Error::UnsupportedSignatureAlgorithm)?;
    Ok(CertifiedKey::new(vec![certificate.der().clone()], key))
}

impl AcmeError {
    /// Returns whether the authority did not respond, so that the attempt counts against none of its limits.
    pub(super) const fn is_unreachable(&self) -> bool {
        matches!(self, Self::Protocol(instant_acme::Error::Other(_)))
    }
}

impl Client {
    fn new() -> Self {
        let timeout = Some(REQUEST_TIMEOUT);
        Self(
            HttpClientOptions {
                program: "cmtpd",
                timeout,
                follows_redirects: false,
                uses_proxy: true,
                uses_tls: true,
            }
            .agent(),
        )
    }
}

impl HttpClient for Client {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, instant_acme::Error>> + Send>> {
        let agent = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await.map(|body| body.to_bytes());
            let send = move || {
                let response = match body.is_empty() {
                    true => agent.run(Request::from_parts(head, ()))?,
                    false => agent.run(Request::from_parts(head, &body[..]))?,
                };
                let (head, mut body) = response.into_parts();
                Ok::<_, ureq::Error>(Response::from_parts(
                    head,
                    Full::new(Bytes::from(body.read_to_vec()?)),
                ))
            };
            let sent = tokio::task::spawn_blocking(send).await;
            let sent = sent.map_err(|error| instant_acme::Error::Other(error.into()))?;
            Ok(sent.map_err(|error| instant_acme::Error::Other(error.into()))?.into())
        })
    }
}

const ACCOUNT: &str = "acme-account";
const POLLING: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(120));
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
