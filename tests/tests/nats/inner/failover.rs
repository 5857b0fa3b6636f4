//! A cluster whose leader dies while a parent is open.

use cmtp_spec::EntryFlags;
use cmtp_tests::cluster::Cluster;
use cmtp_tests::load::entries;
use cmtp_tests::{Home, NatsServer, OutputExt, Verdict, assert_has, round_trip, until};
use futures::FutureExt;
use tokio::task::block_in_place;

use super::{HandService, ROUTES, outcome, until_nobody_answers};

/// [INR-12] [INR-31] [INR-33]
#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_closes_an_open_tree_and_repeats_none_of_it() {
    let server = NatsServer::start();
    let config = format!("bus = '{}'\n{ROUTES}", server.url);
    let mut cluster = block_in_place(|| Cluster::start(&config, 3));
    let caller = cluster.caller();
    let mut shop = HandService::start(&server.url, "shop").await;
    let mut stock = HandService::start(&server.url, "stock").await;

    // One inner write has ended, and one is running. On a busy machine, an election can interrupt an attempt.
    let mut open = None;
    let mut attempt = 0;
    until("a parent is open", async || {
        attempt += 1;
        let body = attempt.to_string();
        let connection = caller.connect().await;
        let write = caller.write(&connection, "0xSW:shop:create", &body);
        let serve = async {
            let order = shop.next_with(&body).await;
            let inner = order.call("stock.reserve", &body);
            stock.next_with(&body).await.reply("done").await;
            inner.await.ok().filter(|it| it.payload == "done")?;
            let running = order.call("stock.reserve", &body);
            let reserve = stock.next_with(&body).await;
            running.abort();
            Some((order, reserve))
        };
        let served = tokio::select! {
            _interrupted = connection.send(&write) => None,
            served = serve => served,
        };
        open = served.map(|(order, reserve)| (write, order, reserve));
        open.is_some()
    })
    .await;
    let (write, order, reserve) = open.unwrap();
    let leader = block_in_place(|| cluster.leader());
    cluster[leader].kill();
    let next = block_in_place(|| cluster.leader());

    // The services go on, and the caller retries.
    until_nobody_answers(&shop, &order.via()).await;
    reserve.reply("late").await;
    order.reply("late").await;
    until("the retry has the recorded outcome", async || {
        let answer = caller.connect().await.send(&write).await.ok();
        answer.filter(|it| it.is_recorded()).is_some_and(|it| {
            assert_eq!(outcome(&it), "unknown");
            true
        })
    })
    .await;
    for service in [&mut shop, &mut stock] {
        round_trip(&service.client).await;
        assert!(
            service.next_with(&attempt.to_string()).now_or_never().is_none(),
            "a write ran again"
        );
    }

    let member = &cluster[next];
    let ids = [&order, &reserve].map(|it| it.header("cmtp-message-id").unwrap());
    until("both writes are closed", async || {
        let all = entries(member);
        ids.iter().all(|id| {
            let last = all.iter().rfind(|it| it["message_id"] == *id);
            last.is_some_and(|it| it["flags"] == u64::from(EntryFlags::OUTCOME_UNKNOWN.0))
        })
    })
    .await;
    let home = Home::empty();
    let data = member.data().to_str().unwrap();
    let proof = home.file("order.cmtp").display().to_string();
    let audit = |arguments: &[&str]| {
        let output = home.cmtp([&["audit"], arguments, &["--pin", &cluster.did]].concat());
        output.succeeded().out()
    };
    audit(&["show", data, ids[0], "--save", &proof]);
    assert_has(&audit(&["replay", &proof, "--archive", data]), &["2 unconfirmed inner calls"]);
    assert_eq!(Verdict::of(member.data(), &cluster.did, "").findings(), [""; 0]);
}
