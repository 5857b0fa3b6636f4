//! The demo's HTTP API, and a call to it through a door.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use axum::Router;
use axum::http::{HeaderMap, header};
use axum::routing::get;
use cmtp_base::{HttpClient, HttpLimits, HttpRequest, ProxyUse};
use cmtp_client::Channel;
use cmtp_client::door::{ApiConfig, Gateway, GatewayConfig, ProofLimits, ProofStore};
use cmtp_codec::{PublicKey, Unverified, Verdict};
use cmtp_spec::binding;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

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

    let (headers, body) =
        fetch(&http_client(), HttpRequest::get(format!("http://{door}{PATH}"))).await?;
    let id = headers.get("cmtp-message-id").context("the response has no message id")?.to_str()?;
    let body = String::from_utf8(body)?;
    server.stop().await?;
    gateway.close().await;
    channel.close().await;

    let proof = fs::read(directory.path().join(format!("{id}.cmtp")))?;
    verify_proof(&proof, node, PATH, &body)?;
    Ok(ProvenCall { address: door, body, proof_size: proof.len() })
}

/// Returns an HTTP client that knows nothing about CMTP.
pub(super) fn http_client() -> HttpClient {
    HttpClient::new("cmtpd-demo", ProxyUse::Never)
}

/// Returns the headers and the body of a successful response.
pub(super) async fn fetch(
    client: &HttpClient,
    request: HttpRequest,
) -> anyhow::Result<(HeaderMap, Vec<u8>)> {
    let (head, body) = client.send(request, LIMITS).await?.into_parts();
    ensure!(head.status.is_success(), "the response has the status {}", head.status);
    Ok((head.headers, body?))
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
const LIMITS: HttpLimits = HttpLimits { timeout: Duration::from_secs(60), body_max: 10 << 20 };
