//! Misspelled groups, and removing a group.

use std::fs;

use cmtp_client::Events;
use cmtp_tests::load::Caller;
use cmtp_tests::{OutputExt, until};

use super::{Scene, orders};

#[test]
fn a_misspelled_group_is_reported() {
    let scene = Scene::new();
    scene.says("pub", &["tea"]);
    for (command, event, code) in [("retry", &["1"][..], 1), ("drop", &["1"], 1), ("dead", &[], 0)]
    {
        let output = scene.run(&format!("group {command}"), &[&["biling"], event].concat());
        output.exited(code);
        assert!(output.err().contains("has no group biling"), "{output:?}");
    }
    assert!(scene.groups().is_empty());
    let seek = || scene.run("group seek", &["biling", "1"]).err();
    assert!(seek().contains("created the group biling"));
    assert_eq!(seek(), "");
}

#[tokio::test]
async fn a_removed_group_stays_removed_and_can_be_recreated() {
    // [GRP-11]
    let mut scene = Scene::new();
    ["tea", "rice", "glass"].iter().for_each(|order| drop(scene.says("pub", &[order])));
    scene.says("sub", &["--group", "billing", "--run", "false", "--tries", "1", "--count", "1"]);
    let output = scene.run("group drop", &["billing", "3"]);
    assert!(
        output.status.success() && output.err().contains("event 3 was not a dead letter"),
        "{output:?}"
    );
    let caller = Caller::allowed(&scene.node, &["--read", "0xE:**", "--write", "0xE:**"]);
    let mut member = Events::shared(caller.channel(), orders("0xE"), "billing", 1);
    member.next().await.unwrap();
    let output = scene.run("group remove", &["billing"]);
    assert!(output.err().contains("has members"), "{output:?}");
    drop(member);
    until("it is removed", async || scene.run("group remove", &["billing"]).status.success()).await;
    assert!(scene.groups().is_empty());

    scene.node.kill();
    fs::remove_file(scene.node.data().join("index")).unwrap();
    scene.node.restart();
    let output = scene.run("group remove", &["billing"]);
    assert!(output.err().starts_with("404"), "{output:?}");
    assert_eq!(scene.says("group dead", &["billing"]), "");
    assert_eq!(scene.says("sub", &["--group", "billing", "--count", "3"]), "tea\nrice\nglass");
}
