//! Verification that needs no connection and no runtime.

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use cmtp_view::{ProofOptions, ProofSummary};
use pyo3::prelude::*;

use crate::error;

/// The keyword arguments of `cmtp.verify`.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Options {
    node: String,
    peer: Option<String>,
    key_list: Option<Vec<u8>>,
    asked: Option<String>,
    method: Option<String>,
    data: Option<Vec<u8>>,
    fields: Vec<(String, String)>,
    id: Option<String>,
    by: Option<String>,
}

/// The summary as JSON, the request's body and the response's.
type Summary = (String, Option<Vec<u8>>, Option<Vec<u8>>);

/// Verifies a saved exchange.
#[pyfunction]
pub(crate) fn verify_proof(py: Python<'_>, file: &[u8], options: Options) -> PyResult<Summary> {
    let Options { node, peer, key_list, asked, method, data, fields, id, by } = options;
    let options = ProofOptions { node, peer, key_list, asked, method, data, fields, id, by };
    let verified = py.detach(|| cmtp_view::verify_proof(file.to_vec(), &options));
    let ProofSummary { json, request, body } = verified.map_err(|it| error::of_proof(py, it))?;
    Ok((json.to_string(), request.map(Vec::from), body.map(Vec::from)))
}

/// Returns whether `signature` is a valid Ed25519 signature of `message`.
#[pyfunction]
pub(crate) fn verify_ed25519(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    // The library would parse a key of another length as DER.
    public_key.len() == 32
        && UnparsedPublicKey::new(&ED25519, public_key).verify(message, signature).is_ok()
}
