//! Listings, feeds and errors are paged, and name no target that their caller may not read.

use std::collections::BTreeSet;

use cmtp_client::{Answer, Connection, State};
use cmtp_spec::Status;
use cmtp_tests::{Home, OutputExt};
use futures::{StreamExt, stream};
use serde_json::json;

use super::scene::{ALL, Scene, call, follow, forbid, json, next, words};

const LIST: (&str, &str) = ("verb", "list");

async fn batch(scene: &Scene, above: &str, keys: impl Iterator<Item = String>) {
    let keys: Vec<_> = keys.map(|key| json!({ "key": key, "value": "x" })).collect();
    scene.write(above, &[("verb", "batch")], &json!(keys).to_string()).await;
}

/// Every page of a list, as text.
async fn pages(caller: &Connection, above: &str, limit: &str) -> Vec<Answer> {
    let (mut pages, mut after) = (Vec::new(), None::<String>);
    loop {
        let mut fields = vec![LIST, ("limit", limit)];
        fields.extend(after.as_deref().map(|after| ("after", after)));
        let page = call(caller, above, &fields).await;
        after =
            page.is_success().then(|| json(&page)["next"].as_str().map(str::to_owned)).flatten();
        pages.push(page);
        if after.is_none() || limit == "0" {
            return pages;
        }
    }
}

fn text(answer: &Answer) -> String {
    let body = answer.body().unwrap_or_default();
    format!("{}{}", String::from_utf8_lossy(&body), answer.detail().unwrap_or_default())
}

#[tokio::test]
async fn a_page_that_ends_among_hidden_keys_has_an_opaque_cursor() {
    // [STT-5]
    let scene = Scene::new("").await;
    for thousand in 0..11 {
        batch(&scene, "0xSW:0x001:fired", (0..1000).map(|it| format!("{thousand}-{it}"))).await;
    }
    scene.write("0xSW:0x001:public", &[], "x").await;
    let (guest, connection) = scene.connect("--read 0xS:* --read 0xS:0x001:public").await;
    let first = json(&call(&connection, "0xS:0x001", &[LIST]).await);
    assert_eq!(first["keys"], json!([]));
    let cursor = first["next"].as_str().unwrap();
    assert!(!cursor.contains("fired") && !cursor.contains(':'), "{cursor}");
    let keys = State::new(guest.channel()).list("0x001").await.unwrap();
    assert_eq!(keys.iter().map(|it| &it.target).collect::<Vec<_>>(), ["0xS:0x001:public"]);
    for (above, after) in [("0xS:0x002", cursor), ("0xS:0x001", &cursor[..cursor.len() - 4])] {
        let answer = call(&connection, above, &[LIST, ("after", after)]).await;
        assert_eq!(answer.status(), Status::BAD_REQUEST, "{above}");
    }
}

#[tokio::test]
async fn a_page_grows_to_its_limit_unless_its_keys_are_long() {
    let scene = Scene::new("").await;
    let long = vec!["x".repeat(60); 10].join(":");
    for (above, counts) in
        [("0x001".to_owned(), &[4000][..]), (format!("0x002:{long}"), &[3000, 1000])]
    {
        for thousand in 0..4 {
            let keys = (0..1000).map(|it| format!("{thousand}-{it}"));
            batch(&scene, &format!("0xSW:{above}"), keys).await;
        }
        let count = |page: &Answer| json(page)["keys"].as_array().unwrap().len();
        let target = format!("0xS:{above}");
        assert_eq!(count(&call(&scene.owner, &target, &[LIST]).await), 1000);
        let pages = pages(&scene.owner, &target, "10000").await;
        assert_eq!(pages.iter().map(count).collect::<Vec<_>>(), counts);
    }
    let (reader, _) = scene.connect("--read 0xS:**").await;
    let state = State::new(reader.channel());
    assert_eq!(state.list_pages("0x001").count().await, 1);
}

#[tokio::test]
async fn groups_are_listed_in_pages_without_forbidden_ones() {
    // [GRP-6]
    let scene = Scene::new("").await;
    let names: BTreeSet<_> = (0..1001).map(|number| format!("g{number}")).collect();
    let seek = async |name| {
        let fields = [("verb", "seek"), ("to", "1")];
        assert!(call(&scene.owner, &format!("0xEW:orders:{name}"), &fields).await.is_success());
    };
    stream::iter(&names).for_each_concurrent(32, seek).await;
    let page = json(&call(&scene.owner, "0xE:orders", &[("verb", "groups")]).await);
    assert_eq!((page["groups"].as_array().unwrap().len(), page["next"].is_string()), (1000, true));
    scene.set_policies(r#"forbid (principal, action, resource == Fqmn::"0xE:orders:g7");"#).await;
    let home = Home::new();
    let token = scene.node.grant(&home.did, &words("--read 0xE:orders"));
    let output = home.cmtp(["group", "list", &scene.node.url("orders"), "--token", &token]);
    let listed = output.out();
    let listed = listed.lines().map(|line| line.split_once(':').unwrap().0);
    assert!(listed.eq(names.iter().filter(|name| *name != "g7")));
}

/// A seeded generator, so that a failure repeats.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % bound
    }
}

