//! Converts values from and to Node.js.

use cmtp_sdk::js::{self, Js};
use cmtp_sdk::{Bytes, Response};
use napi::bindgen_prelude::{
    BigInt, Buffer, BufferSlice, External, FromNapiValue, Object, ToNapiValue, Unknown,
};
use napi::{Env, JsValue, ValueType};
use napi_derive::napi;

/// See [`js::Handle`].
#[napi]
pub struct Handle {
    pub(crate) inner: js::Handle,
}

/// Converts an argument that `lib/arguments.js` has checked.
fn argument(value: Unknown<'_>) -> napi::Result<Js> {
    Ok(match value.get_type()? {
        ValueType::Undefined => Js::Undefined,
        ValueType::String => Js::Text(String::from_unknown(value)?),
        ValueType::BigInt => Js::BigInt(BigInt::from_unknown(value)?.get_u64().1),
        _ if value.is_array()? => Js::List(arguments(Vec::from_unknown(value)?)?),
        _ => Js::Bytes(Bytes::copy_from_slice(&BufferSlice::from_unknown(value)?)),
    })
}

pub(crate) fn arguments(values: Vec<Unknown<'_>>) -> napi::Result<Vec<Js>> {
    values.into_iter().map(argument).collect()
}

pub(crate) fn result(value: Js, env: &Env) -> napi::Result<Unknown<'_>> {
    match value {
        Js::Undefined => ().into_unknown(env),
        Js::Bool(value) => value.into_unknown(env),
        Js::Number(value) => value.into_unknown(env),
        Js::BigInt(value) => BigInt::from(value).into_unknown(env),
        Js::Text(value) => value.into_unknown(env),
        Js::Bytes(value) => BufferSlice::copy_from(env, value)?.into_unknown(env),
        Js::List(items) => {
            let items = items.into_iter().map(|item| result(item, env));
            items.collect::<napi::Result<Vec<_>>>()?.into_unknown(env)
        }
        Js::Object(properties) => {
            let mut object = Object::new(env)?;
            for (name, value) in properties {
                object.set(name, result(value, env)?)?;
            }
            object.into_unknown(env)
        }
        // Most callers need only the status and the body, so the rest is read on demand.
        Js::Response(response) => {
            let status = result(response.status().into(), env)?;
            let body = response.body();
            // The garbage collector can't see the memory behind a handle.
            let rest = External::new_with_size_hint(*response, body.len() + LAYERS_BYTES);
            vec![status, result(body.into(), env)?, rest.into_unknown(env)?].into_unknown(env)
        }
        Js::Handle(inner) => Handle { inner }.into_unknown(env),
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

/// An estimate of the memory that a response needs besides its body.
const LAYERS_BYTES: usize = 2048;
