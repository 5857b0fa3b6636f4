//! `cmtpd demo`: a guided tour, from starting a node to detecting a forgery.

mod api;
mod cluster;
mod https;
mod mesh;
mod nats;
mod short;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use cmtp_base::clock;
use cmtp_client::bus::BusUrl;
use cmtp_client::{
    Answer, Channel, Client, ClientConfig, Connection, Identity, NodeUrl, Request, Style, Trust,
    tree,
};
use cmtp_codec::{
    Chain, Entry, Field, Fqmn, Invalid, Link, Message, Pattern, PublicKey, Receipt, Scope,
    SigningKey, Unverified, Verdict,
};
use cmtp_server::{Bus, Config, Grant, Listener, Node, NodeKeys};
use cmtp_server_core::config::JOURNAL;
use cmtp_server_store::journal::check_journal;
use cmtp_spec::Status;
use tokio::task::JoinHandle;

use crate::demo::api::{HttpServer, ProvenCall};
use crate::terminal::print_line;

/// Run a demo that calls a service, verifies the proof and detects a forgery.
///
/// The demo calls a real node over QUIC and over HTTPS. It starts nats-server for its service if that
/// program is on PATH, and otherwise uses an HTTP service in the node's process. It runs in temporary
/// directories on free loopback ports, and leaves nothing behind.
///
///   cmtpd demo
///   cmtpd demo --console                         # and then find the calls in a browser
///   cmtpd demo --all                             # a longer tour, with the built-in services
///   cmtpd demo --nats nats://127.0.0.1:4222      # the same, with a service on a NATS server
///   cmtpd demo --cluster                         # three members, of which one is killed
///   cmtpd demo --mesh                            # a call from one owner's node to another's
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Demo {
    /// Open the console at the end, and keep the node running until Ctrl-C.
    #[arg(long, conflicts_with_all = ["all", "nats", "cluster", "mesh"])]
    console: bool,
    /// Show a longer tour: a door, every field of the layers, a restart and the built-in services.
    #[arg(long, conflicts_with_all = ["cluster", "mesh"])]
    all: bool,
    /// Like --all, with the demo's service on this NATS server, such as nats://127.0.0.1:4222.
    #[arg(long, value_name = "URL")]
    nats: Option<String>,
    /// Show a cluster instead: start three members, kill the leader, and prove a write offline.
    #[arg(long, conflicts_with = "nats")]
    cluster: bool,
    /// Show two nodes instead: forward a payment, and verify it under both DIDs.
    #[arg(long, conflicts_with_all = ["nats", "cluster"])]
    mesh: bool,
}

impl Demo {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let runtime = tokio::runtime::Runtime::new()?;
        // A build without policies has no gateway, but can show all other steps.
        let lacks_https = !cmtp_policy::IS_BUILT_IN && !self.console;
        if self.cluster {
            runtime.block_on(cluster::demo())
        } else if self.mesh {
            runtime.block_on(mesh::demo())
        } else if self.all || self.nats.is_some() || lacks_https {
            runtime.block_on(all_steps(self.nats.map(BusUrl::from)))
        } else {
            runtime.block_on(short::demo(self.console))
        }
    }
}

