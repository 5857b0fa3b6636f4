//! Cosigned proofs, witnesses, erasure and key rotation in a cluster.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cmtp_tests::cluster::{Cluster, fails, succeeds};
use cmtp_tests::load::{Receipt, entries};
use cmtp_tests::witness::{Witness, until};
use cmtp_tests::{Home, Node, OutputExt, Volume, text};
use tokio::task::block_in_place;

use crate::cluster::faults::keep_receipts;
use crate::cluster::{CONFIG, User, assert_sound, on_volumes, send};
use crate::erase::{CANARY, grep, is_gone, known};

#[test]
fn a_proof_shows_that_a_majority_has_the_response() {
    // [CLU-14] [CLU-26] [CLU-27] [CLU-29]
    let mut cluster = Cluster::start(CONFIG, 3);
    let (user, policy, saved) =
        (User::new(cluster.any()), cluster.file("policy"), cluster.file("saved"));
    let denied = user.call(&cluster.url("0xC:status"), &[]);
    assert!(denied.err().contains("only the operator"), "{denied:?}");
    let majority = user.body(&cluster.url("0xC:witnesses"), &[]) + "\n";

    let away = cluster.followers()[0];
    cluster[away].kill();
    fs::write(&policy, &majority).unwrap();
    let (policy_path, saved) = (policy.to_str().unwrap(), saved.to_str().unwrap());
    let options =
        ["--data", "blue", "--receipt", "witnessed", "--witnesses", policy_path, "--save", saved];
    user.body(&cluster.url("0xSW:0x001:color"), &options);
    // [AUD-1] A reader written from the specification accepts the entries of a cluster.
    cluster[away].read_by_peer();
    let did = cluster.did.clone();
    cluster.ids().into_iter().for_each(|id| cluster[id].kill());

    let verify = || {
        Home::empty().cmtp([
            "verify",
            saved,
            "--pin",
            &did,
            "--witnesses",
            policy_path,
            "--by",
            &user.home.did,
            "--asked",
            "0xSW:0x001:color",
            "--data",
            "blue",
        ])
    };
    assert_eq!(verify().status.code(), Some(0), "{:?}", verify());
    fs::write(&policy, majority.replace("majority 2", "majority 3")).unwrap();
    assert_eq!(verify().status.code(), Some(5), "{:?}", verify());
}

