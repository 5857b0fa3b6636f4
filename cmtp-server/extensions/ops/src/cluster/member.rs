//! A running member: its start and stop, and the duties that follow from its role.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cmtp_base::entropy;
use cmtp_base::files::{Existing, write_whole};
use cmtp_codec::PublicKey;
use cmtp_codec::log::{NoteKind, NoteSigner};
use cmtp_server_builtin::consensus::cosigner_name;
use cmtp_server_core::config::{Config, shared_part, with_shared};
use cmtp_server_core::service::Services;
use cmtp_server_node::Node;
use cmtp_server_node::backup::is_copy;
use cmtp_server_node::epoch::{Standby, retire_from_epoch};
use cmtp_server_node::listeners::monitoring::{Http, Pages, bind_pages};
use cmtp_server_store::cluster::{
    BootClock, Consensus, Directory, LEVEL, MARK, Origin, Peer, Platform, Role, Settings,
    lost_files,
};
use cmtp_server_store::journal::JournalReport;
use cmtp_spec::EntryType;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::cluster::archive_check::Currency;
use crate::cluster::baseline::Baseline;
use crate::cluster::certificate::CertificateCheck;
use crate::cluster::error::{ClusterError, at};
use crate::cluster::health::LEADER_WAIT;
use crate::cluster::identity::{MemberFile, raft_directory, started_flag};
use crate::cluster::leadership::Leadership;
use crate::cluster::member_config::MemberConfig;
use crate::quic::client_port::{ClientPort, Duty};
use crate::quic::member::{MemberPort, MemberTls};
use crate::quic::relay::RelayHub;

/// A running member of a cluster.
///
/// Open it, run its [`ClientPort`]s, and await [`Member::run`].
pub struct Member {
    state: Arc<MemberState>,
    tls: MemberTls,
    /// Raft has a thread of its own, so that busy clients cannot delay its pings.
    _raft_runtime: BackgroundRuntime,
}

/// The parts of a member that its tasks share.
pub(super) struct MemberState {
    pub(super) own: Peer,
    pub(super) config: Option<MemberConfig>,
    pub(super) standby: Standby,
    pub(super) consensus: Arc<Consensus>,
    pub(super) port: MemberPort,
    pub(super) hub: Arc<RelayHub>,
    pub(super) cosigner: Arc<NoteSigner>,
    pub(super) leadership: watch::Sender<Option<Arc<Leadership>>>,
    /// The reason why this member could not serve when it last led.
    pub(super) lead_error: Mutex<Option<String>>,
    pub(super) currency: watch::Sender<Currency>,
    /// Set if the member has an HTTPS listener.
    pub(super) certificate_check: OnceLock<CertificateCheck>,
    pub(super) failure: watch::Sender<Option<String>>,
    pub(super) stopping: CancellationToken,
    /// The runtime of the node, and that of Raft.
    pub(super) runtime: Handle,
    pub(super) raft_runtime: Handle,
    duty: watch::Sender<Duty>,
}

impl Member {
    /// Opens the member in the configuration's data directory, and connects to the others.
    ///
    /// Only the machine's own settings are taken from `config`. The rest comes from the journal.
    ///
    /// A write to one of `services` with `BusAuth::LOCAL` runs before anything is committed, so a
    /// failover can repeat it. Such a service must recognize a repeated message id.
    ///
    /// # Errors
    /// [`ClusterError`] names the cause.
    pub async fn open(config: &Config, services: Services) -> Result<Self, ClusterError> {
        Self::open_with(config, services, None).await
    }

