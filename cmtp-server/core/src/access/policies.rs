//! The active policy set, reloaded from its directory. See `cmtp-spec/spec/23-policies.md`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::files::{Existing, create_whole_directory, write_whole};
use cmtp_codec::http::{ApiName, ApiUrl};
use cmtp_codec::session::ScopeTexts;
use cmtp_codec::{Digest, Fqmn, PublicKey};
use cmtp_policy::derived::{LOCAL_ID, load_policies};
use cmtp_policy::{
    DEFAULT_POLICIES, Decider, Decision, GrantedBy, IS_BUILT_IN, Policies, PolicyError, Question,
    Stamps, Subject, passed_over,
};
use cmtp_server_store::ledger::{Ledger, RebuildError};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::settings::Version;
use cmtp_spec::{binding, limits};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::sync::{Mutex, watch};

use crate::access::listener_policy::ListenerPolicy;
use crate::access::peers::Peer;
use crate::access::sessions::Sessions;
use crate::config::Config;

/// A caller's identity for policy evaluation, with the set that was active when its request
/// arrived.
#[derive(Clone)]
pub struct PolicyCaller {
    pub(crate) principal: PublicKey,
    pub(crate) granted: GrantedBy,
    /// The subject of the caller's token.
    pub(crate) token_subject: Arc<Subject>,
    /// The same, with the caller's groups in the team.
    pub(crate) subject: Arc<Subject>,
    pub(crate) policies: Arc<Decider>,
    /// The version of the team that `subject` reflects.
    pub(crate) team_version: u64,
    /// The peer that forwarded the request, if one did.
    pub(crate) peer: Option<Arc<Peer>>,
}

impl PolicyCaller {
    /// [ISS-26] Returns the accounts with which the caller logged in at this node.
    pub(crate) fn user(&self) -> Option<&str> {
        let user = self.token_subject.attributes.get(binding::LOGIN_USER)?.as_str();
        let is_logged_in_here = self.peer.is_none() && self.granted == GrantedBy::Session;
        if is_logged_in_here { Some(user) } else { None }
    }

    /// Returns the caller's groups, unless they are only a peer's word.
    pub(crate) fn own_groups(&self) -> Option<&BTreeSet<String>> {
        self.peer.is_none().then_some(&self.subject.groups)
    }

    /// Returns whether neither the policies nor the team have changed.
    pub(crate) fn is_current(&self, policies: &Arc<Decider>, team_version: u64) -> bool {
        Arc::ptr_eq(&self.policies, policies) && self.team_version == team_version
    }

    /// [TEM-5] Returns the caller under `policies`, with its current groups in the team.
    pub(crate) fn updated(&self, sessions: &Sessions, policies: &Arc<Decider>) -> Self {
        // Read before the groups, so that a concurrent change makes the result outdated.
        let team_version = sessions.team_version();
        let mut subject = Arc::clone(&self.token_subject);
        // [MSH-11] The caller of a forwarded request has only the groups that its peer vouches for.
        if self.peer.is_none()
            && let Some(groups) = sessions.with_team(|team| team.groups(&self.principal).cloned())
        {
            Arc::make_mut(&mut subject).groups.extend(groups);
        }
        Self { subject, policies: Arc::clone(policies), team_version, ..self.clone() }
    }

    /// Evaluates the policies for `target`.
    pub(crate) fn decide(&self, target: &Fqmn) -> Arc<Decision> {
        let Self { principal, granted, subject, policies, .. } = self;
        let question = Question { principal: *principal, subject, granted: *granted, target };
        match &self.peer {
            Some(peer) => policies.decide_forwarded(&peer.policies, &question),
            None => policies.decide(&question),
        }
    }

    /// [JRN-27] Whether the node knows nothing of the caller but a key, which anyone can create.
    pub(crate) fn is_guest(&self) -> bool {
        self.granted == GrantedBy::Session
            && self.peer.is_none()
            && *self.subject == Subject::default()
            && !self.policies.policies().has_permit_for(&self.principal)
    }

    /// [DOR-3] Whether the caller is admitted to `target` as a shared door.
    pub(crate) fn is_door(&self, target: &Fqmn) -> bool {
        let policies = self.policies.policies();
        self.peer.is_none()
            && policies.doors().iter().any(|it| it.door == self.principal)
            && policies.admits_door(&self.decide(target), target)
    }
}

/// Returns the error for a target that the policies deny.
pub(crate) fn denied(target: &Fqmn, decision: &Decision) -> Refusal {
    denial(target.target(), decision)
}

/// Returns the rejection for an HTTP user, who knows paths and not targets.
pub fn denied_to_user(target: &Fqmn, decision: &Decision) -> Refusal {
    let Some(path) = ApiUrl::text_of(target) else { return denied(target, decision) };
    let action = if target.is_write() { "writing to" } else { "reading" };
    denial(&format!("{action} {path}"), decision)
}

