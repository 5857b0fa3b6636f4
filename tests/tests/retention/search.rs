//! Expired messages in `cmtp audit search` and `cmtp audit show`.

use cmtp_tests::stdout_of;
use serde_json::Value;

use super::Scene;

#[tokio::test]
async fn an_expired_request_is_listed_as_expired() {
    let mut scene = Scene::new("age = \"3h\"");
    scene.says("put ~0x001:color old-blue");
    scene.says("put ~0x001:color red");
    scene.at(4);
    scene.loses("old-blue").await;
    let audit = |command: &str, arguments: &[&str]| {
        stdout_of(
            scene.home.command().args(["audit", command]).arg(scene.node.data()).args(arguments),
        )
    };
    let lines = audit("search", &["--writes", "--json"]);
    let rows = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let rows: Vec<_> = rows.filter(|row| row["opcode"] == "0xSW").collect();
    let contents: Vec<_> = rows.iter().map(|row| row["content"].clone()).collect();
    assert_eq!(contents, ["expired", "readable"]);
    assert!(audit("show", &[&rows[0]["index"].to_string()]).contains("\ncontent  expired: "));
}
