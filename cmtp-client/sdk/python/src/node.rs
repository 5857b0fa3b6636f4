//! The connection to a node. Records of names and contracts pass as JSON.

use std::path::PathBuf;
use std::time::Duration;

use cmtp_sdk::{Bytes, Call, Change, ConnectOptions, ContractAction, Error, KeptRow, NameAction};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::error;
use crate::events::{Group, beginning, system_time};
use crate::http::Api;
use crate::operation::Operation;
use crate::response::Response;
use crate::runtime::{Local, Runtime};
use crate::stream::{Source, Stream};

/// A connected node.
#[pyclass(frozen, module = "cmtp._native")]
pub(crate) struct Node {
    #[pyo3(get)]
    did: String,
    #[pyo3(get)]
    caller: String,
    node: Local<cmtp_sdk::Node>,
}

/// The attributes of `cmtp.Put`. Without data, it is a deletion.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct ChangeItem {
    data: Option<Vec<u8>>,
    if_version: Option<u64>,
    content_type: Option<String>,
    ttl: Option<u64>,
}

/// The arguments of `cmtp.KeyInfo`, as a dictionary.
#[derive(IntoPyObject)]
struct Row {
    target: String,
    version: u64,
    time: Option<String>,
    size: Option<u64>,
    expires: Option<String>,
}

/// Starts to connect.
#[pyfunction]
pub(crate) fn connect(
    py: Python<'_>,
    url: Option<String>,
    home: Option<PathBuf>,
    persona: Option<String>,
    token: Option<String>,
    login: bool,
) -> PyResult<Operation> {
    let runtime = Runtime::current(py)?;
    let connections = runtime.connections.clone();
    let options = ConnectOptions { url, home, persona, token, login, connections };
    Ok(Operation::start(runtime, async move {
        Ok(Node::wrap(cmtp_sdk::Node::connect(options).await?, runtime))
    }))
}

/// Starts to close all connections of this process. Returns `None` if it never had one.
#[pyfunction]
pub(crate) fn close_all(py: Python<'_>) -> Option<Operation> {
    let runtime = Runtime::started(py)?;
    Some(Operation::start(runtime, async move {
        runtime.connections.close().await;
        Ok(())
    }))
}

impl Node {
    fn wrap(node: cmtp_sdk::Node, runtime: &'static Runtime) -> Self {
        Self { did: node.did(), caller: node.caller(), node: Local::new(node, runtime) }
    }

    fn stream(&self, source: Source) -> Stream {
        Stream(Local::new(source, self.node.runtime()))
    }
}

#[pymethods]
impl Node {
    /// Returns `None` in a forked child, because the connection is the parent's.
    fn close(&self) -> Option<Operation> {
        let closing = self.node.start(|node| async move {
            node.close().await;
            Ok(())
        });
        closing.ok()
    }

    fn at_peer(&self, peer: String) -> PyResult<Operation> {
        let runtime = self.node.runtime();
        self.node.start(|node| async move { Ok(Self::wrap(node.at_peer(&peer).await?, runtime)) })
    }

    fn call(
        &self,
        target: String,
        data: Option<&[u8]>,
        args: Option<String>,
        method: Option<String>,
        fields: Vec<(String, String)>,
        timeout: Option<f64>,
    ) -> PyResult<Operation> {
        let invalid = |cause| error::to_python(Error::usage(format!("invalid timeout: {cause}")));
        let timeout = timeout.map(Duration::try_from_secs_f64).transpose().map_err(invalid)?;
        let data = data.map(Bytes::copy_from_slice);
        let call = Call { target, data, args, method, fields, timeout };
        self.node.start(|node| async move { node.call(call).await.map(Response) })
    }

    /// Yields the data, the version and the content type.
    fn get(&self, key: String, version: Option<u64>) -> PyResult<Operation> {
        self.node.start(|node| async move {
            let kept = node.get(&key, version).await?;
            Ok(kept.map(|kept| (Vec::from(kept.data), kept.version, kept.content_type)))
        })
    }

    fn write(&self, key: String, change: ChangeItem) -> PyResult<Operation> {
        self.node.start(|node| async move { node.write(&key, change.into()).await })
    }

    fn write_all(&self, prefix: String, changes: Vec<(String, ChangeItem)>) -> PyResult<Operation> {
        let changes = changes.into_iter().map(|(key, change)| (key, change.into())).collect();
        self.node.start(|node| async move { node.write_all(&prefix, changes).await })
    }

    fn list(&self, prefix: String) -> PyResult<Operation> {
        self.node.start(|node| async move { node.list(&prefix).await.map(rows) })
    }

    fn history(&self, key: String) -> PyResult<Operation> {
        self.node.start(|node| async move { node.history(&key).await.map(rows) })
    }