fn denial(request: &str, decision: &Decision) -> Refusal {
    // [POL-9] The error MUST NOT reveal a policy's text; it only names the `forbid` policies.
    let detail = match decision.named() {
        [] => format!("no policy of this node permits {request}"),
        forbids => format!("policies of this node deny {request}: {}", forbids.join(" ")),
    };
    Refusal::forbidden(detail)
}

/// The active policy set, and the directory in which the operator edits it.
pub struct ActivePolicies {
    dir: PathBuf,
    /// APIs that every caller on this machine may use, unless a policy names them.
    pub local_apis: Vec<ApiName>,
    active: watch::Sender<Arc<Decider>>,
    watcher: Mutex<Watcher>,
    reloads: Family<ReloadLabels, Counter>,
    /// The load error, if the set in the directory was rejected.
    load_error: parking_lot::Mutex<Option<String>>,
}

/// Metric labels for the result of a reload.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReloadLabels {
    result: &'static str,
}

/// State of the directory watcher.
struct Watcher {
    /// The directory at the last poll.
    last: Stamps,
    /// The directory at the last load, even if that set was invalid.
    loaded: Stamps,
    /// Whether the active set is in the journal.
    is_journalled: bool,
    /// The last set that was journalled since the start.
    journalled: Option<Version>,
    /// Whether the failure to journal a new set has been logged.
    is_failure_logged: bool,
    /// Files that look like policies but are not part of the set.
    ignored: Vec<String>,
    /// The part of the active set that is not from the directory.
    listener: ListenerPolicy,
}

impl ActivePolicies {
    /// Loads the initial set. Creates the default directory, with example policies, if it is
    /// missing.
    pub fn open(config: &Config, listener: ListenerPolicy) -> Result<Self, PolicyError> {
        let dir = config.policy_folder();
        if !IS_BUILT_IN {
            tracing::warn!("built without policies: only token scopes are enforced");
            if config.session.is_open {
                let ScopeTexts { read, write } = &config.session.scope;
                tracing::warn!(
                    ?read,
                    ?write,
                    "anyone who opens a session gets this scope; existing sessions retain their current scope"
                );
            }
        } else if config.policy.is_none() && !dir.exists() {
            create_default_dir(&dir)
                .map_err(|source| PolicyError::Io { name: dir.display().to_string(), source })?;
            tracing::info!(
                folder = %dir.display(),
                "created the policy directory; policies apply in addition to token scopes, so review default.cedar"
            );
        }
        let initial = Stamps::of(&dir);
        let local_apis = config.local_apis();
        let policies = match load_policies(&dir, &local_apis, &Policies::none()) {
            Err(_missing) if !IS_BUILT_IN && !dir.exists() => Policies::none(),
            loaded => listener.add_to(loaded?, &Policies::none())?,
        };
        log_active(&dir, &policies);
        let mut watcher = Watcher {
            last: initial.clone(),
            loaded: initial,
            is_journalled: false,
            journalled: None,
            is_failure_logged: false,
            ignored: Vec::new(),
            listener,
        };
        watcher.warn_ignored(&dir);
        let active = watch::Sender::new(Arc::new(Decider::new(policies)));
        Ok(Self {
            dir,
            local_apis,
            active,
            watcher: Mutex::new(watcher),
            reloads: Family::default(),
            load_error: parking_lot::Mutex::default(),
        })
    }

    /// Starts from the set in a cluster's journal. No directory is watched.
    pub fn replicated(policies: Policies) -> Self {
        let none = Stamps::default();
        let watcher = Watcher {
            last: none.clone(),
            loaded: none,
            is_journalled: true,
            journalled: None,
            is_failure_logged: false,
            ignored: Vec::new(),
            listener: ListenerPolicy::in_note(policies.note()),
        };
        Self {
            dir: PathBuf::new(),
            local_apis: Vec::new(),
            active: watch::Sender::new(Arc::new(Decider::new(policies))),
            watcher: Mutex::new(watcher),
            reloads: Family::default(),
            load_error: parking_lot::Mutex::default(),
        }
    }

    /// Activates a set that the cluster has journalled.
    pub async fn replace(&self, policies: Policies) {
        self.watcher.lock().await.listener = ListenerPolicy::in_note(policies.note());
        self.count_reload(true);
        self.active.send_replace(Arc::new(Decider::new(policies)));
    }

    pub fn register(&self, registry: &mut Registry) {
        let help = "Policy reloads by result; an invalid set is not activated";
        registry.register("policy_reloads", help, self.reloads.clone());
    }

