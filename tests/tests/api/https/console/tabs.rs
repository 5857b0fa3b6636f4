//! The tabs besides those of the listener's HTTP APIs, and the traces that cross tabs.

use std::fs;
use std::process::Command;

use cmtp_tests::load::Caller;
use cmtp_tests::mesh::Mesh;
use cmtp_tests::witness::until;
use cmtp_tests::{NatsServer, Node, OutputExt, binary, reserve_port, stdout_of};
use serde_json::Value;

use super::super::super::message::Message;
use super::super::super::scene::{Scene, request};
use super::super::{CONFIG, Public, add_key, authentic, with};
use super::{Console, SMALL_SEGMENTS, column, full_page};

/// An API that only QUIC callers reach.
const INNER: &str = "[[route]]\napi = \"inner\"\nto = \"UPSTREAM\"\n";
const ON_NATS: &str = "[[route]]\napi = \"bus\"\nto = \"nats:bus\"\npublic = [\"bus.test\"]\n";
const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// A console on a loopback address.
struct Local {
    address: String,
}

impl Local {
    fn new() -> Self {
        Self { address: format!("127.0.0.1:{}", reserve_port()) }
    }

    fn setting(&self) -> String {
        format!("console = \"{}\"\n", self.address)
    }

    fn send(&self, token: &str, line: &str) -> Message {
        with(token, line).header("host", &self.address).try_to(&self.address).unwrap()
    }

    fn get(&self, token: &str, path: &str) -> Message {
        self.send(token, &format!("GET {path}"))
    }

    fn list(&self, token: &str, path: &str, member: &str) -> Vec<Value> {
        full_page(path, |path| self.get(token, path))[member].as_array().unwrap().clone()
    }

    /// Returns the owner's token.
    fn log_in(&self, node: &Node) -> String {
        let mut command = Command::new(binary("cmtpd"));
        let link = stdout_of(command.args(["console", "--data"]).arg(node.data()).env("PATH", ""));
        let login = self.send(link.trim().split_once("#code=").unwrap().1, "POST /login");
        serde_json::from_slice::<Value>(&login.body).unwrap()["token"].as_str().unwrap().to_owned()
    }
}

#[test]
fn a_permit_for_the_whole_console_covers_only_the_listeners_http_apis() {
    // [LOK-14]
    let local = Local::new();
    let nats = NatsServer::start();
    let config = format!("{}bus = \"{}\"\n{INNER}{ON_NATS}{CONFIG}", local.setting(), nats.url);
    let public = Public::with_config(&config, None);
    let node = &public.scene.node;
    let tabs = ["inner", "bus", "shop", "_other", "console"];
    let check = |token: &str, expected: &[&str]| {
        assert_eq!(column(&local.list(token, "/session", "apis"), "name"), expected);
        for tab in tabs {
            let status = local.get(token, &format!("/{tab}/calls?limit=1")).status();
            assert_eq!(status, if expected.contains(&tab) { 200 } else { 403 }, "{tab}");
        }
    };
    check(&local.log_in(node), &tabs);
    check(
        &add_key(node, &["admin", "--for", "console", "--group", "console"]),
        &["shop", "console"],
    );

    let clerk = add_key(node, &["clerk", "--for", "console", "--group", "desk"]);
    for (resource, expected) in [
        ("0xS", &[][..]),
        ("0xS:console", &["shop", "console"]),
        ("0xS:console:shop", &["shop"]),
        ("0xS:console:inner", &["inner"]),
        ("0xS:console:bus", &["bus"]),
        ("0xS:console:_other", &["_other"]),
    ] {
        let permit = format!("permit (principal, action, resource in Fqmn::\"{resource}\");");
        fs::write(node.data().join("policies/desk.cedar"), permit).unwrap();
        node.reload();
        check(&clerk, expected);
        for tab in ["bus", "shop"] {
            let target = format!("console/{tab}/calls");
            let explained =
                node.cmtpd(&["policy", "explain", "--user", "api_key/clerk", "--target", &target]);
            assert_eq!(explained.status.success(), expected.contains(&tab), "{resource} {tab}");
        }
    }
    // [LOK-5] The last permit is for customers too.
    check(&public.key, &[]);
    assert_eq!(local.get(&public.key, "/_other/my/calls").status(), 403);

    public.send(&public.call("GET /private"));
    let name = local.list(&local.log_in(node), "/shop/calls", "calls")[0]["name"].clone();
    let proof = format!("/_other/proofs/{}?user=api_key/ada", name.as_str().unwrap());
    assert_eq!(local.get(&clerk, &proof).status(), 404);
    public.scene.audit();
}

