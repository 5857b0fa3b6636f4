//! The shared door: an HTTPS reverse proxy for one API, for callers who install nothing. See
//! `cmtp-spec/spec/33-shared-door.md`.
//!
//! It is a client of a node, and has none of the node's keys. It authenticates each request by an
//! API key or a bearer token, and signs the request with its own key on behalf of that user.
//!
//! Start from [`SharedDoor`] and [`SharedDoorConfig`].

mod api_keys;
mod browser;
mod certificate;
mod credentials;
mod forwarded;
mod limits;
mod listener;
mod metered;
mod metrics;
mod proofs;
mod rejections;
mod request;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cmtp_client::door::{Gateway, RoutesError};
use ipnet::IpNet;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

pub use self::api_keys::{ApiKey, ApiKeyError, ApiKeyFile};
pub use self::browser::{WebOrigin, WebOriginError};
pub use self::certificate::Certificate;
use self::credentials::Authenticator;
use self::limits::Limiter;
pub use self::limits::UserLimits;
use self::metrics::Metrics;
use self::proofs::ProofLinks;
use crate::clock;
use crate::config::Config;
pub use crate::pem::CertificateError;
use crate::services::iam::issuers::{IssuerOpenError, Issuers};

/// Settings of a [`SharedDoor`].
#[derive(Debug)]
#[non_exhaustive]
pub struct SharedDoorConfig {
    /// The API keys.
    pub keys: ApiKeyFile,
    /// The directory of the gateway's proofs.
    pub proofs: PathBuf,
    /// The secret behind the names of proofs. It must stay the same across restarts.
    pub proof_secret: [u8; 32],
    /// The providers whose bearer tokens are accepted. Default: none.
    pub issuers: Issuers,
    /// Whether callers without credentials are the user `anonymous`. Default: `false`.
    pub allows_anonymous: bool,
    /// The limits of each user.
    pub limits: UserLimits,
    /// The web pages that may call the API. Default: none.
    pub origins: Vec<WebOrigin>,
    /// The proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` count. Default: none.
    pub proxies: Vec<IpNet>,
    /// The certificate. Default: none, so that the door serves plain HTTP.
    pub certificate: Option<Arc<Certificate>>,
}

impl SharedDoorConfig {
    /// Creates the default settings.
    pub fn new(keys: ApiKeyFile, proofs: PathBuf, proof_secret: [u8; 32]) -> Self {
        let (issuers, limits, origins, proxies, certificate) = Default::default();
        let allows_anonymous = false;
        Self {
            keys,
            proofs,
            proof_secret,
            issuers,
            allows_anonymous,
            limits,
            origins,
            proxies,
            certificate,
        }
    }
}

/// A shared door for the API of one [`Gateway`].
#[derive(Debug)]
pub struct SharedDoor {
    gateway: Arc<Gateway>,
    authenticator: Authenticator,
    limiter: Limiter,
    proofs: ProofLinks,
    origins: Vec<WebOrigin>,
    /// Whether the route had `cors` when the node was last checked. A stranger must not wait for that.
    leaves_cors: AtomicBool,
    proxies: Vec<IpNet>,
    certificate: Option<Arc<Certificate>>,
    metrics: Metrics,
    /// The reason that the door cannot serve calls, if there is one.
    health: watch::Sender<Result<(), String>>,
    stop: CancellationToken,
}

impl SharedDoor {
    /// Creates a door. `gateway` must have an API, and a scope that includes all of it.
    pub fn new(gateway: Arc<Gateway>, config: SharedDoorConfig) -> Arc<Self> {
        Arc::new(Self {
            authenticator: Authenticator::new(config.keys, config.issuers, config.allows_anonymous),
            limiter: Limiter::new(config.limits, Arc::clone(&gateway)),
            proofs: ProofLinks::new(config.proofs, &config.proof_secret),
            origins: config.origins,
            leaves_cors: AtomicBool::new(false),
            proxies: config.proxies,
            certificate: config.certificate,
            metrics: Metrics::default(),
            health: watch::Sender::new(Err("the door is starting".to_owned())),
            stop: CancellationToken::new(),
            gateway,
        })
    }

    /// Makes [`SharedDoor::serve`] finish the requests in flight and return.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Replaces the identity providers with those of `config`. The streams of a provider that was
    /// changed or removed end.
    ///
    /// # Errors
    /// [`IssuerOpenError`]. The previous providers then stay in use.
    pub fn reload_issuers(&self, config: &Config) -> Result<(), IssuerOpenError> {
        self.authenticator.reload_issuers(config)
    }

    /// Checks that the node accepts this door, and updates the health check.
    ///
    /// # Errors
    /// [`RoutesError`] gives the cause and the fix.
    pub async fn check_node(&self) -> Result<(), RoutesError> {
        let checking = self.gateway.check_door();
        tokio::pin!(checking);
        let result = match timeout(NODE_TIMEOUT, &mut checking).await {
            Ok(result) => result,
            Err(_elapsed) => {
                self.set_health(Err("the node does not respond".to_owned()));
                checking.await
            }
        };
        if result.is_ok() {
            self.leaves_cors.store(self.gateway.leaves_cors_to_api().await, Ordering::Relaxed);
        }
        let broken =
            self.gateway.broken_log().map(|it| format!("the node's log is inconsistent: {it}"));
        self.set_health(broken.map_or_else(|| result.clone().map_err(|it| it.to_string()), Err));
        result
    }

    fn set_health(&self, health: Result<(), String>) {
        self.metrics.ready.set(health.is_ok().into());
        match (self.health.send_replace(health.clone()), health) {
            (Ok(()), Err(cause)) => tracing::warn!("the door cannot serve calls: {cause}"),
            (Err(_), Ok(())) => tracing::info!("the node accepts the door"),
            _ => {}
        }
    }

    fn certificate_warning(&self) -> Option<String> {
        self.certificate.as_ref()?.expiry_warning(clock::now() / 1_000_000)
    }

    /// Follows the node, the API keys and the certificate. Never returns.
    async fn maintain(&self) {
        let node = async {
            loop {
                // The result goes to the health check and the log.
                let _reported = self.check_node().await;
                sleep(INTERVAL).await;
            }
        };
        let files = async {
            let mut reported = None;
            loop {
                self.authenticator.reload_keys();
                self.limiter.forget_idle();
                if let Some(certificate) = &self.certificate {
                    let (is_loaded, warning) = (certificate.reload(), self.certificate_warning());
                    self.metrics.certificate_current.set((is_loaded && warning.is_none()).into());
                    let expires = certificate.expires().and_then(|it| it.try_into().ok());
                    self.metrics.certificate_expiry.set(expires.unwrap_or_default());
                    if let Some(warning) = warning.as_ref().filter(|_| warning != reported) {
                        tracing::warn!("{warning}");
                    }
                    reported = warning;
                }
                sleep(INTERVAL).await;
            }
        };
        tokio::join!(node, files);
    }
}

const INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a node that has not responded counts as down.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
