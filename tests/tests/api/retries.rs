//! A streamed write whose origin is sent again.

use std::fs;
use std::time::Duration;

use cmtp_client::{Connection, PreparedRequest, Streaming};
use cmtp_spec::Status;
use cmtp_tests::load::Caller;
use cmtp_tests::{OutputExt, until};
use data_encoding::HEXLOWER;

use super::scene::{SHOP, Scene, request};
use super::upstream::{HOLD, Held};

/// Sends a write, and waits until the caller has `event` as the first part of the response.
async fn open(
    scene: &Scene,
    connection: &Connection,
    event: &str,
) -> (PreparedRequest, Streaming, Held) {
    let write = request("0xSW:shop:chat", &[("http-path", "/chat"), (HOLD, "1")]);
    let write = connection.prepare(write.valid_for(Duration::from_secs(900))).unwrap();
    let mut streaming = connection.open_prepared(&write).await.unwrap();
    let expected = event.to_owned();
    let reading = tokio::spawn(async move {
        loop {
            let chunk = streaming.next().await.unwrap().unwrap();
            if chunk.is_sealed() && chunk.data == expected {
                return streaming;
            }
        }
    });
    let held = respond(scene, event);
    (write, reading.await.unwrap(), held)
}

/// Waits for a request, and starts its response with `event`.
fn respond(scene: &Scene, event: &str) -> Held {
    let mut held = scene.upstream.held();
    scene.upstream.take_one();
    held.begin_events(&[]);
    held.chunk(event);
    held
}

fn id(write: &PreparedRequest) -> String {
    HEXLOWER.encode(&write.message_id())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_streamed_write_is_executed_once_and_can_be_erased() {
    // [IDM-11] [HTP-22] [HTP-23]
    let mut scene = Scene::new(SHOP);
    let caller = Caller::new(&scene.node);
    let mut connection = caller.connect().await;
    let events =
        ["complete", "abandoned", "killed"].map(|it| format!("an event of the {it} write"));

    let (complete, streaming, mut held) = open(&scene, &connection, &events[0]).await;
    held.chunk("");
    assert!(streaming.finish().await.unwrap().is_success());
    let (abandoned, streaming, held) = open(&scene, &connection, &events[1]).await;
    drop(streaming);
    held.assert_closed();
    until("the write is closed", async || scene.outcome(&id(&abandoned)).is_some()).await;
    scene.assert_outcome_unknown(&id(&abandoned));

    let assert_rejected = async |connection: &Connection, write: &PreparedRequest| {
        let answer = connection.send(write).await.unwrap();
        assert_eq!((answer.status().0, answer.remedy()), (422, Some("look-before-retry")));
        assert!(answer.is_outcome_unknown());
    };
    assert_rejected(&connection, &complete).await;
    assert_rejected(&connection, &abandoned).await;

    // Without `http-path` the same response is not streamed, so it is recorded and sent again.
    let buffered = request("0xSW:shop:chat", &[(HOLD, "1")]).valid_for(Duration::from_secs(900));
    let buffered = connection.prepare(buffered).unwrap();
    let answer = tokio::spawn(connection.open_prepared(&buffered).await.unwrap().finish());
    respond(&scene, "buffered").chunk("");
    assert!(answer.await.unwrap().unwrap().is_success());

    let (killed, _streaming, _held) = open(&scene, &connection, &events[2]).await;
    let writes = [complete, abandoned, killed];
    for rebuilds_index in [false, true] {
        scene.node.kill();
        if rebuilds_index {
            fs::remove_file(scene.node.data().join("index")).unwrap();
        }
        scene.node.restart();
        connection = caller.connect().await;
        for write in &writes {
            assert_rejected(&connection, write).await;
        }
        let answer = connection.send(&buffered).await.unwrap();
        assert!(answer.is_recorded() && answer.body().unwrap() == "buffered");
    }
    scene.assert_outcome_unknown(&id(&writes[2]));
    scene.audit();

    for ((write, event), degree) in
        writes.iter().zip(&events).zip(["--redact", "--forget", "--redact"])
    {
        assert!(scene.journal_has(event));
        let index = scene.outcome(&id(write)).unwrap()["index"].to_string();
        let erased = scene.node.cmtpd(&["erase", degree, &index, "--yes"]);
        erased.succeeded();
        assert!(!scene.journal_has(event));
        assert_eq!(connection.send(write).await.unwrap().status(), Status(410));
    }
    assert_eq!(scene.upstream.take().len(), 0);
    scene.audit();
}
