//! The fields that a node adds, and `cmtp disclose --value`.

use std::path::Path;
use std::process::Output;
use std::{fs, slice, thread};

use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has, http};
use serde_json::json;

use super::readers;
use super::scene::Scene;

#[test]
fn one_value_is_disclosed_without_the_body() {
    let scene = Scene::new();
    let proof = scene.call(0, "accounts/savings", &[]);
    assert_has(
        &disclose(&scene, &proof, "/iban").exited(2).err(),
        &["only /balance, /currency, /owner"],
    );
    disclose(&scene, &proof, "/owner").succeeded();
    assert_has(&scene.verify(&[]).succeeded().out(), &[r#"value /owner is "Ada Lovelace""#]);
    assert_eq!(
        scene.verify(&["--json"]).json()["values"],
        json!({ "/owner": r#""Ada Lovelace""# })
    );
    let copy = String::from_utf8_lossy(&fs::read(&scene.file).unwrap()).into_owned();
    assert!(!["73519.", "/currency", "/balance"].iter().any(|it| copy.contains(it)));
    let page = readers::in_chromium(&[(&scene.file, scene.nodes[0].did.clone(), "")]);
    assert_has(
        page[0]["response"].as_str().unwrap(),
        &["/owner\n\"Ada Lovelace\"", "Body withheld"],
    );
}

#[test]
fn an_unusable_body_passes_without_fields_and_is_counted() {
    // [CLM-1] [CLM-2]
    let scene = Scene::new();
    let port = scene.metrics;
    let skipped = |reason: &str| {
        let metrics = String::from_utf8(http::get(port, "/metrics").unwrap().1).unwrap();
        let series = format!("cmtpd_values_skipped_total{{api=\"bank\",reason=\"{reason}\"}} ");
        metrics.lines().find_map(|it| it.strip_prefix(&series)).unwrap().parse::<u64>().unwrap()
    };
    for (body, more, reason) in [
        ("{}", "", Some("missing")),
        (r#"{"balance":"much"}"#, "", Some("invalid")),
        (r#"{"balance":0.005}"#, "", Some("invalid")),
        (r#"{"balance":92233720368547758.08}"#, "", Some("invalid")),
        (r#"{"balance":1,"balance":2}"#, "", Some("invalid")),
        (r#"{"balance":1} x"#, "", Some("body")),
        (r#"{"balance":1}"#, "&shape=compressed", Some("body")),
        (r#"{"balance":1}"#, "&status=206", None),
    ] {
        let before = reason.map(skipped);
        scene.claim(&[scene.raw(0, body, more)], "--at-least 0").exited(2);
        assert!(reason.is_none() || reason.map(skipped) > before, "{body} {more}");
    }
    // The bank holds the rest of this body until the node has begun to stream it.
    let before = skipped("body");
    let bank = scene.bank.port();
    let streamed = thread::scope(|scope| {
        scope.spawn(|| {
            until("the node skips the body", || (skipped("body") > before).then_some(()));
            http::get(bank, "/release").unwrap();
        });
        scene.raw(0, r#"{"balance":1}"#, "&shape=held")
    });
    scene.claim(&[streamed], "--at-least 0").exited(2);
    scene
        .claim(
            &[scene.raw(0, "\u{feff}{\"balance\":1.5e1}", "&shape=slow")],
            "--at-least 15 --at-most 15",
        )
        .succeeded();
    let older = scene.call_target(0, "plain/accounts/savings", &[]);
    assert_has(
        &scene.claim(&[older], "--at-least 0").exited(2).err(),
        &["no amount /balance", "call again"],
    );
}

#[test]
fn neither_the_api_nor_the_caller_can_set_a_value() {
    // [CLM-3]
    let scene = Scene::new();
    let by_api = scene.call(0, "raw/a?body=1", &["-H", "x-forge: /owner=1"]);
    let by_caller = scene.call_target(0, "0xS:echo", &["-H", "cmtp-value: /owner=1"]);
    for proof in [by_api, by_caller] {
        disclose(&scene, &proof, "/owner").exited(2);
        scene.claim(slice::from_ref(&proof), "--at-least 0").exited(2);
    }
}

fn disclose(scene: &Scene, proof: &Path, pointer: &str) -> Output {
    let mut command = scene.home.command();
    command
        .arg("disclose")
        .arg(proof)
        .args(["--value", pointer, "-o"])
        .arg(&scene.file)
        .output()
        .unwrap()
}
