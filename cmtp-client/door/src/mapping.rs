//! The mapping between HTTP and CMTP: [`api`] for one API, and [`targets`] for all targets of a node.

pub(super) mod api;
pub(super) mod grpc;
pub(super) mod headers;
pub(super) mod https;
pub(super) mod inline;
mod location;
pub(super) mod mcp;
pub(super) mod reflection;
mod request;
pub(super) mod responder;
mod response;
mod stream;
mod target;
pub(super) mod targets;
