//! The node's own reading of a call to an MCP route. See `cmtp-spec/spec/41-mcp.md`.

mod creation;
mod events;
mod resumed;
mod session;
mod tasks;
mod turn;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_codec::http::{ApiPath, McpCall, McpEndpoint, McpError, McpHead, with_hyphens};
use cmtp_server_core::config::SharedEndpoint;
use cmtp_server_core::service::Reply;
use cmtp_server_core::service::plan::BodyCheck;
use cmtp_server_core::upstream::fields::bad;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::task_creators::TaskCreators;
use cmtp_spec::remedies;
use hyper::Method;
use hyper::header::{ACCEPT_ENCODING, HeaderMap, HeaderName, HeaderValue};
use memchr::memmem;

use crate::mcp::resumed::stop_at_tool_result;
pub(super) use crate::mcp::session::SessionKey;
use crate::mcp::session::{Owner, SESSION};
pub(super) use crate::mcp::tasks::Tasks;
use crate::mcp::turn::Turn;
use crate::request::RequestLine;

/// [MCP-6] The comparison of a request with the path and the form that its caller has given it.
pub(super) struct McpCheck {
    head: McpHead,
    path: String,
    is_write: bool,
    /// Set once the body has been read.
    call: Arc<OnceLock<McpCall>>,
    /// Whether the server can't tell its callers apart.
    binds_tasks: bool,
}

/// The place of a request among its caller's sessions.
pub(super) struct InSession {
    owner: Owner,
    session: Option<Digest>,
    affinity: Option<u8>,
    /// Whether the request opens a session.
    is_opening: bool,
    call: Arc<OnceLock<McpCall>>,
    turn: Option<Turn>,
    /// Set if the server can't tell its callers apart.
    tasks: Option<Tasks>,
    /// Whether the response may create a task.
    may_create: bool,
    /// Whether the request resumes a stream.
    resumes: bool,
    /// Whether a tool's result in the response would be another user's.
    stops_results: bool,
}

impl McpCheck {
    /// Checks the line and the headers that the server would get. `fixed_query` is the route's.
    pub(super) fn of(
        endpoint: &McpEndpoint,
        fixed_query: Option<&str>,
        line: &RequestLine,
        headers: &HeaderMap,
        is_write: bool,
    ) -> Result<Self, Refusal> {
        let path = endpoint.server_path(&line.path);
        let mut query = line.query.as_str();
        if path != endpoint.as_str() {
            check_no_session(headers)?;
        } else if let Some(fixed) = fixed_query {
            // [MCP-21] The query MUST be absent, empty or the route's.
            if !["", fixed].contains(&query) {
                return Err(bad("this MCP route adds its own query; remove the request's"));
            }
            query = "";
        }
        let headers = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        let head = endpoint.head(line.method.as_str(), path, Some(query), headers);
        let head = head.map_err(|it| rejection(&it))?;
        Ok(Self {
            head,
            path: line.path.clone(),
            is_write,
            call: Arc::default(),
            binds_tasks: false,
        })
    }

    /// Checks that the session in `headers` is the owner's, and gives it the server's own ID.
    pub(super) fn enter(
        &mut self,
        owner: Owner,
        tasks: Option<Tasks>,
        headers: &mut HeaderMap,
        body: &[u8],
    ) -> Result<InSession, Refusal> {
        let session = owner.check(headers)?;
        self.binds_tasks = tasks.is_some();
        let resumes = headers.keys().any(is_last_event);
        let expects_task = self.binds_tasks && (resumes || mentions_task(body));
        if expects_task {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        Ok(InSession {
            owner,
            affinity: session.as_ref().and_then(|it| it.affinity),
            is_opening: session.is_none() && self.path.ends_with("/initialize") && !self.is_write,
            session: session.map(|it| it.name),
            call: Arc::clone(&self.call),
            turn: None,
            tasks,
            may_create: expects_task || self.is_write,
            resumes,
            stops_results: false,
        })
    }

    /// Returns the work of reading `body`. An empty body needs it too.
    pub(super) fn into_check(self, body: Bytes) -> BodyCheck {
        BodyCheck { bytes: body.len(), run: Box::new(move || self.compare(&body)) }
    }

    fn compare(self, body: &[u8]) -> Result<(), Refusal> {
        let call = self.head.call(body).map_err(|it| rejection(&it))?;
        if call.path() == self.path && call.is_write() == self.is_write {
            // [MCP-13]
            if self.binds_tasks && !self.is_write && self.path.ends_with("/tasks/list") {
                return Err(Refusal::forbidden(NO_LIST).without_effect());
            }
            self.call.get_or_init(|| call);
            return Ok(());
        }
        let form = if call.is_write() { "write" } else { "read" };
        Err(bad(format!(
            "this MCP request is a {form} with the path {}; send it as that, or through a door",
            call.path()
        )))
    }
}

impl InSession {
    /// [MCP-19] Returns the number that selects the session's upstream. A new session gets that of `draw`.
    pub(super) fn affinity(&mut self, draw: impl FnOnce() -> Option<u8>) -> Option<u8> {
        if self.is_opening {
            self.affinity = draw();
        }
        self.affinity
    }

