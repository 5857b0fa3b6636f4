//! Plans and expiries in a cluster, whose keys are in its `config` entries.

use std::fs;

use cmtp_spec::EntryType;
use cmtp_tests::cluster::{Cluster, succeeds};
use cmtp_tests::notes::{notes, notes_by_index};
use cmtp_tests::reserve_port;
use cmtp_tests::witness::until;
use serde_json::json;

use super::{PLANS, config, customer, exhaust, listed, set_plan};
use crate::api::https::{add_key, with};
use crate::api::upstream::{HOLD, Upstream};

#[test]
fn plans_and_expiries_apply_and_a_restore_keeps_the_groups() {
    // [DOR-25] [DOR-41] [DOR-42] [DOR-43] [LOG-30]
    let upstream = Upstream::start();
    let port = reserve_port();
    let address = format!("127.0.0.1:{port}");
    let config = config(PLANS, "").replace("UPSTREAM", &upstream.url());
    let mut cluster = Cluster::single_node(&config.replace("PORT", &port.to_string()), None);
    let key = customer(&cluster[1], "acme", "gold");
    let lasting = add_key(&cluster[1], &["bob", "--expires", "2200-01-01"]);
    cluster.init();
    let status = |key: &str| with(key, "GET /").try_to(&address).ok().map(|it| it.status());
    until("the member serves", || status(&lasting).filter(|it| *it == 200));
    let member = &cluster[1];
    assert_eq!(listed(member, "bob")[0]["expires"], 7_258_118_400_u64);
    let before = notes(member, EntryType::API_KEYS);
    let backup = cluster.file("backup").display().to_string();
    succeeds(member, &["backup", &backup]);

    for _ in 0..10 {
        assert_eq!(status(&key), Some(200));
    }
    let events = with(&key, "GET /events").header(HOLD, "1").send(&address).unwrap();
    let mut source = upstream.held();
    source.begin_events(&[]);
    let events = events.response().unwrap();
    set_plan(member, "acme", "free");
    events.assert_broken();
    assert_eq!(exhaust(&address, &with(&key, "GET /"), 10_000), 0);

    let trial = add_key(member, &["trial", "--expires", "1s"]);
    until("the key expires", || {
        let response = with(&trial, "GET /").try_to(&address).unwrap();
        (response.status() == 401 && response.text().contains("has expired")).then_some(())
    });
    assert_eq!(notes(member, EntryType::API_KEYS), before);

    cluster.stop(1);
    succeeds(&cluster[1], &["restore", &backup, "--root", &cluster.root()]);
    assert_eq!(listed(&cluster[1], "acme")[0]["groups"], json!(["api_key/free", "api_key/shop"]));
    assert_eq!(listed(&cluster[1], "bob")[0]["expires"], 7_258_118_400_u64);
}

#[test]
fn changes_of_large_settings_are_differences_that_a_start_an_erasure_and_a_restore_apply() {
    // [JRN-28] [JRN-29] [CLU-25] [CLU-49] [CLU-51] [LOG-30]
    let upstream = Upstream::start();
    let port = reserve_port();
    let address = format!("127.0.0.1:{port}");
    let names: String = (0..300).map(|it| format!("\"name-{it}.mcom\" = \"0xS:echo\"\n")).collect();
    let config = config(PLANS, "").replace("UPSTREAM", &upstream.url()) + "\n[names]\n" + &names;
    let mut cluster = Cluster::single_node(&config.replace("PORT", &port.to_string()), None);
    let removed = add_key(&cluster[1], &["carol"]);
    let comments: String = (0..1_000).map(|it| format!("// Line {it}.\n")).collect();
    fs::write(cluster[1].data().join("policies/large.cedar"), comments).unwrap();
    // A cluster starts from the journal's set, and this command waits until that has both files.
    succeeds(&cluster[1], &["policy", "allow", "shop/first", "--user", "api_key/carol"]);
    cluster.init();
    let status = |key: &str| with(key, "GET /").try_to(&address).ok().map(|it| it.status());
    until("the member serves", || status(&removed).filter(|it| *it == 200));
    let member = &cluster[1];
    let backup = cluster.file("backup").display().to_string();
    succeeds(member, &["backup", &backup]);
    let whole =
        || [EntryType::CONFIG, EntryType::POLICY].map(|it| notes_by_index(member, it).len());
    let whole_before = whole();
    let kinds = [EntryType::CONFIG_DIFFERENCE, EntryType::POLICY_DIFFERENCE];
    let before = kinds.map(|it| notes_by_index(member, it).len());

    let added = add_key(member, &["dave"]);
    succeeds(member, &["api-key", "remove", "carol", "--for", "shop"]);
    for target in ["shop/a", "shop/b"] {
        succeeds(member, &["policy", "allow", target, "--user", "api_key/dave"]);
        succeeds(member, &["cluster", "apply", "--yes"]);
    }
    assert_eq!(whole(), whole_before);
    for (kind, before) in kinds.into_iter().zip(before) {
        let sizes =
            Vec::from_iter(notes_by_index(member, kind).values().skip(before).map(Vec::len));
        assert!(sizes.len() == 2 && sizes.iter().all(|it| *it < 700), "{kind}: {sizes:?}");
    }

    cluster.stop(1);
    let in_force = succeeds(&cluster[1], &["policy", "check"]);
    assert!(in_force.contains("allow#2"), "{in_force}");
    cluster[1].restart();
    until("the member serves again", || status(&added).filter(|it| *it == 200));
    assert_eq!(status(&removed), Some(401));
    let erase = ["erase", "--forget", "--user", "api_key/carol", "--for", "shop", "--dry-run"];
    let plan = succeeds(&cluster[1], &erase);
    assert!(plan.contains("name of a removed API key"), "{plan}");

    cluster.stop(1);
    succeeds(&cluster[1], &["restore", &backup, "--root", &cluster.root(), "--keep-api-keys"]);
    let keys = succeeds(&cluster[1], &["api-key", "list", "--for", "shop"]);
    assert!(!keys.contains("carol"), "{keys}");
}
