//! The JSON-RPC message in the body of a `POST`.

use std::collections::BTreeMap;

use cmtp_spec::{binding, limits};
use serde::de::IgnoredAny;

use crate::http::mcp::error::{Fault, McpError};
use crate::http::mcp::json::{Object, string};
use crate::http::mcp::{
    McpCall, McpEndpoint, OTHER, RESPONSE, TOOL_CALL, is_list_of_names, is_tool_name, reads,
    tool_segment,
};

/// A message that every server reads alike.
pub(super) struct Message<'a> {
    /// The JSON text of an ID other than `null`.
    id: Option<&'a str>,
    kind: Kind,
    params: Object<'a>,
    tasks: Vec<String>,
}

enum Kind {
    Response,
    Read(&'static str),
    Tool(String),
    Other(String),
}

impl<'a> Message<'a> {
    /// [MCP-4] The body MUST meet all conditions of the table.
    pub(super) fn read(body: &'a [u8]) -> Result<Self, McpError> {
        let object = Object::of_body(body)?;
        let id = object.get("id").filter(|it| *it != "null");
        if id.is_some_and(|it| !is_id(it)) {
            return Err(Fault::Id.into());
        }
        let message = read_content(&object).and_then(|(kind, params)| {
            let mut tasks = task_ids(&kind, &params)?;
            tasks.extend(id.and_then(|_request| related_task(&params)));
            Ok(Self { id, tasks, kind, params })
        });
        message.map_err(|fault| McpError { fault, id: id.map(str::to_owned) })
    }

    pub(super) fn method(&self) -> Option<&str> {
        match &self.kind {
            Kind::Response => None,
            Kind::Read(method) => Some(*method),
            Kind::Tool(_) => Some(TOOL_CALL),
            Kind::Other(method) => Some(method.as_str()),
        }
    }

    /// Returns the values that `mcp-name` may have. Each extension of MCP chooses its own parameter for it.
    pub(super) fn names(&self) -> impl Iterator<Item = String> {
        let is_tool = matches!(self.kind, Kind::Tool(_));
        let members = self.params.members().filter(move |(key, _)| !is_tool || *key == "name");
        members.filter_map(|(_, value)| string(value))
    }

    pub(super) fn error(&self, fault: Fault) -> McpError {
        McpError { fault, id: self.id.map(str::to_owned) }
    }

    /// [MCP-5] Returns the message's path and form.
    pub(super) fn into_call(self, endpoint: &McpEndpoint, is_modern: bool) -> McpCall {
        let id = self.method().and(self.id).map(str::to_owned);
        let is_tool_call = matches!(self.kind, Kind::Tool(_));
        let (path, is_write) = match self.kind {
            Kind::Response => (endpoint.path_of(RESPONSE), false),
            Kind::Read(method) => (endpoint.path_of(method), false),
            Kind::Tool(name) => {
                (endpoint.path_of(&format!("{TOOL_CALL}/{}", tool_segment(&name))), true)
            }
            Kind::Other(method) => (endpoint.path_of(&format!("{OTHER}/{method}")), true),
        };
        McpCall { path, is_write, id, is_tool_call, tasks: self.tasks, is_modern }
    }
}

/// Returns the kind of a message, and its parameters.
fn read_content<'a>(object: &Object<'a>) -> Result<(Kind, Object<'a>), Fault> {
    let keys = object.members().map(|(key, _)| key);
    let keys = Vec::from_iter(keys.filter(|key| !matches!(*key, "jsonrpc" | "id")));
    let has_version = object.get("jsonrpc").and_then(string).is_some_and(|it| it == "2.0");
    match keys[..] {
        ["method"] | ["method", "params"] | ["params", "method"] if has_version => {}
        ["result" | "error"] if has_version => return Ok((Kind::Response, Object::default())),
        _ => return Err(Fault::Shape),
    }
    let method = object.get("method").and_then(string).filter(|it| is_list_of_names(it));
    let method = method.ok_or(Fault::Method)?;
    let params = match object.get("params") {
        None | Some("null") => Object::default(),
        Some(params) => Object::parse(params)?,
    };
    let kind = match reads().find(|it| *it == method) {
        Some(read) => Kind::Read(read),
        None if method == TOOL_CALL => Kind::Tool(tool_name(&params)?),
        None => match lookalike(&method) {
            Some(known) => return Err(Fault::Lookalike(known)),
            None => Kind::Other(method),
        },
    };
    Ok((kind, params))
}

