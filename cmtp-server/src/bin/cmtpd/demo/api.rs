//! The demo's HTTP API, and a call to it through a door.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use axum::Router;
use axum::http::header;
use axum::routing::get;
use cmtp_client::Channel;
use cmtp_client::door::{ApiConfig, Gateway, GatewayConfig, ProofLimits, ProofStore};
use cmtp_codec::{PublicKey, Unverified, Verdict};
use cmtp_spec::binding;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio_util::sync::CancellationToken;
use ureq::Agent;

use crate::terminal::note;

/// An HTTP server on a free loopback port.
pub(super) struct HttpServer {
    pub(super) address: SocketAddr,
    shutdown: CancellationToken,
    task: JoinHandle<io::Result<()>>,
}

impl HttpServer {
    /// Starts an ordinary HTTP API that knows nothing about CMTP.
    pub(super) async fn start_api() -> io::Result<Self> {
        let order = async || ([(header::CONTENT_TYPE, "application/json")], ORDER);
        Self::start(Router::new().route(PATH, get(order))).await
    }

    pub(super) async fn start(router: Router) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, shutdown) = (listener.local_addr()?, CancellationToken::new());
        let server = axum::serve(listener, router)
            .with_graceful_shutdown(shutdown.clone().cancelled_owned());
        Ok(Self { address, shutdown, task: tokio::spawn(server.into_future()) })
    }

    pub(super) async fn stop(self) -> io::Result<()> {
        self.shutdown.cancel();
        self.task.await?
    }
}

/// An HTTP call whose proof was verified.
pub(super) struct ProvenCall {
    /// The address that the client called.
    pub(super) address: SocketAddr,
    pub(super) body: String,
    /// The size of the proof file in bytes.
    pub(super) proof_size: usize,
}

/// Starts a door on `channel`, calls the API through it, and verifies the proof that it stores.
pub(super) async fn call_through_door(
    channel: Channel,
    node: PublicKey,
) -> anyhow::Result<ProvenCall> {
    let directory = tempfile::tempdir()?;
    let warn: fn(&str) = |message| note(message);
    let proofs = ProofStore::open(directory.path(), ProofLimits::default(), warn)?;
    let mut config = GatewayConfig::default();
    config.api = Some(ApiConfig::new(NAME.parse()?, proofs));
    config.warn = warn;
    let gateway = Gateway::new(channel.clone(), config);
    let server = HttpServer::start(gateway.loopback_router()).await?;
    let door = server.address;

    let response = spawn_blocking(move || http_get(&format!("http://{door}{PATH}"))).await??;
    server.stop().await?;
    gateway.close().await;
    channel.close().await;

    let proof = fs::read(directory.path().join(format!("{}.cmtp", response.message_id)))?;
    verify_proof(&proof, node, PATH, &response.body)?;
    Ok(ProvenCall { address: door, body: response.body, proof_size: proof.len() })
}

struct HttpResponse {
    message_id: String,
    body: String,
}

/// Sends a request as an HTTP client that knows nothing about CMTP.
fn http_get(url: &str) -> anyhow::Result<HttpResponse> {
    let config = Agent::config_builder().proxy(None).timeout_global(Some(TIMEOUT));
    let mut response = config.build().new_agent().get(url).call()?;
    let id = response.headers().get("cmtp-message-id").context("the response has no message id")?;
    let message_id = id.to_str()?.to_owned();
    Ok(HttpResponse { message_id, body: response.body_mut().read_to_string()? })
}

/// Checks that `node` signed a request for `path` together with the `body` that the client got.
pub(super) fn verify_proof(
    proof: &[u8],
    node: PublicKey,
    path: &str,
    body: &str,
) -> anyhow::Result<()> {
    let replay = Unverified::from_stored(proof.to_vec())?.verify(Some(&node))?;
    ensure!(replay.verdict == Verdict::Authentic, "the proof is {:?}", replay.verdict);
    let signed = replay.message.origin().and_then(|origin| origin.literal(binding::HTTP_PATH));
    ensure!(signed == Some(path), "the proof is for the path {signed:?}");
    // A slow response is streamed, and its body then spans several layers.
    let parts = replay.message.links.iter().skip(1).filter_map(|link| link.layer()?.data());
    ensure!(parts.flatten().eq(body.as_bytes()), "the proof has another body");
    Ok(())
}

/// The name of the API's route.
pub(super) const NAME: &str = "orders";
pub(super) const PATH: &str = "/v1/orders/7";
const ORDER: &str = r#"{"id": 7, "status": "shipped"}"#;
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
