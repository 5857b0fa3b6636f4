//! Calls on behalf of the users of a shared door. See `cmtp-spec/spec/33-shared-door.md`.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;
use cmtp_codec::Field;
use cmtp_codec::http::DoorUser;
use cmtp_spec::binding;

use crate::memory::Memory;
use crate::problem::Problem;
use crate::proofs::Owner;
use crate::server::body::read_body;

/// One user's part of a gateway's memory and of its space for proofs.
#[derive(Clone, Debug)]
pub struct Share {
    pub(super) memory: Arc<Memory>,
    pub(super) owner: Owner,
}

impl Share {
    /// Returns whether a body of the user is still in memory.
    pub fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.memory) > 1
    }

    /// Waits until the user has few enough unread responses to be sent another.
    ///
    /// # Errors
    /// The user has read nothing for minutes.
    pub async fn wait_for_room(&self) -> Result<(), Problem> {
        self.memory.reserve(0).await.map(drop)
    }

    /// Reads a request's body of at most `max` bytes, and charges it to the user until it is dropped.
    ///
    /// # Errors
    /// The body is too large, too slow or broken.
    pub async fn read(&self, body: Body, max: u64) -> Result<Bytes, Problem> {
        let (bytes, charge) = read_body(body, max, &self.memory).await?;
        Ok(match charge {
            Some(charge) => charge.attach(bytes),
            None => bytes,
        })
    }

    /// Charges a part of a response to the user until it is sent.
    pub fn charge(&self, bytes: Bytes) -> Bytes {
        self.memory.charge(bytes)
    }
}

/// An authenticated user of a shared door, for one HTTP request.
#[derive(Clone)]
pub struct User {
    /// The identity that the door signs.
    pub identity: Arc<DoorUser>,
    /// The user's resources, from [`Gateway::share`](super::Gateway::share).
    pub share: Share,
    /// Whether the client uses TLS.
    pub is_https: bool,
    /// Called before each message of a gRPC reflection call, which is an exchange of its own. It is
    /// dropped when the last exchange is over, even if the client has left earlier.
    pub admit: Arc<dyn Fn() -> Result<(), Problem> + Send + Sync>,
}

/// The address of a user's HTTP client. Add it to the extensions of a request for
/// [`Gateway::call_for`](super::Gateway::call_for). The node gets it only if the API's route needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientAddress(pub IpAddr);

impl ClientAddress {
    pub(super) fn field(self) -> Option<Field> {
        Field::new(binding::HTTP_CLIENT, self.0.to_string()).ok()
    }
}

impl User {
    /// Returns the fields that name the user and the scheme.
    pub(super) fn fields(&self) -> Result<impl Iterator<Item = Field>, Problem> {
        let user = self.identity.field().map_err(|error| {
            Problem::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, error.to_string())
        })?;
        let scheme =
            if self.is_https { Field::new(binding::HTTP_SCHEME, "https").ok() } else { None };
        Ok([user].into_iter().chain(scheme))
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("id", &self.identity.id).finish_non_exhaustive()
    }
}
