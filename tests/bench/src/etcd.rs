//! etcd: a single member, and load over its gRPC API.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response};
use tonic_prost::ProstCodec;

use crate::load::Call;
use crate::measure::KEYS;
use crate::process::{Process, Server, free_address};

/// Starts a single member with the default settings, which sync each put.
pub(crate) fn start(program: &Path, folder: &Path) -> anyhow::Result<Server> {
    let url = || anyhow::Ok(format!("http://{}", free_address()?));
    let (address, peer) = (url()?, url()?);
    let mut command = Command::new(program);
    command.args(["--listen-client-urls", &address, "--advertise-client-urls", &address]);
    command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    command.arg(format!("--initial-cluster=default={peer}"));
    command.arg("--data-dir").arg(folder.join("etcd"));
    let process = Process::start_logging(&mut command, "ready to serve client requests")?;
    Ok(Server { process, address })
}

/// etcd's `PutRequest`. Without a value, it is also a linearizable `RangeRequest` for one key.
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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Put,
    Get,
}

/// A put or a get for each call, of all keys in rotation.
#[derive(Clone)]
pub(crate) struct Store {
    client: Grpc<Channel>,
    operation: Operation,
    calls: Arc<AtomicU64>,
}

impl Store {
    pub(crate) async fn connect(url: &str, operation: Operation) -> anyhow::Result<Self> {
        let client = Grpc::new(Endpoint::from_shared(url.to_owned())?.connect().await?);
        Ok(Self { client, operation, calls: Arc::default() })
    }
}

impl Call for Store {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        self.client.ready().await?;
        let key = format!("0x001:bench:{}", self.calls.fetch_add(1, Ordering::Relaxed) % KEYS);
        if self.operation == Operation::Put {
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