    /// Counts a reload in the metrics.
    fn count_reload(&self, is_valid: bool) {
        let result = if is_valid { "ok" } else { "invalid" };
        self.reloads.get_or_create(&ReloadLabels { result }).inc();
    }

    /// Returns an operator warning if the set in the directory was rejected.
    pub fn trouble(&self) -> Option<String> {
        let load_error = self.load_error.lock().clone()?;
        Some(format!("the old policies stay in force, and a restart would fail: {load_error}"))
    }

    /// Subscribes to the active set.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Decider>> {
        self.active.subscribe()
    }

    pub fn get(&self) -> Arc<Decider> {
        Arc::clone(&self.active.borrow())
    }

    /// Checks that the node may start with its set. `last` is the digest of the last journalled
    /// set.
    ///
    /// # Errors
    /// [`PolicyError::Misspelled`], unless the set was already active: an upgrade must not stop a
    /// node from starting.
    pub fn check(&self, last: Option<Digest>) -> Result<(), PolicyError> {
        let policies = self.get();
        let policies = policies.policies();
        if last != Some(policies.digest()) {
            let checked = policies.check(&Policies::none());
            return checked.map_err(|error| error.in_folder(&self.dir));
        }
        Ok(())
    }
}

impl Watcher {
    async fn journal(&mut self, ledger: &Ledger, policies: &Policies) -> Result<(), RebuildError> {
        Version::record_policies(&ledger.journal, policies.note(), &mut self.journalled).await
    }

    /// Warns once about each ignored file, since its author may be relying on it.
    fn warn_ignored(&mut self, dir: &Path) {
        // An unreadable directory is reported when the policies are loaded.
        let now = passed_over(dir).unwrap_or_default();
        for file in now.iter().filter(|file| !self.ignored.contains(file)) {
            tracing::warn!(folder = %dir.display(), file, "{IGNORED_FILE}");
        }
        self.ignored = now;
    }
}

impl ActivePolicies {
    /// Polls the directory twice a second and activates changes. Never returns.
    pub async fn keep(&self, ledger: &Ledger) {
        let mut interval = tokio::time::interval(INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            self.poll(ledger).await;
        }
    }

    /// Reloads the directory now. On error, logs it and leaves the active set unchanged.
    pub async fn reload(&self, ledger: &Ledger) {
        let mut watcher = self.watcher.lock().await;
        watcher.last = self.stamps().await;
        self.load(ledger, &mut watcher).await;
    }

    /// Loads the directory without a second poll, if only `file` has changed, which is complete.
    pub async fn load_written(&self, ledger: &Ledger, file: &str) {
        let mut watcher = self.watcher.lock().await;
        let now = self.stamps().await;
        if watcher.loaded.is_same_except(&now, file) {
            watcher.last = now;
            self.load(ledger, &mut watcher).await;
        }
    }

    /// Journals and activates another policy for the HTTPS listener, beside the active ones.
    pub async fn set_listener<E>(&self, ledger: &Ledger, listener: ListenerPolicy) -> Result<(), E>
    where
        E: From<PolicyError> + From<RebuildError>,
    {
        let mut watcher = self.watcher.lock().await;
        if watcher.listener == listener {
            return Ok(());
        }
        let active = self.get();
        let note = listener.add_to_note(active.policies().note())?;
        let policies = Policies::from_note_reusing(&note, &[active.policies()])?;
        // [POL-10] A set MUST be journalled before it takes effect.
        // In a cluster, the last set may be from a change of the settings.
        watcher.journalled = None;
        watcher.journal(ledger, &policies).await?;
        self.active.send_replace(Arc::new(Decider::new(policies)));
        watcher.listener = listener;
        Ok(())
    }

    /// Journals the active set, unless it is already the last one journalled.
    pub async fn journal_initial(
        &self,
        ledger: &Ledger,
        last: Option<Digest>,
    ) -> Result<(), RebuildError> {
        let mut watcher = self.watcher.lock().await;
        let policies = self.get();
        let policies = policies.policies();
        // A journal without a policy entry is from a node that authorized by scope alone.
        if last.unwrap_or(Policies::none().digest()) != policies.digest() {
            watcher.journal(ledger, policies).await?;
        }
        watcher.is_journalled = true;
        Ok(())
    }

    /// Loads the directory if it has changed, and was the same at the last poll.
    pub async fn poll(&self, ledger: &Ledger) {
        let mut watcher = self.watcher.lock().await;
        let now = self.stamps().await;
        let is_steady = now == watcher.last;
        watcher.last = now;
        if !watcher.is_journalled {
            let policies = self.get();
            watcher.is_journalled = watcher.journal(ledger, policies.policies()).await.is_ok();
        }
        // Wait until two polls agree, so that a partly copied file is not loaded.
        if is_steady && watcher.last != watcher.loaded {
            self.load(ledger, &mut watcher).await;
        }
    }

