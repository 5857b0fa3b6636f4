//! The peers that CMTP is compared with, and the benchmark runner.
//!
//! `cmtp-bench run` starts each server in its own process and generates load from another. Peers
//! use this program, as `cmtp-bench serve` and `cmtp-bench load`. CMTP uses `cmtpd serve` and
//! `cmtp bench`; no CMTP code is linked in. `tests/bench/run` builds everything and calls the
//! runner.

mod cmtp;
mod etcd;
mod floor;
mod gateway;
mod grpc;
mod h3;
mod headers;
mod http;
mod keys;
mod load;
mod measure;
mod nats;
mod nginx;
mod peer;
mod process;
mod quic;
mod results;
mod row;
mod run;
mod stage;
mod table;

use anyhow::anyhow;
use clap::Parser;

/// All peers use mimalloc, so that the allocator does not skew the comparison.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Benchmark CMTP against its peers.
#[derive(Parser)]
enum Command {
    Run(run::Run),
    Serve(peer::Serve),
    Load(peer::LoadPeer),
}

fn main() -> anyhow::Result<()> {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.install_default().map_err(|_other| anyhow!("another TLS provider is installed"))?;
    match Command::parse() {
        Command::Run(run) => run.run(),
        Command::Serve(serve) => serve.run(),
        Command::Load(load) => load.run(),
    }
}