#[test]
fn a_key_for_the_console_needs_its_name_only_without_https() {
    let local = Local::new();
    let node = Node::start(&local.setting());
    assert!(node.cmtpd(&["api-key", "add", "ada"]).exited(1).err().contains("pass --for console"));
    add_key(&node, &["ada", "--for", "console", "--group", "console"]);

    let local = Local::new();
    let node =
        Node::start(&format!("{}[https]\nlisten = '127.0.0.1:0'\nplain = true", local.setting()));
    assert!(node.cmtpd(&["api-key", "add", "ada"]).exited(1).err().contains("needs --group"));
    let key = node.cmtpd(&["api-key", "add", "ada", "--group", "console"]).succeeded().out();
    assert_eq!(local.get(key.trim(), "/console/calls").status(), 200);
}

#[test]
fn a_taken_port_stops_the_start_only_if_a_flag_names_the_console() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let node = Node::start(&format!("console = '{address}'"));
    let home = cmtp_tests::Home::new();
    home.cmtp(["call", &node.url("0xS:echo"), "--login"]).succeeded();

    let mut serve = Command::new(binary("cmtpd"));
    serve
        .args(["serve", "--listen", "127.0.0.1:0", "--console", &address, "--data"])
        .arg(home.file("data"));
    assert!(serve.output().unwrap().exited(1).err().contains("choose another port"));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_https_one_tab_has_every_target_but_no_handshake() {
    // [LOK-15]
    let local = Local::new();
    let at_peer = Local::new();
    let mesh = Mesh::of(Node::start(&local.setting()), Node::start(&at_peer.setting())).await;
    let Mesh { shop: node, ada, .. } = &mesh;
    ada.cmtp(["call", &node.url("0xS:echo"), "--login"]).succeeded();
    let forwarded = mesh.target("0xS:echo");
    let targets = ["0xSW:0x001:color", "0xEW:news", "0xR:list", "0xA:code:list", &forwarded];
    for target in targets {
        let body = if target[..5].ends_with("W:") { &["--data", "blue"][..] } else { &[] };
        ada.cmtp([&["call", &node.url(target), "--token", &mesh.token], body].concat()).succeeded();
    }
    let owner = local.log_in(node);
    let calls = |query: &str| local.list(&owner, &format!("/_other/calls?{query}"), "calls");
    let mut own = calls(&format!("caller={}", ada.did));
    own.reverse();
    assert_eq!(column(&own, "path"), [&["0xS:echo"][..], &targets].concat());
    for call in &own {
        assert_eq!(call["caller"], *ada.did);
        let proof = format!("/_other/proofs/{}", call["name"].as_str().unwrap());
        authentic(&node.did, local.get(&owner, &proof));
    }
    assert!(own.iter().all(|call| call.get("member").is_none()));
    node.cmtpd(&["member", "add", "ada", &ada.did]).succeeded();
    assert_eq!(column(&calls("path=0xS:0x001"), "member"), ["ada"]);
    // [LOK-22]
    assert_eq!(column(&calls("search=0xSW:0x001:color"), "path"), ["0xSW:0x001:color"]);
    assert_eq!(column(&calls("text=blue"), "path"), ["0xEW:news", "0xSW:0x001:color"]);
    assert_eq!(column(&calls("path=0xS:0x001"), "path"), ["0xSW:0x001:color"]);

    let peers_owner = at_peer.log_in(&mesh.bank);
    let served = at_peer.list(&peers_owner, &format!("/_other/calls?caller={}", ada.did), "calls");
    assert_eq!(column(&served, "path"), ["0xS:echo"]);
    let proof = format!("/_other/proofs/{}", served[0]["name"].as_str().unwrap());
    authentic(&mesh.bank.did, at_peer.get(&peers_owner, &proof));

    assert!(calls("path=0xI:**").is_empty());
    let mut search = ada.command();
    search.args(["audit", "search", "--json", "--target", "0xI:session:*"]).arg(node.data());
    let handshake = stdout_of(&mut search);
    assert!(handshake.contains("consent"), "{handshake}");
    for message in handshake.lines().map(|it| serde_json::from_str::<Value>(it).unwrap()) {
        let proof = format!(
            "/_other/proofs/{}.{}",
            message["message_id"].as_str().unwrap(),
            message["begin"]
        );
        assert!(local.get(&owner, &proof).text().contains("there is no such call"), "{proof}");
    }

    assert!(node.cmtpd(&["api-key", "add", "admin"]).exited(1).err().contains("--for console"));
    let key = add_key(node, &["admin", "--for", "console", "--group", "console"]);
    assert!(local.list(&key, "/session", "apis").is_empty());
    assert!(local.get(&key, "/_other/calls").text().contains("policy allow console/_other"));
    node.cmtpd(&["policy", "allow", "console/_other", "--user", "api_key/admin"]).succeeded();
    assert_eq!(local.get(&key, "/_other/calls").status(), 200);
    node.cmtpd(&["api-key", "remove", "admin"]).succeeded();
    until("the key ends", || (local.get(&key, "/_other/calls").status() == 401).then_some(()));
    assert!(!node.cmtpd(&["reload"]).succeeded().both().contains("HTTPS"));
}

