//! The source of the listener's certificates: files, the node itself, or a certificate authority.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::pem::ReadFile;
use cmtp_server_core::config::Config;
use cmtp_server_store::node_keys::NodeKeys;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::listener::acme::{AcmeError, Authority, Issuer};
use crate::listener::certificate::Certificate;
use crate::listener::certificates::Certificates;
use crate::listener::error::HttpsError;
use crate::listener::renewal::Renewal;
use crate::listener::self_signed;

/// Keeps the listener's certificates in line with the configuration.
pub struct Tls {
    pub certificates: Arc<Certificates>,
    data: PathBuf,
    read_file: ReadFile,
    state: Mutex<State>,
    /// The reason that a revocation is overdue.
    revocation: Mutex<Option<String>>,
}

#[derive(Default)]
struct State {
    source: Option<Source>,
    self_signed: Vec<Arc<Certificate>>,
    /// The host names that get their certificates by ACME.
    renewals: BTreeMap<String, Renewal>,
}

#[derive(Clone, PartialEq, Eq)]
enum Source {
    Plain,
    Files { chain: PathBuf, key: PathBuf, hosts: Vec<String> },
    SelfSigned { hosts: Vec<String> },
    Acme { authority: Authority, hosts: Vec<String> },
}

impl Tls {
    pub fn new(config: &Config, read_file: ReadFile) -> Self {
        Self {
            certificates: Arc::default(),
            data: config.data.clone(),
            read_file,
            state: Mutex::default(),
            revocation: Mutex::default(),
        }
    }

    /// Like [`Self::apply`], for a running listener. An error is among the warnings until it ends.
    pub fn follow(&self, config: &Config, keys: Option<&NodeKeys>) {
        let error = self.apply(config, keys).err().map(|it| it.to_string());
        // The configuration asks for TLS, so calls must not go on without it.
        if error.is_some() && self.certificates.is_plain() {
            self.certificates.use_by_name(BTreeMap::new());
            *self.state.lock() = State::default();
        }
        let before = self.certificates.set_settings_error(error.clone());
        if let Some(error) = error.filter(|it| before.as_ref() != Some(it)) {
            tracing::warn!("{}", self.held_back(&error));
        }
    }

    /// Switches to the certificates of `config`, if they differ. Only ACME needs `keys`.
    ///
    /// After an error, the previous source stays in force, and is still renewed.
    pub fn apply(&self, config: &Config, keys: Option<&NodeKeys>) -> Result<(), HttpsError> {
        let Some(https) = &config.https else { return Ok(()) };
        let hosts = config.public_hosts().map(str::to_owned).collect();
        let authority = keys.and_then(|keys| Authority::of(https, &self.data, keys));
        let source = match (https.cert.clone().zip(https.key.clone()), authority) {
            (Some((chain, key)), _) => Source::Files { chain, key, hosts },
            (_, Some(authority)) => Source::Acme { authority, hosts },
            _ if https.plain => Source::Plain,
            _ => Source::SelfSigned { hosts },
        };
        let mut state = self.state.lock();
        if state.source.as_ref() == Some(&source)
            && !state.self_signed.iter().any(|it| self_signed::is_due(it))
        {
            return Ok(());
        }
        let mut new = State::default();
        match &source {
            Source::Plain => self.certificates.use_only(None),
            Source::Files { chain, key, hosts } => {
                let loaded = Certificate::load_with(chain.clone(), key.clone(), self.read_file)?;
                self.certificates.replace_all(loaded.for_hosts(hosts.clone()))?;
            }
            Source::SelfSigned { hosts } => {
                let all = self_signed::load_or_create(&self.data, hosts)?;
                new.self_signed = all.into_iter().map(Arc::new).collect();
                self.certificates.use_each(&new.self_signed);
            }
            Source::Acme { authority, hosts } => {
                let is_same = state.authority() == Some(authority);
                for host in hosts {
                    let renewal =
                        state.renewals.remove(host).filter(|_| is_same).unwrap_or_else(|| {
                            Renewal::new(
                                host,
                                authority,
                                self.certificates.of_host(host).as_deref(),
                            )
                        });
                    new.renewals.insert(host.clone(), renewal);
                }
                self.publish(&new);
            }
        }
        *state = State { source: Some(source), ..new };
        Ok(())
    }

