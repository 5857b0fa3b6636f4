//! The gateway in the node's own process, for all of its public APIs: the node's HTTPS listener. See
//! `cmtp-spec/spec/33-shared-door.md`.
//!
//! It stores nothing but certificates. Each exchange is in the journal, from which its proof is served.
//!
//! Start from [`Https`].

mod directories;
mod hosts;
mod local_console;

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

pub use cmtp_base::pem::CertificateError;
use cmtp_base::pem::{self, ReadFile};
use cmtp_policy::{Policies, PolicyError};
use cmtp_server_console::OwnerLogin;
use cmtp_server_console::upkeep::keep_summaries;
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::config::{Config, is_self_signed};
use cmtp_server_core::pipeline::live::LiveConfig;
use cmtp_server_gateway::in_process::InProcess;
use cmtp_server_gateway::listener::acme::Binding;
use cmtp_server_gateway::listener::certificate::Certificate;
pub use cmtp_server_gateway::listener::error::HttpsError;
use cmtp_server_gateway::listener::frontend::Frontend;
use cmtp_server_gateway::listener::self_signed;
use cmtp_server_gateway::listener::tls::Tls;
use cmtp_server_node::Node;
use cmtp_server_node::listeners::monitoring::{Http, Pages, map_pages};
use cmtp_server_node::warnings::ListenerReport;
use cmtp_server_ops::cluster::{Member, check_certificate_with, leading_node, shared_config};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::test_hooks;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

pub use self::directories::prepare_apis;
use self::hosts::Hosts;
use self::local_console::LocalConsole;

/// The HTTPS listener of a single node, or of a cluster member in any role.
pub struct Https {
    frontend: Arc<Frontend>,
    hosts: Arc<Hosts>,
    tls: Tls,
    /// The configuration that `tls` follows.
    applied: Mutex<Weak<LiveConfig>>,
    /// Gives a member the cluster's configuration while it does not lead.
    shared_config: Option<Box<dyn Fn() -> Option<Config> + Send + Sync>>,
}

impl Https {
    /// Creates the listener of a single node. `read_file` reads the certificate files that `config` names.
    ///
    /// # Errors
    /// [`HttpsError`] names the cause.
    pub fn of_node(
        node: &Arc<Node>,
        config: &Config,
        read_file: ReadFile,
    ) -> Result<Arc<Self>, HttpsError> {
        if !node.pipeline().iam.policies.get().policies().is_enabled() {
            return Err(HttpsError::NoPolicies);
        }
        let node = Arc::clone(node);
        Self::new(InProcess::new(move || Some(Arc::clone(&node))), config, read_file).map(Arc::new)
    }

    /// Like [`Https::of_node`], for a member. It rejects every request while it does not lead.
    ///
    /// # Errors
    /// [`HttpsError`] names the cause.
    pub fn of_member(
        member: &Member,
        config: &Config,
        read_file: ReadFile,
    ) -> Result<Arc<Self>, HttpsError> {
        if !cmtp_policy::IS_BUILT_IN {
            return Err(HttpsError::NoPolicies);
        }
        if config.https.as_ref().is_some_and(|https| https.cert.is_none() && !https.plain) {
            return Err(HttpsError::MemberCertificate);
        }
        let mut https = Self::new(InProcess::new(leading_node(member)), config, read_file)?;
        https.shared_config = Some(Box::new(shared_config(member)));
        let certificates = Arc::clone(&https.tls.certificates);
        check_certificate_with(member, move |hosts| {
            Some(certificates.defect_for(hosts)?.to_string())
        });
        Ok(Arc::new(https))
    }

    /// Reads the files that `config` names for the listener. Returns a warning for each reason that
    /// clients reject the certificate, or soon will.
    ///
    /// # Errors
    /// [`CertificateError`] names a file that is unusable.
    pub fn check_files(config: &Config) -> Result<Vec<String>, CertificateError> {
        let Some(https) = &config.https else { return Ok(Vec::new()) };
        if let Some(binding) = Binding::of(https) {
            binding.load(pem::read)?;
        }
        let Some((chain, key)) = https.cert.clone().zip(https.key.clone()) else {
            return Ok(Vec::new());
        };
        let hosts = config.public_hosts().map(str::to_owned).collect();
        Ok(Certificate::load(chain, key)?.for_hosts(hosts).warnings())
    }