    fn watch(&self, key: &str) -> PyResult<Stream> {
        Ok(self.stream(Source::Watch(self.node.with(|node| Ok(node.watch(key)))?)))
    }

    fn publish(&self, channel: String, data: &[u8], key: Option<String>) -> PyResult<Operation> {
        let data = Bytes::copy_from_slice(data);
        self.node.start(|node| async move { node.publish(&channel, data, key).await })
    }

    fn publish_all(
        &self,
        channel: String,
        events: Vec<Bound<'_, PyBytes>>,
        key: Option<String>,
    ) -> PyResult<Operation> {
        let events = events.iter().map(|data| Bytes::copy_from_slice(data.as_bytes())).collect();
        self.node.start(|node| async move { node.publish_all(&channel, events, key).await })
    }

    fn subscribe(
        &self,
        channel: &str,
        sequence: Option<u64>,
        time: Option<u64>,
    ) -> PyResult<Stream> {
        let events = self.node.with(|node| node.subscribe(channel, beginning(sequence, time)))?;
        Ok(self.stream(Source::Events(events)))
    }

    fn resume(&self, channel: &str, sequence: u64, time: Option<u64>) -> PyResult<Stream> {
        let events =
            self.node.with(|node| node.resume(channel, sequence, time.map(system_time)))?;
        Ok(self.stream(Source::Events(events)))
    }

    fn group(&self, channel: &str, name: &str) -> PyResult<Group> {
        let group = self.node.with(|node| node.group(channel, name))?;
        Ok(Group(Local::new(group, self.node.runtime())))
    }

    fn name(&self, name: String, action: &str, argument: String) -> PyResult<Operation> {
        let action = match action {
            "register" => NameAction::Register(argument),
            "transfer" => NameAction::Transfer(argument),
            "renew" => NameAction::Renew,
            "release" => NameAction::Release,
            _ => NameAction::Whois,
        };
        self.node.start(|node| async move { Ok(node.name(&name, action).await?.to_string()) })
    }

    fn names(&self) -> PyResult<Operation> {
        self.node.start(|node| async move {
            Ok(node.names().await?.iter().map(ToString::to_string).collect::<Vec<_>>())
        })
    }

    fn call_contract(&self, name: String, message: String) -> PyResult<Operation> {
        self.node
            .start(|node| async move { node.call_contract(&name, &message).await.map(Response) })
    }

    fn query_contract(&self, name: String, message: String) -> PyResult<Operation> {
        self.node
            .start(|node| async move { node.query_contract(&name, &message).await.map(Response) })
    }

    fn manage_contract(&self, name: String, action: &str) -> PyResult<Operation> {
        let action = match action {
            "pause" => ContractAction::Pause,
            "resume" => ContractAction::Resume,
            _ => ContractAction::Info,
        };
        self.node
            .start(|node| async move { Ok(node.manage_contract(&name, action).await?.to_string()) })
    }

    fn contracts(&self) -> PyResult<Operation> {
        self.node.start(|node| async move { node.contracts().await })
    }

    fn deploy(&self, name: String, module: &[u8], settings: String) -> PyResult<Operation> {
        let module = Bytes::copy_from_slice(module);
        self.node.start(|node| async move {
            Ok(node.deploy(&name, module, &settings).await?.to_string())
        })
    }

    fn upgrade(&self, name: String, module: &[u8], settings: String) -> PyResult<Operation> {
        let module = Bytes::copy_from_slice(module);
        self.node.start(|node| async move {
            Ok(node.upgrade(&name, module, &settings).await?.to_string())
        })
    }

    fn api(
        &self,
        name: &str,
        proofs: Option<PathBuf>,
        tsa: Option<String>,
        witnesses: Option<PathBuf>,
    ) -> PyResult<Api> {
        let api = self
            .node
            .with(|node| node.api_with(name, cmtp_sdk::ApiOptions { proofs, tsa, witnesses }))?;
        Ok(Api(Local::new(api, self.node.runtime())))
    }
}

impl From<ChangeItem> for Change {
    fn from(item: ChangeItem) -> Self {
        let ChangeItem { data, if_version, content_type, ttl } = item;
        let mut change = data.map_or_else(Self::remove, Self::put);
        if let Some(version) = if_version {
            change = change.if_version(version);
        }
        if let Some(content_type) = content_type {
            change = change.content_type(content_type);
        }
        if let Some(seconds) = ttl {
            change = change.expires_after(Duration::from_secs(seconds));
        }
        change
    }
}

fn rows(rows: Vec<KeptRow>) -> Vec<Row> {
    let row = |KeptRow { target, version, time, size, expires, .. }| Row {
        target,
        version,
        time,
        size,
        expires,
    };
    rows.into_iter().map(row).collect()
}
