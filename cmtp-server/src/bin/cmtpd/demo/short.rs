//! The default demo: a call over QUIC, its layers, a forgery, and the same over HTTPS. Its output fits
//! 32 lines of 100 columns.

use std::sync::Arc;

use anyhow::{Context, ensure};
use axum::Router;
use axum::routing::post;
use cmtp_client::program::Shutdown;
use cmtp_client::session::Login;
use cmtp_client::{
    Answer, Client, ClientConfig, Expectations, Fqmn, Identity, ProofVerdict, PublicKey, Request,
    Status, Style, Trust, evaluate, walk,
};
use cmtp_server::Bus;
use tokio::task::spawn_blocking;

use crate::console;
use crate::demo::api::HttpServer;
use crate::demo::https::{HttpsCall, HttpsNode};
use crate::demo::nats::{self, NatsServer};
use crate::demo::{RunningNode, find, text};
use crate::terminal::print_line;

/// Runs the demo. With `opens_console`, it ends at a stop signal.
pub(super) async fn demo(opens_console: bool) -> anyhow::Result<()> {
    match spawn_blocking(NatsServer::start).await? {
        Ok((_server, url)) => {
            nats::serve(&url, SUBJECT, |_order| RESPONSE.to_owned()).await?;
            let to = format!("nats:{API}");
            let node = HttpsNode::start(API, &to, Bus::Nats(url.clone())).await?;
            print_line(format_args!(
                "1  A node runs in front of an unmodified NATS service, on the subject {SUBJECT}:
   cmtpd serve --bus {url} --api {API}={to} --https localhost:{}\n",
                node.address.port()
            ))?;
            show(node, opens_console).await
        }
        Err(reason) => {
            // The gateway serves only APIs, so a built-in service could not show the last step.
            let router = Router::new().route(PATH, post(async |_order: String| RESPONSE));
            let service = HttpServer::start(router).await?;
            let to = format!("http://{}", service.address);
            let node = HttpsNode::start(API, &to, Bus::Local).await?;
            print_line(format_args!(
                "1  {reason}, so the node calls an HTTP service in its own process:
   cmtpd serve --api {API}={to} --https localhost:{}\n",
                node.address.port()
            ))?;
            show(node, opens_console).await?;
            Ok(service.stop().await?)
        }
    }
}

/// Shows the steps after the start, and stops the node.
async fn show(node: HttpsNode, opens_console: bool) -> anyhow::Result<()> {
    let response = show_login(&node).await?;
    show_proof(&response, node.running.node.did())?;
    show_https(&node).await?;
    if opens_console {
        serve_console(&node).await?;
    } else {
        print_line(NEXT)?;
    }
    Ok(node.stop().await?)
}

/// Calls over QUIC before and after a login, and returns the second response.
async fn show_login(node: &HttpsNode) -> anyhow::Result<Answer> {
    let identity = Arc::new(Identity::ephemeral()?);
    node.allow(identity.did()).await?;
    let address = node.running.listener.address()?;
    let command = format!("cmtp call cmtp://{address}/{TARGET} --data '{ORDER}'");

    let status = call(&node.running, ClientConfig::new(Arc::clone(&identity))).await?.status();
    ensure!(status == Status::IDENTITY_REQUIRED, "a call without a token got {status}");
    print_line(format_args!(
        "2  A caller sends a request over QUIC to a target (an FQMN). Without a token, it is rejected:
   {command}
   {} {status}\n",
        status.0
    ))?;

    let config = ClientConfig { login: Some(Login::default()), ..ClientConfig::new(identity) };
    let response = call(&node.running, config).await?;
    print_line(format_args!(
        "3  The operator permits the caller, who logs in and gets a JWT that works only with their key:
   cmtpd policy allow {API} --as $(cmtp id show) --write
   {command} --login
   {}\n",
        text(&response)?
    ))?;
    Ok(response)
}

async fn call(running: &RunningNode, config: ClientConfig) -> anyhow::Result<Answer> {
    let client = Client::new(config)?;
    let trust = Trust::Pinned(running.node.did());
    let connection = client.connect(running.listener.address()?, "localhost", trust).await?;
    let response = connection.call(Request::new(Fqmn::parse(TARGET)?).body(ORDER)).await?;
    client.close().await;
    Ok(response)
}

/// Prints the layers of the response, and the verdict on a forged copy.
fn show_proof(response: &Answer, node: PublicKey) -> anyhow::Result<()> {
    let proof = response.to_saved().to_stored().to_vec();
    let verdict = evaluate(proof.clone(), &Expectations::of_node(node)).verdict;
    ensure!(verdict == ProofVerdict::Authentic, "the proof is {verdict}");
    print_line(
        "4  Each step has added a layer to a hash chain. `cmtp audit replay` verifies this proof offline:",
    )?;
    let replay = response.replay();
    for layer in walk(replay, Style::Plain).iter().take(replay.message.links.len()) {
        print_line(format_args!("   {}", layer.lines().next().unwrap_or_default()))?;
    }
    print_line(format_args!(
        "   {verdict}

5  A forger changes \"{STATUS}\" to \"{FORGED_STATUS}\" in the proof. Verification fails:
   {}\n",
        verify_forgery(proof, node)?
    ))
}

async fn show_https(node: &HttpsNode) -> anyhow::Result<()> {
    let HttpsCall { body, proof } = node.call(PATH, Some(ORDER)).await?;
    verify_forgery(proof, node.running.node.did())?;
    print_line(format_args!(
        "6  A plain HTTP client calls the same service over HTTPS, with an API key:
   curl https://localhost:{}{PATH} -d '{ORDER}' -H \"Authorization: Bearer $KEY\"
   {body}
   The header cmtp-proof links to its proof. That proof is authentic, and a forged copy is invalid.\n",
        node.address.port()
    ))
}

/// Changes the response in a proof, and returns the verdict, which must be `invalid`.
fn verify_forgery(mut proof: Vec<u8>, node: PublicKey) -> anyhow::Result<ProofVerdict> {
    let start = find(&proof, STATUS.as_bytes()).context("the proof lacks the order's status")?;
    proof[start..start + STATUS.len()].copy_from_slice(FORGED_STATUS.as_bytes());
    let verdict = evaluate(proof, &Expectations::of_node(node)).verdict;
    ensure!(matches!(verdict, ProofVerdict::Invalid { .. }), "the forgery is {verdict}");
    Ok(verdict)
}

/// Opens the node's console, and waits for a stop signal.
async fn serve_console(node: &HttpsNode) -> anyhow::Result<()> {
    let mut shutdown = Shutdown::listen()?;
    let data = node.data.path();
    print_line(format_args!(
        "7  The console lists these calls. The node runs until you press Ctrl-C:
   cmtpd console --data {}",
        data.display()
    ))?;
    console::open(data)?;
    let _signal = shutdown.or(node.running.node.keep()).await;
    Ok(())
}

const API: &str = "shop";
const TARGET: &str = "0xSW:shop:orders:create";
const SUBJECT: &str = "shop.orders.create";
const PATH: &str = "/orders/create";

const ORDER: &str = r#"{"qty": 2}"#;
const RESPONSE: &str = r#"{"qty": 2, "status": "accepted"}"#;
const STATUS: &str = "accepted";
/// As long as [`STATUS`], so that the file stays well-formed.
const FORGED_STATUS: &str = "declined";

const NEXT: &str = "Next, run one of these. In a checkout, `cargo demo` takes the same options.
   cmtpd demo --console    find the calls in the console, in your browser
   cmtpd demo --all        see a better forgery, a restart and the built-in services";
