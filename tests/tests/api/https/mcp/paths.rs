//! The spellings of an endpoint's URL, and the other paths of its server.

use cmtp_tests::{OutputExt, assert_has};

use super::{JSON, SEARCH, Tools, Way, config, message, post, rpc_error, tool_call};
use crate::api::client::Call;

fn post_to(url: &str, body: &str) -> Call {
    Call::new(&format!("POST {url}")).headers(&[JSON]).body(body)
}

#[test]
fn the_server_gets_the_routes_own_query_at_every_spelling_of_the_endpoint() {
    // [MCP-2] [MCP-21]
    let tools = Tools::with_config(&config("").replace("/mcp", "/mcp?project=7&mode=a%20b"));
    let search = tool_call("search", "tea");
    tools.each_way(|way| {
        for url in
            ["/mcp", "/mcp/", "/mcp?", "/mcp?project=7&mode=a%20b", "/mcp/?project=7&mode=a%20b"]
        {
            for call in [post_to(url, &search), Call::new(&format!("GET {url}"))] {
                assert_eq!(way.send(call).status(), 200, "{url}");
                let line = way.scene.upstream.take_one().line;
                assert!(line.ends_with(" /mcp?project=7&mode=a%20b HTTP/1.1"), "{url}: {line}");
            }
        }
        for query in ["project=8&mode=a%20b", "project=7", "project=7&mode=a%20b&name=refund"] {
            assert_has(
                &way.stopped(post_to(&format!("/mcp?{query}"), &search), 400).text(),
                &["own query"],
            );
        }
        rpc_error(&way.stopped(post_to("/mcp/", &tool_call("refund", "tea")), 200), -32003);
    });
    tools.ada().stopped(Call::new("GET /.well-known/a?project=7&mode=a%20b"), 400);
    let Way { scene, key, door } = tools.listener();
    let url = format!("http://localhost:{}/mcp/?project=7&mode=a%20b", door.port());
    let options = ["--token", key.unwrap(), "-H", "content-type: application/json", "-d", &search];
    scene.home.cmtp([&["call", &url][..], &options].concat()).succeeded();
    scene.audit();
}

#[test]
fn a_permit_names_a_tool_that_has_a_space() {
    // [MCP-4] [MCP-5]
    let tools = Tools::new();
    let way = tools.listener();
    let status = || post(&tool_call("Order Status", ""));
    rpc_error(&way.stopped(status(), 200), -32003);
    let path = SEARCH.replace("search", "Order Status");
    let allow =
        ["policy", "allow", &path.replace(' ', "%20"), "--group", "api_key/agents", "--write"];
    way.scene.node.cmtpd(&allow).succeeded();
    assert_eq!(way.send(status()).text(), "ok");
    way.scene.upstream.take_one();
    rpc_error(&way.stopped(post(&tool_call("Order", "")), 200), -32003);
    way.scene.audit();
}

#[test]
fn only_the_listed_paths_take_ordinary_requests() {
    // [MCP-20]
    let keys = "paths = { '/oauth' = 'UPSTREAM' }\nwithhold-request = ['/oauth/token']";
    let tools = Tools::with_config(&config(keys));
    let bot = tools.listener();
    let ada = Way { key: Some(&tools.public.key), ..tools.listener() };
    let token = || Call::new("POST /oauth/token?a=1").body("code=sesame");
    bot.stopped(token(), 403);
    let allow = ["policy", "allow", "shop/oauth", "--group", "api_key/agents", "--write"];
    assert!(!bot.scene.node.cmtpd(&allow).succeeded().both().contains("no MCP call"));
    for way in [&bot, &ada] {
        assert_eq!(way.send(token()).status(), 200);
        assert_eq!(way.scene.upstream.take_one().line, "POST /oauth/token?a=1 HTTP/1.1");
    }
    let door = bot.scene.door(&[]);
    assert_eq!(
        bot.scene.passes(&door, &Call::new("GET /oauth?a=1")).line,
        "GET /oauth?a=1 HTTP/1.1"
    );

    let refund = tool_call("refund", "tea");
    for (url, status) in
        [("/oauth2", 404), ("/messages", 404), ("/oauth/..%2Fmcp", 400), ("/oauth;/mcp", 404)]
    {
        ada.stopped(post_to(url, &refund), status);
    }
    for header in ["mcp-session-id", "last-event-id"] {
        ada.stopped(post_to("/oauth", &message("ping")).header(header, "s1"), 400);
    }
    rpc_error(&bot.stopped(post(&refund), 200), -32003);
    assert_eq!(tools.journalled("shop/oauth/token").len(), 3);
    assert!(!bot.scene.journal_has("sesame"));
    bot.scene.audit();
}
