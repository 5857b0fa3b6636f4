//! Peer processes: the server and the load generator.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use tokio::runtime::{Builder, Runtime};

use crate::caller::CallerHeaders;
use crate::keys::Keys;
use crate::load::{Outcome, Plan, load};
use crate::{ceiling, gateway, grpc, h3, http, lanes, nats, quic, redb};

/// A system to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Peer {
    /// A bidirectional QUIC stream for each request, and nothing else.
    Quinn,
    /// Sequential echoes on reused streams.
    Lanes,
    /// Quinn with the evidence of an exchange, and nothing else of CMTP.
    Ceiling,
    /// The ceiling over NATS.
    CeilingNats,
    /// The ceiling over NATS, with the signed headers that a plain service receives.
    CeilingPlain,
    /// HTTP/3.
    H3,
    /// gRPC.
    Grpc,
    /// HTTP/2 to NATS, with a JWT check for each request.
    Gateway,
    /// HTTP/2 to NATS, without any check.
    GatewayUnchecked,
    /// NATS alone. Its servers are started separately.
    Nats,
    /// JetStream alone.
    Jetstream,
    /// Reads from redb alone.
    RedbGet,
    /// Writes to redb alone.
    RedbPut,
    /// HTTP/1.1 GET, with one connection per request in flight.
    Http,
}

/// Serve a peer; prints the address that it listens on.
#[derive(Args)]
pub(crate) struct Serve {
    peer: Peer,
    /// The directory of certificate and keys.
    #[arg(long)]
    keys: PathBuf,
    /// The NATS server that a gateway or ceiling forwards to.
    #[arg(long, default_value = "")]
    nats: String,
    /// Number of threads. 1 selects a current-thread runtime.
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

impl Serve {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let keys = Keys::load(self.keys)?;
        runtime(self.threads)?.block_on(async {
            match self.peer {
                Peer::Quinn => quic::serve(&keys).await,
                Peer::Lanes => lanes::serve(&keys).await,
                Peer::Ceiling => ceiling::serve(&keys, None, None).await,
                Peer::CeilingNats => ceiling::serve(&keys, Some(&self.nats), None).await,
                Peer::CeilingPlain => {
                    ceiling::serve(&keys, Some(&self.nats), Some(CallerHeaders::make()?)).await
                }
                Peer::H3 => h3::serve(&keys).await,
                Peer::Grpc => grpc::serve(&keys).await,
                Peer::Gateway => gateway::serve(&keys, &self.nats, true).await,
                Peer::GatewayUnchecked => gateway::serve(&keys, &self.nats, false).await,
                Peer::Nats | Peer::Jetstream | Peer::RedbGet | Peer::RedbPut => {
                    anyhow::bail!("this has no server of its own")
                }
                Peer::Http => http::serve().await,
            }
        })
    }
}

/// Generate load on a peer. Prints the result as JSON, with the same keys as `cmtp bench`.
#[derive(Args)]
pub(crate) struct LoadPeer {
    peer: Peer,
    /// The server's address. A URL for NATS; may be a socket path for HTTP.
    address: String,
    /// The HTTP path to request.
    #[arg(long, default_value = "/")]
    path: String,
    /// The directory of certificate and keys.
    #[arg(long)]
    keys: PathBuf,
    /// Number of requests in flight. They share one connection, except for HTTP.
    #[arg(long, default_value_t = 64)]
    in_flight: usize,
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// Bytes of each body, in both directions.
    #[arg(long, default_value_t = 256)]
    size: usize,
    /// Number of threads. 1 selects a current-thread runtime.
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

impl LoadPeer {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let keys = Keys::load(self.keys.clone())?;
        let outcome = runtime(self.threads)?.block_on(self.load(&keys))?;
        println!("{}", outcome.to_json());
        Ok(())
    }

    async fn load(&self, keys: &Keys) -> anyhow::Result<Outcome> {
        let plan = Plan {
            in_flight: self.in_flight,
            span: Duration::from_secs(self.seconds),
            body: Bytes::from(vec![b'x'; self.size]),
        };
        let address = || self.address.parse::<SocketAddr>().context("the server's address");
        match self.peer {
            Peer::Quinn => load(plan, quic::Stream::connect(address()?, keys).await?).await,
            Peer::Lanes => load(plan, lanes::Lane::connect(address()?, keys).await?).await,
            Peer::Ceiling | Peer::CeilingNats | Peer::CeilingPlain => {
                load(plan, ceiling::Exchange::connect(address()?, keys).await?).await
            }
            Peer::H3 => load(plan, h3::Post::connect(address()?, keys).await?).await,
            Peer::Grpc => load(plan, grpc::Unary::connect(address()?, keys).await?).await,
            Peer::Gateway | Peer::GatewayUnchecked => {
                load(plan, gateway::Post::connect(address()?, keys).await?).await
            }
            Peer::Nats => load(plan, nats::Request::connect(&self.address).await?).await,
            Peer::Jetstream => load(plan, nats::Publish::connect(&self.address).await?).await,
            Peer::RedbGet | Peer::RedbPut => {
                let table = redb::Table::make(&plan.body, self.peer == Peer::RedbPut)?;
                load(plan, table).await
            }
            Peer::Http => load(plan, http::Get::new(&self.address, &self.path)?).await,
        }
    }
}

fn runtime(threads: usize) -> anyhow::Result<Runtime> {
    let mut builder = match threads {
        1 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    Ok(builder.worker_threads(threads).enable_all().build()?)
}

/// Prints the listening address for the parent process.
pub(crate) fn announce(address: SocketAddr) {
    println!("{address}");
}
