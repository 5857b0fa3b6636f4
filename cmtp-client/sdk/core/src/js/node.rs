//! The connection to a node, and calls.

use crate::call::Call;
use crate::error::Error;
use crate::js::names::Names;
use crate::js::state::State;
use crate::js::{Arguments, Handle, Invoked, Js, Methods};
use crate::node::Node;
use crate::platform;

impl Methods for Node {
    fn invoke(&self, method: &str, arguments: &mut Arguments) -> Result<Invoked, Error> {
        let node = self.clone();
        Ok(match method {
            "call" => {
                let call = Call {
                    target: arguments.take()?,
                    data: arguments.take()?,
                    args: arguments.take()?,
                    method: arguments.take()?,
                    fields: arguments.take::<Option<_>>()?.unwrap_or_default(),
                    timeout: arguments.take()?,
                };
                Invoked::operation(async move { node.call(call).await })
            }
            "did" => Invoked::value(node.did()),
            "caller" => Invoked::value(node.caller()),
            "state" => Invoked::value(Handle::new(State(node))),
            "names" => Invoked::value(Handle::new(Names(node))),
            "publish" => {
                let channel: String = arguments.take()?;
                let data = arguments.take()?;
                let key = arguments.take()?;
                Invoked::operation(async move { node.publish(&channel, data, key).await })
            }
            "publishAll" => {
                let channel: String = arguments.take()?;
                let events = arguments.take()?;
                let key = arguments.take()?;
                Invoked::operation(async move { node.publish_all(&channel, events, key).await })
            }
            "subscribe" => {
                let channel: String = arguments.take()?;
                Invoked::value(Handle::new(node.subscribe(&channel, arguments.take()?)?))
            }
            "resume" => {
                let channel: String = arguments.take()?;
                let events = node.resume(&channel, arguments.take()?, arguments.take()?)?;
                Invoked::value(Handle::new(events))
            }
            "group" => {
                let channel: String = arguments.take()?;
                let name: String = arguments.take()?;
                Invoked::value(Handle::new(node.group(&channel, &name)?))
            }
            "atPeer" => {
                let peer: String = arguments.take()?;
                Invoked::operation(async move { node.at_peer(&peer).await })
            }
            "close" => Invoked::operation(async move {
                node.close().await;
                Ok(())
            }),
            _ => platform::invoke(self, method, arguments)?,
        })
    }
}

impl From<Node> for Js {
    fn from(node: Node) -> Self {
        Handle::new(node).into()
    }
}
