//! Every form of reply, mixed with kills, stalls and a full disk. Needs root.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use cmtp_client::{Channel, Request};
use cmtp_codec::Fqmn;
use cmtp_spec::Status;
use cmtp_tests::load::{Caller, check};
use cmtp_tests::random::Random;
use cmtp_tests::{NatsServer, Node, OutputExt, Volume, reserve_port, size, size_from, until};
use futures::future::join_all;
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::sleep;

use super::scripted::Scripted;
use crate::api::client::Call;

const FORMS: [&str; 16] = [
    "done",
    "done",
    "done",
    "done",
    "large",
    "large",
    "several",
    "status-404",
    "status-503",
    "503-body",
    "503-text",
    "micro-409",
    "micro-503",
    "malformed",
    "overloaded",
    "silent",
];
const TIMEOUT: Duration = Duration::from_millis(800);

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillNode,
    KillNats,
    KillService,
    StallNode,
    StallNats,
    StallDisk,
    FillDisk,
}

/// What a caller has learned about its write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Told {
    Success(String),
    NoEffect,
    Unknown,
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_runs_twice_and_every_outcome_is_true() {
    // [NAT-27] [NAT-37] [NAT-40] [IDM-2] [HTP-49]
    for seed in 1..=size_from("CMTP_SEEDS", 1, 5) {
        println!("seed {seed}");
        run(seed).await;
    }
}

async fn run(seed: u64) {
    let volume = Volume::new(64);
    let store = tempfile::tempdir().unwrap();
    let mut nats = NatsServer::start_with(&["-js", "-sd", store.path().to_str().unwrap()]);
    let context = async_nats::jetstream::new(async_nats::connect(&nats.url).await.unwrap());
    let subjects = vec!["shop.recorded.>".to_owned()];
    let stream = async_nats::jetstream::stream::Config {
        name: "RECORDER".into(),
        subjects,
        ..Default::default()
    };
    context.create_stream(stream).await.unwrap();
    let service = Scripted::start(&nats.url, &["shop.served", "shop.recorded.served"]);
    let port = reserve_port();
    let config = format!(
        "bus = '{}'\n[journal]\nsegment-bytes = 262144\n\
         [https]\nlisten = '127.0.0.1:{port}'\nplain = true\nrate = 100000\n\
         [[route]]\napi = 'shop'\nto = 'nats:shop'\npublic = ['*']\ntimeout-ms = {}\n",
        nats.url,
        TIMEOUT.as_millis()
    );
    let mut node = Node::start_in(volume.path(), &config, &[]);
    let key = node.cmtpd(&["api-key", "add", "ada"]).succeeded().out().trim().to_owned();
    let channel = Caller::new(&node).with_idle_timeout(Duration::from_secs(3)).channel();
    let told = RefCell::new(Vec::new());
    let is_over = Cell::new(false);

    let callers = join_all((0..12).map(async |caller: u64| {
        let mut random = Random(seed * 1000 + caller);
        for number in 0.. {
            if is_over.get() {
                break;
            }
            let id = format!("{caller}/{number}");
            let body = format!("{} {id}", FORMS[random.below(FORMS.len())]);
            let path = ["recorded/served", "recorded/nobody", "nobody"].get(random.below(16));
            let path = *path.unwrap_or(&"served");
            let result = match caller % 2 {
                0 => over_quic(&channel, path, body).await,
                _ => over_http(port, &key, path, body).await,
            };
            told.borrow_mut().push((id, result));
            sleep(Duration::from_millis(20)).await;
        }
    }));
    let faults = async {
        let successes =
            || told.borrow().iter().filter(|it| matches!(it.1, Told::Success(_))).count();
        let mut random = Random(seed);
        let mut faults = [
            Fault::KillNode,
            Fault::KillNats,
            Fault::KillService,
            Fault::StallNode,
            Fault::StallNats,
            Fault::StallDisk,
            Fault::FillDisk,
        ]
        .repeat(size(1, 5));
        while !faults.is_empty() {
            let fault = faults.swap_remove(random.below(faults.len()));
            println!("{fault:?}");
            let stall = sleep(TIMEOUT * (1 + random.below(4) as u32) / 3);
            match fault {
                Fault::KillNode => block_in_place(|| {
                    node.kill();
                    node.restart();
                }),
                Fault::KillNats => {
                    nats.kill();
                    stall.await;
                    block_in_place(|| nats.restart());
                }
                Fault::KillService => service.disconnect(),
                Fault::StallNode => {
                    node.signal("STOP");
                    stall.await;
                    node.signal("CONT");
                }
                Fault::StallNats => {
                    nats.signal("STOP");
                    stall.await;
                    nats.signal("CONT");
                }
                Fault::StallDisk => {
                    let _frozen = block_in_place(|| volume.freeze());
                    stall.await;
                }
                Fault::FillDisk => {
                    let _ballast = block_in_place(|| volume.fill());
                    until("the disk is full", async || is_full(&channel).await).await;
                    sleep(TIMEOUT).await;
                }
            }
            let goal = successes() + 8;
            until("writes succeed again", async || successes() >= goal).await;
        }
        is_over.set(true);
    };
    tokio::join!(callers, faults);

    // A write that was still on its way would arrive before this one.
    until("the last write runs", async || {
        matches!(over_quic(&channel, "served", "done last".into()).await, Told::Success(_))
    })
    .await;
    let mut seen = BTreeSet::new();
    for (id, told) in told.into_inner() {
        let runs = service.runs(&id);
        let is_true = match &told {
            Told::Success(body) => runs == 1 && body.starts_with(&format!("done {id}")),
            Told::NoEffect => runs == 0,
            Told::Unknown => runs <= 1,
        };
        assert!(is_true, "{id} ran {runs} times, and its caller got {told:.80?}");
        seen.insert(if let Told::Success(_) = told { Told::Success(String::new()) } else { told });
    }
    assert_eq!(seen.len(), 3, "{seen:?}");
    block_in_place(|| node.stop());
    check(&node, &[], 0);
}

