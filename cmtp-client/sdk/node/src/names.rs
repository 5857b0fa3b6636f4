//! The Registrar. Its records pass as JSON.

use cmtp_sdk::NameAction;
use napi_derive::napi;

use crate::bridge::Bound;
use crate::node::Node;

/// The name methods of [`cmtp_sdk::Node`].
#[napi]
pub struct Names {
    bound: Bound<cmtp_sdk::Node>,
}

#[napi]
impl Names {
    #[napi(constructor)]
    pub fn new(node: &Node) -> Self {
        Self { bound: node.bound.clone() }
    }

    #[napi]
    pub fn register(&self, name: String, target: String) -> u32 {
        self.act(name, NameAction::Register(target))
    }

    #[napi]
    pub fn whois(&self, name: String) -> u32 {
        self.act(name, NameAction::Whois)
    }

    #[napi]
    pub fn renew(&self, name: String) -> u32 {
        self.act(name, NameAction::Renew)
    }

    #[napi]
    pub fn transfer(&self, name: String, owner: String) -> u32 {
        self.act(name, NameAction::Transfer(owner))
    }

    #[napi]
    pub fn release(&self, name: String) -> u32 {
        self.act(name, NameAction::Release)
    }

    #[napi]
    pub fn list(&self) -> u32 {
        self.bound.start(|node| async move {
            Ok(node.names().await?.iter().map(ToString::to_string).collect::<Vec<_>>())
        })
    }

    fn act(&self, name: String, action: NameAction) -> u32 {
        self.bound.start(|node| async move { Ok(node.name(&name, action).await?.to_string()) })
    }
}
