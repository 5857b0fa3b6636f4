//! Kills, a change of leader and a full disk. The API gets no byte that the journal lacks.

use std::fs;

use cmtp_spec::Step;
use cmtp_tests::cluster::Cluster;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, Volume, signal, stdout_of};

use super::scene::{Api, Duplex, Entrance, assert_unknown, bytes_of, chunked, pattern};

#[test]
fn a_kill_at_any_point_leaves_all_passed_bytes_in_the_journal() {
    // [DUP-7] [DUP-8] [DUP-13] [JRN-6]
    let rounds = std::env::var("CMTP_ROUNDS").map_or(6, |it| it.parse().unwrap());
    let mut duplex =
        Duplex::new("store-max = \"all\"\nreads = [\"/search\"]\nupload-max = 99000000");
    let (body, listener, mut seed) = (pattern(12_000_000), duplex.listener(), 65_u64);
    for round in 0..rounds {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let door = (round % 2 == 1).then(|| duplex.own_door());
        let entrance = door.as_ref().unwrap_or(&listener);
        let (is_read, is_chunked) = (round % 6 == 4, round % 4 >= 2);
        let call = entrance
            .call(if is_read { "POST /search" } else { "PUT /file" })
            .header("content-type", "text/csv");
        let client = entrance.send(&match is_chunked {
            true => call.header("transfer-encoding", "chunked"),
            false => call.header("content-length", &(body.len() + 1).to_string()),
        });
        client.write_later(if is_chunked { chunked(&body) } else { body.clone() });
        let (request, mut api) = duplex.api.accept();
        let (node, point) = (duplex.node.id(), (seed >> 40) as usize % 3_000_000);
        let (sender, reached) = std::sync::mpsc::channel();
        let reading = std::thread::spawn(move || {
            let start = api.read(point);
            sender.send(()).unwrap();
            let (rest, is_reset) = api.rest();
            ([start, rest].concat(), is_reset)
        });
        reached.recv().unwrap();
        signal(node, "KILL");
        duplex.node.kill();
        let (arrived, is_reset) = reading.join().unwrap();
        assert!(is_reset, "round {round}");
        drop(door);
        duplex.node.restart();

        let layers = duplex.journalled(request.id());
        let journalled = bytes_of(&layers, Step::INPUT);
        let arrived = if is_chunked { unchunked(&arrived) } else { arrived };
        assert!(journalled.starts_with(&arrived) && body.starts_with(&journalled), "round {round}");
        assert_eq!(
            (layers.last().unwrap().step, layers.last().unwrap().status.0),
            (Step::SERVE, 500)
        );
        if !is_read {
            assert_unknown(&layers, "interrupted");
        }
        duplex.api.assert_unused();
    }
    duplex.audit();
}

/// Returns the bytes of a chunked body that has no end.
fn unchunked(mut rest: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let length = usize::from_str_radix(str::from_utf8(&rest[..end - 1]).unwrap(), 16).unwrap();
        assert_ne!(length, 0, "the cut body looks whole");
        body.extend(rest[end + 1..].iter().take(length));
        rest = rest.get(end + 3 + length..).unwrap_or_default();
    }
    body
}

#[test]
fn a_door_keeps_the_sealed_part_of_a_call_and_sends_it_only_once() {
    // [DUP-13] [DUP-19]
    let mut duplex = Duplex::new("");
    let entrance = duplex.own_door();
    let mut conversation = duplex.api.converse(&entrance);
    conversation.exchange();
    let mut client = entrance.upload(Some(9_000_000));
    client.write(pattern(50_000));
    let (request, mut api) = duplex.api.accept();
    api.read(50_000);
    duplex.node.kill();
    duplex.node.restart();

    let response = client.response();
    assert_eq!((response.status(), &response.problem()["outcome-unknown"]), (500, &true.into()));
    let head = conversation.assert_cut();
    duplex.api.assert_unused();
    assert_unknown(&duplex.journalled(request.id()), "interrupted");
    assert_unknown(&duplex.journalled(head.id()), "interrupted");
    for id in [response.id(), head.id()] {
        let part = entrance.door.proof(id).with_extension("cmtp.part");
        let output = duplex
            .home
            .command()
            .args(["verify", "--pin", &duplex.node.did])
            .arg(part)
            .output()
            .unwrap();
        assert!((output.out() + &output.err()).contains("layers"), "{output:?}");
    }
}

