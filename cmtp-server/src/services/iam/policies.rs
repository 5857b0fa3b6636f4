//! The active policy set, reloaded from its directory. See `cmtp-spec/spec/23-policies.md`.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cmtp_client::policy::{
    DEFAULT_POLICIES, Decider, Decision, GrantedBy, IS_BUILT_IN, Policies, PolicyError, Question,
    Subject, is_policy_file, passed_over,
};
use cmtp_client::{Existing, write_whole};
use cmtp_codec::session::ScopeTexts;
use cmtp_codec::{Digest, Fqmn, PublicKey};
use cmtp_spec::{EntryType, Status, limits};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::sync::{Mutex, watch};

use crate::config::Config;
use crate::refusal::Refusal;
use crate::storage::ledger::{Ledger, RebuildError};
use crate::storage::lock;

/// A caller's identity for policy evaluation, with the set that was active when its request
/// arrived.
#[derive(Clone)]
pub(crate) struct Asker {
    pub(crate) principal: PublicKey,
    pub(crate) granted: GrantedBy,
    pub(crate) subject: Arc<Subject>,
    pub(crate) policies: Arc<Decider>,
}

impl Asker {
    /// Evaluates the policies for `target`.
    pub(crate) fn decide(&self, target: &Fqmn) -> Arc<Decision> {
        let Self { principal, granted, subject, policies } = self;
        policies.decide(&Question { principal: *principal, subject, granted: *granted, target })
    }
}

/// Returns the error for a target that the policies deny.
pub(crate) fn denied(target: &Fqmn, decision: &Decision) -> Refusal {
    let target = target.target();
    // [POL-9] The error MUST NOT reveal a policy's text; it only names the `forbid` policies.
    let detail = match decision.named() {
        [] => format!("no policy of this node permits {target}"),
        forbids => format!("policies of this node deny {target}: {}", forbids.join(" ")),
    };
    Refusal::new(Status::FORBIDDEN, detail)
}

/// The active policy set, and the directory in which the operator edits it.
pub(crate) struct PoliciesInForce {
    folder: PathBuf,
    in_force: watch::Sender<Arc<Decider>>,
    looks: Mutex<Looks>,
    reloads: Family<Reload, Counter>,
    /// The load error, if the set in the directory was rejected.
    refused: std::sync::Mutex<Option<String>>,
}

/// Metric labels for the result of a reload.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Reload {
    result: &'static str,
}

/// State of the directory watcher.
struct Looks {
    /// The directory at the last poll.
    last: Stamps,
    /// The directory at the last load, even if that set was invalid.
    read: Stamps,
    /// Whether the active set is in the journal.
    is_noted: bool,
    /// Whether the failure to journal a new set has been logged.
    is_said: bool,
    /// Files that look like policies but are not part of the set.
    passed_over: Vec<String>,
}

impl PoliciesInForce {
    /// Loads the initial set. Creates the default directory, with example policies, if it is
    /// missing.
    pub(crate) fn open(config: &Config) -> Result<Self, PolicyError> {
        let folder = config.policy_folder();
        if !IS_BUILT_IN {
            tracing::warn!("built without policies: the scope of a token alone decides");
            if config.session.is_open {
                let ScopeTexts { read, write } = &config.session.scope;
                tracing::warn!(
                    ?read,
                    ?write,
                    "whoever opens a session here may do all of this, and sessions of before keep what they have"
                );
            }
        } else if config.policy.is_none() && !folder.exists() {
            make(&folder)
                .map_err(|source| PolicyError::Io { name: folder.display().to_string(), source })?;
            tracing::info!(
                folder = %folder.display(),
                "policies decide beside the scope of tokens; a first file was written there, look at it"
            );
        }
        let read = stamps(&folder);
        let policies = match Policies::load(&folder) {
            Err(_missing) if !IS_BUILT_IN && !folder.exists() => Policies::none(),
            loaded => loaded?,
        };
        say(&folder, &policies);
        let mut looks = Looks {
            last: read.clone(),
            read,
            is_noted: false,
            is_said: false,
            passed_over: Vec::new(),
        };
        looks.say_passed_over(&folder);
        let in_force = watch::Sender::new(Arc::new(Decider::new(policies)));
        Ok(Self {
            folder,
            in_force,
            looks: Mutex::new(looks),
            reloads: Family::default(),
            refused: std::sync::Mutex::default(),
        })
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Policies that were read again; invalid ones did not come into force";
        registry.register("policy_reloads", help, self.reloads.clone());
    }

