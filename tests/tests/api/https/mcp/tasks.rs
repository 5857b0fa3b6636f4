//! Tasks, and the callers who may ask about them.

use std::fs;

use cmtp_tests::OutputExt;

use super::{JSON, Tools, Way, post, rpc_error, tool_call};
use crate::api::client::Call;

pub(super) const EVENTS: (&str, &str) = ("content-type", "text/event-stream");

impl Tools {
    pub(super) fn ada(&self) -> Way<'_> {
        Way { key: Some(&self.public.key), ..self.listener() }
    }
}

impl Way<'_> {
    /// Lets the server respond to `call` with `body`, and returns the encodings that it was offered.
    pub(super) fn responded(&self, call: Call, kind: (&str, &str), body: &str) -> String {
        let call = self.signed_in(call).header("accept-encoding", "gzip");
        let headers = [kind, ("connection", "close")];
        self.scene.exchange(self.door, call, |it| it.respond(200, &headers, body.as_bytes()));
        self.scene.upstream.take_one().header("accept-encoding").to_owned()
    }

    #[track_caller]
    fn passes(&self, call: Call) {
        assert_eq!((self.send(call).status(), self.scene.upstream.take().len()), (200, 1));
    }

    #[track_caller]
    pub(super) fn is_denied(&self, call: Call) {
        assert!(rpc_error(&self.stopped(call, 200), -32003).contains("no task with this ID"));
    }
}

