//! The node's own reading of a call to an MCP route. See `cmtp-spec/spec/41-mcp.md`.

mod session;
mod tasks;
mod turn;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_codec::http::{McpEndpoint, McpError, McpHead, with_hyphens};
use cmtp_spec::remedies;
use hyper::header::HeaderMap;

use crate::refusal::Refusal;
use crate::service::Reply;
use crate::service::plan::BodyCheck;
use crate::upstream::fields::bad;
pub(super) use crate::upstream::http::mcp::session::SessionKey;
use crate::upstream::http::mcp::session::{Owner, SESSION};
pub(super) use crate::upstream::http::mcp::tasks::Tasks;
use crate::upstream::http::mcp::turn::Turn;
use crate::upstream::http::request::RequestLine;

/// [MCP-6] The comparison of a request with the path and the form that its caller has given it.
pub(super) struct McpCheck {
    head: McpHead,
    path: String,
    is_write: bool,
    /// The JSON text of the request's ID, once the body has been read.
    id: Arc<OnceLock<String>>,
    /// Set if the server can't tell its callers apart.
    tasks: Option<Tasks>,
}

/// The place of a request among its caller's sessions.
pub(super) struct InSession {
    owner: Owner,
    session: Option<Digest>,
    id: Arc<OnceLock<String>>,
    turn: Option<Turn>,
    /// Set for a write, which may create a task.
    tasks: Option<Tasks>,
}

impl McpCheck {
    /// Checks the line and the headers that the server would get.
    pub(super) fn of(
        endpoint: &McpEndpoint,
        line: &RequestLine,
        headers: &HeaderMap,
        is_write: bool,
    ) -> Result<Self, Refusal> {
        let path = endpoint.server_path(&line.path);
        // [MCP-11] Some servers respond to every path alike.
        let is_of_stream = |name: &str| [SESSION, "last-event-id"].contains(&&*with_hyphens(name));
        if path != endpoint.as_str() && headers.keys().any(|it| is_of_stream(it.as_str())) {
            return Err(bad("only the MCP endpoint takes mcp-session-id and last-event-id"));
        }
        let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        let head = endpoint.head(line.method.as_str(), path, Some(line.query.as_str()), headers);
        let head = head.map_err(|it| rejection(&it))?;
        Ok(Self { head, path: line.path.clone(), is_write, id: Arc::default(), tasks: None })
    }

    /// Checks that the session in `headers` is the owner's, and gives it the server's own ID.
    pub(super) fn enter(
        &mut self,
        owner: Owner,
        tasks: Option<Tasks>,
        headers: &mut HeaderMap,
    ) -> Result<InSession, Refusal> {
        let session = owner.check(headers)?;
        self.tasks = tasks;
        let tasks = tasks.filter(|_| self.is_write);
        Ok(InSession { owner, session, id: Arc::clone(&self.id), turn: None, tasks })
    }

    /// Returns the work of reading `body`. An empty body needs it too.
    pub(super) fn into_check(self, body: Bytes) -> BodyCheck {
        BodyCheck { bytes: body.len(), run: Box::new(move || self.compare(&body)) }
    }

    fn compare(self, body: &[u8]) -> Result<(), Refusal> {
        let call = self.head.call(body).map_err(|it| rejection(&it))?;
        if call.path() == self.path && call.is_write() == self.is_write {
            if let Some(id) = call.id() {
                self.id.get_or_init(|| id.to_owned());
            }
            // [MCP-13]
            return match self.tasks {
                Some(_) if !self.is_write && self.path.ends_with("/tasks/list") => {
                    Err(Refusal::forbidden(NO_LIST).without_effect())
                }
                Some(tasks) => call.tasks().iter().try_for_each(|id| tasks.check(id)),
                None => Ok(()),
            };
        }
        let form = if call.is_write() { "write" } else { "read" };
        Err(bad(format!(
            "this MCP request is a {form} with the path {}; send it as that, or through a door",
            call.path()
        )))
    }
}

impl InSession {
    /// Waits until the request may be sent.
    pub(super) async fn wait_for_turn(&mut self) -> Result<(), Refusal> {
        if let Some((session, id)) = self.session.zip(self.id.get()) {
            self.turn = Some(Turn::wait(session, id).await?);
        }
        Ok(())
    }

    /// Binds the session that the server's response names to the caller.
    pub(super) fn bind(&self, headers: &mut HeaderMap) {
        self.owner.bind(headers);
    }

    /// Lets the next request with the same ID follow the end of `reply`.
    pub(super) fn end_with(self, reply: &mut Result<Reply, Refusal>) {
        if let Some((tasks, reply)) = self.tasks.zip(reply.as_mut().ok()) {
            tasks.watch(reply);
        }
        if let Some(turn) = self.turn {
            turn.end_with(reply);
        }
    }
}

fn rejection(error: &McpError) -> Refusal {
    let refusal = Refusal::new(error.status(), error.to_string());
    refusal.without_effect().with_remedy(remedies::FIX_REQUEST)
}

const NO_LIST: &str =
    "tasks/list would show the tasks of all users; keep the ID of each task, and ask for that";
