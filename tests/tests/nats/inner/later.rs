//! Orders over HTTP, and their trees in a journal that has aged or has another history.

use std::fs;
use std::path::{Path, PathBuf};

use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_tests::clock::Clock;
use cmtp_tests::load::{Caller, entries};
use cmtp_tests::{Home, NatsServer, Node, OutputExt, assert_has, copy, files, reserve_port, until};
use tokio::task::{block_in_place, spawn_blocking};

use super::HandService;
use crate::api::client::Call;

/// The last table is `[retention]`.
const CONFIG: &str = "[[route]]\napi = 'shop'\nto = 'nats:shop'\npublic = ['*']\ncalls = ['stock']\n\
                      [[route]]\napi = 'stock'\nto = 'nats:stock'\n\
                      [journal]\nsegment-bytes = 262144\n[log]\ninterval-ms = 100\n\
                      [retention]\nclock-wait = '0s'\nage = '3h'\n";

/// The message IDs of an order and of its inner call, and the latest entry of that call.
struct Order {
    outer: String,
    inner: String,
    inner_entry: Option<usize>,
}

async fn place_order(node: &Node, server: &NatsServer, port: u16, key: &str) -> Order {
    let mut shop = HandService::start(&server.url, "shop").await;
    let mut stock = HandService::start(&server.url, "stock").await;
    let call = Call::new("POST /create").header("authorization", &format!("Bearer {key}"));
    let call = call.header("idempotency-key", "1").body("tea");
    let response = spawn_blocking(move || call.try_to(&format!("127.0.0.1:{port}")));
    let order = shop.next().await;
    let reply = order.call("stock.reserve", "");
    let reserve = stock.next().await;
    reserve.reply("").await;
    reply.await.unwrap();
    order.reply("").await;
    assert_eq!(response.await.unwrap().unwrap().status(), 200);
    let [outer, inner] =
        [order, reserve].map(|it| it.header("cmtp-message-id").unwrap().to_owned());
    let inner_entry = entries(node).iter().rposition(|it| it["message_id"] == inner.as_str());
    Order { outer, inner, inner_entry }
}

/// [INR-10] [INR-33]
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_has_its_own_tree_whose_calls_may_expire_but_not_be_swapped() {
    let (server, clock, home, port) =
        (NatsServer::start(), Clock::new(), Home::empty(), reserve_port());
    let (data, fork) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (data, fork) = (data.path(), fork.path());
    let https = format!("[https]\nlisten = '127.0.0.1:{port}'\nplain = true");
    let config = format!("bus = '{}'\n{https}\n{CONFIG}", server.url);
    let mut node = block_in_place(|| clock.start(data, &config)).unwrap();
    let key = node.cmtpd(&["api-key", "add", "ada", "--for", "shop"]).succeeded().out();
    let key = key.trim();

    // A copy of the node serves another order at the same entries.
    block_in_place(|| node.stop());
    copy(data, fork);
    let mut twin = block_in_place(|| clock.start(fork, &config)).unwrap();
    let other = place_order(&twin, &server, port, key).await;
    block_in_place(|| twin.cmtpd(&["erase", "--forget", &other.outer, "--yes"])).succeeded();
    block_in_place(|| twin.stop());
    block_in_place(|| node.restart());

    // The same HTTP request runs again, and so does its inner call.
    let first = place_order(&node, &server, port, key).await;
    let retry = place_order(&node, &server, port, key).await;
    assert!(first.outer != retry.outer && first.inner != retry.inner);
    let proof = home.file("order.cmtp").display().to_string();
    let audit = |arguments: &[&str]| {
        block_in_place(|| home.cmtp([&["audit"], arguments, &["--pin", &node.did]].concat()))
    };
    let replay = |it: &Path| audit(&["replay", &proof, "--archive", it.to_str().unwrap()]);
    for order in [&retry, &first] {
        let _absent = fs::remove_file(&proof);
        audit(&["show", data.to_str().unwrap(), &order.outer, "--save", &proof]).succeeded();
        let entry = format!("service/shop  entry {}\n", order.inner_entry.unwrap());
        assert_has(&replay(data).succeeded().out(), &[&entry, "with 1 of 1 inner call"]);
    }

    // An erasure does not hide that the entry is another call's. An entry of the node's own may shift it.
    let state = if other.inner_entry == first.inner_entry { "1 swapped" } else { "invalid" };
    assert_has(&replay(fork).exited(4).out(), &["0 of 1 inner call", state]);

    // The callers of `shop` could reach an inner API within its prefix.
    let file = data.join("cmtpd.toml");
    fs::write(&file, config.replace("nats:stock", "nats:shop.stock")).unwrap();
    let rejected = block_in_place(|| node.cmtpd(&["reload"])).exited(1).err();
    assert_has(&rejected, &["within the prefix of another API"]);

    // Only whole tiles of the log are pruned.
    let connection = Caller::new(&node).connect().await;
    for _ in 0..256 {
        let echo = Request::new(Fqmn::parse("0xS:echo").unwrap());
        assert!(connection.call(echo).await.unwrap().is_success());
    }
    let end = entries(&node).len();
    let shows = async |state: &str| {
        let verdict = format!("authentic, with 0 of 1 inner call, 1 {state}");
        let is_shown = async || {
            let output = replay(data);
            output.status.success() && output.out().contains(&verdict)
        };
        until(&verdict, is_shown).await;
    };
    clock.set("+4h");
    shows("expired").await;

    // The file with the order may end with a new entry, so it leaves only after another `age`.
    fs::write(&file, format!("{config}log-age = '2d'\n")).unwrap();
    block_in_place(|| node.reload());
    let first_of = |it: PathBuf| it.file_stem()?.to_str()?.parse::<usize>().ok();
    let newest = || files(&data.join("journal"), &["wal"]).into_iter().filter_map(first_of).max();
    until("the file is closed", async || newest() >= Some(end)).await;
    clock.set("+8h");
    shows("pruned").await;
}
