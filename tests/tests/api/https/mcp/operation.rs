//! Tool calls during a reload, a failover or a withdrawal, and in the journal afterwards.

use cmtp_tests::cluster::Cluster;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has};
use serde_json::{Value, json};

use super::super::{CONFIG, Public, add_key, with};
use super::{SEARCH, Tools, config, message, post, rpc_error, tasks, tool_call};
use crate::api::client::Call;
use crate::api::scene::Stream;
use crate::api::upstream::{DROP, HOLD, Upstream};

#[test]
fn a_door_with_outdated_routes_lists_them_again() {
    // [MCP-7]
    let public = Public::with_config(CONFIG, None);
    let door = public.scene.door(&[]);
    let target = || {
        let arrived = public.scene.passes(&door, &post(&tool_call("search", "tea")));
        arrived.header("cmtp-target").to_owned()
    };
    assert_eq!(target(), "0xSW:shop:mcp");
    public.reload(|text| text.replace("[https]", "mcp = \"/mcp\"\n[https]"));
    assert_eq!(target(), "0xSW:shop:mcp:tools:call:search");
}

#[test]
fn the_stream_of_a_tool_ends_with_its_permit() {
    // [DOR-6]
    let tools = Tools::new();
    let search = || post(&tool_call("search", "tea"));
    let (mut stream, _link) = tools.public.stream(tools.listener().signed_in(search()));
    stream.pass("data: {}\n\n");
    let node = &tools.public.scene.node;
    node.cmtpd(&["policy", "allow", SEARCH, "--group", "api_key/agents", "--remove"]).succeeded();
    let Stream { client, upstream, .. } = stream;
    upstream.assert_closed();
    client.assert_broken();
    tools.public.scene.upstream.take_one();
    rpc_error(&tools.listener().stopped(search(), 200), -32003);
}

#[test]
fn a_read_has_an_entry_if_its_client_leaves_and_no_message_is_sent_twice() {
    // [JRN-23] [HTP-14]
    let tools = Tools::new();
    let way = tools.listener();
    let read = way.signed_in(post(&message("resources/read")));
    let sent = read.header(HOLD, "1").send(&way.door.address).unwrap();
    let held = way.scene.upstream.held();
    drop(sent);
    held.assert_closed();
    way.scene.upstream.take_one();
    let call = until("the read has an entry", || tools.journalled("shop/mcp/resources/read").pop());
    assert_eq!(call["status"], 499);

    for (body, status) in [(message("tools/list"), 503), (tool_call("search", "tea"), 500)] {
        let response = way.send(post(&body).header(DROP, "1"));
        assert_eq!((response.status(), way.scene.upstream.take().len()), (status, 1), "{response}");
    }
}

