//! The APIs that a node offers to a door.

use std::process::{Command, Output};

use cmtp_codec::{KeyList, ListedKey, SigningKey};
use cmtp_spec::KeyUse;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::forged::ForgedNode;
use cmtp_tests::load::Caller;
use cmtp_tests::mesh::Relay;
use cmtp_tests::{Home, Node, OutputExt, until};
use serde_json::{Value, json};

use super::client::Call;
use super::scene::{PERMIT_ALL, SHOP, Scene, request};
use super::upstream::Upstream;

fn run(door: &mut Command) -> Output {
    door.args(["--listen", "127.0.0.1:0"]).output().unwrap()
}

#[track_caller]
fn assert_does_not_start(output: &Output, cause: &str) {
    assert!(output.status.code() == Some(3) && output.stdout.is_empty(), "{output:?}");
    assert!(output.err().contains(cause), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_door_starts_only_for_a_listed_api() {
    // [SES-22]
    let settings = "reads = [\"/search\"]\nsecrets = [\"x-pin\"]\ntimeout-ms = 5000\n";
    let config = format!("{SHOP}{settings}{}", SHOP.replace("shop", "hidden"));
    let policy = "permit (principal, action, resource in Fqmn::\"0xS:shop\");";
    let scene = Scene::with_policy(&config, policy, &[]);
    for api in ["hidden", "missing"] {
        let cause = format!("offers you no API {api}, only shop;");
        assert_does_not_start(&run(&mut scene.door_command(api)), &cause);
    }
    ApiDoor::spawn(&mut scene.door_command("shop"));

    let connection = Caller::new(&scene.node).connect().await;
    let routes = async |target| {
        let body = connection.call(request(target, &[])).await.unwrap().body().unwrap();
        serde_json::from_slice::<Value>(&body).unwrap().get("routes").cloned()
    };
    assert_eq!(routes("0xI:session:targets").await, None);
    let routes = routes("0xI:session:targets:[\"http\"]").await.unwrap();
    let routes = routes.as_array().unwrap();
    let api = json!({ "name": "shop", "reads": ["/search"], "secrets": ["x-pin"], "not-secret": [], "grpc": true,
        "address": false, "cancel": true, "cors": false, "signatures": true, "duplex": true,
        "uploads": true, "searches": false, "store-max": 16 << 20 });
    for target in ["0xS:shop:**", "0xSW:shop:**"] {
        let route = json!({ "target": target, "http": true, "headers": [], "timeout-ms": 5000, "api": api });
        assert!(routes.contains(&route), "{routes:?}");
    }
    assert!(routes.iter().all(|route| route["api"] == api), "{routes:?}");
}

#[tokio::test]
async fn a_door_does_not_start_with_a_node_that_lists_no_routes() {
    // [SES-22]
    let root = SigningKey::from_seed(&[1; 32]).unwrap();
    let listed = |key_use| ListedKey {
        key_use,
        key: root.public(),
        not_before: 0,
        not_after: KeyList::NO_END,
    };
    let keys = KeyList::sign(&root, 1, [KeyUse::TLS, KeyUse::LAYER].map(listed).to_vec());
    let (node, home) = (ForgedNode::listen(root, keys), Home::new());
    for (listing, cause) in [
        ("{\"targets\":[]}", "no valid list of routes"),
        ("{\"targets\":[],\"routes\":[]}", "offers you no API shop"),
    ] {
        let mut door = home.command();
        door.args(["door", &format!("cmtp://{}", node.address()), "--for", "shop"]);
        let output = tokio::task::spawn_blocking(move || run(&mut door));
        let serve = async {
            loop {
                let connection = node.accept().await;
                while let Some(request) = connection.request().await {
                    connection.answer(request, listing.as_bytes(), Vec::new()).await;
                }
            }
        };
        tokio::select! {
            output = output => assert_does_not_start(&output.unwrap(), cause),
            () = serve => {}
        }
    }
}

/// The unit tests of `config::api` cover a node that listens on a public address.
#[tokio::test]
async fn a_local_api_is_open_until_a_policy_names_it() {
    let upstream = Upstream::start();
    let serve = format!("exec \"$@\" --api shop={0} --api other={0}", upstream.url());
    let config = SHOP.replace("shop", "configured").replace("UPSTREAM", &upstream.url());
    let node = Node::start_wrapped(&config, &["sh", "-c", &serve, "sh"]);
    let scene = Scene { node, upstream, home: Home::new() };
    let door = ApiDoor::spawn(scene.door_command("shop").args(["--write", "0xS:shop:**"]));
    let other = ApiDoor::spawn(&mut scene.door_command("other"));
    scene.passes(&door, &Call::new("POST /"));
    assert_does_not_start(&run(&mut scene.door_command("configured")), "offers you no API");

    scene.add_policy("permit (principal, action, resource in Fqmn::\"0xS:shop:public\");");
    until("the policy applies", async || Call::new("GET /a").to(&door).status() == 403).await;
    scene.upstream.take();
    scene.rejects(&door, &Call::new("POST /"), 403);
    scene.passes(&door, &Call::new("POST /public"));
    scene.passes(&other, &Call::new("GET /a"));
    scene.audit();
}

#[test]
fn a_local_api_is_closed_to_logins_from_other_machines() {
    // [POL-19]
    let upstream = Upstream::start();
    let serve = format!("exec \"$@\" --api shop={}", upstream.url());
    let node = Node::start_wrapped("", &["sh", "-c", &serve, "sh"]);
    let scene = Scene { node, upstream, home: Home::new() };
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**"]);
    let proxy = Relay::start(&scene.node.address);
    let call = |options: &[&str], is_remote: bool| {
        let mut call = scene.home.command();
        call.args(["call", &format!("cmtp://{}/0xS:shop:a", proxy.address)]).args(options);
        if is_remote {
            // The client then binds its mark where the node does not look, as on another machine.
            call.env("CMTP_TEST_PORTABLE", "1");
        }
        let output = call.output().unwrap();
        assert_eq!(scene.upstream.take().len(), usize::from(output.status.success()), "{output:?}");
        output
    };
    call(&["--login"], false).succeeded();
    call(&["--token", &token], true).succeeded();
    let rejected = call(&["--login"], true);
    assert!(rejected.err().contains("open only to programs on the node's machine"), "{rejected:?}");

    let door = Home::new().did;
    scene.add_policy(&format!(
        r#"@door("shop") permit (principal == Persona::"{door}", action, resource);"#
    ));
    cmtp_tests::witness::until("a door's policy closes the API", || {
        (!call(&["--login"], false).status.success()).then_some(())
    });

    scene.add_policy(PERMIT_ALL);
    cmtp_tests::witness::until("the policy applies", || {
        call(&["--login"], true).status.success().then_some(())
    });
    scene.audit();
}