    /// Counts a reload in the metrics.
    fn reloaded(&self, is_good: bool) {
        let result = if is_good { "ok" } else { "invalid" };
        self.reloads.get_or_create(&Reload { result }).inc();
    }

    /// Returns an operator warning if the set in the directory was rejected.
    pub(crate) fn trouble(&self) -> Option<String> {
        let refused = lock(&self.refused).clone()?;
        Some(format!("the old policies stay in force, and a start would fail: {refused}"))
    }

    /// Subscribes to the active set.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Decider>> {
        self.in_force.subscribe()
    }

    pub(crate) fn get(&self) -> Arc<Decider> {
        Arc::clone(&self.in_force.borrow())
    }

    /// Checks that the node may start with its set. `last` is the digest of the last journalled
    /// set.
    ///
    /// # Errors
    /// [`PolicyError::Misspelled`], unless the set was already active: an upgrade must not stop a
    /// node from starting.
    pub(crate) fn check(&self, last: Option<Digest>) -> Result<(), PolicyError> {
        let policies = self.get();
        let policies = policies.policies();
        if last != Some(policies.digest()) {
            let checked = policies.check(&Policies::none());
            return checked.map_err(|error| error.in_folder(&self.folder));
        }
        Ok(())
    }
}

impl Looks {
    /// Warns once about each ignored file, since its author may be relying on it.
    fn say_passed_over(&mut self, folder: &Path) {
        // An unreadable directory is reported when the policies are loaded.
        let now = passed_over(folder).unwrap_or_default();
        for file in now.iter().filter(|file| !self.passed_over.contains(file)) {
            tracing::warn!(folder = %folder.display(), file, "{PASSED_OVER}");
        }
        self.passed_over = now;
    }
}

impl PoliciesInForce {
    /// Polls the directory twice a second and activates changes. Never returns.
    pub(crate) async fn keep(&self, ledger: &Ledger) {
        let mut every = tokio::time::interval(INTERVAL);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            self.look(ledger).await;
        }
    }

    /// Reloads the directory now. On error, logs it and leaves the active set unchanged.
    pub(crate) async fn reload(&self, ledger: &Ledger) {
        let mut looks = self.looks.lock().await;
        looks.last = self.stamps().await;
        self.read(ledger, &mut looks).await;
    }

    /// Journals the active set, unless it is already the last one journalled.
    pub(crate) async fn note_beginning(
        &self,
        ledger: &Ledger,
        last: Option<Digest>,
    ) -> Result<(), RebuildError> {
        let mut looks = self.looks.lock().await;
        let policies = self.get();
        let policies = policies.policies();
        // A journal without a policy entry is from a node that authorized by scope alone.
        if last.unwrap_or(Policies::none().digest()) != policies.digest() {
            note(ledger, policies).await?;
        }
        looks.is_noted = true;
        Ok(())
    }

    async fn look(&self, ledger: &Ledger) {
        let mut looks = self.looks.lock().await;
        let now = self.stamps().await;
        let is_steady = now == looks.last;
        looks.last = now;
        if !looks.is_noted {
            let policies = self.get();
            looks.is_noted = note(ledger, policies.policies()).await.is_ok();
        }
        // Wait until two polls agree, so that a partly copied file is not loaded.
        if is_steady && looks.last != looks.read {
            self.read(ledger, &mut looks).await;
        }
    }

    async fn read(&self, ledger: &Ledger, looks: &mut Looks) {
        let folder = self.folder.clone();
        let loading = tokio::task::spawn_blocking(move || Policies::load(&folder));
        // If the task panicked, nothing was loaded.
        let Ok(loaded) = loading.await else { return };
        if self.stamps().await != looks.last {
            // The directory changed during the load; a later poll picks that up.
            return;
        }
        looks.say_passed_over(&self.folder);
        let loaded = loaded.and_then(|policies| {
            let checked = policies.check(self.get().policies());
            checked.map_err(|error| error.in_folder(&self.folder))?;
            Ok(policies)
        });
        match loaded {
            // [POL-11] A node MUST NOT replace the active policies with an invalid or unreadable
            // set.
            Err(error) => {
                looks.read = looks.last.clone();
                self.reloaded(false);
                *lock(&self.refused) = Some(error.to_string());
                tracing::error!(%error, "the old policies stay in force");
            }
            Ok(policies) if policies.digest() == self.get().policies().digest() => {
                looks.read = looks.last.clone();
                *lock(&self.refused) = None;
            }
            Ok(policies) => {
                // [POL-10] A set MUST be journalled before it takes effect.
                if let Err(error) = note(ledger, &policies).await {
                    if !std::mem::replace(&mut looks.is_said, true) {
                        tracing::error!(%error, "new policies can't be journalled, and wait");
                    }
                    return;
                }
                (looks.is_noted, looks.is_said) = (true, false);
                looks.read = looks.last.clone();
                self.reloaded(true);
                *lock(&self.refused) = None;
                // Activate before logging, so that a logging failure can't hold back a `forbid`.
                let decider = Arc::new(Decider::new(policies));
                self.in_force.send_replace(Arc::clone(&decider));
                say(&self.folder, decider.policies());
            }
        }
    }

    async fn stamps(&self) -> Stamps {
        let folder = self.folder.clone();
        let looking = tokio::task::spawn_blocking(move || stamps(&folder));
        // If the task panicked, treat the directory as unreadable.
        looking.await.unwrap_or(Stamps::Unreadable(io::ErrorKind::Other))
    }
}

