//! The `@peer/` prefix of a target. See `cmtp-spec/spec/34-mesh.md`.

use std::fmt;
use std::str::FromStr;

use cmtp_codec::PublicKey;
use cmtp_codec::mesh::PeerSettings;

/// A peer of the called node, as a user names it in `@bank/0xS:rates`.
///
/// The enum is exhaustive, because a peer has only these two identifiers.
///
/// ```
/// # use cmtp_client_core as cmtp_client;
/// use cmtp_client::PeerRef;
///
/// let (peer, target) = PeerRef::split("@bank/0xS:rates")?;
/// assert_eq!((peer, target), (Some(PeerRef::Name("bank".into())), "0xS:rates"));
/// # Ok::<(), cmtp_client::PeerRefError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerRef {
    /// The name that the called node has for the peer.
    Name(String),
    /// The peer's root key, written as a DID or in its multibase form.
    Key(PublicKey),
}

impl PeerRef {
    /// Splits a leading `@peer/` from `path`. Any other path is returned unchanged.
    ///
    /// # Errors
    /// [`PeerRefError`] if the text between `@` and `/` is neither a name nor a key.
    pub fn split(path: &str) -> Result<(Option<Self>, &str), PeerRefError> {
        // Arguments may contain any character.
        let split = path.strip_prefix('@').and_then(|rest| rest.split_once('/'));
        match split.filter(|(peer, _)| !peer.contains(":[")) {
            Some((peer, target)) => Ok((Some(peer.parse()?), target)),
            None => Ok((None, path)),
        }
    }
}

/// Parses a name or a key, without the `@`.
impl FromStr for PeerRef {
    type Err = PeerRefError;

    fn from_str(text: &str) -> Result<Self, PeerRefError> {
        if let Some(key) = text.parse().ok().or_else(|| PublicKey::from_multibase(text).ok()) {
            return Ok(Self::Key(key));
        }
        match PeerSettings::check_name(text) {
            Ok(()) => Ok(Self::Name(text.to_owned())),
            Err(_not_a_name) => Err(PeerRefError(text.to_owned())),
        }
    }
}

impl fmt::Display for PeerRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Key(key) => key.fmt(f),
        }
    }
}

/// The error for text that names no peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid peer {0:?} after @; expected its DID, or a name of lower-case letters, digits and \
     hyphens, as in @bank/0xS:rates"
)]
pub struct PeerRefError(String);