#[test]
fn a_new_leader_checks_calls_and_does_not_repeat_a_tool_call() {
    // [MCP-6] [MCP-14] [MCP-25] [DOR-25]
    let upstream = Upstream::start();
    let config = config("").replace("UPSTREAM", &upstream.url());
    let mut cluster = Cluster::single_node(&config.replace("PORT", "0"), None);
    let key = add_key(&cluster[1], &["ada"]);
    cluster.init();
    cluster.grow(3);
    let addresses = cluster.restart_with_ports(&config);
    let serving = || {
        let is_ready = |address: &str| {
            Call::new("GET /.cmtp/healthz").try_to(address).is_ok_and(|it| it.status() == 200)
        };
        until("a member serves", || {
            addresses.iter().find(|(_, it)| is_ready(it)).map(|(id, _)| *id)
        })
    };
    let call = |tool: &str| {
        post(&tool_call(tool, "tea")).header("authorization", &format!("Bearer {key}"))
    };
    let first = serving();
    let signed_in = |call: Call| call.header("authorization", &format!("Bearer {key}"));
    let sent = signed_in(tasks::start()).header(HOLD, "1").send(&addresses[&first]).unwrap();
    let opened = [("mcp-session-id", "s1"), ("connection", "close")];
    upstream.held().respond(200, &opened, tasks::creation("t1").as_bytes());
    let created = sent.response().unwrap().finish().unwrap();
    let in_session = |tool| call(tool).header("mcp-session-id", created.header("mcp-session-id"));
    upstream.take_one();
    let sent = in_session("refund").header(HOLD, "1").send(&addresses[&first]).unwrap();
    let held = upstream.held();
    cluster[first].kill();
    assert!(sent.response().is_err());
    drop(held);

    let second = serving();
    let repeated = in_session("search").try_to(&addresses[&second]).unwrap();
    assert!(repeated.text().contains("use another id"), "{repeated}");
    assert_eq!(call("search").try_to(&addresses[&second]).unwrap().status(), 200);
    let targets =
        Vec::from_iter(upstream.take().iter().map(|it| it.header("cmtp-target").to_owned()));
    assert_eq!(targets, ["0xSW:shop:mcp:tools:call:refund", "0xSW:shop:mcp:tools:call:search"]);
    for (id, passed) in [("t1", 1), ("t2", 0)] {
        signed_in(tasks::result_of(id)).try_to(&addresses[&second]).unwrap();
        assert_eq!(upstream.take().len(), passed, "{id}");
    }

    // A former leader ends its writes, so that none is sent after the next leader has closed its entry.
    let sent = call("refund").header(HOLD, "1").send(&addresses[&second]).unwrap();
    let held = upstream.held();
    cluster[second].cmtpd(&["cluster", "transfer"]).succeeded();
    held.assert_closed();
    let response = sent.response().unwrap().finish().unwrap();
    assert!(response.status() == 500 && response.text().contains("outcome-unknown"), "{response}");
}

#[test]
fn tool_calls_are_listed_read_and_erased_by_their_path() {
    let tools = Tools::with_config(&format!("console = \"console.test\"\n{}", config("")));
    let way = tools.listener();
    let result = json!({ "content": [{ "type": "text", "text": "Order 7\nis shipped" }] });
    let event = format!(
        "event: message\ndata: {}\n\n",
        json!({ "jsonrpc": "2.0", "id": 7, "result": result })
    );
    let search = way.signed_in(post(&tool_call("search", "green tea")));
    let found = way.scene.exchange(way.door, search, |held| {
        held.respond(200, &[("content-type", "text/event-stream")], event.as_bytes());
    });
    way.send(post(&tool_call("refund", "black tea")));
    way.send(post(&message("tools/list")));

    let node = &way.scene.node;
    let readable = ["/mcp/tools/call/search", "green tea", "tool result:", "  is shipped"];
    let shown = way.scene.home.cmtp(["audit", "show", node.data().to_str().unwrap(), found.id()]);
    assert_has(&shown.out(), &readable);

    let admin = add_key(node, &["admin", "--for", "console", "--group", "console"]);
    let console = |path: &str, accept: &str| {
        let headers = [("host", "console.test"), ("accept", accept)];
        tools.public.send(&with(&admin, &format!("GET /shop/{path}")).headers(&headers))
    };
    // On a busy machine, a page may end early.
    let calls = until("the console lists both calls", || {
        let page: Value =
            serde_json::from_slice(&console("calls?path=/mcp/tools/call", "*/*").body).unwrap();
        page["calls"].as_array().filter(|it| it.len() == 2).cloned()
    });
    assert_eq!(
        [&calls[0]["path"], &calls[1]["path"]],
        [&json!("/mcp/tools/call/refund"), &json!("/mcp/tools/call/search")]
    );
    let proof = format!("proofs/{}?user=api_key/bot", calls[1]["name"].as_str().unwrap());
    assert_has(&console(&proof, "text/html").text(), &readable);

    node.cmtpd(&["erase", "--forget", "--target", SEARCH, "--reason", "test", "--yes"]).succeeded();
    assert!(!way.scene.journal_has("green tea") && way.scene.journal_has("black tea"));
    way.scene.audit();
}
