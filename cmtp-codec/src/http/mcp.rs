//! The calls to an MCP endpoint, each of which has a path of its own (`cmtp-spec/spec/41-mcp.md`).
//!
//! Gateways, nodes and clients all read a request here. Only listed shapes pass, because a server gets
//! the bytes unchanged, and must not find another call in them.

mod error;
mod head;
mod json;
mod message;

use std::fmt;
use std::str::FromStr;

use cmtp_spec::{binding, limits};
use serde::{Deserialize, Serialize};

pub use self::error::McpError;
pub use self::head::McpHead;
use crate::fqmn::Fqmn;
use crate::http::{ApiName, ApiPath, PathList, path_is_within};

/// The path at which a server takes the messages of the Model Context Protocol, such as `/mcp`.
///
/// ```
/// use cmtp_codec::http::McpEndpoint;
///
/// let endpoint: McpEndpoint = "/mcp".parse()?;
/// let head = endpoint.head("POST", "/mcp", None, [("content-type", &b"application/json"[..])])?;
/// let call = head.call(br#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"refund"}}"#)?;
/// assert_eq!((call.path(), call.is_write()), ("/mcp/tools/call/refund", true));
/// assert_eq!(endpoint.server_path(call.path()), "/mcp");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String")]
pub struct McpEndpoint(String);

/// A request to an MCP route, as the policies see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct McpCall {
    path: String,
    is_write: bool,
    /// The JSON text of the ID, if the client awaits a JSON-RPC response.
    id: Option<String>,
    is_tool_call: bool,
    tasks: Vec<String>,
    /// Whether the request names the revision 2026-07-28 or a later one.
    is_modern: bool,
}

impl McpEndpoint {
    /// Returns the endpoint as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Checks the head of a request as an HTTP client sends it. Header names are in lower case.
    ///
    /// # Errors
    /// [`McpError`] if a server might take the request for another.
    pub fn head<'a>(
        &self,
        method: &str,
        path: &str,
        query: Option<&str>,
        headers: impl IntoIterator<Item = (&'a str, &'a [u8])>,
    ) -> Result<McpHead, McpError> {
        Ok(McpHead::read(self, method, path, query, headers)?)
    }

    /// [MCP-6] Returns the path that the server gets for the path of an [`McpCall`].
    pub fn server_path<'a>(&'a self, path: &'a str) -> &'a str {
        let is_derived = path.strip_prefix(self.prefix()).is_some_and(|it| it.starts_with('/'));
        if is_derived && !path.starts_with(WELL_KNOWN) { &self.0 } else { path }
    }

    /// Returns whether a call with `path` may carry a part of another call, such as a tool's result or the
    /// answer to its question.
    pub fn may_continue_call(&self, path: &str) -> bool {
        self.server_path(path) == self.0
            && !SELF_CONTAINED.iter().any(|it| path_is_within(path, &self.path_of(it)))
    }

    /// Returns whether `item` of a [`PathList`] matches the path of any request.
    pub fn is_matched_by(&self, item: &str) -> bool {
        let Some(list) = PathList::new(&[item]) else { return false };
        let example = item.replace('*', "x");
        let last = example.rsplit('/').next().unwrap_or_default();
        let named = [TOOL_CALL, OTHER]
            .into_iter()
            .flat_map(|it| [last, "x"].map(|name| format!("{it}/{name}")));
        let fixed = reads().chain([RESPONSE, SESSION]).map(str::to_owned);
        let is_free = path_is_within(&example, WELL_KNOWN)
            || example.starts_with(&self.path_of(&format!("{OTHER}/")));
        let mut paths = named.chain(fixed).map(|rest| self.path_of(&rest)).chain([self.0.clone()]);
        is_free || paths.any(|path| ApiPath::parse(&path).is_ok_and(|it| list.may_have(&it)))
    }

    /// Returns whether a read can have `path`, or a path below it.
    pub fn has_reads_within(&self, path: &str) -> bool {
        path_is_within(path, WELL_KNOWN)
            || reads().chain([RESPONSE]).any(|rest| path_is_within(&self.path_of(rest), path))
    }

    /// Returns whether a write can have `path`, or a path below it.
    pub fn has_writes_within(&self, path: &str) -> bool {
        [TOOL_CALL, OTHER, SESSION].iter().any(|rest| path_is_within(&self.path_of(rest), path))
            || [TOOL_CALL, OTHER].iter().any(|rest| path_is_within(path, &self.path_of(rest)))
    }

    /// Returns the read form of the target of a `DELETE`.
    pub fn session_target(&self, api: &ApiName) -> Option<Fqmn> {
        Some(ApiPath::parse(&self.path_of(SESSION)).ok()?.target(api, false))
    }

    fn prefix(&self) -> &str {
        self.0.trim_end_matches('/')
    }

    fn path_of(&self, rest: &str) -> String {
        format!("{}/{rest}", self.prefix())
    }
}

