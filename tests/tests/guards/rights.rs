//! Authorization of the canonical target, with the policies and tokens in force now.

use std::mem;
use std::time::Duration;

use cmtp_client::{Lines, Token};
use cmtp_spec::{Status, Step};
use cmtp_tests::load::entries;
use cmtp_tests::until;

use super::scene::{ALL, Scene, call, follow, forbid, json, next, request, words};

const FROM_START: &[(&str, &str)] = &[("from", "1")];

async fn assert_denied(mut lines: Lines) {
    assert_eq!(next(&mut lines).await, None);
    let ending = lines.finish().await.unwrap();
    assert!(ending.cut_because().is_some_and(|why| why.contains("policies")), "{ending:?}");
}

#[tokio::test]
async fn a_feed_follows_the_policies_in_force() {
    // [EVT-3] [POL-12]
    let scene = Scene::new("").await;
    let (reader, connection) = scene.connect(ALL).await;
    scene.set_policies(&forbid(&reader, "0xS:0x001:later")).await;
    scene.write("0xSW:0x001:patients:bob", &[], "x").await;
    let mut feed = follow(&connection, "0xE:0xS:0x001", FROM_START).await;
    assert_eq!(next(&mut feed).await.unwrap()["changed"], "0xS:0x001:patients:bob");
    scene.set_policies(&forbid(&reader, "0xS:0x001:patients")).await;
    for key in ["patients:ada", "later", "public"] {
        scene.write(&format!("0xSW:0x001:{key}"), &[], "x").await;
    }
    assert_eq!(next(&mut feed).await.unwrap()["changed"], "0xS:0x001:later");
    assert_eq!(next(&mut feed).await.unwrap()["changed"], "0xS:0x001:public");
    scene.set_policies(&forbid(&reader, "0xS:0x001")).await;
    scene.write("0xSW:0x001:public", &[], "y").await;
    assert_denied(feed).await;
}

#[tokio::test]
async fn a_feed_has_the_scope_of_the_token_that_keeps_it_alive() {
    // [EVT-3] [QUI-26]
    // A slow machine needs longer to send the second token before the first expires.
    for seconds in (1..8).map(|power| 1 << power) {
        let scene = Scene::new("").await;
        scene.write("0xSW:0x001:secret", &[], "x").await;
        let (reader, connection) = scene.connect(&format!("{ALL} --ttl {seconds}")).await;
        let mut feed = follow(&connection, "0xE:0xS:0x001", FROM_START).await;
        if next(&mut feed).await.is_none() {
            continue;
        }
        let narrow = words("--read 0xE:0xS:0x001 --read 0xS:0x001 --read 0xS:0x001:public");
        connection
            .show(&Token::new(&scene.node.grant(&reader.did().to_string(), &narrow)).unwrap());
        assert!(connection.targets().await.unwrap().is_success());
        tokio::time::sleep(Duration::from_secs(seconds + 1)).await;
        scene.write("0xSW:0x001:newer-secret", &[], "x").await;
        scene.write("0xSW:0x001:public", &[], "x").await;
        if let Some(change) = next(&mut feed).await {
            return assert_eq!(change["changed"], "0xS:0x001:public");
        }
    }
    panic!("no feed outlived its first token");
}

#[tokio::test]
async fn a_member_loses_its_group_with_the_right_to_write_to_it() {
    // [GRP-1] [POL-12]
    let scene = Scene::new("").await;
    let (member, connection) = scene.connect(ALL).await;
    scene.write("0xEW:orders", &[], "tea").await;
    let mut events = follow(&connection, "0xE:orders", &[("group", "billing")]).await;
    assert_eq!(next(&mut events).await.unwrap()["data"], "tea");
    scene.set_policies(&forbid(&member, "0xE:orders:billing")).await;
    assert_denied(events).await;
}

