//! The evidence that a door adds to its proofs in the background.

use std::fs;
use std::path::Path;

use cmtp_spec::limits;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::{Site, Witness, until};
use cmtp_tests::{OutputExt, assert_has, files, signal};

use super::scene::{ORDER, Shop, wait_for_file};
use crate::api::client::Call;

fn wait_for_log(door: &ApiDoor, text: &str) {
    until(text, || door.log().contains(text).then_some(()));
}

#[test]
fn a_minute_of_proofs_takes_one_request() {
    let shop = Shop::new(|_| String::new());
    let earlier = shop.order(&shop.door(&[]));
    let mut door = shop.door(&["--tsa", &shop.authority.url()]);
    wait_for_file(&format!("{earlier}.stamp"));
    let proofs: Vec<_> = (0..5).map(|_| shop.order(&door)).collect();
    // A stop does not wait for the minute's end.
    door.stop();
    assert_eq!(shop.authority.requests().len(), 2);
    proofs.iter().chain([&earlier]).for_each(|proof| _ = shop.verify_stamp(proof).succeeded());
    assert_eq!(shop.home.cmtp(["proofs", "--last"]).succeeded().out().trim(), proofs[4]);

    shop.door(&["--tsa", &shop.authority.url()]).stop();
    assert_eq!(shop.authority.requests().len(), 2);
}

#[test]
fn calls_pass_while_the_authority_fails() {
    // [TSP-8]
    let shop = Shop::new(|_| String::new());
    shop.authority.set_mode("other-nonce");
    let door = shop.door(&["--tsa", &shop.authority.url()]);
    let first = shop.order(&door);
    wait_for_log(&door, "another nonce");
    assert_has(&door.log(), &["for a timestamp, and the door retries"]);
    assert!(!Path::new(&format!("{first}.stamp")).exists());
    shop.authority.set_mode("tsa");
    wait_for_file(&format!("{first}.stamp"));
    drop(door);

    shop.authority.set_mode("silent");
    let (asked, door) =
        (shop.authority.requests().len(), shop.door(&["--tsa", &shop.authority.url()]));
    shop.order(&door);
    until("the door asks", || (shop.authority.requests().len() > asked).then_some(()));
    shop.order(&door);
    // The request is still open, so the call has not waited for it.
    assert!(!door.log().contains("timestamp"), "{}", door.log());
}

#[test]
fn stamps_count_towards_keep_max_and_go_with_their_proofs() {
    let shop = Shop::new(|_| String::new());
    let options = ["--keep-max", "1MB", "--tsa", &shop.authority.url()];
    let mut door = shop.door(&options);
    (0..200).for_each(|_| drop(shop.order(&door)));
    door.stop();
    let door = shop.door(&options);
    (0..100).for_each(|_| drop(shop.order(&door)));
    until("the directory is within its limit", || {
        let (stamps, proofs) = (files(&door.proofs, &["stamp"]), files(&door.proofs, &["cmtp"]));
        let is_paired = stamps.iter().all(|it| it.with_extension("").exists());
        (is_paired && !stamps.is_empty() && (stamps.len() + proofs.len()) * 4096 <= 1_000_000)
            .then_some(())
    });
}

#[test]
fn a_proof_gets_its_cosignature_or_a_warning() {
    let (shop, mut witness, policy) = Shop::witnessed(|_| String::new());
    let is_witnessed =
        |proof: &str| shop.verify(proof, &["--witnesses", &policy]).status.success().then_some(());
    let time_of = |proof: &str| fs::metadata(proof).unwrap().modified().unwrap();
    let earlier = shop.order(&shop.door(&[]));
    // The next door restores the proofs of the one that was killed.
    let written = time_of(&earlier);
    let mut door = shop.door(&["--witnesses", &policy]);
    until("an earlier proof is witnessed", || is_witnessed(&earlier));
    assert_eq!(time_of(&earlier), written);

    witness.kill();
    let late = shop.order(&door);
    wait_for_log(&door, "overdue: the proof of");
    assert_has(&door.log(), &["witnesses have not cosigned"]);
    assert_has(&shop.verify(&late, &["--witnesses", &policy]).exited(5).out(), &["(R1)"]);
    witness.restart();
    until("the proof is witnessed", || is_witnessed(&late));

    // The door's log of recent proofs has the one without the cosignature.
    signal(door.id(), "KILL");
    door.wait();
    drop(shop.door(&[]));
    is_witnessed(&late).unwrap();
}

#[test]
fn a_shared_door_serves_witnessed_proofs() {
    let (shop, _witness, policy) = Shop::witnessed(|_| String::new());
    let state = DoorState::new("shop");
    let key = state.add_key("ada", &[]);
    let door = state.start_process(&shop.node, &["--plain", "--witnesses", &policy]);
    let get = |path: &str| Call::new(&format!("GET {path}")).header("x-api-key", &key).to(&door);
    let (link, file) = (get("/").header("cmtp-proof").to_owned(), shop.path("download.cmtp"));
    until("the download is witnessed", || {
        fs::write(&file, get(&link).body).unwrap();
        shop.verify(&file, &["--witnesses", &policy]).status.success().then_some(())
    });
    let rejection = get(&format!("{link}?format=asice"));
    assert!(rejection.status() == 501 && rejection.text().contains("cmtp export"), "{rejection}");
}

