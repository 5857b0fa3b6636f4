//! The Registrar. Its records pass as JSON.

use cmtp_client::NameAction;

use crate::error::Error;
use crate::js::{Arguments, Invoked, Methods, unknown};
use crate::node::Node;

/// The name methods of a node.
pub(super) struct Names(pub(super) Node);

impl Methods for Names {
    fn invoke(&self, method: &str, arguments: &mut Arguments) -> Result<Invoked, Error> {
        let node = self.0.clone();
        if method == "list" {
            return Ok(Invoked::operation(async move {
                Ok(node.names().await?.iter().map(ToString::to_string).collect::<Vec<_>>())
            }));
        }
        let name: String = arguments.take()?;
        let action = match method {
            "register" => NameAction::Register(arguments.take()?),
            "whois" => NameAction::Whois,
            "renew" => NameAction::Renew,
            "transfer" => NameAction::Transfer(arguments.take()?),
            "release" => NameAction::Release,
            _ => return Err(unknown(method)),
        };
        Ok(Invoked::operation(async move { Ok(node.name(&name, action).await?.to_string()) }))
    }
}
