//! Line parsing in the miner, and the contents of outcomes.

use std::fs;
use std::io::Write;
use std::process::Command;

use cmtp_tests::clock::Clock;
use cmtp_tests::{Home, Running, assert_has, signal};
use serde_json::{Value, json};

use super::{Scene, append, next_with};

#[test]
fn files_from_editors_and_spreadsheets_give_the_same_writes() {
    let scene = Scene::new("");
    let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let files: [(Vec<u8>, &str); 8] = [
        (wide("\u{feff}id\ttarget\tbody\r\n1\t0xSW:0x001:a\t\"Zoë, M\"\r\n"), "Zoë, M"),
        ("sep=;\nBody;Target;ID\nreversed;0xSW:0x001:a;1\n;;\n".into(), "reversed"),
        ("id;target;body;remarks\n1;0xSW:0x001:a;extra;checked\n".into(), "extra"),
        ("id;target;body;\n1;0xSW:0x001:a;trailing;\n".into(), "trailing"),
        ("id,target,body\r\n1,0xSW:0x001:a,\"two\r\nlines\"\r\n".into(), "two\nlines"),
        ("1;0xSW:0x001:a;\"a\" and \"b\"\n".into(), "\"a\" and \"b\""),
        ("1;0xSW:0x001:a;\"a JSON string\"\n".into(), "\"a JSON string\""),
        ("{\"id\":1,\"target\":\"0xSW:0x001:a\",\"body\":{\"n\":1.10}}\n".into(), "{\"n\":1.10}"),
    ];
    for (file, value) in files {
        fs::write(&scene.queue, file).unwrap();
        let (code, said) = scene.run(&["--from", "1", "--strict"]);
        assert_eq!(code, Some(0), "{value}: {said}");
        assert_eq!(scene.cmtp("get", "0x001:a", &[]), value);
    }
}

#[test]
fn an_ambiguous_body_is_sent_with_a_warning() {
    let scene = Scene::new("");
    for (file, says) in [
        ("1;0xSW:0x001:a;x;\n2;0xSW:0x001:a;y;\n", "the separator at its end"),
        ("1;0xSW:0x001:a;\"x\n", "not closed"),
        ("id;target;remarks\n1;0xSW:0x001:a;x\n", "the third column"),
    ] {
        fs::write(&scene.queue, file).unwrap();
        let (code, said) = scene.run(&["--from", "1", "--strict"]);
        assert!(code == Some(4) && said.matches(says).count() == 1, "{said}");
    }
}

#[test]
fn the_header_applies_after_a_restart() {
    let scene = Scene::new("body,target\nfirst,0xSW:0x001:a\n");
    scene.drain();
    append(&scene.queue, "second,0xSW:0x001:a\n");
    assert!(scene.drain().contains("1 request succeeded"));
    assert_eq!(scene.cmtp("get", "0x001:a", &[]), "second");
}

#[test]
fn the_header_applies_after_a_rotation() {
    let scene = Scene::new("id,target,body,note\n1,0xSW:0x001:a,blue,by Ada\n");
    scene.drain();
    for (number, line, value) in
        [(1, "2,0xSW:0x001:a,red,by Bob\n", "red"), (2, "3;0xSW:0x001:a;x,y\n", "x,y")]
    {
        fs::rename(&scene.queue, format!("{}-2026010{number}", scene.queue.display())).unwrap();
        fs::write(&scene.queue, line).unwrap();
        assert!(scene.drain().contains("1 request succeeded"));
        assert_eq!(scene.cmtp("get", "0x001:a", &[]), value);
    }
}

#[test]
fn the_first_failure_is_explained() {
    let scene = Scene::new("1;0xS:0x001:a\n2;0xS:0x001:a\n");
    let log = scene.drain();
    assert_eq!(log.matches("failed: 404 key ").count(), 1, "{log}");
}