#[test]
fn a_door_exports_the_chosen_calls_at_once_and_warns_if_the_node_does_not_sign() {
    let mut shop = Shop::new(|it| it.timestamp_table() + &it.export_table("bank"));
    let options = ["--export", "0xS:shop:orders"];
    let door = shop.door(&options);
    let other = door.proof(Call::new("GET /menu").to(&door).id());
    let container = shop.order(&door) + ".asice";
    wait_for_file(&container);
    assert_eq!(shop.open_container(&container, "order")["predicate"]["path"], "/orders");
    assert_eq!(fs::read_to_string(shop.path("order/sent-by-caller.json")).unwrap(), ORDER);
    assert!(!other.with_extension("cmtp.asice").exists());
    drop(door);

    shop.reconfigure("bank.key", "lost.key");
    let door = shop.door(&options);
    shop.order(&door);
    wait_for_log(&door, "has no signed export");
}

#[test]
fn after_a_declared_theft_a_door_uses_the_proof_under_the_mark() {
    // [RCP-16]
    let (shop, _witness, policy) = Shop::witnessed(|it| it.export_table("bank"));
    let mut door = shop.door(&[]);
    let [proof, proved] = [(); 2].map(|()| shop.order(&door));
    door.stop();
    until("the witness has cosigned", || {
        shop.at_node("prove", &proved, &[]).succeeded();
        shop.verify(&proved, &["--witnesses", &policy]).status.success().then_some(())
    });
    shop.declare_stolen();
    shop.at_node("prove", &proved, &[]).succeeded();
    shop.verify(&proof, &[]).exited(5);

    let _door = shop.door(&["--witnesses", &policy, "--export", "0xS:shop:**"]);
    for file in [proof, proved] {
        wait_for_file(&format!("{file}.asice"));
        until("it is authentic", || {
            shop.verify(&file, &["--witnesses", &policy]).status.success().then_some(())
        });
    }
}

#[test]
fn old_proofs_are_not_removed_to_stamp_them_and_no_attachment_outlives_its_proof() {
    let shop = Shop::new(|_| String::new());
    let mut door = shop.door(&[]);
    let proofs: Vec<_> = (0..200).map(|_| shop.order(&door)).collect();
    door.stop();
    let mut door = shop.door(&["--keep-max", "1MB", "--tsa", &shop.authority.url()]);
    until("some have a timestamp", || files(&door.proofs, &["stamp"]).pop());
    door.stop();
    assert_has(&door.log(), &["older proofs get no timestamp, because --keep-max has no room"]);
    assert_eq!(files(&door.proofs, &["cmtp"]).len(), 200);

    let door = shop.door(&["--keep-max", "1MB"]);
    proofs.iter().for_each(|it| fs::write(format!("{it}.asice"), "").unwrap());
    (0..100).for_each(|_| drop(shop.order(&door)));
    let exports = files(&door.proofs, &["asice"]);
    assert!(exports.len() < 200 && exports.iter().all(|it| it.with_extension("").exists()));
}

#[test]
fn a_door_waits_when_the_node_limits_its_exports() {
    let shop = Shop::new(|it| it.export_table("bank"));
    let mut door = shop.door(&[]);
    (0..2 * limits::EXPORTS_MAX + 100).for_each(|_| drop(shop.order(&door)));
    door.stop();
    let door = shop.door(&["--export", "0xS:shop:**"]);
    wait_for_log(&door, "exports a minute");
    let data = shop.node.data().to_str().unwrap();
    let rejected = || {
        shop.home.cmtp(["audit", "search", data, "--json"]).out().matches("\"status\":429").count()
    };
    until("the journal has a rejection", || (rejected() > 0).then_some(()));
    // One batch, or two if a new minute has begun.
    assert!(rejected() <= 32);
}

#[test]
fn a_door_keeps_cosignatures_that_do_not_meet_its_policy() {
    let site = Site::new();
    let (first, mut second) = (Witness::start(&site.logs()), Witness::start(&site.logs()));
    second.kill();
    let shop = Shop::at(site, &[&first, &second], |_| String::new());
    let [one, both] = ["one.policy", "both.policy"].map(|it| shop.path(it));
    fs::write(&one, format!("witness a {}\nquorum a\n", first.key)).unwrap();
    fs::write(
        &both,
        format!("witness a {}\nwitness b {}\ngroup ab all a b\nquorum ab\n", first.key, second.key),
    )
    .unwrap();
    let door = shop.door(&["--witnesses", &both]);
    let proof = shop.order(&door);
    let meets =
        |policy: &str| shop.verify(&proof, &["--witnesses", policy]).status.success().then_some(());
    until("the first witness has cosigned", || meets(&one));
    let stored = cmtp_codec::Unverified::from_stored(fs::read(&proof).unwrap()).unwrap();
    second.restart();
    until("both have cosigned", || meets(&both));
    assert_eq!(
        fs::read(proof + ".tlog-proof").unwrap(),
        stored.into_untrusted().seal.proof.unwrap()
    );
}
