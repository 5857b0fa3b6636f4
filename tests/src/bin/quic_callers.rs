//! Compares a thousand callers over QUIC with one: `quic_callers CMTPD CONFIG ADDRESS ROUNDS SECONDS TARGET…`.
//!
//! Each caller has its own key, token and connection. `tests/bench/callers.py` starts the node and its service. Prints
//! a line for each target and round: the target, and the rates of [`Callers::ALL`]. Panics if any call fails.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client::load::Load;
use cmtp_client::{Channel, Client, ClientConfig, Identity, Trust};
use cmtp_codec::Fqmn;

/// The senders of a load, which always has `CALLERS` calls in flight.
#[derive(Clone, Copy)]
struct Callers {
    keys: usize,
    connections: usize,
}

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [cmtpd, config, address, rounds, seconds, targets @ ..] = arguments.as_slice() else {
        panic!("quic_callers CMTPD CONFIG ADDRESS ROUNDS SECONDS TARGET…");
    };
    let node: SocketAddr = address.parse().expect("an address");
    let rounds: usize = rounds.parse().expect("a number of rounds");
    let span = Duration::from_secs_f64(seconds.parse().expect("seconds"));
    let clients: Vec<_> = (0..CALLERS).map(|_| new_caller(cmtpd, config)).collect();
    for target in targets {
        for _ in 0..rounds {
            let mut line = target.clone();
            for callers in Callers::ALL {
                let channels = callers.connect(&clients, node).await;
                // The first calls of a connection present its token.
                let warm_up = load(target, WARM_UP).start(channels.clone());
                warm_up.expect("a short load").ended().await.expect("calls");
                let mut running = load(target, span).start(channels).expect("a short load");
                running.ended().await.expect("calls");
                let report = running.finish().await;
                assert!(report.is_clean(), "{target}: {report}");
                line += &format!(" {}", report.to_json()["requests_per_second"]);
            }
            println!("{line}");
        }
    }
}

impl Callers {
    /// Many callers; one with as many connections; and one with as few as carry the calls.
    const ALL: [Self; 3] = [
        Self { keys: CALLERS, connections: CALLERS },
        Self { keys: 1, connections: CALLERS },
        Self { keys: 1, connections: 4 },
    ];

    async fn connect(self, clients: &[ClientConfig], node: SocketAddr) -> Vec<Channel> {
        let mut channels = Vec::new();
        for config in clients[..self.keys].iter().cycle().take(self.connections) {
            let client = Client::new(config.clone()).expect("a client");
            let channel = Channel::new(client, "127.0.0.1", node.port(), Trust::FirstUse);
            channel.connect().await.expect("a connection");
            channels.push(channel);
        }
        channels
    }
}

fn new_caller(cmtpd: &str, config: &str) -> ClientConfig {
    let identity = Arc::new(Identity::ephemeral().expect("an identity"));
    let granted = Command::new(cmtpd)
        .args(["grant", "--read", "0xS:**", "--write", "0xS:**", "--config", config])
        .args(["--to", &identity.did().to_string()])
        .output()
        .expect("cmtpd starts");
    assert!(granted.status.success(), "{}", String::from_utf8_lossy(&granted.stderr));
    let token = String::from_utf8(granted.stdout).expect("a token is text").trim().to_owned();
    ClientConfig { token: Some(token), ..ClientConfig::new(identity) }
}

/// Returns a load on the targets below `prefix`. Only writes have a body.
fn load(prefix: &str, span: Duration) -> Load {
    let target = |number| Fqmn::parse(&format!("{prefix}:{number}")).expect("a target");
    let size = if target(0).is_write() { BODY_BYTES } else { 0 };
    Load::new((0..TARGETS).map(target).collect()).slots(CALLERS).size(size).verify(64).lasts(span)
}

const CALLERS: usize = 1000;
/// A prime, so that each caller's targets vary.
const TARGETS: usize = 10_007;
const BODY_BYTES: usize = 2000;
const WARM_UP: Duration = Duration::from_millis(500);
