//! The calls that a list selects, and its columns.

use std::fs;

use cmtp_tests::http::gzip;
use cmtp_tests::random::Random;
use cmtp_tests::{OutputExt, size};
use serde_json::{Value, json};

use super::super::super::client::Call;
use super::super::super::upstream::HOLD;
use super::super::with;
use super::{Console, SMALL_SEGMENTS, column};

const PATHS: [&str; 9] = [
    "/v1/orders/7",
    "/v1/orders/7/items",
    "/V1/Orders/7",
    "/v1/orders/7;x=1",
    "/v1//orders/%37",
    "/v1/orders/8?note=M%C3%BCller",
    "/v1/users",
    "/",
    "/v1/orders/",
];

fn pick<'a>(random: &mut Random, all: &[&'a str]) -> &'a str {
    all[random.below(all.len())]
}

/// Makes calls of every kind. Some streams span several summaries, and one stays open.
pub(super) fn make_calls(console: &Console, random: &mut Random) -> impl Sized + use<> {
    let keys = [console.key.clone(), console.customer("bob")];
    let token = console.scene.node.grant(&console.scene.home.did, &["--read", "0xS:**"]);
    let long = format!("/v1/orders/7/{}", "a".repeat(600));
    let mut streams = Vec::new();
    for round in 0..4 {
        streams.push(
            console
                .stream(with(&keys[round % 2], ["GET /v1/events", "POST /v1/orders/7"][round / 2]))
                .0,
        );
        for _ in 0..size(15, 150) {
            let path = if random.below(12) == 0 { &long } else { pick(random, &PATHS) };
            let call = with(
                &keys[random.below(2)],
                &format!("{} {path}", pick(random, &["GET", "POST", "DELETE"])),
            );
            let body = pick(random, &[r#"{"name":"M\u00fcller"}"#, "order 4711", ""]);
            match random.below(4) {
                0 => console.call_with(call, 200, &[("content-encoding", "gzip")], &gzip(body)),
                1 => console.call_with(
                    call,
                    200,
                    &[("content-type", "application/pdf")],
                    b"%PDF-1.7\n\xff\x00\x01",
                ),
                _ => {
                    console.call_with(call, [200, 404, 503][random.below(3)], &[], body.as_bytes())
                }
            };
        }
        streams.iter_mut().for_each(|stream| stream.pass(&format!("data: round {round}\n\n")));
        let url = console.scene.node.url("0xS:shop:v1:orders:7");
        console.scene.home.cmtp(["call", &url, "--token", &token]).succeeded();
        if round < 3 {
            console.summarize();
        }
    }
    // The last one is a write whose client leaves.
    let cut = streams.pop().unwrap().id;
    cmtp_tests::witness::until("the write is cut", || console.scene.outcome(&cut));
    for mut stream in streams.split_off(1) {
        stream.upstream.chunk("");
        stream.client.finish().unwrap();
    }
    streams
}

#[test]
fn random_filters_select_the_calls_of_audit_search_with_and_without_summaries() {
    let console = Console::new(SMALL_SEGMENTS);
    let mut random = Random(87);
    let _open = make_calls(&console, &mut random);
    let all = console.calls("/shop/calls?limit=1000");
    let times = column(&all, "time");
    let ids = column(&all, "id");
    let mut matches = 0;
    // Each look adds to the journal that the next search reads, so the time grows with the square.
    for case in 0..size(40, 120) {
        let mut query = vec![format!("limit={}", [7, 1000][random.below(2)])];
        let mut options = Vec::new();
        let mut path = "shop".to_owned();
        let since = random.below(times.len());
        let choices: [(&str, &[&str]); 8] = [
            ("user", &["api_key/ada", "api_key/bob"]),
            ("method", &["GET", "post,DELETE"]),
            ("status", &["200", "5xx", "400-599", "502"]),
            ("text", &["Müller", "4711", "round 3", "bob"]),
            ("since", &times[since..]),
            ("until", &times[..since]),
            ("id", &[&ids[random.below(ids.len())][35..]]),
            ("path", &["/v1/orders/7", "/v1/*/7", "/v1/orders", "/v1/users"]),
        ];
        for (name, values) in choices {
            if values.is_empty() || random.below(4) > 0 {
                continue;
            }
            let value = pick(&mut random, values);
            query.push(format!("{name}={}", value.replace(' ', "+").replace('ü', "%C3%BC")));
            match name {
                "path" => path += value,
                _ => options.extend([format!("--{name}"), value.to_owned()]),
            }
        }
        options.extend([format!("--target={path}/"), format!("--target={path}/**")]);
        // Calls of one commit have the same time.
        let path = format!("/shop/calls?{}", query.join("&"));
        if console.get(&path).text().contains("is not after since") {
            continue;
        }
        let expected = console.search(&Vec::from_iter(options.iter().map(String::as_str)));
        if case % 4 == 0 {
            let damage = |file| fs::write(file, b"cmtp summary 3\ndamaged").unwrap();
            console.summaries().into_iter().for_each(damage);
        }
        let listed = console.calls(&path);
        let facts = |id: &'static str, status: &'static str| {
            move |it: &Value| {
                json!([
                    it[id].as_str().unwrap().replace('-', ""),
                    it["user"],
                    it["method"],
                    it[status],
                    it["outcome"]
                ])
            }
        };
        assert_eq!(
            Vec::from_iter(listed.iter().map(facts("id", "status"))),
            Vec::from_iter(expected.iter().map(facts("message_id", "response_status"))),
            "{path}"
        );
        matches += usize::from(!listed.is_empty());
    }
    assert!(matches > 20, "only {matches} filters have matched");

    // [LOK-8]
    let unsearched = console.json("/shop/calls?text=4711&limit=1000")["unsearched"].clone();
    let expected = console.search(&[
        "--text",
        "4711",
        "--target",
        "shop/**",
        "--target",
        "shop/",
        "--unsearched",
    ]);
    assert!(
        !expected.is_empty() && unsearched.as_array().unwrap().len() == expected.len(),
        "{unsearched}"
    );
    assert!(unsearched[0]["reason"].is_string());
    let usage = console.json("/shop/usage")["usage"].clone();
    let total = |name: &str| {
        usage.as_array().unwrap().iter().map(|it| it[name].as_u64().unwrap()).sum::<u64>()
    };
    let sum = |name: &str| all.iter().filter_map(|it| it[name].as_u64()).sum::<u64>();
    let errors = console.calls("/shop/calls?status=400-599").len();
    assert_eq!(
        ["calls", "errors", "response_bytes"].map(total),
        [all.len() as u64, errors as u64, sum("response_bytes")]
    );
}

#[test]
fn a_row_has_the_facts_of_all_entries_of_its_call() {
    let own_login =
        "[[route]]\napi = \"crm\"\nto = \"UPSTREAM\"\nauth = \"api\"\npublic = [\"crm.test\"]\n";
    let console = Console::new(&format!("{SMALL_SEGMENTS}{own_login}"));
    let write =
        Call::new("POST /notes?a=1").header("host", "crm.test").header("authorization", "Bearer x");
    let sent = write.body("12345").header(HOLD, "1").send(&console.door.address).unwrap();
    let held = console.scene.upstream.held();
    console.summarize();
    let open = &console.calls("/crm/calls?")[0];
    assert_eq!(
        [&open["outcome"], &open["status"], &open["duration_ms"]],
        [&json!("open"), &Value::Null, &Value::Null]
    );
    held.respond(201, &[("cmtp-user", "acme")], b"created");
    let id = sent.response().unwrap().finish().unwrap().id().to_owned();
    console.summarize();

    // The page ends just after the call has begun.
    let until = console.calls("/shop/calls?limit=1000").pop().unwrap()["time"].clone();
    for query in ["user=api/acme", "status=201", &format!("until={}", until.as_str().unwrap())] {
        let mut call = console.calls(&format!("/crm/calls?{query}")).remove(0);
        assert!(call["duration_ms"].take().as_f64() > Some(0.0) && call["time"].take().is_string());
        let expected = json!({
            "id": id, "name": open["name"], "user": "api/acme", "caller": null, "method": "POST", "path": "/notes?a=1",
            "status": 201, "outcome": null, "request_bytes": 5, "response_bytes": 7, "duration_ms": null, "time": null,
        });
        assert_eq!(call, expected, "{query}");
    }
}

#[test]
fn an_invalid_filter_is_rejected_and_never_ignored() {
    let console = Console::new("");
    for (path, expected) in [
        ("calls?usr=api_key/ada", "no parameter \"usr\""),
        ("calls?user=", "user is empty"),
        ("calls?user=ada", "has no source"),
        ("calls?status=200&status=500", "repeated"),
        ("calls?status=500-400", "range is empty"),
        ("calls?since=2026-03-01&until=2026-03-01", "not after since"),
        ("calls?since=yesterdayish", "since: "),
        ("calls?limit=0", "1 to 1000"),
        ("calls?cursor=1", "cursor: "),
        ("calls?path=/a%3Fb", "can't have a query"),
        ("calls?text=%ff", "not UTF-8"),
        ("calls?format=csv&limit=5", "no parameter \"limit\""),
        ("usage?status=500", "no parameter \"status\""),
    ] {
        let response = console.get(&format!("/shop/{path}"));
        let detail = response.problem()["detail"].as_str().unwrap().to_owned();
        assert!(response.status() == 400 && detail.contains(expected), "{path}: {response}");
    }
}

#[test]
fn a_long_search_for_text_lists_its_calls_in_order() {
    // Both kinds of search share the work between threads after their first calls.
    let console = Console::new(SMALL_SEGMENTS);
    let mut random = Random(106);
    let mut expected = Vec::new();
    for number in 0..400 {
        let is_match = random.below(9) == 0;
        let word = if is_match { "needle" } else { "hay" };
        // A write has two entries, and its text is in the first.
        let id = match number % 3 {
            0 => console
                .send(&console.call("POST /v1/orders").body(word.as_bytes().to_vec()))
                .id()
                .to_owned(),
            _ => console.call_as(&console.key, &format!("GET /v1/{word}")),
        };
        expected.extend(is_match.then(|| id.replace('-', "")));
    }
    expected.reverse();
    let ids = |calls: &[Value], name| {
        Vec::from_iter(column(calls, name).iter().map(|it| it.replace('-', "")))
    };
    assert_eq!(ids(&console.search(&["--text", "needle"]), "message_id"), expected);
    for limit in [13, 1000] {
        assert_eq!(
            ids(&console.calls(&format!("/shop/calls?text=needle&limit={limit}")), "id"),
            expected
        );
    }
}
