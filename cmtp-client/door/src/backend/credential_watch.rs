//! The end of the credential that a call depends on.

use std::future::pending;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};

use crate::problem::Problem;

/// [DOR-12] A signal that ends a user's call once their credential is no longer valid.
#[derive(Clone)]
pub struct CredentialWatch {
    reason: Shared<BoxFuture<'static, &'static str>>,
    problem: fn(&'static str) -> Problem,
}

impl CredentialWatch {
    /// `reason` ends with the credential, and `problem` converts its result to the client's error.
    pub fn new(
        reason: impl Future<Output = &'static str> + Send + 'static,
        problem: fn(&'static str) -> Problem,
    ) -> Self {
        Self { reason: reason.boxed().shared(), problem }
    }

    /// Returns a future that ends with the credential, and gives the reason.
    pub fn reason(&self) -> Shared<BoxFuture<'static, &'static str>> {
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
        (reason, problem(reason))
    }
}
