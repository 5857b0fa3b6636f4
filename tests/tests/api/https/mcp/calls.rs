//! Calls through the listener and the doors.

use cmtp_codec::http::ApiPath;
use cmtp_spec::{Status, binding};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has};

use super::super::{CONFIG, add_key, with};
use super::{JSON, SEARCH, Tools, Vector, Way, config, message, post, rpc_error, tasks, tool_call};
use crate::api::client::Call;
use crate::api::duplex::scene::handshake;

#[test]
fn each_vector_has_its_path_or_never_reaches_the_server() {
    // [MCP-2] [MCP-3] [MCP-4] [MCP-5] [MCP-6]
    let tools = Tools::new();
    let ada = tools.ada();
    // One vector asks about this task.
    ada.responded(tasks::start(), JSON, &tasks::creation("7"));
    for vector in Vector::all() {
        if let Some(status) = vector.0["status"].as_u64() {
            ada.stopped(vector.call(), status as u16);
            continue;
        }
        // [MCP-13]
        if vector.text("derived") == "/mcp/tasks/list" {
            assert!(ada.stopped(vector.call(), 200).text().contains("the tasks of all users"));
            continue;
        }
        assert_eq!(ada.send(vector.call()).status(), 200, "{}", vector.call().0);
        let arrived = ada.scene.upstream.take_one();
        let sent = vector.call().0;
        assert_eq!(arrived.line, sent.line.replace(" /mcp/ ", " /mcp "));
        assert!(arrived.body == sent.body, "{arrived}");
        let path = ApiPath::parse(vector.text("derived")).unwrap();
        let target = path.target(&"shop".parse().unwrap(), vector.0["isWrite"] == true);
        assert_eq!(arrived.header("cmtp-target"), target.target());
    }
    ada.scene.audit();
}

#[test]
fn an_agent_that_may_search_gets_an_error_for_another_tool() {
    // [MCP-5] [MCP-9] [MCP-10]
    let tools = Tools::new();
    let large = "a".repeat(100_000);
    tools.each_way(|way| {
        for (body, path) in [
            (message("tools/list"), "/mcp/tools/list"),
            (tool_call("search", "tea"), "/mcp/tools/call/search"),
            (tool_call("search", &large), "/mcp/tools/call/search"),
        ] {
            let response = way.send(post(&body));
            assert_eq!((response.status(), &*response.text()), (200, "ok"), "{response}");
            let arrived = way.scene.upstream.take_one();
            assert!(arrived.line == "POST /mcp HTTP/1.1" && arrived.text() == body, "{arrived}");
            assert_eq!(way.proof(&response)[0].literal(binding::HTTP_PATH), Some(path));
        }
        for body in [tool_call("refund", "tea"), tool_call("Search", "tea"), message("refund")] {
            let response = way.stopped(post(&body), 200);
            assert_has(&rpc_error(&response, -32003), &["of this node"]);
            assert_eq!(way.proof(&response).pop().unwrap().status, Status::FORBIDDEN);
        }
        let response = way.stopped(post(&tool_call("refund", &large)), 200);
        assert_has(&rpc_error(&response, -32003), &["refund"]);
        way.stopped(post(&tool_call("refund", "tea").replace("\"id\":7,", "")), 403);
        assert_eq!(
            way.stopped(Call::new("DELETE /mcp"), 405).header("allow"),
            "GET, POST, OPTIONS"
        );
    });
    tools.public.scene.audit();
}

#[test]
fn no_way_in_passes_a_request_that_a_server_might_read_differently() {
    // [MCP-1] [MCP-2] [MCP-3] [MCP-4] [MCP-6]
    let tools = Tools::new();
    let search = tool_call("search", "tea");
    tools.each_way(|way| {
        for (header, status) in [
            (("mcp_name", "refund"), 400),
            (("x-http-method-override", "DELETE"), 400),
            (("x-original-url", "/messages"), 400),
            (("connection", "content-type"), 400),
        ] {
            way.stopped(post(&search).headers(&[header]), status);
        }
        for (line, status) in [
            ("POST /mcp/tools/call/search", 404),
            ("POST /mcp?name=refund", 400),
            ("PUT /mcp", 405),
        ] {
            way.stopped(Call::new(line).headers(&[JSON]).body(&*search), status);
        }
        way.stopped(Call::new("GET /mcp").header("x-method-override", "POST"), 400);
        way.stopped(Call::new("POST /mcp").headers(&[JSON, ("content-length", "99000000")]), 413);
        let socket = way.send(handshake(Call::new("GET /mcp")));
        assert!([405, 501].contains(&socket.status()), "{socket}");

        let named = way.stopped(post(&search).header("mcp-name", "refund"), 400);
        assert_has(&rpc_error(&named, -32020), &["mcp-name"]);
        let aliased =
            way.stopped(post(&search.replace("\"name\"", "\"tool\":\"refund\",\"name\"")), 400);
        assert_has(&rpc_error(&aliased, -32600), &["only these keys"]);
        assert_has(&way.stopped(post(&format!("[{search}]")), 400).text(), &["batch"]);
    });
}

#[test]
fn the_logs_have_the_real_status_and_a_large_denied_call_has_no_entry() {
    // [MCP-9] [DOR-23]
    let tools = Tools::new();
    let door = tools.https_door("shop/**");
    let large = tool_call("refund", &"a".repeat(3000));
    tools.listener().stopped(post(&large), 200);
    assert_eq!(tools.through(&door).stopped(post(&large), 200).header("cmtp-proof"), "none");
    let small = tools.listener().stopped(post(&tool_call("refund", "tea")), 200);
    let calls = tools.journalled("shop/mcp/tools/call/refund");
    assert!(calls.len() == 1 && calls[0]["status"] == 403, "{calls:?}");
    let line = until("the access log has the call", || {
        let log = tools.public.log();
        log.lines().find(|it| it.contains(small.id()) && it.contains(" bytes=")).map(str::to_owned)
    });
    assert_has(&line, &["status=403", "/mcp/tools/call/refund"]);
}

