//! HTTP requests to an API, for the transports.

use std::path::PathBuf;

use cmtp_sdk::{Bytes, HttpRequest, HttpResponse};
use pyo3::prelude::*;

use crate::operation::Operation;
use crate::runtime::Local;
use crate::stream::{Source, Stream};

/// An API of the node.
#[pyclass(frozen, module = "cmtp._native")]
pub(crate) struct Api(pub(crate) Local<cmtp_sdk::Api>);

/// The proof of an API call.
#[pyclass(frozen, module = "cmtp._native")]
pub(crate) struct StoredProof {
    #[pyo3(get)]
    id: String,
    #[pyo3(get)]
    path: PathBuf,
    proof: Local<cmtp_sdk::StoredProof>,
}

#[pymethods]
impl Api {
    fn connect(&self) -> PyResult<Operation> {
        self.0.start(|api| async move { api.connect().await })
    }

    /// Yields the status, the headers, the body and the proof.
    fn send(
        &self,
        method: String,
        url: String,
        headers: Vec<(String, Vec<u8>)>,
        body: &[u8],
    ) -> PyResult<Operation> {
        let headers = headers.into_iter().map(|(name, value)| (name, value.into())).collect();
        let request = HttpRequest { method, url, headers, body: Bytes::copy_from_slice(body) };
        let runtime = self.0.runtime();
        self.0.start(|api| async move {
            let HttpResponse { status, headers, body, proof } = api.send(request).await?;
            let headers: Vec<(String, Vec<u8>)> =
                headers.into_iter().map(|(name, value)| (name, value.into())).collect();
            let proof = proof.map(|proof| StoredProof {
                id: proof.id(),
                path: proof.path(),
                proof: Local::new(proof, runtime),
            });
            Ok((status, headers, Stream(Local::new(Source::Body(body), runtime)), proof))
        })
    }
}

#[pymethods]
impl StoredProof {
    fn read(&self) -> PyResult<Operation> {
        self.proof.start(|proof| async move { proof.read().await })
    }
}
