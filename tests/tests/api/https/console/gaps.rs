//! The calls that a result lacks, although it is complete.

use cmtp_tests::{OutputExt, assert_has};

use super::Console;

#[test]
fn every_result_over_the_time_of_a_restore_says_that_calls_may_be_lost() {
    // [LOK-8]
    let mut console = Console::new("");
    let backup = console.scene.home.file("backup").display().to_string();
    console.scene.node.cmtpd(&["backup", &backup]).succeeded();
    console.call_as(&console.key, "POST /lost");
    assert!(console.json("/shop/calls?limit=9")["notes"].is_null());
    console.scene.node.kill();
    console.scene.node.cmtpd(&["restore", &backup]).succeeded();
    console.scene.node.restart();
    let data = console.scene.node.data().display().to_string();
    for (until, is_noted) in [("2100-01", true), ("2020-01", false)] {
        let paths =
            ["calls?", "calls?format=csv&", "usage?"].map(|it| format!("/shop/{it}until={until}"));
        let search = console.scene.home.cmtp(["audit", "search", &data, "--until", until]);
        for text in paths.map(|it| console.get(&it).text()).into_iter().chain([search.err()]) {
            assert_eq!(text.contains("the node was restored"), is_noted, "{until}: {text}");
        }
    }
    assert_has(
        &console.get("/shop/calls?user=api/zoe").text(),
        &["before the API named their user"],
    );
}
