//! The `call` message of the handshake. From version 1, it also says how to obtain a provider's token.

use cmtp_spec::limits;
use serde::{Deserialize, Serialize};

use super::messages::{Message, Random, check_safe_integers, did};
use crate::key::PublicKey;
use crate::object::{non_null_object, objects};

/// The `call` message of version 0 or 1, in which the node lists its requirements.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// The highest version that both sides support.
    pub version: u64,
    /// The node's root key.
    #[serde(with = "did")]
    pub node: PublicKey,
    /// The node's nonce.
    pub nonce: Random,
    /// The items that the node requests.
    #[serde(deserialize_with = "objects")]
    pub asks: Vec<Ask>,
}

/// An item that the node requests from the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ask {
    /// `recovery`, or `issuer:NAME`.
    pub what: String,
    /// Whether the item is required for a session.
    pub required: bool,
    /// The session to run, if the provider is an IRMA server.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "non_null_object"
    )]
    pub irma: Option<IrmaSession>,
    /// The provider's device flow, if the node offers it.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "non_null_object"
    )]
    pub device: Option<DeviceFlow>,
}

/// A signature session that the client starts at an IRMA server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IrmaSession {
    /// The server's base URL.
    pub url: String,
    /// The session request, a JWT that the node signed.
    pub request: String,
}

/// The parameters of an OAuth device flow (RFC 8628).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceFlow {
    /// The provider's issuer URL.
    pub iss: String,
    /// The OAuth client ID.
    pub client: String,
    /// The OAuth scopes to request, separated by spaces.
    pub scope: String,
    /// Whether the ID token must have the persona's nonce.
    pub bound: bool,
}

impl Ask {
    /// Creates an ask that is valid in every version.
    pub const fn new(what: String, required: bool) -> Self {
        Self { what, required, irma: None, device: None }
    }

    /// Returns whether the ask needs version 1.
    pub const fn has_flow(&self) -> bool {
        self.irma.is_some() || self.device.is_some()
    }
}

impl Message for Call {
    fn check(&self) -> Result<(), &'static str> {
        // [SES-23] A client MUST reject both members in one ask, and either in version 0.
        if self.asks.iter().any(|ask| ask.irma.is_some() && ask.device.is_some()) {
            return Err("asks: expected either irma or device");
        }
        if self.version == 0 && self.asks.iter().any(Ask::has_flow) {
            return Err("asks: irma and device need version 1");
        }
        match self.asks.len() as u64 {
            0..=limits::SESSION_ASKS_MAX => check_safe_integers(&[self.version]),
            _ => Err("asks: too many"),
        }
    }
}
