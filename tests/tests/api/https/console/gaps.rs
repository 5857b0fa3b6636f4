//! The calls that a result lacks, although it is complete.

use std::fs;

use cmtp_tests::clock::Clock;
use cmtp_tests::load::entries;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, assert_has, reserve_port};

use super::{CONFIG, Console, HOST, add_key, request, with};
use crate::api::client::Call;
use crate::api::https::Public;
use crate::api::scene::Scene;
use crate::api::upstream::Upstream;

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

#[test]
fn a_list_of_no_errors_has_no_row() {
    // Scripts count the rows, and take any note for a gap.
    let console = Console::new("");
    assert_eq!(console.get("/shop/calls?status=5xx&format=csv").text().lines().count(), 1);
    assert!(console.json("/shop/usage?")["notes"].is_null());
}

#[test]
fn every_reader_is_told_of_calls_that_are_dated_in_the_future() {
    // [JRN-8] [LOK-8] [RCP-15]
    let clock = Clock::new();
    let upstream = Upstream::start();
    let home = Home::new();
    let data = home.file("data");
    let port = reserve_port();
    fs::create_dir(&data).unwrap();
    let config = CONFIG.replace("UPSTREAM", &upstream.url()).replace("PORT", &port.to_string());
    let mut node = clock.start(&data, &format!("console = \"{HOST}\"\n{config}")).unwrap();
    let key = add_key(&node, &["ada"]);
    let admin = add_key(&node, &["admin", "--for", "console", "--group", "console"]);
    let send = |call: Call| call.try_to(&format!("127.0.0.1:{port}")).unwrap();
    let file = home.file("call.cmtp").display().to_string();
    let data = data.display().to_string();
    for is_postdated in [false, true] {
        if is_postdated {
            clock.set("+400d");
            send(with(&key, "POST /ahead"));
            clock.set("+0");
        }
        let link = send(with(&key, "POST /now")).header("cmtp-proof").to_owned();
        let download = || with(&key, &format!("GET {link}"));
        let proof =
            until("it has ended", || Some(send(download())).filter(|it| it.status() == 200));
        fs::write(&file, proof.body).unwrap();
        let verified = home.cmtp(["verify", &file, "--pin", &node.did]).succeeded().out();
        let json = home.cmtp(["verify", &file, "--pin", &node.did, "--json"]).out();
        let page = send(download().header("accept", "text/html")).text();
        let list = send(request(&admin, "/shop/calls?until=1s")).text();
        let search = home.cmtp(["audit", "search", &data, "--until", "0s"]).err();
        let tree = home.cmtp(["inspect", &file, "--pin", &node.did]).both();
        let shown = home.cmtp(["audit", "show", &data, &link]).succeeded().out();
        let erase = node
            .cmtpd(&["erase", "--forget", "--user", "api_key/ada", "--until", "0s", "--dry-run"])
            .both();
        let has_duration = |seconds: u32| page.contains(&format!("{seconds}."));
        assert!(!(34_559_990..34_560_010).any(has_duration), "a duration of 400 days");
        for (text, note) in [
            (&tree, "one of the two times is wrong"),
            (&shown, "by the node's clock"),
            (&erase, "the clock has been ahead"),
            (&verified, "by its journal"),
            (&json, "one of the two times is wrong"),
            (&page, "one of the two times is wrong"),
            (&list, "whenever they were made"),
            (&search, "the journal is ahead"),
        ] {
            assert_eq!(text.contains(note), is_postdated, "{note}: {text}");
        }
    }
    let backup = home.file("backup").display().to_string();
    node.cmtpd(&["backup", &backup]).succeeded();
    node.kill();
    assert_has(&node.cmtpd(&["restore", &backup]).succeeded().both(), &["dated in the future"]);
}

#[test]
fn an_erasure_fails_if_its_period_may_or_may_not_have_a_call() {
    // [ERA-14]
    let clock = Clock::new();
    let upstream = Upstream::start();
    let data = tempfile::tempdir().unwrap();
    let port = reserve_port();
    let config = CONFIG.replace("UPSTREAM", &upstream.url()).replace("PORT", &port.to_string());
    clock.set("-3h");
    let mut node = clock.start(data.path(), &config).unwrap();
    let key = add_key(&node, &["ada"]);
    // The last two calls are dated an hour ago, and only the last one has the right time too.
    for (time, call) in [("-3h", "POST /before"), ("-1h", "POST /ahead"), ("-3h", "POST /after")] {
        clock.set(time);
        let response = with(&key, call).try_to(&format!("127.0.0.1:{port}")).unwrap();
        assert_eq!(response.status(), 200);
    }
    node.stop();
    let erase = |filters: &[&str]| {
        node.cmtpd(&[&["erase", "--forget", "--yes", "--method", "POST"][..], filters].concat())
    };
    for bound in ["--until", "--since"] {
        let error = erase(&["--user", "api_key/ada", bound, "2h"]).exited(1).err();
        assert_has(&error, &["2 matching calls may or may not", "nothing was erased"]);
    }
    // The calls of other users do not matter.
    erase(&["--user", "api_key/bob", "--until", "2h", "--dry-run"]).succeeded();
    let erased =
        erase(&["--user", "api_key/ada", "--since", "4h", "--until", "0s"]).succeeded().out();
    assert_eq!(erased.lines().count(), 3, "{erased}");
}

#[test]
fn an_export_counts_the_entries_that_it_omits() {
    let mut public = Public::new("[log]\ninterval-ms = 30000\n");
    let checkpoint = public.scene.node.data().join("log/0/checkpoint");
    until("the first checkpoint is signed", || checkpoint.exists().then_some(()));
    public.link(&public.call("GET /a"));
    public.scene.node.kill();
    let Scene { node, home, .. } = &public.scene;
    let mut export = home.command();
    export.args(["audit", "export", "--json"]).arg(node.data()).arg(home.file("archive"));
    let output = export.output().unwrap();
    let count = |name: &str| output.succeeded().json()[name].as_u64().unwrap() as usize;
    assert_eq!(count("entries") + count("omitted"), entries(node).len());
    assert_has(&output.err(), &["omits the last"]);
}
