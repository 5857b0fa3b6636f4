//! [LOG-29] A proof from the node has the cosignatures that exist.

use std::fs;

use cmtp_tests::witness::{Witness, until};
use cmtp_tests::{OutputExt, assert_has};

use super::scene::Shop;

/// Returns a proof without an inclusion proof, whose entry the witness has cosigned.
fn cosigned_order(shop: &Shop, policy: &str) -> Vec<u8> {
    let proof = shop.order(&shop.door(&[]));
    let bare = fs::read(&proof).unwrap();
    until("the witness has cosigned", || {
        shop.at_node("prove", &proof, &[]).succeeded();
        shop.verify(&proof, &["--witnesses", policy]).status.success().then_some(())
    });
    bare
}

#[track_caller]
fn assert_witnessed(shop: &Shop, bare: &[u8], policy: &str) {
    let proof = shop.path("again.cmtp");
    fs::write(&proof, bare).unwrap();
    shop.at_node("prove", &proof, &[]).succeeded();
    assert_has(
        &shop.verify(&proof, &["--witnesses", policy]).succeeded().out(),
        &["cosigned by notary"],
    );
}

#[test]
fn they_outlast_their_witness_a_restart_and_a_restore() {
    let (mut shop, mut witness, policy) = Shop::witnessed(|_| String::new());
    let bare = cosigned_order(&shop, &policy);
    witness.kill();
    let later = shop.order(&shop.door(&[]));
    shop.at_node("prove", &later, &[]).succeeded();
    shop.verify(&later, &["--witnesses", &policy]).exited(5);
    assert_witnessed(&shop, &bare, &policy);

    shop.node.kill();
    shop.node.restart();
    assert_witnessed(&shop, &bare, &policy);
    let backup = shop.path("backup");
    shop.node.cmtpd(&["backup", &backup]).succeeded();
    shop.restore(&backup);
    assert_witnessed(&shop, &bare, &policy);
    assert_has(&shop.audit().exited(5).out(), &[" 1 restore\n"]);
}

#[test]
fn a_proof_under_a_mark_has_them() {
    let (mut shop, _witness, policy) = Shop::witnessed(|_| String::new());
    let bare = cosigned_order(&shop, &policy);
    shop.declare_stolen();
    assert_witnessed(&shop, &bare, &policy);
    shop.node.kill();
    shop.node.restart();
    assert_witnessed(&shop, &bare, &policy);
}

#[test]
fn a_node_cannot_replace_them_with_those_of_a_namesake() {
    let (mut shop, witness, policy) = Shop::witnessed(|_| String::new());
    let proof = shop.path("again.cmtp");
    assert_witnessed(&shop, &cosigned_order(&shop, &policy), &policy);
    let namesake = Witness::start(&shop.site.logs());
    shop.reconfigure(&witness.table(), &namesake.table());
    let other_policy = shop.path("other.policy");
    fs::write(&other_policy, format!("witness notary {}\nquorum notary\n", namesake.key)).unwrap();
    cosigned_order(&shop, &other_policy);
    assert_has(&shop.at_node("prove", &proof, &[]).succeeded().err(), &["is unchanged"]);
    shop.verify(&proof, &["--witnesses", &policy]).succeeded();

    shop.declare_stolen();
    assert_has(&shop.at_node("prove", &proof, &[]).succeeded().err(), &["again.cmtp.old"]);
    let old = shop.verify(&format!("{proof}.old"), &["--witnesses", &policy]);
    assert_has(&old.exited(5).out(), &["cosigned by notary"]);
}
