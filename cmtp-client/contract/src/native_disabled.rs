//! Stands for the engine wasmtime in a build without the feature of that name.

use cmtp_spec::Status;

use crate::engine::Program;
use crate::stop::Stop;

/// Whether this build has the engine.
pub const IS_BUILT: bool = false;

/// Makes no machine code.
///
/// # Errors
/// Always.
pub fn compile(_module: &[u8]) -> Result<Vec<u8>, Stop> {
    Err(missing())
}

/// Loads nothing.
///
/// # Errors
/// Always.
pub fn load(_module: &[u8], _argument: &str) -> Result<Program, Stop> {
    Err(missing())
}

fn missing() -> Stop {
    Stop::new(Status::NOT_IMPLEMENTED, "this build has no compiler; add --features wasmtime")
}
