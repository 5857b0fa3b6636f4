//! The targets that a forwarded request reaches without naming them, and a peer's API through a door.

use std::fs;

use cmtp_codec::Field;
use cmtp_spec::{FieldIndex, Status, Step};
use cmtp_tests::OutputExt;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::mesh::{Counter, Mesh, shape};

use crate::restore::post;

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarders_forbid_holds_for_keys_paths_feeds_and_methods() {
    // [MSH-28]
    let counter = Counter::start();
    let mesh = Mesh::with_bank(&(counter.api("orders") + "peers = true\n")).await;
    let forbid = |inner: &str| {
        format!("forbid (principal, action, resource in Fqmn::\"{}\");\n", mesh.target(inner))
    };
    let policies = ["0xS:0x001:limit", "0xS:orders:admin", "0xS:orders:Keys", "0xA:token:mint"]
        .map(forbid)
        .concat();
    fs::write(mesh.shop.data().join("policies/limits.cedar"), policies).unwrap();
    mesh.until_status("0xS:0x001:limit", Status::FORBIDDEN).await;
    let with = |inner, name, value| mesh.request(inner).field(Field::new(name, value).unwrap());
    for request in [
        with("0xSW:0x001", "verb", "batch").body(r#"[{"key": "limit", "value": "1"}]"#),
        with("0xS:orders:admin/users", "http-path", "/admin%2Fusers"),
        with("0xS:orders:./admin", "http-path", "/.%2Fadmin"),
        mesh.request("0xS:orders:ADMIN"),
        mesh.request("0xS:orders:keys"),
        with("0xS:orders:keys/7", "http-path", "/keys%2F7"),
        mesh.request("0xE:0xS:0x001:limit"),
        mesh.request("0xAW:token").body(r#"{"mint": {}}"#),
    ] {
        let answer = mesh.send(request).await;
        assert_eq!(
            (answer.status(), answer.refused_at()),
            (Status::FORBIDDEN, Some(Step::FORWARD))
        );
    }
    // [HTP-15] An older forwarder would not have found this path's readings.
    let dotted = mesh.send(with("0xS:orders:./a", "http-path", "/.%2Fa")).await;
    assert_eq!(dotted.status(), Status::BAD_REQUEST);
    // This key is valid at the peer, but has too many elements for the prefix.
    let deep = format!(r#"[{{"key": "{}", "value": "1"}}]"#, ["a"; 29].join(":"));
    let deep = mesh.send(with("0xSW:0x001", "verb", "batch").body(deep)).await;
    assert_eq!((deep.status(), deep.refused_at()), (Status::BAD_REQUEST, Some(Step::FORWARD)));
    let other = with("0xSW:0x001", "verb", "batch").body(r#"[{"key": "Limit", "value": "1"}]"#);
    assert!(mesh.send(other).await.is_success());
    let explain =
        ["policy", "explain", "--as", &mesh.ada.did, "--target", &mesh.target("0xS:orders:ADMIN")];
    mesh.shop.cmtpd(&explain).exited(1);
    let data = mesh.shop.data().to_str().unwrap();
    mesh.ada
        .cmtp(["audit", "verify", data, "--pin", &mesh.shop.did, "--policies", "journal"])
        .succeeded();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peers_name_is_rejected_only_for_a_caller_with_a_forbid_there() {
    // [MSH-31]
    let mesh = Mesh::start().await;
    assert!(mesh.send(mesh.request("0xRW:register:clock.mcom:0xS:time")).await.is_success());
    assert!(mesh.send(mesh.request("0xR:clock.mcom")).await.is_success());
    let policies = r#"
        @id("no-time") forbid (principal == Persona::"CALLER", action, resource in Fqmn::"TIME");
        forbid (principal, action, resource in Fqmn::"0xS:time");
    "#;
    let caller = mesh.identity.did().to_string();
    let policies = policies.replace("TIME", &mesh.target("0xS:time")).replace("CALLER", &caller);
    fs::write(mesh.shop.data().join("policies/limits.cedar"), policies).unwrap();
    mesh.until_status("0xS:time", Status::FORBIDDEN).await;

    let answer = mesh.send(mesh.request("0xR:clock.mcom")).await;
    assert_eq!(shape(&answer), "origin admit forward:403");
    let detail = answer.detail().unwrap();
    assert!(detail.contains("no-time; call the target itself"), "{detail}");
    assert!(mesh.send(mesh.request("0xS:echo")).await.is_success());
    let name = mesh.target("0xR:clock.mcom");
    mesh.cmtp(&["call", &mesh.shop.url(&name)]).succeeded();
    for (did, code) in [(caller.as_str(), 1), (mesh.ada.did.as_str(), 0)] {
        mesh.shop.cmtpd(&["policy", "explain", "--as", did, "--target", &name]).exited(code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_or_a_feed_needs_every_target_below_its_own() {
    // [MSH-30]
    let mesh = Mesh::start().await;
    for key in ["0xSW:0x001:a:hidden", "0xSW:0x001:b:open"] {
        assert!(mesh.send(mesh.request(key).body("value")).await.is_success());
    }
    let mut feed = mesh.channel.open(mesh.request("0xE:0xS:0x001")).await.unwrap().keeping();
    feed.wait_for_head().await.unwrap();
    let policies = r#"
        forbid (principal, action, resource == Fqmn::"BANK:0xA:code:info:hidden");
        forbid (principal, action, resource == Fqmn::"BANK:0xS:0x001:a:hidden");
        forbid (principal == Persona::"ADA", action, resource in Fqmn::"BANK:0xS:0x001:b:ada");
        forbid (principal, action == Action::"write", resource in Fqmn::"BANK:0xS:0x001:b:open");
        permit (principal, action, resource) unless { resource in Fqmn::"BANK:0xS:0x002:hidden" };
    "#;
    let bank = mesh.target("0xS:echo").replace(":0xS:echo", "");
    let policies = policies.replace("ADA", &mesh.ada.did).replace("BANK", &bank);
    fs::remove_file(mesh.shop.data().join("policies/default.cedar")).unwrap();
    fs::write(mesh.shop.data().join("policies/all.cedar"), policies).unwrap();
    mesh.until_status("0xS:0x001:a:hidden", Status::FORBIDDEN).await;
    // [POL-12] The feed that was already running ends.
    while feed.next().await.unwrap().is_some() {}
    assert!(feed.finish().await.unwrap().into_answer().unwrap().is_cut());

    let list = |inner: &str| {
        let request = mesh.request(inner).field(Field::new("verb", "list").unwrap());
        request.field(Field::new("include", "values").unwrap())
    };
    for request in [
        list("0xS:0x001"),
        list("0xS:0x001:a"),
        list("0xS:0x002"),
        mesh.request("0xE:0xS:0x001"),
        mesh.request("0xE:0xS:0x001:a"),
        mesh.request("0xE:0xS:0x002"),
        mesh.request("0xA:code:list"),
        mesh.request("0xA:code:list:a"),
    ] {
        let answer = mesh.send(request).await;
        assert_eq!(shape(&answer), "origin admit forward:403");
        let forward = answer.replay().message.links[2].layer().unwrap();
        let detail = forward.text(FieldIndex::DETAIL).unwrap();
        assert!(detail.contains("to read all of") && !detail.contains("hidden"), "{detail}");
    }
    // A forbid for another caller, action or key does not matter. [EVT-10] The rows have no values.
    let rows = mesh.send(list("0xS:0x001:b")).await.body().unwrap().to_vec();
    let rows = String::from_utf8(rows).unwrap();
    assert!(rows.contains("open") && !rows.contains(r#""data""#), "{rows}");
    for (feed, code) in [("0xE:0xS:0x001:b", 1), ("0xE:0xS:0x001:c", 0)] {
        let explain = ["policy", "explain", "--as", &mesh.ada.did, "--target", &mesh.target(feed)];
        mesh.shop.cmtpd(&explain).exited(code);
    }
    // The scope must cover the keys too.
    let url = mesh.shop.url("@bank/0x001:c");
    for (below, code) in [("0xS:0x001:c:*", 1), ("0xS:0x001:c:**", 0)] {
        let scope = ["--read", &mesh.target("0xS:0x001:c"), "--read", &mesh.target(below)];
        let token = mesh.shop.grant(&mesh.ada.did, &scope);
        mesh.ada.cmtp(["list", &url, "--token", &token]).exited(code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarder_checks_the_head_first_and_stores_no_large_body_that_it_rejects() {
    // [MSH-28] [HTP-44]
    let counter = Counter::start();
    let mesh = Mesh::with_bank(&(counter.api("orders") + "peers = true\n")).await;
    let forbid = format!(
        "forbid (principal, action, resource in Fqmn::\"{}\");",
        mesh.target("0xS:orders:admin")
    );
    fs::write(mesh.shop.data().join("policies/limits.cedar"), forbid).unwrap();
    mesh.until_status("0xS:orders:admin", Status::FORBIDDEN).await;
    let large = "unwanted".repeat(1000);
    for (destinations, body, status, step) in [
        (&["/a", "/b"][..], "", 400, Step::FORWARD),
        (&["/a%252Fb%3Bc/d%5Ce;f//g%3Fh"], "", 400, Step::FORWARD),
        (&["/a", "/b"], &large, 400, Step::ADMIT),
        (&["/admin"], &large, 403, Step::FORWARD),
    ] {
        let fields = destinations.iter().map(|it| Field::new("destination", *it).unwrap());
        let request = mesh.request("0xSW:orders:a").field(Field::new("http-path", "/a").unwrap());
        let request = fields.fold(request, |request, field| request.field(field));
        let answer = mesh.send(request.body(body.to_owned())).await;
        assert_eq!((answer.status().0, answer.refused_at()), (status, Some(step)));
    }
    let data = mesh.shop.data().to_str().unwrap();
    assert!(mesh.ada.cmtp(["audit", "entries", data, "--text", "unwanted"]).stdout.is_empty());
    mesh.ada.cmtp(["audit", "verify", data, "--pin", &mesh.shop.did]).succeeded();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http_client_reaches_the_api_of_a_peer() {
    let counter = Counter::start();
    let mesh = Mesh::with_bank(&(counter.api("orders") + "peers = true\n")).await;
    let mut command = mesh.ada.command();
    command.args(["door", &mesh.shop.url(""), "--token", &mesh.token, "--for", "@bank/orders"]);
    let door = ApiDoor::spawn(command.args(["--write", "@bank/0xS:orders:**"]));
    assert_eq!((post(&door, "paid"), counter.count("paid")), (200, 1));
    let proof = mesh.ada.cmtp(["proofs", "--last"]).succeeded().out();
    let shown = mesh.ada.cmtp(["verify", proof.trim(), "--peer", &mesh.bank.did]).succeeded().out();
    assert!(shown.contains("POST orders/pay"), "{shown}");
    let url = mesh.shop.url("@bank/orders/v1/pay");
    let paid = mesh.ada.cmtp(["call", &url, "--data", "called", "--token", &mesh.token]);
    assert_eq!((paid.succeeded().err(), counter.count("called")), (String::new(), 1));
}

#[test]
fn peer_set_changes_one_option() {
    let (node, bank) = (cmtp_tests::Node::start(""), cmtp_tests::Home::new());
    let url = format!("cmtp://{}@127.0.0.1:1", bank.did);
    let options =
        ["--callers", "buyers", "--vouch", "buyers", "--read", "0xS:rates", "--group", "staff"];
    node.cmtpd(&[&["peer", "add", "bank", &url], &options[..]].concat()).succeeded();
    let files = || {
        ["peer.toml", "permit.cedar"]
            .map(|it| fs::read_to_string(node.data().join("peers/bank").join(it)).unwrap())
    };
    let before = files();
    node.cmtpd(&["peer", "set", "bank", "--address", "127.0.0.1:2"]).succeeded();
    assert_eq!(files(), before.map(|it| it.replace("127.0.0.1:1", "127.0.0.1:2")));
    node.cmtpd(&["peer", "set", "other", "--read", "0xS:a"]).exited(1);
}
