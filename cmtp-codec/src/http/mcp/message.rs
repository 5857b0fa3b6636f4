//! The JSON-RPC message in the body of a `POST`.

use cmtp_spec::{binding, limits};

use crate::http::mcp::error::{Fault, McpError};
use crate::http::mcp::json::{Object, string};
use crate::http::mcp::{
    McpCall, McpEndpoint, OTHER, RESPONSE, TOOL_CALL, is_list_of_names, is_name, reads,
};

/// A message that every server reads alike.
pub(super) struct Message<'a> {
    /// The JSON text of an ID other than `null`.
    id: Option<&'a str>,
    kind: Kind,
    params: Object<'a>,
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
        match read_content(&object) {
            Ok((kind, params)) => Ok(Self { id, kind, params }),
            Err(fault) => Err(McpError { fault, id: id.map(str::to_owned) }),
        }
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
    pub(super) fn into_call(self, endpoint: &McpEndpoint) -> McpCall {
        let id = self.method().and(self.id).map(str::to_owned);
        // Some servers ignore the case of a key, and the type of its value.
        let task = self.params.members().find(|(key, _)| key.eq_ignore_ascii_case("taskId"));
        let task = task.map(|(_, value)| string(value).unwrap_or_else(|| value.to_owned()));
        let (path, is_write) = match self.kind {
            Kind::Response => (endpoint.path_of(RESPONSE), false),
            Kind::Read(method) => (endpoint.path_of(method), false),
            Kind::Tool(name) => (endpoint.path_of(&format!("{TOOL_CALL}/{name}")), true),
            Kind::Other(method) => (endpoint.path_of(&format!("{OTHER}/{method}")), true),
        };
        McpCall { path, is_write, id, task }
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

fn tool_name(params: &Object<'_>) -> Result<String, Fault> {
    // A lenient server might prefer another key, such as `tool`.
    let is_listed = |key: &str| binding::MCP_CALL_PARAMS.split(' ').any(|it| it == key);
    if !params.members().all(|(key, _)| is_listed(key)) {
        return Err(Fault::CallParams);
    }
    params.get("name").and_then(string).filter(|it| is_name(it)).ok_or(Fault::Tool)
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