#[tokio::test]
async fn a_member_that_stopped_reading_gives_up_its_events_when_it_is_denied() {
    // [GRP-1] [GRP-3]
    let scene = Scene::new("").await;
    let (member, connection) = scene.connect(ALL).await;
    scene.write("0xEW:orders", &[], &"x".repeat(4 << 20)).await;
    let mut stalled =
        connection.open(request("0xE:orders", &[("group", "billing")])).await.unwrap();
    assert!(stalled.next().await.unwrap().is_some());
    // The member is blocked once the journal stops growing.
    let mut segments = 0;
    until("the member stalls", async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let now = entries(&scene.node).iter().filter(|it| it["type"] == "segment").count();
        mem::replace(&mut segments, now) == now && now > 0
    })
    .await;
    scene.set_policies(&forbid(&member, "0xE:orders:billing")).await;
    let mut events = follow(&scene.owner, "0xE:orders", &[("group", "billing")]).await;
    assert_eq!(next(&mut events).await.unwrap()["sequence"], 1);
    // The event was not freed by a response timeout.
    assert_denied(Lines::new(stalled)).await;
}

#[tokio::test]
async fn a_publisher_can_not_settle_the_events_of_a_group() {
    // [GRP-1]
    let scene = Scene::new("").await;
    let (_sensor, connection) = scene.connect("--write 0xE:alarms:**").await;
    scene.write("0xEW:alarms:kitchen", &[], "fire").await;
    for verb in ["ack", "nack", "bury", "seek"] {
        let fields = [("verb", verb), ("events", "1"), ("to", "2"), ("delay", "9999")];
        let answer = call(&connection, "0xEW:alarms:kitchen:brigade", &fields).await;
        assert_eq!(answer.status(), Status::FORBIDDEN, "{verb}");
        assert!(answer.detail().unwrap().contains("needs access to 0xE:alarms:kitchen:"));
    }
    let list = json(&call(&scene.owner, "0xE:alarms:kitchen", &[("verb", "groups")]).await);
    assert_eq!(list["groups"], serde_json::json!([]));
}

#[tokio::test]
async fn a_forbid_on_a_name_applies_in_any_letter_case() {
    // [NAM-8]
    let scene = Scene::new("").await;
    let (caller, connection) = scene.connect(ALL).await;
    scene.register("scam.mcom", "0xE:news").await;
    scene.register("detour.mcom", "0xR:SCAM.mcom").await;
    scene.write("0xEW:news", &[], "first").await;
    let mut events = follow(&connection, "0xR:Scam.mcom", FROM_START).await;
    assert_eq!(next(&mut events).await.unwrap()["data"], "first");
    scene.set_policies(&forbid(&caller, "0xR:scam.mcom")).await;
    for target in ["0xR:Scam.mcom", "0xR:scam.MCOM:below", "0xR:detour.mcom"] {
        let answer = call(&connection, target, &[("verb", "groups")]).await;
        assert_eq!(
            (answer.status(), answer.refused_at()),
            (Status::FORBIDDEN, Some(Step::RESOLVE))
        );
    }
    assert_denied(events).await;
}

#[tokio::test]
async fn a_name_does_not_reveal_a_target_that_policies_deny() {
    // [POL-16]
    let scene = Scene::new("[names]\nplan = \"0xS:0x001:merger:acme\"").await;
    let (wide, narrow) = (scene.connect(ALL).await, scene.connect("--read 0xR:**").await);
    let detail = async |caller| call(caller, "0xR:plan", &[]).await.detail().unwrap().to_owned();
    // The operator needs this target to widen the grant.
    assert_eq!(detail(&narrow.1).await, "the token does not cover 0xS:0x001:merger:acme");
    let policies = [&wide.0, &narrow.0].map(|caller| forbid(caller, "0xS:0x001:merger"));
    scene.set_policies(&policies.concat()).await;
    assert_eq!(detail(&narrow.1).await, "the token does not cover the name's target");
    assert!(detail(&wide.1).await.starts_with("policies of this node deny the name's target:"));
}
