//! Groups whose events or writes expire.

use std::fs;

use cmtp_client::Events;
use cmtp_codec::Fqmn;
use cmtp_spec::Opcode;
use cmtp_tests::load::Caller;
use cmtp_tests::{OutputExt, until};

use super::Scene;

/// Checks that the journal alone yields the index that the node has.
fn assert_rebuilds(scene: &mut Scene) {
    let live = scene.index();
    fs::remove_file(scene.node.data().join("index")).unwrap();
    scene.node.restart();
    assert_eq!(scene.index(), live);
    scene.node.restart();
}

#[tokio::test]
async fn an_event_expires_only_once_every_group_has_processed_it() {
    // [RET-3]
    let mut scene = Scene::new("age = \"3h\"");
    // Each row has a channel, the writes that leave its event 2 unprocessed, and the write that ends this.
    let table = [
        ("unread", &["ack -H events:1"][..], "ack -H events:2-3"),
        ("skipped", &["ack -H events:1,3"], "ack -H events:2"),
        ("retried", &["ack -H events:1,3", "nack -H events:2"], "ack -H events:2"),
        ("buried", &["ack -H events:1,3", "bury -H events:2"], "ack -H events:2"),
        ("unused", &["ack -H events:1"], "remove"),
    ];
    let write = |scene: &Scene, group: &str, verb: &str| {
        let said = scene.says(&format!("call ~0xEW:{group} -H verb:{verb}"));
        assert!(said.contains("position"), "{group} {verb}: {said}");
    };
    for (channel, verbs, _) in table {
        (1..=3).for_each(|it| drop(scene.says(&format!("pub ~{channel} {channel}-{it}"))));
        write(&scene, &format!("{channel}:stock"), "ack -H events:1-3");
        verbs.iter().for_each(|verb| write(&scene, &format!("{channel}:billing"), verb));
    }
    scene.at(4);
    let warning = "\"billing\" has not processed event 2 (other such channels: 4)";
    until("the node warns", async || scene.warns_of(warning)).await;
    assert_rebuilds(&mut scene);
    // The sweep after the restart must end before the groups change.
    until("the node warns again", async || scene.warns_of(warning)).await;
    for (channel, _, last) in table {
        let kept = [1, 2, 3].map(|it| scene.has(&format!("{channel}-{it}")));
        assert_eq!(kept, [false, true, true], "{channel}");
        write(&scene, &format!("{channel}:billing"), last);
    }
    scene.at(6);
    until("the warning ends", async || !scene.warns_of("has not processed")).await;
    for (channel, ..) in table {
        scene.loses(&format!("{channel}-3")).await;
    }
    assert_rebuilds(&mut scene);
    scene.is_sound(&[]);
}

#[tokio::test]
async fn an_erased_group_keeps_no_events_and_learns_which_have_expired() {
    // [GRP-10] [RET-4]
    let mut scene = Scene::new("age = \"3h\"");
    (1..=6).for_each(|_| drop(scene.says("pub ~orders old-order")));
    scene.says("call ~0xEW:orders:billing -H verb:ack -H events:1-2,4");
    scene.says("call ~0xEW:orders:stock -H verb:ack -H events:1-6");
    scene.cmtpd("erase --forget --of 0xE:orders:billing --yes");
    scene.at(4);
    scene.loses("old-order").await;

    scene.says("pub ~orders young");
    let url = scene.node.url("orders");
    let member = |group| {
        let arguments = ["sub", &url, "--group", group, "--count", "1", "--token", &scene.token];
        let output = scene.clock.cmtp(&scene.home, &arguments);
        assert_eq!(output.stdout, b"young\n", "{output:?}");
        output.err()
    };
    assert!(member("billing").contains("3 of the events 3 to 6 expired"));
    assert_eq!(member("stock"), "");
    assert_rebuilds(&mut scene);
    let listed = "billing: 0 events left, 0 of them with members, 0 dead letters, 3 expired\n\
                  stock: 0 events left, 0 of them with members, 0 dead letters";
    assert_eq!(scene.says("group list ~orders"), listed);
    scene.is_sound(&[]);
}

#[tokio::test]
async fn a_removed_group_stays_removed_when_its_removal_expires() {
    // [GRP-5] [GRP-11]
    let mut scene = Scene::new("age = \"3h\"");
    (1..=3).for_each(|_| drop(scene.says("pub ~orders order")));
    scene.says("call ~0xEW:orders:billing -H verb:bury -H events:3");
    // The note of an erased write never expires, and would restore its rows.
    let bury = scene.pieces().iter().rposition(|it| it.entry.opcode == Opcode::EW).unwrap();
    scene.cmtpd(&format!("erase --forget {bury} --yes"));
    assert!(
        scene.says("call ~0xEW:orders:billing -H verb:remove -d old-removal").contains("removed")
    );
    scene.at(4);
    scene.loses("old-removal").await;
    assert_rebuilds(&mut scene);
    assert_eq!(scene.says("group remove ~orders billing"), "404");
    scene.is_sound(&[]);
}

#[tokio::test]
async fn a_delay_keeps_its_length_when_the_clock_was_ahead() {
    // [GRP-13]
    let mut scene = Scene::new("");
    for order in ["long", "long", "short"] {
        scene.says(&format!("pub ~orders {order}"));
    }
    let nack = |event, delay| {
        format!("call ~0xEW:orders:billing -H verb:nack -H events:{event} -H delay:{delay}")
    };
    scene.at(24);
    scene.says(&nack(1, 3000));
    scene.says(&nack(3, 1));
    for hours in [0, 1] {
        scene.at(hours);
        scene.says(&nack(2, 30_000));
    }
    scene.at(0);
    for _ in 0..2 {
        let caller = Caller::allowed(&scene.node, &["--read", "0xE:**", "--write", "0xE:**"]);
        let orders = Fqmn::parse("0xE:orders").unwrap();
        let mut events = Events::shared(caller.channel(), orders, "billing", 3);
        assert_eq!(events.next().await.unwrap().unwrap().sequence(), 3);
        scene.node.kill();
        scene.node.restart();
    }
}