impl McpCall {
    /// Returns the value for `http-path`. It is valid, and has one reading.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether the call has the write form.
    pub const fn is_write(&self) -> bool {
        self.is_write
    }

    /// Returns whether the message is a `tools/call`.
    pub const fn is_tool_call(&self) -> bool {
        self.is_tool_call
    }

    /// Returns the JSON text of the request's ID, if the client awaits a response.
    pub fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    /// [MCP-13] Returns the IDs of the tasks that the message asks about.
    pub fn tasks(&self) -> &[String] {
        &self.tasks
    }

    /// [MCP-9] Returns the JSON-RPC error that denies the call, if the client awaits a response.
    pub fn denial(&self, cause: &str) -> Option<String> {
        let code = if self.is_modern { DENIED } else { DENIED_BEFORE_2026 };
        Some(error::response(self.id.as_deref()?, code, cause))
    }
}

impl TryFrom<String> for McpEndpoint {
    type Error = McpEndpointError;

    fn try_from(text: String) -> Result<Self, McpEndpointError> {
        let rest = text.strip_prefix('/').ok_or(McpEndpointError)?;
        let names = rest.strip_suffix('/').unwrap_or(rest);
        let is_valid = rest.is_empty() || is_list_of_names(names) && !names.starts_with('.');
        if is_valid { Ok(Self(text)) } else { Err(McpEndpointError) }
    }
}

impl FromStr for McpEndpoint {
    type Err = McpEndpointError;

    fn from_str(text: &str) -> Result<Self, McpEndpointError> {
        Self::try_from(text.to_owned())
    }
}