    /// Like [`Member::open`], with an address and a join secret for this machine.
    ///
    /// # Errors
    /// [`ClusterError`] names the cause.
    pub async fn open_with(
        config: &Config,
        services: Services,
        member: Option<MemberConfig>,
    ) -> Result<Self, ClusterError> {
        #[inline(never)]
        fn boxed(
            config: &Config,
            services: Services,
            member: Option<MemberConfig>,
        ) -> BoxFuture<'_, Result<Member, ClusterError>> {
            Box::pin(Member::start(config, services, member))
        }
        boxed(config, services, member).await
    }

    async fn start(
        config: &Config,
        services: Services,
        member: Option<MemberConfig>,
    ) -> Result<Self, ClusterError> {
        let (data, mut file) = (&config.data, MemberFile::load(&config.data)?);
        if is_copy(data) {
            return Err(ClusterError::Restored(data.clone()));
        }
        let standby = Standby::open(config.clone(), services).await?;
        let keys = standby.replica.journal().signing();
        if !keys.is_member() {
            // `init` was interrupted.
            keys.save(data, true)?;
        }
        // [CLU-43] The journal's lock is held, so no other process uses the stored address.
        member.iter().try_for_each(|it| file.save_address(data, &it.address))?;
        let (own, tls) = (file.peer().map_err(at(data))?, file.key.tls().map_err(at(data))?);
        let (name, key) =
            (cosigner_name(&keys.public(), file.id), file.key.signing().map_err(at(data))?);
        let cosigner = NoteSigner::new(name, NoteKind::Cosignature, key).map_err(io::Error::other);
        let cosigner = Arc::new(cosigner.map_err(at(data))?);
        let directory = raft_directory(data);
        let disk = Arc::new(Directory::create(directory.clone()).map_err(at(&directory))?);
        let started_flag = started_flag(data);
        if started_flag.exists() && !directory.join(MARK).exists() {
            return Err(at(&directory)(lost_files()));
        }
        // [CLU-50] Until now, only this machine could change the settings.
        if file.origin == Origin::First && !started_flag.exists() {
            Baseline::of(data).record_all(&standby.settings()?);
        }
        let mut builder = Builder::new_multi_thread();
        let built = builder.worker_threads(1).thread_name("cmtpd-raft").enable_all().build();
        let built = built.map_err(at(data))?;
        let (raft_runtime, _raft_runtime) =
            (built.handle().clone(), BackgroundRuntime(Some(built)));
        let listen = file.address.listen;
        let port = {
            let _entered = raft_runtime.enter();
            MemberPort::bind(&tls, listen)
                .map_err(|source| ClusterError::Bind { listen, source })?
        };
        let platform = Platform {
            disk,
            transport: Arc::new(port.clone()),
            journal: standby.replica.clone(),
            clock: Arc::new(BootClock),
        };
        let file_bytes = config.journal.segment_bytes / 8;
        let mut seed = [0; 8];
        entropy::fill(&mut seed).map_err(io::Error::other).map_err(at(data))?;
        let (origin, seed) = (file.origin, u64::from_be_bytes(seed));
        let settings = Settings {
            own: own.clone(),
            origin,
            level: LEVEL,
            file_bytes,
            reserve: standby.room(),
            seed,
        };
        let started = raft_runtime.spawn(Consensus::start(settings, platform)).await;
        let consensus = started.map_err(io::Error::other).flatten().map_err(at(&directory))?;
        if !started_flag.exists() {
            write_whole(&started_flag, &[], Existing::Replace).map_err(at(&started_flag))?;
        }
        let state = Arc::new(MemberState {
            own,
            config: member,
            standby,
            consensus,
            port: port.clone(),
            hub: Arc::default(),
            cosigner,
            leadership: watch::Sender::new(None),
            lead_error: Mutex::default(),
            currency: watch::Sender::new(Currency::Unknown),
            certificate_check: OnceLock::new(),
            failure: watch::Sender::new(None),
            stopping: CancellationToken::new(),
            runtime: Handle::current(),
            raft_runtime,
            duty: watch::Sender::new(Duty::Hold),
        });
        state.raft_runtime.spawn(port.serve(state.clone()));
        Ok(Self { state, tls, _raft_runtime })
    }

    /// Returns the node's DID.
    pub fn did(&self) -> PublicKey {
        self.state.keys().public()
    }

    /// Returns the member's id.
    pub fn id(&self) -> u64 {
        self.state.own.id
    }

    /// Returns the report on the journal as it was when the member opened.
    pub fn journal_report(&self) -> &JournalReport {
        self.state.standby.replica.report()
    }

    /// Returns whether `config` has shared settings that differ from the cluster's, and so are not
    /// in force.
    pub fn ignores(&self, config: &Config) -> bool {
        let entry = self.state.standby.replica.note(EntryType::CONFIG).ok().flatten();
        entry.is_some_and(|it| {
            shared_part(&String::from_utf8_lossy(&it)) != shared_part(&config.to_toml())
        })
    }

    /// Binds the sockets for clients, one for each configured thread.
    ///
    /// # Errors
    /// [`ClusterError::Listen`] names the address.
    pub fn client_ports(&self) -> Result<Vec<ClientPort>, ClusterError> {
        let MemberState { standby, duty, port, hub, .. } = &*self.state;
        let Config { listen, threads, data, .. } = &standby.local;
        let refusing = self.tls.server().map_err(at(data))?;
        Ok(ClientPort::bind(*listen, *threads, &duty.subscribe(), port, hub, &refusing)?)
    }

    /// Binds the TCP address of the HTTP endpoints.
    ///
    /// # Errors
    /// Returns the system's error if the address cannot be bound.
    pub async fn http(&self, listen: SocketAddr) -> io::Result<Http> {
        bind_pages(self.state.clone(), listen).await
    }

    /// Lets the cluster serve even if no member has read its archive since they all started.
    ///
    /// An older copy of the cluster then accepts removed API keys, until it reaches the storage.
    pub fn skip_archive_check(&self) {
        self.state.currency.send_replace(Currency::Current);
    }

    /// Asks [`Member::run`] to return. A leader hands over to another member first.
    pub fn stop(&self) {
        self.state.stopping.cancel();
    }

    /// Leads whenever the member is elected, until it is stopped or fails. Then closes its storage.
    ///
    /// Returns the reason of a failure.
    pub async fn run(&self) -> Option<String> {
        #[inline(never)]
        fn boxed(this: &Member) -> BoxFuture<'_, Option<String>> {
            Box::pin(this.run_until_stopped())
        }
        boxed(self).await
    }

    async fn run_until_stopped(&self) -> Option<String> {
        let MemberState { standby, consensus, port, failure, .. } = &*self.state;
        let mut failure = failure.subscribe();
        let failed = tokio::select! {
            () = self.state.keep_leading() => None,
            () = self.state.keep_duty() => None,
            () = self.state.keep_logging_problems() => None,
            () = self.state.keep_address() => None,
            () = self.state.keep_stamps() => None,
            () = self.state.keep_peer_logs() => None,
            () = self.state.keep_checking_journal() => None,
            () = standby.replica.keep_clean(consensus) => None,
            () = self.state.keep_pruned() => None,
            () = self.state.keep_baseline() => None,
            () = self.state.keep_warnings() => None,
            reason = consensus.failed() => Some(reason),
            reason = standby.replica.journal().failed() => Some(reason),
            Ok(reason) = failure.wait_for(Option::is_some) => reason.clone(),
        };
        self.state.duty.send_replace(Duty::Stop(self.state.keys()));
        consensus.stop().await;
        self.state.leadership.send_replace(None).inspect(|it| retire_from_epoch(&it.node));
        // The followers' clients learn through the relays that their connections are closed.
        tokio::time::sleep(RELAY_FLUSH).await;
        port.close().await;
        standby.replica.close();
        failed
    }
}

