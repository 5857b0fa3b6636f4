//! Contracts. Their messages, settings and records pass as JSON.

use cmtp_sdk::{Bytes, ContractAction};
use napi::bindgen_prelude::BufferSlice;
use napi_derive::napi;

use crate::bridge::Bound;
use crate::node::Node;

/// The contract methods of [`cmtp_sdk::Node`].
#[napi]
pub struct Contracts {
    bound: Bound<cmtp_sdk::Node>,
}

#[napi]
impl Contracts {
    #[napi(constructor)]
    pub fn new(node: &Node) -> Self {
        Self { bound: node.bound.clone() }
    }

    #[napi]
    pub fn call(&self, name: String, message: String) -> u32 {
        self.bound.start(|node| async move { node.call_contract(&name, &message).await })
    }

    #[napi]
    pub fn query(&self, name: String, message: String) -> u32 {
        self.bound.start(|node| async move { node.query_contract(&name, &message).await })
    }

    #[napi]
    pub fn deploy(&self, name: String, module: BufferSlice, settings: String) -> u32 {
        let module = Bytes::copy_from_slice(&module);
        self.bound.start(|node| async move {
            Ok(node.deploy(&name, module, &settings).await?.to_string())
        })
    }

    #[napi]
    pub fn upgrade(&self, name: String, module: BufferSlice, settings: String) -> u32 {
        let module = Bytes::copy_from_slice(&module);
        self.bound.start(|node| async move {
            Ok(node.upgrade(&name, module, &settings).await?.to_string())
        })
    }

    #[napi]
    pub fn info(&self, name: String) -> u32 {
        self.manage(name, ContractAction::Info)
    }

    #[napi]
    pub fn pause(&self, name: String) -> u32 {
        self.manage(name, ContractAction::Pause)
    }

    #[napi]
    pub fn resume(&self, name: String) -> u32 {
        self.manage(name, ContractAction::Resume)
    }

    #[napi]
    pub fn list(&self) -> u32 {
        self.bound.start(|node| async move { node.contracts().await })
    }

    fn manage(&self, name: String, action: ContractAction) -> u32 {
        self.bound
            .start(|node| async move { Ok(node.manage_contract(&name, action).await?.to_string()) })
    }
}