#[test]
fn invalid_lines_get_an_outcome_and_a_warning() {
    let scene = Scene::new("");
    let long = format!("4;0xS:echo;{}\n5;0xS:echo\n", "x".repeat(200_000));
    let start = b"1;OxSW:0x001:a;x\n2;0xSW:0x001:a;caf\xe9\n\n";
    fs::write(&scene.queue, [start, long.as_bytes()].concat()).unwrap();
    let (code, said) = scene.run(&["--strict"]);
    assert_eq!(code, Some(4), "{said}");
    for part in ["line 1: \"OxSW", "line 2: not UTF-8", "line 4: longer than", "3 invalid lines"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    let mut lines: Vec<_> = scene.outcomes().iter().map(|it| it["line"].as_u64()).collect();
    lines.sort_unstable();
    assert_eq!(lines, [1, 2, 4, 5].map(Some));
    assert_eq!(scene.run(&["--from", "1"]).0, Some(0));
}

#[test]
fn a_record_that_is_not_text_is_invalid_as_a_whole() {
    let scene = Scene::new(
        "id,target,body\n1,0xSW:0x001:a,x\0\n2,0xSW:0x001:a,x\ry\n\
         3,0xSW:0x001:a,\"x\n\0\n4,0xSW:0x001:a,quoted\n\"\n5,0xS:echo\n",
    );
    assert_has(
        &scene.drain(),
        &[
            "line 2: has a NUL byte",
            "line 3: has a carriage return",
            "line 4: has a NUL byte",
            "1 request succeeded",
            "3 invalid lines",
        ],
    );
}

#[test]
fn no_line_of_an_archive_or_a_document_runs() {
    let scene = Scene::new("");
    for (start, cause) in
        [("PK\x03\x04\x14\0", "has a NUL byte"), ("{\\rtf1\\ansi", "is rich text")]
    {
        fs::write(&scene.queue, format!("{start}\n1;0xSW:0x001:a;inside\n")).unwrap();
        let (code, errors) = scene.run(&[]);
        assert_ne!(code, Some(0));
        assert_has(&errors, &["line 1", cause]);
    }
    assert_eq!(scene.mined(), "");
}

#[tokio::test]
async fn a_followed_file_whose_lines_end_with_cr_is_reported() {
    let scene = Scene::new("id;target\r1;0xS:echo\r");
    let (_miner, mut events) = (scene.follow(&[]), scene.watch());
    let outcome = next_with(&mut events, "line").await;
    assert_has(outcome["wrong"].as_str().unwrap(), &["has a carriage return"]);
    append(&scene.queue, "\n2;0xS:echo\n");
    assert_eq!(next_with(&mut events, "line").await["id"], "2");
}

#[test]
fn a_file_in_utf16_is_resumed() {
    let scene = Scene::new("");
    for (run, order) in [u16::to_le_bytes, u16::to_be_bytes].into_iter().enumerate() {
        let mut text = "\u{feff}body,target\r\n".to_owned();
        // The first characters have the byte of LF.
        for (value, options) in [(format!("上Ċ{run}"), &["--from", "1"][..]), ("Zoë".into(), &[])]
        {
            text += &format!("{value},0xSW:0x001:a\r\n");
            fs::write(&scene.queue, Vec::from_iter(text.encode_utf16().flat_map(order))).unwrap();
            assert_has(&scene.run(options).1, &["1 request succeeded"]);
            assert_eq!(scene.cmtp("get", "0x001:a", &[]), value);
        }
    }
}

#[test]
fn the_later_write_to_a_key_wins() {
    let draft = "x".repeat(20_000);
    let lines = |key| {
        let key = format!("0x001:k{key}");
        format!("a;0xSW:{key};{draft}\nb;0xSW:{key};final\nread;0xS:{key}\n")
    };
    let scene = Scene::new(&(0..30).map(lines).collect::<String>());
    assert_eq!(scene.run(&["--bodies"]).0, Some(0));
    let outcomes = scene.outcomes();
    let read: Vec<_> = outcomes.iter().filter(|it| it["id"] == "read").collect();
    assert!(read.len() == 30 && read.iter().all(|it| it["body"] == "final"));
}

#[test]
fn a_read_through_a_name_keeps_its_place_among_writes() {
    let lines = |number| format!("w;0xSW:0x001:a;{number}\n{number};0xR:alias.mcom\n");
    let queue = format!(
        "r;0xRW:register:alias.mcom:0xS:0x001:a\n{}",
        String::from_iter((0..20).map(lines))
    );
    let scene = Scene::new(&queue);
    assert_eq!(scene.run(&["--bodies", "--write", "0xR:**"]).0, Some(0));
    let mut reads = scene.outcomes();
    reads.retain(|it| it["request"] == "0xR:alias.mcom");
    assert!(reads.len() == 20 && reads.iter().all(|it| it["body"] == it["id"]), "{reads:?}");
}

#[test]
fn a_write_without_a_body_deletes_only_on_request() {
    let scene = Scene::new("1;0xSW:0x001:a;blue\n");
    scene.drain();
    for file in [
        "1;0xSW:0x001:a\n",
        "id,target,body,note\n1,0xSW:0x001:a\n",
        "{\"target\":\"0xSW:0x001:a\",\"body\":null}\n",
    ] {
        fs::write(&scene.queue, file).unwrap();
        assert_has(&scene.run(&["--from", "1"]).1, &["412", "pass --deletes"]);
    }
    assert_eq!(scene.cmtp("get", "0x001:a", &[]), "blue");
    assert_has(&scene.run(&["--from", "1", "--deletes"]).1, &["1 request succeeded"]);
}

#[test]
fn response_bodies_are_published_only_on_request_and_can_be_erased() {
    let value = format!("x{}", "é".repeat(10_000));
    let scene = Scene::new(&format!("1;0xSW:0x001:a;{value}\n2;0xS:0x001:a\n"));
    scene.drain();
    assert!(scene.outcomes().iter().all(|outcome| outcome.get("body").is_none()));
    assert_eq!(scene.run(&["--from", "2", "--bodies"]).0, Some(0));
    let outcome = scene.outcomes().pop().unwrap();
    assert_eq!(outcome["body"], value[..16 * 1024 - 1]);
    assert_eq!(outcome["body_truncated"], true);
    let erase = ["erase", "--forget", "--of", "0xS:0x001:a", "--mentions", "--yes"];
    assert!(scene.node.cmtpd(&erase).status.success());
    let events = scene.cmtp("sub", "mined", &["--from", "1", "--count", "7", "--json"]);
    assert!(events.contains("erased") && !events.contains("éé"), "{events}");
}

#[test]
fn pipes_are_read_and_a_write_that_is_cut_off_is_not_sent() {
    let scene = Scene::new("");
    fs::remove_file(&scene.queue).unwrap();
    assert!(Command::new("mkfifo").arg(&scene.queue).status().unwrap().success());
    let mut miner = Running::from(scene.start(&[scene.queue.to_str().unwrap()]));
    fs::write(&scene.queue, "1;0xSW:0x001:a;fifo\n2;0xSW:0x001:a").unwrap();
    assert!(miner.wait().unwrap().success());
    // This is what a shell passes for `<(producer)`.
    let mut miner = Running::from(scene.start(&["/dev/fd/0", "--complete"]));
    miner.stdin.take().unwrap().write_all(b"3;0xSW:0x001:b;whole").unwrap();
    assert!(miner.wait().unwrap().success());
    assert_eq!(scene.cmtp("get", "0x001:a", &[]), "fifo");
    assert_eq!(scene.cmtp("get", "0x001:b", &[]), "whole");
    let is_cut = |it: &Value| it["wrong"].as_str().is_some_and(|it| it.contains("--complete"));
    assert!(scene.outcomes().iter().any(|it| it["line"] == 2 && is_cut(it)));
}

#[tokio::test]
async fn a_followed_named_pipe_outlasts_its_producers() {
    let scene = Scene::new("");
    fs::remove_file(&scene.queue).unwrap();
    assert!(Command::new("mkfifo").arg(&scene.queue).status().unwrap().success());
    let (_miner, mut events) = (scene.follow(&[]), scene.watch());
    for id in ["1", "2"] {
        append(&scene.queue, &format!("{id};0xS:echo\n"));
        assert_eq!(next_with(&mut events, "line").await["id"], id);
    }
}

#[tokio::test]
async fn expired_events_of_a_mined_channel_are_reported() {
    let (clock, data) = (Clock::new(), tempfile::tempdir().unwrap());
    let config = "[retention]\nclock-wait = \"0s\"\nage = \"2h\"\n";
    let mine = |arguments: &[&str], input: &str| {
        let mut command = Command::new("env");
        command.args(clock.variables()).arg(cmtp_tests::binary("cmtpd")).arg("mine");
        command.args(arguments).arg("--data").arg(data.path()).stdin(std::process::Stdio::piped());
        let mut miner = Running::from(command.spawn().unwrap());
        miner.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        miner
    };
    let publish = |line: &str| {
        let arguments = ["-", "--write", "0xE:asked", "--outcomes", "published"];
        assert!(mine(&arguments, &format!("1;0xEW:asked;{line}\n")).wait().unwrap().success());
    };
    clock.set("-3h");
    let mut node = clock.start(data.path(), "").unwrap();
    publish("old;0xS:echo");
    node.kill();
    clock.set("+0");
    let mut node = clock.start(data.path(), "").unwrap();
    publish("new;0xS:echo");
    node.kill();
    let (node, home) = (clock.start(data.path(), config).unwrap(), Home::new());
    let scene = Scene { node, queue: home.file("none"), home };
    let has_swept = || super::entries(&scene.node).iter().any(|it| it["type"] == "expired");
    cmtp_tests::until("the first event expires", async || has_swept()).await;
    let (mut miner, mut events) = (mine(&["0xE:asked"], ""), scene.watch());
    let gap = json!({"queue": "0xE:asked", "gap": "events 1 to 1 expired before they were read"});
    assert_eq!(next_with(&mut events, "gap").await, gap);
    assert_eq!(next_with(&mut events, "line").await["id"], "new");
    signal(miner.id(), "TERM");
    assert_eq!(miner.wait().unwrap().code(), Some(143));
}

#[test]
fn an_empty_last_cell_is_an_empty_body_with_any_separator() {
    let scene = Scene::new("");
    for separator in [";", ",", "\t"] {
        for header in ["", "id;target;body\r\n"] {
            let file = format!("{header}1;0xSW:0x001:a;x\r\n2;0xSW:0x001:a;\r\n3;0xS:0x001:a;\r\n");
            fs::write(&scene.queue, file.replace(';', separator)).unwrap();
            let (_, said) = scene.run(&["--from", "1"]);
            assert!(said.contains("3 requests succeeded"), "{said}");
            assert_eq!(scene.cmtp("get", "0x001:a", &[]), "");
        }
    }
}
