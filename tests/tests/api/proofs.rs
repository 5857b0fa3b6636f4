//! The door's store of proofs. The tests with a `Volume` need root.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, SystemTime};

use cmtp_tests::door::ApiDoor;
use cmtp_tests::{Volume, signal};

use super::client::Call;
use super::departures::arrived_id;
use super::message::PATIENCE;
use super::scene::{SHOP, Scene};

/// Uploads `bytes`, and returns the id of the exchange, whose proof must exist by then.
#[track_caller]
fn upload(door: &ApiDoor, bytes: usize) -> String {
    let response = Call::new("PUT /a").body(vec![b'x'; bytes]).to(door);
    assert!(response.status() == 200 && response.values("cmtp-proof").is_empty(), "{response}");
    assert!(door.proof(response.id()).exists());
    response.id().to_owned()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn backdate(path: &Path, hours: u64) {
    let time = SystemTime::now() - Duration::from_secs(hours * 3600);
    File::open(path).unwrap().set_modified(time).unwrap();
}

#[test]
fn only_the_oldest_proofs_are_removed() {
    let scene = Scene::new(SHOP);
    let mut door = scene.door(&[]);
    assert_eq!(door.proofs, scene.home.file("proofs/shop"));
    // A large proof is written in another way than a small one.
    let [expired, recent] = [300_000, 1].map(|bytes| door.proof(&upload(&door, bytes)));
    assert_eq!([&door.proofs, &expired, &recent].map(|it| mode(it)), [0o700, 0o600, 0o600]);
    assert!(door.stop().success());
    let foreign = ["notes.txt", "saved.cmtp", "saved.cmtp.part"].map(|it| door.proofs.join(it));
    for path in &foreign {
        fs::write(path, vec![0; 400_000]).unwrap();
        backdate(path, 1000);
    }
    backdate(&expired, 25);
    backdate(&recent, 23);

    let door = scene.door(&["--keep-for", "1d", "--keep-max", "1MB"]);
    assert!(!expired.exists() && recent.exists());
    assert!(door.log().contains("removed the oldest proof"), "{}", door.log());
    let ids = [220_000; 6].map(|bytes| upload(&door, bytes));
    assert_eq!(ids.map(|id| door.proof(&id).exists()), [false, false, true, true, true, true]);
    assert!(!recent.exists() && foreign.iter().all(|path| path.exists()));

    // One proof may use a quarter of the space.
    scene.upstream.take();
    scene.rejects(&door, &Call::new("PUT /a").body(vec![0; 260_000]), 413);
    let body = vec![0; 260_000];
    let response = scene.exchange(&door, Call::new("GET /a"), |it| it.respond(200, &[], &body));
    assert!(response.header("cmtp-proof") == "lost" && response.body == body);
    assert!(!door.proof(response.id()).exists());
}

#[test]
fn two_doors_share_a_directory() {
    let scene = Scene::new(SHOP);
    let first = scene.door(&[]);
    let mut stream = scene.stream(&first, "GET /feed");
    let mut ids = vec![upload(&first, 1)];
    stream.pass("data: 1\n\n");
    let mut second = scene.door(&[]);
    ids.extend([&first, &second, &first, &second].map(|door| upload(door, 1)));
    assert!(second.stop().success());
    stream.pass("");
    ids.extend([stream.id, upload(&first, 1)]);
    scene.verify(ids.iter().map(|id| second.proof(id)));
}

#[test]
fn a_proof_is_never_written_under_its_final_name() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    for bytes in [1, 300_000] {
        let mut earlier = None;
        let response = scene.exchange(&door, Call::new("POST /a"), |held| {
            // Its reader would see whatever the door writes to a file with this name.
            earlier = Some(File::create_new(door.proof(&arrived_id(&scene))).unwrap());
            held.respond(200, &[], &vec![b'x'; bytes]);
        });
        assert_eq!(earlier.unwrap().metadata().unwrap().len(), 0);
        scene.verify([door.proof(response.id())]);
    }
}

#[test]
fn nothing_is_sent_while_the_disk_is_full() {
    let (volume, scene) = (Volume::new(16), Scene::new(SHOP));
    let door = scene.door(&["--keep", volume.path().to_str().unwrap()]);
    let (body, mut ballast) = (vec![b'x'; 100_000], None);
    let response = scene.exchange(&door, Call::new("POST /a"), |held| {
        ballast = Some(volume.fill());
        // A success could become a stream on a slow machine, and a stream's head leaves early.
        held.respond(409, &[], &body);
    });
    scene.upstream.take_one();
    assert!(response.header("cmtp-proof") == "lost" && response.body == body);
    assert!(!door.proof(response.id()).exists());
    assert!(door.log().contains(&format!("the proof of {} is lost", response.id())));
    for line in ["GET /a", "POST /a"] {
        assert!(scene.rejects(&door, &Call::new(line), 507).text().contains("the disk is full"));
    }
    drop(ballast);
    scene.verify([door.proof(&upload(&door, body.len()))]);
}

#[test]
fn acknowledged_proofs_survive_a_kill_and_a_power_cut() {
    let (volume, scene) = (Volume::new(32), Scene::new(SHOP));
    let start =
        |volume: &Volume| scene.door(&["--keep", volume.path().join("a/b").to_str().unwrap()]);
    let door = start(&volume);
    // Its sync would also flush the small proofs, so the large one comes first.
    let mut ids = vec![upload(&door, 300_000)];
    let (sender, acknowledged) = mpsc::channel();
    let writers = [(); 4].map(|()| {
        let (sender, address) = (sender.clone(), door.address.clone());
        thread::spawn(move || {
            while let Ok(response) = Call::new("POST /a").try_to(&address) {
                sender.send(response.id().to_owned()).unwrap();
            }
        })
    });
    ids.extend((0..30).map(|_| acknowledged.recv_timeout(PATIENCE.unwrap()).unwrap()));
    assert!(writers.iter().all(|writer| !writer.is_finished()));
    signal(door.id(), "KILL");
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    ids.extend(acknowledged.try_iter());
    drop(door);

    // A copy of the device lacks the data that is only cached in memory.
    let cut = volume.copy();
    cut.mount();
    for volume in [&volume, &cut] {
        let door = start(volume);
        scene.verify(ids.iter().map(|id| door.proof(id)));
    }
}

#[test]
fn without_a_limit_no_proof_is_removed_and_a_large_store_gets_a_warning() {
    let scene = Scene::new(SHOP);
    let mut door = scene.door(&["--keep-for", "365d"]);
    let [old, large] = [1, 2].map(|bytes| door.proof(&upload(&door, bytes)));
    assert!(door.stop().success());
    // The file is sparse.
    File::options().write(true).open(&large).unwrap().set_len(2 << 30).unwrap();
    backdate(&old, 40 * 24);
    for (options, is_warned) in [(&[][..], true), (&["--keep-for", "365d"], false)] {
        let mut door = scene.door(options);
        upload(&door, 1);
        assert!(old.exists() && large.exists(), "{options:?}");
        assert_eq!(door.log().contains("take 2 GiB"), is_warned, "{}", door.log());
        assert!(door.stop().success());
    }
}
