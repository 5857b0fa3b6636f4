//! Verification that needs no connection and no runtime.

use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use cmtp_view::{ProofOptions, ProofSummary};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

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
type Summary<'py> = (String, Option<Bound<'py, PyBytes>>, Option<Bound<'py, PyBytes>>);

/// Verifies the saved exchange in a binary file object.
#[pyfunction]
pub(crate) fn verify_proof<'py>(
    py: Python<'py>,
    file: &Bound<'py, PyAny>,
    options: Options,
) -> PyResult<Summary<'py>> {
    let Options { node, peer, key_list, asked, method, data, fields, id, by } = options;
    let options = ProofOptions { node, peer, key_list, asked, method, data, fields, id, by };
    let file = read_all(file)?;
    let verified = py.detach(|| cmtp_view::verify_proof(file, &options));
    let ProofSummary { json, request, body } = verified.map_err(|it| error::of_proof(py, it))?;
    // The request comes first, because it may be all that still holds the file's memory.
    let [request, body] = [request, body].map(|part| part.map(|it| PyBytes::new(py, &it)));
    Ok((json.to_string(), request, body))
}

/// Reads in pieces, so that Python does not hold the file too.
fn read_all(file: &Bound<'_, PyAny>) -> PyResult<Vec<u8>> {
    let mut all = Vec::new();
    loop {
        let read = file.call_method1("read", (PIECE,))?;
        let piece = read.cast::<PyBytes>()?.as_bytes();
        if piece.is_empty() {
            return Ok(all);
        }
        all.extend_from_slice(piece);
    }
}

/// Returns whether `signature` is a valid Ed25519 signature of `message`.
#[pyfunction]
pub(crate) fn verify_ed25519(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    // The library would parse a key of another length as DER.
    public_key.len() == 32
        && UnparsedPublicKey::new(&ED25519, public_key).verify(message, signature).is_ok()
}

const PIECE: usize = 64 << 10;
