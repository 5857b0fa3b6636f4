//! The connection to a node, and calls.

use cmtp_sdk::{Bytes, Call, ConnectOptions, Response};
use napi::Env;
use napi::bindgen_prelude::{BigInt, Buffer, BufferSlice, External, Unknown};
use napi_derive::napi;

use crate::bridge::{Bound, Bridge};
use crate::events::{Group, Start, Subscription};
use crate::http::Api;
use crate::value::{Js, duration, immediate, time, unsigned};

/// The options of [`connect`].
#[napi(object, object_to_js = false)]
pub struct Settings {
    pub url: Option<String>,
    pub home: Option<String>,
    pub persona: Option<String>,
    pub token: Option<String>,
    pub login: bool,
}

/// The options of [`Node::call`].
#[derive(Default)]
#[napi(object, object_to_js = false)]
pub struct CallOptions {
    pub args: Option<String>,
    pub method: Option<String>,
    pub fields: Option<Vec<Field>>,
    pub timeout: Option<BigInt>,
}

/// A request field.
#[napi(object, object_to_js = false)]
pub struct Field {
    pub name: String,
    pub value: String,
}

/// Connects to a node.
#[napi]
pub fn connect(bridge: &Bridge, settings: Settings) -> u32 {
    let Settings { url, home, persona, token, login } = settings;
    let (home, connections) = (home.map(Into::into), bridge.connections.clone());
    let options = ConnectOptions { url, home, persona, token, login, connections };
    let operations = bridge.operations.clone();
    bridge.operations.start(async move {
        let node = cmtp_sdk::Node::connect(options).await?;
        Ok(Js::handle(Node { bound: operations.bind(node) }))
    })
}

/// See [`cmtp_sdk::Node`].
#[napi]
pub struct Node {
    pub(crate) bound: Bound<cmtp_sdk::Node>,
}

#[napi]
impl Node {
    #[napi]
    pub fn did(&self) -> String {
        self.bound.handle.did()
    }

    #[napi]
    pub fn caller(&self) -> String {
        self.bound.handle.caller()
    }

    #[napi]
    pub fn call(
        &self,
        target: String,
        data: Option<BufferSlice>,
        options: Option<CallOptions>,
    ) -> u32 {
        let CallOptions { args, method, fields, timeout } = options.unwrap_or_default();
        let call = Call {
            target,
            data: data.as_deref().map(Bytes::copy_from_slice),
            args,
            method,
            fields: fields.into_iter().flatten().map(|it| (it.name, it.value)).collect(),
            timeout: timeout.as_ref().map(duration),
        };
        self.bound.start(|node| async move { node.call(call).await })
    }

    #[napi]
    pub fn publish(&self, channel: String, data: BufferSlice, key: Option<String>) -> u32 {
        let data = Bytes::copy_from_slice(&data);
        self.bound.start(|node| async move { node.publish(&channel, data, key).await })
    }

    #[napi]
    pub fn subscribe<'env>(
        &self,
        env: &'env Env,
        channel: String,
        start: Start,
    ) -> napi::Result<Unknown<'env>> {
        let events = self.bound.handle.subscribe(&channel, start.beginning());
        immediate(env, events.map(|it| Js::handle(Subscription { bound: self.bound.with(it) })))
    }

    #[napi]
    pub fn resume<'env>(
        &self,
        env: &'env Env,
        channel: String,
        sequence: BigInt,
        at: Option<BigInt>,
    ) -> napi::Result<Unknown<'env>> {
        let events = self.bound.handle.resume(&channel, unsigned(&sequence), at.as_ref().map(time));
        immediate(env, events.map(|it| Js::handle(Subscription { bound: self.bound.with(it) })))
    }

    #[napi]
    pub fn group<'env>(
        &self,
        env: &'env Env,
        channel: String,
        name: String,
    ) -> napi::Result<Unknown<'env>> {
        let group = self.bound.handle.group(&channel, &name);
        immediate(env, group.map(|it| Js::handle(Group { bound: self.bound.with(it) })))
    }

    #[napi]
    pub fn api<'env>(
        &self,
        env: &'env Env,
        name: String,
        proofs: Option<String>,
        tsa: Option<String>,
        witnesses: Option<String>,
    ) -> napi::Result<Unknown<'env>> {
        let options = cmtp_sdk::ApiOptions {
            proofs: proofs.map(Into::into),
            tsa,
            witnesses: witnesses.map(Into::into),
        };
        let api = self.bound.handle.api_with(&name, options);
        immediate(env, api.map(|it| Js::handle(Api { bound: self.bound.with(it) })))
    }

    #[napi]
    pub fn at_peer(&self, peer: String) -> u32 {
        let operations = self.bound.operations.clone();
        self.bound.start(|node| async move {
            Ok(Js::handle(Self { bound: operations.bind(node.at_peer(&peer).await?) }))
        })
    }

    #[napi]
    pub fn close(&self) -> u32 {
        self.bound.start(|node| async move {
            node.close().await;
            Ok(())
        })
    }
}

/// Returns the message id of a response's request.
#[napi]
pub fn response_id(response: &External<Response>) -> String {
    response.id()
}

/// Returns the name and value of each field.
#[napi]
pub fn response_fields(response: &External<Response>) -> Vec<Vec<String>> {
    response.fields().into_iter().map(|(name, value)| vec![name, value]).collect()
}

/// Encodes the proof.
#[napi]
pub fn response_proof(response: &External<Response>) -> Buffer {
    response.proof().into()
}
