//! A stalled disk, a full disk and a crash.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use cmtp_tests::http::get;
use cmtp_tests::witness::until;
use cmtp_tests::{KillPoint, OutputExt, Volume, reserve_port};

use super::proof::Proof;
use super::slow_disk::{SlowDisk, wal_files};
use super::{CONFIG, MEBIBYTE, Public, download, start, until_in_group};

/// The commit that a fault hits. The first ones have single segments.
const NTH: usize = 5;
/// More than [`NTH`] groups, and than the free space in a log of the full disk.
const SIZE: usize = 5 * MEBIBYTE;

#[track_caller]
fn assert_all_closed(public: &Public) {
    let check = public.scene.node.cmtpd(&["journal", "check", "--json"]).succeeded().json();
    assert_eq!(check["open"], 0, "{check}");
    public.scene.audit();
}

#[test]
fn no_byte_of_a_group_reaches_the_client_before_its_sync() {
    // [JRN-1]
    let port = reserve_port();
    let public = Public::new(&format!("[http]\nlisten = \"127.0.0.1:{port}\"\n"));
    let door = public.scene.door(&[]);
    for door in [&public.door, &door] {
        until_in_group("the stall", || {
            // The entries of a first call, such as a policy, must not count as syncs.
            download(&public, door, "GET /first", MEBIBYTE);
            let disk = SlowDisk::attach(&public.scene.node, NTH, Duration::from_secs(600));
            let mut download = start(&public, door, "GET /file", SIZE);
            let id = download.id.clone();
            let received = Arc::clone(&download.received);
            let client = thread::spawn(move || download.finish());
            // That takes seconds, in which the client gets all that the node has sent.
            until("the node reports the stall", || {
                let health = String::from_utf8(get(port, "/healthz").unwrap().1).unwrap();
                health.contains("stalled").then_some(())
            });
            let received = received.load(Ordering::SeqCst);
            drop(disk);
            assert_eq!(client.join().unwrap(), SIZE);

            let proof = Proof::of(door, &public.scene.node.did, &id);
            proof.assert_complete(SIZE);
            let stalled = &proof.commits[NTH - 1];
            let durable = proof.bytes_before(stalled.layers.start);
            assert!(received <= durable, "the client had {received} of {durable} durable bytes");
            // Durable segments do not wait for the next sync.
            stalled.is_group() && received == durable
        });
    }
    public.scene.audit();
}

#[test]
fn a_crash_in_a_group_loses_no_byte_that_the_client_got() {
    // [JRN-1] [JRN-6]
    let mut public = Public::new("");
    for line in ["GET /file", "POST /report"] {
        for call in ["pwrite64,pwritev", "fdatasync"] {
            until_in_group(&format!("a kill at {call}"), || {
                let node = &public.scene.node;
                let kill = KillPoint::arm(node.id(), call, NTH as u32, &wal_files(node));
                let mut download = start(&public, &public.door, line, SIZE);
                let received = download.finish();
                assert!(received < SIZE);
                kill.wait();
                public.scene.node.kill();
                public.scene.node.restart();

                let proof = Proof::of(&public.door, &public.scene.node.did, &download.id);
                proof.assert_cut("", received);
                if line.starts_with("POST") {
                    public.scene.assert_outcome_unknown(&download.id);
                }
                proof.ends_in_group()
            });
        }
    }
    assert_all_closed(&public);
}

#[test]
fn a_group_that_does_not_fit_on_the_disk_is_not_sent() {
    // [JRN-1] [JRN-4]
    until_in_group("the full disk", || {
        let volume = Volume::new(48);
        let config = format!("{CONFIG}[journal]\nsegment-bytes = {}\n", 4 * MEBIBYTE);
        let mut public = Public::with_config(&config, Some(volume.path()));
        let ballast = volume.fill();
        let mut cut = start(&public, &public.door, "GET /file", SIZE);
        let received = cut.finish();
        assert!(received < SIZE);
        cut.await_upstream();
        assert_eq!(public.send(&public.call("GET /small")).status(), 507);

        drop(ballast);
        until("the node notices the free space", || {
            (public.send(&public.call("GET /small")).status() == 200).then_some(())
        });
        download(&public, &public.door, "GET /file", SIZE);
        // The next start closes the stream.
        public.scene.node.kill();
        public.scene.node.restart();
        let proof = Proof::of(&public.door, &public.scene.node.did, &cut.id);
        proof.assert_cut("", received);
        assert_all_closed(&public);
        proof.ends_in_group()
    });
}
