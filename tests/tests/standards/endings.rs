//! Each way in which a call can end, and the facts that every output must have about it.

use std::fs;
use std::io::Write;
use std::path::Path;

use cmtp_tests::OutputExt;
use cmtp_tests::witness::until;
use serde_json::Value;

use super::collect::Customer;
use crate::api::client::Call;
use crate::api::upstream::{HOLD, Held};
use crate::page::offline::{Case, compare};

const UNKNOWN: &str = "may have taken effect";
const OWN: &str = "error is the node's own";
const CUT: &str = "call was cut; the node's stated cause";
const OMITTED: &str = "had a body, but the node omitted it";
const RANGE: &str = "only the range of bytes";
const UNSENT: &str = "the API did not receive it";
const FACTS: [&str; 6] = [UNKNOWN, OWN, CUT, OMITTED, RANGE, UNSENT];

/// The request, the API's part unless it gets none, and the facts.
type Ending = (&'static str, Option<fn(Held)>, &'static [&'static str]);

const ENDINGS: [Ending; 10] = [
    ("POST /paid", Some(|api| api.respond(200, &[("connection", "close")], b"paid")), &[]),
    ("GET /missing", Some(|api| api.respond(404, &[("connection", "close")], b"none")), &[]),
    ("POST /failed", Some(|api| api.respond(500, &[("connection", "close")], b"oops")), &[UNKNOWN]),
    ("POST /dropped", Some(drop), &[UNKNOWN, OWN]),
    ("GET /garbled", Some(|mut api| api.0.write_all(b"no HTTP\r\n\r\n").unwrap()), &[OWN]),
    ("GET /cut", Some(break_off), &[CUT]),
    ("POST /cut", Some(break_off), &[CUT, UNKNOWN]),
    ("GET /declined", Some(truncate_error), &[OMITTED]),
    ("GET /range", Some(|api| api.respond(206, &[("connection", "close")], b"pa")), &[RANGE]),
    ("POST /denied", None, &[UNSENT]),
];

fn break_off(mut api: Held) {
    api.begin_events(&[]);
    api.chunk("data: 1\n\n");
}

fn truncate_error(mut api: Held) {
    api.0
        .write_all(b"HTTP/1.1 402 Payment Required\r\ncontent-length: 90\r\n\r\nthe card")
        .unwrap();
}

#[test]
fn every_output_has_the_same_facts_about_each_ending() {
    let mut customer = Customer::new();
    let origin = customer.origin();
    let address = format!("127.0.0.1:{}", customer.port);
    let shop = &mut customer.shop;
    let key = &customer.key;
    let config = shop.node.data().join("cmtpd.toml");
    fs::write(
        &config,
        format!("console = 'console.test'\n{}", fs::read_to_string(&config).unwrap()),
    )
    .unwrap();
    let forbid = r#"forbid (principal == Persona::"api_key/ada", action, resource in Fqmn::"0xS:shop:denied");"#;
    fs::write(shop.node.data().join("policies/denied.cedar"), forbid).unwrap();
    shop.node.kill();
    shop.node.restart();
    let desk = shop
        .node
        .cmtpd(&["api-key", "add", "desk", "--for", "console", "--group", "console"])
        .succeeded()
        .out();
    let get = |path: &str, headers: &[(&str, &str)]| {
        let call = Call::new(&format!("GET {path}")).headers(headers);
        until(path, || call.try_to(&address).ok().filter(|it| it.status() == 200))
    };
    get("/.cmtp/healthz", &[]);
    let desk = format!("Bearer {}", desk.trim());
    let staff = [("host", "console.test"), ("authorization", &desk)];
    let did = &shop.node.did;

    let mut outputs = Vec::new();
    for (number, (line, respond, _)) in ENDINGS.into_iter().enumerate() {
        let sent =
            Call::new(line).header("x-api-key", key).header(HOLD, "1").send(&address).unwrap();
        respond.inspect(|respond| respond(shop.upstream.held()));
        let response = sent.response().unwrap();
        let id = response.head.id().to_owned();
        let link = response.head.header("cmtp-proof").to_owned();
        drop(response.finish());
        let file = shop.path(&format!("{number}.cmtp"));
        let export = shop.path(&format!("{number}.asice"));
        fs::write(&file, get(&link, &[("x-api-key", key)]).body).unwrap();
        shop.home
            .cmtp(["export", &file, &origin, "--token", key, "--format", "asice", "-o", &export])
            .succeeded();
        let calls: Value =
            serde_json::from_slice(&get(&format!("/shop/calls?id={id}"), &staff).body).unwrap();
        let page = format!(
            "/shop/proofs/{}?format=page&user=api_key/ada",
            calls["calls"][0]["name"].as_str().unwrap()
        );
        let cmtp = |arguments: &[&str]| shop.home.cmtp([arguments, &["--pin", did]].concat());
        let data = shop.node.data().display().to_string();
        outputs.push(vec![
            ("text", cmtp(&["verify", &file]).succeeded().out()),
            ("JSON", cmtp(&["verify", &file, "--json"]).json()["caveats"].to_string()),
            ("inspect", cmtp(&["inspect", &file, "--json"]).json()["caveats"].to_string()),
            (
                "audit show",
                cmtp(&["audit", "show", &data, &id, "--json"]).json()["caveats"].to_string(),
            ),
            (
                "export",
                shop.open_container(&export, &number.to_string())["predicate"]["caveats"]
                    .to_string(),
            ),
            ("link", get(&link, &[("x-api-key", key), ("accept", "text/html")]).text()),
            ("console", get(&page, &staff).text()),
        ]);
    }
    let files = (0..ENDINGS.len()).map(|number| shop.path(&format!("{number}.cmtp")));
    let pages =
        compare(&shop.home, &Vec::from_iter(files.map(|it| Case::new(Path::new(&it), did, ""))));
    for (((line, _, expected), mut outputs), page) in ENDINGS.into_iter().zip(outputs).zip(pages) {
        outputs.push(("verify.html", page["text"].as_str().unwrap().to_owned()));
        for (name, output) in outputs {
            for fact in FACTS {
                assert_eq!(
                    output.contains(fact),
                    expected.contains(&fact),
                    "{line}, {name}, {fact}: {output}"
                );
            }
            assert!(
                !expected.contains(&OMITTED) || output.matches("No body").count() < 2,
                "{name}"
            );
        }
    }
}
