//! Responses and proofs.

use std::path::PathBuf;

use pyo3::prelude::*;
use pyo3::types::PyBytes;

/// A verified response. It is plain data, and stays valid after a `fork`.
#[pyclass(frozen, module = "cmtp._native")]
pub(crate) struct Response(pub(crate) cmtp_sdk::Response);

#[pymethods]
impl Response {
    fn status(&self) -> u16 {
        self.0.status()
    }

    fn body<'py>(&self, py: Python<'py>) -> Bound<'py, PyBytes> {
        PyBytes::new(py, &self.0.body())
    }

    fn fields(&self) -> Vec<(String, String)> {
        self.0.fields()
    }

    fn id(&self) -> String {
        self.0.id()
    }

    fn proof(&self) -> Vec<u8> {
        self.0.proof()
    }
}

/// Writes a proof atomically.
#[pyfunction]
pub(crate) fn save(py: Python<'_>, path: PathBuf, proof: &[u8]) -> PyResult<()> {
    py.detach(|| cmtp_sdk::save(&path, proof)).map_err(|error| {
        let message = format!("can't save the proof to {}: {error}", path.display());
        std::io::Error::new(error.kind(), message).into()
    })
}
