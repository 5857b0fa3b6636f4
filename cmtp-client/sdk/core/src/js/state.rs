//! The key-value store.

use bytes::Bytes;
use cmtp_client::{Change, Kept, KeptRow, RemovalCause, Update, Watched};

use crate::error::Error;
use crate::js::arguments::Argument;
use crate::js::{Arguments, Handle, Invoked, Js, Methods, unknown};
use crate::node::Node;
use crate::state::Watch;

/// The State methods of a node. The first argument of each is a key or a prefix.
pub(super) struct State(pub(super) Node);

impl Methods for State {
    fn invoke(&self, method: &str, arguments: &mut Arguments) -> Result<Invoked, Error> {
        let node = self.0.clone();
        let key: String = arguments.take()?;
        Ok(match method {
            "get" => {
                let version = arguments.take()?;
                Invoked::operation(async move { node.get(&key, version).await })
            }
            "write" => {
                let change = arguments.take()?;
                Invoked::operation(async move { node.write(&key, change).await })
            }
            "writeAll" => {
                let changes = arguments.take()?;
                Invoked::operation(async move { node.write_all(&key, changes).await })
            }
            "list" => Invoked::operation(async move { node.list(&key).await }),
            "history" => Invoked::operation(async move { node.history(&key).await }),
            "watch" => Invoked::value(Handle::new(node.watch(&key))),
            _ => return Err(unknown(method)),
        })
    }
}

impl Methods for Watch {
    fn invoke(&self, method: &str, _: &mut Arguments) -> Result<Invoked, Error> {
        let watch = self.clone();
        Ok(match method {
            "ready" => Invoked::operation(async move { watch.ready().await }),
            "next" => Invoked::operation(async move { watch.next().await }),
            "nextBuffered" => Invoked::value(watch.next_buffered()?),
            "close" => {
                watch.close();
                Invoked::Value(Js::Undefined)
            }
            _ => return Err(unknown(method)),
        })
    }
}

/// The data, the required version, the content type and the lifetime. Without data, it is a deletion.
impl Argument for Change {
    fn of(value: Js) -> Option<Self> {
        let mut parts = Arguments::of(value)?;
        let data: Option<Bytes> = parts.take().ok()?;
        let mut change = data.map_or_else(Self::remove, Self::put);
        if let Some(version) = parts.take().ok()? {
            change = change.if_version(version);
        }
        if let Some(content_type) = parts.take::<Option<String>>().ok()? {
            change = change.content_type(content_type);
        }
        if let Some(ttl) = parts.take().ok()? {
            change = change.expires_after(ttl);
        }
        Some(change)
    }
}

impl From<Kept> for Js {
    fn from(kept: Kept) -> Self {
        Self::object([
            ("data", kept.data.into()),
            ("version", kept.version.into()),
            ("contentType", kept.content_type.into()),
        ])
    }
}

impl From<KeptRow> for Js {
    fn from(row: KeptRow) -> Self {
        Self::object([
            ("target", row.target.into()),
            ("version", row.version.into()),
            ("size", row.size.into()),
            ("time", row.time.into()),
            ("expires", row.expires.into()),
        ])
    }
}

impl From<Update> for Js {
    fn from(update: Update) -> Self {
        let (kind, key, version) = match update.watched {
            Watched::Put { key, version } => ("put", key, version),
            Watched::Delete { key, version } => ("delete", key, version),
            Watched::CaughtUp => return Self::object([("type", "caught-up".into())]),
        };
        let cause =
            update.cause.map(|it| if it == RemovalCause::Expired { "expired" } else { "erased" });
        Self::object([
            ("type", kind.into()),
            ("key", key.into()),
            ("version", version.into()),
            ("data", update.value.into()),
            ("cause", cause.into()),
        ])
    }
}
