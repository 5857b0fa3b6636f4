//! The policies in force, and the folder that they come from. `cmtp-spec/spec/23-policies.md`.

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

/// A caller as policies see it, and the set that judges its request: that which was in force when it came.
#[derive(Clone)]
pub(crate) struct Asker {
    pub(crate) principal: PublicKey,
    pub(crate) granted: GrantedBy,
    pub(crate) subject: Arc<Subject>,
    pub(crate) policies: Arc<Decider>,
}

impl Asker {
    /// What the policies say.
    pub(crate) fn decide(&self, target: &Fqmn) -> Arc<Decision> {
        let Self { principal, granted, subject, policies } = self;
        policies.decide(&Question { principal: *principal, subject, granted: *granted, target })
    }
}

/// The refusal for a target that policies deny.
pub(crate) fn denied(target: &Fqmn, decision: &Decision) -> Refusal {
    let target = target.target();
    // [POL-9] The refusal MUST NOT say what stands in a policy; it names the `forbid`s.
    let detail = match decision.named() {
        [] => format!("no policy of this node permits {target}"),
        forbids => format!("policies of this node deny {target}: {}", forbids.join(" ")),
    };
    Refusal::new(Status::FORBIDDEN, detail)
}

/// The set in force, and the folder where the operator changes it.
pub(crate) struct PoliciesInForce {
    folder: PathBuf,
    in_force: watch::Sender<Arc<Decider>>,
    looks: Mutex<Looks>,
    reloads: Family<Reload, Counter>,
    /// What is wrong with the set in the folder, where it did not come into force.
    refused: std::sync::Mutex<Option<String>>,
}

/// How a set was that was read again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Reload {
    result: &'static str,
}

/// What was seen of the folder.
struct Looks {
    /// At the last look.
    last: Stamps,
    /// When a set was read last, were it a bad one.
    read: Stamps,
    /// Whether the set in force stands in the journal.
    is_noted: bool,
    /// Whether it was said that the journal can't take one.
    is_said: bool,
    /// Files that are no part of the set, and look like it.
    passed_over: Vec<String>,
}

impl PoliciesInForce {
    /// Reads the set that a node begins with; a node that has no folder gets one, with a set that teaches.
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

    /// Policies were read again: they are in force, or there is something wrong with them.
    fn reloaded(&self, is_good: bool) {
        let result = if is_good { "ok" } else { "invalid" };
        self.reloads.get_or_create(&Reload { result }).inc();
    }

    /// That the set in the folder is not in force, for who runs the node.
    pub(crate) fn trouble(&self) -> Option<String> {
        let refused = lock(&self.refused).clone()?;
        Some(format!("the old policies stay in force, and a start would fail: {refused}"))
    }

    /// What is in force now.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Decider>> {
        self.in_force.subscribe()
    }

    pub(crate) fn get(&self) -> Arc<Decider> {
        Arc::clone(&self.in_force.borrow())
    }

    /// Whether the node may begin with its set, of which `last` is the one that the journal noted last.
    ///
    /// # Errors
    /// [`PolicyError::Misspelled`], but not for a set that was in force before: a new release is no reason for an end.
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
    /// Says which files are not read whose author may rely on them, once.
    fn say_passed_over(&mut self, folder: &Path) {
        // A folder that can't be read is told of where its policies are.
        let now = passed_over(folder).unwrap_or_default();
        for file in now.iter().filter(|file| !self.passed_over.contains(file)) {
            tracing::warn!(folder = %folder.display(), file, "{PASSED_OVER}");
        }
        self.passed_over = now;
    }
}

impl PoliciesInForce {
    /// Looks at the folder twice a second, and puts what was changed into force; ends never.
    pub(crate) async fn keep(&self, ledger: &Ledger) {
        let mut every = tokio::time::interval(INTERVAL);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            self.look(ledger).await;
        }
    }

    /// Reads the folder now. What is wrong with it is logged, and changes nothing.
    pub(crate) async fn reload(&self, ledger: &Ledger) {
        let mut looks = self.looks.lock().await;
        looks.last = self.stamps().await;
        self.read(ledger, &mut looks).await;
    }

    /// Notes the set in force, unless the journal noted it last.
    pub(crate) async fn note_beginning(
        &self,
        ledger: &Ledger,
        last: Option<Digest>,
    ) -> Result<(), RebuildError> {
        let mut looks = self.looks.lock().await;
        let policies = self.get();
        let policies = policies.policies();
        // A journal that notes none is that of a node where the scope alone decided.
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
        // A file that is being copied is not half a set: two looks have to see the same.
        if is_steady && looks.last != looks.read {
            self.read(ledger, &mut looks).await;
        }
    }

    async fn read(&self, ledger: &Ledger, looks: &mut Looks) {
        let folder = self.folder.clone();
        let loading = tokio::task::spawn_blocking(move || Policies::load(&folder));
        // A reader that panicked has read nothing.
        let Ok(loaded) = loading.await else { return };
        if self.stamps().await != looks.last {
            // It changed while it was read: the next look takes it up.
            return;
        }
        looks.say_passed_over(&self.folder);
        let loaded = loaded.and_then(|policies| {
            let checked = policies.check(self.get().policies());
            checked.map_err(|error| error.in_folder(&self.folder))?;
            Ok(policies)
        });
        match loaded {
            // [POL-11] A node MUST NOT give up the policies in force for a set that it refuses, or can't read.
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
                // [POL-10] A set MUST be journalled before it comes into force.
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
                // In force first: nothing that befalls the log may keep a `forbid` out.
                let decider = Arc::new(Decider::new(policies));
                self.in_force.send_replace(Arc::clone(&decider));
                say(&self.folder, decider.policies());
            }
        }
    }

    async fn stamps(&self) -> Stamps {
        let folder = self.folder.clone();
        let looking = tokio::task::spawn_blocking(move || stamps(&folder));
        // One that panicked saw nothing.
        looking.await.unwrap_or(Stamps::Unreadable(io::ErrorKind::Other))
    }
}

async fn note(ledger: &Ledger, policies: &Policies) -> Result<(), RebuildError> {
    ledger.note(EntryType::POLICY, policies.note()).await
}

/// What tells one state of a folder from another.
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
    /// When its bytes were written, and when anything of it was changed: seconds and nanoseconds.
    times: [i64; 4],
}

fn stamps(folder: &Path) -> Stamps {
    let read = || -> io::Result<Vec<Stamp>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            // Files that are passed over count, too: they are told of as soon as they are there.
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

/// The file that a node writes there.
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
        // An emptied folder stays empty.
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
        // As a release of before took it.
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
