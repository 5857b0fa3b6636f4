//! The process in which a node has a contract compiled.

use std::io::{self, Read, Write};

use cmtp_spec::limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The whole of its command line.
pub(crate) const ARGUMENT: &str = "--compile-contract";

/// From a module on the input to machine code on the output. The system ends it at its limits.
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