async fn over_quic(channel: &Channel, path: &str, body: String) -> Told {
    let target = Fqmn::parse(&format!("0xSW:shop:{}", path.replace('/', ":"))).unwrap();
    told_over_quic(channel, Request::new(target).body(body).valid_for(3 * TIMEOUT)).await
}

/// Writes with the library's default retries.
pub(super) async fn told_over_quic(channel: &Channel, request: Request) -> Told {
    match channel.call(request).await {
        Ok(response) if response.is_success() => {
            Told::Success(String::from_utf8_lossy(&response.body().unwrap()).into_owned())
        }
        Ok(response) if response.is_outcome_unknown() => Told::Unknown,
        Err(error) if error.is_outcome_unknown() => Told::Unknown,
        _ => Told::NoEffect,
    }
}

/// Writes as common SDKs do: two retries after 408, 409, 429 and 500 up, unless a header forbids them.
pub(super) async fn over_http(port: u16, key: &str, path: &str, body: String) -> Told {
    for _ in 0..3 {
        let call = Call::new(&format!("POST /{path}")).body(body.clone());
        let call = call.header("authorization", &format!("Bearer {key}"));
        let sending = spawn_blocking(move || call.try_to(&format!("127.0.0.1:{port}")));
        let Ok(response) = sending.await.unwrap() else { return Told::Unknown };
        match response.status() {
            200 => return Told::Success(response.text()),
            _ if response.values("x-should-retry") == ["false"] => return Told::Unknown,
            408 | 409 | 429 | 500.. => sleep(Duration::from_millis(100)).await,
            _ => break,
        }
    }
    Told::NoEffect
}

/// Uses up the space that the journal has allocated, and returns whether none is left.
async fn is_full(channel: &Channel) -> bool {
    let request = Request::new(Fqmn::parse("0xS:echo").unwrap()).body(vec![b'x'; 50_000]);
    let request = channel.prepare(request).await.unwrap();
    channel.send_once(&request).await.is_ok_and(|it| it.status() == Status::STORAGE_FULL)
}
