//! The admission of a request under its user's limits, for a call or for the console.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use cmtp_client_door::{CallDetails, CallResponse, ClientAddress, CredentialWatch, Problem};
use cmtp_codec::http::DoorUser;

use crate::site::call::LAYERS_SIZE;
use crate::site::{Site, Visit};
use crate::users::credentials::invalidation_problem;
use crate::users::forwarded::ClientInfo;
use crate::users::limits::{Account, Party, Permit};
use crate::users::metered::Role;
use crate::users::queue::RequestSize;

/// A request in flight.
#[derive(Clone)]
pub struct SiteEntry {
    permit: Arc<Permit>,
    watch: CredentialWatch,
}

impl Site {
    /// Waits until `party` may make a request without a body, whose query has `bytes`.
    pub async fn enter(
        &self,
        party: Party,
        user: &Arc<DoorUser>,
        bytes: usize,
        watch: CredentialWatch,
        visit: &Visit<'_>,
    ) -> Result<SiteEntry, Problem> {
        let head = LAYERS_SIZE + bytes;
        let size = RequestSize {
            head,
            headers: 0,
            body: Some(0),
            counts_by_address: false,
            is_websocket: false,
        };
        Ok(SiteEntry {
            permit: self.wait_for_permit(party, user, size, &watch, visit).await?,
            watch,
        })
    }

    /// Waits for a place among the requests of `party`, unless its credential or the listener ends first.
    /// The groups of `user` select the limits.
    pub(super) async fn wait_for_permit(
        &self,
        party: Party,
        user: &Arc<DoorUser>,
        size: RequestSize,
        watch: &CredentialWatch,
        visit: &Visit<'_>,
    ) -> Result<Arc<Permit>, Problem> {
        let permit = tokio::select! {
            biased;
            permit = self.limiter.account(party, user).enter(size, visit.backlog) => Arc::new(permit?),
            () = visit.stop.cancelled() => return Err(Problem::unavailable(STOPPING).after(1)),
            reason = watch.reason() => return Err(invalidation_problem(reason)),
        };
        visit.rejections.accept();
        Ok(permit)
    }

    /// Calls the site's API for `user`.
    pub async fn call_as(
        &self,
        user: DoorUser,
        SiteEntry { permit, watch }: &SiteEntry,
        client: ClientInfo,
        request: Request,
    ) -> Result<CallResponse, Problem> {
        let user = Self::user(Arc::new(user), watch.clone(), permit, client, LAYERS_SIZE);
        let details = CallDetails {
            user: Some(user),
            address: Some(ClientAddress(client.ip)),
            ..CallDetails::default()
        };
        self.gateway.call_with(details, request).await
    }
}

impl SiteEntry {
    pub fn account(&self) -> &Arc<Account> {
        &self.permit.account
    }

    /// Lets the response end with `watch` instead.
    pub fn until(self, watch: CredentialWatch) -> Self {
        Self { watch, ..self }
    }

    /// Fails if the response must end.
    pub fn check(&self) -> Result<(), Problem> {
        self.watch.check()
    }

    /// Charges `response` to the user, and ends it with their credential.
    pub fn meter(&self, response: Response) -> Response {
        self.permit.note_response(&response);
        response
            .map(|body| Site::metered(body, &self.watch, &self.permit, Role::Response, false, None))
    }
}

const STOPPING: &str = "the gateway is stopping; the request was not sent";
