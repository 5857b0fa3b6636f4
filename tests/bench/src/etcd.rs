//! Load on a running etcd, over its gRPC API. `tests/bench/cluster.py` starts the members.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response};
use tonic_prost::ProstCodec;

use crate::load::{Call, Plan, load};

/// Put or get 256-byte values in etcd, with 64 requests in flight, and print the result as JSON.
#[derive(Args)]
pub(crate) struct LoadEtcd {
    /// A member's client URL.
    url: String,
    /// Put values. Without this, get values that were put earlier.
    #[arg(long)]
    write: bool,
    /// Number of keys to cycle through.
    #[arg(long)]
    keys: u64,
    /// Duration of the run.
    #[arg(long)]
    seconds: u64,
}

/// etcd's `PutRequest`. Without a value, it is also a `RangeRequest` for one key.
#[derive(Clone, PartialEq, prost::Message)]
struct KeyRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    pairs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Clone)]
struct Store {
    client: Grpc<Channel>,
    write: bool,
    keys: u64,
    calls: Arc<AtomicU64>,
}

impl LoadEtcd {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let Self { url, write, keys, seconds } = self;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let outcome = runtime.block_on(async {
            let client = Grpc::new(Endpoint::from_shared(url)?.connect().await?);
            let (span, body) = (Duration::from_secs(seconds), vec![b'x'; 256].into());
            let store = Store { client, write, keys, calls: Arc::default() };
            load(Plan { in_flight: 64, span, body }, store).await
        })?;
        println!("{}", outcome.to_json());
        Ok(())
    }
}

impl Call for Store {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        self.client.ready().await?;
        let key = (self.calls.fetch_add(1, Ordering::Relaxed) % self.keys).to_string();
        if self.write {
            let (length, put) = (body.len(), Request::new(KeyRequest { key, value: body }));
            let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
            let _: Response<()> = self.client.unary(put, path, ProstCodec::default()).await?;
            return Ok(length);
        }
        let get = Request::new(KeyRequest { key, value: Bytes::new() });
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
        let found: Response<RangeResponse> =
            self.client.unary(get, path, ProstCodec::default()).await?;
        Ok(found.into_inner().pairs.first().map_or(0, |pair| pair.value.len()))
    }
}