    async fn load(&self, ledger: &Ledger, watcher: &mut Watcher) {
        let dir = self.dir.clone();
        let local_apis = self.local_apis.clone();
        let listener = watcher.listener.clone();
        let active = self.get();
        let loading = tokio::task::spawn_blocking(move || {
            listener.add_to(load_policies(&dir, &local_apis, active.policies())?, active.policies())
        });
        // If the task panicked, nothing was loaded.
        let Ok(loaded) = loading.await else { return };
        if self.stamps().await != watcher.last {
            // The directory changed during the load; a later poll picks that up.
            return;
        }
        watcher.warn_ignored(&self.dir);
        let loaded = loaded.and_then(|policies| {
            let checked = policies.check(self.get().policies());
            checked.map_err(|error| error.in_folder(&self.dir))?;
            Ok(policies)
        });
        match loaded {
            // [POL-11] A node MUST NOT replace the active policies with an invalid or unreadable
            // set.
            Err(error) => {
                watcher.loaded = watcher.last.clone();
                self.count_reload(false);
                *self.load_error.lock() = Some(error.to_string());
                tracing::error!(%error, "policy reload failed; the old policies stay in force");
            }
            Ok(policies) if policies.digest() == self.get().policies().digest() => {
                watcher.loaded = watcher.last.clone();
                *self.load_error.lock() = None;
            }
            Ok(policies) => {
                // [POL-10] A set MUST be journalled before it takes effect.
                if let Err(error) = watcher.journal(ledger, &policies).await {
                    if !std::mem::replace(&mut watcher.is_failure_logged, true) {
                        tracing::error!(%error, "cannot journal the new policies; they take effect once that succeeds");
                    }
                    return;
                }
                (watcher.is_journalled, watcher.is_failure_logged) = (true, false);
                watcher.loaded = watcher.last.clone();
                self.count_reload(true);
                *self.load_error.lock() = None;
                // Activate before logging, so that a logging failure can't hold back a `forbid`.
                let decider = Arc::new(Decider::new(policies));
                self.active.send_replace(Arc::clone(&decider));
                log_active(&self.dir, decider.policies());
            }
        }
    }

    async fn stamps(&self) -> Stamps {
        let dir = self.dir.clone();
        let scanning = tokio::task::spawn_blocking(move || Stamps::of(&dir));
        // If the task panicked, treat the directory as unreadable.
        scanning.await.unwrap_or_default()
    }
}

/// Creates the directory and its file in one step. An empty directory denies everything, and is never filled again.
fn create_default_dir(dir: &Path) -> io::Result<()> {
    create_whole_directory(dir, |new| {
        write_whole(&new.join(DEFAULT_FILE), DEFAULT_POLICIES.as_bytes(), Existing::Keep)
    })
}

fn log_active(dir: &Path, policies: &Policies) {
    if !policies.is_enabled() {
        return;
    }
    let dir = dir.display();
    match policies.ids().count() {
        0 => {
            tracing::warn!(folder = %dir, "no policies found: all requests are denied, regardless of token scope");
        }
        count => {
            tracing::info!(folder = %dir, count, digest = %policies.digest(), "policies activated")
        }
    }
    for misspelled in policies.misspelled() {
        tracing::warn!(folder = %dir, %misspelled, "{MATCHES_NOTHING}");
    }
    if policies.ids().any(|id| id == LOCAL_ID) {
        tracing::info!(
            policy = LOCAL_ID,
            "every user of this machine may read and write the APIs of --api that none of your policies names; \
             to limit that, run `cmtpd policy allow`"
        );
    }
}

/// Name of the example file in a new policy directory.
const DEFAULT_FILE: &str = "default.cedar";
const IGNORED_FILE: &str =
    "ignoring this file: policy files must end in .cedar and be directly in the policy directory";
const MATCHES_NOTHING: &str = "an active policy is misspelled and does not work as intended; older releases accepted it, but new policies like it are rejected";
const INTERVAL: Duration = Duration::from_millis(limits::POLICY_INTERVAL_MS);

#[cfg(all(test, feature = "cedar"))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn nobody_reads_a_default_directory_without_its_policies() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config::new(dir.path());
        let count = || {
            let active = ActivePolicies::open(&config, ListenerPolicy::default()).unwrap();
            active.get().policies().ids().count()
        };
        for _ in 0..10 {
            let counts = std::thread::scope(|scope| {
                [(); 4].map(|()| scope.spawn(count)).map(|thread| thread.join().unwrap())
            });
            assert_eq!(counts, [count(); 4]);
            fs::remove_dir_all(config.policy_folder()).unwrap();
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }
}
