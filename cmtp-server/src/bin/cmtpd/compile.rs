//! The child process that compiles a contract for the node.

use std::io::{self, Read, Write};

use cmtp_spec::limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The only argument of the child process.
pub(crate) const ARGUMENT: &str = "--compile-contract";

/// Compiles the module on standard input, and writes machine code to standard output.
///
/// The operating system enforces the limits on CPU time and memory.
pub(crate) fn run() -> anyhow::Result<()> {
    for (resource, limit) in [
        (Resource::Cpu, limits::CONTRACT_COMPILE_TIME),
        (Resource::Data, limits::CONTRACT_COMPILE_MEMORY),
        (Resource::Core, 0),
    ] {
        let limit = Some(limit.min(getrlimit(resource).maximum.unwrap_or(limit)));
        setrlimit(resource, Rlimit { current: limit, maximum: limit })?;
    }
    let mut module = Vec::new();
    io::stdin().read_to_end(&mut module)?;
    io::stdout().write_all(&cmtp_contract::native::compile(&module)?)?;
    Ok(io::stdout().flush()?)
}
