//! The commands that write, explain and check the policies of an MCP route.

use std::fs;
use std::process::Command;

use cmtp_tests::{Home, OutputExt, assert_has, binary};

use super::Tools;
use crate::api::client::Call;
use crate::api::scene::Scene;

#[test]
fn a_permit_that_allows_no_call_gets_a_warning() {
    let tools = Tools::new();
    for (options, expected) in [
        (&["shop/mcp/tools/call/pay"][..], Some("pass --write")),
        (&["shop/mcp/pay", "--write"], Some("shop/mcp/tools/call/NAME")),
        (&["shop/mcp/tools/call/pay", "--write"], None),
        (&["shop/mcp/tools/list"], None),
    ] {
        let arguments = [&["policy", "allow", "--group", "api_key/others"][..], options].concat();
        let notes = tools.public.scene.node.cmtpd(&arguments).succeeded().err();
        assert_eq!(notes.contains("warning"), expected.is_some(), "{options:?}: {notes}");
        assert_has(&notes, expected.as_slice());
    }
}

#[test]
fn a_tool_call_is_explained_as_a_write() {
    let tools = Tools::new();
    for (options, is_allowed, action, has_warning) in [
        (&["shop/mcp/tools/call/search"][..], true, "write", false),
        (&["shop/mcp/tools/call/refund"], false, "write", false),
        (&["shop/mcp/tools/list"], true, "read", false),
        (&["shop/mcp/refund"], true, "read", true),
        (&["shop/mcp", "--write"], false, "write", true),
    ] {
        let explain = ["policy", "explain", "--json", "--user", "api_key/bot", "--target"];
        let output = tools.public.scene.node.cmtpd(&[&explain[..], options].concat());
        let result = output.json();
        assert!(
            result["allowed"] == is_allowed && result["action"] == action,
            "{options:?}: {result}"
        );
        assert_eq!(output.err().contains("no MCP call"), has_warning, "{options:?}");
    }
}

#[test]
fn the_checks_warn_of_tools_that_escape_a_policy() {
    let home = Home::empty();
    let file = home.file("cmtpd.toml");
    let policies = home.file("data/policies");
    fs::create_dir_all(&policies).unwrap();
    let route =
        |name: &str| format!("[[route]]\napi = \"{name}\"\nto = \"http://127.0.0.1:8080\"\n");
    let config = format!(
        "data = {:?}\n{}{}mcp = \"/mcp\"\n",
        home.file("data"),
        route("plain"),
        route("shop")
    );
    fs::write(&file, config).unwrap();
    let policy = r#"
        @id("endpoint") forbid (principal, action, resource == Fqmn::"0xS:shop:mcp");
        @id("calls") permit (principal, action, resource) unless { resource == Fqmn::"0xS:shop:mcp:tools:call" };
        @id("tool") forbid (principal, action, resource == Fqmn::"0xS:shop:mcp:tools:call:refund");
        @id("below") forbid (principal, action, resource in Fqmn::"0xS:shop:mcp");
        @id("other") forbid (principal, action, resource == Fqmn::"0xS:plain:mcp");
    "#;
    fs::write(policies.join("test.cedar"), policy).unwrap();
    let notes = |command: &[&str]| {
        let output = Command::new(binary("cmtpd"))
            .env_remove("CMTPD_DATA")
            .args(command)
            .arg(&file)
            .output();
        output.unwrap().succeeded().err()
    };
    let checked = notes(&["check-config"]);
    assert_has(&checked, &["0xS:plain:** has the same upstream as the MCP API shop"]);
    for notes in [checked, notes(&["policy", "check", "--config"])] {
        assert_has(&notes, &["policy endpoint does not apply", "policy calls does not apply"]);
        assert_eq!(notes.matches("does not apply to tool calls").count(), 2, "{notes}");
    }
}

#[test]
fn a_permit_on_a_route_that_is_open_to_all_gets_a_warning() {
    let public = super::Public::with_config(&super::config("auth = 'api'"), None);
    let allowed = public.scene.node.cmtpd(&[
        "policy",
        "allow",
        super::SEARCH,
        "--user",
        "anonymous",
        "--write",
    ]);
    cmtp_tests::assert_has(
        &cmtp_tests::OutputExt::err(&allowed),
        &["permits all of it to everyone"],
    );
}

#[test]
fn no_other_route_reaches_the_endpoint() {
    // [MCP-24]
    let scene = Scene::new(
        "[[route]]\napi = 'shop'\nto = \"UPSTREAM\"\n\
         [[route]]\napi = 'tools'\nto = \"UPSTREAM\"\nmcp = '/v1/Mcp/'\n\
         [[route]]\ntarget = '0xSW:old:**'\nto = \"UPSTREAM/v1/\"\n",
    );
    let door = scene.door(&[]);
    for path in
        ["/v1/Mcp", "/v1/mcp/", "/V1/%4DCP", "/v1//mcp", "/v1%2Fmcp", "/v1/mcp;a", "/v1/mcp/a"]
    {
        scene.rejects(&door, &Call::new(&format!("POST {path}")), 404);
    }
    for path in ["/", "/v1", "/v1/mcps", "/mcp"] {
        scene.passes(&door, &Call::new(&format!("POST {path}")));
    }
    let token = scene.node.grant(&scene.home.did, &["--write", "0xS:**"]);
    let call =
        |target| scene.home.cmtp(["call", &scene.node.url(target), "--token", &token, "-d", "x"]);
    assert_has(&call("0xSW:old:mcp").err(), &["the MCP endpoint of the API tools"]);
    call("0xSW:old:orders").succeeded();
}