async fn note(ledger: &Ledger, policies: &Policies) -> Result<(), RebuildError> {
    ledger.note(EntryType::POLICY, policies.note()).await
}

/// A snapshot of a directory's metadata, used to detect changes.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stamps {
    Files(Vec<Stamp>),
    Unreadable(io::ErrorKind),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stamp {
    name: String,
    inode: u64,
    length: u64,
    /// mtime and ctime, each as seconds and nanoseconds.
    times: [i64; 4],
}

fn stamps(folder: &Path) -> Stamps {
    let read = || -> io::Result<Vec<Stamp>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            // Ignored files are included, so that the warning about them is logged promptly.
            if name.starts_with('.') {
                continue;
            }
            let of = match fs::metadata(&path) {
                Err(_unread) if !is_policy_file(&name) => continue,
                of => of?,
            };
            let times = [of.mtime(), of.mtime_nsec(), of.ctime(), of.ctime_nsec()];
            found.push(Stamp { name, inode: of.ino(), length: of.len(), times });
        }
        found.sort_unstable();
        Ok(found)
    };
    read().map_or_else(|error| Stamps::Unreadable(error.kind()), Stamps::Files)
}

fn make(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    write_whole(&folder.join(FIRST), DEFAULT_POLICIES.as_bytes(), Existing::Keep)
}

fn say(folder: &Path, policies: &Policies) {
    if !policies.are_asked() {
        return;
    }
    let folder = folder.display();
    match policies.ids().count() {
        0 => {
            tracing::warn!(%folder, "there are no policies: every request is denied, whatever its token's scope");
        }
        count => {
            tracing::info!(%folder, count, digest = %policies.digest(), "policies are in force")
        }
    }
    for misspelled in policies.misspelled() {
        tracing::warn!(%folder, %misspelled, "{MATCHES_NOTHING}");
    }
}

/// Name of the example file in a new policy directory.
const FIRST: &str = "default.cedar";
const PASSED_OVER: &str = "this file is no part of the policies: their names end in .cedar, and they lie in the folder itself";
const MATCHES_NOTHING: &str = "a policy that is in force does not do what it says; releases of before took it, and this one takes no new one";
const INTERVAL: Duration = Duration::from_millis(limits::POLICY_INTERVAL_MS);

