//! Runs operations on the page's event loop, and reports their results.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic;

use cmtp_sdk::js::{Invoked, Js, Operation};
use cmtp_sdk::{ConnectOptions, Node};
use futures::future::{AbortHandle, abortable};
use js_sys::Array;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::spawn_local;

use crate::host::{self, Host, host, warn};
use crate::key::Key;
use crate::value::{self, Handle};

#[derive(Default)]
struct Operations {
    last: u32,
    running: BTreeMap<u32, AbortHandle>,
}

thread_local! {
    static OPERATIONS: RefCell<Operations> = RefCell::default();
}

/// Prepares the module.
#[wasm_bindgen]
pub fn start(functions: Host) {
    host::set(functions);
    // A panic drops nothing here, so no promise would settle.
    panic::set_hook(Box::new(|panic| host().crash(&panic.to_string())));
}

/// Connects to a node, and returns the number of that operation.
#[wasm_bindgen]
pub fn connect(url: String, key: Key, token: Option<String>, login: bool) -> u32 {
    let identity = key.into_identity();
    let notify = |notice: &str| warn(&format!("cmtp: {notice}"));
    spawn(Box::pin(async move {
        let options = ConnectOptions { url, identity: identity?, token, login, notify };
        Ok(Node::connect(options).await?.into())
    }))
}

/// Accepts the current log of a node. Returns the text of an error.
#[wasm_bindgen(js_name = acceptLog)]
pub fn accept_log(did: &str) -> Option<String> {
    Node::accept_log(did).err().map(|error| error.to_string())
}

/// Calls a method. Returns the number of its operation, or an object with `value` or `error`.
#[wasm_bindgen]
pub fn invoke(handle: &Handle, method: &str, arguments: &Array) -> JsValue {
    value::result(match handle.0.invoke(method, value::arguments(arguments)) {
        Ok(Invoked::Operation(work)) => Js::Number(spawn(work).into()),
        Ok(Invoked::Value(value)) => Js::object([("value", value)]),
        Err(error) => Js::object([("error", error.into())]),
    })
}

/// Stops an operation.
#[wasm_bindgen]
pub fn cancel(operation: u32) {
    if let Some(task) = OPERATIONS.with_borrow_mut(|it| it.running.remove(&operation)) {
        task.abort();
    }
}

fn spawn(work: Operation) -> u32 {
    let (work, task) = abortable(work);
    let number = OPERATIONS.with_borrow_mut(|operations| {
        operations.last = operations.last.wrapping_add(1);
        operations.running.insert(operations.last, task);
        operations.last
    });
    spawn_local(async move {
        let Ok(result) = work.await else { return };
        OPERATIONS.with_borrow_mut(|operations| operations.running.remove(&number));
        host().settle(number, result.is_ok(), value::result(result.unwrap_or_else(Js::from)));
    });
    number
}
