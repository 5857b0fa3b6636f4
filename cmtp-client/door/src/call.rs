//! The values that pass between a listener and its gateway: one goes in with each request, and one comes out.

use axum::response::Response;
use cmtp_client_core::in_process::{CutCause, JournalIndex, SentId, TraceParent, UncheckedCaller};

use crate::backend::credential_watch::CredentialWatch;
use crate::backend::link_token::LinkToken;
use crate::backend::local::SecretSides;
use crate::mapping::inline::InlineProof;
use crate::problem::Problem;
use crate::user::{ClientAddress, User};

/// The facts about a call that are not in its HTTP request. A door without users has the default.
#[derive(Clone, Default)]
pub struct CallDetails {
    /// The user whom the listener has authenticated.
    pub user: Option<User>,
    /// The address of the user's HTTP client.
    pub address: Option<ClientAddress>,
    /// Ends the call once the user's credential is no longer valid.
    pub credential_watch: Option<CredentialWatch>,
    /// Set if the API checks its own credentials.
    pub unchecked: Option<UncheckedCaller>,
    /// Set if the user has asked for the proof as the response.
    pub inline_proof: Option<InlineProof>,
    /// The listener's span, if it makes spans.
    pub span: Option<TraceParent>,
    /// Gets the call's first message id, even if no response follows.
    pub sent_id: Option<SentId>,
}

/// An HTTP response, and the facts about its call that the listener needs.
#[derive(Debug)]
pub struct CallResponse {
    /// The response for the client.
    pub http: Response,
    /// Set if a node in this process has journaled the call.
    pub journal_index: Option<JournalIndex>,
    /// Set for an anonymous call or an inline proof, if the node is in this process.
    pub link_token: Option<LinkToken>,
    /// The user that the API has named, such as `api/acme`.
    pub identified_user: Option<String>,
    /// Set if the link to the proof would open without any credential.
    pub secret_sides: Option<SecretSides>,
    /// The path of an MCP call.
    pub mcp_path: Option<String>,
    /// Takes the reason for ending a stream early, if the node is in this process.
    pub cut_cause: Option<CutCause>,
}

impl CallDetails {
    /// Returns a future that ends with the user's credential, and gives the reason and the error.
    /// It never ends for a call without a user.
    pub(crate) fn invalidated(&self) -> impl Future<Output = (&'static str, Problem)> + use<> {
        CredentialWatch::wait(self.credential_watch.clone())
    }
}

impl From<Response> for CallResponse {
    fn from(http: Response) -> Self {
        Self {
            http,
            journal_index: None,
            link_token: None,
            identified_user: None,
            secret_sides: None,
            mcp_path: None,
            cut_cause: None,
        }
    }
}
