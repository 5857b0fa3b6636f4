//! Who may call through the shop, and what the shop's callers may do at the bank.

use std::fs;
use std::sync::Arc;

use cmtp_client::Identity;
use cmtp_codec::Field;
use cmtp_spec::{Status, binding};
use cmtp_tests::mesh::{FORWARDABLE, Mesh, PERMIT_ALL, channel, shape};
use cmtp_tests::{Node, OutputExt};

#[tokio::test]
async fn no_existing_policy_permits_a_forwarded_call() {
    // [MSH-6] [MSH-11]
    let mesh = Mesh::start().await;
    let stranger = channel(&mesh.shop, &Arc::new(Identity::ephemeral().unwrap()));
    let answer = stranger.call(mesh.request("0xS:echo")).await.unwrap();
    assert_eq!(shape(&answer), "origin admit forward:403");
    let user = Field::new("door-user", "mallory").unwrap();
    assert_eq!(
        shape(&mesh.send(mesh.request("0xS:echo").field(user)).await),
        "origin admit forward:400"
    );

    let own = format!(
        "{PERMIT_ALL}\npermit (principal == Persona::\"{}\", action, resource);",
        mesh.identity.did()
    );
    fs::write(mesh.bank.data().join("policies/all.cedar"), own).unwrap();
    let direct = channel(&mesh.bank, &mesh.identity);
    assert!(direct.call(super::local("0xS:echo")).await.unwrap().is_success());
    mesh.grant_shop(&format!("read = {FORWARDABLE}"), "");
    mesh.until_status("0xS:echo", Status::FORBIDDEN).await;

    // The peer's policies permit nothing outside its scope.
    mesh.grant_shop("read = [\"0xS:time\"]", PERMIT_ALL);
    mesh.until_status("0xS:time", Status::OK).await;
    for target in ["0xS:echo", "0xSW:time"] {
        let answer = mesh.send(mesh.request(target)).await;
        assert_eq!(shape(&answer), "origin admit forward admit:403 check", "{target}");
    }
}

#[tokio::test]
async fn a_vouched_group_counts_only_in_the_peers_own_policies() {
    // [MSH-7] [MSH-11]
    let mesh = Mesh::start().await;
    let caller = mesh.identity.did().to_string();
    join(&mesh.shop, &caller, "admins,buyers,secret");
    join(&mesh.bank, &caller, "tellers");
    let own = r#"
        permit (principal in Group::"admins", action, resource);
        @id("vault") forbid (principal, action, resource in Fqmn::"0xS:0x001:vault")
        unless { principal in Group::"admins" || principal in Group::"tellers" };"#;
    fs::write(mesh.bank.data().join("policies/own.cedar"), own).unwrap();
    let peers = r#"
        permit (principal in Group::"buyers", action, resource in Fqmn::"0xS:0x001");
        permit (principal in Group::"tellers", action, resource in Fqmn::"0xS:0x002");
        permit (principal in Group::"secret", action, resource in Fqmn::"0xS:0x003");"#;
    mesh.grant_shop("read = [\"0xS:**\"]", peers);
    mesh.list_bank("callers = [\"buyers\"]\nvouch = [\"admins\", \"buyers\", \"owners\"]");
    mesh.until_status("0xS:echo", Status::FORBIDDEN).await;
    mesh.until_status("0xS:0x001:color", Status::NOT_FOUND).await;
    mesh.until_status("0xS:0x001:vault", Status::FORBIDDEN).await;

    let answer = mesh.send(mesh.request("0xS:0x001:vault")).await;
    assert!(answer.detail().unwrap().ends_with(": vault"), "{:?}", answer.detail());
    let vouched = answer.replay().message.links[2].layer().unwrap().literal(binding::VOUCHED);
    assert_eq!(vouched, Some(r#"{"groups":["admins","buyers"],"attributes":{}}"#));
    // Neither the bank's own team nor a group that the shop keeps to itself counts.
    for target in ["0xS:0x002:a", "0xS:0x003:a"] {
        assert_eq!(mesh.send(mesh.request(target)).await.status(), Status::FORBIDDEN, "{target}");
    }

    let explain = |group, target| {
        let question = ["--peer", "shop", "--as", &caller, "--group", group, "--target", target];
        let output = mesh.bank.cmtpd(&[&["policy", "explain"], &question[..]].concat());
        output.out()
    };
    assert!(explain("buyers", "0xS:0x001:color").starts_with("allowed"));
    assert!(explain("admins", "0xS:0x001:vault").contains("by vault"));
    assert!(explain("admins", "0xS:0x002:a").contains("denied by default"));
    assert!(explain("buyers", "0xSW:0x001:color").contains("no --write pattern"));

    let removed = mesh.bank.cmtpd(&["member", "remove", "ada"]);
    removed.succeeded();
    let answer = mesh.send(mesh.request("0xS:0x001:color")).await;
    assert_eq!(shape(&answer), "origin admit forward admit:403 check");
}

fn join(node: &Node, did: &str, groups: &str) {
    let added = node.cmtpd(&["member", "add", "ada", did, "--group", groups]);
    added.succeeded();
}
