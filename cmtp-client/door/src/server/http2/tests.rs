//! The unread bytes that a client can make a connection hold.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::future::{pending, poll_fn};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http_body_util::BodyExt;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{IDLE_TIMEOUT, STREAM_WINDOW, serve};

struct Client {
    requests: SendRequest<Bytes>,
    open: Vec<(ResponseFuture, SendStream<Bytes>)>,
}

impl Client {
    async fn connect() -> Self {
        let (near, far) = tokio::io::duplex(64 << 10);
        tokio::spawn(async move {
            let router = Router::new().fallback(read_and_stall);
            serve(far, router, IDLE_TIMEOUT, &CancellationToken::new()).await
        });
        let (requests, connection) = h2::client::handshake(near).await.unwrap();
        tokio::spawn(connection);
        Self { requests, open: Vec::new() }
    }

    /// Returns the bytes that the server takes of an endless body, if its handler reads `read` of them.
    async fn upload(&mut self, read: usize) -> u32 {
        let request = Request::put(format!("http://a/{read}")).body(()).unwrap();
        let mut requests = self.requests.clone().ready().await.unwrap();
        let (response, mut body) = requests.send_request(request, false).unwrap();
        sleep(SETTLED).await;
        let mut sent = 0;
        loop {
            body.reserve_capacity(64 << 10);
            if body.capacity() == 0
                && timeout(SETTLED, poll_fn(|it| body.poll_capacity(it))).await.is_err()
            {
                break;
            }
            let length = body.capacity();
            body.send_data(vec![0; length].into(), false).unwrap();
            sent += length;
        }
        self.open.push((response, body));
        u32::try_from(sent).unwrap()
    }
}

async fn read_and_stall(request: Request<Body>) {
    let mut left: usize = request.uri().path()[1..].parse().unwrap();
    let mut body = request.into_body();
    while left > 0 {
        let data = body.frame().await.unwrap().unwrap().into_data().unwrap();
        left = left.saturating_sub(data.len());
    }
    pending::<()>().await;
}

#[tokio::test(start_paused = true)]
async fn a_stranger_gets_one_small_window() {
    let mut client = Client::connect().await;
    assert_eq!([client.upload(0).await, client.upload(0).await], [STREAM_WINDOW, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_upload_holds_one_window_even_beside_a_large_one() {
    let mut client = Client::connect().await;
    assert!(client.upload(1 << 20).await < (1 << 20) + 2 * STREAM_WINDOW);
    for number in 0..8 {
        assert_eq!(client.upload(0).await, STREAM_WINDOW, "upload {number}");
    }
}

/// The paused clock advances only once no task can run.
const SETTLED: Duration = Duration::from_millis(10);
