//! The JavaScript functions that this module calls.

use std::cell::OnceCell;

use wasm_bindgen::prelude::*;

#[wasm_bindgen]
extern "C" {
    /// The functions of `lib/library.js`.
    #[derive(Clone)]
    pub type Host;

    #[wasm_bindgen(method)]
    pub(crate) fn settle(this: &Host, operation: u32, is_ok: bool, value: JsValue);

    #[wasm_bindgen(method)]
    pub(crate) fn crash(this: &Host, message: &str);

    #[wasm_bindgen(method)]
    pub(crate) fn copy(this: &Host, view: &[u8]) -> JsValue;

    #[wasm_bindgen(js_namespace = console)]
    pub(crate) fn warn(message: &str);
}

thread_local! {
    static HOST: OnceCell<Host> = const { OnceCell::new() };
}

pub(crate) fn set(host: Host) {
    HOST.with(|cell| drop(cell.set(host)));
}

/// Returns the host. JavaScript sets it before it calls anything else.
pub(crate) fn host() -> Host {
    HOST.with(|cell| cell.get().cloned()).unwrap_throw()
}