pub(super) fn request(method: &str, params: &str) -> Call {
    post(&format!(r#"{{"jsonrpc":"2.0","id":7,"method":"{method}","params":{{{params}}}}}"#))
}

pub(super) fn start() -> Call {
    request("tools/call", r#""name":"search","task":{}"#)
}

pub(super) fn resume() -> Call {
    Call::new("GET /mcp").header("last-event-id", "1")
}

pub(super) fn result_of(id: &str) -> Call {
    request("tasks/result", &format!(r#""taskId":"{id}""#))
}

pub(super) fn creation(id: &str) -> String {
    format!(r#"{{"id":7,"result":{{"task":{{"taskId":"{id}"}}}}}}"#)
}

/// As FastMCP 2 creates a task.
fn in_metadata(id: &str) -> String {
    let meta = format!(r#"{{"modelcontextprotocol.io/task":{{"taskId":"{id}"}}}}"#);
    format!(r#"{{"id":7,"result":{{"content":[],"_meta":{meta}}}}}"#)
}

#[test]
fn only_its_creator_can_ask_about_a_task() {
    // [MCP-13] [MCP-14]
    let tools = Tools::resuming();
    let ada = tools.ada();
    let bot = tools.listener();
    for (id, call, kind, body) in [
        ("t1", start(), JSON, creation("t1")),
        ("t2", start(), JSON, r#"{"id":7,"result":{"resultType":"task","taskId":"t2"}}"#.into()),
        ("3", start(), EVENTS, format!("event: message\ndata: {}\n\n", creation("3"))),
        ("t4", resume(), EVENTS, format!("data: {}\n\n", creation("t4"))),
        ("t5", start(), JSON, in_metadata("t5")),
        ("t6", request("prompts/get", r#""name":"a","task":{}"#), JSON, creation("t6")),
    ] {
        ada.is_denied(result_of(id));
        assert_eq!(ada.responded(call, kind, &body), "identity");
        // A tool's own output claims no task.
        let output = format!(r#"{{"result":{{"structuredContent":{{"taskId":"{id}"}}}}}}"#);
        assert_eq!(bot.responded(post(&tool_call("search", "")), JSON, &output), "gzip");
        bot.responded(start(), JSON, &format!(r#"{{"result":{{"taskId":"{id}"}}}}"#));
        // Its creator may get the message again.
        ada.responded(resume(), EVENTS, &format!("data: {}\n\n", creation(id)));
        ada.passes(result_of(id));
        bot.is_denied(result_of(id));
        bot.is_denied(request("tasks/get", &format!(r#""TASKID":"{id}""#)));
    }
    for id in ["3", r#"["t1"]"#] {
        bot.is_denied(request("tasks/result", &format!(r#""taskId":{id}"#)));
    }
    let listen =
        |ids| request("subscriptions/listen", &format!(r#""notifications":{{"taskIds":{ids}}}"#));
    ada.passes(listen(r#"["t1","t2"]"#));
    ada.is_denied(listen(r#"["t1","t0"]"#));
    ada.is_denied(request("Tasks_Cancel", r#""taskId":"t0""#));
    let related = r#""io.modelcontextprotocol/related-task":{"taskId":"t1"}"#;
    let ping = |meta: &str| request("ping", &format!(r#""_meta":{{{meta}}}"#));
    ada.passes(ping(related));
    bot.passes(ping(r#""progressToken":1"#));
    bot.passes(ping(r#""größe":1,"a":1,"A":2"#));
    bot.is_denied(ping(related));
    bot.is_denied(ping(&related.replace("-task", "-taſk")));
    bot.is_denied(ping(&format!("{},{related}", related.replace("taskId", "other"))));
    // These are not the server's tasks.
    for method in ["notifications/tasks/status", "tickets/close"] {
        ada.passes(request(method, r#""taskId":"t0""#));
    }
    tools.each_way(|way| {
        let denial = rpc_error(&way.stopped(request("tasks/list", ""), 200), -32003);
        assert!(denial.contains("the tasks of all users"), "{denial}");
        way.is_denied(result_of("t1"));
        way.responded(start(), JSON, &creation("own"));
        way.passes(result_of("own"));
    });
    tools.public.scene.audit();
}

#[test]
fn a_task_that_two_users_may_have_created_belongs_to_neither() {
    // [MCP-14]
    let tools = Tools::resuming();
    let ada = tools.ada();
    let bot = tools.listener();
    let permit =
        ["policy", "allow", "--group", "api_key/agents", "shop/mcp/other/tickets/show", "--write"];
    tools.public.scene.node.cmtpd(&permit).succeeded();
    for (call, kind, body) in [
        (start(), JSON, r#"{"result":{"content":[],"task":{"taskId":"t1"}}}"#.to_owned()),
        (start(), JSON, in_metadata("t1")),
        (request("tickets/show", r#""taskId":"t1""#), JSON, creation("t1")),
        (request("prompts/get", r#""name":"a","task":{}"#), JSON, creation("t1")),
        (resume(), EVENTS, format!("data: {}\n\n", creation("t1"))),
    ] {
        ada.responded(start(), JSON, &creation("t1"));
        ada.passes(result_of("t1"));
        bot.responded(call, kind, &body);
        // A further mention gives the task to nobody.
        for way in [&ada, &bot] {
            way.is_denied(result_of("t1"));
            way.responded(start(), JSON, &in_metadata("t1"));
            way.is_denied(result_of("t1"));
        }
    }
}

#[test]
fn a_task_keeps_its_creator_after_a_crash_and_without_the_index() {
    // [MCP-14]
    let mut tools = Tools::new();
    // The client may poll as soon as it has the event, although the stream is still open.
    let (mut stream, _link) = tools.public.stream(tools.ada().signed_in(start()));
    let event = format!("data: {}\n\n", creation("t1"));
    for part in [&event[..30], &event[30..]] {
        stream.pass(part);
    }
    for loses_index in [false, true] {
        let node = &mut tools.public.scene.node;
        node.kill();
        if loses_index {
            fs::remove_file(node.data().join("index")).unwrap();
        }
        node.restart();
        tools.public.scene.upstream.take();
        tools.listener().is_denied(result_of("t1"));
        tools.ada().passes(result_of("t1"));
    }
    // A server may use an ID again.
    tools.listener().responded(start(), JSON, &creation("t1"));
    tools.ada().is_denied(result_of("t1"));
    tools.listener().passes(result_of("t1"));
}
