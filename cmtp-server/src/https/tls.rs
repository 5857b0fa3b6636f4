//! The source of the listener's certificates: files, the node itself, or a certificate authority.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::config::{ANY_HOST, CERTIFICATES, Config};
use crate::https::acme::{AcmeError, Authority};
use crate::https::{HttpsError, self_signed};
use crate::node_keys::NodeKeys;
use crate::pem::ReadFile;
use crate::shared_door::Certificate;
use crate::shared_door::certificates::Certificates;

/// Keeps the listener's certificates in line with the configuration.
pub(super) struct Tls {
    pub(super) certificates: Arc<Certificates>,
    data: PathBuf,
    read_file: ReadFile,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    source: Option<Source>,
    self_signed: Option<Arc<Certificate>>,
    /// The host names that get their certificates by ACME.
    issued: BTreeMap<String, Issued>,
}

#[derive(Clone, PartialEq, Eq)]
enum Source {
    Plain,
    Files { chain: PathBuf, key: PathBuf, hosts: Vec<String> },
    SelfSigned { hosts: Vec<String> },
    Acme { authority: Authority, hosts: Vec<String> },
}

struct Issued {
    certificate: Option<Arc<Certificate>>,
    /// Whether another authority has issued it, or its key may be stolen.
    is_outdated: bool,
    failure: Option<Failure>,
}

struct Failure {
    cause: String,
    delay: Duration,
    retry: Instant,
}

impl Tls {
    pub(super) fn new(config: &Config, read_file: ReadFile) -> Self {
        Self {
            certificates: Arc::default(),
            data: config.data.clone(),
            read_file,
            state: Mutex::default(),
        }
    }

    /// Switches to the certificates of `config`, if they differ. Only ACME needs `keys`.
    pub(super) fn apply(&self, config: &Config, keys: Option<&NodeKeys>) -> Result<(), HttpsError> {
        let Some(https) = &config.https else { return Ok(()) };
        let hosts = config.public_hosts().map(str::to_owned).collect();
        let source =
            match (https.cert.clone().zip(https.key.clone()), https.acme_directory().zip(keys)) {
                (Some((chain, key)), _) => Source::Files { chain, key, hosts },
                (_, Some((url, keys))) => Source::Acme {
                    authority: Authority::new(url, self.data.join(CERTIFICATES), keys),
                    hosts,
                },
                _ if https.plain => Source::Plain,
                _ => Source::SelfSigned { hosts },
            };
        let mut state = self.state.lock();
        if state.source.as_ref() == Some(&source)
            && !state.self_signed.as_ref().is_some_and(|it| it.is_due() || it.defect().is_some())
        {
            return Ok(());
        }
        let mut new = State::default();
        match &source {
            Source::Plain => self.certificates.use_only(None),
            Source::Files { chain, key, hosts } => {
                let hosts = hosts.iter().filter(|it| *it != ANY_HOST).cloned().collect();
                let certificate =
                    Certificate::load_with(chain.clone(), key.clone(), self.read_file)?;
                self.certificates.use_only(Some(Arc::new(certificate.for_hosts(hosts))));
            }
            Source::SelfSigned { hosts } => {
                new.self_signed = Some(Arc::new(self_signed::load_or_create(&self.data, hosts)?));
                self.certificates.use_only(new.self_signed.clone());
            }
            Source::Acme { authority, hosts } => {
                let stored = |host: &String| {
                    let (certificate, is_outdated) =
                        (authority.load(host).map(Arc::new), !authority.has_issued(host));
                    (host.clone(), Issued { certificate, is_outdated, failure: None })
                };
                new.issued = hosts.iter().map(stored).collect();
                self.publish(&new);
            }
        }
        *state = State { source: Some(source), ..new };
        Ok(())
    }

    /// Returns the warnings about the certificates, one sentence each.
    pub(super) fn warnings(&self) -> Vec<String> {
        let state = self.state.lock();
        let failed =
            state.issued.iter().filter_map(|(host, it)| Some((host, &it.failure.as_ref()?.cause)));
        let failed =
            failed.map(|(host, cause)| format!("can't get a certificate for {host}: {cause}"));
        failed.chain(self.certificates.warnings()).collect()
    }

    /// Obtains each certificate that is missing or due, one at a time. Never returns.
    pub(super) async fn keep_issued(&self) {
        let mut unsaved = HashMap::new();
        loop {
            let Some((authority, host)) = self.next_due() else {
                sleep(INTERVAL).await;
                continue;
            };
            let result = authority.issue(&host, &self.certificates, &mut unsaved).await;
            self.certificates.set_challenge(&host, None);
            let mut state = self.state.lock();
            // A reload may have changed the authority meanwhile.
            if matches!(&state.source, Some(Source::Acme { authority: current, .. }) if *current == authority)
                && let Some(issued) = state.issued.get_mut(&host)
            {
                issued.update(&host, result);
                self.publish(&state);
            }
        }
    }

    fn next_due(&self) -> Option<(Authority, String)> {
        let state = self.state.lock();
        let Some(Source::Acme { authority, .. }) = &state.source else { return None };
        let (host, _) = state.issued.iter().find(|(_, issued)| issued.is_due())?;
        Some((authority.clone(), host.clone()))
    }

    fn publish(&self, state: &State) {
        let by_name = state.issued.iter().map(|(host, it)| (host.clone(), it.certificate.clone()));
        self.certificates.use_by_name(by_name.collect());
    }
}

impl Issued {
    fn is_due(&self) -> bool {
        (self.is_outdated || self.certificate.as_ref().is_none_or(|it| it.is_due()))
            && self.failure.as_ref().is_none_or(|it| it.retry <= Instant::now())
    }

    fn update(&mut self, host: &str, result: Result<Certificate, AcmeError>) {
        let error = match result {
            Ok(certificate) => {
                tracing::info!(host, "obtained a certificate");
                let is_due = certificate.is_due();
                (self.certificate, self.is_outdated) = (Some(Arc::new(certificate)), false);
                if !is_due {
                    self.failure = None;
                    return;
                }
                // Ordering again at once would use up the authority's limits.
                AcmeError::Order(
                    "the new certificate is already near its end; check this machine's clock"
                        .to_owned(),
                )
            }
            Err(error) => error,
        };
        // Let's Encrypt allows five failed validations an hour.
        let max = if error.is_unreachable() { UNREACHABLE_DELAY_MAX } else { DELAY_MAX };
        let delay = self.failure.as_ref().map_or(FIRST_DELAY, |it| (it.delay * 6).min(max));
        tracing::warn!(host, %error, "can't get a certificate; trying again in {} s", delay.as_secs());
        self.failure =
            Some(Failure { cause: error.to_string(), delay, retry: Instant::now() + delay });
    }
}

const INTERVAL: Duration = Duration::from_millis(500);
const FIRST_DELAY: Duration = Duration::from_secs(2);
const DELAY_MAX: Duration = Duration::from_secs(3600);
const UNREACHABLE_DELAY_MAX: Duration = Duration::from_secs(60);
