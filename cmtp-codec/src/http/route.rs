//! The description of a route that a node gives to HTTP gateways (`[SES-22]`).

use serde::{Deserialize, Serialize};

use crate::http::headers::{is_listed_not_secret, is_secret};
use crate::http::mcp::McpEndpoint;
use crate::http::path::path_is_within;
use crate::pattern::Pattern;

/// A route to a service outside the node.
///
/// A reader ignores members that it does not know. A new member needs a default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct RouteDescription {
    /// A pattern, with the opcode to call it with.
    pub target: String,
    /// Whether the service speaks HTTP, or the route is an API.
    pub http: bool,
    /// Whether the service is a plain NATS service that takes secret headers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plain_nats: bool,
    /// The headers that pass in addition to the default ones.
    pub headers: Vec<String>,
    /// The time that the service has to begin its response.
    pub timeout_ms: u64,
    /// Set for an API route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api: Option<ApiDescription>,
    /// Whether the node admits the reader as a shared door.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub door: bool,
}

impl RouteDescription {
    /// Returns whether a request may have secret headers.
    pub const fn takes_secrets(&self) -> bool {
        self.http || self.plain_nats
    }

    /// Returns the pattern in its read form, and whether the route is for writes.
    pub fn pattern(&self) -> Option<(Pattern, bool)> {
        let (opcode, rest) = self.target.split_once(':')?;
        let pattern = Pattern::parse(&format!("{}:{rest}", opcode.trim_end_matches('W')));
        Some((pattern.ok()?, opcode.ends_with('W')))
    }

    /// Returns whether a header must travel outside the evidence.
    pub fn is_secret(&self, name: &str) -> bool {
        match &self.api {
            Some(api) => api.is_secret(name),
            None => is_secret(name, &[]),
        }
    }
}

/// The settings of an API route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ApiDescription {
    /// The API's name.
    pub name: String,
    /// The paths at which a `POST` is a read.
    pub reads: Vec<String>,
    /// The headers that are secret in addition to the default ones.
    pub secrets: Vec<String>,
    /// The headers that are not secret although their names suggest it.
    #[serde(default)]
    pub not_secret: Vec<String>,
    /// Whether the node can forward gRPC.
    #[serde(default)]
    pub grpc: bool,
    /// Whether the node needs the address of a shared door's client.
    #[serde(default)]
    pub address: bool,
    /// Whether STOP cancels a write. It is unknown for the API of a peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancel: Option<bool>,
    /// Whether the API decides on requests from other sites' pages.
    #[serde(default)]
    pub cors: bool,
    /// Whether a client's own message signature passes.
    #[serde(default)]
    pub signatures: bool,
    /// Whether the route takes duplex calls.
    #[serde(default)]
    pub duplex: bool,
    /// Whether it streams HTTP uploads.
    #[serde(default)]
    pub uploads: bool,
    /// Whether it searches the body of a write as it does that of a read (HTP-19).
    #[serde(default)]
    pub searches: bool,
    /// The bytes of an upload that the journal stores.
    #[serde(default)]
    pub store_max: u64,
    /// Set for an MCP route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mcp: Option<McpEndpoint>,
    /// The prefixes at which an MCP route takes ordinary requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mcp_paths: Vec<String>,
    /// Whether a request to the MCP endpoint may have a query, which the node then checks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mcp_query: bool,
}

impl ApiDescription {
    /// Returns whether a header must travel outside the evidence.
    pub fn is_secret(&self, name: &str) -> bool {
        is_secret(name, &self.secrets) && !is_listed_not_secret(name, &self.not_secret)
    }

    /// [MCP-20] Returns the MCP endpoint, unless a request for `path` is an ordinary one.
    pub fn mcp_at(&self, path: &str) -> Option<&McpEndpoint> {
        self.mcp.as_ref().filter(|_| !self.mcp_paths.iter().any(|it| path_is_within(path, it)))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn read(text: &str) -> RouteDescription {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn descriptions_are_written_as_they_are_read() {
        let plain = r#"{"target":"0xS:mail","http":false,"headers":["x-tenant"],"timeout-ms":5}"#;
        let api = concat!(
            r#"{"target":"0xSW:shop:**","http":true,"headers":[],"timeout-ms":5,"api":{"name":"shop","#,
            r#""reads":["/find"],"secrets":["x-pin"],"not-secret":["x-key"],"grpc":true,"address":false,"#,
            r#""cancel":true,"cors":false,"signatures":true,"duplex":true,"uploads":true,"searches":false,"#,
            r#""store-max":7,"mcp":"/mcp"},"door":true}"#
        );
        for text in [plain, api] {
            assert_eq!(serde_json::to_string(&read(text)).unwrap(), text);
        }
    }

    #[test]
    fn missing_and_unknown_members_are_tolerated() {
        let api = ApiDescription { name: "shop".to_owned(), ..ApiDescription::default() };
        let expected = RouteDescription {
            target: "0xS:shop".to_owned(),
            http: true,
            timeout_ms: 5,
            api: Some(api),
            ..RouteDescription::default()
        };
        for more in ["", r#""later":{"a":[1]},"#] {
            let api = format!(r#"{{{more}"name":"shop","reads":[],"secrets":[]}}"#);
            let members = r#""target":"0xS:shop","http":true,"headers":[],"timeout-ms":5"#;
            assert_eq!(read(&format!(r#"{{{more}{members},"api":{api}}}"#)), expected);
        }
    }
}