    /// Repeats failed orders without their delay, because the operator may have fixed the cause.
    pub fn retry_orders(&self) {
        self.state.lock().renewals.values_mut().for_each(Renewal::hurry);
    }

    /// Returns the reason that the certificate which the configuration names is not in use.
    pub fn rejected(&self) -> Option<String> {
        self.certificates.reload_error().map(|error| self.held_back(&error))
    }

    /// Returns the other warnings about the certificates, one sentence each.
    pub fn warnings(&self) -> Vec<String> {
        let state = self.state.lock();
        let failed = state.renewals.iter().filter_map(|(host, it)| {
            Some(format!("can't get a certificate for {host}: {}", it.error()?))
        });
        let revocation = self.revocation.lock().clone().filter(|_| state.authority().is_some());
        failed.chain(revocation).chain(self.certificates.warnings()).collect()
    }

    fn held_back(&self, error: &str) -> String {
        match self.certificates.all().is_empty() {
            true => format!("the gateway has no certificate, and rejects all calls: {error}"),
            false => format!("the previous certificate stays in use: {error}"),
        }
    }

    /// Obtains each certificate that is missing or due. Never returns.
    pub async fn keep_issued(&self) {
        loop {
            let authority = self.state.lock().authority().cloned();
            match authority {
                Some(authority) => self.keep_issued_by(&authority).await,
                None => sleep(INTERVAL).await,
            }
        }
    }

    /// Runs the orders of different names side by side, until a reload changes the authority.
    async fn keep_issued_by(&self, authority: &Authority) {
        let issuer = Issuer::new(authority, &self.certificates, self.read_file);
        let issuer = &issuer;
        let mut attempts = FuturesUnordered::new();
        let mut running = BTreeSet::new();
        let mut revoking = Box::pin(issuer.keep_revoking(&self.revocation));
        while let Some(due) = self.due(authority) {
            for host in due {
                if running.len() < ORDERS_MAX && running.insert(host.clone()) {
                    attempts.push(async move {
                        let result = issuer.issue(&host).await;
                        (host, result)
                    });
                }
            }
            tokio::select! {
                Some((host, result)) = attempts.next() => {
                    running.remove(&host);
                    self.record(authority, &host, result);
                }
                () = &mut revoking => {}
                () = sleep(INTERVAL) => {}
            }
        }
    }

    /// Returns the names that are due, with retries last. Returns `None` if the authority has changed.
    fn due(&self, authority: &Authority) -> Option<Vec<String>> {
        let state = self.state.lock();
        state.authority().filter(|it| *it == authority)?;
        let mut due: Vec<_> = state.renewals.iter().filter(|(_, it)| it.is_due()).collect();
        due.sort_by_key(|(_, it)| it.error().is_some());
        Some(due.into_iter().map(|(host, _)| host.clone()).collect())
    }

    fn record(&self, authority: &Authority, host: &str, result: Result<Certificate, AcmeError>) {
        let mut state = self.state.lock();
        if state.authority() == Some(authority)
            && let Some(renewal) = state.renewals.get_mut(host)
        {
            renewal.update(result);
            self.publish(&state);
        }
    }

    fn publish(&self, state: &State) {
        let by_name =
            state.renewals.iter().map(|(host, it)| (host.clone(), it.certificate.clone()));
        self.certificates.use_by_name(by_name.collect());
    }
}

impl State {
    const fn authority(&self) -> Option<&Authority> {
        match &self.source {
            Some(Source::Acme { authority, .. }) => Some(authority),
            _ => None,
        }
    }
}

const INTERVAL: Duration = Duration::from_millis(500);
/// Orders in flight. Each polls every 2 seconds, and Let's Encrypt allows 20 requests a second.
const ORDERS_MAX: usize = 16;
