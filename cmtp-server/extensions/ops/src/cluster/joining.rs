//! The start of a machine that is configured as a member, but is not one yet.

mod directory;
mod step;

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_server_node::listeners::monitoring::serve_unavailable;
use cmtp_server_store::cluster::message::{decode, decode_response, encode, encode_response};
use cmtp_server_store::cluster::{LEVEL, MemberId};
use cmtp_server_store::node_keys::NodeKeys;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::error::{ClusterError, at};
use crate::cluster::identity::{MemberAddress, MemberFile, MemberKey};
use crate::cluster::invitation::Welcome;
use crate::cluster::join_secret::{
    Applicant, Direction, MachineState, SecretRequest, SecretResponse,
};
use crate::cluster::joining::directory::Content;
pub use crate::cluster::joining::directory::is_joining;
use crate::cluster::joining::step::{Step, Survey};
use crate::cluster::member_config::{MemberConfig, MemberList};
use crate::cluster::setup::{Enrolled, check_free, enroll, init};
use crate::quic::member::{MemberHandler, MemberPort, MemberRequest};
use crate::quic::relay::RelayHub;

/// A machine that waits until it can join its cluster, or found it.
///
/// It writes nothing until then, so it may be dropped at any time.
pub struct Joiner {
    data: PathBuf,
    content: Content,
    responder: Arc<Responder>,
    key: MemberKey,
    applicant: Applicant,
    /// The member port, with the future member key.
    port: MemberPort,
    /// The endpoint for requests, with a key that never becomes a member's.
    client: MemberPort,
    /// The reasons for waiting.
    reasons: watch::Sender<Vec<String>>,
    /// The reason why the machine must not found a cluster, if there is one.
    only_joins: Option<String>,
    _lock: File,
}

/// The server side of a waiting machine's member port.
struct Responder {
    address: MemberAddress,
    list: MemberList,
    hub: RelayHub,
}

impl Joiner {
    /// Binds the member port, or returns `None` if `data` already belongs to a member. Needs a runtime.
    ///
    /// # Errors
    /// [`ClusterError`] names the cause, such as a node in `data` that cannot become a member.
    pub fn open(data: &Path, config: &MemberConfig) -> Result<Option<Self>, ClusterError> {
        let content = Content::of(data)?;
        if content == Content::Member {
            return Ok(None);
        }
        // [CLU-41] A configured machine never starts as a single node.
        let list = config.list.clone().ok_or_else(|| ClusterError::NoMemberList(data.into()))?;
        let address = config.address.clone();
        if content == Content::SingleNode && list.addresses.first() != Some(&address.public) {
            return Err(ClusterError::NotFirst(data.into()));
        }
        let _lock = directory::lock(data)?;
        let key = MemberKey::random().map_err(at(data))?;
        let applicant = Applicant {
            address: address.public.clone(),
            key: key.signing().map_err(at(data))?.public().to_string(),
            level: LEVEL,
        };
        let listen = address.listen;
        let port = MemberPort::bind(&key.tls().map_err(at(data))?, listen)
            .map_err(|source| ClusterError::Bind { listen, source })?;
        let client = MemberKey::random().and_then(|key| MemberPort::client(&key.tls()?));
        Ok(Some(Self {
            data: data.to_owned(),
            content,
            responder: Arc::new(Responder { address, list, hub: RelayHub::default() }),
            key,
            applicant,
            port,
            client: client.map_err(at(data))?,
            reasons: watch::Sender::default(),
            only_joins: None,
            _lock,
        }))
    }

    /// Returns a server that responds to every HTTP request with 503 and the reasons for waiting.
    /// `hosts` are as in [`Http::with_hosts`](cmtp_server_node::listeners::monitoring::Http::with_hosts).
    pub fn serve_http(
        &self,
        listener: TcpListener,
        hosts: &[String],
    ) -> impl Future<Output = io::Result<Infallible>> + use<> {
        let reasons = self.reasons.subscribe();
        let text = move || {
            let lines: String = reasons.borrow().iter().map(|it| format!("{it}\n")).collect();
            format!("{WAITING}\n{lines}")
        };
        serve_unavailable(listener, hosts.into(), text)
    }

