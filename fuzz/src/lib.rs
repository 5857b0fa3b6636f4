//! Properties of the parsers that must be true for any input. Each is a plain function that panics
//! on a violation.
//!
//! This library generates no inputs. `fuzz_targets/` passes them in from libFuzzer. On stable,
//! `tests/tests/fuzz_replay.rs` passes in the seeds of `seeds.py` and the files in `regressions/`.
//!
//! Start with [`message`] (stream bytes), [`answer`] (a whole exchange), [`stored`] (file bytes),
//! [`audit`] (a journal), [`envelope`] (NATS bytes) or [`mesh`] (forwarded messages). [`chain`]
//! builds its own messages.
#![forbid(unsafe_code)]

mod answer;
mod api;
mod audit;
mod bloom;
mod body;
mod chain;
mod claim;
mod envelope;
mod filter;
mod fqmn;
mod inline;
mod input;
mod listed;
mod mask;
mod mcp;
mod mesh;
mod message;
mod node;
mod record;
mod round_trip;
mod routers;
mod signature;
mod stored;
mod summary;
mod timestamp;
mod token;
mod tunnel;

pub use crate::answer::answer;
pub use crate::api::api;
pub use crate::audit::audit;
pub use crate::body::body;
pub use crate::chain::chain;
pub use crate::claim::claim;
pub use crate::envelope::envelope;
pub use crate::filter::filter;
pub use crate::fqmn::fqmn;
pub use crate::inline::inline;
pub use crate::input::input;
pub use crate::listed::listed;
pub use crate::mask::mask;
pub use crate::mcp::{mcp, mcp_reading};
pub use crate::mesh::mesh;
pub use crate::message::message;
pub use crate::record::record;
pub use crate::round_trip::round_trip;
pub use crate::signature::signature;
pub use crate::stored::stored;
pub use crate::summary::{summary, summary_calls};
pub use crate::timestamp::timestamp;
pub use crate::token::token;
pub use crate::tunnel::tunnel;
