//! Stub for builds without the `wasmtime` feature.

use cmtp_spec::Status;

use crate::engine::Program;
use crate::stop::Stop;

/// Whether this build has the engine.
pub const IS_BUILT: bool = false;

/// Fails, because this build has no compiler.
///
/// # Errors
/// Always.
pub fn compile(_module: &[u8]) -> Result<Vec<u8>, Stop> {
    Err(missing())
}

/// Fails, because this build can't run machine code.
///
/// # Errors
/// Always.
pub fn load(_module: &[u8], _argument: &str) -> Result<Program, Stop> {
    Err(missing())
}

fn missing() -> Stop {
    Stop::new(Status::NOT_IMPLEMENTED, "this build has no compiler; add --features wasmtime")
}
