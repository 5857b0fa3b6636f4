//! Endpoints and requests of MCP routes.

use serde_json::json;

use super::{Case, Outcome, Stop};
use crate::http::{McpEndpoint, McpError};

pub(super) fn endpoint(case: &Case) -> Outcome {
    let endpoint = case.text("input").parse::<McpEndpoint>();
    endpoint.map(|_| json!({})).map_err(|error| Stop::invalid(&error.to_string()))
}

pub(super) fn request(case: &Case) -> Outcome {
    let endpoint: McpEndpoint = case.text("endpoint").parse().unwrap();
    let headers = case.list("headers").iter();
    let headers = headers.map(|it| (it[0].as_str().unwrap(), it[1].as_str().unwrap().as_bytes()));
    let body = case.bytes("body");
    let path = case.text("path");
    let head = endpoint.head(case.text("method"), path, Some(case.text("query")), headers)?;
    let call = head.call(&body)?;
    assert_eq!(endpoint.server_path(call.path()).trim_end_matches('/'), path.trim_end_matches('/'));
    Ok(json!({ "derived": call.path(), "isWrite": call.is_write() }))
}

impl From<McpError> for Stop {
    fn from(error: McpError) -> Self {
        Self::invalid(&error.to_string()).with(json!({ "status": error.status().0 }))
    }
}
