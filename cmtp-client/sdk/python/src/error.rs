//! Conversion of errors to the classes in `cmtp/_errors.py`.

use cmtp_sdk::Error;
use pyo3::prelude::*;

use crate::response::Response;

/// Converts an error. The calling thread must be Python's.
pub(crate) fn to_python(error: Error) -> PyErr {
    let Error { kind, message, status, remedy, retry_after, response, published } = error;
    let response = response.map(|response| Response(*response));
    Python::attach(|py| {
        let arguments = (kind.as_str(), message, status, remedy, retry_after, response, published);
        let created = py.import("cmtp._errors").and_then(|it| it.call_method1("create", arguments));
        created.map_or_else(|failure| failure, PyErr::from_value)
    })
}

/// Converts an error of offline verification.
pub(crate) fn of_proof(py: Python<'_>, error: cmtp_view::ProofError) -> PyErr {
    let arguments = (error.reason.as_str(), error.message);
    let created = py.import("cmtp._errors").and_then(|it| it.call_method1("of_proof", arguments));
    created.map_or_else(|failure| failure, PyErr::from_value)
}
