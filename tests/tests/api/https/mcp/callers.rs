//! Callers who write their own path: over QUIC, by a name, and at a peer.

use std::sync::Arc;

use cmtp_client::{Answer, Channel, Identity, Request};
use cmtp_spec::{Status, Step};
use cmtp_tests::mesh::{Mesh, channel};
use cmtp_tests::{Node, assert_has};

use super::{JSON, Vector, message, tool_call};
use crate::api::scene::{SHOP, Scene, request};
use crate::api::upstream::Upstream;

const MCP: &str = "mcp = \"/mcp\"\n";
const SEARCH: &str = "0xSW:shop:mcp:tools:call:search";
const SEARCH_PATH: &str = "/mcp/tools/call/search";

fn connect(scene: &Scene) -> Channel {
    channel(&scene.node, &Arc::new(Identity::ephemeral().unwrap()))
}

async fn send(channel: &Channel, request: Request) -> Answer {
    channel.send_once(&channel.prepare(request).await.unwrap()).await.unwrap()
}

/// Returns a `POST` with JSON, and with `http-path` unless `path` is empty.
fn post(target: &str, path: &str, body: String) -> Request {
    let fields = [JSON, ("http-method", "POST"), ("http-path", path)];
    request(target, &fields[..if path.is_empty() { 2 } else { 3 }]).body(body)
}

#[tokio::test]
async fn only_a_search_passes_under_the_path_of_search() {
    // [MCP-6]
    let scene = Scene::new(&format!("{SHOP}{MCP}"));
    let channel = connect(&scene);
    let is_post = |it: &Vector| it.text("method") == "POST" && it.text("path") == "/mcp";
    for vector in Vector::all().into_iter().filter(is_post) {
        let mut fields = vector.headers();
        fields.push(("http-path", SEARCH_PATH));
        fields.extend(Some(("http-query", vector.text("query"))).filter(|it| !it.1.is_empty()));
        let answer = send(&channel, request(SEARCH, &fields).body(vector.body())).await;
        let is_search = vector.text("derived") == SEARCH_PATH;
        let expected = if is_search { (Status::OK, 1) } else { (Status::BAD_REQUEST, 0) };
        assert_eq!(
            (answer.status(), scene.upstream.take().len()),
            expected,
            "{}",
            vector.text("comment")
        );
    }
}

#[tokio::test]
async fn the_node_derives_the_path_and_the_form_of_every_request() {
    // [MCP-1] [MCP-6]
    let names = "[names]\n\"list.mcom\" = \"0xS:shop:mcp:tools:list\"\n";
    let scene = Scene::new(&format!("{names}{SHOP}{MCP}"));
    let channel = connect(&scene);
    let refund = || tool_call("refund", "tea");
    let large = tool_call("refund", &"a".repeat(100_000));
    let list = || message("tools/list");
    for (request, status) in [
        (post(SEARCH, "", tool_call("search", "tea")), 200),
        (post("0xR:list.mcom", "", list()), 200),
        (request("0xSW:shop:mcp:session", &[("http-method", "DELETE")]), 200),
        (post(SEARCH, "", refund()), 400),
        (post(SEARCH, SEARCH_PATH, large), 400),
        (post(SEARCH, "/mcp/tools/call/%73earch", tool_call("search", "tea")), 400),
        (post("0xR:list.mcom", "", refund()), 400),
        (post("0xS:shop:mcp:tools:call:refund", "", refund()), 400),
        (post("0xS:shop:mcp:response", "", refund()), 400),
        (post("0xSW:shop:mcp:tools:list", "", list()), 400),
        (post("0xSW:shop:mcp", "", refund()), 400),
        (post("0xS:shop:mcp", "", refund()), 400),
        (post("0xSW:shop:messages", "", refund()), 404),
        (post("0xS:shop:.well-known:a", "", refund()), 404),
        (request(SEARCH, &[JSON]), 400),
        (request(SEARCH, &[("http-method", "DELETE")]), 400),
        (request(SEARCH, &[JSON, ("http-method", "PUT")]).body(refund()), 405),
        (request(SEARCH, &[JSON, ("http-input", "")]), 501),
        (request("0xS:shop:mcp", &[JSON]).body(refund()), 400),
        (request("0xS:shop:mcp:tools:list", &[]), 400),
    ] {
        let shown = format!("{request:?}");
        let answer = send(&channel, request).await;
        let arrived = scene.upstream.take();
        assert_eq!(
            (answer.status(), arrived.len()),
            (Status(status), usize::from(status == 200)),
            "{shown:.900}: {:?}",
            answer.detail()
        );
        assert!(arrived.iter().all(|it| it.line.ends_with(" /mcp HTTP/1.1")), "{arrived:?}");
    }
    scene.audit();
}

#[tokio::test]
async fn a_request_for_the_bare_endpoint_is_rejected_before_the_journal() {
    // [MCP-7]
    let scene = Scene::new(&format!("{SHOP}{MCP}"));
    let channel = connect(&scene);
    let path = ("http-path", "/mcp");
    for request in [
        post("0xSW:shop:mcp", "/mcp", tool_call("search", "tea")),
        post("0xS:shop:mcp", "/mcp", tool_call("refund", "tea")),
        request("0xSW:shop:mcp", &[JSON, path]).body(message("ping")),
        request("0xSW:shop:mcp", &[("http-method", "DELETE"), path]),
    ] {
        let answer = send(&channel, request).await;
        assert_eq!(
            (answer.status(), answer.refused_at()),
            (Status::BAD_REQUEST, Some(Step::ADMIT))
        );
        assert_has(answer.detail().unwrap(), &["a path of its own"]);
    }
    assert!(scene.upstream.take().is_empty() && !scene.journal_has("a path of its own"));
    assert_eq!(send(&channel, request("0xS:shop:mcp", &[path])).await.status(), Status::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peers_request_gets_the_same_check() {
    // [MCP-6] [MCP-7]
    let upstream = Upstream::start();
    let config = format!("{SHOP}{MCP}peers = true\n").replace("UPSTREAM", &upstream.url());
    let mesh = Mesh::of(Node::start(""), Node::start(&config)).await;
    for (target, path, tool, expected) in [
        (SEARCH, SEARCH_PATH, "search", (Status::OK, 1)),
        (SEARCH, SEARCH_PATH, "refund", (Status::BAD_REQUEST, 0)),
        ("0xSW:shop:mcp", "/mcp", "refund", (Status::BAD_REQUEST, 0)),
    ] {
        let answer = mesh.send(post(&mesh.target(target), path, tool_call(tool, "tea"))).await;
        assert_eq!((answer.status(), upstream.take().len()), expected, "{tool} at {path}");
    }
}
