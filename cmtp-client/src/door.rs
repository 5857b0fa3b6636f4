//! The door: an HTTP gateway to a node.
//!
//! The door signs each HTTP request with its own identity and verifies the node's response. It does
//! not listen: serve [`Gateway::router`] on a listener that only trusted programs can reach.
//!
//! Start from [`Gateway`] and [`GatewayConfig`]. [`Scope`] limits the targets that clients may
//! call.

mod gateway;
mod guard;
mod location;
mod problem;
mod recent;
mod request;
mod response;
mod scope;
mod target;
mod warnings;

pub use self::gateway::{Gateway, GatewayConfig};
pub use self::guard::guard;
pub use self::problem::http_status;
pub use self::recent::{Exchange, Recent};
pub use self::scope::Scope;
