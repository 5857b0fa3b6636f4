//! Converts values from and to the page's JavaScript.

use cmtp_sdk::js::{self, Js};
use cmtp_sdk::{Bytes, Response};
use js_sys::{Array, Object, Reflect, Uint8Array};
use wasm_bindgen::prelude::*;

use crate::host::host;

/// See [`js::Handle`].
#[wasm_bindgen]
pub struct Handle(pub(crate) js::Handle);

/// Converts arguments that `lib/shared/arguments.js` has checked.
pub(crate) fn arguments(values: &Array) -> Vec<Js> {
    values.iter().map(argument).collect()
}

fn argument(value: JsValue) -> Js {
    if let Some(text) = value.as_string() {
        Js::Text(text)
    } else if let Some(bytes) = value.dyn_ref::<Uint8Array>() {
        Js::Bytes(bytes.to_vec().into())
    } else if let Some(values) = value.dyn_ref::<Array>() {
        Js::List(arguments(values))
    } else if value.is_undefined() {
        Js::Undefined
    } else {
        // No method takes a `Bool`, so any other value is rejected.
        u64::try_from(value).map_or(Js::Bool(false), Js::BigInt)
    }
}

pub(crate) fn result(value: Js) -> JsValue {
    match value {
        Js::Undefined => JsValue::UNDEFINED,
        Js::Bool(value) => value.into(),
        Js::Number(value) => value.into(),
        Js::BigInt(value) => value.into(),
        Js::Text(value) => value.into(),
        Js::Bytes(value) => host().copy(&value),
        Js::List(items) => items.into_iter().map(result).collect::<Array>().into(),
        Js::Object(properties) => {
            let object = Object::new();
            for (name, value) in properties {
                Reflect::set(&object, &name.into(), &result(value)).unwrap_throw();
            }
            object.into()
        }
        Js::Response(response) => result(parts(&response)),
        Js::Handle(handle) => Handle(handle).into(),
    }
}

/// Converts all of a response at once. The garbage collector would not see the memory behind a
/// handle, and a module's memory never shrinks.
fn parts(response: &Response) -> Js {
    let fields =
        Vec::from_iter(response.fields().into_iter().map(|(name, value)| vec![name, value]));
    let details = Js::object([
        ("id", response.id().into()),
        ("fields", fields.into()),
        ("proof", Bytes::from(response.proof()).into()),
    ]);
    Js::List(vec![response.status().into(), response.body().into(), details])
}
