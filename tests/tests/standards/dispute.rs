//! A customer's evidence against an operator who has turned on them.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt};

use super::scene::{ORDER, Shop, assert_has, wait_for_file};

#[test]
fn a_stamped_and_witnessed_proof_outlasts_a_restore_and_a_declared_theft() {
    // [TSP-7]
    let (mut shop, witness, policy) = Shop::witnessed(|_| String::new());
    let backup = shop.path("backup");
    shop.node.cmtpd(&["backup", &backup]).succeeded();

    let door = shop.door(&["--tsa", &shop.authority.url(), "--policy", &policy]);
    let proof = shop.order(&door);
    wait_for_file(&format!("{proof}.stamp"));
    until("the proof is witnessed", || {
        shop.verify(&proof, &["--policy", &policy]).status.success().then_some(())
    });
    drop(door);
    let unstamped = shop.order(&shop.door(&[]));

    shop.restore(&backup);
    shop.declare_stolen();
    assert_has(&shop.at_node("prove", &proof, &[]).exited(4).err(), &["no proof"]);
    // The operator gives the court its key list, and goes offline.
    let archive = shop.path("archive");
    shop.home.cmtp(["audit", "export", shop.node.data().to_str().unwrap(), &archive]).succeeded();
    shop.node.kill();
    drop(witness);

    let (court, roots, list) =
        (Home::new(), shop.authority.file("root.pem"), format!("{archive}/key-list"));
    let verify = |proof: &str, options: &[&str]| {
        let trusted = ["verify", proof, "--pin", &shop.node.did, "--key-list", &list];
        court.cmtp([&trusted, options].concat())
    };
    assert_has(&verify(&proof, &[]).exited(5).out(), &["nothing proves that the seal is older"]);
    let mut options = vec!["--tsa-roots", &roots, "--policy", &policy];
    let both_times =
        ["it existed by 20", "before the key that sealed it was declared stolen at 20"];
    assert_has(
        &verify(&proof, &options).exited(5).out(),
        &[&["consistent, not authentic"], &both_times[..]].concat(),
    );

    options.extend([
        "--accept-stamped",
        "-X",
        "POST",
        "--asked",
        "shop/orders?tea=1",
        "--data",
        ORDER,
    ]);
    options.extend(["-H", "content-type: application/json", "--by", &shop.home.did]);
    let accepted = verify(&proof, &options).succeeded().out();
    assert_has(
        &accepted,
        &[
            "accepted: ",
            "status 200",
            "cosigned by notary",
            "says the witness notary",
            "says CN=tsa",
        ],
    );
    assert_has(&accepted, &both_times);
    let file = cmtp_codec::Unverified::from_stored(fs::read(&proof).unwrap()).unwrap();
    assert_eq!(cmtp_view::response_body(file.untrusted()).unwrap(), "ok");

    // The replaced key ends two seconds after the declaration. A stamp from later shows nothing.
    sleep(Duration::from_secs(2));
    shop.stamp(&[&unstamped]).succeeded();
    let late = verify(&unstamped, &["--tsa-roots", &roots, "--accept-stamped"]).exited(5).out();
    assert_has(
        &late,
        &[
            "nothing proves that the seal is older",
            "existed by 20",
            "declared the key stolen at 20",
        ],
    );
}
