//! Sessions, and the IDs of their requests.

use cmtp_tests::OutputExt;
use cmtp_tests::witness::until;

use super::{Public, SEARCH, Tools, Way, config, message, post, tool_call};
use crate::api::client::Call;
use crate::api::upstream::{HOLD, Upstream};

const SESSION: &str = "mcp-session-id";

impl Way<'_> {
    /// Opens the server's session `s1`, and returns the ID that the client gets.
    fn open_session(&self) -> String {
        let hello = self.signed_in(post(&message("initialize")));
        let opened = [(SESSION, "s1"), ("connection", "close")];
        let response = self.scene.exchange(self.door, hello, |it| it.respond(200, &opened, b"{}"));
        self.scene.upstream.take_one();
        response.header(SESSION).to_owned()
    }
}

#[test]
fn only_its_owner_can_use_a_session() {
    // [MCP-11]
    let mut tools = Tools::new();
    let ping = |session: &str| post(&message("ping")).header(SESSION, session);
    tools.each_way(|way| {
        assert_eq!(way.send(ping(&way.open_session())).status(), 200);
        assert_eq!(way.scene.upstream.take_one().header(SESSION), "s1");
    });
    let own = tools.listener().open_session();
    let ada = Way { key: Some(&tools.public.key), ..tools.listener() };
    for session in [&own, "s1", "", &own.replace("s1", "s2")] {
        ada.stopped(ping(session), 404);
        ada.stopped(Call::new("GET /mcp").header(SESSION, session), 404);
    }
    let hers = ada.open_session();
    ada.stopped(ping(&hers).header(SESSION, "s2"), 400);
    ada.stopped(post(&message("ping")).header("mcp_session_id", "s1"), 400);
    ada.stopped(Call::new("GET /.well-known/a").header(SESSION, &hers), 400);
    ada.stopped(Call::new("GET /.well-known/a").header("last-event-id", "1"), 400);

    tools.public.scene.node.kill();
    tools.public.scene.node.restart();
    assert_eq!(tools.listener().send(ping(&own)).status(), 200);
}

