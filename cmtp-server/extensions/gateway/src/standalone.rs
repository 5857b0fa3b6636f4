//! The gateway in a process of its own, for one API: the shared door of `cmtpd door serve`. See
//! `cmtp-spec/spec/33-shared-door.md`.
//!
//! It is a client of a node, and has none of the node's keys. It authenticates each request by an
//! API key or a bearer token, and signs the request with its own key on behalf of that user.
//!
//! The node's own HTTPS listener uses the same `Frontend`, with one `Site` for each API.
//!
//! Start from [`SharedDoor`] and [`SharedDoorConfig`].

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cmtp_client_door::{Gateway, Problem, RoutesError};
use cmtp_codec::fleet::Pin;
use cmtp_server_core::access::issuers::{IssuerOpenError, Issuers};
use cmtp_server_core::config::{Config, ProxyNetwork, WebOrigin};
use cmtp_server_store::api_keys::ApiKeyFile;
use futures::future::{BoxFuture, FutureExt};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::listener::certificate::Certificate;
use crate::listener::certificates::Certificates;
use crate::listener::frontend::{Frontend, Host, Sites};
use crate::proofs::files::ProofFiles;
use crate::site::{Site, SiteSettings};
use crate::users::credentials::KeySource;
use crate::users::forwarded::Balancers;
use crate::users::limits::{Plans, UserLimits};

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
    pub proxies: Vec<ProxyNetwork>,
    /// Whether `proxies` send a PROXY header in place of those headers. Default: `false`.
    pub proxy_protocol: bool,
    /// Time after which a connection without requests is closed. Default: 75 seconds, and 620 for a proxy's.
    pub idle_timeout: Option<Duration>,
    /// Time after [`SharedDoor::stop`] in which the health check fails, and all calls are served. Default: none.
    pub stop_delay: Duration,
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
            proxy_protocol: false,
            idle_timeout: None,
            stop_delay: Duration::ZERO,
            certificate,
        }
    }
}

/// A shared door for the API of one [`Gateway`].
#[derive(Debug)]
pub struct SharedDoor {
    frontend: Arc<Frontend>,
    only: Arc<OnlySite>,
}

/// The one API of a door, under every host name.
#[derive(Debug)]
struct OnlySite {
    site: Arc<Site>,
    balancers: Arc<Balancers>,
    stop_delay: Duration,
    /// Cancelled when the stop delay begins.
    stopping: CancellationToken,
    limits: UserLimits,
    /// The reason that the door cannot serve calls, if there is one.
    health: watch::Sender<Result<(), String>>,
}

impl SharedDoor {
    /// Creates a door for the node or fleet `node`. `gateway` must have an API, and a scope that includes all of it.
    pub fn new(gateway: Arc<Gateway>, node: Pin, config: SharedDoorConfig) -> Self {
        let proofs =
            ProofFiles::new(Arc::clone(&gateway), config.proofs, node, &config.proof_secret);
        let site = Site::new(gateway, proofs);
        site.authenticator.is_separate.store(true, Ordering::Relaxed);
        site.configure(SiteSettings {
            keys: KeySource::File(config.keys, None),
            issuers: Arc::new(config.issuers),
            allows_anonymous: config.allows_anonymous,
            leaves_auth: false,
            limits: Plans { default: config.limits, rules: Vec::new() },
            origins: config.origins,
        });
        let health = watch::Sender::new(Err("the door is starting".to_owned()));
        let only = Arc::new(OnlySite {
            site: Arc::new(site),
            balancers: Arc::new(Balancers {
                proxies: config.proxies,
                use_proxy_protocol: config.proxy_protocol,
                idle_timeout: config.idle_timeout,
            }),
            stop_delay: config.stop_delay,
            stopping: CancellationToken::new(),
            limits: config.limits,
            health,
        });
        let certificates = Arc::new(Certificates::default());
        certificates.use_only(config.certificate);
        Self { frontend: Arc::new(Frontend::new(only.clone(), certificates)), only }
    }

