//! `cmtpd demo --mesh`.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, ensure};
use axum::Router;
use axum::http::HeaderMap;
use axum::routing::post;
use cmtp_client::{
    Answer, Client, ClientConfig, Connection, Identity, Request, Style, Trust, tree,
};
use cmtp_codec::mesh::{ForwardedTarget, PeerSettings};
use cmtp_codec::{Fqmn, Pattern, PublicKey, Scope, Unverified, Verdict};
use cmtp_server::{Config, Grant, NodeKeys};
use cmtp_server_node::peer_files::write_peer;
use cmtp_spec::{Status, binding};
use tokio::task::JoinHandle;

use crate::demo::api::HttpServer;
use crate::demo::{RunningNode, expect_invalid, find, indent, text};
use crate::peer::policies::{PERMIT_FILE, permit};
use crate::terminal::print_line;

/// A node with one peer, and its background tasks.
struct PeeredNode {
    running: RunningNode,
    tasks: JoinHandle<()>,
}

pub(super) async fn demo() -> anyhow::Result<()> {
    let (shop_data, bank_data) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let shop_keys = NodeKeys::load_or_create(shop_data.path())?;
    let (shop, bank) = (shop_keys.public(), NodeKeys::load_or_create(bank_data.path())?.public());
    let ada = Arc::new(Identity::ephemeral()?);
    print_line(format_args!(
        "1  A shop and a bank each run a node. Ada is a caller of the shop's node only.
   shop  {shop}\n   bank  {bank}\n   Ada   {}\n",
        ada.did()
    ))?;

    let service = HttpServer::start(Router::new().route("/order", post(pay))).await?;
    let route = format!(
        "[[route]]\ntarget = \"0xSW:pay:*\"\nto = \"http://{}/\"\npeers = true",
        service.address
    );
    let mut served = PeerSettings::new("shop", shop);
    served.write = vec![PATTERN.to_owned()];
    served.policies.insert(PERMIT_FILE.to_owned(), permit(&[]));
    let bank_node = PeeredNode::start(bank_data.path(), &route, &served).await?;

    let address = bank_node.running.listener.address()?;
    let mut called = PeerSettings::new("bank", bank);
    called.address = Some(address.to_string());
    called.callers.insert(ada.did().to_string());
    let shop_node = PeeredNode::start(shop_data.path(), "", &called).await?;
    print_line(format_args!(
        "2  Each operator adds the other node with one command:
   bank$ cmtpd peer add shop $SHOP --write '{PATTERN}'
   shop$ cmtpd peer add bank cmtp://$BANK@{address} --callers $ADA\n"
    ))?;

    let scope = Scope::new(Vec::new(), vec![Pattern::parse("0xP:**")?])?;
    let grant = Grant { to: ada.did(), scope, lifetime: Duration::from_secs(300) };
    let token = Some(grant.mint(&shop_keys, UNIX_EPOCH.elapsed()?.as_secs())?);
    let client = Client::new(ClientConfig { token, ..ClientConfig::new(ada) })?;
    let address = shop_node.running.listener.address()?;
    let connection = client.connect(address, "localhost", Trust::Pinned(shop)).await?;
    let paid = forward(&connection, bank).await?;
    print_line(format_args!(
        "3  Ada pays through the shop's node. The bank's HTTP service learns which node forwarded the call:
   ada$ cmtp call {address}/@bank/{TARGET} --data '{ORDER}' --save paid.cmtp\n   {}\n",
        text(&paid)?
    ))?;
    print_line("4  The response has the layers of both nodes:\n")?;
    print_line(indent(&tree(paid.replay(), Style::Plain)))?;

    client.close().await;
    shop_node.stop().await;
    bank_node.stop().await;
    service.stop().await?;
    print_verification(&paid.to_saved().to_stored(), shop, bank)?;
    print_line("To connect your own node to another, see `cmtpd peer --help`.")
}

/// The bank's service, which is an ordinary HTTP handler.
async fn pay(headers: HeaderMap) -> String {
    let peer = headers.get(binding::PEER_HEADER).and_then(|peer| peer.to_str().ok());
    format!("{PAID}, forwarded by {}", peer.unwrap_or("nobody"))
}

/// Sends the payment. If the link is not up yet, the shop's node rejects it without effect.
async fn forward(connection: &Connection, bank: PublicKey) -> anyhow::Result<Answer> {
    let target = ForwardedTarget { peer: bank, inner: Fqmn::parse(TARGET)? }.to_fqmn()?;
    let started = Instant::now();
    loop {
        let response = connection.call(Request::new(target.clone()).body(ORDER)).await?;
        if response.status() != Status::UNAVAILABLE || started.elapsed() > PATIENCE {
            return Ok(response);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Verifies the saved response under both DIDs, and then with a changed byte in each party's layer.
fn print_verification(file: &[u8], shop: PublicKey, bank: PublicKey) -> anyhow::Result<()> {
    let replay = Unverified::from_stored(file.to_vec())?.verify(Some(&shop))?;
    let forwarding = replay.forwarding().context("the response was not forwarded")?;
    ensure!(replay.verdict == Verdict::Authentic, "the response is {:?}", replay.verdict);
    ensure!(
        forwarding.server == Some(bank) && !forwarding.vouched.is_empty(),
        "the response lacks the bank's seal"
    );
    print_line(format_args!(
        "5  Both nodes are stopped. Anyone can still verify the file ({} bytes):
   cmtp verify paid.cmtp --pin $SHOP --peer $BANK
   It is authentic. The bank sealed its layers {} to {}, and the shop sealed the whole chain.\n",
        file.len(),
        forwarding.vouched.start,
        forwarding.vouched.end - 1
    ))?;

    print_line("6  Flipping one bit is detected, and the layer is named:")?;
    for (part, content) in [("Ada's order", ORDER), ("the bank's response", PAID)] {
        let offset = find(file, content.as_bytes()).context("the file lacks a body")?;
        let mut changed = file.to_vec();
        changed[offset] ^= 1;
        print_line(format_args!("   in {part}: {}", expect_invalid(&changed, shop)?))?;
    }
    print_line("")
}

impl PeeredNode {
    async fn start(data: &Path, routes: &str, peer: &PeerSettings) -> anyhow::Result<Self> {
        write_peer(data, peer)?;
        let mut config = Config::from_toml(&format!("listen = \"127.0.0.1:0\"\n{routes}"))?;
        data.clone_into(&mut config.data);
        let running = RunningNode::start(&config).await?;
        let node = Arc::clone(&running.node);
        Ok(Self { running, tasks: tokio::spawn(async move { node.keep().await }) })
    }

    async fn stop(self) {
        self.tasks.abort();
        self.running.stop().await;
    }
}

const PATTERN: &str = "0xS:pay:**";
const TARGET: &str = "0xSW:pay:order";
const ORDER: &str = "120 CHF for order 7";
const PAID: &str = "paid in full";
const PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
