//! The sessions of an MCP server, each of which belongs to the caller who has opened it.
//!
//! The node checks the credentials, so the server itself cannot tell one agent from another.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use cmtp_codec::Digest;
use cmtp_codec::http::{ApiName, with_hyphens};
use data_encoding::HEXLOWER;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};

use crate::node_keys::NodeKeys;
use crate::refusal::Refusal;
use crate::upstream::fields::bad;
use crate::upstream::http::mcp::Tasks;

/// The key that binds the sessions and tasks of one route to their owners.
pub(in crate::upstream::http) struct SessionKey(hmac::Key);

/// One caller's access to the sessions of a route.
pub(in crate::upstream::http) struct Owner(hmac::Key);

impl SessionKey {
    /// The key is the same on all members of a cluster or a fleet, and after a restart.
    pub(in crate::upstream::http) fn new(keys: &NodeKeys, api: &ApiName) -> Self {
        let secret = keys.fleet_link_secret().unwrap_or_else(|| keys.link_secret());
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        Self(derive(&key, format!("mcp sessions of {api}").as_bytes()))
    }

    /// `caller` is a user's ID, or the key of a caller without a user.
    pub(in crate::upstream::http) fn owner(&self, caller: &[u8]) -> Owner {
        Owner(derive(&self.0, caller))
    }

    /// Returns the same caller's access to tasks. No user's ID has a zero byte.
    pub(in crate::upstream::http) fn tasks(&self, caller: &[u8]) -> Tasks {
        let key = derive(&self.0, b"\0tasks");
        Tasks { route: derive(&key, b""), caller: derive(&key, &[b"of ", caller].concat()) }
    }
}

impl Owner {
    /// [MCP-11] Restores the server's own ID in a request. Returns a name for that session, if there is one.
    pub(super) fn check(&self, headers: &mut HeaderMap) -> Result<Option<Digest>, Refusal> {
        let mut sent = headers.iter().filter(|(name, _)| with_hyphens(name.as_str()) == SESSION);
        let value = match (sent.next(), sent.next()) {
            (None, _) => return Ok(None),
            (Some((name, value)), None) if name == SESSION => value.as_bytes(),
            _ => return Err(bad("send mcp-session-id once, and in that spelling")),
        };
        let id = value.len().checked_sub(SUFFIX_LENGTH).map(|length| &value[..length]);
        let id = id.filter(|id| verify_slices_are_equal(&self.tagged(id), value).is_ok());
        let id = id.and_then(|id| HeaderValue::from_bytes(id).ok());
        let id = id.ok_or_else(|| Refusal::not_found(NOT_YOURS).without_effect())?;
        let name = Digest::of(value);
        headers.insert(HeaderName::from_static(SESSION), id);
        Ok(Some(name))
    }

    /// [MCP-11] Binds the session that a response names to this owner.
    pub(super) fn bind(&self, headers: &mut HeaderMap) {
        for (_, value) in headers.iter_mut().filter(|(name, _)| *name == SESSION) {
            // The suffix is printable, so the result is a valid value.
            if let Ok(tagged) = HeaderValue::from_bytes(&self.tagged(value.as_bytes())) {
                *value = tagged;
            }
        }
    }

    fn tagged(&self, id: &[u8]) -> Vec<u8> {
        let tag = HEXLOWER.encode(&hmac::sign(&self.0, id).as_ref()[..TAG_BYTES]);
        [id, b".", tag.as_bytes()].concat()
    }
}

fn derive(key: &hmac::Key, purpose: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(key, purpose).as_ref())
}

pub(super) const SESSION: &str = "mcp-session-id";
const TAG_BYTES: usize = 16;
const SUFFIX_LENGTH: usize = 1 + 2 * TAG_BYTES;
const NOT_YOURS: &str = "you have no MCP session with this ID; start a new one";