#[test]
fn a_cluster_passes_duplex_calls_and_a_new_leader_closes_them() {
    let (api, home) = (Api::new(), Home::new());
    let mut cluster = Cluster::start(&api.config("", 0, ""), 3);
    assert_eq!(cluster.status()["level"], 6);
    let token = cluster.any().grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let mut command = home.command();
    command.args([
        "door",
        &cluster.url(""),
        "--token",
        &token,
        "--for",
        "shop",
        "--write",
        "0xS:shop:**",
    ]);
    let entrance = Entrance { door: ApiDoor::spawn(&mut command), key: None, state: None };
    let mut conversation = api.converse(&entrance);
    conversation.exchange();
    let mut client = entrance.upload(Some(9_000_000));
    client.write(pattern(50_000));
    let (_, mut upload) = api.accept();
    upload.read(50_000);

    let leader = cluster.leader();
    cluster[leader].kill();
    assert!(upload.rest().1);
    assert_eq!(client.response().problem()["outcome-unknown"], true);
    let head = conversation.assert_cut();
    api.converse(&entrance).exchange();
    let survivor = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let saved = ApiDoor::in_node(&cluster[survivor], 0, home.file("")).proof(head.id());
    let replay = cmtp_codec::Unverified::from_stored(fs::read(saved).unwrap()).unwrap();
    let replay = replay.verify(Some(&cluster.did.parse().unwrap())).unwrap();
    let layers: Vec<_> = replay.message.links.iter().filter_map(|it| it.layer().cloned()).collect();
    assert_eq!(bytes_of(&layers, Step::INPUT), b"ping");
    assert_unknown(&layers, "interrupted");
    stdout_of(
        home.command()
            .args(["audit", "verify", "--pin", &cluster.did])
            .arg(cluster[survivor].data()),
    );
}

#[test]
fn a_full_disk_ends_the_call() {
    // [DUP-7] [JRN-4]
    let volume = Volume::new(32);
    let duplex = Duplex::with(
        "store-max = \"all\"",
        "[journal]\nsegment-bytes = 1048576",
        Some(volume.path()),
        &[],
    );
    let (entrance, body) = (duplex.listener(), pattern(40_000_000));
    let mut client = entrance.upload(Some(body.len()));
    client.write(&body[..50_000]);
    let (request, mut api) = duplex.api.accept();
    api.read(50_000);
    let ballast = volume.fill();
    client.write_later(body[50_000..].to_vec());
    let (rest, is_reset) = api.rest();
    assert!(is_reset && client.response().problem()["outcome-unknown"] == true);

    drop(ballast);
    until("the node recovers", || {
        (crate::api::client::Call::new("GET /.cmtp/healthz").to(&entrance.door).status() == 200)
            .then_some(())
    });
    let layers = duplex.journalled(request.id());
    assert!(bytes_of(&layers, Step::INPUT)[50_000..].starts_with(&rest));
    assert_unknown(&layers, "");
}

#[test]
fn a_write_that_waits_for_the_disk_until_its_deadline_is_never_sent() {
    // [NAT-40]
    let volume = Volume::new(32);
    let journal = "[journal]\nsegment-bytes = 1048576";
    let duplex = Duplex::with("timeout-ms = 500", journal, Some(volume.path()), &[]);
    let entrance = duplex.listener();
    let mut first = entrance.upload(Some(1_000_000));
    first.write(pattern(1_000));
    duplex.api.accept().1.respond(400, "");
    assert_eq!(first.response().status(), 400);

    let frozen = volume.freeze();
    let mut client = entrance.upload(Some(1_000_000));
    client.write(pattern(1_000));
    until("the node reports the stall", || {
        (entrance.call("GET /.cmtp/healthz").to(&entrance.door).status() != 200).then_some(())
    });
    drop(frozen);
    let response = client.response();
    assert_eq!(response.status(), 503, "{response}");
    assert!(response.text().contains("waited for its journal"), "{response}");
    duplex.api.assert_unused();
}
