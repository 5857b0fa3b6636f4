//! Peer processes: the servers and the load generator.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use clap::{Args, ValueEnum};

use crate::etcd::{Operation, Store};
use crate::keys::Keys;
use crate::load::{Plan, load};
use crate::{gateway, grpc, h3, http, nats};

/// A kind of load.
#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Peer {
    /// HTTP/3 POST.
    H3,
    /// Unary gRPC calls.
    Grpc,
    /// HTTP/2 POST with a JWT.
    Gateway,
    /// Puts to etcd.
    EtcdPut,
    /// Linearizable gets of keys that etcd-put wrote.
    EtcdGet,
    /// Publishes to a JetStream stream.
    Jetstream,
    /// HTTP/1.1 GET, with one connection per request in flight.
    Http,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

#[derive(Clone, Copy, ValueEnum)]
enum Service {
    /// An HTTP/3 echo.
    H3,
    /// A gRPC echo.
    Grpc,
    /// HTTP/2 to NATS, with a JWT check for each request.
    Gateway,
    /// An echo on a NATS subject.
    Nats,
    /// An HTTP/1.1 service.
    Http,
}

/// Run a server with one thread per core, and print its address.
#[derive(Args)]
pub(crate) struct Serve {
    service: Service,
    /// Directory of the certificate and keys.
    #[arg(long)]
    keys: PathBuf,
    /// URL of the NATS server.
    #[arg(long, default_value = "")]
    nats: String,
}

impl Serve {
    #[tokio::main]
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let keys = Keys::load(self.keys)?;
        match self.service {
            Service::H3 => h3::serve(&keys).await,
            Service::Grpc => grpc::serve(&keys).await,
            Service::Gateway => gateway::serve(&keys, &self.nats).await,
            Service::Nats => nats::serve(&self.nats).await,
            Service::Http => http::serve().await,
        }
    }
}

/// Generate load from one thread, as `cmtp bench` does, and print the result in the same JSON.
#[derive(Args)]
pub(crate) struct LoadPeer {
    peer: Peer,
    /// The server's address, or its URL for etcd and JetStream.
    address: String,
    /// Directory of the certificate and keys, for peers that use TLS.
    #[arg(long, default_value = ".")]
    keys: PathBuf,
    /// Number of requests in flight. They share one connection, except for HTTP/1.1.
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    /// Duration of the run.
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// Bytes of each body.
    #[arg(long, default_value_t = 256)]
    size: usize,
}

impl LoadPeer {
    #[tokio::main(flavor = "current_thread")]
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let (keys, url) = (Keys::load(self.keys)?, self.address.as_str());
        let plan = Plan {
            in_flight: self.in_flight,
            span: Duration::from_secs(self.seconds),
            body: Bytes::from(vec![b'x'; self.size]),
        };
        let address = || url.parse::<SocketAddr>().with_context(|| format!("address '{url}'"));
        let outcome = match self.peer {
            Peer::H3 => load(plan, h3::Post::connect(address()?, &keys).await?).await,
            Peer::Grpc => load(plan, grpc::Unary::connect(address()?, &keys).await?).await,
            Peer::Gateway => load(plan, gateway::Post::connect(address()?, &keys).await?).await,
            Peer::EtcdPut => load(plan, Store::connect(url, Operation::Put).await?).await,
            Peer::EtcdGet => load(plan, Store::connect(url, Operation::Get).await?).await,
            Peer::Jetstream => load(plan, nats::Publish::connect(url).await?).await,
            Peer::Http => load(plan, http::Get::new(address()?)).await,
        };
        println!("{}", outcome?.to_json());
        Ok(())
    }
}

/// Prints a server's address for the parent process.
pub(crate) fn announce(address: impl fmt::Display) {
    println!("{address}");
}
