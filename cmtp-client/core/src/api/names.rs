//! Requests to the Registrar. See `cmtp-spec/spec/28-names.md`.

use cmtp_codec::{Fqmn, FqmnError};

use crate::url::peer::PeerRef;

/// An operation on a name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NameAction {
    /// Maps the name to this target, for a year.
    Register(String),
    /// Looks up its owner, target and expiry.
    Whois,
    /// Transfers it to the owner with this DID.
    Transfer(String),
    /// Renews it for a year from now.
    Renew,
    /// Releases it, so that anyone can register it.
    Release,
}

impl NameAction {
    /// Returns the target to call for this operation on `name`. The response is JSON.
    ///
    /// # Errors
    /// [`NameError`].
    pub fn target(&self, name: &str) -> Result<Fqmn, NameError> {
        let (operation, argument) = match self {
            Self::Register(target) => ("0xRW:register", format!(":{}", local(target)?.target())),
            Self::Whois => ("0xR:whois", String::new()),
            Self::Transfer(did) => ("0xRW:transfer", format!(":{did}")),
            Self::Renew => ("0xRW:renew", String::new()),
            Self::Release => ("0xRW:release", String::new()),
        };
        let name = name.trim_start_matches("0xR:");
        // [NAM-6] On the wire a name has its DNS form: lower case, with xn--… for non-ASCII labels.
        let name = idna::domain_to_ascii(name)
            .map_err(|_has_no_details| NameError::Name(name.to_owned()))?;
        let text = format!("{operation}:{name}{argument}");
        Fqmn::parse_target(&text).map_err(|error| NameError::Target(text, error))
    }
}

/// An error from [`NameAction::target`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name has no DNS form.
    #[error(
        "{0:?} is not a valid domain name; check it for invisible characters, mixed writing \
         directions and invalid xn-- labels"
    )]
    Name(String),
    /// The text is not a target.
    #[error("{0}: {1}")]
    Target(String, FqmnError),
    /// The name would map to a target at a peer.
    #[error(
        "a name can't map to {0}, which is at a peer; register the name at that peer: @PEER/NAME"
    )]
    AtPeer(String),
}

/// [MSH-2] A name must not resolve to a target at a peer.
fn local(target: &str) -> Result<Fqmn, NameError> {
    if matches!(PeerRef::split(target), Ok((Some(_), _))) {
        return Err(NameError::AtPeer(target.to_owned()));
    }
    Fqmn::from_sugar(target).map_err(|error| NameError::Target(target.to_owned(), error))
}
