//! The end of the credential that a call depends on.

use std::future::pending;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};

use crate::problem::Problem;

/// [DOR-12] A signal that ends a user's call once their credential is no longer valid.
#[derive(Clone)]
pub struct CredentialWatch {
    reason: Shared<BoxFuture<'static, Invalidation>>,
    problem: fn(Invalidation) -> Problem,
}

impl CredentialWatch {
    /// `reason` ends with the credential, and `problem` converts its result to the client's error.
    pub fn new(
        reason: impl Future<Output = Invalidation> + Send + 'static,
        problem: fn(Invalidation) -> Problem,
    ) -> Self {
        Self { reason: reason.boxed().shared(), problem }
    }

    /// Returns a future that ends with the credential, and gives the reason.
    pub fn reason(&self) -> Shared<BoxFuture<'static, Invalidation>> {
        self.reason.clone()
    }

    /// Fails if the credential has ended.
    ///
    /// # Errors
    /// The error for the client.
    pub fn check(&self) -> Result<(), Problem> {
        match self.reason.clone().now_or_never() {
            Some(reason) => Err((self.problem)(reason)),
            None => Ok(()),
        }
    }

    /// Waits until the credential ends, and returns the reason and the error. With `None`, it waits forever.
    pub(crate) async fn wait(watch: Option<Self>) -> (&'static str, Problem) {
        let Some(Self { reason, problem }) = watch else { return pending().await };
        let reason = reason.await;
        (reason.text(), problem(reason))
    }
}

/// The reason that a credential is no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalidation {
    /// The API no longer allows anonymous calls.
    AnonymousClosed,
    /// The node no longer leaves the credentials to the API.
    NowChecked,
    /// The API key is still valid, but with other groups or another expiry.
    KeyChanged,
    /// The API key was removed.
    KeyRemoved,
    /// The API key has expired.
    KeyExpired,
    /// The token has expired.
    TokenExpired,
    /// The settings of the token's issuer have changed.
    IssuerChanged,
    /// The user has lost the permission for the request.
    PermissionWithdrawn,
}

impl Invalidation {
    /// Returns the words for the client and for the journal.
    pub const fn text(self) -> &'static str {
        match self {
            Self::AnonymousClosed => "anonymous calls are no longer allowed",
            Self::NowChecked => "the node now checks the credentials of this API's callers",
            Self::KeyChanged => "the groups or the expiry of the API key have changed",
            Self::KeyRemoved => "the API key was removed",
            Self::KeyExpired => "the API key has expired",
            Self::TokenExpired => "the token has expired",
            Self::IssuerChanged => "the settings of the token's issuer have changed",
            Self::PermissionWithdrawn => "the node no longer permits this request",
        }
    }
}