async fn all_steps(nats: Option<BusUrl>) -> anyhow::Result<()> {
    let data = tempfile::tempdir()?;
    let http_api = HttpServer::start_api().await?;
    let config = config(data.path(), http_api.address, nats.as_ref())?;
    if let Some(url) = &nats {
        nats::serve(url, SUBJECT, greeting).await.with_context(|| {
            format!("can't start a service on {url}; check that a nats-server is running there")
        })?;
        print_line(format_args!(
            "A service listens on {url}, subject {SUBJECT}. It reads JSON and returns a greeting.\n"
        ))?;
    }

    if cmtp_policy::IS_BUILT_IN {
        print_https_call(http_api.address, &https::call_over_https(http_api.address).await?)?;
    } else {
        print_line("1  This build has no policies, so it can't serve an API over HTTPS.\n")?;
    }

    let mut settings = config;
    let running = RunningNode::start(&settings).await?;
    let (did, address) = (running.node.did(), running.listener.address()?);
    print_line(format_args!(
        "2  Callers can also sign for themselves. Another node listens on {address}, with this DID:\n   {did}"
    ))?;

    let identity = Arc::new(Identity::ephemeral()?);
    let token = grant(data.path(), identity.did())?;
    print_line("   A new identity gets a token for APIs, values, names, events and contracts:")?;
    print_line(format_args!(
        "   {}\n   The token has {} bytes and works only with this identity's key.\n",
        identity.did(),
        token.len()
    ))?;

    let new_client = || {
        let token = Some(token.clone());
        Client::new(ClientConfig { token, ..ClientConfig::new(Arc::clone(&identity)) })
    };
    let channel = Channel::new(
        new_client()?.without_tunnels(),
        address.ip().to_string(),
        address.port(),
        Trust::Pinned(did),
    );
    let call = api::call_through_door(channel, did).await?;
    print_api_call(http_api.address, address, &call)?;
    http_api.stop().await?;

    let client = new_client()?;
    let connection = client.connect(address, "localhost", Trust::Pinned(did)).await?;

    let request = Request::new(Fqmn::parse("0xS:echo")?).body("hello, CMTP");
    let response = connection.call(request).await?;
    print_line(format_args!(
        "4  cmtp call cmtp://{address}/0xS:echo --data 'hello, CMTP'\n   {}\n",
        text(&response)?
    ))?;

    let register = Fqmn::parse("0xRW:register:helloworld.mcom:0xS:0x001:hello_world")?;
    let registered = connection.call(Request::new(register)).await?;
    ensure!(registered.is_success(), "{}", registered.detail().unwrap_or_default());
    print_line(format_args!(
        "5  cmtp name register cmtp://{address}/helloworld.mcom 0xS:0x001:hello_world"
    ))?;
    let named = call_named(&connection, &format!("cmtp://{address}/helloworld.mcom")).await?;
    print_line(format_args!(
        "   cmtp call cmtp://{address}/helloworld.mcom Dexter\n   {}\n",
        text(&named)?
    ))?;

    let anonymous = Client::new(ClientConfig::new(Arc::new(Identity::ephemeral()?)))?;
    let stranger = anonymous.connect(address, "localhost", Trust::Pinned(did)).await?;
    let rejected = stranger.call(Request::new(Fqmn::parse("0xS:echo")?)).await?;
    ensure!(rejected.status() == Status::IDENTITY_REQUIRED, "{}", rejected.status());
    print_line(format_args!(
        "6  A call without a token is rejected: {} {}",
        rejected.status().0,
        rejected.status()
    ))?;
    print_line(format_args!("   fix: {}\n", rejected.remedy().unwrap_or_default()))?;

    print_line(
        "7  The response from step 5 has one layer per processing step, each signed or attested:\n",
    )?;
    print_line(indent(&tree(named.replay(), Style::Plain)))?;

    let file = named.to_saved().to_stored();
    let verdict = verify(&file, did)?;
    ensure!(verdict == Verdict::Authentic, "the saved response is {verdict:?}, not authentic");
    print_line(format_args!(
        "8  The response is saved ({} bytes) and verified offline against the node's DID: authentic.\n",
        file.len()
    ))?;

    let mut flipped = file.to_vec();
    let offset = find(&flipped, b"Dexter").context("the saved response lacks the argument")?;
    flipped[offset] ^= 1;
    let error = expect_invalid(&flipped, did)?;
    print_line(format_args!(
        "9  Flipping one bit of byte {offset} (\"Dexter\" becomes \"Eexter\") is detected:\n   {error}\n"
    ))?;

    let forged = forge(named.to_saved())?;
    ensure!(
        Unverified::from_stored(forged.clone())?.verify(None).is_ok(),
        "the forgery is inconsistent"
    );
    let error = expect_invalid(&forged, did)?;
    print_line(
        "10 A forger replaces the body, recomputes every hash and seals it with their own key.",
    )?;
    print_line(format_args!("   The hashes match, but verification fails: {error}\n"))?;

    let color = Fqmn::parse("0xSW:0x001:color")?;
    let write = connection.prepare(Request::new(color).body("blue"))?;
    let written = connection.send(&write).await?;
    ensure!(written.status() == Status::CREATED, "{}", written.status());
    print_line(format_args!("11 cmtp put cmtp://{address}/0x001:color blue"))?;
    print_line(format_args!(
        "   201 created. Journal entry {} was on disk before the response was sent.",
        entry(&written)?
    ))?;
    let change = first_event(&connection, "0xE:0xS:0x001").await?;
    print_line(format_args!("   Subscribers to the address (cmtp sub) receive: {change}\n"))?;

    running.stop().await;
    settings.listen = address;
    let running = RunningNode::start(&settings).await?;
    let connection = client.connect(address, "localhost", Trust::Pinned(did)).await?;
    let replayed = connection.send(&write).await?;
    ensure!(replayed.replay().message.seal.recorded, "the write was executed twice");
    ensure!(entry(&replayed)? == entry(&written)?, "the recorded response names another entry");
    let read = connection.call(Request::new(Fqmn::parse("0xS:0x001:color")?)).await?;
    print_line(
        "12 The node restarts, and the same write is sent again. It gets the recorded response",
    )?;
    print_line(format_args!(
        "   and is not executed twice. 0xS:0x001:color reads: {}\n",
        text(&read)?
    ))?;

    print_line(format_args!("13 cmtp contract deploy cmtp://{address}/greeter greeter.wasm"))?;
    print_line(format_args!("   cmtp contract call cmtp://{address}/greeter greet Ada"))?;
    print_line(format_args!("   {}\n", greet(&connection).await?))?;

    drop(connection);
    client.close().await;
    anonymous.close().await;
    running.stop().await;
    let check = check_journal(&settings.data.join(JOURNAL), &did, |_entry| {})?;
    ensure!(check.faults.is_empty() && check.open == 0, "{check:?}");
    print_line(format_args!(
        "14 The journal is checked (cmtpd journal check): {} entries, {} messages.",
        check.report.entries, check.messages
    ))?;
    print_line("   Every layer, seal and receipt is valid.\n")?;
    print_line(NEXT)?;
    Ok(())
}