    /// Checks the tasks that the request is about, and waits until it may be sent.
    pub(super) async fn start(&mut self, table: &Arc<TaskCreators>) -> Result<(), Refusal> {
        let call = self.call.get().ok_or_else(|| Refusal::internal("the MCP message is unread"))?;
        if let Some(tasks) = &self.tasks {
            tasks.check(call.tasks(), table).await?;
            if call.is_write() && call.id().is_some() {
                tasks.record_write(table).await;
            } else if self.resumes {
                self.stops_results = !tasks.has_written(table).await?;
                // [MCP-17] A replayed task could be another user's, and would lead to its result.
                self.may_create = !self.stops_results;
            }
        }
        if let Some((session, id)) = self.session.zip(call.id()) {
            self.turn = Some(Turn::wait(session, id, table).await?);
        }
        Ok(())
    }

    /// Binds the session that the server's response names to the caller.
    pub(super) fn bind(&self, headers: &mut HeaderMap) {
        self.owner.bind(headers, self.affinity);
    }

    /// Watches `reply` for a new task or a stray result, and lets the next request with the same ID follow its end.
    pub(super) async fn end_with(
        self,
        reply: Result<Reply, Refusal>,
        table: &Arc<TaskCreators>,
    ) -> Result<Reply, Refusal> {
        let mut reply = match reply {
            Ok(reply) if self.stops_results && has_events(&reply) => stop_at_tool_result(reply),
            other => other,
        };
        if let (Some(tasks), Ok(reply), true) = (self.tasks, &mut reply, self.may_create) {
            tasks.watch(reply, self.call.get().is_some_and(McpCall::is_tool_call), table).await;
        }
        if let Some(turn) = self.turn {
            turn.end_with(&mut reply);
        }
        reply
    }
}

/// [MCP-14] Returns whether a request may be about a task. A client asks for one, or declares that it takes one, in
/// the request.
pub(super) fn mentions_task(body: &[u8]) -> bool {
    memmem::find(body, b"task").is_some()
}

/// [MCP-11] Rejects a session outside the endpoint, because some servers respond to every path alike.
pub(super) fn check_no_session(headers: &HeaderMap) -> Result<(), Refusal> {
    let is_of_stream = |name: &str| [SESSION, LAST_EVENT].contains(&&*with_hyphens(name));
    if headers.keys().any(|it| is_of_stream(it.as_str())) {
        return Err(bad("only the MCP endpoint takes mcp-session-id and last-event-id"));
    }
    Ok(())
}

/// [MCP-24] Rejects a request whose `path` at the server may be another route's `endpoint`, or lie below it.
pub(super) fn check_outside(endpoint: &SharedEndpoint, path: &str) -> Result<(), Refusal> {
    let SharedEndpoint { api, path: own, .. } = endpoint;
    let parse = |text| ApiPath::parse(text).map_err(|error| bad(error.to_string()));
    let root = parse(if own.is_empty() { "/" } else { own.as_str() })?.target(api, false);
    let path = parse(path)?;
    let mut readings = path.readings(api, false);
    readings.extend(path.folded_readings(api, false));
    let mut rests = readings.iter().filter_map(|it| it.target().strip_prefix(root.target()));
    if rests.any(|rest| rest.is_empty() || rest.starts_with(':')) {
        let detail = format!("this path is the MCP endpoint of the API {api}; call that API");
        return Err(Refusal::not_found(detail).without_effect());
    }
    Ok(())
}

/// [MCP-22] Denies a `DELETE` that names no session. It is for a user who has only the node's own permit.
pub(super) fn check_ends_session(method: &Method, headers: &HeaderMap) -> Result<(), Refusal> {
    if method == Method::DELETE && !headers.contains_key(SESSION) {
        let detail = "DELETE ends an MCP session; send its ID in mcp-session-id";
        return Err(Refusal::forbidden(detail).without_effect());
    }
    Ok(())
}

/// [MCP-18] Makes a request open a new stream, because some servers replay other users' events.
pub(super) fn remove_last_event(headers: &mut HeaderMap) {
    for name in Vec::from_iter(headers.keys().filter(|it| is_last_event(it)).cloned()) {
        headers.remove(name);
    }
}

fn is_last_event(name: &HeaderName) -> bool {
    with_hyphens(name.as_str()) == LAST_EVENT
}

fn has_events(reply: &Reply) -> bool {
    reply.fields.iter().any(|field| {
        field.name.as_str() == "content-type"
            && field.value.to_ascii_lowercase().starts_with(b"text/event-stream")
    })
}

fn rejection(error: &McpError) -> Refusal {
    let refusal = Refusal::new(error.status(), error.to_string());
    refusal.without_effect().with_remedy(remedies::FIX_REQUEST)
}

const LAST_EVENT: &str = "last-event-id";
const NO_LIST: &str =
    "tasks/list would show the tasks of all users; keep the ID of each task, and ask for that";