#[tokio::test]
async fn under_random_policies_no_response_names_a_hidden_key() {
    // [STT-5] [EVT-3] [POL-16]
    let mut random = Random(32);
    // No key is part of another's text, except its parents.
    let folders = ["0x001:alpha", "0x001:beta", "0x002:gamma"];
    let keys = ["one", "two", "six"].map(|leaf| folders.map(|it| format!("0xS:{it}:{leaf}")));
    let keys = keys.concat();
    let names = keys.iter().enumerate().map(|(number, key)| format!("n{number} = \"{key}\"\n"));
    let scene = Scene::new(&format!("[names]\n{}", names.collect::<String>())).await;
    for folder in folders {
        batch(&scene, &format!("0xSW:{folder}"), ["one", "two"].into_iter().map(Into::into)).await;
        scene.write(&format!("0xSW:{folder}:six"), &[], "x").await;
    }
    let addresses = ["0xS:0x001", "0xS:0x002"];
    for address in addresses {
        scene.write(&format!("{}:zend", address.replace("0xS", "0xSW")), &[], "x").await;
    }
    // Policies differ by caller, so one change of the set tries several.
    let (mut callers, mut policies) = (Vec::new(), String::new());
    for _ in 0..10 {
        let (caller, connection) = scene.connect(ALL).await;
        for _ in 0..=random.below(4) {
            let (key, folder) = (&keys[random.below(9)], folders[random.below(3)]);
            let (did, action) = (caller.did(), ["", " == Action::\"read\""][random.below(2)]);
            policies += &match random.below(3) {
                0 => forbid(&caller, key),
                1 => forbid(&caller, &format!("0xS:{folder}")),
                _ => format!(
                    "forbid (principal == Persona::\"{did}\", action{action}, resource in Fqmn::\"0xS:{folder}\") unless {{ resource == Fqmn::\"{key}\" }};"
                ),
            };
        }
        callers.push((caller, connection));
    }
    scene.set_policies(&policies).await;
    for (number, (_, caller)) in callers.iter().enumerate() {
        let mut said = text(&caller.targets().await.unwrap());
        let mut fed = String::new();
        for address in addresses {
            for limit in ["0", "1", ["2", "3", "1000"][random.below(3)]] {
                said.extend(pages(caller, address, limit).await.iter().map(text));
            }
            let mut feed = follow(caller, &format!("0xE:{address}"), &[("from", "0")]).await;
            while !fed.contains(&format!("{address}:zend")) {
                fed += &next(&mut feed).await.unwrap().to_string();
            }
        }
        let mut hidden = Vec::new();
        for (name, key) in keys.iter().enumerate() {
            let answer = call(caller, &format!("0xR:n{name}"), &[]).await;
            said += &text(&answer);
            // A misspelling must not be corrected to a hidden key.
            said += &text(&call(caller, &format!("{}q", &key[..key.len() - 1]), &[]).await);
            hidden.push(answer.status() == Status::FORBIDDEN);
        }
        assert!(hidden.contains(&true), "caller {number} has no hidden key");
        for (key, is_hidden) in keys.iter().zip(hidden) {
            assert_eq!(said.contains(key), !is_hidden, "caller {number}, {key}: {said}");
            assert_eq!(fed.contains(key), !is_hidden, "caller {number}, {key}: {fed}");
        }
    }
}

#[tokio::test]
async fn an_expired_value_cannot_be_read_by_version() {
    // [STT-4]
    let scene = Scene::new("").await;
    scene.write("0xSW:0x001:code", &[("ttl", "1")], "1234").await;
    let status = async |fields| call(&scene.owner, "0xS:0x001:code", fields).await.status();
    cmtp_tests::until("the value expires", async || status(&[]).await == Status::NOT_FOUND).await;
    assert_eq!(status(&[("version", "1")]).await, Status::NOT_FOUND);
}

#[tokio::test]
async fn an_error_that_quotes_a_long_input_still_has_a_receipt() {
    // [ADM-11]
    let scene = Scene::new("").await;
    let body = json!([{ "key": "ä".repeat(20_000), "value": "x" }]).to_string();
    let batch = super::scene::request("0xSW:0x001", &[("verb", "batch")]).body(body);
    let answer = scene.owner.call(batch).await.unwrap();
    assert!((400..500).contains(&answer.status().0) && answer.to_saved().seal.receipt.is_some());
}

#[tokio::test]
async fn index_rows_count_against_the_journal_quota() {
    // [JRN-21]
    let scene = Scene::new("[limits]\naddress-journal-max = 150000").await;
    // Request and response take about half of the quota, and the rows take the rest.
    batch(&scene, "0xSW:0x001", (0..1000).map(|it| format!("k{it}"))).await;
    assert_eq!(call(&scene.owner, "0xS:echo", &[]).await.status(), Status::TOO_MANY_REQUESTS);
}
