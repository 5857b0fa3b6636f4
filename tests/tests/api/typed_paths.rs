//! An API's name with a path, in place of a target or a pattern on the command line.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use cmtp_client::Request;
use cmtp_codec::{Field, Fqmn};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::load::Caller;
use cmtp_tests::{Home, Node, OutputExt};

use super::client::Call;
use super::scene::{PERMIT_ALL, SHOP, Scene};
use super::upstream::Upstream;

#[test]
fn call_takes_a_path_and_its_proof_has_the_request() {
    let scene = Scene::new(SHOP);
    let token =
        scene.node.grant(&scene.home.did, &["--read", "shop/v1/**", "--write", "shop/v1/orders"]);
    let (url, proof) = (scene.node.url(""), scene.home.file("call.cmtp").display().to_string());
    let call = |arguments: &[&str]| {
        let mut command = scene.home.command();
        command.env("CMTP_URL", &url).args(["call", "--token", &token, "--save", &proof]);
        command.args(arguments).output().unwrap()
    };
    for (arguments, line) in [
        (&["shop/v1/a%2Fb:c?x=1"][..], "GET shop/v1/a%2Fb:c?x=1"),
        (&[&scene.node.url("shop/v1/orders"), "--data", "tea"], "POST shop/v1/orders"),
        (&["shop/v1/orders", "-X", "delete"], "DELETE shop/v1/orders"),
    ] {
        call(arguments).succeeded();
        let received = scene.upstream.take_one().to_string();
        assert!(received.starts_with(&line.replace("shop", "")), "{received}");
        assert!(scene.home.cmtp(["verify", &proof]).succeeded().out().contains(line));
    }
    scene.home.cmtp(["verify", &proof, "--asked", "shop/v1/orders", "-X", "DELETE"]).succeeded();
    assert!(call(&["shop/v2/orders"]).exited(1).err().contains("403"));
    assert!(call(&["shop/v1/users", "--data", "x"]).exited(1).err().contains("403"));
    assert!(call(&["shop/v1/../admin"]).exited(2).err().contains(".. segment"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_spelling_of_a_target_drops_a_header() {
    // [HTP-20] [HTP-21] [HTP-41]
    let scene = Scene::new(SHOP);
    let connection = Caller::new(&scene.node).connect().await;
    let token = scene.node.grant(&scene.home.did, &["--write", "shop/**"]);
    let keys = ["shop/orders", "0xSW:shop:orders"].map(|target| {
        let url = scene.node.url(target);
        let call = ["call", &url, "--token", &token, "-d", "tea", "-H", "Idempotency-Key: one"];
        scene.home.cmtp(call).succeeded();
        scene.upstream.take_one().header("idempotency-key").to_owned()
    });
    assert!(keys[0] == keys[1] && keys[0].len() == 36, "{keys:?}");

    // The libraries send each header as a field of the same name.
    let send = async |names: &[&str]| {
        let fields = names.iter().map(|name| Field::new(name, "localhost").unwrap());
        let request = Request::new(Fqmn::parse("0xSW:shop:orders").unwrap()).body("tea");
        connection.call(fields.fold(request, Request::field)).await.unwrap()
    };
    for name in [
        "idempotency-key",
        "host",
        "content-digest",
        "signature",
        "signature-agent",
        "signature-input",
    ] {
        let mut values = Vec::new();
        for field in [name, &format!("http-{name}")] {
            assert!(send(&[field]).await.is_success(), "{field}");
            values.push(scene.upstream.take_one().header(name).to_owned());
        }
        assert!(values[0] == values[1] && !values[0].is_empty(), "{name}: {values:?}");
    }
    for (names, cause) in [
        (&["idempotency-key", "http-idempotency-key"][..], "duplicate idempotency-key"),
        // [FLD-8]
        (&["subject"], "subject"),
    ] {
        let answer = send(names).await;
        assert!(answer.status().0 == 400 && answer.detail().unwrap().contains(cause), "{answer:?}");
    }
}

#[test]
fn a_write_with_an_idempotency_key_needs_an_identity() {
    // [HTP-21]
    let scene = Scene::with_policy(SHOP, PERMIT_ALL, &[]);
    let home = Home::empty();
    let door = ["door", &scene.node.url(""), "--for", "shop", "--write", "shop/**"];
    let door = ApiDoor::spawn(home.command().args(door));
    let keyed = |line| Call::new(line).header("idempotency-key", "one");
    assert!(scene.rejects(&door, &keyed("POST /orders"), 400).text().contains("cmtp id new"));
    scene.passes(&door, &keyed("GET /orders"));
    scene.passes(&door, &Call::new("POST /orders"));
    for target in ["shop/orders", "0xSW:shop:orders"] {
        let url = scene.node.url(target);
        let call = ["call", &url, "--login", "-d", "tea", "-H", "Idempotency-Key: one"];
        assert!(home.cmtp(call).exited(2).err().contains("Idempotency-Key"));
    }
}

#[test]
fn a_write_to_an_unknown_api_is_not_stored() {
    let scene = Scene::new(SHOP);
    let token = scene.node.grant(&scene.home.did, &["--write", "0xS:**", "--read", "0xS:**"]);
    let call = |target: &str, data: &[&str]| {
        scene.home.cmtp([&["call", &scene.node.url(target), "--token", &token], data].concat())
    };
    call("shops/v1/orders", &["--data", "tea"]).exited(1);
    assert!(call("0xS:shops:v1:orders", &[]).exited(1).err().contains("404"));
}

#[test]
fn a_door_takes_paths_as_patterns() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&["--read", "shop/v1/**"]);
    assert_eq!(Call::new("GET /v2").to(&door).status(), 403);
    assert_eq!(Call::new("GET /v1/orders/7").to(&door).status(), 200);
}

#[test]
fn policy_allow_gives_and_takes_access_at_once() {
    let (upstream, home) = (Upstream::start(), Home::new());
    let node = Node::start(&SHOP.replace("UPSTREAM", &upstream.url()));
    node.cmtpd(&["member", "add", "ada", &home.did, "--group", "buyers"]).succeeded();
    let policy =
        |line: &str| node.cmtpd(&["policy"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
    let may = |path: &str, options: &[&str]| {
        let output = home.cmtp([&["call", &node.url(path), "--login"], options].concat());
        assert!(output.status.success() || output.err().contains("403"), "{output:?}");
        output.status.success()
    };
    let denied = home.cmtp(["call", &node.url("shop/v1/orders/7?a=1"), "--login"]).exited(1).err();
    assert!(
        denied.contains(&format!("cmtpd policy allow 'shop/v1/orders/7' --as {}\n", home.did)),
        "{denied}"
    );
    assert!(
        policy("allow shop/v1/orders/ --group buyers")
            .succeeded()
            .out()
            .contains("the node has applied")
    );
    assert!(may("shop/v1/orders/7", &[]) && may("shop/v1/orders", &[]));
    assert!(!may("shop/v1/orders-old", &[]) && !may("shop/v1/orders/7", &["-X", "DELETE"]));
    policy("explain --as ada --target shop/v1/orders/7").succeeded();
    policy("explain --as ada --target shop/v1/orders/7 --write").exited(1);

    policy("allow shop/v1/orders/** --group buyers --write").succeeded();
    policy("explain --as ada --target shop/v1/orders/7 --write").succeeded();
    let file = node.data().join("policies/allow.cedar");
    assert_eq!(fs::read_to_string(&file).unwrap().matches("permit").count(), 1);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o644);
    policy("allow shop/v1/orders --group buyers").succeeded();
    assert!(!may("shop/v1/orders/7", &["-X", "DELETE"]));
    policy("allow shop/v1/orders --group buyers --remove").succeeded();
    assert!(!may("shop/v1/orders/7", &[]));
    policy("allow shop/v1/orders --group buyers --remove").exited(1);
    policy("allow shop --as ada").succeeded();
    assert!(may("shop/", &[]) && may("shop/v2", &[]));

    // User text stays text.
    let hostile = policy(&format!(
        r#"allow shop/a"b --group x",action,resource);permit(principal,action,resource);//\ --config {}"#,
        node.data().join("cmtpd.toml").display()
    ));
    assert!(hostile.succeeded().err().contains("no caller can be in"));
    policy("explain --user anonymous --target shop/a").exited(1);
    assert!(policy("allow shops --as ada").succeeded().err().contains("no API named shops"));
    policy("allow shop/a%2Fb --as ada").exited(2);
    policy("allow shop/V1/Orders/7.json --as ada").succeeded();
    policy("allow shop/*/items --group buyers").exited(2);
    policy("allow shop --user anonymous").succeeded();
    policy("explain --user anonymous --target shop/a").succeeded();
}

#[test]
fn removing_the_last_permit_does_not_open_a_local_api() {
    let (upstream, home, data) = (Upstream::start(), Home::new(), tempfile::tempdir().unwrap());
    let api = format!("shop={}", upstream.url());
    let node = Node::start_in(data.path(), "", &["sh", "-c", "exec \"$@\" --api \"$0\"", &api]);
    let call = || home.cmtp(["call", &node.url("shop/admin"), "--login"]);
    call().succeeded();
    let allow = ["policy", "allow", "shop/v1", "--as", &home.did];
    assert_eq!(node.cmtpd(&allow).succeeded().err(), "");
    node.cmtpd(&[&allow[..], &["--remove"]].concat()).succeeded();
    assert!(call().exited(1).err().contains("403"));
    assert_eq!(node.cmtpd(&["policy", "check"]).succeeded().err(), "");
}
