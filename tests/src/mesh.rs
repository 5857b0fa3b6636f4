//! Two nodes of different owners: a shop that forwards requests, and a bank that serves them.

use std::fs;
use std::path::Path;
use std::process::Output;
use std::sync::Arc;

use cmtp_client::{Answer, Channel, Client, ClientConfig, Identity, Request, Trust};
use cmtp_codec::{Fqmn, Link, PublicKey};
use cmtp_spec::{Status, Step};

use crate::{CONTRACT_PRIORITY, Home, Node, until};

mod counter;
mod relay;

pub use counter::Counter;
pub use relay::{Arrivals, Flow, Relay};

/// A shop that calls a bank, and Ada, who has a token of the shop.
///
/// The shop's own policies permit everything. The bank's are the defaults.
#[derive(Debug)]
pub struct Mesh {
    /// The forwarder. Its peer is named `bank`.
    pub shop: Node,
    /// The server. Its peer is named `shop`.
    pub bank: Node,
    /// The path from the shop to the bank.
    pub relay: Relay,
    /// Ada's home, for `cmtp`.
    pub ada: Home,
    /// Ada's token for that home. It covers every target.
    pub token: String,
    /// A second caller that the shop lists, for the library.
    pub identity: Arc<Identity>,
    /// That caller's channel to the shop.
    pub channel: Channel,
}

impl Mesh {
    /// Starts both nodes. The shop's callers may read and write everything that can be forwarded.
    pub async fn start() -> Self {
        Self::with_bank("").await
    }

    /// Like [`Mesh::start`], with a configuration for the bank.
    pub async fn with_bank(config: &str) -> Self {
        Self::of(Node::start(""), Node::start_wrapped(config, &CONTRACT_PRIORITY)).await
    }

    /// Makes peers of two running nodes, and waits until a forwarded call succeeds.
    ///
    /// # Panics
    /// If none does.
    pub async fn of(shop: Node, bank: Node) -> Self {
        let (ada, relay) = (Home::new(), Relay::start(&bank.address));
        let identity = Arc::new(Identity::ephemeral().expect("a key"));
        fs::write(shop.data().join("policies/all.cedar"), PERMIT_ALL).expect("a policy is written");
        let (token, channel) = (shop.grant(&ada.did, EVERYTHING), channel(&shop, &identity));
        let mesh = Self { shop, bank, relay, ada, token, identity, channel };
        mesh.grant_shop(&format!("read = {FORWARDABLE}\nwrite = {FORWARDABLE}"), PERMIT_ALL);
        let caller = mesh.identity.did();
        mesh.list_bank(&format!("callers = [\"{}\", \"{caller}\"]", mesh.ada.did));
        mesh.until_status("0xS:echo", Status::OK).await;
        mesh
    }

    /// Replaces the shop's settings for the bank, apart from its DID and address.
    pub fn list_bank(&self, settings: &str) {
        let settings = format!("address = \"{}\"\n{settings}", self.relay.address);
        write_peer(self.shop.data(), "bank", &self.bank.did, &settings, "");
    }

    /// Replaces the bank's settings and policies for the shop.
    pub fn grant_shop(&self, settings: &str, policies: &str) {
        write_peer(self.bank.data(), "shop", &self.shop.did, settings, policies);
    }

    /// Returns the forwarded form of a target of the bank, such as `0xSW:0x001:color`.
    pub fn target(&self, inner: &str) -> String {
        forwarded(&self.bank.did, inner)
    }

    /// Returns a request for a target of the bank.
    ///
    /// # Panics
    /// If the target is malformed.
    pub fn request(&self, inner: &str) -> Request {
        Request::new(Fqmn::parse(&self.target(inner)).expect("a target"))
    }

    /// Sends a request to the shop once.
    ///
    /// # Panics
    /// Without a verified response.
    pub async fn send(&self, request: Request) -> Answer {
        let request = self.channel.prepare(request).await.expect("the request is valid");
        self.channel.send_once(&request).await.expect("the shop responds")
    }

    /// Reads a target of the bank until the response has this status.
    pub async fn until_status(&self, inner: &str, status: Status) {
        until(&format!("{inner} responds with {status}"), async || {
            let Ok(request) = self.channel.prepare(self.request(inner)).await else { return false };
            self.channel.send_once(&request).await.is_ok_and(|it| it.status() == status)
        })
        .await;
    }

    /// Runs `cmtp` as Ada. `CMTP_TOKEN` is her token.
    ///
    /// # Panics
    /// If it does not start.
    pub fn cmtp(&self, arguments: &[&str]) -> Output {
        let mut command = self.ada.command();
        command.env("CMTP_TOKEN", &self.token).args(arguments).output().expect("cmtp starts")
    }
}

/// Writes the files of a peer into a node's data directory.
///
/// # Panics
/// If they cannot be written.
pub fn write_peer(data: &Path, name: &str, did: &str, settings: &str, policies: &str) {
    let directory = data.join("peers").join(name);
    fs::create_dir_all(&directory).expect("the peer's directory is created");
    fs::write(directory.join("access.cedar"), policies).expect("the policies are written");
    let settings = format!("did = \"{did}\"\n{settings}\n");
    fs::write(directory.join("peer.toml"), settings).expect("the settings are written");
}

/// Returns the target with which a node forwards `inner` to the node `did`.
///
/// # Panics
/// If either is malformed.
pub fn forwarded(did: &str, inner: &str) -> String {
    let peer = did.parse::<PublicKey>().expect("a DID").multibase();
    let (opcode, resource) = inner.split_once(':').expect("an opcode");
    match opcode.strip_suffix('W') {
        Some(opcode) => format!("0xPW:{peer}:{opcode}:{resource}"),
        None => format!("0xP:{peer}:{inner}"),
    }
}

/// Opens a channel to `node`, with a token that covers every target.
///
/// # Panics
/// If the node's address is malformed.
pub fn channel(node: &Node, identity: &Arc<Identity>) -> Channel {
    let token = Some(node.grant(&identity.did().to_string(), EVERYTHING));
    let client = Client::new(ClientConfig { token, ..ClientConfig::new(Arc::clone(identity)) });
    let (host, port) = node.address.rsplit_once(':').expect("host:port");
    let trust = Trust::Pinned(node.did.parse().expect("a DID"));
    Channel::new(client.expect("a client"), host, port.parse().expect("a port"), trust)
}

/// Describes the layers of a response, as in `origin admit forward admit:403 check`.
pub fn shape(answer: &Answer) -> String {
    let describe = |link: &Link| match link.status() {
        Status::NONE => link.step().to_string(),
        status => format!("{}:{}", link.step(), status.0),
    };
    let links = answer.replay().message.links.iter().filter(|link| link.step() != Step::SEGMENT);
    links.map(describe).collect::<Vec<_>>().join(" ")
}

/// A policy that permits every request.
pub const PERMIT_ALL: &str = "permit (principal, action, resource);";
/// A TOML array of patterns that cover every target that can be forwarded.
pub const FORWARDABLE: &str = r#"["0xS:**", "0xE:**", "0xA:**", "0xR:**"]"#;
/// Arguments of `cmtpd grant` for local and forwarded targets.
const EVERYTHING: &[&str] = &[
    "--read",
    "0xP:**",
    "--write",
    "0xP:**",
    "--read",
    "0xS:**",
    "--write",
    "0xS:**",
    "--read",
    "0xR:**",
    "--write",
    "0xR:**",
    "--read",
    "0xE:**",
    "--write",
    "0xE:**",
    "--read",
    "0xA:**",
    "--write",
    "0xA:**",
    "--write",
    "0xA:code:**",
];
