//! Notifying followers of expired events and changes.

use std::process::Command;

use cmtp_tests::binary;
use serde_json::Value;

use super::Scene;
use crate::events::program::Program;

#[tokio::test]
async fn followers_are_notified_of_expiry() {
    // [RET-4] [EVT-1] [EVT-8]
    let mut scene = Scene::new("age = \"3h\"");
    (1..=4).for_each(|_| drop(scene.says("pub ~orders old-order")));
    scene.says("put ~0x001:color old-color");
    scene.says("del ~0x001:color");
    scene.at(4);
    scene.loses("old-order").await;
    scene.loses("old-color").await;
    scene.says("pub ~orders young");
    let start = |line: &str| {
        let mut command = Command::new("env");
        command
            .args(scene.clock.variables())
            .arg(binary("cmtp"))
            .env("CMTP_HOME", scene.home.file(""));
        command.args(line.replace('~', &scene.node.url("")).split(' '));
        Program::start(command.args(["--token", &scene.token]))
    };
    for (from, said) in
        [(2, "cmtp: events 2 to 4 expired\n"), (4, "cmtp: event 4 expired\n"), (5, "")]
    {
        let mut sub = start(&format!("sub ~orders --from {from} --count 1"));
        assert_eq!(sub.line(), "young");
        assert_eq!(sub.wait(), (Some(0), said.to_owned()));
    }
    let notice = start("call ~0xE:0xS:0x001 -H from:0 -H notify:erasures").line();
    assert_eq!(serde_json::from_str::<Value>(&notice).unwrap()["erased"], true);
}
