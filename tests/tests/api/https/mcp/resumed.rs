//! Resumed streams of a server that replays the events of other sessions.

use std::fs;

use super::tasks::{EVENTS, creation, result_of, resume};
use super::{Tools, Way, config, message, post, tool_call};
use crate::api::client::Call;
use crate::api::message::Message;

const PONG: &str = "id: 2\ndata: {\"id\":7,\"result\":{}}\n\n";
const RESULT: &str = "id: 3\ndata: {\"id\":7,\"result\":{\"content\":[\"salaries\"]}}\n\n";

impl Way<'_> {
    /// Lets the server respond to `call` with all of `events` at once.
    fn replayed(&self, call: Call, events: &str) -> Message {
        let headers = [EVENTS, ("connection", "close")];
        let call = self.signed_in(call);
        let response =
            self.scene.exchange(self.door, call, |it| it.respond(200, &headers, events.as_bytes()));
        self.scene.upstream.take_one();
        response
    }
}

/// Asserts that the bot gets its own event of a resumed stream, and then no byte of a tool's result.
#[track_caller]
fn assert_cut(tools: &Tools, call: Call) {
    let (mut stream, _link) = tools.public.stream(tools.listener().signed_in(call));
    stream.pass(PONG);
    for part in [&RESULT[..RESULT.len() - 1], "\n"] {
        stream.upstream.chunk(part);
    }
    stream.client.assert_broken();
    tools.public.scene.upstream.take_one();
}

#[test]
fn a_user_who_has_called_no_tool_gets_no_result_from_a_resumed_stream() {
    // [MCP-16] [MCP-17]
    let mut tools = Tools::resuming();
    assert_eq!(tools.ada().send(post(&tool_call("refund", ""))).status(), 200);
    // Neither a read nor a denied call counts.
    tools.listener().send(post(&message("ping")));
    tools.listener().send(post(&tool_call("refund", "")));
    assert_eq!(tools.public.scene.upstream.take().len(), 2);
    let bot = tools.listener();
    bot.replayed(resume(), &format!("data: {}\n\n", creation("t1")));
    bot.is_denied(result_of("t1"));
    let headers = [EVENTS, ("content-encoding", "br"), ("connection", "close")];
    let compressed =
        bot.scene.exchange(bot.door, bot.signed_in(resume()), |it| it.respond(200, &headers, b"a"));
    assert_eq!((compressed.status(), bot.scene.upstream.take().len()), (502, 1));
    for loses_index in [false, true] {
        assert_eq!(tools.ada().replayed(resume(), RESULT).text(), RESULT);
        let unfinished = format!("{PONG}data:");
        assert_eq!(tools.listener().replayed(resume(), &unfinished).text(), unfinished);
        assert_cut(&tools, resume());
        assert_cut(&tools, Call::new("GET /mcp").header("last_event_id", "1"));
        let node = &mut tools.public.scene.node;
        node.await_log("or remove mcp-resume");
        node.kill();
        if loses_index {
            fs::remove_file(node.data().join("index")).unwrap();
        }
        node.restart();
    }
    assert_eq!(tools.ada().replayed(resume(), RESULT).text(), RESULT);
    tools.each_way(|way| {
        assert_eq!(way.send(post(&tool_call("search", ""))).status(), 200);
        way.scene.upstream.take_one();
        assert_eq!(way.replayed(resume(), RESULT).text(), RESULT);
    });
    tools.public.scene.audit();
}

#[test]
fn a_server_resumes_streams_only_if_its_route_says_so() {
    // [MCP-18]
    for (keys, expected) in [("", 0), ("mcp-resume = true", 1)] {
        let tools = Tools::with_config(&config(keys));
        tools.each_way(|way| {
            assert_eq!(way.send(resume().header("last_event_id", "1")).status(), 200);
            let request = way.scene.upstream.take_one();
            let counts = ["last-event-id", "last_event_id"].map(|it| request.values(it).len());
            assert_eq!(counts, [expected; 2], "{keys}");
        });
    }
}
