//! What the node proves, and what it erases.

pub(crate) mod destroy;
pub(crate) mod erase;
pub(crate) mod log;
pub(crate) mod retention;
