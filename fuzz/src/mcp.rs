//! MCP routes: the call in a body.

use cmtp_codec::http::{ApiName, ApiPath, McpCall, McpEndpoint};
use serde_json::Deserializer;
use serde_json::value::RawValue;

/// Reads the input as the body of a `POST` to `/mcp`. If that is accepted:
///
/// - `[MCP-5]` Its path has one reading, and its target has all segments of the path.
/// - `[MCP-4]` Parsers that take the first or the last of two keys, and that ignore case and
///   punctuation or not, all find the call of that path. No single line is another call.
/// - `[MCP-4]` A header that names a tool is accepted only for a call of that tool.
/// - `[MCP-9]` Its denial is JSON.
pub fn mcp(data: &[u8]) {
    let Some(call) = accept(data, None) else { return };
    let api: ApiName = "shop".parse().expect("a valid name");
    let path = ApiPath::parse(call.path()).expect("a valid path");
    let target = path.target(&api, call.is_write());
    assert!(path.has_one_reading());
    assert_eq!(
        target.target().replace('~', "").replace(' ', "%20").split_once(":shop:").map(|it| it.1),
        Some(&*call.path()[1..].replace('/', ":"))
    );

    let text = std::str::from_utf8(data).expect("UTF-8");
    let ours = method_and_tool(&call);
    for takes_last in [false, true] {
        for folds in [false, true] {
            assert_eq!(Parser { takes_last, folds }.read(text), ours, "{text}");
        }
    }
    let parser = Parser { takes_last: true, folds: true };
    for line in text.split(['\r', '\n']).filter(|it| serde_json::from_str::<&RawValue>(it).is_ok())
    {
        let found = parser.read(line);
        assert!(found == ours || found[0].is_none(), "{text}");
    }
    if let [_, Some(tool)] = &ours {
        assert_eq!(accept(data, Some("refund")).is_some(), tool == "refund");
    }
    if let Some(denial) = call.denial(text) {
        serde_json::from_str::<&RawValue>(&denial).expect("JSON");
    }
}

/// Returns the method and the tool in the path of an accepted body, for a comparison with real parsers.
pub fn mcp_reading(body: &[u8]) -> Option<[Option<String>; 2]> {
    accept(body, None).as_ref().map(method_and_tool)
}

/// A model of a server's parser.
#[derive(Clone, Copy)]
struct Parser {
    takes_last: bool,
    folds: bool,
}

impl Parser {
    fn read(self, message: &str) -> [Option<String>; 2] {
        let string = |json: &str| serde_json::from_str::<String>(json).ok();
        let method = self.member(message, "method").and_then(string);
        let params =
            self.member(message, "params").filter(|_| method.as_deref() == Some("tools/call"));
        let tool = params.and_then(|it| self.member(it, "name")).and_then(string);
        [method, tool]
    }

    /// Returns a member of a valid JSON value, if that is an object.
    fn member<'a>(self, object: &'a str, name: &str) -> Option<&'a str> {
        let mut rest = object.trim_start();
        let mut found = None;
        while let Some((key, after)) = rest.strip_prefix(['{', ',']).and_then(next_value) {
            let (value, after) = next_value(after.strip_prefix(':')?)?;
            let mut key: String = serde_json::from_str(key).ok()?;
            if self.folds {
                key = key.to_uppercase().to_lowercase().replace(['_', '-'], "");
            }
            if key == name && (self.takes_last || found.is_none()) {
                found = Some(value);
            }
            rest = after;
        }
        found
    }
}

fn next_value(text: &str) -> Option<(&str, &str)> {
    let mut values = Deserializer::from_str(text).into_iter::<&RawValue>();
    let value = values.next()?.ok()?;
    Some((value.get(), text[values.byte_offset()..].trim_start()))
}

fn accept(body: &[u8], name: Option<&str>) -> Option<McpCall> {
    let endpoint: McpEndpoint = "/mcp".parse().expect("a valid endpoint");
    let headers =
        [("content-type", "application/json")].into_iter().chain(name.map(|it| ("mcp-name", it)));
    let head =
        endpoint.head("POST", "/mcp", None, headers.map(|(name, value)| (name, value.as_bytes())));
    head.expect("a valid head").call(body).ok()
}

fn method_and_tool(call: &McpCall) -> [Option<String>; 2] {
    let rest = call.path().strip_prefix("/mcp/").expect("a path below the endpoint");
    let found = match (rest.strip_prefix("tools/call/"), rest.strip_prefix("other/")) {
        (Some(tool), _) => [Some("tools/call"), Some(tool)],
        (_, Some(method)) => [Some(method), None],
        _ => [Some(rest).filter(|it| *it != "response"), None],
    };
    assert_eq!(call.is_write(), rest.starts_with("tools/call/") || rest.starts_with("other/"));
    found.map(|it| it.map(|it| it.replace("%20", " ")))
}
