//! Windows on a long path. A tunnel loses nothing and has no slow start, so only they limit the bytes in transit.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cmtp_spec::limits;
use cmtp_tests::tunnel::{Tunnel, Upgrade};
use cmtp_tests::{Node, until};
use futures::future::join_all;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep_until};

use super::WireCaller;

#[tokio::test]
async fn windows_grow_with_the_path() {
    // [LIM-20]
    let node = Node::start_with_tunnel("");
    let caller = WireCaller::new(&node);
    let (near, far) = io::duplex(1 << 16);
    let tunnel = Tunnel::over(near);
    let (from_client, to_client) = io::split(far);
    let (from_node, to_node) = Upgrade::request(&node.address, &[]).await.opened().into_split();
    let peaks = [delay(from_client, to_node), delay(from_node, to_client)];
    let wire = tunnel.wire().await;
    let body = vec![7; 2 << 20];
    until("more than the initial window is in transit in each direction", async || {
        // Several calls, because this client has small stream windows.
        join_all((0..3).map(|_| caller.echo(&wire, &body))).await;
        peaks.iter().all(|peak| peak.load(Ordering::Relaxed) > limits::CONNECTION_WINDOW * 5 / 4)
    })
    .await;
}

/// Passes bytes on after [`DELAY`], and returns the most that were in transit at a time.
fn delay(
    mut from: impl AsyncRead + Unpin + Send + 'static,
    mut to: impl AsyncWrite + Unpin + Send + 'static,
) -> Arc<AtomicU64> {
    let peak = Arc::new(AtomicU64::new(0));
    let reported = Arc::clone(&peak);
    tokio::spawn(async move {
        let mut line = VecDeque::<(Instant, Vec<u8>)>::new();
        let mut buffer = vec![0; 1 << 16];
        loop {
            let due = line.front().map(|(due, _)| *due);
            tokio::select! {
                read = from.read(&mut buffer) => {
                    let Ok(length @ 1..) = read else { return };
                    line.push_back((Instant::now() + DELAY, buffer[..length].to_vec()));
                    let in_transit = line.iter().map(|(_, bytes)| bytes.len() as u64).sum();
                    peak.fetch_max(in_transit, Ordering::Relaxed);
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    let (_, bytes) = line.pop_front().unwrap();
                    if to.write_all(&bytes).await.is_err() {
                        return;
                    }
                }
            }
        }
    });
    reported
}

/// Long, so that even a busy machine fills a window in this time.
const DELAY: Duration = Duration::from_millis(400);