/// Returns a function that gives the node while `member` leads.
pub fn leading_node(member: &Member) -> impl Fn() -> Option<Arc<Node>> + Send + Sync + use<> {
    let leadership = member.state.leadership.subscribe();
    move || leadership.borrow().as_ref().map(|it| Arc::clone(&it.node))
}

/// Returns a function that gives the configuration with which `member` would lead.
pub fn shared_config(member: &Member) -> impl Fn() -> Option<Config> + Send + Sync + use<> {
    let state = Arc::downgrade(&member.state);
    move || state.upgrade()?.shared_config().ok()
}

/// Makes the member hand over while `check` finds a defect in its certificate for the cluster's
/// host names, and another voter has none.
pub fn check_certificate_with(
    member: &Member,
    check: impl Fn(&[String]) -> Option<String> + Send + Sync + 'static,
) {
    let _has_listener = member.state.certificate_check.set(Box::new(check));
}

/// A runtime that may be dropped inside another one.
struct BackgroundRuntime(Option<Runtime>);

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl MemberState {
    /// Returns the cluster's configuration, with this machine's own settings.
    pub(super) fn shared_config(&self) -> io::Result<Config> {
        let local = &self.standby.local;
        // Without an entry, `Standby::settings` would create a policy directory on a member that is joining.
        let text = match self.standby.replica.note(EntryType::CONFIG).map_err(io::Error::other)? {
            Some(entry) => String::from_utf8_lossy(&entry).into_owned(),
            None => local.to_toml(),
        };
        with_shared(local, &text).map_err(io::Error::other)
    }

    /// Returns the current leadership, if this member serves.
    pub(super) fn leading(&self) -> Option<Arc<Leadership>> {
        self.leadership.borrow().clone()
    }

    /// Tells the client ports what to do, and logs each change of the leader. Never returns.
    async fn keep_duty(&self) {
        let (mut roles, mut leaderships) = (self.consensus.role(), self.leadership.subscribe());
        loop {
            let (role, leading) =
                (roles.borrow_and_update().clone(), leaderships.borrow_and_update().clone());
            let mut refuse_at = None;
            let duty = match (leading, role) {
                (Some(it), _) => Duty::Serve(it.entrance.clone(), it.epoch.clone()),
                (None, Role::Follower(leader)) => Duty::Relay(leader),
                (None, _) if self.leaderless_trouble().is_some() => Duty::Refuse,
                (None, Role::Leader) => Duty::Hold,
                (None, Role::Leaderless(since)) => {
                    refuse_at = Some(since + LEADER_WAIT);
                    Duty::Hold
                }
            };
            self.duty.send_if_modified(|current| {
                match (&*current, &duty) {
                    (Duty::Serve(_, old), Duty::Serve(_, new)) if old.number() == new.number() => {
                        return false;
                    }
                    (Duty::Relay(old), Duty::Relay(new)) if old == new => return false,
                    (Duty::Hold, Duty::Hold) | (Duty::Refuse, Duty::Refuse) => return false,
                    (_, Duty::Serve(_, epoch)) => {
                        tracing::info!(epoch = epoch.number(), "leading the cluster")
                    }
                    (_, Duty::Relay(leader)) => {
                        tracing::info!(leader = leader.id, "following the leader")
                    }
                    (_, Duty::Refuse) => {
                        let reason = self.leaderless_trouble().unwrap_or_default();
                        tracing::warn!("rejecting clients: {reason}")
                    }
                    _ => tracing::info!("waiting for a leader"),
                }
                *current = duty;
                true
            });
            tokio::select! {
                _never_closed = roles.changed() => {}
                _never_closed = leaderships.changed() => {}
                () = sleep_until(refuse_at.unwrap_or_else(Instant::now)), if refuse_at.is_some() => {}
            }
        }
    }
}

const RELAY_FLUSH: Duration = Duration::from_millis(50);
