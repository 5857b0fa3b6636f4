//! Expired messages in `cmtp audit search` and `cmtp audit show`.

use cmtp_tests::{OutputExt, assert_has, binary, files, stdout_of};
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

#[test]
fn a_search_does_not_list_the_journal_for_each_segment() {
    let mut scene = Scene::new("");
    let listings = [1, 20].map(|calls| {
        for _ in 0..calls {
            scene.says(&format!("call ~0xS:echo -d {}", "x".repeat(100_000)));
        }
        scene.stop();
        let trace = scene.home.file("trace");
        let mut strace = scene.home.command_of("strace".as_ref());
        strace.args(["-f", "-e", "trace=openat", "-o"]).arg(&trace).arg(binary("cmtp"));
        stdout_of(strace.args(["audit", "search"]).arg(scene.node.data()));
        scene.node.restart();
        let trace = std::fs::read_to_string(trace).unwrap();
        trace.lines().filter(|it| it.contains("journal\"") && it.contains("O_DIRECTORY")).count()
    });
    assert!(listings[0] > 0 && listings[1] <= listings[0] + 2, "{listings:?}");
}

#[test]
fn a_search_and_an_erasure_read_no_records_of_calls_before_their_period() {
    let mut scene = Scene::new("");
    let fill = |scene: &Scene| {
        (0..8)
            .for_each(|_| drop(scene.says(&format!("call ~0xS:echo -d {}", "x".repeat(100_000)))));
    };
    fill(&scene);
    scene.cmtpd(&format!("member add ada {}", scene.home.did));
    fill(&scene);
    scene.at(2);
    scene.says("call ~0xS:echo -d recent");
    scene.stop();
    let mut segments = files(&scene.journal(), &["records"]);
    segments.sort();
    // The first segment has the node's keys, and one has the member's name. The last may have the recent call.
    let data = scene.node.data().to_str().unwrap();
    let search = ["audit", "search", data, "--since", "1h", "--member", "ada", "--json"];
    let expected = scene.clock.cmtp(&scene.home, &search).succeeded().out();
    assert_eq!(expected.lines().count(), 1, "{expected}");
    for skipped in [&segments[1], &segments[segments.len() - 2]] {
        std::fs::remove_file(skipped).unwrap();
    }
    assert_eq!(scene.clock.cmtp(&scene.home, &search).succeeded().out(), expected);
    assert_has(&scene.cmtpd("erase --forget --since 1h --member ada --dry-run"), &["to erase: 1"]);
}