#[cfg(all(test, feature = "cedar"))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::node::Node;

    fn in_force(node: &Node) -> Arc<Decider> {
        node.pipeline().iam.policies.get()
    }

    async fn look(node: &Node) {
        node.pipeline().iam.policies.look(&node.pipeline().ledger).await;
    }

    fn policies(node: &Node) -> Digest {
        in_force(node).policies().digest()
    }

    fn write(folder: &Path, text: &str) {
        fs::write(folder.join("policies/default.cedar"), text).unwrap();
    }

    #[tokio::test]
    async fn what_two_looks_see_alike_comes_into_force_and_a_bad_set_does_not() {
        // [POL-11]
        let folder = tempfile::tempdir().unwrap();
        let node = Node::open(&Config::new(folder.path())).await.unwrap();
        let first = policies(&node);
        write(folder.path(), "permit (principal, action, resource);");
        look(&node).await;
        assert_eq!(policies(&node), first, "one look may have seen half a file");
        look(&node).await;
        let second = policies(&node);
        assert_ne!(second, first);
        write(folder.path(), "permit (principal, action);");
        for _ in 0..3 {
            look(&node).await;
            assert_eq!(policies(&node), second);
        }
        let said = node.monitor().metrics_text();
        assert!(said.contains("cmtpd_policy_reloads_total{result=\"invalid\"} 1"), "{said}");
        assert!(said.contains("cmtpd_policy_reloads_total{result=\"ok\"} 1"), "{said}");
        fs::rename(folder.path().join("policies"), folder.path().join("away")).unwrap();
        look(&node).await;
        look(&node).await;
        assert_eq!(policies(&node), second, "a folder that is gone is no empty set");
        fs::create_dir(folder.path().join("policies")).unwrap();
        node.reload_policies().await;
        assert_eq!(
            policies(&node),
            Policies::load(&folder.path().join("policies")).unwrap().digest()
        );
        assert!(in_force(&node).policies().are_asked());
        node.close();
    }

    #[tokio::test]
    async fn a_set_is_noted_once_and_known_again() {
        // [POL-10]
        let folder = tempfile::tempdir().unwrap();
        let config = Config::new(folder.path());
        let noted = async |config: &Config| {
            let node = Node::open(config).await.unwrap();
            node.close();
            let key = crate::NodeKeys::load_or_create(folder.path()).unwrap();
            let mut notes = Vec::new();
            let checked =
                crate::check_journal(&folder.path().join("journal"), &key.public(), |entry| {
                    if entry.entry.entry_type == EntryType::POLICY {
                        notes.push(entry.entry.seal);
                    }
                });
            checked.unwrap();
            notes
        };
        let first = noted(&config).await;
        assert_eq!(first, [Policies::load(&config.policy_folder()).unwrap().digest()]);
        assert_eq!(noted(&config).await, first);
        fs::remove_file(folder.path().join("policies/default.cedar")).unwrap();
        // An emptied directory stays empty.
        assert_eq!(noted(&config).await.len(), 2);
        assert_eq!(fs::read_dir(folder.path().join("policies")).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_bad_set_and_a_named_folder_that_is_not_there_keep_a_node_from_starting() {
        let folder = tempfile::tempdir().unwrap();
        let config = Config { policy: Some(folder.path().join("x")), ..Config::new(folder.path()) };
        let error = Node::open(&config).await.err().unwrap().to_string();
        assert!(error.contains("/x") && error.contains("No such file"), "{error}");
        let config = Config::new(folder.path());
        fs::create_dir(folder.path().join("policies")).unwrap();
        write(folder.path(), "\npermit;");
        let error = Node::open(&config).await.err().unwrap().to_string();
        assert!(error.contains("default.cedar, line 2"), "{error}");
    }
    #[tokio::test]
    async fn a_misspelled_policy_stays_in_force_and_no_new_one_comes() {
        // [POL-15]
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("policies")).unwrap();
        let misspelled = "@id(\"old\") forbid (principal, action, resource in Fqmn::\"0xSW:a\");";
        write(folder.path(), misspelled);
        let config = Config::new(folder.path());
        let error = Node::open(&config).await.err().unwrap().to_string();
        assert!(error.contains("default.cedar, line 1, policy old"), "{error}");
        // An older release accepted this set.
        let keeper = PoliciesInForce::open(&config).unwrap();
        let digest = keeper.get().policies().digest();
        assert!(keeper.check(Some(digest)).is_ok() && keeper.check(None).is_err());

        write(folder.path(), "permit (principal, action, resource);");
        let node = Node::open(&config).await.unwrap();
        let first = policies(&node);
        write(folder.path(), misspelled);
        node.reload_policies().await;
        assert_eq!(policies(&node), first);
        let old = Policies::load(&folder.path().join("policies")).unwrap();
        node.pipeline().iam.policies.in_force.send_replace(Arc::new(Decider::new(old)));
        let more = "@id(\"new\") forbid (principal, action, resource);";
        write(folder.path(), &format!("{misspelled}\n{more}"));
        node.reload_policies().await;
        let in_force = in_force(&node);
        assert_eq!(in_force.policies().ids().collect::<Vec<_>>(), ["new", "old"]);
    }
}