    /// Waits until the data directory belongs to a member, and releases the member port.
    ///
    /// # Errors
    /// [`ClusterError`] if the data directory cannot be written.
    pub async fn run(self) -> Result<Enrolled, ClusterError> {
        #[inline(never)]
        fn boxed(this: Joiner) -> BoxFuture<'static, Result<Enrolled, ClusterError>> {
            Box::pin(this.enrol())
        }
        boxed(self).await
    }

    async fn enrol(self) -> Result<Enrolled, ClusterError> {
        tokio::spawn(self.port.clone().serve(self.responder.clone()));
        let added = loop {
            let reasons = match self.survey().await.step() {
                Step::Found => match &self.only_joins {
                    Some(reason) => vec![reason.clone()],
                    None => break None,
                },
                Step::Join { node, leader } => match self.join(&node, &leader).await {
                    Ok(added) => break Some(added),
                    Err(reason) => vec![reason],
                },
                Step::Wait(reasons) => reasons,
            };
            for reason in reasons.iter().filter(|it| !self.reasons.borrow().contains(it)) {
                tracing::warn!("{WAITING}: {reason}");
            }
            self.reasons.send_replace(reasons);
            sleep(RETRY_DELAY).await;
        };
        let Self { data, responder, key, port, client, _lock, .. } = self;
        let address = responder.address.clone();
        tokio::join!(port.close(), client.close());
        drop(port);
        // The endpoint keeps its socket until its connections have drained.
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while check_free(&address).is_err() && Instant::now() < deadline {
            sleep(RELEASE_POLL).await;
        }
        let Some((Welcome { id, origin, .. }, keys)) = added else { return init(&data, address) };
        if Content::of(&data)? != Content::Empty {
            return Err(ClusterError::NotEmpty(data));
        }
        enroll(&data, MemberFile { id, address, key, origin }, &keys)
    }

    /// Requests the state of every other listed machine.
    async fn survey(&self) -> Survey<'_> {
        let own = &self.applicant.address;
        let members = &self.responder.list.addresses;
        let others = members.iter().filter(|address| *address != own);
        let requests = others.map(async |it| (it.as_str(), self.request(it, None).await));
        Survey { own, members, content: self.content, responses: join_all(requests).await }
    }

    /// Asks the leader of `node` to add this machine.
    async fn join(&self, node: &str, leader: &str) -> Result<(Welcome, NodeKeys), String> {
        let response = self.request(leader, Some(&self.applicant)).await?;
        let MachineState::Added(welcome) = response.state else {
            return Err(format!(
                "the members name {leader} as their leader, but it does not serve"
            ));
        };
        let keys = NodeKeys::from_secret_text(welcome.keys.as_bytes()).ok();
        let keys = keys.filter(|keys| keys.public().to_string() == node);
        Ok((welcome, keys.ok_or_else(|| format!("{leader} did not send the keys of {node}"))?))
    }

    /// [CLU-40] Returns the response of the machine at `address`, if it proves the secret.
    async fn request(
        &self,
        address: &str,
        join: Option<&Applicant>,
    ) -> Result<SecretResponse, String> {
        let secret = &self.responder.list.secret;
        let request = |exporter: &[u8]| {
            let secret_proof = secret.prove(Direction::Request, exporter);
            encode(&SecretRequest { secret_proof, join: join.cloned() }, &[])
        };
        let patience = if join.is_some() { JOIN_TIMEOUT } else { SURVEY_TIMEOUT };
        let sent = timeout(patience, self.client.join_any(address, request)).await;
        let (exporter, response) = sent
            .unwrap_or_else(|_elapsed| Err(io::Error::other("no response")))
            .map_err(|error| format!("cannot reach {address}: {}", printable(&error)))?;
        let verified = decode_response(response).and_then(|response: SecretResponse| {
            secret.verify(Direction::Response, &exporter, &response.secret_proof)?;
            Ok(response)
        });
        verified.map_err(|error| format!("{address} rejected the request: {}", printable(&error)))
    }
}

/// Makes the machine wait with `reason` if it would found a cluster.
pub fn forbid_founding(joiner: &mut Joiner, reason: String) {
    joiner.only_joins = Some(reason);
}

impl MemberHandler for Responder {
    fn member(&self, _key: &str) -> Option<MemberId> {
        None
    }

    fn respond(self: Arc<Self>, request: MemberRequest) -> BoxFuture<'static, Bytes> {
        let response = async move {
            let MemberRequest::Join { exporter, message, .. } = request else {
                return Err(io::Error::other(WAITING));
            };
            // An invitation is the only other request from a stranger.
            let (request, _) = decode(message).map_err(|_invitation| io::Error::other(WAITING))?;
            let state = async { Ok(MachineState::Waiting) };
            self.list.respond(&self.address.public, &exporter, &request, state).await
        };
        response.map(encode_response).boxed()
    }

    fn reject_stranger(&self, _request: Bytes) -> &'static str {
        "the machine is empty, and waits to join the cluster"
    }

    fn relay_hub(&self) -> &RelayHub {
        &self.hub
    }
}

/// Makes an error fit for one line of the log. Its text may be a stranger's.
fn printable(error: &io::Error) -> String {
    error.to_string().chars().filter(|it| !it.is_control()).take(ERROR_MAX).collect()
}

const WAITING: &str = "waiting to join the cluster";
/// Length of an error from another machine, in characters.
const ERROR_MAX: usize = 400;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Enough to resolve a name, connect and get a response that needs no commit.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than a member serves a stranger.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RELEASE_POLL: Duration = Duration::from_millis(10);