/// Prints the commands that correspond to a call over HTTPS, and their results.
fn print_https_call(upstream: SocketAddr, call: &ProvenCall) -> anyhow::Result<()> {
    let ProvenCall { address, body, proof_size } = call;
    let host = format!("localhost:{}", address.port());
    print_line(format_args!(
        "1  An unmodified HTTP API runs behind a node. Its customer needs only an API key:
   cmtpd serve --api {name}=http://{upstream} --https {host}
   KEY=$(cmtpd api-key add {user} --for {name})
   curl https://{host}{path} -H \"Authorization: Bearer $KEY\"
   {body}
   The header cmtp-proof links to a proof of the call ({proof_size} bytes). It is authentic.\n",
        name = api::NAME,
        user = https::USER,
        path = api::PATH,
    ))
}

/// Prints the commands that correspond to a call through the door, and their results.
fn print_api_call(upstream: SocketAddr, node: SocketAddr, call: &ProvenCall) -> anyhow::Result<()> {
    let (name, path, ProvenCall { address: door, body, proof_size }) = (api::NAME, api::PATH, call);
    print_line(format_args!(
        "3  The caller's own door signs each request to the API, and verifies each response:
   cmtpd serve --api {name}=http://{upstream}
   cmtp door cmtp://{node} --for {name} --listen {door}
   curl http://{door}{path}
   {body}
   cmtp verify $(cmtp proofs --last)
   The door stored a proof of the call ({proof_size} bytes). It is authentic.\n"
    ))
}

/// A node that serves requests in this process.
struct RunningNode {
    node: Arc<Node>,
    listener: Arc<Listener>,
    task: JoinHandle<()>,
}

impl RunningNode {
    async fn start(config: &Config) -> anyhow::Result<Self> {
        let node = Arc::new(Node::open(config).await?);
        let listener = Arc::new(Listener::bind(Arc::clone(&node), config.listen)?);
        let task = tokio::spawn({
            let listener = Arc::clone(&listener);
            async move { listener.run().await }
        });
        Ok(Self { node, listener, task })
    }

    async fn stop(self) {
        self.listener.drain(Duration::from_secs(1)).await;
        self.listener.close().await;
        self.node.close();
        // The task owns the socket, which the restarted node must bind.
        let _finished = self.task.await;
    }
}

/// Returns the index of the journal entry in a response's receipt.
fn entry(response: &Answer) -> anyhow::Result<u64> {
    let receipt = response.replay().message.seal.receipt.as_ref();
    receipt.and_then(Receipt::index).context("the response has no receipt with an entry index")
}

fn config(
    data: &std::path::Path,
    upstream: SocketAddr,
    nats: Option<&BusUrl>,
) -> anyhow::Result<Config> {
    let to = if nats.is_some() { format!("nats:{SUBJECT}") } else { "local:hello".to_owned() };
    let text = format!(
        r#"
        listen = "127.0.0.1:0"
        [[route]]
        target = "0xS:0x001:hello_world"
        to = "{to}"
        "#
    );
    let mut config = Config::from_toml(&text)?;
    config.data = data.to_owned();
    config.add_api(&api::NAME.parse()?, &format!("http://{upstream}"))?;
    if let Some(url) = nats {
        config.bus = Bus::Nats(url.clone());
    }
    Ok(config)
}

