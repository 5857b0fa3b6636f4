//! A customer's evidence against an operator who has turned on them.

use std::fs;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cmtp_codec::fleet::{Certificate, NodeState, Pin, Roster, RosterNode};
use cmtp_codec::{KeyList, SigningKey, Unverified};
use cmtp_tests::authority::Authority;
use cmtp_tests::clock::Clock;
use cmtp_tests::mesh::Mesh;
use cmtp_tests::wire::root_seed;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, assert_has, binary};

use super::scene::{ORDER, Shop, newer_key_list, wait_for_file};

#[test]
fn a_stamped_and_witnessed_proof_outlasts_a_restore_and_a_declared_theft() {
    // [TSP-7]
    let (mut shop, witness, policy) = Shop::witnessed(|_| String::new());
    let backup = shop.path("backup");
    shop.node.cmtpd(&["backup", &backup]).succeeded();

    let door = shop.door(&["--tsa", &shop.authority.url(), "--witnesses", &policy]);
    let proof = shop.order(&door);
    wait_for_file(&format!("{proof}.stamp"));
    until("the proof is witnessed", || {
        shop.verify(&proof, &["--witnesses", &policy]).status.success().then_some(())
    });
    drop(door);
    let unstamped = shop.order(&shop.door(&[]));

    shop.restore(&backup);
    shop.declare_stolen();
    assert_has(&shop.at_node("prove", &proof, &[]).exited(4).err(), &["no proof"]);
    // The operator gives the court its key list, and goes offline.
    let list = newer_key_list(&shop.node, &shop.home);
    shop.node.kill();
    drop(witness);

    let (court, roots) = (Home::new(), shop.authority.file("root.pem"));
    let verify = |proof: &str, options: &[&str]| {
        let trusted = ["verify", proof, "--pin", &shop.node.did, "--key-list", &list];
        court.cmtp([&trusted, options].concat())
    };
    assert_has(&verify(&proof, &[]).exited(5).out(), &["nothing proves that the seal is older"]);
    let mut options = vec!["--tsa-roots", &roots, "--witnesses", &policy];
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
    assert!(!accepted.contains("unproved"), "{accepted}");
    let file = Unverified::from_stored(fs::read(&proof).unwrap()).unwrap();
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

#[test]
fn the_readers_own_date_overrides_a_backdated_declaration() {
    // [TSP-7]
    let shop = Shop::new(|_| String::new());
    let proof = shop.order(&shop.door(&[]));
    // An unmodified `cmtpd` declares a theft no earlier than two seconds after its last entry.
    sleep(Duration::from_secs(2));
    shop.stamp(&[&proof]).succeeded();
    let clock = Clock::new();
    clock.set("-40");
    let mut rotate = Command::new("env");
    rotate.args(clock.variables()).arg(binary("cmtpd")).args(["keys", "rotate", "--now", "--data"]);
    rotate.arg(shop.node.data()).output().unwrap().succeeded();

    let (list, roots) = (newer_key_list(&shop.node, &shop.home), shop.authority.file("root.pem"));
    let verify =
        |accept: &str| shop.verify(&proof, &["--key-list", &list, "--tsa-roots", &roots, accept]);
    assert_has(
        &verify("--accept-stamped").exited(5).out(),
        &["only its operator attests that time", "--accept-stamped=TIME"],
    );
    // A timestamp is accurate to a second.
    sleep(Duration::from_secs(2));
    let now = format!(
        "--accept-stamped={}",
        cmtp_view::value::time(
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64
        )
    );
    assert_has(&verify(&now).succeeded().out(), &["accepted: ", "the time that you gave"]);
    verify("--accept-stamped=2099-01-01").exited(2);
    verify("--accept-stamped=1s").exited(2);
    assert_eq!(
        shop.verify(&proof, &["--tsa-roots", &roots, "--accept-stamped", "2020-01-01"])
            .exited(2)
            .out(),
        ""
    );
    verify("--accept-stamped=2020-01-01").exited(5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timestamp_also_counts_against_a_peer() {
    // [TSP-7]
    let (mesh, authority) = (Mesh::start().await, Authority::start());
    let proof = mesh.ada.file("echo.cmtp").display().to_string();
    mesh.cmtp(&["call", &mesh.shop.url(&mesh.target("0xS:echo")), "--save", &proof]).succeeded();
    mesh.cmtp(&["stamp", &proof, "--tsa", &authority.url()]).succeeded();
    mesh.bank.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    let (list, roots) = (newer_key_list(&mesh.bank, &mesh.ada), authority.file("root.pem"));
    let trusted = [
        "verify",
        &proof,
        "--peer",
        &mesh.bank.did,
        "--peer-key-list",
        &list,
        "--tsa-roots",
        &roots,
    ];
    let verify = |options: &[&str]| mesh.cmtp(&[&trusted, options].concat());
    assert_has(
        &verify(&[]).exited(5).out(),
        &["existed by 20", "the peer declared the key stolen at 20"],
    );
    assert_has(
        &verify(&["--accept-stamped"]).succeeded().out(),
        &["accepted: it existed by 20", "the peer's seal is disowned", "has revoked"],
    );
    verify(&["--accept-stamped=2020-01-01"]).exited(5);
}

#[test]
fn a_revoked_node_cannot_choose_the_time_of_its_theft() {
    // [FLT-6]
    let shop = Shop::new(|_| String::new());
    let proof = shop.order(&shop.door(&[]));
    shop.stamp(&[&proof]).succeeded();
    // A timestamp is accurate to a second.
    sleep(Duration::from_secs(2));
    shop.declare_stolen();
    let (key, did) = (SigningKey::from_seed(&[7; 32]).unwrap(), shop.node.did.parse().unwrap());
    let revoked = RosterNode {
        name: "api-0".to_owned(),
        did,
        state: NodeState::Revoked,
        since: 1,
        certificate: Certificate::sign(&key, &did, 1),
        checkpoint: None,
    };
    let roster = Roster {
        fleet: key.public(),
        number: 1,
        time: 1,
        nodes: vec![revoked],
        erasures: Vec::new(),
    };
    let (file, fleet) = (shop.path("roster"), Pin::Fleet(key.public()).to_string());
    fs::write(&file, roster.sign(&key)).unwrap();

    let (list, roots) = (newer_key_list(&shop.node, &shop.home), shop.authority.file("root.pem"));
    let accept = ["--key-list", &list, "--tsa-roots", &roots, "--accept-stamped"];
    shop.verify(&proof, &accept).succeeded();
    let with_roster = [&["--pin", &fleet, "--roster", &file], &accept[..]].concat();
    assert_has(&shop.verify(&proof, &with_roster).exited(5).out(), &["has revoked the node"]);
}

#[test]
fn the_order_of_pins_does_not_change_a_verdict() {
    // [FLT-6]
    let shop = Shop::new(|_| String::new());
    let stored = fs::read(shop.order(&shop.door(&[]))).unwrap();
    let mut message = Unverified::from_stored(stored).unwrap().into_untrusted();
    let (key, did) = (SigningKey::from_seed(&[7; 32]).unwrap(), shop.node.did.parse().unwrap());
    let certificate = Certificate::sign(&key, &did, 1);
    let own = message.seal.keys.take().unwrap();
    let bare = message.to_stored();
    let root = SigningKey::from_seed(&root_seed(&shop.node)).unwrap();
    let rows = own.keys.iter().copied().chain(certificate.rows()).collect();
    message.seal.keys = Some(KeyList::sign(&root, own.number, rows));
    let (proof, roster) = (shop.path("it.cmtp"), shop.path("roster"));
    let fleet = Pin::Fleet(key.public()).to_string();
    for (state, file) in [NodeState::Active, NodeState::Revoked]
        .into_iter()
        .flat_map(|it| [(it, message.to_stored()), (it, bare.clone())])
    {
        let node = RosterNode {
            name: "api-0".to_owned(),
            did,
            state,
            since: 1,
            certificate,
            checkpoint: None,
        };
        let nodes = vec![node];
        fs::write(
            &roster,
            Roster { fleet: key.public(), number: 1, time: 1, nodes, erasures: Vec::new() }
                .sign(&key),
        )
        .unwrap();
        fs::write(&proof, file).unwrap();
        let [first, second] =
            [[&shop.node.did, &fleet], [&fleet, &shop.node.did]].map(|[first, second]| {
                let output = shop
                    .home
                    .cmtp(["verify", &proof, "--pin", first, "--pin", second, "--roster", &roster]);
                (output.status.code(), output.both())
            });
        assert_eq!(first, second);
        assert!(state == NodeState::Active || first.0 == Some(5), "{first:?}");
    }
}