/// [MCP-13] Returns the tasks that `params` name. Some servers ignore the case of a key, and the type of its value.
fn task_ids(kind: &Kind, params: &Object<'_>) -> Result<Vec<String>, Fault> {
    // `notifications/tasks/status` is about one of the client's own tasks.
    let is_about_task = match kind {
        Kind::Read(method) => method.starts_with(TASK),
        Kind::Other(method) => method.to_ascii_lowercase().starts_with(TASK),
        Kind::Response | Kind::Tool(_) => false,
    };
    let id = member(params, "taskId").filter(|_| is_about_task);
    let mut ids = Vec::from_iter(id.map(task_id));
    let filter = member(params, "notifications").filter(|_| matches!(kind, Kind::Read(LISTEN)));
    let filter = filter.map(Object::parse).transpose()?;
    if let Some(list) = filter.as_ref().and_then(|it| member(it, "taskIds")) {
        let list = Some(list).filter(|it| it.len() <= TASK_LIST_MAX).ok_or(Fault::Shape)?;
        ids.extend(serde_json::from_str::<Vec<String>>(list).map_err(|_other| Fault::Shape)?);
    }
    Ok(ids)
}

/// [MCP-13] Returns the task to whose queue a server may add its response. If servers could read the
/// metadata differently, the result is an ID that no task has.
fn related_task(params: &Object<'_>) -> Option<String> {
    let mut value = member(params, "_meta")?.to_owned();
    // Other metadata may have any keys. The prefix ends before `s` and `k`, to which Go folds other letters.
    let keys: BTreeMap<String, IgnoredAny> = serde_json::from_str(&value).ok()?;
    keys.keys().find(|key| key.to_ascii_lowercase().contains("related-ta"))?;
    for name in [RELATED_TASK, "taskId"] {
        value = match Object::parse(&value) {
            Ok(object) => member(&object, name)?.to_owned(),
            Err(Fault::NotObject) => return None,
            Err(_ambiguous) => return Some(String::new()),
        };
    }
    Some(task_id(&value))
}

fn member<'a>(object: &'a Object<'_>, name: &str) -> Option<&'a str> {
    let found = object.members().find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value).filter(|it| *it != "null")
}

fn task_id(json: &str) -> String {
    string(json).unwrap_or_else(|| json.to_owned())
}

fn tool_name(params: &Object<'_>) -> Result<String, Fault> {
    // A lenient server might prefer another key, such as `tool`.
    let is_listed = |key: &str| binding::MCP_CALL_PARAMS.split(' ').any(|it| it == key);
    if !params.members().all(|(key, _)| is_listed(key)) {
        return Err(Fault::CallParams);
    }
    params.get("name").and_then(string).filter(|it| is_tool_name(it)).ok_or(Fault::Tool)
}

/// Returns the known method whose handler a server might find for `method`.
fn lookalike(method: &str) -> Option<&'static str> {
    let fold =
        |text: &str| text.replace(|it: char| it.is_ascii_punctuation(), "").to_ascii_lowercase();
    let folded = fold(method);
    if folded.starts_with(&fold(TOOL_CALL)) {
        return Some(TOOL_CALL);
    }
    reads().find(|it| fold(it) == folded)
}

/// Returns whether a JSON value is a short string or number.
fn is_id(json: &str) -> bool {
    json.len() as u64 <= limits::MCP_ID_MAX
        && json.starts_with(|first: char| matches!(first, '"' | '-' | '0'..='9'))
}

const TASK: &str = "task";
const RELATED_TASK: &str = "io.modelcontextprotocol/related-task";
const LISTEN: &str = "subscriptions/listen";
/// Bytes of JSON, for about 25,000 UUIDs.
const TASK_LIST_MAX: usize = 1 << 20;
