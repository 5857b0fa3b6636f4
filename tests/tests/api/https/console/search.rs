//! The parameters `search` and `unsearched`, and the cost of a search.

use std::io::{Read, Write};

use cmtp_tests::OutputExt;

use super::super::super::upstream::DROP;
use super::super::{add_key, with};
use super::downloads::{open_websocket, unzip};
use super::filters::{encoded, filters};
use super::{Console, SMALL_SEGMENTS, column, request};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

#[test]
fn text_that_a_page_shows_finds_its_call() {
    let console = Console::new("");
    let order = "019ca8bb-5a38-7c41-9f0e-3d1c6b7a2e55";
    let sent = format!(
        r#"{{"first":"Zo\u00eb","last":"M\u00fcller","order":"{order}","note":"a \"b\""}}"#
    );
    let call = console
        .call("POST /v1/orders/7?via=web&at=K%C3%B6ln")
        .header("x-request-id", "r-91")
        .body(sent);
    let id = console.call_with(call, 200, &JSON, br#"{"state" : "refunded","total":118}"#);
    let other = with(&console.customer("bob"), "PUT /v1/carts").body("Zoë Smith");
    console.call_with(other, 200, &JSON, br#"{"state":"paid"}"#);
    let found = |text: &str| {
        let calls = console.calls(&format!("/shop/calls?search={}", encoded(text)));
        column(&calls, "method").join(" ")
    };
    for text in [
        r#""state": "refunded","#,
        r#""total": 118"#,
        r#""note": "a \"b\"""#,
        "zoë MÜLLER",
        &format!("Müller {order}"),
        &format!("ada {order}"),
        "X-Request-Id: r-91",
        "x-request-id\nr-91",
        &id,
        &id.replace('-', ""),
        &id[28..],
        "POST shop/v1/orders/7?via=web&at=Köln",
        "https://shop.example/v1/orders/7?via=web&at=K%C3%B6ln",
    ] {
        assert_eq!(found(text), "POST", "{text}");
    }
    assert_eq!(found("Zoë state"), "PUT POST");
    for text in [
        r#""Zoë Müller""#,
        "Müller paid",
        "bob refunded",
        "x-request",
        &id[29..],
        "https://shop.example/v1",
    ] {
        assert_eq!(found(text), "", "{text}");
    }
    assert!(console.calls("/shop/calls?text=Zo%C3%AB+M%C3%BCller&ignore-case=true").is_empty());

    // [LOK-4]
    let clerk = add_key(&console.scene.node, &["clerk", "--for", "console", "--group", "desk"]);
    console.allow("console/shop/calls", "api_key/desk");
    assert_eq!(console.get_as(&clerk, "/shop/calls?search=refunded").status(), 403);
    for query in ["search=%2C", "unsearched=all"] {
        assert_eq!(console.get(&format!("/shop/calls?{query}")).status(), 400, "{query}");
    }
}

#[test]
fn the_box_and_its_downloads_match_whole_words_unless_asked_for_a_part() {
    // [LOK-22]
    let console = Console::new("");
    for (name, email, order) in [
        ("ann", "ann@example.com", "ORD-307"),
        ("joann", "joann@example.com", "ORD-3073"),
        ("jo", "jo.ann@example.com", "12345678"),
        ("au", "ann@example.com.au", "123456789"),
    ] {
        console.call_as(&console.key, &format!("GET /{name}/{order}?to={}", encoded(email)));
    }
    let found = |query: &str| {
        let calls = console.calls(&format!("/shop/calls?{query}"));
        let paths = column(&calls, "path");
        Vec::from_iter(paths.iter().rev().filter_map(|it| it.split('/').nth(1))).join(" ")
    };
    for (typed, expected) in [
        ("ann@example.com", "ann"),
        ("<ann@example.com>", "ann"),
        ("\"ann@example.com\"", "ann"),
        ("*ann@example.com", "ann joann jo"),
        ("ann@example.com*", "ann au"),
        ("@example.com", "ann joann jo"),
        ("#ORD-307 (ORD-307) ORD-307.", "ann"),
        ("ORD-307*", "ann joann"),
        ("shop/jo", "jo"),
        ("12345678", "jo"),
    ] {
        assert_eq!(found(&format!("search={}", encoded(typed))), expected, "{typed}");
    }
    assert_eq!(found("text=ann@example.com"), "ann joann jo au");
    assert_eq!(found("text=ann@example.com&ignore-case=true&search=ann@example.com"), "ann");
    let (proofs, list) = unzip(&console, "/shop/proofs?search=ann@example.com");
    assert!(proofs.len() == 1 && list.lines().count() == 4, "{list}");
    // [LOK-8]
    let hint = "the search matches whole words";
    assert!(list.contains(hint), "{list}");
    for (query, has_hint) in [
        ("search=ann@example.com", true),
        ("search=nobody", true),
        ("search=*ann*", false),
        ("search=01a2e9da-a65d-776e-be77-b6a14bf5411e", false),
        ("text=ann", false),
    ] {
        let notes = console.json(&format!("/shop/calls?{query}"))["notes"].to_string();
        assert_eq!(notes.contains(hint), has_hint, "{query}");
    }
}

#[test]
fn all_that_a_list_shows_finds_its_call_with_and_without_bloom_filters() {
    // [LOK-20] [LOK-22]
    let routes =
        "[[route]]\napi = \"crm\"\nto = \"UPSTREAM\"\nauth = \"api\"\npublic = [\"crm.test\"]\n";
    let console = Console::new(&format!("{SMALL_SEGMENTS}{routes}"));
    let node = &console.scene.node;
    let home = &console.scene.home;
    let call = |line: &str| with("token", line).header("host", "crm.test");
    for name in ["adelheid", "adelheid-2"] {
        console.call_with(call(&format!("GET /of-{name}")), 200, &[("cmtp-user", name)], b"");
    }
    console.call_with(call("POST /busy"), 503, &[("connection", "close")], b"");
    assert_eq!(console.send(&call("POST /lost").header(DROP, "1")).status(), 500);
    let target = "0xSW:shop:orders:create";
    let token = node.grant(&home.did, &["--write", "0xS:**"]);
    home.cmtp(["call", &node.url(target), "--token", &token, "--data", "tea"]).succeeded();
    node.cmtpd(&["member", "add", "brunhilde", &home.did]).succeeded();
    let native = console.calls("/shop/calls?method=POST");
    let native = column(&native, "path")[0];

    for has_filters in [false, true] {
        if has_filters {
            console.summarize();
            filters(&console);
        }
        for (query, path) in [
            ("/crm/calls?search=api/adelheid", "/of-adelheid"),
            ("/crm/calls?search=503", "/busy"),
            ("/crm/calls?search=500", "/lost"),
            ("/crm/calls?status=500", "/lost"),
            ("/crm/calls?status=502", "/lost"),
            (&format!("/shop/calls?search={}", home.did), native),
            ("/shop/calls?search=brunhilde", native),
            (&format!("/shop/calls?search={native}"), native),
            (&format!("/shop/calls?path={target}"), native),
        ] {
            assert_eq!(column(&console.calls(query), "path"), [path], "{query}");
        }
        for (options, expected) in [
            (["--text", "api/adelheid"], "0xS:crm:of-adelheid"),
            (["--text", &home.did], target),
            (["--status", "500"], "0xSW:crm:lost"),
        ] {
            let found = console.search(&options);
            let mut targets = column(&found, "target");
            targets.retain(|it| it.starts_with("0xS") && !it.contains(":console:"));
            assert_eq!(targets, [expected], "{options:?}");
        }
    }
}

#[test]
fn a_result_has_only_matches_and_counts_the_calls_that_it_could_not_search() {
    // [LOK-18]
    let console = Console::new("");
    console.call_as(&console.key, "GET /orders?email=zoe@example.com");
    let bob = console.customer("bob");
    for number in 0..3 {
        let call = with(&bob, &format!("GET /invoice.pdf?to=buyer{number}@example.org"));
        console.call_with(call, 200, &[], b"%PDF-1.7");
    }
    for (filter, lines) in [("text=zoe@example.com", 4), ("search=zoe@example.com", 5)] {
        let path = format!("/shop/calls?{filter}");
        let page = console.json(&path);
        assert_eq!(page["unsearched"].as_array().unwrap().len(), 3);
        let page = console.json(&format!("{path}&unsearched=count&limit=1"));
        assert_eq!(
            (page["calls"].as_array().unwrap().len(), &page["unsearched_count"]),
            (1, &3.into())
        );
        let page = console.json(&format!("{path}&unsearched=only"));
        assert_eq!(["calls", "unsearched"].map(|it| page[it].as_array().unwrap().len()), [0, 3]);

        let (proofs, list) = unzip(&console, &format!("/shop/proofs?{filter}"));
        assert!(
            proofs.len() == 1 && list.lines().count() == lines && !list.contains("bob"),
            "{list}"
        );
        assert!(list.ends_with("not fully searched, and may match: 3\"\r\n"), "{list}");
        assert_eq!(console.get(&format!("{path}&format=csv")).text(), list);
        let only = console.get(&format!("{path}&format=csv&unsearched=only")).text();
        assert!(only.matches("may not match").count() == 3 && !only.contains("zoe"), "{only}");
    }
}

#[test]
fn a_call_that_decodes_to_gigabytes_is_unsearched_and_delays_no_other_viewer() {
    let console = Console::new("");
    console.allow("console/shop/my", "api_key/shop");
    let (mut client, mut held) = open_websocket(&console, "GET /feed");
    // Each block repeats one byte 128 Ki times, so each message has 3.6 MiB.
    let message =
        [&b"\x28\xb5\x2f\xfd\0\x38"[..], &b"\x02\0\x10a".repeat(28), b"\x03\0\x10a"].concat();
    let frames = [&[0x82, message.len() as u8][..], &message].concat().repeat(50_000);
    std::thread::scope(|scope| {
        scope.spawn(|| held.0.write_all(&frames).unwrap());
        client.read_exact(&mut vec![0; frames.len()]).unwrap();
    });

    let search =
        request(&console.key, "/shop/my/calls?text=refund").send(&console.door.address).unwrap();
    assert_eq!(column(&console.calls("/shop/calls?"), "path"), ["/feed"]);
    let page = search.response().unwrap().finish().unwrap().text();
    assert!(page.contains("decodes to more than this search reads"), "{page}");
}
