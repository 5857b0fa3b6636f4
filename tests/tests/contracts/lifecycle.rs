//! Permissions and timing for deploying, upgrading and pausing contracts.

use std::fs;

use serde_json::json;

use super::scene::{ALL, Person, Shell, code, has, start};

#[tokio::test]
async fn only_its_owner_changes_a_contract_and_only_by_its_rule() {
    // [CON-1] [CON-11] [CON-16]
    let node = start("");
    let (ada, bob) = (Person::new(&node, ALL).await, Person::new(&node, ALL).await);
    let staff = Person::new(
        &node,
        "--write 0xA:** --write 0xA:*:deploy --read 0xA:code:list --read 0xA:code:info:own",
    )
    .await;
    ada.install("own", "probe", json!({ "rows": 2, "bytes": 20 })).await;
    ada.install("fixed", "probe", json!({ "upgrade": "immutable" })).await;
    let to = |version, step| json!({ "code": code("probe"), "version": version, "message": { "do": [step] } });
    let (put, none) = (
        |key: &str, value: &str| json!({ "do": [["put", key, value], ["scan", "", "", 1]] }),
        json!({}),
    );
    let next = to("2.0.0", json!(["put", "m", "1"]));
    for (who, target, message, expected) in [
        (&staff, "0xAW:code:deploy", &none, "403 deploying requires the scope"),
        (&staff, "0xAW:code:instantiate:mine", &next, "403 "),
        (&staff, "0xA:code:list", &none, r#"["own"]"#),
        (&bob, "0xAW:code:instantiate:own", &next, "412 there is a contract own"),
        (&bob, "0xAW:code:instantiate:code", &next, "400 a name has"),
        (&bob, "0xAW:code:instantiate:new", &json!({ "code": code("token") }), "404 no code"),
        (&bob, "0xAW:code:upgrade:own", &next, "403 own belongs to"),
        (&bob, "0xAW:code:pause:own", &none, "403 "),
        (&ada, "0xAW:code:forget:own", &json!({ "address": bob.did }), "403 "),
        (&ada, "0xAW:code:upgrade:fixed", &next, "403 fixed is immutable"),
        (&ada, "0xAW:code:pause:fixed", &none, "403 "),
        (&ada, "0xAW:code:upgrade:own", &to("3.0.0", json!(["no"])), "400 no"),
        (&ada, "0xAW:code:upgrade:own", &next, r#""version":"2.0.0""#),
        (&ada, "0xAW:code:upgrade:own", &next, "412 "),
        (&ada, "0xAW:code:pause:own", &none, r#""paused":true"#),
        (&staff, "0xAW:own", &put("a", "1"), "423 "),
        (&bob, "0xA:own", &json!({ "do": [["scan", "", "", 1]] }), "m=1"),
        (&ada, "0xAW:code:resume:own", &none, r#""paused":false"#),
        (&staff, "0xAW:own", &put("a", "1"), "a=1 m=1"),
        (&staff, "0xAW:own", &put("b", "1"), "467 own may keep 2 rows"),
        (&staff, "0xAW:own", &put("a", &"x".repeat(18)), "467 "),
        (&staff, "0xAW:own", &put("a", &"x".repeat(17)), "x m=1"),
    ] {
        has(&who.says(target, message).await, expected);
    }
}

#[tokio::test]
async fn no_target_under_code_accepts_an_address() {
    // [CON-2]
    let node = start("");
    let ada = Person::new(&node, ALL).await;
    ada.install("own", "probe", json!({})).await;
    let record = ada.json("0xA:code:info:own", json!({})).await;
    let address = record["address"].as_str().unwrap();
    for parent in [
        "0xA:code:info",
        "0xA:code:list",
        "0xAW:code:instantiate",
        "0xAW:code:announce",
        "0xAW:code:upgrade",
        "0xAW:code:pause",
        "0xAW:code:resume",
        "0xAW:code:forget",
    ] {
        has(&ada.says(&format!("{parent}:{address}"), "{}").await, "400 under code");
    }
}

#[test]
fn a_session_deploys_only_if_the_node_offers_that_explicitly() {
    // [CON-1]
    for (offered, expected) in
        [("", "1: 403"), ("[session]\nwrite = [\"0xA:code:**\"]", "0: mine 1.0.0")]
    {
        let mut shell = Shell::new(offered);
        let all = "permit (principal, action, resource in Fqmn::\"0xA\");";
        fs::write(shell.node.data().join("policies/all.cedar"), all).unwrap();
        shell.node.kill();
        shell.node.restart();
        shell.ok("unset CMTP_TOKEN; cmtp login $NODE --yes --write '0xA:code:**' --write '0xA:**'");
        has(
            &shell.run("unset CMTP_TOKEN; cmtp contract deploy $NODE/mine $BUILT/greeter.wasm"),
            expected,
        );
    }
}

#[test]
fn a_delayed_upgrade_is_announced_first() {
    // [CON-11]
    let mut shell = Shell::new("");
    shell.ok("cmtp contract deploy $NODE/slow $BUILT/greeter.wasm --upgrade 'owner after 2 days'");
    let upgrade = "cmtp contract upgrade $NODE/slow $BUILT/probe.wasm --version 2.0.0";
    has(&shell.run(upgrade), "announce this code");
    shell.ok(&format!("{upgrade} --announce"));
    has(&shell.ok("cmtp contract info $NODE/slow"), "announced 2.0.0, not before 20");
    shell.at(46);
    has(&shell.run(upgrade), "it is due in 2 hours");
    shell.at(48);
    has(&shell.run(&upgrade.replace("probe", "token")), "announce this code");
    has(&shell.run(&format!("{upgrade} --message '{{\"do\":[]}}'")), "announce this code");
    has(&shell.ok(upgrade), "slow 2.0.0");
}
