//! The output of a search for calls to an API, and erasure by the same filters.

use std::process::Output;

use cmtp_tests::http::gzip;
use cmtp_tests::{OutputExt, assert_has, binary, python, stdout_of};
use data_encoding::BASE64;
use serde_json::Value;

use super::{audit, parsed};
use crate::api::duplex::scene::{Duplex, Entrance, Socket};

const ON_A_TERMINAL: &str =
    "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

/// Makes a call whose response has these headers, each with its line end, and this body.
fn call(duplex: &Duplex, entrance: &Entrance, line: &str, headers: &str, body: &str) {
    let mut client = entrance.send(&entrance.call(line));
    let (_, mut api) = duplex.api.accept();
    let length = body.len();
    api.write(format!(
        "HTTP/1.1 201 Created\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    ));
    assert_eq!(client.response().status(), 201);
}

/// Starts a completion, and returns both ends of its stream once the client has the first event.
fn stream(duplex: &Duplex, entrance: &Entrance) -> [Socket; 2] {
    let mut client = entrance.send(&entrance.call("POST /v1/chat"));
    let (_, mut api) = duplex.api.accept();
    api.write("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: text/event-stream\r\n\r\n");
    for part in ["zoe@", "example.com"] {
        api.write(format!(
            "data: {{\"type\":\"response.output_text.delta\",\"delta\":\"{part}\"}}\n\n"
        ));
    }
    assert_eq!(client.head().status(), 200);
    let mut received = Vec::new();
    while !received.ends_with(b".com\"}") {
        received.extend(client.read(1));
    }
    [client, api]
}

fn on_a_terminal(duplex: &Duplex, options: &[&str]) -> String {
    let mut search = python();
    // Standard error has the progress bar.
    search.args(["-c", ON_A_TERMINAL, "sh", "-c", "exec \"$0\" \"$@\" 2>/dev/null"]);
    search.arg(binary("cmtp")).args(["audit", "search"]);
    stdout_of(search.arg(duplex.node.data()).args(options))
}

fn erase(duplex: &Duplex, options: &[&str]) -> Output {
    duplex.node.cmtpd(&[&["erase", "--forget"], options].concat())
}

/// Returns the paths of the calls that are not erased.
fn paths(duplex: &Duplex) -> Vec<String> {
    let lines = audit(duplex, "search", &["--json"]).succeeded().out();
    let rows = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    rows.filter_map(|row| Some(row["path"].as_str()?.to_owned())).collect()
}

fn entry_of(duplex: &Duplex, target: &str) -> String {
    parsed(&audit(duplex, "search", &["--target", target, "--json"]))["index"].to_string()
}

#[test]
fn a_failed_call_has_the_signed_status_and_its_outcome() {
    // [HTP-23]
    let duplex = Duplex::new("");
    let listener = duplex.listener();
    for (line, has_begun, sent, statuses, outcome) in [
        ("POST /lost", false, 500, [502, 502], "outcome-unknown"),
        ("POST /cut", true, 200, [502, 200], "outcome-unknown"),
        ("GET /read", true, 200, [502, 502], "cut"),
    ] {
        let mut client = listener.send(&listener.call(line));
        let (_, mut api) = duplex.api.accept();
        let head = has_begun.then(|| {
            api.write("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n");
            api.write("content-type: text/event-stream\r\n\r\n9\r\ndata: a\n\n\r\n");
            client.head()
        });
        drop(api);
        let head = head.unwrap_or_else(|| client.head());
        assert_eq!(head.status(), sent, "{line}");
        duplex.audit();
        let target = format!("shop{}", line.split_once(' ').unwrap().1);
        let row = parsed(&audit(&duplex, "search", &["--target", &target, "--json"]));
        assert_eq!([&row["status"], &row["response_status"]], statuses, "{row}");
        assert_eq!(row["outcome"], outcome, "{row}");
        let proof = duplex.proof(&listener, &head);
        assert_eq!(proof.last().unwrap().status.0, statuses[0], "{line}");
    }
    // [HTP-49]
    assert_eq!(parsed(&audit(&duplex, "search", &["--status", "500", "--json"]))["path"], "/lost");
}

#[test]
fn a_terminal_shows_the_call_as_its_user_knows_it() {
    // [HTP-23]
    let duplex = Duplex::new("");
    let listener = duplex.listener();
    call(&duplex, &listener, "POST /v1/orders", "etag: \"7\"\r\n", "{}");
    let [client, api] = stream(&duplex, &listener);
    drop(client);
    duplex.audit();
    drop(api);

    let short = on_a_terminal(&duplex, &[]);
    assert_has(&short, &["  shop  ", "  ada POST /v1/orders 201\r", "  ada POST /v1/chat 200 ("]);
    assert!(!short.contains("0x") && !short.contains("502"), "{short}");
    let piped = audit(&duplex, "search", &[]).succeeded().out();
    assert_has(&piped, &["(api_key/ada)  0xSW:shop:v1:orders\n", " 502 ", "after status 200)"]);
    assert_has(&on_a_terminal(&duplex, &["-v"]), &Vec::from_iter(piped.lines()));

    for status in ["200", "502"] {
        let filters = ["--user", "api_key/ada", "--status", status, "--json"];
        let row = parsed(&audit(&duplex, "search", &filters));
        assert!(row["status"] == 502 && row["response_status"] == 200, "{row}");
    }
    let cut = audit(&duplex, "show", &[&entry_of(&duplex, "shop/v1/chat")]).succeeded().out();
    assert_has(
        &cut,
        &[
            "status   502 cut after 200 OK",
            "joined from 2 events\n  answer:\n    zoe@example.com\n",
        ],
    );

    let entry = entry_of(&duplex, "shop/v1/orders");
    let shown = audit(&duplex, "show", &[&entry]).succeeded().out();
    let (headers, own) = shown.split_once("request fields of CMTP, not HTTP headers\n").unwrap();
    let view = parsed(&audit(&duplex, "show", &[&entry, "--json"]));
    for name in ["journal", "door-user"] {
        let line = format!("\n  {name}: ");
        assert!(!headers.contains(&line) && format!("\n{own}").contains(&line), "{shown}");
        let has = |list: &str| view["request"][list].to_string().contains(&format!("\"{name}\""));
        assert!(has("fields") && !has("headers"), "{view}");
    }
    assert_has(own, &["response headers\n", "\n  etag: \"7\"\n"]);
}

#[test]
fn a_call_that_was_not_searched_is_never_a_miss() {
    // [ERA-10]
    let duplex = Duplex::new("");
    let listener = duplex.listener();
    call(&duplex, &listener, "GET /found", "", r#""zoe\u0040example.com \/v1\/users\/zoe""#);
    call(&duplex, &listener, "GET /other", "", r#""/v1/users/zoe\u00eb""#);
    let unread = [
        ("/coding", "content-encoding: dcb\r\n", "x", "its content coding dcb is not supported"),
        ("/damaged", "content-encoding: gzip\r\n", "x", "its gzip data is damaged or cut"),
        ("/invoice", "", "%PDF-1.7", "a PDF, ZIP or other compressed file"),
    ];
    for (path, headers, body, _) in unread {
        call(&duplex, &listener, &format!("GET {path}"), headers, body);
    }
    let reasons = unread.map(|it| it.3);
    let entries = unread.map(|it| entry_of(&duplex, &format!("shop{}", it.0)));

    for (format, heading) in [(None, 1), (Some("--json"), 0), (Some("--csv"), 1)] {
        let search = |options: &[&str]| {
            audit(&duplex, "search", &[&["--text", "nobody"], options, format.as_slice()].concat())
        };
        let matches = search(&[]);
        assert!(matches.succeeded().out().lines().count() <= heading, "{}", matches.out());
        assert_has(
            &matches.err(),
            &["3 more requests might match", &format!("entry {}: ", entries[2])],
        );
        assert_has(&matches.err(), &reasons);
        assert!(matches.err().contains("no request matches"), "{}", matches.err());
        let listed = search(&["--unsearched"]).succeeded().out();
        assert_eq!(listed.lines().count(), heading + 3, "{listed}");
        assert_has(&listed, &reasons);
    }
    let warning = audit(&duplex, "entries", &["--text", "nobody"]).err();
    assert_has(&warning, &["3 messages could not be fully searched"]);

    // Without --mentions, no text has to be found.
    let plan = parsed(&erase(&duplex, &["--of", "shop/v1/users/zoe", "--dry-run", "--json"]));
    assert_eq!(plan["mentions"].as_array().unwrap().len(), 1, "{plan}");
    assert_eq!(plan["unsearched"].as_array().unwrap().len(), 3, "{plan}");
    for options in
        [&["--of", "shop/v1/users/zoe", "--mentions"][..], &["--text", "zoe@example.com"]]
    {
        let error = erase(&duplex, &[options, &["--yes"]].concat()).exited(1).err();
        assert_has(
            &error,
            &["3 messages could not be fully searched", &format!("entry {} ", entries[0])],
        );
        assert_eq!(paths(&duplex), ["/other", "/coding", "/damaged", "/invoice"]);
    }
    erase(&duplex, &["--yes", &entries[0], &entries[1], &entries[2]]).succeeded();
    // Erased messages have no text left, so they fail no later erasure.
    erase(&duplex, &["--text", "ZOEË", "--ignore-case", "--yes"]).succeeded();
    assert!(paths(&duplex).is_empty());
    assert_has(
        &audit(&duplex, "search", &["--text", "zoe@"]).err(),
        &["no request matches", "skipped 5 erased"],
    );
    duplex.audit();
}

#[test]
fn erasure_by_text_keeps_and_names_the_calls_that_have_only_a_longer_word() {
    // [ERA-10]
    let duplex = Duplex::new("");
    let listener = duplex.listener();
    for (path, headers, body) in [
        ("/ann", "", r#""Ann <ann\u0040example.com>""#),
        ("/html", "", "&lt;ann&#64;example&period;com&gt;"),
        ("/base64", "", r#"{"to":"YW5uQGV4YW1wbGUuY29t"}"#),
        ("/header", "x-to: dG86IGFubkBleGFtcGxlLmNvbQ==\r\n", ""),
        ("/joann", "", "joann@example.com"),
        ("/jo", "x-to: jo+ann@example.com\r\n", ""),
        ("/au", "", "ann%40example.com.au"),
        ("/bob", "", "bob@example.com"),
        ("/invoice", "", "%PDF-1.7"),
    ] {
        call(&duplex, &listener, &format!("GET {path}"), headers, body);
    }
    let by_text = ["--text", "ann@example.com", "--yes"];
    let error = erase(&duplex, &by_text).exited(1).err();
    let (unread, in_word) =
        error.split_once("only within a longer word, kept without --within-words: 3\n").unwrap();
    assert_has(unread, &["not fully searched, kept: 1\n", "0xS:shop:invoice: a body has a PDF"]);
    assert_has(in_word, &["0xS:shop:joann\n", "4 messages"]);
    assert_eq!(paths(&duplex), ["/joann", "/jo", "/au", "/bob", "/invoice"]);
    erase(&duplex, &[&by_text[..], &["--within-words"]].concat()).exited(1);
    assert_eq!(paths(&duplex), ["/bob", "/invoice"]);
}

/// What an erasure of `zoe@example.com` does with a call.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Erased,
    /// It is kept, and the result names it.
    Named,
    Ignored,
}

/// Makes a call for each body, and another with the body in a header if it fits. Checks the erasure of each.
fn check_fates(duplex: &Duplex, table: &[(String, Fate)]) {
    let listener = duplex.listener();
    let mut calls = Vec::new();
    for (row, (text, fate)) in table.iter().enumerate() {
        call(duplex, &listener, &format!("GET /body{row}x"), "", text);
        calls.push((format!("body{row}x"), text, *fate));
        if text.len() < 500 && !text.contains('\n') {
            call(
                duplex,
                &listener,
                &format!("GET /header{row}x"),
                &format!("x-to: {text}\r\n"),
                "",
            );
            calls.push((format!("header{row}x"), text, *fate));
        }
    }
    let plan = erase(duplex, &["--text", "zoe@example.com", "--dry-run", "--json"]);
    let plan: Value = serde_json::from_slice(&plan.stdout).unwrap();
    let wrong = Vec::from_iter(calls.iter().filter_map(|(name, text, expected)| {
        let fate = match ["messages", "unsearched"].map(|it| plan[it].to_string().contains(name)) {
            [true, _] => Fate::Erased,
            [_, true] => Fate::Named,
            _ => Fate::Ignored,
        };
        (fate != *expected).then(|| format!("{name} is {fate:?}: {text:.80}"))
    }));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn erasure_needs_a_whole_word_in_the_most_decoded_reading() {
    // [ERA-10]
    let erased = [
        "<td>Jo</td><td>zoe@example.com</td>",
        "To: <b>zoe@example.com</b>.",
        r#"Jo<a href="mailto:zoe@example.com">write</a>"#,
        "<em>zoe</em>@example.com",
        "zoe@&#8203;exam&shy;ple.com",
        "zoe&#64example.com",
        "zo&#x65&#X40;example&#0046com",
        "<b>zoe</b>@exam&shyple.com",
        "To:&nbspzoe@example.com&nbspand others",
        "zoe&amp#64example.com",
        "to=zoe@example.com&region=eu",
        "&amp;lt;zoe@example.com&amp;gt;",
        r#""Jo\nzoe@example.com""#,
        "<b>jo</b>zoe@example.com, zoe@example.com",
    ];
    let style =
        |length: usize| format!(r#"jo<span style="{}">zoe@example.com"#, "; ".repeat(length));
    // Each further slice of this body begins within an entity.
    let sliced = format!("{:!<2048}", "o&#39;zoe@example.com").repeat(150);
    let wrapped = BASE64.encode(format!("{:>54}zoe@example.com", "jo").as_bytes());
    let named: [&str; 19] = [
        "jo&shyzoe@example.com",
        "o&#39zoe&#64example.com",
        "zoe&#64example.com&#46au",
        "jo&shy;zoe@example.com",
        "o&amp;#39;zoe@example.com",
        "o%26amp%3B%2339%3Bzoe@example.com",
        &format!("o&{}#39;zoe@example.com", "amp;".repeat(20)),
        "zoe@example.com&amp;#46;au",
        "<b>jo</b>zoe@example.com",
        r"\u003cb\u003ejo\u003c/b\u003ezoe@example.com",
        "&lt;b&gt;jo&lt;/b&gt;zoe@example.com",
        "<mark>zoe@example.com</mark>.au",
        "jo<!-- -->zoe@example.com",
        "jo=\r\nzoe@example.com",
        &style(50),
        &style(1_000),
        &sliced,
        &BASE64.encode(b"<b>jo</b>zoe@example.com"),
        &format!("{}\n{}", &wrapped[..72], &wrapped[72..]),
    ];
    let erased = erased.map(|it| (it.to_owned(), Fate::Erased));
    let named = named.map(|it| (it.to_owned(), Fate::Named));
    let duplex = Duplex::new("");
    check_fates(&duplex, &[&erased[..], &named[..]].concat());
    // The `n` belongs to the line break.
    let plan = erase(&duplex, &["--text", "nzoe@example.com", "--dry-run"]).exited(1).out();
    assert_has(&plan, &["messages to erase: 0"]);
}

#[test]
fn text_in_layers_of_base64_is_found_or_its_call_is_named() {
    // [ERA-10]
    const ZOE: &str = r#"{"recipient":"zoe@example.com","subject":"hello"}"#;
    let nested = |text: &str, depth: usize| {
        (0..depth).fold(text.to_owned(), |it, _| BASE64.encode(it.as_bytes()))
    };
    let packed = |text: &str| BASE64.encode(&gzip(text));
    let found = [
        (format!("x{}", nested(ZOE, 1)), Fate::Erased),
        (format!("id{}", nested(ZOE, 2)), Fate::Erased),
        (format!("key{}", packed(ZOE)), Fate::Erased),
        (format!("sk_live_{}", nested(ZOE, 1)), Fate::Erased),
        (nested(ZOE, 4), Fate::Erased),
        (packed("zoe@example.com"), Fate::Erased),
        (nested(&packed(&nested("zoe&#64;example.com", 1)), 1), Fate::Erased),
        // The letters before it may encode the start of the address.
        (format!("token{}", nested("zoe@example.com", 1)), Fate::Named),
        (packed("chloe.zoe@example.com"), Fate::Named),
    ];
    let others = [
        (nested(ZOE, 5), Fate::Named),
        (packed(&(" ".repeat(200_000) + ZOE)), Fate::Named),
        (packed(ZOE)[..24].to_owned(), Fate::Named),
        (nested(&nested(&format!("%PDF-1.7{}", "\0".repeat(50)), 1), 1), Fate::Named),
        (format!("zoe&{}#64;example.com", "amp;".repeat(20)), Fate::Named),
        (nested(&packed(&ZOE.replace("zoe", "bob")), 2), Fate::Ignored),
        (BASE64.encode(&Vec::from_iter(0..=u8::MAX)), Fate::Ignored),
    ];
    let duplex = Duplex::new("");
    check_fates(&duplex, &[&found[..], &others[..]].concat());
    let search = audit(&duplex, "search", &["--text", "zoe@example.com", "--json"]);
    assert_eq!(search.out().lines().count(), 2 * found.len(), "{search:?}");
    assert_has(&search.err(), &["nested too deeply"]);
}

#[test]
fn erasure_selects_what_a_search_lists_and_records_its_reason() {
    // [ERA-4] [ERA-7]
    let mut duplex = Duplex::new("");
    let listener = duplex.listener();
    for line in ["GET /a?to=zoe%40example.com", "POST /b", "GET /c", "GET /d", "GET /e"] {
        call(&duplex, &listener, line, "", "{}");
    }
    for (options, exit, error) in [
        (&["--of", "zoe@example.com"][..], 2, "use --text"),
        (&["--text", "zoe", "5"], 2, "cannot be used with"),
        (&["--text", "zoe", "--of", "shop/v1/a"], 2, "cannot be used with"),
        (&["--text", ""], 2, "other than white space"),
        (&["--text", " "], 2, "other than white space"),
        (&["--ignore-case"], 2, "--text"),
        (&["--caller", "z6Mk"], 2, "--caller"),
        (&["--id", "7"], 2, "a whole message ID"),
        (&["--writes", "--mentions"], 1, "use --text instead"),
        (&["--text", "zoe@example.com", "--reason", "for Zoe@example.com"], 1, "ticket number"),
        (
            &["--of", "shop/v1/zoe%40example.com", "--reason", "of zoe@example.com"],
            1,
            "ticket number",
        ),
        (&["--target", "shop/v1/zoe", "--reason", "Zoe asked"], 1, "ticket number"),
        (&["--user", "api_key/ada", "--reason", "Ada left"], 1, "ticket number"),
        (&["--of", "shop/v1/7", "--reason", "ticket 4711"], 1, "no message matches"),
        // The names of the user and of the API are in no call's content.
        (&["--text", "api_key/ada"], 1, "select such calls with --user"),
        (&["--text", "shop", "--user", "api_key/ada"], 1, "messages to erase: 0"),
        (&["--user", "api_key/ada", "--writes", "--for", "crm"], 1, "no message matches"),
    ] {
        assert_has(&erase(&duplex, &[options, &["--yes"]].concat()).exited(exit).err(), &[error]);
    }
    assert_eq!(paths(&duplex).len(), 5);

    let data = duplex.node.data().to_str().unwrap();
    assert_has(
        &duplex.home.cmtp(["audit", "search", data, "--text", "api_key/ada"]).out(),
        &["0xS"],
    );

    let open = stream(&duplex, &listener);
    let by_text = ["--text", "zoe@example.com", "--reason", "ticket 4711", "--yes"];
    assert_has(&erase(&duplex, &by_text).exited(1).err(), &["1 call is still open"]);
    assert_eq!(paths(&duplex), ["/b", "/c", "/d", "/e", "/v1/chat"]);
    drop(open);
    duplex.audit();
    erase(&duplex, &by_text).succeeded();
    erase(&duplex, &["--user", "api_key/ada", "--for", "shop", "--writes", "--yes"]).succeeded();
    assert_eq!(paths(&duplex), ["/c", "/d", "/e"]);

    let [c, d, e] = ["shop/c", "shop/d", "shop/e"].map(|target| entry_of(&duplex, target));
    let erased = erase(&duplex, &[&c, "99999", "--reason", "ticket 4712", "--yes"]);
    assert_has(&erased.exited(1).err(), &["is incomplete:\n99999: "]);
    let request = parsed(&audit(&duplex, "search", &["--text", "ticket 4712", "--json"]));
    let shown = audit(&duplex, "show", &[&request["index"].to_string()]).succeeded().out();
    let seal = erased.out().split([' ', ',']).nth(1).unwrap().to_owned();
    assert_has(&shown, &["erasure-reason: ticket 4712", &seal]);
    let recent = |options: &[&str]| {
        erase(&duplex, &[&["--since", "1h", "--dry-run"], options].concat()).succeeded().out()
    };
    let preview = recent(&[]);
    assert_has(&preview, &["own records, kept", &format!("2  api_key/ada: entries {d}, {e}\n")]);
    assert!(!preview.contains("0xI:erase"), "{preview}");
    assert_has(&recent(&["--target", "0xI:**"]), &["0xI:erase"]);
    // A reason may turn out to be personal too.
    assert_eq!(
        erase(&duplex, &["--text", "ticket 471", "--within-words", "--yes"])
            .succeeded()
            .out()
            .lines()
            .count(),
        3
    );
    duplex.audit();

    duplex.node.kill();
    let stopped = erase(&duplex, &[&d, &e, "--reason", "ticket 4713", "--yes"]);
    assert_has(&stopped.exited(1).err(), &["only a running node records --reason"]);
    erase(&duplex, &["--target", "shop/d", "--yes"]).succeeded();
    assert_eq!(paths(&duplex), ["/e"]);
}

#[test]
fn a_path_that_may_be_another_partys_is_listed_and_kept() {
    // [ERA-10]
    let duplex = Duplex::new("");
    let listener = duplex.listener();
    let kept = [
        ("/host", "https://other.example/users/ann"),
        ("/prefix", "https://other.example/admin/users/ann"),
        ("/escaped", r"\/admin\/users\/ann"),
        ("/query", "https://other.example/login?next=/users/ann"),
        ("/target", "0xE:shop:users:ann"),
        ("/admin/users/ann", ""),
    ];
    let erased = [("/a", "/users/ann"), ("/b", "see /users/ann"), ("/c", "0xSW:shop:users:ann")];
    for (path, text) in kept.iter().chain(&erased) {
        call(&duplex, &listener, &format!("GET {path}"), "", &format!("\"{text}\""));
    }
    for (subject, listed) in [("other/users/ann", 7), ("shop/users/ann", kept.len())] {
        let error = erase(&duplex, &["--of", subject, "--mentions", "--yes"]).exited(1).err();
        assert_has(&error, &[&format!("{listed} messages could not be fully searched")]);
    }
    assert_eq!(paths(&duplex), kept.map(|it| it.0));
}
