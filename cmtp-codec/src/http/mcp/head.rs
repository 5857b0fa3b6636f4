//! The method, the path and the headers of a request to an MCP route.

use data_encoding::BASE64;

use crate::http::mcp::error::{Fault, McpError};
use crate::http::mcp::message::Message;
use crate::http::mcp::{McpCall, McpEndpoint, SESSION, WELL_KNOWN, is_name};
use crate::http::with_hyphens;

/// A request whose head has passed, and whose body has not been read.
#[derive(Clone, Debug)]
pub struct McpHead(Kind);

#[derive(Clone, Debug)]
enum Kind {
    /// A `POST`, with the values of `mcp-method` and `mcp-name`.
    Message {
        endpoint: McpEndpoint,
        method: Option<Vec<u8>>,
        name: Option<Vec<u8>>,
        is_modern: bool,
    },
    Bodiless(McpCall),
}

impl McpHead {
    pub(super) fn read<'a>(
        endpoint: &McpEndpoint,
        method: &str,
        path: &str,
        query: Option<&str>,
        headers: impl IntoIterator<Item = (&'a str, &'a [u8])>,
    ) -> Result<Self, Fault> {
        // [MCP-2] The path MUST be the endpoint, or that of metadata, and the query absent or empty.
        let is_read = matches!(method, "GET" | "OPTIONS");
        let is_endpoint =
            !path.is_empty() && path.strip_suffix('/').unwrap_or(path) == endpoint.prefix();
        let is_served = is_endpoint || is_read && is_metadata(path);
        if !is_served {
            return Err(Fault::Path(endpoint.clone()));
        }
        if !matches!(method, "GET" | "OPTIONS" | "POST" | "DELETE") {
            return Err(Fault::HttpMethod);
        }
        if query.is_some_and(|it| !it.is_empty()) {
            return Err(Fault::Query);
        }
        let mut is_modern = false;
        let headers = headers.into_iter().inspect(|(name, value)| {
            is_modern |= *name == REVISION && *value >= FIRST_MODERN_REVISION;
        });
        let [content_type, named_method, name] = single_headers(headers)?;
        if method == "POST" {
            if !content_type.is_some_and(is_json) {
                return Err(Fault::ContentType);
            }
            return Ok(Self(Kind::Message {
                endpoint: endpoint.clone(),
                method: named_method.map(<[u8]>::to_vec),
                name: name.map(<[u8]>::to_vec),
                is_modern,
            }));
        }
        if named_method.is_some() || name.is_some() {
            return Err(Fault::NotPost);
        }
        let path = if is_endpoint { endpoint.as_str() } else { path };
        let path = if is_read { path.to_owned() } else { endpoint.path_of(SESSION) };
        Ok(Self(Kind::Bodiless(McpCall {
            path,
            is_write: !is_read,
            id: None,
            is_tool_call: false,
            tasks: Vec::new(),
            is_modern,
        })))
    }

    /// Reads the whole body, in time that is linear in its size.
    ///
    /// # Errors
    /// [`McpError`] if a server might take the request for another.
    pub fn call(self, body: &[u8]) -> Result<McpCall, McpError> {
        let (endpoint, method, name, is_modern) = match self.0 {
            Kind::Message { endpoint, method, name, is_modern } => {
                (endpoint, method, name, is_modern)
            }
            Kind::Bodiless(call) if body.is_empty() => return Ok(call),
            Kind::Bodiless(_) => return Err(Fault::NotPost.into()),
        };
        let message = Message::read(body)?;
        // [MCP-4] Older revisions lack these headers, so the body decides, and they MUST agree with it.
        if method.is_some_and(|it| message.method().is_none_or(|own| own.as_bytes() != it)) {
            return Err(message.error(Fault::Mismatch(METHOD)));
        }
        if name.is_some_and(|it| !message.names().any(|own| is_spelling(&it, &own))) {
            return Err(message.error(Fault::Mismatch(NAME)));
        }
        Ok(message.into_call(&endpoint, is_modern))
    }
}

fn is_metadata(path: &str) -> bool {
    let rest = path.strip_prefix(WELL_KNOWN);
    rest.is_some_and(|rest| rest.strip_suffix('/').unwrap_or(rest).split('/').all(is_name))
}

/// [MCP-3] Returns the values of [`SINGLE`], which a request MUST NOT repeat or disguise.
fn single_headers<'a>(
    headers: impl IntoIterator<Item = (&'a str, &'a [u8])>,
) -> Result<[Option<&'a [u8]>; 3], Fault> {
    let mut values = [None; 3];
    for (name, value) in headers {
        let plain = with_hyphens(name);
        if plain == "content-encoding" {
            return Err(Fault::Coding);
        }
        if let Some(at) = SINGLE.iter().position(|it| plain == *it)
            && (plain != name || values[at].replace(value).is_some())
        {
            return Err(Fault::AmbiguousHeader(SINGLE[at]));
        }
    }
    Ok(values)
}

/// [MCP-3] With any other type or parameter, the same bytes could be another call.
fn is_json(content_type: &[u8]) -> bool {
    let kind = String::from_utf8_lossy(content_type).to_ascii_lowercase();
    let Some(rest) = kind.strip_prefix("application/json") else { return false };
    let parameter = rest.trim_start_matches([' ', '\t']).strip_prefix(';');
    let parameter = parameter.map(|it| it.trim_start_matches([' ', '\t']));
    rest.is_empty() || matches!(parameter, Some("charset=utf-8" | "charset=\"utf-8\""))
}

/// Returns whether the value of `mcp-name` is `name`, as it is or in canonical Base64.
fn is_spelling(header: &[u8], name: &str) -> bool {
    match header.strip_prefix(b"=?base64?").and_then(|it| it.strip_suffix(b"?=")) {
        Some(encoded) => {
            name.len() <= encoded.len() && BASE64.encode(name.as_bytes()).as_bytes() == encoded
        }
        None => header == name.as_bytes(),
    }
}

const METHOD: &str = "mcp-method";
const NAME: &str = "mcp-name";
const REVISION: &str = "mcp-protocol-version";
const FIRST_MODERN_REVISION: &[u8] = b"2026-07-28";
const SINGLE: [&str; 3] = ["content-type", METHOD, NAME];