    /// Serves the API on `listener`, and `/healthz` and `/metrics` on `monitoring`, until
    /// [`SharedDoor::stop`]. Returns whether all calls in flight have finished and have their proofs.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub async fn serve(
        &self,
        listener: TcpListener,
        monitoring: Option<TcpListener>,
    ) -> io::Result<bool> {
        #[inline(never)]
        fn boxed(
            this: &SharedDoor,
            listener: TcpListener,
            monitoring: Option<TcpListener>,
        ) -> BoxFuture<'_, io::Result<bool>> {
            Box::pin(this.serve_until_stopped(listener, monitoring))
        }
        boxed(self, listener, monitoring).await
    }

    async fn serve_until_stopped(
        &self,
        listener: TcpListener,
        monitoring: Option<TcpListener>,
    ) -> io::Result<bool> {
        let delayed_stop = async {
            sleep(self.only.stop_delay().await).await;
            self.frontend.stop();
        };
        let background = async {
            tokio::join!(
                self.follow_node(),
                delayed_stop,
                self.frontend.accept_monitoring(monitoring)
            );
        };
        tokio::select! {
            served = self.frontend.serve(listener) => served,
            () = background => Ok(false),
        }
    }

    /// Makes [`SharedDoor::serve`] finish the requests in flight and return, after the stop delay.
    pub fn stop(&self) {
        match self.only.stop_delay.is_zero() {
            true => self.frontend.stop(),
            false => self.only.stopping.cancel(),
        }
    }

    /// Replaces the identity providers with those of `config`. The streams of a provider that was
    /// changed or removed end.
    ///
    /// # Errors
    /// [`IssuerOpenError`]. The previous providers then stay in use.
    pub fn reload_issuers(&self, config: &Config) -> Result<(), IssuerOpenError> {
        self.only.site.authenticator.reload_issuers(config)
    }

    /// Returns `false` only if the node says that its operator has removed nobody.
    pub async fn may_have_removals(&self) -> bool {
        self.only.site.gateway.may_have_removals().await
    }

    /// Checks that the node accepts this door, and updates the health check.
    ///
    /// # Errors
    /// [`RoutesError`] gives the cause and the fix.
    pub async fn check_node(&self) -> Result<(), RoutesError> {
        let site = &self.only.site;
        let checking = site.gateway.check_door();
        tokio::pin!(checking);
        let result = match timeout(NODE_TIMEOUT, &mut checking).await {
            Ok(result) => result,
            Err(_elapsed) => {
                self.set_health(Err("the node does not respond".to_owned()));
                checking.await
            }
        };
        if result.is_ok() {
            site.leave_cors_to_api(site.gateway.leaves_cors_to_api().await);
        }
        let broken =
            site.gateway.broken_log().map(|it| format!("the node's log is inconsistent: {it}"));
        let health = broken.map_or_else(|| result.clone().map_err(|it| it.to_string()), Err);
        self.set_health(
            health.and_then(|()| site.gateway.check_space().map_err(|it| it.to_string())),
        );
        result
    }

    fn set_health(&self, health: Result<(), String>) {
        match (self.only.health.send_replace(health.clone()), health) {
            (Ok(()), Err(cause)) => tracing::warn!("the door cannot serve calls: {cause}"),
            (Err(_), Ok(())) => tracing::info!("the node accepts the door"),
            _ => {}
        }
    }

    /// Keeps the health check current. Never returns.
    async fn follow_node(&self) {
        loop {
            // The result goes to the health check and the log.
            let _reported = self.check_node().await;
            sleep(INTERVAL).await;
        }
    }
}

impl Sites for OnlySite {
    fn find(&self, _host: Option<&str>) -> Result<Host, Problem> {
        Ok(Host::Api(Arc::clone(&self.site)))
    }

    fn all(&self) -> Vec<Arc<Site>> {
        vec![Arc::clone(&self.site)]
    }

    fn balancers(&self) -> Arc<Balancers> {
        Arc::clone(&self.balancers)
    }

    fn stop_delay(&self) -> BoxFuture<'static, Duration> {
        let delay = self.stop_delay;
        self.stopping.clone().cancelled_owned().map(move |()| delay).boxed()
    }

    fn limits(&self) -> UserLimits {
        self.limits
    }

    fn trouble(&self) -> Option<String> {
        self.health.borrow().clone().err()
    }
}

const INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a node that has not responded counts as down.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
