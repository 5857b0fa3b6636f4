//! An empty crate that turns on features of indirect dependencies. `Cargo.toml` gives the reason.