#[test]
fn a_trace_is_found_in_each_tab_whose_headers_the_viewer_may_read() {
    // [LOK-16]
    let console = Console::new(SMALL_SEGMENTS);
    let node = &console.scene.node;
    let parent = |trace: &str| format!("00-{trace}-00ad6b7169203331-01");
    let bob = console.customer("bob");
    for (key, line, trace) in [
        (&console.key, "GET /ada", TRACE),
        (&bob, "GET /bob", TRACE),
        (&bob, "GET /apart", &"1".repeat(32)),
    ] {
        console.send(&with(key, line).header("traceparent", &parent(trace)));
    }
    let header = format!("traceparent: {}", parent(TRACE));
    console.scene.home.cmtp(["call", &node.url("0xS:echo"), "--login", "-H", &header]).succeeded();
    console.summarize();
    let traced = |base: &str| format!("{base}/calls?trace={TRACE}");
    assert_eq!(column(&console.calls(&traced("/shop")), "path"), ["/bob", "/ada"]);
    assert!(console.json(&traced("/shop"))["notes"][0].as_str().unwrap().contains("callers chose"));
    assert_eq!(console.get("/shop/calls?trace=0af7").status(), 400);
    console.allow("console/shop/my", "api_key/shop");
    assert_eq!(column(&console.calls_as(&bob, &traced("/shop/my")), "path"), ["/bob"]);

    console.allow("console/_other/calls", "api_key/console");
    assert!(!console.json("/_other/calls").to_string().contains(TRACE));
    assert_eq!(console.get(&traced("/_other")).status(), 403);
    console.allow("console/_other", "api_key/console");
    let calls = console.calls(&traced("/_other"));
    assert_eq!(column(&calls, "path"), ["0xS:echo"]);
    let proof = console.get(&format!("/_other/proofs/{}", calls[0]["name"].as_str().unwrap()));
    assert_eq!(proof.header("cmtp-trace"), TRACE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_renamed_api_keeps_its_tab_and_only_the_owner_sees_stored_credentials() {
    // [LOK-9] [LOK-15] [LOK-17]
    let local = Local::new();
    let route = "[[route]]\ntarget = '0xS:web:**'\nto = 'UPSTREAM'\n";
    let public = Public::with_config(&format!("{}{route}{CONFIG}", local.setting()), None);
    let node = &public.scene.node;
    let home = &public.scene.home;
    let clerk = add_key(node, &["clerk", "--for", "console", "--group", "console"]);
    node.cmtpd(&["policy", "allow", "console/_other", "--user", "api_key/clerk"]).succeeded();
    public.link(&public.call("GET /orders/7"));
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    for target in ["0xS:shop:a", "0xS:web:a"] {
        home.cmtp(["call", &node.url(target), "--token", &token, "-H", "authorization: x"])
            .succeeded();
    }
    let library = Caller::new(node);
    let as_field = request("0xS:echo", &[("authorization", "x")]);
    assert!(library.connect().await.call(as_field).await.unwrap().is_success());
    let owner = local.log_in(node);
    let calls =
        |viewer: &str, query: &str| local.list(viewer, &format!("/_other/calls?{query}"), "calls");
    let of_ada = "user=api_key/ada";
    let over_quic = &format!("caller={}", home.did);
    assert!(calls(&owner, of_ada).is_empty());
    public.reload(|config| config.replace("api = \"shop\"", "api = \"store\""));
    assert!(calls(&owner, of_ada).is_empty() && calls(&clerk, of_ada).is_empty());
    let history = |viewer: &str| local.list(viewer, "/shop/calls", "calls");
    assert_eq!(column(&history(&owner), "path"), ["/a", "/orders/7"]);
    assert_eq!(local.get(&clerk, "/shop/calls").status(), 403);
    node.cmtpd(&["policy", "allow", "console/shop", "--user", "api_key/clerk"]).succeeded();
    authentic(&node.did, local.get(&clerk, &super::proof_of(&history(&clerk)[1])));
    let of_library = &format!("caller={}", library.did());
    let all = calls(&owner, of_library);
    assert_eq!(column(&all, "path"), ["0xS:echo"]);
    assert!(calls(&clerk, of_library).is_empty());
    assert_eq!(column(&calls(&clerk, over_quic), "path"), ["0xS:web:a"]);
    assert_eq!(
        local.get(&clerk, &format!("/_other/proofs/{}", all[0]["name"].as_str().unwrap())).status(),
        404
    );
    assert!(local.get(&clerk, "/_other/calls").text().contains("only the owner sees"));

    node.cmtpd(&["erase", "--user", "api_key/ada", "--forget", "--yes"]).succeeded();
    assert!(!local.get(&owner, "/console/calls").text().contains("api_key/ada"));
    assert_eq!(column(&history(&owner), "path"), ["/a"]);
}

#[test]
fn a_removed_api_that_had_no_host_name_gets_a_tab_from_a_permit() {
    // [LOK-15] [LOK-17]
    let local = Local::new();
    let public = Public::with_config(&format!("{}{INNER}{CONFIG}", local.setting()), None);
    let Scene { node, home, .. } = &public.scene;
    let token = node.grant(&home.did, &["--read", "0xS:**"]);
    home.cmtp(["call", &node.url("0xS:inner:a"), "--token", &token]).succeeded();
    public.reload(|config| config.replace("api = \"inner\"", "api = \"renamed\""));
    let owner = local.log_in(node);
    let clerk = add_key(node, &["clerk", "--for", "console", "--group", "console"]);
    let count = |viewer: &str, tab: &str| {
        local.list(viewer, &format!("/{tab}/calls?caller={}", home.did), "calls").len()
    };
    node.cmtpd(&["policy", "allow", "console/_other", "--user", "api_key/clerk"]).succeeded();
    assert_eq!([count(&owner, "_other"), count(&clerk, "_other")], [1, 0]);
    node.cmtpd(&["policy", "allow", "console/inner", "--user", "api_key/clerk"]).succeeded();
    assert_eq!(
        [count(&owner, "_other"), count(&owner, "inner"), count(&clerk, "inner")],
        [0, 1, 1]
    );
}