fn grant(data: &std::path::Path, to: PublicKey) -> anyhow::Result<String> {
    let all = ["0xS:**", "0xR:**", "0xE:**", "0xA:**", "0xA:code:**", "0xC:**"]
        .map(Pattern::parse)
        .into_iter();
    let all = all.collect::<Result<Vec<_>, _>>()?;
    let lifetime = Duration::from_secs(300);
    let grant = Grant { to, scope: Scope::new(all.clone(), all)?, lifetime };
    Ok(grant.mint(&NodeKeys::load_or_create(data)?, clock::now_seconds())?)
}

async fn call_named(connection: &Connection, url: &str) -> anyhow::Result<Answer> {
    let url: NodeUrl = url.parse()?;
    let target = Fqmn::from_sugar(&url.path)?.with_words(["Dexter"])?;
    let response = connection.call(Request::new(target)).await?;
    ensure!(text(&response)? == "Hello, Dexter!", "unexpected response {:?}", text(&response)?);
    Ok(response)
}

/// Deploys the greeter contract of `cmtp contract new`, calls it, and returns its greeting.
async fn greet(connection: &Connection) -> anyhow::Result<String> {
    let to = |target| Fqmn::parse(target).map(Request::new);
    let module: &[u8] = include_bytes!("../../../demo/greeter.wasm");
    let code = text(&connection.call(to("0xAW:code:deploy")?.body(module)).await?)?;
    text(&connection.call(to("0xAW:code:instantiate:greeter")?.body(code)).await?)?;
    text(&connection.call(to(r#"0xAW:greeter:greet:["Ada"]"#)?).await?)
}

/// Returns the first event of a channel as text.
async fn first_event(connection: &Connection, channel: &str) -> anyhow::Result<String> {
    let from = Field::new("from", "0")?;
    let mut events = connection.open(Request::new(Fqmn::parse(channel)?).field(from)).await?;
    while let Some(chunk) = events.next().await? {
        if chunk.is_sealed() {
            return Ok(std::str::from_utf8(&chunk.data)?.trim_end().to_owned());
        }
    }
    bail!("{channel} closed before its first event")
}

/// Greets the first name in a JSON array.
fn greeting(payload: &[u8]) -> String {
    let names: Vec<String> = serde_json::from_slice(payload).unwrap_or_default();
    format!("Hello, {}!", names.first().map_or("world", String::as_str))
}

fn verify(file: &[u8], did: PublicKey) -> anyhow::Result<Verdict> {
    let message = Unverified::from_stored(file.to_vec())?;
    Ok(message.verify(Some(&did))?.verdict)
}

fn expect_invalid(file: &[u8], did: PublicKey) -> anyhow::Result<Invalid> {
    match Unverified::from_stored(file.to_vec())?.verify(Some(&did)) {
        Err(invalid) => Ok(invalid),
        Ok(replay) => bail!("a modified message was verified as {:?}", replay.verdict),
    }
}

/// Forges a response, as an attacker with a message but without the node's key could.
fn forge(mut message: Message) -> anyhow::Result<Vec<u8>> {
    let forger = SigningKey::from_seed(&[66; 32])?;
    let salt = message.origin().context("the message has no origin layer")?.public_salt;
    if let Some(Link::Layer(last)) = message.links.last_mut() {
        *last = last.clone().with_body(salt, "Hello, Mallory!");
    }
    let mut chain = Chain::default();
    let heads = message.links.iter().map(|link| chain.push(link)).collect::<Result<_, _>>()?;
    message.seal.key = forger.public();
    message.seal.hash = chain.seal(&forger.public());
    message.seal.heads = Some(heads);
    let status = message.status();
    let receipt = message.seal.receipt.as_mut().context("the response has no receipt")?;
    let entry: Entry = receipt.entry(status, chain.length(), message.seal.hash);
    receipt.statement.root = entry.leaf();
    receipt.signature = receipt.statement.sign(&forger);
    Ok(message.to_stored().to_vec())
}

fn text(response: &Answer) -> anyhow::Result<String> {
    ensure!(
        response.is_success(),
        "{}: {}",
        response.status(),
        response.detail().unwrap_or_default()
    );
    Ok(String::from_utf8(response.body().unwrap_or_default().to_vec())?)
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

fn indent(text: &str) -> String {
    text.lines().map(|line| format!("   {line}\n")).collect()
}

const SUBJECT: &str = "demo.hello";

const NEXT: &str = "Next, put your own API behind a node:
   cmtpd serve --api orders=http://127.0.0.1:8080 --https localhost:8443
   It prints how to create an API key, and how curl can trust its certificate.";
