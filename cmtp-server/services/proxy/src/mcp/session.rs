//! The sessions of an MCP server, each of which belongs to the caller who has opened it.
//!
//! The node checks the credentials, so the server itself cannot tell one agent from another.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use cmtp_codec::Digest;
use cmtp_codec::http::{ApiName, with_hyphens};
use cmtp_server_core::upstream::fields::bad;
use cmtp_server_store::node_keys::{NodeKeys, fleet_link_secret, link_secret};
use cmtp_server_store::refusal::Refusal;
use data_encoding::HEXLOWER;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};

use crate::mcp::Tasks;

/// The key that binds the sessions and tasks of one route to their owners.
pub(crate) struct SessionKey(hmac::Key);

/// One caller's access to the sessions of a route.
pub(crate) struct Owner(hmac::Key);

/// A session that a request's sender owns.
pub(super) struct Session {
    pub(super) name: Digest,
    /// [MCP-19] The number that selects its upstream, if the route had several when it was opened.
    pub(super) affinity: Option<u8>,
}

impl SessionKey {
    /// The key is the same on all members of a cluster or a fleet, and after a restart.
    pub(crate) fn new(keys: &NodeKeys, api: &ApiName) -> Self {
        let secret = fleet_link_secret(keys).unwrap_or_else(|| link_secret(keys));
        let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        Self(derive(&key, format!("mcp sessions of {api}").as_bytes()))
    }

    /// `caller` is a user's ID, or the key of a caller without a user.
    pub(crate) fn owner(&self, caller: &[u8]) -> Owner {
        Owner(derive(&self.0, caller))
    }

    /// Returns the same caller's access to tasks. No user's ID has a zero byte.
    pub(crate) fn tasks(&self, caller: &[u8]) -> Tasks {
        let key = derive(&self.0, b"\0tasks");
        Tasks { route: derive(&key, b""), caller: derive(&key, &[b"of ", caller].concat()) }
    }
}

impl Owner {
    /// [MCP-11] Restores the server's own ID in a request. Returns that session, if there is one.
    pub(super) fn check(&self, headers: &mut HeaderMap) -> Result<Option<Session>, Refusal> {
        let mut sent = headers.iter().filter(|(name, _)| with_hyphens(name.as_str()) == SESSION);
        let value = match (sent.next(), sent.next()) {
            (None, _) => return Ok(None),
            (Some((name, value)), None) if name == SESSION => value.as_bytes(),
            _ => return Err(bad("send mcp-session-id once, and in that spelling")),
        };
        let not_yours = || Refusal::not_found(NOT_YOURS).without_effect();
        let (id, affinity) = self.untagged(value).ok_or_else(not_yours)?;
        let name = Digest::of(&self.tagged(id, None));
        let id = HeaderValue::from_bytes(id).map_err(|_never| not_yours())?;
        headers.insert(HeaderName::from_static(SESSION), id);
        Ok(Some(Session { name, affinity }))
    }

    /// [MCP-11] Binds the session that a response names to this owner.
    pub(super) fn bind(&self, headers: &mut HeaderMap, affinity: Option<u8>) {
        for (_, value) in headers.iter_mut().filter(|(name, _)| *name == SESSION) {
            // The suffix is printable, so the result is a valid value.
            if let Ok(tagged) = HeaderValue::from_bytes(&self.tagged(value.as_bytes(), affinity)) {
                *value = tagged;
            }
        }
    }

    /// Appends a tag. An affinity takes the place of its first byte, and the rest covers that.
    fn tagged(&self, id: &[u8], affinity: Option<u8>) -> Vec<u8> {
        let tag = match affinity {
            None => hmac::sign(&self.0, id).as_ref()[..TAG_BYTES].to_vec(),
            Some(affinity) => {
                // No ID has a zero byte.
                let mac = hmac::sign(&self.0, &[&[0, affinity], id].concat());
                [&[affinity], &mac.as_ref()[1..TAG_BYTES]].concat()
            }
        };
        [id, b".", HEXLOWER.encode(&tag).as_bytes()].concat()
    }

    /// Returns the arguments from which [`Self::tagged`] makes `value`.
    fn untagged<'a>(&self, value: &'a [u8]) -> Option<(&'a [u8], Option<u8>)> {
        let (id, suffix) = value.split_at(value.len().checked_sub(SUFFIX_LENGTH)?);
        let first = HEXLOWER.decode(&suffix[1..]).ok()?.first().copied();
        let is_valid =
            |it: &Option<u8>| verify_slices_are_equal(&self.tagged(id, *it), value).is_ok();
        Some((id, [None, first].into_iter().find(is_valid)?))
    }
}

fn derive(key: &hmac::Key, purpose: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(key, purpose).as_ref())
}

pub(super) const SESSION: &str = "mcp-session-id";
const TAG_BYTES: usize = 16;
const SUFFIX_LENGTH: usize = 1 + 2 * TAG_BYTES;
const NOT_YOURS: &str = "you have no MCP session with this ID; start a new one";