impl fmt::Display for McpEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An invalid [`McpEndpoint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the path of an MCP endpoint, such as \"/mcp\"")]
pub struct McpEndpointError;

fn reads() -> impl Iterator<Item = &'static str> {
    binding::MCP_READS.split(' ')
}

/// Returns whether `text` can be one segment of a path, which all servers read alike.
fn is_name(text: &str) -> bool {
    (1..=limits::MCP_NAME_MAX).contains(&(text.len() as u64))
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.-".contains(&it))
        && !matches!(text, "." | "..")
}

/// The limits keep every target below those of HTP-16, which would cut off the tool's name.
fn is_list_of_names(text: &str) -> bool {
    text.len() as u64 <= limits::MCP_NAME_MAX
        && text.split('/').count() as u64 <= limits::MCP_SEGMENTS_MAX
        && text.split('/').all(is_name)
}

/// Returns whether `text` is one or more names with a space between two, and fits a segment once it is encoded.
fn is_tool_name(text: &str) -> bool {
    tool_segment(text).len() as u64 <= limits::MCP_NAME_MAX && text.split(' ').all(is_name)
}

fn tool_segment(name: &str) -> String {
    name.replace(' ', "%20")
}

const TOOL_CALL: &str = "tools/call";
const OTHER: &str = "other";
const RESPONSE: &str = "response";
const SESSION: &str = "session";
/// [WHD-1] The paths at and below which a message belongs to no other call.
const SELF_CONTAINED: [&str; 11] = [
    "completion",
    "initialize",
    "logging",
    "notifications/initialized",
    "notifications/roots",
    "ping",
    "prompts",
    "resources",
    "server",
    SESSION,
    "tools",
];
const WELL_KNOWN: &str = "/.well-known/";
/// Since 2026-07-28, MCP wants an application's codes outside the range that JSON-RPC reserves.
const DENIED: i32 = 403;
const DENIED_BEFORE_2026: i32 = -32003;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn post(endpoint: &str, tool: Option<&str>, body: &str) -> Result<McpCall, McpError> {
        let headers = [("content-type", &b"application/json"[..])];
        let headers = headers.into_iter().chain(tool.map(|it| ("mcp-name", it.as_bytes())));
        let endpoint: McpEndpoint = endpoint.parse().unwrap();
        endpoint.head("POST", endpoint.as_str(), None, headers)?.call(body.as_bytes())
    }

    #[test]
    fn a_denial_has_the_id_as_the_client_wrote_it() {
        // [MCP-9]
        for id in ["7", "12345678901234567890123", r#""a\"\u00e9""#] {
            let call = post("/", None, &format!(r#"{{"jsonrpc":"2.0","id": {id} ,"method":"a"}}"#));
            let error = r#"{"code":-32003,"message":"\"no\""}"#;
            let expected = format!(r#"{{"jsonrpc":"2.0","id":{id},"error":{error}}}"#);
            assert_eq!(call.unwrap().denial("\"no\""), Some(expected));
        }
        for members in [r#""method":"a""#, r#""id":null,"method":"a""#, r#""id":1,"result":{}"#] {
            let call = post("/", None, &format!(r#"{{"jsonrpc":"2.0",{members}}}"#));
            assert_eq!(call.unwrap().denial("no"), None, "{members}");
        }
    }

    #[test]
    fn a_denial_has_a_code_that_its_revision_allows() {
        // [MCP-9]
        let endpoint: McpEndpoint = "/".parse().unwrap();
        for (revision, code) in [("2025-11-25", -32003), ("2026-07-28", 403), ("2027-01-01", 403)] {
            let headers =
                [("content-type", "application/json"), ("mcp-protocol-version", revision)];
            let head = endpoint.head("POST", "/", None, headers.map(|it| (it.0, it.1.as_bytes())));
            let call = head.unwrap().call(br#"{"jsonrpc":"2.0","id":1,"method":"a"}"#).unwrap();
            assert!(call.denial("no").unwrap().contains(&format!(r#""code":{code},"#)));
        }
    }

    #[test]
    fn an_error_has_the_code_of_its_cause() {
        let ping = r#"{"jsonrpc":"2.0","id":7,"method":"ping"}"#;
        for (tool, body, id, code, cause) in [
            (None, "{", json!(null), -32700, "is not JSON"),
            (None, "[]", json!(null), -32600, "batch"),
            (None, r#"{"id":7,"ID":8}"#, json!(null), -32600, "duplicate key"),
            (None, r#"{"id":7,"method":"ping"}"#, json!(7), -32600, "JSON-RPC 2.0"),
            (Some("refund"), ping, json!(7), -32020, "mcp-name"),
        ] {
            let error = post("/mcp", tool, body).unwrap_err();
            let response: Value = serde_json::from_str(&error.response()).unwrap();
            assert_eq!((&response["id"], &response["error"]["code"]), (&id, &json!(code)));
            assert_eq!(response["error"]["message"], error.to_string());
            assert!(error.to_string().contains(cause), "{error}");
        }
    }

    #[test]
    fn the_longest_paths_keep_their_whole_target() {
        let list = format!("{}0xZ", "0xZZZZZZZZZZZZZZ/".repeat(7));
        let tool = "t".repeat(128);
        let api = "a".repeat(64).parse().unwrap();
        for (message, end) in [
            (json!({ "jsonrpc": "2.0", "method": list }), "0xZ"),
            (json!({ "jsonrpc": "2.0", "method": TOOL_CALL, "params": { "name": tool } }), &*tool),
        ] {
            let call = post(&format!("/{list}"), None, &message.to_string()).unwrap();
            let target = ApiPath::parse(call.path()).unwrap().target(&api, true);
            assert!(target.target().ends_with(end), "{target}");
        }
    }

    #[test]
    fn only_a_message_of_a_known_kind_belongs_to_no_other_call() {
        // [WHD-1]
        let endpoint: McpEndpoint = "/mcp".parse().unwrap();
        let continuing = "/mcp /mcp/response /mcp/tasks/result /mcp/other/a /mcp/subscriptions/listen \
            /mcp/notifications/tasks/status /mcp/notifications/progress /mcp/new";
        continuing.split(' ').for_each(|it| assert!(endpoint.may_continue_call(it), "{it}"));
        let other =
            "/mcp/tools/call/tasks /mcp/tools/list /mcp/initialize /mcp/session /.well-known/a";
        other.split(' ').for_each(|it| assert!(!endpoint.may_continue_call(it), "{it}"));
    }

    #[test]
    fn an_item_of_a_list_matches_some_call_or_none() {
        let endpoint: McpEndpoint = "/mcp".parse().unwrap();
        let matching = "/mcp /* /mcp* /mcp/* /mcp/tools/call/* /mcp/tools/call/pay /mcp/tools/call/pay_* \
            /mcp/*/call/pay /MCP/resources/read /mcp/other/a/b /.well-known/a";
        matching.split(' ').for_each(|it| assert!(endpoint.is_matched_by(it), "{it}"));
        let other =
            "/mcp/tools/call /mcp/pay /tools/call/pay /mcp/tools/pay /mcp/tools/call/a/b /pay*";
        other.split(' ').for_each(|it| assert!(!endpoint.is_matched_by(it), "{it}"));
    }

    #[test]
    fn a_path_has_reads_or_writes_or_no_calls() {
        let endpoint: McpEndpoint = "/v1/mcp/".parse().unwrap();
        for (path, has_reads, has_writes) in [
            ("/", true, true),
            ("/v1/mcp", true, true),
            ("/v1/mcp/tools", true, true),
            ("/v1/mcp/tools/list", true, false),
            ("/.well-known/a", true, false),
            ("/v1/mcp/tools/call", false, true),
            ("/v1/mcp/tools/call/search", false, true),
            ("/v1/mcp/other/tasks/cancel", false, true),
            ("/v1/mcp/session", false, true),
            ("/v1/mcp/search", false, false),
            ("/v1/mc", false, false),
        ] {
            let found = (endpoint.has_reads_within(path), endpoint.has_writes_within(path));
            assert_eq!(found, (has_reads, has_writes), "{path}");
        }
    }
}
