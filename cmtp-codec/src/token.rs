//! Parsing of JWTs: a [`NodeToken`] is a node's own, and an [`OutsideToken`] an identity provider's.
//!
//! This module checks only the form of a token. Verify the signature and the period of validity
//! before you act on a claim.

mod issuer;
mod json;
mod node;
mod outside;

pub use self::issuer::issuer_in;
pub use self::json::json_object;
pub use self::node::{Claims, NodeToken, NodeTokenError};
pub use self::outside::{OutsideToken, OutsideTokenError};
