//! Offline verification, which needs no runtime.

use std::fs::File;
use std::io::Read;

use cmtp_sdk::js::Js;
use napi::Env;
use napi::bindgen_prelude::{BufferSlice, FromNapiValue, Unknown};
use napi_derive::napi;

use crate::value::result;

/// Passes `parts`, followed by the file at `path`, to [`cmtp_view::verify_packed`]. The first part has the options.
///
/// Returns an array of the JSON, the request's body and the response's.
#[napi]
pub fn verify<'env>(
    env: &'env Env,
    parts: Vec<Unknown<'_>>,
    path: Option<String>,
) -> napi::Result<Unknown<'env>> {
    let mut input = Vec::new();
    let mut options = None;
    for part in parts {
        input.extend_from_slice(&BufferSlice::from_unknown(part)?);
        options.get_or_insert(input.len());
    }
    if let Some(path) = path {
        File::open(path)?.read_to_end(&mut input)?;
    }
    let (json, bodies) = cmtp_view::verify_packed(input, options.unwrap_or_default());
    let [request, body] = bodies.map(|it| it.map_or(Js::Undefined, Js::Bytes));
    result(Js::List(vec![Js::Text(json), request, body]), env)
}