#[test]
fn a_withheld_endpoint_covers_its_tools_and_a_withheld_tool_only_itself() {
    // [WHD-1]
    for (listed, stores_search) in [("/mcp", false), ("/mcp/tools/call/refund", true)] {
        let tools = Tools::with_config(&config(&format!("withhold-request = [\"{listed}\"]")));
        let Way { scene, .. } = tools.listener();
        tools.listener().stopped(post(&tool_call("refund", "iban-7")), 200);
        assert_eq!(tools.listener().send(post(&tool_call("search", "green-tea"))).status(), 200);
        let refund = super::super::with(&tools.public.key, "POST /mcp").headers(&[super::JSON]);
        let refund = refund.body(tool_call("refund", "iban-7"));
        scene.exchange(&tools.public.door, refund, |it| it.respond(200, &[], b"invalid: iban-7"));
        assert_eq!(tools.journalled("shop/mcp/tools/call/*").len(), 3);
        assert!(!scene.journal_has("iban-7") && scene.journal_has("green-tea") == stores_search);
    }
}

#[test]
fn a_withheld_path_that_no_call_has_is_rejected() {
    for keys in [
        "mcp = \"/mcp\"\nwithhold-response = [\"/mcp/pay\"]",
        "withhold-request = [\"/mcp/tools/call/pay\"]",
    ] {
        let config = format!("[[route]]\napi = \"a\"\nto = \"http://[::1]:1\"\n{keys}");
        let home = cmtp_tests::Home::empty();
        std::fs::write(home.file("cmtpd.toml"), config).unwrap();
        let mut check = std::process::Command::new(cmtp_tests::binary("cmtpd"));
        let output = check.arg("check-config").arg(home.file("cmtpd.toml")).output().unwrap();
        let error = cmtp_tests::OutputExt::err(&output);
        assert!(error.contains("withhold-") && error.contains("mcp"), "{error}");
    }
}

#[test]
fn only_a_denial_of_a_known_user_changes_its_form() {
    // [MCP-9] [DOR-31]
    let tools = Tools::with_config(&(config("") + "anonymous = true\n"));
    let Way { scene, door, .. } = tools.listener();
    let search = || post(&tool_call("search", "tea"));
    let challenged = Way { key: None, ..tools.listener() }.stopped(search(), 401);
    assert!(!challenged.values("www-authenticate").is_empty(), "{challenged}");

    let challenge = ("www-authenticate", "Bearer error=\"insufficient_scope\"");
    let own = scene.exchange(door, tools.listener().signed_in(search()), |held| {
        held.respond(403, &[challenge], b"no")
    });
    assert_eq!((own.status(), &*own.text(), own.header(challenge.0)), (403, "no", challenge.1));
}

#[test]
fn the_listener_reads_no_large_body_of_a_user_who_may_not_read_the_endpoint() {
    // [MCP-8]
    let tools = Tools::new();
    let key = add_key(&tools.public.scene.node, &["eve", "--group", "others"]);
    let head = with(&key, "POST /mcp").headers(&[JSON, ("content-length", "100000")]);
    let response = tools.public.scene.rejects(&tools.public.door, &head, 403);
    assert_has(&response.text(), &["reading shop/mcp"]);
}

#[test]
fn the_scope_of_a_door_names_tools() {
    // [MCP-5]
    let tools = Tools::new();
    let scene = &tools.public.scene;
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let quic =
        ApiDoor::spawn(scene.door_command("shop").args(["--token", &token, "--write", SEARCH]));
    for door in [quic, tools.https_door(SEARCH)] {
        scene.passes(&door, &post(&message("tools/list")));
        scene.passes(&door, &post(&tool_call("search", "tea")));
        let response = tools.through(&door).stopped(post(&tool_call("refund", "tea")), 200);
        assert_has(&rpc_error(&response, -32003), &["this door does not let programs call"]);
    }
}

#[test]
fn the_server_gets_its_endpoint_below_its_base_path() {
    // [MCP-6] [HTP-40]
    let config = CONFIG.replace("UPSTREAM\"", "UPSTREAM/v1\"\nmcp = \"/\"\nauth = \"api\"");
    let tools = super::Public::with_config(&config, None);
    tools.scene.add_policy(
        r#"forbid (principal, action, resource in Fqmn::"0xS:shop:tools:call:refund");
        forbid (principal, action, resource == Fqmn::"0xS:shop:tools:call:deleteAll");"#,
    );
    tools.scene.node.cmtpd(&["policy", "allow", "shop", "--group", "api_key/agents"]).succeeded();
    let way = Way { scene: &tools.scene, door: &tools.door, key: Some("the-servers-own") };
    let call = |tool| Call::new("POST /").headers(&[JSON]).body(tool_call(tool, "tea"));
    for (call, line) in [
        (call("search"), "POST /v1/ "),
        (Call::new("DELETE /"), "DELETE /v1/ "),
        (Call::new("GET /.well-known/a"), "GET /v1/.well-known/a "),
    ] {
        assert_eq!(way.send(call).status(), 200);
        assert_has(&tools.scene.upstream.take_one().line, &[line]);
    }
    for tool in ["refund", "REFUND", "deleteall"] {
        rpc_error(&way.stopped(call(tool), 200), -32003);
    }
    way.stopped(Call::new("GET /.well-known/%2e%2e/a"), 404);
}
