//! Measures the cost of 1,000 stalled subscribers and events of 16 MiB: `stalled`, with `CMTP_BIN` as for tests.
//!
//! Two nodes get the same events and the same writer, in alternating rounds. Only one has the subscribers. Exits 1 if they
//! leave the writer less than 80 % of its rate, or add more memory than chapter 15 allows them.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use cmtp_client::{Connection, Request};
use cmtp_codec::{Field, Fqmn, SigningKey};
use cmtp_spec::limits;
use cmtp_tests::Node;
use cmtp_tests::load::Caller;
use cmtp_tests::session::fresh_address;
use cmtp_tests::wire::{Wire, salt};
use futures::future::join_all;
use quinn::{RecvStream, SendStream};

/// A node and the caller that writes to it.
struct Bench {
    node: Node,
    writer: Connection,
    _caller: Caller,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let (quiet, stalled) = (Bench::start().await, Bench::start().await);
    let _subscribers = stalled.subscribe().await;
    let mut ratios = Vec::new();
    for round in 1..=ROUNDS {
        let (alone, beside) = (quiet.round().await, stalled.round().await);
        println!("round {round}: {alone:.0} writes a second alone, {beside:.0} beside subscribers");
        ratios.push(beside / alone);
    }
    ratios.sort_by(f64::total_cmp);
    let (ratio, alone, beside) =
        (ratios[ROUNDS / 2], quiet.node.peak_memory(), stalled.node.peak_memory());
    println!("median ratio {ratio:.2}; peak memory {alone} MiB alone, {beside} MiB beside them");
    let allowed = (limits::ANSWER_MEMORY_MAX + SUBSCRIBERS as u64 * EACH) >> 20;
    println!("the limits allow them {allowed} MiB");
    let is_within = beside.saturating_sub(alone) <= allowed;
    ExitCode::from(u8::from(ratio < 0.8 || !is_within))
}

impl Bench {
    async fn start() -> Self {
        let node = Node::start("");
        let caller = Caller::allowed(&node, &["--write", "0xS:**", "--write", "0xE:**"]);
        let bench = Self { writer: caller.connect().await, node, _caller: caller };
        for _ in 0..BACKLOG {
            bench.publish().await;
        }
        bench
    }

    /// Opens a connection for each subscriber. They start at different events, and never read.
    async fn subscribe(&self) -> Vec<(Wire, SendStream, RecvStream)> {
        let key = SigningKey::from_seed(&[1; 32]).expect("a key");
        let token = self.node.grant(&key.public().to_string(), &["--read", "0xE:**"]);
        let addresses = [(); 4].map(|()| fresh_address());
        let mut subscribers = Vec::new();
        for number in 0..SUBSCRIBERS {
            let wire = Wire::connect_from(addresses[number % addresses.len()], &self.node).await;
            let from = (1 + number % (BACKLOG + 1)).to_string();
            let from = Field::new("from", from).expect("a field");
            let mut bytes = BytesMut::new();
            wire.auth(&token, &key).encode(&mut bytes);
            wire.origin(&key, "0xE:news").with_private(salt(), from).encode(&mut bytes);
            let (mut send, recv) = wire.open().await;
            send.write_all(&bytes).await.expect("a request is sent");
            send.finish().expect("an open stream");
            subscribers.push((wire, send, recv));
        }
        subscribers
    }

    async fn publish(&self) {
        self.write("0xEW:news", vec![0; limits::BODY_MAX as usize]).await;
    }

    /// Publishes an event, and returns the writes per second after it.
    async fn round(&self) -> f64 {
        self.publish().await;
        let begun = Instant::now();
        let writers = (0..WRITERS).map(async |writer| {
            let mut count = 0;
            while begun.elapsed() < ROUND {
                self.write(&format!("0xSW:0x001:key{writer}"), vec![7; 64]).await;
                count += 1;
            }
            count
        });
        f64::from(join_all(writers).await.into_iter().sum::<u32>()) / begun.elapsed().as_secs_f64()
    }

    async fn write(&self, target: &str, body: Vec<u8>) {
        let request = Request::new(Fqmn::parse(target).expect("a target")).body(body);
        assert!(self.writer.call(request).await.expect("a response").is_success());
    }
}

const SUBSCRIBERS: usize = 1000;
/// Bytes per subscriber on top of `answer-memory-max`: one segment (LIM-10) and an idle connection.
const EACH: u64 = limits::SEGMENT_BYTES_MAX + 40 * 1024;
/// Number of events published before the subscribers connect.
const BACKLOG: usize = 16;
/// Writes in flight.
const WRITERS: usize = 16;
/// Together they outlast `answer-timeout`, after which the node resets stalled streams and serves those that waited.
const ROUNDS: usize = 11;
const ROUND: Duration = Duration::from_secs(3);