    fn new(node: InProcess, config: &Config, read_file: ReadFile) -> Result<Self, HttpsError> {
        let hosts = Arc::new(Hosts::new(node, config));
        let tls = Tls::new(config, read_file);
        tls.apply(config, hosts.node.keys().as_deref())?;
        let frontend = Frontend::new(hosts.clone(), Arc::clone(&tls.certificates)).beside_journal();
        Ok(Self {
            frontend: Arc::new(frontend),
            hosts,
            tls,
            applied: Mutex::default(),
            shared_config: None,
        })
    }

    /// Returns the URL of each API that has a host name in `config`, if the listener has this `port`.
    pub fn urls(&self, config: &Config, port: u16) -> Vec<(String, String)> {
        let url = |host: &str| hosts::url(host, port, self.tls.certificates.is_plain());
        config
            .public_apis()
            .flat_map(|api| api.public.iter().map(|host| (api.name.to_string(), url(host))))
            .collect()
    }

    /// Like [`Self::urls`], for the console if it has a host name.
    pub fn console_url(&self, config: &Config, port: u16) -> Option<String> {
        Some(hosts::url(config.console.as_ref()?.host()?, port, self.tls.certificates.is_plain()))
    }

    /// Writes the link for `cmtpd console`. Returns a future that serves the console on the loopback port
    /// of `listener`, until [`Https::stop`].
    ///
    /// # Errors
    /// If the system provides no random numbers, or the port is closed.
    pub fn serve_console(
        &self,
        listener: TcpListener,
        config: &Config,
    ) -> io::Result<BoxFuture<'static, io::Result<()>>> {
        let owner = Arc::new(OwnerLogin::open(&config.data, listener.local_addr()?)?);
        let sites = LocalConsole {
            hosts: Arc::clone(&self.hosts),
            owner,
            is_alone: config.https.is_none(),
        };
        let frontend = Frontend::new(Arc::new(sites), Arc::default()).beside_journal();
        let frontend = Arc::new(frontend.stopping_with(&self.frontend));
        Ok(Box::pin(async move { frontend.serve(listener).await.map(drop) }))
    }

    /// Adds to `policies` the permits that the node gives to the callers of APIs with their own credentials.
    ///
    /// # Errors
    /// If the policies exceed a limit.
    pub fn with_own_permits(config: &Config, policies: &Policies) -> Result<Policies, PolicyError> {
        let note = ListenerPolicy::of_users(config).add_to_note(policies.note())?;
        Policies::from_note_reusing(&note, &[policies])
    }

    /// Returns the file that clients must trust, if the node has made its own certificate.
    pub fn self_signed(config: &Config) -> Option<PathBuf> {
        is_self_signed(config.https.as_ref()?).then(|| self_signed::path(&config.data))
    }

    /// Serves until [`Https::stop`], and then until the requests in flight have finished.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub async fn serve(&self, listener: TcpListener) -> io::Result<()> {
        #[inline(never)]
        fn boxed(this: &Https, listener: TcpListener) -> BoxFuture<'_, io::Result<()>> {
            Box::pin(this.serve_until_stopped(listener))
        }
        boxed(self, listener).await
    }

    async fn serve_until_stopped(&self, listener: TcpListener) -> io::Result<()> {
        self.hosts.set_port(listener.local_addr()?.port());
        // The others write files, and a slow disk must not delay new connections.
        let frontend = Arc::clone(&self.frontend);
        let serving = tokio::spawn(async move { frontend.serve(listener).await });
        self.maintain_during(AbortOnDropHandle::new(serving)).await?.map(drop)
    }

    /// Follows reloads and writes the console's summaries until `serving` ends. [`Https::serve`] does that
    /// itself, so only a node with a console and no HTTPS port needs this.
    pub async fn maintain_during<T>(&self, serving: impl Future<Output = T>) -> T {
        tokio::select! {
            served = serving => served,
            never = self.maintain() => match never {},
        }
    }

    #[inline(never)]
    fn maintain(&self) -> BoxFuture<'_, Infallible> {
        Box::pin(async {
            tokio::join!(
                self.follow_node(),
                self.follow_cluster(),
                self.tls.keep_issued(),
                keep_summaries(&self.hosts.node),
            );
            pending().await
        })
    }

    /// Applies the node's configuration and reads the listener's files now, without waiting for the next poll.
    ///
    /// Returns the listener's faults, or `None` if it cannot use the node. It blocks on the disk.
    pub fn reload(&self) -> Option<ListenerReport> {
        self.follow_config(|| self.frontend.reload())
    }

    /// Stops accepting connections.
    pub fn stop(&self) {
        self.frontend.stop();
    }

    /// Waits until `node` has stopped accepting requests, and then does so too.
    pub async fn stop_with(&self, node: &Node) {
        node.pipeline().traffic.draining().await;
        self.stop();
    }

    /// Adds the listener's health and metrics to the node's endpoints.
    pub fn report_to(&self, http: Http) -> Http {
        map_pages(http, |node| {
            Arc::new(WithListener { node, frontend: Arc::clone(&self.frontend) })
        })
    }

    /// Tells a follower the cluster's host names, which its certificate must keep. Never returns.
    async fn follow_cluster(&self) {
        let Some(shared_config) = &self.shared_config else { return pending().await };
        loop {
            if self.hosts.node.keys().is_none()
                && let Some(config) = shared_config()
            {
                self.tls.follow(&config, None);
            }
            sleep(FOLLOWER_INTERVAL).await;
        }
    }

    /// Applies reloads to the certificates, and keeps the node's warnings current. Never returns.
    async fn follow_node(&self) {
        let mut last_led = Instant::now();
        loop {
            if last_led.elapsed() > LAST_CALL_TIME {
                self.hosts.node.release();
            }
            if self.follow_config(|| ()).is_some() {
                last_led = Instant::now();
            }
            sleep(INTERVAL).await;
            test_hooks::delay_task().await;
        }
    }

    /// Applies the node's configuration, calls `then`, and publishes the report. A follower does none of that.
    fn follow_config(&self, then: impl FnOnce()) -> Option<ListenerReport> {
        // Locked first, so that an older configuration or report cannot replace a newer one.
        let mut applied = self.applied.lock();
        let current = self.hosts.node.current().ok()?;
        self.tls.follow(&current.live.config, Some(&current.live.keys));
        let live = Arc::downgrade(&current.live);
        if !applied.ptr_eq(&live) {
            *applied = live;
            self.tls.retry_orders();
        }
        then();
        let report = self.report();
        report.publish(&current.node);
        Some(report)
    }

    fn report(&self) -> ListenerReport {
        let mut rejected = self.frontend.rejected_key_files();
        rejected.extend(self.hosts.issuer_error());
        rejected.extend(self.tls.rejected());
        let mut warnings = self.hosts.warnings();
        warnings.extend(self.tls.warnings());
        warnings.extend(self.frontend.warnings());
        let is_new = |it: &String| !rejected.contains(it) && !warnings.contains(it);
        let trouble = self.frontend.own_trouble().filter(is_new);
        warnings.extend(trouble);
        ListenerReport { rejected, warnings }
    }
}

/// The endpoints of a node that has the listener.
struct WithListener {
    node: Arc<dyn Pages>,
    frontend: Arc<Frontend>,
}

impl Pages for WithListener {
    fn trouble(&self) -> Option<String> {
        // A restart would not fix the listener's own trouble, so that is among the warnings.
        self.node.trouble()
    }

    fn warnings(&self) -> Vec<String> {
        self.node.warnings()
    }

    fn metrics_text(&self) -> String {
        let text = self.node.metrics_text();
        [text.strip_suffix("# EOF\n").unwrap_or(&text), &self.frontend.metrics_text()].concat()
    }

    fn keys(&self) -> Arc<NodeKeys> {
        self.node.keys()
    }

    fn log_root(&self) -> Option<PathBuf> {
        self.node.log_root()
    }
}

/// Time for which the calls of a former leader can still get their links.
const LAST_CALL_TIME: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(500);
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_listener_does_not_start_without_policies() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new(dir.path());
        let node = Arc::new(Node::open(&config).await.unwrap());
        node.pipeline().iam.policies.replace(Policies::none()).await;
        let started = Https::of_node(&node, &config, cmtp_base::text::read);
        assert!(matches!(started, Err(HttpsError::NoPolicies)));
    }
}
