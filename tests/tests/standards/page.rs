//! Timestamps, witnesses and key lists in the page of `cmtp verify --page`.

use std::process::Command;

use cmtp_tests::authority::Authority;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, root, stdout_of};
use serde_json::json;

use super::scene::{Shop, newer_key_list};

#[test]
fn the_page_checks_timestamps_witnesses_and_a_declared_theft() {
    // [TSP-5] [TSP-6] [TSP-7]
    let (shop, _witness, policy) = Shop::witnessed(|_| String::new());
    let door = shop.door(&[]);
    // `proof` gets a timestamp and a cosignature, `old` a timestamp from 2020, and `bare` nothing.
    let [proof, old, bare] = [(); 3].map(|()| shop.order(&door));
    drop(door);
    shop.stamp(&[&proof]).succeeded();
    shop.authority.set_mode("tsa-expired 20200601120000");
    shop.stamp(&[&old]).succeeded();
    until("the witness has cosigned", || {
        shop.at_node("prove", &proof, &[]).succeeded();
        shop.verify(&proof, &["--witnesses", &policy]).status.success().then_some(())
    });

    // A later entry puts the mark of the theft above the checkpoint in `proof`.
    let later = shop.order(&shop.door(&[]));
    shop.at_node("prove", &later, &[]).succeeded();
    shop.declare_stolen();
    let key_list = newer_key_list(&shop.node, &shop.home);

    let stranger = Authority::start();
    let files = json!({
        "did": shop.node.did,
        "otherDid": shop.home.did,
        "proof": proof,
        "old": old,
        "bare": bare,
        "roots": shop.authority.file("root.pem"),
        "otherRoots": stranger.file("root.pem"),
        "policy": policy,
        "keyList": key_list,
    });
    let page = shop.path("verify.html");
    shop.home.cmtp(["verify", "--page", &page]).succeeded();
    let script = root().join("tests/tests/page/offline_evidence.mjs");
    stdout_of(Command::new("node").arg(script).arg(&page).arg(files.to_string()));
}