#[test]
fn its_owner_ends_a_session_without_a_permit() {
    // [MCP-22]
    let tools = Tools::new();
    let end = |session: &str| Call::new("DELETE /mcp").header(SESSION, session);
    let bot = tools.listener();
    let ada = Way { key: Some(&tools.public.key), ..tools.listener() };
    bot.stopped(end(&ada.open_session()), 404);
    bot.stopped(end("s1"), 404);
    bot.stopped(Call::new("DELETE /mcp"), 405);
    // The operator's permit also covers a request without a session.
    assert_eq!(ada.send(Call::new("DELETE /mcp")).status(), 200);
    assert_eq!(ada.scene.upstream.take_one().line, "DELETE /mcp HTTP/1.1");
    assert_eq!(bot.send(end(&bot.open_session())).status(), 200);
    let arrived = bot.scene.upstream.take_one();
    assert_eq!((&*arrived.line, arrived.header(SESSION)), ("DELETE /mcp HTTP/1.1", "s1"));
    // The permit opens no other request under that target.
    bot.stopped(Call::new("POST /mcp/session"), 404);
    bot.scene.audit();

    bot.scene.add_policy(r#"forbid (principal, action == Action::"write", resource);"#);
    let session = bot.open_session();
    until("the policy applies", || (bot.send(end(&session)).status() == 405).then_some(()));
}

#[test]
fn a_session_stays_with_its_upstream() {
    // [MCP-19]
    let second = Upstream::start();
    let urls = format!("[\"UPSTREAM\", \"{}\"]", second.url());
    let mut tools = Tools::with_config(&config("").replace("\"UPSTREAM\"", &urls));
    let arrivals =
        |tools: &Tools| [&tools.public.scene.upstream, &second].map(|it| it.take().len());
    // All sessions are on one upstream once in 2^23 runs.
    let sessions = [(); 24].map(|()| {
        let hello = tools.listener().signed_in(post(&message("initialize")).header(HOLD, "1"));
        let sent = hello.send(&tools.public.door.address).unwrap();
        let counts = until("it has arrived", || Some(arrivals(&tools)).filter(|it| *it != [0, 0]));
        let upstream = if counts[0] == 1 { &tools.public.scene.upstream } else { &second };
        upstream.held().respond(200, &[(SESSION, "s1"), ("connection", "close")], b"{}");
        (sent.response().unwrap().head.header(SESSION).to_owned(), counts)
    });
    assert!(sessions.iter().any(|(_, counts)| *counts != sessions[0].1));
    tools.public.scene.node.kill();
    tools.public.scene.node.restart();
    for (session, counts) in &sessions {
        for call in [post(&tool_call("search", "")), Call::new("GET /mcp")] {
            assert_eq!(tools.listener().send(call.header(SESSION, session)).status(), 200);
            assert_eq!(arrivals(&tools), *counts);
        }
    }
    let moved = format!("s1.ff{}", &sessions[0].0[5..]);
    tools.listener().stopped(Call::new("GET /mcp").header(SESSION, &moved), 404);
}

#[test]
fn a_caller_without_a_session_stays_with_the_upstream_that_has_its_tasks() {
    // [MCP-19]
    let second = Upstream::start();
    let urls = format!("[\"UPSTREAM\", \"{}\"]", second.url());
    let config = config("").replace("\"UPSTREAM\"", &urls) + "anonymous = true\n";
    let tools = Tools::with_config(&config);
    let Public { scene, door, .. } = &tools.public;
    scene.node.cmtpd(&["policy", "allow", SEARCH, "--user", "anonymous", "--write"]).succeeded();
    let anonymous = tools.through(door);
    for (way, query, expected) in [
        (&tools.listener(), "tea", [0, 4]),
        (&anonymous, "task", [0, 4]),
        (&anonymous, "tea", [2, 2]),
    ] {
        for _ in 0..4 {
            assert_eq!(way.send(post(&tool_call("search", query))).status(), 200);
        }
        let mut arrivals = [&scene.upstream, &second].map(|it| it.take().len());
        arrivals.sort_unstable();
        assert_eq!(arrivals, expected, "{query}");
    }
}

#[test]
fn a_session_never_has_two_requests_with_one_id_at_the_server() {
    // [MCP-12]
    let tools = Tools::new();
    let way = tools.listener();
    let upstream = &way.scene.upstream;
    let session = way.open_session();
    let search = |id: &str| {
        let body = tool_call("search", "tea").replace("\"id\":7", &format!("\"id\":{id}"));
        way.signed_in(post(&body).header(SESSION, &session))
    };
    let first = search("7").header(HOLD, "1").send(&way.door.address).unwrap();
    let mut held = upstream.held();
    held.begin_events(&[("connection", "close")]);
    let first = first.response().unwrap();
    let second = search("\"7\"").send(&way.door.address).unwrap();
    until("the second call is dispatched", || {
        (tools.journalled("shop/mcp/tools/call/search").len() == 2).then_some(())
    });
    assert_eq!(search("8").to(way.door).status(), 200);
    assert_eq!(upstream.take().len(), 2);
    held.chunk("data: {\"result\":{},\"id\":7}\n\n");
    held.chunk("");
    first.finish().unwrap();
    assert_eq!(second.response().unwrap().head.status(), 200);
    upstream.take_one();

    // The tool of a client that has left may still run.
    let left = search("7").header(HOLD, "1").send(&way.door.address).unwrap();
    let held = upstream.held();
    drop(left);
    held.assert_closed();
    upstream.take_one();
    let response = search("7.0").to(way.door);
    assert_eq!((response.status(), upstream.take().len()), (404, 0), "{response}");
    assert_eq!(search("9").to(way.door).status(), 200);
    upstream.take();

    for (id, status, events, is_free) in [
        (10, 200, "data: {\"id\":10,\"error\":{}}\r\n\r\ndata:\n\n", true),
        (11, 200, "id: 1\ndata: \n\n", false),
        (12, 200, "data: {\"id\":12,\"method\":\"elicitation/create\"}\n\n", false),
        (13, 200, "data: {\"id\":1,\"result\":{}}\n\n", false),
        (14, 202, "", false),
        (15, 504, "", false),
        (16, 400, "", true),
    ] {
        let headers = [("content-type", "text/event-stream"), ("connection", "close")];
        let call = || search(&id.to_string());
        way.scene.exchange(way.door, call(), |it| it.respond(status, &headers, events.as_bytes()));
        assert_eq!(call().to(way.door).status(), if is_free { 200 } else { 404 }, "{id}");
        upstream.take();
    }
}

#[test]
fn an_id_without_a_response_stays_reserved_after_a_restart() {
    // [MCP-25]
    let mut tools = Tools::new();
    let way = tools.listener();
    let session = way.open_session();
    let call = |body: &str, id: u8| {
        post(&body.replace("\"id\":7", &format!("\"id\":{id}"))).header(SESSION, &session)
    };
    let search = tool_call("search", "tea");
    let hold = |call: Call| {
        let sent = way.signed_in(call).header(HOLD, "1").send(&way.door.address).unwrap();
        let held = way.scene.upstream.held();
        way.scene.upstream.take_one();
        (sent, held)
    };
    assert_eq!(way.send(call(&search, 1)).status(), 200);
    way.scene.upstream.take_one();
    let (left, held) = hold(call(&search, 2));
    drop(left);
    held.assert_closed();
    let _running = [call(&search, 3), call(&message("resources/read"), 4)].map(hold);
    tools.public.scene.node.kill();
    tools.public.scene.node.restart();
    for (id, status) in [(1, 200), (2, 404), (3, 404), (4, 404), (5, 200)] {
        assert_eq!(tools.listener().send(call(&search, id)).status(), status, "{id}");
        assert_eq!(tools.public.scene.upstream.take().len(), usize::from(status == 200), "{id}");
    }
    tools.public.scene.audit();
}
