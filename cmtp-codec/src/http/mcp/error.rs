//! The reasons to reject a request to an MCP route.

use cmtp_spec::{Status, binding, limits};
use serde_json::Value;

use crate::http::mcp::McpEndpoint;

/// A request that an MCP route does not pass. Its message quotes nothing of the request's body.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{fault}")]
pub struct McpError {
    pub(super) fault: Fault,
    /// The JSON text of the message's ID, if it is known.
    pub(super) id: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("this API serves only MCP; use the path {0}")]
    Path(McpEndpoint),
    #[error("an MCP endpoint takes only GET, POST, DELETE and OPTIONS")]
    HttpMethod,
    #[error("a request to an MCP route can't have a query; remove it")]
    Query,
    #[error("the header {0} is repeated, or has other punctuation; send it once")]
    AmbiguousHeader(&'static str),
    #[error("an MCP message can't have content-encoding; send it uncompressed")]
    Coding,
    #[error("an MCP message needs content-type: application/json, with no charset but utf-8")]
    ContentType,
    #[error("only a POST can have a body, mcp-method or mcp-name")]
    NotPost,
    #[error("the body is not JSON in UTF-8; send one object, without a byte order mark")]
    NotJson,
    #[error(
        "the body and its params must be JSON objects; in place of a batch, send each message alone"
    )]
    NotObject,
    #[error("the body has an escape of a lone surrogate; send valid Unicode")]
    Surrogate,
    #[error("a line of the body looks like another message; send the body on one line")]
    InnerLine,
    #[error("the message or its params has a duplicate key, if case is ignored; remove one")]
    DuplicateKey,
    #[error(
        "the message and its params may each have {} keys, of up to {} characters of printable ASCII",
        limits::MCP_MEMBERS_MAX,
        limits::MCP_NAME_MAX
    )]
    Keys,
    #[error(
        "the body is no message of JSON-RPC 2.0; besides jsonrpc and id, send only method and params, \
         or result, or error"
    )]
    Shape,
    #[error("id must be a string or a number of up to {} bytes", limits::MCP_ID_MAX)]
    Id,
    #[error(
        "method must be up to {} letters, digits, `_`, `.` and `-`, in up to {} parts between slashes",
        limits::MCP_NAME_MAX,
        limits::MCP_SEGMENTS_MAX
    )]
    Method,
    #[error("a server may take this method for {0}; use that spelling")]
    Lookalike(&'static str),
    #[error(
        "params.name must be a tool's name of up to {} letters, digits, `_`, `.` and `-`, with single spaces between words",
        limits::MCP_NAME_MAX
    )]
    Tool,
    #[error("the params of tools/call may have only these keys: {}", binding::MCP_CALL_PARAMS)]
    CallParams,
    #[error("the header {0} differs from the body")]
    Mismatch(&'static str),
}

impl McpError {
    /// Returns the response status: 404, 405 or 400.
    pub const fn status(&self) -> Status {
        match self.fault {
            Fault::Path(_) => Status::NOT_FOUND,
            Fault::HttpMethod => Status::WRITE_FORM_REQUIRED,
            _ => Status::BAD_REQUEST,
        }
    }

    /// Returns the error as a JSON-RPC response.
    pub fn response(&self) -> String {
        let code = match self.fault {
            Fault::NotJson => PARSE_ERROR,
            Fault::Mismatch(_) => HEADER_MISMATCH,
            _ => INVALID_REQUEST,
        };
        response(self.id.as_deref().unwrap_or("null"), code, &self.to_string())
    }
}

impl From<Fault> for McpError {
    fn from(fault: Fault) -> Self {
        Self { fault, id: None }
    }
}

/// Returns a JSON-RPC error. `id` stays as it was written, because a parsed number might be rounded.
pub(super) fn response(id: &str, code: i32, message: &str) -> String {
    let message = Value::from(message);
    format!(r#"{{"jsonrpc":"2.0","id":{id},"error":{{"code":{code},"message":{message}}}}}"#)
}

const PARSE_ERROR: i32 = -32700;
const INVALID_REQUEST: i32 = -32600;
const HEADER_MISMATCH: i32 = -32020;