#[test]
fn a_member_that_is_behind_the_witnesses_catches_up() {
    // [CLU-14] [LOG-23]
    let mut cluster = Cluster::start(CONFIG, 3);
    let mut witness = Witness::start(&succeeds(&cluster[1], &["did", "--log", "0"]));
    let config = cluster.file("witnessed.toml");
    fs::write(&config, format!("{CONFIG}{}", witness.table())).unwrap();
    cluster.command(&["cluster", "apply", "--yes", "--config", config.to_str().unwrap()]);
    let (user, policy, late) =
        (User::new(cluster.any()), cluster.file("policy"), cluster.followers()[0]);
    fs::write(&policy, format!("witness outside {}\nquorum outside\n", witness.key)).unwrap();
    let witnessed = ["--receipt", "witnessed", "--witnesses", policy.to_str().unwrap()];

    cluster[late].kill();
    user.body(&cluster.url("0xS:echo"), &witnessed);
    cluster[late].restart();
    cluster.command(&["cluster", "transfer", &late.to_string()]);
    user.body(&cluster.url("0xSW:0x001:color"), &[&witnessed[..], &["--data", "blue"]].concat());

    // A failover does not need the witness.
    witness.kill();
    let leader = cluster.leader();
    cluster[leader].kill();
    user.body(&cluster.url("0xSW:0x001:color"), &["--data", "green"]);
    assert_sound(&cluster, &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasures_and_rotations_reach_a_member_that_was_away() {
    // [CLU-15] [CLU-17] [CLU-18]
    let mut cluster = block_in_place(|| Cluster::start(CONFIG, 3));
    let (caller, root) = (cluster.caller(), cluster.root());
    let secret = Receipt::of(&send(&caller, "0xSW:0x001:secret", CANARY).await);
    cluster.command(&["cluster", "check"]);
    let away = cluster.followers()[0];
    cluster[away].kill();
    let keys = known(&cluster[away], &secret.seal);

    let mut files = Vec::new();
    for rotation in [&["keys", "rotate"][..], &["keys", "rotate", "--now", "--use", "layer"]] {
        cluster.command(&[rotation, &["--root", &root]].concat());
        let answer = send(&caller, "0xSW:0x001:color", rotation.last().unwrap()).await;
        files.push(cluster.file(&format!("receipt-{}", files.len())));
        fs::write(files.last().unwrap(), answer.to_saved().to_stored()).unwrap();
    }
    let erase = ["erase", "--forget", &secret.seal, "--yes", "--root", &root];
    // A paused member causes an election, or is reported as unconfirmed too.
    until("only the absent member has not confirmed", || {
        let error = fails(cluster.any(), &erase);
        eprint!("{error}");
        error.contains(&format!("not confirmed by member {away};")).then_some(())
    });

    // The member that returns gets the keys with the journal. The new one never gets the erased key.
    // A crash interrupts the first attempt.
    let length = entries(&cluster[away]).len();
    cluster[away].restart();
    until("the catch-up has begun", || (entries(&cluster[away]).len() > length).then_some(()));
    cluster[away].kill();
    cluster[away].restart();
    cluster.add(&cluster.file("new"));
    cluster.command(&erase);
    cluster.command(&["cluster", "transfer", &away.to_string()]);
    assert_eq!(send(&caller, "0xS:0x001:secret", "").await.status().0, 410);
    assert_eq!(text(&send(&caller, "0xS:0x001:color", "").await.body().unwrap()), "layer");
    cluster.command(&["cluster", "check"]);
    let list = |member: &Node| succeeds(member, &["keys", "list", "--json"]);
    for id in cluster.ids() {
        is_gone(&cluster[id], &keys, "forgotten");
        assert_eq!(list(&cluster[id]), list(&cluster[1]), "member {id}");
    }
    assert_sound(&cluster, &files);
}

#[test]
fn no_client_sees_a_rotation_that_its_leader_could_not_commit() {
    // [CLU-18]
    let mut cluster = Cluster::start(CONFIG, 3);
    let (user, root) = (User::new(cluster.any()), cluster.root());
    let list = |member: &Node| succeeds(member, &["keys", "list", "--json"]);
    let has_new_keys =
        |member: &Node| !grep(&member.data().join("cluster"), b"online-keys-v0").is_empty();
    // The command must reach the leader before that notices its loss, which can take several tries.
    let (leader, followers, before) = loop {
        let (leader, followers) = (cluster.leader(), cluster.followers());
        let before = list(&cluster[leader]);
        user.body(&cluster[leader].url("0xS:echo"), &["--receipt", "proof"]);
        followers.iter().for_each(|id| cluster[*id].kill());
        fails(&cluster[leader], &["keys", "rotate", "--root", &root]);
        if has_new_keys(&cluster[leader]) {
            break (leader, followers, before);
        }
        followers.iter().for_each(|id| cluster[*id].restart());
    };
    assert_eq!(list(&cluster[leader]), before);
    cluster[leader].kill();
    followers.iter().for_each(|id| cluster[*id].restart());
    user.body(&cluster.url("0xSW:0x001:color"), &["--data", "blue"]);
    cluster[leader].restart();
    cluster.command(&["cluster", "transfer", &leader.to_string()]);
    assert_eq!(user.body(&cluster[leader].url("0xS:0x001:color"), &[]), "blue");
    assert_eq!(list(&cluster[leader]), before);
    until("the uncommitted keys are overwritten", || {
        (!has_new_keys(&cluster[leader])).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_rotation_invalidates_no_receipt() {
    // [CLU-18] [NKY-14]
    let (volumes, cluster) = block_in_place(on_volumes);
    let (caller, stop) = (Arc::new(cluster.caller()), Arc::new(AtomicBool::new(false)));
    let keeper =
        tokio::spawn(keep_receipts(Arc::clone(&caller), cluster.file(""), Arc::clone(&stop)));
    block_in_place(|| {
        until("the load has begun", || cluster.file("receipt-1").is_file().then_some(()));
        let frozen = volumes.each_ref().map(Volume::freeze);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                cluster.command(&[
                    "keys",
                    "rotate",
                    "--now",
                    "--use",
                    "layer",
                    "--root",
                    &cluster.root(),
                ])
            });
            std::thread::sleep(Duration::from_secs(3));
            drop(frozen);
        });
    });
    assert!(send(&caller, "0xSW:0x001:color", "blue").await.is_success());
    stop.store(true, Ordering::Relaxed);
    let files = keeper.await.unwrap().1;
    cluster.command(&["cluster", "check"]);
    assert_sound(&cluster, &files);
}
