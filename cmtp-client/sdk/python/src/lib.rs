//! `cmtp._native`, the native part of the Python package. `cmtp/_native.pyi` has its types.
//!
//! It only converts values for `cmtp-sdk`. Its threads never take the GIL: each method starts an
//! `Operation`, whose result a Python thread collects. The public interface is written in Python.

mod error;
mod events;
mod http;
mod node;
mod operation;
mod queue;
mod response;
mod runtime;
mod stream;
mod verify;

use pyo3::prelude::*;

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("VERSION", env!("CARGO_PKG_VERSION"))?;
    module.add_class::<events::Group>()?;
    module.add_class::<http::Api>()?;
    module.add_class::<http::StoredProof>()?;
    module.add_class::<node::Node>()?;
    module.add_class::<operation::Operation>()?;
    module.add_class::<queue::Queue>()?;
    module.add_class::<response::Response>()?;
    module.add_class::<stream::Stream>()?;
    module.add_function(wrap_pyfunction!(node::close_all, module)?)?;
    module.add_function(wrap_pyfunction!(node::connect, module)?)?;
    module.add_function(wrap_pyfunction!(response::save, module)?)?;
    module.add_function(wrap_pyfunction!(verify::verify_ed25519, module)?)?;
    module.add_function(wrap_pyfunction!(verify::verify_proof, module)?)
}
